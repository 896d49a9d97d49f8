use super::*;

/// Lets one request wait so long, and returns whether another could have begun just before its answer.
async fn is_timely(pending: &mut PendingAnswers, wait_ms: u64) -> bool {
    pending.push(Answer::Later(Box::pin(async { Ok(ResponseFrame::default()) })));
    tokio::time::advance(Duration::from_millis(wait_ms)).await;
    let is_timely = pending.timeliness()();
    pending.front_ready().await.unwrap();
    pending.pop_ready().unwrap();
    is_timely
}

#[tokio::test(start_paused = true)]
async fn request_is_late_by_the_measure_of_its_connection() {
    let mut pending = PendingAnswers::new(InFlightLimits::default());
    assert!(is_timely(&mut pending, 9).await);
    assert!(!is_timely(&mut pending, 30_000).await);
    assert!(!is_timely(&mut pending, 60).await);
    for _ in 0..20 {
        is_timely(&mut pending, 60).await;
    }
    assert!(is_timely(&mut pending, 120).await);
    assert!(!is_timely(&mut pending, 300).await);
    for _ in 0..50 {
        assert!(!is_timely(&mut pending, 500).await);
    }
}
