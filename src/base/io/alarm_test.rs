//! Each wait ends at its own deadline, whatever the alarm was set to before.

use std::future::pending;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{sleep, timeout};

use super::*;

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// Returns after how many milliseconds a wait has ended, for something that takes `work_ms`.
async fn waited(deadline_ms: u64, work_ms: u64) -> u128 {
    let began = Instant::now();
    let done = until(began + ms(deadline_ms), pin!(sleep(ms(work_ms)))).await;
    assert_eq!(done.is_some(), work_ms <= deadline_ms);
    began.elapsed().as_millis()
}

#[tokio::test(start_paused = true)]
async fn waits_in_a_row_end_with_their_work_or_at_their_deadlines() {
    let waits = || async {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..1_000 {
            let (deadline_ms, work_ms) = (random.u64(..50), random.u64(..50));
            assert_eq!(
                waited(deadline_ms, work_ms).await,
                deadline_ms.min(work_ms).into()
            );
        }
    };
    tokio::spawn(with_alarm(waits())).await.unwrap();
    tokio::spawn(waits()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn waits_side_by_side_end_at_their_deadlines_even_with_wakers_of_their_own() {
    let task = with_alarm(async {
        assert_eq!(
            tokio::join!(waited(30, 99), waited(10, 99), waited(20, 99)),
            (30, 10, 20)
        );
        let unordered = FuturesUnordered::from_iter([waited(30, 99), waited(10, 99)]);
        assert_eq!(unordered.collect::<Vec<_>>().await, [10, 30]);
    });
    tokio::spawn(task).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn task_that_has_used_up_its_budget_still_sets_its_alarm() {
    let task = with_alarm(async {
        while tokio::task::coop::has_budget_remaining() {
            tokio::task::coop::consume_budget().await;
        }
        until(Instant::now() + ms(10), pin!(pending::<()>())).await
    });
    assert_eq!(timeout(ms(20), tokio::spawn(task)).await.unwrap().unwrap(), None);
}
