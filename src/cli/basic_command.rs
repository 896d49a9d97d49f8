//! Describes a command that runs a node or looks at one on this machine, such as `format` or `health`.
//!
//! Unlike a tool, such a command gets no client and no runtime, and the names of its files need not be UTF-8.

use std::ffi::OsString;

use clap::{Arg, Command, ValueHint, value_parser};

use super::CliError;
use kavka_config::hide_password;
use kavka_shell::{Flags, Manner, Syntax};

pub(super) struct BasicCommand {
    pub(super) name: &'static str,
    /// One line, as in "formats log directories".
    pub(super) summary: &'static str,
    /// Adds the flags, and the rest of the help.
    pub(super) flags: fn(Command) -> Command,
    /// Runs the command. It also gets the words as they were typed, so that it can restart the program with
    /// them.
    pub(super) main: fn(&Flags, &[OsString]) -> Result<(), CliError>,
}

impl BasicCommand {
    pub(super) fn command(&self) -> Command {
        (self.flags)(Manner::Kavka.titled(self.name, self.summary))
    }

    pub(super) fn parse(&self, words: &[OsString]) -> Result<Flags, CliError> {
        parse(self.command(), words).map_err(|cause| CliError(format!("kavka {}: {cause}", self.name)))
    }

    pub(super) fn run(&self, words: &[OsString]) -> Result<(), CliError> {
        (self.main)(&self.parse(words)?, words)
    }
}

/// A file that is named without a flag.
pub(super) fn file_argument(help: &'static str) -> Arg {
    let file = Arg::new("file").value_name("FILE").help(help);
    file.value_hint(ValueHint::FilePath)
}

/// The error is one line that says what is wrong.
pub(super) fn parse(command: Command, words: &[OsString]) -> Result<Flags, String> {
    let command = command.no_binary_name(true).mut_args(taking_any_value);
    Flags::parse(command, Syntax::Plain, words.to_vec()).map_err(|error| {
        let text = error.to_string();
        let first_line = text.lines().next().unwrap_or_default();
        hide_password(first_line.trim_start_matches("error: "))
    })
}

/// A flag that needs a value takes the next word, even if that begins with a dash, as a cluster id may.
fn taking_any_value(flag: Arg) -> Arg {
    if !flag.get_action().takes_values() {
        return flag;
    }
    let may_lack_value = flag.get_num_args().is_some_and(|count| count.min_values() == 0);
    let takes_dashes = !flag.is_positional() && !may_lack_value;
    flag.value_parser(value_parser!(OsString))
        .allow_hyphen_values(takes_dashes)
}
