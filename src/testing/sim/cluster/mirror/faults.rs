//! Strikes copiers, commands, brokers and topics. A power loss costs `_kavka_mirrors` nothing, because the
//! mirror has that topic synced.

use super::super::setup::{pick, shuffled};
use super::super::workloads::client::Client;
use super::super::workloads::producers::COMPACTED;
use super::super::workloads::transactions::INPUT;
use super::applications::{OUTPUT, TRIMMED, add_partition, change_retention, delete_records, make_anew};
use super::rights::lift_denials;
use super::silence::Ends;
use super::sites::{Link, SiteId, Sites};
use crate::isolation::{note, now_ms};
use crate::kinds::{
    Kind, OVERTIME_MS, is_required, kinds, next_required, note_struck, pick_kind, require_share,
};
use kavka_cluster_client::mirror_state::Phase;
use kavka_io::sim_network::{Delays, HostId};

kinds! {
    pub enum Fault {
        Copier,
        SecondCopier,
        Broker,
        PowerLoss,
        /// One broker returns just when the other dies, so it leads if unclean elections are allowed.
        Relay,
        SlowNetwork,
        DeletedRecords,
        AddedPartition,
        NewTopic,
        ChangedRetention,
        /// The operator deletes records of a copy, or gives it a retention.
        TrimmedCopy,
        Denial,
        Silence,
    }
}

kinds! {
    /// What strikes a copier, a recorder or a command.
    enum ProgramFault {
        Pause,
        Cut,
        Kill,
    }
}

kinds! {
    enum BrokerFault {
        Kill,
        Stop,
        Pause,
        Cut,
    }
}

/// Each fault with its weight.
const FAULTS: [(Fault, usize); 13] = [
    (Fault::Copier, 5),
    (Fault::SecondCopier, 3),
    (Fault::Broker, 4),
    (Fault::PowerLoss, 2),
    (Fault::Relay, 3),
    (Fault::SlowNetwork, 1),
    (Fault::DeletedRecords, 4),
    (Fault::AddedPartition, 1),
    (Fault::NewTopic, 1),
    (Fault::ChangedRetention, 2),
    (Fault::TrimmedCopy, 2),
    (Fault::Denial, 3),
    (Fault::Silence, 2),
];

enum Sequel {
    Mend(Vec<(HostId, HostId)>),
    MendDelays,
    Kill(SiteId, HostId),
    StrikeCommand(Link),
    AwaitOpening(Link),
}

#[derive(Default)]
pub struct Faults {
    pub kinds: Vec<Fault>,
    /// No fault begins after this.
    pub end_ms: i64,
    /// Until then, a copier that was killed is not replaced.
    pub no_start_until_ms: i64,
    next_ms: i64,
    sequels: Vec<(i64, Sequel)>,
}

/// A run leaves out some kinds, so that the others meet more often, and a stop has fewer excuses.
pub fn choose_kinds() -> Vec<Fault> {
    let kinds = FAULTS.into_iter().filter(|_| fastrand::u8(..3) > 0);
    kinds.flat_map(|(fault, weight)| vec![fault; weight]).collect()
}

/// Requires this seed's share of the faults and of their forms. A backup has no copy to trim, so that fault
/// is left to the caller.
pub fn require_faults(seed: u64, first_seeds: u64) {
    require_share(seed, first_seeds, &[Fault::TrimmedCopy]);
    require_share::<ProgramFault>(seed, first_seeds, &[]);
    require_share::<BrokerFault>(seed, first_seeds, &[]);
}

/// The kinds that `require_faults` shares.
pub fn names_of_faults() -> Vec<String> {
    [
        Fault::names_but(&[Fault::TrimmedCopy]),
        ProgramFault::names(),
        BrokerFault::names(),
    ]
    .concat()
}

pub fn are_two_brokers_required() -> bool {
    is_required(Fault::Relay) || is_required(BrokerFault::Cut)
}

impl Sites {
    /// Tries the faults that the run requires until they have struck.
    pub fn inject_required_faults(&mut self) {
        let deadline_ms = now_ms() + OVERTIME_MS;
        while now_ms() < deadline_ms
            && let Some(fault) = next_required::<Fault>()
                .or(next_required::<ProgramFault>().map(|_| Fault::Copier))
                .or(next_required::<BrokerFault>().map(|_| Fault::Broker))
        {
            self.strike(fault);
            self.run_for(fastrand::i64(1..400));
        }
    }

