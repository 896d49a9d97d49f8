//! Looks at each node after it has run, and hands what it sees to the invariants. Each file holds one.
//!
//! `Invariants::observe` follows each turn of a node.

mod committed_records;
mod compaction;
pub mod configs;
pub mod directories;
mod eligible_replicas;
mod exactly_once;
mod handovers;
pub mod healer;
mod holders;
mod latest_offset;
mod log_matching;
mod metadata_agreement;
pub mod progress;
pub mod tiers;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use uuid::Uuid;

use super::bucket::SimBucket;
use super::log_files::{self, SegmentFile, StoredBatch};
use super::machine::Machine;
use super::process::WALL_CLOCK_START_MS;
use super::setup::Setup;
use super::workloads::changing_topic::CHANGING;
use super::workloads::recreated_topic;
use crate::isolation::{note, now_ms};
use kavka_api::Broker;
use kavka_concepts::TopicPartition;
use kavka_io::sim_disk::SimDisk;
use kavka_log::{FetchIsolation, UnifiedLog};
use kavka_metadata::MetadataImage;
use kavka_metadata::partition::PartitionRegistration;
use kavka_replica::Partition;

use committed_records::CommittedRecords;
use configs::Turn;

/// A replica is checked whenever its `LogState` has changed, and otherwise this often.
const CHECK_INTERVAL_MS: i64 = 100;

pub struct Invariants {
    /// The newest metadata that any node knows to be committed.
    pub metadata: Arc<MetadataImage>,
    pub partitions: BTreeMap<TopicPartition, PartitionInvariants>,
    agreement: metadata_agreement::MetadataAgreement,
    processes: BTreeMap<i32, SeenProcess>,
    setup: Setup,
    bucket: SimBucket,
    forgotten_topics: Vec<String>,
    /// The run has a single fault. So no client may get damaged bytes, and no clock excuses a deletion.
    pub has_one_fault: bool,
    /// Only a run with self-healing has this.
    pub healer: Option<healer::HealerJudge>,
}

/// The bytes that a fault can take from a disk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Destruction {
    OfUnsynced,
    OfAny,
}

/// A change in any of these has the log checked at once.
#[derive(PartialEq)]
struct LogState {
    high_watermark: i64,
    latest_epoch: Option<i32>,
    start: i64,
    local_start: i64,
    /// A closed segment can be committed and compacted in one turn, so its records must be read before.
    active_segment_start: i64,
}

/// What a node looked like after its last turn.
#[derive(Default)]
pub struct SeenProcess {
    broker_metadata_offset: i64,
    controller_metadata_offset: i64,
    logs: Vec<(Arc<UnifiedLog>, LogState)>,
    checked_ms: i64,
}

pub struct PartitionInvariants {
    name: TopicPartition,
    /// A topic that is made anew gets new invariants.
    pub topic_id: Uuid,
    configs: configs::ConfigHistory,
    pub committed: CommittedRecords,
    holders: holders::Holders,
    matching: log_matching::BatchesByEpoch,
    latest_offset: latest_offset::LatestOffset,
    /// The replicas of the nodes that run.
    replicas: BTreeMap<i32, SeenReplica>,
    /// The newest epoch in which a broker has acted as the leader.
    leader_epoch: i32,
    /// A client has asked to delete the records below this offset, or the retention has.
    pub deleted_below: i64,
    /// The brokers in whose log a bit was flipped.
    pub damaged: BTreeSet<i32>,
    /// The broker whose disk may lie anywhere, and the disks of the others.
    distrusted: Option<(i32, Vec<SimDisk>)>,
    /// The brokers whose replica was last seen to withdraw.
    withdrawing: BTreeSet<i32>,
    /// The size that the log of each broker was last seen to have.
    sizes: BTreeMap<i32, u64>,
    bucket: SimBucket,
    /// The offsets that each broker was last seen to have on its disk.
    disks: tiers::Disks,
}

pub struct SeenReplica {
    partition: Arc<Partition>,
    /// Its high watermark at the last check. The batches below it are not read again.
    checked_below: i64,
    local_start: i64,
    /// The batches of its closed segments that were not committed yet. A broker can commit and compact them
    /// within one turn, as when it is elected right after its start.
    uncommitted: Vec<StoredBatch>,
}

