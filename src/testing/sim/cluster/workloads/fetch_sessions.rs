//! Consumers that follow the plain topic, and with `read_committed` the output of `Transactions`, through
//! incremental fetch sessions.
//!
//! Each stays with one broker, whether that leads or follows, so its session lives through changes of the
//! leader. A broker does not read the idle partitions of a session. If it misses an event of one, the
//! consumer waits forever, so a fetch without a session checks each silence.

use std::collections::BTreeMap;

use kavka_history::history::Isolation;

use super::super::invariants::{PartitionInvariants, registration};
use super::super::log_files::StoredBatch;
use super::super::setup::pick;
use super::super::world::World;
use super::admin::Topic;
use super::client::{Client, pause, topic_of};
use super::producers::{BATCH_RECORDS_MAX, PLAIN, Plain};
use super::reading::Fetched;
use super::transactions::OUTPUT;
use super::{Activities, Activity, Workload};
use kavka_log::{FetchIsolation, UnifiedLog};
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::FetchRequest;
use kavka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use kavka_protocol::messages::fetch_response::PartitionData;
use kavka_record::{BatchHeader, records_of};

/// Records may arrive between a response and its check, and a follower's high watermark may fall again.
const SILENCES_MAX: u8 = 3;

pub struct FetchSessions;

impl Workload for FetchSessions {
    fn topics(&self) -> Vec<Topic> {
        vec![PLAIN, OUTPUT]
    }

    fn start(&self, world: &World, activities: &mut Activities) {
        Plain.start(world, activities);
        for _ in 0..2 {
            activities.spawn(world, "a consumer with a session", async |client, activity| {
                keep_fetching(client, activity, PLAIN, Isolation::ReadUncommitted).await;
            });
        }
        activities.spawn(
            world,
            "a session with read_committed",
            async |client, activity| {
                keep_fetching(client, activity, OUTPUT, Isolation::ReadCommitted).await;
            },
        );
    }
}

struct Session {
    topic: Topic,
    isolation: Isolation,
    broker: i32,
    id: i32,
    epoch: i32,
    /// The partitions that the broker has in the session, with the offsets that it was last told.
    offsets: BTreeMap<i32, i64>,
    /// How many responses in a row have left out a partition that had records.
    silences: BTreeMap<i32, u8>,
}

impl Session {
    fn new(client: &Client, topic: Topic, isolation: Isolation) -> Self {
        Self {
            topic,
            isolation,
            broker: client.guess_leader(&topic.partition(0)),
            id: 0,
            epoch: 0,
            offsets: BTreeMap::new(),
            silences: BTreeMap::new(),
        }
    }

    /// The partitions that the session's broker leads in the newest metadata, with their leader epochs.
    fn leaderships(&self, client: &Client) -> Vec<(i32, i32)> {
        let invariants = client.invariants.borrow();
        Vec::from_iter((0..self.topic.partitions).filter_map(|index| {
            let known = registration(&invariants.metadata, &self.topic.partition(index))?;
            (known.leader == self.broker).then_some((index, known.leader_epoch))
        }))
    }

    /// The request names only what differs between `wanted` and the last request.
    fn request(&mut self, client: &Client, version: i16, wanted: BTreeMap<i32, i64>) -> FetchRequest {
        let (mut topic, first) = (FetchTopic::default(), self.topic.partition(0));
        match version {
            ..13 => topic.topic = topic_of(&first),
            _ => topic.topic_id = client.invariants.borrow().partitions[&first].topic_id,
        }
        for (&index, &offset) in &wanted {
            if self.offsets.remove(&index) != Some(offset) {
                let partition = FetchPartition::default()
                    .with_partition(index)
                    .with_fetch_offset(offset);
                topic.partitions.push(partition.with_partition_max_bytes(1500));
            }
        }
        let unwanted = std::mem::replace(&mut self.offsets, wanted);
        let forgotten = ForgottenTopic::default()
            .with_topic(topic.topic.clone())
            .with_topic_id(topic.topic_id)
            .with_partitions(unwanted.into_keys().collect());
        let mut request = FetchRequest::default()
            .with_session_id(self.id)
            .with_session_epoch(self.epoch)
            .with_isolation_level((self.isolation == Isolation::ReadCommitted).into())
            .with_min_bytes(1)
            .with_max_wait_ms(pick(&[0, 100, 400]));
        if !topic.partitions.is_empty() {
            request.topics.push(topic);
        }
        if !forgotten.partitions.is_empty() {
            request.forgotten_topics_data.push(forgotten);
        }
        request
    }

    async fn check_silences(&mut self, client: &mut Client, answers: &[PartitionData]) {
        for (&index, &offset) in &self.offsets {
            let earlier = self.silences.remove(&index).unwrap_or(0);
            if answers.iter().any(|answer| answer.partition_index == index) {
                continue;
            }
            let name = self.topic.partition(index);
            client.take_for_leader(&name, self.broker);
            let fetched = client.fetch(&name, offset, self.isolation).await;
            if fetched.is_ok_and(|fetched| fetched.next_offset > offset) {
                assert!(
                    earlier < SILENCES_MAX,
                    "a session withholds offset {offset} of {name}"
                );
                self.silences.insert(index, earlier + 1);
            }
        }
    }

