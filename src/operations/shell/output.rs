//! A tool's stdout and stderr.
//!
//! Printing never fails, so that a closed pipe cannot stop a change half way. `finish` reports a failed
//! write.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::fmt::Write as _;
use std::io::{self, IsTerminal, Write};

use super::{Manner, ToolError, ToolResult};
use kavka_io::escapes;

const BUFFER_BYTES: usize = 64 << 10;

#[derive(Debug)]
pub struct Output {
    /// The buffer of stdout. Only records wait in it, because text is flushed at once.
    records: RefCell<Vec<u8>>,
    write_error: RefCell<Option<io::Error>>,
    manner: Manner,
    is_json: bool,
    /// True if control characters in text are escaped, so that a name from the cluster cannot steer a
    /// terminal.
    escapes: bool,
    /// Chooses the characters that are escaped.
    is_hidden: fn(char) -> bool,
    has_failed: Cell<bool>,
}

impl Output {
    pub(super) fn new(manner: Manner) -> Self {
        Self {
            records: RefCell::default(),
            write_error: RefCell::default(),
            manner,
            is_json: false,
            // When called as `kafka-*.sh`, text for a pipe or a file stays unescaped, as with Kafka's tool.
            escapes: manner == Manner::Kavka || io::stdout().is_terminal(),
            is_hidden: char::is_control,
            has_failed: Cell::new(false),
        }
    }

    /// For a tool of kavka's own, whose text need not be that of one of Kafka's.
    pub(super) fn escape_all_hidden(&mut self) {
        self.is_hidden = escapes::is_hidden;
    }

    pub(super) fn set_json(&mut self, is_json: bool) {
        self.is_json = is_json;
    }

    /// If this is true, the tool prints its result with [`Self::json`], and all other text goes to stderr.
    pub fn is_json(&self) -> bool {
        self.is_json
    }

    pub fn print(&self, text: &str) {
        if self.is_json {
            let _ = io::stderr().write_all(escaped(text, self.is_hidden).as_bytes());
            return;
        }
        let text = match self.escapes {
            true => escaped(text, self.is_hidden),
            false => text.into(),
        };
        self.raw(text.as_bytes());
        self.flush();
    }

    pub fn line(&self, text: &str) {
        self.print(&format!("{text}\n"));
    }

    /// Prints `text`, which was made from `template`. If that is one line, the line ends in its values are
    /// escaped. A template of several lines, or one that is only `{}`, is for text that was laid out before.
    pub fn say(&self, template: &str, text: &str) {
        self.line(&match self.escapes {
            true => with_lines_of(template, text),
            false => text.to_owned(),
        });
    }

    /// Prints one document on one line.
    pub fn json(&self, document: &serde_json::Value) {
        self.raw(escaped(&format!("{document}\n"), self.is_hidden).as_bytes());
        self.flush();
    }

    /// Prints a failure to stdout, where Kafka's tool has it, and makes the exit code 1. Only text under the
    /// name of Kafka's script keeps the code with which the tool ends.
    pub fn problem(&self, text: &str) {
        self.has_failed.set(true);
        self.line(text);
    }

    /// For a tool that ends with its error on stdout, after `prefix`. Returns what the tool should return.
    pub fn last_problem(&self, prefix: &str, error: &ToolError) -> ToolError {
        self.problem(&format!("{prefix}{error}"));
        // Returning `Failed` prints the error again on stderr, so that it cannot vanish in a pipe. Returning
        // `Exit` prints nothing. With JSON, the line above has gone to stderr already.
        let would_show_twice = self.is_json || io::stdout().is_terminal() || is_stderr_stdout();
        match would_show_twice {
            true => ToolError::Exit(1),
            false => ToolError::Failed(error.to_string()),
        }
    }

    /// Like [`Self::last_problem`], for a tool that names the class of a cluster's error. A wrong command
    /// line stays on stderr.
    pub fn last_problem_as_java(&self, prefix: &str, error: ToolError) -> ToolError {
        match error {
            ToolError::Usage(_) | ToolError::Exit(_) => error,
            ToolError::Cluster(error) => self.last_problem(prefix, &ToolError::Failed(error.java_text())),
            error => self.last_problem(prefix, &error),
        }
    }

    /// Like [`Self::problem`], but on stderr.
    pub fn problem_on_stderr(&self, text: &str) {
        self.has_failed.set(true);
        self.note(text);
    }

