//! Carries out a plan, or reverts the moves that are running. It reaches the world only through [`Site`].
//!
//! ```text
//! attended    the course of a run that a user watches
//! schedule    which moves start now, and which can be reverted safely
//! throttle    the configs that the running moves need
//! pacer       the rate of the throttle, if the user has given none
//! journal     what has to be known after a kill: which throttles, cordons and moves are ours
//! progress    bytes, rate, time left and stalls
//! ```
//!
//! The journal is saved before the cluster is changed, and forgets a config only after it was restored. So a
//! run may die at any point, and the next one still puts everything back. The controller removes an old
//! replica only when the new one is in sync; nothing here shortens that.

mod attended;
pub(super) mod journal;
mod pacer;
pub(super) mod progress;
pub(super) mod schedule;
mod throttle;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use journal::{Configs, Journal, Key, Owner, Stake};
use pacer::Pacer;
use progress::Progress;
use throttle::Needs;

use super::layout::{BRIM_PERCENT, Layout, PartitionLayout};
use super::planner::Change;
use kavka_concepts::TopicPartition;
use kavka_concepts::node_report::NodeReport;
use kavka_shell::ToolResult;

/// The controller refuses a request that makes too many records.
const PARTITIONS_PER_REQUEST: usize = 1000;

/// Why the cluster has refused each of these partitions. One that was deleted is not among them.
pub(super) type Refusals = BTreeMap<TopicPartition, String>;
/// Why the configs of each of these could not be read or changed.
pub(super) type Failures = BTreeMap<Owner, Failure>;
pub(super) type Reports = BTreeMap<i32, NodeReport>;

#[derive(Debug)]
pub(super) struct Failure {
    pub(super) sentence: String,
    /// True if the user lacks a permission.
    pub(super) is_denied: bool,
}

