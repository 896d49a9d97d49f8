//! Lays out a *local cluster*, whose nodes run on one machine for as long as a test needs them: on free ports
//! of 127.0.0.1, and in a temporary folder. `kavka::embedded` runs them as threads, and `kavka dev` as
//! processes.

mod ports;
mod settings;

use std::collections::BTreeMap;
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tempfile::TempDir;

use super::formatting::{self, FormatOptions};
use super::{Node, ServerError, run_on_own_threads};
use kavka_config::{ConfigError, KafkaConfig};
use kavka_io::clock::{Clock, SystemClock};
use kavka_io::disk::{Disk, SystemDisk};
use kavka_metadata::MetadataCache;
pub use ports::NodePorts;

/// Each node is a voter, and has a dozen threads.
const NODES_MAX: usize = 9;
pub const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Why a cluster or one of its nodes did not start or stop.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    #[error("a cluster has 1 to {NODES_MAX} nodes, not {0}")]
    NodeCount(usize),
    #[error("{0} cannot be set, because the cluster chooses its ids, ports and directories itself")]
    ReservedKey(String),
    #[error("the cluster has no node {0}; the ids begin at 1")]
    NoSuchNode(i32),
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("cannot get a port or a thread: {0}")]
    System(#[from] io::Error),
    #[error("cannot use the temporary folder, which TMPDIR chooses: {0}")]
    Folder(String),
    #[error("cannot format node {id}: {reason}")]
    Format { id: i32, reason: String },
    #[error("node {id} has failed: {source}")]
    Node { id: i32, source: Box<ServerError> },
    #[error("node {0} did not start within {START_TIMEOUT:?}")]
    Timeout(i32),
}

/// The formatted nodes of a cluster. Dropping this frees their ports and removes their data.
#[derive(Debug)]
pub struct Layout {
    /// Their ids are 1, 2 and so on.
    pub nodes: Vec<NodeLayout>,
    pub cluster_id: String,
    folder: TempDir,
}

pub struct NodeLayout {
    pub properties: BTreeMap<String, String>,
    pub config: KafkaConfig,
    pub ports: NodePorts,
}

impl Layout {
    /// `given` has the user's keys of `server.properties`, which every node gets.
    pub fn create(count: usize, given: &BTreeMap<String, String>) -> Result<Self, Error> {
        if !(1..=NODES_MAX).contains(&count) {
            return Err(Error::NodeCount(count));
        }
        let ports = (0..count).map(|_| NodePorts::reserve());
        let ports = ports.collect::<Result<Vec<_>, _>>()?;
        let controllers = Vec::from_iter(ports.iter().map(|ports| ports.controller));
        // The settings may hold passwords, and `kavka dev` writes them into the folder.
        let private = Permissions::from_mode(0o700);
        let mut layout = Self {
            nodes: Vec::new(),
            cluster_id: kavka_concepts::ids::random_uuid(),
            folder: tempfile::Builder::new()
                .prefix("kavka-")
                .permissions(private)
                .tempdir()
                .map_err(|error| Error::Folder(error.to_string()))?,
        };
        // `log.dirs` is a list in a text, so the data would go into other folders, and stay there.
        if layout.folder().to_str().is_none_or(|path| path.contains(',')) {
            return Err(Error::Folder("its path has a comma or is not UTF-8".to_owned()));
        }
        for (id, ports) in (1..).zip(ports) {
            let dir = layout.folder().join(id.to_string());
            let properties = settings::of_node(id, &ports, &controllers, &dir, given)?;
            let config = KafkaConfig::from_properties(properties.clone())?;
            format(&config, &layout.cluster_id)?;
            layout.nodes.push(NodeLayout {
                properties,
                config,
                ports,
            });
        }
        Ok(layout)
    }

    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// The value for a client's `bootstrap.servers`.
    pub fn bootstrap_servers(&self) -> String {
        Vec::from_iter(self.nodes.iter().map(|node| node.ports.client.to_string())).join(",")
    }

    /// The place of a node in `nodes`.
    pub fn index_of(&self, id: i32) -> Result<usize, Error> {
        let index = self.nodes.iter().position(|node| node.config.node_id == id);
        index.ok_or(Error::NoSuchNode(id))
    }

    /// True if this many nodes can elect a controller, without which no broker begins to serve.
    pub fn is_majority(&self, count: usize) -> bool {
        count > self.nodes.len() / 2
    }
}

/// The properties are left out, because they may hold passwords.
impl std::fmt::Debug for NodeLayout {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "node {} at {}", self.config.node_id, self.ports.client)
    }
}

/// Runs a node without syncs in a process that is not its own, so it leaves the signals and the heap alone.
/// `started` gets the node's metadata once it serves. `stop` gives the time for the controlled shutdown.
/// Both are boxed, or the caller's crate would compile the whole node again.
pub fn run_embedded(
    config: KafkaConfig,
    started: Box<dyn FnOnce(MetadataCache)>,
    stop: Pin<Box<dyn Future<Output = Duration>>>,
) -> Result<(), ServerError> {
    run_on_own_threads(
        config,
        Arc::new(SystemDisk::without_syncs()),
        async |environment| Node::build(environment)?.run_until(started, stop).await,
    )
}

fn format(config: &KafkaConfig, cluster_id: &str) -> Result<(), Error> {
    let disk: Arc<dyn Disk> = Arc::new(SystemDisk::without_syncs());
    let options = FormatOptions {
        cluster_id: cluster_id.to_owned(),
        ..FormatOptions::default()
    };
    let now_ms = SystemClock::new().now_ms();
    let formatted = formatting::format(&disk, config, &options, now_ms, kavka_io::random, &mut io::sink());
    formatted.map_err(|error| Error::Format {
        id: config.node_id,
        reason: error.to_string(),
    })
}
