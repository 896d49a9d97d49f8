//! Decides what a program's name and its arguments ask for. It starts nothing, so `server-stop` also uses it
//! to tell a node from a tool.
//!
//! `Manner::Stock` means that the program was called by the name of one of Kafka's scripts, and behaves like
//! that script. `Manner::Kavka` means that it was called as `kavka COMMAND`.

use std::ffi::OsString;
use std::path::Path;

use super::basic_command::BasicCommand;
use super::commands::{self, Entry};
use super::daemon::without_launcher_flags;
use super::{dev, help, start};
use kavka_config::properties;
use kavka_shell::{KAFKA_VERSION, Manner, Tool};

pub(super) const NODE_CLASS: &str = "kafka.Kafka";

pub(super) enum Invocation {
    Node(Vec<OsString>),
    /// A command that works on this machine, such as `format`. A tool asks a cluster instead.
    Basic(&'static BasicCommand, Vec<OsString>),
    Tool(&'static Tool, Manner, Vec<OsString>),
    Daemon(Daemon),
    Dev(Vec<OsString>),
    /// Text for stdout, and the exit code.
    Print(String, u8),
    /// Text for stderr. The exit code is 1.
    Refusal(String),
}

/// A class that is to run in the background.
pub(super) struct Daemon {
    pub(super) name: OsString,
    pub(super) class: String,
    pub(super) manner: Manner,
    pub(super) arguments: Vec<OsString>,
}

/// What the meaning of a command line depends on.
pub(super) struct Process<'a> {
    /// The name by which it was called.
    pub(super) program: &'a Path,
    /// The file that it runs, after all links.
    pub(super) executable: &'a Path,
    pub(super) working_directory: &'a Path,
}

impl Process<'_> {
    pub(super) fn invocation(&self, arguments: Vec<OsString>) -> Invocation {
        let name = self.program.file_name().unwrap_or_default().to_string_lossy();
        let Some(script) = name.strip_prefix("kafka-") else {
            return self.as_kavka(arguments);
        };
        // The binary itself may have been given a name such as `kafka-node`, and then acts as `kavka`. A name
        // that ends in `.sh` always stands for a script, even on a copy of the binary. So an unknown script
        // is refused, and does not start a node.
        let is_renamed = self.program.file_name() == self.executable.file_name() && !script.ends_with(".sh");
        let script = script.strip_suffix(".sh").unwrap_or(script);
        if commands::script_names().any(|name| name == script) {
            self.command(script, Manner::Stock, arguments)
        } else if is_renamed {
            self.as_kavka(arguments)
        } else {
            Invocation::Refusal(format!(
                "{name} is a link to kavka, which has no such script of Apache Kafka. `kavka --help` lists \
                 its commands."
            ))
        }
    }

    /// The first word is a command, or else the whole line is meant for a node: `kavka server.properties`.
    fn as_kavka(&self, arguments: Vec<OsString>) -> Invocation {
        let word = |index: usize| arguments.get(index).and_then(|word| word.to_str());
        let first = word(0).unwrap_or_default();
        let rest = arguments.iter().skip(1).cloned().collect();
        if first == "help" {
            return help_for(word(1).unwrap_or_default());
        }
        match commands::named(first) {
            // A basic command wins over a file of its name. Any other command yields to a node's file.
            Some(Entry::Basic(_)) if wants_help(&arguments) => help_for(first),
            Some(Entry::Basic(command)) => Invocation::Basic(command, rest),
            Some(_) if !self.names_node_file(&arguments) => self.command(first, Manner::Kavka, rest),
            _ => self.without_command(arguments),
        }
    }

    /// The line is meant for a node, unless it asks for help or the version, or has a mistaken command.
    fn without_command(&self, arguments: Vec<OsString>) -> Invocation {
        let first = arguments
            .first()
            .and_then(|word| word.to_str())
            .unwrap_or_default();
        let is_file = self.working_directory.join(first).exists();
        if wants_help(&arguments) {
            // The empty name gets the overview.
            return help_for(if is_file { "" } else { first });
        }
        if first == "--version" || first == "-V" {
            return Invocation::Print(format!("{}\n", help::VERSION), 0);
        }
        if first.starts_with('-') {
            if let Some(name) = command_after_flags(&arguments) {
                return Invocation::Refusal(format!("Flags follow the command: begin with `kavka {name}`."));
            }
        } else if !is_file && help::looks_like_a_command(first) {
            return no_such_command(first);
        }
        Invocation::Node(arguments)
    }

    /// True for `kavka cluster` if `cluster` is a node's properties file, which is known by `process.roles`.
    /// That line started a node before there was a tool of this name, and must go on doing so.
    fn names_node_file(&self, arguments: &[OsString]) -> bool {
        let Ok(parsed) = start::parse_arguments(arguments) else {
            return false;
        };
        let path = self.working_directory.join(parsed.file.unwrap_or_default());
        let is_overridden = parsed.overrides.iter().any(|(key, _)| key == "process.roles");
        path.is_file()
            && (is_overridden || properties::read(&path).is_ok_and(|file| file.contains_key("process.roles")))
    }

