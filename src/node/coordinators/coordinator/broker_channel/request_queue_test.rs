use super::*;

#[test]
fn entries_of_one_key_leave_in_order_and_in_separate_requests() {
    let mut queue = RequestQueue::new();
    for entry in ["a1", "a2", "", "b1", "a3"] {
        queue.push(entry);
    }
    let batches = [(); 4].map(|()| {
        queue
            .take_batch(|entry| entry.chars().next(), |_, _| true, |_, _| true)
            .join(" ")
    });
    assert_eq!(batches, ["a1 b1", "a2", "a3", ""]);
}

#[test]
fn entries_that_do_not_go_with_the_oldest_keep_their_place() {
    let mut queue = RequestQueue::new();
    [1, 2, 3, 4, 5].into_iter().for_each(|entry| queue.push(entry));
    let batches = [(); 2].map(|()| {
        queue.take_batch(
            |entry| Some(*entry),
            |_, _| true,
            |one, other| one % 2 == other % 2,
        )
    });
    assert_eq!(batches, [vec![1, 3, 5], vec![2, 4]]);
}

#[test]
fn queue_and_batches_are_bounded() {
    let mut queue = RequestQueue::new();
    (0..2 * QUEUED_MAX).for_each(|entry| queue.push(entry));
    assert_eq!(
        queue.take_batch(|entry| Some(*entry), |_, _| true, |_, _| true),
        Vec::from_iter(0..BATCH_MAX)
    );
    assert_eq!(queue.0.len(), QUEUED_MAX - BATCH_MAX);
}
