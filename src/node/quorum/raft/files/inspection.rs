//! Checks the folder of the metadata log before a start opens it, and takes out what is damaged.
//!
//! | what is damaged | what the node does |
//! | --- | --- |
//! | an index, the epoch file, or a snapshot that the log can replace | removes it |
//! | the log before the latest snapshot | begins the log at that snapshot |
//! | records that it has not synced, or any records of a plain broker | cuts them off |
//! | other records, and there are other voters | saves a copy, cuts them off, and goes on probation |
//! | other records, and there are none | changes nothing, and does not start |
//!
//! A crash in between leaves damage that the next start finds again.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::control::ControlRecord;
use super::log_scan::{EpochRun, LogPlace, LogScan, READ_BYTES, SegmentFile, find_batch};
use super::offset_file::OffsetFile;
use super::probation_mark;
use super::quorum_state_file::QuorumStateFile;
use super::snapshot::{SnapshotFileName, SnapshotReader, snapshot_path};
use super::storage::{LEGACY_BOOTSTRAP_FILE_NAME, metadata_partition_dir};
use crate::error::is_damage;
use crate::machine::voters::{QuorumHistory, VoterSet};
use crate::{BOOTSTRAP_SNAPSHOT_ID, CLUSTER_METADATA_TOPIC_ID, OffsetAndEpoch, RaftConfig, RaftError};
use kavka_config::LogConfig;
use kavka_io::disk::{Disk, OpenMode};
use kavka_log::checkpoint::{
    LEADER_EPOCH_CHECKPOINT, PARTITION_METADATA, format_partition_metadata, parse_epochs,
};
use kavka_log::leader_epoch_cache::EpochEntry;
use kavka_log::metadata_move::save_as_stray;
use kavka_log::{LogManager, UnifiedLog};
use kavka_telemetry::{error, warn};

const CANNOT_FETCH: &str = "This controller knows of no other, so it keeps its files and does not start. Restore \
    the folder from a copy, or see \"Damaged files\" in docs/reference/broker/quorum.md";
const FORMAT_AGAIN: &str = "The node has no metadata yet, so empty its directories and format them again";

/// Opens or creates the metadata log in `log_dir`, after checking all of it.
pub fn open_metadata_log(
    logs: &LogManager,
    disk: &Arc<dyn Disk>,
    log_dir: &Path,
    log_config: LogConfig,
    config: &RaftConfig,
) -> Result<Arc<UnifiedLog>, RaftError> {
    let failed = |error: kavka_log::LogError| RaftError::Log(error.to_string());
    logs.lock_metadata_dir(log_dir).map_err(failed)?;
    let dir = metadata_partition_dir(log_dir);
    #[cfg(any(test, feature = "testing"))]
    if config.planted_bug == Some(crate::PlantedBug::FilesAreNotInspected) {
        return logs.open_metadata_log(log_dir, log_config).map_err(failed);
    }
    let mut start = 0;
    if disk.exists(&dir) {
        let inspection = Inspection::of(disk, log_dir, dir, config)?;
        inspection.repair()?;
        start = inspection.start_by_retention();
    }
    let log = logs.open_metadata_log(log_dir, log_config).map_err(failed)?;
    if (log.log_start_offset() + 1..=log.log_end_offset()).contains(&start) {
        log.update_high_watermark(start);
        match log.maybe_increment_log_start_offset(start) {
            Err(error) if !error.is_no_space() => return Err(failed(error)),
            _ => {}
        }
    }
    Ok(log)
}

struct Inspection<'a> {
    disk: &'a Arc<dyn Disk>,
    config: &'a RaftConfig,
    log_dir: &'a Path,
    dir: PathBuf,
    segments: Vec<SegmentFile>,
    /// The files that the log makes anew if they are missing.
    derived: Vec<PathBuf>,
    snapshot_ids: Vec<OffsetAndEpoch>,
    /// The latest sound snapshot, with the records of its header.
    snapshot: Option<(OffsetAndEpoch, Vec<ControlRecord>)>,
    /// The later ones, each with what is wrong with it.
    damaged_snapshots: Vec<(OffsetAndEpoch, RaftError)>,
    epoch_file: Option<Vec<EpochEntry>>,
    /// Where the log has to begin, if there is damage before.
    new_start: Option<LogPlace>,
    scan: LogScan,
}

