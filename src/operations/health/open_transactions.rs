//! Asks the coordinators about the transactions that leaders report as open.
//!
//! A hanging transaction is ended in its partition, which would tear apart one that a coordinator will still
//! end. So a transaction counts as hanging only if all coordinators have denied it twice, and its leader
//! still had it open after each time.

use std::collections::HashMap;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt};

use super::overview::{OpenTransaction, TransactionOwner};
use kavka_cluster_client::admin::transactions::{DescribedTransaction, is_unfinished};
use kavka_cluster_client::{Cluster, ClusterResult, Metadata, Node};
use kavka_concepts::node_report::{NodeReport, TroubleKind};

/// While a coordinator moves, neither its old broker nor its new one may list its transactions for a moment.
const SECOND_LOOK_DELAY: Duration = Duration::from_secs(1);
/// Each proof of a commit fetches a batch.
const PROOFS_AT_ONCE: usize = 8;

/// `brokers` has each running broker with its report, which lists the transactions that are open in the
/// partitions that it leads. Each transaction begins with the owner `Nobody`. The coordinators are asked up
/// to twice, and `Nobody` stays only if they deny the transaction both times, and prove no commit.
pub async fn ask(
    cluster: &Cluster,
    brokers: &[(&Node, &ClusterResult<Option<NodeReport>>)],
    metadata: &ClusterResult<Metadata>,
) -> Vec<OpenTransaction> {
    let reports = brokers.iter().flat_map(|(_, report)| report.iter().flatten());
    let mut open = Vec::from_iter(reports.flat_map(open_in));
    let answering = brokers.iter().filter(|(_, report)| report.is_ok());
    let clients = Vec::from_iter(answering.map(|(node, _)| cluster.only_at(node.address.clone())));
    let is_visible = |topic: &str| {
        metadata
            .as_ref()
            .is_ok_and(|metadata| metadata.topic(topic).is_ok())
    };
    let mut records = Vec::new();
    for delay in [Duration::ZERO, SECOND_LOOK_DELAY] {
        if open.iter().any(OpenTransaction::has_no_owner) {
            tokio::time::sleep(delay).await;
            records = look_for_owners(&clients, &is_visible, &mut open).await;
        }
    }
    let hanging = open.iter_mut().filter(|transaction| transaction.has_no_owner());
    let searches = hanging.map(|transaction| look_for_commit(cluster, metadata, &records, transaction));
    stream::iter(searches)
        .for_each_concurrent(PROOFS_AT_ONCE, |search| search)
        .await;
    open
}

/// A proof that cannot be read may still exist, so the owner is `Unknown` then.
async fn look_for_commit(
    cluster: &Cluster,
    metadata: &ClusterResult<Metadata>,
    records: &[DescribedTransaction],
    open: &mut OpenTransaction,
) {
    for record in records.iter().filter(|it| it.producer_id == open.producer_id) {
        open.id_and_state = Some((record.transactional_id.clone(), record.state.clone()));
        let is_proven = match metadata {
            Ok(metadata) => {
                cluster
                    .is_commit_proven(metadata, record, &open.partition, open.first_offset)
                    .await
            }
            Err(error) => Err(error.clone()),
        };
        match is_proven {
            Ok(false) => {}
            Ok(true) => {
                let transactional_id = record.transactional_id.clone();
                open.owner = TransactionOwner::Committed { transactional_id };
                return;
            }
            Err(error) => {
                open.owner = TransactionOwner::Unknown(format!("its first record cannot be read: {error}"))
            }
        }
    }
}

fn open_in(report: &NodeReport) -> impl Iterator<Item = OpenTransaction> {
    report.troubles.iter().filter_map(|trouble| match &trouble.kind {
        TroubleKind::OpenTransaction {
            partition,
            producer_id,
            first_offset,
        } => Some(OpenTransaction {
            partition: partition.into(),
            producer_id: *producer_id,
            first_offset: *first_offset,
            last_batch_ms: trouble.since_ms,
            now_ms: report.now_ms,
            owner: TransactionOwner::Nobody,
            id_and_state: None,
        }),
        _ => None,
    })
}

/// Asks once about each transaction without an owner. The transaction gets its coordinator as the owner, or
/// `Unknown` if the answers may be incomplete. It is removed if its leader no longer reports it as open.
/// Returns the coordinators' records of these producers.
async fn look_for_owners(
    brokers: &[Cluster],
    is_visible: &dyn Fn(&str) -> bool,
    open: &mut Vec<OpenTransaction>,
) -> Vec<DescribedTransaction> {
    let without_owner = open.iter().filter(|transaction| transaction.has_no_owner());
    let producer_ids = Vec::from_iter(without_owner.map(|transaction| transaction.producer_id));
    let listed = join_all(
        brokers
            .iter()
            .map(|broker| broker.own_transactions_of(&producer_ids)),
    )
    .await;
    assign_owners(&listed, is_visible, open);
    if !open.iter().any(OpenTransaction::has_no_owner) {
        return Vec::new();
    }
    // The leaders are asked again, because a transaction may have ended before the coordinators answered.
    let answers = join_all(brokers.iter().map(Cluster::node_report)).await;
    let reports = Vec::from_iter(answers.iter().flatten().flatten());
    let list_failure = listed.iter().find_map(|list| list.as_ref().err());
    let report_failure = answers.iter().find_map(|answer| answer.as_ref().err());
    let doubt = match list_failure.or(report_failure) {
        Some(error) => Some(format!("a broker has not answered: {error}")),
        None => NodeReport::gap_in_transactions(&reports),
    };
    if let Some(reason) = doubt {
        for transaction in open.iter_mut().filter(|transaction| transaction.has_no_owner()) {
            transaction.owner = TransactionOwner::Unknown(reason.clone());
        }
    }
    remove_ended(&reports, open);
    listed.into_iter().flatten().flatten().collect()
}

/// Gives each transaction without an owner the coordinator that has listed it, if there is one.
fn assign_owners(
    listed: &[ClusterResult<Vec<DescribedTransaction>>],
    is_visible: &dyn Fn(&str) -> bool,
    open: &mut [OpenTransaction],
) {
    let unfinished = listed
        .iter()
        .flatten()
        .flatten()
        .filter(|record| is_unfinished(&record.state));
    let by_producer: HashMap<i64, &DescribedTransaction> =
        unfinished.map(|owner| (owner.producer_id, owner)).collect();
    for transaction in open.iter_mut().filter(|transaction| transaction.has_no_owner()) {
        let partition = &transaction.partition;
        let Some(owner) = by_producer.get(&transaction.producer_id) else {
            continue;
        };
        // The owner need not list the partition. While it ends a transaction, it forgets each partition once
        // the marker is written there. It also leaves out the topics that the user may not describe.
        let may_omit_partition = owner.state != "Ongoing" || !is_visible(&partition.topic);
        if owner.partitions.contains(partition) || may_omit_partition {
            transaction.owner = TransactionOwner::Coordinator {
                transactional_id: owner.transactional_id.clone(),
                started_ms: owner.start_time_ms,
                timeout_ms: owner.timeout_ms,
            };
        }
    }
}

/// Removes each transaction without an owner that the fresh `reports` no longer show as open.
fn remove_ended(reports: &[&NodeReport], open: &mut Vec<OpenTransaction>) {
    let still_open = reports.iter().copied().flat_map(open_in);
    let first_offsets: HashMap<_, _> = still_open
        .map(|transaction| (transaction.partition, transaction.first_offset))
        .collect();
    open.retain(|transaction| {
        !transaction.has_no_owner()
            || first_offsets.get(&transaction.partition) == Some(&transaction.first_offset)
    });
}
