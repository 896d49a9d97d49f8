//! Lets requests wait for events of partitions, without polling and without a thread.
//!
//! Each partition has a [`WaitList`]. A request registers a [`Waiter`] on the lists of its partitions and
//! sleeps. An event wakes only the requests that may be able to complete: a fetch when its missing bytes have
//! arrived, a produce when the last of its partitions is replicated. A registration ends when its guard is
//! dropped, so a closed connection leaves nothing behind.
//!
//! No wake-up is lost, because a partition changes before it reports the event, and a request checks again
//! after it has registered. A list counts its events, so for a fetch that check only compares two numbers.
//!
//! A fetch session keeps a watch on each idle partition, also between its requests. Any event enters the
//! partition in the session's `ChangedPartitions`, which passes the event on to a fetch that waits.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Wake;

use parking_lot::Mutex;
use smallvec::SmallVec;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::sessions::session_partitions::PartitionNumber;
use kavka_io::alarm;
use kavka_log::{FetchIsolation, OffsetListener};

/// A countdown that wakes a request at zero. A fetch counts bytes; other requests count partitions.
#[derive(Debug)]
pub(crate) struct Waiter {
    missing: AtomicUsize,
    notify: Notify,
}

impl Waiter {
    pub fn new(missing: usize) -> Arc<Self> {
        Arc::new(Self::missing(missing))
    }

    fn missing(missing: usize) -> Self {
        Self {
            missing: AtomicUsize::new(missing),
            notify: Notify::new(),
        }
    }

    /// Like `new`, but it reuses the waiter of an earlier wait if no watch refers to that any more.
    pub(crate) fn renew(earlier: &mut Option<Arc<Self>>, missing: usize) -> &Arc<Self> {
        match earlier.as_mut().and_then(Arc::get_mut) {
            Some(waiter) => *waiter = Self::missing(missing),
            None => *earlier = None,
        }
        earlier.get_or_insert_with(|| Self::new(missing))
    }

    fn count_down(&self, amount: usize) {
        if self.missing.fetch_sub(amount, Ordering::AcqRel) <= amount {
            self.wake();
        }
    }

    fn wake(&self) {
        self.notify.notify_one();
    }

    /// Returns false if the deadline came first.
    pub async fn wait_until(&self, deadline: Instant) -> bool {
        let notified = pin!(self.notify.notified());
        alarm::until(deadline, notified).await.is_some()
    }
}

/// The idle partitions of a session that have had an event. Each watch adds at most one.
#[derive(Debug, Default)]
pub(crate) struct ChangedPartitions(Mutex<Changes>);

#[derive(Debug, Default)]
struct Changes {
    numbers: SmallVec<PartitionNumber, 4>,
    waiter: Option<Arc<Waiter>>,
}

impl ChangedPartitions {
    pub fn take(&self) -> SmallVec<PartitionNumber, 4> {
        std::mem::take(&mut self.0.lock().numbers)
    }

    /// Passes further events on to `waiter`. Returns `None` if there are changes to take first.
    pub fn forward_to(&self, waiter: &Arc<Waiter>) -> Option<ForwardingGuard<'_>> {
        let mut changes = self.0.lock();
        if !changes.numbers.is_empty() {
            return None;
        }
        changes.waiter = Some(waiter.clone());
        Some(ForwardingGuard {
            changed: self,
            waiter: waiter.clone(),
        })
    }

    /// Ends the wait of an earlier request of the session, when a newer one has arrived.
    pub fn wake_overtaken(&self) {
        if let Some(waiter) = self.0.lock().waiter.take() {
            waiter.wake();
        }
    }
}

/// The events of a session's idle partitions reach a waiter until this is dropped.
pub(crate) struct ForwardingGuard<'a> {
    changed: &'a ChangedPartitions,
    waiter: Arc<Waiter>,
}

impl Drop for ForwardingGuard<'_> {
    fn drop(&mut self) {
        let mut changes = self.changed.0.lock();
        // A newer request of the session may have put its own waiter there, which must stay.
        changes.waiter.take_if(|waiter| Arc::ptr_eq(waiter, &self.waiter));
    }
}

#[derive(Debug)]
struct IdleWatch {
    changed: Arc<ChangedPartitions>,
    number: PartitionNumber,
    isolation: FetchIsolation,
    is_reported: bool,
}

