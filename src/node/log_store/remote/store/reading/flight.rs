//! A result that is still to come, for any number of waiters. They are woken in the order of their arrival.

use std::sync::Arc;
use std::task::{Poll, Waker};

use parking_lot::Mutex;

use kavka_buckets::StoreResult;

pub(super) struct Flight<T>(Mutex<(Option<StoreResult<T>>, Vec<Waker>)>);

impl<T: Clone> Flight<T> {
    pub(super) fn new(result: Option<StoreResult<T>>) -> Arc<Self> {
        Arc::new(Self(Mutex::new((result, Vec::new()))))
    }

    pub(super) fn poll(&self, waker: &Waker) -> Poll<StoreResult<T>> {
        let (result, wakers) = &mut *self.0.lock();
        if result.is_none() && !wakers.iter().any(|known| known.will_wake(waker)) {
            wakers.push(waker.clone());
        }
        result.clone().map_or(Poll::Pending, Poll::Ready)
    }

    pub(super) async fn wait(&self) -> StoreResult<T> {
        std::future::poll_fn(|context| self.poll(context.waker())).await
    }

    pub(super) fn end(&self, result: StoreResult<T>) {
        let (_, wakers) = std::mem::replace(&mut *self.0.lock(), (Some(result), Vec::new()));
        wakers.into_iter().for_each(Waker::wake);
    }
}
