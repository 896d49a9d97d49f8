//! AlterClientQuotas. Pure. The order of the checks and their messages are Kafka's.
//!
//! An entity maps each of its types to a name, as in `user=alice`. The name `None` stands for the default. A
//! change maps a quota's key to its new value, or to `None` to remove it.

use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexMap;

use crate::state::{ControllerResult, ControllerState, check_batch_size};
use crate::topic_admin::topics::text;
use kavka_concepts::client_quotas::{
    CLIENT_ID, CONNECTION_CREATION_RATE, CONSUMER_BYTE_RATE, CONTROLLER_MUTATION_RATE, ClientQuotaEntity, IP,
    PRODUCER_BYTE_RATE, REQUEST_PERCENTAGE, USER,
};
use kavka_metadata::client_quotas::quota_record;
use kavka_protocol::messages::alter_client_quotas_response::{EntityData, EntryData};
use kavka_protocol::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse};
use kavka_protocol::records::VersionedRecord;
use kavka_protocol::{ApiError, ErrorCode};

const QUOTA_RECORD_VERSION: i16 = 0;
/// A value whose fraction is no larger than this counts as a whole number.
const FRACTION_TOLERANCE: f64 = 1e-6;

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
                .collect();
            let repeats_key = changes.len() < entry.ops.len();
            // As in Kafka, an entity that is named twice gets an error, but its first entry takes effect.
            let repeats_entity = outcomes.contains_key(&entity);
            let outcome = if repeats_key || repeats_entity {
                invalid(format!("Ignoring duplicate entity {}", java_text(&entity)))
            } else {
                validate(&entity, &changes, unknown_hosts)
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
                records.push((quota_record(entity, key, value).into(), QUOTA_RECORD_VERSION));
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
    let is_ip_entity = entity.contains_key(IP);
    if is_ip_entity && entity.len() > 1 {
        // Kafka's message lacks a space.
        return invalid(
            "Invalid quota entity combination, IP entity shouldnot be combined with User or ClientId",
        );
    }
    if let Some(Some(host)) = entity.get(IP)
        && unknown_hosts.contains(host)
    {
        return invalid(format!("{host} is not a valid IP or resolvable host."));
    }
    for (key, value) in changes {
        if let Some(value) = value {
            validate_value(is_ip_entity, key, *value)?;
        }
    }
    Ok(())
}

fn validate_value(is_ip_entity: bool, key: &str, value: f64) -> Result<(), ApiError> {
    // For a key that takes whole numbers, this is the largest one and the name of its type in messages.
    let integer_type = match (is_ip_entity, key) {
        (true, CONNECTION_CREATION_RATE) => Some((f64::from(i32::MAX), "an INT")),
        (false, PRODUCER_BYTE_RATE | CONSUMER_BYTE_RATE) => Some((i64::MAX as f64, "a LONG")),
        (false, REQUEST_PERCENTAGE | CONTROLLER_MUTATION_RATE) => None,
        _ => return invalid(format!("Invalid configuration key {key}")),
    };
    if !value.is_finite() {
        return invalid(format!("Quota {key} must be a finite number"));
    }
    if value <= 0.0 {
        return invalid(format!("Quota {key} must be greater than 0"));
    }
    if let Some((max, name)) = integer_type {
        if value > max {
            return invalid(format!("Proposed value for {key} is too large for {name}."));
        }
        if value.fract() > FRACTION_TOLERANCE {
            return invalid(format!("{key} cannot be a fractional value."));
        }
    }
    Ok(())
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
