//! Groups and transactions in a cluster: their coordinators move, and their partitions are on other brokers.

use std::thread;
use std::time::{Duration, Instant};

use kavka_protocol::ErrorCode;
use kavka_protocol::internal_topics::{GROUP_METADATA_TOPIC, TRANSACTION_STATE_TOPIC};
use kavka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kavka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kavka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kavka_protocol::messages::{
    AddPartitionsToTxnRequest, AlterPartitionReassignmentsRequest, BrokerId, DeleteTopicsRequest,
    ElectLeadersRequest, EndTxnRequest, InitProducerIdRequest, JoinGroupResponse, OffsetFetchRequest,
    ProduceRequest, ProducerId, SyncGroupRequest, TransactionalId, TxnOffsetCommitRequest,
};
use kavka_record::{BatchBuilder, BatchOptions};

use crate::coordinators::groups::{
    OFFSET_COMMIT, commit_request, fetch_offset, group, heartbeat, is_coming, join_alone, text,
};
use crate::support::client::Client;
use crate::support::cluster::{CONTROLLER_ID, Cluster};
use crate::support::node::wait_until;
use crate::support::topic;

const TOPIC: &str = "topic";
const GROUP: &str = "group";
/// From this version on, Produce adds its partition to the transaction. Before, the partition is only
/// verified.
const PRODUCE_THAT_ADDS: i16 = 12;

/// Broker 1 coordinates all transactions and broker 2 all groups.
fn cluster(replicas: &[&[i32]], overrides: &[(&str, &str)]) -> Cluster {
    let cluster = Cluster::with_own_controller(3, overrides);
    let configs = [("cleanup.policy", "compact"), ("min.insync.replicas", "2")];
    cluster.create_topic(TRANSACTION_STATE_TOPIC, &[&[1, 2, 3]], &configs);
    cluster.create_topic(GROUP_METADATA_TOPIC, &[&[2, 3, 1]], &configs);
    cluster.create_topic(TOPIC, replicas, &[]);
    cluster
}

/// Repeats a request to a partition's leader for as long as a client would, and returns the last error code.
fn ask_leader(
    cluster: &Cluster,
    topic: &str,
    partition: i32,
    mut call: impl FnMut(&mut Client) -> i16,
) -> ErrorCode {
    use ErrorCode::{ConcurrentTransactions, NotEnoughReplicas, NotLeaderOrFollower};
    let mut error = ErrorCode::None;
    wait_until("the request gets a final response", || {
        error = ErrorCode::from_code(call(&mut cluster.client(cluster.leader(topic, partition))));
        !is_coming(error.code())
            && !matches!(
                error,
                ConcurrentTransactions | NotEnoughReplicas | NotLeaderOrFollower
            )
    });
    error
}

fn ask_coordinator(cluster: &Cluster, topic: &str, call: impl FnMut(&mut Client) -> i16) {
    assert_eq!(ask_leader(cluster, topic, 0, call), ErrorCode::None);
}

struct TransactionalProducer {
    name: TransactionalId,
    id: ProducerId,
    epoch: i16,
}

