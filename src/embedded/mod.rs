//! A real Kafka cluster inside a test's own process, on free ports and in temporary folders.
//!
//! ```
//! use kavka::embedded::Cluster;
//!
//! let cluster = Cluster::start()?;
//! // Hand this to any Kafka client, as in `ClientConfig::new().set("bootstrap.servers", servers)`.
//! let servers = cluster.bootstrap_servers();
//! # assert!(std::net::TcpStream::connect(servers).is_ok());
//!
//! let mut three = Cluster::builder().nodes(3).set("num.partitions", "6").start()?;
//! three.stop_node(1)?;
//! three.start_node(1)?;
//! # Ok::<(), kavka::embedded::Error>(())
//! ```
//!
//! Dropping a cluster stops its nodes and removes their folders. Any number can run side by side. The nodes
//! have threads of their own, so all calls work both inside and outside of an async runtime. They block until
//! they are done.
//!
//! The nodes log through `tracing`, so a test sees their lines if it installs a subscriber. They handle no
//! signals. They raise the process's soft limit of open files to the hard one.

mod node;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

pub use kavka_server::local_cluster::Error;
use kavka_server::local_cluster::{Layout, START_TIMEOUT};
use node::EmbeddedNode;

/// How long a stopping broker tries to hand its partitions over. The limit is needed because that cannot
/// succeed while the quorum has no majority.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(5);

/// Chooses the size and the settings of a [`Cluster`].
#[derive(Debug, Clone)]
#[must_use]
pub struct Builder {
    nodes: usize,
    settings: BTreeMap<String, String>,
}

impl Builder {
    /// The number of nodes, from 1 (the default) to 9. Each is both a broker and a controller.
    pub fn nodes(mut self, count: usize) -> Self {
        self.nodes = count;
        self
    }

    /// Sets a key of `server.properties` on every node.
    ///
    /// The defaults are those of `kavka dev`, which docs/reference/setup/dev.md lists. Above all, topics have
    /// as many replicas as there are nodes, up to three, and nothing is ever synced to the disk.
    ///
    /// Clients use the listener `CLIENT`, and the nodes `INTERNAL` and `CONTROLLER`. So TLS or SASL can be
    /// set up for `CLIENT` alone.
    pub fn set(mut self, key: impl Into<String>, value: impl ToString) -> Self {
        self.settings.insert(key.into(), value.to_string());
        self
    }

    /// Returns when every node serves clients and knows all others.
    pub fn start(self) -> Result<Cluster, Error> {
        let layout = Layout::create(self.nodes, &self.settings)?;
        let mut nodes = Vec::new();
        for node in &layout.nodes {
            for warning in node.config.warnings() {
                tracing::warn!("{warning}");
            }
            nodes.push(EmbeddedNode::new(node.config.clone()));
        }
        let mut cluster = Cluster { nodes, layout };
        cluster.nodes.iter_mut().try_for_each(EmbeddedNode::launch)?;
        cluster.wait_until_serving()?;
        Ok(cluster)
    }
}

/// One or more running nodes, with the ids 1, 2 and so on.
#[derive(Debug)]
#[must_use = "a cluster stops when it is dropped"]
pub struct Cluster {
    nodes: Vec<EmbeddedNode>,
    layout: Layout,
}

impl Cluster {
    /// Starts a single node with the default settings.
    pub fn start() -> Result<Self, Error> {
        Self::builder().start()
    }

    pub fn builder() -> Builder {
        Builder {
            nodes: 1,
            settings: BTreeMap::new(),
        }
    }

    /// The value for a client's `bootstrap.servers`, such as `127.0.0.1:40123`.
    pub fn bootstrap_servers(&self) -> String {
        self.layout.bootstrap_servers()
    }

    /// Where clients reach the node. That stays the same when it is stopped and started.
    pub fn address(&self, id: i32) -> Result<SocketAddr, Error> {
        Ok(self.layout.nodes[self.layout.index_of(id)?].ports.client)
    }

    pub fn cluster_id(&self) -> &str {
        &self.layout.cluster_id
    }

    /// Shuts the node down cleanly, and keeps its data. A node that is stopped already stays so.
    ///
    /// If the node had ended by itself, this returns the reason.
    pub fn stop_node(&mut self, id: i32) -> Result<(), Error> {
        let index = self.layout.index_of(id)?;
        self.nodes[index].ask_to_stop(HANDOVER_TIMEOUT);
        self.nodes[index].wait_for_end()
    }

    /// Starts a stopped node on its data, and returns when it serves clients.
    ///
    /// A node cannot serve without a majority of the nodes. So this returns at once while fewer run, and the
    /// call that completes the majority waits for all of them.
    pub fn start_node(&mut self, id: i32) -> Result<(), Error> {
        let index = self.layout.index_of(id)?;
        self.nodes[index].launch()?;
        self.wait_until_serving()
    }

    fn wait_until_serving(&mut self) -> Result<(), Error> {
        let running = self.nodes.iter().filter(|node| node.is_launched());
        let running: Vec<i32> = running.map(EmbeddedNode::id).collect();
        if !self.layout.is_majority(running.len()) {
            return Ok(());
        }
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            // Every node is checked in each pass, because the failure of one may be why another does not
            // start. The check returns the error of a node that has ended.
            let mut awaited = None;
            for node in self.nodes.iter_mut().filter(|node| node.is_launched()) {
                if !node.check_serving(&running)? {
                    awaited = Some(node.id());
                }
            }
            match awaited {
                None => return Ok(()),
                Some(id) if Instant::now() > deadline => return Err(Error::Timeout(id)),
                Some(_) => std::thread::sleep(Duration::from_millis(1)),
            }
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // All nodes stop, so none gets time to hand its partitions over.
        for node in &mut self.nodes {
            node.ask_to_stop(Duration::ZERO);
        }
        for node in &mut self.nodes {
            if let Err(error) = node.wait_for_end() {
                tracing::error!("{error}");
            }
        }
    }
}
