//! Strikes the instances of the registry, and in some runs the brokers. No fault destroys what is on a disk.

use super::super::setup::pick;
use super::super::world::World;
use super::instances::Instances;
use crate::isolation::{note, now_ms};
use crate::kinds::{Kind, OVERTIME_MS, kinds, next_required, note_struck, pick_kind};
use crate::scheduler::Scheduler;
use kavka_io::sim_network::{Delays, HostId};

const FAULT_PHASE_MS: i64 = 4000;
/// A fault that is aimed between the making of a batch and its sending waits so long for a batch.
const DECISION_WAIT_MS: i64 = 400;

kinds! {
    pub enum InstanceFault {
        Pause,
        Cut,
        Kill,
        Reset,
    }
}

kinds! {
    pub enum BrokerFault {
        Kill,
        Stop,
        Pause,
        Cut,
    }
}

kinds! {
    pub enum Fault {
        SlowNetwork,
        Broker,
        Instance,
        /// An instance is struck between the making of a batch and its sending.
        Decider,
    }
}

/// The end of a fault.
enum Sequel {
    Mend(Vec<(HostId, HostId)>),
    Start(HostId),
}

struct Injector<'a> {
    world: &'a mut World,
    instances: &'a Instances,
    hosts: &'a [HostId],
    sequels: Scheduler<Sequel>,
    jitter_ms: i64,
    /// Only one instance is away for long at a time, so that the others write meanwhile.
    long_fault_ends_ms: i64,
}

/// Returns when all faults are over, although instances and nodes may still be on their way back.
pub fn inject(world: &mut World, instances: &Instances, hosts: &[HostId]) {
    let mut injector = Injector {
        world,
        instances,
        hosts,
        sequels: Scheduler::new(),
        jitter_ms: 0,
        long_fault_ends_ms: 0,
    };
    let (end_ms, strikes_brokers) = (now_ms() + FAULT_PHASE_MS, fastrand::u8(..3) > 0);
    injector.run_for(1);
    while now_ms() < end_ms || (required_fault().is_some() && now_ms() < end_ms + OVERTIME_MS) {
        let fault = required_fault().unwrap_or_else(|| match fastrand::u8(..8) {
            0 => Fault::SlowNetwork,
            1 | 2 if strikes_brokers => Fault::Broker,
            3 => Fault::Instance,
            _ => Fault::Decider,
        });
        match fault {
            Fault::SlowNetwork => injector.change_network(),
            Fault::Broker => injector.strike_broker(),
            Fault::Instance => injector.strike_instance(fault, pick(hosts)),
            Fault::Decider => injector.strike_decider(),
        }
        injector.run_for(fastrand::i64(50..800));
    }
    injector.heal();
}

fn required_fault() -> Option<Fault> {
    next_required::<Fault>()
        .or(next_required::<InstanceFault>().map(|_| Fault::Decider))
        .or(next_required::<BrokerFault>().map(|_| Fault::Broker))
}

