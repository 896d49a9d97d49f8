//! The append by which a mirror writes at given offsets, and what else a marked topic does.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use kavka_cluster_client::mirror_state::STATE_TOPIC;
use kavka_cluster_client::{ClientSettings, Properties};
use kavka_concepts::TopicPartition;
use kavka_concepts::copy_append::{CopyAnswer, CopyAppend, MARK_KEY, PRODUCER_ID_SHIFT};
use kavka_config::authorizer_config::STANDARD_AUTHORIZER;
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::fetch_response::PartitionData;
use kavka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kavka_protocol::messages::{ApiVersionsRequest, ProducerId, WriteTxnMarkersRequest};
use kavka_record::{BatchBuilder, BatchOptions, Batches, NO_TIMESTAMP, empty_batch};
use kavka_security::acl::{AclOperation, CLUSTER_NAME, ResourceType};

use crate::support::client::Client;
use crate::support::cluster::Cluster;
use crate::support::node::{Node, wait_until};
use crate::support::{tool, topic};
use crate::{security::acls, setup::configs};

pub const MARKED: (&str, &str) = (MARK_KEY, "27");
/// The highest version of KafkaJS and kafka-go.
const OLD_FETCH: i16 = 11;
const FAR: i64 = 10_000_000_000_000;

/// Writes partition 0 of a topic at one broker, and keeps the ticket and the end of the last answer.
pub struct Copier {
    runtime: tokio::runtime::Runtime,
    cluster: kavka_cluster_client::Cluster,
    partition: TopicPartition,
    next: CopyAppend,
    wait: Duration,
}

impl Copier {
    pub fn new(address: SocketAddr, name: &str) -> Self {
        let mut properties = Properties::default();
        properties.set("bootstrap.servers", address);
        let settings = ClientSettings::new(&properties).unwrap();
        let (only, topic_id) = (
            settings.bootstrap[0].clone(),
            topic::id_of(&mut Client::connect(address), name),
        );
        Self {
            runtime: tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap(),
            cluster: kavka_cluster_client::Cluster::new(settings).only_at(only),
            partition: TopicPartition::new(name, 0),
            next: CopyAppend {
                topic_id,
                ..CopyAppend::default()
            },
            wait: Duration::from_secs(20),
        }
    }

    /// Each request also names a partition that does not exist, which must not harm the other.
    fn send(&mut self, append: CopyAppend) -> Result<CopyAnswer, ErrorCode> {
        let absent = TopicPartition::new("absent", 0);
        let appends = [
            (self.partition.clone(), append),
            (absent.clone(), CopyAppend::default()),
        ];
        let (answers, _) = self
            .runtime
            .block_on(self.cluster.copy_append(1, &appends, self.wait))
            .unwrap();
        assert!(answers[&absent].is_err());
        let answer = answers[&self.partition].clone().map_err(|error| error.code())?;
        (self.next.ticket, self.next.expected_end) = (answer.ticket, answer.log_end);
        Ok(answer)
    }

    /// A node reports a refusal from its third time on.
    fn refusal_of(&mut self, append: &CopyAppend) -> ErrorCode {
        [(); 3].map(|()| self.send(append.clone()).unwrap_err())[2]
    }

    pub fn take_ticket(&mut self) -> Result<CopyAnswer, ErrorCode> {
        self.send(CopyAppend::for_ticket(self.next.topic_id))
    }

    pub fn copy(&mut self, batches: &[Bytes]) -> Result<CopyAnswer, ErrorCode> {
        self.send(CopyAppend {
            batches: batches.concat().into(),
            ..self.next.clone()
        })
    }
}

fn at(base_offset: i64) -> BatchOptions {
    BatchOptions {
        base_offset,
        ..BatchOptions::default()
    }
}

fn record(options: BatchOptions) -> Bytes {
    let mut builder = BatchBuilder::new(options);
    builder.append(topic::now_ms(), Some(b"key"), Some(&[7; 10_000]), &[]);
    builder.build().unwrap()
}

