//! Producer ids, and the requests to the transaction coordinator.
//!
//! A transaction begins with its first record. Once a record has failed, the producer can only abort.
//!
//! A producer writes to one topic, and has a queue of batches for each partition. An `Identity` is a producer
//! id with its epoch.

use std::collections::BTreeSet;
use std::time::Duration;

use super::batch::Identity;
use super::sender::{Event, Producer};
use crate::{Cluster, ClusterError, ClusterResult, CoordinatorKind, Route, check, text, topic_name};
use kavka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kavka_protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, EndTxnRequest, EndTxnResponse,
    InitProducerIdRequest, InitProducerIdResponse, ProducerId, TransactionalId,
};
use kavka_protocol::{ErrorCode, Request};

/// Later versions of AddPartitionsToTxn are for brokers.
const LAST_ADD_PARTITIONS_VERSION: i16 = 3;
/// From the next version on, EndTxn bumps the epoch (KIP-890).
const LAST_END_TXN_VERSION_OF_V1: i16 = 4;
/// InitProducerId has a field for the timeout even if the producer has no transactions.
const UNUSED_TRANSACTION_TIMEOUT_MS: i32 = i32::MAX;
/// A call to the coordinator gets `max.block.ms`, but at least this. A call that timed out is begun anew, so
/// with no time at all the attempts would follow each other without a pause.
const CALL_TIMEOUT_MS_MIN: i64 = 100;

#[derive(Debug)]
pub(super) struct Transaction {
    pub(super) identity: Identity,
    /// True if the cluster's `transaction.version` is 2 or more.
    pub(super) is_v2: bool,
    /// The partitions that AddPartitionsToTxn has added. With version 2, a write adds its partition itself.
    added: BTreeSet<usize>,
}

impl Transaction {
    pub(super) fn must_add(&self, partition: usize) -> bool {
        !self.is_v2 && !self.added.contains(&partition)
    }
}

/// The transaction coordinator of a producer. Without a transactional id, any broker stands in for it.
struct Coordinator {
    cluster: Cluster,
    transactional_id: Option<String>,
}

impl Producer {
    /// Fences earlier producers with the same transactional id. It must precede the first record.
    pub async fn init_transactions(&mut self) -> ClusterResult<()> {
        let coordinator = self.coordinator();
        let identity = coordinator
            .init_producer_id(self.settings.transaction_timeout_ms)
            .await?;
        let peer = self.cluster.connect(Route::Any).await?;
        let is_v2 = peer.api_versions().is_some_and(|versions| {
            let mut features = versions.finalized_features.iter();
            features.any(|each| each.name.as_str() == "transaction.version" && each.max_version_level >= 2)
        });
        self.transaction = Some(Transaction {
            identity,
            is_v2,
            added: BTreeSet::new(),
        });
        Ok(())
    }

    /// Flushes and commits. At least one record must have been sent since the last commit.
    pub async fn commit_transaction(&mut self) -> ClusterResult<()> {
        self.flush().await;
        self.check()?;
        self.end_transaction(true).await
    }

    /// Ends a producer whose transaction has failed, so that consumers need not wait for its timeout.
    pub async fn abort_transaction(mut self) -> ClusterResult<()> {
        self.end_transaction(false).await
    }

    async fn end_transaction(&mut self, commits: bool) -> ClusterResult<()> {
        let coordinator = self.coordinator();
        let Some(transaction) = &mut self.transaction else {
            return Ok(());
        };
        let request = EndTxnRequest::default()
            .with_transactional_id(coordinator.id().unwrap_or_default())
            .with_producer_id(ProducerId(transaction.identity.id))
            .with_producer_epoch(transaction.identity.epoch)
            .with_committed(commits);
        let read =
            |it: EndTxnResponse| check(it.error_code, None).map(|()| (it.producer_id.0, it.producer_epoch));
        let max_version = if transaction.is_v2 {
            i16::MAX
        } else {
            LAST_END_TXN_VERSION_OF_V1
        };
        let (id, epoch) = coordinator.call(max_version, request, read).await?;
        transaction.added.clear();
        // Only with version 2 of transactions does the response bring the identity for the next one.
        if id >= 0 {
            transaction.identity = Identity { id, epoch };
            for queue in &mut self.queues {
                queue.set_identity(Some(transaction.identity));
            }
        }
        Ok(())
    }

    /// Asks in the background for what waiting batches lack: a producer id, or a place in the transaction.
    /// The answer comes to `on_identity` or `on_added`.
    pub(super) fn ask_coordinator(&mut self) {
        if self.is_asking_coordinator || !self.settings.is_idempotent {
            return;
        }
        if let Some(transaction) = &self.transaction {
            let partitions: Vec<usize> = (0..self.queues.len())
                .filter(|&partition| self.queues[partition].len() > 0 && transaction.must_add(partition))
                .collect();
            if !partitions.is_empty() {
                let identity = transaction.identity;
                self.ask_to_add(identity, partitions);
            }
        } else if self
            .queues
            .iter()
            .any(|queue| queue.len() > 0 && !queue.has_identity())
        {
            self.ask_for_identity();
        }
    }

