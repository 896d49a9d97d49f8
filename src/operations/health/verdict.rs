//! Judges whether a node can stop, and names what is in the way. Pure.
//!
//! The replicas of a partition and the voters of the metadata quorum are both a `ReplicaSet`. It has a member
//! to spare if it has more than it requires in sync.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{ROWS_MAX, set_json};
use kavka_cluster_client::admin::replica_sets::ReplicaSet;
use kavka_shell::java_style::joined;

/// What the cluster has shown about the node that is to stop.
#[derive(Debug, Default)]
pub struct Findings {
    /// The replicas of each partition, and the voters of the metadata quorum if the node is one of them.
    pub(super) sets: Vec<ReplicaSet>,
    /// The brokers that have just shown that they run and follow the controller.
    pub(super) up_to_date_brokers: BTreeSet<i32>,
    /// The others that are not fenced, each with the reason.
    pub(super) doubtful_brokers: BTreeMap<i32, String>,
    /// The topics that the node may hold, but that this user may not describe.
    pub(super) hidden_topics: Vec<String>,
}

#[derive(Debug, Default)]
pub struct Verdict {
    node: i32,
    /// With `--accept-no-spare`, the sets in `without_spare` may pause while the node is down.
    accepts_no_spare: bool,
    /// The sets that need the node until another replica is in sync.
    behind: Vec<ReplicaSet>,
    /// The sets that need the node although all their replicas are in sync.
    without_spare: Vec<ReplicaSet>,
    doubtful_brokers: BTreeMap<i32, String>,
    hidden_topics: Vec<String>,
}

impl Verdict {
    /// A set needs the node if fewer than its required replicas would be in sync without it. With a min ISR
    /// of 2, a partition with three replicas of which another one lags is `behind`, which passes with time. A
    /// partition with only two replicas, both in sync, is `without_spare`, which does not.
    pub fn of(findings: Findings, node: i32, accepts_no_spare: bool) -> Self {
        let mut sets = findings.sets;
        for set in &mut sets {
            // The only set without a partition is the metadata quorum.
            let is_partition = set.partition.is_some();
            if is_partition {
                // A broker that has died stays in the ISR until the controller or the leader notices, so of
                // the other brokers only the up-to-date ones count.
                set.in_sync
                    .retain(|id| *id == node || findings.up_to_date_brokers.contains(id));
            } else if set.members.contains(&node) && !set.in_sync.contains(&node) {
                // `needs` ignores a node that is not in sync. But a voter that is behind still votes, so it
                // is added here, and the others must be a majority without it.
                set.in_sync.push(node);
            }
        }
        sets.retain(|set| set.needs(node));
        // The quorum is listed first.
        sets.sort_by_key(|set| set.partition.is_some());
        // A set that has a spare needs the node only because a replica lags, so it is behind. A set without a
        // spare is behind too while a replica lags, so that its pause cannot be accepted until none does.
        let (behind, without_spare) = sets
            .into_iter()
            .partition(|set| set.has_spare() || set.in_sync.len() < set.members.len());
        Self {
            node,
            accepts_no_spare,
            behind,
            without_spare,
            doubtful_brokers: findings.doubtful_brokers,
            hidden_topics: findings.hidden_topics,
        }
    }

    pub fn can_stop(&self) -> bool {
        self.behind.is_empty() && !self.needs_a_person()
    }

    /// True if something is in the way that does not pass with time.
    pub(super) fn needs_a_person(&self) -> bool {
        let has_unaccepted_pause = !self.without_spare.is_empty() && !self.accepts_no_spare;
        !self.hidden_topics.is_empty() || has_unaccepted_pause
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let can = if self.can_stop() { "can" } else { "cannot" };
        let mut lines = vec![format!("Node {} {can} stop now.", self.node)];
        for (heading, entries) in self.reasons() {
            lines.push(heading.to_owned());
            lines.extend(entries.iter().map(|entry| format!("  {entry}")));
        }
        lines
    }

