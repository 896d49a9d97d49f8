//! The ACLs that `kavka mirror` copies, and those that it must not.

use std::collections::BTreeSet;

use kavka_config::authorizer_config::STANDARD_AUTHORIZER;
use kavka_protocol::messages::DescribeAclsRequest;
use kavka_security::acl::codes;

use crate::support::client::Client;
use crate::support::mirror::MirrorFile;
use crate::support::node::{Node, wait_until};
use crate::support::ports::Port;
use crate::support::{tool, topic};

pub const SECURED: [(&str, &str); 2] = [
    ("authorizer.class.name", STANDARD_AUTHORIZER),
    ("super.users", "User:ANONYMOUS"),
];

pub fn create_topics(node: &Node, names: &str) {
    for name in names.split(' ') {
        topic::create(&mut Client::connect(node.address()), name, 1, &[]);
    }
}

pub fn run(node: &Node, line: &str) {
    let printed = tool::run(node.address(), line);
    assert_eq!(printed.code, 0, "{printed:?}");
}

pub fn commit(node: &Node, group: &str, topic: &str) {
    run(
        node,
        &format!("consumer-groups --reset-offsets --to-earliest --execute --group {group} --topic {topic}"),
    );
}

/// Each word is an ACL, as `USER@NAME`. `!` in front denies, and `+` at the end makes a prefix.
pub fn change(node: &Node, verb: &str, kind: &str, acls: &str) {
    for acl in acls.split(' ') {
        let (user, name) = acl.trim_matches(['!', '+']).split_once('@').unwrap();
        let permission = if acl.starts_with('!') { "deny" } else { "allow" };
        let pattern = if acl.ends_with('+') { "prefixed" } else { "literal" };
        let line = format!(
            "acls --{verb} --force --{permission}-principal User:{user} --resource-pattern-type {pattern} --{kind} {name}"
        );
        run(node, line.trim_end());
    }
}

pub fn wait_for_acls(node: &Node, expected: &str) {
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(codes::ANY)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(codes::ANY)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(codes::ANY)
        .with_permission_type(codes::ANY);
    let (mut client, mut last) = (Client::connect(node.address()), BTreeSet::new());
    wait_until(expected, || {
        let mut found = BTreeSet::new();
        for resource in client.call(3, &request).resources {
            let plus = if resource.pattern_type == codes::PREFIXED {
                "+"
            } else {
                ""
            };
            for acl in &resource.acls {
                let not = if acl.permission_type == codes::DENY {
                    "!"
                } else {
                    ""
                };
                found.insert(format!(
                    "{not}{}@{}{plus}",
                    acl.principal.trim_start_matches("User:"),
                    resource.resource_name
                ));
            }
        }
        if found != last {
            eprintln!("the ACLs are {found:?}");
            last = found;
        }
        last.iter().eq(BTreeSet::from_iter(expected.split(' ')))
    });
}

#[test]
fn acls_are_confined_and_outlast_the_promotion_and_the_way_back() {
    let (source, node) = (Node::start(&SECURED), Node::start(&SECURED));
    create_topics(&source, "orders other");
    create_topics(&node, "own");
    for group in ["shop", "local", "*"] {
        commit(&source, group, "orders");
    }
    commit(&node, "local", "own");
    change(
        &source,
        "add",
        "topic",
        "app@o+ !eve@* app@own old@orders gone@orders",
    );
    change(&source, "add", "group", "app@*");
    change(&source, "add", "transactional-id", "app@pay");
    change(&node, "add", "topic", "old@orders");
    let mut mirror = MirrorFile::new(&source, &node, "topics=orders,other");
    let notes = [
        "no new names: GROUP *, TOPIC *, TOPIC o*.",
        "acls=all: TOPIC own.",
        "acls=all: TRANSACTIONAL_ID pay.",
        "something else: local.",
    ];
    assert!(!mirror.expect("check", 0, &notes).contains("allow.everyone"));
    mirror.start("run");
    let lasting = "app@orders !eve@orders old@orders app@shop";
    wait_for_acls(&node, &format!("{lasting} gone@orders app@other !eve@other"));

    mirror.kill();
    change(&source, "remove", "topic", "old@orders gone@orders");
    change(&source, "add", "topic", "late@orders");
    mirror.expect("promote --topics orders", 0, &["deny writing to TOPIC *"]);
    wait_for_acls(&node, &format!("{lasting} late@orders app@other !eve@other"));
    change(&source, "remove", "topic", "!eve@* late@orders");
    change(&source, "remove", "group", "app@*");
    mirror.start("run");
    wait_for_acls(&node, &format!("{lasting} late@orders app@other"));

    change(&node, "remove", "topic", "old@orders !eve@orders");
    mirror.start("reverse");
    wait_for_acls(&source, "app@o+ app@own app@pay app@shop late@orders");
}

