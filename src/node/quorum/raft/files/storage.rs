//! The bootstrap checkpoint, which `kavka format` writes and a controller reads to fill an empty log.
//!
//! Kafka 4.4 keeps the bootstrap records in the checkpoint 0-0 beside the metadata log (KIP-1170). Older
//! releases keep them in `bootstrap.checkpoint`, and use the checkpoint 0-0 only for the first voters.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use super::records;
use super::snapshot::{SnapshotReader, SnapshotWriter, snapshot_path};
use crate::machine::voters::{ReplicaKey, VoterNode, VoterSet};
use crate::{BOOTSTRAP_SNAPSHOT_ID, CLUSTER_METADATA_TOPIC_NAME, RaftEndpoint, RaftError};
use kavka_io::disk::Disk;
use kavka_protocol::records::VersionedRecord;
use kavka_protocol::records::metadata::MetadataRecord;
use kavka_record::reader::DECODED_SIZE_MAX;
use kavka_record::{BatchHeader, records_of_bounded};

pub(super) const LEGACY_BOOTSTRAP_FILE_NAME: &str = "bootstrap.checkpoint";

/// `__cluster_metadata-0` in a metadata log dir.
pub fn metadata_partition_dir(metadata_log_dir: &Path) -> PathBuf {
    metadata_log_dir.join(format!("{CLUSTER_METADATA_TOPIC_NAME}-0"))
}

/// One voter of a dynamic quorum, as `--standalone` and `--initial-controllers` name it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BootstrapVoter {
    pub voter_id: i32,
    pub voter_directory_id: Uuid,
    pub endpoints: Vec<RaftEndpoint>,
}

/// What the 0-0 checkpoint of a freshly formatted controller holds.
#[derive(Debug, Clone, Default)]
pub struct BootstrapCheckpoint {
    /// 0 with `controller.quorum.voters`, else 1.
    pub kraft_version: i16,
    /// `None` with static voters and with `--no-initial-controllers`.
    pub voters: Option<Vec<BootstrapVoter>>,
    /// The feature levels, with metadata.version first, and the SCRAM users.
    pub records: Vec<VersionedRecord>,
}

/// Writes and syncs the checkpoint 0-0.
pub fn write_bootstrap_checkpoint(
    disk: &Arc<dyn Disk>,
    metadata_log_dir: &Path,
    checkpoint: &BootstrapCheckpoint,
    now_ms: i64,
) -> Result<(), RaftError> {
    let dir = metadata_partition_dir(metadata_log_dir);
    disk.create_dir_all(&dir)
        .and_then(|()| disk.sync_dir(metadata_log_dir))
        .map_err(|error| RaftError::io("creating", &dir, error))?;
    let voters = checkpoint.voters.as_ref().map(|voters| {
        VoterSet::new(voters.iter().map(|voter| VoterNode {
            key: ReplicaKey::new(voter.voter_id, voter.voter_directory_id),
            endpoints: voter.endpoints.clone(),
            min_kraft_version: crate::MIN_KRAFT_VERSION,
            max_kraft_version: crate::MAX_KRAFT_VERSION,
        }))
    });
    // This snapshot covers no record of the log, so it takes the current time for that of its last record.
    let last_contained_log_timestamp = now_ms;
    let mut writer = SnapshotWriter::create(
        Arc::clone(disk),
        &dir,
        BOOTSTRAP_SNAPSHOT_ID,
        last_contained_log_timestamp,
        checkpoint.kraft_version,
        voters.as_ref(),
        now_ms,
    )?;
    writer.append(&checkpoint.records, now_ms)?;
    writer.freeze(now_ms).map(drop)
}

/// Returns the records with which a controller fills an empty metadata log, if a checkpoint has any.
pub fn read_bootstrap_records(
    disk: &dyn Disk,
    metadata_log_dir: &Path,
) -> Result<Option<Vec<VersionedRecord>>, RaftError> {
    let paths = [
        snapshot_path(&metadata_partition_dir(metadata_log_dir), BOOTSTRAP_SNAPSHOT_ID),
        metadata_log_dir.join(LEGACY_BOOTSTRAP_FILE_NAME),
    ];
    for path in paths.iter().filter(|path| disk.exists(path)) {
        let records = read_records(disk, path)?;
        if !records.is_empty() {
            return Ok(Some(records));
        }
    }
    Ok(None)
}

/// Reads all data records of a checkpoint file, with their versions.
fn read_records(disk: &dyn Disk, path: &Path) -> Result<Vec<VersionedRecord>, RaftError> {
    let mut reader = SnapshotReader::open(disk, path, BOOTSTRAP_SNAPSHOT_ID)?;
    let mut records = Vec::new();
    while let Some((header, batch)) = reader.next_raw_batch()? {
        // This only validates the batch, because its result lacks the versions of the records.
        records::decode_batch(header, &batch).map_err(|reason| RaftError::corrupt(path, reason))?;
        records.extend(versioned_records(header, &batch).map_err(|reason| RaftError::corrupt(path, reason))?);
    }
    Ok(records)
}

fn versioned_records(header: BatchHeader, batch: &Bytes) -> Result<Vec<VersionedRecord>, String> {
    if header.is_control() {
        return Ok(Vec::new());
    }
    let mut versioned = Vec::new();
    for record in records_of_bounded(batch, DECODED_SIZE_MAX).map_err(|error| error.to_string())? {
        let value = record.map_err(|error| error.to_string())?.value;
        let decoded = MetadataRecord::decode_framed(value.unwrap_or_default());
        versioned.push(decoded.map_err(|error| error.to_string())?);
    }
    Ok(versioned)
}

#[cfg(test)]
#[path = "storage_test.rs"]
mod storage_test;