    /// `name` is a tool, or else one of the launchers: `dev`, `server-start` or `run-class`.
    fn command(&self, name: &str, manner: Manner, arguments: Vec<OsString>) -> Invocation {
        if let Some(tool) = commands::tool_named(name) {
            return Invocation::Tool(tool, manner, arguments);
        }
        if name == dev::LAUNCHER.name {
            // The words after `--` are those of another program.
            let mut own_words = arguments.split(|word| word == "--").take(1);
            return match own_words.any(wants_help) {
                true => help_for(name),
                false => Invocation::Dev(arguments),
            };
        }
        self.launcher(name, manner, arguments)
    }

    /// `server-start` runs the node's class, and `run-class` the class that its first word names. The
    /// launcher's own flags come before all other words. `daemon_name` is set if they include `-daemon`.
    ///
    /// This method answers a line that has no other words, or that begins by asking `kavka` for help. With no
    /// words, a stock script prints its usage and fails, as Kafka's does. `kavka server-start` goes on,
    /// because a node of `kavka` needs no file. `class_invocation` judges all remaining lines.
    fn launcher(&self, name: &str, manner: Manner, arguments: Vec<OsString>) -> Invocation {
        let (daemon_name, arguments) = without_launcher_flags(arguments);
        let mut words = arguments.into_iter();
        let is_node = name == "server-start";
        let first = words.as_slice().first().map(|word| word.to_string_lossy());
        match (first.as_deref(), manner) {
            (Some("--help" | "-h"), Manner::Kavka) => return help_for(name),
            (None, Manner::Kavka) if !is_node => return Invocation::Refusal(help::text(name)),
            (None, Manner::Stock) => {
                let usage = match is_node {
                    true => "[-daemon] server.properties [--override property=value]*",
                    false => "[-daemon] [-name servicename] [-loggc] classname [opts]",
                };
                return Invocation::Print(format!("USAGE: {} {usage}\n", self.program.display()), 1);
            }
            _ => {}
        }
        let class = match is_node {
            true => NODE_CLASS.to_owned(),
            false => words.next().unwrap_or_default().to_string_lossy().into_owned(),
        };
        // Only a node or a tool goes into the background. Help and refusals are printed at once.
        match (class_invocation(&class, manner, words.as_slice()), daemon_name) {
            (Invocation::Node(_) | Invocation::Tool(..), Some(name)) => Invocation::Daemon(Daemon {
                name,
                class,
                manner,
                arguments: words.collect(),
            }),
            (invocation, _) => invocation,
        }
    }
}

/// What `kafka-run-class.sh` does with this main class: it runs a tool or a node. For a node, `--help` and a
/// missing file depend on the manner:
///
/// - `Manner::Kavka` prints the help with exit code 0, and starts a node without a file, as plain `kavka`
///   does.
/// - `Manner::Stock` starts no node in either case, like Kafka's script. It prints the help as a refusal.
fn class_invocation(class: &str, manner: Manner, arguments: &[OsString]) -> Invocation {
    if class != NODE_CLASS {
        return match commands::tool_with_class(class) {
            Some(tool) => Invocation::Tool(tool, manner, arguments.to_vec()),
            None => Invocation::Refusal(format!(
                "kavka cannot run the Java class {class}. It has only {NODE_CLASS} and the tools that `kavka \
                 --help` lists."
            )),
        };
    }
    // `-override` counts as `--override`.
    let with_two_dashes = |word: &OsString| match word.to_str() {
        Some(flag) if flag == "-override" || flag.starts_with("-override=") => format!("-{flag}").into(),
        _ => word.clone(),
    };
    let arguments: Vec<OsString> = arguments.iter().map(with_two_dashes).collect();
    let lacks_file = start::parse_arguments(&arguments).is_ok_and(|parsed| parsed.file.is_none());
    if manner == Manner::Kavka && wants_help(&arguments) {
        return help_for("server-start");
    }
    if arguments.iter().any(|word| word == "--version") {
        return Invocation::Print(format!("{KAFKA_VERSION}\n"), 0);
    }
    // In `kafka-server-start.sh $FILE`, an empty variable must not start a new cluster in the working
    // directory.
    if manner == Manner::Stock && (lacks_file || wants_help(&arguments)) {
        return Invocation::Refusal(help::text("server-start"));
    }
    Invocation::Node(arguments)
}

/// Finds a command that was typed after its flags. Returns `None` if the line is valid for a node, because a
/// word with a command's name is then a file or a value.
fn command_after_flags(arguments: &[OsString]) -> Option<&'static str> {
    if start::parse_arguments(arguments).is_ok() {
        return None;
    }
    let command = |word: &OsString| help::command_names().find(|name| word == name);
    arguments.iter().find_map(command)
}

fn wants_help(arguments: &[OsString]) -> bool {
    arguments.iter().any(|flag| flag == "--help" || flag == "-h")
}

/// A misspelled command gets a suggestion, and any other unknown name gets the overview.
fn help_for(name: &str) -> Invocation {
    match help::similar_command(name) {
        Some(similar) if similar != name => no_such_command(name),
        _ => Invocation::Print(help::text(name), 0),
    }
}

