//! Injects faults at random. They overlap freely, and each one ends by itself after a while.
//!
//! A choice that `pick` is given twice is twice as likely. A machine's `may_fail` lets its node end with an
//! error without failing the run.
//!
//! A fault may find no chance to strike, or be replaced by a kill. So each kind calls `note_struck` itself,
//! unless it is in `UNCONDITIONAL`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

use super::bucket::{Mood, StoreFault};
use super::holes::has_unflushed_roll;
use super::invariants::{Destruction, registration};
use super::self_healing::events::{EVENTS, Event};
use super::setup::{Hazard, Setup, pick, shuffled};
use super::workloads::client::Client;
use super::workloads::producers::PLAIN;
use super::workloads::transfers::TRANSFERS;
use super::world::{CLIENTS, World};
use super::{levels, log_files};
use crate::isolation::{note, now_ms};
use crate::kinds::{Kind, OVERTIME_MS, is_required, kinds, next_required, note_struck, pick_kind};
use crate::scheduler::Scheduler;
use kavka_client::decode_response;
use kavka_concepts::{ConfigResource, TopicPartition};
use kavka_io::disk::{Disk, OpenMode};
use kavka_io::sim_network::{Delays, HostId};
use kavka_protocol::internal_topics::{REMOTE_LOG_METADATA_TOPIC, is_internal};
use kavka_protocol::messages::ResponseHeader;
use kavka_protocol::{ApiKey, Encodable, HeaderVersion, Request};

const FAULT_PHASE_MS: i64 = 12_000;
/// How long a power loss that is aimed at a roll waits for one.
const ROLL_WAIT_MS: i64 = 600;
/// Where a batch's CRC begins. A flipped bit from here on makes the check of the CRC fail.
const CHECKSUM_POSITION: usize = 17;

kinds! {
    pub enum Fault {
        Kill,
        KillAll,
        Stop,
        StopAll,
        PowerLoss,
        PowerLossOfSome,
        PowerLossOfAll,
        PowerLossAfterRoll,
        /// The machines of a partition's followers fall silent for seconds, and keep their data.
        VanishedFollowers,
        NewDisk,
        RemovedFolder,
        FlippedBit,
        FullDisk,
        /// Each sync takes so long that the broker may give up its leaderships.
        SlowDisk,
        Pause,
        StalledThread,
        ClockJump,
        Cut,
        /// Connections of a node are reset.
        Reset,
        SlowNetwork,
        Reassignment,
        RemovedLeader,
        CancelledReassignment,
        DeletedRecords,
        /// The store of tiered storage gets slow, fails or lies.
        BadStore,
        ChangedConfig,
        FailedLogDir,
        NewLogDir,
        /// A replica moves to another log directory of its broker.
        Move,
        /// Some feature levels rise.
        Raise,
        /// The hazard of the run's setup.
        Hazard,
        /// Something that self-healing is for, or must heed.
        Event,
    }
}

/// Each fault with its weight.
const FAULTS: [(Fault, usize); 23] = [
    (Fault::Kill, 6),
    (Fault::KillAll, 1),
    (Fault::Stop, 3),
    (Fault::StopAll, 1),
    (Fault::PowerLoss, 6),
    (Fault::PowerLossOfSome, 2),
    (Fault::PowerLossOfAll, 2),
    (Fault::PowerLossAfterRoll, 3),
    (Fault::VanishedFollowers, 1),
    (Fault::NewDisk, 2),
    (Fault::RemovedFolder, 2),
    (Fault::FlippedBit, 2),
    (Fault::FullDisk, 1),
    (Fault::SlowDisk, 2),
    (Fault::Pause, 3),
    (Fault::StalledThread, 2),
    (Fault::ClockJump, 2),
    (Fault::Cut, 6),
    (Fault::Reset, 2),
    (Fault::SlowNetwork, 2),
    (Fault::Reassignment, 2),
    (Fault::RemovedLeader, 2),
    (Fault::DeletedRecords, 1),
];

/// These take effect whenever their victim runs.
const UNCONDITIONAL: [Fault; 12] = [
    Fault::Kill,
    Fault::KillAll,
    Fault::Stop,
    Fault::StopAll,
    Fault::FullDisk,
    Fault::SlowDisk,
    Fault::Pause,
    Fault::StalledThread,
    Fault::ClockJump,
    Fault::Cut,
    Fault::Reset,
    Fault::SlowNetwork,
];

/// These need several log directories.
const FAULTS_OF_LOG_DIRS: [(Fault, usize); 3] =
    [(Fault::Move, 12), (Fault::FailedLogDir, 4), (Fault::NewLogDir, 2)];
