//! A cache of bounded size for one kind of entry, such as blocks of segments. Each entry is downloaded once,
//! however many readers want it: they all wait on one `Flight`, which is a result that is still to come.
//!
//! Memory is counted from before a download until its last holder lets go, and an entry that someone holds is
//! not evicted. Three rules let every reader make progress:
//! 1. Readers that need room wait in a queue, and get room in the order of their arrival.
//! 2. A reader gets room for all of its entries at once.
//! 3. An entry that was loaded for a reader is kept for a while, until it is used.
//!
//! Reading ahead takes only room for which nobody waits, and at most half of the pool.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::flight::Flight;
use super::{FAILURE_TIME, IDLE_TIME, SegmentKey};
use crate::store::interrupted;
use kavka_buckets::{StoreError, StoreResult};

/// About what the maps and an entry's own fields take.
const ENTRY_BYTES: usize = 512;
/// The first in the queue gives up after this long, so that it does not hold up smaller ones for ever.
const ROOM_TIMEOUT: Duration = Duration::from_secs(40);
/// After this long, what was read ahead and not used counts as any other entry.
const AHEAD_TIME: Duration = Duration::from_secs(10);

/// A segment, and a position in it.
pub(super) type Key = (SegmentKey, u64);

#[derive(PartialEq)]
enum QueuePlace {
    Outside,
    First,
}

/// Bytes that are counted in `counter` until this is dropped.
struct Lease {
    counter: Arc<AtomicUsize>,
    bytes: usize,
}

impl Lease {
    fn new(counter: &Arc<AtomicUsize>, bytes: usize) -> Self {
        counter.fetch_add(bytes, Ordering::Relaxed);
        Self {
            counter: counter.clone(),
            bytes,
        }
    }

    fn resize(&mut self, bytes: usize) {
        // Atomic addition wraps, so this also subtracts.
        self.counter
            .fetch_add(bytes.wrapping_sub(self.bytes), Ordering::Relaxed);
        self.bytes = bytes;
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.resize(0);
    }
}

/// A loaded value. Its memory counts as used for as long as it lives, also outside the pool.
pub(crate) struct Held<V> {
    value: V,
    _lease: Lease,
}

impl<V> Deref for Held<V> {
    type Target = V;

    fn deref(&self) -> &V {
        &self.value
    }
}

enum Content<V> {
    Loading(Arc<Flight<Arc<Held<V>>>>),
    Ready(Arc<Held<V>>),
    Failed(StoreError),
}

struct Slot<V> {
    content: Content<V>,
    /// Uses are numbered, and this is the number of the entry's last one. It is its key in `by_use`.
    last_use: u64,
    used_at: Instant,
    /// The entry is not evicted before this time.
    kept_until: Option<Instant>,
    /// Counts the entry in `Pool::ahead`, while it was read ahead and nobody has asked for it yet.
    ahead: Option<Lease>,
}

impl<V> Slot<V> {
    /// A failure is remembered only for a short time, after which the download is tried again.
    fn is_stale(&self, now: Instant) -> bool {
        matches!(self.content, Content::Failed(_)) && now >= self.used_at + FAILURE_TIME
    }

    fn can_be_evicted(&self, now: Instant) -> bool {
        matches!(&self.content, Content::Ready(held) if Arc::strong_count(held) == 1)
            && self.kept_until.is_none_or(|until| now >= until)
    }
}

struct Slots<V> {
    by_key: BTreeMap<Key, Slot<V>>,
    /// The least recently used comes first.
    by_use: BTreeMap<u64, Key>,
    uses: u64,
}

impl<V> Slots<V> {
    fn remove(&mut self, key: &Key) -> Option<Slot<V>> {
        let slot = self.by_key.remove(key)?;
        self.by_use.remove(&slot.last_use);
        Some(slot)
    }

