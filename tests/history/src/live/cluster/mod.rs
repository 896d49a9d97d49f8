//! A cluster with one or three brokers, in which each node has a network namespace and a disk of its own.

mod accidents;
mod disk;
mod faults;
mod file_system;
mod network;
mod power;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rdkafka::metadata::Metadata;

use super::process::{Process, run_to_end};
use super::recorder::Recorder;
use super::{Settings, Target, admin, retry};
use crate::checker::replicas::{self, LogKind};
use disk::Disk;
use file_system::FileSystem;
pub use network::enter_private_namespaces;

type NodeId = i32;

const BROKERS: [NodeId; 3] = [1, 2, 3];
const DEDICATED_CONTROLLER: NodeId = 4;
const CLUSTER_ID: &str = "a2F2a2EtaGlzdG9yeS0wMQ";
const METADATA_LOG: &str = "__cluster_metadata-0";
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(90);

/// Within one fault, a follower that lags leaves the ISR, and each log needs room for a new segment.
/// Leaderships return soon, so that every broker has some to lose.
const CLUSTER_PROPERTIES: &str = "\
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
replica.lag.time.max.ms=6000
log.roll.ms=10000
leader.imbalance.check.interval.seconds=5
";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// Three brokers under one controller.
    Dedicated,
    /// Three nodes of both roles.
    Combined,
    /// One node of both roles. It only gets power cuts.
    Single,
}

impl FromStr for Layout {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Layout> {
        match text {
            "dedicated" => Ok(Layout::Dedicated),
            "combined" => Ok(Layout::Combined),
            "single" => Ok(Layout::Single),
            _ => bail!("the layout must be dedicated, combined or single"),
        }
    }
}

impl Layout {
    fn nodes(self) -> &'static [NodeId] {
        match self {
            Layout::Dedicated => &[DEDICATED_CONTROLLER, 1, 2, 3],
            Layout::Combined | Layout::Single => self.brokers(),
        }
    }

    fn brokers(self) -> &'static [NodeId] {
        match self {
            Layout::Dedicated | Layout::Combined => &BROKERS,
            Layout::Single => &BROKERS[..1],
        }
    }

    fn voters(self) -> &'static [NodeId] {
        match self {
            Layout::Dedicated => &[DEDICATED_CONTROLLER],
            Layout::Combined | Layout::Single => self.brokers(),
        }
    }

    fn properties(self, node: NodeId, log_dir: &Path) -> String {
        let (mut roles, mut listeners) = (Vec::new(), Vec::new());
        if BROKERS.contains(&node) {
            roles.push("broker");
            listeners.push(format!("PLAINTEXT://{}", broker_address(node)));
        }
        if self.voters().contains(&node) {
            roles.push("controller");
            listeners.push(format!("CONTROLLER://{}", controller_address(node)));
        }
        let voter = |id: &NodeId| format!("{id}@{}", controller_address(*id));
        let voters: Vec<String> = self.voters().iter().map(voter).collect();
        let replicas = self.brokers().len();
        let majority = replicas / 2 + 1;
        format!(
            "{CLUSTER_PROPERTIES}node.id={node}\nprocess.roles={}\nlisteners={}\n\
             controller.quorum.voters={}\nlog.dirs={}\nmin.insync.replicas={majority}\n\
             offsets.topic.replication.factor={replicas}\n\
             transaction.state.log.replication.factor={replicas}\n\
             transaction.state.log.min.isr={majority}\n",
            roles.join(","),
            listeners.join(","),
            voters.join(","),
            log_dir.display()
        )
    }
}

fn broker_address(node: NodeId) -> String {
    format!("{}:9092", network::host(node))
}

fn controller_address(node: NodeId) -> String {
    format!("{}:9093", network::host(node))
}

fn metadata_of(broker: NodeId) -> Result<Metadata> {
    admin::metadata(&broker_address(broker)).with_context(|| format!("broker {broker} does not answer"))
}

struct ClusterNode {
    process: Process,
    disk: Disk,
    format: Command,
}

impl ClusterNode {
    fn exchange_disk(&mut self) -> Result<()> {
        fs::remove_dir_all(self.disk.log_dir())?;
        run_to_end(&mut self.format)
    }
}

pub struct Cluster {
    layout: Layout,
    nodes: BTreeMap<NodeId, ClusterNode>,
}

