//! Finds the entries that no name could match, or that are plainly written in the other language. Pure.
//!
//! kavka has two languages for names: a prefix with `*` after it, and regular expressions. Whoever mixes them
//! up would feel safe behind a guard that guards nothing. What makes sense in both, as `com.example.*` does,
//! is taken at its word. Only new input is refused for a misspelling, because only a running cluster can
//! correct what it has stored.

const TOPIC_LETTERS_MAX: usize = 249;
const SEPARATORS: [char; 3] = ['.', '_', '-'];
/// These have a meaning in a regular expression, besides `*`, `?` and `|`.
const SIGNS: [char; 9] = ['\\', '^', '$', '+', '(', ')', '[', ']', '{'];

/// What an entry is matched against.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Names {
    Topics,
    /// The names of groups, users and transactions may hold any character.
    Free,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Misspelling {
    #[error("A name or a prefix with * after it is expected, and no regular expression. Write '{meant}'")]
    Expression { meant: String },
    #[error("Each entry must be one name, or a prefix with * after it")]
    NoEntry,
    #[error("In a regular expression, * and ? apply only to the character before them. Write '{meant}'")]
    Wildcard { meant: String },
    #[error("The pattern includes a comment. Put that on a line of its own")]
    Comment,
    #[error("The pattern leaves nothing out, because ! has no special meaning")]
    Negation,
    #[error("This is one pattern. Put | between several")]
    Several,
    #[error("No topic has {0:?} in its name")]
    Letter(char),
}

fn is_topic_letter(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || SEPARATORS.contains(&letter)
}

/// Checks a name, or a prefix with `*` after it.
pub fn check_entry(entry: &str, names: Names) -> Result<(), Misspelling> {
    let stem = entry.strip_suffix('*').unwrap_or(entry);
    let fits_topic =
        stem.chars().all(is_topic_letter) && stem.len() <= TOPIC_LETTERS_MAX && ![".", ".."].contains(&entry);
    if !entry.is_empty() && !is_plainly_expression(entry) && (names == Names::Free || fits_topic) {
        return Ok(());
    }
    Err(match entry_for(entry).filter(|meant| meant != entry) {
        Some(meant) => Misspelling::Expression { meant },
        None => Misspelling::NoEntry,
    })
}

/// True if `name` looks like a pattern in either language, where only one exact name can stand.
pub fn is_pattern(name: &str) -> bool {
    // The name in a certificate may hold any sign, as `CN=*.example.com` does.
    name.ends_with('*') || (!name.contains('=') && is_plainly_expression(name))
}

/// True for the name of a quota's user or client id that is a pattern, or a principal as ACLs spell it.
pub fn is_misspelled_in_quota(name: &str) -> bool {
    is_pattern(name) || name.starts_with("User:")
}

/// A lone `|`, `\` or `$` proves nothing, as in the users `auth0|7`, `SHOP\ada` and `HOST$`.
fn is_plainly_expression(entry: &str) -> bool {
    let is_any_ending = |stem: &str| stem.is_empty() || stem.ends_with(SEPARATORS);
    entry.strip_suffix(".*").is_some_and(is_any_ending)
        || entry.strip_suffix('*').unwrap_or(entry).contains('*')
        || entry.starts_with('^')
        || [".+", r"\.", "]+", "]*", r"\d+", r"\w+"]
            .iter()
            .any(|it| entry.contains(it))
        || ['(', '|', ')'].iter().all(|it| entry.contains(*it))
}

/// The entry that matches what `expression` does, if there is one.
pub fn entry_for(expression: &str) -> Option<String> {
    let text = expression.trim_start_matches('^').trim_end_matches('$');
    let stem = [".*", ".+"].iter().find_map(|ending| text.strip_suffix(ending));
    let stem = stem.unwrap_or(text).trim_end_matches('*');
    let star = if stem == text { "" } else { "*" };
    let stem = stem.replace(r"\.", ".").replace(r"\-", "-");
    (!text.is_empty() && stem.chars().all(is_topic_letter)).then(|| stem + star)
}

/// Checks a regular expression that must match a whole name. Whether it compiles is the caller's question.
pub fn check_expression(expression: &str, names: Names) -> Result<(), Misspelling> {
    let is_of_topics = names == Names::Topics;
    let letters = literals_marked(expression);
    let mut literals = letters.iter().filter(|it| it.1).map(|it| it.0);
    // The blank in `my group` is honest, and that in `a.* b.*` is not.
    let has_several = |letter: char| match letter {
        ' ' | '\t' | ';' => is_of_topics || expression.contains("* ") || expression.contains("*;"),
        letter => letter == ',' && is_of_topics,
    };
    if expression.contains(" #") || expression.contains("\t#") {
        return Err(Misspelling::Comment);
    }
    if expression.starts_with('!') {
        return Err(Misspelling::Negation);
    }
    if literals.clone().any(has_several) {
        return Err(Misspelling::Several);
    }
    if let Some(letter) = literals.find(|it| is_of_topics && !is_topic_letter(*it)) {
        return Err(Misspelling::Letter(letter));
    }
    match without_wildcards(expression, &letters) {
        meant if meant == expression => Ok(()),
        meant => Err(Misspelling::Wildcard { meant }),
    }
}

