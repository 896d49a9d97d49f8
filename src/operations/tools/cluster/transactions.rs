//! `kafka-transactions.sh`: lists, describes and aborts transactions. `commit` is kavka's own.
//!
//! The protocol has -1 for a number that is missing, and `present` turns that into `None`.

use clap::Command;
use serde_json::{Value, json};

use super::table::table;
use super::{hanging, now_ms, present, required_number};
use kavka_cluster_client::admin::transactions::{
    AbortMarker, DescribedTransaction, ProducerState, TransactionFilter,
};
use kavka_cluster_client::{Cluster, ClusterError, ClusterResult, CoordinatorKind};
use kavka_concepts::TopicPartition;
use kavka_config::java::java_order::{DEFAULT_CAPACITY, sort_by_hash};
use kavka_protocol::ErrorCode;
use kavka_shell::connection::broker_flags;
use kavka_shell::flags::{switch, value};
use kavka_shell::java_style::{joined, partition_hash};
use kavka_shell::{Call, Manner, Syntax, Tool, ToolError, ToolResult, fail, misuse};

pub(super) const TOOL: Tool = Tool {
    name: "transactions",
    classes: &["org.apache.kafka.tools.TransactionsCommand"],
    summary: "lists and describes transactions, and finds and aborts those that hang",
    syntax: Syntax::Argparse,
    old_spellings: &[],
    has_json: true,
    flags,
    main: |call| Box::pin(run(call)),
};

fn flags(command: Command) -> Command {
    let place = [
        value("topic", "TOPIC", "The topic."),
        value("partition", "INDEX", "The partition of that topic."),
    ];
    let required_place = place.clone().map(|flag| flag.required(true));
    let broker = value(
        "broker-id",
        "ID",
        "Asks the replicas on this broker, in place of the leaders.",
    );
    let version = switch(
        "version",
        "Prints the version of Apache Kafka that this tool follows.",
    );
    command.args(broker_flags()).arg(version.short('v')).subcommands([
        Command::new("list").about("Lists the transactional ids.").args([
            value(
                "duration-filter",
                "MS",
                "Only transactions that have run for longer than this.",
            ),
            value("transactional-id-pattern", "REGEX", "Only ids that match this."),
        ]),
        Command::new("describe")
            .about("Describes the transaction of one id.")
            .arg(value("transactional-id", "ID", "The transactional id.").required(true)),
        Command::new("describe-producers")
            .about("Lists the producers that a partition knows.")
            .args(&required_place)
            .arg(&broker),
        Command::new("abort")
            .about("Aborts a hanging transaction in one partition.")
            .args(&required_place)
            .args([
                value(
                    "start-offset",
                    "OFFSET",
                    "Where the transaction begins, as find-hanging prints it.",
                ),
                value(
                    "producer-id",
                    "ID",
                    "In place of --start-offset, together with both epochs.",
                ),
                value("producer-epoch", "EPOCH", "The epoch of that producer."),
                value("coordinator-epoch", "EPOCH", "The epoch of its coordinator."),
            ]),
        Command::new("commit")
            .about("Commits a hanging transaction in one partition, if its coordinator proves the commit.")
            .args(required_place)
            .arg(value("start-offset", "OFFSET", "Where the transaction begins.").required(true)),
        Command::new("find-hanging")
            .about("Lists open transactions that no coordinator will end. It needs --topic or --broker-id.")
            .args(place)
            .arg(broker)
            .arg(value(
                "max-transaction-timeout",
                "MINUTES",
                "Skips transactions that wrote within this time. The default is 15.",
            )),
        Command::new("forceTerminateTransaction")
            .about("Aborts the open transaction of one id, and fences its producer.")
            .arg(value("transactionalId", "ID", "The transactional id.").required(true)),
    ])
}

