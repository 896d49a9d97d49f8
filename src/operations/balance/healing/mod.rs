//! Self-healing: a client in each broker, of which the elected one moves replicas by itself.
//!
//! ```text
//! watch      what the rounds have seen, and for how long
//! needs      what is to be done, when, and why not
//! filling    which brokers have too little
//! planning   the plan of some tasks, and what it achieves for each
//! decision   which moves start and which are cancelled in a round
//! site       the executor's door to the cluster, with the journal in a cluster-wide config
//! telling    the log lines and the audit trail
//! ```
//!
//! The *healer* is that client. Each of its rounds is a survey, a pure decision and an apply. A *task* is
//! one purpose for one broker, or the spread over racks. The healer keeps its timers in memory, so one that
//! takes over waits again, but for the tasks whose moves it finds in the journal.
//!
//! Two brokers may both believe that they are elected, and requests may arrive late. So each change names the
//! revision of the journal on which it rests, and the controller refuses it if that is no longer the last.

mod decision;
mod filling;
mod needs;
mod planning;
mod site;
mod telling;
mod watch;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::differences::{self, Listeners};
use super::executor::{Executor, Reports};
use super::layout::Layout;
use super::survey;
use decision::Decider;
use kavka_activity::healing_link::{HealingLink, HealingOrders};
use kavka_client::{Address, Connector};
use kavka_cluster_client::{ClientSettings, Cluster};
use kavka_concepts::activity::changes::Change;
use kavka_concepts::self_healing::{HEALER_CLIENT_ID, HealingMode, HealingPurpose, HealingReport};
use kavka_io::clock::Clock;
use kavka_shell::ToolResult;
use site::{HealerSite, Stored};
use telling::Teller;
use watch::Times;

/// The pause between two rounds while moves run.
const BUSY_PAUSE: Duration = Duration::from_secs(1);
/// A survey of a large cluster is work for its brokers, so an idle healer pauses this many times as long.
const IDLE_PAUSE_IN_SURVEYS: u32 = 10;

/// A purpose, and the id of the broker that it is about.
type Task = (HealingPurpose, i32);

/// What one round has found.
#[derive(Debug, Clone, Default)]
struct Survey {
    layout: Layout,
    /// The registered brokers with their racks, also those that are down.
    registered: BTreeMap<i32, Option<String>>,
    reports: Reports,
    /// These are from after the look.
    orders: HealingOrders,
}

/// One broker's time as the healer.
struct Term<'a> {
    link: &'a HealingLink,
    own_address: &'a Address,
    connector: &'a Connector,
    clock: &'a dyn Clock,
    decider: Decider,
    teller: Teller<'a>,
    /// When the last survey ended, unless a round has failed since.
    last_survey: Option<Instant>,
    /// When the brokers' listeners were last tried, and what came of it.
    listeners: Option<(Instant, Listeners)>,
}

/// Heals the cluster whenever `link` says so. `own_address` is that of the broker's listener between brokers,
/// and `connector` has its credentials for that.
pub async fn run(
    link: Arc<HealingLink>,
    own_address: Address,
    connector: Connector,
    clock: Arc<dyn Clock>,
    audit: Box<dyn Fn(Change)>,
) -> ! {
    let connector = connector.with_client_id(HEALER_CLIENT_ID);
    let mut orders = link.orders.subscribe();
    loop {
        let now = orders.borrow_and_update().clone();
        *link.report.lock() = Some(HealingReport {
            mode: now.mode,
            is_elected: now.is_elected,
            ..HealingReport::default()
        });
        if has_work(&now) {
            let term = Term {
                link: &link,
                own_address: &own_address,
                connector: &connector,
                clock: &*clock,
                decider: Decider::default(),
                teller: Teller::new(&link, &*audit),
                last_survey: None,
                listeners: None,
            };
            Box::pin(term.serve()).await;
        } else {
            // This cannot fail, because `link` has the sender.
            let _ = orders.changed().await;
        }
    }
}

fn has_work(orders: &HealingOrders) -> bool {
    let has_leftovers = || !Stored::read(orders.journal.as_deref()).journal.is_empty();
    orders.is_elected && (orders.mode != HealingMode::Off || has_leftovers())
}

