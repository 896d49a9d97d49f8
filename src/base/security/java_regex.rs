//! Matches and replaces as `java.util.regex` does, for the rules that map names to principals. Pure.

use regex::bytes::{Captures, Regex};

use kavka_config::java::java_pattern;

#[derive(Debug)]
pub struct JavaRegex {
    /// The pattern, anchored at both ends of the name.
    whole: Regex,
    anywhere: Regex,
    /// They name the parts of the pattern that may not mean what its author meant.
    pub(crate) warnings: Vec<String>,
}

impl JavaRegex {
    /// Returns `None` if the pattern is invalid, or has a part that kavka lacks, such as look-around.
    pub fn new(pattern: &str) -> Option<Self> {
        Some(Self {
            anywhere: java_pattern::compile(pattern)?,
            whole: java_pattern::compile_whole(pattern)?,
            warnings: java_pattern::warnings(pattern),
        })
    }

    /// True if the whole name matches.
    pub fn matches(&self, name: &str) -> bool {
        self.whole.is_match(name.as_bytes())
    }

    /// Like `matches`, but returns `None` if Java's answer is not known, because `\b` here knows only ASCII.
    /// An example is `admin\b.*` on `adminé`. The caller must then refuse the name instead of trying its next
    /// rule.
    pub(crate) fn judge(&self, name: &str) -> Option<bool> {
        (!java_pattern::may_misjudge(&self.whole, name)).then(|| self.matches(name))
    }

    /// Replaces the first match, or all with `is_global`. Returns `None` if Java's result is not known, or
    /// the replacement is invalid. The loop is written by hand, because Java also replaces an empty match
    /// directly after another match, and the `regex` crate does not.
    pub fn replace(&self, name: &str, replacement: &str, is_global: bool) -> Option<String> {
        if java_pattern::may_misjudge(&self.anywhere, name) {
            return None;
        }
        let mut result = String::new();
        // `result` covers `name` up to `copied`, and the next search begins at `from`.
        let (mut copied, mut from) = (0, 0);
        while from <= name.len()
            && let Some(groups) = self.anywhere.captures_at(name.as_bytes(), from)
        {
            let found = groups.get(0)?;
            result += name.get(copied..found.start())?;
            result = with_replacement(result, replacement, &self.anywhere, &groups)?;
            copied = found.end();
            if !is_global {
                break;
            }
            // After an empty match, the search moves on by one character, or it would never end.
            let next_letter_bytes = name.get(copied..)?.chars().next().map_or(1, char::len_utf8);
            from = copied + if found.is_empty() { next_letter_bytes } else { 0 };
        }
        Some(result + name.get(copied..)?)
    }
}

/// Reads the `L` or `U` at the end of a mapping rule, and returns the change of case that it asks for.
pub(crate) fn case_change(flag: &str) -> Option<fn(&str) -> String> {
    match flag {
        "" => Some(str::to_owned),
        "L" => Some(str::to_lowercase),
        "U" => Some(str::to_uppercase),
        _ => None,
    }
}

/// Returns `result` followed by `replacement`, with Java's `\x`, `${name}` and `$1` resolved. A group that
/// took no part in the match stands for nothing. Returns `None` where Java would throw an exception.
fn with_replacement(
    mut result: String,
    mut replacement: &str,
    regex: &Regex,
    groups: &Captures<'_>,
) -> Option<String> {
    while let Some(position) = replacement.find(['\\', '$']) {
        result += &replacement[..position];
        let rest = &replacement[position + 1..];
        if replacement[position..].starts_with('\\') {
            let mut letters = rest.chars();
            result.push(letters.next()?);
            replacement = letters.as_str();
        } else if let Some(named) = rest.strip_prefix('{') {
            let (name, behind) = named.split_once('}')?;
            let number = regex.capture_names().position(|known| known == Some(name))?;
            result += group_text(groups, number)?;
            replacement = behind;
        } else if let Some((number, behind)) = split_group_number(rest, groups.len()) {
            result += group_text(groups, number)?;
            replacement = behind;
        } else {
            // Kafka keeps a `$` with an unknown number as text, but only if the pattern has a group besides
            // group 0, the whole match.
            let has_number = rest.starts_with(|letter: char| letter.is_ascii_digit());
            if !has_number || groups.len() == 1 {
                return None;
            }
            result.push('$');
            replacement = rest;
        }
    }
    Some(result + replacement)
}

/// Splits off the longest number that names a group. With the groups 0 to 2, `12x` is group 1 and `2x`.
fn split_group_number(text: &str, group_count: usize) -> Option<(usize, &str)> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    (1..=digits).rev().find_map(|end| {
        let number: usize = text[..end].parse().ok()?;
        (number < group_count).then_some((number, &text[end..]))
    })
}

fn group_text<'a>(groups: &Captures<'a>, number: usize) -> Option<&'a str> {
    match groups.get(number) {
        Some(group) => str::from_utf8(group.as_bytes()).ok(),
        None => Some(""),
    }
}

#[cfg(test)]
mod java_regex_test {
    use super::JavaRegex;

    #[test]
    fn group_without_a_match_inserts_nothing_and_an_unknown_one_fails() {
        let regex = JavaRegex::new(r"CN=(?<name>\p{L}+)(?:,OU=(?<unit>.*))?\Z").unwrap();
        assert!(regex.matches("CN=Jörg"));
        let replaced = |replacement| regex.replace("CN=Jörg", replacement, true);
        assert_eq!(replaced("${name}@${unit}$2").as_deref(), Some("Jörg@"));
        assert_eq!(replaced("${other}"), None);
    }
}
