//! The system properties that Apache Kafka's JVM would have in this environment.
//!
//! Some security settings exist only in this form, such as the path of the JAAS file. A service that is
//! switched from Apache Kafka to kavka keeps its environment, so they go on working. No option may be dropped
//! in silence, because it may be one that protects the node. No message may quote a value, because it may be
//! a password.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use super::{account, jvm_words};
use crate::ConfigError;

/// The program that splits a variable into options.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OptionReader {
    /// Kafka's scripts put the variable on the command line.
    Shell,
    /// The command `java` reads it.
    Launcher,
    /// The JVM reads it after the launcher is done, so it cannot name an `@file`.
    Machine,
}

/// In the order in which the JVM gets their options. The last definition of a property wins.
const VARIABLES: [(&str, OptionReader); 11] = [
    ("JAVA_TOOL_OPTIONS", OptionReader::Machine),
    ("JDK_JAVA_OPTIONS", OptionReader::Launcher),
    ("KAFKA_HEAP_OPTS", OptionReader::Shell),
    ("KAFKA_JVM_PERFORMANCE_OPTS", OptionReader::Shell),
    ("KAFKA_GC_LOG_OPTS", OptionReader::Shell),
    ("KAFKA_JMX_OPTS", OptionReader::Shell),
    ("KAFKA_LOG4J_OPTS", OptionReader::Shell),
    (DEBUG_OPTIONS, OptionReader::Shell),
    ("KAFKA_OPTS", OptionReader::Shell),
    ("EXTRA_ARGS", OptionReader::Shell),
    ("_JAVA_OPTIONS", OptionReader::Machine),
];

/// The names of all variables that may hold options for a JVM.
pub fn variable_names() -> [&'static str; VARIABLES.len()] {
    VARIABLES.map(|(name, _)| name)
}
/// Kafka's scripts pass these only if `KAFKA_DEBUG` is set.
const DEBUG_OPTIONS: &str = "JAVA_DEBUG_OPTS";
const OPTIONS_FILE: &str = "-XX:VMOptionsFile=";
/// The beginnings of the names of the properties that kavka acts on.
const USED_PROPERTIES: [&str; 10] = [
    // Without the `-D`, this would also match a host or a file with such a name.
    "-Doauth.",
    "com.sun.net.ssl.",
    "http.nonProxyHosts",
    "https.",
    "java.security.auth.login.config",
    "java.security.krb5.conf",
    "java.security.properties",
    "javax.net.ssl.",
    "jdk.tls.",
    "org.apache.kafka.sasl.oauthbearer.allowed.",
];
const FILE_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Like Java, the process reads its options and their files once.
static OPTIONS: LazyLock<JvmOptions> = LazyLock::new(|| JvmOptions::read(&environment));

/// Returns the value of `-Dname=value`, or else the value that Java itself gives to a property such as
/// `user.home`.
pub fn system_property(name: &str) -> Option<String> {
    match OPTIONS.properties.get(name) {
        Some(property) => Some(property.value.clone()),
        None => built_in_property(name),
    }
}

/// Returns the variable whose definition of the property is in force, for messages.
pub fn variable_of(name: &str) -> Option<&'static str> {
    OPTIONS.properties.get(name).map(|property| property.variable)
}

/// Returns a pair for each `-javaagent:` option: the name of its variable, and the text after the colon.
pub fn java_agents() -> impl Iterator<Item = (&'static str, &'static str)> {
    OPTIONS
        .agents
        .iter()
        .map(|(variable, option)| (*variable, option.as_str()))
}

/// Fails if some options cannot be read. Java would not start then, and neither may a node.
pub fn check() -> Result<(), ConfigError> {
    OPTIONS.failure.clone().map_or(Ok(()), Err)
}

/// Replaces each `${name}` by that property, or returns `None` if one is not set. As in Java, `${/}` is the
/// file separator, and `${{name}}` and an unclosed `${` stay as they are.
pub fn expand_properties(mut text: &str, properties: &dyn Fn(&str) -> Option<String>) -> Option<String> {
    let mut expanded = String::new();
    while let Some((before, rest)) = text.split_once("${")
        && let Some((name, after)) = rest.split_once('}')
    {
        expanded.push_str(before);
        match name {
            "/" => expanded.push('/'),
            _ if name.starts_with('{') => expanded.extend(["${", name, "}"]),
            _ => expanded.push_str(&properties(name)?),
        }
        text = after;
    }
    Some(expanded + text)
}

/// Returns the file that a property of Java's security library names, by its path or by a `file:` URL.
pub fn file_of_property(name: &str) -> Result<Option<PathBuf>, ConfigError> {
    let Some(location) = system_property(name) else {
        return Ok(None);
    };
    path_of_location(&location, &system_property)
        .map(Some)
        .map_err(|reason| {
            let variable = variable_of(name).unwrap_or("the JVM's options");
            ConfigError::rule(format!("-D{name} in {variable} {reason}"))
        })
}

