//! The graphs of the overview.
//!
//! Kafka's protocol tells neither bytes nor latencies, so those need kavka's brokers. The node that serves
//! the console keeps its own. All else is sampled while the page is open.

use maud::{Html, html};

use crate::history::{GAP, SAMPLE_STEP_MAX_MS, TRAFFIC_INTERVAL_MS, Traffic, rates};
use crate::view::chart::Chart;
use crate::view::text;
use crate::visit::Visit;
use kavka_cluster_client::Metadata;
use kavka_cluster_client::admin::offsets::IsolationLevel;
use kavka_concepts::TopicPartition;
use kavka_protocol::special_timestamps::LATEST;

/// Beyond this, asking for the ends of all partitions every few seconds would be felt by the brokers.
const PARTITIONS_MAX: usize = 5000;
/// Points that lie further apart than this are not joined by a line. So an interval without a produce, which
/// has no latency, leaves a gap in the graph.
const TRAFFIC_STEP_MAX_MS: i64 = TRAFFIC_INTERVAL_MS * 3 / 2;
const SAMPLING: &str = "It is sampled while this page is open.";

/// The throughput of the cluster. It is `None` if no broker tells it to this user.
pub(super) async fn of_brokers(visit: &Visit) -> Option<Html> {
    let ([bytes_in, bytes_out], coverage) = visit
        .cluster_with_short_timeouts()
        .bytes_of_clients()
        .await
        .ok()?;
    // A broker that joins the sum would look like a flood of bytes, so other brokers begin new series.
    let line = |name, bytes| {
        (
            name,
            rates(&visit.sample(&format!("bytes {name} of {:?}", coverage.nodes), bytes)),
        )
    };
    let chart = Chart {
        title: &match (coverage.nodes.len(), coverage.missing.len()) {
            (_, 0) => "Throughput of all brokers".to_owned(),
            (counted, missing) => format!("Throughput of {counted} of {} brokers", counted + missing),
        },
        lines: vec![line("in", bytes_in), line("out", bytes_out)],
        step_max_ms: SAMPLE_STEP_MAX_MS,
        unit: bytes_per_second,
        while_empty: SAMPLING,
    };
    Some(chart.card(visit.now_ms))
}

fn bytes_per_second(bytes: f64) -> String {
    format!("{}B/s", with_blank(text::amount(bytes)))
}

/// The graphs of the node that serves the console.
pub(super) struct NodeGraphs {
    pub(super) node_id: i32,
    pub(super) throughput: Html,
    pub(super) latency: Html,
}

pub(super) fn of_node(visit: &Visit) -> Option<NodeGraphs> {
    let id = visit.console.node.as_ref()?.observation.node_id();
    let history = visit.console.traffic.borrow();
    let line = |value: fn(&Traffic) -> Option<f64>| {
        Vec::from_iter(
            history
                .intervals
                .iter()
                .filter_map(|traffic| Some((traffic.end_ms, value(traffic)?))),
        )
    };
    let throughput = Chart {
        title: &format!("Throughput of broker {id}"),
        lines: vec![
            ("in", line(|traffic| Some(traffic.bytes_in))),
            ("out", line(|traffic| Some(traffic.bytes_out))),
        ],
        step_max_ms: TRAFFIC_STEP_MAX_MS,
        unit: bytes_per_second,
        while_empty: "The broker samples it every 10 seconds.",
    };
    let latency = Chart {
        title: &format!("Produce latency of broker {id}"),
        lines: vec![
            ("p99", line(|traffic| traffic.produce_ms.map(|(_, p99)| p99))),
            (
                "median",
                line(|traffic| traffic.produce_ms.map(|(median, _)| median)),
            ),
        ],
        step_max_ms: TRAFFIC_STEP_MAX_MS,
        unit: |ms| match ms {
            1000.0.. => format!("{} s", text::amount(ms / 1000.0)),
            _ => format!("{} ms", text::amount(ms)),
        },
        while_empty: "It appears when clients produce to this broker.",
    };
    Some(NodeGraphs {
        node_id: id,
        throughput: throughput.card(visit.now_ms),
        latency: latency.card(visit.now_ms),
    })
}

/// Makes an amount ready for its unit: `12` needs a blank to become `12 B/s`, but `3 k` becomes `3 kB/s`.
fn with_blank(amount: String) -> String {
    if amount.contains(' ') {
        amount
    } else {
        amount + " "
    }
}

/// The records that the topics of `metadata` receive. Only leaders for which `is_up` is true are asked.
pub(super) async fn of_records(visit: &Visit, metadata: &Metadata, is_up: impl Fn(i32) -> bool) -> Html {
    let topics = || metadata.known_topics().filter(|(_, topic)| !topic.is_internal);
    let all =
        topics().flat_map(|(name, topic)| topic.partitions.iter().map(move |partition| (name, partition)));
    let total: usize = topics().map(|(_, topic)| topic.partitions.len()).sum();
    let led = all.filter(|(_, partition)| partition.leader.is_some_and(&is_up));
    // One beyond the limit is enough to tell that there are too many.
    let led = Vec::from_iter(
        led.take(PARTITIONS_MAX + 1)
            .map(|(name, partition)| TopicPartition::new(name, partition.index)),
    );
    if led.len() > PARTITIONS_MAX {
        return html! {};
    }
    let count = led.len();
    let sum = sum_of_end_offsets(visit, led).await;
    // `sample` adds the value to the series of that name, and returns the series so far. A partition that
    // comes back would look like a flood of records, so the name changes with the number of partitions.
    let counts = match sum {
        Some(sum) => visit.sample(&format!("records of {count} partitions"), sum),
        None => Vec::new(),
    };
    let chart = Chart {
        title: &match count == total {
            true => "Records produced to all topics".to_owned(),
            false => format!(
                "Records produced to {count} of {}",
                text::counted(total, "partition")
            ),
        },
        lines: vec![("now", rates(&counts))],
        step_max_ms: SAMPLE_STEP_MAX_MS,
        unit: |records| format!("{}/s", text::amount(records)),
        while_empty: SAMPLING,
    };
    chart.card(visit.now_ms)
}

/// Returns `None` unless the end of each partition could be read.
async fn sum_of_end_offsets(visit: &Visit, partitions: Vec<TopicPartition>) -> Option<f64> {
    let ends = visit
        .cluster
        .list_offsets(partitions, LATEST, IsolationLevel::ReadUncommitted)
        .await
        .ok()?;
    ends.into_values().map(|end| Some(end.ok()? as f64)).sum()
}

/// A sum that lacks groups or partitions would look like progress, so it has a line of its own.
pub(super) fn of_lag(visit: &Visit, lag: i64, is_whole: bool) -> Html {
    let line = |name, is_drawn| {
        let value = if is_drawn { lag as f64 } else { GAP };
        (name, visit.sample(&format!("lag of all groups, {name}"), value))
    };
    let chart = Chart {
        title: "Consumer lag of all groups",
        lines: vec![line("records", is_whole), line("at least", !is_whole)],
        step_max_ms: SAMPLE_STEP_MAX_MS,
        unit: text::amount,
        while_empty: SAMPLING,
    };
    chart.card(visit.now_ms)
}
