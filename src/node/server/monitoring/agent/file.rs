//! Reads the YAML file of the Prometheus JMX agent, and names the place of each setting that is wrong.

use std::path::Path;

use yaml_rust2::Yaml;

use super::{AgentError, repeated_keys};
use kavka_config::java::jvm_options;
use kavka_telemetry::warn;

pub(super) fn read(path: &Path) -> Result<Yaml, AgentError> {
    let text = jvm_options::read_file(path).map_err(AgentError::Unreadable)?;
    let mut repeated = Vec::new();
    let document = parse(&text, &mut repeated)?;
    for key in repeated {
        warn!(file = %path.display(), "in the file of -javaagent, {key} is repeated, and the last one counts");
    }
    Ok(document)
}

/// Adds the place of each repeated key to `repeated`.
pub(super) fn parse(text: &str, repeated: &mut Vec<String>) -> Result<Yaml, AgentError> {
    let syntax = |problem: &str| Err(AgentError::Syntax(problem.to_owned()));
    let mut documents = repeated_keys::load(text, repeated)?;
    if documents.len() > 1 {
        return syntax("it holds several documents");
    }
    match documents.pop() {
        Some(root @ Yaml::Hash(_)) => Ok(root),
        None | Some(Yaml::Null) => Ok(Yaml::Null),
        Some(_) => syntax("it is not a map of settings"),
    }
}

/// A place in the file, which may be empty. Its `path`, such as `rules.1.pattern`, counts items from 1.
#[derive(Clone)]
pub(super) struct Setting<'a> {
    path: String,
    value: Option<&'a Yaml>,
}

impl<'a> Setting<'a> {
    pub(super) fn root(document: &'a Yaml) -> Self {
        Self {
            path: String::new(),
            value: Some(document),
        }
    }

    pub(super) fn get(&self, key: &str) -> Self {
        self.child(key, self.value.and_then(|map| look_up(map, key)))
    }

    fn child(&self, key: &str, value: Option<&'a Yaml>) -> Self {
        let dot = if self.path.is_empty() { "" } else { "." };
        let path = format!("{}{dot}{key}", self.path);
        Self { path, value }
    }

    /// True if the key is in the file, even without a value.
    pub(super) fn is_named(&self) -> bool {
        self.value.is_some()
    }

    fn filled(&self) -> Option<&'a Yaml> {
        self.value.filter(|value| !value.is_null())
    }

    pub(super) fn error(&self, problem: &str) -> AgentError {
        AgentError::Setting {
            setting: self.path.clone(),
            problem: problem.to_owned(),
        }
    }

    /// A number is refused, because its digits may not be those that were typed: YAML reads `007` as 7.
    pub(super) fn text(&self) -> Result<Option<&'a str>, AgentError> {
        let text = self.filled().map(|value| {
            value
                .as_str()
                .ok_or_else(|| self.error("must be a text in quotes"))
        });
        text.transpose()
    }

    pub(super) fn required_text(&self) -> Result<&'a str, AgentError> {
        let text = self.text()?.filter(|text| !text.trim().is_empty());
        text.ok_or_else(|| self.error("is missing"))
    }

    /// Returns a text, a number or a truth value as text.
    pub(super) fn scalar(&self) -> Result<Option<String>, AgentError> {
        let text = self
            .filled()
            .map(|value| scalar(value).ok_or_else(|| self.error("must be a single value")));
        text.transpose()
    }

    /// The agent reads YAML 1.1, which has more words for true and false.
    pub(super) fn flag(&self) -> Result<bool, AgentError> {
        match self.scalar()?.map(|word| word.to_lowercase()).as_deref() {
            Some("true" | "yes" | "on") => Ok(true),
            None | Some("false" | "no" | "off") => Ok(false),
            Some(_) => Err(self.error("must be true or false")),
        }
    }

    pub(super) fn list(&self) -> Result<Option<Vec<Self>>, AgentError> {
        let Some(value) = self.filled() else {
            return Ok(None);
        };
        let items = value.as_vec().ok_or_else(|| self.error("must be a list"))?;
        let item = |(number, item): (usize, &'a Yaml)| self.child(&number.to_string(), Some(item));
        Ok(Some((1..).zip(items).map(item).collect()))
    }

    pub(super) fn entries(&self) -> Result<Vec<(String, Self)>, AgentError> {
        let Some(value) = self.filled() else {
            return Ok(Vec::new());
        };
        let no_map = || self.error("must be a map");
        let entry = |(key, value): (&Yaml, &'a Yaml)| {
            let key = scalar(key).ok_or_else(no_map)?;
            Ok((key.clone(), self.child(&key, Some(value))))
        };
        value.as_hash().ok_or_else(no_map)?.iter().map(entry).collect()
    }

    /// Fails if the map has another key. A typing error can make a password part of a key, so only a key of
    /// plain letters that has a value is shown.
    pub(super) fn allow_only(&self, known: &[&str]) -> Result<(), AgentError> {
        match self
            .entries()?
            .into_iter()
            .find(|(key, _)| !known.contains(&key.as_str()))
        {
            None => Ok(()),
            Some((key, setting)) if setting.filled().is_some() && key.chars().all(char::is_alphabetic) => {
                Err(setting.error("is not known to kavka"))
            }
            Some(_) => Err(self.error("has a setting that is not known to kavka")),
        }
    }
}

fn scalar(value: &Yaml) -> Option<String> {
    match value {
        Yaml::String(text) | Yaml::Real(text) => Some(text.clone()),
        Yaml::Integer(number) => Some(number.to_string()),
        Yaml::Boolean(flag) => Some(flag.to_string()),
        _ => None,
    }
}

/// Also looks into the maps that the key `<<` merges into this one.
fn look_up<'a>(map: &'a Yaml, key: &str) -> Option<&'a Yaml> {
    let own = |key: &str| map.as_hash()?.get(&Yaml::String(key.to_owned()));
    own(key).or_else(|| match own("<<")? {
        Yaml::Array(maps) => maps.iter().find_map(|map| look_up(map, key)),
        merged => look_up(merged, key),
    })
}