impl Cluster {
    pub fn start(program: &Path, directory: &Path, layout: Layout, settings: &Settings) -> Result<Cluster> {
        network::create(layout.nodes())?;
        let mut nodes = BTreeMap::new();
        for &id in layout.nodes() {
            let directory = directory.join(format!("node-{id}"));
            let disk = match settings.power_cuts {
                0 => Disk::mount(directory.join("disk"))?,
                _ => {
                    let turn = settings.seed.wrapping_add_signed(id.into()) % 2;
                    let file_system = [FileSystem::Ext4, FileSystem::Xfs][turn as usize];
                    println!("node {id} has {file_system:?}");
                    Disk::mount_loop_device(directory.join("disk"), file_system)?
                }
            };
            let mut properties = layout.properties(id, &disk.log_dir());
            if settings.power_cuts > 0 {
                properties += power::PROPERTIES;
            }
            if settings.lacks_durable_acks {
                properties += "kavka.durable.acks.enable=false\n";
            }
            let mut process = Process::new(network::command_on(id, program), &directory, &properties)?;
            let file = directory.join("server.properties");
            let mut format = Command::new(program);
            run_to_end(format.args(["format", "-t", CLUSTER_ID, "-c"]).arg(file))?;
            process.start()?;
            nodes.insert(
                id,
                ClusterNode {
                    process,
                    disk,
                    format,
                },
            );
        }
        let mut cluster = Cluster { layout, nodes };
        cluster.await_full_isr()?;
        Ok(cluster)
    }

    fn node(&mut self, id: NodeId) -> &mut ClusterNode {
        self.nodes.get_mut(&id).expect("the id is one of the layout's")
    }

    fn expect_running(&mut self) -> Result<()> {
        self.nodes
            .values_mut()
            .try_for_each(|node| node.process.expect_running())
    }

    /// Waits until every broker says that all brokers are up and all replicas are in sync.
    fn await_full_isr(&mut self) -> Result<()> {
        let brokers = self.layout.brokers();
        let attempt = || match self.expect_running() {
            Ok(()) => brokers
                .iter()
                .try_for_each(|broker| expect_full_isr(*broker, brokers.len()))
                .map(Ok),
            Err(ended) => Ok(Err(ended)),
        };
        retry(RECOVERY_TIMEOUT, attempt).context("the cluster did not recover by itself")?
    }

    /// Returns the number of batches that were compared.
    fn compare_all_replicas(&self) -> Result<usize> {
        let mut batches = self.compare_replicas(METADATA_LOG, self.layout.nodes(), LogKind::Metadata)?;
        for topic in metadata_of(BROKERS[0])?.topics() {
            let kind = match topic.name().starts_with("__") {
                true => LogKind::Compacted,
                false => LogKind::Complete,
            };
            for partition in topic.partitions() {
                let name = format!("{}-{}", topic.name(), partition.id());
                batches += self.compare_replicas(&name, self.layout.brokers(), kind)?;
            }
        }
        Ok(batches)
    }

    fn compare_replicas(&self, partition: &str, nodes: &[NodeId], kind: LogKind) -> Result<usize> {
        let read = |node: &NodeId| read_segments(&self.nodes[node].disk.log_dir().join(partition));
        let first = read(&nodes[0])?;
        let compare = |other: &NodeId| {
            replicas::compare(&first, &read(other)?, kind)
                .with_context(|| format!("{partition} differs between the nodes {} and {other}", nodes[0]))
        };
        nodes[1..].iter().map(compare).sum()
    }
}

impl Target for Cluster {
    fn bootstrap(&self) -> String {
        Vec::from_iter(self.layout.brokers().iter().copied().map(broker_address)).join(",")
    }

    fn run_under_load(&mut self, recorder: &Recorder, settings: &Settings) -> Result<()> {
        match settings.power_cuts {
            0 => faults::inject(self, recorder, settings),
            _ => power::inject(self, recorder, settings),
        }
    }

    fn check_at_rest(&mut self) -> Result<()> {
        self.await_full_isr()?;
        // The coordinators still write when sessions and transactions of the last clients time out.
        let batches = retry(Duration::from_secs(30), || self.compare_all_replicas())?;
        println!("the replicas are equal ({batches} pairs of batches)");
        Ok(())
    }
}

fn expect_full_isr(broker: NodeId, brokers: usize) -> Result<()> {
    let metadata = metadata_of(broker)?;
    let live = metadata.brokers().len();
    ensure!(live == brokers, "broker {broker} knows of {live} live brokers");
    for topic in metadata.topics() {
        for partition in topic.partitions() {
            let (name, index, leader, isr) =
                (topic.name(), partition.id(), partition.leader(), partition.isr());
            ensure!(
                leader >= 0 && isr.len() == brokers,
                "broker {broker} says that {name}-{index} has the leader {leader} and the ISR {isr:?}"
            );
        }
    }
    Ok(())
}

/// The segment files of a log, oldest first.
fn segments_of(folder: &Path) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(folder).with_context(|| folder.display().to_string())?;
    let mut paths = entries
        .map(|entry| Ok(entry?.path()))
        .collect::<Result<Vec<_>>>()?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    paths.sort();
    Ok(paths)
}

/// Joins the segments of a log, because replicas may roll at different offsets.
fn read_segments(folder: &Path) -> Result<Vec<u8>> {
    Ok(segments_of(folder)?
        .iter()
        .map(fs::read)
        .collect::<Result<Vec<_>, _>>()?
        .concat())
}
