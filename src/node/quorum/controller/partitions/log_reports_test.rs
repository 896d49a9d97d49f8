//! The partition `t-0` is on the brokers 1, 2 and 3, and 1 leads it at first.

use crate::nodes::heartbeats::BrokerIdAndEpoch;
use crate::partitions::partition_change::Election;
use crate::partitions::waiting_partitions::WaitWarnings;
use crate::settings::configs::{RequestRoute, ResourceAlteration, ResourceChanges};
use crate::test_support::*;
use kavka_concepts::ConfigResource;
use kavka_io::clock::MonotonicMs;
use kavka_metadata::lifecycle::log_report::LogReport;
use kavka_metadata::partition::LeaderRecoveryState;

fn cluster(has_elr: bool, configs: &[(&str, &str)]) -> Fixture {
    let mut features = vec![feature_level("metadata.version", 33)];
    features.extend(has_elr.then(|| feature_level("eligible.leader.replicas.version", 1)));
    let mut fixture = Fixture::with_features(&[("min.insync.replicas", "1")], features);
    (1..=3).for_each(|id| fixture.start_kavka_broker(id));
    let topic = configs
        .iter()
        .fold(assigned_topic("t", &[1, 2, 3]), |topic, (name, value)| {
            with_config(topic, name, Some(value))
        });
    fixture.create(&create_request(vec![topic])).unwrap();
    fixture
}

/// All brokers have died, the leader last, and the leader has returned without a clean shutdown.
fn after_crash_of_all(has_elr: bool) -> Fixture {
    let mut fixture = cluster(has_elr, &[]);
    for id in [3, 2, 1] {
        fixture.fence(id);
    }
    fixture.start_kavka_broker(1);
    fixture
}

impl Fixture {
    fn log_of(&self, broker_id: i32, log_end_offset: i64) -> LogReport {
        let report = LogReport {
            topic_id: self.state.image().topics.id_of("t").unwrap(),
            leader_epoch: self.partition("t", 0).leader_epoch,
            broker_id,
            log_end_offset,
            ..LogReport::default()
        };
        report.with_epochs(vec![(0, 0)])
    }

    /// Returns the leader afterwards.
    fn send_report(&mut self, sender: BrokerIdAndEpoch, report: LogReport) -> i32 {
        let records = self.state.take_log_reports(self.now_ms, sender, vec![report]);
        self.write(&records);
        self.partition("t", 0).leader
    }

    fn report(&mut self, broker_id: i32, log_end_offset: i64) -> i32 {
        self.send_report(self.key_of(broker_id), self.log_of(broker_id, log_end_offset))
    }

    fn report_intact(&mut self, broker_id: i32, log_end_offset: i64) -> i32 {
        let report = LogReport {
            is_intact: true,
            ..self.log_of(broker_id, log_end_offset)
        };
        self.send_report(self.key_of(broker_id), report)
    }
}

#[test]
fn last_leader_that_is_not_intact_waits_for_all_replicas_and_the_best_log_leads() {
    for has_elr in [true, false] {
        let mut fixture = after_crash_of_all(has_elr);
        assert_eq!(fixture.report(1, 0), -1);
        fixture.start_kavka_broker(2);
        assert_eq!(
            fixture.report_intact(2, 90),
            -1,
            "only the last leader's marker counts"
        );
        fixture.start_kavka_broker(3);
        assert_eq!(fixture.report(3, 100), 3);
        let partition = fixture.partition("t", 0);
        assert_eq!(partition.isr, [3]);
        assert_eq!(partition.leader_recovery_state, LeaderRecoveryState::Recovering);
    }
}

#[test]
fn intact_last_leader_waits_only_for_unfenced_replicas_and_for_one_session_at_most() {
    for has_elr in [true, false] {
        assert_eq!(after_crash_of_all(has_elr).report_intact(1, 100), 1);
    }
    let with_second = || {
        let mut fixture = after_crash_of_all(true);
        fixture.start_kavka_broker(2);
        assert_eq!(fixture.report_intact(1, 100), -1);
        fixture
    };
    assert_eq!(with_second().report(2, 100), 1);
    assert_eq!(with_second().report(2, 101), 2);
    let mut fixture = with_second();
    fixture.now_ms += 9000;
    assert_eq!(fixture.report_intact(1, 100), 1);
}

