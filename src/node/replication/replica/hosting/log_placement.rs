//! Decides which logs on disk belong to this broker, and in which log directory a new log is created.
//!
//! A log is deleted only if a record of the metadata log proves its removal. Any other log that is not
//! assigned here becomes a stray.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};

use uuid::Uuid;

use crate::ReplicaManager;
use crate::hosting::hosted_partitions::HostedPartition;
use kavka_concepts::TopicPartition;
use kavka_io::threads;
use kavka_log::{Folder, FolderKind, LogError, LogStanding, UnifiedLog};
use kavka_metadata::partition::{PartitionRegistration, directory_id};
use kavka_metadata::{MetadataDelta, MetadataImage};
use kavka_raft::{MetadataRecord, RaftClient};
use kavka_telemetry::warn;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Removal {
    Topic(Uuid),
    /// Only this deletes a stray at the start. If the node had seen the deletion before it stopped, somebody
    /// must have put the stray back.
    TopicWhileAway(Uuid),
    /// The partition was assigned to other brokers than this one.
    Replica(Uuid, i32),
}

impl ReplicaManager {
    /// Gives access to the metadata log. Without it, no log counts as removed at the start.
    pub fn read_removals_from(&self, raft: RaftClient) {
        raft.keep_removals(true);
        let _ = self.metadata_log.set(raft);
    }

    /// The removals in this node's metadata log, up to the end of `image`. A topic's absence from a
    /// snapshot proves no removal: metadata that was lost, or restored from an older copy, lacks topics too.
    fn removals(&self, image: &MetadataImage) -> HashSet<Removal> {
        let mut removed = HashSet::new();
        let mut visit = |record: &MetadataRecord, is_new: bool| match record {
            MetadataRecord::RemoveTopic(record) => {
                removed.insert(Removal::Topic(record.topic_id));
                removed.extend(is_new.then_some(Removal::TopicWhileAway(record.topic_id)));
            }
            MetadataRecord::PartitionChange(record) => {
                if let Some(replicas) = &record.replicas
                    && !replicas.contains(&self.config.node_id)
                {
                    removed.insert(Removal::Replica(record.topic_id, record.partition_id));
                }
            }
            _ => {}
        };
        if let Some(raft) = self.metadata_log.get()
            && let Err(error) = raft.visit_removals(image.offset() + 1, &mut visit)
        {
            warn!(%error, "the metadata log cannot be read, so logs of deleted topics may be kept");
        }
        removed
    }

    /// Decides a log's standing, after restoring its topic id if that is lost. Apache Kafka does not tell
    /// removed logs from unknown ones (`LogManager.isStrayReplica`).
    fn standing_of(
        &self,
        image: &MetadataImage,
        log: &UnifiedLog,
        is_removed: impl Fn(Removal) -> bool,
    ) -> LogStanding {
        let TopicPartition { topic, partition } = log.topic_partition();
        let Some(topic_id) = log.topic_id().or_else(|| self.restore_topic_id(image, log)) else {
            warn!(%topic, partition, "the log has no topic id and matches no partition of this directory, so it is a stray");
            return LogStanding::Unknown;
        };
        match image.topics.partition(topic_id, *partition) {
            Some(registration) if self.is_replica_of(registration) => LogStanding::Assigned,
            // The removal of a replica starts a new leader epoch. So it proves nothing about a log that has
            // reached the current epoch.
            Some(registration)
                if log.latest_epoch() < Some(registration.leader_epoch)
                    && is_removed(Removal::Replica(topic_id, *partition)) =>
            {
                LogStanding::Removed
            }
            None if is_removed(Removal::Topic(topic_id)) => LogStanding::Removed,
            Some(_) | None => LogStanding::Unknown,
        }
    }

    fn is_replica_of(&self, registration: &PartitionRegistration) -> bool {
        registration.replicas.contains(&self.config.node_id)
    }

