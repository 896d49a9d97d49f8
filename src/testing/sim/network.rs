//! A network that loses, doubles, delays and reorders messages, and whose links can be cut in one direction.
//!
//! It serves the simulation of a Raft quorum. Whole nodes use the connections of `io/sim_network.rs`.

use std::collections::BTreeSet;

use fastrand::Rng;

use super::scheduler::Scheduler;

/// A straggler may arrive long after its sender has given up on it.
const STRAGGLER_DELAY_MAX_MS: i64 = 3000;

#[derive(Debug, Clone, Copy, Default)]
pub struct LinkFaults {
    pub loss_percent: u32,
    pub duplicate_percent: u32,
    pub straggler_percent: u32,
    /// Every message takes 1 ms and a random part of this.
    pub jitter_ms: i64,
}

impl LinkFaults {
    pub fn random(random: &mut Rng) -> Self {
        let mut percent = || [0, 0, 1, 5][random.usize(..4)];
        Self {
            loss_percent: percent(),
            duplicate_percent: percent(),
            straggler_percent: percent(),
            jitter_ms: [2, 10, 40, 100][random.usize(..4)],
        }
    }
}

pub struct SimNetwork {
    pub faults: LinkFaults,
    cuts: BTreeSet<(i32, i32)>,
    random: Rng,
}

impl SimNetwork {
    pub fn new(seed: u64) -> Self {
        Self {
            faults: LinkFaults::default(),
            cuts: BTreeSet::new(),
            random: Rng::with_seed(seed),
        }
    }

    pub fn cut(&mut self, from: i32, to: i32) {
        self.cuts.insert((from, to));
    }

    pub fn isolate(&mut self, id: i32, others: impl IntoIterator<Item = i32>) {
        self.cuts
            .extend(others.into_iter().flat_map(|other| [(id, other), (other, id)]));
    }

    pub fn mend_cuts(&mut self) {
        self.cuts.clear();
    }

    /// Schedules the event of a message's arrival never, once or twice.
    pub fn send<Event: Clone>(
        &mut self,
        scheduler: &mut Scheduler<Event>,
        from: i32,
        to: i32,
        arrival: Event,
    ) {
        if self.cuts.contains(&(from, to)) || self.happens(self.faults.loss_percent) {
            return;
        }
        if self.happens(self.faults.duplicate_percent) {
            scheduler.after(self.delay_ms(), arrival.clone());
        }
        scheduler.after(self.delay_ms(), arrival);
    }

    fn delay_ms(&mut self) -> i64 {
        let is_straggler = self.happens(self.faults.straggler_percent);
        let max_ms = if is_straggler {
            STRAGGLER_DELAY_MAX_MS
        } else {
            self.faults.jitter_ms
        };
        1 + self.random.i64(0..=max_ms)
    }

    fn happens(&mut self, percent: u32) -> bool {
        self.random.u32(..100) < percent
    }
}
