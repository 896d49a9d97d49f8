//! Limits connections (Kafka's `ConnectionQuotas`) and the memory of their requests.
//!
//! | limit | what happens at the limit |
//! | --- | --- |
//! | `max.connections.per.ip` | The new connection is closed. |
//! | `max.connections` | The new connection waits. A protected one evicts the least recently used instead. |
//! | file descriptors | The least recently used connection is evicted, so that logs can still open files. |
//! | half of the request memory | A large request stays in its socket, but only for [`ROOM_WAIT_MAX`]. |
//! | request memory | The oldest large partial request is evicted, or else the largest request. |
//!
//! An evicted connection is told to close. A partial request is still being read, and a complete one is being
//! handled. Kafka lacks the last three limits. If descriptors run out while many connections are still
//! logging in, the oldest unfinished login is evicted first, even if its connection is protected.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout, timeout_at};

use super::NetworkError;
use super::host_overrides::{HostOverrides, LookUp, ask_system};

/// Unfinished logins may keep an eighth of the descriptors, so that on a full node they can still finish.
const LOGINS_SHARE: usize = 8;
/// Those who hold the room may never finish, or may wait for this very request, as in a rebalance.
const ROOM_WAIT_MAX: Duration = Duration::from_secs(5);
/// A follower's full fetch of 10,000 partitions is smaller than this.
const PROTECTED_BYTES_MAX: usize = 512 * 1024;
/// A request that takes longer to arrive gives its room back, so that stalled clients delay nobody.
const ARRIVAL_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct ConnectionQuota {
    /// The number of connections for which the process has descriptors.
    open_max: usize,
    /// The bytes of all requests that are being read or handled, without the smallest.
    request_bytes: AtomicUsize,
    request_bytes_max: usize,
    /// Large requests take turns at half of the memory, so that busy producers wait instead of being evicted.
    /// A permit is a byte. The other half is for smaller requests, and for those that outgrow their room.
    room: Semaphore,
    room_max: usize,
    state: Mutex<OpenConnections>,
    slot_freed: Notify,
}

#[derive(Debug, Default)]
struct QuotaLimits {
    per_ip_max: usize,
    overrides: HostOverrides,
    total_max: Option<usize>,
}

impl QuotaLimits {
    fn new(max_connections: i32, per_ip_max: i32, overrides: HostOverrides) -> Self {
        let max_connections = usize::try_from(max_connections).unwrap_or(0);
        Self {
            per_ip_max: usize::try_from(per_ip_max).unwrap_or(0),
            overrides,
            // Kafka's default of `i32::MAX` means no limit.
            total_max: (max_connections < i32::MAX as usize).then_some(max_connections),
        }
    }

    fn of(&self, address: IpAddr) -> usize {
        self.overrides
            .limits
            .get(&address)
            .copied()
            .unwrap_or(self.per_ip_max)
    }
}

#[derive(Debug, Default)]
struct OpenConnections {
    limits: QuotaLimits,
    per_ip: HashMap<IpAddr, usize>,
    total: usize,
    next_id: u64,
    /// By an id that rises, so the lowest is the oldest.
    evictable: HashMap<u64, Arc<Usage>>,
    /// These connections are evicted, but have not ended yet.
    leaving: HashMap<u64, Arc<Usage>>,
}

/// Orders the requests for eviction, the lowest first: large partial ones from oldest to newest, then the
/// others from largest to smallest. So a waiting JoinGroup is not evicted for other clients' megabytes.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum RequestRank {
    Partial { began: Instant },
    Other { bytes: Reverse<usize>, began: Instant },
}

/// What the quota knows about a connection when it chooses one to evict.
#[derive(Debug)]
pub struct Usage {
    opened: Instant,
    /// Nanoseconds after `opened`.
    last_used: AtomicU64,
    /// The bytes of the current request. It began `request_began` nanoseconds after `opened`.
    request_bytes: AtomicUsize,
    request_began: AtomicU64,
    request_is_complete: AtomicBool,
    is_protected: bool,
    /// The TLS handshake or the first SASL login is not complete.
    is_logging_in: AtomicBool,
    evicted: Notify,
}

impl Usage {
    fn new(is_protected: bool) -> Arc<Self> {
        Arc::new(Self {
            opened: Instant::now(),
            last_used: AtomicU64::new(0),
            request_bytes: AtomicUsize::new(0),
            request_began: AtomicU64::new(0),
            request_is_complete: AtomicBool::new(false),
            is_protected,
            is_logging_in: AtomicBool::new(false),
            evicted: Notify::new(),
        })
    }

    pub(crate) fn finish_login(&self) {
        self.is_logging_in.store(false, Ordering::Relaxed);
    }

