//! Asks each part of the node for its metrics, and adds those of the node as a whole.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::sync::watch;

use super::group_lag;
use crate::api::Broker;
use crate::metadata::lifecycle::broker_lifecycle::BrokerState;
use crate::metadata::lifecycle::broker_lifecycle_manager::BrokerLifecycleStatus;
use crate::metrics::{Page, RecentRate, Registry, process};
use crate::network::{SocketServer, login};
use crate::server::NodeEnvironment;
use crate::server::broker_listeners::BrokerListeners;

/// It is set when the broker begins to register.
pub(in crate::server) type BrokerStatus = Arc<OnceLock<watch::Receiver<BrokerLifecycleStatus>>>;

pub(in crate::server) fn registry(
    node: &NodeEnvironment,
    broker: Arc<Broker>,
    sockets: &SocketServer,
    listeners: Arc<BrokerListeners>,
    status: BrokerStatus,
) -> Registry {
    let (requests, connections) = (sockets.request_metrics(), sockets.connection_limits());
    let (is_broker, bulk) = (node.config.is_broker(), node.bulk.clone());
    let threads = RequestThreads::new(if is_broker { &node.data } else { &node.control });
    let server_type = if is_broker {
        "KafkaServer"
    } else {
        "ControllerServer"
    };
    let mut registry = Registry::default();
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
        broker.raft.write_metrics(page);
        if let Some(controller) = &broker.controller {
            controller.collect_metrics(page);
        }
        if is_broker {
            let state = status
                .get()
                .map_or(BrokerState::Starting, |status| status.borrow().state);
            page.value(
                ("kafka.server", server_type, "BrokerState"),
                f64::from(state as u8),
            );
            broker.group_coordinator.collect_metrics(page);
            group_lag::collect_metrics(&broker, &bulk, page);
            broker.replica_manager.log_manager().collect_metrics(page);
            broker.replica_manager.collect_metrics(page);
            broker.share_coordinator.collect_metrics(page);
            broker.share_partitions.collect_metrics(page);
            broker.client_metrics.collect_metrics(page);
        }
    });
    registry
}

/// The threads that serve requests. They do the work of Kafka's network threads and of its handlers.
struct RequestThreads {
    runtime: Handle,
    began: Instant,
    busy_before: Duration,
    idle_nanoseconds: AtomicU64,
    idle_share: RecentRate,
}

impl RequestThreads {
    fn new(runtime: &Handle) -> Self {
        Self {
            runtime: runtime.clone(),
            began: Instant::now(),
            busy_before: average_busy_time(runtime),
            idle_nanoseconds: AtomicU64::new(0),
            idle_share: RecentRate::default(),
        }
    }

    fn collect_metrics(&self, page: &mut Page) {
        let busy = average_busy_time(&self.runtime).saturating_sub(self.busy_before);
        let idle = self.began.elapsed().saturating_sub(busy).as_nanos() as u64;
        // A thread reports its work afterwards, which must not make the count fall.
        let idle = self.idle_nanoseconds.fetch_max(idle, Ordering::Relaxed).max(idle) as f64;
        let handlers = (
            "kafka.server",
            "KafkaRequestHandlerPool",
            "RequestHandlerAvgIdlePercent",
        );
        page.counter(handlers, [(&[][..], idle)]);
        let share = self.idle_share.of(idle / 1e9).min(1.0);
        page.value(
            ("kafka.network", "SocketServer", "NetworkProcessorAvgIdlePercent"),
            share,
        );
        let waiting = self.runtime.metrics().global_queue_depth() as f64;
        page.value(("kafka.network", "RequestChannel", "RequestQueueSize"), waiting);
    }
}

fn average_busy_time(runtime: &Handle) -> Duration {
    let metrics = runtime.metrics();
    let workers = metrics.num_workers().max(1);
    let times = (0..workers).map(|worker| metrics.worker_total_busy_duration(worker));
    times.sum::<Duration>() / workers as u32
}
