//! A simulated quorum with its observers: it delivers the events and gives each node its turns.
//!
//! In each turn, a node's raft driver handles what has arrived and the timers that are due.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;

use fastrand::Rng;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use super::invariants::RaftInvariants;
use super::replica::{RaftProcess, SimReplica, directory_id, endpoint, record_of};
use crate::clock::DriftingClock;
use crate::network::SimNetwork;
use crate::scheduler::Scheduler;
use kavka_io::sim_disk::SimOperation;
use kavka_protocol::ErrorCode;
use kavka_raft::RaftConfig;
use kavka_raft::files::storage::{BootstrapCheckpoint, BootstrapVoter};
use kavka_raft::machine::rpc::{
    AddVoter, OutgoingRequest, RaftRequest, RaftResponse, RemoveVoter, RequestId, SendFailure, SendResult,
};

/// The ids start at 1: first the voters, then the spare controllers, then one broker.
#[derive(Debug, Clone, Copy)]
pub struct QuorumShape {
    pub voters: i32,
    pub spare_controllers: i32,
    pub is_static: bool,
}

/// One request between two nodes.
#[derive(Debug, Clone, Copy)]
pub struct Call {
    caller: i32,
    /// How often the caller had been started. A later process of it does not get the answer.
    incarnation: u32,
    callee: i32,
    id: RequestId,
    /// The epoch, if the request asks for a real vote.
    vote_epoch: Option<i32>,
}

#[derive(Debug, Clone)]
pub enum QuorumEvent {
    Request(Call, RaftRequest),
    Answer(Call, SendResult),
    Turn(i32),
    Start(i32),
    /// The node's disk stops failing.
    MakeRoom(i32),
}

/// A moment right after which a crash is most likely to do harm.
#[derive(Debug, Clone, Copy)]
pub enum Milestone {
    Voted(i32),
    Elected(i32),
    Committed(i32),
}

pub struct SimQuorum {
    pub replicas: BTreeMap<i32, SimReplica>,
    pub scheduler: Scheduler<QuorumEvent>,
    pub network: SimNetwork,
    pub random: Rng,
    pub invariants: RaftInvariants,
    /// The milestones of the last event.
    pub milestones: Vec<Milestone>,
    /// The names of the kinds of faults that have struck.
    pub struck: BTreeSet<String>,
    is_traced: bool,
}

impl SimQuorum {
    pub fn start(seed: u64, shape: QuorumShape, adjust: impl Fn(&mut RaftConfig)) -> Self {
        let mut random = Rng::with_seed(seed);
        let mut scheduler = Scheduler::new();
        let mut replicas = BTreeMap::new();
        let controllers = shape.voters + shape.spare_controllers;
        for id in 1..=controllers + 1 {
            let mut config = RaftConfig::new(id, directory_id(id), "cluster");
            config.is_controller = id <= controllers;
            if config.is_controller {
                config.listeners.push(endpoint(id));
            }
            config.bootstrap_servers = (1..=controllers).map(endpoint).collect();
            let mut checkpoint = BootstrapCheckpoint::default();
            if shape.is_static {
                config.static_voters = (1..=shape.voters).map(|id| (id, endpoint(id))).collect();
            } else {
                let voter = |id| BootstrapVoter {
                    voter_id: id,
                    voter_directory_id: directory_id(id),
                    endpoints: vec![endpoint(id)],
                };
                checkpoint.kraft_version = 1;
                checkpoint.voters = (id <= shape.voters).then(|| (1..=shape.voters).map(voter).collect());
            }
            adjust(&mut config);
            // Each clock runs at its own speed, in percent.
            let clock = DriftingClock::new(random.i64(85..=115));
            replicas.insert(id, SimReplica::formatted(config, &checkpoint, clock));
            scheduler.after(random.i64(0..50), QuorumEvent::Start(id));
        }
        Self {
            replicas,
            scheduler,
            network: SimNetwork::new(random.u64(..)),
            random,
            invariants: RaftInvariants::default(),
            milestones: Vec::new(),
            struck: BTreeSet::new(),
            is_traced: std::env::var_os("KAVKA_SIMULATION_TRACE").is_some(),
        }
    }

    pub fn trace(&self, text: std::fmt::Arguments<'_>) {
        if self.is_traced {
            println!("{:6} {text}", self.scheduler.now_ms());
        }
    }

    pub fn ids(&self) -> Vec<i32> {
        self.replicas.keys().copied().collect()
    }

    /// Also brings the node's clock up to the simulation's time.
    pub fn replica(&mut self, id: i32) -> &mut SimReplica {
        let replica = self.replicas.get_mut(&id).unwrap();
        replica.clock.set(self.scheduler.now_ms());
        replica
    }

    pub fn process(&self, id: i32) -> Option<&RaftProcess> {
        self.replicas[&id].process.as_ref()
    }

    pub fn processes(&self) -> impl Iterator<Item = &RaftProcess> {
        self.replicas
            .values()
            .filter_map(|replica| replica.process.as_ref())
    }

