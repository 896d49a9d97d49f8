//! Brokers replicate each other's partitions through crashes, pauses, reassignments and disk trouble.

use std::fs;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kavka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kavka_protocol::messages::{AlterPartitionReassignmentsRequest, BrokerId, ProduceRequest};

use crate::log_store::full_disk::{SmallDisk, delete_records};
use crate::monitoring::metrics::{page, value};
use crate::support::client::Client;
use crate::support::cluster::Cluster;
use crate::support::node::{DURABLE_ACKS, Node, kavka_command, wait_until};
use crate::support::ports::Port;
use crate::support::topic::{self, FETCH, PRODUCE, Producer};

const ROLES: &[(i32, &str)] = &[(1, "broker"), (2, "broker"), (3, "broker,controller")];
const ALL: &[i32] = &[1, 2, 3];
const NOT_LEADER_OR_FOLLOWER: i16 = 6;
const NOT_ENOUGH_REPLICAS: i16 = 19;
const OUT_OF_ORDER_SEQUENCE_NUMBER: i16 = 45;

/// Whatever waits for a follower's fetch to expire takes longer than the tests' timeouts.
const ENDLESS_FETCHES: &[(&str, &str)] = &[
    ("replica.fetch.wait.max.ms", "600000"),
    ("replica.socket.timeout.ms", "600000"),
    ("replica.lag.time.max.ms", "600000"),
    DURABLE_ACKS,
];

fn folder(cluster: &mut Cluster, id: i32) -> PathBuf {
    cluster.node(id).data().join("t-0")
}

fn segment_bytes(cluster: &mut Cluster, id: i32) -> Vec<u8> {
    let entries = fs::read_dir(folder(cluster, id)).unwrap();
    let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    paths.sort();
    let segments: Vec<_> = paths
        .iter()
        .map(|path| fs::read(path).unwrap_or_default())
        .collect();
    segments.concat()
}

fn assert_equal_logs(cluster: &mut Cluster, ids: &[i32]) {
    let logs: Vec<_> = ids.iter().map(|id| segment_bytes(cluster, *id)).collect();
    assert!(!logs[0].is_empty() && logs.iter().all(|log| *log == logs[0]));
}

#[test]
fn killed_leader_drops_its_unreplicated_tail_and_rejoins() {
    let mut cluster = Cluster::formatted(ROLES, &[]).started();
    cluster.create_topic("t", &[&[1, 2]], &[("min.insync.replicas", "2")]);
    cluster.produce("t", 0, "committed");
    cluster.node(2).terminate();
    cluster.wait_for_isr("t", 0, &[1]);
    let produce = |acks| {
        let request = topic::produce_request("t", 0, acks, topic::batch(None, &["tail".to_owned()]));
        cluster.client(1).call(PRODUCE, &request).responses[0].partition_responses[0].error_code
    };
    assert_eq!([produce(1), produce(-1)], [0, NOT_ENOUGH_REPLICAS]);
    assert_eq!(cluster.values("t", 0), ["committed"]);

    // Broker 2 left an ISR of the minimum size, so it is an eligible leader replica.
    cluster.node(1).kill();
    cluster.node(2).start_again();
    assert_eq!(cluster.leader("t", 0), 2);
    cluster.node(1).start_again();
    assert_eq!(cluster.produce("t", 0, "next"), 1);
    assert_eq!(cluster.values("t", 0), ["committed", "next"]);
    assert_equal_logs(&mut cluster, &[1, 2]);
}

#[test]
fn isr_grows_again_after_an_unclean_election() {
    let mut cluster = Cluster::formatted(ROLES, &[]).started();
    cluster.create_topic("t", &[&[1, 2]], &[("unclean.leader.election.enable", "true")]);
    cluster.node(2).terminate();
    cluster.produce("t", 0, "lost");
    cluster.node(1).terminate();
    cluster.node(2).start_again();
    assert_eq!(cluster.produce("t", 0, "kept"), 0);
    cluster.node(1).start_again();
    cluster.wait_for_isr("t", 0, &[1, 2]);
    assert_equal_logs(&mut cluster, &[1, 2]);
}

