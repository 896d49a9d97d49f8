//! Members of a share group accept, release, reject and forget records.
//!
//! Once the broker has answered an acceptance without an error, that record never comes again from the
//! partition's leader. Every record is accepted in the end, or has a dead letter.
//!
//! The number in each call of `send` or `send_to` is the version of the request.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use uuid::Uuid;

use super::super::invariants::{Invariants, registration};
use super::super::log_files::StoredBatch;
use super::super::setup::pick;
use super::super::world::World;
use super::admin::Topic;
use super::client::{Client, pause, text};
use super::offsets::OFFSETS;
use super::producers::{PLAIN, keep_producing, new_value};
use super::workers::{SentRecords, live_and_die};
use super::{Activities, Activity, Workload};
use kavka_concepts::{ConfigResource, ConfigResourceType};
use kavka_protocol::internal_topics::SHARE_GROUP_STATE_TOPIC;
use kavka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kavka_protocol::messages::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use kavka_protocol::messages::share_fetch_response::PartitionData;
use kavka_protocol::messages::{
    GroupId, IncrementalAlterConfigsRequest, ShareFetchRequest, ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse, TopicName,
};
use kavka_record::records_of;

const STATE: Topic = Topic {
    name: SHARE_GROUP_STATE_TOPIC,
    partitions: 1,
    is_compacted: false,
};
const LETTERS: Topic = Topic {
    name: "dlq.plain",
    partitions: 1,
    is_compacted: false,
};
const TOPICS: [Topic; 4] = [PLAIN, OFFSETS, STATE, LETTERS];
const GROUP: &str = "workers";
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;

/// A partition's index and an offset.
pub type RecordId = (i32, i64);

/// What all members have seen.
#[derive(Default)]
struct Ledger {
    delivered: BTreeSet<RecordId>,
    /// An acceptance without an answer may have taken effect.
    accepted: BTreeSet<RecordId>,
    /// The confirmed acceptances, numbered from 0 in their order. The number shows which came before a fetch.
    confirmed: BTreeMap<RecordId, usize>,
    /// How often brokers have sent each record. No delivery count may be higher.
    sent: SentRecords,
}

impl Ledger {
    fn confirm(&mut self, ids: &[RecordId]) {
        for id in ids {
            let number = self.confirmed.len();
            self.confirmed.entry(*id).or_insert(number);
        }
    }
}

#[derive(Default)]
pub struct ShareGroup(Rc<RefCell<Ledger>>);

impl Workload for ShareGroup {
    fn needed_feature(&self) -> Option<&'static str> {
        Some("share.version")
    }

    fn topics(&self) -> Vec<Topic> {
        TOPICS.to_vec()
    }

    fn start(&self, world: &World, activities: &mut Activities) {
        for index in 0..PLAIN.partitions {
            activities.spawn(
                world,
                "a producer for a share group",
                async move |client, activity| {
                    keep_producing(client, activity, PLAIN.partition(index), || {
                        (None, Some(new_value()))
                    })
                    .await;
                },
            );
        }
        for name in ["a", "b", "c"] {
            let ledger = self.0.clone();
            activities.spawn(
                world,
                "a member of a share group",
                async move |client, activity| {
                    Member::new(client, name, ledger).work(activity).await;
                },
            );
        }
        self.0.borrow().sent.observe(world);
        let ledger = self.0.clone();
        activities.spawn(world, "a process that dies", async move |client, activity| {
            while activity.goes_on() {
                // This process has many consumers, and dies while their fetches wait. It begins after the
                // first delivery, because the members first have to give the group its dead-letter topic.
                if !ledger.borrow().delivered.is_empty() {
                    live_and_die(&client).await;
                }
                activity.count_success();
                pause(300..1500).await;
            }
        });
    }

    fn judge(&self, world: &mut World) {
        for (id, delivery_count) in dead_letters(&mut world.invariants.borrow_mut()) {
            self.0.borrow().sent.check(id, delivery_count);
        }
        for index in 0..PLAIN.partitions {
            let ledger = self.0.clone();
            world.complete(
                "each record is accepted or has a dead letter",
                async move |client| {
                    Member::new(client, "last", ledger).drain(index).await;
                },
            );
        }
    }
}

