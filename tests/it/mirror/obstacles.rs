//! A mirror and a backup with ACLs that get in their way, another vendor's registry, and mistaken input.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use kavka_protocol::messages::DescribeLogDirsRequest;
use serde_json::Value;

use crate::backup::commands::Folder;
use crate::backup::schemas::proxy;
use crate::diagnosis::Operator;
use crate::mirror::acls::{SECURED, change, create_topics, wait_for_acls};
use crate::mirror::schemas::{ask, register, wait_until_equal};
use crate::schemas::registry::node_with_registry;
use crate::support::client::Client;
use crate::support::cluster::Cluster;
use crate::support::front::{node_behind_proxy, rewrite};
use crate::support::mirror::MirrorFile;
use crate::support::node::{Node, PATIENCE, wait_until, wait_up_to};
use crate::support::topic;

const OPEN_WITHOUT_ACLS: [(&str, &str); 2] = [SECURED[0], ("allow.everyone.if.no.acl.found", "true")];

fn has_records(node: &Node, name: &str) -> bool {
    let segment = node.data().join(format!("{name}-0/{:020}.log", 0));
    segment.metadata().is_ok_and(|it| it.len() > 0)
}

/// Its ACL on `closed` shuts the tools out of a copy that is open while it has none.
fn source_with_a_closed_topic() -> Node {
    let source = Node::start(&SECURED);
    create_topics(&source, "closed orders");
    change(&source, "add", "topic", "1234@closed ANONYMOUS@orders app@_+");
    for name in ["closed", "orders"] {
        let batch = topic::batch(None, &["a".into()]);
        topic::produce(&mut Client::connect(source.address()), name, 0, batch).unwrap();
    }
    source
}

#[test]
fn records_wait_for_their_acls_and_a_lockout_holds_up_only_its_topic() {
    let (source, mut node) = (source_with_a_closed_topic(), Node::start(&[]));
    let mut mirror = MirrorFile::new(&source, &node, "");
    mirror.start("run");
    mirror.wait_for("closed, orders wait for their ACLs");
    mirror.expect("verify", 1, &["has no authorizer", "--accept-loss"]);
    assert!(!has_records(&node, "orders"));

    mirror.kill();
    node.terminate();
    node.configure(&OPEN_WITHOUT_ACLS);
    node.start_again();
    let mut mirror = MirrorFile::new(&source, &node, "acls=all");
    mirror.expect(
        "check",
        0,
        &[
            "others continue: closed",
            "as names: User:1234.",
            "_kavka_mirrors: TOPIC _*.",
        ],
    );
    mirror.start("run");
    wait_until("orders is copied", || has_records(&node, "orders"));
    mirror.kill();
    wait_for_acls(&node, "1234@closed ANONYMOUS@orders");
    assert!(!has_records(&node, "closed"));
}

#[test]
fn topic_that_is_created_later_has_its_acls_before_its_records() {
    let (source, node) = (Node::start(&SECURED), Node::start(&SECURED));
    create_topics(&source, "orders");
    change(&source, "add", "topic", "app@orders app@later");
    let mut mirror = MirrorFile::new(&source, &node, "");
    mirror.start("run");
    wait_for_acls(&node, "app@orders");
    create_topics(&source, "later");
    crate::mirror::commands::produce(&source, "later", "a").unwrap();
    wait_until("later is copied", || has_records(&node, "later"));
    mirror.kill();
    wait_for_acls(&node, "app@orders app@later");
}

#[test]
fn weaker_durability_and_a_small_disk_are_named_beforehand() {
    let mut source = Cluster::of_combined_nodes(2, &[("min.insync.replicas", "2")]);
    source.create_topic("orders", &[&[1, 2]], &[]);
    source.produce("orders", 0, "a");
    let (node, _) = node_behind_proxy(&[], |request, response| {
        rewrite::<DescribeLogDirsRequest>(request, response, |_, response| {
            response.results.iter_mut().for_each(|dir| dir.usable_bytes = 1);
        })
    });
    let mut mirror = MirrorFile::new(source.node(1), &node, "");
    let weaker = "min.insync.replicas drops from 2 to 1";
    mirror.expect("check", 1, &[weaker, "The copy does not fit", "--accept-loss"]);
    MirrorFile::new(source.node(1), &node, "replication.factor=1").expect("check", 0, &[]);
    mirror.start("run");
    mirror.wait_for(weaker);
}

