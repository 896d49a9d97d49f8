//! Consumers that follow the plain topic through incremental fetch sessions.
//!
//! Each stays with one broker, whether that leads or follows, so its session lives through changes of the
//! leader. A broker does not read the idle partitions of a session. If it misses an event of one, the
//! consumer waits forever, so a fetch without a session checks each silence.

use std::collections::BTreeMap;

use kavka_history::history::Isolation;

use super::super::setup::pick;
use super::super::world::World;
use super::admin::Topic;
use super::client::{Client, pause, topic_of};
use super::cold_reads::committed_values;
use super::producers::{PLAIN, Plain};
use super::reading::Fetched;
use super::{Activities, Activity, Workload};
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::FetchRequest;
use kavka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use kavka_protocol::messages::fetch_response::PartitionData;

/// Records may arrive between a response and its check, and a follower's high watermark may fall again.
const SILENCES_MAX: u8 = 3;

pub struct FetchSessions;

impl Workload for FetchSessions {
    fn topics(&self) -> Vec<Topic> {
        vec![PLAIN]
    }

    fn start(&self, world: &World, activities: &mut Activities) {
        Plain.start(world, activities);
        for _ in 0..2 {
            activities.spawn(world, "a consumer with a session", keep_fetching);
        }
    }
}

#[derive(Default)]
struct Session {
    broker: i32,
    id: i32,
    epoch: i32,
    /// The partitions that the broker has in the session, with the offsets that it was last told.
    offsets: BTreeMap<i32, i64>,
    /// How many responses in a row have left out a partition that had records.
    silences: BTreeMap<i32, u8>,
}

impl Session {
    fn new(client: &Client) -> Self {
        Self {
            broker: client.guess_leader(&PLAIN.partition(0)),
            ..Self::default()
        }
    }

    /// The request names only what differs between `wanted` and the last request.
    fn request(&mut self, client: &Client, version: i16, wanted: BTreeMap<i32, i64>) -> FetchRequest {
        let mut topic = FetchTopic::default();
        match version {
            ..13 => topic.topic = topic_of(&PLAIN.partition(0)),
            _ => topic.topic_id = client.invariants.borrow().partitions[&PLAIN.partition(0)].topic_id,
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
            let name = PLAIN.partition(index);
            client.take_for_leader(&name, self.broker);
            let fetched = client.fetch(&name, offset, Isolation::ReadUncommitted).await;
            if fetched.is_ok_and(|fetched| !fetched.records.is_empty()) {
                assert!(
                    earlier < SILENCES_MAX,
                    "a session withholds offset {offset} of {name}"
                );
                self.silences.insert(index, earlier + 1);
            }
        }
    }
}

async fn keep_fetching(mut client: Client, activity: &Activity) {
    let version = pick(&[11, 12, 13, 18]);
    let mut positions = BTreeMap::from_iter((0..PLAIN.partitions).map(|index| (index, 0)));
    let mut session = Session::new(&client);
    while activity.goes_on() {
        pause(1..100).await;
        let mut wanted = positions.clone();
        // A consumer leaves out a partition while it is paused, or while its last records are in the buffer.
        if fastrand::u8(..10) == 0 {
            wanted.remove(&fastrand::i32(0..PLAIN.partitions));
        }
        let request = session.request(&client, version, wanted);
        let response = client.send_to(session.broker, version, request).await.ok();
        let Some(response) = response.filter(|it| it.error_code == 0 && it.session_id != 0) else {
            session = Session::new(&client);
            continue;
        };
        let answers = Vec::from_iter(response.responses.into_iter().flat_map(|topic| topic.partitions));
        for answer in &answers {
            let offset = session.offsets.get(&answer.partition_index);
            let offset = *offset.expect("a response names only partitions of its session");
            let next_offset = check_answer(&client, offset, answer);
            if session.epoch > 0 && answer.error_code == 0 && next_offset > offset {
                activity.count_success();
            }
            positions.insert(answer.partition_index, next_offset);
        }
        session.check_silences(&mut client, &answers).await;
        (session.id, session.epoch) = (response.session_id, session.epoch + 1);
        // The broker may have no replica any more.
        if answers.iter().any(|answer| answer.error_code != 0) && fastrand::u8(..20) == 0 {
            session = Session::new(&client);
        }
    }
}

/// Compares the records with the committed ones, and returns the offset at which to go on.
fn check_answer(client: &Client, offset: i64, answer: &PartitionData) -> i64 {
    let name = PLAIN.partition(answer.partition_index);
    let seen = &client.invariants.borrow().partitions[&name];
    let is_out_of_range = answer.error_code == ErrorCode::OffsetOutOfRange.code();
    let Some(fetched) = Fetched::of(answer, offset).filter(|_| !is_out_of_range) else {
        return seen.committed.end_offset;
    };
    if !seen.committed.has_lost && offset >= seen.deleted_below {
        let expected = committed_values(seen, offset, fetched.records.len());
        assert_eq!(fetched.records, expected, "{name} from offset {offset}");
    }
    fetched.next_offset
}
