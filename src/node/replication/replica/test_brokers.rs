//! For tests: the replica managers of brokers 1 to 3. The test is their controller and their network.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::fetcher::FetcherAction;
use crate::test_support::*;
use crate::{
    FetchParams, FetchPartition, FetchPartitionData, OffsetSpec, Partition, ReplicaError, ReplicaManager,
    TopicIdPartition,
};
use kavka_io::disk::Disk;
use kavka_io::sim_disk::SimDisk;
use kavka_log::{FetchIsolation, LogError, UnifiedLog};
use kavka_metadata::partition::NO_LEADER_CHANGE;
use kavka_metadata::partition::directory_id::LOST;
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kavka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kavka_protocol::messages::{FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse};
use kavka_protocol::records::metadata::{FeatureLevelRecord, MetadataRecord, PartitionChangeRecord};
use kavka_protocol::special_timestamps::LATEST;

pub(crate) const BROKER_EPOCH: i64 = 7;

pub(crate) struct Brokers {
    fixtures: [Fixture; 3],
    pub clock: Arc<TestClock>,
    metadata_log: Mutex<Vec<MetadataRecord>>,
}

impl Brokers {
    /// Topic `t`, whose topic id is `id(0)`, has a replica on each broker, and broker 1 leads it.
    pub fn with_isr(isr: &[i32]) -> Self {
        let clock = Arc::<TestClock>::default();
        let fixtures =
            [1, 2, 3].map(|id| Fixture::of_node(id, Arc::new(SimDisk::new()), clock.clone(), &["/data"]));
        let brokers = Self {
            fixtures,
            clock,
            metadata_log: Mutex::default(),
        };
        brokers.publish(&[1, 2, 3].map(|id| broker(id, BROKER_EPOCH)));
        brokers.publish(&topic("t", id(0), &[1, 2, 3], isr));
        brokers
    }

    /// Like `with_isr`, in a cluster whose metadata knows directories, so that a replica can withdraw.
    pub fn that_can_withdraw(isr: &[i32], min_isr: &str) -> Self {
        let brokers = Self::with_isr(isr);
        let version = FeatureLevelRecord {
            name: text("metadata.version"),
            // This is 4.0-IV3. The metadata has directories from 3.7-IV2 on.
            feature_level: 25,
            ..Default::default()
        };
        brokers.publish(&[version.into(), topic_config("t", "min.insync.replicas", min_isr)]);
        // This gives each replica its directory.
        brokers.decide(1, isr, &[], &[]);
        brokers
    }

    /// Publishes what the controller has decided about the partition.
    pub fn decide(&self, leader: i32, isr: &[i32], elr: &[i32], withdrawn: &[i32]) {
        let directory = |id| {
            if withdrawn.contains(&id) {
                LOST
            } else {
                directory_id(0)
            }
        };
        // All brokers get the same metadata, so any of them can tell the present leader.
        let is_new_leader = self.partition(2).state().registration().leader != leader;
        let change = PartitionChangeRecord {
            topic_id: id(0),
            partition_id: 0,
            leader: if is_new_leader { leader } else { NO_LEADER_CHANGE },
            isr: Some(isr.to_vec()),
            eligible_leader_replicas: Some(elr.to_vec()),
            directories: Some([1, 2, 3].map(directory).to_vec()),
            ..Default::default()
        };
        self.publish(&[change.into()]);
    }

    /// Runs a broker's periodic check, in which a successor shows life if it is asked. Returns true if the
    /// broker's latest request is to withdraw.
    pub fn wants_to_withdraw(&self, broker_id: i32) -> bool {
        self.wants_to_withdraw_if(broker_id, |_| true)
    }

    pub fn wants_to_withdraw_if(&self, broker_id: i32, shows_life: impl Fn(i32) -> bool) -> bool {
        let manager = &self.node(broker_id).manager;
        manager.check_partitions();
        for successor in manager.context.successors.take_questions() {
            manager
                .context
                .successors
                .answer(successor, shows_life(successor));
            manager.check_partitions();
        }
        manager.directories.pending_directory(id(0), 0) == Some(LOST)
    }