#[test]
fn copies_get_the_replicas_and_the_minimum_of_their_source() {
    let mut source = Cluster::of_combined_nodes(2, &[("min.insync.replicas", "2")]);
    let (mut destination, backup) = (Cluster::of_combined_nodes(2, &[]), Folder::new());
    source.create_topic("orders", &[&[1, 2]], &[]);
    // The state has one replica, as in a cluster that has grown since its first mirror.
    let state = [("cleanup.policy", "compact"), ("max.message.bytes", "27")];
    destination.create_topic("_kavka_mirrors", &[&[1]], &state);
    let (source, node) = (&*source.node(1), &*destination.node(1));
    let mut mirror = MirrorFile::new(source, node, "");
    mirror.expect("check", 0, &[]);
    mirror.start("run");
    mirror.wait_for("begins to copy orders");
    backup.expect(source, "backup run --once", 0, &[]);
    backup.expect(node, "restore --rename orders=restored", 0, &[]);
    for name in ["orders", "restored"] {
        let described = crate::mirror::commands::run(node, &format!("topics --describe --topic {name}"));
        assert!(
            described.contains("ReplicationFactor: 2") && described.contains("min.insync.replicas=2"),
            "{described}"
        );
    }
}

#[test]
fn revoked_acl_is_named_and_a_source_that_suddenly_has_none_holds_up_new_topics() {
    let (source, node) = (Node::start(&SECURED), Node::start(&SECURED));
    create_topics(&source, "orders");
    crate::mirror::commands::produce(&source, "orders", "a").unwrap();
    change(&source, "add", "topic", "app@orders");
    let mut mirror = MirrorFile::new(&source, &node, "");
    mirror.start("run");
    wait_for_acls(&node, "app@orders");
    // Only a topic whose copy has begun does not wait for its ACLs again.
    wait_until("the copy has begun", || has_records(&node, "orders"));
    mirror.kill();
    change(&source, "remove", "topic", "app@orders");
    change(&node, "add", "topic", "guest@o+");
    let extra = [
        "permissions on TOPIC orders that the source has revoked",
        "does not delete them: User:guest on TOPIC o*.",
    ];
    mirror.expect("verify", 0, &extra);

    create_topics(&source, "later");
    crate::mirror::commands::produce(&source, "later", "a").unwrap();
    mirror.start("run");
    mirror.wait_for("of later wait for their ACLs. The source shows no ACL at all");
    Operator::at(&node).sees("mirror_incomplete", "shows no ACL at all");
    assert!(!has_records(&node, "later"));
}

#[test]
fn named_topic_that_is_hidden_is_reported_as_left_out() {
    let (source, node) = (Node::start(&OPEN_WITHOUT_ACLS), Node::start(&[]));
    create_topics(&source, "payments");
    change(&source, "add", "topic", "app@payments");
    let mut mirror = MirrorFile::new(&source, &node, "topics=payments\nacls=none");
    mirror.start("run");
    mirror.wait_for("payments is left out. The mirror's user may not describe it");

    create_topics(&source, "orders");
    let (backup, line, words) = (
        Folder::new(),
        "backup run --once --topics orders,payments",
        ["payments is left out"],
    );
    backup.expect(&source, line, 1, &words);
    backup.expect(&source, &format!("{line} --accept-loss"), 0, &words);
    backup.expect(None, "backup verify", 1, &words);
    backup.expect(&source, "backup run --once --topics orders", 0, &[]);
    backup.expect(None, "backup verify", 0, &[]);
}

#[test]
fn left_out_topic_that_is_then_hidden_still_fails_verify() {
    let (source, node) = (Node::start(&OPEN_WITHOUT_ACLS), Node::start(&[]));
    create_topics(&source, "orders payments");
    create_topics(&node, "payments");
    crate::mirror::commands::produce(&node, "payments", "a").unwrap();
    let mut mirror = MirrorFile::new(&source, &node, "acls=none");
    mirror.start("run");
    Operator::at(&node).sees("mirror_topic_left_out", "payments");
    mirror.kill();

    change(&source, "add", "topic", "app@payments");
    mirror.expect("verify", 1, &["payments", "--accept-loss"]);
    mirror.start("run");
    mirror.wait_for("payments is left out. The mirror's user may not describe it");
    mirror.expect("verify", 1, &["payments", "--accept-loss"]);
}

#[test]
fn restored_acl_holds_up_only_its_topic() {
    let (source, node, backup) = (
        source_with_a_closed_topic(),
        Node::start(&OPEN_WITHOUT_ACLS),
        Folder::new(),
    );
    backup.expect(&source, "backup run --once", 0, &[]);
    backup.expect(&node, "restore --acls", 1, &["others continue: closed"]);
    assert!(!has_records(&node, "closed"));
    let batch = topic::batch(None, &["b".into()]);
    assert_eq!(
        topic::produce(&mut Client::connect(node.address()), "orders", 0, batch),
        Ok(1)
    );
}