/// Each character of a regular expression, with whether it stands for itself outside a class.
fn literals_marked(expression: &str) -> Vec<(char, bool)> {
    let (mut marked, mut ends) = (Vec::<(char, bool)>::new(), Vec::<&str>::new());
    let mut is_escaped = false;
    for letter in expression.chars() {
        let is_sign = SIGNS.contains(&letter) || ".*?|".contains(letter);
        let is_literal = ends.is_empty()
            && if is_escaped {
                !letter.is_alphanumeric()
            } else {
                !is_sign
            };
        match (letter, ends.last()) {
            _ if is_escaped => {}
            (_, Some(end)) if end.contains(letter) => _ = ends.pop(),
            ('[', _) => ends.push("]"),
            ('{', None) => ends.push("}"),
            // Flags and the name of a group, as in `(?i)`, `(?:a)` and `(?<team>a)`.
            ('?', None) if marked.last() == Some(&('(', false)) => ends.push(":)>"),
            _ => {}
        }
        is_escaped = letter == '\\' && !is_escaped;
        marked.push((letter, is_literal));
    }
    marked
}

/// Respells each `*` and `?` that is meant as in a shell. Those in `logs?-.*` and `v0*[1-9]` are not.
fn without_wildcards(expression: &str, letters: &[(char, bool)]) -> String {
    let has_signs = expression.contains(SIGNS) || expression.contains(".*");
    let (mut meant, mut follows_wildcard) = (String::new(), false);
    for (index, &(letter, is_literal)) in letters.iter().enumerate() {
        let before = index
            .checked_sub(1)
            .map(|it| letters[it])
            .filter(|it| *it != ('|', false));
        let next = letters.get(index + 1).map(|it| it.0);
        let is_last = next.is_none_or(|it| "|)$".contains(it));
        let is_wildcard = match (letter, before) {
            _ if is_literal => false,
            ('*' | '?', None) => true,
            ('*' | '?', _) if follows_wildcard => true,
            ('*', Some((_, true))) => is_last || !has_signs,
            ('?', Some((before, true))) => SEPARATORS.contains(&before) && (is_last || next == Some('?')),
            _ => false,
        };
        match letter {
            '*' if is_wildcard => meant.push_str(".*"),
            '?' if is_wildcard => meant.push('.'),
            letter => meant.push(letter),
        }
        follows_wildcard = is_wildcard;
    }
    meant
}

#[cfg(test)]
mod spelling_test {
    use super::Misspelling::*;
    use super::Names::*;
    use super::*;

    #[test]
    fn regular_expression_is_no_entry() {
        for (entry, meant) in [
            ("shop-.*", "shop-*"),
            ("shop_.+", "shop_*"),
            (".*", "*"),
            ("^shop-*", "shop-*"),
            ("^orders$", "orders"),
            (r"com\.example\..*", "com.example.*"),
            ("com.example..*", "com.example.*"),
            ("a**", "a*"),
        ] {
            for names in [Topics, Free] {
                let meant = meant.to_owned();
                assert_eq!(check_entry(entry, names), Err(Expression { meant }));
            }
        }
        for entry in ["", "*-orders", "a-*-b", "(a|b)-*", "a-[0-9]+"] {
            assert_eq!(check_entry(entry, Free), Err(NoEntry), "{entry}");
        }
        for entry in ["a b", "a|b", "a-?", "é", "..", &"a".repeat(250)] {
            assert_eq!(check_entry(entry, Topics), Err(NoEntry), "{entry}");
        }
    }

    #[test]
    fn honest_entries_and_names_pass() {
        for entry in ["*", "com.example.*", "shop-*", "shop*", "_*", "odd-", "a.b"] {
            assert_eq!(check_entry(entry, Topics), Ok(()), "{entry}");
        }
        for name in ["auth0|7", r"SHOP\dave", "HOST$", "my group", "a+b@example.com"] {
            assert!(check_entry(name, Free).is_ok() && !is_pattern(name), "{name}");
        }
        assert!(!is_pattern("CN=*.example.com") && is_pattern("*@example.com") && is_pattern("ext-.+"));
    }

    #[test]
    fn pattern_of_a_shell_gets_its_right_spelling() {
        for (expression, meant) in [
            ("pii-*", "pii-.*"),
            ("*", ".*"),
            ("*-tmp", ".*-tmp"),
            ("a-*-b", "a-.*-b"),
            ("a*|b*", "a.*|b.*"),
            ("(a|b)-*", "(a|b)-.*"),
            (r"pii\.*", r"pii\..*"),
            ("a.*-eu-??", "a.*-eu-.."),
        ] {
            let meant = meant.to_owned();
            assert_eq!(check_expression(expression, Free), Err(Wildcard { meant }));
        }
        for (expression, expected) in [
            ("pii.* # stays", Comment),
            ("a b", Several),
            ("a-.+,b-.+", Several),
            ("!a", Negation),
            ("/a.*/", Letter('/')),
        ] {
            assert_eq!(check_expression(expression, Topics), Err(expected));
        }
    }

    #[test]
    fn honest_expressions_pass() {
        let honest = r"a .* a.*? a[0-9]* a\d* a(-eu)? (?i)a (?:a|b).* (?<team>a)-.+ logs?-.* orders? a-?b
            v0*[1-9] a{1,3} .*[\-\.]internal [[:alpha:]]* [^/*]+ ^a\..*$ \p{L}*";
        for expression in honest.split_whitespace() {
            assert_eq!(check_expression(expression, Topics), Ok(()), "{expression}");
        }
        assert_eq!(check_expression("my group.*", Free), Ok(()));
    }
}
