//! AlterClientQuotas. Pure. The order of the checks and their messages are Kafka's.

use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexMap;

use crate::controller::state::{ControllerResult, ControllerState, check_batch_size};
use crate::controller::topic_admin::topics::text;
use crate::metadata::client_quotas::{
    CLIENT_ID, CONNECTION_CREATION_RATE, CONSUMER_BYTE_RATE, CONTROLLER_MUTATION_RATE, ClientQuotaEntity, IP,
    PRODUCER_BYTE_RATE, REQUEST_PERCENTAGE, USER, quota_record,
};
use crate::protocol::messages::alter_client_quotas_response::{EntityData, EntryData};
use crate::protocol::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse};
use crate::protocol::{ApiError, ErrorCode};
use crate::raft::VersionedRecord;
use crate::stable_sort::CollectByInsert;

impl ControllerState {
    /// `unknown_hosts` are the names of `ip` entities that have no address.
    pub fn alter_client_quotas(
        &self,
        request: &AlterClientQuotasRequest,
        unknown_hosts: &BTreeSet<String>,
    ) -> Result<ControllerResult<AlterClientQuotasResponse>, ApiError> {
        let mut records = Vec::new();
        let mut outcomes: IndexMap<ClientQuotaEntity, Result<(), ApiError>> = IndexMap::new();
        for entry in &request.entries {
            let parts = entry.entity.iter();
            let entity: ClientQuotaEntity = parts
                .map(|part| {
                    (
                        part.entity_type.to_string(),
                        part.entity_name.as_deref().map(str::to_owned),
                    )
                })
                .collect();
            let operations = entry.ops.iter();
            let changes: BTreeMap<&str, Option<f64>> = operations
                .map(|change| (change.key.as_str(), (!change.remove).then_some(change.value)))
                .collect_by_insert();
            // As in Kafka, the first mention of an entity takes effect although the second is reported.
            // An entry that repeats a key, so that `changes` is shorter, is refused with the same message.
            let outcome = match changes.len() < entry.ops.len() || outcomes.contains_key(&entity) {
                true => invalid(format!("Ignoring duplicate entity {}", java_text(&entity))),
                false => validate(&entity, &changes, unknown_hosts),
            };
            if outcome.is_ok() {
                self.push_quota_records(&entity, &changes, &mut records);
                check_batch_size(&records)?;
            }
            outcomes.insert(entity, outcome);
        }
        if request.validate_only {
            records.clear();
        }
        let entries = outcomes
            .into_iter()
            .map(|(entity, outcome)| response_entry(&entity, outcome.err()));
        let response = AlterClientQuotasResponse::default().with_entries(entries.collect());
        Ok(ControllerResult::atomic(records, response))
    }

    fn push_quota_records(
        &self,
        entity: &ClientQuotaEntity,
        changes: &BTreeMap<&str, Option<f64>>,
        records: &mut Vec<VersionedRecord>,
    ) {
        let current = self.image().client_quotas.by_entity.get(entity);
        for (&key, &value) in changes {
            if current.and_then(|values| values.get(key).copied()) != value {
                records.push((quota_record(entity, key, value).into(), 0));
            }
        }
    }
}

fn invalid(message: impl Into<String>) -> Result<(), ApiError> {
    Err(ApiError::new(ErrorCode::InvalidRequest, message))
}

fn validate(
    entity: &ClientQuotaEntity,
    changes: &BTreeMap<&str, Option<f64>>,
    unknown_hosts: &BTreeSet<String>,
) -> Result<(), ApiError> {
    if entity.is_empty() {
        return invalid("Invalid empty client quota entity");
    }
    for (kind, name) in entity {
        if ![USER, CLIENT_ID, IP].contains(&kind.as_str()) {
            return invalid(format!("Unhandled client quota entity type: {kind}"));
        }
        if name.as_deref() == Some("") {
            return invalid(format!("Empty {kind} not supported"));
        }
    }
    match entity.get(IP) {
        // Kafka's message lacks a space.
        Some(_) if entity.len() > 1 => {
            invalid("Invalid quota entity combination, IP entity shouldnot be combined with User or ClientId")
        }
        Some(Some(host)) if unknown_hosts.contains(host) => {
            invalid(format!("{host} is not a valid IP or resolvable host."))
        }
        address => changes.iter().try_for_each(|(key, value)| {
            value.map_or(Ok(()), |value| validate_value(address.is_some(), key, value))
        }),
    }
}

fn validate_value(is_ip_entity: bool, key: &str, value: f64) -> Result<(), ApiError> {
    // For a key that takes whole numbers, this is the largest one and the name of its type in messages.
    let integer_type = match (is_ip_entity, key) {
        (true, CONNECTION_CREATION_RATE) => Some((f64::from(i32::MAX), "an INT")),
        (false, PRODUCER_BYTE_RATE | CONSUMER_BYTE_RATE) => Some((i64::MAX as f64, "a LONG")),
        (false, REQUEST_PERCENTAGE | CONTROLLER_MUTATION_RATE) => None,
        _ => return invalid(format!("Invalid configuration key {key}")),
    };
    match integer_type {
        _ if !value.is_finite() => invalid(format!("Quota {key} must be a finite number")),
        _ if value <= 0.0 => invalid(format!("Quota {key} must be greater than 0")),
        Some((max, name)) if value > max => {
            invalid(format!("Proposed value for {key} is too large for {name}."))
        }
        Some(_) if value.fract() > 1e-6 => invalid(format!("{key} cannot be a fractional value.")),
        _ => Ok(()),
    }
}

fn java_text(entity: &ClientQuotaEntity) -> String {
    let parts: Vec<String> = entity
        .iter()
        .map(|(kind, name)| format!("{kind}={}", name.as_deref().unwrap_or("null")))
        .collect();
    format!("ClientQuotaEntity(entries={{{}}})", parts.join(", "))
}

fn response_entry(entity: &ClientQuotaEntity, error: Option<ApiError>) -> EntryData {
    let parts = entity.iter().map(|(kind, name)| {
        EntityData::default()
            .with_entity_type(text(kind))
            .with_entity_name(name.as_ref().map(text))
    });
    EntryData::default()
        .with_error_code(error.as_ref().map_or(0, |error| error.code.code()))
        .with_error_message(error.and_then(|error| error.message).map(text))
        .with_entity(parts.collect())
}
