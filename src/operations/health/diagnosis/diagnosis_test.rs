//! Tests the rules of the diagnosis that are hard to stage. `tests/it/diagnosis` follows its advice on real
//! nodes.

use std::process::Command;

use super::finding::Kind;
use super::wording::flag;
use super::*;
use crate::groups::Backlog;
use crate::overview::{
    Broker, BrokerState, OpenTransaction, Part, Partitions, Retention, TransactionOwner, Trouble, Voter,
};
use kavka_client::Address;
use kavka_cluster_client::admin::lag::Position;
use kavka_cluster_client::admin::log_dirs::{LogDir, StoredReplica};
use kavka_cluster_client::admin::reassignments::Reassignment;
use kavka_cluster_client::admin::replica_sets::ReplicaSet;
use kavka_cluster_client::{Node, Partition, Topic};
use kavka_concepts::TopicPartition;
use kavka_concepts::node_report::{NodeReport, NodeTrouble, Shortage, StoreRequest};
use kavka_concepts::refusals::{Refusal, RefusalKind};

pub(super) fn diagnosis_of(overview: &Overview) -> Vec<Finding> {
    of(
        overview,
        &Circumstances {
            connection: Vec::new(),
            patience_ms: PATIENCE_MS,
        },
    )
}

fn kinds_of(overview: &Overview) -> Vec<Kind> {
    diagnosis_of(overview)
        .iter()
        .map(|finding| finding.kind)
        .collect()
}

pub(super) fn commands_of(overview: &Overview) -> String {
    let steps = diagnosis_of(overview)
        .into_iter()
        .flat_map(|finding| finding.advice);
    steps.flat_map(|step| step.commands).collect()
}

pub(super) fn broker(troubles: Vec<TroubleKind>) -> Broker {
    let disk = LogDir {
        path: "/data".to_owned(),
        error: None,
        total_bytes: Some(100),
        usable_bytes: Some(50),
        is_cordoned: false,
        replicas: Vec::new(),
    };
    let troubles = troubles
        .into_iter()
        .map(|kind| NodeTrouble { since_ms: None, kind })
        .collect();
    Broker {
        state: BrokerState::Running,
        log_dirs: Some(vec![disk]),
        report: Some(NodeReport {
            node_id: 1,
            is_complete: true,
            troubles,
            ..NodeReport::default()
        }),
        ..Broker::default()
    }
}

pub(super) fn full(shortage: Shortage) -> TroubleKind {
    let path = "/data".to_owned();
    TroubleKind::DiskFull { path, shortage }
}

/// Adds a topic with one partition.
pub(super) fn add_topic(overview: &mut Overview, name: &str, replicas: &[i32], leader: Option<i32>) {
    let partition = Partition {
        index: 0,
        leader,
        leader_epoch: 0,
        replicas: replicas.to_vec(),
        isr: leader.into_iter().collect(),
        offline_replicas: Vec::new(),
    };
    let topic = Topic {
        id: Default::default(),
        is_internal: false,
        partitions: vec![partition],
    };
    overview.metadata.topics.insert(name.to_owned(), Ok(topic));
}

/// The texts of the steps that lose records.
fn losses_of(overview: &Overview) -> Vec<String> {
    let steps = diagnosis_of(overview)
        .into_iter()
        .flat_map(|finding| finding.advice);
    steps
        .filter(|step| step.loses_records)
        .map(|step| step.text)
        .collect()
}

pub(super) fn cluster_of(brokers: impl IntoIterator<Item = Broker>) -> Overview {
    Overview {
        brokers: (1..).zip(brokers).collect(),
        partitions: Some(Partitions::default()),
        ..Overview::default()
    }
}