    /// Restores the topic id of a log whose `partition.metadata` is missing, empty or cut off. The log gets
    /// the id of the topic with its name, provided that the metadata has the partition in this directory and
    /// nothing suggests that the log is from an earlier topic of that name.
    ///
    /// Apache Kafka sets such a log aside and serves an empty one, or it does not start.
    fn restore_topic_id(&self, image: &MetadataImage, log: &UnifiedLog) -> Option<Uuid> {
        let TopicPartition { topic, partition } = log.topic_partition();
        let topic_id = image.topics.by_name(topic)?.id;
        let registration = image.topics.partition(topic_id, *partition)?;
        let directory = registration.directory_of(self.config.node_id)?;
        let is_noted = || (log.log_dir().noted_topic_id(topic)).is_ok_and(|id| id == Some(topic_id));
        let is_here = match (directory, self.directories.dir_of(directory)) {
            // If the metadata names no directory yet, the topic's real log could be in any other one.
            // But a new log takes records before the controller has heard where it lies.
            (directory_id::MIGRATING | directory_id::UNASSIGNED, _) => {
                self.log_manager().log_dirs().len() == 1
                    || is_noted() && self.log_manager().is_only_folder(log)
            }
            (_, Some(dir)) => **dir == *log.parent_dir(),
            // The directory id is none of ours: it is LOST for a replica that has left the ISR because it
            // could not work, and a new disk has a new id. Then no other directory may have a folder of this
            // partition.
            (_, None) => self.log_manager().is_only_folder(log),
        };
        // The copy of a move lies elsewhere. It counts if its directory has noted this very topic.
        let is_copy = || {
            let folder = log
                .dir()
                .file_name()
                .and_then(|name| Folder::parse(name.to_str()?));
            folder.is_some_and(|folder| folder.kind == FolderKind::Future) && is_noted()
        };
        // An epoch that this topic has not reached yet must come from an earlier topic.
        let has_plausible_epochs = log
            .latest_epoch()
            .is_none_or(|epoch| epoch <= registration.leader_epoch);
        if !(is_here || is_copy()) || !has_plausible_epochs || !log.could_have_topic_id(topic_id) {
            return None;
        }
        warn!(
            %topic, partition,
            "partition.metadata is lost or cut off: the log, which ends at offset {}, gets topic id {topic_id} from the metadata",
            log.log_end_offset()
        );
        if let Err(error) = log.assign_topic_id(topic_id) {
            warn!(%topic, partition, "partition.metadata is not written: {error}; the next start tries again");
        }
        Some(topic_id)
    }

    /// A broker that has fallen far behind gets a snapshot, which proves no removal (see `removals`). So this
    /// marks each log that the snapshot does not assign here as spared, and a deletion keeps it as a stray.
    pub(super) fn spare_logs_that_a_snapshot_lacks(&self, delta: &MetadataDelta, image: &MetadataImage) {
        if !delta.is_snapshot() {
            return;
        }
        for log in self.log_manager().all_logs().iter() {
            let index = log.topic_partition().partition;
            let registration = log.topic_id().and_then(|id| image.topics.partition(id, index));
            if !registration.is_some_and(|registration| self.is_replica_of(registration)) {
                self.log_manager().spare(log);
            }
        }
    }

    pub(super) fn delete_strays_of_deleted_topics(&self, delta: &MetadataDelta) {
        if delta.is_snapshot() || !self.log_manager().has_strays() {
            return;
        }
        let delays = HashMap::<_, _>::from_iter(delta.topics_delta().deleted_topics().map(|topic| {
            let config = (self.topic_log_config)(&delta.previous().configs.topic_overrides(&topic.name));
            (topic.id, config.file_delete_delay_ms)
        }));
        if !delays.is_empty() {
            let logs = Arc::clone(self.log_manager());
            let delete = move || logs.delete_strays(|topic_id| delays.get(&topic_id).copied());
            if let Err(error) = threads::spawn("strays", delete) {
                warn!(%error, "the stray logs of deleted topics stay");
            }
        }
    }

