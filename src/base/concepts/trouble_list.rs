//! Gathers the troubles that the parts of a node know, for its report and its metrics. Pure.

use std::collections::BTreeMap;

use super::node_report::{NodeReport, NodeTrouble, TROUBLES_OF_A_KIND_MAX, TroubleKind};
use super::refusals::RefusalKind;
use kavka_io::clock::{Clock, MonotonicMs};
use kavka_telemetry::complaints;

/// The names that the metrics always show. The partitions that wait for replicas have a metric of their own.
const MEASURED_KINDS: [&str; 36] = [
    "no_quorum",
    "disk_full",
    "disk_stalled",
    "disk_failed",
    "damaged_range",
    "store_fails",
    "store_lags",
    "lost_object",
    "open_transaction",
    "group_rebalances",
    "share_gives_up",
    "dead_letters_wait",
    "dead_letter_topic_unfit",
    "internal_topic_missing",
    "move",
    "throttle",
    "stale_cordon",
    "certificate_expires",
    "security_class_ignored",
    "refused_requests",
    "throttled_client",
    "failed_connections",
    "complaint",
    "listener_missing",
    "shared_address",
    "log_shortened",
    "not_compacted",
    "disk_filling",
    "streams_group_unready",
    "min_isr_above_replicas",
    "two_replicas",
    "misdated_records",
    "clock_in_doubt",
    "internal_topic_deleted",
    "leader_out_of_reach",
    "slow_follower",
];

fn name_of(kind: &TroubleKind) -> &'static str {
    match kind {
        TroubleKind::NoQuorum { .. } => "no_quorum",
        TroubleKind::DiskFull { .. } => "disk_full",
        TroubleKind::DiskStalled { .. } => "disk_stalled",
        TroubleKind::DiskFailed { .. } => "disk_failed",
        TroubleKind::DamagedRange { .. } => "damaged_range",
        TroubleKind::AwaitsReplicas { .. } => "awaits_replicas",
        TroubleKind::StoreFails { .. } => "store_fails",
        TroubleKind::StoreLags { .. } => "store_lags",
        TroubleKind::LostObject { .. } => "lost_object",
        TroubleKind::OpenTransaction { .. } => "open_transaction",
        TroubleKind::GroupRebalances { .. } => "group_rebalances",
        TroubleKind::ShareGivesUp { .. } => "share_gives_up",
        TroubleKind::DeadLettersWait { .. } => "dead_letters_wait",
        TroubleKind::DeadLetterTopicUnfit { .. } => "dead_letter_topic_unfit",
        TroubleKind::InternalTopicMissing { .. } => "internal_topic_missing",
        TroubleKind::Move { .. } => "move",
        TroubleKind::Throttle { .. } => "throttle",
        TroubleKind::StaleCordon { .. } => "stale_cordon",
        TroubleKind::CertificateExpires { .. } => "certificate_expires",
        TroubleKind::SecurityClassIgnored { .. } => "security_class_ignored",
        TroubleKind::Refused { refusal, .. } => match refusal.kind {
            RefusalKind::Error { .. } => "refused_requests",
            RefusalKind::Throttle { .. } => "throttled_client",
            RefusalKind::Connection { .. } => "failed_connections",
        },
        TroubleKind::Complaint { module, .. } if module == complaints::SETTINGS => "setting",
        TroubleKind::Complaint { .. } => "complaint",
        TroubleKind::ListenerMissing { .. } => "listener_missing",
        TroubleKind::SharedAddress { .. } => "shared_address",
        TroubleKind::LogShortened { .. } => "log_shortened",
        TroubleKind::NotCompacted { .. } => "not_compacted",
        TroubleKind::DiskFilling { .. } => "disk_filling",
        TroubleKind::StreamsGroupUnready { .. } => "streams_group_unready",
        TroubleKind::MinIsrAboveReplicas { .. } => "min_isr_above_replicas",
        TroubleKind::TwoReplicas { .. } => "two_replicas",
        TroubleKind::MisdatedRecords { .. } => "misdated_records",
        TroubleKind::ClockInDoubt { .. } => "clock_in_doubt",
        TroubleKind::InternalTopicDeleted { .. } => "internal_topic_deleted",
        TroubleKind::LeaderOutOfReach { .. } => "leader_out_of_reach",
        TroubleKind::SlowFollower { .. } => "slow_follower",
        TroubleKind::Unknown(_) => "unknown",
    }
}