#[test]
fn cause_comes_before_what_follows_from_it() {
    let store = TroubleKind::StoreFails {
        request: StoreRequest::Copy,
        cause: "503".to_owned(),
    };
    let mut overview = cluster_of([broker(vec![full(Shortage::Bytes), store]), Broker::default()]);
    overview.voters = Some(vec![Voter::default()]);
    let in_trouble =
        [Trouble::UnderReplicated, Trouble::Offline].map(|trouble| (trouble, ReplicaSet::default()));
    overview.partitions = Some(Partitions {
        in_trouble: in_trouble.into(),
        ..Partitions::default()
    });
    assert_eq!(
        kinds_of(&overview),
        [
            Kind::BrokerDown,
            Kind::VoterSilent,
            Kind::StoreFails,
            Kind::DiskFull,
            Kind::Offline,
            Kind::UnderReplicated
        ]
    );
}

#[test]
fn move_that_has_not_begun_does_not_hide_what_is_left_of_another() {
    let moves = [("begun", Some(7)), ("waiting", None)];
    let troubles = moves.map(|(topic, records_behind)| TroubleKind::Move {
        partition: (&TopicPartition::new(topic, 0)).into(),
        broker: 2,
        records_behind,
    });
    let mut leader = broker(troubles.to_vec());
    for trouble in &mut leader.report.as_mut().unwrap().troubles {
        trouble.since_ms = Some(-PATIENCE_MS);
    }
    let mut overview = cluster_of([leader, broker(Vec::new())]);
    let reassignment = Reassignment {
        replicas: vec![2, 1],
        adding: vec![2],
        removing: vec![1],
    };
    let moves = moves.map(|(topic, _)| (TopicPartition::new(topic, 0), reassignment.clone()));
    overview.moves = Some(moves.into());
    let findings = diagnosis_of(&overview).into_iter();
    let stuck = findings.filter(|finding| finding.kind == Kind::StuckMove);
    assert_eq!(
        Vec::from_iter(stuck.map(|finding| finding.title)),
        [
            "The move of begun-0 has not ended, and 7 records are left to copy.",
            "The move of waiting-0 waits for a new replica that has not begun to fetch."
        ]
    );
}

#[test]
fn broker_without_a_report_is_not_taken_for_well() {
    assert_eq!(
        worst_level(&diagnosis_of(&cluster_of([broker(Vec::new())]))),
        None
    );
    let apache = Broker {
        report: None,
        gives_no_report: true,
        ..broker(Vec::new())
    };
    assert_eq!(
        worst_level(&diagnosis_of(&cluster_of([apache]))),
        Some(Level::Unseen)
    );
}

#[test]
fn broker_whose_report_has_failed_is_not_taken_for_apache_kafka() {
    let mut overview = cluster_of([Broker {
        report: None,
        ..broker(Vec::new())
    }]);
    let failure = "Cannot read the report of broker 1.".to_owned();
    overview.unread.push((Part::Brokers, failure));
    assert_eq!(kinds_of(&overview), [Kind::Unread]);
}

#[test]
fn trouble_of_a_newer_node_is_shown() {
    let report = r#"{"node_id": 1, "news": 1, "troubles": [{"kind": {"on_fire": {"path": "/data"}}}]}"#;
    let newer = Broker {
        report: Some(serde_json::from_str(report).unwrap()),
        ..broker(Vec::new())
    };
    assert!(diagnosis_of(&cluster_of([newer]))[0].effect.contains("on_fire"));
}

#[test]
fn transaction_is_not_aborted_while_its_coordinator_is_unknown() {
    let mut overview = cluster_of([broker(Vec::new())]);
    overview.transactions.push(OpenTransaction {
        partition: TopicPartition::new("pay", 0),
        producer_id: 7,
        first_offset: 0,
        last_batch_ms: Some(0),
        now_ms: PATIENCE_MS,
        owner: TransactionOwner::Unknown("it is down".to_owned()),
        id_and_state: None,
    });
    let findings = diagnosis_of(&overview);
    assert_eq!(
        (findings[0].kind, findings[0].level),
        (Kind::OldTransaction, Level::Advice)
    );
    assert!(findings[0].advice.iter().all(|step| step.commands.is_empty()));
}