/// A move is over so soon that a fault has to be aimed at it.
const FAULTS_AMID_MOVES: [Fault; 7] = [
    Fault::Kill,
    Fault::Stop,
    Fault::PowerLoss,
    Fault::PowerLossOfAll,
    Fault::FailedLogDir,
    Fault::NewLogDir,
    Fault::Move,
];

const FAULTS_AMID_REASSIGNMENTS: [Fault; 4] = [
    Fault::CancelledReassignment,
    Fault::PowerLoss,
    Fault::PowerLossOfSome,
    Fault::PowerLossOfAll,
];
/// What a new leader has inherited is in danger only for a moment.
const FAULTS_AMID_FAILOVERS: [Fault; 2] = [Fault::PowerLossOfSome, Fault::PowerLossOfAll];
/// The first is stalled twice as often. The last two make records durable.
const STALLED_THREADS: [&str; 6] = [
    "metadata-loader",
    "metadata-loader",
    "raft",
    "log-background",
    "log-journal",
    "log-sync",
];

/// What happens some time after a fault: mostly its end, and with `Strike` a further fault.
enum Sequel {
    Mend(Vec<(HostId, HostId)>),
    FreeDisk(HostId),
    SetSyncTime(HostId, Duration),
    SetClock(HostId),
    PowerOn(HostId),
    /// The patience of whoever has sent SIGTERM ends.
    KillIfStopping(HostId),
    /// An operator removes a folder once the node has stopped.
    RemoveFolderIfStopped(HostId, TopicPartition),
    /// An operator repairs a log directory, and restarts the node.
    MendLogDir(HostId, PathBuf),
    Strike(Fault, HostId, TopicPartition),
}

struct Injector<'a> {
    world: &'a mut World,
    /// A careful run destroys much, but never the last copy of a record. In the other runs much is lost, and
    /// what clients saw cannot be judged.
    is_careful: bool,
    /// The highest `min.insync.replicas` that a change of configs may set.
    min_isr_max: usize,
    /// What `Fault::Event` picks from.
    events: Vec<Event>,
    sequels: Scheduler<Sequel>,
    /// The leaders that have just missed the response to a change of an ISR.
    uninformed_leaders: Arc<Mutex<Vec<HostId>>>,
}

/// Returns when all faults are over, although nodes may still be on their way back.
pub fn inject(world: &mut World) {
    let events = choose_events(&world.setup);
    let kinds = choose_kinds(&world.setup, events.len());
    // A replica with a flipped bit leaves the ISR for its repair, so `min.insync.replicas` must allow that.
    let flips_bits =
        is_required(Fault::FlippedBit) || kinds.iter().any(|(fault, _)| *fault == Fault::FlippedBit);
    let spare_replicas = usize::from(flips_bits);
    let min_isr_max = world.setup.min_isr.max(world.setup.replicas - spare_replicas);
    let faults = Vec::from_iter(kinds.iter().flat_map(|(fault, weight)| vec![*fault; *weight]));
    // The invariants take a damaged batch for one that is held, so they could not excuse a loss behind it.
    let is_careful = fastrand::u8(..3) > 0
        || world.setup.hazard == Some(Hazard::DamagedOnlyCopy)
        || is_required(Fault::FlippedBit);
    let mut injector = Injector {
        world,
        is_careful,
        min_isr_max,
        events,
        sequels: Scheduler::new(),
        uninformed_leaders: Arc::default(),
    };
    note(format_args!(
        "the faults are {kinds:?}, the events {:?}, careful: {}",
        injector.events, injector.is_careful
    ));
    let (end_ms, pause_ms_max) = (now_ms() + FAULT_PHASE_MS, pick(&[400, 1000, 2000]));
    // Amid random faults, the cluster is seldom well enough for these. They get part of the phase.
    injector.strike_until_none(|| Fault::all_but(&UNCONDITIONAL).find(|fault| is_required(*fault)));
    let end_ms = end_ms.max(now_ms() + FAULT_PHASE_MS / 2);
    while now_ms() < end_ms {
        // Faults come in bursts, because the short moments after a fault are the dangerous ones.
        injector.run_for(fastrand::i64(1..pick(&[30, pause_ms_max, pause_ms_max])));
        if let Some(fault) = required_fault() {
            injector.strike_some_victim(fault);
        }
        injector.strike_some_victim(pick(&faults));
    }
    injector.strike_until_none(required_fault);
    injector.heal();
    if world.setup.first_level.is_some() {
        levels::raise_all(world);
    }
}

fn required_fault() -> Option<Fault> {
    next_required::<Fault>()
        .or(next_required::<StoreFault>().map(|_| Fault::BadStore))
        .or(next_required::<Hazard>().map(|_| Fault::Hazard))
        .or(next_required::<Event>().map(|_| Fault::Event))
}

