//! The topics of a run, and the clients that write and change them at one site.
//!
//! ```text
//! input       two groups follow it; one commits after it has written its output, the other in a transaction
//! output      what those groups write
//! compacted   keys and tombstones, some of them in transactions
//! trimmed     has transactions too, and loses its start to retention and to DeleteRecords
//! changing    gets more partitions and is made anew; its producer has no id
//! passing-N   only in some runs: each is created, gets a record, and may soon be deleted
//! ```

use std::cell::Cell;
use std::collections::VecDeque;
use std::rc::Rc;

use super::super::invariants::registration;
use super::super::setup::pick;
use super::super::workloads::admin::Topic;
use super::super::workloads::client::{Client, NO_RESPONSE, pause, topic_of};
use super::super::workloads::offsets::GROUP;
use super::super::workloads::producers::{
    COMPACTED, NewRecord, Sequence, keyed_record, new_value, produce_request,
};
use super::super::workloads::transactions::{INPUT, Instance, PROCESSOR};
use super::super::world::World;
use crate::isolation::note;
use kavka_concepts::{ConfigResource, TopicPartition};
use kavka_controller::test_support::{broker_ids, create_request, topic, with_config};
use kavka_protocol::ErrorCode;
use kavka_protocol::internal_topics::is_internal;
use kavka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kavka_protocol::messages::create_topics_request::CreatableReplicaAssignment;
use kavka_protocol::messages::delete_topics_request::DeleteTopicState;
use kavka_protocol::messages::{CreatePartitionsRequest, DeleteTopicsRequest};

pub const OUTPUT: Topic = Topic {
    name: "output",
    ..INPUT
};
pub const TRIMMED: Topic = Topic {
    name: "trimmed",
    ..INPUT
};
pub const CHANGING: Topic = Topic {
    name: "changing",
    ..INPUT
};
pub const TOPICS: [Topic; 5] = [INPUT, OUTPUT, COMPACTED, TRIMMED, CHANGING];
pub const PASSING_PREFIX: &str = "passing-";
pub const GROUPS: [&str; 2] = [GROUP, PROCESSOR];
pub const SEGMENT_BYTES: &str = "600";
const RETENTION_BYTES: [&str; 3] = ["-1", "300", "1500"];
pub const NO_PRODUCER: Sequence = Sequence {
    producer_id: -1,
    epoch: -1,
    next: -1,
};

/// Each client holds a clone of the flag until it has ended.
#[derive(Default)]
pub struct Applications {
    go_on: Rc<Cell<bool>>,
}

impl Applications {
    pub fn start(&self, world: &World) {
        self.go_on.set(true);
        for (topic, pause_ms_max) in [(INPUT, 250), (COMPACTED, 130), (TRIMMED, 250)] {
            self.spawn(world, async move |mut client, go_on| {
                let mut sequence = client.new_producer().await;
                while go_on.get() {
                    let records = Vec::from_iter((0..fastrand::u8(1..=3)).map(|_| record_for(topic)));
                    client
                        .produce_until_acknowledged(&topic.partition(0), &mut sequence, &records)
                        .await;
                    pause(1..pause_ms_max).await;
                }
            });
        }
        self.spawn(world, async |mut client, go_on| {
            while go_on.get() {
                let index = fastrand::i32(0..partition_count(&client, CHANGING).max(1));
                produce_plainly(&mut client, &CHANGING.partition(index)).await;
                pause(1..300).await;
            }
        });
        self.spawn(world, keep_committing);
        self.spawn(world, keep_transacting);
    }

    /// Two clients create topics one after another. Only the newest `kept_count` stay.
    pub fn start_passing_topics(&self, world: &World, kept_count: usize) {
        for _ in 0..2 {
            self.spawn(world, async move |mut admin, go_on| {
                let mut kept = VecDeque::new();
                while go_on.get() {
                    kept.push_back(create_passing(&mut admin).await);
                    if kept.len() > kept_count / 2 {
                        delete(&mut admin, kept.pop_front().unwrap()).await;
                    }
                }
            });
        }
    }

    /// It does nothing once the applications were told to stop.
    pub fn spawn(&self, world: &World, run: impl AsyncFnOnce(Client, &Cell<bool>) + 'static) {
        let go_on = self.go_on.clone();
        if go_on.get() {
            world.spawn(async move |client| run(client, &go_on).await);
        }
    }

    pub fn stop(&self) {
        self.go_on.set(false);
    }

    pub fn have_ended(&self) -> bool {
        Rc::strong_count(&self.go_on) == 1
    }
}

fn record_for(topic: Topic) -> NewRecord {
    match topic.is_compacted {
        true => keyed_record(),
        false => (None, Some(new_value())),
    }
}

fn partition_count(client: &Client, topic: Topic) -> i32 {
    let image = &client.invariants.borrow().metadata;
    image
        .topics
        .by_name(topic.name)
        .map_or(0, |it| it.partitions.len() as i32)
}

/// The groups take the input for read up to here.
fn input_end(client: &Client) -> i64 {
    client.invariants.borrow().partitions[&INPUT.partition(0)]
        .committed
        .end_offset
}

/// Makes one attempt.
pub async fn produce_plainly(client: &mut Client, name: &TopicPartition) -> ErrorCode {
    let leader = registration(&client.invariants.borrow().metadata, name).map_or(-1, |it| it.leader);
    if leader < 0 {
        return ErrorCode::LeaderNotAvailable;
    }
    let request = produce_request(name, None, &NO_PRODUCER, &[(Some(0), Some(new_value()))]);
    let response = client.send_to(leader, 11, request).await;
    response.map_or(NO_RESPONSE, |it| {
        ErrorCode::from_code(it.responses[0].partition_responses[0].error_code)
    })
}

