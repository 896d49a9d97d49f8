//! The client and the subscription that a command line describes, and the signals that end a consumer.

use std::time::Duration;

use clap::Arg;

use kavka_cluster_client::consumer::{RecordSource, Subscription};
use kavka_cluster_client::{Cluster, ClusterResult, Properties};
use kavka_config::java::java_pattern;
use kavka_io::signals::StopSignals;
use kavka_shell::flags::value;
use kavka_shell::{Call, Manner, ToolError, ToolResult, misuse};

/// Java's consumers wait for their cluster for ever, and the scripts that start them rely on that. So
/// under its stock name, such as `kafka-console-consumer.sh`, a tool waits this long.
const STOCK_FIRST_CONTACT_TIMEOUT: Duration = Duration::from_secs(1 << 30);

pub(super) fn topic_flag() -> Arg {
    value("topic", "TOPIC", "The topic to read.")
}

pub(super) fn subscription_flags() -> [Arg; 2] {
    [
        topic_flag(),
        value(
            "include",
            "PATTERN",
            "Reads all topics whose whole name matches this regular expression.",
        ),
    ]
}

pub(super) fn subscription(call: &Call) -> ToolResult<Subscription> {
    if call.flags.exactly_one(&["topic", "include"])? == "topic" {
        return Ok(Subscription::Topic(topic(call)?.to_owned()));
    }
    let pattern = call.flags.required("include")?;
    match java_pattern::compile_whole(pattern) {
        Some(expression) if !pattern.is_empty() => Ok(Subscription::Pattern(expression)),
        _ => misuse!("`{pattern}` is not a regular expression that kavka can run."),
    }
}

pub(super) fn topic(call: &Call) -> ToolResult<&str> {
    match call.flags.required("topic")? {
        topic if topic.trim().is_empty() => misuse!("The name of the topic is empty."),
        topic => Ok(topic),
    }
}

/// The client that [`Call::cluster_with`] makes, with a consumer's patience and its receive buffer.
pub(super) fn cluster(call: &Call, properties: &Properties) -> ToolResult<Cluster> {
    let mut settings = call.cluster_with(properties)?.settings().clone();
    if call.manner == Manner::Stock && properties.text("default.api.timeout.ms").is_none() {
        settings.first_contact_timeout = STOCK_FIRST_CONTACT_TIMEOUT;
    }
    let buffer_bytes: Option<i32> = properties.number("receive.buffer.bytes")?;
    // A negative size leaves the buffer to the system.
    let buffer_bytes = buffer_bytes.and_then(|bytes| u32::try_from(bytes).ok());
    settings.connector = settings.connector.with_receive_buffer(buffer_bytes);
    Ok(Cluster::new(settings))
}

/// Runs `source` while `work` uses it. Returns the result of `work`, and the result of the last commit.
///
/// `work` must watch [`StopSignals`] of its own, and end at the first signal. A second signal ends the tool
/// here, even if the cluster does not answer the last commit.
pub(super) async fn drive<T>(
    source: &impl RecordSource,
    work: impl Future<Output = T>,
) -> ToolResult<(T, ClusterResult<()>)> {
    let mut signals = StopSignals::listen_in_tool()?;
    let second_signal = async {
        signals.next().await;
        signals.next_after_grace().await.exit_code()
    };
    tokio::select! {
        ended = source.drive(work) => Ok(ended),
        code = second_signal => Err(ToolError::Exit(code)),
    }
}
