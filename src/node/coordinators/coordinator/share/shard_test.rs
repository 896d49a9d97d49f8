use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kavka_io::clock::MonotonicMs;
use serde_json::Value;

use super::*;
use crate::partition_for::partition_for;
use crate::share::state_batches::state_batches_test::{batches, random_batches};
use kavka_config::KafkaConfig;
use kavka_metadata::{MetadataDelta, MetadataProvenance};
use kavka_protocol::records::metadata::{MetadataRecord, PartitionRecord, TopicRecord};
use kavka_replica::test_support::text;

pub const TOPIC: Uuid = Uuid::from_u128(7);
const INTERVAL_MS: i64 = 300_000;

/// The records of a topic whose partitions node 1 leads.
pub fn topic(name: &str, topic_id: Uuid, partitions: i32) -> Vec<MetadataRecord> {
    let topic = TopicRecord {
        name: text(name),
        topic_id,
        ..Default::default()
    };
    let partition = |partition_id| PartitionRecord {
        topic_id,
        partition_id,
        replicas: vec![1],
        isr: vec![1],
        leader: 1,
        leader_epoch: 0,
        partition_epoch: 0,
        ..Default::default()
    };
    let partitions = (0..partitions).map(|index| partition(index).into());
    std::iter::once(topic.into()).chain(partitions).collect()
}

fn image(records: &[MetadataRecord]) -> Arc<MetadataImage> {
    let mut delta = MetadataDelta::new(Arc::new(MetadataImage::empty()));
    records.iter().for_each(|record| delta.replay(record).unwrap());
    Arc::new(delta.apply(MetadataProvenance::EMPTY))
}

pub fn key(group: &str, partition: i32) -> SharePartitionKey {
    SharePartitionKey {
        group_id: text(group),
        topic_id: TOPIC,
        partition,
    }
}

pub fn initialize(state_epoch: i32, start_offset: i64) -> StateOperation {
    StateOperation::Initialize {
        state_epoch,
        start_offset,
    }
}

fn read(leader_epoch: i32) -> StateOperation {
    StateOperation::Read { leader_epoch }
}

pub fn update(
    state_epoch: i32,
    leader_epoch: i32,
    start_offset: i64,
    list: &[(i64, i64, i8, i16)],
) -> StateUpdate {
    StateUpdate {
        state_epoch,
        leader_epoch,
        start_offset,
        delivery_complete_count: list.len() as i32,
        batches: batches(list),
    }
}

fn write(
    state_epoch: i32,
    leader_epoch: i32,
    start_offset: i64,
    list: &[(i64, i64, i8, i16)],
) -> StateOperation {
    StateOperation::Write(update(state_epoch, leader_epoch, start_offset, list))
}

struct Fixture {
    shard: ShareShard,
    log: Vec<(Bytes, Option<Bytes>)>,
    now_ms: i64,
}

impl Fixture {
    fn new(updates_per_snapshot: u32) -> Self {
        static DEFAULTS: std::sync::LazyLock<ShareCoordinatorConfig> = std::sync::LazyLock::new(|| {
            ShareCoordinatorConfig::new(&KafkaConfig::development_defaults().unwrap())
        });
        let mut shard = ShareShard::new(ShareCoordinatorConfig {
            updates_per_snapshot,
            ..*DEFAULTS
        });
        shard.image = image(&topic("t", TOPIC, 3));
        Self {
            shard,
            log: Vec::new(),
            now_ms: 1_000_000,
        }
    }

    fn context(&self) -> OperationContext {
        OperationContext {
            now_ms: self.now_ms,
            monotonic_ms: MonotonicMs::at(self.now_ms),
            expiry_ms: self.now_ms,
            next_offset: self.log.len() as i64,
        }
    }

    fn append(&mut self, records: impl IntoIterator<Item = ShareRecord>) {
        for record in records {
            self.log.push(record.encode().unwrap());
            self.shard.replay(self.log.len() as i64 - 1, -1, record);
        }
    }

    fn run(&mut self, key: &SharePartitionKey, operation: StateOperation) -> Result<StateAnswer, ErrorCode> {
        let (record, answer) = self
            .shard
            .decide(self.now_ms, key, &operation)
            .map_err(|error| error.code)?;
        self.append(record);
        Ok(answer)
    }

    /// Runs a whole round of upkeep after its interval, and returns the number of records.
    fn upkeep(&mut self) -> usize {
        self.now_ms += INTERVAL_MS;
        let (before, mut event) = (self.log.len(), Upkeep::Begin);
        loop {
            let mut outcome = self.shard.on_timer(&self.context(), event);
            assert!(outcome.records.len() <= EXPIRY_SLICE);
            self.append(outcome.records);
            let Some(Effect::Schedule { event: next, .. }) = outcome.effects.pop() else {
                panic!("the timer must be set again");
            };
            if next == Upkeep::Begin {
                return self.log.len() - before;
            }
            event = next;
        }
    }

