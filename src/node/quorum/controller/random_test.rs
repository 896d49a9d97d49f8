//! Seeded random requests against an active controller, with a standby that replays its log, loads snapshots
//! and takes over. `KAVKA_SEEDS` chooses the seeds.

use std::sync::Arc;

use fastrand::Rng;

use super::nodes::maintenance::MaintenanceRounds;
use super::settings::configs::AlterOperation;
use super::state::{ControllerResult, ControllerState};
use super::test_support::*;
use kavka_concepts::ConfigResource;
use kavka_config::topic_guards::topic_rules::{MAX_RETENTION, MIN_REPLICAS};
use kavka_metadata::image_records::image_to_records;
use kavka_metadata::partition::{LeaderRecoveryState, PartitionRegistration, directory_id};
use kavka_metadata::{MetadataDelta, MetadataImage};
use kavka_protocol::messages::assign_replicas_to_dirs_request::{DirectoryData, PartitionData, TopicData};
use kavka_protocol::messages::{
    AssignReplicasToDirsRequest, BrokerId, DeleteTopicsRequest, ElectLeadersRequest, TopicName,
};
use kavka_protocol::records::VersionedRecord;
use kavka_raft::CommittedBatch;
use kavka_test_support::seeds::run_seeds;

#[test]
fn standbys_equal_the_active_controller_and_eligible_replicas_lead() {
    run_seeds(100, run);
}

fn run(seed: u64) {
    let mut random = Rng::with_seed(seed);
    // These are the levels of Kafka 3.3, 3.9, 4.0 and 4.4. A few seeds in a row have them all.
    let levels = [(7, 0), (21, 0), (25, 0), (33, 1), (33, 1)];
    let (version, elr) = levels[seed as usize % levels.len()];
    let features = vec![
        feature_level("metadata.version", version),
        feature_level("eligible.leader.replicas.version", elr),
    ];
    let mut active = Fixture::with_features(&[("min.insync.replicas", "2")], features);
    let mut standby = from_snapshot(&active.state);
    for _ in 0..300 {
        active.now_ms += random.i64(0..3000);
        let (before, base_offset) = (active.state.image().clone(), active.next_offset());
        let records = random_request(&mut active, &mut random).unwrap_or_default();
        check_partitions(&before, active.state.image());
        check_rules(&before, active.state.image());
        let batch = CommittedBatch {
            base_offset,
            last_offset: active.state.latest_offset(),
            epoch: 1,
            append_timestamp: 0,
            size_in_bytes: 0,
            records: records.into_iter().map(|(record, _)| record).collect(),
        };
        standby.replay_committed(&[batch]).unwrap();
        match random.u8(..30) {
            0 => standby = from_snapshot(&active.state),
            1 => {
                if let Ok(lost) = active.state.unregister_broker(random.i32(1..=4)) {
                    active
                        .state
                        .replay_written(active.next_offset(), &lost.records)
                        .unwrap();
                }
                active.state.deactivate();
                std::mem::swap(&mut active.state, &mut standby);
                active.state.activate(active.now_ms);
            }
            _ => {}
        }
        assert_eq!(standby.image(), active.state.image());
        assert_eq!(standby.colliding_names(), active.state.colliding_names());
    }
}

fn from_snapshot(source: &ControllerState) -> ControllerState {
    let mut delta = MetadataDelta::new(Arc::default());
    for (record, _) in image_to_records(source.image()) {
        delta.replay(&record).unwrap();
    }
    let mut state = ControllerState::new(source.config.clone());
    state.load_snapshot(delta.apply(source.image().provenance));
    state
}

fn written<T, E>(result: Result<(Vec<VersionedRecord>, T), E>) -> Option<Vec<VersionedRecord>> {
    result.ok().map(|(records, _)| records)
}

