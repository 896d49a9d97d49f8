//! Asks each part of the node for its metrics, and adds those of the node as a whole.

use std::sync::Arc;

use tokio::runtime::Handle;

use super::group_lag;
use super::request_threads::RequestThreads;
use crate::NodeEnvironment;
use crate::broker_listeners::BrokerListeners;
use kavka_api::Broker;
use kavka_api::cluster::troubles;
use kavka_metrics::{Page, Registry, lower_priority, process};
use kavka_network::{SocketServer, login};

pub(crate) fn registry(
    node: &NodeEnvironment,
    broker: Arc<Broker>,
    sockets: &SocketServer,
    listeners: Arc<BrokerListeners>,
) -> Registry {
    let (requests, connections) = (sockets.request_metrics(), sockets.connection_limits());
    // The collectors that ask other parts or other brokers do so on the runtime `data`. The `DiskGate` keeps
    // one worker of that runtime away from the disks, so the collectors' timeouts fire even if a disk stalls.
    let (is_broker, data) = (node.config.is_broker(), node.data.clone());
    let threads = RequestThreads::new(if is_broker { &node.data } else { &node.control });
    let server_type = if is_broker {
        "KafkaServer"
    } else {
        "ControllerServer"
    };
    let (progress, mut registry) = (node.progress.clone(), Registry::default());
    let histories = group_lag::EndHistories::default();
    registry.add(move |page| {
        process::collect_metrics(server_type, page);
        page.text_value(
            ("kafka.server", server_type, "ClusterId"),
            "id",
            &broker.cluster_id,
        );
        threads.collect_metrics(page);
        login::collect_metrics(&listeners.logins(), &broker.tls, page);
        requests.collect_metrics(page);
        connections.collect_metrics(page, broker.clock.monotonic_ms());
        broker.quotas.collect_metrics(page);
        if is_broker {
            broker.share_partitions.collect_metrics(page);
            broker.client_metrics.collect_metrics(page);
        }
        collect_troubles(&broker, &data, page);
        // From here on this thread gives way to others. The collectors above must not, because they hold
        // locks that many requests need.
        lower_priority();
        broker.raft.write_metrics(page);
        broker.replica_manager.log_manager().collect_space_metrics(page);
        collect_certificate_ends(&broker, page);
        if let Some(controller) = &broker.controller {
            controller.collect_metrics(page);
        }
        if is_broker {
            page.value(
                ("kafka.server", server_type, "BrokerState"),
                f64::from(progress.broker_state() as u8),
            );
            broker.group_coordinator.collect_metrics(page);
            group_lag::collect_metrics(&broker, &data, &histories, page);
            broker.replica_manager.log_manager().collect_metrics(page);
            broker.replica_manager.collect_metrics(page);
            broker.share_coordinator.collect_metrics(page);
        }
    });
    registry
}

/// Writes, for each kind of trouble that the node finds in itself, how many there are and the age of the
/// oldest. This blocks while the coordinators are asked on `runtime`.
fn collect_troubles(broker: &Broker, runtime: &Handle, page: &mut Page) {
    let measures = runtime.block_on(troubles::of_node(broker)).measures();
    let rows = measures.map(|(kind, values)| ([("kind", kind)], values));
    // Each row has two values, the count and the age, and each of them goes into a gauge of its own.
    for (column, name) in ["Present", "OldestSeconds"].into_iter().enumerate() {
        let samples = rows.iter().map(|(labels, values)| (&labels[..], values[column]));
        page.gauge(("kavka.node", "Troubles", name), samples);
    }
}

fn collect_certificate_ends(broker: &Broker, page: &mut Page) {
    let (listeners, now_ms) = (broker.tls.open_listeners(), broker.clock.now_ms());
    let rows = Vec::from_iter(listeners.iter().filter_map(|listener| {
        let left_ms = listener.certificate_end()?.expires_ms.saturating_sub(now_ms);
        Some(([("listener", listener.name.as_str())], (left_ms / 1000) as f64))
    }));
    let samples = rows.iter().map(|(labels, seconds)| (&labels[..], *seconds));
    page.gauge(("kavka.node", "Certificate", "SecondsLeft"), samples);
}
