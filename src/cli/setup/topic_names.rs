//! Lists the topics for a shell's tab completion, from the cluster that the unfinished command line names.

use std::io::Read;
use std::time::Duration;

use crate::commands::tool_named;
use kavka_cluster_client::ClusterError;
use kavka_shell::connection::cluster_of_partial_line;
use kavka_shell::{Call, ToolResult};

/// The user's shell stands still while the cluster is asked, so this is short.
const TIMEOUT: Duration = Duration::from_secs(1);
const LINE_BYTES_MAX: u64 = 1 << 20;

/// The line comes on stdin, because it may hold a password, and other users can see a process's arguments.
pub(super) async fn print(call: &Call) -> ToolResult {
    let line = std::io::read_to_string(std::io::stdin().take(LINE_BYTES_MAX))?;
    let words = split(&line, &std::env::var("HOME").unwrap_or_default());
    // The line's tool says which older spellings of flags, such as those for the address, it may have.
    let tool = words.iter().find_map(|word| tool_named(word));
    let cluster = cluster_of_partial_line(words, tool.map_or(&[], |tool| tool.old_spellings))?;
    let metadata = tokio::time::timeout(TIMEOUT, cluster.metadata(None)).await;
    let metadata =
        metadata.map_err(|_| ClusterError::TimedOut("the cluster has not listed its topics".into()))??;
    // Only legal names are listed: a node can send any text, and the shell puts it into the line unquoted.
    let is_legal = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    for (name, _) in metadata
        .known_topics()
        .filter(|(name, _)| name.chars().all(is_legal))
    {
        call.out.raw(format!("{name}\n").as_bytes());
    }
    Ok(())
}

/// Splits a line as a shell would, but expands nothing except `~/`.
fn split(line: &str, home: &str) -> Vec<String> {
    let (mut words, mut word, mut quote) = (Vec::new(), String::new(), None::<char>);
    let mut letters = line.chars().peekable();
    while let Some(letter) = letters.next() {
        match (letter, quote) {
            (_, Some(open)) if letter == open => quote = None,
            ('\'' | '"', None) => quote = Some(letter),
            // A backslash takes the next letter as it is. Before a line end, it only joins the lines.
            ('\\', None | Some('"')) => match letters.next() {
                Some('\n') | None => {}
                Some(escaped) => word.push(escaped),
            },
            ('~', None) if word.is_empty() && letters.peek() == Some(&'/') => word.push_str(home),
            (_, None) if letter.is_whitespace() => words.push(std::mem::take(&mut word)),
            _ => word.push(letter),
        }
    }
    words.push(word);
    words.retain(|word| !word.is_empty());
    words
}

#[cfg(test)]
mod topic_names_test {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn line_is_split_but_not_evaluated() {
        let words = split(r#"a  'b c'\ d ~/e "$(f) '" 'open"#, "/h");
        assert_eq!(words, ["a", "b c d", "/h/e", "$(f) '", "open"]);
    }

    proptest! {
        #[test]
        fn any_line_is_split(line in "(.|['\"\\\\~/ ])*") {
            prop_assert!(split(&line, "").concat().len() <= line.len());
        }
    }
}