impl Invariants {
    pub fn new(setup: &Setup, bucket: SimBucket) -> Self {
        Self {
            metadata: Arc::default(),
            partitions: BTreeMap::new(),
            agreement: Default::default(),
            processes: BTreeMap::new(),
            setup: setup.clone(),
            bucket,
            forgotten_topics: Vec::new(),
            has_one_fault: false,
            healer: setup.healing.map(|_| Default::default()),
        }
    }

    pub fn partition(&mut self, name: &TopicPartition) -> &mut PartitionInvariants {
        self.partitions.get_mut(name).unwrap()
    }

    /// The records of this topic are not judged, because it is about to be deleted or stays empty.
    pub fn forget_topic(&mut self, topic: &str) {
        self.partitions.retain(|name, _| *name.topic != *topic);
        self.forgotten_topics.push(topic.to_owned());
    }

    /// For a cluster whose nodes have all ended, and which uses offsets of its metadata log a second time.
    pub fn forget_metadata(&mut self) {
        (self.metadata, self.agreement) = Default::default();
    }

    pub fn forget_all_topics(&mut self) {
        for name in Vec::from_iter(self.partitions.keys().cloned()) {
            self.forget_topic(&name.topic);
        }
    }

    /// From now on, the records of this broker are read only by its clients. A read by the invariants would
    /// find the damage in their place. Its offsets and epochs are still judged.
    pub fn distrust_disk(&mut self, id: i32, machines: &BTreeMap<i32, Machine>) {
        let others = machines.values().filter(|machine| machine.host != id);
        let disks = Vec::from_iter(others.map(|machine| machine.disk.clone()));
        for partition in self.partitions.values_mut() {
            partition.damaged.insert(id);
            partition.distrusted = Some((id, disks.clone()));
        }
    }

    /// True if a partition of this topic has lost committed records, which the invariants have allowed.
    pub fn has_lost(&self, topic: &str) -> bool {
        let mut partitions = self.partitions.values();
        partitions.any(|partition| *partition.name.topic == *topic && partition.committed.has_lost)
    }

    /// The offset up to which this broker has acted on the metadata, or 0 if it does not run.
    pub fn metadata_offset_of(&self, id: i32) -> i64 {
        self.processes
            .get(&id)
            .map_or(0, |seen| seen.broker_metadata_offset)
    }

    /// This is called before anything that the node has just sent arrives.
    pub fn observe(&mut self, id: i32, machines: &BTreeMap<i32, Machine>) {
        let Some(node) = &machines[&id].node else { return };
        let Some(services) = node.services() else { return };
        let mut seen = self.processes.remove(&id).unwrap_or_default();
        let ahead_ms = match self.has_one_fault {
            true => 0,
            false => machines[&id].wall_offset_ms.load(Ordering::Relaxed).max(0),
        };
        let turn = Turn {
            id,
            known_offset: seen.broker_metadata_offset,
            wall_ms: WALL_CLOCK_START_MS + now_ms() + 1 + ahead_ms,
        };
        let image = services.metadata.image();
        if image.offset() > seen.broker_metadata_offset {
            seen.broker_metadata_offset = image.offset();
            self.observe_metadata(&image, machines);
        }
        if let Some(controller) = &services.controller {
            let image = controller.committed_image();
            if image.offset() > seen.controller_metadata_offset {
                seen.controller_metadata_offset = image.offset();
                self.observe_metadata(&image, machines);
            }
        }
        // These checks call the node's own code. `inspect` runs them inside the node's runtime, so that this
        // code sees the node's clock.
        node.process.inspect(|| {
            self.observe_lost_replicas(&machines[&id], services, &seen);
            self.observe_logs(turn, services, &mut seen, machines);
        });
        self.processes.insert(id, seen);
    }

