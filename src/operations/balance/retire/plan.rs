//! Decides which steps are left of a retirement, and what speaks against them. Pure.

use std::collections::BTreeSet;

use crate::executor::schedule::has_old_copy;
use crate::layout::{Layout, PartitionLayout};
use crate::planner::Plan;
use kavka_concepts::TopicPartition;

#[derive(Debug, Clone, Default)]
pub(super) struct Facts {
    pub(super) node: i32,
    pub(super) is_running: bool,
    /// It is `None` if the node is no voter.
    pub(super) vote: Option<Vote>,
    /// The partitions that name the node as a replica, by name.
    pub(super) partitions: Vec<HeldPartition>,
    pub(super) may_hold_hidden_topics: bool,
    /// True if the controller deletes the broker's cordon and throttle with its registration. The cordon can
    /// then stay until the end.
    pub(super) controller_clears_configs: bool,
    /// The brokers that serve clients.
    pub(super) unfenced: BTreeSet<i32>,
    /// Those, and the fenced ones.
    pub(super) registered: BTreeSet<i32>,
    /// Those, and the voters.
    pub(super) nodes: BTreeSet<i32>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Vote {
    pub(super) is_static: bool,
    /// The other voters.
    pub(super) others: Vec<i32>,
    /// Those of them that do not fetch, or lack committed metadata.
    pub(super) others_down: Vec<i32>,
}

#[derive(Debug, Clone)]
pub(super) struct HeldPartition {
    pub(super) name: TopicPartition,
    pub(super) has_leader: bool,
    pub(super) replicas: Vec<i32>,
    pub(super) in_sync: Vec<i32>,
    /// Their broker is down, or their disk has failed.
    pub(super) offline_replicas: Vec<i32>,
    /// The brokers that cannot serve some of its records.
    pub(super) damaged: Vec<i32>,
    /// The end of the last damage that stops fetches from another broker that is in sync.
    pub(super) unreadable_until: Option<i64>,
    /// True if the node is down, and a replica only by a move that can be cancelled.
    pub(super) is_to_cancel: bool,
}

/// What the user has accepted.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Consent {
    pub(super) to_loss: bool,
    pub(super) to_weaker_quorum: bool,
    pub(super) to_fewer_racks: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    /// A move to a node that is down never ends.
    CancelMoves,
    Drain,
    LeaveQuorum,
    /// Only a running broker accepts changes of its configs.
    ClearConfigs,
    AwaitStop,
    Unregister,
    /// Lets the partitions without a leader go on without the node's records.
    GiveUp,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Objection {
    StaticQuorum,
    LastVoter,
    /// The other voters could not commit the change, and may lack metadata that only the node has.
    NoMajority,
    /// The node keeps its vote while it runs, and the quorum could not remove it once it has stopped.
    StopEndsQuorum,
    WeakerQuorum,
    LastBroker,
    TooFewBrokers(String),
    NoRoom(TopicPartition),
    /// So many partitions would be in fewer racks, and this is the first.
    FewerRacks(usize, TopicPartition),
    LastCopies,
    /// A new replica could not fetch past the damage that ends at this offset, so the drain would never end.
    Unreadable(TopicPartition, i64),
}

impl HeldPartition {
    pub(super) fn is_to_drain(&self) -> bool {
        self.has_leader && !self.is_to_cancel
    }
}

impl Vote {
    fn others_up(&self) -> usize {
        self.others.len() - self.others_down.len()
    }

    /// How many more voters may fail, now and without the node. `None` means that no majority is up.
    pub(super) fn spares(&self, is_running: bool) -> [Option<usize>; 2] {
        let spare = |up: usize, voters: usize| up.checked_sub(voters / 2 + 1);
        [
            spare(self.others_up() + usize::from(is_running), self.others.len() + 1),
            spare(self.others_up(), self.others.len()),
        ]
    }

    /// True if the node must not stop while it is a voter.
    pub(super) fn is_needed(&self) -> bool {
        self.spares(false)[0].is_none()
    }
}

impl Facts {
    pub(super) fn is_broker(&self) -> bool {
        self.registered.contains(&self.node) || !self.partitions.is_empty()
    }

    pub(super) fn is_known(&self) -> bool {
        self.is_running || self.is_broker() || self.vote.is_some()
    }

    /// A voter that this run has removed already must have asked for its vote again.
    fn rejoins(&self, taken: &BTreeSet<Step>) -> bool {
        self.is_running && taken.contains(&Step::LeaveQuorum)
    }

    /// The partitions of which the node may have records that no other broker can serve. A leader has all
    /// committed records, so an eligible leader replica is a last copy only while there is no leader.
    pub(super) fn last_copies(&self) -> impl Iterator<Item = &HeldPartition> {
        self.partitions.iter().filter(|it| {
            let is_damaged_elsewhere = it.damaged.iter().any(|id| *id != self.node);
            let is_sound = |id: &i32| *id != self.node && !it.damaged.contains(id);
            !it.has_leader || (is_damaged_elsewhere && !it.in_sync.iter().any(is_sound))
        })
    }

