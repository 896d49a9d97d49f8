//! Loads the logs at a start, all directories at once and each on several threads. It also opens the metadata
//! log and new logs.
//!
//! `dir.dir` is the `LogDir` inside the manager's `ManagedDir`.

use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;
use uuid::Uuid;

use super::strays::LogStanding;
use super::{Logs, ManagedDir, in_parallel};
use crate::checkpoint::{
    CLEAN_SHUTDOWN, CLEANER_CHECKPOINT, HIGH_WATERMARK_CHECKPOINT, LOG_START_OFFSET_CHECKPOINT,
    PARTITION_METADATA, PartitionOffsets, RECOVERY_POINT_CHECKPOINT, parse_offsets,
};
use crate::dirs::context::TierPolicies;
use crate::dirs::folder::{Folder, FolderKind};
use crate::dirs::partition_files::{PartitionDir, PartitionFiles};
use crate::error::unless_disk_full;
use crate::recovery::{CheckpointedOffsets, LogLoader};
use crate::unified_log::durable::make_durable;
use crate::{LogError, LogManager, RecoveryProgress, UnifiedLog};
use kavka_concepts::TopicPartition;
use kavka_config::LogConfig;
use kavka_protocol::internal_topics::CLUSTER_METADATA_TOPIC;
use kavka_telemetry::warn;

#[derive(Debug, Default)]
struct FoundLogs {
    logs: Logs,
    /// A partition can have several future logs, if that of a cancelled move could not be deleted.
    futures: HashMap<TopicPartition, Vec<Arc<UnifiedLog>>>,
}

/// A directory that has loaded without failing.
struct LoadedDir {
    managed: Arc<ManagedDir>,
    /// The partitions that its checkpoints mention.
    checkpointed: Vec<TopicPartition>,
    /// The last process was killed, but the machine has stayed up, and the checkpoints are there.
    has_outlived_a_kill: bool,
}

/// What the checkpoints of one directory hold.
struct DirCheckpoints {
    recovery_points: PartitionOffsets,
    log_start_offsets: PartitionOffsets,
    high_watermarks: PartitionOffsets,
}

impl DirCheckpoints {
    fn read(dir: &ManagedDir) -> Result<Self, LogError> {
        Ok(Self {
            recovery_points: dir.dir.read_checkpoint(RECOVERY_POINT_CHECKPOINT)?,
            log_start_offsets: dir.dir.read_checkpoint(LOG_START_OFFSET_CHECKPOINT)?,
            high_watermarks: dir.dir.read_checkpoint(HIGH_WATERMARK_CHECKPOINT)?,
        })
    }

    fn offsets_of(
        &self,
        folder: &Folder,
        dir: &ManagedDir,
        is_recovery_point_lost: bool,
        is_only_copy: bool,
    ) -> CheckpointedOffsets {
        // The checkpoints describe the current log, never a future one.
        if folder.kind != FolderKind::Current {
            return CheckpointedOffsets::default();
        }
        let offset_in =
            |offsets: &PartitionOffsets| offsets.get(&folder.topic_partition).copied().unwrap_or(0);
        CheckpointedOffsets {
            recovery_point: offset_in(&self.recovery_points),
            is_recovery_point_lost,
            log_start_offset: offset_in(&self.log_start_offsets),
            high_watermark: offset_in(&self.high_watermarks),
            is_intact: dir.dir.boot_marker.was_found(),
            is_only_copy,
            journaled_end: 0,
        }
    }
}