/// True if a fault has cost one of the topics committed records, which excuses the group from its promises.
fn has_lost(invariants: &Invariants) -> bool {
    TOPICS.iter().any(|topic| invariants.has_lost(topic.name))
}

/// The records that have a committed dead letter, each with the delivery count that the letter names.
fn dead_letters(invariants: &mut Invariants) -> BTreeMap<RecordId, i16> {
    let batches = invariants
        .partition(&LETTERS.partition(0))
        .committed
        .batches
        .values();
    let letters =
        batches.flat_map(|committed| records_of(&committed.batch.bytes).unwrap().map(Result::unwrap));
    let entry_of = |letter: kavka_record::Record| {
        let number_in_header = |index: usize| {
            let (_, value) = &letter.headers[index];
            str::from_utf8(value.as_ref().unwrap())
                .unwrap()
                .parse::<i64>()
                .unwrap()
        };
        // The headers are the topic, the partition, the offset, the group and the delivery count.
        let [partition, offset, delivery_count] = [1, 2, 4].map(number_in_header);
        ((partition as i32, offset), delivery_count as i16)
    };
    letters.map(entry_of).collect()
}

/// A fetch of partition `index` that acknowledges `chosen`, which are offsets with their types of
/// acknowledgement. It opens a session, unless the caller sets another epoch. Its limits are random. The
/// acquire mode 0 rounds `max_records` up to whole batches, and 1 keeps it exactly.
pub fn fetch_request(client: &Client, member: &str, index: i32, chosen: &[(i64, i8)]) -> ShareFetchRequest {
    let batch = |(offset, kind): &(i64, i8)| {
        let batch = AcknowledgementBatch::default().with_acknowledge_types(vec![*kind]);
        batch.with_first_offset(*offset).with_last_offset(*offset)
    };
    let partition = FetchPartition::default()
        .with_partition_index(index)
        .with_acknowledgement_batches(chosen.iter().map(batch).collect());
    let topic_id: Option<Uuid> = client.invariants.borrow().metadata.topics.id_of(PLAIN.name);
    let topic = FetchTopic::default().with_topic_id(topic_id.unwrap());
    ShareFetchRequest::default()
        .with_group_id(Some(GroupId(text(GROUP))))
        .with_member_id(Some(text(member)))
        .with_max_wait_ms(150)
        .with_min_bytes(pick(&[1, 1, 200]))
        .with_max_records(pick(&[2, 20]))
        .with_share_acquire_mode(pick(&[0, 1]))
        .with_topics(vec![topic.with_partitions(vec![partition])])
}

/// Of eleven records, a member accepts seven, releases two, rejects one and forgets one.
fn random_acknowledgement() -> Option<i8> {
    match fastrand::usize(..11) {
        0..7 => Some(ACCEPT),
        7 | 8 => Some(RELEASE),
        9 => Some(REJECT),
        _ => None,
    }
}

/// A member reads one partition at a time.
struct Session {
    broker: i32,
    index: i32,
    epoch: i32,
    /// The offsets that the last fetch has acquired.
    held: Vec<i64>,
}

struct Member {
    client: Client,
    name: &'static str,
    ledger: Rc<RefCell<Ledger>>,
    member_epoch: i32,
    assigned: Vec<i32>,
    session: Option<Session>,
}

impl Member {
    fn new(client: Client, name: &'static str, ledger: Rc<RefCell<Ledger>>) -> Self {
        Self {
            client,
            name,
            ledger,
            member_epoch: 0,
            assigned: Vec::new(),
            session: None,
        }
    }

