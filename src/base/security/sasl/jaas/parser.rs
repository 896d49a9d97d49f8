//! Parses the value of `sasl.jaas.config` and the JAAS file of a JVM. Pure.
//!
//! Errors name a position and never quote the text, because any word may be part of an unquoted password.

use std::collections::BTreeMap;

use super::tokenizer::JaasToken::{Symbol, Text};
use super::tokenizer::{JaasToken, JaasTokenizer};
use crate::sasl::mechanism::LoginModule;
use kavka_config::java::jvm_options::expand_properties;

const CONTROL_FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JaasError {
    #[error("Login module not specified in JAAS config")]
    NoModule,
    #[error("the login module must be followed by required, requisite, sufficient or optional")]
    ControlFlag,
    #[error("option {0} is not of the form name=\"value\"; it or the value before it may lack its quotes")]
    InvalidOption(usize),
    #[error(
        "JAAS config entry not terminated by semi-colon; in a properties file, a line continues only if its \
         last character is a backslash"
    )]
    NoSemicolon,
    #[error("text follows the semi-colon, but the JAAS config property should be 1 module")]
    SeveralModules,
    #[error("an entry must have the form Name {{ modules }};")]
    Entry,
    #[error("two entries have the same name")]
    RepeatedEntry,
    #[error("a value refers to a system property that is empty, or that the JVM's options do not set")]
    UnknownProperty,
}

type JaasEntries = BTreeMap<String, Vec<LoginModule>>;
type SystemProperties<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Parses the one login module of `sasl.jaas.config`.
pub fn parse_line(text: &str) -> Result<LoginModule, JaasError> {
    let is_file = false;
    let mut tokens = JaasTokenizer::new(text, is_file);
    let module = module(tokens.next_token(), &mut tokens)?;
    match tokens.next_token() {
        None => Ok(module),
        Some(_) => Err(JaasError::SeveralModules),
    }
}

/// Returns the login modules by the name of their entry. An error comes with its line number.
pub fn parse_file(text: &str, properties: SystemProperties<'_>) -> Result<JaasEntries, (usize, JaasError)> {
    let is_file = true;
    let mut tokens = JaasTokenizer::new(text, is_file);
    entries(&mut tokens, properties).map_err(|error| (tokens.line, error))
}

fn entries(
    tokens: &mut JaasTokenizer<'_>,
    properties: SystemProperties<'_>,
) -> Result<JaasEntries, JaasError> {
    let mut entries = JaasEntries::new();
    while let Some(first) = tokens.next_token() {
        let (Text(name), Some(Symbol('{'))) = (first, tokens.next_token()) else {
            return Err(JaasError::Entry);
        };
        let mut modules = Vec::new();
        while let Some(class) = tokens.next_token().filter(|token| *token != Symbol('}')) {
            let mut module = module(Some(class), tokens)?;
            for value in module.options.values_mut() {
                *value = expand(value, properties)?;
            }
            modules.push(module);
        }
        if tokens.next_token() != Some(Symbol(';')) {
            return Err(JaasError::Entry);
        }
        if entries.insert(name, modules).is_some() {
            return Err(JaasError::RepeatedEntry);
        }
    }
    // The caller tries several names of entries in turn. An entry without modules counts as absent.
    entries.retain(|_, modules| !modules.is_empty());
    Ok(entries)
}

/// Parses `class flag name=value ...;`. The caller has already taken the `first` token.
fn module(first: Option<JaasToken>, tokens: &mut JaasTokenizer<'_>) -> Result<LoginModule, JaasError> {
    let Some(Text(class)) = first else {
        return Err(JaasError::NoModule);
    };
    if !matches!(tokens.next_token(), Some(Text(flag)) if CONTROL_FLAGS.contains(&flag.to_lowercase().as_str()))
    {
        return Err(JaasError::ControlFlag);
    }
    let mut options = BTreeMap::new();
    loop {
        let name = match tokens.next_token() {
            None | Some(Symbol('}')) => return Err(JaasError::NoSemicolon),
            Some(Symbol(';')) => return Ok(LoginModule { class, options }),
            Some(name) => name,
        };
        let (Text(name), Some(Symbol('=')), Some(Text(value))) =
            (name, tokens.next_token(), tokens.next_token())
        else {
            return Err(JaasError::InvalidOption(options.len() + 1));
        };
        options.insert(name, value);
    }
}

/// Replaces the system properties in `value`. As in Java, a value that becomes empty by this is refused,
/// because it could be an empty password.
fn expand(value: &str, properties: SystemProperties<'_>) -> Result<String, JaasError> {
    expand_properties(value, properties)
        .filter(|expanded| value.is_empty() || !expanded.is_empty())
        .ok_or(JaasError::UnknownProperty)
}

#[cfg(test)]
#[path = "parser_test.rs"]
mod parser_test;
