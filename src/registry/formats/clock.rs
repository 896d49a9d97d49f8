//! Writes and reads dates and times in ISO 8601, for the years 1 to 9999. Pure.
//!
//! The timestamps of `jiff` end before 9999-12-31, which many tables use for "never".

use super::data::write_digits;

const DAY: i64 = 86_400;
/// The days from 0000-03-01 to 1970-01-01. A year that begins in March has its leap day at its end.
const EPOCH: i64 = 719_468;
const DAYS_IN_400_YEARS: i64 = 146_097;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Clock {
    Date,
    Time,
    Utc,
    Local,
}

impl Clock {
    pub(super) fn example(self) -> &'static str {
        match self {
            Self::Date => "a date such as \"2025-01-31\"",
            Self::Time => "a time such as \"13:45:00\"",
            Self::Utc => "a time such as \"2025-01-31T13:45:00Z\"",
            Self::Local => "a time such as \"2025-01-31T13:45:00\"",
        }
    }

    /// Writes a string of JSON. If the time is out of range, it writes nothing and returns false.
    pub(super) fn write(self, out: &mut String, seconds: i64, nanos: i64) -> bool {
        let range = if self == Self::Time {
            0..DAY
        } else {
            -62_135_596_800..253_402_300_800
        };
        if !range.contains(&seconds) || !(0..1_000_000_000).contains(&nanos) {
            return false;
        }
        out.push('"');
        if self != Self::Time {
            write_three(out, date_of(seconds.div_euclid(DAY)), 4, '-');
        }
        if matches!(self, Self::Utc | Self::Local) {
            out.push('T');
        }
        if self != Self::Date {
            let second = seconds.rem_euclid(DAY);
            write_three(out, [second / 3600, second / 60 % 60, second % 60], 2, ':');
            write_fraction(out, nanos.unsigned_abs());
        }
        out.push_str(if self == Self::Utc { "Z\"" } else { "\"" });
        true
    }

    /// Returns the seconds and the nanoseconds.
    pub(super) fn read(self, text: &str) -> Option<(i64, i64)> {
        match self {
            Self::Date => {
                let mut parts = text.splitn(3, '-');
                let mut next = |width| digits(parts.next().filter(|part| part.len() == width)?);
                Some((seconds_of([next(4)?, next(2)?, next(2)?])?, 0))
            }
            Self::Time => {
                let mut parts = text.splitn(3, ':');
                let mut next = || digits(parts.next().filter(|part| part.len() == 2)?);
                let (hour, minute) = (next()?, next()?);
                let (second, nanos) = read_seconds(parts.next().unwrap_or("0"))?;
                (hour < 24 && minute < 60 && second < 60).then(|| (hour * 3600 + minute * 60 + second, nanos))
            }
            Self::Local => {
                let (date, time) = text.split_once(['T', 't', ' '])?;
                let (seconds, nanos) = Self::Time.read(time)?;
                Some((Self::Date.read(date)?.0 + seconds, nanos))
            }
            Self::Utc => {
                let (local, zone) = text.split_at_checked(text.rfind(['Z', 'z', '+', '-'])?)?;
                let offset = match zone.split_at_checked(1)? {
                    ("Z" | "z", "") => 0,
                    ("+", time) if time.len() == 5 => Self::Time.read(time)?.0,
                    ("-", time) if time.len() == 5 => -Self::Time.read(time)?.0,
                    _ => return None,
                };
                Self::Local
                    .read(local)
                    .map(|(seconds, nanos)| (seconds - offset, nanos))
            }
        }
    }
}

fn write_three(out: &mut String, [first, second, third]: [i64; 3], width: usize, separator: char) {
    write_digits(out, first.unsigned_abs(), width);
    for number in [second, third] {
        out.push(separator);
        write_digits(out, number.unsigned_abs(), 2);
    }
}

/// Writes none, three, six or nine places.
pub(super) fn write_fraction(out: &mut String, mut nanos: u64) {
    let mut places = 9;
    while places > 0 && nanos.is_multiple_of(1000) {
        (nanos, places) = (nanos / 1000, places - 3);
    }
    if places > 0 {
        out.push('.');
        write_digits(out, nanos, places);
    }
}

/// Reads seconds without a sign, and with up to nine places.
pub(super) fn read_seconds(text: &str) -> Option<(i64, i64)> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let missing = 9usize.checked_sub(fraction.len())?;
    Some((digits(whole)?, digits(fraction)? * 10i64.pow(missing as u32)))
}

fn digits(text: &str) -> Option<i64> {
    text.parse().ok().filter(|_| !text.starts_with(['+', '-']))
}

/// The year, the month and the day.
pub(super) fn date_of(days: i64) -> [i64; 3] {
    let days = days + EPOCH;
    let century = (4 * days + 3) / DAYS_IN_400_YEARS;
    let days = days - century * DAYS_IN_400_YEARS / 4;
    let year = (4 * days + 3) / 1461;
    let days = days - year * 1461 / 4;
    let month = (5 * days + 2) / 153;
    [
        century * 100 + year + month / 10,
        (month + 2) % 12 + 1,
        days - (153 * month + 2) / 5 + 1,
    ]
}

/// The beginning of the day, if the calendar has it.
pub(super) fn seconds_of(date @ [year, month, day]: [i64; 3]) -> Option<i64> {
    let (year, month) = (year - i64::from(month < 3), (month + 9) % 12);
    let days = year * 365 + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day - 1 - EPOCH;
    (date[0] > 0 && month >= 0 && day > 0 && date_of(days) == date).then_some(days * DAY)
}