#[test]
fn two_mirrors_share_an_acl_and_an_empty_answer_removes_none() {
    let (source, node) = (Node::start(&SECURED), Node::start(&SECURED));
    create_topics(&source, "a b");
    commit(&source, "shop", "a --topic b");
    change(&source, "add", "group", "app@shop");
    change(&source, "add", "transactional-id", "app@pay+");
    change(&source, "add", "cluster", "ops@");
    let mut first = MirrorFile::new(&source, &node, "name=first\ntopics=a");
    first.start("run");
    wait_for_acls(&node, "app@shop");
    first.kill();
    let mut second = MirrorFile::new(&source, &node, "topics=b\nacls=all");
    second.start("run");
    wait_for_acls(&node, "app@shop app@pay+ ops@kafka-cluster");
    change(&source, "remove", "group", "app@shop");
    change(&source, "remove", "cluster", "ops@");
    wait_for_acls(&node, "app@shop app@pay+");
    first.start("run");
    wait_for_acls(&node, "app@pay+");
    change(&source, "remove", "transactional-id", "app@pay+");
    second.wait_for("shows no ACL at all");
    wait_for_acls(&node, "app@pay+");
    change(&source, "add", "cluster", "!*@");
    second.expect("check", 1, &["could shut out"]);
}

#[test]
fn revoked_grant_that_outlasts_a_promotion_is_named_and_keeps_its_deny() {
    let (source, node) = (Node::start(&SECURED), Node::start(&SECURED));
    create_topics(&source, "orders salaries");
    change(&source, "add", "topic", "app@salaries eve@* !eve@salaries");
    change(&source, "add", "cluster", "ops@");
    let mut mirror = MirrorFile::new(&source, &node, "acls=all");
    mirror.start("run");
    wait_for_acls(&node, "app@salaries eve@* !eve@salaries ops@kafka-cluster");
    mirror.kill();
    mirror.expect("promote --topics orders", 0, &[]);

    change(&source, "remove", "topic", "eve@* !eve@salaries");
    change(&source, "remove", "cluster", "ops@");
    change(&source, "add", "topic", "late@salaries");
    mirror.start("run");
    let lasting = "app@salaries late@salaries ops@kafka-cluster";
    wait_for_acls(&node, &format!("{lasting} eve@* !eve@salaries"));
    let notes = [
        "nobody needs: User:eve on TOPIC *, User:ops on CLUSTER kafka-cluster.",
        "destination has: User:eve on TOPIC salaries.",
    ];
    mirror.wait_for(notes[0]);
    mirror.expect("verify", 0, &notes);

    mirror.kill();
    change(&node, "remove", "topic", "eve@*");
    change(&source, "add", "transactional-id", "app@pay");
    mirror.expect(
        "promote --topics salaries",
        0,
        &[
            "nobody needs: User:ops on CLUSTER",
            "created now: User:app on TRANSACTIONAL_ID pay.",
        ],
    );
    wait_for_acls(&node, &format!("{lasting} app@pay"));
}

#[test]
fn own_allow_of_the_destination_keeps_the_deny_of_its_user_only() {
    let (source, node) = (Node::start(&SECURED), Node::start(&SECURED));
    create_topics(&source, "salaries");
    change(
        &source,
        "add",
        "topic",
        "app@salaries bob@* !bob@salaries !*@salaries",
    );
    change(&node, "add", "topic", "bob@* *@s+");
    let mut mirror = MirrorFile::new(&source, &node, "");
    mirror.start("run");
    let lasting = "app@salaries bob@* *@s+ !bob@salaries";
    wait_for_acls(&node, &format!("{lasting} !*@salaries"));
    change(&source, "remove", "topic", "bob@* !bob@salaries !*@salaries");
    wait_for_acls(&node, lasting);
    mirror.wait_for("destination has: User:bob on TOPIC salaries.");
}

