//! Asks each part of the node for its troubles: conditions that an operator should know of, such as a full
//! disk or a lost quorum. `kavka status`, the console and the metrics show them.
//!
//! This must work best when the node is worst off. So it touches no disk, needs neither the quorum nor remote
//! storage, and waits only briefly for the coordinators and the controller.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use super::listener_troubles::add_listener_troubles;
use super::standbys;
use crate::{Broker, RequestContext};
use kavka_client::Address;
use kavka_concepts::activity::changes::THROTTLED_RATES;
use kavka_concepts::copy_append::{MARK, MARK_KEY, MIRROR_STATE_TOPIC};
use kavka_concepts::node_report::{NodeReport, SchemaCheckReport, TROUBLES_OF_A_KIND_MAX, TroubleKind};
use kavka_concepts::trouble_list::TroubleList;
use kavka_concepts::{ConfigResource, ConfigResourceType};
use kavka_config::support::is_security_class;
use kavka_config::topic_guards::covers;
use kavka_config::value::split_list;
use kavka_controller::settings::protection::protected_topics;
use kavka_controller::settings::topic_rules::RuleCheck;
use kavka_controller::topic_admin::topic_notes::left_with_two_replicas;
use kavka_log::label_of;
use kavka_metadata::{MetadataImage, notes};
use kavka_protocol::internal_topics::{TRANSACTION_STATE_TOPIC, is_internal};
use kavka_security::acl::{AclOperation, ResourceType};
use kavka_telemetry::complaints;

const WAIT_MAX: Duration = Duration::from_millis(250);
/// Stands for the id of a voter of which only the address is known.
const UNKNOWN_VOTER_ID: i32 = -1;
/// A certificate is reported from 30 days before it expires.
const CERTIFICATE_NOTICE_MS: i64 = 30 * 24 * 3_600_000;
/// What these modules log has a trouble or a finding of its own, which ends with its cause.
const MODULES_WITH_OWN_TROUBLES: [&str; 9] = [
    "log::cleaner::manager",
    "log::dirs::space",
    "log::segment::damage",
    "raft::network::transport",
    "remote::store::reading::jobs",
    "replica::tiering",
    "server::clock_watch",
    "share::dead_letters",
    "share::give_up_log",
];

/// Returns `None` if the user may not describe the cluster.
pub(crate) async fn broker_report(context: &RequestContext) -> Option<NodeReport> {
    if !context.has_cluster_permission(AclOperation::Describe) {
        return None;
    }
    let broker = &context.broker;
    let mut report = report(context, of_node(broker).await);
    let image = broker.metadata.image();
    let own = image.cluster.broker(broker.node_id);
    for endpoint in own.iter().flat_map(|own| &own.listeners) {
        let listener = (
            endpoint.name.to_string(),
            endpoint.host.to_string(),
            endpoint.port,
        );
        if *endpoint.name != *report.listener && broker.listener_use.is_only_asked(&endpoint.name) {
            report.unused_listeners.push(listener.clone());
        }
        report.listeners.push(listener);
    }
    let topic = image.topics.by_name(TRANSACTION_STATE_TOPIC);
    report.transaction_partitions = topic.map_or(0, |topic| topic.partitions.len());
    report.loaded_transaction_partitions = broker.transaction_coordinator.active_partitions();
    report.marks_without_state = marks_without_state(&image);
    if report.is_complete {
        report.growth = broker.clients.growth(report.now_ms);
        report.created_on_first_use = broker.auto_topic_creation.lately_created(&image, report.now_ms);
        let may_describe =
            |topic: &str| context.is_authorized_quietly(AclOperation::Describe, ResourceType::Topic, topic);
        report
            .created_on_first_use
            .retain(|(topic, _)| may_describe(topic));
    }
    report.schema_checks = Some(schema_checks(context, &report));
    report.self_healing = broker.healing_link.report.lock().clone();
    report.delays = broker.replica_manager.delays();
    report.produce_waits = broker.replica_manager.wait_meter().waits();
    report.is_throttle_reached = Some(broker.replica_manager.is_throttle_reached());
    report.lacks_durable_acks = !broker.current_config.load().kavka_durable_acks_enable;
    Some(report)
}

