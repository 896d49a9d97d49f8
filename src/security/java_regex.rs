//! Matches and replaces as `java.util.regex` does, for the rules that map names to principals. Pure.

use regex::bytes::{Captures, Regex};

use crate::config::java::java_pattern;

#[derive(Debug)]
pub struct JavaRegex {
    whole: Regex,
    anywhere: Regex,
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

    /// Like `matches`, but returns `None` if Java's answer is not known. No later rule may map such a name.
    pub(crate) fn judge(&self, name: &str) -> Option<bool> {
        (!java_pattern::may_misjudge(&self.whole, name)).then(|| self.matches(name))
    }

    /// Replaces the first match, or all with `is_global`. Returns `None` if Java's result is not known, or
    /// the replacement is invalid. Unlike the crate, Java also replaces an empty match directly after another
    /// match.
    pub fn replace(&self, name: &str, replacement: &str, is_global: bool) -> Option<String> {
        if java_pattern::may_misjudge(&self.anywhere, name) {
            return None;
        }
        let (mut result, mut copied, mut from) = (String::new(), 0, 0);
        while from <= name.len()
            && let Some(groups) = self.anywhere.captures_at(name.as_bytes(), from)
        {
            let found = groups.get(0)?;
            result += name.get(copied..found.start())?;
            expand(replacement, &self.anywhere, &groups, &mut result)?;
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
pub fn case_change(flag: &str) -> Option<fn(&str) -> String> {
    match flag {
        "" => Some(str::to_owned),
        "L" => Some(str::to_lowercase),
        "U" => Some(str::to_uppercase),
        _ => None,
    }
}

/// Appends `replacement` to `result`, with Java's `\x`, `${name}` and `$1` resolved. A group that took no
/// part in the match stands for nothing. Returns `None` where Java would throw an exception.
fn expand(mut replacement: &str, regex: &Regex, groups: &Captures<'_>, result: &mut String) -> Option<()> {
    while let Some(position) = replacement.find(['\\', '$']) {
        *result += &replacement[..position];
        let rest = &replacement[position + 1..];
        let group;
        if replacement[position..].starts_with('\\') {
            let mut letters = rest.chars();
            result.push(letters.next()?);
            (group, replacement) = (None, letters.as_str());
        } else if let Some(named) = rest.strip_prefix('{') {
            let (name, behind) = named.split_once('}')?;
            let number = regex.capture_names().position(|known| known == Some(name))?;
            (group, replacement) = (groups.get(number), behind);
        } else {
            // The longest number that names a group counts. Kafka keeps any other number as text.
            let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
            let mut numbers = (1..=digits)
                .rev()
                .filter_map(|end| Some((rest[..end].parse::<usize>().ok()?, end)));
            (group, replacement) = match numbers.find(|(number, _)| *number < groups.len()) {
                Some((number, end)) => (groups.get(number), &rest[end..]),
                // A `$` without a number is an error, and so is an unknown number if the pattern has no
                // group.
                None if digits == 0 || groups.len() == 1 => return None,
                None => {
                    result.push('$');
                    (None, rest)
                }
            };
        }
        *result += str::from_utf8(group.map_or(&[], |group| group.as_bytes())).ok()?;
    }
    *result += replacement;
    Some(())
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
