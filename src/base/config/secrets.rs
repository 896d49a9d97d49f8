//! Stands in for Strimzi's config provider of Kubernetes Secrets: `${provider:[namespace/]name:key}`.
//!
//! No value of a Secret may reach a message or a client. This layer opens no socket, so the program hands in
//! the function that asks Kubernetes.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt;
use std::sync::OnceLock;

use regex::Regex;

use super::{ConfigError, authorizer_config, describe, providers};

pub const PROVIDER_CLASS: &str = "io.strimzi.kafka.KubernetesSecretConfigProvider";

/// The values of a Secret by their keys.
pub type SecretData = BTreeMap<String, String>;
pub type SecretReader = fn(&SecretName) -> Result<SecretData, ConfigError>;

static READER: OnceLock<SecretReader> = OnceLock::new();

pub fn set_reader(reader: SecretReader) {
    READER.get_or_init(|| reader);
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SecretName {
    /// `None` stands for the pod's own namespace.
    pub namespace: Option<String>,
    pub name: String,
}

impl SecretName {
    /// Both parts go into a URL, so they may have only the characters of a name in Kubernetes.
    pub fn parse(path: &str) -> Result<Self, ConfigError> {
        let (namespace, name) = match path.split_once('/') {
            Some((namespace, name)) => (Some(namespace), name),
            None => (None, path),
        };
        let is_plain = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit();
        let is_name = |text: &str| {
            text.starts_with(is_plain)
                && text
                    .chars()
                    .all(|letter| is_plain(letter) || ".-".contains(letter))
        };
        if !is_name(name) || !namespace.is_none_or(is_name) {
            return Err(ConfigError::rule(format!(
                "{path:?} is not the name of a Secret. Write ${{PROVIDER:NAMESPACE/NAME:KEY}}."
            )));
        }
        Ok(Self {
            namespace: namespace.map(str::to_owned),
            name: name.to_owned(),
        })
    }

    pub fn unreadable(&self, reason: impl fmt::Display) -> ConfigError {
        ConfigError::rule(format!("Cannot read the Secret {self}: {reason}"))
    }
}

impl fmt::Display for SecretName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.namespace {
            Some(namespace) => write!(formatter, "{namespace}/{}", self.name),
            None => formatter.write_str(&self.name),
        }
    }
}

/// The Secrets that were read so far for one config file. Each is read once, so that a private key and its
/// certificate are of the same version.
#[derive(Default)]
pub(super) struct ReadSecrets(BTreeMap<SecretName, SecretData>);

impl ReadSecrets {
    pub(super) fn look_up(&mut self, path: &str, key: &str, separator: &str) -> Result<String, ConfigError> {
        let name = SecretName::parse(path)?;
        let data = match (self.0.entry(name.clone()), READER.get()) {
            (Entry::Occupied(known), _) => known.into_mut(),
            (Entry::Vacant(place), Some(read)) => place.insert(read(&name)?),
            (_, None) => return Err(name.unreadable("a node inside another program reads no Secrets")),
        };
        // For a missing key, Strimzi's class gives an empty text, with which a node fails later and says
        // less. Here it is an error at once.
        select(data, key, separator)
            .ok_or_else(|| ConfigError::rule(format!("The Secret {name} has no key {key}.")))
    }
}

/// Joins the values of the keys that match `pattern`, such as `*.crt`, in the order of the keys.
fn select(data: &SecretData, pattern: &str, separator: &str) -> Option<String> {
    let pattern = compile_glob(pattern)?;
    let matching = data.iter().filter(|(key, _)| pattern.is_match(key));
    let values = Vec::from_iter(matching.map(|(_, value)| value.as_str()));
    (!values.is_empty()).then(|| values.join(separator))
}

