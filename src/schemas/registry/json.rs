//! Reads the JSON that strangers send. Pure.

use serde::de::{DeserializeOwned, Error};
use serde_json::Value;

/// serde_json reads the string under a key that begins so as further JSON, with a new limit on the depth. So
/// a short text could overflow the stack.
const RESERVED_KEY: &str = "$serde_json::";

/// Refuses a text that has `RESERVED_KEY` anywhere, and skips a byte-order mark at its start.
pub(super) fn parse<T: DeserializeOwned>(bytes: &[u8]) -> serde_json::Result<T> {
    let text = str::from_utf8(bytes).map_err(serde_json::Error::custom)?;
    if with_escapes_resolved(text).contains(RESERVED_KEY) {
        return Err(serde_json::Error::custom(format!("{RESERVED_KEY} is reserved")));
    }
    serde_json::from_str(text.trim_start_matches('\u{feff}'))
}

/// Resolves the escapes from `\u0000` to `\u00ff`, behind which the reserved key could hide.
fn with_escapes_resolved(text: &str) -> String {
    let mut parts = text.split("\\u00");
    let mut resolved = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        if let Some((digits, rest)) = part.split_at_checked(2)
            && let Ok(byte) = u8::from_str_radix(digits, 16)
        {
            resolved.push(char::from(byte));
            resolved.push_str(rest);
        } else {
            resolved.push_str(part);
        }
    }
    resolved
}

/// Drops the members that are null or empty, which each client writes in its own way. It returns `None` if
/// nothing is left.
pub(super) fn essence(value: &Value) -> Option<Value> {
    match value {
        Value::Null => None,
        Value::Array(items) if items.is_empty() => None,
        Value::Array(items) => Some(
            items
                .iter()
                .map(|item| essence(item).unwrap_or_default())
                .collect(),
        ),
        Value::Object(members) => {
            let members = members
                .iter()
                .filter_map(|(name, member)| Some((name.clone(), essence(member)?)));
            let left = serde_json::Map::from_iter(members);
            (!left.is_empty()).then_some(Value::Object(left))
        }
        other => Some(other.clone()),
    }
}

#[cfg(test)]
mod json_test {
    use super::*;

    #[test]
    fn key_that_would_begin_a_further_parser_is_refused() {
        for key in [
            "$serde_json::private::RawValue",
            r"\u0024serde\u005Fjson::private::RawValue",
        ] {
            let text = format!(r#"{{"{key}":"[1]"}}"#);
            assert!(serde_json::from_str::<Value>(&text).unwrap().is_array());
            assert!(parse::<Value>(text.as_bytes()).is_err());
            assert!(parse::<Value>(format!(r#"["\\u00€",{text}]"#).as_bytes()).is_err());
        }
    }
}
