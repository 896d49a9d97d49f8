//! `kavka export` and `kavka apply` against a node.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{CreateTopicsRequest, MetadataRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use kavka_config::authorizer_config::STANDARD_AUTHORIZER;
use kavka_protocol::ApiKey;

use crate::diagnosis::Operator;
use crate::support::client::Client;
use crate::support::cluster::Cluster;
use crate::support::node::{Node, wait_until};
use crate::support::ports::Port;
use crate::support::tool::RunningTool;
use crate::support::{front, tool, topic};

const AUTHORIZER: [(&str, &str); 2] = [
    ("authorizer.class.name", STANDARD_AUTHORIZER),
    ("super.users", "User:ANONYMOUS"),
];
const PASSWORD: &str = "correct horse";
const SHOP: &str = "\
# The shop's café.
owns: shop-*
defaults: {log.retention.ms: 14d}
topics:
  shop-orders:
    partitions: 2
    replication-factor: 1
    configs: {retention.ms: 30d, retention.bytes: 10GiB}
users:
  shop-app: {password-file: password}
applications:
  shop-app: {produce: shop-*, manage: shop-*}
quotas:
  - {user: shop-app, producer_byte_rate: 10MiB}
  - {default: [user, client-id], request_percentage: 12.5}
acls:
  - {deny: User:*, topic: shop-cards, operations: write}
";

/// Saves a file beside the node's own, with the password that `SHOP` names.
fn saved(node: &Node, name: &str, bytes: impl AsRef<[u8]>) -> String {
    let path = node.properties_path().with_file_name(name);
    std::fs::write(path.with_file_name("password"), format!("{PASSWORD}\r\n")).unwrap();
    std::fs::write(&path, bytes).unwrap();
    path.display().to_string()
}

/// Returns stdout and stderr together, which must have `words`.
#[track_caller]
fn expect(address: SocketAddr, line: &str, code: i32, words: &str) -> String {
    let printed = tool::run(address, line);
    assert_eq!(printed.code, code, "{line}: {printed:?}");
    let text = printed.stdout + &printed.stderr;
    assert!(text.contains(words) && !text.contains(PASSWORD), "{line}: {text}");
    text
}

fn export(address: SocketAddr) -> String {
    expect(
        address,
        "export --only defaults,topics,users,quotas,acls",
        0,
        "owns:",
    )
}