fn schema_checks(context: &RequestContext, report: &NodeReport) -> SchemaCheckReport {
    if !report.is_complete {
        return SchemaCheckReport::default();
    }
    let broker = &context.broker;
    let mut writers = broker.clients.unfit_writers(report.now_ms);
    writers.retain(|(_, topic, _)| {
        context.is_authorized_quietly(AclOperation::Describe, ResourceType::Topic, topic)
    });
    writers.truncate(TROUBLES_OF_A_KIND_MAX);
    let (config, image) = (broker.current_config.load(), broker.metadata.image());
    let is_unmatched = |entry: &&String| match entry.ends_with('*') {
        true => !image.topics.iter().any(|topic| covers(entry, &topic.name)),
        false => image.topics.by_name(entry).is_none(),
    };
    SchemaCheckReport {
        lists: config.schema_checks.by_key(),
        unmatched: config
            .schema_checks
            .checking_entries()
            .filter(is_unmatched)
            .cloned()
            .collect(),
        outage: broker.replica_manager.schema_link.outage(),
        writers,
    }
}

fn marks_without_state(image: &MetadataImage) -> Vec<String> {
    if image.topics.by_name(MIRROR_STATE_TOPIC).is_some() {
        return Vec::new();
    }
    let marked = image.configs.iter().filter(|(resource, configs)| {
        resource.resource_type == ConfigResourceType::Topic
            && configs
                .get(MARK_KEY)
                .is_some_and(|it| it.trim().parse() == Ok(MARK))
    });
    marked
        .take(TROUBLES_OF_A_KIND_MAX)
        .map(|(topic, _)| topic.name.to_string())
        .collect()
}

/// The caller has authorized the request. A node with both roles lists only the controller's troubles here,
/// because all its others are in its `broker_report`.
pub(crate) async fn controller_report(context: &RequestContext) -> NodeReport {
    let broker = &context.broker;
    let mut list = match broker.config.is_broker() {
        true => TroubleList::new(&*broker.clock),
        false => known_at_once(broker),
    };
    if let Some(controller) = &broker.controller {
        // If the controller is busy, the report goes without its part. No answer at all would make a sound
        // quorum look lost.
        let _ = tokio::time::timeout(WAIT_MAX, controller.add_troubles(&mut list)).await;
    }
    let mut report = report(context, list);
    let elected_ms = broker.raft.elected_ms();
    report.elected_ms_ago = elected_ms.map(|elected_ms| broker.clock.monotonic_ms() - elected_ms);
    report.standbys = Box::pin(standbys::reports(broker)).await;
    match report.is_complete {
        true => report.broken_rules = broken_rules(context),
        false => report.standbys.iter_mut().for_each(hide_configs),
    }
    report
}

fn broken_rules(context: &RequestContext) -> BTreeMap<String, Vec<String>> {
    let (image, mut broken) = (context.broker.metadata.image(), BTreeMap::<_, Vec<_>>::new());
    for (key, topic) in RuleCheck::new(&context.broker.config, &image).broken() {
        if broken
            .get(key)
            .is_none_or(|topics| topics.len() < TROUBLES_OF_A_KIND_MAX)
            && context.is_authorized_quietly(AclOperation::Describe, ResourceType::Topic, topic)
        {
            broken.entry(key.to_owned()).or_default().push(topic.to_owned());
        }
    }
    broken
}

fn hide_configs(report: &mut NodeReport) {
    report.protected_topics = None;
    report.topic_rules.iter_mut().for_each(BTreeMap::clear);
}

/// A report that says only what the node runs, protects and enforces.
pub(super) fn introduction(broker: &Broker) -> NodeReport {
    let image = broker.metadata.image();
    let protected = protected_topics(&broker.config, &image);
    NodeReport {
        node_id: broker.node_id,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        knows_maintenance: true,
        protected_topics: Some(protected.entries().cloned().collect()),
        topic_rules: Some(RuleCheck::new(&broker.config, &image).rules.settings().clone()),
        ..NodeReport::default()
    }
}

fn report(context: &RequestContext, list: TroubleList) -> NodeReport {
    let NodeReport { now_ms, troubles, .. } = list.into_report(context.broker.node_id);
    let mut report = NodeReport {
        now_ms,
        troubles,
        ..introduction(&context.broker)
    };
    report.cluster_id = context.broker.cluster_id.clone();
    report.listener = context.listener_name().to_owned();
    report.in_maintenance = Vec::from_iter(context.broker.metadata.image().configs.in_maintenance().clone());
    report.slow_broker = context.broker.metadata.image().configs.slow_broker();
    report.knows_newer_leaders = context.broker.metadata.has_hearsay();
    if context.broker.raft.lacks_room() {
        report.full_metadata_dir = Some(label_of(&context.broker.config.metadata_log_dir));
    }
    // Refusals name users and their addresses, and log lines quote configs.
    report.is_complete = context.has_cluster_permission(AclOperation::DescribeConfigs);
    if !report.is_complete {
        hide_configs(&mut report);
        let troubles = &mut report.troubles;
        troubles.retain(|it| {
            !matches!(
                it.kind,
                TroubleKind::Refused { .. } | TroubleKind::Complaint { .. }
            )
        });
    }
    report.registry_topics = notes::registry_topics(&context.broker.config, &context.broker.metadata.image());
    report
        .registry_topics
        .retain(|topic| context.is_authorized_quietly(AclOperation::Describe, ResourceType::Topic, topic));
    report.may_describe_transactions =
        context.is_authorized_on_all(AclOperation::Describe, ResourceType::TransactionalId);
    report
}