    /// In one turn a leader can commit records and lose its replica, to a reassignment or a failing disk.
    fn observe_lost_replicas(&mut self, machine: &Machine, services: &Broker, seen: &SeenProcess) {
        let (manager, disk) = (&services.replica_manager, &machine.disk);
        for (log, before) in &seen.logs {
            if log.high_watermark() > before.high_watermark
                && let Some(partition) = self.partitions.get_mut(log.topic_partition())
                && log.topic_id().is_none_or(|id| id == partition.topic_id)
            {
                if let Some(batches) = partition.read_from_sound_disks(machine.host, log) {
                    partition.observe_lost_replica(log, batches);
                } else if !manager.log_manager().is_log_dir_online(&log.parent_dir()) {
                    // The log of an offline directory cannot be read, so its batches are taken from the disk.
                    let batches = log_files::batches_of(log_files::segments_in(disk, &log.dir()));
                    partition.observe_lost_replica(log, batches);
                } else if manager.get_partition(&partition.name).is_err() {
                    let batches = partition.read_committed(log, partition.committed.end_offset);
                    partition.observe_lost_replica(log, batches);
                }
            }
        }
    }

    /// Checks the node's logs that have changed, or all of them after `CHECK_INTERVAL_MS`.
    fn observe_logs(
        &mut self,
        turn: Turn,
        services: &Broker,
        seen: &mut SeenProcess,
        machines: &BTreeMap<i32, Machine>,
    ) {
        let id = turn.id;
        let is_due = now_ms() >= seen.checked_ms + CHECK_INTERVAL_MS;
        if is_due {
            seen.checked_ms = now_ms();
            self.forget_removed_replicas(id, services);
        }
        let before = std::mem::take(&mut seen.logs);
        for partition in self.partitions.values_mut() {
            let Some(log) = partition.find_log(services) else {
                continue;
            };
            let state = LogState {
                high_watermark: log.high_watermark(),
                latest_epoch: log.latest_epoch(),
                start: log.log_start_offset(),
                local_start: log.local_log_start_offset(),
                active_segment_start: log.active_segment().base_offset(),
            };
            let last_seen = before.iter().find(|(seen_log, _)| Arc::ptr_eq(seen_log, &log));
            if is_due || last_seen.is_none_or(|(_, seen_state)| *seen_state != state) {
                // A failing directory stays online while only its reads fail, but its log withholds them.
                if log.first_damaged_offset().is_some()
                    && machines[&id].broken_dirs.contains_key(&*log.parent_dir())
                {
                    let segments = log_files::segments_in(&machines[&id].disk, &log.dir());
                    partition.observe_lost_replica(&log, log_files::batches_of(segments));
                    partition.damaged.insert(id);
                }
                partition.holders.observe_recovery(id, &log);
                partition.observe_retention(turn, &log);
                partition.observe_if_online(id, services, &log, &self.metadata);
                partition.observe_handover(id, machines);
            }
            if *partition.name.topic == *CHANGING.name {
                partition.observe_changing_log(turn, services, &log, is_due);
            }
            seen.logs.push((log, state));
        }
    }

    fn forget_removed_replicas(&mut self, id: i32, services: &Broker) {
        for partition in self.partitions.values_mut() {
            if services.replica_manager.get_partition(&partition.name).is_err() {
                partition.replicas.remove(&id);
            }
        }
    }

    fn observe_metadata(&mut self, image: &Arc<MetadataImage>, machines: &BTreeMap<i32, Machine>) {
        self.agreement.check(image);
        if image.offset() <= self.metadata.offset() {
            return;
        }
        let previous = std::mem::replace(&mut self.metadata, image.clone());
        note_changed_brokers(&previous, image);
        self.partitions
            .retain(|_, partition| image.topics.by_id(partition.topic_id).is_some());
        for (topic, index, now) in image.topics.partitions() {
            let before = previous.topics.partition(topic.id, index);
            let is_unchanged = before.is_some_and(|before| **before == *now);
            if is_unchanged || self.forgotten_topics.iter().any(|name| **name == *topic.name) {
                continue;
            }
            let name = TopicPartition::new(topic.name.clone(), index);
            let partition = self.partitions.entry(name);
            let partition = partition.or_insert_with_key(|name| {
                PartitionInvariants::new(name, topic.id, &self.setup, self.bucket.clone())
            });
            partition.note_change(now);
            // A move can take the last copy away from the replicas that have just lost theirs.
            if before.is_some_and(|before| before.replicas != now.replicas) {
                partition.excuse_losses(now, machines);
            }
        }
        for (name, partition) in &mut self.partitions {
            partition.configs.observe(image, &name.topic);
        }
        if let Some(healer) = &mut self.healer {
            healer.observe(&previous, image, machines);
        }
    }

