//! Parses a key's text into a typed value, with the checks and messages of Kafka's `ConfigDef`.

use super::ConfigError;
use super::definition::{ConfigKey, ConfigType, ValidValues};

/// A typed value; `Null` is a key without default that is not set.
#[derive(Debug, Clone, PartialEq)]
pub enum ConfigValue {
    Null,
    Boolean(bool),
    Short(i16),
    Int(i32),
    Long(i64),
    Double(f64),
    /// Strings, classes and passwords.
    String(String),
    List(Vec<String>),
}

pub fn parse(key: &ConfigKey, text: &str) -> Result<ConfigValue, ConfigError> {
    let value = parse_type(key, text.trim())?;
    check_valid(key, &value)?;
    Ok(value)
}

pub fn default_of(key: &ConfigKey) -> Result<ConfigValue, ConfigError> {
    if key.is_required {
        return Err(ConfigError::Missing {
            key: key.name.to_owned(),
        });
    }
    match key.default {
        Some(text) => parse_type(key, text),
        None => Ok(ConfigValue::Null),
    }
}

/// Splits at commas, dropping the white space around them, as Kafka does: an empty text is an empty list.
pub fn split_list(text: &str) -> Vec<String> {
    let text = text.trim();
    if text.is_empty() {
        Vec::new()
    } else {
        text.split(',').map(|part| part.trim().to_owned()).collect()
    }
}

/// Splits a setting that Kafka takes as one text and splits itself, such as a map. Unlike in a list, empty
/// entries at the end are dropped.
pub fn split_text(text: &str) -> Vec<String> {
    let mut entries = split_list(text);
    while entries.last().is_some_and(String::is_empty) {
        entries.pop();
    }
    entries
}

/// Drops repeated entries and keeps the first of each, as Kafka does.
pub(super) fn distinct(entries: impl IntoIterator<Item = String>) -> Vec<String> {
    indexmap::IndexSet::<String>::from_iter(entries)
        .into_iter()
        .collect()
}

fn parse_type(key: &ConfigKey, text: &str) -> Result<ConfigValue, ConfigError> {
    let not_a_number =
        |type_name: &str| ConfigError::invalid(key.name, text, format!("Not a number of type {type_name}"));
    match key.config_type {
        ConfigType::Boolean if text.eq_ignore_ascii_case("true") => Ok(ConfigValue::Boolean(true)),
        ConfigType::Boolean if text.eq_ignore_ascii_case("false") => Ok(ConfigValue::Boolean(false)),
        ConfigType::Boolean => Err(ConfigError::invalid(
            key.name,
            text,
            "Expected value to be either true or false",
        )),
        ConfigType::Short => text
            .parse()
            .map(ConfigValue::Short)
            .map_err(|_| not_a_number("SHORT")),
        ConfigType::Int => text
            .parse()
            .map(ConfigValue::Int)
            .map_err(|_| not_a_number("INT")),
        ConfigType::Long => text
            .parse()
            .map(ConfigValue::Long)
            .map_err(|_| not_a_number("LONG")),
        ConfigType::Double => text
            .parse()
            .map(ConfigValue::Double)
            .map_err(|_| not_a_number("DOUBLE")),
        ConfigType::String | ConfigType::Class | ConfigType::Password => {
            Ok(ConfigValue::String(text.to_owned()))
        }
        // `check_throttled_replicas` judges the entries as they were written, so `*,*` is no wildcard.
        ConfigType::List if key.valid_values == ValidValues::ThrottledReplicas => {
            Ok(ConfigValue::List(split_list(text)))
        }
        ConfigType::List => Ok(ConfigValue::List(distinct(split_list(text)))),
    }
}