/// All troubles of the node, except those that `controller_report` gets from the active controller.
pub async fn of_node(broker: &Broker) -> TroubleList {
    let mut list = known_at_once(broker);
    if broker.config.is_broker() {
        let (groups, shares) = (&broker.group_coordinator, &broker.share_partitions);
        groups.add_troubles(&mut list, WAIT_MAX).await;
        shares.add_troubles(&mut list, WAIT_MAX).await;
    }
    list
}

/// The troubles for which no other task has to be asked.
pub fn known_at_once(broker: &Broker) -> TroubleList {
    let mut list = TroubleList::new(&*broker.clock);
    let (config, logs) = (&broker.config, broker.replica_manager.log_manager());
    add_lost_quorum(&mut list, broker);
    add_certificates(&mut list, broker);
    if let Some(doubt) = broker.node_clock.doubt() {
        list.add(None, TroubleKind::ClockInDoubt { doubt });
    }
    add_complaints(&mut list);
    broker.refusals.add_troubles(&mut list);
    // A node that is only a controller writes to no directory but that of the metadata log.
    let is_in_use = |dir: &Path| config.is_broker() || dir == config.metadata_log_dir;
    logs.add_full_dirs(&mut list, &is_in_use);
    if config.is_broker() {
        let image = broker.metadata.image();
        logs.add_failed_dirs(&mut list);
        logs.add_damaged_ranges(&mut list, |log, offsets| {
            broker.replica_manager.is_damage_in_store(log, offsets)
        });
        logs.add_shortened_logs(&mut list);
        logs.add_misdated_logs(&mut list);
        let has_cleaner = config.log_cleaner_enable && broker.current_config.load().log_cleaner_threads > 0;
        logs.add_uncompacted_logs(&mut list, has_cleaner);
        broker.replica_manager.add_troubles(&mut list);
        add_listener_troubles(&mut list, &image, &config.inter_broker_listener_name);
        add_unreachable_min_isrs(&mut list, broker.node_id, &image);
        add_topics_with_two_replicas(&mut list, broker.node_id, &image);
        add_uncreated_internal_topics(&mut list, broker, &image);
        add_throttles(&mut list, broker.node_id, &image);
        add_stale_cordons(&mut list, broker, &image);
        for kind in ignored_security_classes(broker.node_id, &image) {
            list.add(None, kind);
        }
    }
    list
}

fn add_complaints(list: &mut TroubleList) {
    for complaint in complaints::present() {
        let is_of = |module: &&str| complaint.module.strip_prefix("kavka::") == Some(module);
        if !MODULES_WITH_OWN_TROUBLES.iter().any(is_of) {
            let kind = TroubleKind::Complaint {
                module: complaint.module.to_owned(),
                text: complaint.text,
                is_error: complaint.is_error,
                times: complaint.times,
            };
            list.add(Some(list.monotonic_ms - complaint.age_ms), kind);
        }
    }
}

/// The broker that leads a topic's first partition speaks for the topic.
fn add_unreachable_min_isrs(list: &mut TroubleList, node_id: i32, image: &MetadataImage) {
    for (resource, configs) in image.configs.iter() {
        if resource.resource_type == ConfigResourceType::Topic
            && let Some(Ok(min_isr)) = configs.get("min.insync.replicas").map(|text| text.trim().parse())
            && let Some(topic) = image.topics.by_name(&resource.name)
            && let Some(first) = topic.partitions.get(&0).filter(|first| first.leader == node_id)
            && min_isr > first.replicas.len()
            // The coordinators' topics get this config from a default.
            && !is_internal(&topic.name)
        {
            let (topic, replicas) = (topic.name.to_string(), first.replicas.len());
            list.add(
                None,
                TroubleKind::MinIsrAboveReplicas {
                    topic,
                    min_isr,
                    replicas,
                },
            );
        }
    }
}

fn add_topics_with_two_replicas(list: &mut TroubleList, node_id: i32, image: &MetadataImage) {
    for topic in left_with_two_replicas(image).filter(|_| image.cluster.brokers.len() > 2) {
        if topic
            .partitions
            .get(&0)
            .is_some_and(|first| first.leader == node_id)
        {
            let topic = topic.name.to_string();
            list.add(None, TroubleKind::TwoReplicas { topic });
        }
    }
}

