use super::*;

/// Lets one request wait so long, and returns whether another could have begun just before its answer.
async fn is_timely(pending: &mut PendingAnswers, wait_ms: u64) -> bool {
    pending.push(
        Answer::Later(Box::pin(async { Ok(ResponseFrame::default()) })),
        Handled::now(Some(ApiKey::Produce), 100),
        None,
    );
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

/// How many requests begin while none is answered. `partition_of` gets the number of the request.
fn begun(requests_max: usize, partition_of: fn(i32) -> Option<i32>) -> usize {
    let mut pending = PendingAnswers::new(InFlightLimits {
        requests_max,
        ..InFlightLimits::default()
    });
    while pending.has_room() {
        let partition = partition_of(pending.queue.len() as i32).map(|index| (Default::default(), index));
        pending.push(
            Answer::Later(Box::pin(std::future::pending())),
            Handled::now(Some(ApiKey::Produce), 100),
            partition,
        );
    }
    pending.queue.len()
}

#[test]
fn small_batches_are_counted_by_partition_and_all_other_requests_together() {
    assert_eq!(begun(5, |_| None), 5);
    assert_eq!(begun(5, |_| Some(0)), 5);
    assert_eq!(begun(5, |number| Some(number % 3)), 13);
    assert_eq!(begun(5, |number| (number % 2 == 0).then_some(number)), 10);
    assert_eq!(begun(5, Some), PENDING_ANSWERS_MAX);
    assert_eq!(begun(1, Some), 1);
}

#[tokio::test(start_paused = true)]
async fn commits_wait_together_and_hold_back_only_what_may_depend_on_them() {
    let mut pending = PendingAnswers::new(InFlightLimits::default());
    while pending.has_room() && pending.timeliness()() {
        let handled = Handled::now(Some(ApiKey::OffsetCommit), 100);
        pending.push(Answer::Later(Box::pin(std::future::pending())), handled, None);
        tokio::time::advance(Duration::from_secs(1)).await;
    }
    assert_eq!(pending.queue.len(), PENDING_ANSWERS_MAX);
    let waits = |key| pending.must_finish_before(Some(key));
    assert!(waits(ApiKey::OffsetFetch) && waits(ApiKey::EndTxn));
    assert!(!waits(ApiKey::OffsetCommit) && !waits(ApiKey::Heartbeat));
}

#[test]
fn large_commits_wait_in_smaller_numbers() {
    let mut pending = PendingAnswers::new(InFlightLimits::default());
    while pending.has_room() {
        let handled = Handled::now(Some(ApiKey::OffsetCommit), COMMITS_BYTES_MAX / 4);
        pending.push(Answer::Later(Box::pin(std::future::pending())), handled, None);
    }
    assert_eq!(pending.queue.len(), 4);
}
