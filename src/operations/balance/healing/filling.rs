//! Finds the brokers that have too little, and knows when the fill of one is complete. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Survey;
use super::needs::wishes;
use super::watch::{Times, Watch};
use crate::layout::{Broker, Disk, Drain, FILL_PERCENT, Layout};
use crate::planner;

/// A plan may be interrupted or lose some of its changes, so a fill goes on until a new plan finds nothing to
/// do. But a cluster may change faster than it can be balanced.
const PLANS_MAX: u32 = 5;
/// A fill begins only if a disk is emptier than this. A relief ends a little below the mark up to which moves
/// fill a disk, and a fill would then bring back what has just left.
const ROOMY_PERCENT: u64 = FILL_PERCENT - 10;

type OpenDisks = Vec<(i32, Vec<bool>)>;

#[derive(Debug, Default)]
pub(super) struct Filling {
    /// The brokers whose fill has begun, each with the number of its plans.
    unfinished: BTreeMap<i32, u32>,
    /// The result of the last search, which needs a plan of the whole cluster.
    pub(super) found: BTreeSet<i32>,
    /// When that search was made, and whether each disk of each broker was open then.
    searched: Option<(Duration, OpenDisks)>,
}

impl Filling {
    pub(super) fn count_plan(&mut self, id: i32) {
        *self.unfinished.entry(id).or_default() += 1;
        self.searched = None;
    }

    /// A plan without moves begins no fill, but brings one nearer to its end.
    pub(super) fn count_empty_plan(&mut self, id: i32) {
        self.unfinished.entry(id).and_modify(|plans| *plans += 1);
    }

    /// While moves run, the last result stands, and a new search follows their end.
    pub(super) fn update(&mut self, survey: &Survey, watch: &mut Watch, is_busy: bool) {
        let (layout, times) = (&survey.layout, Times::of(&survey.orders));
        self.found.retain(|id| layout.is_live(*id));
        if is_busy {
            self.searched = None;
            return;
        }
        let of_broker = |it: &Broker| (it.id, Vec::from_iter(it.disks.iter().map(Disk::is_open)));
        let disks = Vec::from_iter(layout.brokers.iter().map(of_broker));
        if matches!(&self.searched, Some((at, then)) if *then == disks && watch.now - *at < times.settling) {
            return;
        }
        let begun = Vec::from_iter(self.unfinished.keys().copied());
        self.unfinished.retain(|_, plans| *plans < PLANS_MAX);
        self.found = underfilled(survey, &self.unfinished);
        // While a broker is down, a plan leaves its partitions alone, and so cannot tell what is missing.
        if layout.brokers.iter().all(|it| it.is_live) {
            self.unfinished.retain(|id, _| self.found.contains(id));
        }
        for id in begun.into_iter().filter(|id| !self.unfinished.contains_key(id)) {
            watch.end_turn(id, times);
        }
        self.searched = Some((watch.now, disks));
    }
}

/// The brokers that have under three quarters of the replicas that a balance would give them, or a disk with
/// under a quarter of its bytes. Smaller differences are left alone, since a person may have made them. The
/// brokers whose fill is `unfinished` count as long as they would gain anything.
fn underfilled(survey: &Survey, unfinished: &BTreeMap<i32, u32>) -> BTreeSet<i32> {
    let layout = &survey.layout;
    let has_few = |now: usize, due: usize| now * 4 < due * 3;
    let is_nearly_empty = |now: u64, due: u64| now < due / 4;
    // A plan takes seconds in a large cluster, so none is made unless some broker or disk is far behind.
    let open = || layout.brokers.iter().filter(|it| it.is_open());
    let counts = || open().map(Broker::replica_count);
    let has_uneven_disks = |broker: &Broker| {
        let sizes = || {
            broker
                .disks
                .iter()
                .filter(|it| it.is_open())
                .map(|it| it.replica_bytes)
        };
        is_nearly_empty(sizes().min().unwrap_or(0), sizes().max().unwrap_or(0))
    };
    let is_uneven = has_few(counts().min().unwrap_or(0), counts().max().unwrap_or(0));
    if !is_uneven && !open().any(has_uneven_disks) && unfinished.is_empty() {
        return BTreeSet::new();
    }
    // A broker that may not be filled is found too, so that its task can say why.
    let unhindered = Layout::new(layout.brokers.clone(), layout.partitions.clone());
    let plan = planner::plan(&unhindered, &wishes(Drain::default()));
    let mut found = BTreeSet::new();
    for ((broker, [before, after]), disks) in layout.brokers.iter().zip(&plan.loads).zip(&plan.disk_bytes) {
        let mut disks = disks.iter().filter(|_| broker.disks.len() > 1);
        let has_room = |it: &Disk| it.is_open() && it.replica_bytes < it.limit(ROOMY_PERCENT);
        let is_underfilled = match unfinished.contains_key(&broker.id) {
            true => before.replicas < after.replicas || disks.any(|[now, due]| now < due),
            false if !broker.disks.iter().any(has_room) => false,
            false => {
                has_few(before.replicas, after.replicas)
                    || disks.any(|[now, due]| is_nearly_empty(*now, *due))
            }
        };
        if is_underfilled {
            found.insert(broker.id);
        }
    }
    found
}