#[test]
fn eligible_leader_replica_outranks_an_intact_last_leader() {
    let mut fixture = cluster(true, &[("min.insync.replicas", "2")]);
    for id in [3, 2, 1] {
        fixture.fence(id);
    }
    fixture.start_kavka_broker(1);
    assert_eq!(fixture.report_intact(1, 100), -1);
    let warning = WaitWarnings::default()
        .next(MonotonicMs::at(0), &fixture.state)
        .unwrap();
    assert!(warning.contains("brokers [2]"), "{warning}");
    fixture.unfence(2);
    assert_eq!(fixture.partition("t", 0).leader, 2);
}

#[test]
fn report_of_another_epoch_or_of_a_broker_that_was_fenced_since_does_not_count() {
    let mut fixture = after_crash_of_all(true);
    (2..=3).for_each(|id| fixture.start_kavka_broker(id));
    fixture.report(1, 100);
    fixture.fence(1);
    fixture.unfence(1);
    fixture.report(2, 50);
    assert_eq!(fixture.report(3, 50), -1);
    let (id, epoch) = fixture.key_of(1);
    assert_eq!(fixture.send_report((id, epoch - 1), fixture.log_of(1, 100)), -1);
    let late = LogReport {
        leader_epoch: fixture.partition("t", 0).leader_epoch - 1,
        ..fixture.log_of(1, 100)
    };
    assert_eq!(fixture.send_report((id, epoch), late), -1);
    assert_eq!(fixture.report(1, 0), 2);
}

#[test]
fn replica_in_an_offline_directory_is_away_and_not_empty() {
    let mut fixture = after_crash_of_all(true);
    fixture.start_kavka_broker(2);
    let other_disk = kavka_registration(3, 99).with_log_dirs(vec![directory_of(9)]);
    fixture.register(&other_disk).unwrap();
    fixture.unfence(3);
    fixture.report(1, 0);
    fixture.report(2, 50);
    assert_eq!(fixture.report(3, 0), -1);
}

#[test]
fn wait_is_named_and_ends_by_an_unclean_election_or_by_unregistering_the_broker() {
    let waiting = || {
        let mut fixture = after_crash_of_all(true);
        fixture.start_kavka_broker(2);
        fixture.report(1, 10);
        assert_eq!(fixture.report(2, 50), -1);
        fixture
    };
    let (mut fixture, mut warnings) = (waiting(), WaitWarnings::default());
    let warning = warnings.next(MonotonicMs::at(0), &fixture.state).unwrap();
    assert!(
        warning.contains("t-0") && warning.contains("brokers [3]"),
        "{warning}"
    );
    assert_eq!(warnings.next(MonotonicMs::at(5000), &fixture.state), None);
    assert_eq!(
        warnings.next(MonotonicMs::at(60_000), &fixture.state),
        Some(warning)
    );
    let partition = fixture.state.partitions_where(|_| true).next().unwrap();
    let record = fixture.state.elect(partition, Election::Unclean).unwrap();
    fixture.write(&[record]);
    assert_eq!(fixture.partition("t", 0).leader, 2);

    let mut fixture = waiting();
    fixture.run(|state, _, _| state.unregister_broker(3)).unwrap();
    assert_eq!(fixture.report(1, 10), 2);
}

#[test]
fn topic_that_allows_unclean_elections_gets_the_best_live_log() {
    let mut fixture = cluster(true, &[("unclean.leader.election.enable", "true")]);
    assert_eq!(fixture.set_isr(&[1]), 0);
    fixture.fence(1);
    assert_eq!(fixture.report(2, 10), -1);
    assert_eq!(fixture.report(3, 20), 3);
    fixture.fence(3);
    assert_eq!(
        fixture.partition("t", 0).leader,
        2,
        "the only live replica needs no report"
    );
}

