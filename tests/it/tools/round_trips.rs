//! A tool takes no round trip for each of many partitions, groups, transactions or resources.

use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use kavka_config::authorizer_config::STANDARD_AUTHORIZER;
use kavka_protocol::messages::streams_group_heartbeat_request::{Subtopology, TopicInfo, Topology};
use kavka_protocol::messages::{
    FindCoordinatorRequest, GroupId, InitProducerIdRequest, StreamsGroupHeartbeatRequest, TransactionalId,
};
use kavka_protocol::{ApiKey, StrBytes};
use kavka_record::{BatchBuilder, BatchOptions};

use crate::support::client::Client;
use crate::support::node::{Node, wait_until};
use crate::support::{front, tool, topic};

const ITEMS: i32 = 80;
/// A round trip ends when no further answer has come for this time.
const LULL: Duration = Duration::from_millis(10);

/// Holds answers back, and lets all go together at the end of a round trip.
#[derive(Default)]
struct Gate {
    /// How many answers have come, and how many round trips have ended.
    counts: Mutex<(usize, i32)>,
    opened: Condvar,
}

impl Gate {
    fn pass(&self) {
        let mut counts = self.counts.lock().unwrap();
        counts.0 += 1;
        let on_arrival = *counts;
        while counts.1 == on_arrival.1 {
            counts = self.opened.wait_timeout(counts, LULL).unwrap().0;
            if *counts == on_arrival {
                counts.1 += 1;
                self.opened.notify_all();
            }
        }
    }
}

fn wait_for_coordinator(client: &mut Client, key_type: i8) {
    let find = FindCoordinatorRequest::default().with_key("any".into());
    let find = find.with_key_type(key_type);
    wait_until("a coordinator", || client.call(3, &find).error_code == 0);
}

fn leave_transaction_open(client: &mut Client, partition: i32) {
    let id = Some(TransactionalId(StrBytes::from_string(format!("id-{partition}"))));
    let request = InitProducerIdRequest::default().with_transactional_id(id.clone());
    let request = request.with_transaction_timeout_ms(600_000);
    let mut options = BatchOptions::default();
    wait_until("a producer id", || {
        let response = client.call(4, &request);
        (options.producer_id, options.producer_epoch) = (response.producer_id.0, response.producer_epoch);
        response.error_code == 0
    });
    (options.base_sequence, options.is_transactional) = (0, true);
    let mut batch = BatchBuilder::new(options);
    batch.append(topic::now_ms() - 1000, None, Some(b"open"), &[]);
    let produce = topic::produce_request("wide", partition, -1, batch.build().unwrap());
    let response = client.call(12, &produce.with_transactional_id(id));
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

fn leave_streams_group_empty(client: &mut Client, name: String) {
    let changelog = format!("{name}-changelog");
    topic::create(client, &changelog, 1, &[]);
    let subtopology = Subtopology::default()
        .with_source_topics(vec![topic::name("narrow")])
        .with_state_changelog_topics(vec![TopicInfo::default().with_name(topic::name(&changelog))]);
    let beat = StreamsGroupHeartbeatRequest::default()
        .with_group_id(GroupId(StrBytes::from_string(name)))
        .with_member_id("member".into());
    let join = (beat.clone().with_rebalance_timeout_ms(30_000))
        .with_active_tasks(Some(Vec::new()))
        .with_standby_tasks(Some(Vec::new()))
        .with_warmup_tasks(Some(Vec::new()))
        .with_topology(Some(Topology::default().with_subtopologies(vec![subtopology])));
    wait_until("the member joins", || client.call(1, &join).error_code == 0);
    assert_eq!(client.call(1, &beat.with_member_epoch(-1)).error_code, 0);
}

fn prepare(node: &Node) {
    let client = &mut Client::connect(node.address());
    topic::create(client, "wide", ITEMS, &[]);
    topic::create(client, "narrow", 1, &[]);
    (0..2).for_each(|key_type| wait_for_coordinator(client, key_type));
    for item in 0..ITEMS {
        topic::produce(client, "wide", item, topic::batch(None, &["needle".to_owned()])).unwrap();
        leave_transaction_open(client, item);
        leave_streams_group_empty(client, format!("app-{item}"));
    }
}

#[test]
fn tools_take_far_fewer_round_trips_than_they_have_items() {
    let gate = Arc::new(Gate::default());
    let settings = [
        ("authorizer.class.name", STANDARD_AUTHORIZER),
        ("super.users", "User:ANONYMOUS"),
    ];
    let proxys_gate = gate.clone();
    let (node, proxy) = front::node_behind_proxy(&settings, move |request, response| {
        // A tool polls with ApiVersions until the node shows its change, and that depends on time.
        if !request.starts_with(&ApiKey::ApiVersions.code().to_be_bytes()) {
            proxys_gate.pass();
        }
        response
    });
    prepare(&node);
    // The tool must print `word` so many times.
    let check = |line: &str, word: &str, times: i32| {
        let before = gate.counts.lock().unwrap().1;
        let printed = tool::run(proxy, line);
        let round_trips = gate.counts.lock().unwrap().1 - before;
        let found = printed.stdout.matches(word).count() as i32;
        assert_eq!((printed.code, found), (0, times), "{printed:?}");
        assert!(round_trips < ITEMS * 3 / 4, "{line}: {round_trips} round trips");
    };
    let each = |flag: &str| String::from_iter((0..ITEMS).map(|item| format!(" --{flag} item-{item}")));
    let (groups, topics) = (each("group"), each("topic"));
    check("search --topic wide --text needle", "needle", ITEMS);
    let find_hanging = "transactions find-hanging --topic wide --max-transaction-timeout 0";
    check(find_hanging, "wide", 0);
    let reset = format!("consumer-groups --reset-offsets --topic narrow --to-earliest --execute{groups}");
    check(&reset, "narrow", ITEMS);
    check("consumer-groups --list", "item-", ITEMS);
    let applications = groups.replace("item-", "app-");
    let delete = format!("streams-groups --delete --delete-all-internal-topics{applications}");
    check(&delete, "Failed", 0);
    check("topics --list", "changelog", 0);
    let rule = format!("--allow-principal User:alice --operation Read{topics}");
    check(&format!("acls --add {rule}"), "alice", ITEMS);
    check(&format!("acls --list{topics}"), "alice", ITEMS);
    check(&format!("acls --remove --force {rule}"), "alice", 0);
    check("acls --list", "alice", 0);
}