#[test]
fn plan_is_carried_out_and_drift_is_found() {
    let node = Node::start(&AUTHORIZER);
    let (address, file) = (node.address(), saved(&node, "shop.yaml", SHOP));
    let apply =
        |flags: &str, code, words: &str| expect(address, &format!("apply {file} {flags}"), code, words);
    let empty = export(address);
    apply("--prune", 0, "+ topic shop-orders {partitions: 2,");
    apply("--check --output json", 2, "\"has_drift\":true");
    assert_eq!(export(address), empty);
    apply("--execute", 0, "Made ");

    let throttle = "--add-config leader.replication.throttled.replicas=0:1";
    expect(
        address,
        &format!("configs --alter --topic shop-orders {throttle}"),
        0,
        "",
    );
    // Kafka Streams leaves such a topic and its group behind when it stops.
    let of_streams = "--config cleanup.policy=compact --config message.timestamp.type=CreateTime";
    expect(
        address,
        &format!("topics --create --topic shop-app-counts-changelog {of_streams}"),
        0,
        "",
    );
    apply("--check", 2, "- topic shop-app-counts-changelog");
    let commit = "--reset-offsets --group shop-app --topic shop-orders --to-earliest --execute";
    expect(address, &format!("consumer-groups {commit}"), 0, "");
    expect(
        address,
        &format!("topics --create --topic shop-app-prices {of_streams}"),
        0,
        "",
    );
    apply("--check", 2, "- topic shop-app-prices");
    expect(address, "topics --delete --topic shop-app-prices", 0, "");
    expect(address, "topics --create --topic 007", 0, "");
    apply("--check", 0, "No drift");
    let exported = export(address);
    assert!(
        exported.contains("retention.bytes: 10GiB") && !exported.contains("throttled"),
        "{exported}"
    );
    let copy = saved(&node, "export.yaml", &exported);
    expect(address, &format!("apply {copy} --prune --execute"), 0, "No drift");

    expect(
        address,
        "configs --alter --topic shop-orders --add-config retention.ms=-1",
        0,
        "",
    );
    expect(address, "topics --create --topic shop-test", 0, "");
    apply("--check", 2, "retention.ms: -1 -> 30d");
    let drifted = export(address);
    apply("--execute --prune", 1, "Add --delete-records");
    apply(
        "--execute --prune --only acls,users",
        0,
        "No drift in users, acls.",
    );
    assert_eq!(export(address), drifted);
    apply("--execute --delete-records", 0, "Made 1 change.");
    apply("--check", 2, "- topic shop-test");
    apply("--execute --delete-records --prune", 0, "Made 1 change.");
    assert_eq!(export(address), exported);

    for (text, code, words) in [
        ("defaults: {log.retention.ms: 13d}", 1, "the new defaults, in 007"),
        // The node's own seven days would apply.
        ("owns: '*'\ndefaults:", 1, "the new defaults, in 007"),
        (
            "topics: {007: {configs: {retention.ms: 13d}}}",
            1,
            "the new retention.ms of 007",
        ),
        (
            "topics: {007: {partitions: 3, configs: {retention.ms: 15d}}}",
            0,
            "Made 2 changes.",
        ),
        ("topics: {007: {partitions: 2}}", 1, "no topic can get fewer"),
        (
            "topics: {007: {replication-factor: 2}}",
            1,
            "kavka add-replicas --topic 007",
        ),
        (
            "topics: {wide: {replication-factor: 2}, narrow: {}}",
            1,
            "would not create wide",
        ),
        ("topics: {narrow: {}}", 0, "No drift"),
        (
            "topics: {narrow: {configs: {remote.storage.enable: true}}}",
            1,
            "These changes failed",
        ),
        (
            "topics: {new: {configs: {retention: 1d}}}",
            1,
            "other.yaml:1: The config \"retention\" is unknown",
        ),
        (
            "topics: {new: {}}\ndefaults: {log.retention.hours: 999}",
            1,
            "other.yaml:2: Only a node's own file",
        ),
        ("users: {bob: {}}", 1, "has no password"),
        (
            "topics: {new: {}}\nusers: {bob: {password-env: correct horse}}",
            1,
            "other.yaml:2: The password",
        ),
    ] {
        let prune = if text.contains("owns") { " --prune" } else { "" };
        let file = saved(&node, "other.yaml", text);
        expect(address, &format!("apply {file} --execute{prune}"), code, words);
    }
    assert!(!export(address).contains("new:"));
}

#[test]
fn misspelled_guard_is_refused_unless_it_is_stored_and_then_status_names_it() {
    let node = Node::start(&AUTHORIZER);
    let run = |line: &str, code, words: &str| expect(node.address(), line, code, words);
    let apply = |text: &str, code, words: &str| {
        run(
            &format!("apply {} --execute", saved(&node, "guards.yaml", text)),
            code,
            words,
        )
    };
    let deny = |fields: &str| format!("acls: [{{operations: all, deny: {fields}}}]");
    for (text, words) in [
        (
            deny("User:*, topic: cards-.*"),
            "guards.yaml:1: \"cards-.*\" is refused",
        ),
        (deny("User:*, group: ^cards-.+"), "Write 'cards-*'"),
        (deny("user:a, topic: a"), "in just this spelling"),
        (deny("User:ext-*, topic: a"), "is no pattern"),
        (deny("'User:a,User:b', topic: a"), "one principal"),
        (
            deny("User:a, topic: a, host: db.example"),
            "Names are not resolved",
        ),
        (
            "applications: {a: {produce: shop-.*}}".to_owned(),
            "Write 'shop-*'",
        ),
        (
            "quotas: [{user: ext-*, producer_byte_rate: 1}]".to_owned(),
            "takes one name",
        ),
        (
            "defaults: {kavka.protected.topics: shop-.*}".to_owned(),
            "Write 'shop-*'",
        ),
        (
            "defaults: {kavka.schema.check.values.id: shop-.*}".to_owned(),
            "Write 'shop-*'",
        ),
        (
            "defaults: {kavka.topic.name.pattern: shop-*}".to_owned(),
            "Write 'shop-.*'",
        ),
    ] {
        apply(&text, 1, words);
    }
    run("export --prefix shop-.*", 1, "Write 'shop-*'");
    run("clients --topic shop-.*", 1, "Write 'shop-*'");
    apply(&deny("User:a, topic: com.example.*"), 0, "Made 1 change");
    apply(
        "defaults: {kavka.protected.topics: com.example.*}",
        0,
        "Made 1 change",
    );

    let flags = "--add --deny-principal User:a --topic cards-. --resource-pattern-type prefixed";
    run(&format!("kafka-acls.sh {flags}"), 0, "");
    Operator::at(&node).sees("setting", "is not read as a regular expression");
    run(
        "kafka-configs.sh --alter --user ext-* --add-config producer_byte_rate=1",
        0,
        "",
    );
    Operator::at(&node).sees("setting", "limits nobody");
    apply(
        &(export(node.address()) + "---\ntopics: {new: {}}"),
        0,
        "Made 1 change",
    );
}

