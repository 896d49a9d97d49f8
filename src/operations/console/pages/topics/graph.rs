//! A topic's records per second. No history is kept: the offsets at past times tell how many came between.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use maud::{Html, html};

use super::measures::{Measures, offsets_at};
use super::subject::NamedTopic;
use crate::history::{Point, rates};
use crate::view::chart::Chart;
use crate::view::{text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::Partition;
use kavka_cluster_client::admin::offsets::IsolationLevel::ReadUncommitted;
use kavka_concepts::TopicPartition;

const HOUR_MS: i64 = 3_600_000;
/// The bounds of the number of past times that are looked up, which are the points of the graph.
const TIMES_MAX: usize = 60;
const TIMES_MIN: usize = 4;
/// Limits the number of times multiplied by that of partitions, because each such look-up makes a broker read
/// from the log. Up to 40 partitions get all points, and more than 600 get no graph.
const LOOK_UPS_MAX: usize = 2400;
const REQUESTS_AT_ONCE: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn card(visit: &Visit, topic: &NamedTopic<'_>, measures: &Measures) -> Html {
    let shows_day = visit.query.text("span") == Some("day");
    let (title, span_ms) = match shows_day {
        true => ("Records in the last day", 24 * HOUR_MS),
        false => ("Records in the last hour", HOUR_MS),
    };
    let (other_span, link_label) = match shows_day {
        true => ("hour", "Show the last hour"),
        false => ("day", "Show the last day"),
    };
    let counts = tokio::time::timeout(TIMEOUT, counts(visit, topic, measures, span_ms)).await;
    let counts = match counts.unwrap_or(Err("The brokers took too long to look up past offsets.")) {
        Ok(counts) => counts,
        Err(reason) => return widgets::card(title, html! { p.unread { (reason) } }),
    };
    let mut points = rates(&counts);
    // Each rate is placed at the end of its interval. The first is repeated, so that the line starts at the
    // left edge.
    if let Some(&(_, first_rate)) = points.first() {
        points.insert(0, (visit.now_ms - span_ms, first_rate));
    }
    let chart = Chart {
        title,
        lines: vec![("latest", points)],
        step_max_ms: span_ms,
        unit: |records| format!("{}/s", text::amount(records)),
        while_empty: "The offsets have changed while they were read.",
    };
    html! {
        (chart.card(visit.now_ms))
        p.muted.caption {
            "It is based on the timestamps of the records. "
            a href=(visit.here.clone().with("span", other_span)) { (link_label) }
        }
    }
}

/// A count of records at evenly spaced times, from `span_ms` ago until now. Only its differences matter, so
/// it is 0 now, and -500 at a time since which 500 offsets were written.
async fn counts(
    visit: &Visit,
    topic: &NamedTopic<'_>,
    measures: &Measures,
    span_ms: i64,
) -> Result<Vec<Point>, &'static str> {
    let unread = "A partition could not be read, so the graph would be incomplete.";
    let mut partitions = topic.partitions();
    // `spans` has the offsets from the start to the end of each partition that could be read.
    if measures.spans.len() < partitions.len() {
        return Err(unread);
    }
    partitions.retain(|(id, _)| measures.spans.get(id).is_some_and(|span| !span.is_empty()));
    let count = (LOOK_UPS_MAX / partitions.len().max(1)).min(TIMES_MAX);
    if count < TIMES_MIN {
        return Err("The topic has so many partitions with records that a graph would burden the brokers.");
    }
    let partitions = &partitions;
    let point_at = |time_ms: i64| async move {
        let written = offsets_since(visit, partitions, measures, time_ms).await;
        written.map(|written| (time_ms, -written))
    };
    let times = (1..=count as i64)
        .rev()
        .map(|steps_ago| visit.now_ms - span_ms * steps_ago / count as i64);
    let mut points: Vec<Option<Point>> = stream::iter(times)
        .map(point_at)
        .buffered(REQUESTS_AT_ONCE)
        .collect()
        .await;
    points.push(Some((visit.now_ms, 0.0)));
    points.into_iter().collect::<Option<_>>().ok_or(unread)
}

/// The number of offsets that were written since `time_ms`. It is `None` if a partition cannot be read.
async fn offsets_since(
    visit: &Visit,
    partitions: &[(TopicPartition, &Partition)],
    measures: &Measures,
    time_ms: i64,
) -> Option<f64> {
    let offsets = offsets_at(visit, partitions, time_ms.max(0), ReadUncommitted).await;
    let mut sum = 0.0;
    for (id, _) in partitions {
        let (offset, span) = (*offsets.get(id)?, measures.spans.get(id)?);
        // A negative offset says that no record is that new.
        if offset >= 0 {
            sum += (span.end - offset).max(0) as f64;
        }
    }
    Some(sum)
}