    /// True if each partition of broker `id` has another replica with all committed records and no damage.
    /// Only the topics whose name `matters` count. A partition that is all durable can spare unsynced bytes.
    pub fn can_spare(
        &self,
        id: i32,
        machines: &BTreeMap<i32, Machine>,
        kind: Destruction,
        matters: impl Fn(&str) -> bool,
    ) -> bool {
        self.partitions
            .values()
            .filter(|partition| matters(&partition.name.topic))
            .all(|partition| {
                let PartitionInvariants { name, committed, .. } = partition;
                let replicas = &registration(&self.metadata, name).unwrap().replicas;
                let is_spare = |other: &i32| {
                    *other != id
                        && !partition.damaged.contains(other)
                        && partition.holders.holds_all(&machines[other], name, committed)
                };
                let is_durable = committed.durable_end >= committed.end_offset
                    && self.setup.has_durable_acks
                    && partition.damaged.is_empty();
                !replicas.contains(&id)
                    || (is_durable && kind == Destruction::OfUnsynced)
                    || replicas.iter().any(is_spare)
            })
    }

    /// Calls `destroy` on the disk of a machine whose node has ended, and compares its batches before and
    /// after. The loss of committed records that no replica has any more is excused, so that it fails no
    /// invariant.
    pub fn observe_destruction(
        &mut self,
        id: i32,
        machines: &BTreeMap<i32, Machine>,
        kind: Destruction,
        destroy: impl FnOnce(&SimDisk),
    ) {
        let disk = &machines[&id].disk;
        let batches = |partition: &PartitionInvariants| {
            log_files::batches_of(log_files::replayed_segments(
                disk,
                &partition.name,
                partition.topic_id,
            ))
        };
        let has_log = |partition: &PartitionInvariants| !partition.segments_on(disk).is_empty();
        let before = Vec::from_iter(self.partitions.values().map(|it| (batches(it), has_log(it))));
        destroy(disk);
        let synced_disks = (kind == Destruction::OfAny)
            .then(|| BTreeMap::from_iter(machines.iter().map(|(id, it)| (*id, it.disk.synced_copy()))));
        for (partition, (before, had_log)) in self.partitions.values_mut().zip(before) {
            let mut after = batches(partition);
            // A move to another log directory makes a copy of the log in a `-future` folder. If the log
            // itself is gone, the next start may take that copy in its place. So the batches of the copy
            // count as survivors, and are not noted as holes.
            let has_lost_all_batches = after.is_empty() && !before.is_empty();
            // A log that the retention has emptied still holds the offset at which it goes on.
            let is_hit = after != before || (had_log && !has_log(partition));
            if has_lost_all_batches && !has_log(partition) {
                // The start may also discard the copy, and then the records are lost. `excuse_losses` does
                // nothing without this flag, and the call below sets it only if a batch has not survived.
                partition.holders.has_seen_destruction = true;
                after = log_files::future_batches(disk, &partition.name);
            }
            partition.holders.observe_destruction(id, &before, &after);
            if let Some(registration) = registration(&self.metadata, &partition.name) {
                if let Some(disks) = synced_disks.as_ref().filter(|_| is_hit) {
                    let (name, replicas) = (&partition.name, &registration.replicas);
                    (partition.holders).lower_durable_end(name, replicas, disks, &mut partition.committed);
                }
                partition.excuse_losses(registration, machines);
            }
        }
    }

