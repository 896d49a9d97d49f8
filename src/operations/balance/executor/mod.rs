//! Carries out a plan, or reverts the moves that are running. It reaches the world only through [`Site`].
//!
//! ```text
//! schedule    which moves start now, and which can be reverted safely
//! throttle    the configs that the running moves need
//! journal     what has to be known after a kill: which throttles, cordons and moves are ours
//! progress    bytes, rate, time left and stalls
//! ```
//!
//! The journal is saved before the cluster is changed, and forgets a config only after it was restored. So a
//! run may die at any point, and the next one still puts everything back. The controller removes an old
//! replica only when the new one is in sync; nothing here shortens that.

pub(super) mod journal;
pub(super) mod progress;
mod schedule;
mod throttle;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use journal::{Configs, Journal, Key, Owner, Stake};
use progress::{Meter, Progress};
use schedule::Schedule;
use throttle::Needs;

use super::layout::{Drain, Layout};
use super::planner::Change;
use kavka_collections::stable_sort::CollectByInsert;
use kavka_concepts::TopicPartition;
use kavka_shell::{ToolResult, fail};

/// The controller refuses a request that makes too many records.
const PARTITIONS_PER_REQUEST: usize = 1000;

/// Why the cluster has refused each of these partitions. One that was deleted is not among them.
pub(super) type Refusals = BTreeMap<TopicPartition, String>;
/// Why the configs of each of these could not be read or changed, as a sentence.
pub(super) type Failures = BTreeMap<Owner, String>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stop {
    AfterRunningMoves,
    Now,
}

