//! Lets the connections and fetchers of a node take turns on one worker, while one processor is enough.
//!
//! tokio wakes a second worker whenever two tasks are ready, and that worker wakes a third. One append makes
//! the fetches of two followers ready, and waking a thread costs more than answering them.
//!
//! While the node is calm, only the first task that wakes is passed on to tokio. That begins a calm round.
//! The others wait in this queue, and each is passed on when the one before it has been polled. tokio then
//! runs it next on the same worker, up to four in a row.
//!
//! A task is passed on at once if the node is not calm, if the queue is full, or if the round is older than
//! [`ROUND_MAX`], for instance because a disk stalls. The tasks that already wait in such an old round are
//! passed on when the current poll ends, or by the lookout. They must not be passed on along with a new
//! wake-up. That may come from the middle of a poll, and tokio would reserve the last of these tasks for the
//! polling worker, however long its poll lasts.
//!
//! The gain depends on how tokio schedules, and was measured with its version 1.54. `kavka.calm.queue.enable`
//! switches the queue off.
//!
//! Invariant: the queue only delays wake-ups. Tasks wait only during a round, and the lookout ends an old
//! round whatever has become of the task whose turn it is.

use std::cell::OnceCell;
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures_util::task::{ArcWake, AtomicWaker, waker_ref};
use parking_lot::{Mutex, MutexGuard};

/// After this time, the tasks that still wait are better served by other workers.
pub(super) const ROUND_MAX: Duration = Duration::from_millis(2);
/// A larger burst is worth more workers.
const WAITING_MAX: usize = 32;

thread_local! {
    /// The queue of the runtime to which this thread belongs.
    static QUEUE: OnceCell<Arc<CalmQueue>> = const { OnceCell::new() };
}

pub(super) struct CalmQueue {
    round_max: Duration,
    is_calm: AtomicBool,
    round: Mutex<Round>,
}

#[derive(Default)]
struct Round {
    /// When the round began, or `None` between rounds.
    began: Option<Instant>,
    waiting: VecDeque<Arc<Task>>,
}

impl Round {
    fn is_older_than(&self, age: Duration) -> bool {
        self.began.is_some_and(|began| began.elapsed() > age)
    }

    fn end(&mut self) {
        self.began = None;
        self.waiting.drain(..).for_each(|task| task.waker.wake());
    }
}

impl CalmQueue {
    pub(super) fn new(round_max: Duration) -> Arc<Self> {
        Arc::new(Self {
            round_max,
            is_calm: AtomicBool::new(false),
            round: Mutex::default(),
        })
    }

    /// Each thread of the runtime calls this when it starts.
    pub(super) fn adopt_this_thread(self: Arc<Self>) {
        QUEUE.with(|queue| drop(queue.set(self)));
    }

    /// After `set_calm(false)` no task waits, and none will until the node is calm again.
    pub(super) fn set_calm(&self, is_calm: bool) {
        let mut round = self.round.lock();
        self.is_calm.store(is_calm, SeqCst);
        if !is_calm {
            round.end();
        }
    }

    pub(super) fn end_old_round(&self) {
        let mut round = self.round.lock();
        if round.is_older_than(self.round_max) {
            round.end();
        }
    }

    fn lock_if_calm(&self) -> Option<MutexGuard<'_, Round>> {
        // This first check keeps the workers of a busy node from contending for the lock.
        if !self.is_calm.load(SeqCst) {
            return None;
        }
        let round = self.round.lock();
        // `set_calm(false)` may have come in between.
        if !self.is_calm.load(SeqCst) {
            return None;
        }
        Some(round)
    }

    /// Queues the task if a round is running and can take it. Otherwise it passes the task on.
    fn on_woken(&self, task: &Arc<Task>) {
        if let Some(mut round) = self.lock_if_calm() {
            if round.began.is_none() {
                round.began = Some(Instant::now());
                task.has_turn.store(true, SeqCst);
            } else if round.waiting.len() < WAITING_MAX && !round.is_older_than(self.round_max) {
                round.waiting.push_back(task.clone());
                return;
            }
        }
        task.waker.wake();
    }

    /// Passes the next waiting task to tokio, or ends the round if none waits or the round is old. The
    /// caller's round may have been ended meanwhile and a new one begun. That is harmless: a task of the new
    /// round then gets its turn early.
    fn pass_turn(&self) {
        let mut round = self.round.lock();
        round.waiting.retain(|task| !task.has_ended.load(SeqCst));
        if !round.is_older_than(self.round_max)
            && let Some(next) = round.waiting.pop_front()
        {
            drop(round);
            next.has_turn.store(true, SeqCst);
            next.waker.wake();
            return;
        }
        round.end();
    }
}

/// The waker that a queued future gives to its sockets, timers and channels. It sends their wake-ups through
/// the queue.
struct Task {
    queue: Arc<CalmQueue>,
    /// tokio's waker for the task.
    waker: AtomicWaker,
    /// True from a wake-up until the next poll. Further wake-ups in that time are ignored.
    is_woken: AtomicBool,
    /// This task was passed on in a calm round, so the end of its next poll passes on the next one.
    has_turn: AtomicBool,
    has_ended: AtomicBool,
}

impl ArcWake for Task {
    fn wake_by_ref(task: &Arc<Self>) {
        if !task.is_woken.swap(true, SeqCst) {
            task.queue.on_woken(task);
        }
    }
}

impl Task {
    /// The turn passes on when the result is dropped, even in a panic.
    fn take_turn(&self) -> Option<Turn<'_>> {
        self.has_turn.swap(false, SeqCst).then(|| Turn(&self.queue))
    }
}

struct Turn<'a>(&'a CalmQueue);

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.pass_turn();
    }
}

/// A future whose wake-ups go through a queue.
pub struct Queued<F> {
    future: Pin<Box<F>>,
    task: Option<Arc<Task>>,
}

/// Uses the queue of this thread's runtime, if it has one. The result must be spawned on that runtime.
pub fn queued<F: Future>(future: F) -> Queued<F> {
    let task = |queue| Task {
        queue,
        waker: AtomicWaker::new(),
        is_woken: AtomicBool::new(false),
        has_turn: AtomicBool::new(false),
        has_ended: AtomicBool::new(false),
    };
    Queued {
        future: Box::pin(future),
        task: QUEUE.with(|queue| queue.get().cloned()).map(task).map(Arc::new),
    }
}

#[cfg(test)]
impl<F> Queued<F> {
    pub(super) fn has_queue(&self) -> bool {
        self.task.is_some()
    }
}

impl<F: Future> Future for Queued<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let Self { future, task } = self.get_mut();
        let Some(task) = task else {
            return future.as_mut().poll(context);
        };
        task.waker.register(context.waker());
        // This is a swap and not a store, because only a read synchronizes with the wake-ups that were
        // ignored. The poll must see what their senders wrote before them.
        task.is_woken.swap(false, SeqCst);
        let _turn = task.take_turn();
        future.as_mut().poll(&mut Context::from_waker(&waker_ref(task)))
    }
}

/// A task that ends during its turn passes the turn on. The others would otherwise wait until the round is
/// old.
impl<F> Drop for Queued<F> {
    fn drop(&mut self) {
        if let Some(task) = &self.task {
            // From now on, every wake-up is ignored.
            task.is_woken.store(true, SeqCst);
            task.has_ended.store(true, SeqCst);
            drop(task.take_turn());
        }
    }
}

#[cfg(test)]
#[path = "calm_queue_test.rs"]
mod calm_queue_test;
