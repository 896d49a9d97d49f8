//! The clusters of one run on their one network, the processes of `kavka mirror`, and the passing of time.
//!
//! The machines of site 0 have the numbers from 10 on: its clients, its brokers, its controller at 15, and
//! then the two copiers and the command that write to it. Those of site 1 begin at 20.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;

use super::super::invariants::registration;
use super::super::machine::Guest;
use super::super::process::Process;
use super::super::setup::{BROKER_PORT, Setup, pick};
use super::super::workloads::client::Client;
use super::super::workloads::offsets::OFFSETS;
use super::super::workloads::transactions::STATE;
use super::super::world::{CLIENTS, World};
use super::applications::{Applications, SEGMENT_BYTES, TOPICS, create};
use super::backup::Recorders;
use super::faults::{Fault, Faults, are_two_brokers_required};
use super::judge::Judge;
use super::ledger::Outline;
use super::output::Output;
use crate::isolation::{note, now_ms, set_position};
use crate::kinds::is_required;
use kavka_cluster_client::Properties;
use kavka_cluster_client::mirror_state::Phase;
use kavka_concepts::TopicPartition;
use kavka_config::authorizer_config::STANDARD_AUTHORIZER;
use kavka_copying::completeness::OnLoss;
use kavka_copying::outcomes::{Message, Outcome};
use kavka_copying::{CopyError, CopyResult, Print};
use kavka_io::clock::Clock;
use kavka_io::sim_network::{HostId, SimHost, SimNetwork};
use kavka_log::UnifiedLog;
use kavka_mirror::{Mirror, Settings};

/// What the mirror takes for a second.
pub const SECOND: Duration = Duration::from_millis(80);
pub const PATIENCE_MS: i64 = 15_000;
/// Elections, retention and compaction come sooner than in other runs, because these are shorter.
const NODE_SETTINGS: [(&str, &str); 8] = [
    ("broker.heartbeat.interval.ms", "250"),
    ("kavka.log.scrub.interval.ms", "600000"),
    ("log.cleaner.backoff.ms", "200"),
    ("log.retention.check.interval.ms", "400"),
    ("metadata.log.max.record.bytes.between.snapshots", "100000"),
    ("replica.fetch.backoff.ms", "50"),
    ("replica.fetch.max.bytes", "2000"),
    ("unclean.leader.election.interval.ms", "200"),
];

const AUTHORIZER_SETTINGS: [(&str, &str); 2] = [
    ("authorizer.class.name", STANDARD_AUTHORIZER),
    ("allow.everyone.if.no.acl.found", "true"),
];

pub type SiteId = usize;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Link {
    pub from: SiteId,
    pub to: SiteId,
}

pub fn seconds_in_ms(seconds: i64) -> i64 {
    seconds * SECOND.as_millis() as i64
}

fn host(site: SiteId, number: HostId) -> HostId {
    10 * (site as HostId + 1) + number
}

impl Link {
    pub fn goes_back(self) -> bool {
        self.from > self.to
    }

    pub fn copier_hosts(self) -> [HostId; 2] {
        [host(self.to, 6), host(self.to, 7)]
    }

    pub fn command_host(self) -> HostId {
        host(self.to, 8)
    }
}

#[derive(Default)]
pub struct Sites {
    pub worlds: Vec<World>,
    pub network: SimNetwork,
    pub judge: Judge,
    pub faults: Faults,
    pub applications: Applications,
    /// The site at which the applications run.
    pub active: SiteId,
    /// True while the operator gives the commands `--accept-loss`.
    pub accepts_loss: bool,
    pub copies_acls: bool,
    pub excluded_topic: Option<&'static str>,
    /// True once the operator gives the commands `--accept-gaps`.
    pub accepts_gaps: bool,
    /// Each of these gets a new copier when it has none.
    pub links: Vec<Link>,
    /// In a run with a backup, these take the place of the copiers.
    pub recorders: Option<Rc<Recorders>>,
    pub programs: BTreeMap<HostId, (Guest, Rc<RefCell<Output>>)>,
}

/// One node, or two brokers with a controller that no fault strikes.
fn random_setup(site: SiteId) -> Setup {
    match site == 0 && are_two_brokers_required() {
        true => two_brokers(site),
        false => pick(&[one_node, two_brokers])(site),
    }
}

