//! Replaces `${provider:[path:]key}` in values, so that secrets stay out of the file (`config.providers`).
//!
//! The three providers that come with Kafka are built in, and so is Strimzi's for Secrets. As in Kafka, a
//! variable that has no value stays as it is written, but in a password that is an error.

use std::collections::BTreeMap;
use std::fs::canonicalize;
use std::path::Path;

use regex::bytes::Regex;

use super::java::java_pattern;
use super::secrets::{self, ReadSecrets};
use super::{ConfigError, properties, support, value};

pub const KEY: &str = "config.providers";
const PACKAGE: &str = "org.apache.kafka.common.config.provider.";
const CONFIG_MAP_CLASS: &str = "io.strimzi.kafka.KubernetesConfigMapConfigProvider";

enum Provider {
    /// The path names a properties file.
    File(AllowedPaths),
    /// The path names a directory, and the key a file in it.
    Directory(AllowedPaths),
    /// The key names a variable of the environment, which must match the pattern if there is one.
    Environment(Option<Regex>),
    /// The path names a Secret of Kubernetes. If the key matches several, the separator joins their values.
    Secrets { separator: String },
}

impl Provider {
    fn new(name: &str, settings: &BTreeMap<String, String>) -> Result<Self, ConfigError> {
        let key = |suffix: &str| format!("{KEY}.{name}.{suffix}");
        let setting = |suffix: &str| settings.get(&key(suffix)).map(|text| text.trim());
        let class = setting("class").ok_or(ConfigError::Missing { key: key("class") })?;
        if class == secrets::PROVIDER_CLASS {
            // The separator may be white space, so it is not trimmed.
            let separator = settings.get(&key("param.separator")).map_or("\n", String::as_str);
            return Ok(Self::Secrets {
                separator: separator.to_owned(),
            });
        }
        let paths = || {
            let text = setting("param.allowed.paths").unwrap_or_default();
            AllowedPaths::parse(text)
                .ok_or_else(|| ConfigError::invalid(&key("param.allowed.paths"), text, "a path is empty"))
        };
        match class.strip_prefix(PACKAGE) {
            Some("FileConfigProvider") => Ok(Self::File(paths()?)),
            Some("DirectoryConfigProvider") => Ok(Self::Directory(paths()?)),
            Some("EnvVarConfigProvider") => {
                let Some(text) = setting("param.allowlist.pattern") else {
                    return Ok(Self::Environment(None));
                };
                let expected = "the pattern is invalid, or has a part that kavka lacks, such as look-around";
                let pattern = java_pattern::compile_whole(text)
                    .ok_or_else(|| ConfigError::invalid(&key("param.allowlist.pattern"), text, expected))?;
                Ok(Self::Environment(Some(pattern)))
            }
            _ => Err(ConfigError::invalid(
                &key("class"),
                class,
                advice_on_unknown_class(name, class),
            )),
        }
    }

    /// Returns `None` if there is no such value, or if the provider's settings do not allow reading it.
    fn look_up(
        &self,
        path: &str,
        key: &str,
        secrets_read: &mut ReadSecrets,
    ) -> Result<Option<String>, ConfigError> {
        match self {
            Self::Secrets { separator } => secrets_read.look_up(path, key, separator).map(Some),
            Self::File(allowed) if allowed.contain(path) => {
                // A dynamic config may name a device or a pipe, which need never end.
                if std::fs::metadata(path).is_ok_and(|found| !found.is_file()) {
                    return Err(ConfigError::File {
                        path: path.into(),
                        reason: "it is not a regular file".to_owned(),
                    });
                }
                Ok(properties::read(Path::new(path))?.remove(key))
            }
            // A key with a slash could name a file outside the allowed paths.
            Self::Directory(allowed) if allowed.contain(path) && !key.contains('/') => {
                let path = Path::new(path).join(key);
                if !path.is_file() {
                    return Ok(None);
                }
                match crate::text::read(&path) {
                    Ok(text) => Ok(Some(text)),
                    Err(error) => Err(ConfigError::File {
                        path,
                        reason: error.to_string(),
                    }),
                }
            }
            Self::Environment(pattern) if path.is_empty() && allows_name(pattern.as_ref(), key) => {
                Ok(std::env::var(key).ok())
            }
            _ => Ok(None),
        }
    }
}