    pub(super) fn load_logs(&self, image: &Arc<MetadataImage>) -> Result<(), LogError> {
        // A partition can have a log in two directories. This tells which one the metadata names.
        let (assigned, directories) = (image.clone(), self.directories.clone());
        self.log_manager()
            .set_assigned(move |log| directories.is_assigned(&assigned, log));
        let is_alone = |registration: &PartitionRegistration| *registration.replicas == [self.config.node_id];
        let alone = image
            .topics
            .partitions()
            .filter(|(_, _, registration)| is_alone(registration));
        let names = alone.map(|(topic, index, _)| TopicPartition::new(topic.name.clone(), index));
        self.log_manager().set_only_copies(names.collect());
        let config_of = |topic: &str| (self.topic_log_config)(&image.configs.topic_overrides(topic));
        // Most starts find no log that is not assigned, and need not read the metadata log again.
        let removed = LazyLock::new(|| self.removals(image));
        let standing_of =
            |log: &UnifiedLog| self.standing_of(image, log, |removal| removed.contains(&removal));
        let default_delay_ms = || (self.topic_log_config)(&Default::default()).file_delete_delay_ms;
        let is_deleted = |topic_id| removed.contains(&Removal::TopicWhileAway(topic_id));
        self.log_manager()
            .delete_strays(|topic_id| is_deleted(topic_id).then(default_delay_ms));
        let before_kill = self.log_manager().load_logs(&config_of, &standing_of)?;
        self.metadata_log.get().inspect(|raft| raft.keep_removals(false));
        self.note_missing_logs(image, before_kill.as_ref());
        Ok(())
    }

    /// Finds or creates a partition's log, and tells the controller if the metadata has it elsewhere.
    pub(super) fn open_log(
        &self,
        name: &TopicPartition,
        topic_id: Uuid,
        registration: &PartitionRegistration,
    ) -> Result<Arc<UnifiedLog>, LogError> {
        let config = self.log_config_of(&name.topic);
        let assigned = registration.directory_of(self.config.node_id);
        // Only a log that has to be created needs a directory.
        let log_dir = if self.log_manager().get(name).is_some() {
            None
        } else if self.has_accepted_move(name, topic_id, assigned) {
            // The old log is gone, so the move's copy takes its place.
            self.log_manager().replace_current_with_future(name)?;
            None
        } else {
            self.directory_of_new_log(assigned)?
        };
        let log = self
            .log_manager()
            .get_or_create(name, Some(topic_id), config, log_dir.as_deref())?;
        if let Some(actual) = self.directories.id_of(&log.parent_dir())
            && assigned != Some(actual)
        {
            self.directories.assign(topic_id, name.partition, actual, None);
        }
        Ok(log)
    }

    /// A replica that is taken from this broker and given back loses its directory in the metadata. If the
    /// broker learns of both at once, it opens no log, and so has to tell the controller here.
    pub(super) fn correct_directory(&self, name: &TopicPartition) {
        let Some((topic_id, registration)) = self.assignment(name) else {
            return;
        };
        let node_id = self.config.node_id;
        let assigned = registration.directory_of(node_id);
        let is_unassigned = assigned == Some(directory_id::UNASSIGNED);
        match self.hosted_partition(name).filter(|it| it.topic_id() == topic_id) {
            // A replica that withdraws names its directory when it returns.
            Some(HostedPartition::Online(partition))
                if is_unassigned && !partition.wants_to_be_withdrawn() =>
            {
                self.announce_directory(&partition);
            }
            // The controller would wait for ever for this replica to catch up. One that it may still elect
            // keeps its directory, where the next start may adopt the copy of a move.
            Some(HostedPartition::Offline(_)) => {
                let dir = assigned.and_then(|id| self.directories.dir_of(id));
                let seems_online =
                    is_unassigned || dir.is_some_and(|dir| self.log_manager().is_log_dir_online(dir));
                let is_relied_on = registration.isr.contains(&node_id) || registration.elr.contains(&node_id);
                if seems_online && !is_relied_on && !registration.isr.is_empty() {
                    self.directories
                        .assign(topic_id, name.partition, directory_id::LOST, None);
                }
            }
            _ => {}
        }
    }

