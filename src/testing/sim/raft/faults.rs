//! One random run: load and faults for a while, then a healthy phase in which the quorum must make progress.

use std::io::ErrorKind;

use fastrand::Rng;

use super::invariants::progress;
use super::quorum::{Milestone, QuorumEvent, QuorumShape, SimQuorum};
use crate::kinds::{Kind, kinds};
use crate::network::LinkFaults;
use kavka_io::sim_disk::SimOperation;
use kavka_raft::PlantedBug;

const ACTIONS: usize = 60;
/// These runs are cheap, so they require no kinds. So many draw even the rarest kind about ten times.
pub const FIRST_SEEDS: u64 = 40;

kinds! {
    pub enum Fault {
        Kill,
        PowerLoss,
        Isolation,
        OutgoingCut,
        IncomingCut,
        Pause,
        Shutdown,
        Resignation,
        TornWrite,
        FullDisk,
        FailingDisk,
    }
}

kinds! {
    /// The milestones right after which a node may crash.
    pub enum CrashAfter {
        Vote,
        Election,
        Commit,
    }
}

/// The chances, in percent, of a crash right after each kind of milestone.
#[derive(Clone, Copy)]
struct StrikePercents {
    voted: u32,
    elected: u32,
    committed: u32,
}

/// The limits on bytes are tiny, so that a snapshot takes several fetches and the log is soon deleted below
/// it.
pub fn start_quorum(random: &mut Rng, shape: QuorumShape, planted_bug: Option<PlantedBug>) -> SimQuorum {
    let fetch_max_bytes = [1, 300, 100_000][random.usize(..3)];
    let auto_join = random.u32(..4) == 0;
    let mut quorum = SimQuorum::start(random.u64(..), shape, |config| {
        config.election_timeout_ms = 250;
        config.fetch_timeout_ms = 600;
        config.request_timeout_ms = 600;
        config.retry_backoff_ms = 100;
        config.fetch_max_bytes = fetch_max_bytes;
        config.fetch_snapshot_max_bytes = 200;
        config.metadata_max_retention_bytes = 0;
        config.retention_check_interval_ms = 500;
        config.auto_join = auto_join;
        config.planted_bug = planted_bug;
    });
    quorum.network.faults = LinkFaults::random(random);
    quorum.trace(format_args!("{shape:?} {:?}", quorum.network.faults));
    quorum
}

/// A `planted_bug` is a mistake that raft makes on purpose, to prove that the run finds it.
pub fn run(seed: u64, planted_bug: Option<PlantedBug>) -> SimQuorum {
    let mut random = Rng::with_seed(seed);
    let shape = QuorumShape {
        voters: [3, 3, 3, 5][random.usize(..4)],
        spare_controllers: random.i32(0..=1),
        is_static: random.u32(..3) == 0,
    };
    let mut quorum = start_quorum(&mut random, shape, planted_bug);
    // Each run has its own mix, because frequent faults of one kind hide what the other kinds can cause.
    let fault_percent = [5, 15, 35][random.usize(..3)];
    let mut in_half_of_runs = |percent: u32| if random.bool() { percent } else { 0 };
    let strike_percents = StrikePercents {
        voted: in_half_of_runs(40),
        elected: in_half_of_runs(60),
        committed: in_half_of_runs(15),
    };
    for _ in 0..ACTIONS {
        let limit_ms = quorum.scheduler.now_ms() + random.i64(0..200);
        // A milestone is a vote, an election or a commit that the last event has brought about.
        while quorum.step(limit_ms) {
            for milestone in std::mem::take(&mut quorum.milestones) {
                strike_after(&mut quorum, milestone, strike_percents);
            }
        }
        if random.u32(..100) < fault_percent {
            inject_fault(&mut quorum);
        } else {
            do_work(&mut quorum);
        }
    }
    progress::heal_and_check(&mut quorum);
    quorum
}

pub fn any_node(quorum: &mut SimQuorum) -> i32 {
    quorum.random.i32(1..=quorum.replicas.len() as i32)
}

pub fn restart_within(quorum: &mut SimQuorum, id: i32, max_ms: i64) {
    quorum
        .scheduler
        .after(quorum.random.i64(1..=max_ms), QuorumEvent::Start(id));
}