    /// Prints a line to stderr.
    pub fn note(&self, text: &str) {
        self.flush();
        kavka_io::print_error(&escaped(text, self.is_hidden));
    }

    /// For input that is not used, or that does something else than it seems to. The exit code stays.
    pub fn warn(&self, text: &str) {
        self.note(&format!("Warning: {}", escapes::with_escapes(text, &['\t'])));
    }

    /// For input that a change would pass over, so that it would not be the change that was meant. A command
    /// of `kavka` fails. Under the name of Kafka's script this only warns, because Kafka's tool goes on.
    pub fn object(&self, text: &str) -> ToolResult {
        if self.manner == Manner::Kavka {
            fail!("{text} Nothing was changed.");
        }
        self.warn(text);
        Ok(())
    }

    /// Prints records that the user has asked for, unchanged. They may wait until [`Self::flush`].
    pub fn raw(&self, bytes: &[u8]) {
        let mut records = self.records.borrow_mut();
        records.extend_from_slice(bytes);
        if records.len() >= BUFFER_BYTES {
            drop(records);
            self.flush();
        }
    }

    pub fn flush(&self) {
        let (mut records, mut error) = (self.records.borrow_mut(), self.write_error.borrow_mut());
        if error.is_none() && !records.is_empty() {
            let mut stdout = io::stdout().lock();
            *error = stdout.write_all(&records).and_then(|()| stdout.flush()).err();
        }
        records.clear();
    }

    /// Returns the exit code of a tool that has ended with `code`.
    pub(super) fn finish(self, code: u8) -> u8 {
        self.flush();
        // A closed pipe, as after `| head`, is no failure.
        let lost = self
            .write_error
            .take()
            .filter(|error| error.kind() != io::ErrorKind::BrokenPipe);
        if let Some(error) = &lost {
            note(&format!("Cannot write to stdout: {error}"));
        }
        let counts_problems = self.is_json || self.manner == Manner::Kavka;
        let has_failed = lost.is_some() || (counts_problems && self.has_failed.get());
        if has_failed { code.max(1) } else { code }
    }
}

fn with_lines_of(template: &str, text: &str) -> String {
    let words = template.trim_start_matches('\n');
    if words == "{}" || words.contains('\n') {
        return text.to_owned();
    }
    let (empty_lines, line) = text.split_at(template.len() - words.len());
    empty_lines.to_owned() + &line.replace('\n', "\\n")
}

/// True after `2>&1`.
fn is_stderr_stdout() -> bool {
    match (rustix::fs::fstat(io::stdout()), rustix::fs::fstat(io::stderr())) {
        (Ok(stdout), Ok(stderr)) => (stdout.st_dev, stdout.st_ino) == (stderr.st_dev, stderr.st_ino),
        _ => false,
    }
}

pub(super) fn note(text: &str) {
    kavka_io::print_error(&escaped(text, char::is_control));
}

/// Writes each character that could steer a terminal as JSON would, so JSON stays valid.
fn escaped(text: &str, is_hidden: fn(char) -> bool) -> Cow<'_, str> {
    let steers = |letter: char| is_hidden(letter) && !matches!(letter, '\n' | '\t');
    if !text.contains(steers) {
        return text.into();
    }
    let mut escaped = String::with_capacity(text.len());
    for letter in text.chars() {
        let _ = match steers(letter) {
            true => write!(escaped, "\\u{:04x}", u32::from(letter)),
            false => escaped.write_char(letter),
        };
    }
    escaped.into()
}

#[cfg(test)]
mod output_test {
    use super::*;

    #[test]
    fn only_tabs_and_line_feeds_reach_a_terminal() {
        assert_eq!(
            escaped("a\u{1b}[2J\u{9b}\r\tä\n", char::is_control),
            "a\\u001b[2J\\u009b\\u000d\tä\n"
        );
    }

    #[test]
    fn value_adds_no_line_to_a_sentence() {
        assert_eq!(with_lines_of("\n{name} is", "\n\na\nb is"), "\n\\na\\nb is");
        assert_eq!(with_lines_of("All:\n{rows}", "All:\na\nb"), "All:\na\nb");
    }

    #[test]
    fn only_a_tool_of_our_own_spells_out_a_turn_of_direction() {
        let (text, mut out) = ("a\u{202e}\u{2066}ä\n", Output::new(Manner::Kavka));
        assert_eq!(escaped(text, out.is_hidden), text);
        out.escape_all_hidden();
        assert_eq!(escaped(text, out.is_hidden), "a\\u202e\\u2066ä\n");
    }
}
