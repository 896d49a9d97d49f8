//! Numbers, sizes and times as text, and names that an attacker may have chosen. Pure.

use std::fmt::Display;

use maud::{Html, html};

use kavka_io::escapes::with_escapes;
pub(crate) use kavka_shell::units::{bytes, duration};

/// Stands for a value that is not known.
pub(crate) fn unknown() -> Html {
    html! { span.muted { "–" } }
}

pub(crate) fn or_unknown(value: Option<impl maud::ToHtml>) -> Html {
    value.map_or_else(unknown, |value| value.to_html())
}

/// A whole number with all its digits, in groups of three.
pub(crate) fn number(number: impl Display) -> String {
    let mut text = number.to_string();
    let first_digit = usize::from(text.starts_with('-'));
    // The commas are inserted from the right, so that none moves the place of the next.
    let mut group_start = text.len();
    while group_start > first_digit + 3 {
        group_start -= 3;
        text.insert(group_start, ',');
    }
    text
}

/// Writes "1 topic" or "2,000 topics".
pub(crate) fn counted(count: impl Display, noun: &str) -> String {
    let count = number(count);
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}

/// Names the first few, as in "a, b, c, d, e and 2 more".
pub(crate) fn first_few(names: &[impl Display]) -> String {
    let (named, rest) = names.split_at(names.len().min(5));
    let named = Vec::from_iter(named.iter().map(ToString::to_string)).join(", ");
    match rest.len() {
        0 => named,
        count => format!("{named} and {} more", number(count)),
    }
}

/// A measured amount with about three digits, as in `0.25`, `12` or `3.4 M`.
pub(crate) fn amount(amount: f64) -> String {
    let units = [(1e12, " T"), (1e9, " G"), (1e6, " M"), (1e3, " k")];
    let (size, unit) = units
        .into_iter()
        .find(|(size, _)| amount >= *size)
        .unwrap_or((1.0, ""));
    let decimals = match amount / size {
        ..1.0 => 2,
        ..100.0 => 1,
        _ => 0,
    };
    let text = format!("{:.decimals$}", amount / size);
    let trimmed = if decimals > 0 {
        text.trim_end_matches('0').trim_end_matches('.')
    } else {
        &text
    };
    format!("{trimmed}{unit}")
}

/// In UTC, so that an address that is shared shows the same to all. A number that is no date stays a number.
pub(crate) fn time(timestamp_ms: i64) -> String {
    match jiff::Timestamp::from_millisecond(timestamp_ms) {
        Ok(time) if timestamp_ms >= 0 => time.strftime("%Y-%m-%d %H:%M:%S%.3f").to_string(),
        _ => timestamp_ms.to_string(),
    }
}

/// How long ago a time was. The time itself shows when the pointer rests on it.
pub(crate) fn ago(at_ms: i64, now_ms: i64) -> Html {
    let age_ms = now_ms.saturating_sub(at_ms);
    html! {
        span title={ (time(at_ms)) " UTC" } {
            @if age_ms < 1000 { "now" } @else { (duration(age_ms / 1000 * 1000)) " ago" }
        }
    }
}

/// Spells out the hidden characters, so that two names that differ look different.
pub(crate) fn printable(name: &str) -> String {
    with_escapes(name, &[])
}

/// Text that somebody else has chosen, such as the id of a group or of a client.
pub(crate) fn name(name: &str) -> Html {
    html! { @if name.is_empty() { em.muted { "empty" } } @else { bdi { (printable(name)) } } }
}

#[cfg(test)]
mod text_test {
    use super::*;

    #[test]
    fn whole_numbers_stay_exact() {
        assert_eq!(number(i64::MAX), "9,223,372,036,854,775,807");
        assert_eq!(
            [0, 999, 1000, -100, -100_000].map(number),
            ["0", "999", "1,000", "-100", "-100,000"]
        );
        assert_eq!(
            [0.0, 0.25, 10.0, 100.0, 3_440_000.0].map(amount),
            ["0", "0.25", "10", "100", "3.4 M"]
        );
    }

    #[test]
    fn times_are_read_as_people_write_them() {
        let parse_time = kavka_shell::time::parse_ms;
        let noon = 1_700_049_600_000;
        for text in [
            &*time(noon),
            "2023-11-15T12:00",
            "2023-11-15 13:00+01:00",
            "2023-11-15 12:00 UTC",
            "1700049600000",
        ] {
            assert_eq!(parse_time(text), Some(noon), "{text}");
        }
        assert_eq!(parse_time("2023-11-15"), Some(noon - 12 * 3_600_000));
        assert_eq!([parse_time("-2"), parse_time("noon")], [None, None]);
        assert_eq!([time(-1), time(i64::MAX)], ["-1", "9223372036854775807"]);
    }

    #[test]
    fn markup_and_hidden_characters_in_a_name_stay_text() {
        assert_eq!(
            name("<b>\"\n\u{202e}é").into_string(),
            r"<bdi>&lt;b&gt;&quot;\n\u202eé</bdi>"
        );
    }
}
