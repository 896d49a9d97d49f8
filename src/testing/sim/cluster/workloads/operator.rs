//! An operator who runs the diagnosis of `kavka status` amid the faults, and runs the commands that it prints
//! with the real tools.
//!
//! The operator trusts the advice, and takes the first step of a finding that has commands. What other steps
//! ask for, such as starting a broker, the faults do when they end. So a step with a condition, such as "If
//! it is gone for good", is taken only for a stuck move or stuck followers. No step may cost a record that
//! some disk or the store still has.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use kavka_history::history::Isolation;

use super::super::invariants::registration;
use super::super::log_files;
use super::super::setup::{BROKER_PORT, Hazard};
use super::super::world::World;
use super::admin::Topic;
use super::client::{Client, pause};
use super::cold_reads::{committed_values, keep_fetching};
use super::producers::{PLAIN, Plain};
use super::{Activities, Workload};
use crate::isolation::note;
use kavka_cluster_client::{ClientSettings, Cluster, Properties};
use kavka_concepts::{ConfigResource, TopicPartition};
use kavka_health::diagnosis::{self, Circumstances, Finding, Level};
use kavka_health::overview::Overview;
use kavka_health::survey::{self, Depth};
use kavka_io::sim_disk::SimDisk;
use kavka_io::sim_network::SimHost;
use kavka_shell::{Manner, Tool};

const TIMEOUT: Duration = Duration::from_millis(700);
const PATIENCE_MS: i64 = 2000;
/// The tools that change a cluster's partitions. Groups and their offsets belong to their workloads.
/// `balance` and `drain` need real signals and files, and the faults make moves of their own.
const TOOLS: [&[Tool]; 3] = [
    kavka_tools::cluster::TOOLS,
    kavka_tools::configs::TOOLS,
    kavka_tools::partitions::TOOLS,
];

/// The commands that the operator has run.
pub type Commands = Rc<RefCell<Vec<String>>>;

/// It must be the first workload, so that the cluster is mended before the others are judged.
#[derive(Default)]
pub struct Operator(Rc<Desk>);

#[derive(Default)]
struct Desk {
    commands: Commands,
    /// From now on only troubles are mended, so that the last checks see a cluster at rest.
    is_run_ending: Cell<bool>,
    /// Since then, a whole diagnosis has had no step to take. One may still come: a partition shows only its
    /// oldest open transaction.
    has_been_idle: Cell<bool>,
}

impl Operator {
    pub fn commands(&self) -> Commands {
        self.0.commands.clone()
    }
}

impl Workload for Operator {
    fn topics(&self) -> Vec<Topic> {
        Vec::new()
    }

    fn start(&self, world: &World, _: &mut Activities) {
        let desk = self.0.clone();
        let disks = Vec::from_iter(world.machines.values().map(|machine| machine.disk.clone()));
        world.spawn(async move |client| Box::pin(work(&client, &disks, &desk)).await);
    }

    fn judge(&self, world: &mut World) {
        if world.setup.hazard == Some(Hazard::DamagedOnlyCopy) {
            // No diagnosis knows of damage before the scrub has come by.
            world.run_for(4000);
        }
        self.0.is_run_ending.set(true);
        world.run_until("the operator has nothing left to do", |_| {
            self.0.has_been_idle.get()
        });
    }
}

fn bootstrap_servers(client: &Client) -> String {
    let brokers = client.setup.brokers.iter();
    Vec::from_iter(brokers.map(|id| format!("{}:{BROKER_PORT}", SimHost::ip_of(*id)))).join(",")
}

/// The client that the real tools use.
pub fn cluster_of(client: &Client) -> Cluster {
    let mut properties = Properties::default();
    properties.set("bootstrap.servers", bootstrap_servers(client));
    Cluster::new(ClientSettings::new(&properties).unwrap()).with_timeouts(TIMEOUT, TIMEOUT)
}

/// Returns `None` if no broker answers.
pub async fn diagnose(client: &Client) -> Option<Vec<Finding>> {
    let servers = bootstrap_servers(client);
    let timeouts =
        "--command-property request.timeout.ms=1000 --command-property default.api.timeout.ms=2000";
    let circumstances = Circumstances {
        connection: vec![format!("--bootstrap-server {servers} {timeouts}")],
        patience_ms: PATIENCE_MS,
    };
    let depth = Depth {
        mirrors: true,
        lags: false,
        transactions: true,
    };
    let answers = survey::ask(&cluster_of(client), depth).await.ok()?;
    Some(diagnosis::of(&Overview::of(answers), &circumstances))
}

async fn work(client: &Client, disks: &[SimDisk], desk: &Desk) {
    loop {
        pause(200..1500).await;
        let is_run_ending = desk.is_run_ending.get();
        let Some(mut findings) = diagnose(client).await else {
            continue;
        };
        findings.retain(|finding| !is_run_ending || finding.level < Level::Advice);
        let steps = Vec::from_iter(
            findings
                .iter()
                .filter_map(|it| Some((it, commands_to_run(client, it)?))),
        );
        if is_run_ending && steps.is_empty() && findings.iter().all(|it| it.level != Level::Unread) {
            desk.has_been_idle.set(true);
        }
        if let Some((finding, commands)) = fastrand::choice(steps) {
            note(format_args!("the operator reads: {}", finding.title));
            for command in commands {
                desk.commands.borrow_mut().push(command.clone());
                run(client, disks, command).await;
            }
        }
    }
}

