//! Builds the registrations of this node as a broker and as a controller.

use uuid::Uuid;

use kavka_concepts::feature_table::SUPPORTED_FEATURES;
use kavka_config::KafkaConfig;
use kavka_config::listeners::{self, Endpoint};
use kavka_log::meta_properties::LogDirIdentities;
use kavka_metadata::MetadataImage;
use kavka_metadata::lifecycle::broker_lifecycle::BrokerLifecycleConfig;
use kavka_network::BoundListener;
use kavka_protocol::StrBytes;
use kavka_protocol::messages::{
    ControllerRegistrationRequest, broker_registration_request, controller_registration_request,
};
use kavka_raft::RaftEndpoint;

/// Fills in the host name where none is given, and the port that the system picked where it is 0.
pub(super) fn resolve(advertised: &[Endpoint], bound: &[BoundListener]) -> Vec<Endpoint> {
    let port_of = |name: &str| {
        bound
            .iter()
            .find(|listener| listener.endpoint().listener_name == name)
            .map(|listener| listener.local_address().port())
    };
    let needs_host = advertised.iter().any(|endpoint| endpoint.host.is_empty());
    let host = needs_host.then(kavka_network::host_name::canonical_host_name);
    listeners::resolve_advertised(advertised, port_of, &host.unwrap_or_default())
}

pub(super) fn text_of(endpoints: &[Endpoint]) -> String {
    endpoints
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(", ")
}

pub(super) fn raft_endpoint(endpoint: &Endpoint) -> RaftEndpoint {
    RaftEndpoint {
        name: endpoint.listener_name.as_str().into(),
        host: endpoint.host.as_str().into(),
        port: endpoint.port,
    }
}

/// Returns each feature with the lowest and the highest level that kavka supports. The range is widened to
/// the cluster's finalized level, because a controller refuses a broker whose range leaves that out.
/// `cluster_checks` has decided before whether the broker may start at that level.
fn features(image: &MetadataImage) -> Vec<(StrBytes, i16, i16)> {
    let mut features: Vec<_> = SUPPORTED_FEATURES
        .iter()
        .map(|(name, range)| {
            let level = image.features.level(name);
            (StrBytes::from_static_str(name), range.min, range.max.max(level))
        })
        .collect();
    for (name, level) in &image.features.finalized {
        if !features.iter().any(|(known, _, _)| **known == **name) {
            features.push((StrBytes::from_string(name.clone()), 0, *level));
        }
    }
    features
}

pub(super) fn of_broker(
    config: &KafkaConfig,
    identities: &LogDirIdentities,
    incarnation_id: Uuid,
    advertised: &[Endpoint],
    image: &MetadataImage,
    previous_broker_epoch: i64,
) -> BrokerLifecycleConfig {
    let listener = |endpoint: &Endpoint| {
        broker_registration_request::Listener::default()
            .with_name(StrBytes::from_string(endpoint.listener_name.clone()))
            .with_host(StrBytes::from_string(endpoint.host.clone()))
            .with_port(endpoint.port)
            .with_security_protocol(endpoint.security_protocol.id())
    };
    let feature = |(name, min, max): (StrBytes, i16, i16)| {
        broker_registration_request::Feature::default()
            .with_name(name)
            .with_min_supported_version(min)
            .with_max_supported_version(max)
    };
    let is_log_dir = |dir: &std::path::PathBuf| config.log_dirs.contains(dir);
    BrokerLifecycleConfig {
        broker_id: config.node_id,
        cluster_id: identities.cluster_id.clone(),
        incarnation_id,
        listeners: advertised.iter().map(listener).collect(),
        features: features(image).into_iter().map(feature).collect(),
        rack: config.broker_rack.clone(),
        log_dirs: identities
            .directory_ids
            .iter()
            .filter(|(dir, _)| is_log_dir(dir))
            .map(|(_, id)| *id)
            .collect(),
        previous_broker_epoch,
        heartbeat_interval_ms: config.broker_heartbeat_interval_ms.into(),
        // The controller's session timeout, unlike the one in this file, has room for two heartbeats.
        session_timeout_ms: i64::from(config.broker_session_timeout_ms)
            .max(2 * i64::from(config.broker_heartbeat_interval_ms)),
        initial_registration_timeout_ms: config.initial_broker_registration_timeout_ms.into(),
        file_summary: kavka_metadata::notes::summarize(config).into(),
    }
}

/// A controller claims only the levels that kavka supports (KIP-919), so that no other can be switched on.
pub(super) fn of_controller(
    node_id: i32,
    incarnation_id: Uuid,
    advertised: &[Endpoint],
) -> ControllerRegistrationRequest {
    let listener = |endpoint: &Endpoint| {
        controller_registration_request::Listener::default()
            .with_name(StrBytes::from_string(endpoint.listener_name.clone()))
            .with_host(StrBytes::from_string(endpoint.host.clone()))
            .with_port(endpoint.port)
            .with_security_protocol(endpoint.security_protocol.id())
    };
    let feature = |(name, range): &(&'static str, kavka_concepts::feature_table::VersionRange)| {
        controller_registration_request::Feature::default()
            .with_name(StrBytes::from_static_str(name))
            .with_min_supported_version(range.min)
            .with_max_supported_version(range.max)
    };
    ControllerRegistrationRequest::default()
        .with_controller_id(node_id)
        .with_incarnation_id(incarnation_id)
        .with_zk_migration_ready(false)
        .with_listeners(advertised.iter().map(listener).collect())
        .with_features(SUPPORTED_FEATURES.iter().map(feature).collect())
}
