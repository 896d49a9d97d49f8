//! Tests what a plan changes, in which order, and what it refuses.

use super::losses::{Inherited, Layers};
use super::{Plan, Wishes, plan, report};
use crate::description::Description;
use crate::files::Files;
use crate::survey::Found;

fn described(text: &str) -> Description {
    let mut files = Files::default();
    files.add("test.yaml", text).unwrap();
    files.wanted
}

/// The brokers' files keep records for seven days.
fn cluster(text: &str) -> Found {
    let mut found = Found::default();
    (found.state, found.inherited) = (described(text), vec![Inherited::default()]);
    for (key, fixed) in [
        ("retention.ms", "604800000"),
        ("retention.bytes", "-1"),
        ("cleanup.policy", "delete"),
    ] {
        let layers = Layers {
            of_broker: None,
            of_cluster: found.state.defaults.get(&format!("log.{key}")).cloned(),
            fixed: Some(fixed.to_owned()),
        };
        found.inherited[0].0.insert(key, layers);
    }
    found
}

fn pruning(found: &Found, text: &str) -> Plan {
    let mut wishes = Wishes::default();
    (wishes.prunes, wishes.acting_user) = (true, Some("me".to_owned()));
    plan(&described(text), found, &wishes)
}

#[test]
fn losses_go_by_the_values_in_force() {
    for (old, new, loses) in [
        ("", "retention.ms: 6d", true),
        ("", "retention.ms: 8d", false),
        ("retention.ms: 8d", "", true),
        ("retention.ms: 6d", "", false),
        ("retention.ms: forever", "retention.ms: 900d", true),
        ("", "retention.bytes: 1TiB", true),
        ("", "cleanup.policy: compact", true),
        ("cleanup.policy: compact", "", true),
        (
            "cleanup.policy: [compact, delete]",
            "cleanup.policy: compact, retention.ms: 1s",
            false,
        ),
        (
            "cleanup.policy: compact, min.compaction.lag.ms: 1d",
            "cleanup.policy: compact",
            true,
        ),
        (
            "remote.storage.enable: true",
            "remote.storage.enable: false",
            true,
        ),
        ("", "unclean.leader.election.enable: true", true),
        ("message.timestamp.type: LogAppendTime", "", true),
        (
            "cleanup.policy: compact, min.cleanable.dirty.ratio: 0.5",
            "cleanup.policy: compact, min.cleanable.dirty.ratio: 0.1",
            true,
        ),
        ("", "segment.ms: 1h", false),
    ] {
        let text = |configs| format!("topics: {{a: {{configs: {{{configs}}}}}}}");
        assert_eq!(
            pruning(&cluster(&text(old)), &text(new)).losses.len(),
            usize::from(loses),
            "{old} -> {new}"
        );
    }
    let found =
        cluster("defaults: {log.retention.ms: 30d}\ntopics: {a: {}, b: {configs: {retention.ms: 9d}}}");
    for text in ["defaults: {log.retention.ms: 20d}", "owns: '*'\ndefaults:"] {
        assert_eq!(pruning(&found, text).losses, ["the new defaults, in a"]);
    }
}

#[test]
fn each_broker_counts_with_what_it_gives_a_topic() {
    let mut found = cluster("topics: {a: {configs: {retention.ms: 10d}}}");
    let wanted = "defaults: {log.retention.ms: 14d}\ntopics: {a: {}}";
    assert!(pruning(&found, wanted).losses.is_empty());
    found.inherited.push(found.inherited[0].clone());
    // For this broker the default is stricter, so it comes late, and the other has seven days until then.
    found.inherited[1].0.get_mut("retention.ms").unwrap().fixed = Some("-1".to_owned());
    assert!(pruning(&found, wanted).vetoes[0].contains("Apply the defaults first"));
    found.inherited[1].0.get_mut("retention.ms").unwrap().of_broker = Some("1".to_owned());
    assert_eq!(pruning(&found, wanted).losses, ["the new retention.ms of a"]);
}

#[test]
fn login_that_may_be_the_nodes_is_kept_but_is_drift() {
    for operation in ["cluster-action", "all"] {
        let acls = format!("acls: [{{allow: User:n, cluster: kafka-cluster, operations: {operation}}}]");
        let plan = pruning(
            &cluster(&format!("users: {{n: {{}}}}\n{acls}")),
            "owns: '*'\nusers:\nacls:",
        );
        assert!(plan.stages.is_empty() && plan.has_drift() && plan.obstacles.len() == 1);
        let mut open = cluster("topics:");
        open.may_allow_everyone = true;
        let plan = pruning(&open, &format!("topics: {{a: {{}}}}\n{acls}"));
        assert!(report::steps(&plan)[0].contains("User:n"));
    }
}

