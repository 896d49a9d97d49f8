//! `.kavka_topic_ids`, which says for each topic name to which topic the logs of a log directory belong.
//!
//! A new log's `partition.metadata`, which has its topic id, is not synced. So a power loss can take it and
//! spare the records. If the topic is deleted and created again while the node is down, only this file shows
//! that the log is the former topic's. It costs one sync for all topics that are created together, where
//! `partition.metadata` would cost two for each partition.
//!
//! Each line has a name and an id, and the last line of a name counts. Other software does not update the
//! file, so `manager/seal.rs` discards it after such software has run.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::LogDir;
use crate::LogError;
use kavka_io::disk::OpenMode;
use kavka_io::private_files::TOPIC_IDS;

/// The file is rewritten without its outdated lines when it has doubled, and grown by this many bytes.
const GROWTH_MIN: u64 = 4096;

#[derive(Debug, Default)]
pub(super) struct TopicIds {
    ids: BTreeMap<String, Uuid>,
    /// The file's length. It is `None` until this process has written the file, because what a killed one
    /// wrote may not be durable.
    length: Option<u64>,
    /// From this length on, the file is rewritten instead of appended to.
    rewrite_at: u64,
}

impl TopicIds {
    fn parse(text: &str) -> Self {
        let entry = |line: &str| {
            let (topic, id) = line.split_once(' ')?;
            Some((topic.to_owned(), Uuid::try_parse(id).ok()?))
        };
        Self {
            ids: text.lines().filter_map(entry).collect(),
            ..Self::default()
        }
    }
}

fn line_of(topic: &str, id: Uuid) -> String {
    format!("{topic} {id}\n")
}

impl LogDir {
    /// The topic id for a log of this name that has lost its `partition.metadata`. It is `None` if another
    /// program made the log.
    pub fn noted_topic_id(&self, topic: &str) -> Result<Option<Uuid>, LogError> {
        self.with_topic_ids(|noted| Ok(noted.ids.get(topic).copied()))
    }

    /// Must precede the creation of a log. `has_logs` says whether this directory has logs of a topic.
    pub(crate) fn note_topic_ids(
        &self,
        topics: &[(&str, Uuid)],
        has_logs: impl Fn(&str) -> bool,
    ) -> Result<(), LogError> {
        self.with_topic_ids(|noted| {
            let is_durable = noted.length.is_some();
            if topics
                .iter()
                .all(|(topic, id)| is_durable && noted.ids.get(*topic) == Some(id))
            {
                return Ok(());
            }
            // The logs of a former topic of this name must be gone for good before the name gets another id.
            self.sync_deletions()?;
            let lines = String::from_iter(topics.iter().map(|(topic, id)| line_of(topic, *id)));
            // After a failure the length stays unknown, so the next attempt rewrites the file.
            let old_length = noted.length.take();
            let new_length = match old_length {
                Some(length) if length < noted.rewrite_at => self.append_topic_id(&lines, length)?,
                _ => {
                    noted.ids.retain(|name, _| has_logs(name));
                    self.rewrite_topic_ids(noted, &lines)?
                }
            };
            noted.length = Some(new_length);
            noted
                .ids
                .extend(topics.iter().map(|(topic, id)| ((*topic).to_owned(), *id)));
            Ok(())
        })
    }

    /// Notes the ids of logs that exist already. The logs of former topics must be gone for good.
    pub(crate) fn correct_topic_ids(&self, found: BTreeMap<String, Uuid>) -> Result<(), LogError> {
        self.with_topic_ids(|noted| {
            if found.iter().any(|(topic, id)| noted.ids.get(topic) != Some(id)) {
                noted.ids.extend(found);
                noted.length = None;
                noted.length = Some(self.rewrite_topic_ids(noted, "")?);
            }
            Ok(())
        })
    }

    pub(crate) fn discard_topic_ids(&self) -> Result<(), LogError> {
        let mut cached = self.topic_ids.lock();
        *cached = None;
        self.remove_durably(TOPIC_IDS)
    }

    /// Replaces the file with the noted ids and `line`. Returns its new length.
    fn rewrite_topic_ids(&self, noted: &mut TopicIds, line: &str) -> Result<u64, LogError> {
        let kept = String::from_iter(noted.ids.iter().map(|(name, id)| line_of(name, *id)));
        self.write_text(&self.path.join(TOPIC_IDS), &format!("{kept}{line}"))?;
        noted.rewrite_at = 2 * kept.len() as u64 + GROWTH_MIN;
        Ok((kept.len() + line.len()) as u64)
    }

    /// Appends `line` to the file, which has `length` bytes. Returns its new length.
    fn append_topic_id(&self, line: &str, length: u64) -> Result<u64, LogError> {
        let path = self.path.join(TOPIC_IDS);
        let failed = |error: std::io::Error| self.write_failed(&path, "writing", error);
        let file = self.disk.open(&path, OpenMode::Create).map_err(failed)?;
        file.write_all_at(line.as_bytes(), length).map_err(failed)?;
        file.sync_data()
            .map_err(|error| self.fail(&path, "flushing", error))?;
        Ok(length + line.len() as u64)
    }

    fn with_topic_ids<T>(
        &self,
        work: impl FnOnce(&mut TopicIds) -> Result<T, LogError>,
    ) -> Result<T, LogError> {
        let mut cached = self.topic_ids.lock();
        let noted = match cached.take() {
            Some(noted) => noted,
            None => TopicIds::parse(&self.read_text(&self.path.join(TOPIC_IDS))?.unwrap_or_default()),
        };
        work(cached.insert(noted))
    }
}

#[cfg(test)]
mod topic_ids_test {
    use std::path::Path;
    use std::sync::Arc;

    use super::*;
    use kavka_io::disk::Disk;
    use kavka_io::sim_disk::SimDisk;

    #[test]
    fn newest_id_of_each_topic_survives_a_power_loss_and_the_file_stays_small() {
        let (disk, path) = (SimDisk::default(), Path::new("/data"));
        disk.create_dir_all(path).unwrap();
        disk.sync_dir(Path::new("/")).unwrap();
        let open = || LogDir::new(path, Arc::new(disk.clone()), Arc::new(|_, _| {}));
        let (dir, has_logs) = (open(), |topic: &str| !topic.starts_with("gone"));
        dir.note_topic_ids(&[("lasting", Uuid::max())], has_logs).unwrap();
        for round in 0..200 {
            let id = Uuid::from_u128(round);
            dir.note_topic_ids(&[(&format!("gone-{round}"), id)], has_logs)
                .unwrap();
            dir.note_topic_ids(&[("anew", id)], has_logs).unwrap();
            let syncs = disk.syncs();
            dir.note_topic_ids(&[("anew", id)], has_logs).unwrap();
            assert_eq!(disk.syncs(), syncs);
            disk.lose_power(round as u64);
            assert_eq!(open().noted_topic_id("anew").unwrap(), Some(id));
        }
        assert_eq!(open().noted_topic_id("lasting").unwrap(), Some(Uuid::max()));
        assert!(disk.file_len(&path.join(TOPIC_IDS)).unwrap() < 2 * GROWTH_MIN);
    }
}
