//! The first controller founds the quorum or joins it, while disks are lost and all nodes restart.

use uuid::Uuid;

use super::invariants::progress::heal_and_check;
use super::quorum::{QuorumEvent, QuorumShape, SimQuorum};
use super::replica::{SimReplica, endpoint};
use crate::clock::DriftingClock;
use crate::network::LinkFaults;
use kavka_raft::ReplicaKey;
use kavka_raft::files::storage::{BootstrapCheckpoint, BootstrapVoter};
use kavka_raft::founding::{Founding, QuorumPast};
use kavka_test_support::seeds::{failure_of, run_seeds};

const FIRST: i32 = 1;
const ACTIONS: usize = 150;

type Rule = fn(&[Option<QuorumPast>]) -> Founding;

struct Run {
    quorum: SimQuorum,
    controllers: i32,
    rule: Rule,
    /// What the first controller has heard from each other one, as long as it is not formatted.
    answers: Option<Vec<Option<QuorumPast>>>,
    lost_disks: usize,
}

impl Run {
    fn start(seed: u64, rule: Rule) -> Self {
        let controllers = [3, 3, 5][seed as usize % 3];
        let shape = QuorumShape {
            voters: 0,
            spare_controllers: controllers,
            is_static: false,
        };
        let mut quorum = SimQuorum::start(seed, shape, |config| {
            config.election_timeout_ms = 250;
            config.fetch_timeout_ms = 600;
            config.request_timeout_ms = 600;
            config.retry_backoff_ms = 100;
            config.auto_join = true;
        });
        // The first controller is stopped once the starts that are scheduled have passed.
        quorum.run_for(50);
        quorum.network.faults = LinkFaults::random(&mut quorum.random);
        let mut run = Self {
            quorum,
            controllers,
            rule,
            answers: None,
            lost_disks: 0,
        };
        run.lose_disk(FIRST);
        run
    }

    fn format(&mut self, id: i32, other_voters: Option<Vec<ReplicaKey>>) {
        let old = &self.quorum.replicas[&id];
        let (mut config, incarnation) = (old.config.clone(), old.incarnation);
        config.directory_id = Uuid::from_u128(self.quorum.random.u128(1000..));
        let own = ReplicaKey::new(id, config.directory_id);
        let voter = |key: ReplicaKey| BootstrapVoter {
            voter_id: key.id,
            voter_directory_id: key.directory_id.unwrap(),
            endpoints: vec![endpoint(key.id)],
        };
        let checkpoint = BootstrapCheckpoint {
            kraft_version: 1,
            voters: other_voters.map(|others| [own].into_iter().chain(others).map(voter).collect()),
            records: Vec::new(),
        };
        let mut replica = SimReplica::formatted(config, &checkpoint, DriftingClock::new(100));
        replica.incarnation = incarnation;
        self.quorum.replicas.insert(id, replica);
    }

    fn lose_disk(&mut self, id: i32) {
        self.quorum.trace(format_args!("node {id} loses its disk"));
        self.quorum.kill(id);
        self.quorum.invariants.forget_log(id);
        self.format(id, None);
        if id == FIRST {
            self.answers = Some(vec![None; self.controllers as usize - 1]);
        }
    }

    /// The answers come one by one, so that each may be old when the last one arrives.
    fn ask(&mut self, id: i32) {
        let Some(answers) = &mut self.answers else { return };
        answers[id as usize - 2] = self.quorum.process(id).map(|process| process.client.past());
        match (self.rule)(answers) {
            Founding::Wait => return,
            Founding::Join => {}
            Founding::Found(others) => self.format(FIRST, Some(others)),
        }
        self.answers = None;
        self.start_node(FIRST);
    }

    fn start_node(&mut self, id: i32) {
        if id != FIRST || self.answers.is_none() {
            self.quorum.scheduler.after(0, QuorumEvent::Start(id));
        }
    }

