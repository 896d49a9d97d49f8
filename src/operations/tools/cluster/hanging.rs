//! `kafka-transactions.sh find-hanging`.
//!
//! A transaction hangs if it is open in a partition, but no coordinator has that partition in a transaction
//! of its producer. Nothing will end it, so consumers with `read_committed` cannot pass it.
//!
//! Kafka's tool iterates over hash maps, and their order shows in its output. This tool sorts its lists into
//! the same order, which the comments call "Java's order".

use std::collections::{HashMap, HashSet};

use futures_util::StreamExt;
use serde_json::{Value, json};

use super::now_ms;
use super::table::table;
use super::transactions::{failed_to, producer_json, report_doubt};
use kavka_cluster_client::admin::transactions::{ProducerState, TransactionFilter};
use kavka_cluster_client::{Cluster, ClusterResult, overlapped};
use kavka_concepts::TopicPartition;
use kavka_concepts::copy_append::PRODUCER_ID_SHIFT;
use kavka_config::java::java_order::{DEFAULT_CAPACITY, sort_as_java_hash_map, sort_by_hash};
use kavka_protocol::ErrorCode;
use kavka_shell::java_style::{distinct, partition_hash};
use kavka_shell::{Call, Manner, ToolError, ToolResult, duration, misuse};

const PARTITIONS_PER_REQUEST: usize = 500;
const MINUTE_MS: i64 = 60_000;
const MAX_TRANSACTION_TIMEOUT_DEFAULT_MS: i64 = 15 * MINUTE_MS;

type OpenTransaction = (TopicPartition, ProducerState);

pub(super) async fn find(call: &Call, cluster: &Cluster) -> ToolResult {
    let (topic, broker) = (call.flags.text("topic")?, call.flags.number("broker-id")?);
    let given_ms = call
        .flags
        .parsed("max-transaction-timeout", |text| match text.parse::<i32>() {
            Ok(minutes) => Some(i64::from(minutes) * MINUTE_MS),
            Err(_) => duration::parse_ms(text),
        })?;
    let timeout_ms = given_ms.unwrap_or(MAX_TRANSACTION_TIMEOUT_DEFAULT_MS);
    let partitions = match (topic, call.flags.number("partition")?) {
        (None, _) if broker.is_none() => {
            misuse!(
                "The `find-hanging` command requires either --topic or --broker-id to limit the \
                 scope of the search"
            )
        }
        (None, Some(_)) => misuse!("The --partition argument requires --topic to be provided"),
        (Some(topic), Some(index)) => vec![TopicPartition::new(topic, index)],
        (topic, None) => partitions_of(cluster, topic, broker)
            .await
            .map_err(failed_to("describe topics"))?,
    };
    let written_before_ms = now_ms() - timeout_ms;
    let open = open_transactions(cluster, partitions, broker, written_before_ms).await;
    let mut open = open.map_err(failed_to("describe producers"))?;
    remove_mirrored(cluster, &mut open)
        .await
        .map_err(failed_to("describe configs"))?;
    let producer_ids = distinct(open.iter().map(|(_, producer)| producer.producer_id.0).collect());
    let tracked = tracked_by_coordinators(cluster, &producer_ids)
        .await
        .map_err(failed_to("describe transactions"))?;
    open.retain(|(partition, producer)| !tracked.contains(&(producer.producer_id.0, partition.clone())));
    if !open.is_empty()
        && let Err(error) = cluster.check_transactions_are_listed().await
    {
        report_doubt(call, "Whether the open transactions hang cannot be told", &error)?;
    }
    let has_found = !open.is_empty();
    print(call, open, producer_ids);
    match has_found && call.manner == Manner::Kavka {
        true => Err(ToolError::Exit(2)),
        false => Ok(()),
    }
}

/// A copied transaction has no coordinator here, and its mirror or restore ends it. So it hangs only if its
/// topic is known to have no mark.
async fn remove_mirrored(cluster: &Cluster, open: &mut Vec<OpenTransaction>) -> ClusterResult<()> {
    let is_copied = |(_, producer): &OpenTransaction| producer.producer_id.0 >= PRODUCER_ID_SHIFT;
    let topics = open
        .iter()
        .filter(|it| is_copied(it))
        .map(|(partition, _)| &*partition.topic);
    let marks = cluster.marks(&distinct(topics.collect())).await?;
    open.retain(|it| !is_copied(it) || marks.get(&*it.0.topic) == Some(&false));
    Ok(())
}

