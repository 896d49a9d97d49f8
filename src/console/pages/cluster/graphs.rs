//! The graphs of the overview.
//!
//! Kafka's protocol tells neither bytes nor latencies, so those come from the node that serves the console.
//! Records and lag can be sampled on any cluster, while the page is open.

use maud::{Markup, html};

use crate::cluster_client::Metadata;
use crate::cluster_client::admin::offsets::IsolationLevel;
use crate::common::TopicPartition;
use crate::console::history::{SAMPLE_STEP_MAX_MS, TRAFFIC_INTERVAL_MS, Traffic, rates};
use crate::console::view::chart::Chart;
use crate::console::view::text;
use crate::console::visit::Visit;
use crate::protocol::special_timestamps::LATEST;

/// Beyond this, asking for the ends of all partitions every few seconds would be felt by the brokers.
const PARTITIONS_MAX: usize = 5000;
/// An interval without a produce has no latency, and leaves a gap in the graph.
const TRAFFIC_STEP_MAX_MS: i64 = TRAFFIC_INTERVAL_MS * 3 / 2;
const SAMPLING: &str = "It is sampled while this page is open.";

pub(super) fn of_node(visit: &Visit) -> Markup {
    let Some(id) = visit.console.node.as_ref().map(|node| node.observation.node_id()) else {
        return html! {};
    };
    let history = visit.console.traffic.borrow();
    let line = |value: fn(&Traffic) -> Option<f64>| {
        Vec::from_iter(
            history
                .intervals
                .iter()
                .filter_map(|it| Some((it.end_ms, value(it)?))),
        )
    };
    let throughput = Chart {
        title: &format!("Throughput of broker {id}"),
        lines: vec![
            ("in", line(|it| Some(it.bytes_in))),
            ("out", line(|it| Some(it.bytes_out))),
        ],
        step_max_ms: TRAFFIC_STEP_MAX_MS,
        unit: |bytes| format!("{}B/s", with_blank(text::amount(bytes))),
        while_empty: "The broker notes it every 10 seconds.",
    };
    let latency = Chart {
        title: &format!("Produce latency of broker {id}"),
        lines: vec![
            ("p99", line(|it| Some(it.produce_ms?.1))),
            ("median", line(|it| Some(it.produce_ms?.0))),
        ],
        step_max_ms: TRAFFIC_STEP_MAX_MS,
        unit: |ms| match ms {
            1000.0.. => format!("{} s", text::amount(ms / 1000.0)),
            _ => format!("{} ms", text::amount(ms)),
        },
        while_empty: "It appears when clients produce to this broker.",
    };
    html! { (throughput.card(visit.now_ms)) (latency.card(visit.now_ms)) }
}

/// Makes `12` and `3 k` ready for a unit.
fn with_blank(amount: String) -> String {
    if amount.contains(' ') {
        amount
    } else {
        amount + " "
    }
}

/// The records that the topics of `metadata` receive. Only leaders for which `answers` is true are asked.
pub(super) async fn of_records(visit: &Visit, metadata: &Metadata, answers: impl Fn(i32) -> bool) -> Markup {
    let topics = metadata.known_topics().filter(|(_, topic)| !topic.is_internal);
    let all = topics.flat_map(|(name, topic)| topic.partitions.iter().map(move |it| (name, it)));
    let led = all.filter(|(_, it)| it.leader.is_some_and(&answers));
    let led = Vec::from_iter(
        led.take(PARTITIONS_MAX + 1)
            .map(|(name, it)| TopicPartition::new(name, it.index)),
    );
    if led.len() > PARTITIONS_MAX {
        return html! {};
    }
    let count = led.len();
    let ends = visit
        .cluster
        .list_offsets(led, LATEST, IsolationLevel::ReadUncommitted)
        .await;
    let ends = ends.ok().and_then(|ends| {
        ends.into_values()
            .map(|end| Some(end.ok()? as f64))
            .sum::<Option<f64>>()
    });
    // `sample` adds the value to the series of that name, and returns the series so far. A partition that
    // comes back would look like a flood of records, so the name changes with the number of partitions.
    let counts = ends.map(|sum| visit.sample(&format!("records of {count} partitions"), sum));
    let chart = Chart {
        title: "Records produced to all topics",
        lines: vec![("now", rates(&counts.unwrap_or_default()))],
        step_max_ms: SAMPLE_STEP_MAX_MS,
        unit: |records| format!("{}/s", text::amount(records)),
        while_empty: SAMPLING,
    };
    chart.card(visit.now_ms)
}

pub(super) fn of_lag(visit: &Visit, lag: i64) -> Markup {
    let chart = Chart {
        title: "Lag of all groups",
        lines: vec![("records", visit.sample("lag of all groups", lag as f64))],
        step_max_ms: SAMPLE_STEP_MAX_MS,
        unit: text::amount,
        while_empty: SAMPLING,
    };
    chart.card(visit.now_ms)
}
