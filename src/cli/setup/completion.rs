//! `kavka completion SHELL` prints a script that completes commands, flags and the names of topics.
//!
//! clap writes the part for commands and flags. For topics, the script hands the typed line to this tool as
//! text, and takes each line of the answer as text. The shell evaluates neither.

use clap::{Arg, Command};
use clap_complete::Shell;

use super::topic_names;
use crate::{commands, help, start};
use kavka_shell::flags::switch;
use kavka_shell::{Call, Syntax, Tool, ToolResult};

pub(super) const TOOL: Tool = Tool {
    name: "completion",
    classes: &[],
    summary: "prints the script that completes commands in bash, zsh or fish",
    syntax: Syntax::Plain,
    old_spellings: &[],
    has_json: false,
    flags: |command| {
        let shell = Arg::new("shell")
            .value_name("SHELL")
            .value_parser(["bash", "zsh", "fish"]);
        command.args([
            shell.required_unless_present("topics"),
            switch(
                "topics",
                "Lists the topics of the cluster that the command line on stdin names.",
            ),
        ])
    },
    main: |call| Box::pin(run(call)),
};

/// `$1` is the program as it was typed. The substitution on it turns `~/bin/kavka` into `$HOME/bin/kavka`.
const BASH_TOPICS: &str = r#"
_kavka_with_topics() {
    local flag=$3 typed=$2 name
    # Bash makes the sign in --topic=NAME a word of its own.
    [[ $flag == = ]] && flag=${COMP_WORDS[COMP_CWORD-2]}
    if [[ $flag != --topic ]]; then
        _kavka "$@"
        return
    fi
    COMPREPLY=()
    compopt +o default +o bashdefault 2>/dev/null
    while IFS= read -r name; do
        [[ $name == "$typed"* ]] && COMPREPLY+=("$name")
    done < <(printf %s "$COMP_LINE" | command "${1/#\~\//$HOME/}" completion --topics 2>/dev/null)
    return 0
}
complete -F _kavka_with_topics -o bashdefault -o default kavka
"#;

/// `typed` is the command around the cursor, between the nearest `|`, `;` or `&`. `(f)` splits at line ends.
const ZSH_TOPICS: &str = r#"
_kavka_topic_names() {
    local -a names
    # By now, $words lacks the flags in front of a subcommand.
    local typed="${LBUFFER##*[|;&]}${RBUFFER%%[|;&]*}"
    names=(${(f)"$(print -r -- "$typed" | command kavka completion --topics 2>/dev/null)"})
    compadd -a names
}
"#;

const FISH_TOPICS: &str = r#"
function __fish_kavka_topic_names
    commandline -p | command kavka completion --topics 2>/dev/null
end
"#;

async fn run(call: &Call) -> ToolResult {
    if call.flags.has("topics") {
        return topic_names::print(call).await;
    }
    let script = match call.flags.required("shell")? {
        "bash" => generated(Shell::Bash) + BASH_TOPICS,
        "zsh" => {
            // clap writes `'--topic=[Its help]:VALUE:_default'`, whose last word completes the value.
            let script = with_topics(&generated(Shell::Zsh), "--topic=[", |line| {
                line.replace(":_default'", ":_kavka_topic_names'")
            });
            // The function goes behind the first line, which must stay `#compdef`. It cannot go last, because
            // the script's last lines already run the completion.
            script.replacen('\n', &format!("\n{ZSH_TOPICS}"), 1)
        }
        _ => {
            let with_names = |line: &str| format!("{line} -f -a '(__fish_kavka_topic_names)'");
            with_topics(&generated(Shell::Fish), " -l topic ", with_names) + FISH_TOPICS
        }
    };
    call.out.print(&script);
    Ok(())
}

/// Applies `change` to each line that holds `mark`, which are those that complete `--topic`.
fn with_topics(script: &str, mark: &str, change: impl Fn(&str) -> String) -> String {
    let changed = |line: &str| match line.contains(mark) {
        true => change(line) + "\n",
        false => format!("{line}\n"),
    };
    script.lines().map(changed).collect()
}

fn generated(shell: Shell) -> String {
    let mut script = Vec::new();
    clap_complete::generate(
        shell,
        &mut without_placeholders(all_commands()),
        "kavka",
        &mut script,
    );
    String::from_utf8_lossy(&script).into_owned()
}

/// zsh would take what follows the colon in `HOST:PORT` for a command.
fn without_placeholders(command: Command) -> Command {
    let renamed = |flag: Arg| match flag.get_value_names() {
        Some(_) => flag.value_name("VALUE"),
        None => flag,
    };
    command.mut_args(renamed).mut_subcommands(without_placeholders)
}

fn all_commands() -> Command {
    let root = Command::new("kavka").disable_help_subcommand(true);
    let names = Arg::new("command").value_parser(help::command_names().collect::<Vec<_>>());
    root.args([start::override_flag(), switch("version", "Prints the version.")])
        .subcommands(commands::all().map(|entry| entry.command().about(entry.summary())))
        .subcommand(Command::new("help").about("explains a command").arg(names))
}

#[cfg(test)]
mod completion_test {
    use super::*;

    #[test]
    fn all_commands_are_declared_soundly() {
        all_commands().debug_assert();
        for name in help::command_names() {
            assert!(all_commands().find_subcommand(name).is_some(), "{name}");
        }
    }
}
