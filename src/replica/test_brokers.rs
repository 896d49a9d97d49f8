//! For tests: the replica managers of brokers 1 to 3. The test is their controller and their network.

use std::sync::Arc;

use bytes::Bytes;

use crate::io::sim_disk::SimDisk;
use crate::log::{FetchIsolation, LogError, UnifiedLog};
use crate::protocol::ErrorCode;
use crate::protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use crate::protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use crate::protocol::messages::{FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse};
use crate::protocol::records::metadata::MetadataRecord;
use crate::replica::fetcher::FetcherAction;
use crate::replica::test_support::*;
use crate::replica::{
    FetchParams, FetchPartition, FetchPartitionData, OffsetSpec, Partition, ReplicaError, ReplicaManager,
    TopicIdPartition,
};

pub const BROKER_EPOCH: i64 = 7;

pub struct Brokers {
    fixtures: [Fixture; 3],
    pub clock: Arc<TestClock>,
}

impl Brokers {
    /// Topic `t` has a replica on each broker, and broker 1 leads it.
    pub fn with_isr(isr: &[i32]) -> Self {
        let clock = Arc::<TestClock>::default();
        let fixtures =
            [1, 2, 3].map(|id| Fixture::of_node(id, Arc::new(SimDisk::new()), clock.clone(), &["/data"]));
        let brokers = Self { fixtures, clock };
        brokers.publish(&[1, 2, 3].map(|id| broker(id, BROKER_EPOCH)));
        brokers.publish(&topic("t", id(0), &[1, 2, 3], isr));
        brokers
    }

    pub fn node(&self, id: i32) -> &Fixture {
        &self.fixtures[id as usize - 1]
    }

    pub fn partition(&self, id: i32) -> Arc<Partition> {
        self.node(id)
            .manager
            .get_partition(&topic_partition("t"))
            .unwrap()
    }

    pub fn log(&self, id: i32) -> Arc<UnifiedLog> {
        self.partition(id).log()
    }

    /// The batches in the log's first segment.
    pub fn bytes(&self, id: i32) -> Bytes {
        let log = self.log(id);
        log.read_bytes(log.log_start_offset(), 1 << 20, FetchIsolation::LogEnd, true)
            .unwrap()
    }

    pub fn publish(&self, records: &[MetadataRecord]) {
        self.fixtures.iter().for_each(|fixture| fixture.publish(records));
    }

    pub fn elect(&self, leader: i32) {
        self.publish(&[change(id(0), Some(leader), None)]);
    }

    /// Lets the fetchers of a broker take enough steps to catch up. No time passes.
    pub fn catch_up(&self, id: i32) {
        let manager = &self.node(id).manager;
        let now_ms = manager.context.now_ms();
        for handle in manager.fetchers().all() {
            let (mut fetcher, leader) = (handle.fetcher.lock(), &self.node(handle.leader_id).manager);
            for _ in 0..30 {
                let is_exceeded = manager.context.follower_throttle.lock().is_exceeded(now_ms);
                match fetcher.next_action(now_ms, BROKER_EPOCH, is_exceeded) {
                    FetcherAction::UpdateLogs(updates) => {
                        for update in updates {
                            let position = self.partition(id).apply_update(&update).ok().flatten();
                            fetcher.on_log_updated(now_ms, &update, position);
                        }
                    }
                    FetcherAction::Fetch(request) => {
                        fetcher.on_fetch_response(now_ms, serve_fetch(leader, &request));
                    }
                    FetcherAction::ListOffsets(request) => {
                        fetcher.on_list_offsets_response(now_ms, &serve_list_offsets(leader, &request))
                    }
                    FetcherAction::Wait { .. } => break,
                }
            }
        }
    }
}

/// Answers a follower's fetch at once and grants no session.
pub fn serve_fetch(leader: &ReplicaManager, request: &FetchRequest) -> FetchResponse {
    let params = FetchParams {
        replica_epoch: request.replica_state.replica_epoch,
        ..follower(request.replica_state.replica_id.0, 0)
    };
    let mut response = FetchResponse::default();
    for topic in &request.topics {
        let name = leader
            .metadata
            .load()
            .topics
            .name_of(topic.topic_id)
            .unwrap_or_default();
        let partitions = topic.partitions.iter().map(|asked| {
            let fetch = FetchPartition {
                fetch_offset: asked.fetch_offset,
                log_start_offset: asked.log_start_offset,
                max_bytes: asked.partition_max_bytes,
                current_leader_epoch: Some(asked.current_leader_epoch),
                last_fetched_epoch: Some(asked.last_fetched_epoch).filter(|epoch| *epoch >= 0),
            };
            let id = TopicIdPartition::new(topic.topic_id, name.clone(), asked.partition);
            partition_data(&at_once(leader.fetch_messages(&params, &[(id, fetch)]))[0].1)
                .with_partition_index(asked.partition)
        });
        response.responses.push(
            FetchableTopicResponse::default()
                .with_topic_id(topic.topic_id)
                .with_partitions(partitions.collect()),
        );
    }
    response
}

pub fn partition_data(read: &FetchPartitionData) -> PartitionData {
    let mut data = PartitionData::default();
    data.error_code = read.error.as_ref().map_or(0, error_code);
    data.high_watermark = read.high_watermark;
    data.log_start_offset = read.log_start_offset;
    if let Some(diverging) = read.diverging_epoch {
        data.diverging_epoch.epoch = diverging.epoch;
        data.diverging_epoch.end_offset = diverging.end_offset;
    }
    let bytes = read.records.iter().flat_map(|slice| {
        let mut bytes = vec![0; slice.length];
        slice.file.read_at(&mut bytes, slice.position).unwrap();
        bytes
    });
    data.with_records(Some(bytes.collect()))
}

pub fn serve_list_offsets(leader: &ReplicaManager, request: &ListOffsetsRequest) -> ListOffsetsResponse {
    let mut response = ListOffsetsResponse::default();
    for topic in &request.topics {
        let mut listed = ListOffsetsTopicResponse::default();
        listed.name = topic.name.clone();
        for asked in &topic.partitions {
            let name = crate::log::TopicPartition::new(topic.name.as_str(), asked.partition_index);
            let spec = if asked.timestamp == -1 {
                OffsetSpec::Latest
            } else {
                OffsetSpec::Earliest
            };
            let mut partition = ListOffsetsPartitionResponse::default();
            partition.partition_index = asked.partition_index;
            match at_once(leader.find_offset(&name, spec, None, Some(asked.current_leader_epoch), true)) {
                Ok(found) => partition.offset = found.unwrap().offset,
                Err(error) => partition.error_code = error_code(&error),
            }
            listed.partitions.push(partition);
        }
        response.topics.push(listed);
    }
    response
}

fn error_code(error: &ReplicaError) -> i16 {
    let code = error.code().unwrap_or_else(|error| match error {
        LogError::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        _ => ErrorCode::KafkaStorageError,
    });
    code.code()
}
