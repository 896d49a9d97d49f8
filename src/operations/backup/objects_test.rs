use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use futures_util::stream::{self, BoxStream};

use super::*;
use kavka_buckets::{Bucket, Upload};
use kavka_io::clock::SystemClock;

/// It has two checkpoints, and so many listings fail between them.
struct Flaky(AtomicI32);

impl Bucket for Flaky {
    fn list<'a>(&'a self, _: &'a str) -> BoxStream<'a, StoreResult<String>> {
        let second = match self.0.fetch_sub(1, Ordering::Relaxed) {
            1.. => Err(silence()),
            _ => Ok(format::checkpoint_key(2)),
        };
        Box::pin(stream::iter([Ok(format::checkpoint_key(1)), second]))
    }

    fn get<'a>(&'a self, _: &'a str, _: Option<Range<u64>>, _: usize) -> BoxFuture<'a, StoreResult<Bytes>> {
        unreachable!()
    }

    fn create<'a>(&'a self, _: &'a str, _: u64) -> BoxFuture<'a, StoreResult<Box<dyn Upload>>> {
        unreachable!()
    }

    fn create_new<'a>(&'a self, _: &'a str, _: Bytes) -> BoxFuture<'a, StoreResult<bool>> {
        unreachable!()
    }

    fn delete<'a>(&'a self, _: &'a [String]) -> BoxFuture<'a, StoreResult<()>> {
        unreachable!()
    }
}

/// It has one object, which it lets nobody replace.
struct Locked(Bytes);

impl Bucket for Locked {
    fn list<'a>(&'a self, _: &'a str) -> BoxStream<'a, StoreResult<String>> {
        unreachable!()
    }

    fn get<'a>(&'a self, _: &'a str, _: Option<Range<u64>>, _: usize) -> BoxFuture<'a, StoreResult<Bytes>> {
        Box::pin(async { Ok(self.0.clone()) })
    }

    fn create<'a>(&'a self, _: &'a str, _: u64) -> BoxFuture<'a, StoreResult<Box<dyn Upload>>> {
        Box::pin(async { Err(StoreError::Unavailable("the object is retained".to_owned())) })
    }

    fn create_new<'a>(&'a self, _: &'a str, _: Bytes) -> BoxFuture<'a, StoreResult<bool>> {
        unreachable!()
    }

    fn delete<'a>(&'a self, _: &'a [String]) -> BoxFuture<'a, StoreResult<()>> {
        unreachable!()
    }
}

pub(crate) fn backup_in(bucket: impl Bucket) -> Backup {
    Backup {
        url: String::new(),
        bucket: Arc::new(bucket),
        prefix: String::new(),
        clock: Arc::new(SystemClock::new()),
        print: Box::new(|_| {}),
        print_remark: Box::new(|_| {}),
        second: Duration::from_millis(20),
        budgets: Default::default(),
    }
}

#[tokio::test]
async fn refused_write_succeeds_only_if_the_bucket_has_the_same_bytes() {
    let backup = backup_in(Locked("own".into()));
    assert_eq!(backup.replace("key", &"own".into()).await, Ok(()));
    assert!(backup.replace("key", &"new".into()).await.is_err());
}

#[tokio::test]
async fn listing_outlasts_a_short_outage_but_not_a_long_one() {
    let backup = |failures: i32| backup_in(Flaky(failures.into()));
    assert_eq!(backup(1).checkpoint_numbers().await.unwrap(), [1, 2]);
    let failed = backup(i32::MAX).checkpoint_numbers().await;
    assert!(matches!(
        failed,
        Err(CopyError::Store(StoreError::Unavailable(_)))
    ));
}