/// True half of the time, but not for a required request, which the second fault could foil again and again.
fn is_followed_by_fault(request: Fault) -> bool {
    fastrand::bool() && !is_required(request)
}

/// The events of one run, each as often as its weight.
fn choose_events(setup: &Setup) -> Vec<Event> {
    let events = EVENTS
        .into_iter()
        .filter(|_| setup.healing.is_some() && fastrand::u8(..3) > 0);
    events.flat_map(|(event, weight)| vec![event; weight]).collect()
}

/// The faults of one run, with weights. A run leaves out some kinds, so that the others meet more often.
fn choose_kinds(setup: &Setup, weight_of_events: usize) -> Vec<(Fault, usize)> {
    let mut kinds = Vec::from_iter(FAULTS.into_iter().filter(|_| fastrand::u8(..3) > 0));
    // The list must not be empty.
    kinds.push((Fault::Kill, 1));
    if setup.tiers.is_some() {
        kinds.push((Fault::BadStore, 8));
    }
    if fastrand::u8(..3) == 0 {
        kinds.push((Fault::ChangedConfig, 6));
    }
    if setup.first_level.is_some() {
        kinds.push((Fault::Raise, 6));
    }
    kinds.extend(setup.hazard.map(|_| (Fault::Hazard, 12)));
    if weight_of_events > 0 {
        kinds.push((Fault::Event, weight_of_events));
    }
    if setup.log_dir_count > 1 {
        kinds.extend(FAULTS_OF_LOG_DIRS.into_iter().filter(|_| fastrand::u8(..5) > 0));
    } else if fastrand::u8(..4) == 0 {
        kinds.push((Fault::FailedLogDir, 2));
    }
    kinds
}

/// How long a fault lasts: from 10 ms to about 5 s, spread over all magnitudes in between.
fn duration_ms() -> i64 {
    fastrand::i64(5..80) << fastrand::u8(1..7)
}