impl LogManager {
    /// Loads all logs except the metadata log. `config_of` returns a topic's configuration. A log that
    /// `standing_of` calls `Removed` is deleted, and the folder of an `Unknown` one gets the suffix `-stray`.
    ///
    /// No directory counts as loaded until all are. A shutdown before that leaves the checkpoints as they
    /// were, and is as clean as the one before.
    ///
    /// If all directories have outlived a kill, this returns the partitions that had logs at the last
    /// checkpoint. After any other end, nothing tells which logs there were, because the directories may be
    /// new or come from a backup.
    pub fn load_logs(
        &self,
        config_of: &(dyn Fn(&str) -> LogConfig + Sync),
        standing_of: &(dyn Fn(&UnifiedLog) -> LogStanding + Sync),
    ) -> Result<Option<BTreeSet<TopicPartition>>, LogError> {
        let _loading = self.loading.lock();
        if self.is_stopping.load(Ordering::Acquire) {
            return Err(LogError::ShuttingDown);
        }
        let loaded = Mutex::new(FoundLogs::default());
        let loaded_dirs = Mutex::new(Vec::new());
        let dirs: Vec<_> = self.online_dirs().cloned().collect();
        in_parallel(&dirs, dirs.len(), |dir| {
            match self.load_dir(dir, config_of, standing_of, &loaded) {
                Ok(loaded_dir) => loaded_dirs.lock().push(loaded_dir),
                Err(error) if dir.dir.is_online() => return Err(error),
                // The node goes on without a directory that has failed.
                Err(_) => {}
            }
            Ok(())
        })?;
        let FoundLogs { logs, futures } = loaded.into_inner();
        let mut future_logs = Logs::new();
        for (topic_partition, found) in futures {
            if let Some(future) = self.keep_one_future(&found, logs.get(&topic_partition)) {
                future_logs.insert(topic_partition, future);
            }
        }
        // Only the loading needs these. `is_assigned` chooses between two logs of one partition, and
        // `dismissed` lists the partitions that have lost a folder in `load_folder`.
        self.is_assigned.lock().take();
        self.dismissed.lock().clear();
        // A partition with one replica shows all its records from its first fetch on, also after a crash.
        let only_copies = std::mem::take(&mut *self.only_copies.lock());
        make_durable(only_copies.iter().filter_map(|name| logs.get(name)));
        let loaded_dirs = loaded_dirs.into_inner();
        self.publish_logs(logs, future_logs, &loaded_dirs);
        self.seal_dirs();
        let survivors = loaded_dirs.iter().filter(|dir| dir.has_outlived_a_kill).count();
        let checkpointed = loaded_dirs.into_iter().flat_map(|dir| dir.checkpointed);
        Ok((survivors >= self.config.log_dirs.len()).then(|| checkpointed.collect()))
    }

    /// Makes the loaded logs the manager's, and then marks their directories as loaded.
    fn publish_logs(&self, logs: Logs, future_logs: Logs, loaded_dirs: &[LoadedDir]) {
        for LoadedDir {
            managed,
            checkpointed,
            ..
        } in loaded_dirs
        {
            // The checkpoints name a log that is gone if it became a stray, or if the process died between a
            // deletion and the next checkpoint. A new log of that name must not inherit those offsets.
            for partition in checkpointed {
                if !managed.has_log_of(&logs, partition) {
                    managed.remember_departure(partition);
                }
            }
        }
        for dir in &self.dirs {
            let count = logs.values().filter(|log| dir.holds(log)).count();
            dir.log_count.store(count, Ordering::Relaxed);
        }
        self.logs.store(Arc::new(logs));
        // A partition is not compacted while it moves.
        for topic_partition in future_logs.keys() {
            self.cleaner.manager.pause(topic_partition);
        }
        self.future_logs.store(Arc::new(future_logs));
        for LoadedDir { managed, .. } in loaded_dirs {
            self.load_deleted_topics(managed);
            managed.loaded.store(true, Ordering::Release);
        }
    }

    /// Must come before the logs are loaded. Otherwise a tiered log would start at its first local segment.
    pub fn set_tier_policies(&self, policies: TierPolicies) {
        self.context.tier_policies.get_or_init(|| policies);
    }

    /// `has_own` says whether a topic sets `max.message.bytes` itself. Until this call, no log is marked.
    pub fn set_own_limits(&self, has_own: impl Fn(&str) -> bool + Send + Sync + 'static) {
        self.context.own_limits.get_or_init(|| Box::new(has_own));
    }

    /// Names the topics of schema registries. Returns true if that is news, and the logs need their configs
    /// again.
    pub fn set_registry_topics(&self, names: &[String]) -> bool {
        std::mem::replace(&mut *self.context.registry_topics.lock(), names.to_vec()) != names
    }

    /// Names the partitions without another replica, before the logs are loaded.
    pub fn set_only_copies(&self, partitions: BTreeSet<TopicPartition>) {
        *self.only_copies.lock() = partitions;
    }

    pub fn recovery_progress(&self) -> Arc<RecoveryProgress> {
        Arc::clone(&self.context.recovery)
    }

    /// Makes [`Self::load_logs`] fail as soon as it has finished the logs that it is working on.
    pub fn stop_loading(&self) {
        self.is_stopping.store(true, Ordering::Release);
    }

