//! Compiles the patterns of a JSON Schema once, and matches texts against them. Pure.
//!
//! Compiling and matching have budgets of their own, and are charged in advance, by the size limit. A pattern
//! that cannot be compiled within its budget is not checked.

use std::collections::HashMap;

use regex::{Regex, RegexBuilder};

use super::super::data::{Fallible, STEPS_MAX, Work};
use super::{Json, Node};

/// The limits on the size of a compiled regex. A larger one costs more work, so they are tried in turn.
const REGEX_SIZE_LIMITS: [usize; 4] = [1 << 14, 1 << 16, 1 << 18, 1 << 20];

pub(in super::super) struct Patterns {
    /// Beside each regex is its size limit. A pattern that cannot be compiled has `None`.
    compiled: HashMap<String, Option<(Regex, usize)>>,
}

impl Json {
    pub(in super::super) fn patterns(&self) -> &Patterns {
        self.patterns.get_or_init(|| {
            let (mut compiled, mut work) = (HashMap::new(), Work(STEPS_MAX));
            for node in &self.nodes {
                let Node::Rules(rules) = node else { continue };
                for pattern in rules.pattern.iter().chain(rules.pattern_properties.keys()) {
                    compiled
                        .entry(pattern.clone())
                        .or_insert_with(|| compile(pattern, &mut work));
                }
            }
            Patterns { compiled }
        })
    }
}

/// Returns `None` if the pattern is unsupported, too large or nested more than 24 deep.
fn compile(pattern: &str, work: &mut Work) -> Option<(Regex, usize)> {
    REGEX_SIZE_LIMITS.into_iter().find_map(|size| {
        work.spend(size + 256 * pattern.len()).ok()?;
        let mut builder = RegexBuilder::new(&translate(pattern)?);
        let regex = builder
            .nest_limit(24)
            .size_limit(size)
            .dfa_size_limit(size)
            .build();
        Some((regex.ok()?, size))
    })
}

impl Patterns {
    /// About the most memory that the regexes take.
    pub(in super::super) fn bytes(&self) -> usize {
        self.compiled.values().flatten().map(|(_, size)| 2 * size).sum()
    }

    /// Returns `None` if the pattern is not compiled.
    pub(super) fn matches(&self, pattern: &str, text: &str, work: &mut Work) -> Fallible<Option<bool>> {
        let Some(Some((regex, size))) = self.compiled.get(pattern) else {
            return Ok(None);
        };
        work.spend((size / 512).saturating_mul(text.len()))?;
        Ok(Some(regex.is_match(text)))
    }
}

/// Rewrites a pattern from JavaScript's dialect, which JSON Schema uses, into that of the crate `regex`.
/// Returns `None` for what it cannot rewrite.
fn translate(pattern: &str) -> Option<String> {
    // In a class of `regex`, `--` subtracts a set, and a leading `]` does not close the class.
    if ["--", "[]", "[^]"].iter().any(|mark| pattern.contains(mark)) {
        return None;
    }
    let (mut out, mut letters, mut is_in_class) = (String::new(), pattern.chars(), false);
    while let Some(letter) = letters.next() {
        match letter {
            '\\' => match letters.next()? {
                'd' => out.push_str("[0-9]"),
                'D' => out.push_str("[^0-9]"),
                'w' => out.push_str("[0-9A-Za-z_]"),
                'W' => out.push_str("[^0-9A-Za-z_]"),
                's' => out.push_str(r"[\t-\r\p{Z}\x{feff}]"),
                'S' => out.push_str(r"[^\t-\r\p{Z}\x{feff}]"),
                'b' if !is_in_class => out.push_str(r"(?-u:\b)"),
                // JavaScript reads these as a backspace and as plain letters, and `regex` does not.
                'b' | 'a' | 'A' | 'z' => return None,
                // With the backslash, `regex` would read a word boundary.
                sign @ ('<' | '>') => out.push(sign),
                other => out.extend(['\\', other]),
            },
            // `regex` nests and combines classes with these signs.
            '[' | '&' | '~' if is_in_class => out.extend(['\\', letter]),
            _ => {
                is_in_class = letter == '[' || (is_in_class && letter != ']');
                out.push(letter);
            }
        }
    }
    Some(out)
}
