use super::*;

/// Answers as a broker with these epochs does.
fn inquire(offsets: std::ops::Range<i64>, high_watermark: i64, epochs: &[(i32, i64)]) -> Vec<(i32, i64)> {
    let mut inquiry = LogInquiry::new(LogReport {
        leader_epoch: 1000,
        log_start_offset: offsets.start,
        log_end_offset: offsets.end,
        ..LogReport::default()
    });
    for _ in 0..20 {
        let Some(asked) = inquiry.question() else {
            return inquiry.into_report().epochs;
        };
        let floor = epochs.iter().rfind(|(epoch, _)| *epoch <= asked);
        let next = epochs.iter().find(|(epoch, _)| *epoch > asked);
        let is_last = epochs.last().is_some_and(|(epoch, _)| *epoch == asked);
        inquiry.take_answer(match next.is_some() || is_last {
            true => EpochAnswer::Ends {
                epoch: floor.map_or(asked, |(epoch, _)| *epoch),
                end_offset: next.map_or(offsets.end, |(_, start)| *start),
                high_watermark,
            },
            false => EpochAnswer::NotReached,
        });
    }
    panic!("too many questions");
}

#[test]
fn epochs_are_found_down_to_the_last_committed_record() {
    let epochs = [(0, 0), (3, 10), (70, 20), (1000, 30)];
    assert_eq!(inquire(0..40, 0, &epochs), epochs);
    assert_eq!(inquire(0..40, 20, &epochs), epochs[1..]);
    assert_eq!(inquire(0..40, 40, &epochs), epochs[3..]);
    assert_eq!(inquire(0..5, 5, &epochs[..1]), epochs[..1]);
    assert_eq!(inquire(10..25, 10, &epochs[1..3]), epochs[1..3]);
}

#[test]
fn epoch_without_records_and_records_without_epochs_are_left_out() {
    assert_eq!(inquire(0..20, 20, &[(3, 0), (7, 20)]), [(3, 0)]);
    assert_eq!(inquire(0..20, 0, &[(7, 10)]), [(7, 10)]);
    assert_eq!(inquire(0..20, 0, &[]), []);
    assert_eq!(inquire(0..0, 0, &[(7, 0)]), []);
}