    /// Adds one directory's logs to `loaded`.
    ///
    /// It removes the mark of a clean shutdown, replays the journal, finishes the swaps of logs that were
    /// fetched anew, reads the checkpoints, and then loads the folders.
    fn load_dir(
        &self,
        dir: &Arc<ManagedDir>,
        config_of: &(dyn Fn(&str) -> LogConfig + Sync),
        standing_of: &(dyn Fn(&UnifiedLog) -> LogStanding + Sync),
        loaded: &Mutex<FoundLogs>,
    ) -> Result<LoadedDir, LogError> {
        if dir.had_clean_shutdown {
            // From here on, a crash must not look like a clean shutdown.
            dir.dir.remove_durably(CLEAN_SHUTDOWN)?;
        }
        let journaled_ends = dir.dir.replay_journal()?;
        self.finish_interrupted_replacements(dir)?;
        let checkpoints = DirCheckpoints::read(dir)?;
        let folders = self.list_folders(dir)?;
        // `read_checkpoint` takes a missing or damaged file for an empty one, so only the text tells.
        let text = dir.dir.read_text(&dir.path().join(RECOVERY_POINT_CHECKPOINT))?;
        let is_checkpoint_lost =
            text.is_none_or(|text| parse_offsets(RECOVERY_POINT_CHECKPOINT, &text).is_err());
        if is_checkpoint_lost && folders.is_empty() {
            // The empty file lets the next start tell a new directory from one that has lost its checkpoint.
            let written = dir
                .dir
                .write_checkpoint(RECOVERY_POINT_CHECKPOINT, &checkpoints.recovery_points);
            unless_disk_full(written)?;
        }
        let remaining = self.context.recovery.logs.add(folders.len());
        in_parallel(
            &folders,
            self.recovery_threads.load(Ordering::Relaxed),
            |folder| {
                dir.dir.check_online()?;
                if self.is_stopping.load(Ordering::Acquire) {
                    return Err(LogError::ShuttingDown);
                }
                let is_only_copy = self.only_copies.lock().contains(&folder.topic_partition);
                let mut offsets = checkpoints.offsets_of(folder, dir, is_checkpoint_lost, is_only_copy);
                offsets.journaled_end = journaled_ends.get(&folder.name).copied().unwrap_or(0);
                let config = config_of(&folder.topic_partition.topic);
                self.load_folder(dir, folder, offsets, config, standing_of, loaded)?;
                remaining.finish_one();
                Ok(())
            },
        )?;
        // The new names of deleted logs must be durable before a checkpoint leaves those logs out.
        dir.dir.sync_deletions()?;
        let mut checkpointed: Vec<_> = dir.dir.read_checkpoint(CLEANER_CHECKPOINT)?.into_keys().collect();
        checkpointed.extend(checkpoints.recovery_points.into_keys());
        checkpointed.extend(checkpoints.log_start_offsets.into_keys());
        checkpointed.extend(checkpoints.high_watermarks.into_keys());
        Ok(LoadedDir {
            managed: Arc::clone(dir),
            checkpointed,
            has_outlived_a_kill: !dir.had_clean_shutdown
                && dir.dir.boot_marker.was_found()
                && !is_checkpoint_lost,
        })
    }

    /// The folders of all partitions in the directory, except that of the metadata log.
    pub(super) fn list_folders(&self, dir: &ManagedDir) -> Result<Vec<Folder>, LogError> {
        let names = self
            .disk()
            .list(dir.path())
            .map_err(|error| dir.dir.fail(dir.path(), "listing", error))?;
        let folders: Vec<Folder> = names
            .iter()
            .filter(|(_, is_directory)| *is_directory)
            .filter_map(|(name, _)| Folder::parse(name.to_str()?))
            .filter(|it| &*it.topic_partition.topic != CLUSTER_METADATA_TOPIC || it.kind == FolderKind::Stray)
            .collect();
        Ok(folders)
    }