fn advice_on_unknown_class(name: &str, class: &str) -> String {
    if class == CONFIG_MAP_CLASS {
        format!(
            "kavka has only Strimzi's provider of Secrets. Mount the ConfigMap as a \
             volume, name {PACKAGE}DirectoryConfigProvider here, and write ${{{name}:FOLDER:KEY}} for \
             ${{{name}:NAMESPACE/NAME:KEY}}"
        )
    } else {
        format!(
            "kavka cannot load a Java class; use {PACKAGE}FileConfigProvider, DirectoryConfigProvider or \
             EnvVarConfigProvider"
        )
    }
}

/// A name that matches the pattern here is still refused if it might not match in Java's regex engine.
fn allows_name(pattern: Option<&Regex>, name: &str) -> bool {
    match pattern {
        Some(pattern) => pattern.is_match(name.as_bytes()) && !java_pattern::may_misjudge(pattern, name),
        None => true,
    }
}

/// An empty list allows every path. As in Kafka, a symbolic link counts as its target.
struct AllowedPaths(Vec<String>);

impl AllowedPaths {
    /// Refuses an empty path, with which every path would begin. A text of only commas is refused too,
    /// because its empty list would allow everything.
    fn parse(text: &str) -> Option<Self> {
        let paths = value::split_text(text);
        let has_only_commas = paths.is_empty() && !text.is_empty();
        if has_only_commas || paths.iter().any(String::is_empty) {
            return None;
        }
        Some(Self(paths))
    }

    fn contain(&self, path: &str) -> bool {
        let is_within = |allowed: &String| match (canonicalize(path), canonicalize(allowed)) {
            (Ok(real_path), Ok(allowed)) => real_path.starts_with(allowed),
            // A path that does not exist has no target, so the two are compared as they are written.
            _ => Path::new(path).starts_with(allowed),
        };
        !path.is_empty() && (self.0.is_empty() || self.0.iter().any(is_within))
    }
}

/// The providers by their names.
pub struct ConfigProviders(BTreeMap<String, Provider>);

impl ConfigProviders {
    pub fn declared_in(settings: &BTreeMap<String, String>) -> Result<Self, ConfigError> {
        let providers = names(settings).map(|name| Provider::new(&name, settings).map(|found| (name, found)));
        providers.collect::<Result<_, _>>().map(Self)
    }

    /// Returns the settings with the variables replaced in the values of the chosen keys.
    pub fn resolve(
        &self,
        settings: &BTreeMap<String, String>,
        is_chosen: impl Fn(&str) -> bool,
    ) -> Result<BTreeMap<String, String>, ConfigError> {
        let mut resolved = settings.clone();
        let mut secrets_read = ReadSecrets::default();
        for (key, text) in resolved.iter_mut().filter(|(key, _)| is_chosen(key)) {
            *text = replace_variables(text, |name, path, key_in_provider| match self.0.get(name) {
                Some(provider) => provider.look_up(path, key_in_provider, &mut secrets_read),
                None => Ok(None),
            })?;
            // A variable that is left would itself be the password, which anyone could guess.
            if support::is_password(key) && self.0.keys().any(|name| has_variable_of(name, text)) {
                return Err(ConfigError::rule(format!(
                    "The config provider has no value for a variable in {key}."
                )));
            }
        }
        Ok(resolved)
    }