fn start(overrides: &[(&str, &str)]) -> (Node, Client, Copier) {
    let node = Node::start(overrides);
    let mut client = Client::connect(node.address());
    topic::create(&mut client, "orders", 1, &[MARKED, ("flush.messages", "1")]);
    let mut copier = Copier::new(node.address(), "orders");
    wait_until("the broker leads", || copier.take_ticket().is_ok());
    (node, client, copier)
}

fn fetch_committed(client: &mut Client, offset: i64) -> PartitionData {
    let request = topic::fetch_request("orders", 0, offset, 0).with_isolation_level(1);
    client.call(topic::FETCH, &request).responses[0].partitions[0].clone()
}

fn filler(offset: i64) -> Bytes {
    empty_batch(at(offset), offset, NO_TIMESTAMP).unwrap()
}

/// The base offsets of the whole batches in one answer.
fn served_batches(client: &mut Client, version: i16, offset: i64, max_bytes: i32) -> Vec<i64> {
    let request = topic::fetch_request("orders", 0, offset, 0).with_max_bytes(max_bytes);
    let response = client.call(version, &request);
    let records = response.responses[0].partitions[0]
        .records
        .clone()
        .unwrap_or_default();
    Batches::new(&records)
        .map_while(Result::ok)
        .map(|it| it.0.base_offset)
        .collect()
}

fn abort(client: &mut Client, producer_id: i64) -> ErrorCode {
    let topic = WritableTxnMarkerTopic::default()
        .with_name(topic::name("orders"))
        .with_partition_indexes(vec![0]);
    let marker = WritableTxnMarker::default()
        .with_producer_id(ProducerId(producer_id))
        .with_coordinator_epoch(-1)
        .with_topics(vec![topic]);
    let response = client.call(1, &WriteTxnMarkersRequest::default().with_markers(vec![marker]));
    ErrorCode::from_code(response.markers[0].topics[0].partitions[0].error_code)
}

#[test]
fn copy_needs_the_mark_the_topic_id_the_end_and_the_last_ticket() {
    let (mut node, mut client, mut copier) = start(&[("message.max.bytes", "27")]);
    assert_eq!(copier.runtime.block_on(copier.cluster.takes_copies(1)), Ok(true));
    for (name, configs) in [("plain", &[][..]), ("__transaction_state", &[MARKED])] {
        topic::create(&mut client, name, 1, configs);
        let mut other = Copier::new(node.address(), name);
        wait_until("the leader refuses", || {
            other.refusal_of(&other.next.clone()) == ErrorCode::InvalidTopicException
        });
    }
    let first = copier.copy(&[record(at(0)), record(at(9))]).unwrap();
    let second = copier.take_ticket().unwrap();
    let good = CopyAppend {
        log_start: 5,
        batches: record(at(10)),
        ..copier.next.clone()
    };
    let mut refusal = |change: &dyn Fn(&mut CopyAppend)| {
        let mut append = good.clone();
        change(&mut append);
        copier.refusal_of(&append)
    };
    assert_eq!(
        refusal(&|it| it.ticket = first.ticket),
        ErrorCode::OffsetOutOfRange
    );
    assert_eq!(
        refusal(&|it| (it.expected_end, it.batches) = (9, record(at(9)))),
        ErrorCode::OffsetOutOfRange
    );
    assert_eq!(
        refusal(&|it| it.topic_id = uuid::Uuid::max()),
        ErrorCode::InconsistentTopicId
    );
    assert_eq!(
        refusal(&|it| it.batches = record(at(11))),
        ErrorCode::InvalidRecord
    );
    let damaged = Bytes::from([&good.batches[..99], &[0], &good.batches[100..]].concat());
    assert_eq!(
        refusal(&|it| it.batches = damaged.clone()),
        ErrorCode::CorruptMessage
    );
    assert_eq!(copier.copy(&[]).unwrap(), second);
    let report = format!("{:?}", copier.runtime.block_on(copier.cluster.node_report()));
    let codes = [
        ErrorCode::InvalidRecord,
        ErrorCode::OffsetOutOfRange,
        ErrorCode::InvalidTopicException,
    ];
    assert_eq!(
        codes.map(|code| report.contains(&format!("code: {},", code.code()))),
        [true, false, false],
        "{report}"
    );

    node.kill();
    node.start_again();
    let mut copier = Copier::new(node.address(), "orders");
    wait_until("the ticket has ended", || {
        copier.send(good.clone()) == Err(ErrorCode::OffsetOutOfRange)
    });
    let third = copier.take_ticket().unwrap();
    assert!(third.ticket > second.ticket && third.leader_epoch > third.last_epoch);
    let answer = copier.send(CopyAppend { ticket: 0, ..good }).unwrap();
    assert_eq!(
        (answer.log_start, answer.log_end, answer.last_epoch),
        (5, 11, third.leader_epoch)
    );
}

