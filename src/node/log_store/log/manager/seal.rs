//! The seal, by which a start knows that `.kavka_topic_ids` is up to date.
//!
//! Apache Kafka and kavka before 0.1.1 create logs without noting their ids. An outdated id would make a
//! stray of a good log that has lost its `partition.metadata`.
//!
//! The seal is a file with a random id in the metadata log's folder. It is named like a deleted file, so such
//! software removes it when it opens that log, before it can create any other. 0.1.1 notes the ids, and
//! spares the seal because it has the stem of the gap mark. Each log directory has a copy, since it may be
//! offline at the start that finds the seal gone.
//!
//! | a directory's copy | its topic ids |
//! | --- | --- |
//! | equals the seal | count |
//! | is missing, as after 0.1.1 | count, and are then corrected by the loaded logs |
//! | differs, or the seal is gone | are discarded, and then taken from the loaded logs |

use std::path::PathBuf;
use std::sync::Arc;

use uuid::Uuid;

use super::ManagedDir;
use crate::dirs::LogDir;
use crate::{LogError, LogManager, UnifiedLog};
use kavka_io::private_files::{SEAL, SEAL_COPY};

#[derive(Debug)]
pub(super) struct Seal {
    dir: Arc<LogDir>,
    path: PathBuf,
    text: Option<String>,
}

impl LogManager {
    /// Discards the topic ids that may be outdated. It only removes files, so it works on a full disk.
    pub(super) fn check_seal(&self, metadata_log: &UnifiedLog) -> Result<(), LogError> {
        let (dir, path) = (Arc::clone(metadata_log.log_dir()), metadata_log.dir().join(SEAL));
        let text = dir
            .read_text(&path)?
            .filter(|text| Uuid::try_parse(text.trim_end()).is_ok());
        // A seal that was lost together with the metadata log is no sign of other software.
        let has_metadata = metadata_log.log_end_offset() > 0;
        let check = |dir: &LogDir| {
            let copy = dir.read_text(&dir.path().join(SEAL_COPY))?;
            if copy.is_none() || copy == text {
                return Ok(());
            }
            if has_metadata {
                dir.discard_topic_ids()?;
            }
            dir.remove_durably(SEAL_COPY)
        };
        for managed in self.online_dirs() {
            // An error takes the directory offline, and the node goes on without it.
            let _ = check(&managed.dir);
        }
        dir.check_online()?;
        *self.seal.lock() = Some(Seal { dir, path, text });
        Ok(())
    }

    /// Gives each directory its copy, once the logs are loaded. No failure refuses the start: an I/O error
    /// takes its directory offline, and what a full disk refuses is left to the next start.
    pub(super) fn seal_dirs(&self) {
        let Some(Seal { dir, path, text }) = self.seal.lock().take() else {
            return;
        };
        let write_new = || {
            let text = format!("{}\n", self.random_id());
            dir.write_text(&path, &text).ok().map(|()| text)
        };
        let Some(text) = text.or_else(write_new) else {
            return;
        };
        let _changes = self.changes.lock();
        for managed in self.online_dirs() {
            let _ = self.seal_dir(managed, &text);
        }
    }

    fn seal_dir(&self, managed: &ManagedDir, text: &str) -> Result<(), LogError> {
        let copy = managed.path().join(SEAL_COPY);
        if self.disk().exists(&copy) {
            return Ok(());
        }
        let logs = self.current_and_future_logs_in(managed).into_iter();
        let ids = logs.filter_map(|log| Some((log.topic_partition().topic.to_string(), log.topic_id()?)));
        managed.dir.correct_topic_ids(ids.collect())?;
        managed.dir.write_text(&copy, text)
    }
}

#[cfg(test)]
#[path = "seal_test.rs"]
mod seal_test;