    /// Fails if one of the chosen passwords has a variable that no provider would replace, such as `${NAME}`
    /// or one of a provider that is not declared. Anybody could guess that password.
    pub(super) fn refuse_unknown_variables(
        &self,
        settings: &BTreeMap<String, String>,
        is_chosen: impl Fn(&str) -> bool,
    ) -> Result<(), ConfigError> {
        let is_unknown = |rest: &str| {
            let variable = rest.split_once('}').map_or("", |(variable, _)| variable);
            let (name, _) = variable.split_once(':').unwrap_or((variable, ""));
            let is_name = name
                .chars()
                .all(|it| it.is_ascii_alphanumeric() || "._-".contains(it));
            is_name && !name.is_empty() && (name == variable || !self.0.contains_key(name))
        };
        let mut chosen = settings.iter().filter(|(key, _)| is_chosen(key));
        match chosen.find(|(_, text)| text.split("${").skip(1).any(is_unknown)) {
            Some((key, _)) => Err(ConfigError::rule(format!(
                "{key} has a variable that no provider in {KEY} replaces, so its text would be the password. \
                 Declare the provider, and write ${{PROVIDER:KEY}}. A password that really has such a text must \
                 come from a provider too."
            ))),
            None => Ok(()),
        }
    }

    /// The keys whose values have a variable that names a Secret.
    pub fn keys_with_secrets(&self, settings: &BTreeMap<String, String>) -> Vec<String> {
        let names_a_secret = |text: &str| {
            self.0.iter().any(|(name, provider)| {
                matches!(provider, Provider::Secrets { .. }) && has_variable_of(name, text)
            })
        };
        let found = settings.iter().filter(|(_, text)| names_a_secret(text));
        found.map(|(key, _)| key.clone()).collect()
    }
}

pub(crate) fn has_variable_of(provider_name: &str, text: &str) -> bool {
    text.contains(&format!("${{{provider_name}:"))
}

/// `look_up` gets the provider's name, the path and the key of each variable. The path is empty if the
/// variable has none.
pub fn replace_variables(
    text: &str,
    mut look_up: impl FnMut(&str, &str, &str) -> Result<Option<String>, ConfigError>,
) -> Result<String, ConfigError> {
    let mut replaced = String::new();
    // Each piece ends with at most one variable, as in `before${name:path:key}`.
    for piece in text.split_inclusive('}') {
        if let Some((before, variable)) = piece.strip_suffix('}').and_then(|piece| piece.split_once("${"))
            && let Some((name, rest)) = variable.split_once(':')
            && let (path, key) = rest.split_once(':').unwrap_or(("", rest))
            && let Some(value) = look_up(name, path, key)?
        {
            replaced.extend([before, &value]);
        } else {
            replaced.push_str(piece);
        }
    }
    Ok(replaced)
}

/// A client that could declare a provider could escape the paths that the file allows.
pub(super) fn refuse_declaration_in(dynamic: &BTreeMap<String, String>) -> Result<(), ConfigError> {
    match names(dynamic).next() {
        Some(name) => Err(ConfigError::Unsupported {
            key: KEY.to_owned(),
            value: name,
            reason: "config providers are read at start",
            expected: "declare the provider in the file",
        }),
        None => Ok(()),
    }
}

/// Warns of the values that still have a variable after they were resolved.
pub(super) fn warnings(settings: &BTreeMap<String, String>) -> Vec<String> {
    let unresolved = settings
        .iter()
        .filter(|(_, text)| text.split_once("${").is_some_and(|(_, rest)| rest.contains(':')));
    unresolved
        .map(|(key, _)| {
            format!("No provider in {KEY} has a value for a variable in {key}, so it is taken literally.")
        })
        .collect()
}

/// The names of the providers that `settings` declare.
pub fn names(settings: &BTreeMap<String, String>) -> impl Iterator<Item = String> {
    let list = settings.get(KEY).map_or("", String::as_str);
    value::split_list(list).into_iter()
}

#[cfg(test)]
#[path = "providers_test.rs"]
mod providers_test;
