//! Formats times by a pattern of Java's `SimpleDateFormat`, with English names. Pure.

use jiff::ZonedDateTime;

/// The letters that have a meaning in a pattern.
const LETTERS: &str = "GyYMLwWDdFEuaHkKhmsSzZX";
/// This bounds the width to which a field is padded.
const REPEATS_MAX: usize = 100;

#[derive(Debug)]
pub(super) struct DateFormat(Vec<Part>);

#[derive(Debug)]
enum Part {
    Literal(char),
    /// A letter and its width, such as `('y', 4)` for `yyyy`.
    Field(char, usize),
}

impl DateFormat {
    pub(super) fn new(pattern: &str) -> Result<Self, String> {
        let (mut parts, mut is_quoted) = (Vec::new(), false);
        let mut letters = pattern.chars().peekable();
        while let Some(letter) = letters.next() {
            // A quote begins or ends literal text, and two in a row stand for one quote.
            if letter == '\'' {
                match letters.next_if_eq(&'\'') {
                    Some(quote) => parts.push(Part::Literal(quote)),
                    None => is_quoted = !is_quoted,
                }
            } else if is_quoted || !letter.is_ascii_alphabetic() {
                parts.push(Part::Literal(letter));
            } else if LETTERS.contains(letter) {
                let repeats = std::iter::from_fn(|| letters.next_if_eq(&letter)).count();
                // The width also counts the first letter.
                let width = repeats.min(REPEATS_MAX) + 1;
                parts.push(Part::Field(letter, width));
            } else {
                return Err(format!("Illegal pattern character '{letter}'"));
            }
        }
        match is_quoted {
            true => Err("Unterminated quote".to_owned()),
            false => Ok(Self(parts)),
        }
    }

    pub(super) fn format(&self, time: &ZonedDateTime) -> String {
        let texts = self.0.iter().map(|part| match *part {
            Part::Literal(letter) => letter.to_string(),
            Part::Field(letter, width) => field(time, letter, width),
        });
        texts.collect()
    }
}

fn field(time: &ZonedDateTime, letter: char, width: usize) -> String {
    let named = |format: &str| time.strftime(format).to_string();
    let (day, hour) = (i16::from(time.day()), i16::from(time.hour()));
    // Weeks begin on Sunday, and week 1 is that which holds the first day of the year or month. So a week
    // belongs to the year of its Saturday.
    let days_to_saturday = 6 - i16::from(time.weekday().to_sunday_zero_offset());
    let saturday = time
        .date()
        .saturating_add(jiff::Span::new().days(days_to_saturday));
    let number = match (letter, width) {
        ('G', _) => return "AD".to_owned(),
        ('M' | 'L', 3) => return named("%b"),
        ('M' | 'L', 4..) => return named("%B"),
        ('E', ..4) => return named("%a"),
        ('E', _) => return named("%A"),
        ('a', _) => return named("%p"),
        ('z', _) => return named("%Z"),
        // `X` is the offset from UTC: `Z` for none, and else `+01`, `+0100` or `+01:00` by its width.
        ('X', _) if time.offset().is_zero() => return "Z".to_owned(),
        ('X', 1) => return named("%z").chars().take(3).collect(),
        ('X', 2) | ('Z', _) => return named("%z"),
        ('X', _) => return named("%:z"),
        ('y', 2) => time.year() % 100,
        ('y', _) => time.year(),
        ('Y', 2) => saturday.year() % 100,
        ('Y', _) => saturday.year(),
        ('M' | 'L', _) => time.month().into(),
        // These are the week of the year and the week of the month. The `+ 6` rounds the division up.
        ('w', _) => (saturday.day_of_year() + 6) / 7,
        ('W', _) => (day + days_to_saturday + 6) / 7,
        ('D', _) => time.day_of_year(),
        ('d', _) => day,
        // This is 2 on the second Tuesday of a month, for example.
        ('F', _) => (day + 6) / 7,
        ('u', _) => time.weekday().to_monday_one_offset().into(),
        // Hours count from 0 to 23, from 1 to 24, from 0 to 11, and from 1 to 12.
        ('H', _) => hour,
        ('k', _) => (hour + 23) % 24 + 1,
        ('K', _) => hour % 12,
        ('h', _) => (hour + 11) % 12 + 1,
        ('m', _) => time.minute().into(),
        ('s', _) => time.second().into(),
        _ => time.millisecond(),
    };
    format!("{number:0width$}")
}

#[cfg(test)]
#[path = "date_format_test.rs"]
mod date_format_test;