async fn run(call: &Call) -> ToolResult {
    let Some(subcommand) = call.flags.subcommand() else {
        misuse!("A subcommand is required, such as list or find-hanging.");
    };
    let cluster = call.cluster()?;
    match subcommand {
        "list" => list(call, &cluster).await,
        "describe" => describe(call, &cluster).await,
        "describe-producers" => describe_producers(call, &cluster).await,
        "abort" => abort(call, &cluster).await,
        "commit" => commit(call, &cluster).await,
        "find-hanging" => hanging::find(call, &cluster).await,
        _ => {
            let id = call.flags.required("transactionalId")?;
            let result = cluster.fence_producer(id).await;
            result.map_err(failed_to(format!("force terminate transactionalId `{id}`")))
        }
    }
}

pub(super) fn failed_to(step: impl std::fmt::Display) -> impl FnOnce(ClusterError) -> ToolError {
    move |error| ToolError::Failed(format!("Failed to {step}: {error}"))
}

fn or_none(value: Option<i64>) -> String {
    value.map_or("None".to_owned(), |value| value.to_string())
}

async fn list(call: &Call, cluster: &Cluster) -> ToolResult {
    let pattern = call.flags.text("transactional-id-pattern")?;
    let filter = TransactionFilter {
        producer_ids: Vec::new(),
        longer_than_ms: call
            .flags
            .milliseconds::<i64>("duration-filter")?
            .and_then(present),
        pattern: pattern.filter(|pattern| !pattern.is_empty()).map(str::to_owned),
    };
    let lists = cluster.list_transactions(&filter).await;
    let mut lists = Vec::from_iter(lists.map_err(failed_to("list transactions"))?);
    // Kafka's tool prints in the order of Java's hash tables, which `sort_by_hash` imitates.
    sort_by_hash(&mut lists, DEFAULT_CAPACITY, |(broker, _)| broker.cast_unsigned());
    let listed = lists
        .iter()
        .flat_map(|(broker, list)| list.iter().map(move |transaction| (broker, transaction)));
    if call.out.is_json() {
        let transactions = listed.map(|(broker, transaction)| {
            json!({
                "transactional_id": transaction.transactional_id, "coordinator_id": broker,
                "producer_id": transaction.producer_id,
                "state": transaction.state,
            })
        });
        call.out
            .json(&json!({ "transactions": Value::from_iter(transactions) }));
        return Ok(());
    }
    let rows = listed.map(|(broker, transaction)| {
        [
            transaction.transactional_id.clone(),
            broker.to_string(),
            transaction.producer_id.to_string(),
            transaction.state.clone(),
        ]
    });
    call.out.print(&table(
        ["TransactionalId", "Coordinator", "ProducerId", "TransactionState"],
        rows,
    ));
    Ok(())
}

async fn describe(call: &Call, cluster: &Cluster) -> ToolResult {
    let id = call.flags.required("transactional-id")?;
    let described = cluster.describe_transaction(id).await;
    let mut transaction = described.map_err(failed_to(format!(
        "describe transaction state of transactional-id `{id}`"
    )))?;
    let coordinator = cluster.coordinator(CoordinatorKind::Transaction, id).await?.id;
    let duration_ms = transaction.start_time_ms.map(|start| now_ms() - start);
    if call.out.is_json() {
        transaction.partitions.sort();
        let partitions = transaction
            .partitions
            .iter()
            .map(|name| json!({ "topic": &*name.topic, "partition": name.partition }));
        call.out.json(&json!({
            "coordinator_id": coordinator, "transactional_id": id, "producer_id": transaction.producer_id,
            "producer_epoch": transaction.producer_epoch, "state": transaction.state,
            "timeout_ms": transaction.timeout_ms,
            "start_time_ms": transaction.start_time_ms, "duration_ms": duration_ms,
            "partitions": Value::from_iter(partitions),
        }));
        return Ok(());
    }
    sort_by_hash(&mut transaction.partitions, DEFAULT_CAPACITY, partition_hash);
    let columns = [
        ("CoordinatorId", coordinator.to_string()),
        ("TransactionalId", id.to_owned()),
        ("ProducerId", transaction.producer_id.to_string()),
        ("ProducerEpoch", transaction.producer_epoch.to_string()),
        ("TransactionState", transaction.state),
        ("TransactionTimeoutMs", transaction.timeout_ms.to_string()),
        (
            "CurrentTransactionStartTimeMs",
            or_none(transaction.start_time_ms),
        ),
        ("TransactionDurationMs", or_none(duration_ms)),
        ("TopicPartitions", joined(&transaction.partitions, ",")),
    ];
    call.out.print(&table(
        columns.each_ref().map(|(header, _)| *header),
        [columns.map(|(_, cell)| cell)],
    ));
    Ok(())
}