impl TransactionalProducer {
    fn start(cluster: &Cluster, name: &str) -> Self {
        let (name, mut id, mut epoch) = (TransactionalId(text(name)), ProducerId(-1), -1);
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(name.clone()))
            .with_transaction_timeout_ms(600_000);
        ask_coordinator(cluster, TRANSACTION_STATE_TOPIC, |client| {
            let response = client.call(4, &request);
            (id, epoch) = (response.producer_id, response.producer_epoch);
            response.error_code
        });
        Self { name, id, epoch }
    }

    fn add_first_partition(&self, cluster: &Cluster) {
        let added = AddPartitionsToTxnTopic::default()
            .with_name(topic::name(TOPIC))
            .with_partitions(vec![0]);
        let add = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.name.clone())
            .with_v3_and_below_producer_id(self.id)
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(vec![added]);
        ask_coordinator(cluster, TRANSACTION_STATE_TOPIC, |client| {
            let response = client.call(3, &add);
            response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        });
    }

    fn request(&self, partition: i32, base_sequence: i32) -> ProduceRequest {
        let mut batch = BatchBuilder::new(BatchOptions {
            producer_id: self.id.0,
            producer_epoch: self.epoch,
            base_sequence,
            is_transactional: true,
            ..Default::default()
        });
        batch.append(topic::now_ms(), None, Some(b"value"), &[]);
        topic::produce_request(TOPIC, partition, -1, batch.build().unwrap())
            .with_transactional_id(Some(self.name.clone()))
    }

    /// Writes the first record of this epoch to a partition.
    fn produce(&self, cluster: &Cluster, version: i16, partition: i32) -> ErrorCode {
        let request = self.request(partition, 0);
        ask_leader(cluster, TOPIC, partition, |client| {
            client.call(version, &request).responses[0].partition_responses[0].error_code
        })
    }

    fn commit_offset(&self, cluster: &Cluster, committed_offset: i64) {
        let partitions =
            vec![TxnOffsetCommitRequestPartition::default().with_committed_offset(committed_offset)];
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(self.name.clone())
            .with_group_id(group(GROUP))
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_topics(vec![
                TxnOffsetCommitRequestTopic::default()
                    .with_name(topic::name(TOPIC))
                    .with_partitions(partitions),
            ]);
        ask_coordinator(cluster, GROUP_METADATA_TOPIC, |client| {
            client.call(5, &request).topics[0].partitions[0].error_code
        });
    }

    fn end(&mut self, cluster: &Cluster, commit: bool) {
        let request = EndTxnRequest::default()
            .with_transactional_id(self.name.clone())
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_committed(commit);
        ask_coordinator(cluster, TRANSACTION_STATE_TOPIC, |client| {
            let response = client.call(5, &request);
            self.epoch = response.producer_epoch;
            response.error_code
        });
    }
}

/// Waits until the last stable offset has reached `offset`, and returns the number of aborted transactions.
fn aborted_once_stable(cluster: &Cluster, partition: i32, offset: i64) -> usize {
    let request = topic::fetch_request(TOPIC, partition, 0, 0).with_isolation_level(1);
    let mut aborted = 0;
    wait_until("the markers are written", || {
        let response = cluster
            .client(cluster.leader(TOPIC, partition))
            .call(12, &request);
        let fetched = &response.responses[0].partitions[0];
        aborted = fetched.aborted_transactions.as_ref().map_or(0, Vec::len);
        fetched.last_stable_offset >= offset && fetched.last_stable_offset == fetched.high_watermark
    });
    aborted
}

fn commit(client: &mut Client, member: &JoinGroupResponse, offset: i64) -> i16 {
    let response = client.call(OFFSET_COMMIT, &commit_request(GROUP, member, offset));
    response.topics[0].partitions[0].error_code
}

#[test]
fn members_and_acknowledged_offsets_move_with_the_coordinator() {
    let mut cluster = cluster(&[&[1, 2, 3]], &[]);
    let member = join_alone(&mut cluster.client(2), GROUP);
    for offset in 1..=3 {
        ask_coordinator(&cluster, GROUP_METADATA_TOPIC, |client| {
            commit(client, &member, offset)
        });
        let old = cluster.leader(GROUP_METADATA_TOPIC, 0);
        cluster.node(old).kill();
        let mut next = cluster.client(cluster.leader(GROUP_METADATA_TOPIC, 0));
        assert_eq!(fetch_offset(&mut next, GROUP, false).0, offset);
        assert_eq!(heartbeat(&mut next, GROUP, &member), ErrorCode::None);
        cluster.node(old).start_again();
        cluster.wait_for_isr(GROUP_METADATA_TOPIC, 0, &[1, 2, 3]);
        assert_eq!(
            heartbeat(&mut cluster.client(old), GROUP, &member),
            ErrorCode::NotCoordinator
        );
    }
}

