//! Fetches records as a consumer does, which includes leaving out those of aborted transactions.

use std::collections::BTreeSet;

use bytes::Bytes;
use kavka_history::history::Isolation;

use super::super::log_files::StoredBatch;
use super::client::{Client, topic_of};
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kavka_protocol::messages::fetch_response::PartitionData;
use kavka_protocol::messages::{FetchRequest, FetchResponse};
use kavka_record::{Record, records_of};

/// This stands for the value of a record that has none.
pub const TOMBSTONE: u64 = u64::MAX;

pub fn value_of(record: &Record) -> u64 {
    let parse = |value: &[u8]| str::from_utf8(value).unwrap().parse().unwrap();
    record.value.as_deref().map_or(TOMBSTONE, parse)
}

pub struct Fetched {
    /// The offsets with their values.
    pub records: Vec<(i64, u64)>,
    pub next_offset: i64,
    pub high_watermark: i64,
}

impl Client {
    /// Makes one attempt. It asks for only 1500 bytes, so that even a short log takes several fetches.
    pub async fn fetch(
        &mut self,
        partition: &TopicPartition,
        offset: i64,
        isolation: Isolation,
    ) -> Result<Fetched, ErrorCode> {
        let wanted = FetchPartition::default()
            .with_partition(partition.partition)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(1500);
        let topic = FetchTopic::default()
            .with_topic(topic_of(partition))
            .with_partitions(vec![wanted]);
        let request = FetchRequest::default()
            .with_max_wait_ms(100)
            .with_min_bytes(1)
            .with_isolation_level((isolation == Isolation::ReadCommitted).into())
            .with_topics(vec![topic]);
        let error_of = |response: &FetchResponse| response.responses[0].partitions[0].error_code;
        // Version 12 is the last that names topics by their names.
        let response = self.send(partition, 12, request, error_of).await?;
        let data = &response.responses[0].partitions[0];
        let (fetched, is_empty) = (
            Fetched::of(data, offset),
            data.records.as_ref().is_none_or(Bytes::is_empty),
        );
        // Most real clients check no checksum, and wait for ever if a response has no whole batch.
        let is_sound = fetched
            .as_ref()
            .is_some_and(|it| is_empty || it.next_offset > offset);
        assert!(
            is_sound || !self.invariants.borrow().has_one_fault,
            "a consumer of {partition} gets damaged bytes for offset {offset}"
        );
        fetched.ok_or_else(|| {
            // The next attempt then chooses its broker anew.
            self.forget_leaders();
            ErrorCode::CorruptMessage
        })
    }
}

impl Fetched {
    /// Returns `None` if a batch is damaged.
    pub fn of(data: &PartitionData, offset: i64) -> Option<Self> {
        let mut fetched = Self {
            records: Vec::new(),
            next_offset: offset,
            high_watermark: data.high_watermark,
        };
        // An aborted transaction waits in `not_begun` until the batches reach its first offset. From then on
        // its producer is in `aborting`, until its marker comes.
        let mut not_begun = data.aborted_transactions.clone().unwrap_or_default();
        let mut aborting = BTreeSet::new();
        for batch in StoredBatch::all_in(&data.records.clone().unwrap_or_default()) {
            if !batch.is_intact() {
                return None;
            }
            let header = &batch.header;
            let begun = not_begun.extract_if(.., |aborted| aborted.first_offset <= header.last_offset());
            aborting.extend(begun.map(|aborted| aborted.producer_id.0));
            if header.is_control() {
                aborting.remove(&header.producer_id);
            } else if !aborting.contains(&header.producer_id) {
                let records = records_of(&batch.bytes).unwrap().map(Result::unwrap);
                for record in records.filter(|record| record.offset >= offset) {
                    fetched.records.push((record.offset, value_of(&record)));
                }
            }
            fetched.next_offset = header.next_offset();
        }
        Some(fetched)
    }
}

impl Client {
    /// Reads from `offset` to the committed end, so it returns only if no transaction hangs and no damage is
    /// in the way.
    pub async fn read_from(
        &mut self,
        partition: &TopicPartition,
        mut offset: i64,
        isolation: Isolation,
    ) -> Vec<(i64, u64)> {
        let end = self.invariants.borrow().partitions[partition]
            .committed
            .end_offset;
        let mut records = Vec::new();
        while offset < end {
            if let Ok(fetched) = self.fetch(partition, offset, isolation).await {
                records.extend(fetched.records);
                offset = fetched.next_offset;
            }
        }
        records
    }
}
