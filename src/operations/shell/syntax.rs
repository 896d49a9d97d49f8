//! Rewrites a command line so that clap reads it as the parser of Kafka's tool would. Pure.

use clap::{Arg, Command};

use super::ToolResult;

/// Flags that limit what a tool changes. They are refused after `--` or without their dashes, because a tool
/// that ignored one would change more than it was asked to.
const RESTRAINING_FLAGS: [&str; 3] = ["dry-run", "node-id", "process-role"];
/// With one of these flags, a tool in the syntax `Jopt` changes the cluster.
const CHANGING_FLAGS: [&str; 10] = [
    "add",
    "alter",
    "application-id",
    "cancel",
    "create",
    "delete",
    "delete-offsets",
    "execute",
    "offset-json-file",
    "remove",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Syntax {
    /// jopt-simple, as Kafka sets it up: a flag has one dash or two and cannot be shortened, its value may
    /// begin with a dash, and words that belong to no flag or follow `--` are ignored.
    Jopt,
    /// argparse4j: flags and subcommands can be shortened, and the last value of a repeated flag counts.
    Argparse,
    /// kavka's own tools.
    Plain,
}

impl Syntax {
    pub(super) fn configure(self, command: Command) -> Command {
        let takes_prefixes = self == Self::Argparse;
        command
            .infer_long_args(takes_prefixes)
            .infer_subcommands(takes_prefixes)
    }
}

#[derive(Debug, Default)]
pub(super) struct Normalized {
    pub(super) words: Vec<String>,
    pub(super) warnings: Vec<String>,
    /// A sentence for each word or run of words that was left out.
    pub(super) strays: Vec<String>,
    pub(super) asks_for_change: bool,
}

/// Writes each flag as `--name` or `--name=value`, under today's name. For example, `-broker-list a:1 x` in
/// the syntax `Jopt` becomes `--bootstrap-server=a:1`, with a warning about the old spelling, and one stray
/// word.
pub(super) fn normalize(
    syntax: Syntax,
    command: &Command,
    old_spellings: &[(&str, &str)],
    words: Vec<String>,
) -> ToolResult<Normalized> {
    let (mut normalized, mut typed_names) = (Normalized::default(), Vec::<String>::new());
    let mut words = words.into_iter().peekable();
    while let Some(word) = words.next() {
        if syntax == Syntax::Jopt && word == "--" {
            let rest = Vec::from_iter(words);
            rest.iter().try_for_each(|word| refuse_restraining_flag(word))?;
            if !rest.is_empty() {
                normalized
                    .strays
                    .push("The words after `--` belong to no flag.".to_owned());
            }
            break;
        }
        // `-h` is left to clap in each syntax.
        let follows_jopt = syntax == Syntax::Jopt && word != "-h";
        let without_dashes = match word.strip_prefix("--") {
            None if follows_jopt => word.strip_prefix('-'),
            stripped => stripped,
        };
        let Some(long) = without_dashes.filter(|text| !text.is_empty()) else {
            // The word is no long flag. Jopt ignores it, and in the other syntaxes clap decides.
            if !follows_jopt {
                normalized.words.push(word);
            } else if !word.is_empty() {
                refuse_restraining_flag(&word)?;
                normalized
                    .strays
                    .push(about_stray_word(&word, typed_names.last()));
            }
            continue;
        };
        let (typed, mut value) = match long.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (long, None),
        };
        let renamed = old_spellings.iter().find(|(old, _)| *old == typed);
        let name = renamed.map_or(typed, |(_, new)| *new);
        let flag = command.get_arguments().find(|flag| flag.get_long() == Some(name));
        if name == "zookeeper" && flag.is_none() {
            misuse!(
                "Kafka no longer has ZooKeeper. Give a broker's address with --bootstrap-server HOST:PORT."
            );
        }
        // Jopt's rules decide whether the next word is the flag's value. In the other syntaxes clap decides.
        if let (Syntax::Jopt, Some(flag)) = (syntax, flag) {
            value = match value_of(flag) {
                Value::None => None,
                Value::Optional => value.or_else(|| words.next_if(|next| !looks_like_a_flag(next))),
                Value::Required => value.or_else(|| words.next()),
            };
        }
        typed_names.push(typed.to_owned());
        normalized.asks_for_change |= CHANGING_FLAGS.contains(&name);
        normalized.words.push(match value {
            Some(value) => format!("--{name}={value}"),
            None => format!("--{name}"),
        });
    }
    check_old_spellings(old_spellings, &typed_names, &mut normalized.warnings)?;
    Ok(normalized)
}

