//! The changes of configs and quotas.

use indexmap::IndexMap;

use super::{DELETED, codes_by, joined, on, value};
use crate::pipeline::auditing::{Audited, DeedTarget, Deeds};
use kavka_activity::trail::{HIDDEN, VALUES_MAX};
use kavka_concepts::ConfigResourceType;
use kavka_concepts::activity::changes::ResourceKind;
use kavka_config::{ConfigDefinition, ConfigType, client_metrics_config, describe};
use kavka_protocol::StrBytes;
use kavka_protocol::messages::{
    AlterClientQuotasRequest, AlterConfigsRequest, IncrementalAlterConfigsRequest,
};

/// A key that is unknown for this type may be a misspelled or misplaced one of a secret.
pub(super) fn shown_value<'a>(
    resource: ConfigResourceType,
    key: &str,
    value: &'a Option<StrBytes>,
) -> &'a str {
    let Some(value) = value else { return DELETED };
    let is_shown = match resource {
        ConfigResourceType::BrokerLogger => kavka_telemetry::LEVELS.contains(&value.as_str()),
        _ => is_known_and_plain(resource, key),
    };
    // A node ignores the blanks around a value, so they must not push it beyond what an event keeps.
    if is_shown { value.trim() } else { HIDDEN }
}

fn is_known_and_plain(resource: ConfigResourceType, key: &str) -> bool {
    let is_plain_in = |keys: &ConfigDefinition| {
        keys.get(key)
            .is_some_and(|it| it.config_type != ConfigType::Password)
    };
    match resource {
        ConfigResourceType::Topic => is_plain_in(ConfigDefinition::topic()),
        ConfigResourceType::Group => is_plain_in(ConfigDefinition::group()),
        ConfigResourceType::Broker => !describe::is_sensitive(key),
        ConfigResourceType::BrokerLogger => kavka_telemetry::is_logger(key),
        ConfigResourceType::ClientMetrics => client_metrics_config::KEYS.iter().any(|it| it.name == key),
        ConfigResourceType::Unknown => false,
    }
}

/// Keeps the last value of each key, and sees that made-up keys do not push the others out of the event.
pub(super) fn known_first(
    resource: ConfigResourceType,
    values: impl Iterator<Item = (String, String)>,
) -> IndexMap<String, String> {
    let mut values: IndexMap<_, _> = values.collect();
    if values.len() > VALUES_MAX {
        values.sort_by_cached_key(|key, value| {
            let may_be_made_up = key.starts_with("listener.name.") || !is_known_and_plain(resource, key);
            (may_be_made_up, value == DELETED)
        });
    }
    values
}

fn target(resource: ConfigResourceType, name: &str) -> DeedTarget<'_> {
    let kind = match resource {
        ConfigResourceType::Topic => ResourceKind::Topic,
        ConfigResourceType::Group => ResourceKind::Group,
        ConfigResourceType::Broker if name.is_empty() => ResourceKind::Cluster,
        ConfigResourceType::Broker | ConfigResourceType::BrokerLogger => ResourceKind::Node,
        ConfigResourceType::ClientMetrics | ConfigResourceType::Unknown => ResourceKind::Other,
    };
    on(kind, name)
}

impl Audited for AlterConfigsRequest {
    fn report(&self, response: &Self::Response, deeds: &mut Deeds) {
        let results = response.responses.iter();
        let codes = codes_by(results.map(|it| ((it.resource_type, &it.resource_name), it.error_code)));
        for resource in self.resources.iter().filter(|_| !self.validate_only) {
            let (kind, name) = (
                ConfigResourceType::from_id(resource.resource_type),
                &resource.resource_name,
            );
            let values = resource
                .configs
                .iter()
                .map(|it| value(&it.name, shown_value(kind, &it.name, &it.value)));
            deeds.add(
                "replace configs",
                target(kind, name),
                known_first(kind, values),
                codes.get(&(resource.resource_type, name)),
            );
        }
    }
}

impl Audited for IncrementalAlterConfigsRequest {
    fn report(&self, response: &Self::Response, deeds: &mut Deeds) {
        let results = response.responses.iter();
        let codes = codes_by(results.map(|it| ((it.resource_type, &it.resource_name), it.error_code)));
        for resource in self.resources.iter().filter(|_| !self.validate_only) {
            let (kind, name) = (
                ConfigResourceType::from_id(resource.resource_type),
                &resource.resource_name,
            );
            let values = resource.configs.iter().map(|config| {
                let (key, shown) = (&config.name, shown_value(kind, &config.name, &config.value));
                match config.config_operation {
                    1 => value(key, DELETED),
                    2 => value(key, format!("(appended) {shown}")),
                    3 => value(key, format!("(subtracted) {shown}")),
                    _ => value(key, shown),
                }
            });
            let action = match kind {
                ConfigResourceType::BrokerLogger => "alter log levels",
                ConfigResourceType::ClientMetrics => "alter client metrics",
                _ => "alter configs",
            };
            deeds.add(
                action,
                target(kind, name),
                known_first(kind, values),
                codes.get(&(resource.resource_type, name)),
            );
        }
    }
}

/// Such as `client-id=<default>,user=alice`. A response may list the parts in another order.
fn quota_entity<'a>(parts: impl Iterator<Item = (&'a StrBytes, &'a Option<StrBytes>)>) -> String {
    let parts = std::collections::BTreeMap::from_iter(parts).into_iter();
    joined(parts.map(|(kind, name)| format!("{kind}={}", name.as_deref().unwrap_or("<default>"))))
}

impl Audited for AlterClientQuotasRequest {
    fn report(&self, response: &Self::Response, deeds: &mut Deeds) {
        let codes = codes_by(response.entries.iter().map(|entry| {
            let parts = entry.entity.iter().map(|it| (&it.entity_type, &it.entity_name));
            (quota_entity(parts), entry.error_code)
        }));
        for entry in self.entries.iter().filter(|_| !self.validate_only) {
            let name = quota_entity(entry.entity.iter().map(|it| (&it.entity_type, &it.entity_name)));
            let values = entry.ops.iter().map(|it| match it.remove {
                true => value(&it.key, DELETED),
                false => value(&it.key, it.value),
            });
            deeds.add(
                "alter quotas",
                on(ResourceKind::Quota, &name),
                values,
                codes.get(&name),
            );
        }
    }
}
