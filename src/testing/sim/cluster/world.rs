//! The machines, the network and the clients of one run, the loop that lets time pass, and the faults that
//! can strike a machine.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use super::bucket::SimBucket;
use super::invariants::{Destruction, Invariants};
use super::log_files;
use super::machine::{Guest, Machine, NEVER, RunningNode};
use super::process::Process;
use super::self_healing::sized_disk::SizedDisk;
use super::setup::{Formatting, METADATA_DIR, Setup};
use super::workloads::client::Client;
use crate::isolation::{note, now_ms, set_position};
use kavka_concepts::TopicPartition;
use kavka_io::disk::Disk;
use kavka_io::sim_disk::SimDisk;
use kavka_io::sim_network::{HostId, SimNetwork};
use kavka_metadata::MetadataImage;

/// The machine of all clients.
pub const CLIENTS: HostId = 0;
/// Nothing that the simulation waits for may take longer.
const PATIENCE_MS: i64 = 30_000;
const SHUTDOWN_MS_MAX: i64 = 60_000;
const RESTART_AFTER_FAILURE_MS: i64 = 500;
const INTERRUPTION_WAIT_MS: i64 = 200;

pub struct World {
    pub setup: Rc<Setup>,
    pub network: SimNetwork,
    /// The object store of tiered storage.
    pub bucket: SimBucket,
    pub machines: BTreeMap<HostId, Machine>,
    /// The machines of those clients that faults can strike, such as instances of the schema registry.
    pub guests: BTreeMap<HostId, Guest>,
    pub invariants: Rc<RefCell<Invariants>>,
    clients: Process,
    clients_host: HostId,
    /// The only voter of the run that may lose its metadata.
    lost_voter: Option<HostId>,
}

impl World {
    /// Returns when all brokers are unfenced.
    pub fn start(setup: Setup) -> Self {
        let mut world = Self::formatted(setup, SimNetwork::default(), CLIENTS);
        world.run_until("all brokers are unfenced", Self::are_all_unfenced);
        world
    }

    /// No time passes yet. Clusters that share a network need different numbers for their machines.
    pub fn formatted(setup: Setup, network: SimNetwork, clients_host: HostId) -> Self {
        note(format_args!("{setup:?}"));
        let bucket = SimBucket::default();
        let mut world = Self {
            machines: BTreeMap::new(),
            guests: BTreeMap::new(),
            invariants: Rc::new(RefCell::new(Invariants::new(&setup, bucket.clone()))),
            clients: Process::new(clients_host, &network),
            clients_host,
            lost_voter: None,
            setup: Rc::new(setup),
            network,
            bucket,
        };
        for id in BTreeSet::from_iter(world.setup.nodes()) {
            world.add_machine(id);
        }
        world
    }

    fn add_machine(&mut self, id: HostId) {
        let mut machine = Machine::new(id, self.setup.config(id, id));
        if self.setup.healing.is_some() && self.setup.brokers.contains(&id) {
            machine.sized_disk = Some(SizedDisk::new(machine.disk.clone()));
        }
        machine.looks_up_schemas = self.setup.looks_up_schemas && self.setup.brokers.contains(&id);
        self.setup.format(id, &machine.disk, Formatting::NewCluster);
        self.machines.insert(id, machine);
    }

    /// The clients that run already do not learn of it, except as a leader.
    pub fn add_broker(&mut self, id: HostId) {
        note(format_args!("node {id} joins"));
        Rc::make_mut(&mut self.setup).brokers.push(id);
        self.add_machine(id);
    }

    /// The newest metadata that any node knows to be committed.
    pub fn metadata(&self) -> Arc<MetadataImage> {
        self.invariants.borrow().metadata.clone()
    }

    pub fn are_all_unfenced(&self) -> bool {
        let image = self.metadata();
        self.setup.brokers.iter().all(|id| image.cluster.is_active(*id))
    }

    pub fn machine(&mut self, id: HostId) -> &mut Machine {
        self.machines.get_mut(&id).unwrap()
    }

    pub fn node(&mut self, id: HostId) -> Option<&mut RunningNode> {
        self.machine(id).node.as_mut()
    }

    pub fn run_for(&mut self, duration_ms: i64) {
        (0..duration_ms).for_each(|_| self.tick());
    }

    pub fn run_until(&mut self, what: &str, condition: impl Fn(&Self) -> bool) {
        self.run_until_with_steps(what, 5, condition);
    }

    pub fn run_until_with_steps(&mut self, what: &str, step_ms: i64, condition: impl Fn(&Self) -> bool) {
        let deadline_ms = now_ms() + PATIENCE_MS;
        while !condition(self) {
            assert!(now_ms() < deadline_ms, "no progress: waited in vain until {what}");
            self.run_for(step_ms);
        }
    }

