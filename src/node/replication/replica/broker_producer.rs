//! Lets this broker produce to any partition of the cluster, over the inter-broker listener.
//!
//! A call is one attempt with `acks=all`, and the caller retries. A batch may therefore be written twice. The
//! leader checks the ACLs as for any producer, also if it is this broker.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::{ACKS_ALL, TopicIdPartition};
use kavka_client::{Address, Connector, Peer};
use kavka_config::KafkaConfig;
use kavka_metadata::MetadataCache;
use kavka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kavka_protocol::messages::{ProduceRequest, TopicName};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};

/// Each broker has its own connections, so a slow broker delays no other.
const CONNECTIONS_TO_A_BROKER_MAX: usize = 4;
const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 13;

/// The connections to one broker.
struct Destination {
    /// One permit for each connection that may be in use.
    permits: Semaphore,
    idle: Mutex<Vec<Peer>>,
}

pub struct BrokerProducer {
    metadata: MetadataCache,
    connector: Connector,
    listener_name: String,
    timeout_ms: i32,
    destinations: Mutex<BTreeMap<i32, Arc<Destination>>>,
}

impl BrokerProducer {
    pub fn new(config: &KafkaConfig, metadata: MetadataCache, connector: Connector) -> Self {
        Self {
            metadata,
            connector,
            listener_name: config.inter_broker_listener_name.clone(),
            timeout_ms: config.request_timeout_ms,
            destinations: Mutex::default(),
        }
    }

    /// Returns the offset of the batch's first record.
    pub fn produce<'a>(
        &'a self,
        target: &'a TopicIdPartition,
        batch: Bytes,
    ) -> BoxFuture<'a, Result<i64, ApiError>> {
        Box::pin(async move {
            let (leader, address) = self.leader_of(target).ok_or(ErrorCode::LeaderNotAvailable)?;
            let destination = self.destination(leader);
            // The semaphore is never closed.
            let _permit = destination.permits.acquire().await;
            // The leader may have changed during that wait. Without this check, each call that has queued up
            // for a broker that hangs would still try it, long after it was fenced.
            if self
                .leader_of(target)
                .is_none_or(|(current, _)| current != leader)
            {
                return Err(ErrorCode::NotLeaderOrFollower.into());
            }
            let idle = destination.idle.lock().pop();
            let mut peer = idle
                .filter(|peer| *peer.address() == address)
                .unwrap_or_else(|| self.connector.to_broker(leader).peer(address));
            let timeout = Duration::from_millis(self.timeout_ms.unsigned_abs().into());
            let response = peer
                .send(timeout, |version| self.request(target, batch, version))
                .await?;
            destination.idle.lock().push(peer);
            let mut answers = response
                .responses
                .into_iter()
                .flat_map(|topic| topic.partition_responses);
            let answer = answers.next().ok_or(ErrorCode::UnknownServerError)?;
            match ErrorCode::from_code(answer.error_code) {
                ErrorCode::None => Ok(answer.base_offset),
                code => Err(ApiError {
                    code,
                    message: answer.error_message.map(|message| message.to_string()),
                }),
            }
        })
    }

    fn leader_of(&self, target: &TopicIdPartition) -> Option<(i32, Address)> {
        let (image, (topic_id, index)) = (self.metadata.load(), target.key());
        let leader = image.topics.partition(topic_id, index)?.leader;
        let endpoint = image
            .cluster
            .alive_broker(leader)?
            .listener(&self.listener_name)?;
        Some((leader, Address::new(endpoint.host.to_string(), endpoint.port)))
    }

    fn destination(&self, broker_id: i32) -> Arc<Destination> {
        let new = || {
            Arc::new(Destination {
                permits: Semaphore::new(CONNECTIONS_TO_A_BROKER_MAX),
                idle: Mutex::default(),
            })
        };
        self.destinations
            .lock()
            .entry(broker_id)
            .or_insert_with(new)
            .clone()
    }

    fn request(&self, target: &TopicIdPartition, batch: Bytes, version: i16) -> ProduceRequest {
        let partition = PartitionProduceData::default()
            .with_index(target.topic_partition.partition)
            .with_records(Some(batch));
        let mut topic = TopicProduceData::default().with_partition_data(vec![partition]);
        match version >= FIRST_VERSION_WITH_TOPIC_IDS {
            true => topic.topic_id = target.topic_id,
            false => topic.name = TopicName(StrBytes::from_string(target.topic_partition.topic.to_string())),
        }
        ProduceRequest::default()
            .with_transactional_id(None)
            .with_acks(ACKS_ALL)
            .with_timeout_ms(self.timeout_ms)
            .with_topic_data(vec![topic])
    }
}
