use bytes::Bytes;
use proptest::collection::vec;

use super::*;
use kavka_record::compression::Compression;
use kavka_record::control_record::{ControlRecordType, control_batch};
use kavka_record::{BatchBuilder, BatchOptions};
use kavka_tools::records::{Catalog, Criteria, Format};

/// Each batch with the offset after it.
type Log = Vec<(i64, Bytes)>;

fn batch(records: &[(i64, i64, &[u8])], compression: Compression) -> (i64, Bytes) {
    let options = BatchOptions {
        base_offset: records[0].0,
        compression,
        ..BatchOptions::default()
    };
    let mut builder = BatchBuilder::new(options);
    for (offset, timestamp, value) in records {
        builder.append_with_offset(*offset, *timestamp, None, Some(value), &[]);
    }
    (records.last().unwrap().0 + 1, builder.build().unwrap())
}

fn marker(offset: i64) -> (i64, Bytes) {
    let mut options = BatchOptions {
        base_offset: offset,
        is_transactional: true,
        ..BatchOptions::default()
    };
    (options.producer_id, options.producer_epoch, options.base_sequence) = (1, 0, 0);
    (
        offset + 1,
        control_batch(options, ControlRecordType::Commit, &[0; 6], 0).unwrap(),
    )
}

/// Reads page after page. A fetch brings `batches_max` batches, and a page ends after `rounds_max` rounds
/// if it has come forward.
fn pages(
    logs: &[Log],
    direction: Direction,
    filter: Option<&str>,
    batches_max: usize,
    rounds_max: usize,
) -> Vec<Search> {
    let whole = |(index, log): (i32, &Log)| {
        (
            TopicPartition::new("t", index),
            0..log.last().map_or(0, |it| it.0),
        )
    };
    let (mut ranges, mut pages) = (Vec::from_iter((0..).zip(logs).map(whole)), Vec::new());
    while ranges.iter().any(|(_, range)| !range.is_empty()) {
        let criteria = Criteria {
            text: filter,
            ..Criteria::default()
        };
        let query = Query::new(&criteria, Format::Auto).unwrap();
        let decoder = Decoder::new([Format::Auto; 2], Catalog::of(Err(String::new())));
        let mut search = Search::new(ranges, direction, query, decoder, 4);
        // These logs are short, and must still take several windows.
        search.lanes.iter_mut().for_each(|lane| lane.window = 4);
        search.round_bytes_max = batches_max << 17;
        for round in 0.. {
            let fetches = search.next_fetches(2);
            if fetches.is_empty() || (round >= rounds_max && search.offsets_passed() > 0) {
                break;
            }
            for fetch in fetches {
                let batches = logs[fetch.lane]
                    .iter()
                    .filter(|it| it.0 > fetch.offset)
                    .take(batches_max);
                let bytes = batches.flat_map(|it| it.1.to_vec()).collect();
                search.absorb(
                    fetch,
                    Slice {
                        bytes,
                        ..Slice::default()
                    },
                );
            }
        }
        assert!(search.offsets_passed() > 0 && search.rows().count() <= 4);
        ranges = search
            .lanes
            .iter()
            .map(|it| (it.partition.clone(), it.left.clone()))
            .collect();
        pages.push(search);
    }
    pages
}

proptest::proptest! {
    #[test]
    fn pages_neither_skip_nor_repeat(
        // For each record: the gap that compaction has left before it, its time, and whether it matches.
        shapes in vec(vec(vec((0..4_i64, 0..20_i64, proptest::bool::ANY), 0..7), 0..8), 1..4),
        is_filtered: bool,
        batches_max in 1..4_usize,
        rounds_max in 1..6_usize,
    ) {
        let (mut logs, mut expected) = (Vec::new(), Vec::new());
        for (partition, shape) in (0..).zip(&shapes) {
            let (mut log, mut offset) = (Log::new(), -1);
            for records in shape {
                let records = Vec::from_iter(records.iter().map(|(gap, time, is_match)| {
                    offset += 1 + gap * gap * gap;
                    expected.extend((*is_match || !is_filtered).then_some((partition, offset)));
                    (offset, *time, if *is_match { "a NEEDLé.".as_bytes() } else { "needlé!".as_bytes() })
                }));
                offset += i64::from(records.is_empty());
                log.push(match records.is_empty() {
                    true => marker(offset),
                    false => batch(&records, Compression::None),
                });
            }
            logs.push(log);
        }
        for direction in [Direction::Newer, Direction::Older] {
            let pages = pages(&logs, direction, is_filtered.then_some("needlé."), batches_max, rounds_max);
            let rows = pages.iter().flat_map(Search::rows);
            let mut found = Vec::from_iter(rows.map(|it| (it.partition, it.offset)));
            if direction == Direction::Older {
                found.reverse();
            }
            found.sort_by_key(|(partition, _)| *partition);
            assert_eq!(found, expected, "{direction:?}");
        }
    }
}

#[test]
fn partitions_are_merged_by_time() {
    let log =
        |first: i64| Log::from_iter((0..9).map(|it| batch(&[(it, first + 2 * it, b"")], Compression::None)));
    let pages = pages(&[log(0), log(1)], Direction::Older, None, 3, usize::MAX);
    let times = Vec::from_iter(pages.iter().flat_map(Search::rows).map(|it| it.timestamp));
    assert_eq!(times, Vec::from_iter((0..18).rev()));
}

#[test]
fn record_with_an_odd_time_does_not_hold_up_its_partition() {
    let log = |odd: Option<(i64, i64)>| {
        let time = |offset| {
            odd.filter(|odd| odd.0 == offset)
                .map_or(100 + offset, |odd| odd.1)
        };
        // With the filter, the last record is the only match of its fetch.
        let value = |offset| if (5..8).contains(&offset) { b"-" } else { b"x" };
        Log::from_iter((0..9).map(|it| batch(&[(it, time(it), value(it))], Compression::None)))
    };
    for (direction, odd) in [(Direction::Older, (8, 1)), (Direction::Newer, (0, 999))] {
        for filter in [None, Some("x")] {
            let pages = pages(&[log(Some(odd)), log(None)], direction, filter, 9, usize::MAX);
            assert!(
                pages[0].rows().any(|it| it.partition == 0),
                "{direction:?} {filter:?}"
            );
        }
    }
}

#[test]
fn batch_that_inflates_too_far_is_named_and_hides_no_other() {
    let huge = vec![0; INFLATED_BATCH_MAX + 1];
    let values: [&[u8]; 3] = [b"a", &huge, b"b"];
    let logs =
        [Log::from_iter((0..).zip(values).map(|(it, value)| {
            batch(&[(it, it, value)], Compression::Zstd)
        }))];
    for (direction, expected) in [(Direction::Newer, [0, 2]), (Direction::Older, [2, 0])] {
        let pages = pages(&logs, direction, None, 3, usize::MAX);
        assert_eq!(Vec::from_iter(pages[0].rows().map(|it| it.offset)), expected);
        assert_eq!(pages[0].unread_batch_count, 1);
        assert!(pages[0].unread_batches[0].contains("1 to 1 of partition 0 inflates to more than 16 MiB"));
        assert!(pages[0].inflated_bytes >= INFLATED_BATCH_MAX);
    }
}