#[test]
fn log_of_an_apache_kafka_broker_is_awaited_and_counts_when_another_broker_reports_it() {
    let mut fixture = after_crash_of_all(true);
    fixture.start_kavka_broker(2);
    fixture.register(&registration(3, 99)).unwrap();
    fixture.unfence(3);
    fixture.report(1, 0);
    assert_eq!(fixture.report(2, 50), -1);
    let report = LogReport {
        broker_epoch: fixture.key_of(3).1,
        ..fixture.log_of(3, 60)
    };
    assert_eq!(fixture.send_report(fixture.key_of(2), report), 3);
}

#[test]
fn sole_replica_leads_as_soon_as_it_is_back() {
    let mut fixture = cluster(true, &[]);
    fixture
        .create(&create_request(vec![assigned_topic("sole", &[1])]))
        .unwrap();
    fixture.fence(1);
    fixture.start_kavka_broker(1);
    assert_eq!(fixture.partition("sole", 0).leader, 1);
}

impl Fixture {
    fn set_elr_feature(&mut self, level: i16) {
        self.write(&[feature_level("eligible.leader.replicas.version", level)]);
    }

    fn change_minimum_of(&mut self, topic: &str) {
        let change = ResourceAlteration {
            resource: ConfigResource::topic(topic),
            changes: ResourceChanges::Complete([("min.insync.replicas".into(), Some("2".into()))].into()),
        };
        let (_, answers) = self
            .run(|state, _, _| state.alter_configs(RequestRoute::Direct, &[change], false))
            .unwrap();
        assert_eq!(answers, [Ok(())]);
    }
}

#[test]
fn last_leader_that_was_noted_before_the_elr_feature_was_switched_off_is_not_believed() {
    for is_switched_on_again in [false, true] {
        let mut fixture = after_crash_of_all(true);
        fixture.set_elr_feature(0);
        assert_eq!(fixture.report_intact(1, 100), 1);
        fixture.start_kavka_broker(2);
        assert_eq!(fixture.set_isr(&[1, 2]), 0);
        fixture.fence(1);
        fixture.set_elr_feature(is_switched_on_again.into());
        fixture.fence(2);
        fixture.register(&kavka_registration(2, 999)).unwrap();
        fixture.unfence(1);
        assert_eq!(fixture.report_intact(1, 100), -1);
        assert_eq!(fixture.partition("t", 0).last_leader(), Some(2));
    }
}

#[test]
fn distrusted_replica_does_not_become_eligible_when_the_elr_feature_is_switched_on() {
    let mut fixture = after_crash_of_all(false);
    fixture.set_elr_feature(1);
    fixture.fence(1);
    fixture.unfence(1);
    let partition = fixture.partition("t", 0);
    assert_eq!((partition.leader, partition.last_leader()), (-1, Some(1)));
}

#[test]
fn reassignment_removes_no_replica_while_the_partition_waits() {
    let mut fixture = after_crash_of_all(false);
    let request = reassignment("t", 0, Some(&[1]));
    fixture
        .run(|state, _, _| Ok(state.alter_partition_reassignments(&request)))
        .unwrap();
    assert_eq!(fixture.partition("t", 0).replicas, [1, 2, 3]);
}

#[test]
fn change_of_the_minimum_keeps_the_last_leader() {
    let mut fixture = after_crash_of_all(true);
    fixture.change_minimum_of("t");
    assert_eq!(fixture.partition("t", 0).last_leader(), Some(1));
}

#[test]
fn sole_replica_leads_again_after_a_change_of_the_minimum() {
    let mut fixture = cluster(true, &[]);
    fixture
        .create(&create_request(vec![assigned_topic("sole", &[1])]))
        .unwrap();
    fixture.fence(1);
    fixture.change_minimum_of("sole");
    fixture.unfence(1);
    assert_eq!(fixture.partition("sole", 0).leader, 1);
}
