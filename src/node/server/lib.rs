//! Runs a node: creates its threads, builds its parts by `process.roles`, and waits for a signal.
//!
//! A node has three runtimes. `data` serves clients and replication. `bulk` takes large requests and remote
//! storage. `control` has the controller and the heartbeats, so that neither clients nor a slow disk delay
//! those. Raft and the loader have a thread each.

mod broker_listeners;
mod claims;
mod clock_watch;
pub mod cluster_checks;
mod cluster_safeguards;
mod control_plane;
mod dynamic_config;
mod fatal;
pub mod formatting;
mod listeners;
pub mod local_cluster;
mod log_tasks;
mod monitoring;
mod node;
mod observation;
mod progress;
mod publishers;
mod registration;
mod rehearsal;
pub mod sasl;
pub mod security;
mod services;
mod setting_warnings;
mod storage;
mod tiered_topics;

use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime};
use uuid::Uuid;

use kavka_activity::node_view::{NodeView, Observer};
use kavka_buckets::Bucket;
use kavka_concepts::clocks::NodeClock;
use kavka_config::{ConfigError, KafkaConfig};
use kavka_io::clock::{Clock, SystemClock};
use kavka_io::disk::Disk;
use kavka_io::{lookout, signals};
use kavka_log::LogError;
use kavka_log::meta_properties::MetaPropertiesError;
use kavka_network::NetworkError;
use kavka_network::descriptors::{self, DescriptorBudget};
use kavka_raft::RaftError;
use kavka_telemetry::warn;

use fatal::Fatal;
use node::Node;
use observation::Observation;
pub use progress::NodeProgress;
pub use rehearsal::Reread;