#[test]
fn rights_from_beyond_the_claim_are_named() {
    let found = cluster(
        "acls:\n- {allow: User:x, topic: sho*, operations: read}\n- {allow: User:x, topic: b, operations: read}\n\
         - {allow: User:shop-app, cluster: kafka-cluster, operations: alter}",
    );
    let plan = pruning(&found, "owns: shop-*\nacls:");
    assert!(plan.spared.len() == 2 && plan.stages.is_empty(), "{plan:?}");
}

#[test]
fn name_adds_no_line_to_a_plan() {
    let found = cluster(r#"acls: [{deny: User:a, group: "a\nNo drift", operations: all}]"#);
    assert_eq!(
        report::text(&pruning(&found, "owns: '*'\nacls:")).lines().count(),
        2
    );
}

#[test]
fn no_state_between_two_steps_deletes_or_opens_more() {
    let found = cluster("topics: {a: {configs: {retention.bytes: 9}}}\ndefaults: {log.retention.bytes: 1}");
    let wanted = "defaults: {log.retention.ms: 1d, log.retention.bytes: 9}\nusers: {u: {password-env: P}}\n\
        topics: {a: {configs: {retention.ms: 7d}}, b: {}}\nacls:\n- {allow: User:u, topic: a, operations: read}\n\
        - {deny: User:v, topic: a, operations: read}\n- {allow: User:me, topic: a, operations: all}";
    let plan = pruning(&found, wanted);
    let expected = [
        "+ acl {allow: User:me, topic: a, operations: [all]}",
        "+ acl {deny: User:v, topic: a, operations: [read]}",
        "~ default log.retention.bytes: 1 -> 9",
        "~ topic a retention.bytes: 9 -> (not set)",
        "~ topic a retention.ms: (not set) -> 7d",
        "+ default log.retention.ms: (not set) -> 1d",
        "+ topic b {}",
        "+ acl {allow: User:u, topic: a, operations: [read]}",
        "+ user u password for SCRAM-SHA-512",
    ];
    assert_eq!(report::steps(&plan), expected);
    assert!(plan.losses.is_empty());
    let found = cluster("topics: {a: {configs: {cleanup.policy: compact}}}");
    assert_eq!(
        pruning(&found, "defaults: {log.cleanup.policy: compact}\ntopics: {a: {}}")
            .vetoes
            .len(),
        1
    );
}

#[test]
fn pruning_keeps_to_what_the_files_own() {
    let mut found = cluster(
        "topics: {shop.old: {}, shop.eu.orders: {}, shopping: {}, \
         shop.app-x-changelog: {configs: {cleanup.policy: compact, message.timestamp.type: CreateTime}}}\n\
         users: {shop.old: {}, shop.eu.app: {}, other: {}}\nquotas: [{default: user, producer_byte_rate: 1}]\nacls:\n\
         - {allow: User:shop.old, topic: shop.*, operations: read}\n\
         - {allow: User:shop.old, topic: sho*, operations: read}\n\
         - {allow: User:me, topic: shop.*, operations: all}\n\
         - {deny: User:bad, topic: shop.*, operations: all}\n\
         - {allow: User:shop.eu.app, topic: shop.eu.*, operations: write}",
    );
    found.groups.insert("shop.app".to_owned());
    let expected = [
        "- user shop.old password for SCRAM-SHA-512",
        "- acl {allow: User:shop.old, topic: shop.*, operations: [read]}",
        "- topic shop.old",
    ];
    let sections = "topics:\nusers:\nquotas:\nacls:\n";
    for (claim, obstacles) in [("owns: shop.*", 1), ("owns: shop.*\nexcept: shop.eu.*", 0)] {
        let plan = pruning(&found, &format!("{claim}\n{sections}"));
        assert_eq!(report::steps(&plan), expected);
        assert_eq!((plan.obstacles.len(), plan.losses.len()), (obstacles, 1));
    }
    assert_eq!(
        report::steps(&pruning(&found, "owns: shop.*\nusers:\nacls:")),
        expected[..2]
    );
    let plan = pruning(&found, "owns: [shop.*, shop.eu.*]\ntopics:");
    assert_eq!(
        report::steps(&plan),
        ["- topic shop.eu.orders", "- topic shop.old"]
    );
    let plan = pruning(&found, "owns: '*'\nusers: {shop.old: {}, shop.eu.app: {}}");
    assert!(plan.stages.is_empty() && plan.obstacles[0].contains("super user"));
}

#[test]
fn acls_neither_shut_out_the_acting_user_nor_open_a_topic() {
    let on_cluster = |who: &str| format!("acls: [{{{who}, cluster: kafka-cluster, operations: alter}}]");
    let found = cluster(&on_cluster("allow: User:*"));
    assert_eq!(pruning(&found, "owns: '*'\nacls:").vetoes.len(), 1);
    assert_eq!(pruning(&found, &on_cluster("deny: User:me")).vetoes.len(), 1);
    assert!(pruning(&found, &on_cluster("deny: User:you")).vetoes.is_empty());
    let elsewhere = format!("owns: '*'\n{}", on_cluster("allow: User:me, host: 10.0.0.9"));
    assert_eq!(
        pruning(&cluster(&on_cluster("allow: User:*, host: '*'")), &elsewhere)
            .vetoes
            .len(),
        1
    );
    let unknown = plan(
        &described(&on_cluster("deny: User:you")),
        &found,
        &Wishes::default(),
    );
    assert!(unknown.vetoes[0].contains("--acting-user"));

    let mut found = cluster("acls: [{allow: User:a, topic: shop.a, operations: read}]");
    found.may_allow_everyone = true;
    assert_eq!(pruning(&found, &on_cluster("allow: User:you")).vetoes.len(), 1);
    // The DENY would close the cluster before the ALLOW comes.
    let both = format!(
        "{}\n---\n{}",
        on_cluster("allow: User:*"),
        on_cluster("deny: User:you")
    );
    assert_eq!(pruning(&found, &both).vetoes.len(), 1);
    let star = "owns: shop.*\nacls: [{allow: User:a, topic: shop.*, pattern: literal, operations: read}]";
    let mut wide = cluster("acls: [{allow: User:a, topic: shop.*, operations: read}]");
    wide.may_allow_everyone = true;
    assert!(pruning(&wide, star).vetoes[0].contains("open to everybody"));
    assert!(pruning(&found, "owns: shop.*\nacls:").vetoes[0].contains("open to everybody"));
    assert!(
        pruning(&found, "owns: shop.*\napplications: {b: {produce: shop.*}}")
            .vetoes
            .is_empty()
    );
}

#[test]
fn exception_spares_what_it_was_meant_for() {
    let found = cluster("topics: {shop-old: {}, shop-eu-orders: {}}");
    for (claims, obstacles) in [
        ("except: shop-eu-", 1),
        ("except: shop-eu", 1),
        ("except: shop-eu.*", 1),
        ("except: shop-eu|shop-us\nusers:", 1),
        ("except: [shop-eu-orders, shop-o, shop-us-*]", 0),
        ("---\nowns: shop-*\nexcept: shop-eu-*\nacls:", 0),
    ] {
        let plan = pruning(&found, &format!("owns: shop-*\ntopics:\n{claims}"));
        assert_eq!(report::steps(&plan), ["- topic shop-old"], "{claims}");
        assert_eq!(plan.obstacles.len(), obstacles, "{claims}");
    }
    let both_teams = "owns: shop-*\nexcept: shop-eu-*\ntopics:\n---\nowns: shop-eu-*\ntopics:";
    assert_eq!(report::steps(&pruning(&found, both_teams)).len(), 2);
}

#[test]
fn records_and_clients_decide_which_topics_need_consent_and_names_do_not() {
    let mut found = cluster(
        "topics: {state: &c {configs: {cleanup.policy: compact}}, empty: *c, used: {}, old-changelog: {}, \
         history: {configs: {retention.ms: forever}}}",
    );
    found.stakes.with_records = ["state", "history", "old-changelog"].map(str::to_owned).into();
    found
        .stakes
        .uses
        .insert("used".to_owned(), "a group reads it".to_owned());
    let plan = pruning(&found, "owns: '*'\ntopics:");
    assert_eq!(report::steps(&plan), ["- topic empty", "- topic old-changelog"]);
    assert_eq!(plan.obstacles.len(), 3);
}

#[test]
fn clients_of_a_topic_that_is_spared_keep_their_access() {
    let mut found = cluster("topics: {used: {}}\nacls: [{allow: 'User:app', topic: used, operations: read}]");
    let files = "owns: used\ntopics:\nacls:";
    assert_eq!(report::steps(&pruning(&found, files)).len(), 2);
    found
        .stakes
        .uses
        .insert("used".to_owned(), "a group reads it".to_owned());
    assert!(report::steps(&pruning(&found, files)).is_empty());
}
