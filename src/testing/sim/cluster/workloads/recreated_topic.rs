//! A topic that is deleted and made anew under the same name, again and again, while clients use it.
//!
//! Its producer and its consumer name the topic by its id, and each value begins with that id. So a record of
//! a former topic is recognised wherever it turns up. A further client knows only the name. It commits
//! offsets, which must not outlive their topic, and writes in transactions, which must all end.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use uuid::Uuid;

use super::super::invariants::Invariants;
use super::super::log_files::StoredBatch;
use super::super::process::WALL_CLOCK_START_MS;
use super::super::setup::{pick, shuffled};
use super::super::world::World;
use super::admin::Topic;
use super::client::{Client, NO_RESPONSE, pause};
use super::offsets::{GROUP, OFFSETS};
use super::producers::{keyed_record, new_value};
use super::transactions::{Instance, STATE};
use super::{Activities, Activity, Workload};
use crate::isolation::{note, now_ms};
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::delete_topics_request::DeleteTopicState;
use kavka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kavka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kavka_protocol::messages::{DeleteTopicsRequest, FetchRequest, ProduceRequest};
use kavka_record::{BatchBuilder, BatchOptions, records_of};

pub const RECREATED: Topic = Topic {
    name: "recreated",
    partitions: 1,
    is_compacted: false,
};
const TRANSACTIONAL_ID: &str = "of-recreated";

/// The id that the clients use. It can be that of a topic which is gone.
type KnownId = Rc<Cell<Uuid>>;

pub struct RecreatedTopic;

impl Workload for RecreatedTopic {
    fn topics(&self) -> Vec<Topic> {
        vec![RECREATED, OFFSETS, STATE]
    }

    fn start(&self, world: &World, activities: &mut Activities) {
        let known = Rc::new(Cell::new(world.metadata().topics.id_of(RECREATED.name).unwrap()));
        let (of_producer, of_consumer) = (known.clone(), known.clone());
        activities.spawn(
            world,
            "a producer of a recreated topic",
            async |client, activity| {
                keep_producing(client, activity, of_producer).await;
            },
        );
        activities.spawn(
            world,
            "a consumer of a recreated topic",
            async |client, activity| {
                keep_fetching(client, activity, of_consumer).await;
            },
        );
        activities.spawn(world, "a recreator of a topic", async |client, activity| {
            keep_recreating(client, activity, known).await;
        });
        activities.spawn(world, "a committer of a recreated topic", keep_committing);
    }

    fn judge(&self, world: &mut World) {
        if has_lost(&world.invariants.borrow()) {
            return;
        }
        world.complete("the last transaction is aborted", async |mut client| {
            while Instance::start(&mut client, TRANSACTIONAL_ID).await.is_err() {}
        });
        world.run_until("no transaction hangs in the recreated topic", |world| {
            let partition = &world.invariants.borrow().partitions[&RECREATED.partition(0)];
            let mut logs = world.setup.brokers.iter().filter_map(|id| partition.log(*id));
            logs.all(|log| log.last_stable_offset() == log.log_end_offset())
        });
    }
}

/// A lost marker or state breaks the promises of transactions, in Apache Kafka too.
fn has_lost(invariants: &Invariants) -> bool {
    [RECREATED, OFFSETS, STATE]
        .iter()
        .any(|topic| invariants.has_lost(topic.name))
}