    fn load_folder(
        &self,
        dir: &Arc<ManagedDir>,
        folder: &Folder,
        offsets: CheckpointedOffsets,
        config: LogConfig,
        standing_of: &(dyn Fn(&UnifiedLog) -> LogStanding + Sync),
        loaded: &Mutex<FoundLogs>,
    ) -> Result<(), LogError> {
        let path = dir.path().join(&folder.name);
        match folder.kind {
            FolderKind::Deleted => {
                // The process may have been killed before it synced the folder's new name.
                self.delete_folder_after(config.file_delete_delay_ms, &dir.dir, path);
                return Ok(());
            }
            FolderKind::Stray => {
                warn!("{} is a stray log and is not served", path.display());
                self.note_stray(&path);
                return Ok(());
            }
            FolderKind::Current | FolderKind::Future => {}
        }
        let (files, partition) = (self.files_at(dir, path), folder.topic_partition.clone());
        let log = LogLoader::new(files, partition, config, offsets).load(dir.had_clean_shutdown)?;
        let standing = standing_of(&log);
        // A folder that is not assigned is renamed below. Meanwhile, the thread of another directory may ask
        // `is_only_folder` whether this partition has a second folder. That check would no longer find this
        // folder on the disk, so it also looks into `dismissed`.
        if standing != LogStanding::Assigned && folder.kind == FolderKind::Current {
            self.dismissed.lock().insert(folder.topic_partition.clone());
        }
        match standing {
            LogStanding::Assigned => {}
            LogStanding::Removed => {
                let was_clean = dir.had_clean_shutdown && folder.kind == FolderKind::Current;
                return self.delete_removed(&log, was_clean && offsets.recovery_point == 0);
            }
            LogStanding::Unknown => return self.keep_as_stray(&log),
        }
        let had_reached = (offsets.recovery_point.max(offsets.high_watermark)).max(offsets.journaled_end);
        if log.log_end_offset() < had_reached {
            let finding = format!("the log no longer reaches offset {had_reached}");
            self.note_missing_records(&folder.topic_partition, &finding);
        } else if let Some(offset) = log.first_damaged_offset().filter(|_| dir.had_clean_shutdown) {
            // Otherwise the controller could elect this replica before it has withdrawn for its repair.
            let finding = format!("the log is damaged at offset {offset}");
            self.note_missing_records(&folder.topic_partition, &finding);
        }
        self.add_loaded(folder, log, loaded)
    }

    /// Adds the log to `loaded`. If an interrupted move or a disk that has returned leaves two current logs
    /// of one partition, one of them becomes a stray.
    fn add_loaded(
        &self,
        folder: &Folder,
        log: Arc<UnifiedLog>,
        loaded: &Mutex<FoundLogs>,
    ) -> Result<(), LogError> {
        let mut loaded = loaded.lock();
        if folder.kind == FolderKind::Future {
            loaded
                .futures
                .entry(folder.topic_partition.clone())
                .or_default()
                .push(log);
            return Ok(());
        }
        let logs = &mut loaded.logs;
        let Some(other) = logs.insert(folder.topic_partition.clone(), Arc::clone(&log)) else {
            return Ok(());
        };
        match self.resolve_duplicate(Arc::clone(&log), Arc::clone(&other)) {
            Some((kept, extra)) => {
                let (partition, served) = (&folder.topic_partition, kept.dir());
                logs.insert(partition.clone(), kept);
                match self.rename_to_stray(&extra) {
                    Ok(stray) => warn!(
                        "{partition} has two logs, after an interrupted move or the return of a disk. {} is served, \
                         and the other is kept in {}. Remove that unless you need its records",
                        served.display(),
                        stray.display()
                    ),
                    // Its directory is offline now, and need not be the one that this thread loads.
                    Err(error) => warn!("{partition}: cannot rename a surplus log: {error}"),
                }
                Ok(())
            }
            None => Err(LogError::InvalidLogDirectory {
                reason: format!(
                    "Duplicate log directories for {} are found in both {} and {}. It is likely because log directory \
                     failure happened while broker was replacing current replica with future replica. Recover broker \
                     from this failure by manually deleting one of the two directories for this partition. It is \
                     recommended to delete the partition in the log directory that is known to have failed recently.",
                    folder.topic_partition,
                    log.dir().display(),
                    other.dir().display()
                ),
            }),
        }
    }

    /// Keeps other processes out of the metadata log's directory, so that its files can be repaired.
    pub fn lock_metadata_dir(&self, log_dir: &Path) -> Result<(), LogError> {
        self.metadata_dir_at(log_dir).map(drop)
    }

    fn metadata_dir_at(&self, log_dir: &Path) -> Result<Arc<ManagedDir>, LogError> {
        let dir = match self.all_dirs().into_iter().find(|dir| dir.path() == log_dir) {
            Some(dir) => dir,
            None => {
                let dir = ManagedDir::open(log_dir, &self.config, &self.context.disk)?;
                Arc::clone(self.metadata_dir.lock().insert(Arc::new(dir)))
            }
        };
        dir.dir.check_online().map(|()| dir)
    }