    fn put(&mut self, key: Key, content: Content<V>, ahead: Option<Lease>) {
        self.remove(&key);
        self.uses += 1;
        self.by_use.insert(self.uses, key);
        let slot = Slot {
            content,
            last_use: self.uses,
            used_at: Instant::now(),
            kept_until: None,
            ahead,
        };
        self.by_key.insert(key, slot);
    }

    fn live(&self, key: &Key, now: Instant) -> Option<&Slot<V>> {
        self.by_key.get(key).filter(|slot| !slot.is_stale(now))
    }
}

pub(super) struct Pool<V> {
    pub(super) limit: usize,
    used: Arc<AtomicUsize>,
    /// The bytes of the entries that were read ahead and not used yet.
    ahead: Arc<AtomicUsize>,
    slots: Mutex<Slots<V>>,
    /// Its holder is the first of those who wait for room.
    queue: tokio::sync::Mutex<()>,
}

/// An entry's result, and the duty to load it if nobody else does.
pub(super) struct Claim<V> {
    pub(super) flight: Arc<Flight<Arc<Held<V>>>>,
    pub(super) ticket: Option<Ticket<V>>,
}

/// The duty to load one entry, with the room for it. Dropping it before `end` fails all who wait.
pub(super) struct Ticket<V> {
    pool: Arc<Pool<V>>,
    key: Key,
    flight: Arc<Flight<Arc<Held<V>>>>,
    /// The room for the load. `None` once the load has ended.
    lease: Option<Lease>,
}

