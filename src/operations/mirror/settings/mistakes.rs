//! Names the keys and lines of a mirror's file that would be taken otherwise than they were meant. Pure.
//!
//! No message repeats a value or a stray line, because either may be a password.

use std::collections::BTreeSet;

use super::Side;
use kavka_cluster_client::Properties;
use kavka_config::support::ACTED_ON;
use kavka_config::{ConfigError, properties, providers};
use kavka_shell::client_keys;

const PATTERN_KEYS: [&str; 4] = ["topics", "topics.exclude", "groups", "groups.exclude"];
const OTHER_KEYS: [&str; 5] = [
    "name",
    "acls",
    "replication.factor",
    "bytes.per.second",
    "metrics.listener",
];
const PREFIXES: [&str; 4] = ["source.", "destination.", "topic.config.", providers::KEY];
/// The keys of a side, apart from those of TLS, SASL and the login at the registry.
const CLIENT_KEYS: [&str; 7] = [
    "bootstrap.servers",
    "client.id",
    "default.api.timeout.ms",
    "request.timeout.ms",
    "schema.registry.url",
    "security.protocol",
    "socket.connection.setup.timeout.ms",
];
const REGISTRY_LOGIN_KEYS: [&str; 2] = ["basic.auth.user.info", "bearer.auth.token"];
/// MirrorMaker 2 has these in front of the settings that only one of its clients gets.
const CLIENT_PREFIXES: [&str; 4] = ["consumer.", "producer.", "admin.", "cluster."];

fn looks_like_key(key: &str) -> bool {
    key.contains('.') && key.chars().all(|it| it.is_ascii_lowercase() || it == '.')
}

/// The mirror's own key for one that is misspelt, or has the older name of MirrorMaker's.
fn own_key_like(key: &str) -> Option<&'static str> {
    let key = key.replace(".blacklist", ".exclude").replace(".whitelist", "");
    PATTERN_KEYS
        .into_iter()
        .chain(OTHER_KEYS)
        .find(|known| strsim::levenshtein(known, &key) <= 2)
}

/// Fails with all keys that belong neither to the mirror nor to one of its sides.
pub(crate) fn check_keys(file: &Properties) -> Result<(), ConfigError> {
    let is_known = |key: &str| {
        PATTERN_KEYS.contains(&key)
            || OTHER_KEYS.contains(&key)
            || PREFIXES.iter().any(|it| key.starts_with(it))
    };
    let unknown = Vec::from_iter(file.0.keys().map(String::as_str).filter(|key| !is_known(key)));
    if unknown
        .iter()
        .any(|key| ["clusters", "connector.class"].contains(key) || key.contains("->"))
    {
        return Err(ConfigError::rule(
            "This is a file of MirrorMaker 2, but a mirror has one direction and keys of its own. Write \
             source. and destination. in place of the clusters' aliases, as in source.bootstrap.servers. Keep \
             topics, topics.exclude, groups and groups.exclude without any prefix, and remove the other keys.",
        ));
    }
    let sentences = BTreeSet::from_iter(unknown.iter().map(|key| match own_key_like(key) {
        Some(known) => format!("{key} is no setting of a mirror. Is {known} meant?"),
        None if looks_like_key(key) => format!("{key} is no setting of a mirror."),
        None => "One line of the file is no setting of a mirror.".to_owned(),
    }));
    let mut text = Vec::from_iter(sentences).join(" ");
    if unknown.iter().any(|key| own_key_like(key).is_none()) {
        text.push_str(
            " A client's setting needs source. or destination. in front, and a value of several lines a \\ at \
             each line's end.",
        );
    }
    if text.is_empty() {
        Ok(())
    } else {
        Err(ConfigError::rule(text))
    }
}