fn check_valid(key: &ConfigKey, value: &ConfigValue) -> Result<(), ConfigError> {
    match (&key.valid_values, value) {
        (ValidValues::Range { min, max }, _) => check_range(key, value, *min, *max),
        (ValidValues::GzipLevel, ConfigValue::Int(level)) if *level != -1 && !(1..=9).contains(level) => Err(
            ConfigError::invalid(key.name, level, "Value must be between 1 and 9 or equal to -1"),
        ),
        (ValidValues::NonEmpty, ConfigValue::String(text)) if text.is_empty() => {
            Err(ConfigError::invalid(key.name, text, "String must be non-empty"))
        }
        (ValidValues::OneOf(names), ConfigValue::String(text)) if !names.contains(&text.as_str()) => {
            Err(ConfigError::invalid(
                key.name,
                text,
                format!("String must be one of: {}", names.join(", ")),
            ))
        }
        (ValidValues::OneOfIgnoringCase(names), ConfigValue::String(text))
            if !names.iter().any(|name| name.eq_ignore_ascii_case(text)) =>
        {
            let expected = format!("String must be one of (case insensitive): {}", names.join(", "));
            Err(ConfigError::invalid(key.name, text, expected))
        }
        (ValidValues::AutoOffsetReset, ConfigValue::String(text)) => check_auto_offset_reset(key, text),
        (ValidValues::ThrottledReplicas, ConfigValue::List(entries)) => {
            check_throttled_replicas(key, entries)
        }
        (_, ConfigValue::List(entries)) => check_list(key, entries),
        _ => Ok(()),
    }
}

fn check_range(key: &ConfigKey, value: &ConfigValue, min: f64, max: Option<f64>) -> Result<(), ConfigError> {
    // A double holds the bounds of every key exactly, so the comparison is right for an i64 too.
    let (number, text) = match value {
        ConfigValue::Short(number) => (f64::from(*number), number.to_string()),
        ConfigValue::Int(number) => (f64::from(*number), number.to_string()),
        ConfigValue::Long(number) => (*number as f64, number.to_string()),
        ConfigValue::Double(number) => (*number, java_double(*number)),
        ConfigValue::Null | ConfigValue::Boolean(_) | ConfigValue::String(_) | ConfigValue::List(_) => {
            return Ok(());
        }
    };
    let expected = if number < min {
        format!("Value must be at least {min}")
    } else if let Some(max) = max
        && number > max
    {
        format!("Value must be no more than {max}")
    } else {
        return Ok(());
    };
    Err(ConfigError::invalid(key.name, text, expected))
}

/// Kafka refuses an empty list for these keys, although its table of valid values does not say so.
const LISTS_THAT_MUST_NOT_BE_EMPTY: &[&str] = &[
    "advertised.listeners",
    "controller.listener.names",
    "group.consumer.assignors",
    "group.coordinator.rebalance.protocols",
    "group.share.assignors",
    "group.streams.assignors",
    "listeners",
    "log.dir",
    "log.dirs",
    "process.roles",
];

fn check_list(key: &ConfigKey, entries: &[String]) -> Result<(), ConfigError> {
    if entries.is_empty() && LISTS_THAT_MUST_NOT_BE_EMPTY.contains(&key.name) {
        let valid = match &key.valid_values {
            ValidValues::OneOf(names) => format!("[{}]", names.join(", ")),
            _ => "any non-empty value".to_owned(),
        };
        return Err(ConfigError::rule(format!(
            "Configuration '{}' must not be empty. Valid values include: {valid}",
            key.name
        )));
    }
    if entries.iter().any(String::is_empty) {
        return Err(ConfigError::rule(format!(
            "Configuration '{}' values must not be empty.",
            key.name
        )));
    }
    if let ValidValues::OneOf(names) = &key.valid_values
        && let Some(unknown) = entries.iter().find(|entry| !names.contains(&entry.as_str()))
    {
        let expected = format!("String must be one of: {}", names.join(", "));
        return Err(ConfigError::invalid(key.name, unknown, expected));
    }
    Ok(())
}

fn check_throttled_replicas(key: &ConfigKey, entries: &[String]) -> Result<(), ConfigError> {
    let is_replica = |entry: &str| {
        entry.split_once(':').is_some_and(|(partition, broker)| {
            let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
            is_number(partition) && is_number(broker)
        })
    };
    // Empty entries are ignored, so `*,` is the wildcard too.
    let is_wildcard = entries.concat() == "*";
    if is_wildcard || entries.iter().all(|entry| entry.is_empty() || is_replica(entry)) {
        return Ok(());
    }
    let expected = format!(
        "{} must be the literal '*' or a list of replicas in the following format: \
         [partitionId]:[brokerId],[partitionId]:[brokerId],...",
        key.name
    );
    Err(ConfigError::invalid(
        key.name,
        format!("[{}]", entries.join(", ")),
        expected,
    ))
}