fn named_partition(call: &Call) -> ToolResult<TopicPartition> {
    Ok(TopicPartition::new(
        call.flags.required("topic")?,
        required_number(call, "partition")?,
    ))
}

async fn producers_of(
    cluster: &Cluster,
    partition: &TopicPartition,
    broker: Option<i32>,
) -> ClusterResult<Vec<ProducerState>> {
    let mut described = cluster
        .describe_producers(std::slice::from_ref(partition), broker)
        .await?;
    described.remove(partition).unwrap_or(Ok(Vec::new()))
}

pub(super) fn producer_json(producer: &ProducerState) -> Value {
    json!({
        "producer_id": producer.producer_id.0, "producer_epoch": producer.producer_epoch,
        "coordinator_epoch": present(producer.coordinator_epoch),
        "last_sequence": present(producer.last_sequence), "last_timestamp": present(producer.last_timestamp),
        "start_offset": present(producer.current_txn_start_offset),
    })
}

async fn describe_producers(call: &Call, cluster: &Cluster) -> ToolResult {
    let (partition, broker) = (named_partition(call)?, call.flags.number("broker-id")?);
    let replica = broker.map_or("leader".to_owned(), |id| format!("broker {id}"));
    let producers = producers_of(cluster, &partition, broker).await;
    let producers = producers.map_err(failed_to(format!(
        "describe producers for partition {partition} on {replica}"
    )))?;
    if call.out.is_json() {
        call.out
            .json(&json!({ "producers": Value::from_iter(producers.iter().map(producer_json)) }));
        return Ok(());
    }
    let headers = [
        "ProducerId",
        "ProducerEpoch",
        "LatestCoordinatorEpoch",
        "LastSequence",
        "LastTimestamp",
        "CurrentTransactionStartOffset",
    ];
    let rows = producers.iter().map(|producer| {
        [
            producer.producer_id.0.to_string(),
            producer.producer_epoch.to_string(),
            // Any negative epoch means that there is none, and is shown as -1.
            producer.coordinator_epoch.max(-1).to_string(),
            producer.last_sequence.to_string(),
            producer.last_timestamp.to_string(),
            or_none(present(producer.current_txn_start_offset)),
        ]
    });
    call.out.print(&table(headers, rows));
    Ok(())
}

async fn abort(call: &Call, cluster: &Cluster) -> ToolResult {
    let partition = named_partition(call)?;
    let marker = match (
        call.flags.number("start-offset")?,
        call.flags.number("producer-id")?,
    ) {
        (Some(offset), _) => {
            let marker = marker_for(cluster, &partition, offset).await?;
            guard_proven_commit(call, cluster, &partition, offset, marker).await?;
            marker
        }
        (None, Some(producer_id)) => AbortMarker {
            producer_id,
            producer_epoch: required_number(call, "producer-epoch")?,
            coordinator_epoch: epoch_for_marker(required_number::<i32>(call, "coordinator-epoch")?),
        },
        (None, None) => misuse!(
            "The transaction to abort must be identified either with --start-offset or with --producer-id, \
             --producer-epoch, and --coordinator-epoch"
        ),
    };
    let result = cluster.write_abort_marker(&partition, marker).await;
    result.map_err(failed_to(format!(
        "abort transaction of producer {} in {partition}",
        marker.producer_id
    )))
}

/// Tells of a `doubt` that remains because the coordinators' state could not be read. It fails if ACLs hide
/// that state. Otherwise it only warns, because a transaction must be abortable also while a broker is down.
pub(super) fn report_doubt(call: &Call, doubt: &str, error: &ClusterError) -> ToolResult {
    if call.manner == Manner::Kavka && error.code() == ErrorCode::TransactionalIdAuthorizationFailed {
        fail!("{doubt}: {error} Run the command as a user who may.");
    }
    call.out.warn(&format!("{doubt}: {error}"));
    Ok(())
}

