//! Warns on stderr of who needs the topics that are about to be deleted. The deletion goes on, as in Kafka.

use std::time::Duration;

use super::common::ago;
use kavka_cluster_client::Cluster;
use kavka_cluster_client::activity::{Direction, GroupTie, Usage, one_line};
use kavka_concepts::OwnTopic;
use kavka_shell::Call;
use kavka_shell::units::counted;

/// A broker that is gone must not hold up the deletion for long.
const TIMEOUT: Duration = Duration::from_secs(2);
const USERS_SHOWN_MAX: usize = 5;

pub(crate) fn warn_of_internal_topics(call: &Call, topics: &[&str], registry_topics: &[String]) {
    for warning in topics
        .iter()
        .filter_map(|it| Some(OwnTopic::of(it, registry_topics)?.deletion_warning(it)))
    {
        call.out.warn(&warning);
    }
}

/// It says nothing if the brokers are Apache Kafka's, or if the user may not see the clients.
pub(crate) async fn warn_of_users(call: &Call, cluster: &Cluster, topics: &[&str]) {
    let cluster = cluster.with_timeouts(TIMEOUT, TIMEOUT).without_delay_reports();
    let Ok(mut usage) = cluster.usage_of(topics).await else {
        return;
    };
    for (node, cause) in &usage.coverage.missing {
        call.out.warn(&format!(
            "The writers and readers on {node} are not known: {cause}"
        ));
    }
    usage.coverage.missing.clear();
    cluster.add_groups_to(&mut usage).await;
    for warning in usage.coverage.warnings() {
        call.out.warn(&warning);
    }
    for topic in topics {
        warn_of_groups(call, &usage, topic);
        for (direction, verb) in [(Direction::Writes, "written"), (Direction::Reads, "read")] {
            if let Some(last_ms) = usage.last_unnamed_use(topic, direction) {
                let when = ago(last_ms, usage.now_ms);
                call.out.warn(&format!(
                    "{topic} was {verb} {when} by an application that is no longer listed."
                ));
            }
            let users = usage.users_of(topic, direction);
            for (id, last_ms) in users.iter().take(USERS_SHOWN_MAX) {
                let (when, who) = (ago(*last_ms, usage.now_ms), one_line(id));
                call.out.warn(&format!("{topic} was {verb} {when} by {who}."));
            }
            if users.len() > USERS_SHOWN_MAX {
                let others = counted(users.len() - USERS_SHOWN_MAX, "more application");
                call.out.warn(&format!("{topic} was {verb} by {others}."));
            }
        }
    }
}

fn warn_of_groups(call: &Call, usage: &Usage, topic: &str) {
    for (wanted, words) in [
        (GroupTie::Member, "is held by a live member of"),
        (GroupTie::Offsets, "has committed offsets of"),
    ] {
        let groups = Vec::from_iter(usage.groups_of(topic).filter(|(_, tie)| **tie == wanted));
        for (group, _) in groups.iter().take(USERS_SHOWN_MAX) {
            call.out.warn(&format!("{topic} {words} the group \"{group}\"."));
        }
        if groups.len() > USERS_SHOWN_MAX {
            let others = counted(groups.len() - USERS_SHOWN_MAX, "more group");
            call.out.warn(&format!("{topic} {words} {others}."));
        }
    }
}