    async fn work(mut self, activity: &Activity) {
        let (topic, group) = (ConfigResourceType::Topic, ConfigResourceType::Group);
        self.configure(topic, LETTERS.name, "errors.deadletterqueue.group.enable", "true")
            .await;
        self.configure(group, GROUP, "errors.deadletterqueue.topic.name", LETTERS.name)
            .await;
        self.configure(group, GROUP, "errors.deadletterqueue.copy.record.enable", "true")
            .await;
        while activity.goes_on() {
            if self.assigned.is_empty() || fastrand::u8(..8) == 0 {
                self.heartbeat().await;
            }
            if self.session.is_none() && !self.assigned.is_empty() {
                self.open_session(pick(&self.assigned));
            }
            let confirmed_count = self.fetch(random_acknowledgement).await;
            // A loss of records may take the stored state away, or leave its start beyond the log's end. The
            // run must not wait for an acceptance then.
            if confirmed_count > 0 || has_lost(&self.client.invariants.borrow()) {
                activity.count_success();
            }
            pause(1..100).await;
        }
    }

    async fn drain(mut self, index: i32) {
        while self.has_unfinished_record(index) {
            if self.session.is_none() {
                self.open_session(index);
            }
            self.fetch(|| Some(ACCEPT)).await;
        }
    }

    /// The group starts at the latest offset, so the records count from the first that was delivered.
    fn has_unfinished_record(&self, index: i32) -> bool {
        let (ledger, mut invariants) = (self.ledger.borrow(), self.client.invariants.borrow_mut());
        let Some((_, first)) = ledger.delivered.range((index, 0)..(index + 1, 0)).next() else {
            return false;
        };
        let letters = dead_letters(&mut invariants);
        let partition = invariants.partition(&PLAIN.partition(index));
        let mut offsets = partition.deleted_below.max(*first)..partition.committed.end_offset;
        let is_finished = |id: RecordId| ledger.accepted.contains(&id) || letters.contains_key(&id);
        let are_all_finished = offsets.all(|offset| is_finished((index, offset)));
        !are_all_finished && !has_lost(&invariants)
    }

    async fn configure(&mut self, kind: ConfigResourceType, name: &str, key: &str, value: &str) {
        let is_set = |client: &Client| {
            let invariants = client.invariants.borrow();
            let configs = invariants.metadata.configs.get(&ConfigResource::new(kind, name));
            configs.is_some_and(|configs| configs.contains_key(key))
        };
        while !is_set(&self.client) {
            let config = AlterableConfig::default()
                .with_name(text(key))
                .with_value(Some(text(value)));
            let resource = AlterConfigsResource::default()
                .with_resource_type(kind.id())
                .with_resource_name(text(name))
                .with_configs(vec![config]);
            let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
            let _ = self
                .client
                .send_to(pick(&self.client.setup.brokers), 1, request)
                .await;
            pause(10..50).await;
        }
    }

