//! What the console, the schema registry and self-healing may read from the node that serves them, or tell
//! it, without sending it a request.

use std::net::IpAddr;
use std::sync::Arc;

use super::healing_link::HealingLink;
use super::schema_link::SchemaLink;
use kavka_client::{Address, Connector};
use kavka_concepts::activity::changes::Change;
use kavka_config::listeners::Endpoint;
use kavka_metrics::Distribution;
use kavka_security::acl::{AccessControlEntry, AclFilter, AclOperation, ClientIdentity, ResourceType};
use kavka_security::sasl::scram::ScramCredential;

pub trait NodeView: Send + Sync {
    fn node_id(&self) -> i32;

    /// The listeners, with the ports that were bound.
    fn advertised(&self) -> &[Endpoint];

    /// The broker's own listener between brokers, and the credentials with which it connects to such
    /// listeners. These follow the node's key stores and stored configs.
    fn way_to_brokers(&self) -> Option<(Address, Connector)>;

    fn totals(&self) -> ClientTotals;

    fn healing_link(&self) -> Arc<HealingLink>;

    fn schema_link(&self) -> Arc<SchemaLink>;

    /// Adds a change or a login to the node's audit trail.
    fn audit(&self, event: Change);

    /// True if the broker might refuse every connection from this address. With `None`, true if it might do
    /// so for some address.
    fn may_shut_out(&self, address: Option<IpAddr>) -> bool;

    fn scram_credentials(&self, user: &str) -> Vec<Arc<ScramCredential>>;

    /// True if `is_wanted` holds for one of the ACLs that match the filter.
    fn has_acl(&self, filter: AclFilter<'_>, is_wanted: &dyn Fn(&AccessControlEntry) -> bool) -> bool;

    /// The decision of the node's authorizer. Without one, all is allowed.
    fn allows(
        &self,
        client: ClientIdentity<'_>,
        operation: AclOperation,
        kind: ResourceType,
        name: &str,
    ) -> bool;
}

/// The node calls it once the broker serves its listeners.
pub type Observer = Box<dyn FnOnce(Arc<dyn NodeView>) + Send>;

/// What clients have done on this broker since it started.
#[derive(Debug, Clone, Default)]
pub struct ClientTotals {
    pub bytes_in: f64,
    pub bytes_out: f64,
    pub produce_times: Distribution,
}
