use proptest::prelude::*;

use super::*;

fn log(log_start_offset: i64, log_end_offset: i64) -> LogReport {
    LogReport {
        log_start_offset,
        log_end_offset,
        ..LogReport::default()
    }
}

#[test]
fn epoch_without_records_is_reported_only_for_a_log_whose_records_were_deleted() {
    assert_eq!(log(0, 9).with_epochs(vec![(1, 0), (4, 9)]).epochs, [(1, 0)]);
    assert_eq!(log(0, 0).with_epochs(vec![(4, 0)]).epochs, []);
    assert_eq!(log(9, 9).with_epochs(vec![(4, 9)]).epochs, [(4, 9)]);
}

#[test]
fn report_keeps_the_last_epochs_and_survives_the_wire() {
    let report = LogReport {
        topic_id: Uuid::from_u128(7),
        partition: 1,
        leader_epoch: 2,
        broker_id: 3,
        broker_epoch: 4,
        is_intact: true,
        commit_epoch: 600,
        high_watermark: 6,
        ..log(5, 1000)
    };
    let report = report.with_epochs((0..500).map(|epoch| (epoch, epoch.into())).collect());
    assert_eq!(report.epochs.len(), REPORTED_EPOCHS_MAX);
    assert_eq!(report.epochs.last(), Some(&(499, 499)));
    let mut field = BytesMut::new();
    report.encode(&mut field);
    report.encode(&mut field);
    let field = field.freeze();
    assert_eq!(LogReport::decode_all(field.slice(1..)), Err(TruncatedReport));
    assert_eq!(LogReport::decode_all(field), Ok(vec![report.clone(), report]));
}

proptest! {
    #[test]
    fn any_bytes_are_refused_or_decoded_to_reports_of_their_size(
        bytes in prop::collection::vec(prop_oneof![0..2_u8, any::<u8>()], 0..200)
    ) {
        let mut encoded = BytesMut::new();
        if let Ok(reports) = LogReport::decode_all(Bytes::from(bytes.clone())) {
            reports.iter().for_each(|report| report.encode(&mut encoded));
            prop_assert_eq!(encoded.len(), bytes.len());
        }
    }
}
