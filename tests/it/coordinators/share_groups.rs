//! Share groups at a partition's leader: sessions, locks, acknowledgements and dead letters, by raw requests.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use kavka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kavka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kavka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kavka_protocol::messages::share_fetch_response::PartitionData;
use kavka_protocol::messages::*;
use kavka_record::{BatchBuilder, BatchOptions, Batches, crc_is_valid, records_of};
use uuid::Uuid;

use crate::monitoring::metrics::{page, value};
use crate::support::client::Client;
use crate::support::cluster::Cluster;
use crate::support::node::{Node, PATIENCE, wait_until};
use crate::support::ports::Port;
use crate::support::topic;

const GROUP: &str = "work:ers";
const TOPIC: &str = "jobs";
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;
const SETTINGS: [(&str, &str); 5] = [
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("share.coordinator.state.topic.replication.factor", "1"),
    ("share.coordinator.state.topic.min.isr", "1"),
    ("group.share.min.record.lock.duration.ms", "1000"),
    ("group.share.assignment.interval.ms", "0"),
];

/// The first offset, the last offset and the types.
type Range<'a> = (i64, i64, &'a [i8]);

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// A node with a topic of one partition, for which the group has stored state.
struct Queue {
    node: Node,
    admin: Client,
    topic_id: Uuid,
    metrics: Port,
}

impl Queue {
    fn start(overrides: &[(&str, &str)], group_configs: &[(&str, &str)]) -> Self {
        let metrics = Port::free();
        let listener = format!("127.0.0.1:{}", metrics.number());
        let node = Node::start(&[&SETTINGS, overrides, &[("kavka.metrics.listener", &listener)]].concat());
        let mut admin = Client::connect(node.address());
        topic::create(&mut admin, TOPIC, 1, &[]);
        let topic_id = topic::id_of(&mut admin, TOPIC);
        let mut queue = Self {
            node,
            admin,
            topic_id,
            metrics,
        };
        queue.configure_group(group_configs);
        initialize(&mut queue.admin, 1);
        queue
    }

    fn configure_group(&mut self, configs: &[(&str, &str)]) {
        let config = |(key, value): &(&str, &str)| {
            AlterableConfig::default()
                .with_name(text(key))
                .with_value(Some(text(value)))
        };
        let resource = AlterConfigsResource::default()
            .with_resource_type(32)
            .with_resource_name(text(GROUP))
            .with_configs(configs.iter().map(config).collect());
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        assert_eq!(self.admin.call(1, &request).responses[0].error_code, 0);
    }

    /// The member has fetched once, so the group has its start.
    fn member(&self, name: &str) -> Member {
        let mut member = Member::new(self.node.address(), self.topic_id, name);
        member.open();
        member
    }

    /// Produces one batch. The value of a record is its index in the batch.
    fn produce(&mut self, count: usize) {
        let values = Vec::from_iter((0..count).map(|index| format!("{index:0100}")));
        topic::produce(&mut self.admin, TOPIC, 0, topic::batch(None, &values)).unwrap();
    }

    fn restart(&mut self) {
        self.node.kill();
        self.node.start_again();
        self.admin = Client::connect(self.node.address());
    }

    /// Adds partition 1, with one record.
    fn add_partition(&mut self) {
        let grown = create_partitions_request::CreatePartitionsTopic::default()
            .with_name(topic::name(TOPIC))
            .with_count(2)
            .with_assignments(None);
        let request = CreatePartitionsRequest::default()
            .with_topics(vec![grown])
            .with_timeout_ms(30_000);
        assert_eq!(self.admin.call(3, &request).results[0].error_code, 0);
        wait_until("the partition takes a record", || {
            topic::produce(&mut self.admin, TOPIC, 1, topic::batch(None, &["x".to_owned()])).is_ok()
        });
        initialize(&mut self.admin, 2);
    }

    fn reset(&mut self, start_offset: i64) -> bool {
        let partition = AlterShareGroupOffsetsRequestPartition::default().with_start_offset(start_offset);
        let reset = AlterShareGroupOffsetsRequestTopic::default().with_topic_name(topic::name(TOPIC));
        let request = AlterShareGroupOffsetsRequest::default()
            .with_group_id(GroupId(text(GROUP)))
            .with_topics(vec![reset.with_partitions(vec![partition])]);
        let response = self.admin.call(0, &request);
        response.error_code == 0 && response.responses[0].partitions[0].error_code == 0
    }

    fn wait_for_lag(&mut self, lag: i64) {
        let group = DescribeShareGroupOffsetsRequestGroup::default()
            .with_group_id(GroupId(text(GROUP)))
            .with_topics(None);
        let request = DescribeShareGroupOffsetsRequest::default().with_groups(vec![group]);
        wait_until(&format!("the lag is {lag}"), || {
            let topics = self.admin.call(1, &request).groups.remove(0).topics;
            topics.first().is_some_and(|topic| topic.partitions[0].lag == lag)
        });
    }

    fn set_level(&mut self, level: i16, upgrade_type: i8) {
        let update = update_features_request::FeatureUpdateKey::default()
            .with_feature(text("share.version"))
            .with_max_version_level(level)
            .with_upgrade_type(upgrade_type);
        let request = UpdateFeaturesRequest::default().with_feature_updates(vec![update]);
        assert_eq!(self.admin.call(2, &request).error_code, 0);
    }

    fn metric(&self, name: &str) -> Option<f64> {
        value(&page(self.metrics.number()), name)
    }
}