#[test]
fn producers_and_markers_write_only_when_the_mark_is_gone() {
    let (_node, mut client, mut copier) = start(&[]);
    let producer_id = PRODUCER_ID_SHIFT + 4;
    let open = BatchOptions {
        producer_id,
        producer_epoch: 0,
        base_sequence: 8,
        is_transactional: true,
        ..at(3)
    };
    copier.copy(&[record(at(0)), record(open)]).unwrap();
    let response = client.call(
        topic::PRODUCE,
        &topic::produce_request("orders", 0, -1, record(at(0))),
    );
    let refused = &response.responses[0].partition_responses[0];
    assert_eq!(refused.error_code, ErrorCode::PolicyViolation.code());
    assert!(
        refused
            .error_message
            .as_ref()
            .unwrap()
            .contains("kavka mirror promote")
    );
    assert_eq!(abort(&mut client, 4), ErrorCode::None);
    assert_eq!(abort(&mut client, producer_id), ErrorCode::InvalidTxnState);
    let answer = copier.take_ticket().unwrap();
    assert_eq!((answer.decided_end, answer.log_end), (3, 4));
    assert_eq!(answer.open_transactions[0].producer_id, producer_id);

    let removal = [(MARK_KEY, configs::DELETE, "")];
    assert_eq!(
        configs::alter(&mut client, configs::TOPIC, "orders", &removal),
        configs::altered()
    );
    wait_until("copies are refused", || {
        copier.copy(&[]) == Err(ErrorCode::InvalidTopicException)
    });
    assert_eq!(abort(&mut client, producer_id), ErrorCode::None);
    assert_eq!(topic::produce(&mut client, "orders", 0, record(at(0))), Ok(5));
    let read = fetch_committed(&mut client, 0);
    assert_eq!(
        (
            read.last_stable_offset,
            read.aborted_transactions.unwrap()[0].first_offset
        ),
        (6, 3)
    );
}

#[test]
fn copy_needs_write_and_delete_on_the_topic_and_alter_on_the_cluster() {
    use AclOperation::{ClusterAction, Delete, Write};
    let (node, mut client, mut copier) = start(&[
        ("authorizer.class.name", STANDARD_AUTHORIZER),
        ("allow.everyone.if.no.acl.found", "true"),
    ]);
    // The first ACL of a resource ends the default by which all is allowed.
    for (name, first, second) in [("one", Write, Delete), ("two", Delete, Write)] {
        topic::create(&mut client, name, 1, &[MARKED]);
        let mut copier = Copier::new(node.address(), name);
        acls::allow(&mut client, first, ResourceType::Topic, name);
        wait_until("one right is too few", || {
            copier.take_ticket() == Err(ErrorCode::TopicAuthorizationFailed)
        });
        acls::allow(&mut client, second, ResourceType::Topic, name);
        wait_until("both are enough", || copier.take_ticket().is_ok());
    }
    acls::allow(&mut client, ClusterAction, ResourceType::Cluster, CLUSTER_NAME);
    wait_until("Alter is missed", || {
        copier.take_ticket() == Err(ErrorCode::ClusterAuthorizationFailed)
    });
}