#[test]
fn subjects_beyond_the_end_of_a_list_are_found_and_compared() {
    let ((source, from), (node, to)) = (node_with_registry(&[]), node_with_registry(&[]));
    create_topics(&source, "orders");
    for index in 0..9 {
        register(&from, &format!("app{index}-value"), "Other");
    }
    for (subject, name) in [
        ("gone", "Gone"),
        ("orders-value", "Order"),
        ("shop.Shared", "Shared"),
    ] {
        register(&from, subject, name);
    }
    // It wants a token, lists ten subjects at a time, and hides the versions of one.
    let vendor = |offset_parameter: &'static str| {
        let port = proxy(from.number(), move |request| {
            let text = String::from_utf8_lossy(request)
                .replace("/subjects?", "/subjects?limit=10&")
                .replace("/subjects/gone/", "/subjects/absent/")
                .replace("offset=", offset_parameter);
            text.contains("Bearer sesame").then(|| text.into_bytes())
        });
        let settings = format!(
            "source.schema.registry.url=http://127.0.0.1:{port}\nsource.bearer.auth.token=sesame\n\
             destination.schema.registry.url=http://127.0.0.1:{to}"
        );
        MirrorFile::new(&source, &node, &settings)
    };
    let (paging, mut cutting) = (vendor("offset="), vendor("ignored="));
    let printed = paging.expect(
        "check",
        0,
        &[
            "of 2 subjects",
            "gone but shows no version",
            "Subjects may be hidden",
        ],
    );
    assert!(!printed.contains("lists exactly"), "{printed}");
    cutting.start("run");
    cutting.wait_for("lists exactly 10 subjects");
    wait_until_equal([&from, &to], "orders-value");
    ask(&to, "DELETE /subjects/orders-value", Value::Null);
    ask(&to, "DELETE /subjects/orders-value?permanent=true", Value::Null);
    wait_until_equal([&from, &to], "orders-value");
    cutting.kill();

    paging.expect(
        "verify",
        0,
        &["lacks these versions of the subject shop.Shared: 1."],
    );
    register(&to, "shop.Shared", "Rival");
    paging.expect("verify", 1, &["shop.Shared is not copied", "--accept-loss"]);
    paging.expect("verify --accept-loss", 0, &["shop.Shared is not copied"]);
}

#[test]
fn subject_beyond_the_end_of_a_list_is_backed_up() {
    let ((source, from), (node, to)) = (node_with_registry(&[]), node_with_registry(&[]));
    create_topics(&source, "orders");
    for index in 0..10 {
        register(&from, &format!("app{index}-value"), "Other");
    }
    register(&from, "orders-value", "Order");
    let cutting = proxy(from.number(), |request| {
        let text = String::from_utf8_lossy(request).replace("/subjects?", "/subjects?limit=10&");
        Some(text.replace("offset=", "ignored=").into_bytes())
    });
    let backup = Folder::new();
    let line = format!("backup run --once --topics orders --schema-registry 127.0.0.1:{cutting}");
    backup.expect(&source, &line, 0, &["lists exactly 10 subjects"]);
    backup.expect(
        &node,
        &format!("restore --schema-registry 127.0.0.1:{to}"),
        0,
        &[],
    );
    wait_until_equal([&from, &to], "orders-value");
}

/// It lists ten subjects of other topics, and forbids all that are asked for by name.
fn forbidding_registry() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let subjects = format!(
        "{:?}",
        Vec::from_iter((0..10).map(|index| format!("app{index}-value")))
    );
    std::thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let lines = BufReader::new(&client).lines().map_while(Result::ok);
            let request = String::from_iter(lines.take_while(|line| !line.is_empty()));
            let (status, body) = if request.starts_with("GET /subjects?") {
                ("200 OK", subjects.as_str())
            } else if request.starts_with("GET /subjects/") {
                ("403 Forbidden", "")
            } else {
                ("404 Not Found", "")
            };
            let head = format!("Connection: close\r\nContent-Length: {}", body.len());
            let _ = write!(client, "HTTP/1.1 {status}\r\n{head}\r\n\r\n{body}");
        }
    });
    url
}

#[test]
fn guessed_subject_that_is_forbidden_fails_nothing() {
    let (source, (node, to), url) = (Node::start(&[]), node_with_registry(&[]), forbidding_registry());
    create_topics(&source, "orders");
    let settings =
        format!("source.schema.registry.url={url}\ndestination.schema.registry.url=http://127.0.0.1:{to}");
    let note = ["lists exactly 10 subjects"];
    MirrorFile::new(&source, &node, &settings).expect("check", 0, &note);
    let line = format!("backup run --once --topics orders --schema-registry {url}");
    let printed = Folder::new().expect(&source, &line, 0, &note);
    assert!(!printed.contains("orders-value"), "{printed}");
}

