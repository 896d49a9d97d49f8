//! What `kavka status`, the console and the copier's metrics show of a mirror.

use std::process::Child;
use std::time::Instant;

use kavka_concepts::copy_append::PRODUCER_ID_SHIFT;
use kavka_config::authorizer_config::STANDARD_AUTHORIZER;
use kavka_record::{BatchBuilder, BatchOptions};
use serde_json::json;

use crate::diagnosis::{Operator, own_kinds};
use crate::mirror::copy_append::{Copier, MARKED};
use crate::monitoring::metrics;
use crate::support::client::Client;
use crate::support::mirror::MirrorFile;
use crate::support::node::{Node, wait_until};
use crate::support::ports::Port;
use crate::support::topic;

pub struct Running(pub Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub fn console_page(port: &Port, path: &str) -> String {
    let port = port.number();
    let request = format!("GET /{path} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\nConnection: close\r\n\r\n");
    metrics::ask(port, request.as_bytes())
}

/// Creates a marked topic with one batch, whose records are an hour old.
pub fn stage(node: &Node, name: &str, options: BatchOptions, records: &[(&str, serde_json::Value)]) {
    topic::create(
        &mut Client::connect(node.address()),
        name,
        1,
        &[MARKED, ("cleanup.policy", "compact")],
    );
    let (mut copier, mut batch) = (Copier::new(node.address(), name), BatchBuilder::new(options));
    for (key, entry) in records {
        let value = json!({ "version": 1, "entry": entry }).to_string();
        batch.append(
            topic::now_ms() - 3_600_000,
            Some(key.as_bytes()),
            Some(value.as_bytes()),
            &[],
        );
    }
    wait_until("the broker leads", || copier.take_ticket().is_ok());
    copier.copy(&[batch.build().unwrap()]).unwrap();
}

#[test]
fn running_mirror_shows_with_what_holds_it_up() {
    let (console, page, folder) = (Port::free(), Port::free(), tempfile::tempdir().unwrap());
    let source = Node::start(&[]);
    let node = Node::start(&[(
        "kavka.console.listener",
        &format!("127.0.0.1:{}", console.number()),
    )]);
    let (mut there, mut here) = (Client::connect(source.address()), Client::connect(node.address()));
    topic::create(&mut there, "eu.orders", 1, &[]);
    topic::create(&mut there, "taken", 1, &[]);
    topic::create(&mut here, "taken", 1, &[]);
    let produce =
        |client: &mut Client| topic::produce(client, "eu.orders", 0, topic::batch(None, &["a".into()]));
    let (from, to, port) = (source.address(), node.address(), page.number());
    let file = folder.path().join("old.properties").display().to_string();
    let settings = format!(
        "name=<i>\"old\nsource.bootstrap.servers={from}\ndestination.bootstrap.servers={to}\n\
         metrics.listener=127.0.0.1:{port}"
    );
    std::fs::write(&file, settings).unwrap();
    let (operator, run) = (Operator::at(&node), format!("exec kavka mirror run '{file}'"));
    assert!(!operator.status("").1.contains("Mirrors"));
    let strict = Running(operator.command(&run).spawn().unwrap());
    operator.sees("mirror_incomplete", "taken is left out");
    assert_eq!(operator.status("").0, 2);
    drop(strict);
    let _copier = Running(operator.command(&format!("{run} --accept-loss")).spawn().unwrap());

    produce(&mut there).unwrap();
    operator.sees("mirror_note", "taken is left out");
    operator.waits_for("the copy", |code, document| {
        let mirror = &document["mirrors"][0];
        let is_copied = mirror["topics"] == 1 && mirror["lag"] == 0 && mirror["checkpoint_ms_ago"].is_i64();
        (code == 0 && is_copied && own_kinds(document) == ["mirror_topic_left_out", "mirror_note"])
            .then_some(())
    });
    assert!(operator.status("").1.contains("Mirrors: 1 of 1 running"));
    let metric = |name: &str| metrics::value(&metrics::page(port), &format!("kavka_mirror_{name}")).unwrap();
    wait_until("the bytes are counted", || metric("copied_bytes_total") > 0.0);
    assert!(metrics::page(port).contains(r#"kavka_mirror_topics_left_out{mirror="<i>\"old"} 1"#));
    let (code, _, stderr) = operator.shell(&run);
    assert!(code == 1 && stderr.contains("metrics.listener"), "{stderr}");
    let first = console_page(&console, "");
    assert!(
        first.contains("<h2>Mirrors") && first.contains("&lt;i&gt;") && !first.contains("<i>"),
        "{first}"
    );
    let is_read_only = || console_page(&console, "topic?name=eu.orders").contains("This topic is read-only");
    assert!(is_read_only());

    operator.run(
        "configs",
        "--alter --topic eu.orders --delete-config max.message.bytes",
    );
    operator.follows(&operator.sees("mark_missing", "eu.orders"), "mark it again");
    operator.sees_it_go("mark_missing");
    (0..3).for_each(|_| assert!(produce(&mut here).is_err()));
    operator.sees("refused_requests", "Make it writable with `kavka mirror promote`");

    Operator::at(&source).run("topics", "--delete --topic eu.orders");
    let mut stopped = operator.sees("mirror_topic_stopped", "deleted at the source");
    wait_until("the page shows it", || metric("topics_stopped") == 1.0);
    stopped.json = stopped
        .json
        .to_string()
        .replace("FILE", &format!("'{file}'"))
        .parse()
        .unwrap();
    operator.follows(&stopped, "as an ordinary topic");
    operator.sees_it_go("mirror_topic_stopped");
    assert!(!is_read_only());
}

#[test]
fn deleted_copy_shows_until_it_is_begun_again() {
    let source = Node::start(&[]);
    let node = Node::start(&[
        ("authorizer.class.name", STANDARD_AUTHORIZER),
        ("allow.everyone.if.no.acl.found", "true"),
    ]);
    topic::create(&mut Client::connect(source.address()), "orders", 1, &[]);
    let (mut mirror, operator) = (MirrorFile::new(&source, &node, "acls=none"), Operator::at(&node));
    mirror.start("run");
    mirror.wait_for("begins to copy orders");
    let copied = Instant::now();
    operator.waits_for("a report on the copy", |_, document| {
        let age_ms = document["mirrors"][0]["report_ms_ago"].as_u64()?;
        (u128::from(age_ms) + 1000 < copied.elapsed().as_millis()).then_some(())
    });
    mirror.kill();
    operator.run("topics", "--delete --topic orders");
    let finding = operator.sees("mirror_topic_waits", "only 0 of its 1 topic");
    assert!(finding.json.to_string().contains("The copy of orders is gone"));
    mirror.start("run");
    operator.waits_for("a new copy", |_, document| {
        (document["mirrors"][0]["topics"] == 1 && !own_kinds(document).contains(&"mirror_topic_waits"))
            .then_some(())
    });

    mirror.stop();
    let stopped = operator.status("").1;
    assert!(
        stopped.contains("told to stop") && stopped.contains("0 of 1 running"),
        "{stopped}"
    );
    mirror.start("run");
    operator.sees_it_go("mirror_silent");

    mirror.kill();
    operator.run(
        "acls",
        "--add --deny-principal User:ANONYMOUS --operation All --topic orders",
    );
    let is_missed = operator.waits_for("a hidden copy", |_, document| {
        (document["mirrors"][0]["topics"] == 0).then(|| document.to_string().contains("only 0 of"))
    });
    assert!(!is_missed);
}

#[test]
fn dead_promotion_is_named_only_to_those_who_may_read_the_state() {
    let node = Node::start(&[
        ("authorizer.class.name", STANDARD_AUTHORIZER),
        ("allow.everyone.if.no.acl.found", "true"),
    ]);
    let mirror = json!({ "owner": 1, "source_cluster_id": "a", "is_reversed": false });
    let sealed = json!({ "mirror": "old", "max_message_bytes": "1000", "reversals": 0, "phase": "sealing" });
    topic::create(&mut Client::connect(node.address()), "orders", 1, &[MARKED]);
    stage(
        &node,
        "_kavka_mirrors",
        BatchOptions::default(),
        &[("mirror/old", mirror), ("topic/orders", sealed)],
    );
    let operator = Operator::at(&node);
    let sees_only = |expected: &[&str]| {
        operator.waits_for(&format!("{expected:?}"), |code, it| {
            (own_kinds(it) == expected).then_some(code)
        })
    };
    assert_eq!(sees_only(&["mirror_silent", "promotion_unfinished"]), 2);

    let acl = "--topic _kavka_mirrors --allow-principal User:ANONYMOUS --operation";
    operator.run("acls", &format!("--add {acl} Describe"));
    // The refusals of the tool's own requests must not add up to a finding.
    (0..5).for_each(|_| assert_eq!(sees_only(&["unseen"]), 0));
    operator.run("acls", &format!("--add {acl} Read"));
    operator.run("topics", "--delete --topic orders");
    assert_eq!(sees_only(&[]), 0);
}

#[test]
fn copied_transactions_and_positions_are_findings_only_without_the_mark() {
    let node = Node::start(&[]);
    let open = BatchOptions {
        producer_id: PRODUCER_ID_SHIFT,
        producer_epoch: 0,
        base_sequence: 0,
        is_transactional: true,
        ..BatchOptions::default()
    };
    stage(
        &node,
        "_kavka_mirrors",
        BatchOptions::default(),
        &[("later/kind", json!(1))],
    );
    stage(&node, "orders", open, &[("key", json!(1))]);
    stage(&node, "clicks", BatchOptions::default(), &[("key", json!(1))]);
    let operator = Operator::at(&node);
    operator.run(
        "consumer-groups",
        "--reset-offsets --group app --topic clicks --to-earliest --execute",
    );
    operator.run(
        "configs",
        "--alter --topic clicks --add-config cleanup.policy=delete",
    );
    let cut = json!({ "version": 1, "partitions": [{ "topic": "clicks", "partition": 0, "offset": 1 }] });
    operator.run("delete-records", &format!("--offset-json-file <(echo '{cut}')"));
    let hangs = || {
        let line = format!(
            "kavka transactions {} find-hanging --broker-id 1",
            operator.connection
        );
        let (code, stdout, _) = operator.shell(&line);
        assert_eq!(code, if stdout.contains("orders") { 2 } else { 0 });
        code == 2
    };
    assert!(!hangs());
    operator.waits_for("the marks alone", |_, it| {
        (own_kinds(it) == ["mark_without_owner"; 2]).then_some(())
    });

    for name in ["orders", "clicks"] {
        operator.follows(&operator.sees("mark_without_owner", name), "Remove the mark");
    }
    operator.sees("hanging_transaction", "orders");
    operator.sees("offset_outside_log", "clicks");
    assert!(hangs());
}