/// Runs one request and returns its records, or `None` if it does not apply or is refused.
fn random_request(fixture: &mut Fixture, random: &mut Rng) -> Option<Vec<VersionedRecord>> {
    let image = fixture.state.image().clone();
    let (id, name) = (random.i32(1..=4), random.choice(["a", "b.c", "b_c", "unclean"])?);
    let (epoch, topic_id) = (image.cluster.broker_epoch(id), image.topics.id_of(name));
    let mut brokers = vec![1, 2, 3, 4];
    random.shuffle(&mut brokers);
    brokers.truncate(random.usize(1..=4));
    match random.u8(..49) {
        0..4 => {
            let previous = epoch.filter(|_| random.bool()).unwrap_or(-1);
            written(fixture.register_with_records(
                &registration(id, random.u128(..)).with_previous_broker_epoch(previous),
            ))
        }
        4..15 => {
            let mut request = epoch.map(|_| fixture.heartbeat_request(id))?;
            request.want_shut_down = random.u8(..8) == 0 || image.cluster.broker(id)?.in_controlled_shutdown;
            written(fixture.heartbeat(request))
        }
        15..18 => epoch.map(|_| fixture.fence(id)),
        18 => written(fixture.run(|state, _, _| state.unregister_broker(id))),
        19..22 => {
            let unclean = (name == "unclean").to_string();
            let topic = with_config(
                assigned_topic(name, &brokers),
                "unclean.leader.election.enable",
                Some(&unclean),
            );
            written(fixture.create(&create_request(vec![topic])))
        }
        22 => {
            let request = DeleteTopicsRequest::default().with_topic_names(vec![TopicName(text(name))]);
            written(fixture.run(|state, _, context| state.delete_topics(context, &request)))
        }
        23..27 => {
            let mut request = reassignment(name, 0, (random.u8(..4) > 0).then_some(&brokers[..]));
            if random.u8(..4) == 0 {
                request.topics.extend(reassignment(name, 0, Some(&[id])).topics);
            }
            written(fixture.run(|state, _, _| Ok(state.alter_partition_reassignments(&request))))
        }
        27 => {
            let request = ElectLeadersRequest::default().with_topic_partitions(None);
            written(fixture.run(|state, _, _| state.elect_leaders(&request)))
        }
        28 => written(
            fixture.run(|state, _, _| Ok(ControllerResult::of(state.unclean_elections().collect(), ()))),
        ),
        29..32 => {
            let topic = TopicData::default()
                .with_topic_id(topic_id?)
                .with_partitions(vec![PartitionData::default()]);
            let directory =
                DirectoryData::default().with_id(random.choice([directory_id::LOST, directory_of(id)])?);
            let request = AssignReplicasToDirsRequest::default()
                .with_broker_id(BrokerId(id))
                .with_broker_epoch(epoch?)
                .with_directories(vec![directory.with_topics(vec![topic])]);
            written(fixture.run(|state, _, _| state.assign_replicas_to_dirs(&request)))
        }
        32..37 => random_maintenance(fixture, random),
        37..41 => random_config(fixture, random, name),
        _ => {
            let partition = image.topics.partition(topic_id?, 0)?;
            let mut isr = partition.replicas.clone();
            isr.retain(|id| *id == partition.leader || brokers.contains(id));
            let request = fixture.isr_request(name, 0, &isr);
            written(fixture.run(|state, _, _| state.alter_partition(&request)))
        }
    }
}

/// Sets or deletes a rule for topics, or a retention.
fn random_config(fixture: &mut Fixture, random: &mut Rng, topic: &str) -> Option<Vec<VersionedRecord>> {
    let cluster = ConfigResource::broker_default;
    let (resource, key, value) = random.choice([
        (cluster(), MIN_REPLICAS, "3"),
        (cluster(), MAX_RETENTION, "700000000"),
        (cluster(), "log.retention.ms", "800000000"),
        (ConfigResource::topic(topic), "retention.ms", "5"),
        (ConfigResource::topic(topic), "retention.ms", "900000000"),
    ])?;
    let operation = random.choice([AlterOperation::Set, AlterOperation::Set, AlterOperation::Delete])?;
    fixture
        .alter(alteration(resource, &[(key, operation, value)]))
        .ok()
}