impl<'a> Inspection<'a> {
    fn of(
        disk: &'a Arc<dyn Disk>,
        log_dir: &'a Path,
        dir: PathBuf,
        config: &'a RaftConfig,
    ) -> Result<Self, RaftError> {
        let epoch_file = disk.read(&dir.join(LEADER_EPOCH_CHECKPOINT)).ok();
        let mut inspection = Self {
            disk,
            config,
            log_dir,
            dir,
            segments: Vec::new(),
            derived: Vec::new(),
            snapshot_ids: Vec::new(),
            snapshot: None,
            damaged_snapshots: Vec::new(),
            epoch_file: epoch_file.and_then(|bytes| parse_epochs(&String::from_utf8_lossy(&bytes)).ok()),
            new_start: None,
            scan: LogScan::default(),
        };
        inspection.list()?;
        for &id in inspection.snapshot_ids.iter().rev() {
            match SnapshotReader::verify(&**disk, &snapshot_path(&inspection.dir, id), id) {
                Ok(header) => {
                    inspection.snapshot = Some((id, header));
                    break;
                }
                Err(error) if error.is_damage() => inspection.damaged_snapshots.push((id, error)),
                Err(error) => return Err(error),
            }
        }
        inspection.scan_log()?;
        Ok(inspection)
    }

    /// Fills `segments`, `derived` and `snapshot_ids`, each in its order.
    fn list(&mut self) -> Result<(), RaftError> {
        let names = self.disk.list(&self.dir);
        for (name, _) in names.map_err(|error| RaftError::io("listing", &self.dir, error))? {
            let (path, name) = (self.dir.join(&name), name.to_string_lossy());
            let (stem, extension) = name.split_once('.').unwrap_or_default();
            match (SnapshotFileName::parse(&name), stem.parse::<i64>(), extension) {
                (Some(file), ..) if !file.partial && !file.deleted => self.snapshot_ids.push(file.id),
                (None, Ok(base_offset @ 0..), "log") => self.segments.push(SegmentFile { base_offset, path }),
                (None, Ok(_), _) if extension != "log.deleted" => self.derived.push(path),
                _ => {}
            }
        }
        self.segments.sort_by_key(|segment| segment.base_offset);
        self.derived.sort();
        self.snapshot_ids.sort_by_key(|id| (id.offset, id.epoch));
        Ok(())
    }

    fn snapshot_end(&self) -> i64 {
        self.snapshot.as_ref().map_or(0, |(id, _)| id.offset)
    }

    fn log_start(&self) -> i64 {
        self.segments.first().map_or(0, |segment| segment.base_offset)
    }

    fn scan_log(&mut self) -> Result<(), RaftError> {
        let (needed_from, offset) = (self.snapshot_end(), self.log_start());
        if offset > needed_from {
            self.scan.flaw = Some(format!(
                "no sound snapshot or segment holds what came before offset {offset}"
            ));
            return Ok(());
        }
        self.scan_from(LogPlace {
            offset,
            ..LogPlace::default()
        })?;
        if self.scan.end.offset >= needed_from || self.scan.flaw.is_none() {
            return Ok(());
        }
        let found = find_batch(
            &**self.disk,
            &self.segments,
            needed_from..needed_from + 1,
            self.scan.end,
        );
        self.new_start = found.map_err(|error| RaftError::io("reading", &self.dir, error))?;
        if let Some(place) = self.new_start {
            warn!("{}; a snapshot holds those records", self.describe_flaw());
            self.scan_from(place)?;
        }
        Ok(())
    }