    /// True if a move has left its future log in the `assigned` directory. The controller has then accepted
    /// it.
    fn has_accepted_move(&self, name: &TopicPartition, topic_id: Uuid, assigned: Option<Uuid>) -> bool {
        let Some(assigned_dir) = assigned.and_then(|id| self.directories.dir_of(id)) else {
            return false;
        };
        let future = self.log_manager().future(name);
        future.is_some_and(|future| {
            **assigned_dir == *future.parent_dir() && future.topic_id() == Some(topic_id)
        })
    }

    /// The directory in which to create a missing log. `None` leaves the choice to the log manager.
    ///
    /// This fails if the log may exist in an offline directory: an empty log in its place would lose all
    /// acknowledged records.
    fn directory_of_new_log(&self, assigned: Option<Uuid>) -> Result<Option<PathBuf>, LogError> {
        let logs = self.log_manager();
        let assigned_dir = assigned.and_then(|id| self.directories.dir_of(id)).cloned();
        let is_online = assigned_dir
            .as_ref()
            .is_some_and(|dir| logs.is_log_dir_online(dir));
        if is_online {
            return Ok(assigned_dir);
        }
        let is_unassigned =
            assigned.is_none_or(|id| id == directory_id::UNASSIGNED || id == directory_id::MIGRATING);
        let is_start = self.started.borrow().is_none();
        // A replica without a directory in the metadata is new if it comes while the broker runs. At the
        // start it may be an old one, in the offline directory.
        let is_new_replica = is_unassigned && !is_start;
        if logs.has_offline_log_dirs() && !is_new_replica {
            return Err(LogError::DirectoryOffline {
                dir: assigned_dir.unwrap_or_else(|| "of this partition".into()),
            });
        }
        Ok(None)
    }
}

#[cfg(test)]
mod log_placement_test {
    use std::path::Path;

    use super::*;
    use crate::test_support::{Fixture, NODE, topic};
    use kavka_io::disk::Disk;
    use kavka_metadata::{MetadataProvenance, MetadataPublisher};
    use kavka_protocol::records::metadata::{PartitionChangeRecord, RemoveTopicRecord};

    fn wait_for<T>(what: &str, find: impl Fn() -> Option<T>) -> T {
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(60);
        loop {
            if let Some(found) = find() {
                return found;
            }
            assert!(std::time::Instant::now() < deadline, "waited in vain for {what}");
            std::thread::yield_now();
        }
    }

    #[test]
    fn copy_of_a_move_gets_its_lost_topic_id_back() {
        let (dirs, id) = (["/a", "/b"], Uuid::from_u128(100));
        let mut records = topic("t", id, &[NODE], &[NODE]);
        if let [_, MetadataRecord::Partition(partition)] = &mut records[..] {
            partition.directories = vec![crate::test_support::directory_id(0)];
        }
        let fixture = Fixture::on_dirs(Arc::default(), Arc::default(), &dirs);
        fixture.publish(&records);
        fixture.fill("t", b"value");
        let logs = fixture.manager.log_manager();
        let log = logs.get(&TopicPartition::new("t", 0)).unwrap();
        let copy = logs.create_future(&log, Path::new("/b")).unwrap().dir();
        let (disk, clock) = fixture.stopped();
        disk.remove_file(&copy.join("partition.metadata")).unwrap();

        let fixture = Fixture::on_dirs(disk, clock, &dirs);
        fixture.publish(&records);
        // The move goes on in the background, so the copy may have taken the log's place already.
        let (logs, name) = (fixture.manager.log_manager(), log.topic_partition());
        let copy = wait_for("the copy", || {
            let found = logs.future(name).or_else(|| logs.get(name));
            found.filter(|it| it.dir().starts_with("/b"))
        });
        assert_eq!(copy.topic_id(), Some(id));
    }

