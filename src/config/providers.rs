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
        let paths = || {
            let text = setting("param.allowed.paths").unwrap_or_default();
            AllowedPaths::parse(text)
                .ok_or_else(|| ConfigError::invalid(&key("param.allowed.paths"), text, "a path is empty"))
        };
        match class.strip_prefix(PACKAGE) {
            Some("FileConfigProvider") => Ok(Self::File(paths()?)),
            Some("DirectoryConfigProvider") => Ok(Self::Directory(paths()?)),
            Some("EnvVarConfigProvider") => {
                let pattern = setting("param.allowlist.pattern").map(|text| {
                    java_pattern::compile_whole(text).ok_or_else(|| {
                        let expected =
                            "the pattern is invalid, or has a part that kavka lacks, such as look-around";
                        ConfigError::invalid(&key("param.allowlist.pattern"), text, expected)
                    })
                });
                Ok(Self::Environment(pattern.transpose()?))
            }
            _ if class == secrets::PROVIDER_CLASS => Ok(Self::Secrets {
                separator: (settings.get(&key("param.separator")).cloned())
                    .unwrap_or_else(|| "\n".to_owned()),
            }),
            _ if class == "io.strimzi.kafka.KubernetesConfigMapConfigProvider" => Err(ConfigError::invalid(
                &key("class"),
                class,
                format!(
                    "kavka has only Strimzi's provider of Secrets. Mount the ConfigMap as a \
                     volume, name {PACKAGE}DirectoryConfigProvider here, and write ${{{name}:FOLDER:KEY}} for \
                     ${{{name}:NAMESPACE/NAME:KEY}}"
                ),
            )),
            _ => Err(ConfigError::invalid(
                &key("class"),
                class,
                format!(
                    "kavka cannot load a Java class; use {PACKAGE}FileConfigProvider, DirectoryConfigProvider or \
                     EnvVarConfigProvider"
                ),
            )),
        }
    }

    fn look_up(&self, path: &str, key: &str, read: &mut ReadSecrets) -> Result<Option<String>, ConfigError> {
        match self {
            Self::Secrets { separator } => read.look_up(path, key, separator).map(Some),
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
            Self::Directory(allowed) if allowed.contain(path) && !key.contains('/') => {
                let path = Path::new(path).join(key);
                let text = path.is_file().then(|| std::fs::read_to_string(&path));
                text.transpose().map_err(|error| ConfigError::File {
                    path,
                    reason: error.to_string(),
                })
            }
            // A name is also refused if Java's engine might match it otherwise than ours.
            Self::Environment(allowed)
                if path.is_empty()
                    && allowed.iter().all(|names| {
                        names.is_match(key.as_bytes()) && !java_pattern::may_misjudge(names, key)
                    }) =>
            {
                Ok(std::env::var(key).ok())
            }
            _ => Ok(None),
        }
    }
}

/// An empty list allows every path. As in Kafka, a symbolic link counts as its target.
struct AllowedPaths(Vec<String>);

impl AllowedPaths {
    /// Refuses an empty path, with which every path would begin. A text of only commas is refused too,
    /// because its empty list would allow everything.
    fn parse(text: &str) -> Option<Self> {
        let paths = value::split_text(text);
        (paths.is_empty() == text.is_empty() && !paths.iter().any(String::is_empty)).then_some(Self(paths))
    }

    fn contain(&self, path: &str) -> bool {
        let is_within = |allowed: &String| match (canonicalize(path), canonicalize(allowed)) {
            (Ok(real_path), Ok(allowed)) => real_path.starts_with(allowed),
            // The attempt to read a missing file reports it.
            _ => Path::new(path).starts_with(allowed),
        };
        !path.is_empty() && (self.0.is_empty() || self.0.iter().any(is_within))
    }
}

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
        let (mut resolved, mut read) = (settings.clone(), ReadSecrets::default());
        for (key, text) in resolved.iter_mut().filter(|(key, _)| is_chosen(key)) {
            *text = replace_variables(text, |name, path, key| match self.0.get(name) {
                Some(provider) => provider.look_up(path, key, &mut read),
                None => Ok(None),
            })?;
            // A variable that is left would itself be the password, which anyone could guess.
            if support::is_password(key) && self.0.keys().any(|name| text.contains(&format!("${{{name}:"))) {
                return Err(ConfigError::rule(format!(
                    "The config provider has no value for a variable in {key}."
                )));
            }
        }
        Ok(resolved)
    }

    /// The keys whose values have a variable that names a Secret.
    pub(crate) fn keys_with_secrets(&self, settings: &BTreeMap<String, String>) -> Vec<String> {
        let of_secrets = self
            .0
            .iter()
            .filter(|(_, it)| matches!(it, Provider::Secrets { .. }));
        let marks = Vec::from_iter(of_secrets.map(|(name, _)| format!("${{{name}:")));
        let has_mark = |text: &str| marks.iter().any(|mark| text.contains(mark));
        let found = settings.iter().filter(|(_, text)| has_mark(text));
        found.map(|(key, _)| key.clone()).collect()
    }
}

/// `look_up` gets the provider's name, the path and the key of each variable.
pub(crate) fn replace_variables(
    text: &str,
    mut look_up: impl FnMut(&str, &str, &str) -> Result<Option<String>, ConfigError>,
) -> Result<String, ConfigError> {
    let mut replaced = String::new();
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
    names(dynamic).next().map_or(Ok(()), |name| {
        Err(ConfigError::Unsupported {
            key: KEY.to_owned(),
            value: name,
            reason: "config providers are read at start",
            expected: "declare the provider in the file",
        })
    })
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

pub(crate) fn names(settings: &BTreeMap<String, String>) -> impl Iterator<Item = String> {
    settings
        .get(KEY)
        .into_iter()
        .flat_map(|text| value::split_list(text))
}

#[cfg(test)]
#[path = "providers_test.rs"]
mod providers_test;