    /// Removes and returns all that refers to the node, for the caller to pass to `Machine::end_process`.
    /// Dropping these values can run the node's destructors. `end_process` runs those inside the node's
    /// runtime, and while the disk refuses all changes, so that a killed process writes nothing more.
    pub fn forget_process(&mut self, id: i32) -> (Option<SeenProcess>, Vec<SeenReplica>) {
        let partitions = self.partitions.values_mut();
        let replicas = partitions.filter_map(|partition| partition.replicas.remove(&id));
        (self.processes.remove(&id), replicas.collect())
    }
}

impl PartitionInvariants {
    fn new(name: &TopicPartition, topic_id: Uuid, setup: &Setup, bucket: SimBucket) -> Self {
        Self {
            name: name.clone(),
            committed: CommittedRecords::new(name.clone(), setup),
            topic_id,
            configs: Default::default(),
            holders: holders::Holders::new(topic_id),
            matching: Default::default(),
            latest_offset: Default::default(),
            replicas: BTreeMap::new(),
            leader_epoch: -1,
            deleted_below: 0,
            damaged: BTreeSet::new(),
            distrusted: None,
            withdrawing: BTreeSet::new(),
            sizes: BTreeMap::new(),
            disks: Default::default(),
            bucket,
        }
    }

    /// The epoch in which this broker believes that it leads.
    pub fn epoch_led_by(&self, id: i32) -> Option<i32> {
        let partition = &self.replicas.get(&id)?.partition;
        partition.is_leader().then(|| partition.leader_epoch())
    }

    /// The log of a broker that runs and has loaded it.
    pub fn log(&self, id: i32) -> Option<Arc<UnifiedLog>> {
        Some(self.replicas.get(&id)?.partition.log())
    }

    /// The batches that the newest leader has beyond the committed ones.
    pub fn uncommitted_at_leader(&self) -> Vec<StoredBatch> {
        let leads = |id: &&i32| self.epoch_led_by(**id) == Some(self.leader_epoch);
        let log = self.replicas.keys().find(leads).and_then(|id| self.log(*id));
        let may_have_gaps = true;
        log.map_or(Vec::new(), |log| {
            read_local(
                &log,
                self.committed.end_offset..log.log_end_offset(),
                may_have_gaps,
            )
        })
    }

    pub fn segments_on(&self, disk: &SimDisk) -> Vec<SegmentFile> {
        log_files::segments_of_topic(disk, &self.name, self.topic_id)
    }

    /// The broker's log of this partition, unless it belongs to another topic of the same name.
    fn find_log(&self, services: &Broker) -> Option<Arc<UnifiedLog>> {
        let manager = &services.replica_manager;
        let log = manager.log_manager().get(&self.name)?;
        let topic_id = match log.topic_id() {
            Some(topic_id) => topic_id,
            // A full disk can keep a log from getting its lost topic id back. Its replica still knows the id.
            None => manager.get_partition(&self.name).ok()?.id().topic_id,
        };
        (topic_id == self.topic_id).then_some(log)
    }

    /// The checks that need the broker to host the replica, in a log directory that is online.
    fn observe_if_online(&mut self, id: i32, services: &Broker, log: &UnifiedLog, metadata: &MetadataImage) {
        let manager = &services.replica_manager;
        if let Ok(replica) = manager.get_partition(&self.name)
            && manager.log_manager().is_log_dir_online(&log.parent_dir())
        {
            if let Some(registration) = registration(metadata, &self.name) {
                self.observe_disk(id, log, &registration.replicas);
            }
            self.observe_replica(id, replica);
            eligible_replicas::check(self, metadata);
        }
    }

    /// The checks that only a log with changing settings needs. Its records are read when it has shrunk.
    fn observe_changing_log(&mut self, turn: Turn, services: &Broker, log: &UnifiedLog, is_due: bool) {
        self.allow_compaction(turn);
        let (manager, size) = (&services.replica_manager, log.size_in_bytes());
        let has_shrunk = self
            .sizes
            .insert(turn.id, size)
            .is_some_and(|before| size < before);
        if (is_due || has_shrunk)
            && manager.get_partition(&self.name).is_ok()
            && manager.log_manager().is_log_dir_online(&log.parent_dir())
        {
            self.check_settings(turn, log);
            if has_shrunk {
                self.check_compaction(turn.id, log);
            }
        }
    }