/// Turns a glob in Java's syntax into a regex. `{a,b}` is not supported: its closing brace would end the
/// variable, so nobody can write it.
fn compile_glob(glob: &str) -> Option<Regex> {
    let (mut pattern, mut is_in_brackets) = (String::from("^"), false);
    let literal = |letter: char| regex::escape(&letter.to_string());
    let mut letters = glob.chars().peekable();
    while let Some(letter) = letters.next() {
        match (letter, is_in_brackets) {
            ('\\', false) => pattern += &literal(letters.next()?),
            ('*', false) => pattern += ".*",
            ('?', false) => pattern.push('.'),
            ('[', false) => {
                is_in_brackets = true;
                let is_negated = letters.next_if_eq(&'!').is_some();
                pattern += if is_negated { "[^" } else { "[" };
            }
            (']', true) => {
                is_in_brackets = false;
                pattern.push(']');
            }
            ('-', true) => pattern.push('-'),
            _ => pattern += &literal(letter),
        }
    }
    Regex::new(&(pattern + "$")).ok()
}

/// Fails if a node shows the value of `key`, so that it must not come from a Secret.
pub fn check_hidden(key: &str) -> Result<(), ConfigError> {
    // Principals and the settings of providers appear in log lines.
    let is_logged = authorizer_config::KEYS.contains(&key) || key.starts_with(providers::KEY);
    if describe::is_sensitive(key) && !is_logged {
        return Ok(());
    }
    Err(ConfigError::rule(format!(
        "{key} takes its value from a Secret, but a node shows this key in DescribeConfigs or in its log. Write the \
         value itself."
    )))
}

/// `resolved` has the keys whose values came from Secrets, with those values. If `error` names one of these
/// keys, this returns an error to show in its place, which lacks the value.
pub(super) fn without_values<'a>(
    error: &ConfigError,
    mut resolved: impl Iterator<Item = (&'a String, &'a String)>,
) -> Option<ConfigError> {
    let message = error.to_string();
    let (key, value) = resolved.find(|(key, _)| message.contains(*key))?;
    // Some errors quote the value even in `without_value`. An empty value would match between all letters.
    let reason = match value.trim() {
        "" => error.without_value(),
        value => error.without_value().replace(value, "[hidden]"),
    };
    Some(ConfigError::rule(format!(
        "The value that {key} takes from a Secret is refused: {reason}"
    )))
}

#[cfg(test)]
mod secrets_test {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn key_is_a_glob_whose_matches_are_joined_in_order() {
        let data =
            ["ca.crt", "ca-2027.crt", "ca.p12", "caxcrt"].map(|key| (key.to_owned(), key.to_uppercase()));
        for (pattern, expected) in [
            ("ca.crt", Some("CA.CRT")),
            ("*.crt", Some("CA-2027.CRT+CA.CRT")),
            ("ca.p??", Some("CA.P12")),
            ("ca.[a-d]*", Some("CA.CRT")),
            ("ca.[!c]*", Some("CA.P12")),
            ("ca\\.crt", Some("CA.CRT")),
            ("ca", None),
            ("CA.CRT", None),
            ("ca.[crt", None),
        ] {
            assert_eq!(
                select(&data.clone().into(), pattern, "+").as_deref(),
                expected,
                "{pattern}"
            );
        }
    }

    #[test]
    fn name_cannot_leave_its_place_in_the_url() {
        for path in [
            "",
            "/a",
            "a/",
            "a/b/c",
            "../a",
            "a/..",
            "a?watch=true",
            "a%2fb",
            "A",
        ] {
            assert!(SecretName::parse(path).is_err(), "{path}");
        }
        for path in ["kafka/my-cluster.0", "0"] {
            assert_eq!(SecretName::parse(path).unwrap().to_string(), path);
        }
    }

    proptest! {
        #[test]
        fn any_text_is_a_glob_or_is_refused(glob in "[\\[\\]!*?\\\\^&a.-]{0,8}", plain in "[a-z0-9._-]{1,8}") {
            let _ = compile_glob(&glob);
            let pattern = compile_glob(&plain).unwrap();
            let longer = plain.clone() + "a";
            prop_assert!(pattern.is_match(&plain) && !pattern.is_match(&longer));
        }
    }
}
