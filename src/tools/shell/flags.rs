//! Declares the flags of a tool, and gives the values that a command line has for them. Pure.
//!
//! Flags are named without their dashes. A default belongs to the code that reads the flag, and to its help.

use std::collections::BTreeMap;
use std::str::FromStr;

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches};

use super::{Syntax, ToolError, ToolResult};

/// A flag without a value.
pub(crate) fn switch(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name)
        .long(name)
        .help(help)
        .action(ArgAction::SetTrue)
        .overrides_with(name)
}

/// A flag with a value. It may be repeated.
pub(crate) fn value(name: &'static str, placeholder: &'static str, help: &'static str) -> Arg {
    let flag = Arg::new(name).long(name).value_name(placeholder).help(help);
    flag.action(ArgAction::Append).allow_negative_numbers(true)
}

/// A flag whose value may be left out.
pub(crate) fn optional_value(name: &'static str, placeholder: &'static str, help: &'static str) -> Arg {
    value(name, placeholder, help).num_args(0..=1)
}

#[derive(Debug)]
pub(crate) struct Flags {
    syntax: Syntax,
    subcommand: Option<String>,
    values: BTreeMap<String, Vec<String>>,
    /// For each flag, the positions of its values in the command line.
    positions: BTreeMap<String, Vec<usize>>,
}

impl Flags {
    pub(super) fn of(matches: &ArgMatches, syntax: Syntax) -> Self {
        let mut flags = Self {
            syntax,
            subcommand: matches.subcommand_name().map(str::to_owned),
            values: BTreeMap::new(),
            positions: BTreeMap::new(),
        };
        for matches in [Some(matches), matches.subcommand().map(|(_, it)| it)]
            .into_iter()
            .flatten()
        {
            let names = matches.ids().map(clap::Id::as_str);
            for name in names.filter(|name| matches.value_source(name) == Some(ValueSource::CommandLine)) {
                let values = matches.try_get_many::<String>(name).ok().flatten();
                let positions = matches.indices_of(name).into_iter().flatten();
                flags
                    .values
                    .insert(name.to_owned(), values.into_iter().flatten().cloned().collect());
                flags.positions.insert(name.to_owned(), positions.collect());
            }
        }
        flags
    }

    pub(crate) fn subcommand(&self) -> Option<&str> {
        self.subcommand.as_deref()
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.values.contains_key(name)
    }

    /// All values of a flag that may be repeated.
    pub(crate) fn texts(&self, name: &str) -> &[String] {
        self.values.get(name).map_or(&[], Vec::as_slice)
    }

    /// Where each use of the flag stands, for tools in which the order of different flags matters.
    pub(crate) fn positions(&self, name: &str) -> &[usize] {
        self.positions.get(name).map_or(&[], Vec::as_slice)
    }

    /// The value of a flag that takes only one.
    pub(crate) fn text(&self, name: &str) -> ToolResult<Option<&str>> {
        let values = self.texts(name);
        if values.len() > 1 && self.syntax != Syntax::Argparse {
            misuse!("Found multiple arguments for option {name}, but you asked for only one");
        }
        Ok(values.last().map(String::as_str))
    }

    pub(crate) fn required(&self, name: &str) -> ToolResult<&str> {
        let missing = || ToolError::Usage(format!("Missing required argument \"[{name}]\""));
        self.text(name)?.ok_or_else(missing)
    }

    pub(crate) fn number<T: FromStr>(&self, name: &str) -> ToolResult<Option<T>> {
        let invalid = |text| ToolError::Usage(format!("Cannot parse argument '{text}' of option {name}"));
        let parse = |text: &str| text.parse().map_err(|_| invalid(text.to_owned()));
        self.text(name)?.map(parse).transpose()
    }

    /// The values of a flag as pairs of a key and a value. Without `=`, the value is empty.
    pub(crate) fn key_values(&self, name: &str) -> impl Iterator<Item = (&str, &str)> {
        let values = self.texts(name).iter();
        values.map(|text| text.split_once('=').unwrap_or((text, "")))
    }

    /// Fails if `name` is used together with one of `others`.
    pub(crate) fn exclude(&self, name: &str, others: &[&str]) -> ToolResult {
        match others
            .iter()
            .find(|other| **other != name && self.has(name) && self.has(other))
        {
            Some(other) => misuse!("Option \"[{name}]\" can't be used with option \"[{other}]\""),
            None => Ok(()),
        }
    }

    /// Returns the one of `names` that is used.
    pub(crate) fn exactly_one(&self, names: &[&'static str]) -> ToolResult<&'static str> {
        let mut used = names.iter().filter(|name| self.has(name));
        match (used.next(), used.next()) {
            (Some(name), None) => Ok(name),
            _ => misuse!("Exactly one of these is required: --{}", names.join(", --")),
        }
    }
}