/// The cluster, the journal's file and the user.
pub(super) trait Site {
    /// Reads the brokers and partitions. The result shows every change that was made before the call.
    async fn look(&self) -> ToolResult<Layout>;
    /// This asks the cluster for less than `look` does, and so can succeed where that fails.
    async fn live_brokers(&self) -> ToolResult<BTreeSet<i32>>;
    /// The replicas that are in sync and online at this moment, of the partitions that have a leader.
    async fn in_sync(&self, partitions: &[TopicPartition]) -> ToolResult<BTreeMap<TopicPartition, Vec<i32>>>;
    /// Topics that were deleted are left out.
    async fn read_configs(&self, keys: &[Key]) -> (Configs, Failures);
    /// Topics that were deleted are passed over.
    async fn write_configs(&self, configs: &Configs) -> Failures;
    /// A target of `None` reverts a reassignment.
    async fn reassign(&self, targets: &BTreeMap<TopicPartition, Option<Vec<i32>>>) -> ToolResult<Refusals>;
    async fn choose_log_dirs(
        &self,
        broker: i32,
        paths: &BTreeMap<TopicPartition, String>,
    ) -> ToolResult<Refusals>;
    /// Returns how many leaders were elected.
    async fn elect(&self, partitions: &[TopicPartition]) -> ToolResult<usize>;
    fn save(&self, journal: &Journal) -> ToolResult;
    /// Shows the progress, and gives the moves some time.
    async fn pause(&self, progress: &Progress);
    /// Whether the user has asked to stop, and how soon.
    fn stop(&self) -> Option<Stop>;
    fn elapsed(&self) -> Duration;
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Pace {
    pub(super) moves_per_broker: usize,
    pub(super) bytes_per_second: Option<u64>,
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
    journal: Journal,
    /// The journal as its file has it.
    saved: Journal,
    /// The needs that this run has written to the cluster, and not yet taken out again.
    met: Needs,
    last_writes: BTreeMap<Key, LastWrite>,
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
            tally: Tally::default(),
        }
    }

    /// Makes these changes, and waits for them and for the running moves that concern this run. A change is
    /// dropped if its partition is no longer as the plan found it.
    pub(super) async fn run(&mut self, changes: &[Change], drain: &Drain, pace: Pace) -> ToolResult {
        let wanted = changes
            .iter()
            .filter(|it| !self.tally.refusals.contains_key(&it.partition));
        let mut schedule = Schedule::new(wanted.collect(), pace.moves_per_broker);
        let (mut meter, mut is_first_look) = (Meter::new(pace.bytes_per_second), true);
        loop {
            let layout = self.site.look().await?;
            self.journal.forget_finished(&layout);
            let running = schedule::awaited(&layout, &self.journal, drain);
            if is_first_look {
                self.tally.awaited += running.len();
                is_first_look = false;
            }
            let starting = match self.site.stop() {
                None => schedule.take_next(&layout, !running.is_empty()),
                Some(Stop::AfterRunningMoves) => Vec::new(),
                Some(Stop::Now) => return Ok(()),
            };
            if running.is_empty() && starting.is_empty() {
                return Ok(());
            }
            self.prepare(&layout, &starting, pace).await?;
            self.start(&starting).await?;
            let waiting = starting.iter().copied().chain(schedule.waiting());
            let progress = meter.measure(self.site.elapsed(), &layout, &running, waiting);
            self.site.pause(&progress).await;
        }
    }

    /// Saves the starting moves in the journal, and sets the throttles that they and the running ones need.
    async fn prepare(&mut self, layout: &Layout, starting: &[&Change], pace: Pace) -> ToolResult {
        for change in starting.iter().filter(|change| !change.moves.is_empty()) {
            self.journal
                .started
                .insert(change.partition.clone(), change.after.clone());
        }
        let needs = match pace.bytes_per_second {
            Some(rate) => throttle::configs(layout, &self.journal, rate),
            None => Needs::new(),
        };
        // This also saves the journal.
        let failures = self.set_throttles(&layout.live_brokers(), &needs).await?;
        // Only a throttle that cannot be set stops the run. One that cannot be removed is reported later.
        if let Some(failure) = needs.keys().find_map(|(owner, _)| failures.get(owner)) {
            fail!("{failure}");
        }
        Ok(())
    }

    async fn start(&mut self, changes: &[&Change]) -> ToolResult {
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
        let due = changes.iter().filter(is_due);
        let targets: BTreeMap<_, _> = due
            .map(|it| (it.partition.clone(), Some(it.after.clone())))
            .collect_by_insert();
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

    /// Ends each run, also one that has failed. Returns what is left for a later one: moves that are still
    /// running, and the configs of brokers that are down.
    pub(super) async fn restore(&mut self) -> ToolResult<&Journal> {
        if self.journal.throttles.is_empty() && self.journal.started.is_empty() {
            self.save()?;
            return Ok(&self.journal);
        }
        // The throttles must be removed even if the look fails. That needs only the live brokers.
        let live = match self.site.look().await {
            Ok(layout) => {
                self.journal.forget_finished(&layout);
                layout.live_brokers()
            }
            Err(_) => self.site.live_brokers().await?,
        };
        let failures = self.set_throttles(&live, &Needs::new()).await?;
        if !failures.is_empty() {
            fail!("{}", Vec::from_iter(failures.into_values()).join("\n"));
        }
        Ok(&self.journal)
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

    /// Reverts the moves that an earlier run has started.
    pub(super) async fn cancel(&mut self) -> ToolResult {
        let layout = self.site.look().await?;
        self.journal.forget_finished(&layout);
        let reverts = schedule::reverts(&layout, &self.journal);
        self.tally.refusals = reverts.unsafe_ones;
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
                    targets.insert(name.clone(), None);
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
        self.tally.reverted = self
            .journal
            .started
            .len()
            .saturating_sub(self.tally.refusals.len());
        Ok(())
    }

    /// Hands the leadership back to the preferred leaders that could lead but do not.
    pub(super) async fn elect(&mut self, layout: &Layout, drain: &Drain) -> ToolResult {
        for some in layout.due_elections(drain).chunks(PARTITIONS_PER_REQUEST) {
            self.tally.elected += self.site.elect(some).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod executor_test;
