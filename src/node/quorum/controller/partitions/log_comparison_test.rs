use super::*;
use kavka_io::switches::switch_off;
use kavka_metadata::lifecycle::log_report::START_OF_A_DAMAGED_LOG;

fn log(broker_id: i32, offsets: std::ops::Range<i64>, epochs: &[(i32, i64)]) -> LogReport {
    LogReport {
        broker_id,
        log_start_offset: offsets.start,
        high_watermark: offsets.start,
        log_end_offset: offsets.end,
        epochs: epochs.to_vec(),
        ..LogReport::default()
    }
}

/// The first log is the last leader's.
fn best(logs: &[LogReport]) -> Vec<i32> {
    best_logs(&Vec::from_iter(logs), logs.first())
}

#[test]
fn later_commit_epoch_beats_a_fork_but_not_a_log_that_is_only_longer() {
    let (lost, newer) = (log(1, 0..0, &[]), log(2, 0..60, &[(0, 0), (2, 50)]));
    let older = |end, commit_epoch| LogReport {
        commit_epoch,
        ..log(3, 0..end, &[(0, 0)])
    };
    assert_eq!(best(&[lost.clone(), newer.clone(), older(51, 3)]), [3]);
    assert_eq!(best(&[lost.clone(), newer.clone(), older(51, 2)]), [2]);
    assert_eq!(best(&[lost.clone(), newer.clone(), older(50, 3)]), [2]);
    let latest = LogReport {
        commit_epoch: 4,
        ..newer
    };
    assert_eq!(best(&[lost, latest, older(51, 3)]), [2]);
}

#[test]
fn higher_epoch_wins_and_then_the_longer_log() {
    let (empty, long) = (log(1, 0..0, &[]), log(2, 0..90, &[(0, 0)]));
    let newer = |id, end| log(id, 0..end, &[(0, 0), (2, 50)]);
    assert_eq!(best(&[empty.clone(), long.clone()]), [2]);
    assert_eq!(best(&[empty.clone(), long, newer(3, 60)]), [3]);
    assert_eq!(best(&[empty, newer(2, 61), newer(3, 60), newer(4, 61)]), [2, 4]);
}

#[test]
fn damaged_log_wins_only_if_it_is_longer() {
    let damaged = |end| log(1, START_OF_A_DAMAGED_LOG..end, &[(0, 0)]);
    let whole = log(2, 0..30, &[(0, 0)]);
    assert_eq!(best(&[damaged(30), whole.clone()]), [2]);
    assert_eq!(best(&[damaged(31), whole]), [1]);
}

#[test]
fn fork_of_a_higher_epoch_loses_against_the_log_that_continues_the_last_leaders() {
    let logs = [
        log(1, 0..11, &[(0, 0)]),
        log(2, 0..15, &[(0, 0), (1, 10)]),
        log(3, 0..12, &[(0, 0)]),
    ];
    assert_eq!(best(&logs), [3]);
    switch_off(Some(Rule::ContinueLastLeader));
    assert_eq!(best(&logs), [2]);
    switch_off(None);
}

#[test]
fn fork_that_lacks_the_last_leaders_epoch_loses() {
    let last = log(1, 0..11, &[(0, 0), (1, 10)]);
    assert_eq!(best(&[last, log(2, 0..30, &[(0, 0), (2, 20)])]), [1]);
}

#[test]
fn log_wins_although_retention_or_compaction_has_removed_the_last_leaders_epoch_from_it() {
    let last = log(1, 0..11, &[(0, 0), (1, 10)]);
    assert_eq!(best(&[last.clone(), log(2, 20..30, &[(2, 20)])]), [2]);
    let compacted = LogReport {
        high_watermark: 25,
        ..log(2, 0..30, &[(0, 0), (2, 20)])
    };
    assert_eq!(best(&[last, compacted]), [2]);
}

#[test]
fn log_whose_records_were_deleted_beats_a_stale_one_and_loses_against_a_later_one() {
    let (new_disk, stale) = (log(9, 0..0, &[]), log(2, 0..50, &[(3, 0)]));
    for epochs in [&[(3, 100)][..], &[]] {
        let emptied = log(1, 100..100, epochs);
        assert_eq!(best(&[emptied.clone(), stale.clone()]), [1]);
        assert_eq!(best(&[new_disk.clone(), stale.clone(), emptied.clone()]), [1]);
        assert_eq!(best(&[emptied, log(3, 0..101, &[(3, 0)])]), [3]);
    }
    let emptied = log(1, 100..100, &[(3, 100)]);
    assert_eq!(best(&[emptied.clone(), log(2, 0..100, &[(3, 0)])]), [1]);
    assert_eq!(best(&[emptied.clone(), log(2, 0..120, &[(2, 0)])]), [1]);
    assert_eq!(best(&[emptied, log(2, 0..120, &[(3, 0), (4, 90)])]), [1]);
}

#[test]
fn records_since_an_unclean_election_beat_the_longer_log_that_it_gave_up() {
    let given_up = LogReport {
        high_watermark: 200,
        ..log(2, 0..200, &[(3, 0)])
    };
    assert_eq!(best(&[log(1, 0..150, &[(3, 0), (9, 100)]), given_up]), [1]);
}
