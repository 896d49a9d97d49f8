//! The course of a run of `kavka retire`, and what it tells the user.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use super::plan::{self, Consent, Facts, Step};
use super::{facts, steps, wording};
use crate::command::{INTERRUPTED, Run};
use crate::executor::AttendedSite;
use crate::executor::journal::Owner;
use crate::real_site::RealSite;
use crate::state_file::StateFile;
use crate::{emptiness, planner, survey};
use kavka_cluster_client::{Cluster, ClusterError};
use kavka_shell::units::listed;
use kavka_shell::{Call, ToolError, ToolResult, fail, say};

/// The stop of a node may bring an election, so a failure or an objection ends a run only if it lasts.
const PATIENCE: Duration = Duration::from_secs(60);
/// A request to a node that has just stopped must leave time for other attempts.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(300);

pub(crate) async fn run(call: &Call) -> ToolResult {
    let cluster = call.cluster()?;
    let mut drain = Run::new(call, &cluster)?;
    drain.keeps_racks = !call.flags.has("accept-fewer-racks");
    let mut retirement = Retirement {
        call,
        cluster: &cluster.with_timeouts(CALL_TIMEOUT, CALL_TIMEOUT),
        drain,
        node: call.flags.number("node")?.unwrap_or_default(),
        consent: Consent {
            to_loss: call.flags.has("accept-loss"),
            to_weaker_quorum: call.flags.has("accept-weaker-quorum"),
            to_fewer_racks: call.flags.has("accept-fewer-racks"),
        },
        taken: BTreeSet::new(),
        left_by_drain: usize::MAX,
        is_known: false,
        news: String::new(),
        document: Value::Null,
    };
    let result = retirement.plan_and_execute().await;
    if call.out.is_json() && !retirement.document.is_null() {
        call.out.json(&retirement.document);
    }
    result
}

struct Retirement<'a> {
    call: &'a Call,
    cluster: &'a Cluster,
    drain: Run<'a>,
    node: i32,
    consent: Consent,
    taken: BTreeSet<Step>,
    /// How many replicas the last drain has left behind. The next one must leave fewer.
    left_by_drain: usize,
    /// False while nothing shows that the id is or was that of a node.
    is_known: bool,
    /// What the user was last told about a wait.
    news: String,
    document: Value,
}