#[test]
fn full_disk_takes_records_only_from_a_topic_whose_retention_is_known() {
    let commands_with = |retention: Option<Retention>| {
        let mut full = broker(vec![full(Shortage::Bytes)]);
        let disk = &mut full.log_dirs.as_mut().unwrap()[0];
        disk.usable_bytes = Some(0);
        disk.replicas.push(StoredReplica {
            partition: TopicPartition::new("t", 0),
            size_bytes: 100,
            offset_lag: 0,
            is_future: false,
        });
        let mut overview = cluster_of([full]);
        overview
            .retentions
            .extend(retention.map(|retention| ("t".to_owned(), retention)));
        commands_of(&overview)
    };
    let retention = |deletes, is_tiered| {
        Some(Retention {
            deletes,
            is_tiered,
            segment_bytes: 10,
        })
    };
    assert!(commands_with(retention(true, false)).ends_with(" retention.bytes=50"));
    assert!(commands_with(retention(true, true)).ends_with(" local.retention.bytes=50"));
    assert_eq!(
        [commands_with(retention(false, false)), commands_with(None)],
        ["", ""]
    );
}

#[test]
fn damage_is_not_given_up_if_it_is_a_gap_or_other_replicas_may_exist() {
    for is_gap in [true, false] {
        let partition = (&TopicPartition::new("hidden", 0)).into();
        let overview = cluster_of([broker(vec![TroubleKind::DamagedRange {
            partition,
            first_offset: 1,
            end_offset: 2,
            is_gap,
            is_in_store: Some(false),
        }])]);
        assert_eq!(
            (kinds_of(&overview), commands_of(&overview)),
            (vec![Kind::DamagedRange], String::new())
        );
    }
}

#[test]
fn damage_of_the_only_replica_is_given_up_only_if_the_store_is_known_to_lack_it() {
    for (is_in_store, losses) in [(Some(true), 0), (None, 0), (Some(false), 1)] {
        let mut overview = cluster_of([broker(vec![TroubleKind::DamagedRange {
            partition: (&TopicPartition::new("t", 0)).into(),
            first_offset: 60,
            end_offset: 70,
            is_gap: false,
            is_in_store,
        }])]);
        add_topic(&mut overview, "t", &[1], Some(1));
        assert_eq!(commands_of(&overview).matches("delete-records").count(), losses);
        let texts = losses_of(&overview);
        assert_eq!(texts.len(), losses);
        assert!(
            texts
                .iter()
                .all(|text| text.contains("below offset 70") && text.contains("below offset 60"))
        );
    }
}

#[test]
fn damage_that_keeps_all_running_followers_out_of_sync_can_be_given_up() {
    let cases: [(&[i32], &[i32], usize); 3] =
        [(&[1, 2], &[1], 1), (&[1, 2], &[1, 2], 0), (&[1, 2, 3], &[1], 0)];
    for (replicas, isr, losses) in cases {
        let damage = TroubleKind::DamagedRange {
            partition: (&TopicPartition::new("t", 0)).into(),
            first_offset: 60,
            end_offset: 70,
            is_gap: false,
            is_in_store: Some(false),
        };
        // Broker 3 does not run.
        let mut overview = cluster_of([broker(vec![damage]), broker(Vec::new())]);
        add_topic(&mut overview, "t", replicas, Some(1));
        let topic = overview.metadata.topics.get_mut("t").unwrap();
        topic.as_mut().unwrap().partitions[0].isr = isr.to_vec();
        assert_eq!(commands_of(&overview).matches("delete-records").count(), losses);
    }
}

#[test]
fn damage_whose_stored_copy_cannot_be_read_gives_up_only_the_damage_and_only_as_a_last_resort() {
    let partition = || (&TopicPartition::new("t", 0)).into();
    let damage = TroubleKind::DamagedRange {
        partition: partition(),
        first_offset: 90,
        end_offset: 120,
        is_gap: false,
        is_in_store: Some(false),
    };
    let object = TroubleKind::LostObject {
        partition: partition(),
        first_offset: 100,
        end_offset: 200,
        cause: "it is missing".to_owned(),
    };
    let mut overview = cluster_of([broker(vec![damage, object])]);
    add_topic(&mut overview, "t", &[1], Some(1));
    let [loss] = &losses_of(&overview)[..] else {
        panic!()
    };
    assert!(
        loss.starts_with("Only if") && loss.contains("below offset 120"),
        "{loss}"
    );
}