#[test]
fn offset_of_a_transaction_does_not_apply_to_a_topic_that_was_made_anew_without_its_coordinator() {
    let mut cluster = Cluster::with_own_controller(2, &[]);
    for (name, broker) in [
        (TRANSACTION_STATE_TOPIC, 1),
        (GROUP_METADATA_TOPIC, 2),
        (TOPIC, 1),
    ] {
        cluster.create_topic(name, &[&[broker]], &[]);
    }
    let mut producer = TransactionalProducer::start(&cluster, "a");
    let mut commit_and_see = |cluster: &Cluster, offset| {
        producer.commit_offset(cluster, offset);
        producer.end(cluster, true);
        let mut client = cluster.client(2);
        wait_until("the offset counts", || {
            fetch_offset(&mut client, GROUP, false).0 == offset
        });
    };
    commit_and_see(&cluster, 70);
    cluster.node(2).terminate();
    let deletion = DeleteTopicsRequest::default()
        .with_topic_names(vec![topic::name(TOPIC)])
        .with_timeout_ms(30_000);
    assert_eq!(cluster.client(1).call(5, &deletion).responses[0].error_code, 0);
    cluster.create_topic(TOPIC, &[&[1]], &[]);
    cluster.node(2).start_again();
    for require_stable in [false, true] {
        assert_eq!(fetch_offset(&mut cluster.client(2), GROUP, require_stable).0, -1);
    }
    commit_and_see(&cluster, 5);
}

#[test]
fn commit_that_is_not_replicated_fails_and_stays_invisible() {
    let mut cluster = cluster(&[&[2]], &[("offsets.commit.timeout.ms", "500")]);
    let no_member = JoinGroupResponse::default();
    ask_coordinator(&cluster, GROUP_METADATA_TOPIC, |client| {
        commit(client, &no_member, 1)
    });
    let (mut client, unavailable) = (cluster.client(2), ErrorCode::CoordinatorNotAvailable.code());
    for follower in [1, 3] {
        cluster.node(follower).pause();
    }
    assert_eq!(commit(&mut client, &no_member, 2), unavailable);
    for follower in [1, 3] {
        cluster.node(follower).kill();
    }
    cluster.wait_for_isr(GROUP_METADATA_TOPIC, 0, &[2]);
    assert_eq!(commit(&mut client, &no_member, 3), unavailable);
    assert_eq!(fetch_offset(&mut client, GROUP, false).0, 1);
    // A coordinator that loads this log cannot know whether its last record was acknowledged.
    cluster.node(2).terminate();
    cluster.node(2).start_again();
    let mut client = cluster.client(cluster.leader(GROUP_METADATA_TOPIC, 0));
    wait_until("the coordinator is loading", || {
        commit(&mut client, &no_member, 3) == ErrorCode::CoordinatorLoadInProgress.code()
    });
    let synced = client.call(4, &SyncGroupRequest::default().with_group_id(group(GROUP)));
    assert_eq!(synced.error_code, ErrorCode::RebalanceInProgress.code());
    cluster.node(1).start_again();
    ask_coordinator(&cluster, GROUP_METADATA_TOPIC, |client| {
        commit(client, &no_member, 4)
    });
    assert_eq!(fetch_offset(&mut client, GROUP, false).0, 4);
}

#[test]
fn concurrent_transactions_end_on_the_partitions_of_all_brokers() {
    const PRODUCERS: usize = 6;
    let cluster = &cluster(&[&[1, 2], &[2, 3], &[3, 1]], &[]);
    let run = |number: usize| {
        let mut producer = TransactionalProducer::start(cluster, &format!("producer-{number}"));
        for (offset, commit) in [(7, true), (8, false)] {
            for partition in 0..3 {
                assert_eq!(
                    producer.produce(cluster, PRODUCE_THAT_ADDS, partition),
                    ErrorCode::None
                );
            }
            producer.commit_offset(cluster, offset);
            producer.end(cluster, commit);
        }
    };
    thread::scope(|scope| (0..PRODUCERS).for_each(|number| drop(scope.spawn(move || run(number)))));
    for partition in 0..3 {
        assert_eq!(
            aborted_once_stable(cluster, partition, 4 * PRODUCERS as i64),
            PRODUCERS
        );
    }
    let mut offset = -1;
    wait_until("the offset is stable", || {
        offset = fetch_offset(&mut cluster.client(2), GROUP, true).0;
        offset >= 0
    });
    assert_eq!(offset, 7);
}

#[test]
fn coordinator_on_another_broker_verifies_partitions_and_fences_producers() {
    let cluster = &cluster(&[&[3], &[2]], &[]);
    let producer = TransactionalProducer::start(cluster, "producer");
    assert_eq!(producer.produce(cluster, 10, 0), ErrorCode::InvalidTxnState);
    assert_eq!(producer.produce(cluster, 11, 0), ErrorCode::TransactionAbortable);
    producer.add_first_partition(cluster);
    assert_eq!(producer.produce(cluster, 11, 0), ErrorCode::None);
    TransactionalProducer::start(cluster, "producer");
    assert_eq!(aborted_once_stable(cluster, 0, 2), 1);
    assert_eq!(producer.produce(cluster, 11, 1), ErrorCode::InvalidProducerEpoch);
}