fn path_of_location(
    location: &str,
    properties: &dyn Fn(&str) -> Option<String>,
) -> Result<PathBuf, &'static str> {
    // With `-Dname==file`, the file replaces the JDK's own files instead of adding to them. kavka has none of
    // those, so the second equals sign is dropped.
    let location = expand_properties(location.strip_prefix('=').unwrap_or(location), properties)
        .ok_or("refers to a system property that is not set")?;
    let Some((scheme, rest)) = split_url(&location) else {
        return Ok(PathBuf::from(&location));
    };
    let (host, path) = match rest.strip_prefix("//") {
        Some(rest) => rest.split_at(rest.find('/').unwrap_or(rest.len())),
        None => ("", rest),
    };
    let is_local = host.is_empty() || host.eq_ignore_ascii_case("localhost");
    match scheme.eq_ignore_ascii_case("file") && is_local {
        true => Ok(percent_encoding::percent_decode_str(path)
            .decode_utf8_lossy()
            .into_owned()
            .into()),
        false => Err("names a URL that kavka cannot read; name a local file"),
    }
}

/// Returns the scheme and what follows its colon, or `None` for a path, which may have a colon too.
fn split_url(location: &str) -> Option<(&str, &str)> {
    let (scheme, rest) = location.split_once(':')?;
    let is_known = ["file", "jar"]
        .iter()
        .any(|known| scheme.eq_ignore_ascii_case(known));
    let has_host = rest.starts_with("//") && !scheme.contains('/');
    (is_known || has_host).then_some((scheme, rest))
}

fn built_in_property(name: &str) -> Option<String> {
    let constant = match name {
        "user.name" => return account::current().map(|account| account.name),
        "user.home" => {
            let home = account::current().map(|account| account.home);
            return home.or_else(|| environment("HOME"));
        }
        "user.dir" => return Some(std::env::current_dir().ok()?.to_string_lossy().into_owned()),
        "java.home" => return environment("JAVA_HOME"),
        "kafka.logs.dir" => return environment("LOG_DIR"),
        "java.io.tmpdir" => "/tmp",
        "file.separator" => "/",
        "path.separator" => ":",
        "line.separator" => "\n",
        "os.name" => "Linux",
        _ => return None,
    };
    Some(constant.to_owned())
}

/// A byte that is not UTF-8 must not hide the variable's other options.
fn environment(variable: &str) -> Option<String> {
    let text = std::env::var_os(variable).filter(|text| !text.is_empty())?;
    Some(text.to_string_lossy().into_owned())
}

struct SystemProperty {
    value: String,
    variable: &'static str,
}

#[derive(Default)]
struct JvmOptions {
    properties: BTreeMap<String, SystemProperty>,
    agents: Vec<(&'static str, String)>,
    /// Why the options of a variable are missing from `properties`.
    failure: Option<ConfigError>,
}

impl JvmOptions {
    fn read(environment: &dyn Fn(&str) -> Option<String>) -> Self {
        let mut options = Self::default();
        for (variable, reader) in VARIABLES {
            if variable == DEBUG_OPTIONS && environment("KAFKA_DEBUG").is_none() {
                continue;
            }
            let text = environment(variable).unwrap_or_default();
            match words_of(&text, reader) {
                Ok(words) => words.iter().for_each(|word| options.define(word, variable)),
                Err(reason) => {
                    options.failure = Some(ConfigError::rule(format!(
                        "Cannot read the JVM's options in {variable}, which may hold security settings: \
                         {reason}"
                    )));
                }
            }
        }
        options
    }