#[test]
fn doing_without_a_failed_disk_names_the_partitions_that_only_it_may_have() {
    let (path, cause) = ("/data".to_owned(), "I/O error".to_owned());
    let mut overview = cluster_of([broker(vec![TroubleKind::DiskFailed { path, cause }])]);
    add_topic(&mut overview, "safe", &[1, 2], Some(2));
    assert_eq!(losses_of(&overview), [""; 0]);
    add_topic(&mut overview, "alone", &[1], Some(1));
    add_topic(&mut overview, "__remote_log_metadata", &[1, 2], None);
    let [loss] = &losses_of(&overview)[..] else {
        panic!()
    };
    for words in [
        "only replica of alone-0.",
        "newest records of __remote_log_metadata-0.",
        "OTHER TOPICS",
    ] {
        assert!(loss.contains(words), "{loss}");
    }
}

#[test]
fn replica_on_another_failed_disk_is_no_reason_to_call_a_new_disk_harmless() {
    let failed = || {
        let (path, cause) = ("/data".to_owned(), "I/O error".to_owned());
        broker(vec![TroubleKind::DiskFailed { path, cause }])
    };
    let mut overview = cluster_of([failed(), failed()]);
    // The controller has not yet heard of either failure.
    add_topic(&mut overview, "t", &[1, 2], Some(2));
    let losses = losses_of(&overview);
    assert_eq!(losses.len(), 2, "{losses:?}");
    assert!(losses.iter().all(|loss| loss.contains("newest records of t-0")));
}

#[test]
fn unclean_election_of_the_catalog_has_a_step_of_its_own_that_names_other_topics() {
    let awaits = ["__remote_log_metadata", "orders"].map(|topic| TroubleKind::AwaitsReplicas {
        partition: (&TopicPartition::new(topic, 0)).into(),
        brokers: vec![2],
    });
    let losses = losses_of(&cluster_of([broker(awaits.into())]));
    let [ordinary, catalog] = &losses[..] else {
        panic!("{losses:?}")
    };
    assert!(ordinary.contains("orders-0") && !ordinary.contains("OTHER TOPICS"));
    assert!(catalog.contains("OTHER TOPICS") && !catalog.contains("orders-0"));
}

#[test]
fn full_disk_offers_a_small_tiered_topic_before_it_gives_up_records_of_a_large_one() {
    let overview_with = |shortage| {
        let mut overview = cluster_of([broker(vec![full(shortage)])]);
        let disk = &mut overview.brokers.get_mut(&1).unwrap().log_dirs.as_mut().unwrap()[0];
        disk.usable_bytes = Some(0);
        for (topic, size_bytes, is_tiered) in [("large", 60, false), ("small", 40, true)] {
            let partition = TopicPartition::new(topic, 0);
            disk.replicas.push(StoredReplica {
                partition,
                size_bytes,
                offset_lag: 0,
                is_future: false,
            });
            let retention = Retention {
                deletes: true,
                is_tiered,
                segment_bytes: 10,
            };
            overview.retentions.insert(topic.to_owned(), retention);
        }
        overview
    };
    let commands = commands_of(&overview_with(Shortage::Bytes));
    assert!(commands.contains("local.retention.bytes=20") && commands.ends_with(" retention.bytes=30"));
    for (shortage, word) in [(Shortage::Inodes, "inodes"), (Shortage::Quota, "quota")] {
        let advice = &diagnosis_of(&overview_with(shortage))[0].advice;
        assert!(matches!(&advice[..], [only] if only.text.contains(word) && only.commands.is_empty()));
    }
}

