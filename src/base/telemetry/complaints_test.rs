use tracing_subscriber::layer::SubscriberExt;

use super::*;

/// Whether a line that was logged at these seconds is a complaint at the second `now`.
fn counts(is_error: bool, seconds: &[i64], now: i64) -> bool {
    let mut lines = Lines::EMPTY;
    for second in seconds {
        let line = Complaint {
            module: "kavka::log",
            text: format!("at {second}"),
            is_error,
            times: 1,
            age_ms: 0,
        };
        lines.add("here", 0, line, MonotonicMs::at(second * 1000));
    }
    !lines.present(MonotonicMs::at(now * 1000)).is_empty()
}

#[test]
fn warning_counts_while_it_keeps_coming() {
    assert!(!counts(false, &[0, 0, 0, 0, 20, 20], 20));
    assert!(!counts(false, &[0, 1, 2, 3, 4], 4));
    assert!(counts(false, &[0, 8, 10], 23) && !counts(false, &[0, 8, 10], 24));
    assert!(counts(false, &[0, 300, 600], 899));
    assert!(!counts(false, &[0, 20, 1000], 1000));
}

#[test]
fn single_error_counts_for_three_minutes() {
    assert!(counts(true, &[0], 180) && !counts(true, &[0], 181));
}

#[test]
fn line_of_a_cause_counts_until_that_ends() {
    let texts = || Vec::from_iter(present().into_iter().map(|complaint| complaint.text));
    tracing::subscriber::with_default(tracing_subscriber::registry().with(ComplaintLayer), || {
        let (ended, dropped) = (Cause::new(), Cause::new());
        ended.log(|| crate::warn!(leader = 2, "no way"));
        dropped.log(|| crate::warn!("no room"));
        ignoring(|| {
            crate::error!("the fault of a client");
            assert_eq!(texts(), ["no way leader=2", "no room"]);
        });
        ended.end();
        drop(dropped);
        assert_eq!(texts(), [""; 0]);
    });
}