fn no_such_command(word: &str) -> Invocation {
    let advice = if word == "version" {
        "Did you mean `kavka --version`?".to_owned()
    } else if let Some(similar) = help::similar_command(word) {
        format!("Did you mean `kavka {similar}`?")
    } else {
        "`kavka --help` lists the commands.".to_owned()
    };
    let word = word.escape_debug();
    Invocation::Refusal(format!("`{word}` is neither a command nor a file. {advice}"))
}

#[cfg(test)]
mod invocation_test {
    use proptest::prelude::*;

    use super::*;

    fn meaning_in(folder: &Path, executable: &str, line: &str) -> String {
        let mut words = line.split(' ');
        let process = Process {
            program: Path::new(words.next().unwrap()),
            executable: Path::new(executable),
            working_directory: folder,
        };
        let text = |words: Vec<OsString>| words.join(" ".as_ref()).into_string().unwrap();
        match process.invocation(words.map(OsString::from).collect()) {
            Invocation::Node(words) => format!("node {}", text(words)),
            Invocation::Basic(command, words) => format!("basic {} {}", command.name, text(words)),
            Invocation::Tool(_, manner, words) => format!("tool {manner:?} {}", text(words)),
            Invocation::Daemon(it) => format!("daemon {:?} {} {}", it.name, it.class, text(it.arguments)),
            Invocation::Dev(words) => format!("dev {}", text(words)),
            Invocation::Print(text, code) => format!("print {code} {text}"),
            Invocation::Refusal(text) => format!("refusal {text}"),
        }
    }

    #[test]
    fn names_and_arguments_choose_the_command() {
        let folder = tempfile::tempdir().unwrap();
        for (line, expected) in [
            ("kavka", "node "),
            ("renamed missing.properties", "node missing.properties"),
            ("kavka --override a=b", "node --override a=b"),
            ("kavka dev -- pytest --help", "dev -- pytest --help"),
            ("kavka dev --help -- pytest", "print 0 kavka dev"),
            ("kavka dump-log a", "basic dump-log a"),
            ("bin/kafka-dump-log.sh a", "tool Stock a"),
            ("kafka-storage info", "tool Stock info"),
            ("kavka storage info", "tool Kavka info"),
            ("kafka-server-start a -override b=c", "node a --override b=c"),
            ("kafka-server-start -name x -loggc a", "node a"),
            (
                "kafka-server-start -daemon a",
                "daemon \"kafkaServer\" kafka.Kafka a",
            ),
            (
                "kavka run-class -name x -daemon kafka.Kafka a",
                "daemon \"x\" kafka.Kafka a",
            ),
            ("kafka-run-class kafka.tools.DumpLogSegments a", "tool Stock a"),
            (
                "kafka-run-class -daemon a.B",
                "refusal kavka cannot run the Java class a.B.",
            ),
            (
                "kafka-server-start",
                "print 1 USAGE: kafka-server-start [-daemon]",
            ),
            ("kafka-server-start --override a=b", "refusal kavka server-start"),
            ("kafka-jmx", "refusal kafka-jmx is a link to kavka"),
            ("kafka-links x", "refusal kafka-links is a link to kavka"),
            ("kavka help storage", "print 0 kavka storage"),
            ("kavka nothing-like-it", "refusal `nothing-like-it` is neither"),
        ] {
            let meaning = meaning_in(folder.path(), "kavka", line);
            assert!(meaning.starts_with(expected), "{line}: {meaning}");
        }
        for line in [
            "kavka stroage",
            "kavka help storag",
            "kavka kafka-storage.sh --help",
        ] {
            let meaning = meaning_in(folder.path(), "kavka", line);
            assert!(meaning.ends_with("Did you mean `kavka storage`?"), "{meaning}");
        }
        let renamed = meaning_in(folder.path(), "bin/kafka-node", "kafka-node a.properties");
        assert_eq!(renamed, "node a.properties");
    }

    #[test]
    fn file_of_a_node_may_be_named_like_a_tool() {
        let folder = tempfile::tempdir().unwrap();
        let meaning = |line| meaning_in(folder.path(), "kavka", line);
        std::fs::write(folder.path().join("storage"), "some notes").unwrap();
        assert_eq!(meaning("kavka storage"), "tool Kavka ");
        std::fs::write(folder.path().join("storage"), "process.roles=broker").unwrap();
        assert_eq!(meaning("kavka storage"), "node storage");
        assert_eq!(
            meaning("kavka storage --override a=b"),
            "node storage --override a=b"
        );
        assert_eq!(meaning("kavka storage info"), "tool Kavka info");
        assert_eq!(meaning("kafka-storage"), "tool Stock ");
    }

    proptest! {
        #[test]
        fn any_command_line_has_a_meaning(
            line in "(kavka|kafka-run-class|kafka-server-start)( (-name|-daemon|help|[^/ ]{0,6})){0,4}"
        ) {
            let folder = tempfile::tempdir().unwrap();
            prop_assert!(!meaning_in(folder.path(), "kavka", &line).is_empty());
        }
    }
}
