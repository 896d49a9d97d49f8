//! Spares a busy task the polls of a future that is seldom ready, such as the wait for a shutdown.
//!
//! `select!` polls all its branches whenever one of them wakes the task. A future in a [`Seldom`] has a waker
//! of its own, and is polled only after that one was woken.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// The future's own waker. It notes the wake-up, and passes it on to the task.
struct Relay {
    is_woken: AtomicBool,
    task: Waker,
}

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::SeqCst);
        self.task.wake_by_ref();
    }
}

pub struct Seldom<'a, F> {
    future: Pin<&'a mut F>,
    relay: Option<Arc<Relay>>,
}

impl<'a, F> Seldom<'a, F> {
    pub fn new(future: Pin<&'a mut F>) -> Self {
        Self { future, relay: None }
    }
}

impl<F: Future> Future for Seldom<'_, F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let Self { future, relay } = self.get_mut();
        let task = context.waker();
        // A relay that wakes another task is replaced. `Waker::will_wake` is not used, because it also
        // compares vtables, which the compiler may have duplicated.
        if relay
            .as_ref()
            .is_some_and(|relay| relay.task.data() != task.data())
        {
            *relay = None;
        }
        let relay = relay.get_or_insert_with(|| {
            Arc::new(Relay {
                is_woken: AtomicBool::new(true),
                task: task.clone(),
            })
        });
        let was_woken = relay.is_woken.swap(false, Ordering::SeqCst);
        if !was_woken {
            return Poll::Pending;
        }
        future
            .as_mut()
            .poll(&mut Context::from_waker(&relay.clone().into()))
    }
}

#[cfg(test)]
mod seldom_test {
    use std::future::poll_fn;
    use std::pin::pin;
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn future_is_polled_only_when_it_was_woken() {
        let (mut polls, mut sleep) = (0, pin!(tokio::time::sleep(Duration::from_secs(1))));
        let counted = pin!(poll_fn(|context| {
            polls += 1;
            sleep.as_mut().poll(context)
        }));
        let busy = async {
            for _ in 0..2_000 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::select! {
            () = Seldom::new(counted) => {}
            () = busy => panic!("the wake-up was lost"),
        }
        assert_eq!(polls, 2);
    }
}
