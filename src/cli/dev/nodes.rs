//! The processes of the nodes: how the command starts, stops and watches them, and what runs in each.

use std::fs::File;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Pid, Signal, getpid, kill_process};
use tokio::time::{Instant, sleep};

use super::cleaner::Cleaner;
use super::{LAUNCHER, WATCH_INTERVAL, write_properties};
use crate::first_start::Launch;
use crate::{CliError, node_config, start};
use kavka_client::{Address, Connector};
use kavka_cluster_client::{ClientSettings, Cluster};
use kavka_config::java::jvm_options;
use kavka_io::{print_error, threads};
use kavka_server::local_cluster::{Error, Layout, NodeLayout, START_TIMEOUT};
use kavka_server::security::own_connector;
use kavka_telemetry::logging;

/// `kavka dev`, followed by this and a file, is one node. Only the command itself uses that.
pub(super) const NODE_FLAG: &str = "--as-node";
const POLL_INTERVAL: Duration = Duration::from_millis(2);
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
const QUESTION_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs a node until a signal stops it, or until the command that has started it is gone.
pub(super) fn run_in_this_process(file: &Path) -> Result<(), CliError> {
    threads::spawn("kavka-lifeline", || {
        // The command holds the other end of this pipe, and writes nothing to it.
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        let _ = kill_process(getpid(), Signal::KILL);
    })?;
    logging::init();
    let config = node_config::load(Some(file), &[])?;
    start::run_node(config, None, Launch::Dev, Arc::default())
}

/// Dropping this kills the nodes, whose data is of no further use, and removes their folder.
pub(super) struct Nodes {
    /// One for each node of the layout, which is `None` while the node does not run.
    processes: Vec<Option<NodeProcess>>,
    cleaner: Cleaner,
    layout: Layout,
}

/// Dropping it kills the node.
struct NodeProcess(Child);

impl Drop for NodeProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Nodes {
    pub(super) fn new(layout: Layout) -> Result<Self, CliError> {
        let cleaner = Cleaner::start(layout.folder());
        let nodes = Self {
            processes: Vec::from_iter(layout.nodes.iter().map(|_| None)),
            cleaner: cleaner.map_err(|error| CliError(format!("cannot start /bin/sh: {error}")))?,
            layout,
        };
        for node in &nodes.layout.nodes {
            write_properties(&nodes.file_of(node, "properties"), &node.properties)?;
        }
        // The log is easily overlooked, and such a warning may be about a typo in --override.
        for warning in nodes
            .layout
            .nodes
            .iter()
            .take(1)
            .flat_map(|node| node.config.warnings())
        {
            print_error(&format!("kavka dev: warning: {warning}"));
        }
        Ok(nodes)
    }

    pub(super) fn layout(&self) -> &Layout {
        &self.layout
    }

    pub(super) fn log_of(&self, node: &NodeLayout) -> PathBuf {
        self.file_of(node, "log")
    }

    fn file_of(&self, node: &NodeLayout, extension: &str) -> PathBuf {
        self.layout
            .folder()
            .join(format!("{}.{extension}", node.config.node_id))
    }

    pub(super) async fn start_all(&mut self) -> Result<(), CliError> {
        (0..self.processes.len()).try_for_each(|index| self.launch(index))?;
        self.wait_until_serving().await
    }

    /// Returns when all nodes that run serve clients, or at once while they are no majority.
    pub(super) async fn start(&mut self, id: i32) -> Result<(), CliError> {
        self.launch(self.layout.index_of(id)?)?;
        self.wait_until_serving().await
    }

    pub(super) fn kill(&mut self, id: i32) -> Result<(), CliError> {
        self.processes[self.layout.index_of(id)?] = None;
        Ok(())
    }