    pub(crate) fn touch(&self, now: Instant) {
        self.last_used.store(self.age_at(now), Ordering::Relaxed);
    }

    fn age_at(&self, now: Instant) -> u64 {
        u64::try_from((now - self.opened).as_nanos()).unwrap_or(u64::MAX)
    }

    /// Waits until the connection is evicted.
    pub(crate) async fn evicted(&self) {
        self.evicted.notified().await;
    }

    fn last_used(&self) -> Instant {
        self.opened + Duration::from_nanos(self.last_used.load(Ordering::Relaxed))
    }

    /// Clients may use the listener between the brokers too, and only they send much in one request.
    fn protects(&self, bytes: usize) -> bool {
        self.is_protected && bytes < PROTECTED_BYTES_MAX
    }

    /// Returns `None` if the connection is not evicted for memory: its request is protected or not counted.
    fn rank(&self) -> Option<RequestRank> {
        let bytes = self.request_bytes.load(Ordering::Relaxed);
        if bytes == 0 || self.protects(bytes) {
            return None;
        }
        let began = self.opened + Duration::from_nanos(self.request_began.load(Ordering::Relaxed));
        if self.request_is_complete.load(Ordering::Relaxed) || bytes < RequestBytes::LARGE {
            let bytes = Reverse(bytes);
            Some(RequestRank::Other { bytes, began })
        } else {
            Some(RequestRank::Partial { began })
        }
    }

    /// Notes that the counted bytes of the current request go from `before` to `bytes`. 0 means no request.
    fn note_request(&self, before: usize, bytes: usize, is_complete: bool) {
        if bytes > 0 {
            self.request_is_complete.store(is_complete, Ordering::Relaxed);
        }
        if bytes == before {
            return;
        }
        if before == 0 {
            self.request_began
                .store(self.age_at(Instant::now()), Ordering::Relaxed);
        }
        self.request_bytes.store(bytes, Ordering::Relaxed);
    }
}

/// One connection's share of the request memory. Dropping it releases the share.
#[derive(Debug)]
pub(crate) struct RequestBytes {
    quota: Arc<ConnectionQuota>,
    usage: Arc<Usage>,
    bytes: usize,
    /// The permits that it has taken of `ConnectionQuota::room`.
    room: usize,
    room_ends: Option<Instant>,
}

impl RequestBytes {
    /// From this size on, a request needs room before it is read.
    pub const LARGE: usize = 64 * 1024;
    /// A smaller request takes hardly more than its connection, and is not worth a write to a shared counter.
    const COUNTED_FROM: usize = 8 * 1024;

    /// False if a request whose buffer has `bytes` would have to wait.
    pub(super) fn has_room(&self, bytes: usize) -> bool {
        let wanted = self.room_for(bytes);
        wanted == 0 || self.quota.room.available_permits() >= wanted as usize
    }

    /// Takes the room for a buffer of `bytes` until [`Self::release`], unless that would have to wait.
    pub(super) fn try_take_room(&mut self, bytes: usize) -> bool {
        let wanted = self.room_for(bytes);
        if wanted > 0 {
            let Ok(permits) = self.quota.room.try_acquire_many(wanted) else {
                return false;
            };
            permits.forget();
            self.add_room(wanted);
        }
        true
    }

    /// After [`ROOM_WAIT_MAX`] the request goes on without room. Cancel-safe.
    pub(super) async fn wait_for_room(&mut self, bytes: usize) {
        let wanted = self.room_for(bytes);
        let waited = timeout(ROOM_WAIT_MAX, self.quota.room.acquire_many(wanted)).await;
        if waited.is_ok_and(|taken| taken.map(SemaphorePermit::forget).is_ok()) {
            self.add_room(wanted);
        }
    }

    fn add_room(&mut self, permits: u32) {
        self.room += permits as usize;
        self.room_ends = Some(Instant::now() + ARRIVAL_MAX);
    }

    /// Waits for more of a partial request. If that loses its room, its bytes stay counted. Cancel-safe.
    pub(super) async fn wait_for_rest<T>(&mut self, mut more: Pin<&mut impl Future<Output = T>>) -> T {
        if let Some(end) = self.room_ends {
            if let Ok(arrived) = timeout_at(end, &mut more).await {
                return arrived;
            }
            self.return_room();
        }
        more.await
    }

    fn return_room(&mut self) {
        if self.room_ends.take().is_some() {
            self.quota.room.add_permits(std::mem::take(&mut self.room));
        }
    }

    fn room_for(&self, bytes: usize) -> u32 {
        if bytes < Self::LARGE || self.usage.protects(bytes) {
            return 0;
        }
        u32::try_from(bytes.min(self.quota.room_max)).unwrap_or(u32::MAX)
    }