impl Retirement<'_> {
    async fn plan_and_execute(&mut self) -> ToolResult {
        let (call, node) = (self.call, self.node);
        if let Some(other) = self.cluster.nodes().await?.into_iter().find(|it| it.id != node) {
            self.cluster.prefer(other.address);
        }
        let facts = self.first_plan().await?;
        if call.flags.has("execute") {
            let file = StateFile::of(&self.cluster.registrations().await?.cluster_id)?;
            self.execute(&file, facts.clone()).await?;
        } else if self.is_known {
            if !call.out.is_json() {
                say!(call, "Nothing was changed. Add --execute to carry out this plan.");
            }
            return Ok(());
        }
        if !self.is_known {
            fail!(
                "The cluster has no node {node}, so nothing was changed. Its brokers and voters are {}. Check \
                 the id, unless the node has left earlier.",
                listed(&facts.nodes)
            );
        }
        self.document["is_known"] = json!(true);
        self.document["is_retired"] = json!(true);
        say!(
            call,
            "Node {node} is retired. If `kavka init` made the cluster, `kavka init --remove {node} DIRECTORY` \
             forgets it."
        );
        Ok(())
    }

    /// Shows the plan, and fails if anything speaks against it.
    async fn first_plan(&mut self) -> ToolResult<Facts> {
        let began = Instant::now();
        let mut facts = loop {
            match facts::gather(self.cluster, self.node).await {
                Ok(facts) => break facts,
                Err(error) => self.bear(error, began).await?,
            }
        };
        facts.may_hold_hidden_topics = facts::may_hold_hidden_topics(self.cluster, &facts).await?;
        let steps = plan::steps(&facts, &self.taken);
        let mut objections = plan::objections(&facts, &self.taken, self.consent);
        self.is_known = facts.is_known();
        if self.is_known && !self.call.out.is_json() {
            self.call.out.print(&wording::text(&facts, &steps));
        }
        if facts.is_broker() {
            let mut layout = survey::look_to_plan(self.cluster).await?;
            plan::assume_cancelled(&mut layout, &facts);
            let plan = planner::plan(&layout, &self.drain.wishes);
            objections.extend(plan::objection_to_drain(&layout, &plan, self.node));
            objections.extend(plan::objection_to_racks(&layout, &plan, self.consent));
            // A drain that is carried out shows its own plan.
            if plan.refusal.is_none() && !self.call.flags.has("execute") {
                self.drain.show(&layout, &plan);
            }
        }
        self.document = wording::json(&facts, &steps, &objections);
        self.keep_first_drain();
        if !objections.is_empty() {
            let refusals = Vec::from_iter(objections.iter().map(|it| wording::refusal(&facts, it)));
            fail!("{}\nNothing was changed.", refusals.join("\n"));
        }
        Ok(facts)
    }

    fn keep_first_drain(&mut self) {
        if self.document["drain"].is_null() && self.drain.document.get("changes").is_some() {
            self.document["drain"] = self.drain.document.clone();
        }
    }

    async fn execute(&mut self, file: &StateFile, first: Facts) -> ToolResult {
        let site = RealSite::new(self.call, self.drain.cluster, file)?;
        let (mut facts, mut last_success) = (Ok(first), Instant::now());
        loop {
            let outcome = match facts {
                Ok(facts) => match plan::steps(&facts, &self.taken).first() {
                    None => return Ok(()),
                    Some(Step::Drain) => Ok(self.drain(&site, file, &facts).await?),
                    Some(step) => until_signal(&site, self.take(*step, &facts, file)).await?,
                },
                Err(error) => Err(error),
            };
            match outcome {
                Ok(()) => last_success = Instant::now(),
                Err(error) => self.bear(error, last_success).await?,
            }
            facts = until_signal(&site, self.facts_without_objections()).await?;
        }
    }

    /// An objection is returned as an error that may pass.
    async fn facts_without_objections(&self) -> ToolResult<Facts> {
        let facts = facts::gather(self.cluster, self.node).await?;
        match plan::objections(&facts, &self.taken, self.consent).first() {
            Some(objection) => Err(ClusterError::Unanswered(wording::refusal(&facts, objection)).into()),
            None => Ok(facts),
        }
    }

    /// Pauses after an error that may pass, unless errors have lasted since `since`.
    async fn bear(&mut self, error: ToolError, since: Instant) -> ToolResult {
        let may_pass = matches!(&error, ToolError::Cluster(error) if error.code().is_retriable());
        if !may_pass || since.elapsed() >= PATIENCE {
            return Err(error);
        }
        self.wait(format!("Waiting. {error}")).await;
        Ok(())
    }

    async fn wait(&mut self, news: String) {
        if news != self.news {
            self.call.out.note(&news);
            self.news = news;
        }
        tokio::time::sleep(PAUSE).await;
    }

    async fn drain(&mut self, site: &RealSite<'_>, file: &StateFile, facts: &Facts) -> ToolResult {
        steps::end_arrived_moves(self.cluster, facts).await?;
        if self.taken.contains(&Step::AwaitStop) {
            self.wait(format!(
                "Node {} has replicas again, which must move first.",
                self.node
            ))
            .await;
        }
        let _lock = file.lock()?;
        let ending = self.drain.carry_out(site, file).await;
        self.keep_first_drain();
        if let Some((layout, plan)) = ending?.last
            && let Err(error) = self.drain.conclude(&layout, &plan)
        {
            // What is left may have no leader, or self-healing may have begun to move it. The next facts
            // show that. But if no replica is left, the error is a doubt that they would not show.
            let left = emptiness::left(&layout, &self.drain.wishes.drain);
            if left == 0 || left >= self.left_by_drain {
                return Err(error);
            }
            self.left_by_drain = left;
        } else {
            self.left_by_drain = usize::MAX;
        }
        // The drain has set its cordon anew.
        self.taken.remove(&Step::ClearConfigs);
        self.taken.insert(Step::Drain);
        Ok(())
    }

    /// Takes any step but the drain.
    async fn take(&mut self, step: Step, facts: &Facts, file: &StateFile) -> ToolResult {
        let (call, cluster, node) = (self.call, self.cluster, self.node);
        match step {
            Step::Drain => {}
            Step::CancelMoves => steps::cancel_moves(call, cluster, facts).await?,
            Step::LeaveQuorum => steps::leave_quorum(call, cluster, facts).await?,
            Step::ClearConfigs => steps::clear_configs(cluster, node).await?,
            Step::AwaitStop => {
                let then = match facts.vote {
                    Some(_) => "takes it out of the quorum and unregisters it",
                    None => "unregisters it",
                };
                self.wait(format!(
                    "Stop node {node} now, with SIGTERM. This command waits, and then {then}."
                ))
                .await;
            }
            Step::Unregister => {
                self.forget_configs(facts, file)?;
                let was_voter = self.taken.contains(&Step::LeaveQuorum);
                self.is_known |= steps::unregister(call, cluster, node, was_voter, self.is_known).await?;
            }
            Step::GiveUp => steps::give_up(call, cluster, facts).await?,
        }
        self.taken.insert(step);
        Ok(())
    }

    /// Takes the broker's cordon and throttle out of the drain's journal, unless they stay in the cluster.
    fn forget_configs(&self, facts: &Facts, file: &StateFile) -> ToolResult {
        // Another run that holds the journal is no reason to leave the node registered.
        let (node, Ok(_lock)) = (self.node, file.lock()) else {
            return Ok(());
        };
        let earlier = file.read()?;
        let mut journal = earlier.clone();
        journal.cordons.remove(&node);
        journal
            .throttles
            .retain(|(owner, _), _| *owner != Owner::Broker(node));
        if journal == earlier {
            return Ok(());
        }
        if facts.controller_clears_configs || self.taken.contains(&Step::ClearConfigs) {
            return file.write(&journal);
        }
        self.call.out.note(&format!(
            "Only a running broker {node} can delete the cordon or the throttle of its drain. If the id is \
             used again, run `kavka drain --broker {node} --cancel`."
        ));
        Ok(())
    }
}

/// The site has taken over the signals, for the sake of the drain's throttles.
async fn until_signal<T>(site: &RealSite<'_>, work: impl Future<Output = T>) -> ToolResult<T> {
    let mut work = std::pin::pin!(work);
    while site.stop().is_none() {
        if let Ok(outcome) = tokio::time::timeout(PAUSE, &mut work).await {
            return Ok(outcome);
        }
    }
    fail!("{INTERRUPTED}")
}