impl<V> Pool<V> {
    pub(super) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self {
            limit,
            used: Arc::default(),
            ahead: Arc::default(),
            slots: Mutex::new(Slots {
                by_key: BTreeMap::new(),
                by_use: BTreeMap::new(),
                uses: 0,
            }),
            queue: tokio::sync::Mutex::new(()),
        })
    }

    pub(super) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// Returns the segment's last entry at or before the position that is ready and `fits`. That counts as a
    /// use, so the entry is no longer kept or taken for one that was read ahead.
    pub(super) fn get(&self, key: Key, fits: impl Fn(&V) -> bool) -> Option<Arc<Held<V>>> {
        let mut slots = self.slots.lock();
        let (key, held) = slots
            .by_key
            .range((key.0, 0)..=key)
            .rev()
            .find_map(|(key, slot)| match &slot.content {
                Content::Ready(held) if fits(held) => Some((*key, held.clone())),
                _ => None,
            })?;
        slots.put(key, Content::Ready(held.clone()), None);
        Some(held)
    }

    /// Keeps an entry until it is next used, or for this long.
    pub(super) fn keep(&self, key: &Key, time: Duration) {
        if let Some(slot) = self.slots.lock().by_key.get_mut(key) {
            slot.kept_until = slot.kept_until.max(Some(Instant::now() + time));
        }
    }

    /// Removes an entry if it is `Ready`. With an `error`, that failure is remembered in its place.
    pub(super) fn discard(&self, key: Key, error: Option<&StoreError>) {
        let mut slots = self.slots.lock();
        if slots
            .by_key
            .get(&key)
            .is_some_and(|slot| matches!(slot.content, Content::Ready(_)))
        {
            match error {
                Some(error) => slots.put(key, Content::Failed(error.clone()), None),
                None => drop(slots.remove(&key)),
            }
        }
    }

    /// Returns a claim for each of `wanted`, after waiting for room for the entries that are missing. Each
    /// key comes with the bytes that its load needs.
    pub(super) async fn claim(self: &Arc<Self>, wanted: &[(Key, usize)]) -> StoreResult<Vec<Claim<V>>> {
        // A reader whose entries are all there needs no room, and so does not queue up.
        if let Some(claims) = self.try_claim(wanted, QueuePlace::Outside) {
            return Ok(claims);
        }
        self.retry_in_queue(|| self.try_claim(wanted, QueuePlace::First))
            .await
    }

    /// Queues up, and then repeats `attempt` until it succeeds. Nothing tells the pool when a response lets
    /// go of an entry, so the first in the queue has to keep looking.
    async fn retry_in_queue<T>(&self, mut attempt: impl FnMut() -> Option<T>) -> StoreResult<T> {
        let _first = self.queue.lock().await;
        let began = Instant::now();
        while began.elapsed() < ROOM_TIMEOUT {
            if let Some(done) = attempt() {
                return Ok(done);
            }
            // The pause grows with the wait, so a short wait ends promptly and a long one costs few attempts.
            let pause = (began.elapsed() / 8).clamp(Duration::from_millis(1), Duration::from_millis(100));
            tokio::time::sleep(pause).await;
        }
        let full = "responses that are not being read hold all of kavka.remote.cache.bytes";
        Err(StoreError::Unavailable(full.to_owned()))
    }

    /// The limit for a reader that needs `bytes` at once. If that is more than the pool, it could never be
    /// read, so the limit is raised to hold it and a little else.
    fn limit_for(&self, bytes: usize) -> usize {
        if bytes <= self.limit {
            self.limit
        } else {
            bytes + self.limit / 8
        }
    }

    /// Returns `None` if a missing entry gets no room. Only the first in the queue may take room.
    fn try_claim(self: &Arc<Self>, wanted: &[(Key, usize)], place: QueuePlace) -> Option<Vec<Claim<V>>> {
        let (mut slots, now) = (self.slots.lock(), Instant::now());
        let flight_of = |slot: &Slot<V>| match &slot.content {
            Content::Loading(flight) => flight.clone(),
            Content::Ready(held) => Flight::new(Some(Ok(held.clone()))),
            Content::Failed(error) => Flight::new(Some(Err(error.clone()))),
        };
        // These hold what is there already, so that making room does not evict it.
        let present: Vec<_> = wanted
            .iter()
            .map(|(key, _)| slots.live(key, now).map(flight_of))
            .collect();
        let costs = || wanted.iter().map(|(_, cost)| cost + ENTRY_BYTES);
        let missing_bytes: usize = costs()
            .zip(&present)
            .filter(|(_, flight)| flight.is_none())
            .map(|(cost, _)| cost)
            .sum();
        if missing_bytes > 0 {
            let limit = self.limit_for(costs().sum());
            let has_room = place == QueuePlace::First && self.make_room(&mut slots, missing_bytes, limit);
            if !has_room {
                return None;
            }
        }
        let mut claims = Vec::with_capacity(wanted.len());
        for (&(key, cost), present) in wanted.iter().zip(present) {
            let (flight, ticket) = match present {
                Some(flight) => (flight, None),
                None => {
                    let ticket = self.begin(&mut slots, key, cost, None);
                    (ticket.flight.clone(), Some(ticket))
                }
            };
            claims.push(Claim { flight, ticket });
        }
        Some(claims)
    }

    /// Takes room for the first of these entries that are missing, as far as that hinders nobody.
    pub(super) fn claim_ahead(
        self: &Arc<Self>,
        wanted: impl Iterator<Item = (Key, usize)>,
    ) -> Vec<Ticket<V>> {
        let mut tickets = Vec::new();
        let (mut slots, now) = (self.slots.lock(), Instant::now());
        for (key, cost) in wanted {
            if slots.live(&key, now).is_some() {
                continue;
            }
            let nobody_waits = self.queue.try_lock().is_ok();
            if !nobody_waits || self.ahead.load(Ordering::Relaxed) + cost > self.limit / 2 {
                break;
            }
            let has_room = self.evict(&mut slots, cost + ENTRY_BYTES, self.limit, |slot| {
                slot.ahead.is_none()
            });
            if !has_room {
                break;
            }
            tickets.push(self.begin(&mut slots, key, cost, Some(Lease::new(&self.ahead, cost))));
        }
        tickets
    }

    fn begin(
        self: &Arc<Self>,
        slots: &mut Slots<V>,
        key: Key,
        cost: usize,
        ahead: Option<Lease>,
    ) -> Ticket<V> {
        let flight = Flight::new(None);
        slots.put(key, Content::Loading(flight.clone()), ahead);
        Ticket {
            pool: self.clone(),
            key,
            flight,
            lease: Some(Lease::new(&self.used, cost + ENTRY_BYTES)),
        }
    }

    /// Evicts for a reader that waits. What was read ahead goes only if the other entries are not enough.
    fn make_room(&self, slots: &mut Slots<V>, bytes: usize, limit: usize) -> bool {
        self.evict(slots, bytes, limit, |slot| slot.ahead.is_none());
        self.evict(slots, bytes, limit, |_| true)
    }

    /// Evicts the least recently used entries that `may_go`, until `bytes` more fit into `limit`. Returns
    /// whether they do.
    fn evict(&self, slots: &mut Slots<V>, bytes: usize, limit: usize, may_go: fn(&Slot<V>) -> bool) -> bool {
        let now = Instant::now();
        let is_victim = |slot: &Slot<V>| slot.can_be_evicted(now) && may_go(slot);
        let mut searched_up_to = 0;
        while self.used() + bytes > limit {
            let found = slots
                .by_use
                .range(searched_up_to..)
                .find(|(_, key)| slots.by_key.get(key).is_some_and(is_victim));
            let Some((&last_use, &key)) = found else { break };
            slots.remove(&key);
            searched_up_to = last_use;
        }
        self.used() + bytes <= limit
    }

    /// Drops old failures and idle entries, and ends the protection of what was read ahead in vain.
    pub(super) fn sweep(&self) {
        let Slots { by_key, by_use, .. } = &mut *self.slots.lock();
        let now = Instant::now();
        by_key.retain(|_, slot| {
            if now >= slot.used_at + AHEAD_TIME {
                slot.ahead = None;
            }
            let is_idle = now >= slot.used_at + IDLE_TIME && slot.can_be_evicted(now);
            let goes = slot.is_stale(now) || is_idle;
            if goes {
                by_use.remove(&slot.last_use);
            }
            !goes
        });
    }
}