#[test]
fn topic_with_state_or_clients_is_pruned_or_grown_only_if_it_is_confirmed() {
    let node = Node::start(&[("log.cleanup.policy", "compact")]);
    let run = |line: &str, code, words: &str| expect(node.address(), line, code, words);
    let apply = |text: &str, flags: &str, code, words: &str| {
        run(
            &format!("apply {} --execute {flags}", saved(&node, "topics.yaml", text)),
            code,
            words,
        )
    };
    let mut client = Client::connect(node.address());
    for name in ["state", "empty"] {
        topic::create(&mut client, name, 1, &[]);
    }
    for name in ["used", "left-changelog"] {
        topic::create(&mut client, name, 1, &[("cleanup.policy", "delete")]);
    }
    topic::produce(&mut client, "used", 0, topic::batch(None, &["x".to_owned()])).unwrap();
    for name in ["state", "left-changelog"] {
        let line = format!("console-producer --topic {name} --reader-property parse.key=true");
        assert_eq!(
            tool::run_with_stdin(node.address(), &line, b"key\tvalue\n").code,
            0
        );
    }

    let grown = "topics: {state: &more {partitions: 2}, empty: *more}";
    assert!(apply(grown, "--delete-records", 1, "state is not grown").contains("Made 1 change"));
    apply(grown, "--confirm-topics state", 0, "Made 1 change");

    let (none, prune) = ("owns: '*'\ntopics:", "--prune --delete-records");
    let printed = apply(none, prune, 1, "state is not deleted, because it is compacted");
    assert!(
        printed.contains("used is not deleted") && printed.contains("writes it"),
        "{printed}"
    );
    assert_eq!(run("topics --list --exclude-internal", 0, ""), "state\nused\n");
    apply(
        none,
        "--prune --confirm-topics state,used",
        1,
        "Add --delete-records",
    );
    apply(
        none,
        &format!("{prune} --confirm-topics state,used"),
        0,
        "Made 2 changes",
    );

    // A backup reads every topic, so it does not count.
    for name in ["read", "saved"] {
        topic::create(&mut client, name, 1, &[]);
    }
    let _readers = [
        "read --group g",
        "saved --partition 0 --command-property client.id=kavka-backup",
    ]
    .map(|flags| RunningTool::start(node.address(), &format!("console-consumer --topic {flags}"), b""));
    for name in ["read", "saved"] {
        let readers = format!("clients --reads {name}");
        wait_until("the topic is read", || {
            run(&readers, 0, "").contains("User:ANONYMOUS")
        });
    }
    let plan = format!("apply {} --prune", saved(&node, "topics.yaml", none));
    let printed = run(&plan, 1, "read is not deleted, because the group g reads it");
    assert!(printed.contains("- topic saved"), "{printed}");
}