#[test]
fn first_batch_of_a_transaction_that_came_before_the_leadership_is_not_overtaken() {
    // Broker 2 follows, and broker 3 does not host the partition yet.
    for next_leader in [2, 3] {
        let cluster = &cluster(&[&[1, 2]], &[]);
        let producer = TransactionalProducer::start(cluster, "producer");
        producer.add_first_partition(cluster);
        let send = |client: &mut Client, sequence| {
            let response = client.call(11, &producer.request(0, sequence));
            response.responses[0].partition_responses[0].error_code
        };
        cluster.wait_for_isr(TOPIC, 0, &[1, 2]);
        let early = send(&mut cluster.client(next_leader), 0);
        assert_eq!(early, ErrorCode::NotLeaderOrFollower.code());
        cluster.reassign(TOPIC, 0, &[next_leader]);
        cluster.wait_for_isr(TOPIC, 0, &[next_leader]);
        let results =
            [1, 0, 1].map(|sequence| ask_leader(cluster, TOPIC, 0, |client| send(client, sequence)));
        assert_eq!(
            results,
            [
                ErrorCode::OutOfOrderSequenceNumber,
                ErrorCode::None,
                ErrorCode::None
            ]
        );
    }
}

#[test]
fn next_coordinator_delivers_the_marker_that_a_dead_broker_missed() {
    let mut cluster = cluster(&[&[3], &[2]], &[]);
    let mut producer = TransactionalProducer::start(&cluster, "producer");
    for partition in [0, 1] {
        assert_eq!(
            producer.produce(&cluster, PRODUCE_THAT_ADDS, partition),
            ErrorCode::None
        );
    }
    cluster.node(3).kill();
    producer.end(&cluster, true);
    assert_eq!(aborted_once_stable(&cluster, 1, 2), 0);
    cluster.node(1).kill();
    cluster.node(3).start_again();
    assert_eq!(aborted_once_stable(&cluster, 0, 2), 0);
    assert_eq!(producer.produce(&cluster, PRODUCE_THAT_ADDS, 0), ErrorCode::None);
}

/// A consumer once rewound to the offsets of a replaced coordinator, and processed committed input twice.
#[test]
fn coordinator_that_is_cut_off_serves_no_offsets_until_its_followers_return() {
    let mut cluster = cluster(&[&[2]], &[]);
    let mut client = cluster.client(2);
    let request = OffsetFetchRequest::default().with_group_id(text(GROUP).into());
    let mut wait_for =
        |code: ErrorCode| wait_until(code.name(), || client.call(7, &request).error_code == code.code());
    wait_for(ErrorCode::None);
    for id in [CONTROLLER_ID, 1, 3] {
        cluster.node(id).pause();
    }
    wait_for(ErrorCode::CoordinatorNotAvailable);
    for id in [1, 3] {
        cluster.node(id).resume();
    }
    wait_for(ErrorCode::None);
}

/// Paused followers look like followers that have another leader. Nobody is fenced, and no fetch expires.
#[test]
fn coordinator_gives_stable_offsets_and_fatal_errors_only_after_fresh_fetches() {
    let timeouts = [
        "broker.session.timeout.ms",
        "replica.fetch.wait.max.ms",
        "replica.socket.timeout.ms",
        "replica.lag.time.max.ms",
    ];
    let mut cluster = Cluster::with_own_controller(2, &timeouts.map(|name| (name, "600000")));
    for name in [TRANSACTION_STATE_TOPIC, GROUP_METADATA_TOPIC] {
        cluster.create_topic(name, &[&[1, 2]], &[("cleanup.policy", "compact")]);
    }
    let producer = TransactionalProducer::start(&cluster, "producer");
    let stable = OffsetFetchRequest::default()
        .with_group_id(group(GROUP))
        .with_require_stable(true);
    let commit_of_nothing = EndTxnRequest::default()
        .with_transactional_id(producer.name)
        .with_producer_id(producer.id)
        .with_producer_epoch(producer.epoch)
        .with_committed(true);
    let (mut consumer, mut producer) = (cluster.client(1), cluster.client(1));
    let mut ask = || {
        consumer.send(7, &stable);
        let ended = producer.call(5, &commit_of_nothing).error_code;
        [consumer.receive::<OffsetFetchRequest>(7).error_code, ended].map(ErrorCode::from_code)
    };
    let answers = [ErrorCode::None, ErrorCode::InvalidTxnState];
    wait_until("the coordinators answer", || ask() == answers);
    cluster.node(2).pause();
    assert_eq!(ask(), [ErrorCode::NotCoordinator; 2]);
    cluster.node(2).resume();
    // Fetches are short for the first half second.
    let began = Instant::now();
    while began.elapsed() < Duration::from_millis(600) {
        assert_eq!(ask(), answers);
    }
}

