//! Idempotent producers with `acks=all`, on a plain and on a compacted topic, and some with `acks=1`.
//!
//! Each acknowledged offset is checked against the invariants' list of committed records. `has_lost` there
//! means that a partition has lost committed records in a way that the run allows, as by an unclean election.

use std::cell::Cell;

use bytes::Bytes;

use super::super::log_files::StoredBatch;
use super::super::process::WALL_CLOCK_START_MS;
use super::super::setup::pick;
use super::super::world::World;
use super::admin::Topic;
use super::client::{Client, OpenConnection, pause, text, topic_of};
use super::recreated_topic::RECREATED;
use super::{Activities, Activity, Workload};
use crate::isolation::{note, now_ms};
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_protocol::internal_topics::TRANSACTION_STATE_TOPIC;
use kavka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kavka_protocol::messages::{InitProducerIdRequest, ProduceRequest, ProduceResponse, TransactionalId};
use kavka_record::{BatchBuilder, BatchOptions, records_of};

pub const PLAIN: Topic = Topic {
    name: "plain",
    partitions: 2,
    is_compacted: false,
};
const MIXED: Topic = Topic {
    name: "mixed",
    partitions: 1,
    is_compacted: false,
};
pub const COMPACTED: Topic = Topic {
    name: "compacted",
    partitions: 1,
    is_compacted: true,
};

pub const BATCH_RECORDS_MAX: u8 = 3;
/// The key by which the invariants know a record that was written with `acks=1`.
const ONE_ACK_KEY: u8 = u8::MAX;

/// A key and a value. Values are unique within a run.
pub type NewRecord = (Option<u8>, Option<u64>);

pub fn new_value() -> u64 {
    thread_local! {
        static LAST: Cell<u64> = const { Cell::new(0) };
    }
    LAST.replace(LAST.get() + 1)
}

/// One record in three is a tombstone. Some keys are rare, so that their last record or tombstone grows old.
pub fn keyed_record() -> NewRecord {
    // Two records in three draw from 3 keys, and the third from 30.
    let key_count = pick(&[3, 3, 30]);
    let key = fastrand::u8(..key_count);
    let is_tombstone = fastrand::u8(..3) == 0;
    (Some(key), if is_tombstone { None } else { Some(new_value()) })
}

/// The identity of a producer, and its next sequence number in one partition.
#[derive(Debug, Clone, Copy)]
pub struct Sequence {
    pub producer_id: i64,
    pub epoch: i16,
    pub next: i32,
}

fn bytes_of(value: Option<u64>) -> Option<Bytes> {
    value.map(|value| Bytes::from(value.to_string()))
}

pub fn produce_request(
    partition: &TopicPartition,
    transactional_id: Option<&str>,
    sequence: &Sequence,
    records: &[NewRecord],
) -> ProduceRequest {
    let mut batch = BatchBuilder::new(BatchOptions {
        producer_id: sequence.producer_id,
        producer_epoch: sequence.epoch,
        base_sequence: sequence.next,
        is_transactional: transactional_id.is_some(),
        ..BatchOptions::default()
    });
    for (key, value) in records {
        let key = key.as_ref().map(std::slice::from_ref);
        batch.append(
            WALL_CLOCK_START_MS + now_ms(),
            key,
            bytes_of(*value).as_deref(),
            &[],
        );
    }
    request_with_batch(partition, batch)
        .with_transactional_id(transactional_id.map(|id| TransactionalId(text(id))))
}

pub fn request_with_batch(partition: &TopicPartition, batch: BatchBuilder) -> ProduceRequest {
    let data = PartitionProduceData::default()
        .with_index(partition.partition)
        .with_records(Some(batch.build().unwrap()));
    let topic = TopicProduceData::default()
        .with_name(topic_of(partition))
        .with_partition_data(vec![data]);
    ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(3000)
        .with_topic_data(vec![topic])
}

pub fn has_one_ack(batch: &StoredBatch) -> bool {
    let first_key = || records_of(&batch.bytes).ok()?.next()?.ok()?.key;
    !batch.header.has_producer_id() && first_key().is_some_and(|key| *key == [ONE_ACK_KEY])
}

impl Client {
    /// Makes one attempt with `acks=1`, and without a producer id.
    pub async fn produce_with_one_ack(&mut self, partition: &TopicPartition) -> Result<(), ErrorCode> {
        let no_sequence = Sequence {
            producer_id: -1,
            epoch: -1,
            next: -1,
        };
        let record = (Some(ONE_ACK_KEY), Some(new_value()));
        let request = produce_request(partition, None, &no_sequence, &[record]).with_acks(1);
        let error_of = |response: &ProduceResponse| response.responses[0].partition_responses[0].error_code;
        self.send(partition, 11, request, error_of).await.map(drop)
    }