#[test]
fn acknowledged_records_that_an_unclean_election_drops_can_be_read_with_dump_log() {
    let mut cluster = Cluster::formatted(ROLES, &[]).started();
    cluster.create_topic("t", &[&[1, 2]], &[("unclean.leader.election.enable", "true")]);
    cluster.produce("t", 0, "shared");
    cluster.node(2).terminate();
    cluster.produce("t", 0, "acknowledged");
    cluster.node(1).kill();
    cluster.node(2).start_again();
    cluster.produce("t", 0, "rival");
    cluster.node(1).start_again();
    cluster.wait_for_isr("t", 0, &[1, 2]);
    let folders = fs::read_dir(cluster.node(1).data()).unwrap();
    let mut folders = folders.map(|entry| entry.unwrap().path().display().to_string());
    let stray = folders.find(|path| path.ends_with("-stray")).unwrap();
    wait_until("an error names the folder", || {
        let output = cluster.node(1).output();
        output
            .lines()
            .any(|line| line.contains("ERROR") && line.contains(&stray))
    });
    let mut dump = kavka_command(&["dump-log", "--print-data-log", "--files"].map(Path::new));
    let output = dump
        .arg(format!("{stray}/00000000000000000000.log"))
        .output()
        .unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(
        text.contains("payload: acknowledged") && !text.contains("shared"),
        "{text}"
    );
}

#[test]
fn first_batch_that_came_before_its_topic_is_not_overtaken() {
    let node = Node::start(&[]);
    let mut client = Client::connect(node.address());
    let producer = Producer::initialize(&mut client);
    let send = |client: &mut Client, sequence| {
        let batch = topic::batch(Some(Producer { sequence, ..producer }), &["value".to_owned()]);
        topic::produce(client, "t", 0, batch)
    };
    assert!(send(&mut client, 0).is_err());
    topic::create(&mut client, "t", 1, &[]);
    let results = [1, 0, 2, 1].map(|sequence| send(&mut client, sequence));
    assert_eq!(
        results,
        [
            Err(NOT_LEADER_OR_FOLLOWER),
            Ok(0),
            Err(OUT_OF_ORDER_SEQUENCE_NUMBER),
            Ok(1)
        ]
    );
}

#[test]
fn batches_behind_a_refusal_get_the_same_error_before_and_after_it_has_left() {
    let settings = [ENDLESS_FETCHES, &[("broker.session.timeout.ms", "600000")]].concat();
    let mut cluster = Cluster::formatted(ROLES, &settings).started();
    for (name, replicas) in [("slow", &[1, 2][..]), ("t", &[3, 1]), ("handled", &[1])] {
        cluster.create_topic(name, &[replicas], &[]);
        cluster.produce(name, 0, "first");
    }
    let mut client = cluster.client(1);
    let producer = Producer::initialize(&mut client);
    let values = ["value".to_owned()];
    let numbered = |sequence| topic::batch(Some(Producer { sequence, ..producer }), &values);
    let plain = || topic::batch(None, &values);
    cluster.node(2).pause();
    // The refusal cannot leave while another partition of its request waits for the paused follower.
    let mut request = topic::produce_request("t", 0, -1, numbered(0));
    for name in ["slow", "handled"] {
        request
            .topic_data
            .extend(topic::produce_request(name, 0, -1, plain()).topic_data);
    }
    client.send(PRODUCE, &request);
    wait_until("the request was handled", || {
        cluster.values("handled", 0).len() == 2
    });
    cluster.reassign("t", 0, &[1]);
    wait_until("broker 1 leads", || {
        topic::produce(&mut cluster.client(1), "t", 0, plain()).is_ok()
    });
    let behind = topic::produce(&mut cluster.client(1), "t", 0, numbered(1));
    assert_eq!(behind, Err(NOT_LEADER_OR_FOLLOWER));
    cluster.node(2).resume();
    let topics = client.receive::<ProduceRequest>(PRODUCE).responses;
    let errors = Vec::from_iter(topics.iter().map(|topic| topic.partition_responses[0].error_code));
    assert_eq!(errors, [NOT_LEADER_OR_FOLLOWER, 0, 0]);
    let results = [2, 0, 1].map(|sequence| topic::produce(&mut client, "t", 0, numbered(sequence)));
    assert_eq!(results, [Err(NOT_LEADER_OR_FOLLOWER), Ok(2), Ok(3)]);
}

