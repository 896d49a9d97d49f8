//! Reads and writes the values of configs and quotas as people do, such as `7d` and `10GiB`.

use kavka_config::describe::to_text;
use kavka_config::topic_guards::topic_rules::{NAME_PATTERN, check_rule};
use kavka_config::{ConfigDefinition, ConfigKey, ConfigType, support, value};
use kavka_copying::configs::POLICY;
use kavka_shell::{duration, units};

const TIME_UNITS: &[(&str, i64)] = &[
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("m", 60_000),
    ("s", 1000),
    ("ms", 1),
];
const SIZE_UNITS: &[(&str, i64)] = &[
    ("TiB", 1 << 40),
    ("GiB", 1 << 30),
    ("MiB", 1 << 20),
    ("KiB", 1 << 10),
];

/// Whose config a key is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    Topic,
    Cluster,
}

impl Scope {
    pub fn definition(self, key: &str) -> Option<&'static ConfigKey> {
        match self {
            Self::Topic => ConfigDefinition::topic().get(key),
            Self::Cluster => support::base_key(key),
        }
    }

    /// Gives equal values the same spelling, or says what is wrong with this one.
    pub fn canonical(self, key: &str, text: &str) -> Result<String, String> {
        let Some(definition) = self.definition(key) else {
            return Err(format!("The config {key:?} is unknown."));
        };
        let is_number = matches!(
            definition.config_type,
            ConfigType::Int | ConfigType::Long | ConfigType::Double
        );
        let number = without_unit(key, text).filter(|_| is_number);
        let parsed = value::parse(definition, number.as_deref().unwrap_or(text)).map_err(|error| {
            let advice = match key {
                _ if is_time(key) => " Write a time like 500ms, 90s, 12h or 7d.",
                _ if is_size(key) => " Write a size like 1048576, 500MB or 10GiB.",
                _ => "",
            };
            format!("{key} cannot have this value: {}.{advice}", error.without_value())
        })?;
        let text = to_text(&parsed).unwrap_or_default();
        if key == NAME_PATTERN {
            check_rule(key, &text).map_err(|error| format!("{key} is wrong. {}.", error.without_value()))?;
        }
        if !key.ends_with(POLICY) {
            return Ok(text);
        }
        let mut policies = value::split_list(&text);
        policies.sort_unstable();
        Ok(policies.join(","))
    }
}

fn is_time(key: &str) -> bool {
    key.ends_with(".ms")
}

fn is_size(key: &str) -> bool {
    key.contains("byte") || key.ends_with("buffer.size")
}

/// Returns `None` unless the text has a unit that fits the key.
pub(crate) fn without_unit(key: &str, text: &str) -> Option<String> {
    match text {
        "forever" | "unlimited" if key.contains("retention") => Some("-1".to_owned()),
        _ if !text.ends_with(char::is_alphabetic) => None,
        _ if is_time(key) => duration::parse_ms(text).map(|ms| ms.to_string()),
        _ if is_size(key) => units::parse_bytes(text).map(|bytes| bytes.to_string()),
        _ => None,
    }
}

/// Uses the largest unit that keeps the value exact.
pub(crate) fn with_unit(key: &str, text: &str) -> String {
    let number = text.parse::<i64>().ok().filter(|number| *number > 0);
    let units = if is_time(key) { TIME_UNITS } else { SIZE_UNITS };
    let mut spellings = units
        .iter()
        .filter_map(|(unit, size)| Some(format!("{}{unit}", number? / size)));
    let exact = spellings.find(|it| without_unit(key, it).as_deref() == Some(text));
    exact.unwrap_or_else(|| text.to_owned())
}