impl IdleWatch {
    /// Enters the partition among the session's changed ones, and passes the event to the fetch that waits.
    /// Returns false if no fetch waits.
    fn report(&mut self, notify_fetch: impl Fn(&Waiter, FetchIsolation)) -> bool {
        let mut changes = self.changed.0.lock();
        if !self.is_reported {
            self.is_reported = true;
            changes.numbers.push(self.number);
        }
        if let Some(waiter) = &changes.waiter {
            notify_fetch(waiter, self.isolation);
        }
        changes.waiter.is_some()
    }
}

/// An offset that a request waits for.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Watermark {
    High(i64),
    Low(i64),
}

/// The size and kind of an append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NewBytes {
    Records(usize),
    /// A transaction marker can make any number of earlier bytes visible to read_committed consumers.
    Marker(usize),
}

#[derive(Debug)]
enum Watch {
    Data(Arc<Waiter>, FetchIsolation),
    /// Ends when the watermark is reached.
    Offset(Arc<Waiter>, Watermark),
    /// Ends with the first event for which no fetch waits.
    Idle(IdleWatch),
}

/// A slot is in use until its guard is dropped. It is `None` when it is free or its watch has ended.
#[derive(Debug, Default)]
struct WatchSlots {
    events: u64,
    slots: Vec<Option<Watch>>,
    free: Vec<usize>,
}

/// The requests that wait for one partition.
#[derive(Debug, Default)]
pub(crate) struct WaitList {
    watches: Mutex<WatchSlots>,
}

/// The list is woken when a download from remote storage has ended, for which only consumers wait. Reporting
/// the high watermark `i64::MIN` wakes them, and is too low to complete any produce.
impl Wake for WaitList {
    fn wake(self: Arc<Self>) {
        self.on_high_watermark(i64::MIN);
    }
}

impl WaitList {
    /// The number of events so far. A fetch takes it before it reads and passes it to `watch_data`.
    pub fn events(&self) -> u64 {
        self.watches.lock().events
    }

    /// Counts an event, passes it to each fetch, and ends the watches whose watermark `is_reached`. A
    /// follower's fetch is known by `FetchIsolation::LogEnd`.
    fn dispatch(
        &self,
        notify_fetch: impl Fn(&Waiter, FetchIsolation),
        is_reached: impl Fn(Watermark) -> bool,
    ) {
        let mut watches = self.watches.lock();
        watches.events += 1;
        let are_all_slots_free = watches.free.len() == watches.slots.len();
        if are_all_slots_free {
            return;
        }
        for slot in &mut watches.slots {
            match slot {
                Some(Watch::Data(waiter, isolation)) => notify_fetch(waiter, *isolation),
                Some(Watch::Offset(waiter, watermark)) if is_reached(*watermark) => {
                    waiter.count_down(1);
                    *slot = None;
                }
                Some(Watch::Idle(watch)) => {
                    let is_awaited = watch.report(&notify_fetch);
                    if !is_awaited {
                        *slot = None;
                    }
                }
                Some(Watch::Offset(..)) | None => {}
            }
        }
    }

    /// Followers see an append at once. Consumers see it only if it has raised the high watermark, too, and
    /// only then is `high_watermark` given.
    pub fn on_append(&self, appended: NewBytes, high_watermark: Option<i64>) {
        self.dispatch(
            |waiter, isolation| {
                let is_visible = isolation == FetchIsolation::LogEnd || high_watermark.is_some();
                if !is_visible {
                    return;
                }
                match appended {
                    NewBytes::Marker(_) if isolation == FetchIsolation::TxnCommitted => waiter.wake(),
                    NewBytes::Records(bytes) | NewBytes::Marker(bytes) => waiter.count_down(bytes),
                }
            },
            |watermark| match watermark {
                Watermark::High(required) => high_watermark.is_some_and(|reached| required <= reached),
                Watermark::Low(_) => false,
            },
        );
    }

    /// Followers keep sleeping: they get the new high watermark with their next response.
    pub fn on_high_watermark(&self, high_watermark: i64) {
        self.dispatch(
            |waiter, isolation| {
                if isolation != FetchIsolation::LogEnd {
                    waiter.wake()
                }
            },
            |watermark| matches!(watermark, Watermark::High(required) if required <= high_watermark),
        );
    }