    /// Of the nodes that believe that they lead, the one with the highest epoch.
    pub fn leader(&self) -> Option<i32> {
        let views = self
            .processes()
            .map(|process| (process.client.node_id(), process.client.leader_and_epoch()));
        views
            .filter(|(id, view)| view.is_leader(*id))
            .max_by_key(|(_, view)| view.epoch)
            .map(|(id, _)| id)
    }

    /// Handles the next event. Returns false if none is due until `limit_ms`.
    pub fn step(&mut self, limit_ms: i64) -> bool {
        self.milestones.clear();
        let Some(event) = self.scheduler.next_until(limit_ms) else {
            return false;
        };
        self.trace(format_args!("{event:?}"));
        match event {
            QuorumEvent::Request(call, request) => {
                let replica = self.replica(call.callee);
                if let Some(process) = &mut replica.process {
                    process.open_calls.push((call, process.client.submit(request)));
                    self.wake(call.callee);
                } else if replica.has_power {
                    // A machine without the process refuses the connection. One without power stays silent.
                    self.answer(call, Err(SendFailure::PeerGone));
                }
            }
            QuorumEvent::Answer(call, result) => {
                if let Some(process) = self.process(call.caller)
                    && self.replicas[&call.caller].incarnation == call.incarnation
                {
                    process.client.answered(call.id, result);
                    self.wake(call.caller);
                }
            }
            QuorumEvent::Turn(id) => self.turn(id),
            QuorumEvent::Start(id) if self.process(id).is_none() => {
                let seed = self.random.u64(..);
                self.replica(id).start(seed);
                self.wake(id);
            }
            QuorumEvent::Start(_) => {}
            QuorumEvent::MakeRoom(id) => self.replica(id).disk.heal(),
        }
        true
    }

    pub fn run_for(&mut self, duration_ms: i64) {
        let limit_ms = self.scheduler.now_ms() + duration_ms;
        while self.step(limit_ms) {}
    }

    /// Returns whether the condition came true in time.
    pub fn reaches(&mut self, within_ms: i64, condition: impl Fn(&Self) -> bool) -> bool {
        let limit_ms = self.scheduler.now_ms() + within_ms;
        while !condition(self) {
            if !self.step(limit_ms) {
                return false;
            }
        }
        true
    }

    /// A turn comes a little late, so that it sometimes handles several commands.
    pub fn wake(&mut self, id: i32) {
        let delay_ms = self.random.i64(0..=2);
        self.schedule_turn(id, self.scheduler.now_ms() + delay_ms);
    }

    /// Plans a turn, unless one is planned that comes no later. A paused node gets it when its pause ends.
    fn schedule_turn(&mut self, id: i32, time_ms: i64) {
        let now_ms = self.scheduler.now_ms();
        if let Some(process) = &mut self.replica(id).process {
            let time_ms = time_ms.max(process.paused_until_ms);
            if time_ms < process.next_turn_ms {
                process.next_turn_ms = time_ms;
                self.scheduler.after(time_ms - now_ms, QuorumEvent::Turn(id));
            }
        }
    }

    fn send_requests(&mut self, id: i32, incarnation: u32, requests: Vec<OutgoingRequest>) {
        for outgoing in requests {
            let vote_epoch = match &outgoing.request {
                RaftRequest::Vote(vote) if !vote.pre_vote => Some(vote.candidate_epoch),
                _ => None,
            };
            if let Some(epoch) = vote_epoch {
                self.note_vote(id, epoch, id);
            }
            let call = Call {
                caller: id,
                incarnation,
                // The port of a simulated endpoint is its node's id.
                callee: outgoing.to.port.into(),
                id: outgoing.id,
                vote_epoch,
            };
            self.network.send(
                &mut self.scheduler,
                id,
                call.callee,
                QuorumEvent::Request(call, outgoing.request),
            );
        }
    }

    fn send_answers(&mut self, id: i32, answers: Vec<(Call, RaftResponse)>) {
        for (call, response) in answers {
            let is_granted = matches!(
                response,
                RaftResponse::Vote {
                    vote_granted: true,
                    ..
                }
            );
            if is_granted && let Some(epoch) = call.vote_epoch {
                self.note_vote(id, epoch, call.caller);
            }
            self.answer(call, Ok(response));
        }
    }

