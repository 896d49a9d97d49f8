//! Asks each part of the node for its troubles, for `kavka status`, the console and the metrics.
//!
//! This must work best when the node is worst off. So it touches no disk, needs neither the quorum nor the
//! store, and waits only briefly for the coordinators.

use std::time::Duration;

use crate::api::{Broker, RequestContext};
use crate::client::Address;
use crate::common::node_report::{NodeReport, TroubleKind};
use crate::common::trouble_list::TroubleList;
use crate::config::value::split_list;
use crate::metadata::{ConfigResource, MetadataImage};
use crate::protocol::internal_topics::TRANSACTION_STATE_TOPIC;
use crate::security::acl::{AclOperation, ResourceType};

const COORDINATOR_PATIENCE: Duration = Duration::from_millis(250);
const CERTIFICATE_NOTICE_MS: i64 = 30 * 24 * 3_600_000;
const THROTTLES: [&str; 3] = [
    "leader.replication.throttled.rate",
    "follower.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];

/// Returns `None` if the user may not describe the cluster.
pub(in crate::api) async fn broker_report(context: &RequestContext) -> Option<NodeReport> {
    if !context.has_cluster_permission(AclOperation::Describe) {
        return None;
    }
    let broker = &context.broker;
    let mut report = report(context, of_node(broker).await);
    let image = broker.metadata.image();
    let topic = image.topics.by_name(TRANSACTION_STATE_TOPIC);
    report.transaction_partitions = topic.map_or(0, |topic| topic.partitions.len());
    report.loaded_transaction_partitions = broker.transaction_coordinator.active_partitions();
    Some(report)
}

/// The caller has authorized the request. A node with both roles reports what they share as a broker.
pub(in crate::api) async fn controller_report(context: &RequestContext) -> NodeReport {
    let broker = &context.broker;
    let mut list = match broker.config.is_broker() {
        true => TroubleList::new(&*broker.clock),
        false => known_at_once(broker),
    };
    if let Some(controller) = &broker.controller {
        // A busy controller must not make a sound quorum look lost.
        let _ = tokio::time::timeout(COORDINATOR_PATIENCE, controller.add_troubles(&mut list)).await;
    }
    report(context, list)
}

fn report(context: &RequestContext, list: TroubleList) -> NodeReport {
    let mut report = list.into_report(context.broker.node_id);
    report.may_describe_transactions =
        context.is_authorized_on_all(AclOperation::Describe, ResourceType::TransactionalId);
    report
}

/// All troubles but the partitions that the active controller lets wait.
pub(crate) async fn of_node(broker: &Broker) -> TroubleList {
    let mut list = known_at_once(broker);
    if broker.config.is_broker() {
        let (groups, shares) = (&broker.group_coordinator, &broker.share_partitions);
        groups.add_troubles(&mut list, COORDINATOR_PATIENCE).await;
        shares.add_troubles(&mut list, COORDINATOR_PATIENCE).await;
    }
    list
}

/// The troubles for which no other task has to be asked.
pub(crate) fn known_at_once(broker: &Broker) -> TroubleList {
    let mut list = TroubleList::new(&*broker.clock);
    let (config, logs) = (&broker.config, broker.replica_manager.log_manager());
    add_lost_quorum(&mut list, broker);
    add_certificates(&mut list, broker);
    logs.add_full_dirs(&mut list, &|dir| {
        config.is_broker() || dir == config.metadata_log_dir
    });
    if config.is_broker() {
        let image = broker.metadata.image();
        logs.add_failed_dirs(&mut list);
        logs.add_damaged_ranges(&mut list);
        broker.replica_manager.add_troubles(&mut list);
        for (topic, failure) in &*broker.auto_topic_creation.internal_failures.lock() {
            if image.topics.by_name(topic).is_none() {
                failure.add_to(&mut list, topic, image.cluster.brokers.len());
            }
        }
        add_throttles(&mut list, broker.node_id, &image);
        add_stale_cordons(&mut list, broker, &image);
    }
    list
}

fn add_lost_quorum(list: &mut TroubleList, broker: &Broker) {
    let Some(since_ms) = broker.raft.contact_lost_ms() else {
        return;
    };
    let (config, known) = (&broker.config, broker.raft.voters());
    let address = |host: &str, port: u16| Address::new(host, port).to_string();
    let mut voters = Vec::from_iter(known.nodes().filter_map(|voter| {
        let mut endpoints = voter.endpoints.iter();
        let used = endpoints.find(|endpoint| *endpoint.name == *config.controller_listener_name());
        let endpoint = used.or(voter.endpoints.first())?;
        Some((voter.key.id, address(&endpoint.host, endpoint.port)))
    }));
    if voters.is_empty() {
        let servers = config.controller_quorum_bootstrap_servers.iter();
        voters.extend(servers.map(|(host, port)| (-1, address(host, *port))));
    }
    list.add(Some(since_ms), TroubleKind::NoQuorum { voters });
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
        let limits = THROTTLES
            .into_iter()
            .filter(|key| rate(key).is_some_and(|rate| rate < i64::MAX));
        let keys = Vec::from_iter(limits.map(str::to_owned));
        if !keys.is_empty() {
            list.add(None, TroubleKind::Throttle { keys, is_default });
        }
    }
}

fn add_stale_cordons(list: &mut TroubleList, broker: &Broker, image: &MetadataImage) {
    let stored = image.configs.get(&ConfigResource::broker(broker.node_id));
    let cordoned = stored.and_then(|stored| stored.get("cordoned.log.dirs"));
    for path in cordoned.map(|text| split_list(text)).unwrap_or_default() {
        // As in the check of a configuration, the texts are compared.
        let mut dirs = broker.config.log_dirs.iter();
        if path != "*" && !dirs.any(|dir| dir.as_os_str() == path.as_str()) {
            list.add(None, TroubleKind::StaleCordon { path });
        }
    }
}
