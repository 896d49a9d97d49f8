use super::*;

fn report(partition: i32) -> LogReport {
    LogReport {
        partition,
        ..LogReport::default()
    }
}

/// Reads pages until none follows at once. Returns the partitions in them.
fn pages(board: &LogReportBoard) -> Vec<i32> {
    let mut partitions = Vec::new();
    while let Some(page) = board.next_page() {
        assert!(page.field.len() < 2 * PAGE_BYTES);
        let reports = LogReport::decode_all(page.field).unwrap();
        partitions.extend(reports.iter().map(|report| report.partition));
        if !page.has_more {
            break;
        }
    }
    partitions
}

#[test]
fn every_round_repeats_all_reports_in_bounded_pages_until_they_are_removed() {
    let board = LogReportBoard::default();
    (0..5000).for_each(|partition| board.put(report(partition)));
    assert_eq!(pages(&board), Vec::from_iter(0..5000));
    assert_eq!(pages(&board), Vec::from_iter(0..5000));
    (0..5000).for_each(|partition| board.remove(Uuid::nil(), partition));
    assert!(board.next_page().is_none());
}

#[test]
fn report_that_a_round_has_passed_does_not_wait_for_the_next_regular_heartbeat() {
    let board = LogReportBoard::default();
    (1..5000).for_each(|partition| board.put(report(partition)));
    assert!(board.next_page().unwrap().has_more);
    board.put(report(0));
    assert!(pages(&board).contains(&0));
}