    fn define(&mut self, word: &str, variable: &'static str) {
        if let Some(definition) = word.strip_prefix("-D") {
            let (name, value) = definition.split_once('=').unwrap_or((definition, ""));
            let value = value.to_owned();
            self.properties
                .insert(name.to_owned(), SystemProperty { value, variable });
        } else if let Some(option) = word.strip_prefix("-javaagent:") {
            self.agents.push((variable, option.to_owned()));
        }
    }
}

/// Returns the options of a variable, with the content of each file in the place of its name. A misplaced
/// quote keeps Java from starting. Here it is an error only if it may hide a property that kavka acts on.
fn words_of(text: &str, reader: OptionReader) -> Result<Vec<String>, String> {
    let words = match reader {
        OptionReader::Shell => Some(jvm_words::split_as_shell(without_outer_quotes(text))),
        _ => jvm_words::split_with_quotes(text),
    };
    // With a quote that is not closed, all options are lost. That is an error only if they may matter.
    let Some(words) = words else {
        return match mentions_used_property(text) || text.split_ascii_whitespace().any(names_file) {
            true => Err("a quote is not closed".to_owned()),
            false => Ok(Vec::new()),
        };
    };
    expand_words(&words, reader)
}

fn mentions_used_property(text: &str) -> bool {
    USED_PROPERTIES.iter().any(|name| text.contains(name))
}

/// Replaces each word that names a file by the options in that file.
///
/// A shell does not remove the quotes within a variable. So in `KAFKA_OPTS=-Da=1 "-Db=2"` the second word
/// begins with a quote, and defines no property. The first such fault is noted, and is an error only if some
/// option names a property that kavka acts on.
fn expand_words(words: &[String], reader: OptionReader) -> Result<Vec<String>, String> {
    let (mut options, mut quote_fault) = (Vec::new(), None);
    let mut is_in_quotes = false;
    for (position, word) in (1_usize..).zip(words) {
        let inserted = match with_files(word, reader) {
            Ok(inserted) => inserted,
            // A word such as `@b"` in `-Da="x @b"` was meant as part of a value, not as a file.
            Err(_) if is_in_quotes => {
                quote_fault.get_or_insert(format!(
                    "word {position} is no option; quotes do not group words here"
                ));
                Vec::new()
            }
            Err(reason) => return Err(format!("word {position} {reason}")),
        };
        for option in inserted {
            if let Some(after_quote) = option.strip_prefix(['"', '\'']) {
                // This file stays unread, so nobody can tell whether its options matter.
                if names_file(after_quote) {
                    return Err(format!("word {position} names a file, but begins with a quote"));
                }
                if after_quote.starts_with("-D") {
                    quote_fault.get_or_insert(format!("an option in word {position} begins with a quote"));
                }
            }
            options.push(option);
        }
        // A shell leaves quotes in the words, so a word with an odd number of them opens or closes a pair.
        let has_unpaired_quote = word.matches(['"', '\'']).count() % 2 == 1;
        if reader == OptionReader::Shell && has_unpaired_quote {
            is_in_quotes = !is_in_quotes;
        }
    }
    // Java would not start. What is left of a filter such as `@.org == 'a'` would admit more tokens.
    let is_cut = |pair: &[String]| pair[0].starts_with("-Doauth.") && !pair[1].starts_with('-');
    if options.windows(2).any(is_cut) {
        return Err("a space cuts the value of a -Doauth.* option; use an OAUTH_* variable".to_owned());
    }
    match quote_fault {
        Some(reason) if options.iter().any(|option| mentions_used_property(option)) => Err(reason),
        _ => Ok(options),
    }
}

/// `docker run --env-file` leaves the quotes that were meant for a shell.
fn without_outer_quotes(text: &str) -> &str {
    let inside = |quote: char| {
        let inside = text.trim().strip_prefix(quote)?.strip_suffix(quote)?;
        (!inside.contains(quote)).then_some(inside)
    };
    inside('"').or_else(|| inside('\'')).unwrap_or(text)
}

fn names_file(word: &str) -> bool {
    word.starts_with('@') || word.starts_with(OPTIONS_FILE)
}

/// Returns the word itself, or the options in the file that it names. An `@file` may name a
/// `-XX:VMOptionsFile`, but files do not nest in any other way.
fn with_files(word: &str, reader: OptionReader) -> Result<Vec<String>, String> {
    let mut words = vec![word.to_owned()];
    if reader != OptionReader::Machine {
        words = insert_files(words, "@", |text| Some(jvm_words::split_argument_file(text)))?;
    }
    words = insert_files(words, OPTIONS_FILE, jvm_words::split_with_quotes)?;
    match words.iter().any(|word| names_file(word)) {
        true => Err("leads to a file that Java does not take in this place".to_owned()),
        false => Ok(words),
    }
}

fn insert_files(
    words: Vec<String>,
    prefix: &str,
    split: impl Fn(&str) -> Option<Vec<String>>,
) -> Result<Vec<String>, String> {
    let mut inserted = Vec::new();
    for word in words {
        match word.strip_prefix(prefix) {
            Some(path) => {
                let text = read_file(Path::new(path))
                    .map_err(|error| format!("leads to a file that cannot be read: {error}"))?;
                inserted.extend(split(&text).ok_or("leads to a file in which a quote is not closed")?);
            }
            None => inserted.push(word),
        }
    }
    Ok(inserted)
}

pub fn read_file(path: &Path) -> std::io::Result<String> {
    // Only a regular file is taken. kavka restarts itself for Kerberos, and a pipe would be empty the second
    // time.
    let metadata = std::fs::metadata(path)?;
    if metadata.is_dir() {
        return Err(std::io::Error::other(
            "it is a directory and not a regular file; Docker mounts a directory where the host lacks the \
             file",
        ));
    }
    if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
        return Err(std::io::Error::other(
            "it is not a regular file of at most 16 MiB",
        ));
    }
    let bytes = std::fs::read(path)?;
    Ok(crate::text::decode_lossy(&bytes))
}

#[cfg(test)]
#[path = "jvm_options_test.rs"]
mod jvm_options_test;
