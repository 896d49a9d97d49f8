//! The course of a run of `kavka balance` or `kavka drain`, and what it tells the user.
//!
//! A run looks at the cluster, plans moves, and has the `Executor` carry them out. The `Site` is the
//! executor's access to the cluster and the terminal, and its `stop` tells whether the user has interrupted.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use serde_json::{Value, json};

use super::executor::journal::{Journal, Owner};
use super::executor::{AttendedSite, Executor, Pace, Tally};
use super::layout::Layout;
use super::planner::{self, Goal, Plan, Wishes};
use super::real_site::RealSite;
use super::state_file::StateFile;
use super::{advice, cordon, emptiness, flags, report, survey};
use kavka_cluster_client::Cluster;
use kavka_shell::units::{counted, listed};
use kavka_shell::{Call, ToolError, ToolResult, fail, say};

pub(super) const INTERRUPTED: &str = "Interrupted. Run the same command again to resume.";
/// A cluster may change faster than it can be balanced.
const BALANCE_PLANS_MAX: usize = 3;
/// A drain gives up after this many plans in a row of which nothing could be started.
const FRUITLESS_PLANS_MAX: usize = 5;
/// How long a broker may take to delete the replicas that have left it, and to create its new ones. Until
/// then the metadata shows the drain as complete, but the broker's own report does not.
const DOUBT_TIMEOUT: Duration = Duration::from_secs(10);
const DOUBT_PAUSE: Duration = Duration::from_millis(200);

pub(super) async fn run(call: &Call) -> ToolResult {
    let cluster = call.cluster()?;
    let mut run = Run::new(call, &cluster)?;
    // A preview can do without a state file, so the error in `file` is raised only for the other runs.
    let file = StateFile::of(&cluster.registrations().await?.cluster_id);
    let result = match call.flags.has("execute") || call.flags.has("cancel") {
        true => run.act(&file?).await,
        false => run.preview(file.ok()).await,
    };
    if call.out.is_json() && run.document != json!({}) {
        call.out.json(&run.document);
    }
    result
}

pub(super) struct Run<'a> {
    call: &'a Call,
    pub(super) cluster: &'a Cluster,
    /// What the flags ask for. Its `drain` names the brokers or directories to empty, and none for a balance.
    pub(super) wishes: Wishes,
    pace: Pace,
    /// True if a plan must not leave a partition in fewer racks.
    pub(super) keeps_racks: bool,
    /// What `--output json` prints in the end. While it is the empty object, nothing is printed.
    pub(super) document: Value,
}

/// What an uninterrupted `--execute` or `--cancel` ends with.
pub(super) struct Ending {
    /// The last layout, and the plan made from it. `--cancel` has none.
    pub(super) last: Option<(Layout, Plan)>,
    has_refusals: bool,
}

impl<'a> Run<'a> {
    pub(super) fn new(call: &'a Call, cluster: &'a Cluster) -> ToolResult<Self> {
        let (wishes, pace) = flags::read(&call.flags)?;
        Ok(Self {
            call,
            cluster,
            wishes,
            pace,
            keeps_racks: false,
            document: json!({}),
        })
    }

    async fn preview(&mut self, file: Option<StateFile>) -> ToolResult {
        let (layout, plan) = self.first_plan().await?;
        if file.is_some_and(|file| file.read().is_ok_and(|journal| !journal.throttles.is_empty())) {
            self.call
                .out
                .note("Another run has set throttles. If it was killed, --execute or --cancel removes them.");
        }
        let has_work = !plan.changes.is_empty() || !layout.due_elections(&self.wishes.drain).is_empty();
        if has_work && !self.call.out.is_json() {
            say!(
                self.call,
                "Nothing was changed. Add --execute to carry out this plan."
            );
        }
        // A run waits for a partition that is being moved, and then plans again.
        let unmet = plan.unmet.iter().filter(|it| it.goal == Goal::Drain);
        if unmet
            .filter_map(|it| layout.partition(it.partition.as_ref()?))
            .any(|it| !it.is_moving())
        {
            fail!("The drain would not be complete.");
        }
        Ok(())
    }