#[test]
fn subject_that_is_deleted_with_its_acl_is_named_and_stays() {
    let ((node, port), backup) = (node_with_registry(&[]), Folder::new());
    create_topics(&node, "orders");
    register(&port, "shop.Shared", "Order");
    let own = format!("--schema-registry 127.0.0.1:{port}");
    backup.expect(&node, &format!("backup run --once {own}"), 0, &[]);
    let note = ["shop.Shared was deleted or is now hidden"];
    backup.expect(
        &node,
        &format!(
            "backup run --once --topics orders --schema-registry {}",
            forbidding_registry()
        ),
        0,
        &note,
    );
    backup.expect(None, "backup verify", 0, &note);
    let line = format!("restore --rename orders=old --dry-run {own}");
    backup.expect(&node, &line, 0, &[note[0], "1 subject already"]);
}

#[test]
fn each_command_names_input_that_it_takes_otherwise() {
    let (source, node, backup) = (Node::start(&[]), Node::start(&[]), Folder::new());
    create_topics(&source, "orders");
    let settings = "topics=a\ntopics=orders.*\nsource.topics.blacklist=b\nreplication.factor=-1";
    let mirror = MirrorFile::new(&source, &node, settings);
    let warnings = ["more than once", "not use source.topics.blacklist"];
    assert!(!mirror.expect("check", 0, &warnings).contains(" 0 replicas"));
    let advice = ["Write 'pii-.*'"];
    MirrorFile::new(&source, &node, "topics.exclude=pii-*").expect("check", 1, &advice);
    for flag in ["topics", "accept-gaps"] {
        mirror.expect(&format!("verify --{flag} pii-*"), 1, &advice);
    }
    for flag in ["topics", "exclude-topics", "groups", "accept-gaps"] {
        backup.expect(&source, &format!("backup run --once --{flag} pii-*"), 1, &advice);
    }
    backup.expect(&source, "backup run --once", 0, &[]);
    let variables = source.data().with_file_name("store.env");
    std::fs::write(&variables, "AWS_REGION=a").unwrap();
    let line = format!("backup list --store-config {}", variables.display());
    backup.expect(None, &line, 0, &["are not used: AWS_REGION"]);
    backup.expect(&node, "restore --dry-run --exclude-groups pii-*", 1, &advice);
}

#[test]
fn copier_and_backup_find_a_source_whose_brokers_all_have_new_addresses() {
    static HAS_MOVED: AtomicBool = AtomicBool::new(false);
    let (mut source, _) = node_behind_proxy(&[], |_, response| match HAS_MOVED.load(Ordering::Relaxed) {
        true => Bytes::new(),
        false => response,
    });
    let (node, mut backup) = (Node::start(&[]), Folder::new());
    create_topics(&source, "early late");
    crate::mirror::commands::produce(&source, "early", "a").unwrap();
    let mut mirror = MirrorFile::new(&source, &node, "");
    mirror.start("run");
    wait_until("early is copied", || has_records(&node, "early"));
    let _printed = backup.run_until_complete(&source, "backup run --interval 1s");

    source.terminate();
    HAS_MOVED.store(true, Ordering::Relaxed);
    source.configure(&[(
        "advertised.listeners",
        &format!("PLAINTEXT://{}", source.address()),
    )]);
    source.start_again();
    crate::mirror::commands::produce(&source, "late", "a").unwrap();
    // Both give the old address ten seconds before they ask the bootstrap server.
    wait_up_to(2 * PATIENCE, "late is copied", || has_records(&node, "late"));
    wait_until("late is backed up", || {
        let files = backup.files();
        files
            .iter()
            .filter(|it| it.extension() == Some("records".as_ref()))
            .count()
            == 2
    });
}

#[test]
fn source_that_advertises_the_address_of_another_cluster_is_refused() {
    let (stranger, node) = (Node::start(&[]), Node::start(&[]));
    let source = Node::start(&[(
        "advertised.listeners",
        &format!("PLAINTEXT://{}", stranger.address()),
    )]);
    create_topics(&stranger, "orders");
    let mirror = MirrorFile::new(&source, &node, "");
    for command in ["check", "run"] {
        mirror.expect(command, 1, &["Correct its advertised.listeners"]);
    }
    Folder::new().expect(
        &source,
        "backup run --once",
        1,
        &["Correct its advertised.listeners"],
    );
}