    /// An epoch of a single batch is compared with the epoch file, or else with `quorum-state`. If the two
    /// disagree, a node that can fetch the batch again does so.
    fn scan_from(&mut self, start: LogPlace) -> Result<(), RaftError> {
        self.scan = LogScan::run(&**self.disk, &self.segments, start)?;
        let state = QuorumStateFile::new(Arc::clone(self.disk), &self.dir).read();
        let current_epoch = state.ok().flatten().map_or(i32::MAX, |state| state.epoch);
        let can_fetch = self.can_fetch();
        // Without its latest snapshot, the node goes back to batches that the epoch file has dropped.
        let needs_forgotten_epochs = can_fetch && self.epochs_start() > self.snapshot_end();
        let is_wrong = |run: &&EpochRun| {
            let mut entries = self.epoch_file.iter().flatten();
            let entry = entries.rfind(|entry| entry.start_offset <= run.start.offset);
            if entry.is_none() && needs_forgotten_epochs {
                return true;
            }
            match entry.filter(|entry| entry.start_offset == run.start.offset || !run.has_leader_change) {
                Some(entry) if entry.epoch == run.epoch => false,
                Some(_) if can_fetch => true,
                _ => !(0..=current_epoch).contains(&run.epoch),
            }
        };
        if let Some(&run) = self.scan.runs.iter().filter(|run| run.is_lone).find(is_wrong) {
            self.scan.end_before(run.start);
            let (offset, epoch) = (run.start.offset, run.epoch);
            self.scan.flaw = Some(format!(
                "other files do not confirm the epoch {epoch} at offset {offset}"
            ));
        }
        Ok(())
    }

    /// The voters that the node knows once the damage is gone.
    fn voters(&self) -> VoterSet {
        let mut history = QuorumHistory::new(self.config.static_voter_set());
        if let Some((id, header)) = &self.snapshot {
            history.restart_from_snapshot(*id, header.clone());
        }
        let later = |(offset, _): &&(i64, ControlRecord)| *offset >= self.snapshot_end();
        for (offset, record) in self.scan.control_records.iter().filter(later) {
            history.apply(*offset, record.clone());
        }
        history.last_voters().clone()
    }

    /// A controller that knows no voters never stands, so it does no harm if it waits in vain.
    fn can_fetch(&self) -> bool {
        let voters = self.voters();
        !self.config.is_controller
            || voters.ids().any(|id| id != self.config.node_id)
            || (voters.is_empty() && self.config.bootstrap_servers.len() > 1)
    }

    fn end_offset(&self) -> i64 {
        self.scan.end.offset.max(self.snapshot_end())
    }

    fn describe_flaw(&self) -> String {
        let segment = self.segments.get(self.scan.end.segment);
        let path = segment.map_or(&self.dir, |segment| &segment.path).display();
        match &self.scan.flaw {
            Some(flaw) => format!("{path} is torn or damaged: {flaw}"),
            None => format!("{path} is too short, or the next segment is missing"),
        }
    }

    fn epochs_start(&self) -> i64 {
        let first = self.epoch_file.iter().flatten().next();
        first.map_or(0, |entry| entry.start_offset)
    }

    /// Retention may have moved the log's start to a snapshot inside the first segment. The epoch file then
    /// begins there or at an earlier start, and no longer vouches for the batches before.
    /// Without that file, a log that has lost its first segment begins at its earliest snapshot.
    fn start_by_retention(&self) -> i64 {
        let from = match self.epoch_file {
            Some(_) if self.epochs_start() > self.log_start() => self.epochs_start(),
            None if self.log_start() > 0 => self.log_start(),
            _ => return 0,
        };
        let mut starts = self.snapshot_ids.iter().map(|id| id.offset);
        let start = starts.find(|start| (from..=self.snapshot_end()).contains(start));
        start.unwrap_or(0)
    }

