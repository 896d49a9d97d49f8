//! Two combinators for futures that neither the standard library nor tokio has.

use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::task::Poll;

/// Returns `None` if the future panics. State that it shares with others must stay valid at any panic.
pub(crate) async fn without_panic<T>(work: impl Future<Output = T>) -> Option<T> {
    let mut work = pin!(work);
    poll_fn(|context| {
        let polled = catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(context)));
        match polled {
            Ok(polled) => polled.map(Some),
            Err(_) => Poll::Ready(None),
        }
    })
    .await
}

/// Runs the futures concurrently within the calling task, and returns their results in order.
pub async fn join_all<F: Future>(futures: Vec<F>) -> Vec<F::Output> {
    // Every wake-up polls all running futures. So they run in rounds of this size, one round after the other.
    const RUNNING_MAX: usize = 256;
    let mut results: Vec<_> = futures.iter().map(|_| None).collect();
    let mut waiting = futures.into_iter().enumerate();
    while waiting.len() > 0 {
        let next = waiting.by_ref().take(RUNNING_MAX);
        let mut running: Vec<_> = next.map(|(index, future)| (index, Box::pin(future))).collect();
        poll_fn(|context| {
            // Polls each future, and keeps those that have not finished.
            running.retain_mut(|(index, future)| match future.as_mut().poll(context) {
                Poll::Ready(result) => {
                    results[*index] = Some(result);
                    false
                }
                Poll::Pending => true,
            });
            if running.is_empty() {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }
    results.into_iter().flatten().collect()
}
