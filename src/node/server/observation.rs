//! Shows the console, the schema registry and the healer in this process what they may read from their node.

use std::net::IpAddr;
use std::sync::Arc;

use kavka_activity::healing_link::HealingLink;
use kavka_activity::node_view::{ClientTotals, NodeView};
use kavka_activity::schema_link::SchemaLink;
use kavka_api::Broker;
use kavka_client::{Address, Connector};
use kavka_concepts::activity::changes::Change;
use kavka_config::listeners::Endpoint;
use kavka_network::ConnectionLimits;
use kavka_network::request_metrics::RequestMetrics;
use kavka_protocol::ApiKey;
use kavka_security::acl::{AccessControlEntry, AclFilter, AclOperation, ClientIdentity, ResourceType};
use kavka_security::sasl::scram::{ScramCredential, ScramMechanism};

pub(super) struct Observation {
    pub(super) broker: Arc<Broker>,
    pub(super) requests: Option<Arc<RequestMetrics>>,
    pub(super) limits: ConnectionLimits,
    pub(super) advertised: Vec<Endpoint>,
    pub(super) inter_broker_listener_name: String,
    pub(super) to_brokers: Connector,
}

impl NodeView for Observation {
    fn node_id(&self) -> i32 {
        self.broker.node_id
    }

    fn advertised(&self) -> &[Endpoint] {
        &self.advertised
    }

    fn way_to_brokers(&self) -> Option<(Address, Connector)> {
        let mut listeners = self.advertised.iter();
        let own = listeners.find(|it| it.listener_name == self.inter_broker_listener_name)?;
        Some((Address::new(&own.host, own.port), self.to_brokers.clone()))
    }

    fn healing_link(&self) -> Arc<HealingLink> {
        self.broker.healing_link.clone()
    }

    fn schema_link(&self) -> Arc<SchemaLink> {
        self.broker.replica_manager.schema_link.clone()
    }

    fn may_shut_out(&self, address: Option<IpAddr>) -> bool {
        self.limits.may_shut_out(address)
    }

    fn scram_credentials(&self, user: &str) -> Vec<Arc<ScramCredential>> {
        let image = self.broker.metadata.load();
        let credential = |mechanism| image.scram.credential(mechanism, user).cloned();
        ScramMechanism::ALL.into_iter().filter_map(credential).collect()
    }

    fn has_acl(&self, filter: AclFilter<'_>, is_wanted: &dyn Fn(&AccessControlEntry) -> bool) -> bool {
        let image = self.broker.metadata.image();
        image
            .acls
            .index
            .matching(filter)
            .iter()
            .any(|(_, acl)| is_wanted(acl))
    }

    fn allows(
        &self,
        client: ClientIdentity<'_>,
        operation: AclOperation,
        kind: ResourceType,
        name: &str,
    ) -> bool {
        self.broker.authorizer.as_ref().is_none_or(|authorizer| {
            let acls = &self.broker.metadata.load().acls.index;
            authorizer.authorize(acls, client, operation, kind, name).is_ok()
        })
    }

    fn audit(&self, event: Change) {
        self.broker.audit.record(event);
    }

    fn totals(&self) -> ClientTotals {
        let [bytes_in, bytes_out] = self.broker.replica_manager.client_traffic();
        ClientTotals {
            bytes_in,
            bytes_out,
            produce_times: self
                .requests
                .as_ref()
                .map(|requests| requests.total_times(ApiKey::Produce))
                .unwrap_or_default(),
        }
    }
}