/// Under its stock name the tool aborts as Kafka's does, so it only warns.
async fn guard_proven_commit(
    call: &Call,
    cluster: &Cluster,
    partition: &TopicPartition,
    offset: i64,
    marker: AbortMarker,
) -> ToolResult {
    let proof = proof_of_commit(cluster, partition, offset, marker.producer_id).await;
    if let Err(error) = &proof {
        let doubt = "The transaction may have been committed, but the proof of that cannot be read";
        report_doubt(call, doubt, error)?;
    }
    let Ok(Some(record)) = proof else {
        return Ok(());
    };
    let harm = format!(
        "The transaction {} was committed, and an abort hides its records in {partition} for good.",
        record.transactional_id
    );
    if call.manner == Manner::Kavka {
        fail!("{harm} Use `commit`. To abort it all the same, name it by --producer-id and both epochs.");
    }
    call.out.warn(&harm);
    Ok(())
}

async fn commit(call: &Call, cluster: &Cluster) -> ToolResult {
    let (partition, offset) = (named_partition(call)?, required_number(call, "start-offset")?);
    let open = marker_for(cluster, &partition, offset).await?;
    let step = format!(
        "commit transaction of producer {} in {partition}",
        open.producer_id
    );
    let proof = proof_of_commit(cluster, &partition, offset, open.producer_id).await;
    let Some(record) = proof.map_err(failed_to(&step))? else {
        fail!("Failed to {step}: no coordinator proves that it was committed. Nothing was written.");
    };
    let written = cluster.repeat_commit_marker(&partition, &record, open.coordinator_epoch);
    written.await.map_err(failed_to(&step))
}

async fn proof_of_commit(
    cluster: &Cluster,
    partition: &TopicPartition,
    first_offset: i64,
    producer_id: i64,
) -> ClusterResult<Option<DescribedTransaction>> {
    let filter = TransactionFilter {
        producer_ids: vec![producer_id],
        ..Default::default()
    };
    let lists = cluster.list_transactions(&filter).await?;
    let Some(listed) = lists.values().flatten().next() else {
        // Only kavka's coordinators give a proof, and only kavka takes copies.
        for broker in lists.keys() {
            if cluster.takes_copies(*broker).await? {
                return cluster.check_transactions_are_listed().await.map(|()| None);
            }
        }
        return Ok(None);
    };
    let record = cluster.describe_transaction(&listed.transactional_id).await?;
    let metadata = cluster.metadata(Some(&[&*partition.topic])).await?;
    let is_proven = cluster
        .is_commit_proven(&metadata, &record, partition, first_offset)
        .await?;
    Ok((is_proven && record.producer_id == producer_id).then_some(record))
}

/// A producer has the coordinator epoch -1 until the partition gets its first marker. A marker has 0 then.
fn epoch_for_marker(coordinator_epoch: i32) -> i32 {
    coordinator_epoch.max(0)
}

/// The marker that aborts the open transaction which begins at `start_offset`.
async fn marker_for(
    cluster: &Cluster,
    partition: &TopicPartition,
    start_offset: i64,
) -> ToolResult<AbortMarker> {
    let producers = producers_of(cluster, partition, None).await;
    let producers = producers.map_err(failed_to(format!(
        "validate producer state for partition {partition}"
    )))?;
    let Some(found) = producers
        .iter()
        .find(|producer| present(producer.current_txn_start_offset) == Some(start_offset))
    else {
        fail!(
            "Could not find any open transactions starting at offset {start_offset} on partition {partition}"
        );
    };
    Ok(AbortMarker {
        producer_id: found.producer_id.0,
        producer_epoch: found.producer_epoch.try_into().unwrap_or(i16::MAX),
        coordinator_epoch: epoch_for_marker(found.coordinator_epoch),
    })
}