/// A reassignment that is to be made only if the partition has the replicas `from`, or is moving to them.
pub(super) struct Retarget {
    pub(super) from: Vec<i32>,
    /// `None` reverts the running reassignment.
    pub(super) to: Option<Vec<i32>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stop {
    AfterRunningMoves,
    Now,
}

/// The cluster, and the place where the journal is kept.
pub(super) trait Site {
    /// The configs in which the throttle's rates are set.
    fn rate_owners(&self, layout: &Layout) -> Vec<Owner>;
    /// The replicas that are in sync and online at this moment, of the partitions that have a leader.
    async fn in_sync(&self, partitions: &[TopicPartition]) -> ToolResult<BTreeMap<TopicPartition, Vec<i32>>>;
    /// Topics that were deleted are left out.
    async fn read_configs(&self, keys: &[Key]) -> (Configs, Failures);
    /// Topics that were deleted are passed over.
    async fn write_configs(&self, configs: &Configs) -> Failures;
    async fn reassign(&self, targets: &BTreeMap<TopicPartition, Retarget>) -> ToolResult<Refusals>;
    async fn choose_log_dirs(
        &self,
        broker: i32,
        paths: &BTreeMap<TopicPartition, String>,
    ) -> ToolResult<Refusals>;
    /// The journal must be durable before the next change of the cluster.
    fn save(&self, journal: &Journal) -> ToolResult;
}

/// The site of a run that a user watches from its beginning to its end.
pub(super) trait AttendedSite: Site {
    /// Reads the brokers and partitions. The result shows every change that was made before the call.
    async fn look(&self) -> ToolResult<Layout>;
    /// This asks the cluster for less than `look` does, and so can succeed where that fails.
    async fn live_brokers(&self) -> ToolResult<BTreeSet<i32>>;
    async fn reports(&self) -> Reports;
    /// Returns how many leaders were elected.
    async fn elect(&self, partitions: &[TopicPartition]) -> ToolResult<usize>;
    fn note(&self, text: &str);
    /// Shows the progress, and gives the moves some time.
    async fn pause(&self, progress: &Progress);
    /// Whether the user has asked to stop, and how soon.
    fn stop(&self) -> Option<Stop>;
    fn elapsed(&self) -> Duration;
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Pace {
    pub(super) moves_per_broker: usize,
    /// With `None`, the `Pacer` chooses the rate.
    pub(super) bytes_per_second: Option<u64>,
    /// How many changes that move a replica may start at one look.
    pub(super) starts_max: usize,
    /// A move does not start if it would fill a disk further.
    pub(super) fill_percent_max: u64,
}

impl Pace {
    pub(super) const DEFAULT: Self = Self {
        moves_per_broker: 4,
        bytes_per_second: None,
        starts_max: PARTITIONS_PER_REQUEST,
        fill_percent_max: BRIM_PERCENT,
    };
}

/// What a run has done so far.
#[derive(Debug, Default)]
pub(super) struct Tally {
    /// The changes that it has started.
    pub(super) started: usize,
    /// The moves that it found running, and waited for.
    pub(super) awaited: usize,
    pub(super) reverted: usize,
    pub(super) elected: usize,
    pub(super) refusals: Refusals,
}

/// Our last change of a config. A broker that lags still shows the value from `before`.
struct LastWrite {
    before: Option<String>,
    after: Option<String>,
}

/// A config that is being brought in line with its need.
struct ConfigUpdate {
    key: Key,
    /// Its value before the update.
    before: Option<String>,
    /// Our stake once the update has succeeded.
    stake: Stake,
}

pub(super) struct Executor<'a, S> {
    site: &'a S,
    pub(super) journal: Journal,
    /// The journal as its file has it.
    saved: Journal,
    /// The needs that this run has written to the cluster, and not yet taken out again.
    met: Needs,
    last_writes: BTreeMap<Key, LastWrite>,
    pacer: Pacer,
    /// True once the user has turned out to lack the permission for throttles.
    is_unthrottled: bool,
    pub(super) tally: Tally,
}

impl<'a, S: Site> Executor<'a, S> {
    pub(super) fn new(site: &'a S, journal: Journal) -> Self {
        Self {
            site,
            saved: journal.clone(),
            journal,
            met: Needs::new(),
            last_writes: BTreeMap::new(),
            pacer: Pacer::default(),
            is_unthrottled: false,
            tally: Tally::default(),
        }
    }

    /// For a site whose reads never lag behind its writes.
    pub(super) fn forget_writes(&mut self) {
        self.last_writes.clear();
    }

    /// For a site that sets its rates for the whole cluster.
    pub(super) fn heed_rates_of_brokers(&mut self, rates: Configs) {
        self.pacer.rates_of_brokers.extend(rates);
    }

    /// The lowest rate that is stored for one broker and still limits our moves, with that broker.
    pub(super) fn lowest_rate_of_a_broker(&self) -> Option<(u64, i32)> {
        let heeded = self.pacer.rates_of_brokers.iter();
        let heeded = heeded.filter(|(key, _)| !self.pacer.too_low.contains(key));
        let rates = heeded.filter_map(|((owner, _), rate)| match owner {
            Owner::Broker(id) => Some((rate.as_ref()?.parse().ok()?, *id)),
            _ => None,
        });
        rates.min()
    }

    /// The rate that the pacer finds right for our moves now.
    pub(super) fn adapt_rate(&mut self, now: Duration, layout: &Layout, reports: &Reports) -> u64 {
        self.pacer
            .rate(now, layout, &self.journal.running(layout), reports)
    }

    /// Saves the starting moves in the journal, and sets the throttles that they and the running ones need.
    /// Returns the failures to set one. A failure to remove one is left for the next call.
    pub(super) async fn prepare(
        &mut self,
        layout: &Layout,
        starting: &[&Change],
        rate: Option<u64>,
    ) -> ToolResult<Failures> {
        for change in starting.iter().filter(|change| !change.moves.is_empty()) {
            self.journal
                .started
                .insert(change.partition.clone(), change.after.clone());
        }
        let owners = self.site.rate_owners(layout);
        let needs = match rate {
            Some(rate) => throttle::configs(layout, &self.journal, &owners, rate, &self.pacer.too_low),
            None => Needs::new(),
        };
        // This also saves the journal.
        let mut failures = self.set_throttles(&layout.live_brokers(), &needs).await?;
        failures.retain(|owner, _| needs.keys().any(|(needing, _)| needing == owner));
        Ok(failures)
    }