#[test]
fn one_command_deletes_all_ignored_classes_of_a_broker() {
    let ignored = [("a", false), ("b", false), ("c", true)].map(|(key, is_default)| {
        TroubleKind::SecurityClassIgnored {
            key: key.to_owned(),
            is_default,
        }
    });
    let commands = commands_of(&cluster_of([broker(ignored.into())]));
    assert!(
        commands.contains("--broker 1 --delete-config a,b")
            && commands.contains("--broker-defaults --delete-config c"),
        "{commands}"
    );
}

#[test]
fn broker_of_a_small_rack_may_have_more_replicas() {
    let port = std::cell::Cell::new(1);
    let in_rack = |(rack, replicas): (&str, usize)| {
        let node = Node {
            id: 0,
            address: Address::new("host", port.replace(port.get() + 1)),
            rack: Some(rack.to_owned()),
        };
        Broker {
            node: Some(node),
            replicas,
            ..broker(Vec::new())
        }
    };
    assert_eq!(
        kinds_of(&cluster_of([("a", 50), ("a", 50), ("b", 100)].map(in_rack))),
        []
    );
    assert_eq!(
        kinds_of(&cluster_of([("a", 50), ("b", 50), ("c", 100)].map(in_rack))),
        [Kind::LopsidedReplicas]
    );
}

#[test]
fn any_name_reaches_a_command_unchanged_and_on_one_line() {
    let names = [
        "a b",
        "it's",
        "$(echo x)",
        "`echo x`;*",
        "two\nlines\\",
        "\u{202e}ä\u{1b}[2J",
        "\"!~#",
    ];
    for name in names {
        let word = shell_word(name);
        assert!(!word.contains(['\n', '\u{202e}', '\u{1b}']), "{word}");
        let output = Command::new("bash")
            .args(["-c", &format!("printf %s {word}")])
            .output()
            .unwrap();
        assert_eq!(output.stdout, name.as_bytes());
    }
    assert!(!shell_word("billing\0x").contains("x00"));
    assert_eq!(
        [flag("group", "--all"), flag("group", "")],
        ["--group=--all", "--group=''"]
    );
}

#[test]
fn clocks_differ_only_if_the_time_of_the_requests_cannot_explain_it() {
    let kinds_with = |clock_ms| {
        let at = |clock_ms| Broker {
            clock_ms: Some(clock_ms),
            ..broker(Vec::new())
        };
        kinds_of(&cluster_of([at(1000..1010), at(1000..1010), at(clock_ms)]))
    };
    assert_eq!(kinds_with(4000..9000), []);
    assert_eq!(kinds_with(7000..7010), [Kind::ClocksDiffer]);
    assert_eq!(kinds_with(-9000..-8000), [Kind::ClocksDiffer]);
}

#[test]
fn only_broker_is_compared_with_the_clock_of_the_tool() {
    let mut overview = cluster_of([Broker {
        clock_ms: Some(1000..1010),
        ..broker(Vec::new())
    }]);
    overview.tool_clock_ms = Some(60_000);
    assert_eq!(kinds_of(&overview), []);
    overview.tool_clock_ms = Some(1010 + 14 * 86_400_000);
    assert!(diagnosis_of(&overview)[0].title.contains("14 days behind"));
}

#[test]
fn outvoted_clock_is_named_with_its_late_retention() {
    let ahead_ms = -30 * 86_400_000;
    let doubt = kavka_concepts::node_report::ClockDoubt::Outvoted { ahead_ms };
    let findings = diagnosis_of(&cluster_of([broker(vec![TroubleKind::ClockInDoubt { doubt }])]));
    assert_eq!(findings[0].level, Level::Trouble);
    assert!(findings[0].title.contains("clock of node 1 is 30 days behind"));
    assert!(findings[0].effect.contains("is late by that much"));
}