    /// A quorum survives the loss of one disk at a time.
    fn can_spare_a_disk(&self) -> bool {
        let is_whole = self.quorum.leader().is_some_and(|leader| {
            let client = &self.quorum.process(leader).unwrap().client;
            client.high_watermark() == Some(client.log_end_offset())
                && (1..=self.controllers).all(|id| client.voters().is_voter(&self.quorum.replicas[&id].key()))
        });
        is_whole || self.lost_disks == 0
    }

    fn act(&mut self) {
        let random = &mut self.quorum.random;
        let other = random.i32(2..=self.controllers);
        let id = if random.bool() { FIRST } else { other };
        match random.u32(..40) {
            0..=3 if self.can_spare_a_disk() => {
                self.lost_disks += 1;
                self.lose_disk(id);
            }
            4 => self
                .quorum
                .ids()
                .into_iter()
                .for_each(|id| self.quorum.cut_power(id)),
            5 => self.quorum.kill(id),
            6 => self.quorum.isolate(id),
            7..=11 => self.quorum.network.mend_cuts(),
            12..=16 => drop(self.quorum.leader().map(|leader| self.quorum.append(leader))),
            17..=20 => self.quorum.ids().into_iter().for_each(|id| self.start_node(id)),
            21..=25 => self.start_node(id),
            _ => self.ask(other),
        }
        // Short steps find the moments between the first vote and the first commit.
        let step_ms_max = [5, 40, 400][self.quorum.random.usize(..3)];
        let step_ms = self.quorum.random.i64(0..=step_ms_max);
        self.quorum.run_for(step_ms);
    }

    fn finish(&mut self) {
        self.quorum.network.faults = LinkFaults::default();
        self.quorum.network.mend_cuts();
        self.quorum.ids().into_iter().for_each(|id| self.start_node(id));
        self.quorum.run_for(1);
        (2..=self.controllers).for_each(|id| self.ask(id));
        assert!(self.answers.is_none(), "the first controller has not decided");
        self.quorum.run_for(1);
        let mut controllers = (1..=self.controllers).map(|id| &self.quorum.process(id).unwrap().client);
        if controllers.any(|client| !client.voters().is_empty()) {
            heal_and_check(&mut self.quorum);
        } else {
            // The first controller lost its disk after it asked for votes, before any other had a record.
            assert!(!self.quorum.invariants.has_seen_a_commit());
        }
    }
}

fn run(seed: u64, rule: Rule) -> Run {
    let mut run = Run::start(seed, rule);
    (0..ACTIONS).for_each(|_| run.act());
    run.finish();
    run
}

#[test]
fn lost_disks_never_found_a_second_quorum() {
    run_seeds(100, |seed| drop(run(seed, Founding::decide)));
}

#[test]
fn runs_lose_several_disks_and_commit() {
    let runs: Vec<Run> = (0..10).map(|seed| run(seed, Founding::decide)).collect();
    assert!(runs.iter().any(|run| run.lost_disks > 2));
    assert!(
        runs.iter()
            .filter(|run| run.quorum.invariants.has_seen_a_commit())
            .count()
            > 7
    );
}

#[test]
fn first_controller_that_does_not_wait_for_all_answers_is_caught() {
    let impatient: Rule = |answers| {
        let heard: Vec<_> = answers.iter().copied().filter(Option::is_some).collect();
        Founding::decide(&heard)
    };
    assert!((0..200).any(|seed| {
        failure_of(|| drop(run(seed, impatient))).is_some_and(|message| !message.contains("no progress"))
    }));
}

#[test]
fn broker_that_remembers_the_quorum_keeps_new_controllers_from_founding_another() {
    let mut run = Run::start(0, Founding::decide);
    run.finish();
    (1..=run.controllers).for_each(|id| run.lose_disk(id));
    (2..=run.controllers).for_each(|id| run.start_node(id));
    run.quorum.run_for(2000);
    (2..=run.controllers).for_each(|id| run.ask(id));
    run.quorum.run_for(5000);
    assert!(run.answers.is_none() && run.quorum.leader().is_none());
}
