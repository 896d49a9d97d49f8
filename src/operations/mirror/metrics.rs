//! Makes the copier's page for Prometheus.

use crate::Mirror;
use kavka_cluster_client::mirror_state::{Phase, Report, TopicEntry};
use kavka_copying::CopyResult;
use kavka_copying::metrics::{push, serve_page};

pub(crate) async fn serve(mirror: &Mirror) -> CopyResult<!> {
    let (address, started_ms) = (mirror.settings.metrics_listener.as_deref(), mirror.clock.now_ms());
    Err(serve_page("metrics.listener", address, &|| page(mirror, started_ms)).await)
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