    pub(super) async fn start(&mut self, changes: &[&Change]) -> ToolResult {
        // The directories are chosen before the reassignment. A broker remembers the directory for a replica
        // that it does not have yet.
        let mut paths = BTreeMap::<i32, BTreeMap<_, _>>::new();
        for change in changes {
            for to in change.moves.iter().map(|it| &it.to) {
                if let Some(path) = &to.log_dir {
                    paths
                        .entry(to.broker)
                        .or_default()
                        .insert(change.partition.clone(), path.clone());
                }
            }
        }
        self.choose_log_dirs(&paths).await?;
        let is_due =
            |it: &&&Change| it.before != it.after && !self.tally.refusals.contains_key(&it.partition);
        let mut targets = BTreeMap::new();
        for change in changes.iter().filter(is_due) {
            let (from, to) = (change.before.clone(), Some(change.after.clone()));
            targets.insert(change.partition.clone(), Retarget { from, to });
        }
        if !targets.is_empty() {
            self.tally.refusals.extend(self.site.reassign(&targets).await?);
        }
        let started = changes
            .iter()
            .filter(|it| !self.tally.refusals.contains_key(&it.partition));
        self.tally.started += started.count();
        Ok(())
    }

    /// Meets these needs, and takes our part out of all other configs. A broker that is down has to wait,
    /// since only it accepts changes of its configs.
    async fn set_throttles(&mut self, live: &BTreeSet<i32>, needs: &Needs) -> ToolResult<Failures> {
        let due = self.due_configs(live, needs);
        let (mut shown, mut failures) = self.site.read_configs(&due).await;
        let (mut writes, mut updates) = (Configs::new(), Vec::new());
        for key in due.into_iter().filter(|(owner, _)| !failures.contains_key(owner)) {
            self.met.remove(&key);
            // A config that is left out belongs to a topic that was deleted.
            let Some(shown) = shown.remove(&key) else {
                self.journal.throttles.remove(&key);
                continue;
            };
            updates.push(self.begin_update(key, shown, needs, &mut writes));
        }
        self.save()?;
        // The journal now covers both the old and the new values, so the cluster may be changed.
        if !writes.is_empty() {
            failures.extend(self.site.write_configs(&writes).await);
        }
        for ConfigUpdate { key, before, stake } in updates {
            if let Some(after) = writes.remove(&key) {
                let (owner, _) = &key;
                // After a failed write the config may have either value, so its stake keeps both.
                if failures.contains_key(owner) {
                    continue;
                }
                self.last_writes.insert(key.clone(), LastWrite { before, after });
            }
            self.finish_update(key, stake, needs);
        }
        self.save()?;
        Ok(failures)
    }

    /// The configs that have a new need, or our part in them and no need any more. Those of brokers that are
    /// down are left out.
    fn due_configs(&self, live: &BTreeSet<i32>, needs: &Needs) -> Vec<Key> {
        let mut due = BTreeSet::new();
        for key in needs.keys().chain(self.journal.throttles.keys()) {
            let is_down = matches!(key, (Owner::Broker(id), _) if !live.contains(id));
            let is_met = needs.get(key).is_some_and(|need| self.met.get(key) == Some(need));
            if !is_down && !is_met {
                due.insert(key.clone());
            }
        }
        Vec::from_iter(due)
    }