    pub async fn new_producer(&mut self) -> Sequence {
        loop {
            // Any broker gives an id to a producer without transactions.
            let request = InitProducerIdRequest::default().with_transactional_id(None);
            let version = 4;
            match self.send_to(pick(&self.setup.brokers), version, request).await {
                Ok(response) if response.error_code == 0 => {
                    return Sequence {
                        producer_id: response.producer_id.0,
                        epoch: response.producer_epoch,
                        next: 0,
                    };
                }
                _ => pause(20..200).await,
            }
        }
    }

    /// Makes one attempt, and returns the offset of the first record.
    pub async fn produce(
        &mut self,
        partition: &TopicPartition,
        transactional_id: Option<&str>,
        sequence: &mut Sequence,
        records: &[NewRecord],
    ) -> Result<i64, ErrorCode> {
        let request = produce_request(partition, transactional_id, sequence, records);
        // From version 12 on, a produce adds its partition to the transaction by itself.
        let version = if self.setup.has_transactions_v2 { 12 } else { 11 };
        let error_of = |response: &ProduceResponse| response.responses[0].partition_responses[0].error_code;
        let response = self.send(partition, version, request, error_of).await?;
        let offset = response.responses[0].partition_responses[0].base_offset;
        let mut invariants = self.invariants.borrow_mut();
        // A coordinator that has lost records may hand out a producer epoch again. The leader then takes new
        // batches for retries and answers with the offsets of older ones, so the check would fail.
        let may_reuse_epoch = transactional_id.is_some() && invariants.has_lost(TRANSACTION_STATE_TOPIC);
        // The invariants know only the newest topic of a name, and the broker may still have a former one.
        if !may_reuse_epoch && *partition.topic != *RECREATED.name {
            let (first_key, first_value) = records[0];
            let committed = &invariants.partition(partition).committed;
            if !first_key.is_some_and(|key| committed.was_compacted_at_once(offset, &[key])) {
                committed.check_acknowledgement(offset, bytes_of(first_value).as_deref());
            }
        }
        sequence.next += records.len() as i32;
        Ok(offset)
    }

    /// Makes one attempt with a request for each record, without waiting for the responses in between. Each
    /// record has the index of its partition of `PLAIN`. Returns how many of the first were acknowledged.
    async fn produce_together(&self, sequences: &mut [Sequence; 2], records: &[(i32, NewRecord)]) -> usize {
        let Some(connection) = OpenConnection::to(self.guess_leader(&PLAIN.partition(1))).await else {
            return 0;
        };
        let version = 11;
        // In two attempts of three, the requests follow each other without a pause.
        let gap_ms_max = pick(&[1, 1, 20]);
        let mut sent = *sequences;
        for (number, (index, record)) in (0..).zip(records) {
            let sequence = &mut sent[*index as usize];
            let request = produce_request(&PLAIN.partition(*index), None, sequence, &[*record]);
            sequence.next += 1;
            // The correlation id is the number of the record.
            connection.send(version, number, &request);
            pause(0..gap_ms_max).await;
        }
        for (number, (index, (_, value))) in records.iter().enumerate() {
            let Some(response) = connection.receive::<ProduceRequest>(version, number as i32).await else {
                return number;
            };
            let answer = &response.responses[0].partition_responses[0];
            if answer.error_code != 0 {
                return number;
            }
            let mut invariants = self.invariants.borrow_mut();
            let committed = &invariants.partition(&PLAIN.partition(*index)).committed;
            committed.check_acknowledgement(answer.base_offset, bytes_of(*value).as_deref());
            sequences[*index as usize].next += 1;
        }
        records.len()
    }

    /// Retries until the records are acknowledged. Only a loss of records may break a producer's sequence.
    pub async fn produce_until_acknowledged(
        &mut self,
        partition: &TopicPartition,
        sequence: &mut Sequence,
        records: &[NewRecord],
    ) -> i64 {
        loop {
            match self.produce(partition, None, sequence, records).await {
                Ok(offset) => return offset,
                // INVALID_TIMESTAMP is retried too, because the leader's clock may be far behind.
                Err(error) if error.is_retriable() || error == ErrorCode::InvalidTimestamp => {}
                // A deposed leader may refuse the sequence, as it has missed its successor's batches.
                Err(_) if self.has_asked_wrong_broker => {}
                Err(error) => {
                    assert!(
                        self.may_be_forgotten(partition),
                        "{partition} refuses {sequence:?}: {error}"
                    );
                    note(format_args!(
                        "a producer of {partition} starts anew after {error}"
                    ));
                    *sequence = self.new_producer().await;
                }
            }
        }
    }

