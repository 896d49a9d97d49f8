//! Findings about what brokers refuse again and again. Pure.
//!
//! They are never trouble, because one bad client can cause each of them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::finding::{Finding, Kind, Level};
use super::wording::{flag, name, named};
use super::{Case, schema_checks};
use kavka_concepts::OwnTopic;
use kavka_concepts::activity::clients::node_that_replicates_as;
use kavka_concepts::node_report::TroubleKind;
use kavka_concepts::refusals::{Example, Refusal, RefusalKind, Subject};
use kavka_config::topic_guards::is_purged_by_streams;
use kavka_protocol::ErrorCode;
use kavka_shell::units::counted;

const LOST_STATE: &str = "If this topic was deleted, do not simply create it again. Its clients would \
     continue from an empty state, and a schema registry would give old ids to other schemas.";

/// A node sends these with its id as its client id.
const REQUESTS_OF_NODES: [&str; 7] = [
    "BrokerRegistration",
    "BrokerHeartbeat",
    "ControllerRegistration",
    "AlterPartition",
    "AllocateProducerIds",
    "AssignReplicasToDirs",
    "WriteTxnMarkers",
];
/// Failures of SCRAM. Its credentials are in the metadata, so they are the same on all brokers.
const FAULTS_OF_CREDENTIALS: [&str; 3] = [
    "the user has no credential",
    "the password of ",
    "the delegation token is unknown",
];

/// One refusal on all nodes.
struct Sum<'a> {
    nodes: BTreeSet<i32>,
    times: usize,
    age_ms: Option<i64>,
    example: &'a Example,
}

/// Kafka Streams deletes the records that it has processed, whether or not a mirror or a backup has them yet.
fn is_overtaken_by_streams(refusal: &Refusal, latest: &Example) -> bool {
    matches!(refusal.kind, RefusalKind::Error { code, .. } if code == ErrorCode::OffsetOutOfRange.code())
        && matches!(&refusal.subject, Some(Subject::Topic(name)) if is_purged_by_streams(name))
        && latest.client_id.starts_with("kavka-")
}

pub(super) fn findings(case: &Case<'_>, known: &[Finding]) -> Vec<Finding> {
    // The troubles of nodes, disks and partitions explain why leaders and coordinators are missing.
    let has_trouble = known
        .iter()
        .any(|it| it.level == Level::Trouble && it.kind <= Kind::InternalTopicMissing);
    let mut sums = BTreeMap::<&Refusal, Sum<'_>>::new();
    for reported in case.reported() {
        let TroubleKind::Refused {
            refusal,
            times,
            latest,
        } = reported.kind
        else {
            continue;
        };
        if let RefusalKind::Error {
            is_transient, code, ..
        } = refusal.kind
            && has_trouble
            && is_transient
            && code != ErrorCode::UnknownTopicOrPartition.code()
        {
            continue;
        }
        let message = latest.message.as_deref().unwrap_or_default();
        if schema_checks::explains(known, message) || is_overtaken_by_streams(refusal, latest) {
            continue;
        }
        let sum = sums.entry(refusal).or_insert(Sum {
            nodes: BTreeSet::new(),
            times: 0,
            age_ms: None,
            example: latest,
        });
        sum.nodes.insert(reported.node);
        sum.times = sum.times.saturating_add(*times as usize);
        sum.age_ms = sum.age_ms.max(reported.age_ms);
    }
    let mut sums = Vec::from_iter(sums);
    sums.sort_by_key(|(_, sum)| Reverse(sum.times));
    Vec::from_iter(sums.iter().map(|(refusal, sum)| {
        let finding = of_node(refusal, sum).unwrap_or_else(|| finding(case, refusal, sum));
        finding.since(sum.age_ms)
    }))
}

fn with_remedy_for_connections(case: &Case<'_>, finding: Finding, reason: &str, sum: &Sum<'_>) -> Finding {
    if FAULTS_OF_CREDENTIALS.iter().any(|words| reason.contains(words)) {
        return finding.step(
            "If its user or token was deleted on purpose, stop the client at that address. Otherwise correct \
             its name, password or mechanism, or set the user's password.",
        );
    }
    let remedy = match reason.ends_with("max.connections.per.ip") {
        true => "Close unused connections of that host, or raise max.connections.per.ip.",
        false => "Fix that cause, either in the client at that address or in the listener's settings.",
    };
    with_other_brokers(case, finding.step(remedy), &sum.nodes)
}

