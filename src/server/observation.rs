//! What the console in this process may read from its node without a request.

use std::sync::Arc;

use crate::api::Broker;
use crate::config::Endpoint;
use crate::metadata::MetadataImage;
use crate::metrics::Distribution;
use crate::network::ConnectionLimits;
use crate::network::request_metrics::RequestMetrics;
use crate::protocol::ApiKey;

pub(crate) type Observer = Box<dyn FnOnce(Observation) + Send>;

/// It is handed out once the broker serves its listeners.
pub(crate) struct Observation {
    pub(super) broker: Arc<Broker>,
    pub(super) requests: Arc<RequestMetrics>,
    pub(crate) limits: ConnectionLimits,
    /// With the ports that were bound.
    pub(crate) advertised: Vec<Endpoint>,
}

/// What clients have done on this broker since it started.
#[derive(Debug, Clone, Default)]
pub(crate) struct ClientTotals {
    pub(crate) bytes_in: f64,
    pub(crate) bytes_out: f64,
    pub(crate) produce_times: Distribution,
}

impl Observation {
    pub(crate) fn node_id(&self) -> i32 {
        self.broker.node_id
    }

    pub(crate) fn metadata(&self) -> Arc<MetadataImage> {
        self.broker.metadata.image()
    }

    pub(crate) fn totals(&self) -> ClientTotals {
        let [bytes_in, bytes_out] = self.broker.replica_manager.client_traffic();
        ClientTotals {
            bytes_in,
            bytes_out,
            produce_times: self.requests.total_times(ApiKey::Produce),
        }
    }
}
