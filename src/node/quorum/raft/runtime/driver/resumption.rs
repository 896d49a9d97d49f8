//! Reads what a node remembers beside its log, and decides whether that memory can be trusted.

use crate::files::metadata_log::MetadataLog;
use crate::files::offset_file::OffsetFile;
use crate::files::probation_mark;
use crate::files::quorum_state_file::{QUORUM_STATE_FILE_NAME, QuorumStateFile};
use crate::machine::node::{LogView, RaftNode};
use crate::machine::probation::Probation;
use crate::machine::roles::ElectionState;
use crate::{BOOTSTRAP_SNAPSHOT_ID, RaftError};
use kavka_telemetry::warn;

/// Returns the files of the committed offset and, for a controller, of the synced one.
pub(super) fn open_offset_files(
    node: &RaftNode,
    log: &MetadataLog,
) -> Result<(OffsetFile, Option<OffsetFile>), RaftError> {
    let end_offset = log.end_offset().offset;
    let mut committed = OffsetFile::committed(log.disk(), log.dir())?;
    // A power loss may have taken the end of a plain broker's log.
    if committed.offset().is_some() {
        committed.limit_to(end_offset)?;
    }
    if !node.config.is_controller {
        return Ok((committed, None));
    }
    let mut synced = OffsetFile::synced(log.disk(), log.dir())?;
    synced.limit_to(end_offset)?;
    Ok((committed, Some(synced)))
}

/// Returns the stored election state. A controller that has lost it goes on probation, unless no other voter
/// can have counted on it.
pub(super) fn resume(
    node: &mut RaftNode,
    log: &MetadataLog,
    file: &mut QuorumStateFile,
    committed: Option<i64>,
) -> Result<ElectionState, RaftError> {
    let (disk, dir, end) = (&**log.disk(), log.dir(), log.end_offset());
    let path = dir.join(QUORUM_STATE_FILE_NAME);
    let stored = match file.read() {
        // An epoch is stored before any record of it.
        Ok(Some(state)) if state.epoch < end.epoch => {
            warn!(
                "{} is older than the metadata log, and is written anew",
                path.display()
            );
            None
        }
        Err(error) if error.is_damage() => {
            warn!("{error}; the file is written anew");
            None
        }
        result => result?,
    };
    let has_had_records = end.offset > 0 || committed.is_some();
    // Formatting has given this node a directory id that no voter set has had.
    let is_new_replica = !has_had_records && log.contains_snapshot(BOOTSTRAP_SNAPSHOT_ID) && !node.is_voter();
    #[cfg(any(test, feature = "testing"))]
    if node.config.planted_bug == Some(crate::PlantedBug::NoProbation) {
        return probation_mark::remove(disk, dir).map(|()| stored.unwrap_or_default());
    }
    if node.config.is_controller {
        if stored.is_none() && !is_new_replica && !node.is_only_voter() {
            probation_mark::create(disk, dir)?;
        }
        node.probation = probation_mark::exists(disk, dir).then(|| Probation::new(has_had_records));
    }
    node.has_last_copy = log.is_last_copy(committed);
    Ok(stored.unwrap_or_default())
}