impl<V> Ticket<V> {
    pub(super) fn position(&self) -> u64 {
        self.key.1
    }

    /// For a download that is larger than expected: gives the ticket's room back, and queues up for `bytes`.
    pub(super) async fn exchange_room(&mut self, bytes: usize) -> StoreResult<()> {
        let (pool, bytes) = (&self.pool, bytes + ENTRY_BYTES);
        let lease = self.lease.as_mut().ok_or_else(interrupted)?;
        lease.resize(0);
        let attempt = || {
            let mut slots = pool.slots.lock();
            let has_room = pool.make_room(&mut slots, bytes, pool.limit_for(bytes));
            if has_room {
                lease.resize(bytes);
            }
            has_room.then_some(())
        };
        pool.retry_in_queue(attempt).await
    }

    /// Stores the result of the download, and wakes all who wait. A value comes with the bytes that it takes
    /// from now on.
    pub(super) fn end(&mut self, result: StoreResult<(V, usize)>) {
        let Some(mut lease) = self.lease.take() else {
            return;
        };
        let result = result.map(|(value, bytes)| {
            lease.resize(bytes + ENTRY_BYTES);
            Arc::new(Held { value, _lease: lease })
        });
        {
            let mut slots = self.pool.slots.lock();
            let ahead = slots.remove(&self.key).and_then(|slot| slot.ahead);
            match &result {
                Ok(held) => slots.put(self.key, Content::Ready(held.clone()), ahead),
                Err(error) => slots.put(self.key, Content::Failed(error.clone()), None),
            }
        }
        self.flight.end(result);
    }
}

impl<V> Drop for Ticket<V> {
    fn drop(&mut self) {
        if self.lease.is_some() {
            self.end(Err(interrupted()));
        }
    }
}