    pub fn set_partial(&mut self, bytes: usize) {
        self.set(bytes, false);
    }

    pub fn set_complete(&mut self, bytes: usize) {
        self.set(bytes, true);
    }

    pub fn release(&mut self) {
        self.set(0, false);
        self.return_room();
    }

    fn set(&mut self, bytes: usize, is_complete: bool) {
        let bytes = if bytes < Self::COUNTED_FROM { 0 } else { bytes };
        let before = std::mem::replace(&mut self.bytes, bytes);
        self.usage.note_request(before, bytes, is_complete);
        if bytes < before {
            self.quota
                .request_bytes
                .fetch_sub(before - bytes, Ordering::Relaxed);
        }
        if bytes > before {
            self.quota.add_request_bytes(bytes - before);
        }
    }
}

impl Drop for RequestBytes {
    fn drop(&mut self) {
        self.release();
    }
}

/// Counts a connection against the limits until it is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionSlot {
    quota: Arc<ConnectionQuota>,
    address: IpAddr,
    /// The key of this connection in `OpenConnections::evictable`.
    id: u64,
    usage: Arc<Usage>,
}

impl ConnectionSlot {
    /// Until [`Usage::finish_login`], the connection may lose its descriptor even if it is protected.
    pub fn begin_login(&mut self) {
        self.usage.is_logging_in.store(true, Ordering::Relaxed);
    }

    pub fn usage(&self) -> Arc<Usage> {
        self.usage.clone()
    }

    pub fn request_bytes(&self) -> RequestBytes {
        RequestBytes {
            quota: self.quota.clone(),
            usage: self.usage(),
            bytes: 0,
            room: 0,
            room_ends: None,
        }
    }
}

impl ConnectionQuota {
    pub fn new(
        max_connections: i32,
        per_ip_max: i32,
        overrides: &str,
        open_max: usize,
        request_bytes_max: usize,
    ) -> Result<Arc<Self>, NetworkError> {
        let (overrides, outcome) = HostOverrides::default().replaced_by(overrides, ask_system);
        outcome?;
        let state = OpenConnections {
            limits: QuotaLimits::new(max_connections, per_ip_max, overrides),
            ..OpenConnections::default()
        };
        let room_max = (request_bytes_max / 2).min(Semaphore::MAX_PERMITS);
        Ok(Arc::new(Self {
            open_max: open_max.max(1),
            request_bytes: AtomicUsize::new(0),
            request_bytes_max,
            room: Semaphore::new(room_max),
            room_max,
            state: Mutex::new(state),
            slot_freed: Notify::new(),
        }))
    }

    #[cfg(test)]
    pub fn request_bytes(&self) -> usize {
        self.request_bytes.load(Ordering::Relaxed)
    }

    /// Above the limit this evicts connections by their [`RequestRank`], possibly the caller's own.
    fn add_request_bytes(&self, bytes: usize) {
        let total = self.request_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if total > self.request_bytes_max {
            self.state
                .lock()
                .make_room_for_requests(total, self.request_bytes_max);
        }
    }

    /// Changes the limits. Connections above them stay open until another needs their place. An error names
    /// an override that is left out, and all else applies even then.
    pub fn update(&self, max_connections: i32, per_ip_max: i32, overrides: &str) -> Result<(), NetworkError> {
        let former = self.state.lock().limits.overrides.clone();
        let (overrides, outcome) = former.replaced_by(overrides, ask_system);
        self.state.lock().limits = QuotaLimits::new(max_connections, per_ip_max, overrides);
        self.slot_freed.notify_waiters();
        outcome
    }

    pub(super) fn has_unresolved_name(&self) -> bool {
        self.state.lock().limits.overrides.has_unresolved_name
    }

    /// The look-ups run without the lock, so their result is dropped if the overrides have changed meanwhile.
    pub(super) fn look_up_again(&self, look_up: LookUp) {
        let former = self.state.lock().limits.overrides.clone();
        let (renewed, _) = former.replaced_by(&former.text, look_up);
        let mut state = self.state.lock();
        if state.limits.overrides.text == renewed.text {
            state.limits.overrides = renewed;
        }
    }

    /// True if the limit of `address` is 0. For an unknown address (`None`), true if any limit is.
    pub(super) fn may_shut_out(&self, address: Option<IpAddr>) -> bool {
        let limits = &self.state.lock().limits;
        match address {
            Some(address) => limits.of(address) == 0,
            None => limits.per_ip_max == 0 || limits.overrides.limits.values().any(|max| *max == 0),
        }
    }