#[derive(Debug)]
pub struct TroubleList {
    /// The wall clock when the gathering began.
    pub now_ms: i64,
    /// The monotonic clock at the same moment.
    pub monotonic_ms: MonotonicMs,
    found: Vec<NodeTrouble>,
}

impl TroubleList {
    pub fn new(clock: &dyn Clock) -> Self {
        Self {
            now_ms: clock.now_ms(),
            monotonic_ms: clock.monotonic_ms(),
            found: Vec::new(),
        }
    }

    /// `since_ms` is a time of the monotonic clock.
    pub fn add(&mut self, since_ms: Option<MonotonicMs>, kind: TroubleKind) {
        let since_ms = since_ms.map(|since_ms| self.now_ms - (self.monotonic_ms - since_ms).max(0));
        self.add_by_wall_clock(since_ms, kind);
    }

    pub fn add_by_wall_clock(&mut self, since_ms: Option<i64>, kind: TroubleKind) {
        self.found.push(NodeTrouble { since_ms, kind });
    }

    /// Returns the name of each kind, with the number of its troubles and the age of the oldest in seconds.
    pub fn measures(&self) -> [(&'static str, [f64; 2]); MEASURED_KINDS.len()] {
        MEASURED_KINDS.map(|name| {
            let of_kind = self.found.iter().filter(|trouble| name_of(&trouble.kind) == name);
            let since_ms = of_kind.clone().filter_map(|trouble| trouble.since_ms).min();
            let age_ms = since_ms.map_or(0, |since_ms| self.now_ms.saturating_sub(since_ms).max(0));
            (name, [of_kind.count() as f64, (age_ms / 1000) as f64])
        })
    }

    pub fn into_report(mut self, node_id: i32) -> NodeReport {
        // A trouble of unknown age counts as the oldest.
        self.found.sort_by_key(|trouble| trouble.since_ms);
        let mut counts = BTreeMap::<&str, usize>::new();
        let mut troubles = Vec::new();
        for trouble in self.found {
            let count = counts.entry(name_of(&trouble.kind)).or_default();
            if *count < TROUBLES_OF_A_KIND_MAX {
                *count += 1;
                troubles.push(trouble);
            }
        }
        NodeReport {
            node_id,
            now_ms: self.now_ms,
            troubles,
            ..NodeReport::default()
        }
    }
}

#[cfg(test)]
mod trouble_list_test {
    use super::*;

    #[test]
    fn report_keeps_the_oldest_of_each_kind_and_the_metrics_count_all() {
        let mut list = TroubleList {
            now_ms: 9_000_000,
            monotonic_ms: MonotonicMs::at(5000),
            found: Vec::new(),
        };
        for since_ms in (0..1500).rev() {
            let (path, shortage) = ("/a".into(), Default::default());
            list.add(
                Some(MonotonicMs::at(since_ms)),
                TroubleKind::DiskFull { path, shortage },
            );
        }
        list.add(
            Some(MonotonicMs::at(4000)),
            TroubleKind::DiskStalled { path: "/b".into() },
        );
        assert!(list.measures().contains(&("disk_full", [1500.0, 5.0])));
        assert!(list.measures().contains(&("move", [0.0, 0.0])));
        let troubles = list.into_report(1).troubles;
        assert_eq!(troubles.len(), TROUBLES_OF_A_KIND_MAX + 1);
        assert_eq!(troubles[0].since_ms, Some(8_995_000));
        assert_eq!(troubles[TROUBLES_OF_A_KIND_MAX].since_ms, Some(8_999_000));
    }
}