pub fn one_node(site: SiteId) -> Setup {
    setup_with(site, 1, 1)
}

pub fn two_brokers(site: SiteId) -> Setup {
    setup_with(site, 2, 5)
}

fn setup_with(site: SiteId, count: i32, voter: i32) -> Setup {
    Setup {
        brokers: (1..=count).map(|number| host(site, number)).collect(),
        voters: vec![host(site, voter)],
        replicas: count as usize,
        min_isr: 1,
        has_unclean_elections: count > 1 && fastrand::u8(..3) > 0,
        // Without them, a power loss takes records that were copied already.
        has_durable_acks: fastrand::bool(),
        session_ms: 900,
        replica_lag_ms: 600,
        log_dir_count: 1,
        ..Setup::random()
    }
}

pub fn add_client_settings(properties: &mut Properties, prefix: &str, setup: &Setup) {
    let addresses = setup
        .brokers
        .iter()
        .map(|id| format!("{}:{BROKER_PORT}", SimHost::ip_of(*id)));
    properties.set(
        &format!("{prefix}bootstrap.servers"),
        Vec::from_iter(addresses).join(","),
    );
    for (timeout, ms) in [
        ("request", 400),
        ("socket.connection.setup", 300),
        ("default.api", 1200),
    ] {
        properties.set(&format!("{prefix}{timeout}.timeout.ms"), ms);
    }
}

impl Sites {
    pub fn start(count: usize, faults: Vec<Fault>) -> Self {
        Self::start_with(count, faults, random_setup)
    }

    /// Returns when site 0 has its topics.
    pub fn start_with(count: usize, faults: Vec<Fault>, setup_of: fn(SiteId) -> Setup) -> Self {
        let (mut sites, mut settings) = (Self::default(), NODE_SETTINGS.to_vec());
        if faults.contains(&Fault::Denial) || is_required(Fault::Denial) {
            settings.extend(AUTHORIZER_SETTINGS);
        }
        sites.faults.kinds = faults;
        sites.judge.has_rate_limit = fastrand::u8(..4) == 0;
        for site in 0..count {
            let mut world = World::formatted(setup_of(site), sites.network.clone(), host(site, 0));
            for (id, machine) in &mut world.machines {
                machine.config = Arc::new(world.setup.config_with(*id, *id, &settings));
            }
            sites.worlds.push(world);
        }
        sites.await_recovery();
        for site in 0..count {
            sites.complete(site, "the topics are created", async move |mut admin| {
                for topic in [OFFSETS, STATE]
                    .into_iter()
                    .chain(TOPICS.into_iter().filter(|_| site == 0))
                {
                    create(&mut admin, topic).await;
                }
            });
        }
        sites
    }

    fn tick(&mut self) {
        let now_ms = now_ms() + 1;
        set_position(now_ms, CLIENTS);
        let receivers = self.network.advance_to(now_ms);
        for &host in &receivers {
            // The machine of a program that has ended still refuses what arrives.
            if host % 10 > 5 && !self.programs.contains_key(&host) {
                self.network.deliver(host);
            }
        }
        for (host, (guest, _)) in &mut self.programs {
            guest.run(*host, &self.network, receivers.contains(host));
        }
        for site in 0..self.worlds.len() {
            for id in self.worlds[site].take_turns(now_ms, &receivers) {
                // A node can commit records and exit in one turn.
                if self.worlds[site]
                    .node(id)
                    .is_some_and(|it| it.stopping_since_ms.is_some())
                {
                    self.judge.observe(&self.worlds, site, id);
                }
                self.worlds[site].end_turn(id);
                self.judge.observe(&self.worlds, site, id);
            }
        }
        if self.recorders.is_some() {
            self.tend_backup();
        } else if now_ms % 50 == 0 {
            self.supervise_copiers();
        }
        if now_ms % 50 == 0 {
            self.accept_true_gap();
        }
        self.inject();
    }

    pub fn run_for(&mut self, duration_ms: i64) {
        (0..duration_ms).for_each(|_| self.tick());
    }

