//! Tests whom the findings about nodes blame, and when they stay quiet.

use crate::diagnosis::diagnosis_test::{add_topic, broker, cluster_of, commands_of, diagnosis_of, full};
use crate::overview::{Broker, BrokerState, Overview, Part, Partitions, Trouble, Voter};
use kavka_client::Address;
use kavka_cluster_client::Node;
use kavka_cluster_client::admin::replica_sets::ReplicaSet;
use kavka_concepts::node_report::{Delays, NodeReport, Shortage, TroubleKind};
use kavka_concepts::self_healing::{HealingMode, HealingPurpose, HealingReport, HealingStage, HealingTask};

fn cluster<const N: usize>(troubles: [Vec<TroubleKind>; N]) -> Overview {
    let mut overview = cluster_of(troubles.map(broker));
    for (id, broker) in &mut overview.brokers {
        broker.report.as_mut().unwrap().node_id = *id;
    }
    overview
}

fn report(overview: &mut Overview, id: i32) -> &mut NodeReport {
    overview.brokers.get_mut(&id).unwrap().report.as_mut().unwrap()
}

fn titles(overview: &Overview) -> Vec<String> {
    diagnosis_of(overview).into_iter().map(|it| it.title).collect()
}

fn all_text(overview: &Overview) -> String {
    serde_json::to_string(&diagnosis_of(overview)).unwrap()
}

fn waits_for(broker: i32) -> Vec<TroubleKind> {
    let late_percent = 60;
    vec![TroubleKind::SlowFollower { broker, late_percent }]
}

fn voters(hosts: &[&str]) -> Option<Vec<Voter>> {
    let voters = (1..).zip(hosts).map(|(id, host)| Voter {
        id,
        address: Some(Address::new(*host, 9093)),
        last_fetch_ms_ago: Some(0),
        ..Voter::default()
    });
    Some(voters.collect())
}

fn under_replicated(in_sync: &[i32]) -> Option<Partitions> {
    let set = ReplicaSet {
        leader: Some(1),
        members: vec![1, 2, 3],
        in_sync: in_sync.to_vec(),
        ..ReplicaSet::default()
    };
    Some(Partitions {
        in_trouble: vec![(Trouble::UnderReplicated, set)],
        ..Partitions::default()
    })
}

#[test]
fn follower_is_blamed_unless_two_brokers_wait_only_for_each_other() {
    assert_eq!(
        titles(&cluster([waits_for(3), waits_for(3), vec![]])),
        ["Broker 3 copies records slowly, and slows the others."]
    );
    assert_eq!(
        titles(&cluster([waits_for(3), vec![], waits_for(1)])),
        ["The link between brokers 1 and 3 is slow."]
    );
}

#[test]
fn own_delays_count_only_beside_brokers_without_them() {
    let titles_with = |timers: [u32; 3], syncs: [Option<u32>; 3]| {
        let mut overview = cluster([vec![], vec![], vec![]]);
        for (id, (timers, syncs_percent)) in (1..).zip(timers.into_iter().zip(syncs)) {
            report(&mut overview, id).delays = Delays {
                timers_percent: Some(timers),
                syncs_percent,
            };
        }
        titles(&overview).concat()
    };
    let slow = [Some(5), None, Some(90)];
    assert_eq!(titles_with([0; 3], slow), "Broker 3 has a slow disk.");
    assert_eq!(
        titles_with([5, 0, 60], slow),
        "Broker 3 pauses or is short of CPU time, and slows the others."
    );
    assert_eq!(titles_with([20, 5, 60], [Some(40), Some(60), Some(90)]), "");
    assert_eq!(titles_with([0, 0, 20], [None, None, Some(90)]), "");
}

#[test]
fn cut_link_is_named_once_and_not_for_a_dead_leader() {
    let cut = |broker| vec![TroubleKind::LeaderOutOfReach { broker }];
    let mut overview = cluster([[cut(3), waits_for(3)].concat(), vec![], cut(1)]);
    assert_eq!(titles(&overview), ["The link between brokers 1 and 3 is cut."]);
    overview.partitions = under_replicated(&[1, 2]);
    assert!(!all_text(&overview).contains("Wait for"));
    overview.brokers.insert(3, Broker::default());
    assert!(!all_text(&overview).contains("link"));
}