    fn loaded_from(&self, start: i64) -> ShareShard {
        let mut shard = ShareShard::new(self.shard.config);
        for (offset, (key, value)) in (0..).zip(&self.log).skip(start as usize) {
            shard.replay(
                offset,
                -1,
                ShareRecord::decode(key.clone(), value.clone()).unwrap().unwrap(),
            );
        }
        shard
    }
}

/// All that a shard stores, but for the fence that an initialization leaves only in older records.
fn stored(shard: &ShareShard) -> Vec<(SharePartitionKey, SharePartitionState)> {
    let states = shard.states.iter();
    states
        .map(|(key, state)| {
            (
                key.clone(),
                SharePartitionState {
                    fencing_leader_epoch: 0,
                    ..state.clone()
                },
            )
        })
        .collect()
}

#[test]
fn state_that_was_never_initialized_has_only_a_summary() {
    let (mut fixture, key) = (Fixture::new(500), key("g", 0));
    assert_eq!(fixture.run(&key, read(0)), Err(ErrorCode::InvalidRequest));
    assert_eq!(
        fixture.run(&key, write(0, 0, 0, &[])),
        Err(ErrorCode::InvalidRequest)
    );
    assert_eq!(
        fixture
            .run(&key, StateOperation::ReadSummary)
            .unwrap()
            .start_offset,
        NO_OFFSET
    );
    assert!(fixture.run(&key, StateOperation::Delete).is_ok());
    assert!(fixture.log.is_empty());
}

#[test]
fn read_stores_its_leader_epoch_once_and_fences_former_leaders() {
    let (mut fixture, key) = (Fixture::new(500), key("g", 0));
    fixture.run(&key, initialize(2, 0)).unwrap();
    fixture.run(&key, read(5)).unwrap();
    fixture.run(&key, read(5)).unwrap();
    assert_eq!(fixture.log.len(), 2);
    assert_eq!(fixture.run(&key, read(4)), Err(ErrorCode::FencedLeaderEpoch));
    assert_eq!(
        fixture.run(&key, write(2, 4, 0, &[])),
        Err(ErrorCode::FencedLeaderEpoch)
    );
    assert_eq!(
        fixture.run(&key, write(1, 5, 0, &[])),
        Err(ErrorCode::FencedStateEpoch)
    );
    assert_eq!(
        fixture.run(&key, initialize(1, 0)),
        Err(ErrorCode::FencedStateEpoch)
    );
    fixture.run(&key, initialize(3, 0)).unwrap();
    assert_eq!(fixture.run(&key, read(4)), Err(ErrorCode::FencedLeaderEpoch));
    fixture.run(&key, StateOperation::Delete).unwrap();
    fixture.run(&key, initialize(0, 0)).unwrap();
    assert!(fixture.run(&key, read(0)).is_ok());
}

#[test]
fn start_offset_goes_back_only_by_an_initialization() {
    let (mut fixture, key) = (Fixture::new(500), key("g", 0));
    fixture.run(&key, initialize(2, NO_OFFSET)).unwrap();
    fixture.run(&key, write(2, 0, 10, &[(12, 13, 2, 1)])).unwrap();
    fixture
        .run(&key, write(2, 0, 5, &[(5, 10, 0, 1), (20, 20, 4, 1)]))
        .unwrap();
    let answer = fixture.run(&key, read(0)).unwrap();
    assert_eq!((answer.start_offset, answer.delivery_complete_count), (10, 1));
    assert_eq!(
        answer.batches,
        batches(&[(10, 10, 0, 1), (12, 13, 2, 1), (20, 20, 4, 1)])
    );
    fixture.run(&key, initialize(2, 3)).unwrap();
    let answer = fixture.run(&key, read(0)).unwrap();
    assert_eq!(
        (
            answer.start_offset,
            answer.delivery_complete_count,
            answer.batches
        ),
        (3, 0, vec![])
    );
}

#[test]
fn one_idle_and_one_busy_key_keep_the_needed_log_short() {
    let (mut fixture, idle, busy) = (Fixture::new(10), key("g", 0), key("g", 1));
    fixture.run(&idle, initialize(2, 0)).unwrap();
    fixture.run(&idle, write(2, 0, 0, &[(3, 4, 2, 1)])).unwrap();
    fixture.run(&busy, initialize(2, 0)).unwrap();
    for start in 0..200 {
        fixture
            .run(&busy, write(2, 0, start, &[(start + 1, start + 1, 2, 1)]))
            .unwrap();
        if start % 50 == 49 {
            fixture.upkeep();
            let needed = fixture.shard.first_needed_offset(&fixture.context());
            assert_eq!(needed, fixture.log.len() as i64 - 2);
            assert_eq!(stored(&fixture.loaded_from(needed)), stored(&fixture.shard));
        }
    }
    assert_eq!(fixture.upkeep(), 0, "a log of snapshots alone is left as it is");
}

