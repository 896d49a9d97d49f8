//! What becomes of a log that is on disk but does not belong on this node.
//!
//! The log is deleted only if the metadata proves that its topic was deleted or its partition was moved.
//! Otherwise the log may be the last copy of records whose metadata was lost. It then stays as a `-stray`
//! folder until its topic is deleted, and a metric shows its size. A removed log whose folder somebody has
//! put back becomes a stray too.
//!
//! To delete a log, `set_aside_without_sync` renames its folder to `-delete`. The files go later.

use std::path::{Path, PathBuf};

use uuid::Uuid;

use crate::checkpoint::{PARTITION_METADATA, parse_partition_metadata};
use crate::dirs::LogDir;
use crate::dirs::folder::{Folder, FolderKind};
use crate::dirs::partition_files::PartitionDir;
use crate::{LogError, LogManager, UnifiedLog};
use kavka_telemetry::{info, warn};

/// What the metadata says about a log on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogStanding {
    Assigned,
    /// Its topic was deleted, or its partition was moved to other brokers.
    Removed,
    /// The metadata does not know it.
    Unknown,
}

impl LogManager {
    /// True if no other log directory had a folder of this log's partition at the start, and none is offline.
    pub fn is_only_folder(&self, log: &UnifiedLog) -> bool {
        let name = log.topic_partition().to_string();
        let mut others = self.log_dirs().iter().filter(|dir| **dir != *log.parent_dir());
        // The directories are loaded side by side, so another one may just be renaming its folder of this
        // partition to delete it or make it a stray. Loading enters such a partition in `dismissed` before
        // the rename, so a look at the disk and then at that set cannot miss it.
        others.all(|dir| self.is_log_dir_online(dir) && !self.disk().exists(&dir.join(&name)))
            && !self.dismissed.lock().contains(log.topic_partition())
    }

    /// `is_unlisted` says that the last shutdown was clean and left no recovery point for this log.
    pub(super) fn delete_removed(&self, log: &UnifiedLog, is_unlisted: bool) -> Result<(), LogError> {
        let noted_id = log.log_dir().noted_topic_id(&log.topic_partition().topic)?;
        let has_successor = noted_id.is_some() && noted_id != log.topic_id();
        // This node has deleted the log already, so somebody has saved its folder and put it back.
        if (is_unlisted || has_successor) && log.log_end_offset() > log.log_start_offset() {
            return self.keep_as_stray(log);
        }
        info!(
            "{} was deleted or moved to other brokers while this node was away, so its log is deleted",
            log.topic_partition()
        );
        self.set_aside_without_sync(log)
    }

    /// Makes the log's coming deletion keep it as a stray. This is used if a snapshot of the metadata does
    /// not assign the log to this broker, which proves no removal.
    pub fn spare(&self, log: &UnifiedLog) {
        self.spared.lock().insert(log.dir());
    }

    pub(super) fn delete_unless_spared(&self, log: &UnifiedLog) -> Result<(), LogError> {
        let is_spared = self.spared.lock().remove(&log.dir());
        match is_spared {
            true => self.keep_as_stray(log),
            false => self.set_aside_without_sync(log),
        }
    }

    /// Renames the log's folder to `-stray`, and warns the operator.
    pub(super) fn keep_as_stray(&self, log: &UnifiedLog) -> Result<(), LogError> {
        let folder = log.dir();
        let renamed = self.rename_to_stray(log)?;
        warn!(
            "{} belongs to no partition of this node, so it was renamed to {} and is not served. \
             Remove it unless you need its records",
            folder.display(),
            renamed.display()
        );
        Ok(())
    }

    pub(super) fn rename_to_stray(&self, log: &UnifiedLog) -> Result<PathBuf, LogError> {
        let name = Folder::stray_name(log.topic_partition(), self.random_id());
        log.mark_closed();
        // The journal forgets a log that is gone.
        log.sync_journaled()?;
        let folder = self.move_folder(log, &name)?;
        self.note_stray(&folder);
        Ok(folder)
    }

    pub fn has_strays(&self) -> bool {
        !self.strays.lock().is_empty()
    }

    /// `delay_ms_of` returns a topic's `file.delete.delay.ms` if the metadata log records its deletion.
    pub fn delete_strays(&self, delay_ms_of: impl Fn(Uuid) -> Option<i64>) {
        for dir in self.online_dirs() {
            let folders = self.list_folders(dir).unwrap_or_default();
            for folder in folders.iter().filter(|it| it.kind == FolderKind::Stray) {
                if let Err(error) = self.delete_stray(&dir.dir, folder, &delay_ms_of) {
                    warn!("the stray log {} of a deleted topic stays: {error}", folder.name);
                }
            }
        }
    }

