//! Shows the value of a config in words, and reads it as it is shown. Pure.

use maud::{Html, html};

use crate::fields;
use crate::reply::{ConsoleResult, Problem};
use crate::view::text;
use kavka_concepts::self_healing::JOURNAL;
use kavka_config::{ConfigDefinition, ConfigType, support};
use kavka_shell::duration;

/// A smaller time or size can be read as it is.
const LARGE_NUMBER_MIN: i64 = 1024;
const NO_LIMIT: &str = "no limit";

#[derive(Clone, Copy)]
enum Unit {
    /// So many milliseconds.
    Time(i64),
    Bytes,
}

/// Only the name of a config tells its unit.
fn unit_of(key: &str) -> Option<Unit> {
    let is_size = key.contains(".bytes") || key.ends_with("buffer.size") || key.ends_with("throttled.rate");
    match key.rsplit('.').next()? {
        "ms" => Some(Unit::Time(1)),
        "seconds" | "secs" => Some(Unit::Time(1000)),
        "minutes" => Some(Unit::Time(60_000)),
        "hours" => Some(Unit::Time(3_600_000)),
        _ => is_size.then_some(Unit::Bytes),
    }
}

/// The number that stands for "no limit".
fn unlimited(key: &str) -> i64 {
    let base = key.trim_start_matches("log.").trim_start_matches("local.");
    if base.starts_with("retention.") {
        -1
    } else {
        i64::MAX
    }
}

fn in_words(key: &str, number: i64) -> Option<String> {
    // A small retention gets its unit too, because a 7 that was meant as days deletes all records.
    let least = if key.contains("retention.") {
        0
    } else {
        LARGE_NUMBER_MIN
    };
    let worded = least..i64::MAX;
    match unit_of(key)? {
        _ if number == unlimited(key) => Some(NO_LIMIT.to_owned()),
        Unit::Time(unit_ms) => {
            let time_ms = number.checked_mul(unit_ms)?;
            worded.contains(&time_ms).then(|| text::duration(time_ms))
        }
        Unit::Bytes => worded
            .contains(&number)
            .then(|| text::bytes(number.cast_unsigned())),
    }
}

pub(super) fn shown(key: &str, value: Option<&str>, is_sensitive: bool) -> Html {
    html! {
        @if is_sensitive {
            em.muted { "secret" }
        } @else if key == JOURNAL && value.is_some() {
            em.muted { "kept by self-healing" }
        } @else if let Some(value) = value {
            span.mono { (text::name(value)) }
            @if let Some(words) = value.parse().ok().and_then(|number| in_words(key, number)) {
                " " span.muted.nowrap { "(" (words) ")" }
            }
        } @else {
            em.muted { "not set" }
        }
    }
}

/// The value that `key` gets from its `synonym`, which may count minutes or hours instead of milliseconds.
pub(super) fn of_synonym(key: &str, synonym: &str, value: &str) -> String {
    match (unit_of(synonym), value.parse::<i64>()) {
        (Some(Unit::Time(unit_ms @ 2..)), Ok(number)) if key.ends_with(".ms") => {
            number.saturating_mul(unit_ms).max(-1).to_string()
        }
        _ => value.to_owned(),
    }
}

/// How to write a value, if the config has a unit.
pub(super) fn advice(key: &str) -> Option<&'static str> {
    Some(match unit_of(key)? {
        Unit::Time(1) => "Write a duration such as 2 days, 12 h or 30 min, or a number of milliseconds.",
        Unit::Time(_) => duration::ADVICE,
        Unit::Bytes => "Write a size such as 500 MB or 1.5 GiB, or a number of bytes.",
    })
}

/// Turns what was typed into the text that a broker takes. The broker judges whether it is valid.
pub(in crate::pages) fn read(key: &str, typed: &str) -> ConsoleResult<String> {
    let text = typed.trim();
    let number = match unit_of(key) {
        // Some configs of bytes take a fraction.
        _ if text.parse::<f64>().is_ok() => return Ok(text.to_owned()),
        Some(_) if [NO_LIMIT, "forever"].contains(&text.to_lowercase().as_str()) => Some(unlimited(key)),
        Some(Unit::Time(unit_ms)) => fields::number(text).or_else(|| {
            let time_ms = fields::duration_ms(text)?;
            (time_ms % unit_ms == 0).then_some(time_ms / unit_ms)
        }),
        Some(Unit::Bytes) => fields::bytes(text),
        None => fields::number(text).filter(|_| takes_whole_number(key)),
    };
    match (number, advice(key)) {
        (Some(number), _) => Ok(number.to_string()),
        (None, None) => Ok(text.to_owned()),
        (None, Some(advice)) => Err(Problem::invalid(format!(
            "\"{text}\" cannot be used for {key}. {advice}"
        ))),
    }
}

/// In any other config, a comma parts the entries of a list.
fn takes_whole_number(key: &str) -> bool {
    let definition = ConfigDefinition::topic()
        .get(key)
        .or(ConfigDefinition::group().get(key));
    let definition = definition.or(support::base_key(key));
    definition.is_some_and(|it| matches!(it.config_type, ConfigType::Int | ConfigType::Long))
}

#[cfg(test)]
mod values_test {
    use super::*;

    #[test]
    fn each_config_with_a_unit_takes_its_value_as_it_is_shown() {
        for table in [
            ConfigDefinition::topic(),
            ConfigDefinition::group(),
            ConfigDefinition::broker(),
            ConfigDefinition::broker_dynamic_only(),
        ] {
            for key in table.keys().iter().map(|key| key.name) {
                let number = match unit_of(key) {
                    Some(Unit::Time(unit_ms)) => 216_000_000 / unit_ms,
                    Some(Unit::Bytes) => 3 << 29,
                    None => continue,
                };
                for number in [number, unlimited(key)] {
                    for typed in [in_words(key, number).unwrap(), text::number(number)] {
                        assert_eq!(read(key, &typed), Ok(number.to_string()), "{key}={typed}");
                    }
                }
                assert!(read(key, "").is_err() && read(key, "1,5").is_err(), "{key}");
            }
        }
    }

    #[test]
    fn only_a_number_loses_its_commas() {
        assert_eq!(read("flush.messages", "10,000").unwrap(), "10000");
        assert_eq!(read("kavka.protected.topics", "10,000").unwrap(), "10,000");
        assert!(read("log.retention.hours", "90 min").is_err());
        assert_eq!(
            ["168", "-1"].map(|it| of_synonym("retention.ms", "log.retention.hours", it)),
            ["604800000", "-1"]
        );
        let seconds = "sasl.login.refresh.buffer.seconds";
        assert_eq!(of_synonym(seconds, seconds, "300"), "300");
    }

    #[test]
    fn a_small_retention_is_shown_with_its_unit() {
        assert_eq!(in_words("retention.ms", 7).unwrap(), "7 ms");
        assert_eq!(in_words("log.retention.bytes", 10).unwrap(), "10 B");
        assert_eq!(in_words("local.retention.ms", -2), None);
    }
}
