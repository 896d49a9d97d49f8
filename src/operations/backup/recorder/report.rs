//! Tells the cluster and Prometheus how old the backup is. Only what is in the store counts for that.

use std::cell::Cell;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::Recorder;
use kavka_cluster_client::mirror_state::{BackupReport, Change, Loss, STATE_TOPIC, State};
use kavka_cluster_client::{Cluster, ClusterResult, Route, topic_name};
use kavka_copying::reading::cluster_id;
use kavka_copying::store::Store;
use kavka_copying::{At, CopyError, CopyResult, metrics, refuse};
use kavka_io::clock::SystemClock;
use kavka_protocol::messages::metadata_request::MetadataRequestTopic;
use kavka_protocol::messages::{DescribeClusterRequest, MetadataRequest};
use kavka_security::acl::AclOperation::{self, Alter, Delete, Read, Write};
use kavka_shell::{Call, ToolError, ToolResult};

#[derive(Default)]
pub(super) struct Reporter {
    /// It is dropped with a report that fails, because the state's topic or the user's rights may be gone.
    store: Cell<Option<Store>>,
    /// Since when the cluster has had reports of this backup. It is missing until the process knows what
    /// the backup has.
    first_ms: Cell<Option<i64>>,
    is_failing: Cell<bool>,
}

impl Recorder<'_> {
    pub(super) async fn serve_metrics(&self) -> CopyError {
        let address = self.settings.metrics_listener.as_deref();
        metrics::serve_page("--metrics-listener", address, &|| self.page()).await
    }

    fn page(&self) -> String {
        let (report, mut text) = (self.report(), String::new());
        if self.reporter.first_ms.get().is_none() {
            return text;
        }
        let mut add =
            |suffix, help, value| metrics::push(&mut text, ("backup", &self.backup.url), suffix, help, value);
        let [age, limit] = [report.age_ms(self.now_ms()), report.max_age_ms].map(|ms| ms as f64 / 1000.0);
        let (bytes, lag) = (self.uploaded_bytes.get(), self.following.lag());
        let failing = report.failures.len();
        add("age_seconds", "The age of what a restore brings back.", age);
        add("max_age_seconds", "The value of --max-age.", limit);
        add("uploaded_bytes_total", "Bytes stored.", bytes as f64);
        add("lag_records", "Offsets left to fetch.", lag as f64);
        add("failing_jobs", "Jobs that keep failing.", failing as f64);
        text
    }

    /// It gets its time when it is sent.
    fn report(&self) -> BackupReport {
        let (newest, ledger) = (self.newest.borrow(), self.ledger.borrow());
        BackupReport {
            at_ms: 0,
            first_ms: self.reporter.first_ms.get().unwrap_or(self.now_ms()),
            checkpoint: newest.as_ref().map_or(0, |it| it.number),
            complete_ms: newest.as_ref().and_then(|it| it.complete_ms),
            topics: newest.as_ref().map_or(0, |it| it.topic_count),
            max_age_ms: self.settings.max_age.as_millis().try_into().unwrap_or(i64::MAX),
            holdup: ledger.holdup.clone(),
            notes: self.notes.borrow().clone(),
            failures: self.jobs.failures.borrow().clone(),
            loss: ledger.loss.clone().map(|(at_ms, text)| Loss { at_ms, text }),
        }
    }

    pub(super) async fn keep_reporting(&self) -> CopyError {
        self.reporter.first_ms.set(Some(self.now_ms()));
        loop {
            let (report, began) = (self.report(), Instant::now());
            self.send_within(60, report.clone()).await;
            sleep(self.backup.seconds(5)).await;
            while began.elapsed() < self.backup.seconds(60)
                && (self.reporter.is_failing.get() || self.report() == report)
            {
                sleep(self.backup.second).await;
            }
        }
    }

    pub(super) async fn report_end(&self, result: &CopyResult) {
        let mut report = self.report();
        if let Err(error) = result {
            report
                .failures
                .insert("its last run".to_owned(), error.to_string());
        }
        let seconds = if self.is_stopping() { 3 } else { 10 };
        self.send_within(seconds, report).await;
    }

    async fn send_within(&self, seconds: u32, mut report: BackupReport) {
        report.at_ms = self.now_ms();
        for text in report.failures.values_mut().chain(&mut report.holdup) {
            *text = format!("{text:.1000}");
        }
        let sent = timeout(self.backup.seconds(seconds), Box::pin(self.send(&report))).await;
        let sent = sent.unwrap_or_else(|_| refuse!("Its report has timed out."));
        if self.reporter.is_failing.replace(sent.is_err()) != sent.is_err() {
            self.backup.say(match sent {
                Ok(()) => "`kavka status` now watches this backup.".to_owned(),
                Err(error) => format!("`kavka status` cannot watch this backup. {}", text_of(error)),
            });
        }
    }

    async fn send(&self, report: &BackupReport) -> CopyResult {
        let (cluster, url) = (&self.brief, &self.backup.url);
        if cluster_id(cluster).await.at_source()? != self.cluster_id {
            refuse!("Another cluster answers.");
        }
        let store = match self.reporter.store.take() {
            Some(store) => store,
            None => {
                check_takes_reports(cluster).await?;
                Store::new(cluster.clone(), self.backup.clock.clone())
            }
        };
        store.create_if_absent(None).await?;
        // A higher number is that of a process which has taken over, unless the store has lost it since.
        let higher =
            |state: &State| Some(state.backups.get(url)?.checkpoint).filter(|it| *it > report.checkpoint);
        let mut lost = higher(&store.state());
        if lost.is_some() && self.backup.checkpoint_numbers().await?.pop() > Some(report.checkpoint) {
            lost = None;
        }
        let put = |state: &State| {
            let mut report = report.clone();
            if let Some(old) = state.backups.get(url) {
                report.loss = report.loss.or(old.loss.clone());
                // A restart must not make a backup young that never becomes complete. In one that is
                // complete, the time tells for how long the cluster has kept its disks.
                if old.complete_ms.is_none() || report.complete_ms.is_some() {
                    report.first_ms = report.at_ms.min(old.first_ms);
                }
            } else if report.complete_ms.is_some() && !self.settings.is_single {
                report.first_ms = report.at_ms;
            }
            self.reporter.first_ms.set(Some(report.first_ms));
            let is_newest = [None, lost].contains(&higher(state));
            Ok(Vec::from_iter(is_newest.then(|| Change::put(url, &report))))
        };
        store.update(&put).await?;
        self.reporter.store.set(Some(store));
        Ok(())
    }
}