    /// The other brokers that may return with records of this partition, which the user has not given up.
    pub(super) fn awaited(&self, partition: &HeldPartition) -> Vec<i32> {
        let is_away = |id: &i32| !self.unfenced.contains(id) || partition.offline_replicas.contains(id);
        let may_return = |id: &i32| *id != self.node && self.registered.contains(id) && is_away(id);
        partition.replicas.iter().copied().filter(may_return).collect()
    }
}

/// `taken` has the steps of this run whose effect the facts do not show.
pub(super) fn steps(facts: &Facts, taken: &BTreeSet<Step>) -> Vec<Step> {
    let is_new = |step| !taken.contains(&step);
    let (is_voter, rejoins) = (facts.vote.is_some(), facts.rejoins(taken));
    let is_serving = facts.unfenced.contains(&facts.node);
    // Even a broker without replicas is drained once, so that it confirms that its disks are empty.
    let drains =
        facts.partitions.iter().any(HeldPartition::is_to_drain) || (is_serving && is_new(Step::Drain));
    let clears = is_serving && !facts.controller_clears_configs && is_new(Step::ClearConfigs);
    let is_registered = facts.registered.contains(&facts.node);
    let candidates = [
        (Step::LeaveQuorum, is_voter && !facts.is_running),
        (
            Step::CancelMoves,
            facts.partitions.iter().any(|it| it.is_to_cancel),
        ),
        (Step::Drain, drains),
        (Step::LeaveQuorum, is_voter && facts.is_running && !rejoins),
        (Step::ClearConfigs, clears),
        (Step::AwaitStop, facts.is_running),
        (Step::LeaveQuorum, is_voter && rejoins),
        // Brokers do not list the registered controllers, so this is tried for any id.
        (Step::Unregister, is_registered || is_new(Step::Unregister)),
        (Step::GiveUp, facts.partitions.iter().any(|it| !it.has_leader)),
    ];
    let due = candidates.into_iter().filter(|(_, is_due)| *is_due);
    due.map(|(step, _)| step).collect()
}

pub(super) fn objections(facts: &Facts, taken: &BTreeSet<Step>, consent: Consent) -> Vec<Objection> {
    let mut objections = Vec::new();
    if let Some(vote) = &facts.vote {
        let [before, after] = vote.spares(facts.is_running);
        let of_quorum = [
            (Objection::LastVoter, vote.others.is_empty()),
            (Objection::StaticQuorum, vote.is_static),
            (Objection::NoMajority, after.is_none()),
            (
                Objection::StopEndsQuorum,
                facts.rejoins(taken) && vote.is_needed(),
            ),
            (
                Objection::WeakerQuorum,
                after < before && !consent.to_weaker_quorum,
            ),
        ];
        objections.extend(of_quorum.into_iter().find(|it| it.1).map(|it| it.0));
    }
    if facts.unfenced.iter().all(|id| *id == facts.node) {
        objections.push(Objection::LastBroker);
    }
    // A damaged leader hands over to the node if that is in sync.
    let can_lead =
        |it: &HeldPartition| facts.unfenced.contains(&facts.node) && it.in_sync.contains(&facts.node);
    let mut to_copy = facts.last_copies().filter(|it| it.is_to_drain() && !can_lead(it));
    if let Some((name, end)) = to_copy.find_map(|it| Some((&it.name, it.unreadable_until?))) {
        objections.push(Objection::Unreadable(name.clone(), end));
    } else if (facts.may_hold_hidden_topics || facts.last_copies().next().is_some()) && !consent.to_loss {
        objections.push(Objection::LastCopies);
    }
    objections
}

/// True if the partition is moving to `node`, and can go back to its old replicas without a loss.
pub(super) fn may_cancel(partition: &PartitionLayout, node: i32) -> bool {
    partition.adding.contains(&node) && has_old_copy(partition, &partition.isr)
}

/// Makes the layout what the drain will find after `Step::CancelMoves`.
pub(super) fn assume_cancelled(layout: &mut Layout, facts: &Facts) {
    let to_cancel = facts.partitions.iter().filter(|it| it.is_to_cancel);
    let names = BTreeSet::from_iter(to_cancel.map(|it| &it.name));
    for partition in layout.partitions.iter_mut().filter(|it| names.contains(&it.name)) {
        let adding = std::mem::take(&mut partition.adding);
        partition.replicas.retain(|it| !adding.contains(&it.broker));
        partition.replicas.append(&mut partition.removing);
    }
}

/// Why the drain of `node` by this plan could not end.
pub(super) fn objection_to_drain(layout: &Layout, plan: &Plan, node: i32) -> Option<Objection> {
    if let Some(refusal) = &plan.refusal {
        return Some(Objection::TooFewBrokers(refusal.clone()));
    }
    let planned = plan.changes.iter().filter(|it| !it.after.contains(&node));
    let planned = BTreeSet::from_iter(planned.map(|it| &it.partition));
    let mut movable = layout
        .partitions
        .iter()
        .filter(|it| it.leader.is_some() && !it.is_moving());
    let stuck = movable.find(|it| it.brokers().contains(&node) && !planned.contains(&it.name))?;
    Some(Objection::NoRoom(stuck.name.clone()))
}

pub(super) fn objection_to_racks(layout: &Layout, plan: &Plan, consent: Consent) -> Option<Objection> {
    let mut narrowed = plan.narrowing(layout).filter(|_| !consent.to_fewer_racks);
    let first = narrowed.next()?.partition.clone();
    Some(Objection::FewerRacks(1 + narrowed.count(), first))
}

#[cfg(test)]
#[path = "plan_test.rs"]
mod plan_test;
