//! Opens the ports that serve metrics.
//!
//! ```text
//! collectors    asks each part of the node for its metrics (with `request_threads`)
//!   group_lag   compares committed offsets with the ends of their partitions (with `end_history`)
//! agent/        stands in for the Prometheus JMX agent that the JVM's options name
//! ```
//!
//! The ports have a thread of their own, so that neither a large page nor a TLS handshake delays a request.

mod agent;
mod collectors;
mod end_history;
mod group_lag;
mod request_threads;

use std::net::TcpListener;
use std::sync::Arc;

use tokio::runtime::{Builder, Runtime};

use super::{NodeEnvironment, ServerError};
use kavka_http::{HttpServer, MetricsServer};
use kavka_metrics::Registry;

pub(super) use agent::{AgentOption, agents_of_process};
pub(super) use collectors::registry;

/// The ports close when this is dropped.
pub(super) struct Monitoring {
    _own: Option<MetricsServer>,
    _agents: Vec<HttpServer>,
    _runtime: HttpRuntime,
}

/// Shuts its runtime down without waiting, because dropping a plain runtime within a task panics.
struct HttpRuntime(Option<Runtime>);

impl Drop for HttpRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

impl Monitoring {
    /// Returns `None` if the node has no such port. Then `registry` is not called, and nothing is measured.
    /// `own` is kavka's own port for metrics, as opposed to those of the agents.
    pub(super) fn start(
        node: &NodeEnvironment,
        own: Option<TcpListener>,
        registry: impl FnOnce() -> Registry,
    ) -> Result<Option<Self>, ServerError> {
        let agents = Vec::from_iter(
            node.jmx_agents
                .iter()
                .filter_map(|agent| agent.open(&node.config)),
        );
        if own.is_none() && agents.is_empty() {
            return Ok(None);
        }
        let serve = || {
            let mut builder = Builder::new_multi_thread();
            let runtime = builder
                .worker_threads(1)
                .thread_name("kavka-http")
                .enable_all()
                .build()?;
            let (handle, runtime) = (runtime.handle().clone(), HttpRuntime(Some(runtime)));
            let registry = Arc::new(registry());
            let own = own.map(|listener| MetricsServer::start(listener, registry.clone(), &handle));
            let agents = agents
                .into_iter()
                .map(|agent| agent.serve(registry.clone(), &handle));
            Ok(Some(Self {
                _own: own.transpose()?,
                _agents: agents.collect::<std::io::Result<_>>()?,
                _runtime: runtime,
            }))
        };
        serve().map_err(ServerError::system("serve its metrics"))
    }
}