    pub fn inject(&mut self) {
        let now_ms = now_ms();
        while let Some(index) = self.faults.sequels.iter().position(|(at_ms, _)| *at_ms <= now_ms) {
            match self.faults.sequels.remove(index).1 {
                Sequel::Mend(links) => self.network.mend(&links),
                Sequel::AwaitOpening(link) => self.strike_command_while_opening(link),
                Sequel::MendDelays => self.network.set_delays(Delays::default()),
                Sequel::Kill(site, id) => self.kill_broker(site, id, fastrand::i64(500..1500)),
                Sequel::StrikeCommand(link) => {
                    self.strike_program(link, link.command_host(), fastrand::i64(10..500))
                }
            }
        }
        if (self.faults.next_ms..self.faults.end_ms).contains(&now_ms) && !self.faults.kinds.is_empty() {
            self.faults.next_ms = now_ms + fastrand::i64(1..pick(&[50, 900, 900]));
            self.strike(pick(&self.faults.kinds));
        }
    }

    /// Lets the faults that have begun run out.
    pub fn heal(&mut self) {
        self.faults.end_ms = 0;
        self.faults
            .sequels
            .retain(|(_, it)| !matches!(it, Sequel::StrikeCommand(_) | Sequel::AwaitOpening(_)));
        self.run_until("the faults are over", |sites| {
            now_ms() > sites.judge.disturbed_until_ms
        });
        self.await_recovery();
        self.lift_late_denials();
        note("the faults are over");
    }

    /// The request for a denial can arrive after it was to end.
    pub fn lift_late_denials(&mut self) {
        for site in 0..self.worlds.len() {
            self.complete(site, "the denials are lifted", lift_denials);
        }
    }

    pub fn strike_command_after(&mut self, link: Link, delay_ms: i64) {
        self.faults
            .sequels
            .push((now_ms() + delay_ms, Sequel::StrikeCommand(link)));
    }

    /// That step is over so soon that a fault has to be aimed at it.
    pub fn strike_command_while_opening(&mut self, link: Link) {
        match self.judge.phase(link.to, INPUT.name) {
            Some(Phase::Opening { .. }) => self.strike_command_after(link, fastrand::i64(0..50)),
            _ => self
                .faults
                .sequels
                .push((now_ms() + 1, Sequel::AwaitOpening(link))),
        }
    }

    /// Returns when the disturbance ends.
    pub fn disturb(&mut self, duration_ms: i64) -> i64 {
        let end_ms = now_ms() + duration_ms;
        self.judge.disturbed_until_ms = self.judge.disturbed_until_ms.max(end_ms);
        end_ms
    }

    fn after(&mut self, delay_ms: i64, sequel: Sequel) {
        let at_ms = self.disturb(delay_ms);
        self.faults.sequels.push((at_ms, sequel));
    }

    fn strike(&mut self, fault: Fault) {
        let (link, site) = (pick(&self.links), fastrand::usize(..self.worlds.len()));
        let brokers = shuffled(&self.worlds[site].setup.brokers);
        match fault {
            Fault::Copier => {
                let mut hosts = shuffled(&link.copier_hosts()).into_iter();
                if let Some(host) = hosts.find(|it| self.programs.contains_key(it)) {
                    note_struck(fault);
                    // The longest absence lets tombstones expire.
                    self.strike_program(link, host, pick(&[10, 10, 500, 1700]) + fastrand::i64(0..400));
                }
            }
            Fault::SecondCopier => self.start_second_copier(link),
            Fault::Relay if brokers.len() > 1 => {
                note_struck(fault);
                let duration_ms = fastrand::i64(200..1000);
                self.worlds[site].stop(brokers[0]);
                self.restart(site, brokers[0], duration_ms);
                self.after(duration_ms, Sequel::Kill(site, brokers[1]));
            }
            Fault::Broker | Fault::Relay => self.strike_broker(site, brokers[0]),
            Fault::PowerLoss => {
                note_struck(fault);
                for id in &brokers[..fastrand::usize(1..=brokers.len())] {
                    self.worlds[site].cut_power(*id);
                    self.restart(site, *id, fastrand::i64(10..300));
                }
            }
            Fault::SlowNetwork => {
                note_struck(fault);
                let delays = Delays {
                    jitter_ms: pick(&[3, 10]),
                    late_per_mille: pick(&[0, 0, 5]),
                };
                note(format_args!("{delays:?}"));
                self.network.set_delays(delays);
                self.after(800, Sequel::MendDelays);
                // A late packet takes up to 2500 ms.
                self.disturb(if delays.late_per_mille > 0 { 3300 } else { 0 });
            }
            Fault::DeletedRecords => self.ask(fault, self.active, async |admin| {
                delete_records(admin, pick(&[TRIMMED, TRIMMED, INPUT])).await
            }),
            Fault::AddedPartition => self.ask(fault, self.active, add_partition),
            Fault::NewTopic => self.ask(fault, self.active, async |admin| {
                make_anew(admin).await;
                true
            }),
            Fault::ChangedRetention => self.ask(fault, self.active, change_retention),
            Fault::TrimmedCopy => self.trim_copy(link),
            Fault::Denial if self.recorders.is_some() => self.deny(Link { to: site, ..link }, site),
            Fault::Denial => self.deny(link, pick(&[link.from, link.from, link.to])),
            Fault::Silence => {
                note_struck(fault);
                let (topic, ends) = (
                    pick(&[COMPACTED, COMPACTED, OUTPUT]),
                    pick(&[Ends::True, Ends::True, Ends::Unknown]),
                );
                self.silence(link, topic, ends, pick(&[400, 2000]));
            }
        }
    }