/// Joins the group until it has stored state for so many partitions, and leaves it again.
fn initialize(coordinator: &mut Client, partitions: usize) {
    let find = FindCoordinatorRequest::default().with_key(text(GROUP));
    wait_until("the group has a coordinator", || {
        coordinator.call(3, &find).error_code == 0
    });
    let mut request = ShareGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text(GROUP)))
        .with_member_id(text("first"))
        .with_subscribed_topic_names(Some(vec![topic::name(TOPIC)]));
    wait_until("the partitions are assigned", || {
        let response = coordinator.call(1, &request);
        request.member_epoch = response.member_epoch;
        let topics = response.assignment.map(|assignment| assignment.topic_partitions);
        topics
            .unwrap_or_default()
            .iter()
            .any(|topic| topic.partitions.len() == partitions)
    });
    assert_eq!(coordinator.call(1, &request.with_member_epoch(-1)).error_code, 0);
}

struct Member {
    client: Client,
    /// The next fetch. Its epoch counts up with each request that succeeds.
    request: ShareFetchRequest,
}

impl Member {
    fn new(address: SocketAddr, topic_id: Uuid, name: &str) -> Self {
        let topic = share_fetch_request::FetchTopic::default().with_topic_id(topic_id);
        let request = ShareFetchRequest::default()
            .with_group_id(Some(GroupId(text(GROUP))))
            .with_member_id(Some(text(name)))
            .with_min_bytes(1)
            .with_max_records(500)
            .with_batch_size(500)
            .with_topics(vec![topic.with_partitions(vec![Default::default()])]);
        let client = Client::connect(address);
        Self { client, request }
    }

    fn open(&mut self) {
        assert_eq!(self.fetch(), []);
    }

    fn send_fetch(&mut self, max_wait_ms: i32) {
        self.client
            .send(2, &self.request.clone().with_max_wait_ms(max_wait_ms));
    }

    fn receive(&mut self) -> ShareFetchResponse {
        let response = self.client.receive::<ShareFetchRequest>(2);
        self.request.share_session_epoch += i32::from(response.error_code == 0);
        response
    }

    fn receive_partition(&mut self) -> PartitionData {
        let response = self.receive();
        assert_eq!(response.error_code, 0);
        let mut partitions = response.responses.into_iter().flat_map(|topic| topic.partitions);
        partitions.next().unwrap_or_default()
    }

    fn fetch(&mut self) -> Vec<(i64, i64, i16)> {
        self.fetch_within(0)
    }

    fn fetch_within(&mut self, max_wait_ms: i32) -> Vec<(i64, i64, i16)> {
        self.send_fetch(max_wait_ms);
        acquired(&self.receive_partition())
    }

    fn acknowledgement(&self, ranges: &[Range<'_>]) -> ShareAcknowledgeRequest {
        use share_acknowledge_request::{AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch};
        let batch = |(first, last, types): &Range<'_>| {
            let batch = AcknowledgementBatch::default().with_acknowledge_types(types.to_vec());
            batch.with_first_offset(*first).with_last_offset(*last)
        };
        let fetched = &self.request.topics[0];
        let partition = AcknowledgePartition::default()
            .with_partition_index(fetched.partitions[0].partition_index)
            .with_acknowledgement_batches(ranges.iter().map(batch).collect());
        let topic = AcknowledgeTopic::default().with_topic_id(fetched.topic_id);
        ShareAcknowledgeRequest::default()
            .with_group_id(self.request.group_id.clone())
            .with_member_id(self.request.member_id.clone())
            .with_share_session_epoch(self.request.share_session_epoch)
            .with_is_renew_ack(ranges.iter().any(|(_, _, types)| types.contains(&RENEW)))
            .with_topics(vec![topic.with_partitions(vec![partition])])
    }

