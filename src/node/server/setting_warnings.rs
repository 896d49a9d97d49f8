//! Keeps the warnings about settings up to date while stored configs, ACLs, quotas and the active controller
//! change. Each is logged when it begins, and `kavka status` shows it until it ends.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::{cluster_checks, sasl};
use kavka_api::Broker;
use kavka_client::{ClientError, ControllerChannel};
use kavka_concepts::ConfigResourceType;
use kavka_config::describe::ConfigSource;
use kavka_config::group_config::validate_group_config;
use kavka_config::topic_guards::spelling::is_misspelled_in_quota;
use kavka_config::warnings::{roles, stored};
use kavka_config::{CurrentConfig, KafkaConfig};
use kavka_metadata::{MetadataCache, MetadataDelta, MetadataImage, MetadataPublisher, retention_of_brokers};
use kavka_protocol::messages::DescribeConfigsRequest;
use kavka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kavka_telemetry::complaints::Cause;
use kavka_telemetry::warn;

/// A round visits the configs of all topics, so a burst of changes shares one.
const ROUND_PAUSE: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Whoever may alter configs can store any number of unknown keys.
const WARNINGS_MAX: usize = 100;

/// It must be installed after the publisher that updates the configuration. Its task ends when it is dropped.
pub(super) struct SettingWarnings {
    /// It announces each change of configs, ACLs or quotas, and counts those that can change a comparison
    /// with the controller.
    changes: watch::Sender<u64>,
}

impl SettingWarnings {
    pub(super) fn start(broker: &Broker, runtime: &tokio::runtime::Handle) -> Arc<Self> {
        let (changes, receiver) = watch::channel(0);
        let (config, metadata) = (broker.current_config.clone(), broker.metadata.clone());
        runtime.spawn(run(config, metadata, broker.controller_channel.clone(), receiver));
        Arc::new(Self { changes })
    }
}

impl MetadataPublisher for SettingWarnings {
    fn name(&self) -> &'static str {
        "SettingWarnings"
    }

    fn on_metadata_update(&self, delta: &MetadataDelta, image: &Arc<MetadataImage>) {
        let changed = delta.changed_configs();
        // A controller that has restarted with another file leads in a new epoch.
        let must_compare = delta.previous().provenance.last_contained_epoch
            != image.provenance.last_contained_epoch
            || changed
                .iter()
                .any(|it| it.resource_type == ConfigResourceType::Broker);
        let has_other_brokers = delta.previous().cluster.brokers.len() != image.cluster.brokers.len();
        let has_other_guards =
            delta.previous().acls != image.acls || delta.previous().client_quotas != image.client_quotas;
        if must_compare || has_other_brokers || !changed.is_empty() || has_other_guards {
            self.changes
                .send_modify(|count| *count += u64::from(must_compare));
        }
    }
}

async fn run(
    current: Arc<CurrentConfig>,
    metadata: MetadataCache,
    channel: ControllerChannel,
    mut changes: watch::Receiver<u64>,
) {
    let mut standing = BTreeMap::<String, Cause>::new();
    let (mut of_roles, mut compared_at) = (Vec::new(), None);
    let (mut of_resources, mut must_ask_again) = (Vec::new(), false);
    let (mut of_stored_acls, mut judged_acls) = (BTreeSet::new(), None);
    while must_ask_again || changes.changed().await.is_ok() {
        let Ok(has_changed_meanwhile) = changes.has_changed() else {
            return;
        };
        let (count, config) = (*changes.borrow_and_update(), current.load());
        if config.is_broker() && (has_changed_meanwhile || !must_ask_again) {
            of_resources = of_topics_and_groups(&config, &metadata.image());
            of_resources.extend(of_quotas(&metadata.image()));
        }
        if config.is_broker() && judged_acls.as_ref() != Some(&metadata.image().acls) {
            let image = metadata.image();
            (of_stored_acls, judged_acls) = (of_acls(&image), Some(image.acls.clone()));
        }
        if compared_at != Some(count)
            && let Ok(warnings) = compare_with_controller(&config, &channel).await
        {
            (of_roles, compared_at) = (warnings, Some(count));
        }
        must_ask_again = compared_at != Some(count);
        let mut warnings = of_roles.clone();
        warnings.extend(cluster_checks::unenforced_acls(
            &config,
            !metadata.load().acls.by_id.is_empty(),
        ));
        warnings.extend(sasl::warnings_of_stored_settings(current.file(), &config));
        if config.is_broker() {
            warnings.extend(retention_of_brokers::warnings(
                current.file(),
                &config,
                &metadata.image(),
            ));
        }
        warnings.extend_from_slice(&of_resources);
        warnings.extend(stored::of_node(current.file(), &config));
        warnings.extend(of_stored_acls.iter().cloned());
        if warnings.len() > WARNINGS_MAX {
            warnings.truncate(WARNINGS_MAX);
            warnings.push(format!(
                "Only the first {WARNINGS_MAX} warnings about settings are shown."
            ));
        }
        standing.retain(|warning, _| warnings.contains(warning));
        for warning in warnings {
            let entry = standing.entry(warning);
            entry.or_insert_with_key(|warning| Cause::of_setting(|| warn!("{warning}")));
        }
        tokio::time::sleep(ROUND_PAUSE).await;
    }
}

