//! The quotas of users, client ids and addresses. Pure.
//!
//! An entity says whom a quota is for. It maps each of its types (`user`, `client-id`, `ip`) to a name, or
//! to `None` for that type's default.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use kavka_collections::shared_map::SharedMap;
use kavka_concepts::client_quotas::{CONNECTION_CREATION_RATE, ClientQuotaEntity, IP};
use kavka_protocol::StrBytes;
use kavka_protocol::records::metadata::ClientQuotaRecord;
use kavka_protocol::records::metadata::client_quota_record::EntityData;

#[derive(Debug, Clone, PartialEq, Default)]
pub struct ClientQuotasImage {
    pub by_entity: SharedMap<ClientQuotaEntity, Arc<BTreeMap<String, f64>>>,
}

/// Without a value, the record removes the quota.
pub fn quota_record(entity: &ClientQuotaEntity, key: &str, value: Option<f64>) -> ClientQuotaRecord {
    let entity = entity.iter().map(|(entity_type, name)| EntityData {
        entity_type: StrBytes::from_string(entity_type.clone()),
        entity_name: name.clone().map(StrBytes::from_string),
        ..EntityData::default()
    });
    ClientQuotaRecord {
        entity: entity.collect(),
        key: StrBytes::from_string(key.to_owned()),
        value: value.unwrap_or(0.0),
        remove: value.is_none(),
        ..ClientQuotaRecord::default()
    }
}

/// Older releases of Kafka stored NaN, which is no limit.
pub fn limit_in(values: Option<&Arc<BTreeMap<String, f64>>>, key: &str) -> Option<f64> {
    values?.get(key).copied().filter(|limit| !limit.is_nan())
}

impl ClientQuotasImage {
    /// Returns the entities that have a limit for `key`.
    pub fn limits(&self, key: &str) -> impl Iterator<Item = (&ClientQuotaEntity, f64)> {
        self.by_entity
            .iter()
            .filter_map(move |(entity, values)| Some((entity, limit_in(Some(values), key)?)))
    }

    /// The entities of addresses that have a `connection_creation_rate`. They lie next to each other in the
    /// map, beginning with the default, so no other entity is visited.
    pub fn connection_rates(&self) -> impl Iterator<Item = (&ClientQuotaEntity, f64)> {
        let from_first = self
            .by_entity
            .range(ClientQuotaEntity::from([(IP.to_owned(), None)])..);
        from_first
            .take_while(|(entity, _)| entity.contains_key(IP))
            .filter_map(|(entity, values)| Some((entity, limit_in(Some(values), CONNECTION_CREATION_RATE)?)))
    }

    pub(super) fn replay_client_quota(&mut self, record: &ClientQuotaRecord) {
        let entity: ClientQuotaEntity = record
            .entity
            .iter()
            .map(|part| {
                let name = part.entity_name.as_ref().map(|name| name.to_string());
                (part.entity_type.to_string(), name)
            })
            .collect();
        let mut quotas = self.by_entity.get(&entity).cloned().unwrap_or_default();
        if record.remove {
            Arc::make_mut(&mut quotas).remove(record.key.as_str());
        } else {
            Arc::make_mut(&mut quotas).insert(record.key.to_string(), record.value);
        }
        if quotas.is_empty() {
            self.by_entity.remove(&entity);
            return;
        }
        // Many entities have the same limits, and sharing them with a neighbour nearly halves their memory.
        let earlier = self.by_entity.range(..&entity).next_back();
        let later = self.by_entity.range((Excluded(&entity), Unbounded)).next();
        let mut neighbours = earlier.into_iter().chain(later).map(|(_, values)| values);
        let shared = neighbours.find(|values| **values == quotas).cloned();
        self.by_entity.insert(entity, shared.unwrap_or(quotas));
    }
}
