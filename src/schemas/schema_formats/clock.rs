//! Writes and reads dates and times in ISO 8601, for the years 1 to 9999. Pure.
//!
//! The crate `jiff` is not used, because its timestamps end before 9999-12-31, which many tables use for
//! "never".

use super::data::write_digits;

/// The seconds of a day.
const DAY: i64 = 86_400;
/// The beginnings of the years 1 and 10000, in seconds since 1970.
const START_OF_YEAR_1: i64 = -62_135_596_800;
const START_OF_YEAR_10000: i64 = 253_402_300_800;
/// The days from 0000-03-01 to 1970-01-01. The calculations let a year begin in March, because its leap day
/// is then its last.
const EPOCH: i64 = 719_468;
const DAYS_IN_400_YEARS: i64 = 146_097;
const DAYS_IN_4_YEARS: i64 = 1461;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Clock {
    Date,
    /// A time of day.
    Time,
    /// A date and a time, with a zone.
    Utc,
    /// A date and a time, without a zone.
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
            START_OF_YEAR_1..START_OF_YEAR_10000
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

    /// Returns the seconds, which count from 1970 or for a time of day from midnight, and the nanoseconds.
    pub(super) fn read(self, text: &str) -> Option<(i64, i64)> {
        match self {
            Self::Date => {
                let mut parts = text.splitn(3, '-');
                let mut next = |width| digits(parts.next().filter(|part| part.len() == width)?);
                let (year, month, day) = (next(4)?, next(2)?, next(2)?);
                Some((seconds_of([year, month, day])?, 0))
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
                let (midnight, _) = Self::Date.read(date)?;
                Some((midnight + seconds, nanos))
            }
            Self::Utc => {
                let (local, zone) = text.split_at_checked(text.rfind(['Z', 'z', '+', '-'])?)?;
                let offset = read_zone(zone)?;
                Self::Local
                    .read(local)
                    .map(|(seconds, nanos)| (seconds - offset, nanos))
            }
        }
    }
}

/// Reads `Z`, `+HH:MM` or `-HH:MM`, and returns by how many seconds that zone is ahead of UTC.
fn read_zone(zone: &str) -> Option<i64> {
    let (sign, time) = match zone.split_at_checked(1)? {
        ("Z" | "z", "") => return Some(0),
        ("+", time) => (1, time),
        ("-", time) => (-1, time),
        _ => return None,
    };
    if time.len() != "HH:MM".len() {
        return None;
    }
    let (seconds, _) = Clock::Time.read(time)?;
    Some(sign * seconds)
}

/// Writes the parts of a date or a time. The first has `width` digits, and the others have two.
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

/// Reads seconds without a sign, and with up to nine places. Returns the seconds and the nanoseconds.
pub(super) fn read_seconds(text: &str) -> Option<(i64, i64)> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let missing = 9usize.checked_sub(fraction.len())?;
    Some((digits(whole)?, digits(fraction)? * 10i64.pow(missing as u32)))
}

fn digits(text: &str) -> Option<i64> {
    if text.starts_with(['+', '-']) {
        return None;
    }
    text.parse().ok()
}

/// The days from March 1 to the first of a month, where March is month 0. From March on, the lengths 31, 30,
/// 31, 30, 31 repeat, which makes 153 days in 5 months.
fn days_before(month_from_march: i64) -> i64 {
    (153 * month_from_march + 2) / 5
}

/// The year, the month and the day that lie so many days after 1970-01-01.
pub(super) fn date_of(days: i64) -> [i64; 3] {
    let days = days + EPOCH;
    // Every fourth century has one day more, and so has every fourth year. Dividing in quarters of a day,
    // with three quarters added, gives that day to the last of the four.
    let century = (4 * days + 3) / DAYS_IN_400_YEARS;
    let day_of_century = days - century * DAYS_IN_400_YEARS / 4;
    let year_of_century = (4 * day_of_century + 3) / DAYS_IN_4_YEARS;
    let day_of_year = day_of_century - year_of_century * DAYS_IN_4_YEARS / 4;
    // This is the inverse of `days_before`.
    let month_from_march = (5 * day_of_year + 2) / 153;
    // The months 10 and 11 are January and February, which belong to the next year of the calendar.
    let year = century * 100 + year_of_century + month_from_march / 10;
    let month = (month_from_march + 2) % 12 + 1;
    [year, month, day_of_year - days_before(month_from_march) + 1]
}

/// The beginning of the day in seconds since 1970, if the calendar has that day.
pub(super) fn seconds_of(date @ [year, month, day]: [i64; 3]) -> Option<i64> {
    // Years begin in March here, so January and February belong to the year before.
    let whole_years = year - i64::from(month < 3);
    let month_from_march = (month + 9) % 12;
    let leap_days = whole_years / 4 - whole_years / 100 + whole_years / 400;
    let days = whole_years * 365 + leap_days + days_before(month_from_march) + day - 1 - EPOCH;
    let is_in_range = year > 0 && month_from_march >= 0 && day > 0;
    // A day that does not exist, such as February 30, comes back as another date.
    (is_in_range && date_of(days) == date).then_some(days * DAY)
}
