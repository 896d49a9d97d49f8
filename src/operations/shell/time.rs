//! Reads and writes a point in time, for all tools and the console. Pure.

use std::ops::Range;

use jiff::civil::DateTime;
use jiff::tz::Offset;
use regex::{Captures, Regex};

/// What to say to a user whose time was refused.
pub const ADVICE: &str = "Write the time like 2026-01-31T08:00:00Z, 2026-01-31 09:00+01:00 or \
    2026-01-31, or as milliseconds since 1970, which have 13 digits. Without a zone it is UTC.";

/// The numbers of 13 digits, which are the years 2001 to 2286. Any other is more likely a count of seconds or
/// of microseconds, or a date without its hyphens.
pub const LIKELY_MILLISECONDS: Range<i64> = 1_000_000_000_000..10_000_000_000_000;

/// ISO 8601 with separators (`2025-01-01T08:00:00.5`) and without (`20250101T080000.5`). A text may end after
/// any part from the day on. `N` stands for a digit. Groups 1 to 7 run from the year to the fraction of a
/// second.
const FORMS: [&str; 2] = [
    "(NNNN)-(NN?)-(NN?)(?:[T ](NN?)(?::(NN?)(?::(NN?)(?:[.,](N+))?)?)?)?",
    "(NNNN)(NN)(NN)(?:T(NN)(?:(NN)(?:(NN)(?:[.,](N+))?)?)?)?",
];
/// An optional zone, such as `Z`, `UTC`, `+01`, `-0330` or `+05:30`. Groups 8 to 10 are the sign, the hours
/// and the minutes. Java adds a region, as in `+01:00[Europe/Paris]`, but the offset alone decides.
const ZONE: &str = r"(?: ?(?:Z|UTC|GMT|([-+])([01]N|2[0-3])(?::?([0-5]N))?)(?:\[[^\[\]]+\])?)?";

/// Returns milliseconds since 1970. An earlier time gives 0, because no record is older and negative times
/// have other meanings in a request.
pub fn parse_ms(text: &str) -> Option<i64> {
    let text = text.trim().to_ascii_uppercase();
    // The number 0 passes too, because it is the same time in every unit.
    let is_likely = |number: &i64| *number == 0 || LIKELY_MILLISECONDS.contains(number);
    if let Some(number) = text.parse().ok().filter(is_likely) {
        return Some(number);
    }
    FORMS.iter().find_map(|form| {
        let pattern = Regex::new(&format!("^{form}{ZONE}$").replace('N', "[0-9]")).ok()?;
        Some(milliseconds_of(&pattern.captures(&text)?)?.max(0))
    })
}

/// Like [`parse_ms`], but it also reads a duration, as the time that long before `now_ms`.
pub fn parse_or_ago_ms(text: &str, now_ms: i64) -> Option<i64> {
    parse_ms(text).or_else(|| {
        let age = super::duration::parse_with_short_months(text)?;
        Some(now_ms.saturating_sub(age.as_millis().try_into().ok()?).max(0))
    })
}

/// Writes the time in ISO 8601. A timestamp that is negative or too large is written as a plain number.
pub fn iso(timestamp_ms: i64) -> String {
    match jiff::Timestamp::from_millisecond(timestamp_ms) {
        Ok(time) if timestamp_ms >= 0 => format!("{time:.3}"),
        _ => timestamp_ms.to_string(),
    }
}

/// `parts` has the groups of one of `FORMS` and of `ZONE`. A group that is missing counts as 0.
fn milliseconds_of(parts: &Captures<'_>) -> Option<i64> {
    let digits = |index| parts.get(index).map_or("0", |part| part.as_str());
    let small = |index| digits(index).parse::<i8>().ok();
    let (year, month, day) = (digits(1).parse().ok()?, small(2)?, small(3)?);
    let (hour, minute, second) = (small(4)?, small(5)?, small(6)?);
    let time = DateTime::new(year, month, day, hour, minute, second, 0).ok()?;
    let sign = if digits(8) == "-" { -1 } else { 1 };
    let minutes = i32::from(small(9)?) * 60 + i32::from(small(10)?);
    let zone = Offset::from_seconds(sign * minutes * 60).ok()?;
    // A finer time is rounded up, because callers look for the first record at or after it.
    let fraction = format!("{:0<3}", digits(7));
    let (milliseconds, finer) = fraction.split_at_checked(3)?;
    let rounds_up = finer.contains(|digit| digit != '0');
    let milliseconds = milliseconds.parse::<i64>().ok()? + i64::from(rounds_up);
    Some(zone.to_timestamp(time).ok()?.as_millisecond() + milliseconds)
}

#[cfg(test)]
mod time_test {
    use super::*;

    /// 2025-01-01 at 08:00 UTC.
    const EIGHT: i64 = 1_735_718_400_000;

    #[test]
    fn each_usual_spelling_gives_the_same_time() {
        for text in [
            "2025-01-01T08:00:00.000",
            "2025-01-01t08:00:00z",
            " 2025-01-01 08:00 UTC\r\n",
            "2025-01-01T08",
            "2025-1-1T8:0:0.0Z",
            "2025-01-01T13:30:00.000+0530",
            "2025-01-01T13:30:00,000000000+05:30",
            "2025-01-01 04:30:00 -0330",
            "2025-01-01T09:00+01",
            "2025-01-01T09:00+01:00[Europe/Paris]",
            "2025-01-01T07:59:59.999999",
            "20250101T080000Z",
            "1735718400000",
        ] {
            assert_eq!(parse_ms(text), Some(EIGHT), "{text}");
        }
        assert_eq!(parse_ms("2025-01-01T08:00:00.5"), Some(EIGHT + 500));
        assert_eq!(
            ["2025-01-01", "20250101"].map(parse_ms),
            [Some(EIGHT - 8 * 3_600_000); 2]
        );
        assert_eq!(["0", "1969-12-31T23:59:59.999"].map(parse_ms), [Some(0); 2]);
    }

    #[test]
    fn no_part_of_a_text_is_ignored_or_guessed() {
        for text in [
            "",
            "-2",
            "1735718400",
            "1735718400000000",
            "01/02/2025",
            "2025-02-30",
            "2025-01-01T08:00:00.000 PM",
            "2025-01-01T08:00:00.000 CET",
            "2025-01-01T08:00:00.000+053",
            "2025-01-01T08:00:00.000Z+01:00",
            "2025-01-01T08:00[Europe/Paris]",
        ] {
            assert_eq!(parse_ms(text), None, "{text}");
        }
    }

    proptest::proptest! {
        #[test]
        fn any_text_is_refused_or_no_negative_time(
            text in "[0-9]{1,5}-1-1T[0-9]{1,3}:0:0[.][0-9]{1,30}[-+Z0-9:äT]{0,7}|.{0,9}",
        ) {
            assert!(parse_ms(&text).is_none_or(|time_ms| time_ms >= 0));
        }
    }
}