fn how_often(sum: &Sum<'_>) -> String {
    let (times, nodes) = (counted(sum.times, "time"), named("node", &sum.nodes));
    format!("It has lately happened {times}, on {nodes}")
}

/// Returns `None` unless the sender calls itself a node. No client's setting helps then.
fn of_node(refusal: &Refusal, sum: &Sum<'_>) -> Option<Finding> {
    let RefusalKind::Error { request, code, .. } = &refusal.kind else {
        return None;
    };
    let Example {
        client_id, address, ..
    } = sum.example;
    let by_own_id = || {
        client_id
            .parse()
            .ok()
            .filter(|_| REQUESTS_OF_NODES.contains(&request.as_str()))
    };
    let id = node_that_replicates_as(client_id).or_else(by_own_id)?;
    let error = ErrorCode::from_code(*code);
    let title = format!(
        "{} requests of node {id} keep failing with {error}.",
        name(request)
    );
    let user = refusal.user.as_deref().map(name).unwrap_or_default();
    let effect = format!("{}. The latest came from {user} at {address}.", how_often(sum));
    let step = match error {
        ErrorCode::ClusterAuthorizationFailed => {
            "Any client can claim a node's id, so first check that this is the node's user and address. Only \
             then give that user ClusterAction on the cluster."
        }
        _ => {
            "After an election or a restart this passes within a minute. If it stays, look at the log of that node."
        }
    };
    Some(Finding::new(Kind::RefusedNode, Level::Advice, title, effect).step(step))
}

fn finding(case: &Case<'_>, refusal: &Refusal, sum: &Sum<'_>) -> Finding {
    let Example {
        client_id,
        address,
        message,
    } = sum.example;
    let user = refusal.user.as_deref().map(name).unwrap_or_default();
    let count = how_often(sum);
    match &refusal.kind {
        RefusalKind::Error { request, code, .. } => {
            let error = ErrorCode::from_code(*code);
            let subject = match &refusal.subject {
                Some(Subject::Topic(topic)) => format!(" for the topic {}", name(topic)),
                Some(Subject::Group(group)) => format!(" for the group {}", name(group)),
                Some(Subject::TransactionalId(id)) => format!(" for the transactional id {}", name(id)),
                _ => String::new(),
            };
            let title = format!("{} requests{subject} keep failing with {error}.", name(request));
            let told = message.as_deref().unwrap_or(error.message());
            let effect = format!(
                "{count}. The latest came from the client {} of {user} at {address}, which was told: {told}",
                name(client_id)
            );
            let copies = &case.overview.mirrors.state.topics;
            let is_mirrored = matches!(&refusal.subject, Some(Subject::Topic(it)) if copies.contains_key(it));
            let step = match (&refusal.subject, error) {
                (Some(Subject::Topic(topic)), ErrorCode::UnknownTopicOrPartition)
                    if case.overview.own_topic(topic).is_some_and(OwnTopic::is_keyed) =>
                {
                    LOST_STATE
                }
                _ => remedy(request, error, is_mirrored),
            };
            let finding = Finding::new(Kind::RefusedRequests, Level::Advice, title, effect).step(step);
            match way_to_look(case, error, refusal.subject.as_ref()) {
                Some(command) => finding.step("If you need the present settings:").command(command),
                None => finding,
            }
        }
        RefusalKind::Throttle { quota } => {
            let title = format!(
                "The quota {} throttles the client {} of {user}.",
                name(quota),
                name(client_id)
            );
            let effect =
                format!("{count}. The client, lately at {address}, is made to wait, and may time out.");
            Finding::new(Kind::ThrottledClient, Level::Advice, title, effect)
                .step("If that is not wanted, raise or delete the quota with `kavka configs --alter`. It is among these:")
                .command(case.command("configs", "--describe --entity-type clients"))
                .command(case.command("configs", "--describe --entity-type users"))
                .command(case.command("configs", "--describe --entity-type users --entity-type clients"))
        }
        RefusalKind::Connection { listener } => {
            let reason = message
                .as_deref()
                .unwrap_or_default()
                .trim_end_matches([' ', '.']);
            let title = format!(
                "Connections to the listener {} keep failing: {reason}.",
                name(listener)
            );
            let effect = format!("{count}. The latest came from {address}.");
            let finding = Finding::new(Kind::FailedConnections, Level::Advice, title, effect);
            with_remedy_for_connections(case, finding, reason, sum)
        }
    }
}

