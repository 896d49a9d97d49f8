use super::*;

/// Each batch is its first and last offset, its state and its delivery count.
pub fn batches(list: &[(i64, i64, i8, i16)]) -> Vec<StateBatch> {
    let batch = |&(first_offset, last_offset, delivery_state, delivery_count)| StateBatch {
        first_offset,
        last_offset,
        delivery_state,
        delivery_count,
    };
    list.iter().map(batch).collect()
}

pub(crate) fn random_batches(random: &mut fastrand::Rng) -> Vec<StateBatch> {
    let count = random.usize(..5);
    let mut one = || {
        let first = random.i64(0..50);
        (
            first,
            first + random.i64(0..10),
            [0, 2, 3, 4][random.usize(..4)],
            random.i16(1..4),
        )
    };
    batches(&Vec::from_iter((0..count).map(|_| one())))
}

#[test]
fn higher_count_wins_and_then_higher_state_whichever_came_later() {
    let (first, second) = (
        batches(&[(0, 9, 2, 1), (20, 29, 0, 1)]),
        batches(&[(3, 4, 0, 2), (5, 24, 0, 1), (25, 25, 4, 1)]),
    );
    let merged = batches(&[
        (0, 2, 2, 1),
        (3, 4, 0, 2),
        (5, 9, 2, 1),
        (10, 24, 0, 1),
        (25, 25, 4, 1),
        (26, 29, 0, 1),
    ]);
    assert_eq!(merge_batches(&first, &second, NO_OFFSET), merged);
    assert_eq!(merge_batches(&second, &first, NO_OFFSET), merged);
}

#[test]
fn start_offset_cuts_a_batch_and_holes_stay() {
    let stored = batches(&[(0, 4, 2, 1), (5, 9, 0, 1), (12, 13, 0, 1)]);
    assert_eq!(
        merge_batches(&stored, &[], 7),
        batches(&[(7, 9, 0, 1), (12, 13, 0, 1)])
    );
    assert_eq!(merge_batches(&stored, &[], 14), []);
}

#[test]
fn extreme_and_inverted_ranges_do_not_overflow() {
    let odd = batches(&[
        (i64::MIN, i64::MAX, 0, 1),
        (i64::MAX, i64::MAX, 2, 1),
        (5, 4, 4, 9),
    ]);
    let merged = batches(&[(i64::MIN, i64::MAX - 1, 0, 1), (i64::MAX, i64::MAX, 2, 1)]);
    assert_eq!(merge_batches(&odd, &[], NO_OFFSET), merged);
}

#[test]
fn merge_equals_a_plain_array_of_offsets() {
    kavka_test_support::seeds::run_seeds(2000, |seed| {
        let mut random = fastrand::Rng::with_seed(seed);
        let (stored, new, start) = (
            random_batches(&mut random),
            random_batches(&mut random),
            random.i64(-1..30),
        );
        let mut expected: Vec<StateBatch> = Vec::new();
        for offset in start.max(0)..60 {
            let covering = stored
                .iter()
                .chain(&new)
                .filter(|batch| (batch.first_offset..=batch.last_offset).contains(&offset));
            let Some((count, state)) = covering
                .map(|batch| (batch.delivery_count, batch.delivery_state))
                .max()
            else {
                continue;
            };
            match expected.last_mut() {
                Some(last)
                    if (last.last_offset, last.delivery_count, last.delivery_state)
                        == (offset - 1, count, state) =>
                {
                    last.last_offset = offset
                }
                _ => expected.extend(batches(&[(offset, offset, state, count)])),
            }
        }
        assert_eq!(merge_batches(&stored, &new, start), expected, "seed {seed}");
    });
}