fn check_auto_offset_reset(key: &ConfigKey, text: &str) -> Result<(), ConfigError> {
    let is_duration = |text: &str| duration_seconds(text).is_some_and(|seconds| seconds >= 0.0);
    if text == "latest" || text == "earliest" || text.strip_prefix("by_duration:").is_some_and(is_duration) {
        return Ok(());
    }
    let expected = format!(
        "Invalid value `{text}` for configuration {}. The value must be either 'earliest', 'latest' or of the format \
         'by_duration:<PnDTnHnMn.nS>'.",
        key.name
    );
    Err(ConfigError::invalid(key.name, text, expected))
}

/// The seconds of a `java.time.Duration` in the form `PnDTnHnMn.nS`. For example, `P1DT0.5S` gives 86400.5,
/// and `-PT2M` gives -120.
pub fn duration_seconds(text: &str) -> Option<f64> {
    let number = "[-+]?[0-9]+";
    let fraction = "(?:[.][0-9]{0,9})?";
    let date = format!("(?:(?P<days>{number})D)?");
    let time =
        format!("(?:(?P<hours>{number})H)?(?:(?P<minutes>{number})M)?(?:(?P<seconds>{number}{fraction})S)?");
    let pattern = regex::Regex::new(&format!("^(?P<sign>[-+]?)P{date}(?:T{time})?$")).ok()?;
    let text = text.to_ascii_uppercase().replace(',', ".");
    // Each part is optional, but at least one must follow a `P` or a `T`.
    if text.ends_with(['P', 'T']) {
        return None;
    }
    let parts = pattern.captures(&text)?;
    let mut seconds = 0.0_f64;
    for (name, unit_seconds) in [
        ("days", 86_400.0),
        ("hours", 3600.0),
        ("minutes", 60.0),
        ("seconds", 1.0),
    ] {
        if let Some(part) = parts.name(name) {
            seconds += unit_seconds * part.as_str().parse::<f64>().ok()?;
        }
    }
    Some(if &parts["sign"] == "-" { -seconds } else { seconds })
}

/// Like Java's `split`, this drops empty parts at the end. So `a,` has one part and `,` has none, but an
/// empty text has one empty part.
pub fn split_at_commas(list: &str) -> impl Iterator<Item = &str> {
    let trimmed = list.trim_end_matches(',');
    let has_only_commas = !list.is_empty() && trimmed.is_empty();
    // `split` gives one empty part for the empty `trimmed`, which must then be skipped.
    trimmed.split(',').skip(usize::from(has_only_commas))
}

/// Prints a double like Java: always with a fraction, and with an exponent outside 10^-3 to 10^7.
pub fn java_double(number: f64) -> String {
    let magnitude = number.abs();
    if number == 0.0 || (1e-3..1e7).contains(&magnitude) {
        return format!("{number:?}");
    }
    let text = format!("{number:E}");
    match text.split_once('E') {
        Some((mantissa, exponent)) if !mantissa.contains('.') => format!("{mantissa}.0E{exponent}"),
        _ => text,
    }
}

/// A typed field of [`super::KafkaConfig`] or [`super::LogConfig`].
pub trait FromConfigValue: Sized {
    /// `None` when the value is of another type, which is a mistake in the struct and caught by its test.
    fn from_config_value(value: &ConfigValue) -> Option<Self>;
}

macro_rules! from_config_value {
    ($type:ty, $variant:ident) => {
        impl FromConfigValue for $type {
            fn from_config_value(value: &ConfigValue) -> Option<Self> {
                match value {
                    ConfigValue::$variant(value) => Some(value.clone()),
                    _ => None,
                }
            }
        }
    };
}

from_config_value!(bool, Boolean);
from_config_value!(i16, Short);
from_config_value!(i32, Int);
from_config_value!(i64, Long);
from_config_value!(f64, Double);
from_config_value!(String, String);
from_config_value!(Vec<String>, List);

impl<T: FromConfigValue> FromConfigValue for Option<T> {
    fn from_config_value(value: &ConfigValue) -> Option<Self> {
        match value {
            ConfigValue::Null => Some(None),
            value => T::from_config_value(value).map(Some),
        }
    }
}

#[cfg(test)]
#[path = "value_test.rs"]
mod value_test;