    /// Learns from a replica what is newly committed, and then checks its records against what is known.
    fn observe_replica(&mut self, id: i32, partition: Arc<Partition>) {
        let (log, epoch) = (partition.log(), partition.leader_epoch());
        let (high_watermark, is_leader) = (log.high_watermark(), partition.is_leader());
        log.check_invariants();
        if is_leader && epoch >= self.leader_epoch {
            let is_new = epoch > self.leader_epoch;
            self.committed.check_leader(id, &log, is_new, self.deleted_below);
            self.leader_epoch = epoch;
        }
        // Any replica's high watermark shows what is committed: a deposed leader can still commit what its
        // successor has too, and may be a follower by now. After a loss, only the newest leader counts.
        let is_newest_leader = is_leader && epoch == self.leader_epoch;
        let may_commit = !self.committed.has_lost || is_newest_leader;
        if may_commit && high_watermark > self.committed.end_offset {
            let offsets = self.committed.end_offset..high_watermark;
            let from_others = self.read_from_sound_disks(id, &log);
            let mut batches = from_others.unwrap_or_else(|| self.read_both_tiers(&log, offsets.start));
            let seen = self
                .replicas
                .get(&id)
                .into_iter()
                .flat_map(|seen| &seen.uncommitted);
            batches.extend(
                seen.filter(|batch| {
                    let (offset, written_in) = batch.id();
                    offsets.contains(&offset) && log.epoch_for_offset(offset) == Some(written_in)
                })
                .cloned(),
            );
            self.committed.extend(batches, high_watermark, epoch);
        }
        self.observe_log_start(id, &log);
        // This value is kept for the next check. `check_new_batches` goes by the value of the last check, so
        // `self.replicas` is updated only afterwards.
        let local_start = log.local_log_start_offset();
        self.check_new_batches(id, &log);
        // After a loss, offsets are used again, so the latest offset may go back.
        if !self.committed.has_lost {
            self.latest_offset.check(&partition);
        }
        let seen = SeenReplica {
            partition,
            checked_below: high_watermark,
            local_start,
            uncommitted: self.read_closed_but_uncommitted(id, &log),
        };
        self.replicas.insert(id, seen);
    }

    fn read_closed_but_uncommitted(&self, id: i32, log: &UnifiedLog) -> Vec<StoredBatch> {
        if !self.configs.was_compacted || self.damaged.contains(&id) {
            return Vec::new();
        }
        let (offsets, may_have_gaps) = (
            self.committed.end_offset..log.active_segment().base_offset(),
            true,
        );
        read_local(log, offsets, may_have_gaps)
    }

    /// Checks the batches that have left the replica's disk, or that its high watermark has passed, since the
    /// last check.
    fn check_new_batches(&mut self, id: i32, log: &UnifiedLog) {
        let seen = self.replicas.get(&id);
        let (local_start, checked_below) = seen.map_or((0, 0), |seen| (seen.local_start, seen.checked_below));
        // The read itself is the check: it panics if the bucket lacks what the disk has newly given up.
        self.read_remote(log, local_start);
        if !self.damaged.contains(&id) {
            for batch in self.read_committed(log, checked_below) {
                recreated_topic::check_origin(&self.name, self.topic_id, &batch);
                self.matching.check(&self.name, &batch);
                self.committed.check_readable(id, &batch);
            }
        }
    }

    /// If this broker's disk is distrusted, this returns the batches that it has newly committed, as another
    /// replica has them.
    fn read_from_sound_disks(&self, id: i32, log: &UnifiedLog) -> Option<Vec<StoredBatch>> {
        let (_, disks) = self.distrusted.as_ref().filter(|(liar, _)| *liar == id)?;
        let offsets = self.committed.end_offset..log.high_watermark();
        if offsets.is_empty() {
            return Some(Vec::new());
        }
        let found = disks.iter().find_map(|disk| {
            let mut batches = log_files::batches_of(self.segments_on(disk));
            batches.retain(|batch| offsets.contains(&batch.header.base_offset));
            let last = &batches.last()?.header;
            let has_epoch = log.epoch_for_offset(last.base_offset) == Some(last.partition_leader_epoch);
            (last.next_offset() == offsets.end && has_epoch).then_some(batches)
        });
        let name = &self.name;
        assert!(
            found.is_some(),
            "broker {id} commits {offsets:?} of {name}, which no other replica has"
        );
        found
    }