    async fn heartbeat(&mut self) {
        let topics = (self.member_epoch == 0).then(|| vec![TopicName(text(PLAIN.name))]);
        let request = ShareGroupHeartbeatRequest::default()
            .with_group_id(GroupId(text(GROUP)))
            .with_member_id(text(self.name))
            .with_member_epoch(self.member_epoch)
            .with_subscribed_topic_names(topics);
        let error_of = |response: &ShareGroupHeartbeatResponse| response.error_code;
        let Ok(response) = self
            .client
            .send(&OFFSETS.partition(0), 1, request, error_of)
            .await
        else {
            self.member_epoch = 0;
            return;
        };
        self.member_epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            self.assigned = assignment
                .topic_partitions
                .into_iter()
                .flat_map(|topic| topic.partitions)
                .collect();
            if let Some(session) = &self.session
                && !self.assigned.contains(&session.index)
            {
                self.session = None;
            }
        }
    }

    fn open_session(&mut self, index: i32) {
        self.session = Some(Session {
            broker: self.client.guess_leader(&PLAIN.partition(index)),
            index,
            epoch: 0,
            held: Vec::new(),
        });
    }

    /// True if the session's broker leads in the newest epoch. A deposed leader that does not know it yet may
    /// hand out records that were accepted at its successor.
    fn is_true_leader(&self, session: &Session) -> bool {
        let name = PLAIN.partition(session.index);
        let mut invariants = self.client.invariants.borrow_mut();
        let newest_epoch = registration(&invariants.metadata, &name).unwrap().leader_epoch;
        invariants.partition(&name).epoch_led_by(session.broker) >= Some(newest_epoch)
    }

    /// Acknowledges each held record as `choose` says, where `None` forgets it, and fetches with version 2.
    /// Returns how many acceptances were confirmed. After an error, the member has no session.
    async fn fetch(&mut self, choose: impl Fn() -> Option<i8>) -> usize {
        let Some(mut session) = self.session.take() else {
            return 0;
        };
        let chosen = Vec::from_iter(
            session
                .held
                .drain(..)
                .filter_map(|offset| Some((offset, choose()?))),
        );
        let accepted = chosen.iter().filter(|(_, kind)| *kind == ACCEPT);
        let accepted = Vec::from_iter(accepted.map(|(offset, _)| (session.index, *offset)));
        self.ledger.borrow_mut().accepted.extend(&accepted);
        // A true leader must know all acceptances that are confirmed by now, and a deposed one need not.
        let confirmed_before = match self.is_true_leader(&session) {
            true => self.ledger.borrow().confirmed.len(),
            false => 0,
        };
        let request = fetch_request(&self.client, self.name, session.index, &chosen);
        let request = request.with_share_session_epoch(session.epoch);
        let response = self.client.send_to(session.broker, 2, request).await;
        let Some(response) = response.ok().filter(|response| response.error_code == 0) else {
            pause(20..200).await;
            return 0;
        };
        let answer = response
            .responses
            .into_iter()
            .flat_map(|topic| topic.partitions)
            .next();
        assert!(
            answer.is_some() || chosen.is_empty(),
            "an acknowledgement has no answer"
        );
        let answer = answer.unwrap_or_default();
        session.held = self.check_and_record_delivery(session.index, &answer, confirmed_before);
        let mut confirmed_count = 0;
        if answer.acknowledge_error_code == 0 {
            self.ledger.borrow_mut().confirm(&accepted);
            confirmed_count = accepted.len();
        }
        session.epoch += 1;
        match answer.error_code {
            0 => self.session = Some(session),
            _ => pause(20..200).await,
        }
        confirmed_count
    }

    /// Returns the acquired offsets. None of them may be among the first `confirmed_before` of the ledger's
    /// confirmed acceptances, because the broker had to know those acceptances.
    fn check_and_record_delivery(
        &self,
        index: i32,
        answer: &PartitionData,
        confirmed_before: usize,
    ) -> Vec<i64> {
        let mut ledger = self.ledger.borrow_mut();
        let is_excused = has_lost(&self.client.invariants.borrow());
        let batches = Vec::from_iter(StoredBatch::all_in(answer.records.as_ref().unwrap()));
        // A fault can flip a bit in a segment. The headers of a damaged answer do not prove what was sent.
        let is_damaged = !batches.iter().all(StoredBatch::is_intact);
        let ranges = answer.acquired_records.iter();
        let offsets = Vec::from_iter(ranges.flat_map(|range| range.first_offset..=range.last_offset));
        for offset in &offsets {
            let is_sent = |batch: &StoredBatch| {
                (batch.header.base_offset..=batch.header.last_offset()).contains(offset)
            };
            assert!(
                is_damaged || batches.iter().any(is_sent),
                "offset {offset} is acquired but not sent"
            );
            let was_confirmed = ledger
                .confirmed
                .get(&(index, *offset))
                .is_some_and(|number| *number < confirmed_before);
            assert!(
                !was_confirmed || is_excused,
                "offset {offset} of partition {index} comes again after its acceptance"
            );
            ledger.delivered.insert((index, *offset));
        }
        offsets
    }
}
