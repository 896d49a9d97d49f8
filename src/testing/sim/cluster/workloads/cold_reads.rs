//! Consumers that keep going back to old records of a tiered topic, by offset and by time.
//!
//! The answers are compared with `seen`, the simulation's own record of what was committed. Its `has_lost` is
//! true if the run has allowed committed records to be lost, and nothing below `deleted_below` need exist.

use kavka_history::history::Isolation;

use super::super::invariants::PartitionInvariants;
use super::super::process::WALL_CLOCK_START_MS;
use super::super::world::World;
use super::admin::Topic;
use super::changing_tiers::keep_switching;
use super::client::{Client, pause, topic_of};
use super::producers::{BATCH_RECORDS_MAX, PLAIN, Plain};
use super::{Activities, Activity, Workload};
use crate::isolation::now_ms;
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kavka_protocol::messages::{BrokerId, ListOffsetsRequest, ListOffsetsResponse};
use kavka_record::records_of;

pub struct ColdReads;

impl Workload for ColdReads {
    fn topics(&self) -> Vec<Topic> {
        vec![PLAIN]
    }

    fn start(&self, world: &World, activities: &mut Activities) {
        Plain.start(world, activities);
        activities.spawn(world, "a cold consumer", keep_fetching);
        activities.spawn(world, "a search by time", keep_searching);
        if fastrand::bool() {
            activities.spawn(world, "a switch of the tiering", keep_switching);
        }
    }
}

pub async fn keep_fetching(mut client: Client, activity: &Activity) {
    while activity.goes_on() {
        pause(10..200).await;
        let name = PLAIN.partition(fastrand::i32(0..PLAIN.partitions));
        let offset = {
            let seen = &client.invariants.borrow().partitions[&name];
            fastrand::i64(seen.deleted_below.min(seen.committed.end_offset)..=seen.committed.end_offset)
        };
        let fetched = client.fetch(&name, offset, Isolation::ReadUncommitted).await;
        let seen = &client.invariants.borrow().partitions[&name];
        // What was lost or may be deleted cannot be compared with the committed records.
        let is_judged = !seen.committed.has_lost && offset >= seen.deleted_below;
        match fetched {
            Ok(fetched) => {
                let expected = committed_values(seen, offset, fetched.records.len());
                assert!(
                    !is_judged || fetched.records == expected,
                    "{name} gives {:?} from {offset}",
                    fetched.records
                );
                if !fetched.records.is_empty() {
                    activity.count_success();
                }
            }
            // The offsets up to `promised_end` have to survive, so the leader must not call them out of
            // range. A fault that allows a loss lowers `promised_end`. `has_lost` follows only when a replica
            // that lacks records is seen to lead, and that replica may have answered by then.
            Err(ErrorCode::OffsetOutOfRange) => {
                let must_exist = is_judged && offset <= seen.committed.promised_end();
                assert!(
                    !must_exist || client.has_asked_wrong_broker,
                    "offset {offset} of {name} is out of range"
                );
            }
            Err(_) => {}
        }
    }
}

/// The first `count` committed records from `offset` on, each as its offset and the number in its value.
pub fn committed_values(seen: &PartitionInvariants, offset: i64, count: usize) -> Vec<(i64, u64)> {
    // The batch that holds the offset may begin before it.
    let batches = seen
        .committed
        .batches
        .range(offset - i64::from(BATCH_RECORDS_MAX)..);
    let records = batches
        .flat_map(|(_, committed)| records_of(&committed.batch.bytes).unwrap())
        .map(Result::unwrap);
    let values = records.filter(|record| record.offset >= offset).map(|record| {
        let value = record.value.unwrap();
        (record.offset, str::from_utf8(&value).unwrap().parse().unwrap())
    });
    values.take(count).collect()
}

pub async fn keep_searching(mut client: Client, activity: &Activity) {
    while activity.goes_on() {
        pause(50..500).await;
        let (name, timestamp_ms) = (
            PLAIN.partition(0),
            WALL_CLOCK_START_MS + fastrand::i64(0..=now_ms()),
        );
        let Ok(found) = client.offset_at(&name, timestamp_ms).await else {
            continue;
        };
        activity.count_success();
        let seen = &client.invariants.borrow().partitions[&name];
        let mut batches = seen
            .committed
            .batches
            .range(seen.deleted_below..)
            .map(|(_, committed)| &committed.batch.header);
        // All records of a batch have one timestamp here.
        let first = batches
            .find(|header| header.max_timestamp >= timestamp_ms)
            .map(|header| header.base_offset);
        // The answer must not lie after the first batch that is new enough. A negative one names no record.
        assert!(
            seen.committed.has_lost || found < 0 || first.is_none_or(|first| found <= first),
            "{name} passes over offset {first:?} for the time {timestamp_ms}, and answers {found}"
        );
    }
}

impl Client {
    async fn offset_at(&mut self, partition: &TopicPartition, timestamp_ms: i64) -> Result<i64, ErrorCode> {
        let wanted = ListOffsetsPartition::default()
            .with_partition_index(partition.partition)
            .with_timestamp(timestamp_ms);
        let topic = ListOffsetsTopic::default()
            .with_name(topic_of(partition))
            .with_partitions(vec![wanted]);
        let request = ListOffsetsRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_topics(vec![topic]);
        let error_of = |response: &ListOffsetsResponse| response.topics[0].partitions[0].error_code;
        // The 7 is the version of the request.
        Ok(self.send(partition, 7, request, error_of).await?.topics[0].partitions[0].offset)
    }
}