#[test]
fn upkeep_works_in_slices_and_deletes_the_state_of_deleted_topics() {
    let mut fixture = Fixture::new(500);
    for group in 0..2 * EXPIRY_SLICE + 1 {
        fixture
            .run(&key(&group.to_string(), 0), initialize(2, 0))
            .unwrap();
    }
    fixture.run(&key("0", 0), read(1)).unwrap();
    assert_eq!(fixture.upkeep(), 2 * EXPIRY_SLICE + 1);
    fixture.shard.image = image(&[]);
    assert_eq!(fixture.upkeep(), 2 * EXPIRY_SLICE + 1);
    assert_eq!(stored(&fixture.shard), []);
    assert_eq!(
        fixture.shard.first_needed_offset(&fixture.context()),
        fixture.log.len() as i64
    );
}

#[test]
fn replay_equals_the_live_state_after_failed_appends_and_from_every_pruned_start() {
    kavka_test_support::seeds::run_seeds(100, |seed| {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut fixture = Fixture::new(random.u32(0..6));
        for _ in 0..80 {
            let (key, offset) = (
                key(["a", "b:c"][random.usize(..2)], random.i32(0..2)),
                fixture.log.len(),
            );
            let operation = match random.u8(..20) {
                0..3 => initialize(random.i32(0..3), random.i64(-1..5)),
                3 => StateOperation::Delete,
                4..7 => read(random.i32(0..3)),
                _ => StateOperation::Write(StateUpdate {
                    batches: random_batches(&mut random),
                    ..update(random.i32(1..4), random.i32(1..4), random.i64(-1..20), &[])
                }),
            };
            let before = stored(&fixture.shard);
            let _ = fixture.run(&key, operation);
            match random.u8(..20) {
                0 | 1 => {
                    fixture.log.truncate(offset);
                    fixture.shard.revert(offset as i64);
                    assert_eq!(stored(&fixture.shard), before, "seed {seed}");
                }
                2 => drop(fixture.upkeep()),
                _ => fixture.shard.commit(fixture.log.len() as i64),
            }
        }
        // A log may begin anywhere below the needed offset, because its first batch is read whole.
        for start in 0..=fixture.shard.first_needed_offset(&fixture.context()) {
            assert_eq!(
                stored(&fixture.loaded_from(start)),
                stored(&fixture.shard),
                "seed {seed} from {start}"
            );
        }
    });
}

/// Each record that Apache Kafka wrote is turned back into its request, which must give the same bytes.
#[test]
fn requests_behind_the_log_of_apache_kafka_give_the_same_records() {
    for partition in 0..2 {
        let path = format!("tests/golden/single/expected/__share_group_state-{partition}.json");
        let golden = std::fs::read(kavka_test_support::repository().join(path)).unwrap();
        let golden: Value = serde_json::from_slice(&golden).unwrap();
        let bytes = |value: &Value| Some(Bytes::from(STANDARD.decode(value.as_str()?).unwrap()));
        let mut fixture = Fixture::new(500);
        for record in golden["records"].as_array().unwrap() {
            let written = (bytes(&record["key"]).unwrap(), bytes(&record["value"]));
            let ShareRecord { key, value } = ShareRecord::decode(written.0.clone(), written.1.clone())
                .unwrap()
                .unwrap();
            assert_eq!(partition_for(&key.to_string(), 2), partition);
            fixture.shard.image = image(&topic("t", key.topic_id, 3));
            let operation = match value.unwrap() {
                ShareRecordValue::ShareSnapshot(snapshot) => {
                    fixture.now_ms = snapshot.create_timestamp;
                    initialize(snapshot.state_epoch, snapshot.start_offset)
                }
                ShareRecordValue::ShareUpdate(change) if change.state_batches.is_empty() => {
                    read(change.leader_epoch)
                }
                ShareRecordValue::ShareUpdate(change) => StateOperation::Write(StateUpdate {
                    delivery_complete_count: change.delivery_complete_count,
                    batches: change.state_batches.iter().map(Into::into).collect(),
                    ..update(2, change.leader_epoch, change.start_offset, &[])
                }),
                other => panic!("{other:?}"),
            };
            fixture.run(&key, operation).unwrap();
            assert_eq!(fixture.log.last(), Some(&written));
        }
        assert!(fixture.log.len() >= 4);
    }
}
