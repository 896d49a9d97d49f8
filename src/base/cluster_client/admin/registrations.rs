//! Lists the nodes that are registered in a cluster, and removes registrations.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures_util::future::BoxFuture;

use crate::cluster::CONTROLLER_ENDPOINT_TYPE;
use crate::{Cluster, ClusterResult, Node, Route, check};
use kavka_protocol::messages::{
    BrokerId, DescribeClusterRequest, DescribeClusterResponse, UnregisterBrokerRequest,
    UnregisterBrokerResponse, UnregisterControllerRequest, UnregisterControllerResponse,
};
use kavka_protocol::private_tags::{ADMIT_TAG, RETIRE_TAG};

const FIRST_VERSION_WITH_FENCED_BROKERS: i16 = 2;

#[derive(Debug, Clone)]
pub struct Registrations {
    pub cluster_id: String,
    /// This is the active controller only if a controller was asked. A broker puts any broker's id here.
    pub controller_id: Option<i32>,
    /// The brokers, or the controllers if the client's bootstrap addresses are those of controllers.
    pub nodes: Vec<Registration>,
    /// True if `nodes` has the fenced brokers too. They must be asked for, and Kafka 3.9 cannot list them.
    pub includes_fenced: bool,
}

#[derive(Debug, Clone)]
pub struct Registration {
    pub node: Node,
    pub is_fenced: bool,
}

impl Cluster {
    pub async fn registrations(&self) -> ClusterResult<Registrations> {
        self.ask_registrations(false).await
    }

    pub async fn registrations_with_fenced(&self) -> ClusterResult<Registrations> {
        self.ask_registrations(true).await
    }

    fn ask_registrations(&self, wants_fenced: bool) -> BoxFuture<'_, ClusterResult<Registrations>> {
        Box::pin(async move {
            // The version is known only when `call` builds the request, so `request` notes here for `read`
            // whether it could ask for fenced brokers. Nothing races: the atomic only lets both closures
            // share the flag.
            let includes_fenced = AtomicBool::new(false);
            let request = |version| {
                let includes = wants_fenced && version >= FIRST_VERSION_WITH_FENCED_BROKERS;
                includes_fenced.store(includes, Ordering::Relaxed);
                let request = DescribeClusterRequest::default().with_include_fenced_brokers(includes);
                match self.settings().uses_controllers {
                    true => request.with_endpoint_type(CONTROLLER_ENDPOINT_TYPE),
                    false => request,
                }
            };
            let read = |response: DescribeClusterResponse| {
                check(response.error_code, response.error_message.as_ref())?;
                let nodes = response.brokers.iter().map(|broker| {
                    Ok(Registration {
                        node: Node::new(broker.broker_id, &broker.host, broker.port, broker.rack.as_ref())?,
                        is_fenced: broker.is_fenced,
                    })
                });
                Ok(Registrations {
                    cluster_id: response.cluster_id.to_string(),
                    controller_id: Some(response.controller_id.0).filter(|id| *id >= 0),
                    nodes: nodes.collect::<ClusterResult<_>>()?,
                    includes_fenced: includes_fenced.load(Ordering::Relaxed),
                })
            };
            self.call(Route::Any, request, read).await
        })
    }

    pub async fn unregister_broker(&self, id: i32) -> ClusterResult<()> {
        let request = |_| UnregisterBrokerRequest::default().with_broker_id(BrokerId(id));
        let read =
            |response: UnregisterBrokerResponse| check(response.error_code, response.error_message.as_ref());
        self.call(Route::Any, request, read).await
    }

    /// Unregisters the broker. Returns true if the controller keeps the node out from now on.
    pub async fn retire_node(&self, id: i32) -> ClusterResult<bool> {
        let request = |_| {
            UnregisterBrokerRequest::default()
                .with_broker_id(BrokerId(id))
                .with_unknown_tagged_field(RETIRE_TAG, Bytes::new())
        };
        let read = |response: UnregisterBrokerResponse| {
            check(response.error_code, response.error_message.as_ref())?;
            Ok(response.unknown_tagged_fields.contains_key(&RETIRE_TAG))
        };
        self.call(Route::Any, request, read).await
    }

    /// Fails with BROKER_ID_NOT_REGISTERED if the node is not retired.
    pub async fn admit_node(&self, id: i32) -> ClusterResult<()> {
        let request = |_| {
            UnregisterBrokerRequest::default()
                .with_broker_id(BrokerId(-1))
                .with_unknown_tagged_field(ADMIT_TAG, Bytes::copy_from_slice(&id.to_be_bytes()))
        };
        let read =
            |response: UnregisterBrokerResponse| check(response.error_code, response.error_message.as_ref());
        self.call(Route::Any, request, read).await
    }

    pub async fn unregister_controller(&self, id: i32) -> ClusterResult<()> {
        let request = |_| UnregisterControllerRequest::default().with_controller_id(id);
        let read = |response: UnregisterControllerResponse| {
            check(response.error_code, response.error_message.as_ref())
        };
        self.call(Route::Any, request, read).await
    }
}
