//! The ACLs that `kavka restore` brings back, and those that it must not.

use crate::backup::commands::Folder;
use crate::backup::losses::{edit_checkpoints, edit_object};
use crate::backup::schemas::damage;
use crate::mirror::acls::{SECURED, change, commit, create_topics, wait_for_acls};
use crate::mirror::commands::{produce, run};
use crate::support::node::Node;

#[test]
fn grants_come_back_only_on_request_and_only_for_what_is_restored() {
    let (source, node, backup) = (Node::start(&SECURED), Node::start(&SECURED), Folder::new());
    create_topics(&source, "orders other");
    create_topics(&node, "own");
    commit(&source, "shop", "orders");
    commit(&source, "local", "orders");
    commit(&node, "local", "own");
    let on_topics = "app@o+ !eve@* app@own !bob@copy";
    change(&source, "add", "topic", on_topics);
    change(&source, "add", "group", "app@*");
    change(&source, "add", "transactional-id", "app@pay");
    change(&source, "add", "cluster", "ops@");
    change(&node, "add", "topic", "old@own");
    backup.expect(&source, "backup run --once", 0, &[]);

    backup.expect(
        &node,
        "restore --topics orders",
        0,
        &["--acls restores them", "gets 1 ACL on TOPIC orders."],
    );
    backup.expect(&node, "restore --acls --dry-run", 0, &["gets 7 ACLs"]);
    wait_for_acls(&node, "old@own !eve@orders");
    backup.expect(&node, "restore --acls --topics other --rename other=copy", 0, &[]);
    let first = "old@own !eve@orders app@copy !eve@copy !bob@copy";
    wait_for_acls(&node, first);
    backup.expect(
        &node,
        "restore --acls --topics orders",
        0,
        &["something else: local."],
    );
    let second = format!("{first} app@orders app@shop");
    wait_for_acls(&node, &second);
    backup.expect(&node, "restore --acls", 0, &[]);
    wait_for_acls(
        &node,
        &format!("{second} {on_topics} app@* app@pay ops@kafka-cluster"),
    );
    backup.expect(
        &source,
        "restore --acls --topics orders --rename orders=old",
        0,
        &["no new ACL"],
    );

    damage(&backup, r#""topic":"orders""#);
    change(&node, "remove", "transactional-id", "app@pay");
    backup.expect(&node, "restore --acls --skip-damaged", 0, &["gets 1 ACL"]);

    damage(&backup, "User:eve");
    let line = "restore --topics other --rename other=last";
    backup.expect(&node, &format!("{line} --acls"), 1, &["is damaged"]);
    backup.expect(&node, line, 1, &["is damaged", "--no-acls"]);
    backup.expect(&node, &format!("{line} --no-acls"), 0, &[]);
}

#[test]
fn topic_is_not_restored_more_open_than_it_was_unless_the_user_says_so() {
    let (source, backup) = (Node::start(&SECURED), Folder::new());
    create_topics(&source, "orders");
    change(&source, "add", "topic", "app@orders");
    backup.expect(&source, "backup run --once", 0, &[]);
    let open = [SECURED[0], ("allow.everyone.if.no.acl.found", "true")];
    for (settings, why, flag) in [
        (&[][..], "has no authorizer", "--no-acls"),
        (&open[..], "gives these topics an ACL: orders.", "--accept-loss"),
    ] {
        let node = Node::start(settings);
        backup.expect(&node, "restore", 1, &[why, flag]);
        assert!(!run(&node, "topics --list").contains("orders"));
        backup.expect(&node, &format!("restore {flag}"), 0, &["Restored 1 topic"]);
    }
}

#[test]
fn restore_keeps_its_rights_on_the_cluster() {
    let (source, backup) = (Node::start(&SECURED), Folder::new());
    let node = Node::start(&[SECURED[0], ("allow.everyone.if.no.acl.found", "true")]);
    create_topics(&source, "orders");
    change(&source, "add", "cluster", "ops@");
    change(&source, "add", "topic", "app@orders");
    backup.expect(&source, "backup run --once", 0, &[]);
    backup.expect(
        &node,
        "restore --acls",
        1,
        &["ALLOW ALL to User:ops", "shut out this user"],
    );
    change(&node, "add", "topic", "ANONYMOUS@orders");
    backup.expect(
        &node,
        "restore --acls",
        1,
        &["on the cluster are left out", "Restored 1 topic"],
    );
    wait_for_acls(&node, "app@orders ANONYMOUS@orders");
    backup.expect(&Node::start(&[]), "restore --acls", 1, &["has no authorizer"]);
}

#[test]
fn backup_without_acls_says_why() {
    let (plain, closed) = (
        Node::start(&[]),
        Node::start(&[SECURED[0], ("allow.everyone.if.no.acl.found", "true")]),
    );
    change(&closed, "add", "operation ClusterAction --cluster", "ANONYMOUS@");
    for (source, code, why) in [(&plain, 0, "had no authorizer"), (&closed, 1, "lacked Describe")] {
        let backup = Folder::new();
        create_topics(source, "orders");
        backup.expect(source, "backup run --once --groups shop", 0, &[]);
        backup.expect(
            &plain,
            "restore --acls --dry-run --rename orders=old",
            code,
            &[why],
        );
    }
}

#[test]
fn backup_of_one_topic_opens_no_other() {
    let (source, node, backup) = (Node::start(&SECURED), Node::start(&SECURED), Folder::new());
    create_topics(&source, "orders");
    change(&source, "add", "topic", "app@*");
    backup.expect(&source, "backup run --once --topics orders", 0, &[]);
    backup.expect(&node, "restore --acls", 0, &["gets 1 ACL"]);
    wait_for_acls(&node, "app@orders");

    edit_checkpoints(&backup, |it| {
        edit_object(&backup, &mut it["acls"], |it| {
            it["acls"][0]["permission_type"] = "DENY".into();
            it["acls"][0]["operation"] = "UNKNOWN".into();
        })
    });
    backup.expect(
        &node,
        "restore --acls --rename orders=old",
        1,
        &["not finished: old"],
    );
    backup.expect(&node, "restore --rename orders=bare", 1, &["not finished: bare"]);
}

#[test]
fn backup_keeps_the_acls_that_it_may_no_longer_read() {
    let source = Node::start(&[SECURED[0], ("allow.everyone.if.no.acl.found", "true")]);
    let (node, backup) = (Node::start(&SECURED), Folder::new());
    create_topics(&source, "orders");
    change(&source, "add", "topic", "!eve@other");
    backup.expect(&source, "backup run --once", 0, &[]);
    change(&source, "add", "operation ClusterAction --cluster", "ANONYMOUS@");
    backup.expect(
        &source,
        "backup run --once --groups shop",
        1,
        &["reading the ACLs"],
    );
    backup.expect(&node, "restore --acls", 0, &["may be older than the checkpoint"]);
    wait_for_acls(&node, "!eve@other");
}

#[test]
fn last_time_of_an_emptied_cluster_keeps_its_acls() {
    let (node, backup) = (Node::start(&SECURED), Folder::new());
    create_topics(&node, "orders");
    change(&node, "add", "topic", "!eve@orders");
    backup.add(&node, "a");
    run(&node, "topics --delete --topic orders");
    change(&node, "remove", "topic", "!eve@orders");
    backup.expect(&node, "backup run --once", 0, &[]);
    backup.expect(&node, "restore --acls", 0, &["may have been emptied"]);
    wait_for_acls(&node, "!eve@orders");
}

#[test]
fn living_cluster_revokes_the_acls_of_the_only_chosen_topic() {
    let (node, backup) = (Node::start(&SECURED), Folder::new());
    create_topics(&node, "orders other");
    produce(&node, "other", "a").unwrap();
    produce(&node, "orders", "a").unwrap();
    change(&node, "add", "topic", "app@orders eve@orders");
    let once = "backup run --once --topics orders";
    backup.expect(&node, once, 0, &[]);
    change(&node, "remove", "topic", "eve@orders");
    run(&node, "topics --delete --topic orders");
    backup.expect(&node, once, 1, &["No topic was backed up"]);
    backup.expect(&node, "restore --acls --dry-run", 0, &["no new ACL"]);
}
