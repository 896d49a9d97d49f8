//! The changes of configs and quotas.

use std::collections::BTreeMap;

use indexmap::IndexMap;

use super::{DELETED, codes_by, joined, on, value};
use crate::pipeline::auditing::{Audited, DeedTarget, Deeds, Former};
use kavka_activity::trail::{HIDDEN, VALUES_MAX};
use kavka_concepts::activity::changes::ResourceKind;
use kavka_concepts::client_quotas::ClientQuotaEntity;
use kavka_concepts::self_healing::JOURNAL;
use kavka_concepts::{ConfigResource, ConfigResourceType};
use kavka_config::{ConfigDefinition, ConfigType, client_metrics_config, describe};
use kavka_protocol::StrBytes;
use kavka_protocol::messages::{
    AlterClientQuotasRequest, AlterConfigsRequest, IncrementalAlterConfigsRequest,
};

const NOT_SET: &str = "(not set)";

pub(super) fn shown_value<'a>(
    resource: ConfigResourceType,
    key: &str,
    value: &'a Option<StrBytes>,
) -> &'a str {
    value
        .as_ref()
        .map_or(DELETED, |value| shown_text(resource, key, value))
}

/// A key that is unknown for this type may be a misspelled or misplaced one of a secret.
fn shown_text<'a>(resource: ConfigResourceType, key: &str, value: &'a str) -> &'a str {
    let is_shown = match resource {
        // It is long, and only repeats the reassignments and throttles, which are recorded.
        _ if key == JOURNAL => return "(left out)",
        ConfigResourceType::BrokerLogger => kavka_telemetry::LEVELS.contains(&value),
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

/// The resource's own configs before the request, as far as that sets them in `values`, and all the others.
fn former_configs(
    deeds: &Deeds,
    kind: ConfigResourceType,
    name: &str,
    values: &IndexMap<String, String>,
) -> Former {
    // Log levels are not in the metadata.
    if kind == ConfigResourceType::BrokerLogger {
        return Former::default();
    }
    let stored = deeds.image.configs.get(&ConfigResource::new(kind, name));
    let former = |key: &String| {
        let text = stored.and_then(|stored| stored.get(key));
        value(key, text.map_or(NOT_SET, |text| shown_text(kind, key, text)))
    };
    let others = stored.into_iter().flat_map(|stored| stored.keys());
    Former {
        before: values.keys().take(VALUES_MAX).map(former).collect(),
        dropped: others
            .filter(|key| !values.contains_key(*key))
            .map(former)
            .collect(),
    }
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
            let values = known_first(kind, values);
            deeds.add_with_former(
                "replace configs",
                target(kind, name),
                former_configs(deeds, kind, name, &values),
                values,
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
            let values = known_first(kind, values);
            deeds.add_with_former(
                action,
                target(kind, name),
                Former::only(former_configs(deeds, kind, name, &values).before),
                values,
                codes.get(&(resource.resource_type, name)),
            );
        }
    }
}

/// Such as `client-id=<default>,user=alice`. A response may list the parts in another order.
fn quota_entity<'a>(parts: impl Iterator<Item = (&'a StrBytes, &'a Option<StrBytes>)>) -> String {
    let parts = BTreeMap::from_iter(parts).into_iter();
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
            let parts = entry.entity.iter();
            let parts = parts.map(|it| {
                (
                    it.entity_type.to_string(),
                    it.entity_name.as_deref().map(str::to_owned),
                )
            });
            let stored = deeds
                .image
                .client_quotas
                .by_entity
                .get(&ClientQuotaEntity::from_iter(parts));
            let before = entry.ops.iter().take(VALUES_MAX).map(|it| {
                let limit = stored.and_then(|stored| stored.get(it.key.as_str()));
                value(&it.key, limit.map_or(NOT_SET.to_owned(), f64::to_string))
            });
            let former = Former::only(before.collect());
            deeds.add_with_former(
                "alter quotas",
                on(ResourceKind::Quota, &name),
                former,
                values,
                codes.get(&name),
            );
        }
    }
}