impl Injector<'_> {
    fn run_for(&mut self, duration_ms: i64) {
        for _ in 0..duration_ms {
            self.world.run_for(1);
            self.follow_up(now_ms());
        }
    }

    fn follow_up(&mut self, until_ms: i64) {
        while let Some(sequel) = self.sequels.next_until(until_ms) {
            match sequel {
                Sequel::Mend(links) => self.world.network.mend(&links),
                Sequel::Start(host) => self.instances.start(self.world, host),
            }
        }
    }

    /// Chooses how long a fault keeps an instance away: for a moment, for longer than its session, or for
    /// longer than a tombstone lives. It notes when a long fault ends.
    fn absence_ms(&mut self) -> i64 {
        if now_ms() < self.long_fault_ends_ms || fastrand::u8(..3) == 0 {
            return fastrand::i64(10..500);
        }
        // In these runs a session lasts 1000 ms, and the topic's `delete.retention.ms` is 1200.
        let (past_session_ms, past_tombstone_ms) = (1500, 2800);
        let shortest_ms = pick(&[past_session_ms, past_session_ms, past_tombstone_ms]);
        let duration_ms = shortest_ms + fastrand::i64(0..500);
        self.long_fault_ends_ms = now_ms() + duration_ms;
        duration_ms
    }

    /// Strikes an instance that has decided on a batch, and has not sent it yet.
    fn strike_decider(&mut self) {
        // An earlier decision is discarded, because its batch may be in the topic by now.
        self.instances.take_decider();
        for _ in 0..DECISION_WAIT_MS {
            self.run_for(1);
            if let Some(host) = self.instances.take_decider() {
                note(format_args!("instance {host} is about to write"));
                return self.strike_instance(Fault::Decider, host);
            }
        }
    }

    /// An instance that has decided on a batch first asks for the metadata, and then sends the batch. The
    /// short runs before a fault aim it at the moment when that batch is under way.
    fn strike_instance(&mut self, fault: Fault, host: HostId) {
        use InstanceFault::{Cut, Kill, Pause, Reset};
        let form = pick_kind(&[Pause, Pause, Pause, Cut, Cut, Kill, Reset]);
        if self.world.guests[&host].process.is_some() {
            note_struck(fault);
            note_struck(form);
        }
        match form {
            Pause => {
                let duration_ms = self.absence_ms();
                note(format_args!("instance {host} is paused for {duration_ms} ms"));
                let guest = self.world.guests.get_mut(&host).unwrap();
                guest.paused_until_ms = guest.paused_until_ms.max(now_ms() + duration_ms);
            }
            Cut => {
                // The request for the metadata gets through, so the batch is sent and waits at the cut.
                self.run_for(1 + self.jitter_ms);
                let brokers = &self.world.setup.brokers;
                let links = match fastrand::bool() {
                    true => both_ways(host, &[&brokers[..], self.hosts].concat()),
                    false => Vec::from_iter(brokers.iter().map(|id| (host, *id))),
                };
                let duration_ms = self.absence_ms();
                self.cut(links, duration_ms);
            }
            Kill => {
                self.run_for(fastrand::i64(0..6));
                note(format_args!("instance {host} is killed"));
                if let Some(process) = self.world.guests.get_mut(&host).unwrap().process.take() {
                    process.end(());
                }
                let duration_ms = self.absence_ms();
                self.sequels.after(duration_ms, Sequel::Start(host));
            }
            Reset => {
                self.run_for(fastrand::i64(2..6));
                note(format_args!("the connections of instance {host} are reset"));
                self.world.network.reset(|client, _| client == host);
            }
        }
    }

    /// A broker is away for a moment, or for longer than its session. That lasts 1500 ms in these runs.
    fn strike_broker(&mut self) {
        let id = pick(&self.world.setup.brokers);
        let duration_ms = pick(&[10, 10, 1600]) + fastrand::i64(0..400);
        let form = pick_kind(BrokerFault::ALL);
        if self.world.node(id).is_some() {
            note_struck(Fault::Broker);
            note_struck(form);
        }
        match form {
            BrokerFault::Kill => {
                self.world.kill(id);
                self.world.restart_after(id, duration_ms);
            }
            BrokerFault::Stop => {
                self.world.stop(id);
                self.world.restart_after(id, duration_ms);
            }
            BrokerFault::Pause => self.world.pause(id, duration_ms),
            BrokerFault::Cut => {
                // The broker is cut off from all nodes, but only from some instances. The rest still take it
                // for the leader after it was deposed.
                let mut others = self.world.setup.nodes();
                others.extend(self.hosts.iter().copied().filter(|_| fastrand::bool()));
                self.cut(both_ways(id, &others), duration_ms);
            }
        }
    }

    fn cut(&mut self, links: Vec<(HostId, HostId)>, duration_ms: i64) {
        note(format_args!("the links {links:?} are cut for {duration_ms} ms"));
        self.world.network.cut(&links);
        self.sequels.after(duration_ms, Sequel::Mend(links));
    }

    fn change_network(&mut self) {
        self.jitter_ms = pick(&[0, 3, 10]);
        let delays = Delays {
            jitter_ms: self.jitter_ms,
            late_per_mille: pick(&[0, 5, 20]),
        };
        note(format_args!("{delays:?}"));
        self.world.network.set_delays(delays);
        if delays.jitter_ms > 0 || delays.late_per_mille > 0 {
            note_struck(Fault::SlowNetwork);
        }
    }

    fn heal(mut self) {
        self.world.network.set_delays(Delays::default());
        self.follow_up(i64::MAX);
        for guest in self.world.guests.values_mut() {
            guest.paused_until_ms = 0;
        }
        for machine in self.world.machines.values_mut() {
            machine.starts_at_ms = machine.starts_at_ms.min(now_ms());
            machine.node.iter_mut().for_each(|node| node.paused_until_ms = 0);
        }
        note("the faults are over");
    }
}

pub fn both_ways(host: HostId, others: &[HostId]) -> Vec<(HostId, HostId)> {
    let others = others.iter().copied().filter(|other| *other != host);
    others.flat_map(|other| [(host, other), (other, host)]).collect()
}