    pub fn on_low_watermark(&self, low_watermark: i64) {
        self.dispatch(
            |_, _| {},
            |watermark| matches!(watermark, Watermark::Low(required) if required <= low_watermark),
        );
    }

    pub fn wake_followers(&self) {
        self.dispatch(
            |waiter, isolation| {
                if isolation == FetchIsolation::LogEnd {
                    waiter.wake()
                }
            },
            |_| false,
        );
    }

    /// A read may give another answer now. This wakes nobody, but the event is counted and reaches the idle
    /// watches, so that the next fetch of each session reads the partition again.
    pub(crate) fn on_minor_change(&self) {
        self.dispatch(|_, _| {}, |_| false);
    }

    /// The role, the epoch or the log itself has changed, so every request has to check again.
    pub fn on_state_change(&self) {
        self.dispatch(|waiter, _| waiter.wake(), |_| true);
    }

    fn register(self: &Arc<Self>, watches: &mut WatchSlots, watch: Watch) -> WatchGuard {
        let index = watches.free.pop().unwrap_or_else(|| {
            watches.slots.push(None);
            watches.slots.len() - 1
        });
        watches.slots[index] = Some(watch);
        WatchGuard {
            list: self.clone(),
            index,
        }
    }

    /// Returns `None` if there was an event since `events` was taken. The fetch has to read again then.
    pub fn watch_data(
        self: &Arc<Self>,
        waiter: &Arc<Waiter>,
        isolation: FetchIsolation,
        events: u64,
    ) -> Option<WatchGuard> {
        let mut watches = self.watches.lock();
        (watches.events == events)
            .then(|| self.register(&mut watches, Watch::Data(waiter.clone(), isolation)))
    }

    /// The caller checks the watermark afterwards, and calls `WatchGuard::complete` if it is already reached.
    pub fn watch_offset(self: &Arc<Self>, waiter: &Arc<Waiter>, watermark: Watermark) -> WatchGuard {
        self.register(&mut self.watches.lock(), Watch::Offset(waiter.clone(), watermark))
    }

    pub(crate) fn watch_idle(
        self: &Arc<Self>,
        changed: &Arc<ChangedPartitions>,
        number: PartitionNumber,
        isolation: FetchIsolation,
    ) -> WatchGuard {
        let watch = IdleWatch {
            changed: changed.clone(),
            number,
            isolation,
            is_reported: false,
        };
        self.register(&mut self.watches.lock(), Watch::Idle(watch))
    }

    /// The number of watches that have not ended.
    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.watches.lock().slots.iter().flatten().count()
    }

    #[cfg(test)]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl OffsetListener for WaitList {
    fn on_offsets_changed(&self) {
        self.on_minor_change();
    }
}

/// A registration in a `WaitList`. It ends when this is dropped.
#[derive(Debug)]
pub(crate) struct WatchGuard {
    list: Arc<WaitList>,
    index: usize,
}

impl WatchGuard {
    /// Counts the watermark as reached, unless an event has already done so.
    pub fn complete(self) {
        let watch = self.list.watches.lock().slots[self.index].take();
        if let Some(Watch::Offset(waiter, _)) = watch {
            waiter.count_down(1);
        }
    }
}

impl Drop for WatchGuard {
    fn drop(&mut self) {
        let mut watches = self.list.watches.lock();
        watches.slots[self.index] = None;
        watches.free.push(self.index);
    }
}

/// Waits until each item has reached its watermark or its partition has changed state. `is_waiting` is the
/// check after the registration. Returns false if the deadline came first.
pub(super) async fn wait_for_all<T>(
    items: &[T],
    target: impl Fn(&T) -> (&Arc<WaitList>, Watermark),
    is_waiting: impl Fn(&T) -> bool,
    deadline: Instant,
) -> bool {
    let waiter = Waiter::new(items.len());
    let mut guards = SmallVec::<_, 2>::with_capacity(items.len());
    for item in items {
        let (list, watermark) = target(item);
        let guard = list.watch_offset(&waiter, watermark);
        if is_waiting(item) {
            guards.push(guard)
        } else {
            guard.complete()
        }
    }
    waiter.wait_until(deadline).await
}

#[cfg(test)]
#[path = "purgatory_test.rs"]
mod purgatory_test;
