//! Clients that ask for old data again and again, and compare each answer with what was committed.

use std::collections::BTreeMap;

use bytes::Bytes;
use kavka_history::history::Isolation;

use super::super::invariants::PartitionInvariants;
use super::super::log_files::StoredBatch;
use super::super::workloads::admin::Topic;
use super::super::workloads::client::{Client, NO_RESPONSE, pause};
use super::super::workloads::cold_reads::keep_searching;
use super::super::workloads::offsets::OFFSETS;
use super::super::workloads::producers::{COMPACTED, PLAIN, keep_producing, new_value};
use super::super::workloads::reading::{Fetched, TOMBSTONE, value_of};
use super::super::workloads::transactions::{INPUT, OUTPUT};
use super::super::workloads::{Activities, Activity, Workload};
use super::super::world::World;
use kavka_concepts::{ConfigResource, TopicPartition};
use kavka_protocol::ErrorCode;
use kavka_record::control_record::{ControlRecordType, control_type_of};
use kavka_record::records_of;

/// Its records expire within the run. Those of `PLAIN` expire only by a wrong clock.
const EXPIRING: Topic = Topic {
    name: "expiring",
    partitions: 1,
    is_compacted: false,
};
/// This group has no members, and commits only once.
pub const DORMANT_GROUP: &str = "dormant";
pub const DORMANT_OFFSET: i64 = 777;

pub fn audited_partitions() -> impl Iterator<Item = TopicPartition> {
    let partitions_of = |topic: Topic| (0..topic.partitions).map(move |index| topic.partition(index));
    [PLAIN, COMPACTED, INPUT, OUTPUT]
        .into_iter()
        .flat_map(partitions_of)
}

/// What a consumer with `read_committed` must get from a partition.
pub struct Expected {
    /// The key and the value at each offset.
    records: BTreeMap<i64, (Option<Bytes>, u64)>,
    pub start_offset: i64,
    pub last_stable_offset: i64,
}

impl Expected {
    pub fn of(seen: &PartitionInvariants) -> Self {
        Self::with_markers_in(seen, &[])
    }

    /// The markers in `uncommitted` count too, but its records do not.
    fn with_markers_in(seen: &PartitionInvariants, uncommitted: &[StoredBatch]) -> Self {
        let (mut records, mut last_stable_offset) = (BTreeMap::new(), seen.committed.end_offset);
        let markers = uncommitted.iter().filter(|batch| batch.header.is_control());
        let committed = seen.committed.batches.values().map(|committed| &committed.batch);
        // The search goes backwards, so this says whether the next marker of each producer is a commit.
        let mut commits = BTreeMap::new();
        for StoredBatch { header, bytes } in committed.chain(markers).rev() {
            if header.is_control() {
                let is_commit = control_type_of(bytes).is_ok_and(|kind| kind == ControlRecordType::Commit);
                commits.insert(header.producer_id, is_commit);
            } else if !header.is_transactional() || commits.get(&header.producer_id) == Some(&true) {
                for record in records_of(bytes).unwrap().map(Result::unwrap) {
                    records.insert(record.offset, (record.key.clone(), value_of(&record)));
                }
            } else if !commits.contains_key(&header.producer_id) {
                last_stable_offset = header.base_offset;
            }
        }
        Self {
            records,
            start_offset: seen.deleted_below,
            last_stable_offset,
        }
    }

    /// Only compaction may leave out a record, and only a tombstone or one whose key has a later record.
    pub fn check(&self, name: &TopicPartition, from: i64, fetched: &Fetched) {
        for (offset, value) in &fetched.records {
            let expected = self.records.get(offset).map(|(_, value)| value);
            assert_eq!(Some(value), expected, "{name} gives a wrong record at {offset}");
        }
        for (offset, (key, value)) in self.records.range(from..fetched.next_offset.max(from)) {
            let is_replaced = || {
                self.records
                    .range(offset + 1..)
                    .any(|(_, (later, _))| later == key)
            };
            assert!(
                fetched.records.contains(&(*offset, *value))
                    || (key.is_some() && (*value == TOMBSTONE || is_replaced())),
                "{name} skips offset {offset} in a fetch from {from}"
            );
        }
    }
}

