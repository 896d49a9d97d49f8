//! The rates of a group, and what follows from them.

use super::*;

/// Each sample has its second, and the counts of the written and of the read records.
fn pace(samples: &[(i64, f64, f64)]) -> Option<(f64, f64, i64)> {
    let written = Vec::from_iter(samples.iter().map(|it| (it.0 * 1000, it.1)));
    let read = Vec::from_iter(samples.iter().map(|it| (it.0 * 1000, it.2)));
    Pace::of(&written, &read).map(|pace| (pace.written, pace.read, pace.span_ms / 1000))
}

#[test]
fn rates_cover_the_last_minute_or_else_the_last_two_samples() {
    assert_eq!([pace(&[]), pace(&[(0, 5.0, 5.0)])], [None, None]);
    let samples = [
        (0, 0.0, 0.0),
        (40, 900.0, 0.0),
        (95, 950.0, 0.0),
        (100, 960.0, 120.0),
    ];
    assert_eq!(pace(&samples), Some((1.0, 2.0, 60)));
    assert_eq!(
        pace(&[(0, 0.0, 0.0), (600, 1200.0, 600.0)]),
        Some((2.0, 1.0, 600))
    );
}

#[test]
fn rates_begin_anew_after_a_reset_to_earlier_offsets() {
    let samples = [(0, 100.0, 90.0), (5, 100.0, 0.0), (10, 100.0, 50.0)];
    assert_eq!(pace(&samples[..2]), None);
    assert_eq!(pace(&samples), Some((0.0, 10.0, 5)));
}

#[test]
fn outlook_follows_from_the_difference_of_the_rates() {
    for (written, read, lag, answer) in [
        (100.0, 150.0, 30_000, "Catches up in 10 min"),
        (100.0, 99.0, 500, "Keeps up"),
        (100.0, 99.0, 5000, "Falls behind"),
        (100.0, 0.0, 1, "Falls behind"),
        (100.0, 100.0, 5000, "Stays behind"),
        (0.0, 0.0, 1, "Stands still"),
    ] {
        let span_ms = 5000;
        assert_eq!(
            Pace {
                written,
                read,
                span_ms
            }
            .outlook(lag, false)
            .0,
            answer
        );
    }
}

#[test]
fn group_with_one_of_three_partitions_stuck_does_not_keep_up() {
    let pace = Pace {
        written: 29.9,
        read: 19.9,
        span_ms: 9000,
    };
    assert_eq!(
        [90, 300].map(|lag| pace.outlook(lag, true).0),
        ["Not known yet", "Falls behind"]
    );
}

#[test]
fn group_that_commits_rarely_is_not_said_to_fall_behind_at_once() {
    let outlook = |span_ms| {
        Pace {
            written: 100.0,
            read: 0.0,
            span_ms,
        }
        .outlook(500, true)
        .0
    };
    assert_eq!(
        [outlook(25_000), outlook(55_000)],
        ["Not known yet", "Falls behind"]
    );
}
