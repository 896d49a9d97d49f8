//! The clock of a node, which takes the machine's wall clock as evidence and not as truth.
//!
//! A node's *steady time* is its wall clock without the jumps that have not lasted yet. Nodes tell each other
//! their steady times in the fetches of the metadata log, so the quorum's leader hears all of them. It looks
//! for an agreement, that is, a time that more than half of all nodes share, and passes it on. A node whose
//! steady time is far from that is *outvoted*. `evidence` has these rules.
//!
//! When in doubt, a node stamps with the latest of these times, and expires by the earliest. So a wrong
//! clock can delay a deletion, but cannot bring one forward, on this node or on another.

mod evidence;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::node_report::ClockDoubt;
pub use evidence::OUTVOTED_BEYOND_MS;
use evidence::{ClockEvidence, Statement, TOLERANCE_MS};
use kavka_io::clock::{Clock, MonotonicMs};
use kavka_io::switches::{Rule, is_off};
use kavka_protocol::private_tags::CLOCK_TAG;

pub struct NodeClock {
    machine: Arc<dyn Clock>,
    evidence: Mutex<ClockEvidence>,
    /// A wall clock below this is behind. It spares a right clock a second reading for each stamp.
    floor_ms: AtomicI64,
    stamp_origin_ms: AtomicI64,
    expiry_origin_ms: AtomicI64,
}

impl NodeClock {
    /// A jump is believed when it has lasted for `patience_ms`. Nothing expires until the node has heard the
    /// others or knows that it is alone, but that too for at most `patience_ms`.
    pub fn new(machine: Arc<dyn Clock>, node_id: i32, patience_ms: i64) -> Arc<Self> {
        let uptime_ms = uptime_ms(&*machine);
        let evidence = ClockEvidence::new(node_id, patience_ms, uptime_ms, machine.now_ms());
        let clock = Self {
            machine,
            evidence: Mutex::new(evidence),
            floor_ms: AtomicI64::default(),
            stamp_origin_ms: AtomicI64::default(),
            expiry_origin_ms: AtomicI64::default(),
        };
        clock.with_evidence(|_| ());
        Arc::new(clock)
    }

    /// The uncorrected clock, by which tokens and certificates expire.
    pub fn machine(&self) -> &Arc<dyn Clock> {
        &self.machine
    }

    /// Must be called regularly, because only that shows whether a jump lasts. `nodes` are the voters and the
    /// registered brokers, once they are known.
    pub fn check(&self, nodes: Option<BTreeSet<i32>>) {
        self.with_evidence(|evidence| evidence.set_nodes(nodes));
    }

    pub fn doubt(&self) -> Option<ClockDoubt> {
        self.with_evidence(|evidence| evidence.doubt())
    }

    /// Adds what this node knows of the time to the tagged fields of a fetch or of its response.
    pub fn tell(&self, fields: &mut BTreeMap<i32, Bytes>) {
        let statement = self.with_evidence(|evidence| evidence.statement());
        fields.insert(CLOCK_TAG, statement.encode().into());
    }

    /// Returns false if the fetch says nothing of the time, as with Apache Kafka.
    pub fn hear_fetch(&self, sender: i32, fields: &BTreeMap<i32, Bytes>) -> bool {
        let statement = statement_in(fields);
        self.with_evidence(|evidence| evidence.hear_fetch(sender, statement));
        statement.is_some()
    }

    pub fn hear_leader(&self, fields: &BTreeMap<i32, Bytes>) {
        self.with_evidence(|evidence| evidence.hear_leader(statement_in(fields)));
    }

    fn with_evidence<T>(&self, work: impl FnOnce(&mut ClockEvidence) -> T) -> T {
        let mut evidence = self.evidence.lock();
        let uptime_ms = uptime_ms(self);
        evidence.observe(uptime_ms, self.machine.now_ms());
        let result = work(&mut evidence);
        // Only tests switch a rule off.
        if is_off(Rule::DoubtClock) {
            *evidence = ClockEvidence::new(-1, 0, uptime_ms, self.machine.now_ms());
            evidence.stop_waiting();
        }
        let stamp_origin_ms = evidence.stamp_origin_ms();
        self.stamp_origin_ms.store(stamp_origin_ms, Relaxed);
        self.floor_ms
            .store(stamp_origin_ms + uptime_ms - TOLERANCE_MS, Relaxed);
        self.expiry_origin_ms
            .store(evidence.expiry_origin_ms().unwrap_or(i64::MIN), Relaxed);
        result
    }
}

impl Clock for NodeClock {
    fn now_ms(&self) -> i64 {
        let wall_ms = self.machine.now_ms();
        match wall_ms >= self.floor_ms.load(Relaxed) {
            true => wall_ms,
            false => wall_ms.max(self.stamp_origin_ms.load(Relaxed) + uptime_ms(self)),
        }
    }

    fn monotonic_ms(&self) -> MonotonicMs {
        self.machine.monotonic_ms()
    }

    fn agreed_ms(&self) -> i64 {
        let latest_ms = self
            .evidence
            .lock()
            .agreed_origin_ms()
            .saturating_add(uptime_ms(self));
        self.now_ms().min(latest_ms)
    }

    fn expiry_ms(&self) -> i64 {
        let believed_ms = self.expiry_origin_ms.load(Relaxed) + uptime_ms(self);
        believed_ms.min(self.machine.now_ms()).max(0)
    }
}

fn statement_in(fields: &BTreeMap<i32, Bytes>) -> Option<Statement> {
    Statement::decode(fields.get(&CLOCK_TAG)?)
}

fn uptime_ms(clock: &dyn Clock) -> i64 {
    clock.monotonic_ms().since_start()
}

#[cfg(test)]
mod clocks_test;