    /// True if the partition has lost committed records, and with them perhaps what it knew of a producer.
    fn may_be_forgotten(&self, partition: &TopicPartition) -> bool {
        self.invariants
            .borrow_mut()
            .partition(partition)
            .committed
            .has_lost
    }
}

pub async fn keep_producing(
    mut client: Client,
    activity: &Activity,
    name: TopicPartition,
    record: fn() -> NewRecord,
) {
    let mut sequence = client.new_producer().await;
    let pause_ms_max = pick(&[100, 300]);
    while activity.goes_on() {
        let records = Vec::from_iter((0..fastrand::u8(1..=BATCH_RECORDS_MAX)).map(|_| record()));
        client
            .produce_until_acknowledged(&name, &mut sequence, &records)
            .await;
        activity.count_success();
        pause(1..pause_ms_max).await;
    }
}

/// A broker recognizes the retries of a producer's last five batches in a partition, so no more may be in
/// flight there. If both partitions have one leader, up to ten share the connection.
async fn keep_several_in_flight(mut client: Client, activity: &Activity) {
    let mut sequences = [client.new_producer().await; 2];
    while activity.goes_on() {
        let mut indexes = vec![1; fastrand::usize(2..=5)];
        if client.guess_leader(&PLAIN.partition(0)) == client.guess_leader(&PLAIN.partition(1)) {
            indexes.extend(vec![0; fastrand::usize(2..=5)]);
            fastrand::shuffle(&mut indexes);
        }
        let records = Vec::from_iter(indexes.iter().map(|index| (*index, (None, Some(new_value())))));
        // A broker accepts any sequence number from a producer that it does not know yet, so a later batch
        // could overtake a failed first one. The first records are therefore sent one at a time.
        let acknowledged = match indexes.iter().any(|index| sequences[*index as usize].next == 0) {
            true => 0,
            false => client.produce_together(&mut sequences, &records).await,
        };
        for (index, record) in &records[acknowledged..] {
            let sequence = &mut sequences[*index as usize];
            client
                .produce_until_acknowledged(&PLAIN.partition(*index), sequence, &[*record])
                .await;
        }
        activity.count_success();
        pause(1..500).await;
    }
}

pub struct Plain;

impl Workload for Plain {
    fn topics(&self) -> Vec<Topic> {
        vec![PLAIN]
    }

    fn start(&self, world: &World, activities: &mut Activities) {
        // Two of these producers share partition 0.
        for index in [0, 0, 1] {
            activities.spawn(world, "a producer", async move |client, activity| {
                keep_producing(client, activity, PLAIN.partition(index), || {
                    (None, Some(new_value()))
                })
                .await;
            });
        }
        activities.spawn(
            world,
            "a producer with several requests in flight",
            async |client, activity| {
                keep_several_in_flight(client, activity).await;
            },
        );
    }
}

/// A power loss may take the records of these producers, unless one with `acks=all` is committed behind them.
pub struct MixedAcks;

impl Workload for MixedAcks {
    fn topics(&self) -> Vec<Topic> {
        vec![MIXED]
    }

    fn start(&self, world: &World, activities: &mut Activities) {
        activities.spawn(world, "a producer with acks=all", async |client, activity| {
            keep_producing(client, activity, MIXED.partition(0), || (None, Some(new_value()))).await;
        });
        activities.spawn(world, "a producer with acks=1", async |mut client, activity| {
            let pause_ms_max = pick(&[100, 600]);
            while activity.goes_on() {
                if client.produce_with_one_ack(&MIXED.partition(0)).await.is_ok() {
                    activity.count_success();
                }
                pause(1..pause_ms_max).await;
            }
        });
    }
}

pub struct Compacted;

impl Workload for Compacted {
    fn topics(&self) -> Vec<Topic> {
        vec![COMPACTED]
    }

    fn start(&self, world: &World, activities: &mut Activities) {
        for _ in 0..2 {
            activities.spawn(world, "a producer of keys", async |client, activity| {
                keep_producing(client, activity, COMPACTED.partition(0), keyed_record).await;
            });
        }
    }
}