    fn repair(&self) -> Result<(), RaftError> {
        if self.config.is_controller {
            self.account_for_lost_records()?;
            self.remove_damaged_bootstrap_checkpoints()?;
        }
        for (id, error) in &self.damaged_snapshots {
            warn!("{error}; the metadata log takes the place of this snapshot");
            self.remove(&snapshot_path(&self.dir, *id))?;
        }
        let changes_log = self.scan.flaw.is_some() || self.new_start.is_some();
        self.remove_derived_files(changes_log)?;
        if self.scan.flaw.is_some() {
            warn!(
                "{}; the log ends at offset {}",
                self.describe_flaw(),
                self.end_offset()
            );
            self.cut_end()?;
        }
        if let Some(start) = self.new_start.filter(|start| start.offset < self.scan.end.offset) {
            self.cut_start(start)?;
        }
        // The epoch file goes last, because it may be the only evidence of a wrong epoch.
        let epochs = self.scan.runs.iter().map(|run| EpochEntry {
            epoch: run.epoch,
            start_offset: run.start.offset,
        });
        if self.epoch_file != Some(epochs.collect()) {
            self.remove(&self.dir.join(LEADER_EPOCH_CHECKPOINT))?;
        }
        Ok(())
    }

    /// Only the first leader needs these files, to fill the empty log.
    fn remove_damaged_bootstrap_checkpoints(&self) -> Result<(), RaftError> {
        let has_metadata = self.end_offset() > 0 || self.log_start() > 0;
        let legacy = self.log_dir.join(LEGACY_BOOTSTRAP_FILE_NAME);
        for path in [snapshot_path(&self.dir, BOOTSTRAP_SNAPSHOT_ID), legacy] {
            match SnapshotReader::verify(&**self.disk, &path, BOOTSTRAP_SNAPSHOT_ID) {
                Err(error) if error.is_damage() && has_metadata => {
                    warn!("{error}; the file is no longer needed");
                    self.remove(&path)?;
                }
                Err(error) if error.is_damage() && self.scan.flaw.is_none() => {
                    return Err(RaftError::damaged(error, FORMAT_AGAIN));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Fails, or begins a probation, if this controller lacks records that others may count on.
    fn account_for_lost_records(&self) -> Result<(), RaftError> {
        let mut committed = OffsetFile::committed(self.disk, &self.dir)?;
        let mut synced = OffsetFile::synced(self.disk, &self.dir)?;
        let snapshots = self.damaged_snapshots.iter().map(|(id, _)| id.offset);
        let reached = snapshots.chain(committed.offset()).chain(synced.offset());
        let (reached, end) = (reached.fold(self.log_start(), i64::max), self.end_offset());
        let can_fetch = self.can_fetch();
        // Other software does not say what it has synced, and leaves an outdated file. The only controller
        // must still get over a torn write, so it goes by whether sound batches follow.
        let is_foreign = QuorumStateFile::new(Arc::clone(self.disk), &self.dir).is_of_other_software();
        let may_have_been_synced = self.scan.flaw.is_some()
            && match can_fetch {
                true => is_foreign || synced.offset().is_none(),
                false => is_foreign && self.has_batch_behind_flaw()?,
            };
        if end >= reached && !may_have_been_synced {
            return Ok(());
        }
        let cause = match self.damaged_snapshots.first() {
            Some((_, error)) => error.to_string(),
            None => self.describe_flaw(),
        };
        let loss = format!("{cause}. The metadata is sound only up to offset {end}");
        if !can_fetch {
            return Err(RaftError::damaged(loss, CANNOT_FETCH));
        }
        warn!("{loss}. This controller fetches the rest from the others, and votes again after that");
        if self.scan.flaw.is_some() {
            match save_as_stray(&**self.disk, self.log_dir, format!("damaged{end}")) {
                Ok(saved) => warn!("delete the copy {} when this node has caught up", saved.display()),
                Err(error) => error!(%error, "the damaged metadata log is not saved"),
            }
        }
        // This creates the file if it is missing, which shows that the node has had records.
        committed.limit_to(reached)?;
        probation_mark::create(&**self.disk, &self.dir)?;
        committed.limit_to(end)?;
        synced.limit_to(end)
    }

    fn has_batch_behind_flaw(&self) -> Result<bool, RaftError> {
        let end = self.scan.end;
        let later = end.offset + 1..end.offset + (1 << 31);
        let found = find_batch(&**self.disk, &self.segments, later, end);
        let found = found.map_err(|error| RaftError::io("reading", &self.dir, error))?;
        Ok(found.is_some() || end.segment + 1 < self.segments.len())
    }

    /// The recovery would trust some of these files, and fail on one that it cannot read.
    fn remove_derived_files(&self, changes_log: bool) -> Result<(), RaftError> {
        for path in &self.derived {
            // The notes on the log's start and its gaps are named like this. It needs neither.
            let is_note = path.extension().is_some_and(|extension| extension == "cleaned");
            let is_seal = path.extension().is_some_and(|extension| extension == "deleted");
            let is_unreadable = || self.disk.read(path).is_err_and(|error| is_damage(&error));
            if is_note || (changes_log && !is_seal) || is_unreadable() {
                self.remove(path)?;
            }
        }
        let topic_id = self.dir.join(PARTITION_METADATA);
        let expected = format_partition_metadata(CLUSTER_METADATA_TOPIC_ID);
        if self.disk.read(&topic_id).ok().as_deref() != Some(expected.as_bytes()) {
            self.remove(&topic_id)?;
        }
        Ok(())
    }

    fn cut_end(&self) -> Result<(), RaftError> {
        let end = self.scan.end;
        let keeps_nothing = self.new_start.is_some_and(|start| start.offset == end.offset);
        let kept = match keeps_nothing || end.offset < self.snapshot_end() {
            true => 0,
            false => end.segment + usize::from(end.position > 0),
        };
        for segment in self.segments[kept..].iter().rev() {
            self.remove(&segment.path)?;
        }
        if let Some(SegmentFile { path, .. }) = self.segments[..kept].get(end.segment) {
            self.disk
                .open(path, OpenMode::ReadWrite)
                .and_then(|file| file.set_len(end.position).and_then(|()| file.sync_data()))
                .map_err(|error| RaftError::io("truncating", path, error))?;
        }
        self.sync_dir()
    }

    fn cut_start(&self, start: LogPlace) -> Result<(), RaftError> {
        let old = &self.segments[start.segment];
        if old.base_offset < start.offset {
            let path = self.dir.join(format!("{:020}.log", start.offset));
            self.copy_segment(&old.path, start.position, &path)
                .map_err(|error| RaftError::io("writing", &path, error))?;
        }
        for segment in self.segments.iter().filter(|it| it.base_offset < start.offset) {
            self.remove(&segment.path)?;
        }
        self.sync_dir()
    }

    fn copy_segment(&self, from: &Path, start: u64, to: &Path) -> io::Result<()> {
        // Every start removes a file with this suffix.
        let unfinished = to.with_extension("log.cleaned");
        let original = self.disk.open(from, OpenMode::Read)?;
        let copy = self.disk.open(&unfinished, OpenMode::CreateTruncate)?;
        let (mut chunk, mut copied) = (vec![0; READ_BYTES], 0);
        while let length @ 1.. = original.read_at(&mut chunk, start + copied)? {
            copy.write_all_at(&chunk[..length], copied)?;
            copied += length as u64;
        }
        copy.sync_data()?;
        self.disk.rename(&unfinished, to)?;
        self.disk.sync_dir(&self.dir)
    }

    fn remove(&self, path: &Path) -> Result<(), RaftError> {
        match self.disk.remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(RaftError::io("removing", path, error))
            }
            _ => Ok(()),
        }
    }

    fn sync_dir(&self) -> Result<(), RaftError> {
        let synced = self.disk.sync_dir(&self.dir);
        synced.map_err(|error| RaftError::io("syncing", &self.dir, error))
    }
}

#[cfg(test)]
#[path = "inspection_test.rs"]
mod inspection_test;