    /// Returns the partition's error code and message.
    fn try_acknowledge(&mut self, ranges: &[Range<'_>]) -> (i16, String) {
        let response = self.client.call(2, &self.acknowledgement(ranges));
        assert_eq!(response.error_code, 0);
        self.request.share_session_epoch += 1;
        let partition = &response.responses[0].partitions[0];
        (
            partition.error_code,
            partition.error_message.as_deref().unwrap_or("").to_owned(),
        )
    }

    fn acknowledge(&mut self, ranges: &[Range<'_>]) {
        assert_eq!(self.try_acknowledge(ranges), (0, String::new()));
    }

    fn close(mut self) {
        let request = self.acknowledgement(&[]).with_share_session_epoch(-1);
        assert_eq!(self.client.call(2, &request).error_code, 0);
    }
}

/// The first offset, the last offset and the delivery count of each range. Each record must be there.
fn acquired(partition: &PartitionData) -> Vec<(i64, i64, i16)> {
    assert_eq!(partition.error_code, 0);
    let mut sent = BTreeSet::new();
    for (_, batch) in Batches::of_bytes(partition.records.as_ref().unwrap()).map(Result::unwrap) {
        assert!(crc_is_valid(&batch));
        sent.extend(records_of(&batch).unwrap().map(|record| record.unwrap().offset));
    }
    let ranges = partition.acquired_records.iter();
    assert!(
        ranges
            .clone()
            .flat_map(|range| range.first_offset..=range.last_offset)
            .all(|offset| sent.contains(&offset))
    );
    ranges
        .map(|range| (range.first_offset, range.last_offset, range.delivery_count))
        .collect()
}

/// A fetch that is not woken outlasts the client's patience, which fails the test.
const FOR_EVER_MS: i32 = 600_000;

#[test]
fn waiting_fetches_get_new_and_released_records_at_once() {
    let mut queue = Queue::start(&[], &[]);
    let (mut a, mut b) = (queue.member("a"), queue.member("b"));
    a.send_fetch(FOR_EVER_MS);
    queue.produce(10);
    assert_eq!(acquired(&a.receive_partition()), [(0, 9, 1)]);
    b.send_fetch(FOR_EVER_MS);
    a.acknowledge(&[(0, 3, &[ACCEPT, RELEASE, REJECT, RELEASE])]);
    assert_eq!(acquired(&b.receive_partition()), [(1, 1, 2), (3, 3, 2)]);
    b.send_fetch(FOR_EVER_MS);
    drop(a);
    assert_eq!(acquired(&b.receive_partition()), [(4, 9, 2)]);

    let accepted = share_fetch_request::AcknowledgementBatch::default().with_acknowledge_types(vec![ACCEPT]);
    b.request.topics[0].partitions[0].acknowledgement_batches =
        vec![accepted.with_first_offset(3).with_last_offset(9)];
    b.send_fetch(0);
    assert_eq!(b.receive_partition().acknowledge_error_code, 0);
    queue.wait_for_lag(1);
    let accepted = "kafka_server_sharegroupmetrics_recordacknowledgements_total";
    assert_eq!(queue.metric(accepted), Some(8.0));
}

#[test]
fn changed_group_configs_reach_a_fetch_that_waits() {
    let mut queue = Queue::start(&[], &[("share.partition.max.record.locks", "100")]);
    let (mut a, mut b) = (queue.member("a"), queue.member("b"));
    queue.produce(100);
    assert_eq!(a.fetch(), [(0, 99, 1)]);
    b.send_fetch(FOR_EVER_MS);
    queue.produce(1);
    queue.configure_group(&[
        ("share.partition.max.record.locks", "200"),
        ("share.record.lock.duration.ms", "50000"),
    ]);
    let response = b.receive();
    assert_eq!(acquired(&response.responses[0].partitions[0]), [(100, 100, 1)]);
    assert_eq!(response.acquisition_lock_timeout_ms, 50_000);
}

#[test]
fn fetches_of_closed_connections_use_up_no_delivery() {
    let mut queue = Queue::start(&[], &[]);
    let (mut survivor, mut busy) = (queue.member("survivor"), queue.member("busy"));
    let mut idle = Vec::from_iter((0..6).map(|number| queue.member(&number.to_string())));
    queue.produce(1);
    assert_eq!(busy.fetch(), [(0, 0, 1)]);
    idle.iter_mut().for_each(|member| member.send_fetch(FOR_EVER_MS));
    drop(idle);
    queue.produce(1);
    assert_eq!(survivor.fetch_within(FOR_EVER_MS), [(1, 1, 1)]);
    drop(busy);
    assert_eq!(survivor.fetch_within(FOR_EVER_MS), [(0, 0, 2)]);
}

/// The answer is larger than the buffers of the sockets.
#[test]
fn answer_that_is_not_written_to_its_end_is_no_delivery() {
    let mut queue = Queue::start(&[], &[]);
    let (mut a, mut b) = (queue.member("a"), queue.member("b"));
    let batch = topic::large_batch(1_000_000);
    for _ in 0..20 {
        topic::produce(&mut queue.admin, TOPIC, 0, batch.clone()).unwrap();
    }
    a.send_fetch(0);
    a.client.stream().peek(&mut [0]).unwrap();
    drop(a);
    b.request.max_records = 1;
    assert_eq!(b.fetch_within(FOR_EVER_MS), [(0, 0, 1)]);
}

#[test]
fn fetch_at_the_limit_of_sessions_gets_the_place_that_becomes_free() {
    let bounds = [
        ("group.share.max.share.sessions", "1"),
        ("group.share.max.size", "1"),
    ];
    let mut queue = Queue::start(&bounds, &[]);
    let mut a = queue.member("a");
    let mut b = Member::new(queue.node.address(), queue.topic_id, "b");
    b.send_fetch(FOR_EVER_MS);
    queue.produce(1);
    a.request.min_bytes = 1_000_000;
    a.send_fetch(FOR_EVER_MS);
    drop(a);
    assert_eq!(acquired(&b.receive_partition()), [(0, 0, 1)]);
}

#[test]
fn last_delivery_is_alone_in_its_response_and_its_failure_is_logged() {
    let mut queue = Queue::start(&[], &[("share.delivery.count.limit", "2")]);
    let mut a = queue.member("a");
    queue.produce(2);
    queue.add_partition();
    a.request.topics[0].partitions.push(Default::default());
    a.request.topics[0].partitions[1].partition_index = 1;
    let (mut deliveries, began) = (Vec::new(), Instant::now());
    // Each member dies with its first records.
    while deliveries.len() < 6 {
        assert!(began.elapsed() < PATIENCE, "{deliveries:?}");
        a.send_fetch(100);
        let partitions = a
            .receive()
            .responses
            .into_iter()
            .flat_map(|topic| topic.partitions);
        let ranges = partitions.flat_map(|partition| acquired(&partition));
        let counts =
            Vec::from_iter(ranges.flat_map(|(first, last, count)| (first..=last).map(move |_| count)));
        assert!(counts == [2] || !counts.contains(&2), "{counts:?}");
        deliveries.extend(counts);
        let request = a.request.clone().with_share_session_epoch(0);
        let member_id = text(&Uuid::from_u128(began.elapsed().as_nanos()).to_string());
        a.client = Client::connect(queue.node.address());
        a.request = request.with_member_id(Some(member_id));
    }
    wait_until("the log names the records", || {
        let output = queue.node.output();
        let mut lines = output
            .lines()
            .filter(|line| line.contains("session ended at the delivery limit"));
        lines.clone().count() == 3 && lines.any(|line| line.contains("jobs-0 first_offset=1 last_offset=1"))
    });
}

#[test]
fn group_gets_the_records_that_reuse_the_offsets_of_lost_ones() {
    let mut queue = Queue::start(&[], &[]);
    let mut a = queue.member("a");
    let segment = queue.node.data().join("jobs-0/00000000000000000000.log");
    queue.produce(4);
    let synced_bytes = segment.metadata().unwrap().len();
    queue.produce(6);
    assert_eq!(a.fetch(), [(0, 9, 1)]);
    a.acknowledge(&[(0, 1, &[ACCEPT]), (3, 9, &[ACCEPT])]);
    // The log grows beyond its old end before the group is back, after the first leader epoch and another.
    for expected in [&[(2, 2, 1), (4, 23, 1)][..], &[(4, 23, 1)]] {
        queue.node.kill();
        let file = std::fs::File::options().write(true).open(&segment).unwrap();
        file.set_len(synced_bytes).unwrap();
        std::fs::remove_file(queue.node.data().join(".kavka_boot")).unwrap();
        queue.node.start_again();
        queue.admin = Client::connect(queue.node.address());
        let batch = topic::batch(None, &vec!["new".to_owned(); 20]);
        wait_until("the partition has a leader", || {
            topic::produce(&mut queue.admin, TOPIC, 0, batch.clone()) == Ok(4)
        });
        a = Member::new(queue.node.address(), queue.topic_id, "a");
        assert_eq!(a.fetch_within(FOR_EVER_MS), expected);
        a.acknowledge(&[(2, 2, &[ACCEPT]), (4, 23, &[ACCEPT])]);
    }
}

#[test]
fn reset_in_a_later_leader_epoch_is_not_taken_for_a_loss_of_records() {
    let mut queue = Queue::start(&[], &[]);
    queue.produce(5);
    queue.restart();
    queue.produce(5);
    wait_until("the group is reset", || queue.reset(8));
    let mut a = Member::new(queue.node.address(), queue.topic_id, "a");
    assert_eq!(a.fetch_within(FOR_EVER_MS), [(8, 9, 1)]);
}

#[test]
fn fetch_waits_for_its_min_bytes_and_holds_up_no_other() {
    let mut queue = Queue::start(&[], &[]);
    let (mut a, mut b) = (queue.member("a"), queue.member("b"));
    a.request.min_bytes = 5000;
    a.send_fetch(FOR_EVER_MS);
    b.send_fetch(FOR_EVER_MS);
    queue.produce(1);
    assert_eq!(acquired(&b.receive_partition()), [(0, 0, 1)]);
    queue.produce(30);
    queue.produce(30);
    assert_eq!(acquired(&a.receive_partition()), [(1, 60, 1)]);
}

#[test]
fn bad_acknowledgements_get_the_errors_of_apache_kafka() {
    let mut queue = Queue::start(&[], &[("share.renew.acknowledge.enable", "false")]);
    let (mut a, mut b) = (queue.member("a"), queue.member("b"));
    let not_found = |what: &str| format!("Batch record not found. The {what}.");
    let nothing = not_found("request batch offsets are not found in the cache");
    assert_eq!(a.try_acknowledge(&[(0, 0, &[ACCEPT])]), (121, nothing));
    queue.produce(10);
    assert_eq!(a.fetch(), [(0, 9, 1)]);
    let of_another = "Member is not the owner of batch record".to_owned();
    assert_eq!(b.try_acknowledge(&[(0, 9, &[ACCEPT])]), (121, of_another));
    a.acknowledge(&[(0, 0, &[ACCEPT]), (5, 5, &[ACCEPT])]);
    let past = |which| not_found(&format!("{which} offset in request is past acquired records"));
    for (range, code, message) in [
        (
            (4, 5, &[ACCEPT][..]),
            121,
            "The offset cannot be acknowledged. The offset is not acquired.".to_owned(),
        ),
        (
            (1, 1, &[RENEW]),
            121,
            "Renewing acquisition locks is not enabled for the group.".to_owned(),
        ),
        ((10, 10, &[ACCEPT]), 42, past("first")),
        ((6, i64::MAX, &[ACCEPT]), 42, past("last")),
        ((2, 1, &[ACCEPT]), 42, String::new()),
        ((i64::MIN, 1, &[ACCEPT, ACCEPT]), 42, String::new()),
        ((1, 3, &[ACCEPT, ACCEPT]), 42, String::new()),
        ((1, 1, &[]), 42, String::new()),
        ((1, 1, &[5]), 42, String::new()),
        ((0, 0, &[RELEASE]), 0, String::new()),
    ] {
        assert_eq!(a.try_acknowledge(&[range]), (code, message), "{range:?}");
    }
    a.request.topics[0].partitions[0].partition_index = 1;
    assert_eq!(a.try_acknowledge(&[(1, 1, &[ACCEPT])]).0, 3);
    a.request.topics[0].topic_id = Uuid::from_u128(7);
    assert_eq!(a.try_acknowledge(&[(1, 1, &[ACCEPT])]).0, 100);
}

#[test]
fn sessions_count_their_epochs_and_have_a_bound() {
    let bounds = [
        ("group.share.max.share.sessions", "2"),
        ("group.share.max.size", "2"),
    ];
    let queue = Queue::start(&bounds, &[]);
    let (mut a, b) = (queue.member("a"), queue.member("b"));
    let next = a.request.clone();
    let of = |name: &str, epoch| {
        next.clone()
            .with_member_id(Some(text(name)))
            .with_share_session_epoch(epoch)
    };
    let mut with_acknowledgement = of("a", 0);
    with_acknowledgement.topics[0].partitions[0].acknowledgement_batches = vec![Default::default()];
    for (request, code) in [
        (of("a", 2), 123),
        (of("a", -2), 123),
        (of("c", 1), 122),
        (of("c", -1), 122),
        (of("c", 0), 133),
        (of("", 0), 42),
        (of(&"x".repeat(37), 0), 42),
        (of("a", 1).with_group_id(None), 42),
        (of("a", 1).with_is_renew_ack(true), 42),
        (with_acknowledgement, 42),
    ] {
        assert_eq!(a.client.call(2, &request).error_code, code, "{request:?}");
    }
    let opening = a.acknowledgement(&[]).with_share_session_epoch(0);
    assert_eq!(a.client.call(1, &opening).error_code, 123);
    let response = a.client.call(1, &next);
    assert_eq!(
        (response.error_code, response.acquisition_lock_timeout_ms),
        (0, 30_000)
    );
    assert!(response.responses.is_empty());
    b.close();
    queue.member("c");
}

#[test]
fn reopened_session_keeps_its_locks_when_its_old_connections_close() {
    let mut queue = Queue::start(&[], &[]);
    let mut a = queue.member("a");
    queue.produce(5);
    assert_eq!(a.fetch(), [(0, 4, 1)]);
    for _ in 0..300 {
        a = queue.member("a");
    }
    let sessions = "kafka_server_sharesessioncache_sharesessionscount";
    let in_flight = "kafka_server_sharepartitionmetrics_inflightmessagecount";
    assert_eq!(
        (queue.metric(sessions), queue.metric(in_flight)),
        (Some(1.0), Some(5.0))
    );
    a.acknowledge(&[(0, 4, &[ACCEPT])]);
    drop(a);
    wait_until("the session and the window are gone", || {
        (queue.metric(sessions), queue.metric(in_flight)) == (Some(0.0), None)
    });
}

#[test]
fn lock_expires_unless_it_is_renewed() {
    let mut queue = Queue::start(&[], &[("share.record.lock.duration.ms", "4000")]);
    let (mut a, mut b) = (queue.member("a"), queue.member("b"));
    queue.produce(2);
    let began = Instant::now();
    assert_eq!(a.fetch(), [(0, 1, 1)]);
    queue.configure_group(&[("share.record.lock.duration.ms", "60000")]);
    a.acknowledge(&[(0, 0, &[RENEW])]);
    assert_eq!(b.fetch_within(FOR_EVER_MS), [(1, 1, 2)]);
    assert!(began.elapsed() >= Duration::from_millis(3_990));
    assert_eq!(a.try_acknowledge(&[(1, 1, &[ACCEPT])]).0, 121);
    a.acknowledge(&[(0, 0, &[ACCEPT])]);
}

#[test]
fn record_limit_sends_only_the_acquired_records_of_a_large_batch() {
    let mut queue = Queue::start(&[], &[]);
    let mut a = queue.member("a");
    queue.produce(1000);
    (a.request.share_acquire_mode, a.request.max_records) = (1, 10);
    for first in (0..1000).step_by(10) {
        a.send_fetch(0);
        let partition = a.receive_partition();
        assert_eq!(acquired(&partition), [(first, first + 9, 1)]);
        let values = records_of(partition.records.as_ref().unwrap())
            .unwrap()
            .map(|record| topic::value_of(&record.unwrap()));
        assert!(
            values
                .map(|value| value.parse::<i64>().unwrap())
                .eq(first..first + 10)
        );
    }
}

#[test]
fn start_and_acknowledgements_survive_a_crash() {
    let mut queue = Queue::start(&[], &[]);
    queue.produce(3);
    let _first = queue.member("a");
    queue.produce(6);
    queue.restart();
    let mut a = Member::new(queue.node.address(), queue.topic_id, "a");
    assert_eq!(a.fetch_within(FOR_EVER_MS), [(3, 8, 1)]);
    a.acknowledge(&[(3, 7, &[ACCEPT, RELEASE, ACCEPT, REJECT, RENEW])]);
    queue.restart();
    let mut a = Member::new(queue.node.address(), queue.topic_id, "a");
    assert_eq!(a.fetch_within(FOR_EVER_MS), [(4, 4, 2), (7, 8, 1)]);
}

#[test]
fn new_partition_starts_at_its_first_record() {
    let mut queue = Queue::start(&[], &[]);
    queue.add_partition();
    let mut a = Member::new(queue.node.address(), queue.topic_id, "a");
    a.request.topics[0].partitions[0].partition_index = 1;
    assert_eq!(a.fetch_within(FOR_EVER_MS), [(0, 0, 1)]);
}

#[test]
fn group_reads_again_after_a_reset_and_starts_anew_after_its_deletion() {
    let mut queue = Queue::start(&[], &[]);
    let mut a = queue.member("a");
    queue.produce(10);
    assert_eq!(a.fetch(), [(0, 9, 1)]);
    a.acknowledge(&[(0, 9, &[ACCEPT])]);
    a.close();
    assert!(queue.reset(4));
    let mut a = Member::new(queue.node.address(), queue.topic_id, "a");
    assert_eq!(a.fetch_within(FOR_EVER_MS), [(4, 9, 1)]);
    a.close();

    let request = DeleteGroupsRequest::default().with_groups_names(vec![GroupId(text(GROUP))]);
    assert_eq!(queue.admin.call(2, &request).results[0].error_code, 0);
    queue.configure_group(&[("share.auto.offset.reset", "by_duration:PT1H")]);
    initialize(&mut queue.admin, 1);
    let mut a = Member::new(queue.node.address(), queue.topic_id, "a");
    assert_eq!(a.fetch_within(FOR_EVER_MS), [(0, 9, 1)]);
}

/// The connection of a member whose host has died stays open long after its group is empty.
#[test]
fn session_that_outlives_its_group_does_not_pass_its_progress_on_to_a_new_group_of_that_name() {
    let mut queue = Queue::start(&[], &[("share.auto.offset.reset", "earliest")]);
    let mut dead = queue.member("dead");
    queue.produce(10);
    assert_eq!(dead.fetch(), [(0, 9, 1)]);
    dead.acknowledge(&[(0, 9, &[ACCEPT])]);
    let request = DeleteGroupsRequest::default().with_groups_names(vec![GroupId(text(GROUP))]);
    assert_eq!(queue.admin.call(2, &request).results[0].error_code, 0);
    initialize(&mut queue.admin, 1);

    let mut a = Member::new(queue.node.address(), queue.topic_id, "a");
    wait_until("the new group gets the first records", || {
        a.send_fetch(100);
        let partition = a.receive_partition();
        partition.error_code == 0 && acquired(&partition) == [(0, 9, 1)]
    });
}

/// Writes so many batches of ten records in one transaction.
fn transact(client: &mut Client, batches: i32, commits: bool) {
    let id = TransactionalId(text("writer"));
    let find = FindCoordinatorRequest::default()
        .with_key(id.0.clone())
        .with_key_type(1);
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(id.clone()))
        .with_transaction_timeout_ms(60_000);
    let mut producer = InitProducerIdResponse::default();
    wait_until("the producer has its id", || {
        client.call(3, &find);
        producer = client.call(5, &request);
        producer.error_code == 0
    });
    for index in 0..batches {
        let mut batch = BatchBuilder::new(BatchOptions {
            producer_id: producer.producer_id.0,
            producer_epoch: producer.producer_epoch,
            base_sequence: 10 * index,
            is_transactional: true,
            ..BatchOptions::default()
        });
        (0..10).for_each(|_| batch.append(topic::now_ms(), None, Some(b"x"), &[]));
        let request = topic::produce_request(TOPIC, 0, -1, batch.build().unwrap());
        let response = client.call(12, &request.with_transactional_id(Some(id.clone())));
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }
    let end = EndTxnRequest::default()
        .with_transactional_id(id)
        .with_producer_id(producer.producer_id)
        .with_producer_epoch(producer.producer_epoch)
        .with_committed(commits);
    assert_eq!(client.call(5, &end).error_code, 0);
}

#[test]
fn aborted_and_deleted_records_longer_than_the_window_are_finished() {
    let configs = [
        ("share.isolation.level", "read_committed"),
        ("share.partition.max.record.locks", "100"),
    ];
    let mut queue = Queue::start(&[("transaction.state.log.num.partitions", "1")], &configs);
    let mut a = queue.member("a");
    a.send_fetch(FOR_EVER_MS);
    transact(&mut queue.admin, 30, false);
    transact(&mut queue.admin, 1, true);
    assert_eq!(acquired(&a.receive_partition()), [(301, 310, 1)]);
    a.acknowledge(&[(301, 310, &[ACCEPT])]);
    queue.wait_for_lag(0);

    queue.produce(5);
    assert_eq!(a.fetch(), [(312, 316, 1)]);
    queue.produce(300);
    let partition = delete_records_request::DeleteRecordsPartition::default().with_offset(610);
    let below = delete_records_request::DeleteRecordsTopic::default().with_name(topic::name(TOPIC));
    let request = DeleteRecordsRequest::default().with_topics(vec![below.with_partitions(vec![partition])]);
    assert_eq!(
        queue.admin.call(2, &request).topics[0].partitions[0].error_code,
        0
    );
    a.acknowledge(&[(312, 316, &[RELEASE])]);
    assert_eq!(a.fetch(), [(610, 616, 1)]);
    a.acknowledge(&[(312, 316, &[ACCEPT]), (610, 616, &[ACCEPT])]);
    queue.wait_for_lag(0);
}

/// Waits for so many letters, and returns the value and the headers of each.
fn letters(queue: &mut Queue, count: usize) -> Vec<(Option<Bytes>, String)> {
    wait_until("the letters are written", || {
        let response = queue
            .admin
            .call(topic::FETCH, &topic::fetch_request("dlq.jobs", 0, 0, 0));
        response.responses[0].partitions[0].high_watermark >= count as i64
    });
    let header = |(key, value): &(Bytes, Option<Bytes>)| {
        let key = key.strip_prefix(b"__dlq.errors.").unwrap();
        String::from_utf8([key, b"=", value.as_ref().unwrap()].concat()).unwrap()
    };
    let letters = topic::read_all(queue.node.address(), "dlq.jobs", 0).into_iter();
    letters
        .map(|letter| {
            (
                letter.value,
                Vec::from_iter(letter.headers.iter().map(header)).join(" "),
            )
        })
        .collect()
}

#[test]
fn dead_letters_wait_for_their_topic_and_survive_a_crash() {
    let configs = [
        ("errors.deadletterqueue.topic.name", "dlq.jobs"),
        ("errors.deadletterqueue.copy.record.enable", "false"),
        ("share.delivery.count.limit", "2"),
    ];
    let mut queue = Queue::start(&[], &configs);
    let mut a = queue.member("a");
    queue.produce(3);
    assert_eq!(a.fetch(), [(0, 2, 1)]);
    a.acknowledge(&[(0, 2, &[REJECT, RELEASE, ACCEPT])]);
    assert_eq!(a.fetch(), [(1, 1, 2)]);
    a.acknowledge(&[(1, 1, &[RELEASE])]);
    queue.wait_for_lag(2);
    queue.restart();
    topic::create(
        &mut queue.admin,
        "dlq.jobs",
        1,
        &[("errors.deadletterqueue.group.enable", "true")],
    );
    queue.member("a").close();
    let headers = |offset, count, message| {
        let source = format!("topic=jobs partition=0 offset={offset} group={GROUP}");
        (
            None,
            format!("{source} delivery.count={count} message=Offset {message}."),
        )
    };
    let expected = [
        headers(0, 1, "rejected by client"),
        headers(1, 2, "delivery count exceeded the threshold"),
    ];
    assert_eq!(letters(&mut queue, 2), expected);
    queue.wait_for_lag(0);
}

#[test]
fn dead_letters_that_are_due_are_written_after_a_downgrade() {
    let mut queue = Queue::start(&[], &[("errors.deadletterqueue.topic.name", "dlq.jobs")]);
    let mut a = queue.member("a");
    queue.produce(1);
    assert_eq!(a.fetch(), [(0, 0, 1)]);
    a.acknowledge(&[(0, 0, &[REJECT])]);
    queue.set_level(1, 2);
    topic::create(
        &mut queue.admin,
        "dlq.jobs",
        1,
        &[("errors.deadletterqueue.group.enable", "true")],
    );
    assert_eq!(letters(&mut queue, 1).len(), 1);
}

#[test]
fn dead_letter_that_its_topic_refuses_waits() {
    let mut queue = Queue::start(&[], &[("errors.deadletterqueue.topic.name", "dlq.jobs")]);
    let configs = [
        ("errors.deadletterqueue.group.enable", "true"),
        ("cleanup.policy", "compact"),
    ];
    topic::create(&mut queue.admin, "dlq.jobs", 1, &configs);
    let mut a = queue.member("a");
    queue.produce(1);
    assert_eq!(a.fetch(), [(0, 0, 1)]);
    a.acknowledge(&[(0, 0, &[REJECT])]);
    let operator = crate::diagnosis::Operator::at(&queue.node);
    operator.sees("dead_letters_wait", "must not be compacted");
    operator.run(
        "configs",
        "--alter --topic dlq.jobs --delete-config cleanup.policy",
    );
    assert_eq!(letters(&mut queue, 1).len(), 1);
}

#[test]
fn dead_letters_create_their_topic_and_carry_the_records_that_fit() {
    let settings = [
        ("errors.deadletterqueue.auto.create.topics.enable", "true"),
        ("message.max.bytes", "2000"),
    ];
    let configs = [("errors.deadletterqueue.topic.name", "dlq.jobs")];
    let mut queue = Queue::start(&settings, &configs);
    let mut a = queue.member("a");
    topic::produce(&mut queue.admin, TOPIC, 0, topic::large_batch(1900)).unwrap();
    queue.produce(15);
    assert_eq!(a.fetch(), [(0, 15, 1)]);
    a.acknowledge(&[(0, 15, &[REJECT])]);
    let values = Vec::from_iter(letters(&mut queue, 16).into_iter().map(|(value, _)| value));
    let copies = (0..15).map(|index| Some(Bytes::from(format!("{index:0100}"))));
    assert_eq!(values, Vec::from_iter([None].into_iter().chain(copies)));
    assert_eq!(queue.metric("kavka_share_deadletters_dropped_total"), Some(0.0));
}

#[test]
fn throttled_fetch_leaves_no_record_locked() {
    use alter_client_quotas_request::{EntityData, EntryData, OpData};
    let mut queue = Queue::start(&[], &[]);
    let (mut a, mut b) = (queue.member("a"), queue.member("b"));
    queue.produce(100);
    let mut set_quota = |is_removed| {
        let entity = EntityData::default()
            .with_entity_type(text("client-id"))
            .with_entity_name(None);
        let rate = OpData::default()
            .with_key(text("consumer_byte_rate"))
            .with_value(100.0);
        let entry = EntryData::default()
            .with_entity(vec![entity])
            .with_ops(vec![rate.with_remove(is_removed)]);
        let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
        assert_eq!(queue.admin.call(1, &request).entries[0].error_code, 0);
    };
    set_quota(false);
    a.send_fetch(0);
    let response = a.receive();
    assert!(
        response.throttle_time_ms > 0 && response.responses.is_empty(),
        "{response:?}"
    );
    set_quota(true);
    assert_eq!(b.fetch(), [(0, 99, 1)]);
}

#[test]
fn downgrade_ends_the_sessions() {
    let mut queue = Queue::start(&[], &[]);
    let mut a = queue.member("a");
    for (level, upgrade_type, code) in [(0, 2, 35), (2, 1, 122)] {
        queue.set_level(level, upgrade_type);
        wait_until("the broker knows the level", || {
            a.send_fetch(0);
            a.receive().error_code == code
        });
    }
}

#[test]
fn waiting_fetch_learns_of_the_new_leader_which_goes_on_where_the_old_one_was() {
    let settings = [&SETTINGS[..], &[("offsets.topic.num.partitions", "1")]].concat();
    let mut cluster = Cluster::with_own_controller(2, &settings);
    cluster.create_topic(TOPIC, &[&[1]], &[]);
    cluster.create_topic("__consumer_offsets", &[&[1]], &[]);
    let topic_id = topic::id_of(&mut cluster.client(1), TOPIC);
    initialize(&mut cluster.client(1), 1);
    let mut a = Member::new(cluster.node(1).address(), topic_id, "a");
    a.open();
    for value in ["x", "y", "z"] {
        cluster.produce(TOPIC, 0, value);
    }
    assert_eq!(a.fetch(), [(0, 2, 1)]);
    a.acknowledge(&[(1, 1, &[ACCEPT])]);
    cluster.reassign(TOPIC, 0, &[2]);
    let mut response = ShareFetchResponse::default();
    wait_until("the new leader is named", || {
        a.send_fetch(FOR_EVER_MS);
        response = a.receive();
        let partition = &response.responses[0].partitions[0];
        (partition.error_code, partition.current_leader.leader_id) == (6, 2)
    });
    assert_eq!(response.node_endpoints[0].port, i32::from(cluster.node(2).port));
    wait_until("the metadata names it too", || cluster.leader(TOPIC, 0) == 2);
    let mut a = Member::new(cluster.node(2).address(), topic_id, "a");
    let mut partition = PartitionData::default();
    wait_until("the new leader answers", || {
        a.send_fetch(FOR_EVER_MS);
        partition = a.receive_partition();
        partition.error_code == 0
    });
    assert_eq!(acquired(&partition), [(0, 0, 1), (2, 2, 1)]);
}

#[test]
fn reset_overcomes_the_state_that_an_earlier_group_has_left() {
    use initialize_share_group_state_request::{InitializeStateData, PartitionData};
    let mut queue = Queue::start(&[], &[]);
    queue.produce(5);
    let state = InitializeStateData::default()
        .with_topic_id(queue.topic_id)
        .with_partitions(vec![PartitionData::default().with_state_epoch(40)]);
    let request = InitializeShareGroupStateRequest::default()
        .with_group_id(text(GROUP))
        .with_topics(vec![state]);
    assert_eq!(
        queue.admin.call(0, &request).results[0].partitions[0].error_code,
        0
    );
    assert!(queue.reset(3));
    queue.wait_for_lag(2);
}

#[test]
fn reset_tells_which_partitions_it_has_moved_if_a_member_joins_before_its_second_attempt() {
    use initialize_share_group_state_request::{InitializeStateData, PartitionData};
    use kavka_protocol::ErrorCode;
    let settings = [&SETTINGS[..], &[("offsets.topic.num.partitions", "1")]].concat();
    let mut cluster = Cluster::with_own_controller(2, &settings);
    cluster.create_topic(TOPIC, &[&[1], &[1]], &[]);
    cluster.create_topic("__consumer_offsets", &[&[1]], &[]);
    cluster.create_topic("__share_group_state", &[&[2]], &[]);
    let (mut admin, mut member, mut store) = (cluster.client(1), cluster.client(1), cluster.client(2));
    // An earlier group has left state that fences the first attempt, but only in partition 0.
    let state = InitializeStateData::default()
        .with_topic_id(topic::id_of(&mut admin, TOPIC))
        .with_partitions(vec![PartitionData::default().with_state_epoch(40)]);
    let earlier = InitializeShareGroupStateRequest::default()
        .with_group_id(text(GROUP))
        .with_topics(vec![state]);
    wait_until("the earlier state is stored", || {
        store.call(0, &earlier).results[0].partitions[0].error_code == 0
    });
    let describe = ShareGroupDescribeRequest::default().with_group_ids(vec![GroupId(text(GROUP))]);
    wait_until("the group's coordinator has loaded", || {
        member.call(1, &describe).groups[0].error_code == ErrorCode::GroupIdNotFound.code()
    });

    // The first attempt creates the group, and then waits for the share coordinator.
    cluster.node(2).pause();
    let partition = |index| AlterShareGroupOffsetsRequestPartition::default().with_partition_index(index);
    let offsets = AlterShareGroupOffsetsRequestTopic::default()
        .with_topic_name(topic::name(TOPIC))
        .with_partitions(vec![partition(0), partition(1)]);
    let reset = AlterShareGroupOffsetsRequest::default()
        .with_group_id(GroupId(text(GROUP)))
        .with_topics(vec![offsets]);
    admin.send(0, &reset);
    wait_until("the first attempt has begun", || {
        member.call(1, &describe).groups[0].error_code == 0
    });
    let join = ShareGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text(GROUP)))
        .with_member_id(text("early"))
        .with_subscribed_topic_names(Some(vec![topic::name(TOPIC)]));
    assert_eq!(member.call(1, &join).error_code, 0);
    cluster.node(2).resume();

    let response = admin.receive::<AlterShareGroupOffsetsRequest>(0);
    assert_eq!(response.error_code, 0);
    let partitions = response.responses[0].partitions.iter();
    assert_eq!(
        Vec::from_iter(partitions.map(|partition| (partition.partition_index, partition.error_code))),
        [(0, ErrorCode::FencedStateEpoch.code()), (1, 0)]
    );
}

#[test]
fn share_partition_without_a_coordinator_is_named_in_the_log() {
    let node = Node::start(&[("share.coordinator.state.topic.replication.factor", "3")]);
    let mut admin = Client::connect(node.address());
    topic::create(&mut admin, TOPIC, 1, &[]);
    let mut member = Member::new(node.address(), topic::id_of(&mut admin, TOPIC), "a");
    member.open();
    wait_until("the cause is logged", || {
        node.output().contains("a share group waits")
    });
}
