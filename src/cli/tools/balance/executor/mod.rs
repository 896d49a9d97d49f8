//! Carries out a plan, or reverts the moves that are running. It reaches the world only through [`Site`].
//!
//! ```text
//! schedule    which moves start now, and which can be reverted safely
//! throttle    the configs that the running moves need
//! journal     what has to be known after a kill: the earlier configs, and which moves are ours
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

use std::collections::BTreeMap;
use std::time::Duration;

use journal::{Configs, Journal, Key};
use progress::{Meter, Progress};
use schedule::Schedule;

use super::layout::{Drain, Layout};
use super::planner::Change;
use crate::cli::tools::shell::ToolResult;
use crate::log::TopicPartition;

/// The controller refuses a request that makes too many records.
const PARTITIONS_PER_REQUEST: usize = 1000;

/// Why the cluster has refused each of these partitions. One that was deleted is not among them.
pub(super) type Refusals = BTreeMap<TopicPartition, String>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stop {
    AfterRunningMoves,
    Now,
}

/// The cluster, the journal's file and the user.
pub(super) trait Site {
    /// It shows every change that was made before.
    async fn look(&self) -> ToolResult<Layout>;
    /// Topics that were deleted are left out.
    async fn read_configs(&self, keys: &[Key]) -> ToolResult<Configs>;
    /// Topics that were deleted are passed over.
    async fn write_configs(&self, configs: &Configs) -> ToolResult;
    /// A target of `None` reverts a reassignment.
    async fn reassign(&self, targets: &BTreeMap<TopicPartition, Option<Vec<i32>>>) -> ToolResult<Refusals>;
    async fn choose_log_dirs(
        &self,
        broker: i32,
        paths: &BTreeMap<TopicPartition, String>,
    ) -> ToolResult<Refusals>;
    async fn elect(&self, partitions: &[TopicPartition]) -> ToolResult;
    fn save(&self, journal: &Journal) -> ToolResult;
    /// Shows the progress, and gives the moves some time.
    async fn pause(&self, progress: &Progress);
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

pub(super) struct Executor<'a, S> {
    site: &'a S,
    journal: Journal,
    saved: Journal,
    /// The configs that this run has set and not yet restored.
    written: Configs,
    /// A config is read only once, since a broker that lags could show our value as the earlier one.
    restored: Configs,
    pub(super) tally: Tally,
}

impl<'a, S: Site> Executor<'a, S> {
    pub(super) fn new(site: &'a S, journal: Journal) -> Self {
        Self {
            site,
            saved: journal.clone(),
            journal,
            written: Configs::new(),
            restored: Configs::new(),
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
        let (mut meter, mut is_first) = (Meter::default(), true);
        loop {
            let layout = self.site.look().await?;
            self.journal.forget_finished(&layout);
            let running = schedule::awaited(&layout, &self.journal, drain);
            if std::mem::take(&mut is_first) {
                self.tally.awaited += running.len();
            }
            let starting = match self.site.stop() {
                None => schedule.take_next(&layout, !running.is_empty()),
                Some(Stop::AfterRunningMoves) => Vec::new(),
                Some(Stop::Now) => return Ok(()),
            };
            if running.is_empty() && starting.is_empty() {
                return Ok(());
            }
            for change in starting.iter().filter(|change| !change.moves.is_empty()) {
                self.journal
                    .started
                    .insert(change.partition.clone(), change.after.clone());
            }
            let configs = pace
                .bytes_per_second
                .map(|rate| throttle::configs(&layout, &self.journal, rate));
            self.set_throttles(&layout, configs.unwrap_or_default()).await?;
            self.start(&starting).await?;
            let waiting = starting.iter().copied().chain(schedule.waiting());
            let progress = meter.measure(self.site.elapsed(), &layout, &running, waiting);
            self.site.pause(&progress).await;
        }
    }

    async fn start(&mut self, changes: &[&Change]) -> ToolResult {
        // A broker remembers the directory for a replica that it does not have yet.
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
        for (broker, paths) in &paths {
            self.tally
                .refusals
                .extend(self.site.choose_log_dirs(*broker, paths).await?);
        }
        let is_due =
            |it: &&&Change| it.before != it.after && !self.tally.refusals.contains_key(&it.partition);
        let due = changes.iter().filter(is_due);
        let targets: BTreeMap<_, _> = due
            .map(|it| (it.partition.clone(), Some(it.after.clone())))
            .collect();
        if !targets.is_empty() {
            self.tally.refusals.extend(self.site.reassign(&targets).await?);
        }
        let started = changes
            .iter()
            .filter(|it| !self.tally.refusals.contains_key(&it.partition));
        self.tally.started += started.count();
        Ok(())
    }

    /// Sets these configs and restores all others. It saves the journal first.
    async fn set_throttles(&mut self, layout: &Layout, wanted: BTreeMap<Key, String>) -> ToolResult {
        let is_unknown =
            |key: &&Key| !self.journal.earlier.contains_key(key) && !self.restored.contains_key(key);
        let unknown: Vec<Key> = wanted.keys().filter(is_unknown).cloned().collect();
        if !unknown.is_empty() {
            self.journal
                .earlier
                .extend(self.site.read_configs(&unknown).await?);
        }
        self.journal
            .earlier
            .extend(wanted.keys().filter_map(|key| self.restored.remove_entry(key)));
        self.save()?;
        let writes = throttle::writes(layout, &self.journal.earlier, &wanted, &self.written);
        if writes.is_empty() {
            return Ok(());
        }
        // If the request fails, any of them may have either value.
        self.written.retain(|key, _| !writes.contains_key(key));
        self.site.write_configs(&writes).await?;
        for (key, value) in writes {
            if wanted.contains_key(&key) {
                self.written.insert(key, value);
            } else {
                self.restored.extend(self.journal.earlier.remove_entry(&key));
            }
        }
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
        if !self.journal.is_empty() || !self.saved.is_empty() {
            let layout = self.site.look().await?;
            self.journal.forget_finished(&layout);
            self.set_throttles(&layout, BTreeMap::new()).await?;
        }
        Ok(&self.journal)
    }

    /// Reverts the moves that an earlier run has started.
    pub(super) async fn cancel(&mut self) -> ToolResult {
        let layout = self.site.look().await?;
        self.journal.forget_finished(&layout);
        let reverts = schedule::reverts(&layout, &self.journal);
        self.tally.refusals = reverts.unsafe_ones;
        for (broker, paths) in &reverts.log_dirs {
            self.tally
                .refusals
                .extend(self.site.choose_log_dirs(*broker, paths).await?);
        }
        for some in reverts.reassignments.chunks(PARTITIONS_PER_REQUEST) {
            let targets = some.iter().map(|name| (name.clone(), None)).collect();
            self.tally.refusals.extend(self.site.reassign(&targets).await?);
        }
        self.tally.reverted = self
            .journal
            .started
            .len()
            .saturating_sub(self.tally.refusals.len());
        Ok(())
    }

    pub(super) async fn elect(&mut self, layout: &Layout, drain: &Drain) -> ToolResult {
        for some in layout.due_elections(drain).chunks(PARTITIONS_PER_REQUEST) {
            self.site.elect(some).await?;
            self.tally.elected += some.len();
        }
        Ok(())
    }
}

#[cfg(test)]
mod executor_test;
