//! Judges whether the other replicas can do without a node, and whether a node has caught up with them.

use super::report::{Report, Subject, some_of};
use kavka_cluster_client::admin::replica_sets::ReplicaSet;

/// A set is the replicas of a partition, or the voters of the quorum. It `needs` a node if too few would be
/// in sync without it now, and it `has_spare` if it could do without one once all are in sync.
pub(super) struct ReplicaSets(pub Vec<ReplicaSet>);

impl ReplicaSets {
    pub(super) fn check_stop(&self, node: i32, report: &mut Report) {
        match self.names(|set| set.needs(node) && set.has_spare()) {
            None => report.ok(
                Subject::Replication,
                "No replica has to catch up before this node stops.",
            ),
            Some(names) => report.obstacle(
                Subject::Replication,
                format!("Without this node, too few replicas would be in sync for {names}."),
                "Wait until the other replicas have caught up, or repair them.",
            ),
        }
        if let Some(names) = self.offline_on(node) {
            let fact = format!("These replicas of this node are offline: {names}.");
            report.obstacle(
                Subject::Offline,
                fact,
                "Start the node, or repair their log directory.",
            );
        }
        if let Some(names) = self.names(|set| set.needs(node) && !set.has_spare()) {
            let fact = "These have no replica to spare, so they pause during any restart of this node";
            report.note(Subject::Replication, format!("{fact}: {names}."));
        }
        if let Some(names) = self.names(|set| set.is_reassigning) {
            let fact = format!("These reassignments will continue: {names}.");
            report.note(Subject::Replication, fact);
        }
    }

    /// Says where the node is behind. Replicas in an offline directory cannot catch up and do not count.
    pub(super) fn lag_of(&self, node: i32) -> Option<String> {
        let names = self.names(|set| {
            set.members.contains(&node) && !set.in_sync.contains(&node) && !set.offline.contains(&node)
        })?;
        Some(format!("it has not caught up with {names}"))
    }

    pub(super) fn offline_on(&self, node: i32) -> Option<String> {
        self.names(|set| set.offline.contains(&node))
    }

    /// Lists the first few sets that match, or returns `None` if none does.
    fn names(&self, matches: impl Fn(&ReplicaSet) -> bool) -> Option<String> {
        some_of(self.0.iter().filter(|set| matches(set)).map(ReplicaSet::name))
    }
}