    /// Spells the drained directories as their broker does.
    fn spell_paths(&mut self, layout: &Layout) -> ToolResult {
        let drain = &mut self.wishes.drain;
        // A drain of directories has exactly one broker.
        if !drain.paths.is_empty()
            && let Some(&id) = drain.brokers.first()
        {
            let Some(broker) = layout.broker(id).filter(|broker| broker.is_live) else {
                fail!("Broker {id} is not running, so only the whole broker can be drained.");
            };
            let paths = || broker.disks.iter().map(|disk| &disk.path);
            let spelt = |typed: &String| match paths().find(|path| Path::new(path) == Path::new(typed)) {
                Some(path) => Ok(path.clone()),
                None => fail!(
                    "Broker {id} has no log directory {typed}, only {}.",
                    listed(paths())
                ),
            };
            drain.paths = drain.paths.iter().map(spelt).collect::<ToolResult<_>>()?;
        }
        Ok(())
    }

    async fn first_plan(&mut self) -> ToolResult<(Layout, Plan)> {
        let layout = survey::look_to_plan(self.cluster).await?;
        self.spell_paths(&layout)?;
        // `kavka retire` has checked the id, and its node may just have lost its last replica.
        if self.call.flags.declares("broker") {
            survey::refuse_unknown_brokers(self.cluster, &layout, &self.wishes.drain).await?;
        }
        let plan = planner::plan(&layout, &self.wishes);
        if let Some(refusal) = &plan.refusal {
            fail!("{}", advice::too_few_brokers(refusal));
        }
        self.show(&layout, &plan);
        if let Some(path) = self.call.flags.text_if_declared("plan-file")? {
            let written = std::fs::write(path, format!("{}\n", report::reassignment_json(&plan)));
            written.map_err(|error| ToolError::Failed(format!("Cannot write {path}: {error}")))?;
        }
        Ok((layout, plan))
    }

    pub(super) fn show(&mut self, layout: &Layout, plan: &Plan) {
        let drain = &self.wishes.drain;
        match self.call.out.is_json() {
            true => self.document = report::json(layout, drain, plan),
            false => self.call.out.print(&report::text(layout, drain, plan)),
        }
    }

    async fn act(&mut self, file: &StateFile) -> ToolResult {
        let _lock = file.lock()?;
        let site = RealSite::new(self.call, self.cluster, file)?;
        let ending = self.carry_out(&site, file).await?;
        if let Some((layout, plan)) = &ending.last {
            self.conclude(layout, plan)?;
            advice::tell_what_comes_next(self.call, self.cluster, &self.wishes.drain, layout).await?;
        }
        match ending.has_refusals {
            true => Err(ToolError::Exit(1)),
            false => Ok(()),
        }
    }

    /// Carries out `--execute` or `--cancel`, and removes our throttles however that has ended. The caller
    /// holds the file's lock.
    pub(super) async fn carry_out(&mut self, site: &RealSite<'_>, file: &StateFile) -> ToolResult<Ending> {
        let mut executor = Executor::new(site, file.read()?);
        let outcome = match self.call.flags.has_if_declared("cancel") {
            true => self.cancel(&mut executor).await.map(|()| None),
            false => self.execute(site, &mut executor).await.map(Some),
        };
        site.clear_line();
        match executor.restore().await {
            Ok(left) => self.tell_what_is_left(left),
            Err(error) => {
                if let Err(earlier_error) = outcome {
                    self.call.out.note(&earlier_error.to_string());
                }
                let path = file.path.display();
                fail!(
                    "{error}\nThrottles may be left. Run this again, and it restores the configs from {path}."
                );
            }
        }
        let is_interrupted = site.stop().is_some();
        self.tell_tally(&executor.tally, is_interrupted);
        let (last, has_refusals) = (outcome?, !executor.tally.refusals.is_empty());
        if last.is_some() && is_interrupted {
            fail!("{INTERRUPTED}");
        }
        Ok(Ending { last, has_refusals })
    }

