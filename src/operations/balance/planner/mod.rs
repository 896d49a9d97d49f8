//! Decides where replicas should be. Pure.
//!
//! ```text
//! state       the placement that is being improved, and what may move where
//! placing     goals 1 to 3: drains, racks and full disks
//! counts      goal 4: the replicas of each topic, then those of each broker
//! swaps       goal 5: bytes
//! disks       goal 6: the disks of each broker
//! leaders     goal 7: preferred leaders
//! unmet       explains the goals that the result misses
//! ```
//!
//! Each step improves one goal and harms no earlier one, so the steps come to an end. The plan is the
//! difference between the first placement and the last, so a replica moves at most once. Whether a step is
//! possible depends only on the present placement, so planning again after a plan finds nothing to do. The
//! steps taken so far matter only for the choice among the possible steps: they decide which copies least.
//!
//! Partitions, brokers and disks are named by their positions in the `Layout`. A disk is
//! *open* if it may receive replicas: it is online, and neither cordoned nor being drained. A broker is open
//! if one of its disks is. A *hold* is the reason why a partition has to stay as it is.

mod counts;
mod disks;
mod leaders;
mod placing;
mod state;
mod swaps;
mod unmet;

use std::collections::BTreeSet;
use std::iter::zip;

use state::State;
use swaps::Strictness;

use super::layout::{Drain, Layout};
use kavka_concepts::TopicPartition;

#[derive(Debug, Clone, Default)]
pub struct Wishes {
    /// A drain copies only what it has to. Without one, any replica may move.
    pub drain: Drain,
    /// A broker whose bytes are this close to the mean is even, however small the mean is.
    pub min_difference_bytes: u64,
}

/// What self-healing leaves alone, although a person's run would not.
#[derive(Debug, Clone, Default)]
pub(crate) struct Bounds {
    pub(crate) scope: Scope,
    /// These brokers neither get nor give replicas, unless they are drained.
    pub(crate) idle_brokers: BTreeSet<i32>,
    pub(crate) held: BTreeSet<TopicPartition>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Scope {
    #[default]
    Everything,
    /// A drain that fills no disk beyond `FILL_PERCENT`.
    Rebuild,
    /// Only the full disks of these brokers are relieved.
    FullDisks(BTreeSet<i32>),
    /// Each step of the plan has one of these brokers at one end.
    Around(BTreeSet<i32>),
    /// Partitions are only spread over more racks.
    Racks,
}

/// In the order of their rank.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Goal {
    Drain,
    Racks,
    DiskSpace,
    /// No topic gets onto a broker on which it would behave differently. A person's balance only names those.
    SameSettings,
    TopicReplicas,
    BrokerReplicas,
    Bytes,
    BrokerDisks,
    Leaders,
}

#[derive(Debug, Clone, Default)]
pub struct Plan {
    pub changes: Vec<Change>,
    pub unmet: Vec<Unmet>,
    /// For each broker of the layout, its load before and after.
    pub loads: Vec<[Load; 2]>,
    /// For each broker of the layout and each of its disks, the bytes of replicas before and after.
    pub(crate) disk_bytes: Vec<Vec<[u64; 2]>>,
    /// Why the drain can never finish with these brokers.
    pub refusal: Option<String>,
}

/// All that happens to one partition. Without moves, it only gets another preferred leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    pub partition: TopicPartition,
    pub bytes: u64,
    pub before: Vec<i32>,
    pub after: Vec<i32>,
    pub(crate) moves: Vec<Move>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Move {
    pub from: Place,
    pub to: Place,
    pub reason: Goal,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    pub broker: i32,
    /// It is named only if the broker has several.
    pub log_dir: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unmet {
    pub(crate) goal: Goal,
    /// The partition that misses a drain or more racks.
    pub(crate) partition: Option<TopicPartition>,
    pub explanation: String,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Load {
    pub replicas: usize,
    pub leaders: usize,
    pub bytes: u64,
    pub fullest_disk_percent: Option<u64>,
}

impl Goal {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Drain => "drain",
            Self::Racks => "racks",
            Self::DiskSpace => "disk_space",
            Self::SameSettings => "same_settings",
            Self::TopicReplicas => "topic_replicas",
            Self::BrokerReplicas => "broker_replicas",
            Self::Bytes => "bytes",
            Self::BrokerDisks => "broker_disks",
            Self::Leaders => "leaders",
        }
    }
}