#[test]
fn quorum_is_fragile_if_one_loss_stops_it() {
    let fragile = |brokers: &[&str], controllers: &[&str]| {
        let mut overview = cluster_of(brokers.iter().map(|_| broker(vec![])));
        for ((id, broker), host) in overview.brokers.iter_mut().zip(brokers) {
            let (id, address) = (*id, Address::new(*host, 9000 + *id as u16));
            broker.node = Some(Node {
                id,
                address,
                rack: None,
            });
        }
        overview.voters = voters(controllers);
        titles(&overview).concat()
    };
    let laptop = ["127.0.0.1", "127.0.0.2", "127.0.0.3"];
    assert_eq!(fragile(&["a"], &["a"]), "");
    assert_eq!(fragile(&["a"; 3], &["a"; 3]), "");
    assert_eq!(fragile(&laptop, &["127.0.0.1"; 3]), "");
    assert_eq!(fragile(&["a", "b", "c"], &["a", "b", "c"]), "");
    assert!(fragile(&["a", "b"], &["a"]).contains("only one voter"));
    assert!(fragile(&["a", "b", "c"], &["a", "b"]).contains("only two voters"));
    assert!(
        fragile(&["a", "b", "c"], &["a", "b", "a"]).contains("host a, which has the controllers 1 and 3")
    );
    for (count, findings) in [(3, 1), (5, 0)] {
        let mut overview = cluster([vec![]]);
        overview.voters = voters(&vec!["a"; count]);
        overview.voters.as_mut().unwrap()[1].is_behind = true;
        assert_eq!(titles(&overview).len(), findings);
    }
}

#[test]
fn dead_voter_is_replaced_before_it_is_removed_and_has_been_silent_since_the_election() {
    let mut overview = cluster([vec![], vec![], vec![]]);
    overview.brokers.insert(3, Broker::default());
    overview.voters = voters(&["a", "b", "c"]);
    overview.voters.as_mut().unwrap()[2].last_fetch_ms_ago = None;
    overview.controller_report = Some(NodeReport {
        elected_ms_ago: Some(120_000),
        is_complete: true,
        ..NodeReport::default()
    });
    let findings = diagnosis_of(&overview);
    assert_eq!(findings.len(), 2);
    for finding in findings {
        assert!(
            finding.advice[1].text.contains("kavka init --replace 3"),
            "{finding:?}"
        );
        assert!(finding.effect.contains("at least 2"), "{finding:?}");
    }
}

#[test]
fn retire_is_not_advised_where_it_would_refuse() {
    let advised = |is_dynamic: bool, brokers: i32| {
        let mut overview = cluster_of((0..brokers).map(|_| broker(vec![])));
        let dead = Broker {
            replicas: 1,
            ..Broker::default()
        };
        overview.brokers.insert(3, dead);
        overview.partitions = under_replicated(&[1, 2]);
        overview.voters = voters(&["a", "b", "c"]);
        let voter = &mut overview.voters.as_mut().unwrap()[2];
        voter.last_fetch_ms_ago = None;
        if is_dynamic {
            voter.directory_id = uuid::Uuid::from_u128(1);
        }
        let commands = commands_of(&overview);
        ["drain --broker 3", "retire --node 3", "remove-controller"].map(|it| commands.matches(it).count())
    };
    assert_eq!(advised(false, 4), [1, 0, 0]);
    assert_eq!(advised(true, 4), [0, 2, 0]);
    // The finding about the broker asks for another broker first.
    assert_eq!(advised(true, 3), [0, 1, 1]);
}

#[test]
fn new_machine_comes_last_if_it_may_give_up_a_last_copy() {
    let mut overview = cluster([vec![], vec![], vec![]]);
    overview.brokers.insert(3, Broker::default());
    overview.unread.push((Part::Partitions, String::new()));
    let findings = diagnosis_of(&overview);
    let last = findings[0].advice.last().unwrap();
    assert!(
        last.loses_records && last.text.contains("--replace 3"),
        "{findings:?}"
    );
}

