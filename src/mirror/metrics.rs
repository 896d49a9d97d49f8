//! The copier's page for Prometheus, at `metrics.listener`.

use std::convert::Infallible;
use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

use crate::{Mirror, MirrorError, MirrorResult};
use kavka_metrics::text::{push_head, push_label};
use kavka_metrics::{MetricsServer, PAGES_MAX, Registry};
use kavka_tools::health::mirrors::{behind_ms, recent_loss};
use kavka_tools::mirror_state::{Phase, Report, TopicEntry};

/// It binds the port before it first waits, so a process whose port is busy takes over from no other.
pub(crate) async fn serve(mirror: &Mirror) -> MirrorResult<Infallible> {
    if let Some(address) = &mirror.settings.metrics_listener {
        // The server asks from threads of its own, but only this one can reach the state.
        let (asker, mut requests) = mpsc::channel(PAGES_MAX);
        let mut registry = Registry::default();
        registry.add(move |page| {
            let (reply, text) = oneshot::channel::<String>();
            let _ = asker.blocking_send(reply);
            page.text_mut().extend(text.blocking_recv());
        });
        let _server = kavka_metrics::bind(address)
            .and_then(|listener| MetricsServer::start(listener, Arc::new(registry), &Handle::current()))
            .map_err(|error| {
                MirrorError::Fatal(format!("Cannot listen at metrics.listener={address}: {error}"))
            })?;
        let started_ms = mirror.clock.now_ms();
        while let Some(reply) = requests.recv().await {
            let _ = reply.send(page(mirror, started_ms));
        }
    }
    std::future::pending().await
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
    let mut add = |suffix: &str, help: &str, value: f64| {
        let metric = format!("kavka_mirror_{suffix}");
        let kind = if suffix.ends_with("_total") {
            "counter"
        } else {
            "gauge"
        };
        push_head(&mut text, &metric, kind, help);
        text.extend([&metric, "{"]);
        push_label(&mut text, "mirror", name);
        text.push_str(&format!("}} {value}\n"));
    };
    let age = |at_ms: i64| now_ms.saturating_sub(at_ms).max(0) as f64 / 1000.0;
    let (bytes, behind) = (mirror.copied_bytes.get(), behind_ms(report) as f64 / 1000.0);
    let checkpoint = age(report.checkpoint_ms.unwrap_or(started_ms));
    add("copied_bytes_total", "Bytes copied.", bytes as f64);
    add("lag_records", "Offsets left to copy.", report.lag as f64);
    add("behind_seconds", "How far the slowest topic is behind.", behind);
    add("checkpoint_age_seconds", "The age of the positions.", checkpoint);
    add("report_age_seconds", "The age of the report.", age(report.at_ms));

    let count = |is_counted: &dyn Fn(&TopicEntry) -> bool| {
        state.topics_of(name).filter(|(_, it)| is_counted(it)).count()
    };
    let copying = count(&|it| it.phase == Phase::Copying);
    let stopped = count(&|it| matches!(it.phase, Phase::Stopped { .. }));
    let with_loss = count(&|it| recent_loss(it, now_ms).is_some());
    let waiting = report.topics.values().filter(|it| it.obstacle.is_some()).count();
    let late = report.topics.values().filter(|it| it.is_near_retention).count();
    for (suffix, help, value) in [
        ("topics_copying", "Topics that are being copied.", copying),
        ("topics_stopped", "Topics that are stopped.", stopped),
        ("topics_waiting", "Topics of which a partition waits.", waiting),
        ("topics_left_out", "Topics not begun.", report.left_out.len()),
        ("topics_near_retention", "Topics that may miss records.", late),
        ("topics_with_loss", "Topics that have missed records.", with_loss),
        ("failing_jobs", "Jobs that keep failing.", report.failures.len()),
    ] {
        add(suffix, help, value as f64);
    }
    text
}