/// The reason why a node does not start or ends by itself.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    MetaProperties(#[from] MetaPropertiesError),
    #[error(transparent)]
    Network(#[from] NetworkError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Raft(#[from] RaftError),
    #[error("cannot serve metrics on {address}: {source}")]
    Metrics { address: String, source: io::Error },
    #[error("cannot {action}: {source}")]
    System { action: &'static str, source: io::Error },
    #[error("{0}")]
    Unsupported(String),
    #[error("the node cannot go on: {0}")]
    Fatal(String),
}

impl ServerError {
    fn system(action: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::System { action, source }
    }
}

/// Kafka's broker waits as long for its controlled shutdown.
const CONTROLLED_SHUTDOWN_MAX: Duration = Duration::from_secs(300);
const CONTROL_THREADS: usize = 3;
/// With a second thread, one bulky request does not delay all others. Each thread adds to the peak
/// of memory.
const BULK_THREADS: RangeInclusive<usize> = 2..=4;
/// The threads of the blocking pool do file I/O that may hang. Each stalled disk can hold up to 56 of them.
const BLOCKING_THREADS_MAX: usize = 448;
/// A thread of the blocking pool ends after this long without a job. The pool gives jobs to its idle threads
/// in turn, so with a longer time a few jobs a second would keep all threads of a burst alive, with their
/// stacks and buffers.
const BLOCKING_THREAD_IDLE_MAX: Duration = Duration::from_millis(100);

/// The things from which every part of the node is built.
struct NodeEnvironment {
    config: Arc<KafkaConfig>,
    descriptors: DescriptorBudget,
    disk: Arc<dyn Disk>,
    clock: Arc<NodeClock>,
    security: security::NodeSecurity,
    control: Handle,
    data: Handle,
    bulk: Handle,
    /// Any part of the node can end it through this, with a reason.
    fatal: Fatal,
    broker_incarnation: Uuid,
    progress: Arc<NodeProgress>,
    /// With `None`, the next start gets the same properties as this one.
    reread: Option<Reread>,
    /// The Prometheus JMX agents for which the node stands in.
    jmx_agents: Vec<monitoring::AgentOption>,
    /// The simulation's remote storage, in place of the one that the settings name.
    bucket: Option<Arc<dyn Bucket>>,
}

impl NodeEnvironment {
    fn new(
        config: Arc<KafkaConfig>,
        descriptors: DescriptorBudget,
        disk: Arc<dyn Disk>,
        clock: Arc<dyn Clock>,
        [control, data, bulk]: [Handle; 3],
    ) -> Result<Self, ServerError> {
        Ok(Self {
            security: security::NodeSecurity::new(&config, &clock)?,
            clock: clock_watch::node_clock(&config, clock),
            config,
            descriptors,
            disk,
            control,
            data,
            bulk,
            fatal: Fatal::new(),
            broker_incarnation: Uuid::from_u128(fastrand::u128(..)),
            progress: Arc::default(),
            reread: None,
            jmx_agents: Vec::new(),
            bucket: None,
        })
    }
}

/// Runs a formatted node until a signal stops it or it fails. Each of `observers`, such as the console, gets
/// a view of the node once it serves. Measuring requests costs time, so `measures_requests` is only for a
/// console's graphs.
pub fn run(
    config: KafkaConfig,
    disk: Arc<dyn Disk>,
    reread: Option<Reread>,
    observers: Vec<Observer>,
    measures_requests: bool,
    progress: Arc<NodeProgress>,
) -> Result<(), ServerError> {
    // Until this is dropped, a thread gives the heap's freed memory back to the system.
    let _trimming = kavka_io::platform::start_trimming();
    run_on_own_threads(config, disk, async |mut environment| {
        environment.progress = progress;
        environment.reread = reread;
        environment.jmx_agents = monitoring::agents_of_process();
        // The signals are caught before the node is built, so that one during the start is not lost.
        let mut signals =
            signals::StopSignals::listen().map_err(ServerError::system("listen for signals"))?;
        let stop = async {
            signals.received().await;
            CONTROLLED_SHUTDOWN_MAX
        };
        let node = Node::build(environment)?;
        let view = (!observers.is_empty())
            .then(|| Arc::new(node.observation(measures_requests)) as Arc<dyn NodeView>);
        let started = |_metadata| {
            if let Some(view) = view {
                observers.into_iter().for_each(|observer| observer(view.clone()));
            }
        };
        node.run_until(started, stop).await
    })
}

/// Raises the limit of open files, and shares out what the HTTP ports of this process leave of it.
fn share_descriptors(config: &KafkaConfig) -> DescriptorBudget {
    const LOW_LIMIT: u64 = 1024;
    let limit = descriptors::raise_soft_limit();
    // One port is counted for the console, which a node may have without a setting. An agent's port stands
    // in for that of the metrics, and its few scrapers fit into the reserve.
    let page_ports = 1 + usize::from(config.kavka_metrics_listener.is_some());
    let mut of_http = page_ports * kavka_http::page_connections_max();
    if config.original("kavka.schema.registry.listener").is_some() {
        of_http += kavka_http::program_connections_max(limit);
    }
    let budget = DescriptorBudget::of(limit.map(|all| all.saturating_sub(of_http as u64)));
    if let Some(limit) = limit.filter(|limit| *limit <= LOW_LIMIT) {
        warn!(
            "the limit of open files is only {limit}, so the node keeps at most {} connections and {} files \
             of logs open; raise it with `ulimit -n`, or with LimitNOFILE for systemd",
            budget.connections, budget.log_files
        );
    }
    budget
}

fn run_on_own_threads(
    config: KafkaConfig,
    disk: Arc<dyn Disk>,
    run_node: impl AsyncFnOnce(NodeEnvironment) -> Result<(), ServerError>,
) -> Result<(), ServerError> {
    let descriptors = share_descriptors(&config);
    let uses_calm_queue = config.get("kavka.calm.queue.enable")?;
    let runtime = |name, threads| build_runtime(name, threads, uses_calm_queue);
    let control = runtime("control", CONTROL_THREADS)?;
    let data = runtime("data", data_threads())?;
    let bulk = runtime(
        "bulk",
        processors().clamp(*BULK_THREADS.start(), *BULK_THREADS.end()),
    )?;
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let runtimes = [&control, &data, &bulk].map(|runtime| runtime.handle().clone());
    let environment = NodeEnvironment::new(Arc::new(config), descriptors, disk, clock, runtimes)?;
    let outcome = control.block_on(run_node(environment));
    bulk.shutdown_background();
    data.shutdown_timeout(Duration::from_secs(5));
    control.shutdown_timeout(Duration::from_secs(5));
    outcome
}

/// Runs a node on the runtime of a simulated process. `built` gets its services before it starts.
#[cfg(any(test, feature = "testing"))]
pub async fn run_simulated(
    config: Arc<KafkaConfig>,
    disk: Arc<dyn Disk>,
    clock: Arc<dyn Clock>,
    bucket: Arc<dyn Bucket>,
    built: impl FnOnce(Arc<kavka_api::Broker>),
    stop: impl Future<Output = ()>,
) -> Result<(), ServerError> {
    let (descriptors, runtimes) = (
        DescriptorBudget::of(Some(4096)),
        [(); 3].map(|()| Handle::current()),
    );
    let mut environment = NodeEnvironment::new(config, descriptors, disk, clock, runtimes)?;
    environment.bucket = Some(bucket);
    let node = Node::build(environment)?;
    built(node.services());
    let stop = async {
        stop.await;
        CONTROLLED_SHUTDOWN_MAX
    };
    node.run_until(drop, stop).await
}

fn millis(setting: impl Into<i64>) -> Duration {
    Duration::from_millis(setting.into().unsigned_abs())
}

fn build_runtime(name: &'static str, threads: usize, uses_calm_queue: bool) -> Result<Runtime, ServerError> {
    let mut builder = Builder::new_multi_thread();
    builder
        .max_blocking_threads(BLOCKING_THREADS_MAX)
        .thread_keep_alive(BLOCKING_THREAD_IDLE_MAX)
        .thread_name(format!("kavka-{name}"))
        .enable_all();
    // A further thread, the lookout, sees to it that sockets are polled while a worker is busy. With the calm
    // queue, tasks take turns on one worker while one processor is enough.
    lookout::watched_runtime(&mut builder, threads, uses_calm_queue)
        .map_err(ServerError::system("start its threads"))
}

/// At most one worker for each processor may wait for a disk, so one more is always free for the network.
fn data_threads() -> usize {
    processors() + 1
}

fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}