    /// An operator of `site` makes one attempt, which returns true if the cluster has accepted it.
    fn ask(&self, fault: Fault, site: SiteId, attempt: impl AsyncFnOnce(Client) -> bool + 'static) {
        self.applications
            .spawn(&self.worlds[site], async move |admin, _| {
                if attempt(admin).await {
                    note_struck(fault);
                }
            });
    }

    fn start_second_copier(&mut self, link: Link) {
        if self.recorders.is_some() {
            self.start_recorder();
        } else {
            self.disturb(0);
            self.start_copier(link);
        }
        if link.copier_hosts().iter().all(|it| !self.has_ended(*it)) {
            note_struck(Fault::SecondCopier);
        }
    }

    fn trim_copy(&mut self, link: Link) {
        let topic = pick(&[TRIMMED, TRIMMED, INPUT]);
        if self.is_copying(link.to, topic.name) {
            note(format_args!(
                "the copy of {} at site {} is trimmed",
                topic.name, link.to
            ));
            self.judge.sites[link.to].trimmed.insert(topic.name);
            match topic.name == TRIMMED.name && fastrand::bool() {
                true => self.ask(Fault::TrimmedCopy, link.to, change_retention),
                false => self.ask(Fault::TrimmedCopy, link.to, async move |admin| {
                    delete_records(admin, topic).await
                }),
            }
        }
    }

    fn strike_program(&mut self, link: Link, host: HostId, duration_ms: i64) {
        let end_ms = self.disturb(duration_ms);
        let Some((guest, _)) = self.programs.get_mut(&host) else {
            return;
        };
        use ProgramFault::{Cut, Kill, Pause};
        let form = pick_kind(&[Pause, Cut, Kill, Kill]);
        note_struck(form);
        match form {
            Pause => {
                note(format_args!("program {host} is paused for {duration_ms} ms"));
                guest.paused_until_ms = end_ms;
            }
            Cut => {
                let mut brokers = shuffled(&self.worlds[pick(&[link.from, link.to])].setup.brokers);
                brokers.truncate(pick(&[1, 2]));
                self.cut(host, &brokers, duration_ms);
            }
            Kill => {
                note(format_args!("program {host} is killed"));
                self.end_program(host);
                self.faults.no_start_until_ms = end_ms;
            }
        }
    }

    /// A broker is away for a moment, or for longer than its session.
    fn strike_broker(&mut self, site: SiteId, id: HostId) {
        let duration_ms = pick(&[10, 10, 1000]) + fastrand::i64(0..400);
        self.disturb(duration_ms);
        let nodes = self.worlds[site].setup.nodes();
        use BrokerFault::{Cut, Kill, Pause, Stop};
        let form = pick_kind(&[Kill, Stop, Pause, Cut, Cut][..if nodes.len() > 1 { 5 } else { 3 }]);
        if self.worlds[site].node(id).is_some() && (form != Cut || nodes.len() > 1) {
            note_struck(Fault::Broker);
            note_struck(form);
        }
        match form {
            Kill => self.kill_broker(site, id, duration_ms),
            Stop => {
                self.worlds[site].stop(id);
                self.restart(site, id, duration_ms);
            }
            Pause => self.worlds[site].pause(id, duration_ms),
            // The mirror still reaches it, and takes it for the leader after it was deposed.
            Cut => self.cut(id, &nodes, duration_ms),
        }
    }

    fn kill_broker(&mut self, site: SiteId, id: HostId, duration_ms: i64) {
        self.worlds[site].kill(id);
        self.restart(site, id, duration_ms);
    }

    fn restart(&mut self, site: SiteId, id: HostId, delay_ms: i64) {
        self.disturb(delay_ms);
        self.worlds[site].restart_after(id, delay_ms);
    }

    /// What `host` sends waits at the cut, so it can arrive long after it was given up.
    fn cut(&mut self, host: HostId, others: &[HostId], duration_ms: i64) {
        let others = others.iter().filter(|it| **it != host);
        let mut links = Vec::from_iter(others.clone().map(|it| (host, *it)));
        if fastrand::bool() {
            links.extend(others.map(|it| (*it, host)));
        }
        note(format_args!("the links {links:?} are cut for {duration_ms} ms"));
        self.network.cut(&links);
        self.after(duration_ms, Sequel::Mend(links));
    }
}
