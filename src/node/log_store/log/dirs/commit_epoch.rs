//! The commit epoch: the last leader epoch in which this replica inherited records of a much older one.
//!
//! A leader in between may have written other records at their offsets, which were never committed. By the
//! epochs of the batches alone, its log would look newer than this one, and win an election after a power
//! loss. So the folder has an empty file whose name ends with the epoch, and `log_comparison.rs` of the
//! controller hears of it. The note never becomes wrong, because the log only follows later leaders.

use std::sync::atomic::Ordering;

use super::partition_files::PartitionFiles;
use crate::LogError;
use kavka_io::private_files::COMMIT_EPOCH_PREFIX;

impl PartitionFiles {
    pub(crate) fn find_commit_epoch<'a>(&self, names: impl Iterator<Item = &'a str>) {
        let epochs = names.filter_map(|name| name.strip_prefix(COMMIT_EPOCH_PREFIX)?.parse().ok());
        self.commit_epoch
            .store(epochs.max().unwrap_or(0), Ordering::Release);
    }

    /// The epoch is durable when this returns. It never falls.
    pub(crate) fn store_commit_epoch(&self, epoch: i32) -> Result<(), LogError> {
        let (name, before) = (
            |epoch| format!("{COMMIT_EPOCH_PREFIX}{epoch}"),
            self.commit_epoch(),
        );
        if epoch <= before {
            return Ok(());
        }
        let created = self.create_empty(&name(epoch));
        created.map_err(|error| {
            self.log_dir
                .write_failed(&self.path(&name(epoch)), "creating", error)
        })?;
        self.sync_folder()?;
        self.commit_epoch.store(epoch, Ordering::Release);
        match before {
            0 => Ok(()),
            _ => self.remove(&self.path(&name(before))),
        }
    }

    /// 0 if none is noted.
    pub(crate) fn commit_epoch(&self) -> i32 {
        self.commit_epoch.load(Ordering::Acquire)
    }
}