    /// Lets the node work, sends what it has produced, checks the invariants, and plans its next turn. The
    /// event of a turn that has been planned anew since is stale, and does nothing.
    fn turn(&mut self, id: i32) {
        let now_ms = self.scheduler.now_ms();
        let replica = self.replica(id);
        let (incarnation, is_disk_doomed) = (replica.incarnation, replica.is_disk_doomed);
        let Some(process) = replica
            .process
            .as_mut()
            .filter(|process| process.next_turn_ms == now_ms)
        else {
            return;
        };
        // No further turn is planned so far.
        process.next_turn_ms = i64::MAX;
        let mut requests = Vec::new();
        let result = process.driver.turn(&mut |request| requests.push(request));
        let answers = take_answers(process);
        // These are the states that the node has reached by applying records since the last check.
        let states = std::mem::take(&mut *process.unchecked.lock());
        process.applied = states.last().copied().unwrap_or(process.applied);
        self.send_answers(id, answers);
        self.send_requests(id, incarnation, requests);
        self.invariants
            .check_turn(&self.replicas[&id], result.is_ok(), &states, &mut self.milestones);
        match result {
            Ok(Some(deadline_ms)) => {
                let time_ms = self.replicas[&id].clock.simulation_ms(deadline_ms);
                // A node may ask for a turn at once only if it has just applied records, or was ever paused.
                let was_paused = self.process(id).unwrap().paused_until_ms > 0;
                let may_go_on_at_once = !states.is_empty() || was_paused;
                assert!(time_ms > now_ms || may_go_on_at_once, "node {id} spins");
                self.schedule_turn(id, time_ms.max(now_ms + 1));
            }
            // Raft has shut down.
            Ok(None) => self.kill(id),
            Err(error) => {
                // Raft may fail only if the test has set its disk to fail.
                assert!(is_disk_doomed, "node {id} has stopped: {error}");
                if self.random.bool() {
                    self.kill(id)
                } else {
                    self.cut_power(id)
                }
                self.scheduler
                    .after(self.random.i64(0..500), QuorumEvent::Start(id));
            }
        }
    }

    fn note_vote(&mut self, voter: i32, epoch: i32, candidate: i32) {
        let key = self.replicas[&voter].key();
        let is_new_vote = self.invariants.votes.check(key, epoch, candidate);
        if is_new_vote {
            self.milestones.push(Milestone::Voted(voter));
        }
    }

    fn answer(&mut self, call: Call, result: SendResult) {
        self.network.send(
            &mut self.scheduler,
            call.callee,
            call.caller,
            QuorumEvent::Answer(call, result),
        );
    }

    /// Returns the calls that the process has left unanswered.
    fn end_process(&mut self, id: i32) -> Vec<Call> {
        let replica = self.replica(id);
        // A process that dies runs no destructors. Here they do run, so the disk refuses all changes
        // meanwhile.
        replica
            .disk
            .fail_from(SimOperation::AnyChange, 0, ErrorKind::Other);
        let calls = replica.process.take().map(|process| process.open_calls);
        replica.disk.heal();
        replica.disk.crash_process();
        replica.is_disk_doomed = false;
        calls.into_iter().flatten().map(|(call, _)| call).collect()
    }

    pub fn kill(&mut self, id: i32) {
        self.trace(format_args!("node {id} is killed"));
        for call in self.end_process(id) {
            self.answer(call, Err(SendFailure::PeerGone));
        }
    }

    pub fn cut_power(&mut self, id: i32) {
        self.trace(format_args!("node {id} loses power"));
        self.end_process(id);
        let seed = self.random.u64(..);
        self.replica(id).disk.lose_power(seed);
        self.replica(id).has_power = false;
    }

    pub fn isolate(&mut self, id: i32) {
        self.trace(format_args!("node {id} is isolated"));
        self.network.isolate(id, self.replicas.keys().copied());
    }

    /// Returns the batch's end offset, if the node believes that it leads.
    pub fn append(&mut self, id: i32) -> Option<i64> {
        let records = (0..self.random.usize(1..4))
            .map(|_| record_of(self.random.i64(..)))
            .collect();
        let client = &self.replica(id).process.as_ref()?.client;
        let last_offset = client.append(client.leader_and_epoch().epoch, records).ok()?;
        self.wake(id);
        Some(last_offset + 1)
    }

    /// Asks the running node `leader` to remove `id` if that is a voter, and to add it otherwise.
    pub fn toggle_voter(&mut self, leader: i32, id: i32) -> oneshot::Receiver<RaftResponse> {
        self.wake(leader);
        let (client, voter) = (&self.process(leader).unwrap().client, self.replicas[&id].key());
        let request = if client.voters().is_voter(&voter) {
            RaftRequest::RemoveVoter(RemoveVoter {
                cluster_id: None,
                voter,
            })
        } else {
            RaftRequest::AddVoter(AddVoter {
                cluster_id: None,
                timeout_ms: 1000,
                voter,
                endpoints: vec![endpoint(id)],
                ack_when_committed: true,
            })
        };
        self.trace(format_args!("node {leader} gets {request:?}"));
        client.submit(request)
    }
}

/// Removes the open calls that raft has answered or dropped, and returns them with their responses.
fn take_answers(process: &mut RaftProcess) -> Vec<(Call, RaftResponse)> {
    let mut answers = Vec::new();
    process.open_calls.retain_mut(|(call, receiver)| {
        let response = match receiver.try_recv() {
            Ok(response) => response,
            Err(TryRecvError::Closed) => RaftResponse::Failed(ErrorCode::BrokerNotAvailable),
            Err(TryRecvError::Empty) => return true,
        };
        answers.push((*call, response));
        false
    });
    answers
}
