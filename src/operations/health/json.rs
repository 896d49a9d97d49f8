//! Shows the findings and the overview of a cluster as JSON. Pure.

use serde_json::{Value, json};

use super::diagnosis::{Finding, Level, headline, worst_level};
use super::healing::Healing;
use super::overview::{Broker, Overview, stored_bytes};
use super::set_json;
use kavka_concepts::TopicPartition;
use kavka_concepts::self_healing::HealingStage;

pub(super) fn document(overview: &Overview, findings: &[Finding]) -> Value {
    let brokers = overview
        .brokers
        .iter()
        .map(|(id, broker)| broker_json(*id, broker, overview));
    let quorum = overview.voters.as_ref().map(|voters| {
        let leader = voters.iter().find(|voter| voter.is_leader).map(|voter| voter.id);
        let voters = voters.iter().map(|it| {
            json!({
                "id": it.id, "lag": it.lag, "last_fetch_ms_ago": it.last_fetch_ms_ago,
                "is_silent": it.is_silent(), "version": overview.version_of(it.id),
            })
        });
        json!({ "leader_id": leader, "voters": Value::from_iter(voters) })
    });
    let partitions = overview.partitions.as_ref().map(|it| {
        let in_trouble = it.in_trouble.iter().map(|(trouble, set)| {
            // `set` is the partition's set of replicas, and `required` its `min.insync.replicas`.
            let mut document = set_json(set);
            // 0 means that the value could not be read, and becomes null.
            document["required"] = json!(Some(set.required).filter(|required| *required > 0));
            document["trouble"] = json!(trouble.name().to_lowercase().replace([' ', '-'], "_"));
            document["is_reassigning"] = json!(set.is_reassigning);
            document
        });
        json!({ "topics": it.topics, "total": it.total, "in_trouble": Value::from_iter(in_trouble) })
    });
    let groups = overview.groups.as_ref().map(|groups| {
        Value::from_iter(groups.iter().map(|it| {
            json!({
                "group_id": it.group_id, "state": it.state, "lag": it.lag, "partitions": it.partitions,
                "partitions_without_end": it.partitions_without_end,
                "partitions_without_commit": it.uncommitted.len(),
                "lag_seconds": overview.backlogs.lag_ms(it).map(|ms| ms / 1000),
                "partitions_without_age": overview.backlogs.partitions_without_age(it),
            })
        }))
    });
    let unread = overview
        .unread
        .iter()
        .map(|(part, text)| json!({ "part": format!("{part:?}").to_lowercase(), "message": text }));
    json!({
        "cluster_id": overview.cluster_id, "has_trouble": worst_level(findings) == Some(Level::Trouble),
        "headline": headline(findings), "findings": findings,
        "brokers": Value::from_iter(brokers),
        "self_healing": overview.healing().map(healing_json),
        "quorum": quorum, "partitions": partitions, "groups": groups, "unread": Value::from_iter(unread),
        "mirrors": overview.mirrors.error.is_none().then(|| overview.mirrors.summaries()),
        "backups": overview.mirrors.error.is_none().then(|| overview.mirrors.backups()),
    })
}

fn healing_json(
    Healing {
        broker,
        now_ms,
        report,
    }: Healing<'_>,
) -> Value {
    let tasks = report.all_tasks().map(|task| {
        let mut document = match &task.stage {
            HealingStage::Due { at_ms } => {
                json!({ "stage": "due", "in_ms": at_ms.saturating_sub(now_ms).max(0) })
            }
            HealingStage::Waiting { reason } => json!({ "stage": "waiting", "reason": reason }),
            HealingStage::Running { partitions, bytes } => {
                json!({ "stage": "running", "partitions": partitions, "bytes": bytes })
            }
            HealingStage::Proposed { partitions, bytes } => {
                json!({ "stage": "proposed", "partitions": partitions, "bytes": bytes })
            }
        };
        (document["purpose"], document["broker"]) = (json!(task.purpose), json!(task.broker()));
        document["unmovable"] = json!(task.unmovable);
        document
    });
    let moving = report
        .moving
        .iter()
        .map(|it| TopicPartition::from(it).to_string());
    json!({
        "mode": report.mode, "elected_broker": report.is_elected.then_some(broker),
        "tasks": Value::from_iter(tasks), "moving": Value::from_iter(moving),
        "bytes_per_second": report.bytes_per_second, "failure": report.failure,
    })
}

fn broker_json(id: i32, broker: &Broker, overview: &Overview) -> Value {
    // Replicas and leaders were counted only if the partitions could be read.
    let has_counts = overview.partitions.is_some();
    let log_dirs = broker.log_dirs.as_ref().map(|log_dirs| {
        Value::from_iter(log_dirs.iter().map(|it| {
            json!({
                "path": it.path, "bytes": stored_bytes(it), "total_bytes": it.total_bytes,
                "usable_bytes": it.usable_bytes, "is_cordoned": it.is_cordoned,
                "is_offline": it.error.is_some(),
            })
        }))
    });
    let node = broker.node.as_ref();
    json!({
        "id": id, "address": node.map(|it| it.address.to_string()),
        "rack": node.and_then(|it| it.rack.as_ref()), "version": overview.version_of(id),
        "state": broker.state_name(), "replicas": has_counts.then_some(broker.replicas),
        "in_maintenance": overview.in_maintenance.contains(&id),
        "leaders": has_counts.then_some(broker.leaders), "bytes": broker.bytes(), "log_dirs": log_dirs,
    })
}