#[test]
fn topic_in_use_keeps_only_the_users_who_may_use_it() {
    let node = Node::start(&AUTHORIZER);
    let apply = |text: &str, code, words: &str| {
        let file = saved(&node, "shop.yaml", format!("owns: shop-*\n{text}"));
        expect(
            node.address(),
            &format!("apply {file} --execute --prune --delete-records"),
            code,
            words,
        )
    };
    let before = "topics: {shop-old: {partitions: 1}}\n\
        users: {shop-app: &user {password-file: password}, shop-leaked: *user}\n\
        applications: {shop-app: {produce: shop-old}, shop-leaked: {produce: shop-cards}}";
    apply(before, 0, "Made ");
    let mut client = Client::connect(node.address());
    topic::produce(&mut client, "shop-old", 0, topic::batch(None, &["x".to_owned()])).unwrap();
    apply("topics:\nusers:\napplications:", 1, "shop-old is not deleted");
    let left = export(node.address());
    assert!(
        left.contains("User:shop-app") && !left.contains("shop-leaked"),
        "{left}"
    );
}

#[test]
fn files_are_read_as_windows_saves_them() {
    let node = Node::start(&AUTHORIZER);
    let plan = |bytes: &[u8], code, words: &str| {
        expect(
            node.address(),
            &format!("apply {}", saved(&node, "shop.yaml", bytes)),
            code,
            words,
        )
    };
    let expected = plan(SHOP.as_bytes(), 0, "+ topic");
    let windows = format!("\u{feff}{}", SHOP.trim_end().replace('\n', " \r\n"));
    let utf_16 = |bytes_of: fn(u16) -> [u8; 2]| Vec::from_iter(windows.encode_utf16().flat_map(bytes_of));
    let old_mac = SHOP.replace('\n', "\r").into_bytes();
    for bytes in [
        windows.clone().into_bytes(),
        utf_16(u16::to_le_bytes),
        utf_16(u16::to_be_bytes),
        old_mac,
    ] {
        assert_eq!(plan(&bytes, 0, ""), expected);
    }
    plan(
        &Vec::from_iter(SHOP.chars().map(|letter| letter as u8)),
        1,
        "line 1 is not UTF-8",
    );
    plan(SHOP.replace("  ", "\t").as_bytes(), 1, "tab");
    plan(b"", 1, "shop.yaml:1: The file describes nothing");
}

#[test]
fn team_applies_its_own_topics_and_gets_no_partial_picture() {
    let (mut node, port) = (Node::new(Vec::new(), &AUTHORIZER), Port::free());
    let login = SocketAddr::from(([127, 0, 0, 1], port.number()));
    let listeners = format!(
        "PLAINTEXT://{},CONTROLLER://{},LOGIN://{login}",
        node.address(),
        node.controller_address()
    );
    let module = "org.apache.kafka.common.security.scram.ScramLoginModule required";
    node.configure(&[
        ("listeners", &listeners),
        ("advertised.listeners", &listeners),
        (
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,LOGIN:SASL_PLAINTEXT",
        ),
        ("sasl.enabled.mechanisms", "SCRAM-SHA-512"),
        (
            "listener.name.login.scram-sha-512.sasl.jaas.config",
            &format!("{module};"),
        ),
        ("controller.quota.window.num", "2"),
    ]);
    node.start_again();
    let shop = SHOP.replace("producer_byte_rate: 10MiB", "controller_mutation_rate: 5");
    expect(
        node.address(),
        &format!("apply {} --execute", saved(&node, "shop.yaml", shop)),
        0,
        "Made ",
    );
    let properties = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n\
         sasl.jaas.config={module} username=\"shop-app\" password=\"{PASSWORD}\";"
    );
    let properties = saved(&node, "shop.properties", properties);
    let as_team = |line: &str, code, words: &str| {
        expect(
            login,
            &format!("{line} --command-config {properties}"),
            code,
            words,
        )
    };
    let apply = |text: &str, flags: &str, code, words: &str| {
        as_team(
            &format!("apply {} {flags}", saved(&node, "team.yaml", text)),
            code,
            words,
        )
    };
    // The quota of mutations lets only some of these pass at once.
    let more = String::from_iter((0..4).map(|it| format!("  shop-{it}: {{partitions: 6}}\n")));
    let own = as_team("export --prefix shop- --only topics", 0, "shop-orders:") + &more;
    apply(&own, "--execute --prune", 0, "Made 4 changes.");
    apply(&own, "--check", 0, "No drift in topics.");
    // The team may not see the clients, so fresh records must pass for a writer.
    let batch = topic::batch(None, &["x".to_owned()]);
    topic::produce(&mut Client::connect(node.address()), "shop-0", 0, batch).unwrap();
    let fewer = own.replace("  shop-0: {partitions: 6}\n", "");
    apply(&fewer, "--prune", 1, "its writers cannot be seen");

    as_team("export --only topics", 1, "may not describe the topics *");
    as_team("export --prefix shop-", 1, "Cannot read the ACLs");
    apply(
        &own.replace("shop-*", "shop*"),
        "--check",
        1,
        "may not describe the topics shop*",
    );
    apply(
        "topics: {billing-invoices: {}}",
        "--check",
        1,
        "may not describe the topics billing-invoices",
    );
    let hiding = "acls:\n- {allow: User:shop-app, cluster: kafka-cluster, operations: describe}\n\
                  - {deny: User:shop-app, topic: shop-secret, operations: all}";
    expect(
        node.address(),
        &format!("apply {} --execute", saved(&node, "hiding.yaml", hiding)),
        0,
        "Made ",
    );
    apply(&own, "--check", 1, "may not describe the topics shop-secret");
}