#[test]
fn follower_takes_copied_gaps_and_every_answer_waits_for_it() {
    let mut cluster = Cluster::with_own_controller(2, &[]);
    let configs = [
        MARKED,
        ("cleanup.policy", "compact"),
        ("min.insync.replicas", "2"),
    ];
    cluster.create_topic("orders", &[&[1, 2]], &configs);
    let mut copier = Copier::new(cluster.node(1).address(), "orders");
    wait_until("broker 1 leads", || copier.take_ticket().is_ok());
    let mut follower = cluster.client(2);
    let empty = |offset| empty_batch(at(offset), offset, topic::now_ms()).unwrap();
    for (first, last) in [(0, 7), (8, 20), (21, 5_000_000_000), (5_000_000_001, FAR)] {
        copier.copy(&[empty(first), record(at(last))]).unwrap();
        // The empty response that tells this also ends the first copy, during which any gap is taken.
        wait_until("the follower has caught up", || {
            fetch_committed(&mut follower, last).high_watermark == last + 1
        });
    }
    copier.next.log_start = FAR;
    assert_eq!(copier.copy(&[]).unwrap().log_start, FAR);
    wait_until("the log start follows", || {
        fetch_committed(&mut follower, FAR).log_start_offset == FAR
    });
    assert_eq!(
        fetch_committed(&mut follower, FAR),
        fetch_committed(&mut cluster.client(1), FAR)
    );
    assert_eq!(
        cluster.node(2).output().matches("fetched again, because").count(),
        0
    );

    cluster.node(2).pause();
    copier.wait = Duration::from_millis(100);
    assert_eq!(
        copier.copy(&[record(at(FAR + 1))]),
        Err(ErrorCode::RequestTimedOut)
    );
    assert_eq!(copier.take_ticket(), Err(ErrorCode::RequestTimedOut));
    cluster.node(2).kill();
    wait_until("the ISR is too small", || {
        copier.take_ticket() == Err(ErrorCode::NotEnoughReplicas)
    });
}

#[test]
fn tiered_copy_is_read_across_its_wide_gaps() {
    const MIDDLE: i64 = 5_000_000_000;
    let store = tempfile::tempdir().unwrap();
    let (node, mut client, mut copier) = start(&[
        ("kavka.remote.storage.url", store.path().to_str().unwrap()),
        ("remote.log.manager.task.interval.ms", "200"),
        ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
        ("log.initial.task.delay.ms", "100"),
        ("log.retention.check.interval.ms", "100"),
        ("kavka.log.scrub.interval.ms", "100"),
    ]);
    copier
        .copy(&[
            record(at(0)),
            record(at(MIDDLE)),
            record(at(MIDDLE + 9)),
            filler(MIDDLE + 10),
            record(at(FAR)),
        ])
        .unwrap();
    // This leaves nothing of the first segment but its gap.
    copier.next.log_start = 3_000_000_000;
    copier.copy(&[]).unwrap();
    let tiered = [
        ("remote.storage.enable", configs::SET, "true"),
        ("local.retention.bytes", configs::SET, "1"),
    ];
    assert_eq!(
        configs::alter(&mut client, configs::TOPIC, "orders", &tiered),
        configs::altered()
    );
    let segment = node.data().join(format!("orders-0/{MIDDLE:020}.log"));
    wait_until("only the store has the segment", || !segment.exists());
    for (offset, next) in [
        (MIDDLE - 1, MIDDLE),
        (MIDDLE + 1, MIDDLE + 9),
        (MIDDLE + 11, FAR),
        (FAR - 1, FAR),
    ] {
        wait_until(&format!("a fetch at {offset} gets {next}"), || {
            let records = fetch_committed(&mut client, offset).records;
            records.is_some_and(|records| records.starts_with(&next.to_be_bytes()))
        });
    }
    for (offset, expected) in [(MIDDLE + 9, MIDDLE + 9), (MIDDLE + 10, FAR)] {
        wait_until("an old consumer gets no filler", || {
            served_batches(&mut client, OLD_FETCH, offset, 1 << 20) == [expected]
        });
    }
    let report = format!("{:?}", copier.runtime.block_on(copier.cluster.node_report()));
    assert!(report.contains("troubles: []"), "{report}");
}

