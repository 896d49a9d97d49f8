//! Java's patterns for dates, with what Java prints for them.

use jiff::tz::{TimeZone, offset};

use super::*;

fn time() -> ZonedDateTime {
    let time = jiff::civil::date(2024, 12, 30).at(0, 5, 9, 7_000_000);
    time.to_zoned_datetime(TimeZone::fixed(offset(2))).unwrap()
}

#[test]
fn patterns_mean_what_they_do_in_java() {
    for (pattern, expected) in [
        ("yyyy-MM-dd HH:mm:ss:SSS", "2024-12-30 00:05:09:007"),
        ("EEE, d MMM yy h 'o''clock' a", "Mon, 30 Dec 24 12 o'clock AM"),
        ("YYYY w D k XXX Z''", "2025 1 365 24 +02:00 +0200'"),
    ] {
        assert_eq!(DateFormat::new(pattern).unwrap().format(&time()), expected);
    }
    assert!(DateFormat::new("q").is_err() && DateFormat::new("'open").is_err());
}

proptest::proptest! {
    #[test]
    fn any_text_is_a_pattern_or_an_error(pattern in "[GyYMLwWDdFEuaHkKhmsSzZX' ä]{0,20}|.*") {
        if let Ok(format) = DateFormat::new(&pattern) {
            assert!(format.format(&time()).is_empty() == format.0.is_empty());
        }
    }
}