    fn delete_stray(
        &self,
        dir: &LogDir,
        folder: &Folder,
        delay_ms_of: impl Fn(Uuid) -> Option<i64>,
    ) -> std::io::Result<()> {
        let path = dir.path().join(&folder.name);
        let bytes = self
            .disk()
            .read(&path.join(PARTITION_METADATA))
            .unwrap_or_default();
        let topic_id = parse_partition_metadata(&String::from_utf8_lossy(&bytes));
        let Some(delay_ms) = topic_id.ok().flatten().and_then(delay_ms_of) else {
            return Ok(());
        };
        info!("the stray log {} is deleted with its topic", path.display());
        let deleted = dir
            .path()
            .join(Folder::deleted_name(&folder.topic_partition, self.random_id()));
        PartitionDir::new(path.clone()).rename(self.disk(), deleted.clone())?;
        self.strays.lock().remove(&path);
        self.delete_folder_after(delay_ms, dir, deleted);
        Ok(())
    }

    /// Counts a folder in the metric. A file that cannot be measured counts as empty.
    pub fn note_stray(&self, folder: &Path) {
        let files = self.disk().list(folder).unwrap_or_default().into_iter();
        let sizes = files.filter_map(|(name, _)| self.disk().file_len(&folder.join(name)).ok());
        let bytes = sizes.sum();
        self.strays.lock().insert(folder.to_owned(), bytes);
    }

    /// The size of the stray folders in a log directory that the operator has not removed yet.
    pub(super) fn stray_bytes(&self, log_dir: &Path) -> u64 {
        let mut strays = self.strays.lock().clone();
        strays.retain(|folder, _| folder.parent() == Some(log_dir) && self.disk().exists(folder));
        strays.values().sum()
    }
}

#[cfg(test)]
mod strays_test {
    use std::sync::Arc;

    use super::*;
    use crate::AppendOrigin;
    use crate::log_manager_test::{TestClock, batch, open_manager};
    use kavka_concepts::TopicPartition;
    use kavka_config::LogConfig;
    use kavka_io::disk::Disk;
    use kavka_io::sim_disk::SimDisk;

    const NOW: i64 = 1_700_000_000_000;
    const FOLDER: &str = "/data/t-0";

    /// Starts a manager whose metadata has removed topic 1, lets it create a topic, and stops it.
    fn run(disk: &Arc<SimDisk>, created: Option<u128>) {
        let manager = open_manager(disk.clone(), TestClock::at(NOW), &["/data".into()]);
        manager
            .load_logs(&|_| LogConfig::default(), &|_| LogStanding::Removed)
            .unwrap();
        if let Some(id) = created.map(Uuid::from_u128) {
            let name = TopicPartition::new("t", 0);
            let log = manager.get_or_create(&name, Some(id), LogConfig::default(), None);
            log.unwrap()
                .append_as_leader(&batch(3, 10, NOW), 0, AppendOrigin::Client, NOW)
                .unwrap();
        }
        manager.shutdown(1).unwrap();
    }

    fn has_folder(disk: &SimDisk, suffix: &str) -> bool {
        let names = disk.list(Path::new("/data")).unwrap();
        names
            .iter()
            .any(|(name, _)| name.to_string_lossy().ends_with(suffix))
    }

    #[test]
    fn removed_log_is_deleted_only_if_it_was_here_at_the_shutdown() {
        let disk = Arc::new(SimDisk::new());
        run(&disk, Some(1));
        run(&disk, None);
        assert!(!has_folder(&disk, "-stray") && !has_folder(&disk, "t-0"));

        for recreated in [None, Some(2)] {
            let disk = Arc::new(SimDisk::new());
            run(&disk, Some(1));
            disk.rename(Path::new(FOLDER), Path::new("/rescued")).unwrap();
            run(&disk, recreated);
            if recreated.is_some() {
                disk.remove_dir_all(Path::new(FOLDER)).unwrap();
            }
            disk.rename(Path::new("/rescued"), Path::new(FOLDER)).unwrap();
            run(&disk, None);
            assert!(has_folder(&disk, "-stray"), "{recreated:?}");
        }
    }
}
