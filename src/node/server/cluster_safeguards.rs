//! Keeps a node from starting without a safeguard of its cluster: an authorizer, ACLs or a stored config.
//!
//! Only a running node can delete a stored config, and only a roll can switch authorization off. So each
//! refusal names the line of the properties file with which the broker starts all the same.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::cluster_checks::UNENFORCED_ALLOWED;
use super::control_plane::first_image;
use super::dynamic_config::stored_configs;
use super::fatal::Fatal;
use super::{ServerError, cluster_checks, millis};
use kavka_client::{ClientError, ControllerChannel};
use kavka_config::dynamic_config::{IGNORED_CONFIGS, ignored_configs};
use kavka_config::{ConfigError, KafkaConfig, support};
use kavka_io::backoff::Backoff;
use kavka_metadata::{MetadataCache, MetadataImage};
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::DescribeAclsRequest;
use kavka_security::acl::codes::ANY;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_BACKOFF: Backoff = Backoff::new(20, 500);

/// Fails if the active controller has an authorizer and this broker has none, because the broker would serve
/// closed topics to everybody.
pub(super) async fn check_authorizer(
    config: &KafkaConfig,
    channel: &ControllerChannel,
) -> Result<(), ServerError> {
    let timeout = millis(config.initial_broker_registration_timeout_ms);
    match tokio::time::timeout(timeout, ask_until_answered(config, channel)).await {
        Ok(None) => Ok(()),
        Ok(Some(refusal)) => Err(ConfigError::rule(refusal).into()),
        Err(_) => Err(ServerError::Fatal(cluster_checks::no_quorum(config))),
    }
}

/// The same for a controller, which once active would allow all that the brokers forward. It cannot hold up
/// its start, because the quorum may need its vote.
pub(super) async fn end_without_authorizer(
    config: Arc<KafkaConfig>,
    channel: ControllerChannel,
    (metadata, published_offset): (MetadataCache, watch::Receiver<i64>),
    fatal: Fatal,
) {
    if let Some(refusal) = ask_until_answered(&config, &channel).await {
        fatal.end(&refusal);
    } else if first_image(published_offset).await
        && let Err(refusal) = check_stored_acls(&config, &metadata.load())
    {
        fatal.end(&refusal.to_string());
    }
}

/// Only a start is refused. A node that runs when the first ACL is created goes on, because a roll that
/// switches authorization on may not have reached it yet.
pub(super) fn check_stored_acls(config: &KafkaConfig, image: &MetadataImage) -> Result<(), ConfigError> {
    match cluster_checks::unenforced_acls(config, !image.acls.by_id.is_empty()) {
        Some(refusal) => Err(ConfigError::rule(refusal)),
        None => Ok(()),
    }
}

async fn ask_until_answered(config: &KafkaConfig, channel: &ControllerChannel) -> Option<String> {
    let mut backoff = RETRY_BACKOFF;
    // The active controller of this process has the same file.
    while !channel.is_local() {
        match missing_authorizer(config, channel).await {
            Ok(refusal) => return refusal,
            Err(_) => tokio::time::sleep(backoff.next_delay()).await,
        }
    }
    None
}

/// Asks the active controller once, and returns the reason why a node with `config` must not start.
pub(super) async fn missing_authorizer(
    config: &KafkaConfig,
    channel: &ControllerChannel,
) -> Result<Option<String>, ClientError> {
    if cluster_checks::is_authorizer_settled(config) {
        return Ok(None);
    }
    // No ACL has the empty principal, so the answer is short. A denial shows an authorizer too.
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(ANY)
        .with_pattern_type_filter(ANY)
        .with_principal_filter(Some("".into()))
        .with_operation(ANY)
        .with_permission_type(ANY);
    let code = match channel.send(REQUEST_TIMEOUT, |_| request).await {
        Err(ClientError::UnsupportedVersion { .. }) => return Ok(None),
        response => ErrorCode::from_code(response?.error_code),
    };
    Ok((code != ErrorCode::SecurityDisabled).then(|| {
        format!(
            "The active controller has an authorizer, but this node has none and would allow every request. \
             Set authorizer.class.name and super.users as on the other nodes. To switch authorization off, \
             set {UNENFORCED_ALLOWED}=true."
        )
    }))
}

/// Fails if a stored config names a Java class that would restrict the clients of the file's listeners. A
/// listener that was added by a request only stays closed.
pub(super) fn check_stored_classes(file: &KafkaConfig, image: &MetadataImage) -> Result<(), ConfigError> {
    let ignored = ignored_configs(file);
    let stored = stored_configs(image, file.node_id).into_iter().flatten();
    let refused = stored.filter(|(key, text)| {
        support::is_security_class(key, text) && is_for_listener_of(file, key) && !ignored.contains(key)
    });
    let keys = Vec::from_iter(refused.map(|(key, _)| key.as_str()));
    if keys.is_empty() {
        return Ok(());
    }
    Err(with_override(
        file,
        "A stored config asks for a safeguard in Java, which kavka cannot run",
        &keys,
    ))
}

/// Adds the override to the failure of a key store or trust store, if `current` has stored TLS settings.
pub(super) fn explain_stores(current: &KafkaConfig, error: ConfigError) -> ConfigError {
    let stored = current.dynamic_broker().keys().map(String::as_str);
    let keys = Vec::from_iter(stored.filter(|key| key.contains(".ssl.")));
    match keys.is_empty() {
        true => error,
        false => with_override(current, error.to_string().trim_end_matches('.'), &keys),
    }
}

fn is_for_listener_of(file: &KafkaConfig, key: &str) -> bool {
    let Some(rest) = key.strip_prefix("listener.name.") else {
        return true;
    };
    let mut names = file.broker_listeners().map(|it| it.listener_name.to_lowercase());
    names.any(|name| rest.starts_with(&format!("{name}.")))
}

fn with_override(config: &KafkaConfig, problem: &str, keys: &[&str]) -> ConfigError {
    let mut ignored = ignored_configs(config);
    ignored.extend(keys.iter().map(ToString::to_string));
    ConfigError::rule(format!(
        "{problem}. To start without the stored {}, put {IGNORED_CONFIGS}={} into the file. Then correct or \
         delete what is stored with `kavka configs`, and remove that line.",
        keys.join(", "),
        ignored.join(",")
    ))
}