#[test]
fn run_that_is_killed_after_each_change_is_finished_by_the_next() {
    let changes = [
        ApiKey::CreateAcls,
        ApiKey::CreateTopics,
        ApiKey::IncrementalAlterConfigs,
        ApiKey::AlterUserScramCredentials,
    ];
    let is_holding = Arc::new(AtomicBool::new(false));
    let proxy_holds = is_holding.clone();
    let (node, proxy) = front::node_behind_proxy(&AUTHORIZER, move |request, response| {
        // In a request that only validates topics, that flag comes last, before the tagged fields.
        let validates =
            request.starts_with(&ApiKey::CreateTopics.code().to_be_bytes()) && request.ends_with(&[1, 0]);
        if !validates
            && changes
                .iter()
                .any(|key| request.starts_with(&key.code().to_be_bytes()))
        {
            proxy_holds.store(true, SeqCst);
            wait_until("the tool is killed", || !proxy_holds.load(SeqCst));
        }
        response
    });
    let file = saved(&node, "shop.yaml", SHOP);
    for done in ["deny:", "default log.retention.ms", "+ topic", "allow:", "+ user"] {
        expect(proxy, &format!("apply {file} --check"), 2, done);
        let run = RunningTool::start(proxy, &format!("apply {file} --execute"), b"");
        wait_until("a change is made", || is_holding.load(SeqCst));
        drop(run);
        is_holding.store(false, SeqCst);
        wait_until(done, || {
            !tool::run(proxy, &format!("apply {file}")).stdout.contains(done)
        });
    }
    expect(proxy, &format!("apply {file} --check"), 0, "No drift");
}

#[test]
fn topic_that_an_allow_for_another_user_hides_is_noticed() {
    let node = Node::start(&[AUTHORIZER[0], ("allow.everyone.if.no.acl.found", "true")]);
    let text = "topics: {secret: {}}\nacls: [{allow: User:other, topic: secret, operations: read}]";
    let file = saved(&node, "secret.yaml", text);
    tool::run(node.address(), &format!("apply {file} --execute"));
    wait_until("the ACL holds", || {
        tool::run(node.address(), "export --only topics").code == 1
    });
    expect(
        node.address(),
        "export --only topics",
        1,
        "may not describe the topics secret",
    );
}

/// Makes a broker seem not to know the topic `late`, for as long as `lags` is true.
fn lagging(lags: impl Fn(&Bytes) -> bool) -> impl Fn(Bytes, Bytes) -> Bytes {
    move |request, response| match lags(&request) {
        true => front::rewrite::<MetadataRequest>(request, response, |_, metadata| {
            metadata
                .topics
                .retain(|it| it.name.as_ref().is_none_or(|name| name.as_str() != "late"));
        }),
        false => response,
    }
}

#[test]
fn bootstrap_server_with_old_metadata_is_not_believed() {
    let (node, listener) = (Node::start(&[]), TcpListener::bind("127.0.0.1:0").unwrap());
    let stale = listener.local_addr().unwrap();
    front::serve_proxy(listener, &node, lagging(|_| true));
    expect(node.address(), "topics --create --topic late", 0, "");
    // Without an authorizer, nothing is known of the ACLs.
    assert!(!expect(stale, "export --only topics,acls", 0, "late:").contains("acls:"));
}