#[test]
fn nobody_is_told_to_start_or_to_wait_for_a_broker_that_runs_on_a_full_disk() {
    let mut overview = cluster([vec![], vec![full(Shortage::Bytes)], vec![]]);
    overview.partitions = under_replicated(&[1]);
    overview.is_quorum_lost = true;
    overview.brokers.get_mut(&3).unwrap().state = BrokerState::Fenced;
    report(&mut overview, 3).full_metadata_dir = Some("/data".to_owned());
    let text = all_text(&overview);
    assert!(
        text.contains("Make room on the full disks of brokers 2 and 3"),
        "{text}"
    );
    for wrong in ["Bring back", "Wait for", "Start the controllers"] {
        assert!(!text.contains(wrong), "{text}");
    }
}

#[test]
fn maintenance_is_advised_for_one_slow_broker_that_is_near_and_has_a_successor() {
    let is_advised = |change: fn(&mut Overview)| {
        let mut overview = cluster([waits_for(3), waits_for(3), vec![], vec![]]);
        for (id, broker) in &mut overview.brokers {
            let (id, address, rack) = (*id, Address::new("host", 9092), Some((id % 2).to_string()));
            broker.node = Some(Node { id, address, rack });
        }
        add_topic(&mut overview, "t", &[3, 1], Some(3));
        let topic = overview.metadata.topics.get_mut("t").unwrap();
        topic.as_mut().unwrap().partitions[0].isr.push(1);
        change(&mut overview);
        commands_of(&overview).contains("maintenance --node 3")
    };
    assert!(is_advised(|_| ()));
    assert!(!is_advised(|it| report(it, 1).troubles.clear()));
    assert!(!is_advised(|it| add_topic(it, "t", &[3, 1], Some(3))));
    assert!(!is_advised(|it| it.in_maintenance.extend([4])));
    assert!(!is_advised(
        |it| it.brokers.get_mut(&4).unwrap().report = broker(waits_for(2)).report
    ));
}

#[test]
fn nobody_is_told_to_do_what_self_healing_has_in_hand() {
    let failed = TroubleKind::DiskFailed {
        path: "/data".to_owned(),
        cause: "EIO".to_owned(),
    };
    let throttle = TroubleKind::Throttle {
        keys: vec!["rate".to_owned()],
        is_default: true,
    };
    let advised = |mode, stage: HealingStage, failure: Option<&str>| {
        let mut overview = cluster([vec![throttle.clone()], vec![failed.clone()], vec![]]);
        overview.moves = Some(Default::default());
        add_topic(&mut overview, "t", &[1, 2], Some(1));
        overview.brokers.insert(
            3,
            Broker {
                replicas: 1,
                ..Broker::default()
            },
        );
        let tasks = [
            (HealingPurpose::RebuildDisk, 2),
            (HealingPurpose::RebuildBroker, 3),
        ];
        let tasks = tasks.map(|(purpose, broker)| HealingTask {
            purpose,
            broker,
            stage: stage.clone(),
            unmovable: None,
        });
        report(&mut overview, 1).self_healing = Some(HealingReport {
            mode,
            is_elected: true,
            tasks: tasks.into(),
            bytes_per_second: (mode == HealingMode::On).then_some(1),
            failure: failure.map(str::to_owned),
            ..HealingReport::default()
        });
        ["drain --broker 2", "retire --node 3", "--delete-config"]
            .map(|it| commands_of(&overview).contains(it))
    };
    let due = || HealingStage::Due { at_ms: 60_000 };
    let waiting = HealingStage::Waiting {
        reason: String::new(),
    };
    assert_eq!(advised(HealingMode::On, due(), None), [false; 3]);
    assert_eq!(advised(HealingMode::On, waiting, None), [true, true, false]);
    assert_eq!(advised(HealingMode::On, due(), Some("denied")), [true; 3]);
    assert_eq!(advised(HealingMode::DryRun, due(), None), [true; 3]);
}

#[test]
fn self_healing_that_depends_on_the_broker_or_has_none_is_a_finding() {
    let mut overview = cluster([vec![], vec![]]);
    overview.has_ignored_healing = true;
    assert_eq!(
        titles(&overview),
        ["kavka.self.healing is set, but no broker can heal the cluster."]
    );
    for (id, mode) in [(1, HealingMode::Off), (2, HealingMode::On)] {
        report(&mut overview, id).self_healing = Some(HealingReport {
            mode,
            ..HealingReport::default()
        });
    }
    assert_eq!(
        titles(&overview),
        [
            "kavka.self.healing is on, but no broker is elected to do it.",
            "kavka.self.healing is off for broker 1 and on for broker 2."
        ]
    );
}
