//! The requests with which clients report their own metrics (KIP-714). As in Kafka, they need no ACL.

pub(crate) mod get_telemetry_subscriptions;
pub(crate) mod push_telemetry;

use std::sync::Arc;

use uuid::Uuid;

use super::RequestContext;
use kavka_client_metrics::{Caller, Client};

/// Kafka's name and version for software that has not named itself.
const UNKNOWN: &str = "unknown";

fn caller(context: &RequestContext, instance_id: Uuid) -> Caller<'_> {
    let software = context.connection.client_information.get();
    let connection = Arc::downgrade(&context.connection);
    Caller {
        client: Client {
            instance_id,
            client_id: context.client_id.as_deref(),
            software_name: software.map_or(UNKNOWN, |software| software.software_name.as_str()),
            software_version: software.map_or(UNKNOWN, |software| software.software_version.as_str()),
            // `client_host` has Java's form, `/127.0.0.1`.
            source_address: context.client_host().trim_start_matches('/').to_owned(),
            source_port: context.connection.peer.port(),
            principal: context.principal.to_string(),
        },
        connection,
    }
}
