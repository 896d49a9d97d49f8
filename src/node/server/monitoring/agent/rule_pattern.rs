//! The pattern of a rule in the file of the Prometheus JMX agent, and the texts into which its groups are
//! inserted. Pure.
//!
//! A pattern is looked for in `domain<key=value, ...><>attribute: value`.

use std::ops::Range;

use regex::bytes::Regex;

use kavka_config::java::java_pattern;

/// A pattern with look-around gives up after this many steps back.
const BACKTRACKING_MAX: usize = 200_000;

/// The place of each group in the text. Group 0 is all of it.
pub(super) type Groups = Vec<Option<Range<usize>>>;

/// The pattern needed too many steps for a text.
#[derive(Debug)]
pub(super) struct GaveUp;

pub(super) struct RulePattern {
    /// It ignores look-around, so it may match more than `exact`. But it sorts out most texts quickly.
    quick: Regex,
    /// Only a pattern with look-around has this.
    exact: Option<fancy_regex::Regex>,
    /// The part of the pattern before the colon, such as `Count` of `Count: 1.*`. Only for an attribute that
    /// this part matches can the value decide whether the whole pattern matches. It is `None` if the pattern
    /// looks at no value.
    before_value: Option<Regex>,
}

impl RulePattern {
    /// Returns `None` if the pattern is invalid, or has a part that kavka lacks, such as a back reference.
    pub(super) fn new(pattern: &str) -> Option<Self> {
        let (quick, exact) = java_pattern::compile_with_look_around(&format!("^.*(?:{pattern}).*$"))?;
        let build = |exact: String| {
            let mut builder = fancy_regex::RegexBuilder::new(&exact);
            builder.backtrack_limit(BACKTRACKING_MAX).build().ok()
        };
        let exact = match exact {
            Some(exact) => Some(build(exact)?),
            None => None,
        };
        Some(Self {
            quick,
            exact,
            before_value: part_before_value(pattern),
        })
    }

    /// True if another value in `text` might change whether the pattern matches.
    pub(super) fn may_test_value(&self, text: &str) -> bool {
        self.before_value
            .as_ref()
            .is_some_and(|before| before.is_match(text.as_bytes()))
    }

    pub(super) fn groups_in(&self, text: &str) -> Result<Option<Groups>, GaveUp> {
        if !self.quick.is_match(text.as_bytes()) {
            return Ok(None);
        }
        let Some(exact) = &self.exact else {
            let found = self.quick.captures(text.as_bytes());
            return Ok(found.map(|found| found.iter().map(|group| Some(group?.range())).collect()));
        };
        let found = exact.captures(text).map_err(|_| GaveUp)?;
        Ok(found.map(|found| found.iter().map(|group| Some(group?.range())).collect()))
    }

    /// Reads `$1`, `${name}` and `\$` as Java does. It returns `None` if the pattern lacks such a group.
    pub(super) fn template(&self, text: &str) -> Option<Template> {
        let (mut pieces, mut letters) = (Vec::new(), text.chars().peekable());
        let is_group = |number: &usize| *number < self.quick.captures_len();
        let digit = |letter: &char| letter.to_digit(10).map(|digit| digit as usize);
        while let Some(letter) = letters.next() {
            let piece = match letter {
                '\\' => Piece::Letter(letters.next()?),
                '$' if letters.peek() == Some(&'{') => {
                    letters.next();
                    let name: String = letters.by_ref().take_while(|letter| *letter != '}').collect();
                    Piece::Group(
                        self.quick
                            .capture_names()
                            .position(|known| known == Some(&name))?,
                    )
                }
                '$' => {
                    let mut number = digit(&letters.next()?).filter(is_group)?;
                    // The longest number that names a group counts. With only two groups, `$12` is group 1
                    // and then the letter `2`.
                    while let Some(longer) = letters.peek().and_then(digit).map(|next| number * 10 + next)
                        && is_group(&longer)
                    {
                        number = longer;
                        letters.next();
                    }
                    Piece::Group(number)
                }
                _ => Piece::Letter(letter),
            };
            pieces.push(piece);
        }
        Some(Template(pieces))
    }
}

fn part_before_value(pattern: &str) -> Option<Regex> {
    // Any colon other than that of `(?:` may be the one before the value.
    let colons = pattern.match_indices(':').map(|(at, _)| at);
    let colons = Vec::from_iter(colons.filter(|at| !pattern[..*at].ends_with("(?")));
    // The empty pattern finds every attribute. It stands in where the part before the value is unclear.
    let every_attribute = || java_pattern::compile("");
    match colons[..] {
        [] => None,
        [at] if pattern[at + 1..].trim().is_empty() => None,
        [at] => java_pattern::compile(&pattern[..at]).or_else(every_attribute),
        _ => every_attribute(),
    }
}

enum Piece {
    Letter(char),
    Group(usize),
}

pub(super) struct Template(Vec<Piece>);

impl Template {
    /// Returns the template with the `groups` of `text` inserted. It also raises `read_to` to the end of each
    /// inserted group, from which the caller learns whether the result depends on the attribute's value.
    pub(super) fn fill(&self, text: &str, groups: &Groups, read_to: &mut usize) -> String {
        let mut filled = String::new();
        for piece in &self.0 {
            match piece {
                Piece::Letter(letter) => filled.push(*letter),
                Piece::Group(number) => {
                    let place = groups.get(*number).cloned().flatten().unwrap_or_default();
                    *read_to = place.end.max(*read_to);
                    filled.push_str(text.get(place).unwrap_or_default());
                }
            }
        }
        filled
    }
}