impl Term<'_> {
    fn orders(&self) -> HealingOrders {
        self.link.orders.borrow().clone()
    }

    async fn serve(mut self) {
        while has_work(&self.orders()) {
            if let Err(error) = self.make_rounds().await {
                self.last_survey = None;
                self.teller.tell_failure(&error.to_string());
                sleep(Times::of(&self.orders()).interval.min(BUSY_PAUSE * 5)).await;
            }
        }
    }

    /// Begins with the stored journal. After a failure nobody knows which of its changes were made, so the
    /// next call reads it again.
    async fn make_rounds(&mut self) -> ToolResult {
        let first = self.orders();
        let times = Times::of(&first);
        let mut settings = ClientSettings::without_bootstrap(self.connector.clone(), times.request_timeout);
        settings.bootstrap.push(self.own_address.clone());
        let cluster = Cluster::new(settings);
        let stored = Stored::read(first.journal.as_deref());
        let site = HealerSite::new(&cluster, self.own_address, self.link, self.clock, &stored);
        if !stored.journal.is_empty() {
            site.write_next_revision().await?;
            self.decider.resume(&stored.tasks);
            self.teller.resume(&stored.tasks);
        }
        let mut executor = Executor::new(&site, stored.journal);
        loop {
            let began = Instant::now();
            let survey = self.survey(&cluster).await?;
            let survey_time = began.elapsed();
            if !survey.orders.is_elected || survey.orders.delay != first.delay || site.is_overtaken() {
                return Ok(());
            }
            let pause = match self.round(&survey, &site, &mut executor).await? {
                true => times.interval.min(BUSY_PAUSE).max(survey_time),
                false => (survey_time * IDLE_PAUSE_IN_SURVEYS)
                    .min(times.settling)
                    .max(times.interval),
            };
            if !has_work(&self.orders()) {
                return Ok(());
            }
            let HealingOrders {
                mode,
                delay,
                is_elected,
                running,
                in_maintenance,
                ..
            } = survey.orders;
            let is_news = |now: &HealingOrders| {
                (now.mode, now.delay, now.is_elected) != (mode, delay, is_elected)
                    || (&now.running, &now.in_maintenance) != (&running, &in_maintenance)
            };
            let mut orders = self.link.orders.subscribe();
            let _ = timeout(pause, orders.wait_for(is_news)).await;
        }
    }

    async fn survey(&mut self, cluster: &Cluster) -> ToolResult<Survey> {
        cluster.prefer(self.own_address.clone());
        let registered = cluster.registrations_with_fenced().await?.nodes;
        let (mut layout, reports) = survey::look_with_reports(cluster).await?;
        let (reports, own_id) = (reports?, self.orders().node_id);
        differences::compare_listeners(
            &mut layout,
            self.try_listeners(cluster, &reports).await,
            Some(own_id),
        );
        Ok(Survey {
            layout,
            registered: registered
                .into_iter()
                .map(|it| (it.node.id, it.node.rack))
                .collect(),
            reports,
            orders: self.orders(),
        })
    }

    /// A listener that is silent takes its time, so the quick rounds beside moves do not try them again.
    async fn try_listeners(&mut self, cluster: &Cluster, reports: &Reports) -> &Listeners {
        let interval = Times::of(&self.orders()).interval;
        let telling = || {
            reports
                .iter()
                .filter(|(_, it)| !it.listeners.is_empty())
                .map(|(id, _)| id)
        };
        let tried = match self.listeners.take() {
            Some((at, last)) if at.elapsed() < interval && last.keys().eq(telling()) => (at, last),
            _ => (Instant::now(), survey::try_listeners(cluster, reports).await),
        };
        &self.listeners.insert(tried).1
    }

    /// Returns true if moves are running or have just started.
    async fn round(
        &mut self,
        survey: &Survey,
        site: &HealerSite<'_>,
        executor: &mut Executor<'_, HealerSite<'_>>,
    ) -> ToolResult<bool> {
        let layout = &survey.layout;
        let passed = self
            .last_survey
            .replace(Instant::now())
            .map(|then| then.elapsed());
        let refusals = std::mem::take(&mut executor.tally.refusals);
        let decision = self.decider.decide(
            survey,
            passed.unwrap_or_default(),
            &mut executor.journal,
            refusals,
        );
        executor.forget_writes();
        site.set_tasks(self.decider.tasks());
        executor.revert(layout, &decision.cancelling).await?;
        // A cancellation that is refused is tried again, and is no reason to give up a plan.
        executor.tally.refusals.clear();
        if !executor.journal.started.is_empty() {
            executor.heed_rates_of_brokers(site.rates_of_brokers(layout).await);
        }
        let rate = executor.adapt_rate(self.decider.now(), layout, &survey.reports);
        let starting = Vec::from_iter(&decision.starting);
        // A topic whose configs cannot be changed must not stop all healing. If the journal could not be
        // written, no move starts.
        executor.prepare(layout, &starting, Some(rate)).await?;
        site.flush().await?;
        // The requests above can take long. The replicas of a broker that has returned meanwhile must stay,
        // so the next round plans anew.
        let orders = self.orders();
        if orders.mode == HealingMode::On && orders.running.is_subset(&survey.orders.running) {
            executor.start(&starting).await?;
        }
        let moving = Vec::from_iter(executor.journal.started.keys().map(Into::into));
        let is_busy = !moving.is_empty() || !starting.is_empty();
        let now_ms = self.clock.now_ms();
        let mut tasks = Vec::from_iter(decision.needs.into_iter().map(|need| need.into_task(now_ms)));
        let report = HealingReport {
            mode: survey.orders.mode,
            is_elected: true,
            task_of_racks: tasks.pop_if(|it| it.purpose == HealingPurpose::SpreadOverRacks),
            tasks,
            lower_rate: executor
                .lowest_rate_of_a_broker()
                .filter(|(own, _)| !moving.is_empty() && *own < rate),
            bytes_per_second: (!moving.is_empty()).then_some(rate),
            moving,
            ..HealingReport::default()
        };
        self.teller.tell(report, now_ms);
        Ok(is_busy)
    }
}

#[cfg(test)]
mod healing_test;