    /// Kills a broker and starts it again. If `power_loss` holds a seed, its machine loses power too.
    pub fn restart(&mut self, id: i32, power_loss: Option<u64>) {
        let disk = self.node(id).disk.clone();
        disk.heal();
        match power_loss {
            Some(seed) => disk.lose_power(seed),
            None => disk.crash_process(),
        }
        self.fixtures[id as usize - 1] = Fixture::of_node(id, disk, self.clock.clone(), &["/data"]);
        self.node(id).publish(&self.metadata_log.lock());
    }

    /// The bytes of all segments in a broker's folders whose names end with `suffix`.
    pub fn stored(&self, id: i32, suffix: &str) -> Vec<u8> {
        let disk = &self.node(id).disk;
        let list = |dir: &Path, suffix: &str| {
            let names = disk
                .list(dir)
                .unwrap()
                .into_iter()
                .map(|(name, _)| dir.join(name));
            let mut paths = Vec::from_iter(names.filter(|path| path.to_str().unwrap().ends_with(suffix)));
            paths.sort();
            paths
        };
        let folders = list(Path::new("/data"), suffix);
        let segments = folders.iter().flat_map(|folder| list(folder, ".log"));
        segments.flat_map(|path| disk.read(&path).unwrap()).collect()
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
        self.metadata_log.lock().extend_from_slice(records);
        self.fixtures.iter().for_each(|fixture| fixture.publish(records));
    }

    pub fn elect(&self, leader: i32) {
        self.publish(&[change(id(0), Some(leader), None)]);
    }

    /// Lets the fetchers of a broker take enough steps to catch up. No time passes.
    pub fn catch_up(&self, id: i32) {
        self.take_steps(id, 30);
    }

    /// A fetch is one step of a fetcher, and applying its response is another.
    pub fn take_steps(&self, id: i32, steps: usize) {
        let manager = &self.node(id).manager;
        let now_ms = manager.context.now_ms();
        for handle in manager.fetchers().all() {
            let (mut fetcher, leader) = (handle.fetcher.lock(), &self.node(handle.leader_id).manager);
            for _ in 0..steps {
                let is_exceeded = manager.context.follower_throttle.lock().is_exceeded(now_ms);
                match fetcher.next_action(now_ms, BROKER_EPOCH, is_exceeded) {
                    FetcherAction::UpdateLogs(updates) => {
                        for update in updates {
                            let position = self.partition(id).apply_update(&update).ok().flatten();
                            fetcher.on_log_updated(now_ms, &update, position);
                        }
                    }
                    FetcherAction::Fetch(request) => {
                        fetcher.on_fetch_response(now_ms, &mut serve_fetch(leader, &request).into());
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
pub(crate) fn serve_fetch(leader: &ReplicaManager, request: &FetchRequest) -> FetchResponse {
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
            // This stands for the thread that reads ahead, on which a damaged segment is examined.
            if let Ok(partition) = leader.get_partition(&id.topic_partition) {
                let _ = partition
                    .log()
                    .read(fetch.fetch_offset, 1 << 20, FetchIsolation::LogEnd, true);
            }
            let answers = at_once(leader.fetch_messages(&params, &[(id, fetch)]));
            let (_, data) = &answers[0];
            partition_data(data).with_partition_index(asked.partition)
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

pub(crate) fn serve_list_offsets(
    leader: &ReplicaManager,
    request: &ListOffsetsRequest,
) -> ListOffsetsResponse {
    let mut response = ListOffsetsResponse::default();
    for topic in &request.topics {
        let mut listed = ListOffsetsTopicResponse::default();
        listed.name = topic.name.clone();
        for asked in &topic.partitions {
            let name = kavka_concepts::TopicPartition::new(topic.name.as_str(), asked.partition_index);
            let spec = if asked.timestamp == LATEST {
                OffsetSpec::Latest
            } else {
                OffsetSpec::Earliest
            };
            let mut partition = ListOffsetsPartitionResponse::default();
            partition.partition_index = asked.partition_index;
            let (isolation, epoch, only_from_leader) = (None, Some(asked.current_leader_epoch), true);
            match at_once(leader.find_offset(&name, spec, isolation, epoch, only_from_leader)) {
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