impl Plan {
    /// The changes that leave a partition in fewer racks. That of a broker that is down is lost already.
    pub(crate) fn narrowing<'a>(&'a self, layout: &'a Layout) -> impl Iterator<Item = &'a Change> {
        let racks = |ids: &[i32]| {
            BTreeSet::from_iter(ids.iter().filter_map(|id| layout.broker(*id)?.rack.as_ref())).len()
        };
        self.changes
            .iter()
            .filter(move |it| racks(&it.after) < racks(&it.before))
    }
}

impl Change {
    pub(crate) fn bytes_to_copy(&self) -> u64 {
        self.bytes.saturating_mul(self.moves.len() as u64)
    }
}

pub(crate) fn plan(layout: &Layout, wishes: &Wishes) -> Plan {
    plan_within(layout, wishes, &Bounds::default())
}

pub(crate) fn plan_within(layout: &Layout, wishes: &Wishes, bounds: &Bounds) -> Plan {
    search(State::new(layout, wishes, bounds), &|| true).unwrap_or_default()
}

/// Gives up, and returns no plan, once `has_time` is false. From then on it must stay false.
pub fn plan_while(layout: &Layout, wishes: &Wishes, has_time: &dyn Fn() -> bool) -> Option<Plan> {
    search(State::new(layout, wishes, &Bounds::default()), has_time)
}

fn search<'a>(mut state: State<'a>, has_time: &'a dyn Fn() -> bool) -> Option<Plan> {
    state.has_time = has_time;
    let (before, disks_before) = (state.loads(), state.disk_bytes());
    // Uneven bytes start a plan only if they are beyond their thresholds (`Loose`). Once anything has moved,
    // the thresholds are halved (`Tight`), so that a little growth does not call for another plan at once.
    let mut strictness = Strictness::Loose;
    while has_time() {
        let has_moved = improve(&mut state, strictness);
        if !has_moved {
            break;
        }
        strictness = Strictness::Tight;
    }
    leaders::put_differing_last(&mut state);
    leaders::even_out(&mut state);
    has_time().then(|| Plan {
        changes: state.changes(),
        unmet: unmet::explain(&state),
        loads: pairs(before, state.loads()),
        disk_bytes: zip(disks_before, state.disk_bytes())
            .map(|(before, after)| pairs(before, after))
            .collect(),
        refusal: unmet::too_few_brokers(&state),
    })
}

fn pairs<T>(before: Vec<T>, after: Vec<T>) -> Vec<[T; 2]> {
    zip(before, after).map(<[T; 2]>::from).collect()
}

/// One round over all goals except `Leaders`, which moves no replica. Returns true if a replica has moved.
fn improve(state: &mut State<'_>, strictness: Strictness) -> bool {
    match state.bounds.scope {
        Scope::FullDisks(_) => return placing::relieve_full_disks(state),
        Scope::Racks => return placing::spread_over_racks(state),
        Scope::Everything | Scope::Rebuild | Scope::Around(_) => {}
    }
    let mut has_moved = placing::drain(state);
    has_moved |= placing::spread_over_racks(state);
    has_moved |= placing::relieve_full_disks(state);
    has_moved |= counts::even_out_topics(state);
    has_moved |= counts::even_out_brokers(state);
    // Bytes and disks get a step only in a round in which no earlier goal has had one.
    if !has_moved {
        has_moved = swaps::even_out_bytes(state, strictness);
    }
    if !has_moved {
        has_moved = disks::even_out(state, strictness);
    }
    has_moved
}

#[cfg(test)]
mod planner_test;
