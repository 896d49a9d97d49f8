//! Finds and reads the files of AWS profiles, `~/.aws/credentials` and `~/.aws/config`.
//!
//! As in Amazon's library for Java, `~/` is the home, a comment may follow a value, repeated sections are
//! merged, and the last value of a key counts.

use std::path::{Path, PathBuf};

use super::environment::Environment;
use kavka_config::{ConfigError, text};

/// kavka's image sets this to the home in Apache Kafka's, where credentials are mounted. Its own home is `/`.
const SECOND_HOME: &str = "KAVKA_SECOND_HOME";
/// A profile with `role_arn` and one of these assumes that role.
const ROLE_SOURCES: [&str; 3] = ["source_profile", "credential_source", "web_identity_token_file"];
/// With one of these, a profile logs in by other means than an access key.
const OTHER_LOGINS: [&str; 4] = [
    "credential_process",
    "sso_session",
    "sso_role_name",
    "login_session",
];

#[derive(Clone, PartialEq, Eq)]
pub struct CredentialsFile {
    pub path: PathBuf,
    pub text: String,
}

impl CredentialsFile {
    /// Bytes that are no character are replaced, because to skip a profile would mean another identity.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let path = path.to_owned();
        match std::fs::read(&path) {
            Ok(bytes) => Ok(Self {
                path,
                text: text::decode_lossy(&bytes),
            }),
            Err(error) => Err(ConfigError::File {
                path,
                reason: error.to_string(),
            }),
        }
    }
}

fn file_at(environment: &dyn Environment, path: &str) -> Option<CredentialsFile> {
    match path.strip_prefix("~/") {
        Some(path) => file_in_home(environment, path),
        None => CredentialsFile::read(Path::new(path)).ok(),
    }
}

fn file_in_home(environment: &dyn Environment, path: &str) -> Option<CredentialsFile> {
    let read = |home: &Path| CredentialsFile::read(&home.join(path)).ok();
    let named = environment.variable("HOME").map(PathBuf::from);
    let of_jvm = || environment.property("user.home").map(PathBuf::from);
    let home = named.or_else(of_jvm).or_else(std::env::home_dir);
    home.and_then(|home| read(&home))
        .or_else(|| read(Path::new(environment.variable(SECOND_HOME)?)))
}

/// Returns the value of a key in the section `[heading]`.
fn value_in<'a>(text: &'a str, heading: &str, key: &str) -> Option<&'a str> {
    let (mut is_inside, mut found) = (false, None);
    for line in text.lines().map(str::trim) {
        if let Some(rest) = line.strip_prefix('[') {
            let name = rest.split_once(']').map(|(name, _)| name.split_whitespace());
            is_inside = name.is_some_and(|words| words.eq(heading.split_whitespace()));
        } else if is_inside
            && let Some((name, value)) = line.split_once('=')
            && name.trim().eq_ignore_ascii_case(key)
        {
            let comments = [" #", " ;", "\t#", "\t;"]
                .iter()
                .filter_map(|start| value.find(start));
            found = value.get(..comments.min().unwrap_or(value.len()));
        }
    }
    found
}

/// A profile has a section in `~/.aws/credentials`, in `~/.aws/config`, or in both.
pub struct Profile {
    pub name: String,
    pub is_named_by_variable: bool,
    pub credentials: Option<CredentialsFile>,
    pub config: Option<CredentialsFile>,
}

impl Profile {
    pub fn of_variables(environment: &dyn Environment) -> Self {
        let file = |variable: &str, name: &str| match environment.variable(variable) {
            Some(path) => file_at(environment, path),
            None => file_in_home(environment, &format!(".aws/{name}")),
        };
        Self {
            name: environment
                .variable("AWS_PROFILE")
                .unwrap_or("default")
                .to_owned(),
            is_named_by_variable: environment.variable("AWS_PROFILE").is_some(),
            credentials: file("AWS_SHARED_CREDENTIALS_FILE", "credentials"),
            config: file("AWS_CONFIG_FILE", "config"),
        }
    }

    /// The JVM's options may name another profile and other files than the variables do.
    pub fn with_properties(self, environment: &dyn Environment) -> Self {
        let file =
            |property: &str, of_variables: Option<CredentialsFile>| match environment.property(property) {
                Some(path) => file_at(environment, &path),
                None => of_variables,
            };
        Self {
            name: environment.property("aws.profile").unwrap_or(self.name),
            is_named_by_variable: self.is_named_by_variable,
            credentials: file("aws.sharedCredentialsFile", self.credentials),
            config: file("aws.configFile", self.config),
        }
    }

    pub(super) fn in_credentials(&self, key: &str) -> Option<&str> {
        value_in(&self.credentials.as_ref()?.text, &self.name, key)
    }

    /// In this file, only the default profile may lack the word `profile` before its name.
    pub(crate) fn in_config(&self, key: &str) -> Option<&str> {
        let text = &self.config.as_ref()?.text;
        match value_in(text, &format!("profile {}", self.name), key) {
            None if self.name == "default" => value_in(text, "default", key),
            found => found,
        }
    }

    /// Returns the key of a way to log in that kavka lacks. Amazon's library prefers each to an access key.
    pub fn unusable_key(&self) -> Option<&'static str> {
        let has = |key: &str| self.in_credentials(key).or(self.in_config(key)).is_some();
        if has("role_arn") && ROLE_SOURCES.into_iter().any(has) {
            return Some("role_arn");
        }
        OTHER_LOGINS.into_iter().find(|key| has(key))
    }
}
