//! The parts of the executor for a run that a user watches: it waits for its moves, and cleans up at its end.

use super::journal::Journal;
use super::progress::Meter;
use super::schedule::{self, Schedule};
use super::throttle::Needs;
use super::{AttendedSite, Executor, PARTITIONS_PER_REQUEST, Pace, Stop};
use crate::layout::{Drain, Layout};
use crate::planner::Change;
use kavka_shell::{ToolResult, fail};

impl<S: AttendedSite> Executor<'_, S> {
    /// Makes these changes, and waits for them and for the running moves that concern this run. A change is
    /// dropped if its partition is no longer as the plan found it.
    pub(crate) async fn run(&mut self, changes: &[Change], drain: &Drain, pace: Pace) -> ToolResult {
        let wanted = changes
            .iter()
            .filter(|it| !self.tally.refusals.contains_key(&it.partition));
        let mut schedule = Schedule::new(wanted.collect(), pace);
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
            self.throttle(&layout, &starting, pace).await?;
            self.start(&starting).await?;
            let waiting = starting.iter().copied().chain(schedule.waiting());
            let progress = meter.measure(self.site.elapsed(), &layout, &running, waiting);
            self.site.pause(&progress).await;
        }
    }

    /// Only a throttle that the user has asked for stops the run if it cannot be set.
    async fn throttle(&mut self, layout: &Layout, starting: &[&Change], pace: Pace) -> ToolResult {
        let mut rate = pace.bytes_per_second;
        if rate.is_none() && !self.is_unthrottled {
            let reports = self.site.reports().await;
            rate = Some(self.adapt_rate(self.site.elapsed(), layout, &reports));
        }
        for failure in self.prepare(layout, starting, rate).await?.into_values() {
            if pace.bytes_per_second.is_some() {
                fail!("{}", failure.sentence);
            }
            if failure.is_denied && !self.is_unthrottled {
                self.is_unthrottled = true;
                self.site
                    .note(&format!("The moves are not throttled. {}", failure.sentence));
            }
        }
        Ok(())
    }

    /// Reverts the moves that an earlier run has started.
    pub(crate) async fn cancel(&mut self) -> ToolResult {
        let layout = self.site.look().await?;
        self.journal.forget_finished(&layout);
        let running = self.journal.running(&layout);
        self.revert(&layout, &running).await?;
        self.tally.reverted = running.len().saturating_sub(self.tally.refusals.len());
        Ok(())
    }

    /// Ends each run, also one that has failed. Returns what is left for a later one: moves that are still
    /// running, and the configs of brokers that are down.
    pub(crate) async fn restore(&mut self) -> ToolResult<&Journal> {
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
            fail!(
                "{}",
                Vec::from_iter(failures.into_values().map(|it| it.sentence)).join("\n")
            );
        }
        Ok(&self.journal)
    }

    /// Hands the leadership back to the preferred leaders that could lead but do not.
    pub(crate) async fn elect(&mut self, layout: &Layout, drain: &Drain) -> ToolResult {
        for some in layout.due_elections(drain).chunks(PARTITIONS_PER_REQUEST) {
            self.tally.elected += self.site.elect(some).await?;
        }
        Ok(())
    }
}
