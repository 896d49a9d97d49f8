//! Lists, describes and ends transactions, and describes the producers that a partition knows.
//!
//! A call has one closure that builds the request for the negotiated version, and one that reads the
//! response. A client made by `only_at` sends everything to its one broker, whatever the route.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all, try_join_all};

use crate::{
    ByPartition, Cluster, ClusterError, ClusterResult, CoordinatorKind, Metadata, Route, by_topic, check,
    text, topic_name,
};
use kavka_concepts::TopicPartition;
use kavka_concepts::node_report::NodeReport;
use kavka_io::switches::{Rule, is_off};
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::describe_producers_request::TopicRequest;
pub use kavka_protocol::messages::describe_producers_response::ProducerState;
use kavka_protocol::messages::describe_transactions_response::TransactionState;
use kavka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kavka_protocol::messages::{
    DescribeProducersRequest, DescribeProducersResponse, DescribeTransactionsRequest,
    DescribeTransactionsResponse, InitProducerIdRequest, InitProducerIdResponse, ListTransactionsRequest,
    ListTransactionsResponse, ProducerId, TransactionalId, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use kavka_protocol::private_tags::CLIENT_VERSION_TAG;
use kavka_record::BatchHeader;

const FIRST_VERSION_WITH_PATTERN: i16 = 2;
/// In this version of transactions, each end raises the producer's epoch (KIP-890).
const RAISING_VERSION: i8 = 2;
const FIRST_VERSION_WITH_TRANSACTION_VERSION: i16 = 2;
const NO_DURATION_FILTER: i64 = -1;
const UNFINISHED_STATES: [&str; 4] = ["Ongoing", "PrepareCommit", "PrepareAbort", "PrepareEpochFence"];

pub fn is_unfinished(state: &str) -> bool {
    UNFINISHED_STATES.contains(&state)
}

/// The default lets every transaction pass.
#[derive(Debug, Clone, Default)]
pub struct TransactionFilter {
    pub producer_ids: Vec<i64>,
    pub longer_than_ms: Option<i64>,
    /// A regular expression for the transactional id.
    pub pattern: Option<String>,
}

#[derive(Debug, Clone)]
pub struct ListedTransaction {
    pub transactional_id: String,
    pub producer_id: i64,
    pub state: String,
}

#[derive(Debug, Clone)]
pub struct DescribedTransaction {
    pub transactional_id: String,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub state: String,
    pub timeout_ms: i32,
    pub start_time_ms: Option<i64>,
    pub partitions: Vec<TopicPartition>,
    /// The version of transactions by which the client has last acted. Apache Kafka does not tell it.
    client_version: Option<i16>,
}

impl DescribedTransaction {
    fn of(found: &TransactionState) -> Self {
        let partitions = found.topics.iter().flat_map(|topic| {
            let indexes = topic.partitions.iter();
            indexes.map(|index| TopicPartition::new(topic.topic.as_str(), *index))
        });
        let client_version = found.unknown_tagged_fields.get(&CLIENT_VERSION_TAG);
        Self {
            client_version: client_version.and_then(|level| Some(i16::from_be_bytes(*level.first_chunk()?))),
            transactional_id: found.transactional_id.to_string(),
            producer_id: found.producer_id.0,
            producer_epoch: found.producer_epoch,
            state: found.transaction_state.to_string(),
            timeout_ms: found.transaction_timeout_ms,
            start_time_ms: Some(found.transaction_start_time_ms).filter(|time| *time >= 0),
            partitions: partitions.collect(),
        }
    }

    /// The epoch of the batches that this record proves to be committed, if there are any.
    ///
    /// In version 2 an epoch has one transaction, and its commit raises the epoch by one. The epochs alone
    /// prove nothing: an older client may abort in epoch 4, start again in epoch 5, and commit there. KIP-890
    /// has a client take a new epoch when it changes to version 2, so no epoch has transactions of both
    /// kinds.
    fn committed_epoch(&self) -> Option<i16> {
        let is_proof = self.state == "CompleteCommit" && self.client_version == Some(RAISING_VERSION.into());
        (is_proof && !is_off(Rule::CommitWithProof)).then(|| self.producer_epoch.saturating_sub(1))
    }
}

fn describe_request(ids: &[&str]) -> DescribeTransactionsRequest {
    DescribeTransactionsRequest::default()
        .with_transactional_ids(ids.iter().map(|id| TransactionalId(text(id))).collect())
        .with_unknown_tagged_fields([(CLIENT_VERSION_TAG, Bytes::new())].into())
}

fn listed_in(response: ListTransactionsResponse) -> ClusterResult<Vec<ListedTransaction>> {
    check(response.error_code, None)?;
    let listed = response
        .transaction_states
        .iter()
        .map(|transaction| ListedTransaction {
            transactional_id: transaction.transactional_id.to_string(),
            producer_id: transaction.producer_id.0,
            state: transaction.transaction_state.to_string(),
        });
    Ok(listed.collect())
}

/// What a partition's leader needs to end a transaction without its coordinator.
#[derive(Debug, Clone, Copy)]
pub struct AbortMarker {
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub coordinator_epoch: i32,
}

impl Cluster {
    /// The transactions by the id of their coordinator, each list in the order of that broker's response.
    pub fn list_transactions<'a>(
        &'a self,
        filter: &'a TransactionFilter,
    ) -> BoxFuture<'a, ClusterResult<BTreeMap<i32, Vec<ListedTransaction>>>> {
        Box::pin(async move {
            // Only `request` learns the version that a broker speaks, so it notes here if one cannot filter.
            let is_too_old = AtomicBool::new(false);
            let request = |version| {
                let lacks_pattern = filter.pattern.is_some() && version < FIRST_VERSION_WITH_PATTERN;
                if lacks_pattern {
                    is_too_old.store(true, Ordering::Relaxed);
                }
                ListTransactionsRequest::default()
                    .with_producer_id_filters(filter.producer_ids.iter().copied().map(ProducerId).collect())
                    .with_duration_filter(filter.longer_than_ms.unwrap_or(NO_DURATION_FILTER))
                    .with_transactional_id_pattern(filter.pattern.as_deref().map(text))
            };
            let brokers = self.nodes().await?;
            let ids = brokers.iter().map(|broker| broker.id);
            let lists = try_join_all(
                ids.clone()
                    .map(|id| self.call(Route::Node(id), request, listed_in)),
            )
            .await;
            // This is checked before the errors in `lists`, because its message names the cause.
            if is_too_old.load(Ordering::Relaxed) {
                let message = "Brokers filter by a pattern only from Apache Kafka 4.1 on.";
                return Err(ClusterError::api(ErrorCode::UnsupportedVersion, message));
            }
            Ok(ids.zip(lists?).collect())
        })
    }

    /// Fails if `list_transactions` may leave out an id, which brokers do without an error. The code is
    /// TRANSACTIONAL_ID_AUTHORIZATION_FAILED if ACLs are the cause.
    pub async fn check_transactions_are_listed(&self) -> ClusterResult<()> {
        let nodes = self.nodes().await?;
        let brokers = Vec::from_iter(nodes.iter().map(|node| self.only_at(node.address.clone())));
        let answers = join_all(brokers.iter().map(Self::node_report)).await;
        let reports = Vec::from_iter(answers.iter().flatten().flatten());
        let denied = ErrorCode::TransactionalIdAuthorizationFailed;
        let mut is_denied = reports.iter().any(|report| !report.may_describe_transactions);
        if reports.is_empty()
            && let Some(node) = nodes.first()
        {
            if self.takes_copies(node.id).await? {
                let cause =
                    "This user may not describe the cluster, which would show whether ACLs hide an id.";
                return Err(ClusterError::api(denied, cause));
            }
            // Apache Kafka gives no report. An id that no ACL names shows whether the user has a permission
            // for all, though not whether another ACL takes one away.
            let described = brokers[0]
                .describe_own_transactions(&["any-id.kavka-transactions"])
                .await?;
            is_denied = matches!(described.first(), Some(Err(error)) if error.code() == denied);
        }
        if is_denied {
            return Err(ClusterError::api(
                denied,
                "This user may not describe all transactional ids.",
            ));
        }
        match NodeReport::gap_in_transactions(&reports) {
            Some(gap) => Err(ClusterError::Invalid(format!(
                "Not all transactions are listed: {gap}."
            ))),
            None => Ok(()),
        }
    }

    pub async fn describe_transaction(&self, id: &str) -> ClusterResult<DescribedTransaction> {
        let request = |_| describe_request(&[id]);
        let read = |response: DescribeTransactionsResponse| {
            let missing = || ClusterError::left_out(id);
            let found = response.transaction_states.first().ok_or_else(missing)?;
            check(found.error_code, None)?;
            Ok(DescribedTransaction::of(found))
        };
        self.call(
            Route::Coordinator(CoordinatorKind::Transaction, id),
            request,
            read,
        )
        .await
    }

    /// The transactional ids of one coordinator. `self` must be bound to it by `only_at`.
    pub async fn own_transactions(&self) -> ClusterResult<Vec<ListedTransaction>> {
        self.call(Route::Any, |_| ListTransactionsRequest::default(), listed_in)
            .await
    }

    /// Describes ids at one broker, to which `self` must be bound by `only_at`.
    pub fn describe_own_transactions<'a>(
        &'a self,
        ids: &'a [&'a str],
    ) -> BoxFuture<'a, ClusterResult<Vec<ClusterResult<DescribedTransaction>>>> {
        Box::pin(async move {
            if ids.is_empty() {
                return Ok(Vec::new());
            }
            let request = |_| describe_request(ids);
            let read = |response: DescribeTransactionsResponse| {
                let described = response.transaction_states.iter();
                let checked = described
                    .map(|found| check(found.error_code, None).map(|()| DescribedTransaction::of(found)));
                Ok(checked.collect())
            };
            self.call(Route::Any, request, read).await
        })
    }

    /// What one coordinator knows of these producers. `self` must be bound to it by `only_at`.
    pub async fn own_transactions_of(
        &self,
        producer_ids: &[i64],
    ) -> ClusterResult<Vec<DescribedTransaction>> {
        let producer_ids = || producer_ids.iter().copied().map(ProducerId).collect();
        let request = |_| ListTransactionsRequest::default().with_producer_id_filters(producer_ids());
        let listed = self.call(Route::Any, request, listed_in).await?;
        let ids = Vec::from_iter(
            listed
                .iter()
                .map(|transaction| transaction.transactional_id.as_str()),
        );
        self.describe_own_transactions(&ids).await?.into_iter().collect()
    }

    /// Asks the replicas on `broker`, or else the leaders. Each of `partitions` has an entry in the result.
    pub fn describe_producers<'a>(
        &'a self,
        partitions: &'a [TopicPartition],
        broker: Option<i32>,
    ) -> BoxFuture<'a, ClusterResult<ByPartition<Vec<ProducerState>>>> {
        Box::pin(async move {
            let build = |_, partitions: &[TopicPartition]| {
                let indexes = partitions
                    .iter()
                    .map(|partition| (partition, partition.partition));
                let topics = by_topic(indexes).map(|(name, indexes)| {
                    TopicRequest::default()
                        .with_name(name)
                        .with_partition_indexes(indexes)
                });
                DescribeProducersRequest::default().with_topics(topics.collect())
            };
            let read = |response: DescribeProducersResponse| {
                let mut producers = ByPartition::new();
                for topic in response.topics {
                    for answer in topic.partitions {
                        let partition = TopicPartition::new(topic.name.as_str(), answer.partition_index);
                        let checked = check(answer.error_code, answer.error_message.as_ref());
                        producers.insert(partition, checked.map(|()| answer.active_producers));
                    }
                }
                producers
            };
            let Some(broker) = broker else {
                return self.call_leaders(partitions.iter().cloned(), build, read).await;
            };
            let request = |version| build(version, partitions);
            let mut producers = self
                .call(Route::Node(broker), request, |response| Ok(read(response)))
                .await?;
            // A partition that the broker does not mention counts as unknown to it.
            for partition in partitions {
                producers
                    .entry(partition.clone())
                    .or_insert(Err(ErrorCode::UnknownTopicOrPartition.into()));
            }
            Ok(producers)
        })
    }

    /// Whether the coordinator's `record` proves that the transaction was committed which is open in
    /// `partition` from `first_offset` on. It needs the right to read the topic.
    ///
    /// The first batch decides, and not the producer's latest epoch there: if an earlier transaction has lost
    /// its marker too, the partition takes both for one, and a commit would show the records of both.
    pub async fn is_commit_proven(
        &self,
        metadata: &Metadata,
        record: &DescribedTransaction,
        partition: &TopicPartition,
        first_offset: i64,
    ) -> ClusterResult<bool> {
        let Some(epoch) = record.committed_epoch() else {
            return Ok(false);
        };
        let batch = match self.fetch_batch(metadata, partition, first_offset).await {
            Err(error) if error.code() == ErrorCode::OffsetOutOfRange => return Ok(false),
            batch => batch?,
        };
        let first = BatchHeader::parse(&batch).map_err(|error| ClusterError::Invalid(error.to_string()))?;
        let found = (first.base_offset, first.producer_id, first.producer_epoch);
        Ok(found == (first_offset, record.producer_id, epoch))
    }

    pub async fn write_abort_marker(
        &self,
        partition: &TopicPartition,
        marker: AbortMarker,
    ) -> ClusterResult<()> {
        let marker = WritableTxnMarker::default()
            .with_producer_id(ProducerId(marker.producer_id))
            .with_producer_epoch(marker.producer_epoch)
            .with_coordinator_epoch(marker.coordinator_epoch)
            .with_transaction_result(false);
        self.write_marker(partition, marker).await
    }

    /// Repeats the marker that the coordinator has written for `record`, which `is_commit_proven` has
    /// accepted. It has the raised epoch, so the leader refuses it if the producer has begun another
    /// transaction there.
    pub async fn repeat_commit_marker(
        &self,
        partition: &TopicPartition,
        record: &DescribedTransaction,
        coordinator_epoch: i32,
    ) -> ClusterResult<()> {
        let marker = WritableTxnMarker::default()
            .with_producer_id(ProducerId(record.producer_id))
            .with_producer_epoch(record.producer_epoch)
            .with_coordinator_epoch(coordinator_epoch)
            .with_transaction_version(RAISING_VERSION)
            .with_transaction_result(true);
        self.write_marker(partition, marker).await
    }

    fn write_marker<'a>(
        &'a self,
        partition: &'a TopicPartition,
        marker: WritableTxnMarker,
    ) -> BoxFuture<'a, ClusterResult<()>> {
        Box::pin(async move {
            let build = |version, _: &[TopicPartition]| {
                let topic = WritableTxnMarkerTopic::default()
                    .with_name(topic_name(&partition.topic))
                    .with_partition_indexes(vec![partition.partition]);
                // A leader that lacks the field could not refuse a late commit, so it is sent no marker at
                // all.
                let is_understood =
                    marker.transaction_version == 0 || version >= FIRST_VERSION_WITH_TRANSACTION_VERSION;
                let marker = is_understood.then(|| marker.clone().with_topics(vec![topic]));
                WriteTxnMarkersRequest::default().with_markers(marker.into_iter().collect())
            };
            let read = |response: WriteTxnMarkersResponse| {
                let topics = response.markers.iter().flat_map(|marker| &marker.topics);
                let results = topics.flat_map(|topic| &topic.partitions);
                results
                    .map(|answer| (partition.clone(), check(answer.error_code, None)))
                    .collect()
            };
            // These errors say that the marker was not written. After any other it may be in the log, and a
            // second marker could end the producer's next transaction.
            let may_repeat = |code| {
                matches!(
                    code,
                    ErrorCode::NotLeaderOrFollower
                        | ErrorCode::ReplicaNotAvailable
                        | ErrorCode::BrokerNotAvailable
                        | ErrorCode::UnknownTopicOrPartition
                )
            };
            let results = self.call_leaders_repeating(may_repeat, [partition.clone()], build, read);
            // The map holds only the result of this partition.
            results.await?.into_values().collect()
        })
    }

    /// Takes the transactional id over, which aborts its open transaction and fences its producer.
    pub async fn fence_producer(&self, id: &str) -> ClusterResult<()> {
        let timeout_ms = i32::try_from(self.settings().request_timeout.as_millis()).unwrap_or(i32::MAX);
        let request = |_| {
            InitProducerIdRequest::default()
                .with_transactional_id(Some(TransactionalId(text(id))))
                .with_transaction_timeout_ms(timeout_ms)
        };
        let read = |response: InitProducerIdResponse| check(response.error_code, None);
        let route = Route::Coordinator(CoordinatorKind::Transaction, id);
        // The coordinator answers CONCURRENT_TRANSACTIONS until the open transaction has ended.
        let is_ending = |error: &ClusterError| error.code() == ErrorCode::ConcurrentTransactions;
        self.retry()
            .repeat(is_ending, || self.call(route, request, read))
            .await
    }
}