impl Injector<'_> {
    fn run_for(&mut self, duration_ms: i64) {
        let end_ms = now_ms() + duration_ms;
        while now_ms() < end_ms {
            self.world.run_for((end_ms - now_ms()).min(5));
            while let Some(sequel) = self.sequels.next_until(now_ms()) {
                self.follow_up(sequel);
            }
            self.keep_leaders_uninformed();
        }
    }

    /// A leader that has missed the response to AlterPartition can still learn of its change from metadata
    /// or from a follower's fetch. One time in four, both ways are hindered.
    fn keep_leaders_uninformed(&mut self) {
        let leaders = std::mem::take(&mut *self.uninformed_leaders.lock());
        for id in leaders {
            if fastrand::u8(..4) == 0 {
                self.world.stall_thread(id, "metadata-loader", 1500);
                self.cut(vec![(pick(&self.world.setup.brokers), id)], 1500);
            }
        }
    }

    /// Tries the fault that `next` names, until it names none.
    fn strike_until_none(&mut self, next: fn() -> Option<Fault>) {
        let deadline_ms = now_ms() + OVERTIME_MS;
        while let Some(fault) = next().filter(|_| now_ms() < deadline_ms) {
            // A failed attempt may kill a node, so attempts in a row could keep the cluster from recovering.
            let mut machines = self.world.machines.values();
            if machines.all(|it| it.node.is_some() || it.away_until_ms > now_ms()) {
                self.strike_some_victim(fault);
            }
            self.run_for(50);
        }
    }

    fn strike_some_victim(&mut self, fault: Fault) {
        let (id, partition) = self.choose_victim();
        self.strike(fault, id, partition);
    }

    fn strike(&mut self, fault: Fault, id: HostId, partition: TopicPartition) {
        if UNCONDITIONAL.contains(&fault) && self.world.node(id).is_some() {
            note_struck(fault);
        }
        let nodes = shuffled(&self.world.setup.nodes());
        match fault {
            Fault::Kill => self.kill(id),
            Fault::KillAll => nodes.into_iter().for_each(|id| self.kill(id)),
            Fault::Stop => self.stop(id),
            Fault::StopAll => nodes.into_iter().for_each(|id| self.stop(id)),
            Fault::PowerLoss => self.cut_power_of_one(id, partition),
            Fault::PowerLossOfSome => {
                self.cut_power_together(fault, &nodes[..fastrand::usize(1..=nodes.len())])
            }
            Fault::PowerLossOfAll => self.cut_power_together(fault, &nodes),
            Fault::PowerLossAfterRoll => self.cut_power_after_roll(),
            Fault::VanishedFollowers => self.silence_followers(&partition),
            Fault::NewDisk if !self.may_destroy(id) => self.kill(id),
            Fault::NewDisk => {
                note_struck(fault);
                self.world.replace_disk(id);
                self.world.restart_after(id, duration_ms());
            }
            // Half of the time the folder goes after a clean shutdown, and otherwise with a kill.
            Fault::RemovedFolder if fastrand::bool() => self.stop_and_remove_folder(id, partition),
            Fault::RemovedFolder => self.remove_folder(id, &partition),
            Fault::FlippedBit if self.can_repair(id) => self.flip_bit(fault, id, &partition, i64::MAX),
            Fault::FlippedBit => {}
            Fault::FullDisk => self.fill_disk(id),
            Fault::SlowDisk => self.slow_down_disk(id),
            Fault::Pause => self.world.pause(id, duration_ms()),
            Fault::StalledThread => self.world.stall_thread(id, pick(&STALLED_THREADS), duration_ms()),
            Fault::ClockJump => self.move_clock(id),
            Fault::Cut => self.cut_off(id, nodes),
            Fault::Reset => {
                note(format_args!("connections of node {id} are reset"));
                let share = pick(&[30, 100]);
                let chosen = |client, server| (client == id || server == id) && fastrand::u8(..100) < share;
                self.world.network.reset(chosen);
            }
            Fault::SlowNetwork => self.change_network(),
            Fault::Reassignment | Fault::RemovedLeader | Fault::CancelledReassignment => {
                self.reassign(fault, id, partition);
            }
            Fault::DeletedRecords if *partition.topic == *PLAIN.name => {
                self.ask(fault, async |mut admin| {
                    !admin.delete_records(partition).await.is_error()
                });
            }
            Fault::DeletedRecords => {}
            Fault::BadStore => self.upset_store(),
            Fault::ChangedConfig => self.change_config(partition),
            Fault::FailedLogDir => self.break_log_dir(id),
            Fault::NewLogDir if !self.may_destroy(id) => self.kill(id),
            Fault::NewLogDir => {
                note_struck(fault);
                self.world
                    .replace_log_dir(id, pick(self.world.setup.log_dirs()).as_ref());
                self.world.restart_after(id, duration_ms());
            }
            Fault::Move => self.move_replica(id, partition),
            Fault::Raise => self.ask(fault, levels::raise_some),
            Fault::Hazard => match self.world.setup.hazard.unwrap() {
                Hazard::LostMarker => self.lose_marker(),
                Hazard::DamagedOnlyCopy => self.damage_only_copy(partition),
            },
            Fault::Event => match pick_kind(&self.events) {
                Event::Destruction if !self.may_destroy(id) => self.kill(id),
                event => event.strike(self.world, id, partition),
            },
        }
    }

    /// The administrator makes one attempt, which returns true if the cluster has accepted it.
    fn ask(&self, fault: Fault, attempt: impl AsyncFnOnce(Client) -> bool + 'static) {
        self.world.spawn(async move |admin| {
            if attempt(admin).await {
                note_struck(fault);
            }
        });
    }

    /// Returns a node and a partition. Leaders and their followers are hit more often than chance would.
    fn choose_victim(&self) -> (HostId, TopicPartition) {
        let invariants = self.world.invariants.borrow();
        let partition = fastrand::choice(invariants.partitions.keys()).unwrap();
        let registration = registration(&invariants.metadata, partition).unwrap();
        let id = match fastrand::u8(..4) {
            0 if registration.has_leader() => registration.leader,
            0 | 1 => pick(&registration.replicas),
            _ => pick(&self.world.setup.nodes()),
        };
        (id, partition.clone())
    }

    /// Whether the node's disk may lose data, because what matters in this run has a copy elsewhere.
    fn may_destroy(&self, id: HostId) -> bool {
        self.may_suffer(id, Destruction::OfAny)
    }

    fn may_suffer(&self, id: HostId, kind: Destruction) -> bool {
        if !levels::has_epochs_in_fetches(self.world) {
            return false;
        }
        // Without the records that describe them, remote segments are lost, as in Kafka. With one replica, a
        // second copy exists only during a move. The next move can end at this node while it is down but
        // still in the ISR, and that deletes the other copy.
        let image = self.world.metadata();
        let mut partitions = image.topics.partitions();
        if self.world.setup.replicas == 1
            && (kind == Destruction::OfAny || !self.world.setup.has_durable_acks)
            && partitions
                .any(|(topic, _, it)| &*topic.name == REMOTE_LOG_METADATA_TOPIC && it.replicas.contains(&id))
        {
            return false;
        }
        let matters = |topic: &str| self.is_careful || topic == REMOTE_LOG_METADATA_TOPIC;
        self.world
            .invariants
            .borrow()
            .can_spare(id, &self.world.machines, kind, matters)
    }

    /// A replica is repaired only from an intact copy, and only if the ISR can do without it meanwhile.
    fn can_repair(&self, id: HostId) -> bool {
        self.is_careful && self.world.setup.replicas > self.world.setup.min_isr && self.may_destroy(id)
    }

    fn kill(&mut self, id: HostId) {
        self.world.kill(id);
        self.world.restart_after(id, duration_ms());
    }

    fn stop(&mut self, id: HostId) {
        self.world.stop(id);
        self.world.restart_after(id, duration_ms());
        // A broker's shutdown waits for a controller, which may have stopped first. So it may need a kill.
        self.sequels
            .after(pick(&[20, 500, 5000, 5000]), Sequel::KillIfStopping(id));
    }

    /// Half of the time, the followers have records by then that this leader has yet to make durable, and
    /// the next power loss is aimed at its successor.
    fn cut_power_of_one(&mut self, id: HostId, partition: TopicPartition) {
        if fastrand::bool() {
            let stall_ms = fastrand::i64(20..200);
            for name in ["log-journal", "log-sync"] {
                self.world.stall_thread(id, name, stall_ms + 200);
            }
            self.world.run_for(stall_ms);
            let sequel = Sequel::Strike(pick(&FAULTS_AMID_FAILOVERS), id, partition);
            self.sequels.after(duration_ms(), sequel);
        }
        self.cut_power_together(Fault::PowerLoss, &[id]);
    }

    /// Half of the time, the first node is in the middle of a turn. The store could not undo the rest of it.
    fn cut_power_together(&mut self, fault: Fault, ids: &[HostId]) {
        if self.world.setup.tiers.is_none() && fastrand::bool() {
            self.world.interrupt(ids[0], fastrand::u64(..pick(&[4, 40])));
        }
        ids.iter().for_each(|id| self.cut_power(fault, *id));
    }

    fn cut_power(&mut self, fault: Fault, id: HostId) {
        if !self.may_suffer(id, Destruction::OfUnsynced) {
            return self.kill(id);
        }
        note_struck(fault);
        let duration_ms = duration_ms();
        match fastrand::u8(..3) {
            0 => self.world.cut_power_at_worst(id),
            _ => self.world.cut_power(id),
        }
        self.world.restart_after(id, duration_ms);
        self.sequels
            .after(fastrand::i64(0..=duration_ms), Sequel::PowerOn(id));
    }

    fn reassign(&mut self, fault: Fault, id: HostId, partition: TopicPartition) {
        if is_followed_by_fault(fault) {
            let sequel = Sequel::Strike(pick(&FAULTS_AMID_REASSIGNMENTS), id, partition.clone());
            self.sequels.after(fastrand::i64(0..pick(&[60, 600])), sequel);
        }
        self.ask(fault, async move |mut admin| match fault {
            Fault::RemovedLeader => admin.remove_leader(partition).await,
            Fault::CancelledReassignment => {
                // A required one does not come as the sequel of a reassignment.
                if is_required(fault) {
                    admin.reassign(partition.clone()).await;
                }
                admin.reassign_to(&partition, None).await
            }
            _ => admin.reassign(partition).await,
        });
    }

    /// No other fault begins meanwhile, so that the leader has the time to draw its conclusions.
    fn silence_followers(&mut self, name: &TopicPartition) {
        let (image, duration_ms) = (self.world.metadata(), fastrand::i64(1000..6000));
        let partition = registration(&image, name).unwrap();
        if !partition.has_leader() || partition.isr.len() == 1 {
            return;
        }
        note_struck(Fault::VanishedFollowers);
        note(format_args!(
            "the followers of {name} vanish for {duration_ms} ms"
        ));
        for id in partition.isr.iter().filter(|id| **id != partition.leader) {
            self.world.network.power_off(*id);
            self.world.kill(*id);
            self.world.restart_after(*id, duration_ms);
        }
        self.run_for(duration_ms - 1000);
    }

    /// Aims at a hole in a log: a rolled segment loses its end, while the next one survives. Such a segment
    /// is normally flushed at once, so the flushing thread is stalled until a roll has come.
    fn cut_power_after_roll(&mut self) {
        let brokers = shuffled(&self.world.setup.brokers);
        for id in &brokers {
            self.world.stall_thread(*id, "log-background", ROLL_WAIT_MS);
        }
        for _ in 0..ROLL_WAIT_MS / 20 {
            self.run_for(20);
            if let Some(id) = brokers.iter().find(|id| has_unflushed_roll(self.world, **id)) {
                return self.cut_power(Fault::PowerLossAfterRoll, *id);
            }
        }
    }

    /// The partition's folder is removed after 500 ms, if the node has stopped by then. The restart waits at
    /// least 600 ms, so that it comes after the removal.
    fn stop_and_remove_folder(&mut self, id: HostId, partition: TopicPartition) {
        self.world.stop(id);
        self.world.restart_after(id, 600 + duration_ms());
        self.sequels
            .after(500, Sequel::RemoveFolderIfStopped(id, partition));
        self.sequels.after(3000, Sequel::KillIfStopping(id));
    }

    fn remove_folder(&mut self, id: HostId, partition: &TopicPartition) {
        if !self.may_destroy(id) {
            return self.kill(id);
        }
        if !log_files::folders_of(&self.world.machines[&id].disk, partition).is_empty() {
            note_struck(Fault::RemovedFolder);
        }
        self.world.remove_folder(id, partition);
        self.world.restart_after(id, duration_ms());
    }

    /// All replicas of a partition lose power, and with it only their last write, which is a marker.
    fn lose_marker(&mut self) {
        let name = TRANSFERS.partition(fastrand::i32(0..TRANSFERS.partitions));
        let invariants = self.world.invariants.borrow();
        let partition = &invariants.partitions[&name];
        let cut_of = |id: &HostId| {
            let segment = partition.segments_on(&self.world.machines[id].disk).pop()?;
            let (last, others) = segment.batches.split_last()?;
            let is_unsynced = partition.log(*id)?.recovery_point() <= last.header.base_offset;
            let size: usize = others.iter().map(|batch| batch.bytes.len()).sum();
            (last.header.is_control() && is_unsynced).then(|| (*id, segment.path.clone(), size as u64))
        };
        let replicas = &registration(&invariants.metadata, &name).unwrap().replicas;
        let cuts: Option<Vec<_>> = replicas.iter().map(cut_of).collect();
        drop(invariants);
        for (id, path, size) in cuts.unwrap_or_default() {
            note_struck(Hazard::LostMarker);
            note(format_args!(
                "node {id} is about to lose the last marker of {name}"
            ));
            self.world.machine(id).disk.write_back();
            self.world.cut_power_and(id, |disk| {
                disk.open(&path, OpenMode::ReadWrite)
                    .unwrap()
                    .set_len(size)
                    .unwrap();
                disk.write_back();
            });
            self.world.restart_after(id, duration_ms());
        }
    }

    /// Above the checkpointed recovery point, a start may have to take damage for a torn write, and end the
    /// log.
    fn damage_only_copy(&mut self, name: TopicPartition) {
        let invariants = self.world.invariants.borrow();
        let id = registration(&invariants.metadata, &name).unwrap().leader;
        let log = invariants.partitions[&name].log(id);
        drop(invariants);
        if let Some(log) = log.filter(|_| *name.topic == *PLAIN.name) {
            let disk = &self.world.machines[&id].disk;
            let flushed_end = log_files::checkpointed_recovery_point(disk, log.parent_path(), &name);
            let is_tiered = self.world.setup.tiers.is_some();
            self.flip_bit(
                Hazard::DamagedOnlyCopy,
                id,
                &name,
                flushed_end.min(if is_tiered { log.tiered_end() } else { i64::MAX }),
            );
        }
    }

    /// The bit lies below `below` in a closed segment, so that the scrub, the broker's periodic check of its
    /// files, finds it. A partition gets only one such damage.
    fn flip_bit(&mut self, kind: impl Kind, id: HostId, name: &TopicPartition, below: i64) {
        let mut invariants = self.world.invariants.borrow_mut();
        let (partition, disk) = (invariants.partition(name), &self.world.machines[&id].disk);
        if !partition.damaged.is_empty() {
            return;
        }
        let Some(log) = partition.log(id) else { return };
        let segments = partition.segments_on(disk);
        // The whole segment must be flushed and committed. It ends where the next one begins.
        let end_offset = log.recovery_point().min(log.high_watermark()).min(below);
        let closed = segments
            .iter()
            .zip(segments.iter().skip(1))
            .filter(|(segment, next)| next.base_offset <= end_offset && !segment.batches.is_empty());
        let Some((segment, _)) = fastrand::choice(Vec::from_iter(closed)) else {
            return;
        };
        let index = fastrand::usize(..segment.batches.len());
        let start: usize = segment.batches[..index]
            .iter()
            .map(|batch| batch.bytes.len())
            .sum();
        let batch = &segment.batches[index];
        let position = start + fastrand::usize(CHECKSUM_POSITION..batch.bytes.len());
        note(format_args!(
            "node {id}: a bit flips in {name} at offset {}, byte {}",
            batch.header.base_offset,
            position - start
        ));
        disk.flip_bit(&segment.path, 8 * position as u64 + fastrand::u64(..8))
            .unwrap();
        partition.damaged.insert(id);
        note_struck(kind);
    }

    fn move_clock(&mut self, id: HostId) {
        let offset_ms = pick(&[-1, 1]) * pick(&[1000, 20_000, 7_200_000]);
        note(format_args!("the clock of node {id} is wrong by {offset_ms} ms"));
        self.world
            .machine(id)
            .wall_offset_ms
            .store(offset_ms, Ordering::Relaxed);
        self.sequels.after(2 * duration_ms(), Sequel::SetClock(id));
    }

    fn change_config(&mut self, partition: TopicPartition) {
        // An internal topic keeps its segment size, because the batches of a coordinator must fit.
        let (key, value) = match is_internal(&partition.topic) || fastrand::u8(..3) > 0 {
            true => ("min.insync.replicas", fastrand::usize(1..=self.min_isr_max)),
            false => ("internal.segment.bytes", pick(&[500, 1000, 2500])),
        };
        if *partition.topic != *REMOTE_LOG_METADATA_TOPIC {
            self.ask(Fault::ChangedConfig, async move |mut admin| {
                let topic = ConfigResource::topic(&partition.topic);
                admin
                    .alter_configs(&topic, &[(key, &value.to_string())])
                    .await
                    .is_ok()
            });
        }
    }

    fn break_log_dir(&mut self, id: HostId) {
        if !self.world.setup.brokers.contains(&id) {
            return;
        }
        note_struck(Fault::FailedLogDir);
        let (dir, can_be_read) = (pick(self.world.setup.log_dirs()), fastrand::bool());
        note(format_args!(
            "node {id}: {dir} fails, and can be read: {can_be_read}"
        ));
        let machine = self.world.machine(id);
        machine.broken_dirs.insert(dir.into(), can_be_read);
        machine.may_fail = true;
        self.sequels
            .after(2 * duration_ms(), Sequel::MendLogDir(id, dir.into()));
    }

    fn move_replica(&mut self, id: HostId, partition: TopicPartition) {
        if !self.world.setup.brokers.contains(&id) {
            return;
        }
        if is_followed_by_fault(Fault::Move) {
            let sequel = Sequel::Strike(pick(&FAULTS_AMID_MOVES), id, partition.clone());
            self.sequels.after(fastrand::i64(0..pick(&[40, 40, 600])), sequel);
        }
        let dir = pick(self.world.setup.log_dirs());
        let log = self
            .world
            .invariants
            .borrow()
            .partitions
            .get(&partition)
            .and_then(|it| it.log(id));
        let is_elsewhere = log.is_some_and(|log| log.parent_path() != Path::new(dir));
        self.ask(Fault::Move, async move |mut admin| {
            let indexes = vec![partition.partition];
            admin.move_to_dir(id, &partition.topic, indexes, dir).await && is_elsewhere
        });
    }

    fn fill_disk(&mut self, id: HostId) {
        let (machine, duration_ms) = (self.world.machine(id), duration_ms());
        note(format_args!("the disk of node {id} is full for {duration_ms} ms"));
        machine
            .disk
            .set_capacity(Some(machine.disk.used() + fastrand::u64(..200)));
        machine.may_fail = true;
        self.sequels.after(duration_ms, Sequel::FreeDisk(id));
    }

    fn slow_down_disk(&mut self, id: HostId) {
        let (usual, slow) = (
            self.world.machine(id).slowness.0,
            Duration::from_millis(pick(&[50, 350, 350])),
        );
        if usual < Duration::from_millis(50) {
            let duration_ms = 3000 + duration_ms();
            note(format_args!(
                "the syncs of node {id} take {slow:?} for {duration_ms} ms"
            ));
            self.world.machine(id).slowness.0 = slow;
            self.sequels.after(duration_ms, Sequel::SetSyncTime(id, usual));
        }
    }

    /// Cuts a node off from some of the others, in one direction or in both.
    fn cut_off(&mut self, id: HostId, mut others: Vec<HostId>) {
        others.retain(|other| *other != id);
        if fastrand::bool() {
            others.truncate(fastrand::usize(1..=others.len()));
        }
        if fastrand::u8(..4) == 0 {
            others.push(CLIENTS);
        }
        let (outgoing, incoming) = pick(&[(true, true), (true, true), (true, false), (false, true)]);
        let mut links = Vec::new();
        for other in others {
            if outgoing {
                links.push((id, other));
            }
            if incoming {
                links.push((other, id));
            }
        }
        self.cut(links, duration_ms());
    }

    fn cut(&mut self, links: Vec<(HostId, HostId)>, duration_ms: i64) {
        note(format_args!("the links {links:?} are cut for {duration_ms} ms"));
        self.world.network.cut(&links);
        self.sequels.after(duration_ms, Sequel::Mend(links));
    }

    fn change_network(&mut self) {
        let delays = Delays {
            jitter_ms: pick(&[0, 3, 10, 40]),
            late_per_mille: pick(&[0, 0, 5, 30]),
        };
        // AlterPartition is rare, and much depends on its response. So such responses are lost on purpose.
        let loss_percent = pick(&[0, 30, 70]);
        note(format_args!(
            "{delays:?}, {loss_percent}% of the responses to AlterPartition are lost"
        ));
        self.world.network.set_delays(delays);
        let uninformed = self.uninformed_leaders.clone();
        self.world
            .network
            .set_response_filter(Some(Box::new(move |client, request, response| {
                if has_key(request, ApiKey::AlterPartition) && fastrand::u8(..100) < loss_percent {
                    uninformed.lock().push(client);
                    return None;
                }
                Some(response)
            })));
    }

    fn upset_store(&mut self) {
        let drawn = Mood {
            latency_ms_max: pick(&[5, 50, 300]),
            stalls_until_ms: now_ms() + pick(&[0, 0, 1]) * duration_ms(),
            // A request has two points of failure, each with half of this chance. So 200 fails every request.
            failure_percent: pick(&[0, 0, 10, 50, 200]),
            lie_percent: pick(&[0, 0, 30]),
            refuses_deletions: fastrand::u8(..5) == 0,
        };
        let mood = next_required().map_or(drawn, StoreFault::mood);
        note(format_args!("the store has {mood:?}"));
        self.world.bucket.set_mood(mood);
    }

    fn follow_up(&mut self, sequel: Sequel) {
        match sequel {
            Sequel::Mend(links) => self.world.network.mend(&links),
            Sequel::FreeDisk(id) => {
                let machine = self.world.machine(id);
                machine.disk.set_capacity(None);
                machine.was_full_ms = Some(now_ms());
            }
            Sequel::SetSyncTime(id, time) => self.world.machine(id).slowness.0 = time,
            Sequel::SetClock(id) => self.world.machine(id).wall_offset_ms.store(0, Ordering::Relaxed),
            Sequel::PowerOn(id) => self.world.network.power_on(id),
            Sequel::KillIfStopping(id) => {
                if self
                    .world
                    .node(id)
                    .is_some_and(|node| node.stopping_since_ms.is_some())
                {
                    self.kill(id);
                }
            }
            Sequel::RemoveFolderIfStopped(id, partition) => {
                if self.world.node(id).is_none() {
                    self.remove_folder(id, &partition);
                }
            }
            Sequel::MendLogDir(id, dir) => {
                note(format_args!("node {id}: {} is mended", dir.display()));
                self.world.machine(id).broken_dirs.remove(&dir);
                match fastrand::bool() {
                    true => self.stop(id),
                    false => self.kill(id),
                }
            }
            Sequel::Strike(fault, id, partition) => self.strike(fault, id, partition),
        }
    }

    fn heal(mut self) {
        self.run_for(500);
        self.world.network.set_delays(Delays::default());
        self.world.network.set_response_filter(None);
        self.world.bucket.set_mood(Mood::default());
        // The sequels that end a fault run now, and those that do new harm are dropped. So nobody kills a
        // node that is stopping, and its shutdown must end by itself.
        while let Some(sequel) = self.sequels.next_until(i64::MAX) {
            if !matches!(
                sequel,
                Sequel::KillIfStopping(_) | Sequel::RemoveFolderIfStopped(..) | Sequel::Strike(..)
            ) {
                self.follow_up(sequel);
            }
        }
        for machine in self.world.machines.values_mut() {
            machine.starts_at_ms = machine.starts_at_ms.min(now_ms() + fastrand::i64(0..500));
            machine.node.iter_mut().for_each(|node| node.paused_until_ms = 0);
        }
        note("the faults are over");
    }
}

/// `request` begins with 4 bytes for its size, which the API key follows.
pub fn has_key(request: &[u8], key: ApiKey) -> bool {
    request[4..6] == key.code().to_be_bytes()
}

/// Each frame begins with its size.
pub fn rewrite_response<R: Request>(
    request: &[u8],
    response: &Bytes,
    change: impl FnOnce(&mut R::Response),
) -> Bytes {
    let version = i16::from_be_bytes([request[6], request[7]]);
    let id = i32::from_be_bytes(request[8..12].try_into().unwrap());
    let mut response = decode_response::<R>(response.slice(4..), version, id).unwrap();
    change(&mut response);
    let (header, mut body) = (ResponseHeader::default().with_correlation_id(id), Vec::new());
    header
        .encode(&mut body, R::Response::header_version(version))
        .unwrap();
    response.encode(&mut body, version).unwrap();
    [&(body.len() as u32).to_be_bytes()[..], &body[..]]
        .concat()
        .into()
}