#[test]
fn finding_with_a_known_cause_replaces_the_plain_line_and_passing_errors() {
    let complaint = TroubleKind::Complaint {
        module: "kavka::replica::fetcher::task".to_owned(),
        text: "cannot reach the leader\n  rm -r /".to_owned(),
        is_error: false,
        times: 1,
    };
    let kind = RefusalKind::Error {
        request: "Produce".to_owned(),
        code: 6,
        is_transient: true,
    };
    let refused = TroubleKind::Refused {
        refusal: Refusal {
            kind,
            user: None,
            subject: None,
        },
        times: 20,
        latest: Default::default(),
    };
    let complaining = || broker(vec![complaint.clone(), refused.clone()]);
    let alone = cluster_of([complaining()]);
    assert_eq!(kinds_of(&alone), [Kind::RefusedRequests, Kind::Complaint]);
    assert!(
        diagnosis_of(&alone)
            .iter()
            .all(|it| it.level == Level::Advice && !it.title.contains('\n'))
    );
    assert_eq!(
        kinds_of(&cluster_of([complaining(), Broker::default()])),
        [Kind::BrokerDown]
    );
}

#[test]
fn bad_disk_replaces_only_the_lines_of_its_own_node() {
    let complaint = TroubleKind::Complaint {
        module: "kavka::log::manager".to_owned(),
        text: "cannot write".to_owned(),
        is_error: true,
        times: 1,
    };
    let with_full_disk = || broker(vec![full(Shortage::Bytes), complaint.clone()]);
    assert!(!kinds_of(&cluster_of([with_full_disk()])).contains(&Kind::Complaint));
    let mut other = broker(vec![complaint.clone()]);
    other.report.as_mut().unwrap().node_id = 2;
    assert!(kinds_of(&cluster_of([with_full_disk(), other])).contains(&Kind::Complaint));
}

#[test]
fn transaction_without_new_records_is_named_after_a_minute() {
    let kinds_with = |started_ms, last_batch_ms| {
        let mut overview = cluster_of([broker(Vec::new())]);
        overview.transactions.push(OpenTransaction {
            partition: TopicPartition::new("pay", 0),
            producer_id: 7,
            first_offset: 0,
            last_batch_ms: Some(last_batch_ms),
            now_ms: 70_000,
            owner: TransactionOwner::Coordinator {
                transactional_id: "payer".to_owned(),
                started_ms: Some(started_ms),
                timeout_ms: 900_000,
            },
            id_and_state: None,
        });
        kinds_of(&overview)
    };
    assert_eq!(kinds_with(0, 0), [Kind::OldTransaction]);
    assert_eq!(kinds_with(0, 60_000), []);
    // Records may have old timestamps.
    assert_eq!(kinds_with(60_000, 0), []);
}

#[test]
fn nodes_that_cannot_protect_are_named_only_if_something_is_protected() {
    let with_list = |entries: Vec<String>| {
        let [mut kavka, mut standby, mut apache] = [(); 3].map(|()| broker(Vec::new()));
        let report = kavka.report.as_mut().unwrap();
        (report.node_id, report.version, report.protected_topics) = (1, "9".to_owned(), Some(entries));
        // A standby that runs Apache Kafka gets a report with only its id.
        standby.report.as_mut().unwrap().node_id = 2;
        (apache.report, apache.gives_no_report) = (None, true);
        let mut findings = diagnosis_of(&cluster_of([kavka, standby, apache])).into_iter();
        findings
            .find(|it| it.kind == Kind::ProtectionNotEnforced)
            .map(|it| it.title)
    };
    assert_eq!(with_list(Vec::new()), None);
    assert!(
        with_list(vec!["orders".to_owned()])
            .unwrap()
            .ends_with("by nodes 2 and 3.")
    );
}

