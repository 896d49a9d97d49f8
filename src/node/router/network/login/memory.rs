//! Bounds the memory of all unfinished logins of a listener.
//!
//! Above the limit the largest login is evicted, and among equals the oldest. Nobody waits for memory,
//! because clients that never finish could then lock out the others.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Memory is counted in units. A login that has received nothing takes one.
const UNIT_BYTES: usize = 4096;
/// SCRAM keeps and repeats the client's nonce, so a received byte is in memory up to this many times.
const COPIES: usize = 4;
const BYTES_MAX: usize = 64 << 20;
/// Logins up to this size count as equally large. Otherwise a login with a JWT or a Kerberos ticket would be
/// evicted before any client that connects and sends nothing.
const ORDINARY_BYTES_MAX: usize = 16 * 1024;

/// The lowest rank is evicted first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct LoginRank {
    /// The bytes beyond `ORDINARY_BYTES_MAX` decide first, and then the id, which is lowest for the oldest.
    excess_bytes: Reverse<usize>,
    id: u64,
    /// The memory of the login. It never decides the order, because the ids differ.
    units: usize,
}

#[derive(Default)]
pub(super) struct LoginMemory(Mutex<UnfinishedLogins>);

#[derive(Default)]
struct UnfinishedLogins {
    /// Each login with the signal that evicts it.
    by_rank: BTreeMap<LoginRank, Arc<Notify>>,
    units: usize,
    next_id: u64,
}

/// The memory of one login. Dropping it releases the memory.
pub(super) struct LoginShare<'a> {
    memory: &'a LoginMemory,
    id: u64,
    received_bytes: usize,
    pub evicted: Arc<Notify>,
}

impl LoginMemory {
    pub fn admit(&self) -> LoginShare<'_> {
        let mut logins = self.0.lock();
        logins.next_id += 1;
        let share = LoginShare {
            memory: self,
            id: logins.next_id,
            received_bytes: 0,
            evicted: Arc::default(),
        };
        logins.insert_and_evict(share.rank(), share.evicted.clone());
        share
    }
}

impl UnfinishedLogins {
    /// Adds a login, and then evicts logins, possibly this one, until the rest are within the limit.
    fn insert_and_evict(&mut self, rank: LoginRank, evicted: Arc<Notify>) {
        self.units += rank.units;
        self.by_rank.insert(rank, evicted);
        while self.units > BYTES_MAX / UNIT_BYTES
            && let Some((LoginRank { units, .. }, evicted)) = self.by_rank.pop_first()
        {
            self.units -= units;
            evicted.notify_one();
        }
    }

    fn remove(&mut self, rank: LoginRank) -> Option<Arc<Notify>> {
        let evicted = self.by_rank.remove(&rank)?;
        self.units -= rank.units;
        Some(evicted)
    }
}

impl LoginShare<'_> {
    fn rank(&self) -> LoginRank {
        let received_bytes_per_unit = UNIT_BYTES / COPIES;
        LoginRank {
            excess_bytes: Reverse(self.received_bytes.saturating_sub(ORDINARY_BYTES_MAX)),
            id: self.id,
            units: 1 + self.received_bytes / received_bytes_per_unit,
        }
    }

    /// Counts a frame before it is read. Returns false if this login is evicted.
    pub fn add_frame(&mut self, size: usize) -> bool {
        let mut logins = self.memory.0.lock();
        if let Some(evicted) = logins.remove(self.rank()) {
            self.received_bytes += size;
            logins.insert_and_evict(self.rank(), evicted);
        }
        logins.by_rank.contains_key(&self.rank())
    }
}

impl Drop for LoginShare<'_> {
    fn drop(&mut self) {
        self.memory.0.lock().remove(self.rank());
    }
}

#[cfg(test)]
mod memory_test {
    use super::*;

    #[test]
    fn silent_clients_do_not_lock_out_a_login_with_a_long_token() {
        let memory = LoginMemory::default();
        let mut silent: Vec<_> = (0..BYTES_MAX / UNIT_BYTES).map(|_| memory.admit()).collect();
        let mut login = memory.admit();
        assert!(login.add_frame(8000));
        assert!(!silent[1].add_frame(0));
    }

    #[test]
    fn largest_login_is_evicted_first_and_then_the_oldest() {
        let memory = LoginMemory::default();
        let (mut oldest, mut large) = (memory.admit(), memory.admit());
        assert!(large.add_frame(512 * 1024));
        let mut others: Vec<_> = (1..BYTES_MAX / UNIT_BYTES).map(|_| memory.admit()).collect();
        assert!(oldest.add_frame(100) && !large.add_frame(0));
        others.push(memory.admit());
        assert!(!oldest.add_frame(0) && others.iter_mut().all(|share| share.add_frame(100)));
        drop((oldest, large, others));
        assert_eq!(memory.0.lock().units, 0);
    }
}