/// No topic comes to break a rule, or moves further from one that it breaks.
fn check_rules(before: &MetadataImage, image: &MetadataImage) {
    let cluster = ConfigResource::broker_default();
    let number = |image: &MetadataImage, resource: &ConfigResource, key: &str| {
        image.configs.get(resource)?.get(key)?.parse::<usize>().ok()
    };
    // Both the end of a move and its cancellation may come to pass.
    let fewest = |it: &PartitionRegistration| {
        it.replicas.len() - it.adding_replicas.len().max(it.removing_replicas.len())
    };
    for (topic, index, partition) in image.topics.partitions() {
        let old = before.topics.partition(topic.id, index);
        if let Some(rule) = number(before, &cluster, MIN_REPLICAS) {
            let allowed = old.map_or(rule, |old| fewest(old).min(rule));
            assert!(fewest(partition) >= allowed, "{old:?} became {partition:?}");
        }
        let retention = |image| {
            let own = number(image, &ConfigResource::topic(&topic.name), "retention.ms");
            own.or(number(image, &cluster, "log.retention.ms"))
                .unwrap_or(604_800_000)
        };
        if let Some(rule) = number(before, &cluster, MAX_RETENTION) {
            let allowed = old.map_or(rule, |_| retention(before).max(rule));
            assert!(retention(image) <= allowed, "{topic:?}");
        }
    }
}

/// Changes the list of the brokers in maintenance, or writes a round that acts on it.
fn random_maintenance(fixture: &mut Fixture, random: &mut Rng) -> Option<Vec<VersionedRecord>> {
    if random.bool() {
        let operation = random.choice([AlterOperation::Append, AlterOperation::Subtract])?;
        return fixture
            .change_maintenance(operation, &random.i32(1..=4).to_string())
            .ok();
    }
    for id in fixture.state.image().clone().cluster.brokers.keys() {
        let (id, epoch) = fixture.key_of(*id);
        fixture.state.note_heartbeat(fixture.now_ms, id, epoch);
    }
    let records = MaintenanceRounds::default().next(&fixture.state, fixture.now_ms, usize::MAX);
    fixture.write(&records);
    let image = fixture.state.image();
    for (topic, _, partition) in image.topics.partitions() {
        assert!(!leads_needlessly(image, partition), "{topic:?}");
    }
    Some(records)
}

/// True if the leader is in maintenance, and a replica that is not could lead instead.
fn leads_needlessly(image: &MetadataImage, partition: &PartitionRegistration) -> bool {
    let in_maintenance = image.configs.in_maintenance();
    let can_relieve = |id: &i32| {
        let is_online = partition.directory_of(*id) != Some(directory_id::LOST);
        !in_maintenance.contains(id) && image.cluster.is_active(*id) && is_online
    };
    in_maintenance.contains(&partition.leader) && partition.isr.iter().any(can_relieve)
}

fn check_partitions(before: &MetadataImage, image: &MetadataImage) {
    let mut in_maintenance = image.configs.in_maintenance().iter();
    assert!(in_maintenance.all(|id| image.cluster.broker(*id).is_some()));
    for id in image.cluster.brokers.keys() {
        let mut partitions = image.topics.partitions();
        let leads = partitions.any(|(_, _, partition)| partition.leader == *id);
        assert_eq!(image.topics.has_leaderships(*id), leads);
    }
    for (topic, index, partition) in image.topics.partitions() {
        let can_lead = |id: &i32| {
            let broker = image.cluster.broker(*id).filter(|broker| broker.is_active());
            broker.is_some_and(|broker| broker.may_serve_from(partition.directory_of(*id).unwrap()))
        };
        let (isr, elr, leader) = (&partition.isr, &partition.elr, &partition.leader);
        assert!(
            isr.iter().chain(elr).all(|id| partition.replicas.contains(id)),
            "{topic:?}"
        );
        assert!(!elr.iter().any(|id| isr.contains(id)), "{topic:?}");
        if !partition.has_leader() {
            assert!(!isr.iter().chain(elr).any(can_lead), "no leader: {topic:?}");
            continue;
        }
        assert!(isr.contains(leader) && can_lead(leader), "{topic:?}");
        let Some(old) = before
            .topics
            .partition(topic.id, index)
            .filter(|old| old.leader != *leader)
        else {
            continue;
        };
        assert!(partition.leader_epoch > old.leader_epoch, "{topic:?}");
        assert!(!leads_needlessly(image, partition), "{old:?} became {topic:?}");
        let had_all_records = old.isr.contains(leader) || old.elr.contains(leader);
        let completed_move = old.has_leader() && old.is_reassigning() && !partition.is_reassigning();
        let is_last_resort = old.last_known_elr == [*leader]
            && partition.leader_recovery_state == LeaderRecoveryState::Recovering;
        assert!(
            had_all_records || completed_move || is_last_resort || &*topic.name == "unclean",
            "{old:?} became {topic:?}"
        );
    }
}