    fn ask_to_add(&mut self, identity: Identity, partitions: Vec<usize>) {
        let (coordinator, topic) = (self.coordinator(), self.topic.clone());
        self.start(async move {
            let added = coordinator.add_partitions(identity, &topic, &partitions).await;
            Event::AddedToTransaction(added.map(|()| partitions))
        });
        self.is_asking_coordinator = true;
    }

    fn ask_for_identity(&mut self) {
        let coordinator = self.coordinator();
        self.start(async move {
            Event::Identity(coordinator.init_producer_id(UNUSED_TRANSACTION_TIMEOUT_MS).await)
        });
        self.is_asking_coordinator = true;
    }

    pub(super) fn on_identity(&mut self, result: ClusterResult<Identity>) {
        self.is_asking_coordinator = false;
        let lacking = self.queues.iter_mut().filter(|queue| !queue.has_identity());
        match result {
            Ok(identity) => lacking.for_each(|queue| queue.set_identity(Some(identity))),
            // The producer goes on and asks again. The queues only note why they make no progress.
            Err(error @ ClusterError::TimedOut(_)) => {
                lacking.for_each(|it| it.obstacle = Some(error.clone()))
            }
            Err(error) => self.fail(error),
        }
    }

    pub(super) fn on_added(&mut self, result: ClusterResult<Vec<usize>>) {
        self.is_asking_coordinator = false;
        match result {
            Ok(partitions) => {
                if let Some(transaction) = &mut self.transaction {
                    transaction.added.extend(partitions);
                }
            }
            // The batches go on waiting, so `ask_coordinator` asks again.
            Err(ClusterError::TimedOut(_)) => {}
            Err(error) => self.fail(error),
        }
    }

    fn coordinator(&self) -> Coordinator {
        let timeout =
            Duration::from_millis(self.settings.max_block_ms.max(CALL_TIMEOUT_MS_MIN).unsigned_abs());
        Coordinator {
            cluster: self
                .cluster
                .with_timeouts(timeout, self.cluster.settings().request_timeout),
            transactional_id: self.settings.transactional_id.clone(),
        }
    }
}

impl Coordinator {
    fn id(&self) -> Option<TransactionalId> {
        self.transactional_id.as_deref().map(text).map(TransactionalId)
    }

    async fn init_producer_id(&self, transaction_timeout_ms: i32) -> ClusterResult<Identity> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(self.id())
            .with_transaction_timeout_ms(transaction_timeout_ms);
        let read = |response: InitProducerIdResponse| {
            let (id, epoch) = (response.producer_id.0, response.producer_epoch);
            check(response.error_code, None).map(|()| Identity { id, epoch })
        };
        self.call(i16::MAX, request, read).await
    }

    async fn add_partitions(
        &self,
        identity: Identity,
        topic: &str,
        partitions: &[usize],
    ) -> ClusterResult<()> {
        let topic = AddPartitionsToTxnTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(partitions.iter().map(|it| *it as i32).collect());
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.id().unwrap_or_default())
            .with_v3_and_below_producer_id(ProducerId(identity.id))
            .with_v3_and_below_producer_epoch(identity.epoch)
            .with_v3_and_below_topics(vec![topic]);
        let read = |response: AddPartitionsToTxnResponse| {
            let topics = response.results_by_topic_v3_and_below.iter();
            let codes = topics
                .flat_map(|it| &it.results_by_partition)
                .map(|it| it.partition_error_code);
            // If one partition fails, the others get OPERATION_NOT_ATTEMPTED, which does not say why.
            let mut causes = codes.filter(|code| *code != ErrorCode::OperationNotAttempted.code());
            causes.try_for_each(|code| check(code, None))
        };
        self.call(LAST_ADD_PARTITIONS_VERSION, request, read).await
    }

    /// `Cluster` repeats a request only until it reaches its node. This also repeats it after a retriable
    /// error in the response, such as CONCURRENT_TRANSACTIONS.
    async fn call<R: Request + Clone, T>(
        &self,
        max_version: i16,
        request: R,
        read: impl Fn(R::Response) -> ClusterResult<T>,
    ) -> ClusterResult<T> {
        let id = self.transactional_id.as_deref();
        let route = id.map_or(Route::Any, |id| {
            Route::Coordinator(CoordinatorKind::Transaction, id)
        });
        let mut retry = self.cluster.retry();
        loop {
            let result = self
                .cluster
                .call_up_to(max_version, route, |_| request.clone(), &read)
                .await;
            match result {
                Err(error @ ClusterError::Api(_)) if error.code().is_retriable() => {
                    retry.pause(&error).await?
                }
                result => return result,
            }
        }
    }
}
