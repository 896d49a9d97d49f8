//! Serves a page for Prometheus, and makes that of the copier.

use std::convert::Infallible;
use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

use crate::{Mirror, MirrorError, MirrorResult};
use kavka_cluster_client::mirror_state::{Phase, Report, TopicEntry};
use kavka_metrics::text::{push_head, push_label};
use kavka_metrics::{MetricsServer, PAGES_MAX, Registry};

pub(crate) async fn serve(mirror: &Mirror) -> MirrorResult<Infallible> {
    let (address, started_ms) = (mirror.settings.metrics_listener.as_deref(), mirror.clock.now_ms());
    Err(serve_page("metrics.listener", address, &|| page(mirror, started_ms)).await)
}

/// It binds the port before it first waits, so a process whose port is busy takes over from no other.
pub(crate) async fn serve_page(
    setting: &str,
    address: Option<&str>,
    page: &dyn Fn() -> String,
) -> MirrorError {
    if let Some(address) = address {
        // The server asks from threads of its own, but only this one can reach the state.
        let (asker, mut requests) = mpsc::channel(PAGES_MAX);
        let mut registry = Registry::default();
        registry.add(move |page| {
            let (reply, text) = oneshot::channel::<String>();
            let _ = asker.blocking_send(reply);
            page.text_mut().extend(text.blocking_recv());
        });
        let server = kavka_metrics::bind(address)
            .and_then(|listener| MetricsServer::start(listener, Arc::new(registry), &Handle::current()));
        if let Err(error) = &server {
            return MirrorError::Fatal(format!("Cannot listen at {setting}={address}: {error}"));
        }
        while let Some(reply) = requests.recv().await {
            let _ = reply.send(page());
        }
    }
    std::future::pending().await
}

/// `owner` is "mirror" or "backup". It is part of the metric's name, and the label that has `name`.
pub(crate) fn push(text: &mut String, (owner, name): (&str, &str), suffix: &str, help: &str, value: f64) {
    let (metric, is_counter) = (format!("kavka_{owner}_{suffix}"), suffix.ends_with("_total"));
    push_head(text, &metric, if is_counter { "counter" } else { "gauge" }, help);
    text.extend([&metric, "{"]);
    push_label(text, owner, name);
    text.push_str(&format!("}} {value}\n"));
}

/// What has never happened is as old as the process, so that an alert on its age fires too.
fn page(mirror: &Mirror, started_ms: i64) -> String {
    let (state, name, now_ms) = (mirror.state(), &mirror.settings.name, mirror.clock.now_ms());
    let no_report = Report {
        at_ms: started_ms,
        ..Report::default()
    };
    let report = state.reports.get(name).unwrap_or(&no_report);
    let mut text = String::new();
    let mut add = |suffix, help, value| push(&mut text, ("mirror", name), suffix, help, value);
    let age = |at_ms: i64| now_ms.saturating_sub(at_ms).max(0) as f64 / 1000.0;
    let (bytes, behind) = (mirror.copied_bytes.get(), report.behind_ms() as f64 / 1000.0);
    let positions = age(report.checkpoint_ms.unwrap_or(started_ms));
    add("copied_bytes_total", "Bytes copied.", bytes as f64);
    add("lag_records", "Offsets left to copy.", report.lag as f64);
    add("behind_seconds", "How far the slowest topic is behind.", behind);
    add(
        "checkpoint_age_seconds",
        "The age of the committed offsets.",
        positions,
    );
    add("report_age_seconds", "The age of the report.", age(report.at_ms));

    let count = |is_counted: &dyn Fn(&TopicEntry) -> bool| {
        state.topics_of(name).filter(|(_, it)| is_counted(it)).count()
    };
    let copying = count(&|it| it.phase == Phase::Copying);
    let stopped = count(&|it| matches!(it.phase, Phase::Stopped { .. }));
    let with_loss = count(&|it| it.recent_loss(now_ms).is_some());
    let waiting = report.topics.values().filter(|it| it.obstacle.is_some()).count();
    let late = report.topics.values().filter(|it| it.is_near_retention).count();
    for (suffix, help, value) in [
        ("topics_copying", "Topics that are being copied.", copying),
        ("topics_stopped", "Topics that are stopped.", stopped),
        ("topics_waiting", "Topics of which a partition waits.", waiting),
        (
            "topics_left_out",
            "Topics whose copy has not begun.",
            report.left_out.len(),
        ),
        ("topics_near_retention", "Topics that may miss records.", late),
        ("topics_with_loss", "Topics that have missed records.", with_loss),
        ("failing_jobs", "Jobs that keep failing.", report.failures.len()),
    ] {
        add(suffix, help, value as f64);
    }
    text
}
