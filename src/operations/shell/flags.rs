//! Declares the flags of a tool, and gives the values that a command line has for them. Pure.
//!
//! Flags are named without their dashes. A default belongs to the code that reads the flag, and to its help.
//! Reading a name that the command has not declared panics, so that a mistyped `has("dry-rnu")` is not false.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::error::{ContextKind, ErrorKind};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command, ValueHint};

use super::{Syntax, ToolError, ToolResult, duration};
use kavka_config::hide_password;

/// A flag without a value. It overrides itself, which is clap's way to let it be repeated.
pub fn switch(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name)
        .long(name)
        .help(help)
        .action(ArgAction::SetTrue)
        .overrides_with(name)
}

/// A flag with a value. It may be repeated.
pub fn value(name: &'static str, placeholder: &'static str, help: &'static str) -> Arg {
    let flag = Arg::new(name).long(name).value_name(placeholder).help(help);
    flag.action(ArgAction::Append).allow_negative_numbers(true)
}

/// A flag whose value names a file.
pub fn file(name: &'static str, help: &'static str) -> Arg {
    value(name, "FILE", help).value_hint(ValueHint::FilePath)
}

/// A flag whose value may be left out.
pub fn optional_value(name: &'static str, placeholder: &'static str, help: &'static str) -> Arg {
    value(name, placeholder, help).num_args(0..=1)
}

#[derive(Debug)]
pub struct Flags {
    syntax: Syntax,
    subcommand: Option<String>,
    /// Each flag of the command and of its subcommands.
    declared: BTreeMap<String, FlagUses>,
}

/// What a command line says about one flag.
#[derive(Debug, Default)]
struct FlagUses {
    is_used: bool,
    words: Vec<OsString>,
    /// The same values, with invalid UTF-8 replaced.
    texts: Vec<String>,
    positions: Vec<usize>,
}

impl FlagUses {
    fn of(flag: &Arg, matches: &ArgMatches) -> Option<Self> {
        let name = flag.get_id().as_str();
        let is_known = matches.ids().any(|id| id == name);
        if !is_known || matches.value_source(name) != Some(ValueSource::CommandLine) {
            return None;
        }
        // clap stores the value `true` for a switch, which nobody has typed.
        let words: Vec<OsString> = match matches.get_raw(name) {
            Some(values) if flag.get_action().takes_values() => values.map(OsString::from).collect(),
            _ => Vec::new(),
        };
        Some(Self {
            is_used: true,
            texts: words
                .iter()
                .map(|word| word.to_string_lossy().into_owned())
                .collect(),
            words,
            positions: matches.indices_of(name).into_iter().flatten().collect(),
        })
    }
}

/// A shell splits `[name=a,password=my secret]` at the space, and clap's error would quote the second half.
/// So an error about a stray word is replaced if the command line has a password.
fn without_piece_of_password(error: clap::Error, words: &[OsString]) -> clap::Error {
    let is_stray_word = error.kind() == ErrorKind::UnknownArgument
        && error
            .get(ContextKind::InvalidArg)
            .is_some_and(|word| !word.to_string().starts_with('-'));
    let mut texts = words.iter().map(|word| word.to_string_lossy());
    match is_stray_word && texts.any(|text| hide_password(&text) != text) {
        true => clap::Error::raw(
            error.kind(),
            "unexpected argument, which may be a piece of a password",
        ),
        false => error,
    }
}

impl Flags {
    pub fn parse(mut command: Command, syntax: Syntax, words: Vec<OsString>) -> Result<Self, clap::Error> {
        let matches = command.try_get_matches_from_mut(&words);
        let matches = matches.map_err(|error| without_piece_of_password(error, &words))?;
        let of_subcommand = matches.subcommand().map(|(_, matches)| matches);
        let mut declared = BTreeMap::new();
        for flag in command
            .get_subcommands()
            .chain([&command])
            .flat_map(Command::get_arguments)
        {
            let uses = of_subcommand.and_then(|matches| FlagUses::of(flag, matches));
            let uses = uses.or_else(|| FlagUses::of(flag, &matches));
            declared.insert(flag.get_id().to_string(), uses.unwrap_or_default());
        }
        Ok(Self {
            syntax,
            subcommand: matches.subcommand_name().map(str::to_owned),
            declared,
        })
    }

    fn uses_of(&self, name: &str) -> &FlagUses {
        match self.declared.get(name) {
            Some(uses) => uses,
            None => panic!("--{name} is read, but this command does not declare it"),
        }
    }

    pub fn subcommand(&self) -> Option<&str> {
        self.subcommand.as_deref()
    }

    /// For code that serves several tools, of which only some have this flag.
    pub fn declares(&self, name: &str) -> bool {
        self.declared.contains_key(name)
    }

    pub fn has_if_declared(&self, name: &str) -> bool {
        self.declares(name) && self.has(name)
    }

    pub fn text_if_declared(&self, name: &str) -> ToolResult<Option<&str>> {
        match self.declares(name) {
            true => self.text(name),
            false => Ok(None),
        }
    }