async fn compare_with_controller(
    config: &KafkaConfig,
    channel: &ControllerChannel,
) -> Result<Vec<String>, ClientError> {
    let active = channel
        .active_controller()
        .borrow()
        .as_ref()
        .map(|controller| controller.id);
    let controller_id = active.ok_or(ClientError::NoController)?;
    if controller_id == config.node_id || !roles::is_worth_comparing(config) {
        return Ok(Vec::new());
    }
    let resource = DescribeConfigsResource::default()
        .with_resource_type(ConfigResourceType::Broker.id())
        .with_resource_name(controller_id.to_string().into())
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let results = match channel.send(REQUEST_TIMEOUT, |_| request).await {
        Err(ClientError::UnsupportedVersion { .. }) => Vec::new(),
        response => response?.results,
    };
    let Some(described) = results.first().filter(|result| result.error_code == 0) else {
        return Ok(roles::not_compared(config));
    };
    let set = (described.configs.iter())
        .filter(|it| it.config_source != ConfigSource::DefaultConfig as i8)
        .filter_map(|it| Some((it.name.to_string(), it.value.as_ref()?.to_string())));
    Ok(roles::compared(config, &set.collect()))
}

/// The ACLs that differ only in their operations share a warning.
fn of_acls(image: &MetadataImage) -> BTreeSet<String> {
    let mut warnings = BTreeSet::new();
    for acl in image.acls.by_id.values() {
        warnings.extend(acl.mistakes().map(|mistake| {
            let (principal, name) = (&acl.principal, &acl.resource_name);
            format!("The ACL of {principal:?} on {name:?} does not do what it seems to. {mistake}")
        }));
        if warnings.len() > WARNINGS_MAX {
            break;
        }
    }
    warnings
}

fn of_quotas(image: &MetadataImage) -> impl Iterator<Item = String> {
    let names = image
        .client_quotas
        .by_entity
        .iter()
        .flat_map(|(entity, _)| entity.values().flatten());
    let misspelled = BTreeSet::from_iter(names.filter(|name| is_misspelled_in_quota(name)));
    misspelled.into_iter().map(|name| {
        format!("The quota for {name:?} limits nobody. A quota takes one name, without a pattern or User: before it.")
    })
}

/// There is one warning for each key, however many topics or groups set it.
fn of_topics_and_groups(config: &KafkaConfig, image: &MetadataImage) -> Vec<String> {
    let (mut warnings, mut named) = (Vec::new(), BTreeSet::new());
    for (resource, configs) in image.configs.iter() {
        // The controller that has accepted a group's configs may have had wider bounds than this broker.
        if resource.resource_type == ConfigResourceType::Group
            && let Err(error) = validate_group_config(config, configs)
            && named.insert(error.to_string())
        {
            warnings.push(format!(
                "A config of groups such as {:?} does not fit this broker, which caps values at its own \
                 bounds: {error}",
                resource.name
            ));
        }
        for key in configs.keys() {
            let (kind, reason) = match resource.resource_type {
                ConfigResourceType::Topic => ("topic", stored::why_topic_ignores(key, configs)),
                ConfigResourceType::Group => ("group", stored::why_group_ignores(key)),
                _ => continue,
            };
            if let Some(reason) = reason.filter(|_| named.insert(key.clone())) {
                let name = &resource.name;
                warnings.push(format!(
                    "{key} has no effect on {kind}s such as {name:?}, because {reason}."
                ));
            }
        }
    }
    warnings
}
