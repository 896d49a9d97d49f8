//! Matches and replaces as `java.util.regex` does, for the rules that map names to principals. Pure.

use regex::bytes::{Captures, Regex, RegexBuilder};

#[derive(Debug)]
pub struct JavaRegex {
    whole: Regex,
    anywhere: Regex,
}

impl JavaRegex {
    /// Returns `None` if the pattern is invalid, or has look-around or a back reference.
    pub fn new(pattern: &str) -> Option<Self> {
        // The crate is built without Unicode's tables, so `(?i)` and `\b` compile only for bytes.
        let compile = |expression: &str| {
            Regex::new(expression)
                .or_else(|_| RegexBuilder::new(expression).unicode(false).build())
                .ok()
        };
        let expression = from_java(pattern);
        Some(Self {
            anywhere: compile(&expression)?,
            whole: compile(&format!(r"\A(?:{expression})\z"))?,
        })
    }

    /// True if the whole name matches.
    pub fn matches(&self, name: &str) -> bool {
        self.whole.is_match(name.as_bytes())
    }

    /// Unlike the crate, Java also replaces an empty match that directly follows another match.
    pub fn replace(&self, name: &str, replacement: &str, is_global: bool) -> Option<String> {
        let (mut result, mut copied, mut from) = (String::new(), 0, 0);
        while from <= name.len()
            && let Some(groups) = self.anywhere.captures_at(name.as_bytes(), from)
        {
            let found = groups.get(0)?;
            result += name.get(copied..found.start())?;
            expand(replacement, &groups, &mut result)?;
            copied = found.end();
            if !is_global {
                break;
            }
            let next_letter_bytes = name.get(copied..)?.chars().next().map_or(1, char::len_utf8);
            from = copied + if found.is_empty() { next_letter_bytes } else { 0 };
        }
        Some(result + name.get(copied..)?)
    }
}

/// Reads the flag at the end of a rule.
pub fn case_change(flag: &str) -> Option<fn(&str) -> String> {
    match flag {
        "" => Some(str::to_owned),
        "L" => Some(str::to_lowercase),
        "U" => Some(str::to_uppercase),
        _ => None,
    }
}

/// Rewrites the escapes that Java reads differently. Its classes hold only ASCII.
fn from_java(mut pattern: &str) -> String {
    const CLASSES: [(&str, &str); 13] = [
        ("d", "digit"),
        ("D", "^digit"),
        ("s", "space"),
        ("S", "^space"),
        ("w", "word"),
        ("W", "^word"),
        ("p{Alpha}", "alpha"),
        ("p{Alnum}", "alnum"),
        ("p{Digit}", "digit"),
        ("p{Lower}", "lower"),
        ("p{Upper}", "upper"),
        ("p{Punct}", "punct"),
        ("p{XDigit}", "xdigit"),
    ];
    let mut expression = String::new();
    while let Some((before, escape)) = pattern.split_once('\\') {
        expression += before;
        if let Some((java, class)) = CLASSES.iter().find(|(java, _)| escape.starts_with(java)) {
            expression += &format!("[[:{class}:]]");
            pattern = &escape[java.len()..];
        } else if let Some(quoted) = escape.strip_prefix('Q') {
            let (literal, rest) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            expression += &regex::escape(literal);
            pattern = rest;
        } else {
            let mut letters = escape.chars();
            expression.extend((!escape.starts_with(['<', '>'])).then_some('\\'));
            expression.extend(letters.next());
            pattern = letters.as_str();
        }
    }
    expression + pattern
}

fn expand(mut replacement: &str, groups: &Captures<'_>, result: &mut String) -> Option<()> {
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
            (group, replacement) = (Some(groups.name(name)?), behind);
        } else {
            // The longest number that names a group counts. Kafka keeps any other number as text.
            let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
            let mut numbers = (1..=digits)
                .rev()
                .filter_map(|end| Some((rest[..end].parse::<usize>().ok()?, end)));
            (group, replacement) = match numbers.find(|(number, _)| *number < groups.len()) {
                Some((number, end)) => (groups.get(number), &rest[end..]),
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