fn is_used(key: &str, side: &Properties) -> bool {
    let protocol = side.text("security.protocol").unwrap_or_default().to_uppercase();
    let is_of = |start: &str, key: &str| {
        key.starts_with(start) && (ACTED_ON.contains(&key) || key == "sasl.mechanism")
    };
    let of_registry = key.strip_prefix("schema.registry.");
    CLIENT_KEYS.contains(&key)
        || key.starts_with(providers::KEY)
        || REGISTRY_LOGIN_KEYS.contains(&of_registry.unwrap_or(key))
        || of_registry.is_some_and(|key| is_of("ssl.", key))
        || (protocol.ends_with("SSL") && is_of("ssl.", key))
        || (protocol.starts_with("SASL") && is_of("sasl.", key))
}

/// The warnings about the keys of one side.
pub(crate) fn of_side(side: &Side) -> Vec<String> {
    let (prefix, mistakes) = (side.prefix, client_keys::mistakes(&side.properties));
    let is_named = |key: &str| mistakes.iter().any(|it| it.split(' ').next() == Some(key));
    let unused = side
        .properties
        .0
        .keys()
        .filter(|key| !is_used(key, &side.properties) && !is_named(key));
    let warnings = unused.map(|key| {
        let bare = CLIENT_PREFIXES.iter().find_map(|it| key.strip_prefix(it));
        let is_for_all =
            |key: &&str| CLIENT_KEYS.contains(key) || key.starts_with("ssl.") || key.starts_with("sasl.");
        let advice = match (bare.filter(is_for_all), own_key_like(key)) {
            (Some(bare), _) => format!(" Is {prefix}.{bare} meant?"),
            (_, Some(known)) if key != "acks" => format!(" Is {known} meant, without a prefix?"),
            _ => String::new(),
        };
        format!("The mirror does not use {prefix}.{key}.{advice}")
    });
    let mistakes = mistakes
        .iter()
        .map(|it| format!("In the settings of the {prefix}: {it}"));
    mistakes.chain(warnings).collect()
}

/// The warnings about what is lost when a file of properties is parsed. Its keys must have been checked.
/// It fails if a pattern loses a class, because it then matches none of the names that were meant.
pub(crate) fn of_lines(text: &str) -> Result<BTreeSet<String>, ConfigError> {
    let (mut keys, mut warnings) = (BTreeSet::new(), BTreeSet::new());
    for lines in Vec::from_iter(text.lines()).split_inclusive(|line| !line.ends_with('\\')) {
        let entry = lines.join("\n");
        for key in properties::parse(&entry).unwrap_or_default().into_keys() {
            let is_list = PATTERN_KEYS.contains(&key.as_str());
            let single = entry.replace(r"\\", "");
            let lost = [r"\d", r"\w", r"\."]
                .into_iter()
                .find(|it| is_list && single.contains(it));
            if let Some(lost) = lost {
                let text = format!(
                    r"In {key}, a single backslash is dropped, as in any file of properties. Write two, as in \{lost}."
                );
                // A bare dot still matches a dot.
                if lost != r"\." {
                    return Err(ConfigError::rule(text));
                }
                warnings.insert(text);
            }
            if !keys.insert(key.clone()) {
                let advice = if is_list {
                    " Put all patterns on one line, with commas between."
                } else {
                    ""
                };
                warnings.insert(format!(
                    "{key} is set more than once, and only its last line counts.{advice}"
                ));
            }
        }
    }
    Ok(warnings)
}

#[cfg(test)]
mod mistakes_test {
    use super::*;

    #[test]
    fn lost_lines_and_backslashes_are_named() {
        assert!(
            of_lines("#topics=a\ntopics=a\\\\d,\\\n topics\ngroups=b")
                .unwrap()
                .is_empty()
        );
        assert!(of_lines(r"topics.exclude=pii-\d+").is_err());
        for (text, expected) in [
            ("topics=a\r\n topics : b", "more than once"),
            (r"groups=a\..*", "Write two"),
        ] {
            assert!(
                String::from_iter(of_lines(text).unwrap()).contains(expected),
                "{text}"
            );
        }
    }
}