fn about_stray_word(word: &str, last_flag: Option<&String>) -> String {
    match last_flag {
        // After a flag, the word may be a piece of an unquoted password, so it is not repeated.
        Some(name) => format!("A word after --{name} belongs to no flag."),
        None => format!("`{word}` belongs to no flag."),
    }
}

/// Adds a warning for each old spelling that was typed, and fails if the new one was typed too.
fn check_old_spellings(
    old_spellings: &[(&str, &str)],
    typed_names: &[String],
    warnings: &mut Vec<String>,
) -> ToolResult {
    let is_used = |name: &str| typed_names.iter().any(|used| used == name);
    for (old, new) in old_spellings.iter().filter(|(old, _)| is_used(old)) {
        if is_used(new) {
            misuse!("Options --{old} and --{new} cannot be specified together.");
        }
        warnings.push(format!("Warning: --{old} is deprecated. Use --{new} instead."));
    }
    Ok(())
}

/// `word` is about to be left out. A word processor may have turned its dashes into another character.
fn refuse_restraining_flag(word: &str) -> ToolResult {
    let flag = word.split('=').next().unwrap_or_default();
    let name = flag.trim_start_matches(|letter: char| !letter.is_alphanumeric());
    if RESTRAINING_FLAGS.contains(&name) {
        misuse!("--{name} would be ignored, because it follows `--` or lacks its dashes. Nothing was done.");
    }
    Ok(())
}

enum Value {
    None,
    Optional,
    Required,
}

fn value_of(flag: &Arg) -> Value {
    if !flag.get_action().takes_values() {
        return Value::None;
    }
    match flag.get_num_args() {
        Some(range) if !range.takes_values() => Value::None,
        Some(range) if range.min_values() == 0 => Value::Optional,
        _ => Value::Required,
    }
}

fn looks_like_a_flag(word: &str) -> bool {
    word.starts_with('-') && word != "-" && word.parse::<i64>().is_err()
}

#[cfg(test)]
mod syntax_test {
    use super::super::flags::{optional_value, switch, value};
    use super::*;

    fn normalized(line: &str) -> ToolResult<Normalized> {
        let flags = [
            switch("list", ""),
            value("time", "", ""),
            optional_value("state", "", ""),
        ];
        let words = line.split(' ').map(str::to_owned).collect();
        normalize(
            Syntax::Jopt,
            &Command::new("tool").args(flags),
            &[("when", "time")],
            words,
        )
    }

    #[test]
    fn flags_are_read_as_by_jopt() {
        for (line, expected) in [
            ("-list --time -1", "--list --time=-1"),
            ("--time --list", "--time=--list"),
            ("--state --list=x", "--state --list"),
            ("--state Stable stray", "--state=Stable"),
            ("-when=a=b", "--time=a=b"),
            ("--lis", "--lis"),
            ("--state -- --list", "--state"),
            ("--time -- --list", "--time=-- --list"),
        ] {
            assert_eq!(normalized(line).unwrap().words.join(" "), expected, "{line}");
        }
    }

    #[test]
    fn restraining_flag_is_never_ignored() {
        for line in [
            "--list -- --dry-run",
            "--list dry-run",
            "--list \u{2013}dry-run",
            "node-id=1",
        ] {
            assert!(normalized(line).is_err(), "{line}");
        }
    }

    #[test]
    fn old_spelling_warns_and_excludes_the_new_one() {
        assert_eq!(normalized("--when 1 --when 2").unwrap().warnings.len(), 1);
        assert!(normalized("--when 1 --time 2").is_err());
        assert!(normalized("--zookeeper host:2181").is_err());
    }
}
