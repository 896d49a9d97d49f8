//! Formats times by a pattern of Java's `SimpleDateFormat`, with English names. Pure.

use jiff::Zoned;

const LETTERS: &str = "GyYMLwWDdFEuaHkKhmsSzZX";

#[derive(Debug)]
pub(super) struct DateFormat(Vec<Part>);

#[derive(Debug)]
enum Part {
    Literal(char),
    /// A letter, and how often it is repeated.
    Field(char, usize),
}

impl DateFormat {
    pub(super) fn new(pattern: &str) -> Result<Self, String> {
        let (mut parts, mut is_quoted) = (Vec::new(), false);
        let mut letters = pattern.chars().peekable();
        while let Some(letter) = letters.next() {
            if letter == '\'' && letters.next_if_eq(&'\'').is_none() {
                is_quoted = !is_quoted;
            } else if is_quoted || !letter.is_ascii_alphabetic() {
                parts.push(Part::Literal(letter));
            } else if LETTERS.contains(letter) {
                let repeats = std::iter::from_fn(|| letters.next_if_eq(&letter)).count();
                parts.push(Part::Field(letter, repeats.min(100) + 1));
            } else {
                return Err(format!("Illegal pattern character '{letter}'"));
            }
        }
        match is_quoted {
            true => Err("Unterminated quote".to_owned()),
            false => Ok(Self(parts)),
        }
    }

    pub(super) fn format(&self, time: &Zoned) -> String {
        let texts = self.0.iter().map(|part| match *part {
            Part::Literal(letter) => letter.to_string(),
            Part::Field(letter, width) => field(time, letter, width),
        });
        texts.collect()
    }
}

fn field(time: &Zoned, letter: char, width: usize) -> String {
    let named = |format: &str| time.strftime(format).to_string();
    let (day, hour) = (i16::from(time.day()), i16::from(time.hour()));
    // Weeks begin on Sunday, and the first one is that which holds the first day.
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
        ('X', _) if time.offset().is_zero() => return "Z".to_owned(),
        ('X', 1) => return named("%z").chars().take(3).collect(),
        ('X', 2) | ('Z', _) => return named("%z"),
        ('X', _) => return named("%:z"),
        ('y', 2) => time.year() % 100,
        ('y', _) => time.year(),
        ('Y', 2) => saturday.year() % 100,
        ('Y', _) => saturday.year(),
        ('M' | 'L', _) => time.month().into(),
        ('w', _) => (saturday.day_of_year() + 6) / 7,
        ('W', _) => (day + days_to_saturday + 6) / 7,
        ('D', _) => time.day_of_year(),
        ('d', _) => day,
        ('F', _) => (day + 6) / 7,
        ('u', _) => time.weekday().to_monday_one_offset().into(),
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
mod date_format_test {
    use jiff::tz::{TimeZone, offset};

    use super::*;

    fn time() -> Zoned {
        let time = jiff::civil::date(2024, 12, 30).at(0, 5, 9, 7_000_000);
        time.to_zoned(TimeZone::fixed(offset(2))).unwrap()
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
}