fn commands_to_run<'a>(client: &Client, finding: &'a Finding) -> Option<&'a [String]> {
    let step = finding.advice.iter().find(|step| {
        // A stuck move and stuck followers are the only conditions that can hold.
        let holds = step.text.contains("stays stuck")
            || (step.text.contains("refuses its fetches") && are_followers_stuck(client, &step.commands[0]));
        let has_condition = step.text.starts_with("If") || (step.text.starts_with("Only if") && !holds);
        // Space and the way for dead letters come back when their faults end.
        let ends_by_itself = finding.is_about_disk_space() || finding.title.contains("dead letters");
        let is_needless = step.loses_records && ends_by_itself;
        !step.commands.is_empty() && !has_condition && !is_needless
    })?;
    step.commands
        .iter()
        .all(|command| tool_of(command).is_some())
        .then_some(&step.commands)
}

/// True if all followers end before the offset below which the command would delete.
fn are_followers_stuck(client: &Client, command: &str) -> bool {
    let (name, below) = deletion_of(command);
    let invariants = client.invariants.borrow();
    let state = registration(&invariants.metadata, &name).unwrap();
    let mut followers = state.replicas.iter().filter(|id| **id != state.leader);
    followers
        .all(|id| (invariants.partitions[&name].log(*id)).is_some_and(|log| log.log_end_offset() < below))
}

/// The partition and the offset of a command of `delete-records`.
fn deletion_of(command: &str) -> (TopicPartition, i64) {
    let json = command.split('\'').nth(1).unwrap();
    let cut = &serde_json::from_str::<serde_json::Value>(json).unwrap()["partitions"][0];
    let (topic, index) = (cut["topic"].as_str().unwrap(), cut["partition"].as_i64().unwrap());
    (
        TopicPartition::new(topic, index as i32),
        cut["offset"].as_i64().unwrap(),
    )
}

fn tool_of(command: &str) -> Option<&'static Tool> {
    let name = command.split_once("kavka ")?.1.split(' ').next()?;
    TOOLS.into_iter().flatten().find(|tool| tool.name == name)
}

/// Takes the place of a shell. No word of a command has a space, and a pipe becomes a file.
async fn run(client: &Client, disks: &[SimDisk], command: &str) {
    let (tool, (input, line)) = (tool_of(command).unwrap(), command.split_once("kavka ").unwrap());
    note(format_args!("the operator runs {command}"));
    let file = std::env::temp_dir().join(format!("kavka-operator-{}", std::process::id()));
    if let Some(json) = input.split('\'').nth(1) {
        if tool.name == "delete-records" {
            let (name, below) = deletion_of(command);
            allow_deletion(client, disks, &name, below);
        }
        std::fs::write(&file, json).unwrap();
    }
    let words = line.split(' ').skip(1).map(|word| match word {
        "/dev/stdin" => file.clone().into(),
        _ => word.replace('\'', "").into(),
    });
    let code = tool.run_on_this_runtime(Manner::Kavka, words.collect()).await;
    note(format_args!("the operator's command exits with {code}"));
    let _ = std::fs::remove_file(file);
}

/// Records may be given up only to get past one that is whole nowhere.
fn allow_deletion(client: &Client, disks: &[SimDisk], name: &TopicPartition, below: i64) {
    let mut invariants = client.invariants.borrow_mut();
    let partition = invariants.partition(name);
    let on_disks = disks
        .iter()
        .flat_map(|disk| log_files::batches_of(partition.segments_on(disk)));
    let whole = Vec::from_iter(on_disks.chain(partition.stored_below(below)));
    let mut doomed = partition
        .committed
        .batches
        .range(..below)
        .map(|(_, it)| &it.batch)
        .filter(|batch| batch.header.next_offset() > partition.deleted_below);
    assert!(
        below <= partition.deleted_below || doomed.any(|batch| !whole.contains(batch)),
        "the advice deletes {name} below offset {below}, although a disk or the store has each record"
    );
    partition.deleted_below = below.max(partition.deleted_below);
}

/// The plain producers, whose only replicas get damaged. All that was not given up must be served in the end.
pub struct OnlyCopies;

impl Workload for OnlyCopies {
    fn topics(&self) -> Vec<Topic> {
        vec![PLAIN]
    }

    fn start(&self, world: &World, activities: &mut Activities) {
        Plain.start(world, activities);
        activities.spawn(world, "a cold consumer", keep_fetching);
    }

    fn judge(&self, world: &mut World) {
        world.complete("all records are served", async |mut client| {
            for name in (0..PLAIN.partitions).map(|index| PLAIN.partition(index)) {
                let start = client.invariants.borrow().partitions[&name].deleted_below;
                let records = client.read_from(&name, start, Isolation::ReadUncommitted).await;
                let seen = &client.invariants.borrow().partitions[&name];
                assert_eq!(records, committed_values(seen, start, usize::MAX), "{name}");
            }
            // The last checks of a run demand that no disk has damage.
            if client.setup.tiers.is_some() {
                let (topic, configs) = (
                    ConfigResource::topic(PLAIN.name),
                    [("local.retention.bytes", "1")],
                );
                client.alter_configs_until_set(&topic, &configs).await;
            }
        });
    }
}