    /// Judges the answer by the committed records, and returns the offset at which to go on. `has_led` is
    /// true if the broker was the partition's leader from the request to the response.
    fn check_answer(&self, client: &Client, offset: i64, answer: &PartitionData, has_led: bool) -> i64 {
        let name = self.topic.partition(answer.partition_index);
        let seen = &client.invariants.borrow().partitions[&name];
        let is_judged = !seen.committed.has_lost && offset >= seen.deleted_below;
        if answer.error_code == ErrorCode::OffsetOutOfRange.code() {
            // A follower may lack the offset, and is then asked for it again.
            let must_exist = is_judged && has_led && offset <= seen.committed.promised_end();
            assert!(
                !must_exist,
                "a session calls offset {offset} of {name} out of range"
            );
            return match seen.committed.has_lost {
                true => seen.committed.end_offset,
                false => offset.max(seen.deleted_below).min(seen.committed.end_offset),
            };
        }
        // A damaged batch may never be repaired.
        let Some(fetched) = Fetched::of(answer, offset) else {
            return seen.committed.end_offset;
        };
        // The marker of a transaction may be only in the broker's log, which is gone if the broker has ended.
        let log = seen.log(self.broker);
        if is_judged && (log.is_some() || self.isolation == Isolation::ReadUncommitted) {
            let expected = visible_values(seen, log.as_deref(), offset, fetched.next_offset);
            assert_eq!(
                fetched.records, expected,
                "a session reads {name} from offset {offset}"
            );
        }
        fetched.next_offset
    }
}

async fn keep_fetching(mut client: Client, activity: &Activity, topic: Topic, isolation: Isolation) {
    let version = pick(&[11, 12, 13, 18]);
    let mut positions = BTreeMap::from_iter((0..topic.partitions).map(|index| (index, 0)));
    let mut session = Session::new(&client, topic, isolation);
    while activity.goes_on() {
        pause(1..100).await;
        if isolation == Isolation::ReadCommitted && may_have_endless_transaction(&client) {
            activity.count_success();
        }
        let mut wanted = positions.clone();
        // A consumer leaves out a partition while it is paused, or while its last records are in the buffer.
        if fastrand::u8(..10) == 0 {
            wanted.remove(&fastrand::i32(0..topic.partitions));
        }
        let request = session.request(&client, version, wanted);
        let led_before = session.leaderships(&client);
        let response = client.send_to(session.broker, version, request).await.ok();
        let Some(response) = response.filter(|it| it.error_code == 0 && it.session_id != 0) else {
            session = Session::new(&client, topic, isolation);
            continue;
        };
        let mut led = session.leaderships(&client);
        led.retain(|leadership| led_before.contains(leadership));
        let answers = Vec::from_iter(response.responses.into_iter().flat_map(|topic| topic.partitions));
        for answer in &answers {
            let offset = session.offsets.get(&answer.partition_index);
            let offset = *offset.expect("a response names only partitions of its session");
            let has_led = led.iter().any(|(index, _)| *index == answer.partition_index);
            let next_offset = session.check_answer(&client, offset, answer, has_led);
            if session.epoch > 0 && answer.error_code == 0 && next_offset > offset {
                activity.count_success();
            }
            positions.insert(answer.partition_index, next_offset);
        }
        session.check_silences(&mut client, &answers).await;
        (session.id, session.epoch) = (response.session_id, session.epoch + 1);
        // The broker may have no replica any more.
        if answers.iter().any(|answer| answer.error_code != 0) && fastrand::u8(..20) == 0 {
            session = Session::new(&client, topic, isolation);
        }
    }
}

/// A lost marker or state can leave a transaction open for good, so the run must not wait for its readers.
fn may_have_endless_transaction(client: &Client) -> bool {
    let invariants = client.invariants.borrow();
    invariants.partitions.values().any(|seen| seen.committed.has_lost)
}

/// The offsets and values that a consumer gets from `offset` to below `end`, without those of aborted
/// transactions.
fn visible_values(
    seen: &PartitionInvariants,
    log: Option<&UnifiedLog>,
    offset: i64,
    end: i64,
) -> Vec<(i64, u64)> {
    let mut values = Vec::new();
    // The batch that holds the offset may begin before it.
    for (_, committed) in seen
        .committed
        .batches
        .range(offset - i64::from(BATCH_RECORDS_MAX)..)
    {
        let header = &committed.batch.header;
        if header.base_offset >= end {
            break;
        }
        // A read that has brought nothing may stand within or behind an open transaction.
        let is_read = header.next_offset() > offset && end > offset && !header.is_control();
        if !is_read || (header.is_transactional() && !ends_with_commit(seen, log.unwrap(), header)) {
            continue;
        }
        let records = records_of(&committed.batch.bytes).unwrap().map(Result::unwrap);
        for record in records.filter(|record| record.offset >= offset) {
            let value = str::from_utf8(&record.value.unwrap()).unwrap().parse().unwrap();
            values.push((record.offset, value));
        }
    }
    values
}

/// Looks at the next marker of the batch's producer. No consumer may get the batch before `log` has that. It
/// need not be committed: as in Kafka, a producer snapshot forgets which markers were not yet replicated.
fn ends_with_commit(seen: &PartitionInvariants, log: &UnifiedLog, header: &BatchHeader) -> bool {
    let committed = seen.committed.batches.range(header.base_offset..);
    let mut offset = seen.committed.end_offset;
    let uncommitted = std::iter::from_fn(|| {
        let bytes = log.read_bytes(offset, 1, FetchIsolation::LogEnd, true).ok()?;
        let batch = StoredBatch::all_in(&bytes).next()?;
        offset = batch.header.next_offset();
        Some(batch)
    });
    let marker = (committed
        .map(|(_, committed)| committed.batch.clone())
        .chain(uncommitted))
    .find(|batch| batch.header.is_control() && batch.header.producer_id == header.producer_id)
    .expect("a session with read_committed gets no record of an open transaction");
    let record = records_of(&marker.bytes).unwrap().next().unwrap().unwrap();
    // The key has a version and then the type, in which 1 is a commit.
    record.key.unwrap()[2..4] == [0, 1]
}