#[test]
fn second_mirror_leaves_the_acls_of_a_promoted_topic_alone() {
    let (source, node) = (Node::start(&SECURED), Node::start(&SECURED));
    create_topics(&source, "a b");
    change(&source, "add", "topic", "app@a leaver@a app@b wide@*");
    let mut first = MirrorFile::new(&source, &node, "name=first\ntopics=a\nacls=none");
    let mut second = MirrorFile::new(&source, &node, "topics=b\nacls=all");
    second.start("run");
    wait_for_acls(&node, "app@a leaver@a app@b wide@*");
    second.kill();
    first.start("run");
    first.wait_for("begins to copy a");
    first.expect("promote --topics a", 0, &[]);

    change(&node, "remove", "topic", "leaver@a wide@*");
    change(&source, "remove", "topic", "app@a");
    second.start("run");
    wait_for_acls(&node, "app@a app@b wide@b");

    second.kill();
    first.kill();
    run(&node, "topics --delete --topic a");
    second.start("run");
    wait_for_acls(&node, "leaver@a app@b wide@*");
}

#[test]
fn destination_without_an_authorizer_is_named() {
    let (source, node) = (Node::start(&SECURED), Node::start(&[]));
    create_topics(&source, "orders");
    let mut mirror = MirrorFile::new(&source, &node, "");
    mirror.expect("check", 1, &["has no authorizer"]);
    let open = Node::start(&[SECURED[0], ("allow.everyone.if.no.acl.found", "true")]);
    create_topics(&open, "orders");
    let printed = MirrorFile::new(&open, &node, "").expect("check", 0, &[]);
    assert!(!printed.contains("no ACLs to copy"), "{printed}");
    change(&source, "add", "topic", "app@orders");
    mirror.expect("check", 1, &["has no authorizer", "acls=none"]);
    MirrorFile::new(&source, &node, "acls=none").expect("check", 0, &[]);
    mirror.start("run");
    mirror.wait_for("has no authorizer");
}

#[test]
fn check_warns_if_only_the_destination_has_an_authorizer() {
    let (source, node) = (Node::start(&[]), Node::start(&SECURED));
    create_topics(&source, "orders");
    MirrorFile::new(&source, &node, "").expect("check", 0, &["no ACLs to copy"]);
    let printed = MirrorFile::new(&source, &node, "acls=none").expect("check", 0, &[]);
    assert!(!printed.contains("no ACLs to copy"), "{printed}");
}

#[test]
fn mirror_says_when_its_acls_shut_it_out() {
    let (source, mut node, port) = (
        Node::start(&SECURED),
        Node::new(Vec::new(), &SECURED),
        Port::free(),
    );
    let listeners = format!(
        "PLAINTEXT://{},CONTROLLER://{},LOGIN://127.0.0.1:{port}",
        node.address(),
        node.controller_address()
    );
    let login = "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"copier\" password=a user_copier=a;";
    node.configure(&[
        ("listeners", &listeners),
        ("advertised.listeners", &listeners),
        (
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,LOGIN:SASL_PLAINTEXT",
        ),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("listener.name.login.plain.sasl.jaas.config", login),
        ("allow.everyone.if.no.acl.found", "true"),
    ]);
    node.start_again();
    create_topics(&source, "orders");
    change(&source, "add", "topic", "app@orders !copier@*");
    change(&source, "add", "cluster", "ops@");
    let settings = format!(
        "destination.bootstrap.servers=127.0.0.1:{port}\ndestination.security.protocol=SASL_PLAINTEXT\n\
         destination.sasl.mechanism=PLAIN\ndestination.sasl.jaas.config={login}"
    );
    MirrorFile::new(&source, &node, &format!("{settings}\nacls=all")).expect("check", 1, &["could shut out"]);
    let mut mirror = MirrorFile::new(&source, &node, &settings);
    mirror.expect("check", 0, &["allow.everyone.if.no.acl.found"]);
    mirror.start("run");
    mirror.wait_for("lacks Write, Delete or AlterConfigs on orders");
    wait_for_acls(&node, "app@orders");
    let batch = topic::batch(None, &["a".into()]);
    topic::produce(&mut Client::connect(source.address()), "orders", 0, batch).unwrap();
    change(&node, "add", "topic", "copier@orders");
    mirror.wait_for("continues copying the ACLs");
    wait_until("the record is copied", || {
        topic::read_all(node.address(), "orders", 0).len() == 1
    });
}
