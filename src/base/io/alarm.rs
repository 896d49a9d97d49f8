//! One timer for all deadlines of a task.
//!
//! Nearly every request that waits has a deadline and ends long before it. A tokio timer for each would take
//! the lock of all timers twice, to start and to cancel it. So the task keeps an alarm. While the task is
//! polled, each [`until`] that has to wait reports its deadline in a thread-local. After the poll, the alarm
//! is set to the earliest of them.
//!
//! The alarm is never postponed. If it rings too early, the task is polled, and its waits report their
//! deadlines again. Say that a fetch may wait until second 0.5 and ends at 0.1, and the next may wait until
//! 0.6. The alarm stays at 0.5, and only then is it set to 0.6.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};

use tokio::task::unconstrained;
use tokio::time::{Instant, Sleep, sleep_until};

/// Tells the waker of one task from that of another.
type WakerId = usize;

fn waker_id(context: &Context<'_>) -> WakerId {
    context.waker().data().addr()
}

/// The poll of a task with an alarm, and the earliest deadline that was reported in it.
#[derive(Clone, Copy)]
struct RunningPoll {
    waker: WakerId,
    earliest: Option<Instant>,
}

thread_local! {
    /// The poll that this thread is running, if its task has an alarm.
    static POLL: Cell<Option<RunningPoll>> = const { Cell::new(None) };
}

/// Restores `POLL` when it is dropped, even in a panic.
struct OuterPoll(Option<RunningPoll>);

impl Drop for OuterPoll {
    fn drop(&mut self) {
        POLL.set(self.0);
    }
}

pub struct WithAlarm<F> {
    future: Pin<Box<F>>,
    /// The timer, and whom it wakes.
    alarm: Option<(Pin<Box<Sleep>>, WakerId)>,
}

pub fn with_alarm<F: Future>(future: F) -> WithAlarm<F> {
    WithAlarm {
        future: Box::pin(future),
        alarm: None,
    }
}

impl<F> WithAlarm<F> {
    /// Sets the alarm to `deadline`, unless it will already wake this task by then.
    fn ring_by(&mut self, deadline: Instant, context: &mut Context<'_>) {
        if let Some((timer, waker)) = &self.alarm
            && *waker == waker_id(context)
            && timer.deadline() <= deadline
            && !timer.is_elapsed()
        {
            return;
        }
        let mut timer = Box::pin(sleep_until(deadline));
        // The first poll registers the timer. Without `unconstrained`, tokio would skip that for a task that
        // has used up its cooperative budget.
        if pin!(unconstrained(&mut timer)).poll(context).is_ready() {
            context.waker().wake_by_ref();
        }
        self.alarm = Some((timer, waker_id(context)));
    }
}

impl<F: Future> Future for WithAlarm<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let _outer = OuterPoll(POLL.replace(Some(RunningPoll {
            waker: waker_id(context),
            earliest: None,
        })));
        let polled = self.future.as_mut().poll(context);
        if let Some(deadline) = POLL.get().and_then(|poll| poll.earliest) {
            self.ring_by(deadline, context);
        }
        polled
    }
}

/// Has the task's alarm ring by `deadline`.
///
/// Returns false if no alarm would wake this caller: its task has none, or it has a waker of its own within
/// the task, as in a `FuturesUnordered`.
fn report_deadline(deadline: Instant, context: &Context<'_>) -> bool {
    let Some(mut poll) = POLL.get().filter(|poll| poll.waker == waker_id(context)) else {
        return false;
    };
    poll.earliest = Some(poll.earliest.map_or(deadline, |other| other.min(deadline)));
    POLL.set(Some(poll));
    true
}

/// Like `tokio::time::timeout_at`, and `None` means that the deadline came first. It uses the task's alarm if
/// it can, and otherwise a timer of its own.
pub fn until<F: Future>(
    deadline: Instant,
    mut future: Pin<&mut F>,
) -> impl Future<Output = Option<F::Output>> {
    let mut own_timer = None;
    poll_fn(move |context| {
        if let Poll::Ready(output) = future.as_mut().poll(context) {
            return Poll::Ready(Some(output));
        }
        if Instant::now() >= deadline {
            return Poll::Ready(None);
        }
        if report_deadline(deadline, context) {
            return Poll::Pending;
        }
        let timer = own_timer.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        timer.as_mut().poll(context).map(|()| None)
    })
}

#[cfg(test)]
#[path = "alarm_test.rs"]
mod alarm_test;