#[test]
fn voters_that_lack_a_rule_for_topics_are_named() {
    let mut brokers = [(); 5].map(|()| broker(Vec::new()));
    let rules = [("kavka.topic.min.replicas".to_owned(), "3".to_owned())];
    // The second lacks the rule in its file, the third and the last know no rules, and the last has no vote.
    for (id, broker) in (1..).zip(&mut brokers) {
        let report = broker.report.as_mut().unwrap();
        report.node_id = id;
        report.topic_rules = [1, 4].contains(&id).then(|| rules.clone().into());
        report.topic_rules = report.topic_rules.take().or((id == 2).then(Default::default));
    }
    let mut overview = cluster_of(brokers);
    let voter = |id| crate::overview::Voter {
        id,
        ..Default::default()
    };
    overview.voters = Some(Vec::from_iter((1..=4).map(voter)));
    let findings = diagnosis_of(&overview);
    let finding = findings.iter().find(|it| it.kind == Kind::RulesNotEnforced);
    assert!(finding.unwrap().title.ends_with("by nodes 2 and 3."));
}

fn position_with(lag: i64) -> Position {
    Position::new(&TopicPartition::new("orders", 0), 0, &(0..lag))
}

#[test]
fn group_stands_still_only_if_both_its_offset_and_its_next_record_are_old() {
    use kavka_protocol::ErrorCode::{KafkaStorageError, TopicAuthorizationFailed};
    let [short, long, longer] = [4000, PATIENCE_MS, 2 * PATIENCE_MS].map(Some);
    let [stands, unseen] = [Kind::GroupStandsStill, Kind::Unseen].map(Some);
    for (lag, standing_ms, age_ms, retried_ms, error, expected) in [
        (6, long, long, None, None, stands),
        (6, long, Some(0), None, None, None),
        (6, long, short, None, None, None),
        (6, short, long, None, None, None),
        (6, None, long, None, None, None),
        (6, longer, longer, longer, None, stands),
        (6, longer, long, longer, None, None),
        (6, long, None, None, Some(TopicAuthorizationFailed), unseen),
        (1, long, None, None, Some(KafkaStorageError), unseen),
        (6, long, None, None, None, unseen),
        (1, long, None, None, None, None),
        (6, short, None, None, None, None),
    ] {
        let mut overview = cluster_of([broker(Vec::new())]);
        let backlog = Backlog {
            age_ms,
            error: error.map(Into::into),
            standing_ms,
            retried_ms,
            ..Backlog::new(&position_with(lag), 0)
        };
        overview.groups = Some(vec![Default::default()]);
        overview.backlogs.by_group.insert(String::new(), vec![backlog]);
        assert_eq!(kinds_of(&overview), expected.as_slice());
    }
}

#[test]
fn full_metadata_disk_comes_before_the_fencing_and_asks_for_no_deletion() {
    let findings = |knows_newer_leaders| {
        let (path, shortage) = ("/data".to_owned(), Shortage::Bytes);
        let mut fenced = broker(vec![TroubleKind::DiskFull { path, shortage }]);
        fenced.state = BrokerState::Fenced;
        let report = fenced.report.as_mut().unwrap();
        report.full_metadata_dir = Some("/data".to_owned());
        report.knows_newer_leaders = knows_newer_leaders;
        let mut overview = Overview::default();
        overview.brokers.insert(1, fenced);
        assert_eq!(kinds_of(&overview), [Kind::MetadataDiskFull, Kind::BrokerFenced]);
        assert_eq!(commands_of(&overview), "");
        diagnosis_of(&overview)
    };
    assert!(findings(true)[1].effect.contains("sends its clients there"));
    assert!(
        findings(false)[1]
            .effect
            .contains("lose what they write with acks=1")
    );
}

#[test]
fn headline_names_a_trouble_before_a_group_that_stands_still() {
    let findings = [
        Finding::new(Kind::OneReplica, Level::Advice, "advice", ""),
        Finding::new(Kind::GroupStandsStill, Level::Advice, "stuck", ""),
        Finding::new(Kind::Offline, Level::Trouble, "offline", ""),
    ];
    let cause = |count| headline(&findings[..count]).cause.map(|it| it.title.as_str());
    assert_eq!([1, 2, 3].map(cause), [None, Some("stuck"), Some("offline")]);
    assert_eq!(
        headline(&findings).to_string(),
        "there is trouble, and a group stands still"
    );
}