#[test]
fn topic_that_another_creates_meanwhile_is_no_success() {
    let has_created = AtomicBool::new(false);
    let lags = move |request: &Bytes| {
        let creates = request.starts_with(&ApiKey::CreateTopics.code().to_be_bytes());
        !has_created.fetch_or(creates, SeqCst)
    };
    let (node, proxy) = front::node_behind_proxy(&[], lagging(lags));
    let topic = CreatableTopic::default().with_name(TopicName(StrBytes::from_static_str("late")));
    let topics = vec![topic.with_num_partitions(2).with_replication_factor(1)];
    let mut client = Client::connect(node.address());
    client.call(7, &CreateTopicsRequest::default().with_topics(topics));
    let file = saved(&node, "late.yaml", "topics: {late: {partitions: 1}}");
    expect(
        proxy,
        &format!("apply {file} --execute"),
        1,
        "still differs: late has 2 partitions",
    );
}

#[test]
fn retention_of_each_broker_counts() {
    let mut cluster = Cluster::of_combined_nodes(2, &[]);
    let node = cluster.node(1);
    let run = |line: &str, code, words: &str| expect(node.address(), line, code, words);
    run("topics --create --topic a --config retention.bytes=9", 0, "");
    run(
        "configs --alter --broker 1 --add-config log.retention.bytes=1",
        0,
        "",
    );
    run(
        "configs --alter --broker 2 --add-config log.retention.ms=-1",
        0,
        "",
    );
    let file = saved(node, "a.yaml", "topics: {a: {configs: {retention.ms: 30d}}}");
    run(
        &format!("apply {file} --execute"),
        1,
        "retention.bytes and retention.ms of a",
    );
}

/// Creates the topics with four ACLs each, exports and checks them, and prunes them. Each answer comes
/// `delay` late. Returns the most requests and the longest time that one of these commands took.
fn apply_many(topics: usize, delay: Duration) -> (usize, Duration) {
    let requests = Arc::new(AtomicUsize::new(0));
    let counter = requests.clone();
    let (node, proxy) = front::node_behind_proxy(&AUTHORIZER, move |request, response| {
        // A tool polls with ApiVersions until the node shows its change, and that depends on time.
        counter.fetch_add(
            usize::from(!request.starts_with(&ApiKey::ApiVersions.code().to_be_bytes())),
            SeqCst,
        );
        std::thread::sleep(delay);
        response
    });
    let mut text = "topics:\n".to_owned();
    text.extend(
        (0..topics).map(|it| format!("  t-{it}: {{partitions: 1, configs: {{retention.ms: 30d}}}}\n")),
    );
    text += "acls:\n";
    let operations = "[read, write, describe, describe-configs]";
    text.extend(
        (0..topics).map(|it| format!("- {{allow: User:u{it}, topic: t-{it}, operations: {operations}}}\n")),
    );
    let (full, empty) = (
        saved(&node, "full.yaml", text),
        saved(&node, "empty.yaml", "owns: t-*\ntopics:\nacls:"),
    );
    let (made, mut most) = (format!("Made {} changes.", 2 * topics), (0, Duration::ZERO));
    for (line, words) in [
        (format!("apply {full} --execute"), made.as_str()),
        (format!("apply {full} --check"), "No drift"),
        ("export --prefix t-".to_owned(), "t-0:"),
        (
            format!("apply {empty} --execute --prune --delete-records"),
            made.as_str(),
        ),
    ] {
        let began = Instant::now();
        expect(proxy, &line, 0, words);
        let cost = (requests.swap(0, SeqCst), began.elapsed());
        println!("{line}: {cost:?}");
        most = (most.0.max(cost.0), most.1.max(cost.1));
    }
    most
}

#[test]
fn changes_go_in_batches() {
    let (requests, _) = apply_many(300, Duration::ZERO);
    assert!(requests < 150, "{requests}");
}

/// With `--nocapture` it prints the requests and the time of each command.
#[test]
#[ignore = "scripts/test-long runs it"]
fn five_thousand_topics_take_under_a_minute_at_60_ms() {
    let (_, time) = apply_many(5000, Duration::from_millis(60));
    assert!(time < Duration::from_secs(60), "{time:?}");
}