async fn keep_committing(mut client: Client, go_on: &Cell<bool>) {
    let mut sequence = client.new_producer().await;
    while go_on.get() {
        let position = input_end(&client);
        client
            .produce_until_acknowledged(&OUTPUT.partition(0), &mut sequence, &[record_for(OUTPUT)])
            .await;
        let _ = client.commit_offset(&INPUT.partition(0), position).await;
        pause(1..400).await;
    }
}

/// The client often takes a new id, so that no later marker makes up for one that a copy has missed.
async fn keep_transacting(mut client: Client, go_on: &Cell<bool>) {
    let observer = Client::new(client.setup.clone(), client.invariants.clone());
    while go_on.get() {
        let id = format!("writer-{}", new_value());
        // A start ends the transaction that an error has left open.
        'lives: loop {
            let Ok(mut instance) = Instance::start(&mut client, &id).await else {
                continue;
            };
            while go_on.get() && fastrand::u8(..3) > 0 {
                if transact(&mut instance, input_end(&observer)).await.is_err() {
                    continue 'lives;
                }
                pause(10..60).await;
            }
            break;
        }
    }
}

async fn transact(instance: &mut Instance<'_>, position: i64) -> Result<(), ErrorCode> {
    for topic in [TRIMMED, pick(&[COMPACTED, COMPACTED, TRIMMED]), OUTPUT] {
        instance.produce(&topic.partition(0), record_for(topic)).await?;
        pause(1..150).await;
    }
    instance.commit_offset(position).await?;
    instance.end(fastrand::u8(..3) > 0).await
}

/// No fault costs an internal topic a record, because neither groups nor transactions survive that.
pub async fn create(admin: &mut Client, new: Topic) {
    let is_unclean = admin.setup.has_unclean_elections.to_string();
    let mut configs = vec![(
        "cleanup.policy",
        if new.is_compacted { "compact" } else { "delete" },
    )];
    match is_internal(new.name) {
        true => configs.push(("flush.messages", "1")),
        false => configs.extend([
            // With the longer time, few faults stop the topic, so more promotions go as planned.
            ("delete.retention.ms", pick(&["800", "800", "8000"])),
            ("internal.segment.bytes", SEGMENT_BYTES),
            ("unclean.leader.election.enable", is_unclean.as_str()),
        ]),
    }
    if new.name == TRIMMED.name {
        configs.push(("retention.bytes", pick(&RETENTION_BYTES)));
    }
    let mut brokers = admin.setup.brokers.clone();
    fastrand::shuffle(&mut brokers);
    let replicas = CreatableReplicaAssignment::default().with_broker_ids(broker_ids(&brokers));
    let mut creatable = topic(new.name, -1, -1).with_assignments(vec![replicas]);
    for (key, value) in configs {
        creatable = with_config(creatable, key, Some(value));
    }
    while partition_count(admin, new) == 0 {
        let request = create_request(vec![creatable.clone()]).with_timeout_ms(500);
        let _ = admin.send_to(pick(&brokers), 7, request).await;
        pause(5..30).await;
    }
}

pub async fn create_passing(admin: &mut Client) -> Topic {
    let name = format!("{PASSING_PREFIX}{}", new_value()).leak();
    let topic = Topic { name, ..INPUT };
    create(admin, topic).await;
    produce_plainly(admin, &topic.partition(0)).await;
    topic
}

/// The topic is deleted by its id, so that a late request cannot strike its successor.
pub async fn delete(admin: &mut Client, topic: Topic) {
    let id_now = |admin: &Client| Some(admin.invariants.borrow().metadata.topics.by_name(topic.name)?.id);
    let Some(id) = id_now(admin) else { return };
    note(format_args!("{} is deleted", topic.name));
    while id_now(admin) == Some(id) {
        let request =
            DeleteTopicsRequest::default().with_topics(vec![DeleteTopicState::default().with_topic_id(id)]);
        let _ = admin
            .send_to(pick(&admin.setup.brokers), 6, request.with_timeout_ms(500))
            .await;
        pause(1..100).await;
    }
}

pub async fn make_anew(mut admin: Client) {
    delete(&mut admin, CHANGING).await;
    create(&mut admin, CHANGING).await;
}

/// Makes one attempt, and returns true if it was accepted.
pub async fn change_retention(mut admin: Client) -> bool {
    let configs = [("retention.bytes", pick(&RETENTION_BYTES))];
    let topic = ConfigResource::topic(TRIMMED.name);
    admin.alter_configs(&topic, &configs).await.is_ok()
}

/// Makes one attempt, if the site has the topic. Returns true if it was accepted.
pub async fn delete_records(mut admin: Client, topic: Topic) -> bool {
    partition_count(&admin, topic) > 0 && !admin.delete_records(topic.partition(0)).await.is_error()
}

/// Makes one attempt, and returns true if it was accepted.
pub async fn add_partition(mut admin: Client) -> bool {
    note("a partition is added");
    let topic = CreatePartitionsTopic::default()
        .with_name(topic_of(&CHANGING.partition(0)))
        .with_count(partition_count(&admin, CHANGING) + 1)
        .with_assignments(None);
    let request = CreatePartitionsRequest::default().with_topics(vec![topic]);
    let response = admin
        .send_to(pick(&admin.setup.brokers), 3, request.with_timeout_ms(500))
        .await;
    response.is_ok_and(|it| it.results[0].error_code == 0)
}