    #[test]
    fn replica_that_leaves_and_returns_in_one_update_tells_the_controller_where_it_is() {
        let (id, own) = (Uuid::from_u128(100), crate::test_support::directory_id);
        let reassigned = |replicas: &[i32], directories: &[Uuid]| {
            MetadataRecord::from(PartitionChangeRecord {
                topic_id: id,
                partition_id: 0,
                replicas: Some(replicas.to_vec()),
                directories: Some(directories.to_vec()),
                ..Default::default()
            })
        };
        for (has_failed, given, told) in [
            (false, directory_id::UNASSIGNED, own(0)),
            (true, directory_id::UNASSIGNED, directory_id::LOST),
            (true, own(1), directory_id::LOST),
        ] {
            let fixture = Fixture::on_dirs(Arc::default(), Arc::default(), &["/a", "/b"]);
            let (manager, both) = (&fixture.manager, [NODE + 1, NODE]);
            let mut records = topic("t", id, &both, &[NODE + 1]);
            if let [_, MetadataRecord::Partition(partition)] = &mut records[..] {
                partition.directories = vec![own(9), own(0)];
            }
            fixture.publish(&records);
            if has_failed {
                manager.log_manager().fail_log_dir(Path::new("/a"));
                manager.mark_offline(&manager.online_partitions());
            }
            assert_eq!(manager.directories.pending(), 0);
            fixture.publish(&[
                reassigned(&[NODE + 1], &[own(9)]),
                reassigned(&both, &[own(9), given]),
            ]);
            assert_eq!(manager.directories.pending_directory(id, 0), Some(told));
        }
    }

    #[test]
    fn running_broker_deletes_a_removed_log_but_keeps_one_that_a_snapshot_lacks() {
        let (fixture, [removed, absent, moved]) = (Fixture::new(), [100, 101, 102].map(Uuid::from_u128));
        for (name, id) in [("removed", removed), ("absent", absent), ("moved", moved)] {
            fixture.publish(&topic(name, id, &[NODE], &[NODE]));
            fixture.fill(name, b"value");
        }
        let mut removal = RemoveTopicRecord::default();
        removal.topic_id = removed;
        fixture.publish(&[MetadataRecord::RemoveTopic(removal)]);
        let mut snapshot = MetadataDelta::for_snapshot(fixture.manager.metadata.image());
        for record in topic("moved", moved, &[NODE + 1], &[NODE + 1]) {
            snapshot.replay(&record).unwrap();
        }
        snapshot.finish_snapshot();
        let image = Arc::new(snapshot.apply(MetadataProvenance::default()));
        fixture.manager.metadata.store(image.clone());
        fixture.manager.on_metadata_update(&snapshot, &image);

        let folders = fixture.disk.list(Path::new("/data")).unwrap();
        let names = folders.iter().map(|(name, _)| name.to_string_lossy());
        let mut strays: Vec<_> = names.filter(|name| name.ends_with("-stray")).collect();
        strays.sort_unstable();
        assert!(
            matches!(&strays[..], [one, other] if one.starts_with("absent-0.") && other.starts_with("moved-0.")),
            "{folders:?}"
        );

        let mut removal = RemoveTopicRecord::default();
        removal.topic_id = moved;
        fixture.publish(&[MetadataRecord::RemoveTopic(removal)]);
        let exists = |name: &str| fixture.disk.exists(&Path::new("/data").join(name));
        wait_for("the stray to go", || (!exists(&strays[1])).then_some(()));
        assert!(exists(&strays[0]));
    }
}
