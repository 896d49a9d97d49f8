//! `log-dirs` describes the log directories of brokers, and the replicas in them.

use std::collections::{BTreeSet, HashSet};

use clap::Command;
use futures_util::future::join_all;
use serde_json::{Value, json};

use kavka_cluster_client::ClusterError;
use kavka_cluster_client::admin::log_dirs::{LogDir, StoredReplica};
use kavka_config::java::java_order::{java_hash, sort_by_hash};
use kavka_shell::connection::broker_flags;
use kavka_shell::flags::{switch, value};
use kavka_shell::java_style::{joined, sort_by_partition_hash};
use kavka_shell::{Call, Syntax, Tool, ToolResult, fail, misuse, say};

pub(super) const TOOL: Tool = Tool {
    name: "log-dirs",
    classes: &[
        "org.apache.kafka.tools.LogDirsCommand",
        "kafka.admin.LogDirsCommand",
    ],
    summary: "shows which replicas each log directory holds, and their sizes",
    syntax: Syntax::Jopt,
    old_spellings: &[],
    has_json: true,
    flags,
    main: |call| Box::pin(run(call)),
};

fn flags(command: Command) -> Command {
    command.args(broker_flags()).args([
        switch(
            "describe",
            "Describes the log directories. This flag is required.",
        ),
        value("broker-list", "ID,...", "Only these brokers."),
        value("topic-list", "NAME,...", "Only the replicas of these topics."),
    ])
}

async fn run(call: &Call) -> ToolResult {
    if !call.flags.has("describe") {
        misuse!("Missing required argument \"[describe]\"");
    }
    let topics = call.flags.text("topic-list")?.unwrap_or_default().split(',');
    let topics: HashSet<&str> = topics.filter(|name| !name.is_empty()).collect();
    let wanted = super::broker_list(call.flags.text("broker-list")?.unwrap_or_default())?;
    let cluster = super::cluster_as(call, "log-dirs-tool")?;
    let running: Vec<i32> = cluster.nodes().await?.iter().map(|node| node.id).collect();
    let brokers = chosen_brokers(wanted, running)?;
    if !call.out.is_json() {
        say!(call, "Querying brokers for log directories information");
    }
    let answers = join_all(brokers.iter().map(|id| cluster.describe_log_dirs(*id))).await;
    let mut described = Vec::new();
    for (id, answer) in brokers.iter().zip(answers) {
        let log_dirs = answer?;
        for LogDir { path, error, .. } in &log_dirs {
            if let Some(error) = error {
                call.out
                    .problem_on_stderr(&format!("{path} on broker {id}: {error}"));
            }
        }
        described.push((*id, log_dirs));
    }
    match call.out.is_json() {
        true => print_json(call, described, &topics),
        false => {
            say!(
                call,
                "Received log directory information from brokers {}",
                joined(&brokers, ",")
            );
            say!(call, "{}", stock_text(described, &topics));
        }
    }
    Ok(())
}

/// The `wanted` brokers, or all that run if none is wanted. They are sorted as in a `HashSet`, because
/// Java's order decides which broker's failure is reported.
fn chosen_brokers(wanted: Vec<i32>, running: Vec<i32>) -> ToolResult<Vec<i32>> {
    let known: BTreeSet<i32> = running.iter().copied().collect();
    let unknown: BTreeSet<&i32> = wanted.iter().filter(|id| !known.contains(id)).collect();
    if !unknown.is_empty() {
        fail!(
            "ERROR: The given brokers do not exist from --broker-list: {}. Current existent brokers: {}",
            joined(unknown, ","),
            joined(known, ",")
        );
    }
    Ok(super::as_java_set(if wanted.is_empty() {
        running
    } else {
        wanted
    }))
}

/// Keeps the replicas of `topics`, or all replicas if `topics` is empty.
fn keep_topics(replicas: &mut Vec<StoredReplica>, topics: &HashSet<&str>) {
    replicas.retain(|replica| topics.is_empty() || topics.contains(&*replica.partition.topic));
}

/// The JSON that Kafka's tool prints. Scripts cut it with text tools, so it is written by hand, with keys and
/// entries in the order of Java's hash tables. That order depends on the initial capacity of a table.
fn stock_text(mut brokers: Vec<(i32, Vec<LogDir>)>, topics: &HashSet<&str>) -> String {
    let replica_text = |it: &StoredReplica| {
        format!(
            r#"{{"partition":{},"size":{},"offsetLag":{},"isFuture":{}}}"#,
            json!(it.partition.to_string()),
            it.size_bytes,
            it.offset_lag,
            it.is_future
        )
    };
    let log_dir_text = |it: &LogDir| {
        format!(
            r#"{{"partitions":[{}],"error":{},"logDir":{}}}"#,
            joined(it.replicas.iter().map(replica_text), ","),
            json!(it.error.as_ref().map(ClusterError::java_class)),
            json!(it.path)
        )
    };
    let capacity = brokers.len();
    sort_by_hash(&mut brokers, capacity, |(id, _)| id.cast_unsigned());
    let brokers = brokers.into_iter().map(|(id, mut log_dirs)| {
        for LogDir { replicas, .. } in &mut log_dirs {
            // Kafka's tool has all replicas in one hash table, and copies the wanted ones into another. The
            // second may be smaller and so have another order, which is why they are sorted twice.
            sort_by_partition_hash(replicas, |replica| &replica.partition);
            keep_topics(replicas, topics);
            sort_by_partition_hash(replicas, |replica| &replica.partition);
        }
        let capacity = log_dirs.len();
        sort_by_hash(&mut log_dirs, capacity, |it| java_hash(&it.path));
        format!(
            r#"{{"broker":{id},"logDirs":[{}]}}"#,
            joined(log_dirs.iter().map(log_dir_text), ",")
        )
    });
    format!(r#"{{"brokers":[{}],"version":1}}"#, joined(brokers, ","))
}

fn print_json(call: &Call, mut brokers: Vec<(i32, Vec<LogDir>)>, topics: &HashSet<&str>) {
    brokers.sort_by_key(|(id, _)| *id);
    let mut entries = Vec::new();
    for (id, mut log_dirs) in brokers {
        log_dirs.sort_by(|one, other| one.path.cmp(&other.path));
        for mut log_dir in log_dirs {
            keep_topics(&mut log_dir.replicas, topics);
            entries.push(to_json(id, log_dir));
        }
    }
    call.out.json(&json!({"log_dirs": entries}));
}

fn to_json(broker: i32, mut log_dir: LogDir) -> Value {
    log_dir
        .replicas
        .sort_by(|one, other| one.partition.cmp(&other.partition));
    let replicas = log_dir.replicas.iter().map(|it| {
        json!({
            "topic": &*it.partition.topic,
            "partition": it.partition.partition,
            "size_bytes": it.size_bytes,
            "offset_lag": it.offset_lag,
            "is_future": it.is_future,
        })
    });
    json!({
        "broker": broker,
        "path": log_dir.path,
        "error": log_dir.error.as_ref().map(ToString::to_string),
        "total_bytes": log_dir.total_bytes,
        "usable_bytes": log_dir.usable_bytes,
        "is_cordoned": log_dir.is_cordoned,
        "replicas": replicas.collect::<Vec<_>>(),
    })
}