fn add_lost_quorum(list: &mut TroubleList, broker: &Broker) {
    let Some(since_ms) = broker.raft.contact_lost_ms() else {
        return;
    };
    let voters = voter_addresses(broker);
    list.add(Some(since_ms), TroubleKind::NoQuorum { voters });
}

/// Returns the id and the address of each voter, or the bootstrap servers if the node knows no voter.
fn voter_addresses(broker: &Broker) -> Vec<(i32, String)> {
    let (config, known) = (&broker.config, broker.raft.voters());
    let address = |host: &str, port: u16| Address::new(host, port).to_string();
    let mut voters = Vec::new();
    for voter in known.nodes() {
        let mut endpoints = voter.endpoints.iter();
        let used = endpoints.find(|endpoint| *endpoint.name == *config.controller_listener_name());
        if let Some(endpoint) = used.or(voter.endpoints.first()) {
            voters.push((voter.key.id, address(&endpoint.host, endpoint.port)));
        }
    }
    if voters.is_empty() {
        let servers = config.controller_quorum_bootstrap_servers.iter();
        voters.extend(servers.map(|(host, port)| (UNKNOWN_VOTER_ID, address(host, *port))));
    }
    voters
}

/// Adds the topics of the coordinators whose creation has failed, and which still do not exist.
fn add_uncreated_internal_topics(list: &mut TroubleList, broker: &Broker, image: &MetadataImage) {
    for (topic, failure) in &*broker.auto_topic_creation.internal_failures.lock() {
        if image.topics.by_name(topic).is_none() {
            failure.add_to(list, topic, image.cluster.brokers.len());
        }
    }
}

fn add_certificates(list: &mut TroubleList, broker: &Broker) {
    for listener in broker.tls.open_listeners() {
        let Some(end) = listener.certificate_end() else {
            continue;
        };
        if end.expires_ms < list.now_ms + CERTIFICATE_NOTICE_MS {
            let kind = TroubleKind::CertificateExpires {
                listener: listener.name.clone(),
                expires_ms: end.expires_ms,
                file: end.file,
                issuer: end.issuer,
            };
            list.add(None, kind);
        }
    }
}

fn add_throttles(list: &mut TroubleList, node_id: i32, image: &MetadataImage) {
    for (resource, is_default) in [
        (ConfigResource::broker(node_id), false),
        (ConfigResource::broker_default(), true),
    ] {
        let rate = |key: &str| image.configs.get(&resource)?.get(key)?.trim().parse::<i64>().ok();
        // Kafka's default of `i64::MAX` means no limit.
        let limits = THROTTLED_RATES
            .into_iter()
            .filter(|key| rate(key).is_some_and(|rate| rate < i64::MAX));
        let keys = Vec::from_iter(limits.map(str::to_owned));
        if !keys.is_empty() {
            list.add(None, TroubleKind::Throttle { keys, is_default });
        }
    }
}

/// Adds each path in `cordoned.log.dirs` that is not one of this broker's log directories.
fn add_stale_cordons(list: &mut TroubleList, broker: &Broker, image: &MetadataImage) {
    let stored = image.configs.get(&ConfigResource::broker(broker.node_id));
    let cordoned = stored.and_then(|stored| stored.get("cordoned.log.dirs"));
    for path in cordoned.map(|text| split_list(text)).unwrap_or_default() {
        // The paths are compared as texts, as they are when the config is validated.
        let is_log_dir = broker
            .config
            .log_dirs
            .iter()
            .any(|dir| dir.as_os_str() == path.as_str());
        let means_all_dirs = path == "*";
        if !is_log_dir && !means_all_dirs {
            list.add(None, TroubleKind::StaleCordon { path });
        }
    }
}

/// In the file such a class stops the start. One that Apache Kafka has stored must not, because only a
/// running cluster can delete it.
fn ignored_security_classes(node_id: i32, image: &MetadataImage) -> Vec<TroubleKind> {
    let mut kinds = Vec::new();
    for (resource, is_default) in [
        (ConfigResource::broker(node_id), false),
        (ConfigResource::broker_default(), true),
    ] {
        let Some(stored) = image.configs.get(&resource) else {
            continue;
        };
        for (key, text) in stored.iter() {
            if is_security_class(key, text) {
                let key = key.clone();
                kinds.push(TroubleKind::SecurityClassIgnored { key, is_default });
            }
        }
    }
    kinds
}

#[cfg(test)]
#[path = "troubles_test.rs"]
mod troubles_test;