fn with_other_brokers(case: &Case<'_>, finding: Finding, refusing: &BTreeSet<i32>) -> Finding {
    let brokers = case.overview.brokers.iter();
    let others = brokers.filter(|(id, broker)| broker.report.is_some() && !refusing.contains(id));
    match Vec::from_iter(others.map(|(id, _)| id)) {
        others if others.is_empty() => finding,
        others => finding.step(format!(
            "It does not happen on {}. If the client also goes there, the brokers differ, for example in the \
             users of sasl.jaas.config or in their key stores.",
            named("broker", others)
        )),
    }
}

fn way_to_look(case: &Case<'_>, error: ErrorCode, subject: Option<&Subject>) -> Option<String> {
    use ErrorCode::{CorruptMessage, InvalidRecord, InvalidTimestamp, MessageTooLarge, RecordListTooLarge};
    match (error, subject) {
        _ if error.name().ends_with("AUTHORIZATION_FAILED") => Some(case.command("acls", "--list")),
        (
            MessageTooLarge | RecordListTooLarge | InvalidRecord | InvalidTimestamp | CorruptMessage,
            Some(Subject::Topic(topic)),
        ) => Some(case.command("configs", &format!("--describe {}", flag("topic", topic)))),
        _ => None,
    }
}

/// Names the setting behind an error, where there is one.
fn remedy(request: &str, error: ErrorCode, is_mirrored: bool) -> &'static str {
    use ErrorCode::*;
    match error {
        PolicyViolation if request == "Produce" && is_mirrored => {
            "The topic is a read-only mirror. Make it writable with `kavka mirror promote`, or send the producer to \
             the source."
        }
        PolicyViolation if request == "Produce" => {
            "A topic is read-only while it is restored or mirrored. Start its producers when that has ended."
        }
        PolicyViolation if request == "DeleteRecords" => {
            "The topic is only compacted, or it is protected until you take it out of kavka.protected.topics."
        }
        PolicyViolation if request.ends_with("AlterConfigs") || request == "DeleteTopics" => {
            "If the topic is protected and the change is wanted, take it out of kavka.protected.topics."
        }
        MessageTooLarge => {
            "Raise the topic's max.message.bytes, or lower the producer's batch.size or the size of its \
             records."
        }
        RecordListTooLarge => "Raise the topic's segment.bytes, or lower the producer's batch.size.",
        InvalidRecord | CorruptMessage => {
            "Fix the producer. If the cleanup.policy is compact, each record needs a key."
        }
        InvalidTimestamp => {
            "Correct the producer's clock or timestamps, or raise the topic's message.timestamp.before.max.ms or \
             message.timestamp.after.max.ms."
        }
        UnknownTopicOrPartition | UnknownTopicId => {
            "Create the topic or add the partition, or correct the name in the client. A broker creates topics on \
             first use only with auto.create.topics.enable."
        }
        InvalidTopicException => {
            "Correct the topic's name in the client. Clients may not write to internal topics."
        }
        InvalidReplicationFactor => {
            "Start more brokers, or lower the replication factor or default.replication.factor."
        }
        NotEnoughReplicas | NotEnoughReplicasAfterAppend => {
            "Bring replicas in sync, or lower min.insync.replicas."
        }
        NotLeaderOrFollower => {
            "The client keeps arriving at the wrong broker. See whether each address in advertised.listeners leads \
             to its own broker from where the client runs, also through a load balancer, NAT or DNS."
        }
        NotCoordinator => {
            "If the coordinator's disk was full or has failed, this ends with that. Otherwise see whether each \
             address in advertised.listeners leads to its own broker from where the client runs."
        }
        RequestTimedOut => {
            "Look for a slow follower, disk or controller, or raise the client's request.timeout.ms."
        }
        OffsetOutOfRange => {
            "Reset the consumer's offsets or set its auto.offset.reset, and see whether retention is too short."
        }
        OffsetMetadataTooLarge => "Commit less metadata, or raise the brokers' offset.metadata.max.bytes.",
        InvalidCommitOffsetSize => {
            "Raise max.message.bytes of __consumer_offsets, or commit fewer partitions at once."
        }
        _ => remedy_for_member(error),
    }
}