/// It only asks, so that a cluster which takes no report gets no topic for it either.
async fn check_takes_reports(cluster: &Cluster) -> CopyResult {
    let brokers = cluster.nodes().await.at_source()?;
    for answer in join_all(brokers.iter().map(|it| cluster.takes_copies(it.id))).await {
        if !answer.at_source()? {
            refuse!("A broker is not kavka.");
        }
    }
    if !may_report(cluster).await.at_source()? {
        refuse!(
            "For that, its user needs Alter on the cluster, and Create, Read, Write and Delete on the topic {STATE_TOPIC}."
        );
    }
    Ok(())
}

async fn may_report(cluster: &Cluster) -> ClusterResult<bool> {
    let has = |bits: i32, needed: &[AclOperation]| needed.iter().all(|it| bits & (1 << *it as i32) != 0);
    let request = |_| DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
    let described = cluster.call(Route::Any, request, Ok).await?;
    if !has(described.cluster_authorized_operations, &[Alter]) {
        return Ok(false);
    }
    let request = |_| {
        let topic = MetadataRequestTopic::default().with_name(Some(topic_name(STATE_TOPIC)));
        MetadataRequest::default()
            .with_topics(Some(vec![topic]))
            .with_allow_auto_topic_creation(false)
            .with_include_topic_authorized_operations(true)
    };
    let topic = cluster.call(Route::Any, request, Ok).await?.topics.pop();
    Ok(topic.is_some_and(|it| has(it.topic_authorized_operations, &[Read, Write, Delete])))
}

/// A `Store` calls its cluster the destination, which here would mislead.
fn text_of(error: CopyError) -> String {
    match error {
        CopyError::Destination(error) => error.to_string(),
        error => error.to_string(),
    }
}

pub(crate) async fn forget(call: &Call, url: &str) -> ToolResult {
    let (cluster, failed) = (call.cluster()?, |error| ToolError::Failed(text_of(error)));
    cluster.make_first_contact().await?;
    let store = Store::new(cluster, std::sync::Arc::new(SystemClock::new()));
    store.refresh().await.map_err(failed)?;
    if !store.state().backups.contains_key(url) {
        return Err(ToolError::Failed(format!(
            "The cluster knows no backup to {url}. `kavka status` lists those that it knows."
        )));
    }
    let remove = |_: &State| Ok(vec![Change::remove::<BackupReport>(url)]);
    store.update(&remove).await.map_err(failed)?;
    call.out.line(&format!(
        "The backup to {url} is forgotten until it reports again. Its objects stay."
    ));
    Ok(())
}
