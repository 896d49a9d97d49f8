//! The users of the cluster: idempotent producers with `acks=all`, and an administrator.

use std::rc::Rc;

use uuid::Uuid;

use super::invariants::RecordId;
use super::network::CLIENT;
use super::process::Process;
use super::world::{BROKERS, CrashModel, PARTITIONS, TOPIC, World, sleep_ms};
use crate::controller::ControllerContext;
use crate::controller::test_support::{create_request, reassignment, topic, with_config};
use crate::record::BatchOptions;
use crate::replica::test_support::batch_of;
use crate::replica::{ReplicaError, TopicIdPartition};

const PRODUCE_TIMEOUT_MS: u64 = 3000;

pub async fn create_topic(world: &World) {
    let unclean = (world.crash_model == CrashModel::Unclean).to_string();
    let topic = with_config(
        topic(TOPIC, PARTITIONS.end, 3),
        "unclean.leader.election.enable",
        Some(&unclean),
    );
    while world.partition(0).is_none() {
        assert!(world.now_ms() < 10_000, "the cluster does not start");
        sleep_ms(200).await;
        let (request, broker) = (create_request(vec![topic.clone()]), world.process(1).unwrap());
        let _ = broker
            .ask_controller(None, move |state, inputs| {
                state.create_topics(inputs, &ControllerContext::internal(), &request)
            })
            .await;
    }
}

/// Sends each record until it is acknowledged. A request has all partitions that a broker believes to lead,
/// so deposed leaders get records too.
pub async fn produce(world: Rc<World>) {
    let new_producer = || RecordId {
        producer_id: world.roll(0..1 << 40),
        sequence: 0,
    };
    let mut next = Vec::from_iter(PARTITIONS.map(|_| new_producer()));
    loop {
        sleep_ms(world.roll(1..80)).await;
        let (id, records) = (world.shuffled(BROKERS)[0], next.clone());
        let serve = async move |broker: Rc<Process>| broker.serve_produce(&records).await;
        let results = world.call((CLIENT, id), 150, serve).await;
        for (index, error) in results.unwrap_or_default() {
            match error {
                None => next[index].sequence += 1,
                // A gap in the sequence numbers follows from an unclean election.
                Some(ReplicaError::Log(error)) if !error.is_no_space() => {
                    world.note(format!("a producer of partition {index} starts anew: {error}"));
                    next[index] = new_producer();
                }
                Some(_) => {}
            }
        }
    }
}

impl Process {
    async fn serve_produce(&self, records: &[RecordId]) -> Option<Vec<(usize, Option<ReplicaError>)>> {
        let led = PARTITIONS
            .zip(records)
            .filter(|(index, _)| self.replica(*index).is_some_and(|replica| replica.is_leader()));
        let entries = led.map(|(index, record)| {
            let options = BatchOptions {
                producer_id: record.producer_id,
                producer_epoch: 0,
                base_sequence: record.sequence,
                ..BatchOptions::default()
            };
            (
                TopicIdPartition::new(Uuid::nil(), TOPIC, index),
                batch_of(options, b"value"),
            )
        });
        let appended = self
            .serving_replicas()?
            .append_records(
                PRODUCE_TIMEOUT_MS,
                -1,
                false,
                entries.collect(),
                &Default::default(),
            )
            .await;
        let results = appended.completed().await.into_iter().map(|(id, result)| {
            let index = id.topic_partition.partition;
            if result.error.is_none() {
                self.world
                    .observe_acknowledgement(index, result.base_offset, records[index as usize]);
            }
            (index as usize, result.error)
        });
        Some(results.collect())
    }

    /// Starts or cancels the move of a partition.
    pub async fn reassign(self: Rc<Self>) {
        let world = &self.world;
        let (index, brokers) = (world.shuffled(PARTITIONS)[0], world.shuffled(BROKERS));
        let target = (world.roll(0..4) > 0).then_some(&brokers[..3]);
        world.note(format!("partition {index} is reassigned to {target:?}"));
        let request = reassignment(TOPIC, index, target);
        let _ = self
            .ask_controller(None, move |state, _| {
                Ok(state.alter_partition_reassignments(&request))
            })
            .await;
    }

    /// Deletes old records of the partitions that this broker leads, so that followers fall out of range.
    pub async fn delete_records(self: Rc<Self>) {
        for index in PARTITIONS {
            if let Some(replica) = self.replica(index).filter(|replica| replica.is_leader()) {
                let offset = (replica.log().high_watermark() - self.world.roll(0..10)).max(0);
                self.world.note(format!(
                    "broker {} deletes partition {index} below {offset}",
                    self.id
                ));
                self.world.observe_deletion(index, offset);
                let _ = replica.delete_records_on_leader(offset);
            }
        }
    }
}
