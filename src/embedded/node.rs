//! The thread that runs one node of an embedded cluster.

use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::sync::oneshot;

use super::Error;
use kavka_config::KafkaConfig;
use kavka_metadata::MetadataCache;
use kavka_server::ServerError;
use kavka_server::local_cluster::run_embedded;

pub(super) struct EmbeddedNode {
    config: KafkaConfig,
    run: Option<NodeRun>,
}

/// A running node, from its start to the next stop.
struct NodeRun {
    thread: JoinHandle<Result<(), ServerError>>,
    /// Stops the node. The value is the time that the broker gets to hand its partitions over.
    stop: Option<oneshot::Sender<Duration>>,
    /// The node's thread sets this once the node serves clients.
    metadata: Arc<OnceLock<MetadataCache>>,
}

impl EmbeddedNode {
    pub(super) fn new(config: KafkaConfig) -> Self {
        Self { config, run: None }
    }

    pub(super) fn id(&self) -> i32 {
        self.config.node_id
    }

    pub(super) fn is_launched(&self) -> bool {
        self.run.is_some()
    }

    pub(super) fn launch(&mut self) -> Result<(), Error> {
        if self.is_launched() {
            return Ok(());
        }
        let (stop, stopped) = oneshot::channel();
        let metadata = Arc::new(OnceLock::new());
        let (config, shared) = (self.config.clone(), Arc::clone(&metadata));
        let run = move || {
            let started = move |cache| drop(shared.set(cache));
            // If the sender is dropped, the node stops without a handover.
            let stop_request = async { stopped.await.unwrap_or_default() };
            run_embedded(config, Box::new(started), Box::pin(stop_request))
        };
        let thread = std::thread::Builder::new().name(format!("kavka-node-{}", self.id()));
        self.run = Some(NodeRun {
            thread: thread.spawn(run)?,
            stop: Some(stop),
            metadata,
        });
        Ok(())
    }

    /// True if the node serves clients and lists these brokers to them. If the node's thread has ended, this
    /// joins it and returns its error.
    pub(super) fn check_serving(&mut self, brokers: &[i32]) -> Result<bool, Error> {
        if self.run.as_ref().is_some_and(|run| run.thread.is_finished()) {
            self.wait_for_end()?;
        }
        let metadata = self.run.as_ref().and_then(|run| run.metadata.get());
        Ok(metadata.is_some_and(|cache| brokers.iter().all(|id| cache.load().cluster.is_active(*id))))
    }

    pub(super) fn ask_to_stop(&mut self, handover_timeout: Duration) {
        if let Some(stop) = self.run.as_mut().and_then(|run| run.stop.take()) {
            // A node that has ended no longer listens.
            let _ = stop.send(handover_timeout);
        }
    }

    pub(super) fn wait_for_end(&mut self) -> Result<(), Error> {
        let Some(run) = self.run.take() else { return Ok(()) };
        let panicked = |_| Err(ServerError::Fatal("its thread has panicked".to_owned()));
        run.thread
            .join()
            .unwrap_or_else(panicked)
            .map_err(|source| Error::Node {
                id: self.id(),
                source: Box::new(source),
            })
    }
}

impl std::fmt::Debug for EmbeddedNode {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "node {}", self.id())
    }
}