/// Goes on with the errors of groups, transactions and logins.
fn remedy_for_member(error: ErrorCode) -> &'static str {
    use ErrorCode::*;
    match error {
        InvalidSessionTimeout => {
            "Put the consumer's session.timeout.ms between the brokers' group.min.session.timeout.ms and \
             group.max.session.timeout.ms."
        }
        InconsistentGroupProtocol => {
            "Give all members a common partition.assignment.strategy, or this one another group.id."
        }
        UnsupportedAssignor => {
            "Set the consumer's group.remote.assignor to one of the brokers' group.consumer.assignors."
        }
        GroupIdNotFound => "Give the client another group.id, if a group of another type has this one.",
        GroupMaxSizeReached => {
            "Run fewer members, or raise group.max.size, or group.TYPE.max.size for the group's type."
        }
        FencedInstanceId | UnreleasedInstanceId => "Give each consumer a group.instance.id of its own.",
        UnknownMemberId | FencedMemberEpoch | IllegalGeneration | RebalanceInProgress => {
            "Look for a member that stalls for longer than its max.poll.interval.ms or session.timeout.ms."
        }
        InvalidTransactionTimeout => {
            "Lower the producer's transaction.timeout.ms, or raise the brokers' transaction.max.timeout.ms."
        }
        ProducerFenced | InvalidProducerEpoch | InvalidTxnState => {
            "Give each producer a transactional.id of its own, and end transactions within transaction.timeout.ms."
        }
        ThrottlingQuotaExceeded => "Wait, or raise the quota controller_mutation_rate.",
        ListenerNotFound => "Give all brokers the same listeners.",
        UnsupportedSaslMechanism | IllegalSaslState => {
            "Match the client's security.protocol and sasl.mechanism to the listener."
        }
        UnsupportedVersion => {
            "Enable the feature with `kavka features`, or let the client use another group.protocol or version."
        }
        _ if error.name().ends_with("AUTHORIZATION_FAILED") => {
            "If that user is meant to do this, add an ACL or remove the one that denies it. The node's log names \
             the operation after \"is Denied\"."
        }
        _ => "Look at the log of that client, and at that of the node.",
    }
}

#[cfg(test)]
mod refusals_test {
    use super::super::diagnosis_test::{broker, diagnosis_of};
    use super::super::plight_of_clients;
    use super::*;
    use crate::overview::Overview;

    fn findings_for(kind: RefusalKind, client_id: &str, message: &str) -> Vec<Finding> {
        let refusal = Refusal {
            kind,
            user: None,
            subject: None,
        };
        let latest = Example {
            client_id: client_id.to_owned(),
            message: Some(message.to_owned()),
            ..Example::default()
        };
        let times = 20;
        let refused = TroubleKind::Refused {
            refusal,
            times,
            latest,
        };
        let mut findings = diagnosis_of(&Overview {
            brokers: [(1, broker(vec![refused])), (2, broker(Vec::new()))].into(),
            ..Overview::default()
        });
        findings.retain(|it| it.title.contains("keep failing"));
        findings
    }

    #[test]
    fn node_is_no_failing_client() {
        for (request, client_id, kind) in [
            ("Fetch", "raft-client-2", Kind::RefusedNode),
            ("Fetch", "broker-2-fetcher-0", Kind::RefusedNode),
            ("BrokerHeartbeat", "2", Kind::RefusedNode),
            ("Fetch", "2", Kind::RefusedRequests),
        ] {
            let error = RefusalKind::Error {
                request: request.to_owned(),
                code: ErrorCode::NotLeaderOrFollower.code(),
                is_transient: true,
            };
            let findings = findings_for(error, client_id, "");
            assert_eq!(findings[0].kind, kind);
            assert_eq!(
                plight_of_clients(&findings).is_some(),
                kind == Kind::RefusedRequests
            );
        }
    }

    #[test]
    fn client_id_alone_earns_no_rights() {
        let denial = RefusalKind::Error {
            request: "Fetch".to_owned(),
            code: ErrorCode::ClusterAuthorizationFailed.code(),
            is_transient: false,
        };
        let text = format!("{:?}", findings_for(denial, "broker-2-fetcher-0", "")[0]);
        assert!(text.contains("first check") && !text.contains("super.users"));
    }

    #[test]
    fn brokers_are_not_blamed_for_a_deleted_scram_user() {
        for (reason, may_differ) in [
            (
                "its login failed: the user has no credential for this mechanism",
                false,
            ),
            ("its login failed: Invalid username or password", true),
        ] {
            let listener = "CLIENT".to_owned();
            let findings = findings_for(RefusalKind::Connection { listener }, "", reason);
            assert_eq!(
                format!("{:?}", findings[0]).contains("brokers differ"),
                may_differ
            );
        }
    }
}