/// Forwards connections to `target`. Once the flag is set, it closes new ones and keeps those that it has.
fn start_proxy(target: SocketAddr) -> (SocketAddr, Arc<AtomicBool>) {
    let (listener, refuses) = (
        TcpListener::bind("127.0.0.1:0").unwrap(),
        Arc::<AtomicBool>::default(),
    );
    let result = (listener.local_addr().unwrap(), refuses.clone());
    let forward = |from: &TcpStream, to: &TcpStream| {
        let (mut from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
        std::thread::spawn(move || {
            let _ = std::io::copy(&mut from, &mut to);
            let _ = to.shutdown(Shutdown::Both);
        });
    };
    std::thread::spawn(move || {
        for client in listener
            .incoming()
            .flatten()
            .filter(|_| !refuses.load(Ordering::SeqCst))
        {
            if let Ok(server) = TcpStream::connect(target) {
                forward(&client, &server);
                forward(&server, &client);
            }
        }
    });
    result
}

#[test]
fn follower_that_gets_no_new_connection_keeps_the_old_one_when_it_gains_a_partition() {
    let mut cluster = Cluster::formatted(ROLES, &[]);
    let (proxy, refuses) = start_proxy(cluster.node(1).address());
    cluster
        .node(1)
        .configure(&[("advertised.listeners", &format!("PLAINTEXT://{proxy}"))]);
    let cluster = cluster.started();
    cluster.create_topic("t", &[&[1, 2]], &[("min.insync.replicas", "2")]);
    // Fetches are short for the first half second.
    let began = std::time::Instant::now();
    wait_until("fetches wait long", || {
        cluster.produce("t", 0, "before") > 0 && began.elapsed().as_secs() > 0
    });
    refuses.store(true, Ordering::SeqCst);
    cluster.create_topic("new", &[&[1, 2]], &[("min.insync.replicas", "2")]);
    for name in ["new", "t"] {
        cluster.produce(name, 0, "after");
    }
}

#[test]
fn paused_follower_leaves_the_isr_and_returns_and_the_metrics_show_it() {
    let settings = [
        ("replica.lag.time.max.ms", "3000"),
        ("broker.session.timeout.ms", "600000"),
    ];
    let (mut cluster, port) = (Cluster::formatted(ROLES, &settings), Port::free());
    cluster
        .node(1)
        .configure(&[("kavka.metrics.listener", &format!("127.0.0.1:{}", port.number()))]);
    let mut cluster = cluster.started();
    let metric = |name: &str| value(&page(port.number()), &format!("kafka_server_{name}")).unwrap();
    cluster.create_topic("t", &[&[1, 2], &[3, 1]], &[]);
    cluster.node(2).pause();
    cluster.produce("t", 0, "one");
    cluster.wait_for_isr("t", 0, &[1]);
    assert_eq!(metric("replicamanager_underreplicatedpartitions"), 1.0);
    cluster.node(2).resume();
    wait_until("the ISR has grown", || {
        metric("replicamanager_isrexpands_total") == 1.0
    });
    assert_eq!(cluster.values("t", 0), ["one"]);
    let bytes = segment_bytes(&mut cluster, 2).len() as f64;
    for (name, expected) in [
        ("replicamanager_underreplicatedpartitions", 0.0),
        ("replicamanager_isrshrinks_total", 1.0),
        ("replicamanager_leadercount", 1.0),
        ("replicamanager_partitioncount", 2.0),
        ("brokertopicmetrics_messagesin_total", 1.0),
        ("brokertopicmetrics_bytesin_total", bytes),
        ("brokertopicmetrics_bytesout_total", bytes),
        ("fetcherlagmetrics_consumerlag", 0.0),
    ] {
        assert_eq!(metric(name), expected, "{name}");
    }
}

#[test]
fn idle_partitions_new_partitions_and_deletions_do_not_wait_for_a_fetch_to_expire() {
    let cluster = Cluster::formatted(ROLES, ENDLESS_FETCHES).started();
    cluster.create_topic("t", &[ALL, ALL], &[]);
    cluster.produce("t", 1, "busy");
    let mut leader = cluster.client(1);
    let mut produce = |index| topic::produce(&mut leader, "t", index, topic::large_batch(10)).unwrap();
    // Fetches are short for the first half second.
    let began = std::time::Instant::now();
    while began.elapsed().as_secs() < 1 {
        for _ in 0..20 {
            produce(1);
        }
        produce(0);
    }
    assert_eq!(delete_records(&mut leader, "t", 1), 0);
    cluster.create_topic("new", &[ALL], &[]);
    cluster.produce("new", 0, "one");
}

#[test]
fn reassignment_copies_the_log_from_its_start_and_deletes_the_old_replica() {
    let mut cluster = Cluster::formatted(ROLES, &[("num.replica.fetchers", "2"), DURABLE_ACKS]).started();
    cluster.create_topic("on-the-first-fetcher", &[ALL], &[]);
    cluster.create_topic("t", &[&[1]], &[]);
    cluster.produce("t", 0, "deleted");
    cluster.produce("t", 0, "kept");
    assert_eq!(delete_records(&mut cluster.client(1), "t", 1), 0);
    let original = segment_bytes(&mut cluster, 1);
    let partition = ReassignablePartition::default().with_replicas(Some(vec![BrokerId(2), BrokerId(3)]));
    let moved = ReassignableTopic::default()
        .with_name(topic::name("t"))
        .with_partitions(vec![partition]);
    cluster.client(1).call(
        0,
        &AlterPartitionReassignmentsRequest::default().with_topics(vec![moved]),
    );
    cluster.wait_for_isr("t", 0, &[2, 3]);
    wait_until("the old replica is deleted", || !folder(&mut cluster, 1).exists());
    assert_equal_logs(&mut cluster, &[2, 3]);
    assert!(original[1..].ends_with(&segment_bytes(&mut cluster, 2)));
    assert_eq!(cluster.produce("t", 0, "next"), 2);
}

#[test]
fn consumer_is_sent_to_the_follower_in_its_rack() {
    let mut cluster = Cluster::formatted(ROLES, ENDLESS_FETCHES);
    let selector = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
    for (id, rack) in [(1, "a"), (2, "b"), (3, "a")] {
        cluster
            .node(id)
            .configure(&[("replica.selector.class", selector), ("broker.rack", rack)]);
    }
    let cluster = cluster.started();
    cluster.create_topic("t", &[ALL], &[]);
    cluster.produce("t", 0, "one");
    for (broker, rack, preferred) in [(1, "a", -1), (1, "elsewhere", -1), (1, "b", 2), (2, "b", -1)] {
        let request = topic::fetch_request("t", 0, 0, 20_000).with_rack_id(rack.into());
        let data = cluster
            .client(broker)
            .call(FETCH, &request)
            .responses
            .remove(0)
            .partitions
            .remove(0);
        assert_eq!(
            (data.preferred_read_replica.0, data.high_watermark),
            (preferred, 1)
        );
        assert_eq!(data.records.unwrap().is_empty(), preferred >= 0);
    }
}

#[test]
fn follower_in_maintenance_serves_no_consumer() {
    let mut cluster = Cluster::formatted(ROLES, &[]);
    let selector = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
    for (id, rack) in [(1, "a"), (2, "b"), (3, "c")] {
        cluster
            .node(id)
            .configure(&[("replica.selector.class", selector), ("broker.rack", rack)]);
    }
    let mut cluster = cluster.started();
    let leader = cluster.node(1).address();
    cluster.create_topic("t", &[ALL], &[]);
    cluster.produce("t", 0, "one");
    let request = topic::fetch_request("t", 0, 1, 0).with_rack_id("b".into());
    let preferred = || {
        let response = cluster.client(1).call(FETCH, &request);
        response.responses[0].partitions[0].preferred_read_replica.0
    };
    wait_until("consumers are sent to their rack", || preferred() == 2);
    // This consumer has read everything, so its session skips the partition.
    let mut consumer = cluster.client(2);
    let session = consumer
        .call(FETCH, &request.clone().with_session_epoch(0))
        .session_id;
    let (next, mut epoch) = (
        request.clone().with_session_id(session).with_topics(Vec::new()),
        0,
    );
    let mut poll = || {
        epoch += 1;
        let response = consumer.call(FETCH, &next.clone().with_session_epoch(epoch));
        assert_eq!(response.error_code, 0);
        response
            .responses
            .first()
            .map_or(0, |it| it.partitions[0].error_code)
    };
    assert_eq!([(); 3].map(|()| poll()), [0; 3]);

    assert_eq!(crate::support::tool::run(leader, "maintenance --node 2").code, 0);
    let not_leader = kavka_protocol::ErrorCode::NotLeaderOrFollower.code();
    wait_until("the consumer is sent away", || poll() == not_leader);
    wait_until("the leader serves that rack", || preferred() == -1);
    assert_eq!(
        crate::support::tool::run(leader, "maintenance --node 2 --end").code,
        0
    );
    wait_until("consumers return", || preferred() == 2 && poll() == 0);
}

#[test]
fn leader_with_a_full_disk_hands_over_and_returns_when_it_has_space() {
    let Some(disk) = SmallDisk::of_mebibytes(64) else {
        return;
    };
    let mut cluster = Cluster::formatted(ROLES, ENDLESS_FETCHES);
    // Only the partitions are on the small disk.
    let (data, logs) = (cluster.node(1).data(), disk.path("logs"));
    fs::create_dir(&logs).unwrap();
    let identity = fs::read_to_string(data.join("meta.properties")).unwrap();
    fs::write(
        logs.join("meta.properties"),
        identity.replace("directory.id", "#"),
    )
    .unwrap();
    cluster.node(1).launcher = disk.launcher();
    cluster.node(1).configure(&[
        ("log.dirs", &disk.inner_path("logs")),
        ("metadata.log.dir", data.to_str().unwrap()),
    ]);
    let cluster = cluster.started();
    cluster.create_topic("t", &[ALL, &[2, 1, 3]], &[]);
    let partitions = [("t", 0), ("t", 1), ("new", 0)];
    for (name, index) in &partitions[..2] {
        cluster.produce(name, *index, "small");
    }
    disk.fill();
    cluster.create_topic("new", &[ALL], &[]);
    for (name, index) in partitions {
        cluster.produce(name, index, &"x".repeat(500_000));
        cluster.wait_for_isr(name, index, &[2, 3]);
    }
    disk.remove_filler();
    for (name, index) in partitions {
        cluster.wait_for_isr(name, index, ALL);
    }
}

#[test]
fn damaged_leader_hands_over_and_fetches_the_range_again() {
    let scrub = [
        ("log.initial.task.delay.ms", "0"),
        ("kavka.log.scrub.interval.ms", "200"),
    ];
    let mut cluster = Cluster::formatted(ROLES, &scrub).started();
    cluster.create_topic("t", &[ALL], &[("segment.bytes", "1048576")]);
    for _ in 0..5 {
        cluster.produce("t", 0, &"x".repeat(300_000));
    }
    let segment = folder(&mut cluster, 1).join("00000000000000000000.log");
    fs::File::options()
        .write(true)
        .open(segment)
        .unwrap()
        .write_all_at(b"damage", 400_000)
        .unwrap();
    cluster.wait_for_partition("t", 0, "the leadership moves", |partition| {
        partition.leader_id.0 == 2
    });
    cluster.wait_for_isr("t", 0, ALL);
    assert_equal_logs(&mut cluster, ALL);
}