    pub fn has(&self, name: &str) -> bool {
        self.uses_of(name).is_used
    }

    /// All values of a flag that may be repeated.
    pub fn texts(&self, name: &str) -> &[String] {
        &self.uses_of(name).texts
    }

    /// The same values as they were typed. They need not be UTF-8.
    pub fn words(&self, name: &str) -> &[OsString] {
        &self.uses_of(name).words
    }

    pub fn last_path(&self, name: &str) -> Option<PathBuf> {
        self.words(name).last().map(PathBuf::from)
    }

    /// Where each use of the flag stands, for tools in which the order of different flags matters.
    pub fn positions(&self, name: &str) -> &[usize] {
        &self.uses_of(name).positions
    }

    /// The value of a flag that takes only one. A repeat is an error, except in the tools that Kafka builds
    /// on argparse4j, where the last value counts.
    pub fn text(&self, name: &str) -> ToolResult<Option<&str>> {
        let values = self.texts(name);
        if values.len() > 1 && self.syntax != Syntax::Argparse {
            misuse!("Found multiple arguments for option {name}, but you asked for only one");
        }
        Ok(values.last().map(String::as_str))
    }

    pub fn required(&self, name: &str) -> ToolResult<&str> {
        let missing = || ToolError::Usage(format!("Missing required argument \"[{name}]\""));
        self.text(name)?.ok_or_else(missing)
    }

    pub fn number<T: FromStr>(&self, name: &str) -> ToolResult<Option<T>> {
        self.parsed(name, |text| text.parse().ok())
    }

    /// The value as `parse` reads it. One that it cannot read is refused in the words of Kafka's tools.
    pub fn parsed<T>(&self, name: &str, parse: impl Fn(&str) -> Option<T>) -> ToolResult<Option<T>> {
        let invalid = |text| ToolError::Usage(format!("Cannot parse argument '{text}' of option {name}"));
        let parse = |text| parse(text).ok_or_else(|| invalid(text));
        self.text(name)?.map(parse).transpose()
    }

    /// A duration in milliseconds, which is also what a number without a unit counts.
    pub fn milliseconds<T: FromStr + TryFrom<i64>>(&self, name: &str) -> ToolResult<Option<T>> {
        self.parsed(name, |text| {
            text.parse()
                .ok()
                .or_else(|| duration::parse_ms(text)?.try_into().ok())
        })
    }

    /// A duration, where a number without a unit counts seconds.
    pub fn seconds(&self, name: &str) -> ToolResult<Option<Duration>> {
        self.parsed(name, duration::parse_or_seconds)
    }

    /// Like [`Self::seconds`], for a duration that is not zero, and short enough to be added to a clock.
    pub fn timeout(&self, name: &str) -> ToolResult<Option<Duration>> {
        let is_usable = |timeout: &Duration| !timeout.is_zero() && timeout.as_secs() <= u32::MAX.into();
        self.parsed(name, |text| duration::parse_or_seconds(text).filter(is_usable))
    }

    /// The values of a flag as pairs of a key and a value. Without `=`, the value is empty.
    pub fn key_values(&self, name: &str) -> impl Iterator<Item = (&str, &str)> {
        let values = self.texts(name).iter();
        values.map(|text| text.split_once('=').unwrap_or((text, "")))
    }

    /// Fails if `name` is used together with one of `others`.
    pub fn exclude(&self, name: &str, others: &[&str]) -> ToolResult {
        for other in others {
            if *other != name && self.has(name) && self.has(other) {
                misuse!("Option \"[{name}]\" can't be used with option \"[{other}]\"");
            }
        }
        Ok(())
    }

    /// Returns the one of `names` that is used.
    pub fn exactly_one(&self, names: &[&'static str]) -> ToolResult<&'static str> {
        let mut used = names.iter().filter(|name| self.has(name));
        match (used.next(), used.next()) {
            (Some(name), None) => Ok(name),
            _ => misuse!("Exactly one of these is required: --{}", names.join(", --")),
        }
    }
}

#[cfg(test)]
mod flags_test {
    use super::*;

    #[test]
    #[should_panic(expected = "--dry-rnu is read, but this command does not declare it")]
    fn name_that_was_not_declared_cannot_be_read() {
        let command = Command::new("tool").arg(switch("dry-run", ""));
        let flags = Flags::parse(command, Syntax::Plain, vec!["tool".into()]).unwrap();
        assert!(!flags.has("dry-run"));
        flags.has("dry-rnu");
    }

    #[test]
    fn second_half_of_an_unquoted_password_is_not_repeated() {
        let refusal = |line: &str| {
            let command = Command::new("tool").arg(value("user", "", ""));
            let words = line.split(' ').map(OsString::from).collect();
            Flags::parse(command, Syntax::Plain, words)
                .unwrap_err()
                .to_string()
        };
        assert!(!refusal("tool --user [password=my secret]").contains("secret"));
        assert!(refusal("tool --user [name=a stray]").contains("stray"));
    }
}