    /// Runs until `obstacle` names nothing any more.
    pub fn run_until_none(&mut self, what: &str, step_ms: i64, obstacle: impl Fn(&Self) -> Option<String>) {
        let deadline_ms = now_ms() + PATIENCE_MS;
        while let Some(obstacle) = obstacle(self) {
            assert!(
                now_ms() < deadline_ms,
                "no progress: waited in vain until {what}: {obstacle}"
            );
            self.run_for(step_ms);
        }
    }

    /// Starts a client, and returns the place where its result will be.
    pub fn spawn<T: 'static>(&self, run: impl AsyncFnOnce(Client) -> T + 'static) -> Rc<RefCell<Option<T>>> {
        let result = Rc::new(RefCell::new(None));
        let (client, place) = (
            Client::new(self.setup.clone(), self.invariants.clone()),
            result.clone(),
        );
        self.clients.spawn(async move {
            let value = run(client).await;
            place.replace(Some(value));
        });
        result
    }

    /// Lets time pass until a client has done its work.
    pub fn complete<T: 'static>(&mut self, what: &str, run: impl AsyncFnOnce(Client) -> T + 'static) -> T {
        let result = self.spawn(run);
        self.run_until(what, |_| result.borrow().is_some());
        result.take().unwrap()
    }

    /// Lets one millisecond pass: delivers packets, runs the clients and the nodes, and checks the invariants
    /// on each node that has run.
    fn tick(&mut self) {
        let now_ms = now_ms() + 1;
        set_position(now_ms, CLIENTS);
        let receivers = self.network.advance_to(now_ms);
        for id in self.take_turns(now_ms, &receivers) {
            self.end_turn(id);
        }
    }

    /// `receivers` are the machines at which packets are due. Returns the nodes that have run.
    pub fn take_turns(&mut self, now_ms: i64, receivers: &[HostId]) -> Vec<HostId> {
        // Without a packet, a process runs only every few milliseconds, to catch up with its timers.
        if receivers.contains(&self.clients_host) || self.clients.is_behind() {
            self.clients.run();
        }
        for (host, guest) in &mut self.guests {
            guest.run(*host, &self.network, receivers.contains(host));
        }
        let mut has_run = Vec::new();
        for machine in self.machines.values_mut() {
            if machine.node.is_none() && machine.starts_at_ms.max(machine.away_until_ms) <= now_ms {
                machine.start(&self.network, &self.bucket);
            }
            if machine.run(&self.network, receivers.contains(&machine.host)) {
                has_run.push(machine.host);
            }
        }
        has_run
    }

    pub fn end_turn(&mut self, id: HostId) {
        // The rest of such a turn has never happened, so nobody may see what the node has done or sent in it.
        if self.machines[&id].disk.is_interrupted() {
            self.network.power_off(id);
            return self.kill(id);
        }
        self.invariants.borrow_mut().observe(id, &self.machines);
        self.handle_exit(id);
    }

    /// Cleans up after a node that has ended. Fails the run if it had no reason to fail, or hangs in its
    /// shutdown.
    fn handle_exit(&mut self, id: HostId) {
        let machine = self.machine(id);
        let Some(node) = &machine.node else { return };
        match node.take_exit() {
            Some(Ok(())) => note(format_args!("node {id} has stopped")),
            Some(Err(error)) => {
                assert!(machine.may_fail, "node {id} ends by itself: {error}");
                note(format_args!("node {id} ends by itself: {error}"));
                machine.failures.push(error.to_string());
                machine.starts_at_ms = machine.starts_at_ms.max(now_ms() + RESTART_AFTER_FAILURE_MS);
            }
            None => {
                if let Some(since_ms) = node.stopping_since_ms {
                    assert!(
                        now_ms() - since_ms < SHUTDOWN_MS_MAX,
                        "the shutdown of node {id} hangs"
                    );
                }
                return;
            }
        }
        self.end_process(id);
    }

    fn end_process(&mut self, id: HostId) {
        // What the invariants hold of the node must be dropped together with its process.
        let remains = self.invariants.borrow_mut().forget_process(id);
        self.machine(id).end_process(remains);
    }

    /// After this or another fault has ended a node, it stays down until it is restarted.
    pub fn kill(&mut self, id: HostId) {
        note(format_args!("node {id} is killed"));
        self.machine(id).starts_at_ms = NEVER;
        self.end_process(id);
    }

    /// Sends SIGTERM.
    pub fn stop(&mut self, id: HostId) {
        note(format_args!("node {id} is told to stop"));
        self.machine(id).starts_at_ms = NEVER;
        if let Some(node) = self.node(id) {
            node.stop();
        }
    }

    pub fn restart_after(&mut self, id: HostId, delay_ms: i64) {
        self.machine(id).starts_at_ms = now_ms() + delay_ms;
    }

    pub fn pause(&mut self, id: HostId, duration_ms: i64) {
        note(format_args!("node {id} is paused for {duration_ms} ms"));
        if let Some(node) = self.node(id) {
            node.paused_until_ms = now_ms() + duration_ms;
        }
    }

    pub fn stall_thread(&mut self, id: HostId, name: &str, duration_ms: i64) {
        note(format_args!(
            "node {id}: the thread {name} stalls for {duration_ms} ms"
        ));
        if let Some(node) = self.node(id) {
            node.process.stall_thread(name, now_ms() + duration_ms);
        }
    }

    /// Chance decides which of the unsynced bytes survive.
    pub fn cut_power(&mut self, id: HostId) {
        self.cut_power_and(id, |_| {});
    }

    /// `choose` can change what the power loss has left on the disk.
    pub fn cut_power_and(&mut self, id: HostId, choose: impl FnOnce(&SimDisk)) {
        self.network.power_off(id);
        self.destroy(id, "loses power", Destruction::OfUnsynced, |disk| {
            disk.lose_power(fastrand::u64(..));
            choose(disk);
        });
    }

    pub fn cut_power_at_worst(&mut self, id: HostId) {
        self.network.power_off(id);
        let what = "loses power, and all that is not synced";
        self.destroy(id, what, Destruction::OfUnsynced, |disk| {
            disk.drop_unsynced();
            disk.lose_power(0);
        });
    }

    /// Ends the node in the middle of a turn, after so many changes of its disk, unless they take too long.
    pub fn interrupt(&mut self, id: HostId, changes: u64) {
        let end_ms = now_ms() + INTERRUPTION_WAIT_MS;
        if self.node(id).is_some() {
            note(format_args!("node {id} is to end after {changes} changes"));
            self.machine(id).disk.interrupt_after(changes);
        }
        while self.node(id).is_some() && now_ms() < end_ms {
            self.tick();
        }
        self.machine(id).disk.rewind();
    }

    /// Empties the log directories. A node that is no voter loses its metadata too. Of three dynamic voters,
    /// the first that gets a new disk also loses its metadata, and returns as an observer. All other voters
    /// keep their metadata, because the quorum does not promise to survive that loss.
    pub fn replace_disk(&mut self, id: HostId) {
        let setup = self.setup.clone();
        let is_voter = setup.voters.contains(&id);
        let has_three_dynamic_voters = !setup.has_static_voters && setup.voters.len() == 3;
        if is_voter && has_three_dynamic_voters && self.lost_voter.is_none() {
            self.lost_voter = Some(id);
        }
        let loses_metadata = !is_voter || self.lost_voter == Some(id);
        self.machine(id).is_retired = false;
        self.destroy(id, "gets a new disk", Destruction::OfAny, |disk| {
            for dir in setup.log_dirs() {
                disk.remove_dir_all(Path::new(dir)).unwrap();
            }
            if loses_metadata {
                disk.remove_dir_all(Path::new(METADATA_DIR)).unwrap();
            }
            disk.set_capacity(None);
            setup.format(id, disk, Formatting::Replacement);
        });
    }

    pub fn replace_log_dir(&mut self, id: HostId, dir: &Path) {
        let setup = self.setup.clone();
        let what = format!("gets a new disk for {}", dir.display());
        self.destroy(id, &what, Destruction::OfAny, |disk| {
            disk.remove_dir_all(dir).unwrap();
            // The limit is lifted meanwhile, so that the formatting cannot find the disk full.
            let capacity = disk.space(dir).ok().map(|space| space.total_bytes);
            disk.set_capacity(None);
            setup.format(id, disk, Formatting::Replacement);
            disk.set_capacity(capacity);
        });
    }

    pub fn remove_folder(&mut self, id: HostId, partition: &TopicPartition) {
        let remove = |disk: &SimDisk| {
            for folder in log_files::folders_of(disk, partition) {
                disk.remove_dir_all(&folder).unwrap();
            }
        };
        let what = format!("loses the folder of {partition}");
        self.destroy(id, &what, Destruction::OfAny, remove);
    }

    /// Ends the node and destroys data on its disk. The invariants learn which records that costs.
    fn destroy(&mut self, id: HostId, what: &str, kind: Destruction, destroy: impl FnOnce(&SimDisk)) {
        note(format_args!("node {id} {what}"));
        self.machine(id).starts_at_ms = NEVER;
        self.end_process(id);
        let mut invariants = self.invariants.borrow_mut();
        invariants.observe_destruction(id, &self.machines, kind, destroy);
    }
}