    async fn cancel(&mut self, executor: &mut Executor<'_, RealSite<'_>>) -> ToolResult {
        let layout = survey::look(self.cluster).await?;
        self.spell_paths(&layout)?;
        // The cordons are lifted first, because a copy to another disk is reverted by asking for the old
        // disk, and a broker refuses a cordoned one.
        let drain = &self.wishes.drain;
        let (live, mut down): (Vec<i32>, Vec<i32>) =
            drain.brokers.iter().partition(|id| layout.is_live(**id));
        down.retain(|id| !executor.cordons(*id).is_empty());
        let shared = RefCell::new(&mut *executor);
        let lift = |id: &i32| cordon::lift(self.call, self.cluster, &shared, *id, drain);
        join_all(live.iter().map(lift))
            .await
            .into_iter()
            .collect::<ToolResult>()?;
        executor.cancel().await?;
        let Tally {
            reverted, refusals, ..
        } = &executor.tally;
        say!(self.call, "Reverted {}.", counted(*reverted, "move"));
        // `layout` is from before the cancel, so it still shows our own moves, which are subtracted.
        let moving = layout.partitions.iter().filter(|it| it.is_moving()).count();
        let others = moving.saturating_sub(reverted + refusals.len());
        if others > 0 {
            say!(
                self.call,
                "Left alone {} that others have started.",
                counted(others, "move")
            );
        }
        if !down.is_empty() {
            fail!(
                "Broker {} is down and keeps its cordon. Run this again after its return.",
                listed(down)
            );
        }
        Ok(())
    }

    /// Cordons what is drained, and carries out one plan after another, since topics come and go meanwhile.
    /// It ends at an interruption, when all changes that are left were refused, or at the limit on plans.
    /// Returns the last layout and the plan made from it. An interrupted plan may be partly done.
    async fn execute(
        &mut self,
        site: &RealSite<'_>,
        executor: &mut Executor<'_, RealSite<'_>>,
    ) -> ToolResult<(Layout, Plan)> {
        let (mut layout, mut plan) = self.first_plan().await?;
        let drain = &self.wishes.drain;
        let mut uncordoned = drain.brokers.clone();
        self.cordon(executor, &layout, &mut uncordoned).await?;
        for broker in &uncordoned {
            say!(
                self.call,
                "Broker {broker} is down and cannot be cordoned, so new topics can land on it after its return."
            );
        }
        let (mut plans, mut fruitless) = (0, 0);
        loop {
            if self.keeps_racks
                && let Some(change) = plan.narrowing(&layout).next()
            {
                fail!(
                    "The brokers have changed, so that {} would now be left in fewer racks. Run this again when \
                     they are back, or add --accept-fewer-racks.",
                    change.partition
                );
            }
            let changed_before = changed_count(&executor.tally);
            executor.run(&plan.changes, drain, self.pace).await?;
            site.clear_line();
            if site.stop().is_some() {
                return Ok((layout, plan));
            }
            let earlier = layout;
            layout = self.look_again(site, executor, &mut uncordoned).await?;
            // Replicas that have just left a disk are not deleted yet, and must not make it seem full.
            layout.overlook_leftovers(&earlier);
            plan = planner::plan(&layout, &self.wishes);
            let tally = &executor.tally;
            plans += 1;
            fruitless = if changed_count(tally) > changed_before {
                0
            } else {
                fruitless + 1
            };
            let has_work = plan
                .changes
                .iter()
                .any(|it| !tally.refusals.contains_key(&it.partition));
            let may_go_on = if drain.is_active() {
                fruitless < FRUITLESS_PLANS_MAX
            } else {
                plans < BALANCE_PLANS_MAX
            };
            if !has_work || !may_go_on {
                executor.elect(&layout, drain).await?;
                return Ok((layout, plan));
            }
            if !self.call.out.is_json() {
                say!(self.call, "\nThe cluster has changed meanwhile. The plan is now:");
                self.call.out.print(&report::text(&layout, drain, &plan));
            }
        }
    }

    /// Cordons the live brokers in `uncordoned`, and removes them from that set.
    async fn cordon(
        &self,
        executor: &mut Executor<'_, RealSite<'_>>,
        layout: &Layout,
        uncordoned: &mut BTreeSet<i32>,
    ) -> ToolResult {
        let drain = &self.wishes.drain;
        let live: Vec<i32> = uncordoned
            .iter()
            .copied()
            .filter(|id| layout.is_live(*id))
            .collect();
        let (shared, mut outcome) = (RefCell::new(executor), Ok(()));
        let set = |id: &i32| cordon::set(self.cluster, &shared, *id, drain);
        for (&broker, result) in live.iter().zip(join_all(live.iter().map(set)).await) {
            uncordoned.remove(&broker);
            // The user is told of each cordon that was set, also if another has failed.
            let Ok(is_cordoned) = result else {
                outcome = outcome.and(result.map(drop));
                continue;
            };
            // `kavka retire` has no `--cancel`, and deletes the cordon in the end.
            if is_cordoned && !self.call.flags.declares("cancel") {
                say!(self.call, "Broker {broker} is cordoned.");
            } else if is_cordoned {
                let paths: String = drain
                    .paths
                    .iter()
                    .map(|path| format!(" --log-dir {path}"))
                    .collect();
                let undo = format!("kavka drain --broker {broker}{paths} --cancel");
                say!(
                    self.call,
                    "{} is cordoned and stays so. `{undo}` undoes that.",
                    advice::drained(drain, broker)
                );
            } else {
                say!(
                    self.call,
                    "Broker {broker} is too old for cordons, so new topics can still land on it."
                );
            }
        }
        outcome
    }

