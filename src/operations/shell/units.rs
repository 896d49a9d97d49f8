//! Reads and writes amounts of bytes, and writes durations and counts. Pure.

use std::fmt::Display;

use super::java_style::joined;

const PREFIXES: [char; 4] = ['K', 'M', 'G', 'T'];

/// Reads `5000`, `50MB` or `1.5 GiB/s`. Only units with an `i` are powers of 1024.
pub fn parse_bytes(text: &str) -> Option<u64> {
    let text = text.trim().to_ascii_uppercase();
    let text = text.strip_suffix("/S").unwrap_or(&text);
    let unit = text.trim_start_matches(|letter: char| letter.is_ascii_digit() || letter == '.');
    let number: f64 = text.strip_suffix(unit)?.parse().ok()?;
    let mut letters = unit.strip_suffix('B').unwrap_or(unit).trim_start().chars();
    let power = match letters.next() {
        Some(prefix) => PREFIXES.iter().position(|each| *each == prefix)? + 1,
        None => 0,
    };
    let base: f64 = match letters.as_str() {
        "" => 1000.0,
        "I" => 1024.0,
        _ => return None,
    };
    let bytes = (number * base.powi(power as i32)).round();
    (bytes < i64::MAX as f64).then_some(bytes as u64)
}

pub fn bytes(bytes: u64) -> String {
    let (mut number, mut text) = (bytes as f64, format!("{bytes} B"));
    for prefix in PREFIXES {
        number /= 1024.0;
        if number >= 1.0 {
            text = format!("{number:.1} {prefix}iB");
        }
    }
    text
}

/// Writes `500 ms`, `90 s`, `2.5 h` or `30 days`. Minutes, hours and days are used only from two of them on.
/// A negative time, which clocks that differ can give, counts as none.
pub fn duration(milliseconds: i64) -> String {
    let (unit_ms, unit) = match milliseconds {
        ..=0 => return "0 s".to_owned(),
        1..1000 => (1.0, "ms"),
        1000..120_000 => (1e3, "s"),
        120_000..7_200_000 => (60e3, "min"),
        7_200_000..172_800_000 => (3600e3, "h"),
        _ => (86_400e3, "days"),
    };
    let number = milliseconds as f64 / unit_ms;
    let decimals = usize::from(number < 10.0);
    let text = format!("{number:.decimals$}");
    format!("{} {unit}", text.trim_end_matches(".0"))
}

/// Writes "1 move" or "2 moves".
pub fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

pub fn listed(items: impl IntoIterator<Item = impl Display>) -> String {
    joined(items, ",")
}

#[cfg(test)]
mod units_test {
    use super::*;

    #[test]
    fn amounts_are_read_with_their_units() {
        for (text, expected) in [
            ("5000", 5000),
            ("50MB", 50_000_000),
            ("1.5 kib/s", 1536),
            ("2G", 2_000_000_000),
        ] {
            assert_eq!(parse_bytes(text), Some(expected), "{text}");
        }
        for text in ["", "MB", "-1", "1Mbit", "1e3", "1.2.3", "99999999TB"] {
            assert_eq!(parse_bytes(text), None, "{text}");
        }
        assert_eq!([bytes(1023), bytes(3 << 29)], ["1023 B", "1.5 GiB"]);
    }

    #[test]
    fn durations_have_a_decimal_only_below_ten() {
        assert_eq!(
            [-5, 340, 1500, 9990, 90_400, 9_000_000, 14 * 86_400_000 - 3].map(duration),
            ["0 s", "340 ms", "1.5 s", "10 s", "90 s", "2.5 h", "14 days"]
        );
    }

    proptest::proptest! {
        #[test]
        fn any_text_is_refused_or_fits_a_config(text in "[0-9.]{0,25}\\PC{0,4}") {
            assert!(parse_bytes(&text).is_none_or(|bytes| i64::try_from(bytes).is_ok()));
        }
    }
}