/// One ordinary action: a snapshot, a change of voters, an upgrade of `kraft.version`, a mended network, or
/// an append.
fn do_work(quorum: &mut SimQuorum) {
    let id = any_node(quorum);
    match (quorum.random.u32(..20), quorum.leader()) {
        (0..=1, _) => quorum.replica(id).take_snapshot(),
        (2..=3, Some(leader)) => quorum.replica(leader).take_snapshot(),
        (4..=6, Some(leader)) if quorum.replicas[&id].config.is_controller => {
            drop(quorum.toggle_voter(leader, id))
        }
        (7, Some(leader)) => {
            let client = &quorum.process(leader).unwrap().client;
            let (version, validate_only) = (1, false);
            // The leader refuses until all voters have reported their directories.
            let _ = client.upgrade_kraft_version(client.leader_and_epoch().epoch, version, validate_only);
            quorum.wake(leader);
        }
        (8..=9, _) => quorum.network.mend_cuts(),
        // Deposed leaders append too.
        _ => {
            for id in quorum.ids() {
                quorum.append(id);
            }
        }
    }
}

fn fault_of(roll: u32, amount: u64) -> Fault {
    match roll {
        0 => Fault::Kill,
        1 => Fault::PowerLoss,
        2 => Fault::Isolation,
        3 => Fault::OutgoingCut,
        4 => Fault::IncomingCut,
        5 => Fault::Pause,
        6 if amount < 50 => Fault::Shutdown,
        6 => Fault::Resignation,
        7 => Fault::TornWrite,
        8 => Fault::FullDisk,
        _ => Fault::FailingDisk,
    }
}

pub fn inject_fault(quorum: &mut SimQuorum) {
    let other = any_node(quorum);
    // Half of the faults aim at the leader.
    let id = match quorum.leader() {
        Some(leader) if quorum.random.bool() => leader,
        _ => any_node(quorum),
    };
    // `amount` gives a fault its size: its duration, or how many operations of the disk still succeed.
    let (roll, amount) = (quorum.random.u32(..11), quorum.random.u64(..100));
    let fault = fault_of(roll, amount);
    quorum.trace(format_args!("{fault:?} of size {amount} strikes node {id}"));
    let now_ms = quorum.scheduler.now_ms();
    let replica = quorum.replica(id);
    let Some(process) = &mut replica.process else {
        // A node that is down is started instead.
        return restart_within(quorum, id, 1);
    };
    match fault {
        Fault::Kill => quorum.kill(id),
        Fault::PowerLoss => quorum.cut_power(id),
        Fault::Isolation => quorum.isolate(id),
        Fault::OutgoingCut => quorum.network.cut(id, other),
        Fault::IncomingCut => quorum.network.cut(other, id),
        // The process freezes for up to 1.5 s.
        Fault::Pause => {
            process.paused_until_ms = now_ms + 15 * amount as i64;
            // This cancels the next run of its driver. `wake` below plans one for the end of the pause.
            process.next_turn_ms = i64::MAX;
        }
        Fault::Shutdown => process.client.shutdown(),
        Fault::Resignation => process.client.resign(process.client.leader_and_epoch().epoch),
        // One of the next three writes fails after `amount` percent of its bytes.
        Fault::TornWrite => {
            // Only with this flag may raft end with an error.
            replica.is_disk_doomed = true;
            replica
                .disk
                .tear_write(amount % 3, amount as usize, ErrorKind::Other);
        }
        // The disk is full for up to 1.5 s, which the node must survive.
        Fault::FullDisk => {
            replica
                .disk
                .fail_from(SimOperation::Write, amount % 4, ErrorKind::StorageFull);
            quorum
                .scheduler
                .after(15 * amount as i64, QuorumEvent::MakeRoom(id));
        }
        // The disk fails after some more changes, so the node dies in the middle of its work.
        Fault::FailingDisk => {
            replica.is_disk_doomed = true;
            replica
                .disk
                .fail_from(SimOperation::AnyChange, amount / 4, ErrorKind::Other);
        }
    }
    quorum.struck.insert(fault.name());
    quorum.wake(id);
    // The start does nothing if the node runs at that time.
    restart_within(quorum, id, 1500);
}

/// May crash nodes right after a milestone.
fn strike_after(quorum: &mut SimQuorum, milestone: Milestone, percents: StrikePercents) {
    let roll = quorum.random.u32(..100);
    match milestone {
        Milestone::Voted(id) if roll < percents.voted => {
            quorum.struck.insert(CrashAfter::Vote.name());
            quorum.cut_power(id);
            restart_within(quorum, id, 5);
        }
        Milestone::Elected(id) if roll < percents.elected => {
            quorum.struck.insert(CrashAfter::Election.name());
            quorum.kill(id);
            restart_within(quorum, id, 600);
        }
        Milestone::Committed(id) if roll < percents.committed => {
            quorum.struck.insert(CrashAfter::Commit.name());
            // A third of these strikes cut the power of all nodes.
            let victims = if roll < percents.committed / 3 {
                quorum.ids()
            } else {
                vec![id, any_node(quorum)]
            };
            for id in victims {
                quorum.cut_power(id);
                restart_within(quorum, id, 400);
            }
        }
        _ => {}
    }
}