    /// Opens or creates `__cluster_metadata-0`. Its directory need not be in `log.dirs`. As in Kafka, the
    /// whole log is checked at every start, because it is small and everything depends on it.
    pub fn open_metadata_log(&self, log_dir: &Path, config: LogConfig) -> Result<Arc<UnifiedLog>, LogError> {
        let dir = self.metadata_dir_at(log_dir)?;
        let topic_partition = TopicPartition::new(CLUSTER_METADATA_TOPIC, 0);
        // Kafka's id of the metadata topic: AAAAAAAAAAAAAAAAAAAAAQ.
        let topic_id = Uuid::from_u128(1);
        let path = dir.path().join(topic_partition.to_string());
        self.ensure_folder(&dir, &path)?;
        // Even a new metadata log is checked as after a crash.
        let skips_recovery = false;
        let log = self.open_log(
            &dir,
            &path,
            topic_partition,
            Some(topic_id),
            config,
            skips_recovery,
        )?;
        self.check_seal(&log)?;
        Ok(log)
    }

    /// Creates a log in `folder`. If that folder exists already, its log is recovered as after a crash.
    pub(super) fn create_log(
        &self,
        dir: &ManagedDir,
        folder: &str,
        topic_partition: TopicPartition,
        topic_id: Option<Uuid>,
        config: LogConfig,
    ) -> Result<Arc<UnifiedLog>, LogError> {
        let path = dir.path().join(folder);
        if let Some(topic_id) = topic_id {
            self.note_topic_ids(dir, &[(&topic_partition.topic, topic_id)])?;
        }
        // A new folder has nothing to recover.
        let is_new = !self.disk().exists(&path);
        self.ensure_folder(dir, &path)?;
        let opened = self.open_log(dir, &path, topic_partition, topic_id, config, is_new);
        if is_new && opened.as_ref().is_err_and(LogError::is_no_space) {
            // The next attempt may choose another directory, and a start would then find the log twice.
            self.disk()
                .remove_dir_all(&path)
                .map_err(|error| dir.dir.fail(&path, "deleting", error))?;
            dir.dir.mark_deletion();
        }
        opened
    }

    fn ensure_folder(&self, dir: &ManagedDir, path: &Path) -> Result<(), LogError> {
        if !self.disk().exists(path) {
            self.disk()
                .create_dir_all(path)
                .map_err(|error| dir.dir.write_failed(path, "creating", error))?;
            dir.dir.mark_dirty();
        }
        Ok(())
    }

    /// Loads a log that is in no checkpoint, and gives it `topic_id` if it has none.
    fn open_log(
        &self,
        dir: &ManagedDir,
        path: &Path,
        topic_partition: TopicPartition,
        topic_id: Option<Uuid>,
        config: LogConfig,
        skips_recovery: bool,
    ) -> Result<Arc<UnifiedLog>, LogError> {
        let (files, offsets) = (
            self.files_at(dir, path.to_path_buf()),
            CheckpointedOffsets::default(),
        );
        let log = LogLoader::new(files, topic_partition, config, offsets).load(skips_recovery)?;
        if let (None, Some(topic_id)) = (log.topic_id(), topic_id) {
            log.assign_topic_id(topic_id)?;
        }
        Ok(log)
    }

    /// Lets topics that are about to be created share one sync in each directory. It leaves errors to the
    /// creation of their logs, which meets them too.
    pub fn expect_topics(&self, topics: &[(&str, Uuid)]) {
        let _changes = self.changes.lock();
        for dir in self.dirs.iter().filter(|dir| dir.is_usable()) {
            let _ = self.note_topic_ids(dir, topics);
        }
    }

    /// Durably notes the topics' ids in the log directory, before logs of them are created. A new log's
    /// `partition.metadata` is not synced, so after a power loss only this note may tell which topic it
    /// belongs to.
    fn note_topic_ids(&self, dir: &ManagedDir, topics: &[(&str, Uuid)]) -> Result<(), LogError> {
        let logs_of = |topic: &str| self.logs_of(topic).into_iter().filter(|log| dir.holds(log));
        for &(topic, topic_id) in topics {
            if dir.dir.noted_topic_id(topic)? == Some(topic_id) {
                continue;
            }
            // The logs of a former topic that still wait for their deletion must keep their own id.
            for log in logs_of(topic).filter(|log| log.topic_id() != Some(topic_id)) {
                log.files().sync_file(&log.files().path(PARTITION_METADATA))?;
                log.files().sync_folder()?;
            }
        }
        let has_logs = |topic: &str| logs_of(topic).next().is_some();
        dir.dir.note_topic_ids(topics, has_logs)
    }

    fn files_at(&self, dir: &ManagedDir, folder: PathBuf) -> PartitionFiles {
        PartitionFiles {
            commit_epoch: 0.into(),
            context: Arc::clone(&self.context),
            log_dir: Arc::clone(&dir.dir),
            dir: PartitionDir::new(folder),
        }
    }
}