async fn partitions_of(
    cluster: &Cluster,
    topic: Option<&str>,
    broker: Option<i32>,
) -> ClusterResult<Vec<TopicPartition>> {
    let metadata = cluster.metadata(topic.as_ref().map(std::slice::from_ref)).await?;
    let mut topics = Vec::from_iter(metadata.topics);
    // Java's order decides which topic's failure is reported, and which partitions share a request.
    sort_as_java_hash_map(&mut topics, |(name, _)| name);
    let mut found = Vec::new();
    for (name, topic) in topics {
        let partitions = topic?.partitions.into_iter();
        let hosted = partitions.filter(|partition| broker.is_none_or(|id| partition.replicas.contains(&id)));
        found.extend(hosted.map(|partition| TopicPartition::new(name.as_str(), partition.index)));
    }
    Ok(found)
}

async fn open_transactions(
    cluster: &Cluster,
    mut partitions: Vec<TopicPartition>,
    broker: Option<i32>,
    written_before_ms: i64,
) -> ClusterResult<Vec<OpenTransaction>> {
    let mut open = Vec::new();
    for chunk in partitions.chunks_mut(PARTITIONS_PER_REQUEST) {
        // Java's order decides which partition's failure is reported.
        let map_capacity = chunk.len();
        sort_by_hash(chunk, map_capacity, partition_hash);
        let mut described = cluster.describe_producers(chunk, broker).await?;
        for partition in &*chunk {
            let Some(producers) = described.remove(partition) else {
                continue;
            };
            for producer in producers? {
                let has_open_transaction = producer.current_txn_start_offset >= 0;
                if has_open_transaction && producer.last_timestamp < written_before_ms {
                    open.push((partition.clone(), producer));
                }
            }
        }
    }
    Ok(open)
}

/// The producer ids and partitions of the transactions that coordinators have for these producers.
async fn tracked_by_coordinators(
    cluster: &Cluster,
    producer_ids: &[i64],
) -> ClusterResult<HashSet<(i64, TopicPartition)>> {
    let mut tracked = HashSet::new();
    if producer_ids.is_empty() {
        return Ok(tracked);
    }
    let filter = TransactionFilter {
        producer_ids: producer_ids.to_vec(),
        ..Default::default()
    };
    let lists = cluster.list_transactions(&filter).await?;
    let mut described = overlapped(lists.values().flatten().map(|listed| async move {
        let found = cluster.describe_transaction(&listed.transactional_id).await;
        (listed.producer_id, found)
    }));
    while let Some((producer_id, found)) = described.next().await {
        match found {
            Ok(found) => tracked.extend(found.partitions.into_iter().map(|it| (producer_id, it))),
            Err(error) if error.code() == ErrorCode::TransactionalIdNotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(tracked)
}

/// Puts the transactions into the order of Kafka's tool, which keeps them in a `HashMap` by producer id.
/// `ids` are the keys of that map, in the order of their insertion.
fn sort_as_java_does(hanging: &mut [OpenTransaction], mut ids: Vec<i64>) {
    // Kafka's tool inserts with `computeIfAbsent`, which puts a later key at the front of its bucket.
    ids.reverse();
    // The hash is Java's `Long.hashCode`.
    sort_by_hash(&mut ids, DEFAULT_CAPACITY, |id| (id ^ (id >> 32)) as u32);
    let ranks: HashMap<i64, usize> = ids.into_iter().zip(0..).collect();
    hanging.sort_by_key(|(_, producer)| ranks.get(&producer.producer_id.0));
}

/// `producer_ids` decide the order of the rows. They include the producers whose transactions do not hang.
fn print(call: &Call, mut hanging: Vec<OpenTransaction>, producer_ids: Vec<i64>) {
    sort_as_java_does(&mut hanging, producer_ids);
    let now_ms = now_ms();
    let duration_ms = |producer: &ProducerState| now_ms.saturating_sub(producer.last_timestamp);
    if call.out.is_json() {
        let transactions = hanging.iter().map(|(partition, producer)| {
            let mut document = producer_json(producer);
            document["topic"] = json!(&*partition.topic);
            document["partition"] = json!(partition.partition);
            document["duration_ms"] = json!(duration_ms(producer));
            document
        });
        return call
            .out
            .json(&json!({ "transactions": Value::from_iter(transactions) }));
    }
    let headers = [
        "Topic",
        "Partition",
        "ProducerId",
        "ProducerEpoch",
        "CoordinatorEpoch",
        "StartOffset",
        "LastTimestamp",
        "Duration(min)",
    ];
    let rows = hanging.iter().map(|(partition, producer)| {
        [
            partition.topic.to_string(),
            partition.partition.to_string(),
            producer.producer_id.0.to_string(),
            producer.producer_epoch.to_string(),
            producer.coordinator_epoch.max(-1).to_string(),
            producer.current_txn_start_offset.to_string(),
            producer.last_timestamp.to_string(),
            (duration_ms(producer) / MINUTE_MS).to_string(),
        ]
    });
    call.out.print(&table(headers, rows));
}
