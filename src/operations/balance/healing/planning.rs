//! Plans the moves of some tasks, and tells what a plan achieves for each. Pure.
//!
//! A forecast is made by the same plan as the moves, so that it promises nothing that cannot be done.

use std::collections::BTreeSet;

use super::needs::wishes;
use super::watch::{Times, Watch};
use super::{Survey, Task};
use crate::executor::progress::left_bytes;
use crate::layout::{Drain, FILL_PERCENT, Layout, PartitionLayout};
use crate::planner::{self, Bounds, Change, Goal, Plan, Scope, Unmet};
use crate::survey::damage;
use kavka_concepts::self_healing::{HealingPurpose, Unmovable};
use kavka_concepts::{OwnTopic, TopicPartition};

/// The tasks of one kind share a plan. An earlier kind goes first. A relief is short, and a disk that runs
/// full takes more replicas out of sync.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Relief,
    Rebuild,
    Fill,
    Racks,
}

impl Kind {
    pub(super) const ALL: [Self; 4] = [Self::Relief, Self::Rebuild, Self::Fill, Self::Racks];

    pub(super) fn of((purpose, _): &Task) -> Self {
        match purpose {
            HealingPurpose::RelieveDisk => Self::Relief,
            HealingPurpose::RebuildBroker | HealingPurpose::RebuildDisk => Self::Rebuild,
            HealingPurpose::Fill => Self::Fill,
            HealingPurpose::SpreadOverRacks => Self::Racks,
        }
    }

    /// The other kinds wait until no move runs.
    pub(super) fn is_urgent(self) -> bool {
        self <= Self::Rebuild
    }
}

/// `underfilled` has all brokers that have too little, whether or not they may be filled yet.
pub(super) fn plan(
    kind: Kind,
    survey: &Survey,
    tasks: &BTreeSet<Task>,
    watch: &Watch,
    underfilled: &BTreeSet<i32>,
) -> Plan {
    let ids = |purpose| BTreeSet::from_iter(tasks.iter().filter(|it| it.0 == purpose).map(|it| it.1));
    let drain = Drain {
        brokers: ids(HealingPurpose::RebuildBroker),
        failed: ids(HealingPurpose::RebuildDisk),
        ..Drain::default()
    };
    let mut bounds = Bounds {
        scope: Scope::Rebuild,
        idle_brokers: survey.orders.in_maintenance.clone(),
        held: held(survey, kind),
    };
    match kind {
        Kind::Rebuild => {}
        Kind::Relief => bounds.scope = Scope::FullDisks(ids(HealingPurpose::RelieveDisk)),
        Kind::Fill => {
            let filled = ids(HealingPurpose::Fill);
            // The other brokers that have too little must still rest.
            bounds.idle_brokers.extend(underfilled - &filled);
            bounds.scope = Scope::Around(filled);
        }
        Kind::Racks => {
            // A broker that keeps dying, or that a person has emptied, must not be filled in this way either.
            let times = Times::of(&survey.orders);
            let live = survey.layout.live_brokers().into_iter();
            bounds
                .idle_brokers
                .extend(live.filter(|id| watch.rest_left(*id, times) > times.settling));
            bounds.scope = Scope::Racks;
        }
    }
    planner::plan_within(&survey.layout, &wishes(drain), &bounds)
}

/// The partitions to leave alone. If a broker's replica is damaged, any other may be the last sound one. What
/// is not urgent does not add to the work of a partition that has a replica out of sync.
pub(super) fn held(survey: &Survey, kind: Kind) -> BTreeSet<TopicPartition> {
    let mut held = BTreeSet::from_iter(damage(&survey.reports).into_iter().map(|(name, _)| name));
    if !kind.is_urgent() {
        let lagging = survey
            .layout
            .partitions
            .iter()
            .filter(|it| it.isr.len() < it.replicas.len());
        held.extend(lagging.map(|it| it.name.clone()));
    }
    held
}

/// How many partitions, and how many of their bytes, are left to move for the task.
pub(super) fn amount((purpose, id): Task, waiting: &[Change], running: &[&PartitionLayout]) -> (usize, u64) {
    let (is_fill, is_of_racks) = (
        purpose == HealingPurpose::Fill,
        purpose == HealingPurpose::SpreadOverRacks,
    );
    let is_part = |change: &&Change| {
        change.moves.iter().any(|it| {
            it.from.broker == id
                || (is_fill && it.to.broker == id)
                || (is_of_racks && it.reason == Goal::Racks)
        })
    };
    let is_running_part = |it: &&&PartitionLayout| {
        let changes_disk = it
            .replicas
            .iter()
            .any(|it| it.broker == id && it.future.is_some());
        let gives = it
            .removing
            .iter()
            .any(|it| it.broker == id || (is_of_racks && !it.is_offline));
        changes_disk || gives || (is_fill && it.adding.contains(&id))
    };
    let waiting = waiting.iter().filter(is_part).map(Change::bytes_to_copy);
    let sizes = waiting.chain(running.iter().filter(is_running_part).map(|it| left_bytes(it)));
    sizes.fold((0, 0), |(count, sum), bytes| {
        (count + 1, bytes.saturating_add(sum))
    })
}

/// The partitions that the task is for, but that the plan cannot move.
pub(super) fn unmovable(task @ (_, id): Task, layout: &Layout, plan: &Plan) -> Option<Unmovable> {
    let unmet = |goal| plan.unmet.iter().filter(move |it| it.goal == goal);
    let is_here = |it: &&Unmet| {
        let partition = it.partition.as_ref().and_then(|name| layout.partition(name));
        partition.is_some_and(|it| it.replicas.iter().any(|it| it.broker == id && it.is_offline))
    };
    let explanation = |it: &Unmet| it.explanation.clone();
    match Kind::of(&task) {
        Kind::Relief => None,
        Kind::Rebuild => {
            // The reason for a user's topic tells more than that for one of the cluster's own.
            let is_own = |it: &&Unmet| {
                it.partition
                    .as_ref()
                    .is_some_and(|it| OwnTopic::of(&it.topic, []).is_some())
            };
            let (own, others): (Vec<_>, Vec<_>) = unmet(Goal::Drain).filter(is_here).partition(is_own);
            count(others.into_iter().chain(own).map(explanation))
        }
        Kind::Racks => count(unmet(Goal::Racks).map(explanation)),
        Kind::Fill => {
            let lacking = layout.partitions.iter().filter(|it| !it.brokers().contains(&id));
            count(lacking.filter_map(|it| layout.objection(id, it)))
        }
    }
}

fn count(mut reasons: impl Iterator<Item = String>) -> Option<Unmovable> {
    let reason = reasons.next()?;
    let partitions = 1 + reasons.count();
    Some(Unmovable { partitions, reason })
}

/// Says why a plan has no move for a task.
pub(super) fn lack_of_moves(kind: Kind, unmovable: Option<&Unmovable>) -> String {
    match (kind, unmovable) {
        (_, Some(unmovable)) => unmovable.to_string(),
        (Kind::Relief, _) => format!(
            "None of its replicas may move to a disk that stays below {FILL_PERCENT} %, or the broker is cordoned."
        ),
        (Kind::Racks, _) => {
            "The brokers of the racks that the partitions lack are in maintenance, or have lately \
                             been filled or emptied."
                .to_owned()
        }
        _ => "None of the replicas in question may move now.".to_owned(),
    }
}