    /// The look after a plan. It cordons the brokers that have returned, and gives a doubt time to pass.
    async fn look_again(
        &self,
        site: &RealSite<'_>,
        executor: &mut Executor<'_, RealSite<'_>>,
        uncordoned: &mut BTreeSet<i32>,
    ) -> ToolResult<Layout> {
        let (drain, deadline) = (&self.wishes.drain, site.elapsed() + DOUBT_TIMEOUT);
        loop {
            let layout = survey::look_to_plan(self.cluster).await?;
            if uncordoned.iter().any(|id| layout.is_live(*id)) {
                self.cordon(executor, &layout, uncordoned).await?;
                continue;
            }
            let is_in_doubt =
                emptiness::left(&layout, drain) == 0 && emptiness::doubt(&layout, drain).is_some();
            if !is_in_doubt || site.stop().is_some() || site.elapsed() >= deadline {
                return Ok(layout);
            }
            tokio::time::sleep(DOUBT_PAUSE).await;
        }
    }

    fn tell_what_is_left(&self, left: &Journal) {
        let out = &self.call.out;
        if !left.started.is_empty() {
            let moves = counted(left.started.len(), "move");
            out.note(&format!(
                "The cluster continues with {moves}, unthrottled. --execute resumes, `kavka balance --cancel` reverts."
            ));
        }
        let mut owners: Vec<&Owner> = left.throttles.keys().map(|(owner, _)| owner).collect();
        owners.dedup();
        for owner in owners {
            if let Owner::Broker(id) = owner {
                out.note(&format!("Broker {id} is down and keeps our throttle's rates. A run after its return restores them."));
            }
        }
    }

    fn tell_tally(&mut self, tally: &Tally, is_interrupted: bool) {
        let mut refusals = Vec::new();
        for (name, reason) in &tally.refusals {
            self.call.out.note(&format!("{name} was left as it is: {reason}"));
            refusals.push(json!({"topic": &*name.topic, "partition": name.partition, "reason": reason}));
        }
        if changed_count(tally) + tally.elected > 0 && !is_interrupted {
            let changed = counted(changed_count(tally), "partition");
            say!(
                self.call,
                "Changed {changed} and elected {}.",
                counted(tally.elected, "preferred leader")
            );
        }
        if self.document != json!({}) || self.call.flags.has_if_declared("cancel") {
            self.document["result"] = json!({
                "started": tally.started,
                "awaited": tally.awaited,
                "reverted": tally.reverted,
                "elected": tally.elected,
                "refused": refusals,
                "is_interrupted": is_interrupted,
            });
        }
    }

    /// Adds the unmet goals to the JSON document, and fails if the last look shows work that is left.
    pub(super) fn conclude(&mut self, layout: &Layout, plan: &Plan) -> ToolResult {
        self.document["unmet"] = report::unmet_json(plan);
        let drain = &self.wishes.drain;
        let left = emptiness::left(layout, drain);
        if left > 0 {
            let unmet = plan
                .unmet
                .iter()
                .filter(|it| it.goal == Goal::Drain)
                .cloned()
                .collect();
            let causes = report::unmet(&Plan {
                unmet,
                ..Plan::default()
            });
            fail!(
                "{causes}The drain is not complete: {} could not be moved.",
                counted(left, "replica")
            );
        }
        if let Some(doubt) = emptiness::doubt(layout, drain) {
            fail!("The drain may not be complete: {doubt}. Run this again.");
        }
        if !plan.changes.is_empty() {
            fail!(
                "{} could not be changed as planned. Run this again.",
                counted(plan.changes.len(), "partition")
            );
        }
        Ok(())
    }
}

/// The changes that this run has started, and the moves that it found running and waited for.
fn changed_count(tally: &Tally) -> usize {
    tally.started + tally.awaited
}
