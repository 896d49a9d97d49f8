//! Asks the coordinators about the transactions that leaders report as open.
//!
//! A transaction *hangs* if no coordinator will end it. The advice for that is to abort it in its partition,
//! which would tear a sound transaction apart. So a transaction counts as hanging only if all coordinators
//! have denied it twice, and its leader still had it open after each time.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};

use super::overview::{BrokerAnswers, OpenTransaction, TransactionOwner};
use crate::cluster_client::admin::registrations::Registrations;
use crate::cluster_client::admin::transactions::DescribedTransaction;
use crate::cluster_client::{Cluster, ClusterResult, Metadata};
use crate::common::node_report::{NodeReport, TroubleKind};
use crate::protocol::internal_topics::TRANSACTION_STATE_TOPIC;

/// While a coordinator moves, neither its old broker nor its new one may list its transactions for a moment.
const SECOND_LOOK_DELAY: Duration = Duration::from_secs(1);

type Brokers = BTreeMap<i32, BrokerAnswers>;

pub(super) async fn ask(
    cluster: &Cluster,
    brokers: &Brokers,
    registrations: &ClusterResult<Registrations>,
    metadata: &ClusterResult<Metadata>,
) -> Vec<OpenTransaction> {
    let reports = || brokers.values().flat_map(|broker| broker.report.iter().flatten());
    let mut open = Vec::from_iter(reports().flat_map(open_in));
    let obstacle = if reports().any(|report| !report.may_describe_transactions) {
        Some("this user may not describe all transactional ids")
    } else {
        (!all_coordinators_run(brokers, registrations, metadata))
            .then_some("a transaction coordinator may be down")
    };
    if let Some(obstacle) = obstacle {
        open.iter_mut()
            .for_each(|transaction| transaction.owner = TransactionOwner::Unknown(obstacle.to_owned()));
        return open;
    }
    look_for_owners(cluster, brokers, &mut open).await;
    if open.iter().any(OpenTransaction::has_no_owner) {
        tokio::time::sleep(SECOND_LOOK_DELAY).await;
        look_for_owners(cluster, brokers, &mut open).await;
    }
    open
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
        }),
        _ => None,
    })
}

fn all_coordinators_run(
    brokers: &Brokers,
    registrations: &ClusterResult<Registrations>,
    metadata: &ClusterResult<Metadata>,
) -> bool {
    let answers = |id| brokers.get(&id).is_some_and(|broker| broker.report.is_ok());
    let topic = metadata
        .as_ref()
        .ok()
        .and_then(|metadata| metadata.topic(TRANSACTION_STATE_TOPIC).ok());
    match (topic, registrations) {
        (Some(topic), _) => topic
            .partitions
            .iter()
            .all(|partition| partition.leader.is_some_and(answers)),
        // The topic may exist although this user cannot see it, so any broker may be a coordinator.
        (None, Ok(registrations)) => registrations.nodes.iter().all(|broker| answers(broker.node.id)),
        (None, Err(_)) => false,
    }
}

/// Gives each transaction without an owner the one that it has, or removes it if it has ended meanwhile.
async fn look_for_owners(cluster: &Cluster, brokers: &Brokers, open: &mut Vec<OpenTransaction>) {
    if open.is_empty() {
        return;
    }
    let answering = brokers.values().filter(|broker| broker.report.is_ok());
    let clients = Vec::from_iter(answering.map(|broker| cluster.only_at(broker.node.address.clone())));
    let listed = try_join_all(clients.iter().map(Cluster::unfinished_transactions)).await;
    let unfinished = listed.iter().flatten().flatten();
    let by_producer: HashMap<i64, &DescribedTransaction> =
        unfinished.map(|owner| (owner.producer_id, owner)).collect();
    for transaction in open.iter_mut().filter(|transaction| transaction.has_no_owner()) {
        transaction.owner = match (&listed, by_producer.get(&transaction.producer_id)) {
            (Err(error), _) => {
                TransactionOwner::Unknown(format!("a coordinator does not list its transactions: {error}"))
            }
            // A coordinator forgets each partition as soon as it has written the marker there.
            (_, Some(owner))
                if owner.state != "Ongoing" || owner.partitions.contains(&transaction.partition) =>
            {
                TransactionOwner::Coordinator {
                    transactional_id: owner.transactional_id.clone(),
                    started_ms: owner.start_time_ms,
                    timeout_ms: owner.timeout_ms,
                }
            }
            _ => TransactionOwner::Nobody,
        };
    }
    if open.iter().any(OpenTransaction::has_no_owner) {
        let reports = join_all(clients.iter().map(Cluster::node_report)).await;
        let still_open = reports.iter().flatten().flatten().flat_map(open_in);
        let first_offsets: HashMap<_, _> = still_open
            .map(|transaction| (transaction.partition, transaction.first_offset))
            .collect();
        open.retain(|transaction| {
            !transaction.has_no_owner()
                || first_offsets.get(&transaction.partition) == Some(&transaction.first_offset)
        });
    }
}
