//! The records that a controller writes when it becomes active.
//!
//! Pure. An empty log gets the bootstrap records in one metadata transaction. A transaction that the previous
//! controller left open is aborted. The number beside a record is its version.

use crate::state::{ControllerResult, ControllerState};
use kavka_concepts::metadata_version::{
    ELIGIBLE_LEADER_REPLICAS_VERSION, MetadataVersion, MetadataVersionTooOld,
};
use kavka_metadata::image_records;
use kavka_protocol::StrBytes;
use kavka_protocol::records::VersionedRecord;
use kavka_protocol::records::metadata::{
    AbortTransactionRecord, BeginTransactionRecord, EndTransactionRecord, MetadataRecord,
};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ActivationError {
    #[error(
        "a metadata transaction is open since offset {offset}, but metadata.version {level} does not support transactions"
    )]
    TransactionNotSupported { offset: i64, level: i16 },
    #[error(transparent)]
    TooOld(#[from] MetadataVersionTooOld),
}

impl ControllerState {
    /// `bootstrap` holds the records that `kavka format` wrote. If they name no `metadata.version`, the
    /// newest production level is used.
    pub(crate) fn activation_records(
        &self,
        bootstrap: &[VersionedRecord],
    ) -> Result<ControllerResult<()>, ActivationError> {
        let image = self.image_before_transaction();
        let version = match image.features.metadata_version {
            Some(version) => version,
            None if image.cluster.brokers.is_empty() && image.topics.is_empty() => {
                return self.records_for_empty_log(bootstrap);
            }
            // Releases before 3.3 wrote no level.
            None => return Err(MetadataVersionTooOld.into()),
        };
        version.check_minimum()?;
        Ok(ControllerResult::atomic(
            self.abort_open_transaction(version)?,
            (),
        ))
    }

    /// Returns the record that aborts the open metadata transaction, or no record if none is open.
    fn abort_open_transaction(
        &self,
        version: MetadataVersion,
    ) -> Result<Vec<VersionedRecord>, ActivationError> {
        let Some(offset) = self.transaction_start_offset() else {
            return Ok(Vec::new());
        };
        if !version.is_metadata_transaction_supported() {
            return Err(ActivationError::TransactionNotSupported {
                offset,
                level: version.level(),
            });
        }
        let record = AbortTransactionRecord {
            reason: Some(StrBytes::from_static_str("Controller failover")),
            ..AbortTransactionRecord::default()
        };
        Ok(vec![(record.into(), 0)])
    }

    fn records_for_empty_log(
        &self,
        bootstrap: &[VersionedRecord],
    ) -> Result<ControllerResult<()>, ActivationError> {
        let mut bootstrap = bootstrap.to_vec();
        if level_in(&bootstrap, MetadataVersion::FEATURE_NAME) == 0 {
            let level = MetadataVersion::LATEST_PRODUCTION.level();
            bootstrap.insert(
                0,
                image_records::feature_level_record(MetadataVersion::FEATURE_NAME, level),
            );
        }
        let version = MetadataVersion(level_in(&bootstrap, MetadataVersion::FEATURE_NAME));
        let elr_level = level_in(&bootstrap, ELIGIBLE_LEADER_REPLICAS_VERSION);
        let mut records = self.abort_open_transaction(version)?;
        let in_transaction = version.is_metadata_transaction_supported();
        if in_transaction {
            let record = BeginTransactionRecord {
                name: Some(StrBytes::from_static_str("Bootstrap records")),
                ..BeginTransactionRecord::default()
            };
            records.push((record.into(), 0));
        }
        records.extend(bootstrap);
        if elr_level > 0 {
            // Eligible leader replicas are only safe if all brokers use the same minimum. So it becomes a
            // default of the cluster.
            records.extend(self.store_own_minimum());
        }
        if in_transaction {
            records.push((EndTransactionRecord::default().into(), 0));
        }
        Ok(ControllerResult {
            // A transaction may span batches. Without one, a single batch keeps the records together.
            is_atomic: !in_transaction,
            ..ControllerResult::of(records, ())
        })
    }
}

/// The level that the last record about the feature `name` sets, or 0 if there is no such record.
fn level_in(records: &[VersionedRecord], name: &str) -> i16 {
    let level_of = |(record, _): &VersionedRecord| match record {
        MetadataRecord::FeatureLevel(record) if record.name.as_str() == name => Some(record.feature_level),
        _ => None,
    };
    records.iter().rev().find_map(level_of).unwrap_or(0)
}

#[cfg(test)]
#[path = "activation_test.rs"]
mod activation_test;