    /// A broker cannot hand its partitions over without a majority of the nodes, so it is then killed.
    pub(super) async fn stop(&mut self, id: i32) -> Result<(), CliError> {
        let has_majority = self.layout.is_majority(self.running().count());
        let process = self.processes[self.layout.index_of(id)?].take();
        let Some(mut process) = process.filter(|_| has_majority) else {
            return Ok(());
        };
        // The process has not been waited for, so no other one can have its id.
        kill_process(Pid::from_child(&process.0), Signal::TERM)?;
        let deadline = Instant::now() + STOP_TIMEOUT;
        loop {
            match process.0.try_wait()? {
                Some(status) if status.success() => return Ok(()),
                Some(status) => refuse!("node {id} has failed while it stopped ({status})"),
                None if Instant::now() > deadline => refuse!("node {id} was killed after {STOP_TIMEOUT:?}"),
                None => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Tells the user of each node that ends by itself.
    pub(super) async fn watch(&mut self) -> ! {
        loop {
            while let Err(CliError(message)) = self.check_running() {
                print_error(&format!("kavka dev: {message}"));
            }
            sleep(WATCH_INTERVAL).await;
        }
    }

    fn launch(&mut self, index: usize) -> Result<(), CliError> {
        if self.processes[index].is_some() {
            return Ok(());
        }
        let node = &self.layout.nodes[index];
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.log_of(node))?;
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args([LAUNCHER.name, NODE_FLAG])
            .arg(self.file_of(node, "properties"));
        command
            .stdin(Stdio::piped())
            .stdout(log)
            .stderr(self.cleaner.pipe.try_clone()?);
        // These are meant for the application. For example, a node would take the port of its JMX agent.
        for variable in jvm_options::variable_names() {
            command.env_remove(variable);
        }
        // Ctrl-C must not reach the node, since the user's command may still need it to finish.
        self.processes[index] = Some(NodeProcess(command.process_group(0).spawn()?));
        Ok(())
    }

    fn running(&self) -> impl Iterator<Item = &NodeLayout> {
        let nodes = self.layout.nodes.iter().zip(&self.processes);
        nodes
            .filter(|(_, process)| process.is_some())
            .map(|(node, _)| node)
    }

    /// Fails once for each node that has ended by itself. The node has written its reason to stderr.
    fn check_running(&mut self) -> Result<(), CliError> {
        for (node, process) in self.layout.nodes.iter().zip(&mut self.processes) {
            let status: Option<ExitStatus> = process.as_mut().and_then(|it| it.0.try_wait().ok()?);
            if let Some(status) = status {
                *process = None;
                refuse!("node {} has ended by itself ({status})", node.config.node_id);
            }
        }
        Ok(())
    }

    /// Waits until each node that runs lists all such nodes to its clients.
    async fn wait_until_serving(&mut self) -> Result<(), CliError> {
        let ids = Vec::from_iter(self.running().map(|node| node.config.node_id));
        if !self.layout.is_majority(ids.len()) {
            return Ok(());
        }
        let deadline = Instant::now() + START_TIMEOUT;
        for &id in &ids {
            let client = client_of(&self.layout.nodes[self.layout.index_of(id)?])?;
            loop {
                // All nodes are checked, because the failure of one may be why another does not start.
                self.check_running()?;
                let brokers = client.metadata_creating(&[]).await.map(|answer| answer.brokers);
                let is_listed = |id: &i32| brokers.iter().flatten().any(|broker| broker.id == *id);
                if ids.iter().all(is_listed) {
                    break;
                }
                if Instant::now() > deadline {
                    return Err(Error::Timeout(id).into());
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }
}

/// A client that asks this node alone, at the listener between the nodes, and does not retry.
fn client_of(node: &NodeLayout) -> Result<Cluster, CliError> {
    let connector = Connector::new("kavka-dev", QUESTION_TIMEOUT);
    let connector = own_connector(&node.config, &node.config.inter_broker_listener_name, connector)?;
    let address = Address::new(node.ports.internal.ip().to_string(), node.ports.internal.port());
    Ok(Cluster::new(ClientSettings::without_bootstrap(connector, QUESTION_TIMEOUT)).only_at(address))
}
