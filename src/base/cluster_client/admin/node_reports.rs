//! Asks a broker for what only it knows of its troubles.
//!
//! This is an extension of kavka. The question and the report travel in a tagged field of its own.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::future::BoxFuture;

use crate::{Cluster, ClusterError, ClusterResult, Route, check};
use kavka_concepts::node_report::NodeReport;
use kavka_concepts::rehearsal;
use kavka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};

impl Cluster {
    /// Asks any broker, unless `self` comes from `only_at`, which sends all requests to one broker. There is
    /// no report from Apache Kafka, or for a user who may not describe the cluster.
    pub fn node_report(&self) -> BoxFuture<'_, ClusterResult<Option<NodeReport>>> {
        Box::pin(async move {
            let request = |_| {
                let mut request = DescribeClusterRequest::default();
                request.unknown_tagged_fields = NodeReport::question();
                request
            };
            let read = |response: DescribeClusterResponse| {
                check(response.error_code, response.error_message.as_ref())?;
                report_in(&response.unknown_tagged_fields)
            };
            self.call(Route::Any, request, read).await
        })
    }

    /// The topics that brokers are set to take for the schema registry's, besides `_schemas`. Any broker
    /// knows those of all. There are none if it gives no report.
    pub async fn registry_topics(&self) -> ClusterResult<Vec<String>> {
        match self.node_report().await {
            Ok(report) => Ok(report.map(|it| it.registry_topics).unwrap_or_default()),
            Err(error) if error.code().is_retriable() => Err(error),
            // Not every kind of broker takes the request.
            Err(_) => Ok(Vec::new()),
        }
    }

    /// Returns what would keep a node from starting again, or `None` if it does not tell. A broker must be
    /// asked itself, and any broker passes the question on to a controller.
    pub async fn rehearse(&self, node_id: i32) -> ClusterResult<Option<Vec<String>>> {
        let request =
            |_| DescribeClusterRequest::default().with_unknown_tagged_fields(rehearsal::question(node_id));
        let read =
            |response: DescribeClusterResponse| Ok(rehearsal::obstacles_in(&response.unknown_tagged_fields));
        self.call(Route::Any, request, read).await
    }
}

pub(super) fn report_in(tagged_fields: &BTreeMap<i32, Bytes>) -> ClusterResult<Option<NodeReport>> {
    let invalid = |error| ClusterError::Invalid(format!("The node's report makes no sense: {error}"));
    NodeReport::in_response(tagged_fields)
        .transpose()
        .map_err(invalid)
}