#[test]
fn transaction_after_a_planned_move_of_its_coordinator_waits_only_for_the_resignation() {
    let cluster = &cluster(&[&[3]], &[]);
    let mut producer = TransactionalProducer::start(cluster, "producer");
    let mut replicas = [1, 2, 3].map(BrokerId).to_vec();
    // A busy machine can make any one move slow.
    wait_until("a move takes less than a second", || {
        replicas.rotate_left(1);
        let partition = ReassignablePartition::default().with_replicas(Some(replicas.clone()));
        let reordered = ReassignableTopic::default()
            .with_name(topic::name(TRANSACTION_STATE_TOPIC))
            .with_partitions(vec![partition]);
        let (mut admin, began) = (cluster.client(1), Instant::now());
        admin.call(
            0,
            &AlterPartitionReassignmentsRequest::default().with_topics(vec![reordered]),
        );
        admin.call(2, &ElectLeadersRequest::default().with_topic_partitions(None));
        cluster.wait_for_partition(TRANSACTION_STATE_TOPIC, 0, "it has moved", |partition| {
            partition.leader_id == replicas[0]
        });
        assert_eq!(producer.produce(cluster, PRODUCE_THAT_ADDS, 0), ErrorCode::None);
        producer.end(cluster, true);
        began.elapsed() < Duration::from_secs(1)
    });
}

/// Broker 3 hangs, and stays in the ISR of one partition of the coordinator and of one of the topic.
fn others_commit_beside(get_stuck: impl FnOnce(&mut Cluster, &mut Client)) {
    let patient = [
        "broker.session.timeout.ms",
        "replica.lag.time.max.ms",
        "request.timeout.ms",
    ];
    let mut cluster = Cluster::with_own_controller(3, &patient.map(|key| (key, "120000")));
    // The ids "a" and "c" belong to partition 1, and "b" to partition 0.
    cluster.create_topic(TRANSACTION_STATE_TOPIC, &[&[1, 3], &[1, 2]], &[]);
    cluster.create_topic(TOPIC, &[&[2, 1], &[2, 3]], &[]);
    let mut healthy = TransactionalProducer::start(&cluster, "a");
    let mut leader = cluster.client(2);
    get_stuck(&mut cluster, &mut leader);
    let began = Instant::now();
    for _ in 0..5 {
        assert_eq!(healthy.produce(&cluster, PRODUCE_THAT_ADDS, 0), ErrorCode::None);
        healthy.end(&cluster, true);
    }
    assert!(
        began.elapsed() < Duration::from_secs(25),
        "the producer has waited for a timeout"
    );
}

#[test]
fn stuck_partition_of_the_coordinator_holds_up_no_other() {
    others_commit_beside(|cluster, leader| {
        let unlucky = TransactionalProducer::start(cluster, "b");
        cluster.node(3).pause();
        leader.send(PRODUCE_THAT_ADDS, &unlucky.request(0, 0));
    });
}

#[test]
fn stuck_marker_holds_up_no_other() {
    others_commit_beside(|cluster, _| {
        let mut unlucky = TransactionalProducer::start(cluster, "c");
        for partition in [0, 1] {
            assert_eq!(
                unlucky.produce(cluster, PRODUCE_THAT_ADDS, partition),
                ErrorCode::None
            );
        }
        cluster.node(3).pause();
        unlucky.end(cluster, true);
    });
}