    /// Runs until `check` succeeds.
    pub fn wait(&mut self, check: impl Fn(&Self) -> Result<(), String>) {
        let deadline_ms = now_ms() + PATIENCE_MS;
        while let Err(obstacle) = check(self) {
            assert!(now_ms() < deadline_ms, "no progress: {obstacle}");
            self.run_for(10);
        }
    }

    pub fn run_until(&mut self, what: &str, condition: impl Fn(&Self) -> bool) {
        self.wait(|sites| {
            condition(sites)
                .then_some(())
                .ok_or_else(|| format!("waited in vain until {what}"))
        });
    }

    pub fn complete<T: 'static>(
        &mut self,
        site: SiteId,
        what: &str,
        run: impl AsyncFnOnce(Client) -> T + 'static,
    ) -> T {
        let result = self.worlds[site].spawn(run);
        self.run_until(what, |_| result.borrow().is_some());
        result.take().unwrap()
    }

    /// Waits until each partition has all its replicas in sync, so that no fault can still cost a record.
    pub fn await_recovery(&mut self) {
        let is_whole = |world: &World| {
            let invariants = world.invariants.borrow();
            let mut nodes = world.machines.values().map(|it| it.node.as_ref());
            world.are_all_unfenced()
                && nodes.all(|it| it.is_some_and(|it| it.stopping_since_ms.is_none()))
                && invariants.partitions.iter().all(|(name, partition)| {
                    let it = registration(&invariants.metadata, name).unwrap();
                    partition.epoch_led_by(it.leader) == Some(it.leader_epoch)
                        && it
                            .replicas
                            .iter()
                            .all(|id| it.isr.contains(id) && partition.log(*id).is_some())
                })
        };
        self.run_until("the clusters have recovered", |sites| {
            sites.worlds.iter().all(is_whole)
        });
    }

    /// The partitions of the applications' topics.
    pub fn partitions(&self, site: SiteId) -> Vec<TopicPartition> {
        let invariants = self.worlds[site].invariants.borrow();
        invariants
            .partitions
            .keys()
            .filter(|it| !it.topic.starts_with('_'))
            .cloned()
            .collect()
    }

    pub fn topic_id(&self, site: SiteId, topic: &str) -> Option<Uuid> {
        Some(self.worlds[site].metadata().topics.by_name(topic)?.id)
    }

    pub fn is_copying(&self, site: SiteId, topic: &str) -> bool {
        self.topic_id(site, topic).is_some() && self.judge.phase(site, topic) == Some(&Phase::Copying)
    }

    pub fn is_promoted(&self, site: SiteId, topic: &str) -> bool {
        self.topic_id(site, topic).is_some()
            && matches!(self.judge.phase(site, topic), Some(Phase::Promoted { .. }))
    }

    pub fn leader_log(&self, site: SiteId, name: &TopicPartition) -> Result<Arc<UnifiedLog>, String> {
        let invariants = self.worlds[site].invariants.borrow();
        let log = registration(&invariants.metadata, name)
            .and_then(|it| invariants.partitions[name].log(it.leader));
        log.ok_or_else(|| format!("{name} has no leader at site {site}"))
    }

    pub fn outline(&self, site: SiteId, name: &TopicPartition) -> Result<Outline, String> {
        self.leader_log(site, name).map(|log| Outline::of(&log))
    }

    pub fn on_loss(&self) -> OnLoss {
        if self.accepts_loss {
            OnLoss::Accept
        } else {
            OnLoss::Fail
        }
    }

    fn settings(&self, link: Link) -> Settings {
        let [source, destination] =
            [link.from.min(link.to), link.from.max(link.to)].map(|it| &self.worlds[it].setup);
        let mut properties = Properties(BTreeMap::new());
        for (side, setup) in [("source", source), ("destination", destination)] {
            add_client_settings(&mut properties, &format!("{side}."), setup);
        }
        if !self.copies_acls {
            properties.set("acls", "none");
        }
        if let Some(topic) = self.excluded_topic {
            properties.set("topics.exclude", topic);
        }
        properties.set("replication.factor", destination.replicas);
        properties.set("topic.config.internal.segment.bytes", SEGMENT_BYTES);
        properties.set(
            "topic.config.unclean.leader.election.enable",
            destination.has_unclean_elections,
        );
        // With a limit, fetches are small, and the copy of a backlog takes many.
        if self.judge.has_rate_limit {
            properties.set("bytes.per.second", 12_000);
        }
        let mut settings = Settings::new("simulated", &properties).unwrap();
        settings.second = SECOND;
        settings.accepted_gaps = self.accepted_gaps();
        settings.on_loss = self.on_loss();
        if link.goes_back() {
            settings.reversed()
        } else {
            settings
        }
    }

    pub fn launch(
        &mut self,
        link: Link,
        host: HostId,
        run: impl AsyncFnOnce(&Mirror) -> CopyResult + 'static,
    ) {
        let settings = self.settings(link);
        self.start_program(host, async move |clock, [print, print_remark]| {
            run(&Mirror::new(settings, clock, print, print_remark)).await
        });
    }

    pub fn start_program(
        &mut self,
        host: HostId,
        run: impl AsyncFnOnce(Arc<dyn Clock>, [Print; 2]) -> CopyResult + 'static,
    ) {
        let (process, output) = (
            Process::new(host, &self.network),
            Rc::<RefCell<Output>>::default(),
        );
        let clock = process.clock(Arc::default());
        let printer = |stream: fn(&mut Output) -> &mut Vec<Message>| -> Print {
            let output = output.clone();
            Box::new(move |line| {
                note(format_args!("program {host}: {line}"));
                stream(&mut output.borrow_mut()).push(line.clone());
            })
        };
        let (printers, returned) = (
            [printer(|it| &mut it.lines), printer(|it| &mut it.remarks)],
            output.clone(),
        );
        process.spawn(async move {
            let result = run(clock, printers).await;
            note(format_args!("program {host} ends with {result:?}"));
            returned.borrow_mut().result = Some(result);
        });
        let guest = Guest {
            process: Some(process),
            paused_until_ms: 0,
        };
        self.programs.insert(host, (guest, output));
    }

    pub fn end_program(&mut self, host: HostId) -> Output {
        let (guest, output) = self.programs.remove(&host).unwrap_or_default();
        guest.process.into_iter().for_each(|process| process.end(()));
        output.borrow().clone()
    }

    pub fn has_ended(&self, host: HostId) -> bool {
        self.programs
            .get(&host)
            .is_none_or(|(_, output)| output.borrow().result.is_some())
    }

    /// Runs a command until it ends or a fault kills it.
    pub fn command(
        &mut self,
        link: Link,
        what: &str,
        run: impl AsyncFnOnce(&Mirror) -> CopyResult + 'static,
    ) -> Output {
        let host = link.command_host();
        note(format_args!("program {host} runs {what}"));
        self.launch(link, host, run);
        self.await_command(host)
    }

    /// What a command has printed outlasts its kill.
    pub fn await_command(&mut self, host: HostId) -> Output {
        let output = self.programs[&host].1.clone();
        if self.recorders.is_some() {
            self.maybe_let_expiry_overtake(host);
        }
        self.run_until("a command has ended", |sites| sites.has_ended(host));
        self.end_program(host);
        output.take()
    }

    /// It does nothing if the link has two.
    pub fn start_copier(&mut self, link: Link) {
        if let Some(host) = link
            .copier_hosts()
            .into_iter()
            .find(|it| !self.programs.contains_key(it))
        {
            note(format_args!("program {host} copies {link:?}"));
            self.judge.sites[link.to].source = Some(link.from);
            self.launch(link, host, async |mirror| mirror.run().await.map(drop));
        }
    }

    fn supervise_copiers(&mut self) {
        for link in self.links.clone() {
            for host in link.copier_hosts() {
                if self.has_ended(host)
                    && let Some(Err(CopyError::Fatal(reason))) = self.end_program(host).result
                {
                    assert!(
                        matches!(reason.outcomes(), [Outcome::TakenOver { .. }]),
                        "a copier gives up: {reason}"
                    );
                }
            }
            if now_ms() >= self.faults.no_start_until_ms
                && link.copier_hosts().iter().all(|it| self.has_ended(*it))
            {
                self.start_copier(link);
            }
        }
    }
}