    /// Waits for a free slot. If `address` has too many connections, the error is its limit.
    pub async fn admit(
        self: &Arc<Self>,
        address: IpAddr,
        is_protected: bool,
    ) -> Result<ConnectionSlot, usize> {
        loop {
            let mut freed = pin!(self.slot_freed.notified());
            // The wait is registered before the check, so that no freed slot is missed.
            freed.as_mut().enable();
            if let Some(slot) = self.try_admit(address, is_protected) {
                return slot;
            }
            freed.await;
        }
    }

    /// The address with the most connections, and their number.
    pub(super) fn busiest_address(&self) -> Option<(IpAddr, usize)> {
        let state = self.state.lock();
        let addresses = state.per_ip.iter().map(|(address, count)| (*address, *count));
        addresses.max_by_key(|(_, count)| *count)
    }

    /// Returns `None` if another connection has to end first.
    fn try_admit(
        self: &Arc<Self>,
        address: IpAddr,
        is_protected: bool,
    ) -> Option<Result<ConnectionSlot, usize>> {
        let mut state = self.state.lock();
        if !is_protected && state.limits.total_max.is_some_and(|max| state.total >= max) {
            return None;
        }
        let limit = state.limits.of(address);
        if state.per_ip.get(&address).copied().unwrap_or(0) >= limit {
            return Some(Err(limit));
        }
        if state.total >= self.open_max {
            state.free_descriptor(self.open_max);
            // The descriptor is free only when the evicted connection has ended.
            return None;
        }
        *state.per_ip.entry(address).or_default() += 1;
        state.total += 1;
        let (id, usage) = (state.next_id, Usage::new(is_protected));
        state.next_id += 1;
        state.evictable.insert(id, usage.clone());
        // A protected connection is admitted even at `max.connections`, and others then have to go.
        if let Some(max) = state.limits.total_max {
            state.make_room(max);
        }
        Some(Ok(ConnectionSlot {
            quota: self.clone(),
            address,
            id,
            usage,
        }))
    }
}

impl OpenConnections {
    /// The number of connections that are open and not evicted.
    fn staying(&self) -> usize {
        self.total - self.leaving.len()
    }

    /// Evicts a connection, unless enough are leaving already. If many have not logged in, the oldest of
    /// those goes, because clients without credentials must not be able to push out the others.
    fn free_descriptor(&mut self, open_max: usize) {
        if self.staying() < open_max {
            return;
        }
        let logins = self
            .evictable
            .iter()
            .filter(|(_, usage)| usage.is_logging_in.load(Ordering::Relaxed));
        let are_many = logins.clone().count() > open_max / LOGINS_SHARE;
        let oldest = logins.map(|(id, _)| *id).min();
        match oldest {
            Some(id) if are_many => self.evict(id),
            // One place below the limit is for the new connection.
            _ => self.make_room(open_max - 1),
        }
    }

    /// Evicts the least recently used connections until at most `max` remain.
    fn make_room(&mut self, max: usize) {
        while self.staying() > max {
            let unprotected = self.evictable.iter().filter(|(_, usage)| !usage.is_protected);
            let oldest = unprotected.min_by_key(|(_, usage)| usage.last_used());
            let Some(id) = oldest.map(|(id, _)| *id) else {
                return;
            };
            self.evict(id);
        }
    }

    /// All requests take `total` bytes. This evicts connections until those that stay hold at most `max`.
    fn make_room_for_requests(&mut self, total: usize, max: usize) {
        let bytes_of = |usage: &Arc<Usage>| usage.request_bytes.load(Ordering::Relaxed);
        let mut left = total.saturating_sub(self.leaving.values().map(bytes_of).sum());
        while left > max {
            let Some((_, id)) = self.lowest_request() else {
                return;
            };
            left = left.saturating_sub(self.evictable.get(&id).map_or(0, bytes_of));
            self.evict(id);
        }
    }

    /// The request that is evicted first, and the id of its connection.
    fn lowest_request(&self) -> Option<(RequestRank, u64)> {
        let rank = |(id, usage): (&u64, &Arc<Usage>)| usage.rank().map(|rank| (rank, *id));
        self.evictable.iter().filter_map(rank).min()
    }

    fn evict(&mut self, id: u64) {
        if let Some(usage) = self.evictable.remove(&id) {
            usage.evicted.notify_one();
            self.leaving.insert(id, usage);
        }
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut state = self.quota.state.lock();
        state.total -= 1;
        // The connection is in one of the two, depending on whether it was evicted.
        state.evictable.remove(&self.id);
        state.leaving.remove(&self.id);
        if let Some(count) = state.per_ip.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                state.per_ip.remove(&self.address);
            }
        }
        drop(state);
        self.quota.slot_freed.notify_waiters();
    }
}

#[cfg(test)]
#[path = "connection_quota_test.rs"]
mod connection_quota_test;