/// Like a consumer, it asks for the group's offset before it commits the next one.
async fn keep_committing(mut client: Client, activity: &Activity) {
    let (name, invariants) = (RECREATED.partition(0), client.invariants.clone());
    // Each acknowledged offset has the id that the topic had by then. It was committed for that topic or an
    // earlier one.
    let mut acknowledged = BTreeMap::new();
    // Each topic id has an offset of the metadata at which the topic existed.
    let mut existed_at = BTreeMap::new();
    let mut may_be_open = false;
    for offset in (0..).take_while(|_| activity.goes_on()) {
        pause(50..500).await;
        if has_lost(&invariants.borrow()) {
            activity.count_success();
        }
        // An open transaction would keep the offset from being stable.
        may_be_open = may_be_open && Instance::start(&mut client, TRANSACTIONAL_ID).await.is_err();
        let image = invariants.borrow().metadata.clone();
        let Some(topic_id) = image.topics.id_of(RECREATED.name) else {
            continue;
        };
        let coordinator = client.guess_leader(&OFFSETS.partition(0));
        let knows_topic = invariants.borrow().metadata_offset_of(coordinator)
            >= *existed_at.entry(topic_id).or_insert(image.offset());
        client.take_for_leader(&OFFSETS.partition(0), coordinator);
        let Ok(found) = client.fetch_stable_offset(GROUP, &name).await else {
            continue;
        };
        let present_id = || invariants.borrow().metadata.topics.id_of(RECREATED.name);
        if knows_topic && present_id() == Some(topic_id) {
            assert!(
                acknowledged.get(&found).is_none_or(|id| *id == Some(topic_id)),
                "the committed offset {found} has outlived its topic on broker {coordinator}"
            );
        }
        let is_transactional = fastrand::bool();
        let result = match is_transactional {
            true => transact(&mut client, offset).await,
            false => client.commit_offset(&name, offset).await,
        };
        note(format_args!(
            "offset {offset} of {name}, transactional: {is_transactional}, gets {result:?}"
        ));
        may_be_open |= is_transactional && result.is_err();
        if result.is_ok() {
            acknowledged.insert(offset, present_id());
            if is_transactional {
                activity.count_success();
            }
        }
    }
}

async fn transact(client: &mut Client, offset: i64) -> Result<(), ErrorCode> {
    let mut producer = Instance::start(client, TRANSACTIONAL_ID).await?;
    producer.produce(&RECREATED.partition(0), keyed_record()).await?;
    producer.commit_offset_of(GROUP, RECREATED, offset).await?;
    // This gives the topic time to go while the transaction is open.
    pause(0..400).await;
    producer.end(true).await
}

/// Asserts that `batch`, which was found in the topic with this id, was produced for that topic.
pub fn check_origin(name: &TopicPartition, topic_id: Uuid, batch: &StoredBatch) {
    if *name.topic == *RECREATED.name && batch.header.records_count > 0 && !batch.header.is_transactional() {
        let value = records_of(&batch.bytes).unwrap().next().unwrap().unwrap().value;
        assert!(
            value.unwrap().starts_with(topic_id.as_bytes()),
            "{name} has a record of a former topic at offset {}",
            batch.header.base_offset
        );
    }
}

async fn keep_recreating(mut admin: Client, activity: &Activity, known: KnownId) {
    let name = RECREATED.partition(0);
    // DeleteRecords has no topic id, so a request that got no response can still hit a later topic of this
    // name. The invariants must then excuse the loss of that topic's records below this offset.
    let mut may_be_deleted_below = 0;
    loop {
        pause(200..pick(&[1500, 5000])).await;
        activity.count_success();
        if !activity.goes_on() {
            return;
        }
        // Sometimes records are deleted first, to show that the next topic does not inherit the log start
        // offset.
        if fastrand::bool() {
            let is_answered = admin.delete_records(name.clone()).await != NO_RESPONSE;
            if !is_answered {
                may_be_deleted_below = admin.invariants.borrow().partitions[&name].deleted_below;
            }
        }
        admin.delete_topic_with_id(known.get()).await;
        pause(0..pick(&[2, 500])).await;
        let topic = Topic {
            is_compacted: fastrand::u8(..4) == 0,
            ..RECREATED
        };
        let brokers = admin.setup.brokers.clone();
        admin.create_topic(topic, || shuffled(&brokers)).await;
        let mut invariants = admin.invariants.borrow_mut();
        let partition = invariants.partition(&name);
        partition.deleted_below = may_be_deleted_below;
        known.set(partition.topic_id);
        note(format_args!("{topic:?} is made anew as {}", partition.topic_id));
    }
}