    /// What is in the way, or will pause: headings, each with its entries.
    pub fn reasons(&self) -> Vec<(&'static str, Vec<String>)> {
        let mut reasons = Vec::new();
        let describe = |set: &ReplicaSet| shortage(set, self.node);
        let no_spare = match self.accepts_no_spare {
            true => "These have no replica to spare, and will pause while it is down:",
            false => {
                "These have no replica to spare. Add replicas, or let them pause with --accept-no-spare:"
            }
        };
        let doubts = self.doubtful_brokers.iter().filter(|(id, _)| **id != self.node);
        let sections: [(&'static str, Vec<String>); 4] = [
            (
                "Without it, too few replicas would be in sync:",
                self.behind.iter().map(describe).collect(),
            ),
            (no_spare, self.without_spare.iter().map(describe).collect()),
            (
                "These topics cannot be judged, because this user may not describe them:",
                self.hidden_topics.clone(),
            ),
            (
                "These brokers do not count as in sync:",
                doubts.map(|(id, reason)| format!("{id}: {reason}")).collect(),
            ),
        ];
        for (heading, mut entries) in sections {
            if entries.len() > ROWS_MAX {
                let more = entries.len() - ROWS_MAX;
                entries.truncate(ROWS_MAX);
                entries.push(format!("and {more} more"));
            }
            if !entries.is_empty() {
                reasons.push((heading, entries));
            }
        }
        reasons
    }

    pub(super) fn json(&self) -> Value {
        let sets = |sets: &[ReplicaSet]| Value::from_iter(sets.iter().map(set_json));
        let doubts = self
            .doubtful_brokers
            .iter()
            .map(|(id, reason)| json!({ "id": id, "reason": reason }));
        json!({
            "node": self.node, "can_stop": self.can_stop(), "error": null, "behind": sets(&self.behind),
            "without_spare": sets(&self.without_spare), "hidden_topics": self.hidden_topics,
            "doubtful_brokers": Value::from_iter(doubts),
        })
    }
}

/// Says what would be left of `set` without `node`.
fn shortage(set: &ReplicaSet, node: i32) -> String {
    // A leader never asks for more replicas in sync than the partition has.
    let (name, required) = (set.name(), set.required.min(set.members.len()));
    let members = match set.members[..] {
        [only] => format!("its only replica, on node {only},"),
        _ => format!("{required} of nodes {}", joined(&set.members, ",")),
    };
    let left = match joined(set.in_sync.iter().filter(|id| **id != node), ",") {
        ids if ids.is_empty() => "none".to_owned(),
        ids => format!("only node {ids}"),
    };
    let missing = match joined(set.members.iter().filter(|id| !set.in_sync.contains(id)), ",") {
        ids if ids.is_empty() => ids,
        ids => format!("; not in sync: {ids}"),
    };
    format!("{name} needs {members} in sync, but {left} would be left{missing}")
}

#[cfg(test)]
mod verdict_test {
    use super::*;
    use kavka_concepts::TopicPartition;

    fn partition(members: &[i32], in_sync: &[i32]) -> ReplicaSet {
        ReplicaSet {
            partition: Some(TopicPartition::new("orders", 0)),
            members: members.to_vec(),
            in_sync: in_sync.to_vec(),
            required: 2,
            ..ReplicaSet::default()
        }
    }

    fn verdict(sets: Vec<ReplicaSet>, up_to_date: &[i32], accepts_no_spare: bool) -> Verdict {
        let up_to_date_brokers = up_to_date.iter().copied().collect();
        Verdict::of(
            Findings {
                sets,
                up_to_date_brokers,
                ..Findings::default()
            },
            1,
            accepts_no_spare,
        )
    }

    #[test]
    fn only_replicas_of_sound_brokers_count() {
        for (in_sync, up_to_date, can_stop) in [
            (&[1, 2, 3][..], &[1, 2, 3][..], true),
            (&[1, 2], &[1, 2, 3], false),
            (&[1, 2, 3], &[1, 2], false),
            (&[1, 2, 3], &[2, 3], true),
            (&[1, 2], &[2, 3], false),
            (&[2, 3], &[1, 2, 3], true),
        ] {
            let verdict = verdict(vec![partition(&[1, 2, 3], in_sync)], up_to_date, false);
            assert_eq!(
                (verdict.can_stop(), verdict.needs_a_person()),
                (can_stop, false),
                "{in_sync:?} {up_to_date:?}"
            );
        }
    }

    #[test]
    fn pause_is_accepted_only_when_all_replicas_are_in_sync() {
        assert!(verdict(vec![partition(&[1, 2], &[1, 2])], &[1, 2], false).needs_a_person());
        assert!(verdict(vec![partition(&[1, 2], &[1, 2])], &[1, 2], true).can_stop());
        assert!(!verdict(vec![partition(&[1, 2], &[1])], &[1, 2], true).can_stop());
    }

    #[test]
    fn other_voters_must_be_a_majority_even_if_the_node_is_behind() {
        for (in_sync, can_stop) in [(&[2, 3][..], true), (&[2], false), (&[1, 2], false)] {
            let quorum = ReplicaSet {
                partition: None,
                ..partition(&[1, 2, 3], in_sync)
            };
            assert_eq!(
                verdict(vec![quorum], &[], false).can_stop(),
                can_stop,
                "{in_sync:?}"
            );
        }
    }

    #[test]
    fn single_replica_is_not_said_to_need_two() {
        assert_eq!(
            verdict(vec![partition(&[1], &[1])], &[1], false).lines()[2],
            "  orders-0 needs its only replica, on node 1, in sync, but none would be left"
        );
    }

    #[test]
    fn long_list_is_cut_with_a_count() {
        let lines = verdict(vec![partition(&[1, 2, 3], &[1, 2]); 25], &[1, 2], false).lines();
        assert_eq!(
            lines[2],
            "  orders-0 needs 2 of nodes 1,2,3 in sync, but only node 2 would be left; not in sync: 3"
        );
        assert_eq!(lines[12..], ["  and 15 more"]);
    }
}