#[test]
fn old_consumers_get_no_fillers_also_after_a_promotion_and_a_restart() {
    let (mut node, mut client, mut copier) = start(&[("log.cleanup.policy", "compact")]);
    let emptied = empty_batch(at(6), 6, topic::now_ms()).unwrap();
    copier
        .copy(&[filler(0), filler(3), record(at(5)), emptied])
        .unwrap();
    copier
        .copy(&[filler(7), filler(8), record(at(9)), filler(10), filler(19)])
        .unwrap();
    let check = |client: &mut Client| {
        assert_eq!(served_batches(client, OLD_FETCH, 5, 1 << 20), [5, 6, 9]);
        for max_bytes in [1, 100, 1000] {
            assert_eq!(served_batches(client, OLD_FETCH, 0, max_bytes), [5]);
        }
        assert!(served_batches(client, OLD_FETCH, 10, 1 << 20).is_empty());
        assert_eq!(served_batches(client, topic::FETCH, 9, 1 << 20), [9, 10, 19]);
    };
    check(&mut client);
    let mut kcat = Client::connect(node.address());
    let hello = ApiVersionsRequest::default()
        .with_client_software_name("librdkafka".into())
        .with_client_software_version("2.0.2".into());
    kcat.call(3, &hello);
    assert_eq!(served_batches(&mut kcat, OLD_FETCH, 10, 1 << 20), [10, 19]);

    for is_marked in [true, false] {
        let line = "configs --alter --topic orders --delete-config max.message.bytes";
        let printed = tool::run(node.address(), line);
        assert_eq!(printed.stderr.contains("marks orders"), is_marked, "{printed:?}");
    }
    node.terminate();
    node.start_again();
    let mut client = Client::connect(node.address());
    wait_until("the broker leads", || {
        fetch_committed(&mut client, 20).high_watermark == 20
    });
    check(&mut client);
}

#[test]
fn clusters_that_take_copies_give_out_distant_producer_ids() {
    let ids = [(); 2].map(|()| {
        let node = Node::start(&[]);
        let mut client = Client::connect(node.address());
        assert_eq!(topic::Producer::initialize(&mut client).id, 0);
        topic::create(&mut client, STATE_TOPIC, 1, &[]);
        wait_until("the broker knows the topic", || {
            !topic::id_of(&mut client, STATE_TOPIC).is_nil()
        });
        topic::Producer::initialize(&mut client).id
    });
    assert!(
        ids.iter().all(|id| (1 << 40..PRODUCER_ID_SHIFT).contains(id)),
        "{ids:?}"
    );
    assert_ne!(ids[0], ids[1]);
}

#[test]
fn copy_append_cannot_delete_the_state_of_the_mirrors() {
    let node = Node::start(&[]);
    topic::create(&mut Client::connect(node.address()), STATE_TOPIC, 1, &[MARKED]);
    let mut copier = Copier::new(node.address(), STATE_TOPIC);
    wait_until("the broker leads", || copier.take_ticket().is_ok());
    copier.copy(&[record(at(0))]).unwrap();
    copier.next.log_start = 1;
    assert_eq!(copier.copy(&[]), Err(ErrorCode::InvalidRequest));
    assert_eq!(copier.take_ticket().unwrap().log_start, 0);
}