    fn read_both_tiers(&self, log: &UnifiedLog, from: i64) -> Vec<StoredBatch> {
        [self.read_remote(log, from), self.read_committed(log, from)].concat()
    }

    fn read_committed(&self, log: &UnifiedLog, from: i64) -> Vec<StoredBatch> {
        read_local(
            log,
            from..log.high_watermark(),
            self.configs.was_compacted || self.configs.was_marked,
        )
    }

    /// Counts as committed what the high watermark of a replica passed just before the node lost that
    /// replica.
    fn observe_lost_replica(&mut self, log: &UnifiedLog, mut batches: Vec<StoredBatch>) {
        let (end_offset, high_watermark) = (self.committed.end_offset, log.high_watermark());
        if !self.committed.has_lost && high_watermark > end_offset {
            batches.retain(|batch| (end_offset..high_watermark).contains(&batch.header.base_offset));
            let epoch = log.latest_epoch().unwrap();
            self.committed.extend(batches, high_watermark, epoch);
        }
    }

    fn excuse_losses(&mut self, registration: &PartitionRegistration, machines: &BTreeMap<i32, Machine>) {
        let (name, replicas) = (&self.name, &registration.replicas);
        self.holders
            .excuse_losses(name, replicas, machines, &mut self.committed);
    }

    fn note_change(&self, now: &PartitionRegistration) {
        let log_end = |id: &i32| self.log(*id).map_or(-1, |log| log.log_end_offset());
        note(format_args!(
            "  {}: leader {}, epochs {}/{}, replicas {:?}, ISR {:?}, ELR {:?}, last {:?}, committed {}, log ends {:?}",
            self.name,
            now.leader,
            now.leader_epoch,
            now.partition_epoch,
            now.replicas,
            now.isr,
            now.elr,
            now.last_known_elr,
            self.committed.end_offset,
            Vec::from_iter(now.replicas.iter().map(log_end))
        ));
    }
}

fn note_changed_brokers(previous: &MetadataImage, image: &MetadataImage) {
    for (id, broker) in image.cluster.brokers.iter() {
        let (epoch, is_active) = (broker.epoch, broker.is_active());
        let before = (
            previous.cluster.broker_epoch(*id),
            previous.cluster.is_active(*id),
        );
        if before != (Some(epoch), is_active) {
            note(format_args!("  broker {id}: epoch {epoch}, active {is_active}"));
        }
    }
}

pub fn registration<'a>(
    image: &'a MetadataImage,
    name: &TopicPartition,
) -> Option<&'a PartitionRegistration> {
    Some(
        image
            .topics
            .by_name(&name.topic)?
            .partitions
            .get(&name.partition)?,
    )
}

/// The local batches at these offsets. Only compaction or a mirror may leave a gap.
fn read_local(log: &UnifiedLog, offsets: Range<i64>, may_have_gaps: bool) -> Vec<StoredBatch> {
    let name = log.topic_partition();
    let (mut offset, mut batches) = (offsets.start.max(log.local_log_start_offset()), Vec::new());
    while offset < offsets.end {
        let (max_bytes, min_one_batch) = (8192, true);
        let bytes = log
            .read_bytes(offset, max_bytes, FetchIsolation::LogEnd, min_one_batch)
            .unwrap();
        if bytes.is_empty() {
            assert!(may_have_gaps, "{name} lacks offset {offset}");
            break;
        }
        for batch in StoredBatch::all_in(&bytes) {
            let base_offset = batch.header.base_offset;
            assert!(
                may_have_gaps || base_offset <= offset,
                "{name} has a gap at {offset}"
            );
            offset = batch.header.next_offset();
            if base_offset >= offsets.end {
                break;
            }
            assert!(batch.is_intact(), "{name} is damaged at {base_offset}");
            batches.push(batch);
        }
    }
    batches
}