async fn keep_producing(mut client: Client, activity: &Activity, known: KnownId) {
    let mut broker = pick(&client.setup.brokers);
    while activity.goes_on() {
        let topic_id = known.get();
        let value = [topic_id.as_bytes(), &new_value().to_be_bytes()[..]].concat();
        let mut batch = BatchBuilder::new(BatchOptions::default());
        // There are few keys, so that compaction has records to remove.
        let key = [fastrand::u8(..9)];
        batch.append(WALL_CLOCK_START_MS + now_ms(), Some(&key), Some(&value), &[]);
        let data = PartitionProduceData::default().with_records(Some(batch.build().unwrap()));
        let topic = TopicProduceData::default()
            .with_topic_id(topic_id)
            .with_partition_data(vec![data]);
        let request = ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(3000)
            .with_topic_data(vec![topic]);
        // Version 13 is the first that names the topic by its id.
        let response = client.send_to(broker, 13, request).await;
        let answer = response.map(|response| {
            let answer = &response.responses[0].partition_responses[0];
            (ErrorCode::from_code(answer.error_code), answer.base_offset)
        });
        match answer {
            Ok((ErrorCode::None, offset)) => {
                // The invariants know only the newest topic, so an answer for a former one is not checked.
                let invariants = client.invariants.borrow();
                let partition = invariants.partitions.get(&RECREATED.partition(0));
                if let Some(partition) = partition.filter(|partition| partition.topic_id == topic_id) {
                    partition.committed.check_acknowledgement(offset, Some(&value));
                    activity.count_success();
                }
            }
            Ok((error, _)) | Err(error) => {
                assert_ne!(error, ErrorCode::UnknownServerError, "broker {broker}");
                broker = client.guess_leader(&RECREATED.partition(0));
            }
        }
        pause(10..150).await;
    }
}

async fn keep_fetching(mut client: Client, activity: &Activity, known: KnownId) {
    let name = RECREATED.partition(0);
    while activity.goes_on() {
        pause(50..400).await;
        let topic_id = known.get();
        let end_offset = client
            .invariants
            .borrow()
            .partitions
            .get(&name)
            .map_or(0, |seen| seen.committed.end_offset);
        let wanted = FetchPartition::default()
            .with_fetch_offset(fastrand::i64(0..=end_offset))
            .with_partition_max_bytes(1500);
        let topic = FetchTopic::default()
            .with_topic_id(topic_id)
            .with_partitions(vec![wanted]);
        let request = FetchRequest::default().with_topics(vec![topic]);
        // Fetch names topics by id from version 13 on, too.
        let Ok(response) = client.send_to(client.guess_leader(&name), 13, request).await else {
            continue;
        };
        let partitions = response.responses.into_iter().flat_map(|topic| topic.partitions);
        for records in partitions.filter_map(|partition| partition.records) {
            for batch in StoredBatch::all_in(&records).filter(StoredBatch::is_intact) {
                check_origin(&name, topic_id, &batch);
                activity.count_success();
            }
        }
    }
}

impl Client {
    async fn delete_topic_with_id(&mut self, topic_id: Uuid) {
        note(format_args!("the topic {topic_id} is deleted"));
        while self.invariants.borrow().metadata.topics.by_id(topic_id).is_some() {
            let topic = DeleteTopicState::default().with_topic_id(topic_id);
            let request = DeleteTopicsRequest::default()
                .with_topics(vec![topic])
                .with_timeout_ms(500);
            // Version 6 is the first that takes a topic id.
            let response = self.send_to(pick(&self.setup.brokers), 6, request).await;
            if !response.is_ok_and(|response| response.responses[0].error_code == 0) {
                pause(20..100).await;
            }
        }
    }
}