/// It needs the topics of the transactions.
pub struct Audit;

impl Workload for Audit {
    fn topics(&self) -> Vec<Topic> {
        vec![PLAIN, OFFSETS, EXPIRING]
    }

    fn prepare(&self, world: &mut World) {
        world.complete("the retention is set", async |mut admin| {
            for (topic, retention_ms) in [(PLAIN, "3600000"), (EXPIRING, "2000")] {
                let topic = ConfigResource::topic(topic.name);
                admin
                    .alter_configs_until_set(&topic, &[("retention.ms", retention_ms)])
                    .await;
            }
            let name = PLAIN.partition(0);
            while admin
                .commit_offset_of(DORMANT_GROUP, &name, DORMANT_OFFSET)
                .await
                .is_err()
            {}
        });
    }

    fn start(&self, world: &World, activities: &mut Activities) {
        for name in audited_partitions().chain([EXPIRING.partition(0)]) {
            activities.spawn(world, "a reader of all records", async move |client, activity| {
                keep_reading(client, activity, &name).await;
            });
        }
        activities.spawn(world, "a search by time", keep_searching);
        activities.spawn(world, "a reader of an old offset", keep_fetching_offset);
        for name in [PLAIN.partition(0), PLAIN.partition(1), EXPIRING.partition(0)] {
            activities.spawn(world, "a producer", async |client, activity| {
                keep_producing(client, activity, name, || (None, Some(new_value()))).await;
            });
        }
        activities.spawn(world, "a deleter of records", async |mut admin, activity| {
            // One log keeps a start that lies within a segment.
            pause(900..1400).await;
            admin.delete_records(PLAIN.partition(0)).await;
            while activity.goes_on() {
                pause(300..1200).await;
                if admin.delete_records(PLAIN.partition(1)).await != NO_RESPONSE {
                    activity.count_success();
                }
            }
        });
    }
}

/// A success is a pass over the whole log. Within a pass, only an error makes the client leave its broker.
async fn keep_reading(mut client: Client, activity: &Activity, name: &TopicPartition) {
    let expected = |client: &Client| Expected::of(&client.invariants.borrow().partitions[name]);
    while activity.goes_on() {
        client.forget_leaders();
        let pass = expected(&client);
        let mut offset = pass.start_offset;
        while offset < pass.last_stable_offset {
            match client.fetch(name, offset, Isolation::ReadCommitted).await {
                Ok(fetched) => {
                    let mut now = expected(&client);
                    // A start forgets which markers are not replicated yet, since Kafka's snapshot of the
                    // producers does not say so. The coordinator has decided before it writes a marker, and
                    // writes a lost one again, so the transaction's outcome is final all the same.
                    if fetched.next_offset > now.last_stable_offset {
                        let seen = &client.invariants.borrow().partitions[name];
                        now = Expected::with_markers_in(seen, &seen.uncommitted_at_leader());
                    }
                    now.check(name, offset, &fetched);
                    offset = fetched.next_offset;
                }
                Err(ErrorCode::OffsetOutOfRange) => {
                    let start_offset = expected(&client).start_offset;
                    assert!(
                        offset < start_offset || client.has_asked_wrong_broker,
                        "offset {offset} of {name} is out of range"
                    );
                    offset = offset.max(start_offset);
                }
                Err(_) => {}
            }
        }
        activity.count_success();
        pause(100..800).await;
    }
}

async fn keep_fetching_offset(mut client: Client, activity: &Activity) {
    while activity.goes_on() {
        if let Ok(found) = client
            .fetch_stable_offset(DORMANT_GROUP, &PLAIN.partition(0))
            .await
        {
            assert_eq!(found, DORMANT_OFFSET, "a group's offset has changed");
            activity.count_success();
        }
        pause(100..500).await;
    }
}