    /// Works out the config's new value, and adds it to `writes` unless the cluster has it already. `shown`
    /// is the value that was just read.
    fn begin_update(
        &mut self,
        key: Key,
        shown: Option<String>,
        needs: &Needs,
        writes: &mut Configs,
    ) -> ConfigUpdate {
        // If a broker still shows the value from before our last write, that write counts.
        let current = match self.last_writes.get(&key) {
            Some(write) if write.before == shown => write.after.clone(),
            _ => shown.clone(),
        };
        let (owner, _) = &key;
        let stake = self.journal.throttles.entry(key.clone()).or_default();
        let nothing = BTreeSet::new();
        let needed = needs.get(&key).unwrap_or(&nothing);
        let (value, next_stake) = throttle::next(owner, current.as_deref(), stake, needed);
        // Until the cluster has answered, the config may have either value, so the stake is widened to both.
        stake.earlier.clone_from(&next_stake.earlier);
        stake.ours.extend(next_stake.ours.iter().cloned());
        // It is not certain which of `current` and `shown` the cluster has, so both must match to skip.
        if value != current || value != shown {
            writes.insert(key.clone(), value);
        }
        ConfigUpdate {
            key,
            before: current,
            stake: next_stake,
        }
    }

    /// The config has its new value, so the stake is narrowed to that, or dropped if there is no need.
    fn finish_update(&mut self, key: Key, stake: Stake, needs: &Needs) {
        if let Some(needed) = needs.get(&key) {
            self.met.insert(key.clone(), needed.clone());
            self.journal.throttles.insert(key, stake);
        } else {
            self.journal.throttles.remove(&key);
        }
    }

    /// The directories of a broker that we have cordoned.
    pub(super) fn cordons(&self, broker: i32) -> BTreeSet<String> {
        self.journal.cordons.get(&broker).cloned().unwrap_or_default()
    }

    pub(super) fn save_cordons(&mut self, broker: i32, log_dirs: BTreeSet<String>) -> ToolResult {
        self.journal.cordons.insert(broker, log_dirs);
        self.journal.cordons.retain(|_, log_dirs| !log_dirs.is_empty());
        self.save()
    }

    fn save(&mut self) -> ToolResult {
        if self.saved != self.journal {
            self.site.save(&self.journal)?;
            self.saved.clone_from(&self.journal);
        }
        Ok(())
    }

    /// Asks the brokers side by side, and notes their refusals.
    async fn choose_log_dirs(
        &mut self,
        paths: &BTreeMap<i32, BTreeMap<TopicPartition, String>>,
    ) -> ToolResult {
        let requests = paths
            .iter()
            .map(|(broker, paths)| self.site.choose_log_dirs(*broker, paths));
        for refusals in join_all(requests).await {
            self.tally.refusals.extend(refusals?);
        }
        Ok(())
    }

    /// Reverts these moves of ours. The tally gets those that must go on as its refusals.
    pub(super) async fn revert(&mut self, layout: &Layout, partitions: &[&PartitionLayout]) -> ToolResult {
        let reverts = schedule::reverts(layout, partitions);
        self.tally.refusals.extend(reverts.unsafe_ones);
        // Choosing a replica's present directory cancels its copy to another one.
        self.choose_log_dirs(&reverts.log_dirs).await?;
        for some in reverts.reassignments.chunks(PARTITIONS_PER_REQUEST) {
            // The ISRs are read again. The look may have waited long for a silent broker, and that broker may
            // have left the ISRs meanwhile.
            let in_sync = self.site.in_sync(some).await?;
            let mut targets = BTreeMap::new();
            for name in some {
                if let Some(partition) = layout.partition(name)
                    && let Some(isr) = in_sync.get(name)
                    && schedule::has_old_copy(partition, isr)
                {
                    let (from, to) = (partition.brokers(), None);
                    targets.insert(name.clone(), Retarget { from, to });
                } else {
                    self.tally
                        .refusals
                        .insert(name.clone(), schedule::NO_OLD_COPY.to_owned());
                }
            }
            if !targets.is_empty() {
                self.tally.refusals.extend(self.site.reassign(&targets).await?);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod executor_test;
