//! Compiles a pattern of `java.util.regex` with the crate `regex`, whose syntax differs in many details.
//!
//! Pure. Patterns decide which principal a client gets, so each part is written anew in a form that can mean
//! only one thing, and a part that is not known here is refused. For example, `(?i)a\d` becomes
//! `[\x{61}-\x{61}aA][[0-9]]`.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use regex::bytes::{Regex, RegexBuilder};

/// A counted repetition of a class such as `\p{L}` needs more than the crate allows by default.
const SIZE_MAX_BYTES: usize = 64 << 20;

/// The name of a class, its members, and its members with the flag `U` or the prefix `Is`.
const POSIX_CLASSES: [(&str, &str, &str); 14] = [
    ("Lower", "a-z", r"\p{Lowercase}"),
    ("Upper", "A-Z", r"\p{Uppercase}"),
    ("ASCII", r"\x00-\x7f", r"\x00-\x7f"),
    ("Alpha", "a-zA-Z", r"\p{Alphabetic}"),
    ("Digit", "0-9", r"\p{Nd}"),
    ("Alnum", "0-9a-zA-Z", r"\p{Alphabetic}\p{Nd}"),
    ("Punct", "[:punct:]", r"\p{P}"),
    ("Graph", "[:graph:]", r"^\p{Z}\p{Cc}\p{Cn}"),
    ("Print", "[:print:]", r"^\p{Zl}\p{Zp}\p{Cc}\p{Cn}"),
    ("Blank", r" \t", r"\p{Zs}\t"),
    ("Cntrl", "[:cntrl:]", r"\p{Cc}"),
    ("XDigit", "0-9a-fA-F", r"\p{Nd}\p{Hex_Digit}"),
    ("Space", "[:space:]", r"\p{White_Space}"),
    (
        "Word",
        "[:word:]",
        r"\p{Alphabetic}\p{M}\p{Nd}\p{Pc}\p{Join_Control}",
    ),
];

/// The names that follow `Is`, in lower case and without underscores.
const BINARY_PROPERTIES: [(&str, &str); 12] = [
    ("alphabetic", r"\p{Alphabetic}"),
    ("assigned", r"\P{Cn}"),
    ("control", r"\p{Cc}"),
    ("hexdigit", r"\p{Nd}\p{Hex_Digit}"),
    ("ideographic", r"\p{Ideographic}"),
    ("joincontrol", r"\p{Join_Control}"),
    ("letter", r"\p{L}"),
    ("lowercase", r"\p{Lowercase}"),
    ("punctuation", r"\p{P}"),
    ("titlecase", r"\p{Lt}"),
    ("uppercase", r"\p{Uppercase}"),
    ("whitespace", r"\p{White_Space}"),
];

const JAVA_CLASSES: [(&str, &str); 15] = [
    ("LD", r"\p{L}\p{Nd}"),
    ("L1", r"\x00-\xff"),
    ("all", ANY),
    ("javaAlphabetic", r"\p{Alphabetic}"),
    ("javaDefined", r"\P{Cn}"),
    ("javaDigit", r"\p{Nd}"),
    ("javaISOControl", r"\p{Cc}"),
    ("javaIdeographic", r"\p{Ideographic}"),
    ("javaLetter", r"\p{L}"),
    ("javaLetterOrDigit", r"\p{L}\p{Nd}"),
    ("javaLowerCase", r"\p{Lowercase}"),
    ("javaSpaceChar", r"\p{Z}"),
    ("javaTitleCase", r"\p{Lt}"),
    ("javaUpperCase", r"\p{Uppercase}"),
    ("javaWhitespace", r"\t-\r\x1c-\x1f[\p{Z}&&[^\xa0\u2007\u202f]]"),
];

const ANY: &str = r"\x00-\x{10ffff}";
const VERTICAL_SPACE: &str = r"\n-\r\x85\u2028\u2029";
const HORIZONTAL_SPACE: &str = r"\t\p{Zs}\u180e";
/// The translation of a class calls itself for a class within it, so this bounds the stack.
const CLASS_DEPTH_MAX: usize = 32;
const OUTERMOST_DEPTH: usize = 0;

const LOOK_AROUND: [&str; 4] = ["?=", "?!", "?<=", "?<!"];
const BOUNDARY: &str = r"(?-u:\b)";
const NO_BOUNDARY: &str = r"(?-u:\B)";
/// The characters beyond ASCII that Java's `\b` may count as parts of a word. The crate is built without the
/// tables for that, so its `\b` does not.
static WORD_BEYOND_ASCII: LazyLock<Option<Regex>> =
    LazyLock::new(|| build(r"[\p{Alphabetic}\p{M}\p{Nd}\p{Pc}\p{Join_Control}&&[^\x00-\x7f]]"));

// The warnings. Each continues the words "The pattern ...".
pub const POSSESSIVE: &str = "has a possessive repetition, which kavka runs as a greedy one, so it may match \
    names that it does not match in Apache Kafka";
const BRACKETED_NAME: &str = "has [[:name:]], which is a list of letters, as in Java, and not a POSIX \
    class; write a class as \\p{Alpha}";
const UNICODE_FLAG: &str = "has the flag U, which selects Unicode's classes, as in Java, and makes no \
    repetition reluctant; write those as *?";

/// Returns an expression that finds the pattern anywhere in a text, or `None` if kavka cannot run it.
pub fn compile(pattern: &str) -> Option<Regex> {
    build(&translate(pattern)?.expression)
}

/// Like [`compile`], for an expression that matches only a whole text.
pub fn compile_whole(pattern: &str) -> Option<Regex> {
    let expression = translate(pattern)?.expression;
    build(&format!(r"\A(?:{expression})\z"))
}

/// Like [`compile`], but the pattern may have look-around, which the crate `regex` cannot run. Returns:
///
/// - a `Regex` that ignores the look-around, and so may match too much;
/// - the exact expression for the crate `fancy-regex`, or `None` if the pattern has no look-around.
pub fn compile_with_look_around(pattern: &str) -> Option<(Regex, Option<String>)> {
    let allows_look_around = true;
    let exact = translate_with(pattern, allows_look_around)?.expression;
    let mut loose = exact.clone();
    for opening in LOOK_AROUND {
        // `(?=x)` becomes `(?:|x)`, which can match the empty text and so never fails. The `x` stays, so that
        // the groups keep their numbers.
        loose = loose.replace(&format!("({opening}"), "(?:|");
    }
    let has_look_around = loose != exact;
    Some((build(&loose)?, has_look_around.then_some(exact)))
}

/// True if Java might match this text otherwise than the compiled pattern, whose `\b` and `\B` know only
/// ASCII. That needs a pattern with such a boundary, a text with a letter or digit beyond ASCII, and a match
/// once the boundaries are ignored: `admin\b.*` on `adminé` is an example.
pub fn may_misjudge(regex: &Regex, text: &str) -> bool {
    let expression = regex.as_str();
    let has_boundary = expression.contains(BOUNDARY) || expression.contains(NO_BOUNDARY);
    // An expression that could not be built counts as a match, which is the cautious answer.
    let may_match = |regex: Option<&Regex>| regex.is_none_or(|regex| regex.is_match(text.as_bytes()));
    if !has_boundary || !may_match(WORD_BEYOND_ASCII.as_ref()) {
        return false;
    }
    let without_boundaries = build(&expression.replace(BOUNDARY, "(?:)").replace(NO_BOUNDARY, "(?:)"));
    may_match(without_boundaries.as_ref())
}

/// Returns a warning for each kind of part that may not mean what the pattern's author meant.
pub fn warnings(pattern: &str) -> Vec<String> {
    let Some(translation) = translate(pattern) else {
        return Vec::new();
    };
    let warnings = translation.warnings.iter();
    warnings
        .map(|warning| format!("The pattern {pattern} {warning}."))
        .collect()
}

pub fn has_possessive_repetition(pattern: &str) -> bool {
    translate(pattern).is_some_and(|translation| translation.warnings.contains(POSSESSIVE))
}

fn build(expression: &str) -> Option<Regex> {
    RegexBuilder::new(expression)
        .size_limit(SIZE_MAX_BYTES)
        .build()
        .ok()
}

struct PatternTranslation {
    /// In the syntax of the crate.
    expression: String,
    warnings: BTreeSet<&'static str>,
}

fn translate(pattern: &str) -> Option<PatternTranslation> {
    let allows_look_around = false;
    translate_with(pattern, allows_look_around)
}

fn translate_with(pattern: &str, allows_look_around: bool) -> Option<PatternTranslation> {
    let pattern = without_quoting(pattern);
    let mut translator = PatternTranslator {
        rest: &pattern,
        allows_look_around,
        flags: String::new(),
        outer_flags: Vec::new(),
        warnings: BTreeSet::new(),
    };
    let mut expression = String::new();
    while let Some(character) = translator.next_character() {
        expression += &translator.part(character)?;
    }
    let has_unclosed_group = !translator.outer_flags.is_empty();
    if has_unclosed_group {
        return None;
    }
    Some(PatternTranslation {
        expression,
        warnings: translator.warnings,
    })
}

/// Replaces each `\Q...\E` by escapes, so that `\Qa.\E+` becomes `\x{61}\x{2e}+`.
fn without_quoting(mut pattern: &str) -> String {
    let mut result = String::new();
    while let Some((before, escape)) = pattern.split_once('\\') {
        result += before;
        let mut characters = escape.chars();
        match characters.next() {
            Some('Q') => {
                let quoted = characters.as_str();
                let (literal, rest) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
                result.extend(literal.chars().map(escaped));
                pattern = rest;
            }
            character => {
                result.push('\\');
                result.extend(character);
                pattern = characters.as_str();
            }
        }
    }
    result + pattern
}

fn escaped(character: char) -> String {
    format!(r"\x{{{:x}}}", u32::from(character))
}

enum PatternAtom {
    Character(char),
    /// The text has its own brackets, so it can stand alone or within another class.
    Class(String),
}

/// Its methods consume what they read from `rest`. Those that translate return `None` to refuse the pattern.
struct PatternTranslator<'a> {
    rest: &'a str,
    allows_look_around: bool,
    /// The letters of the flags in force: `i` ignores case, `u` does so beyond ASCII too, `U` selects
    /// Unicode's classes, `m` lets `^` and `$` match at each line, `s` lets `.` match line breaks, `d` knows
    /// only `\n` as a line break, and `x` allows white space and comments.
    flags: String,
    /// The flags that return at the end of each open group.
    outer_flags: Vec<String>,
    /// The texts of the warnings that the pattern has earned so far.
    warnings: BTreeSet<&'static str>,
}

impl<'a> PatternTranslator<'a> {
    fn has_flag(&self, flag: char) -> bool {
        self.flags.contains(flag)
    }

    fn skip_comments(&mut self) {
        while self.has_flag('x') {
            self.rest = self
                .rest
                .trim_start_matches([' ', '\t', '\n', '\u{b}', '\u{c}', '\r']);
            if !self.rest.starts_with('#') {
                break;
            }
            self.rest = self
                .rest
                .trim_start_matches(|character: char| !matches!(character, '\n' | '\r'));
        }
    }

    fn next_character(&mut self) -> Option<char> {
        self.skip_comments();
        self.raw_character()
    }

    /// Like `next_character`, but it skips no white space or comment.
    fn raw_character(&mut self) -> Option<char> {
        let mut characters = self.rest.chars();
        let character = characters.next()?;
        self.rest = characters.as_str();
        Some(character)
    }

    /// Consumes `prefix` if it comes next, and says whether it did.
    fn consume(&mut self, prefix: &str) -> bool {
        let rest = self.rest.strip_prefix(prefix);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    /// Consumes the text up to and including `end`, and returns it without `end`.
    fn consume_until(&mut self, end: char) -> Option<&'a str> {
        let (text, rest) = self.rest.split_once(end)?;
        self.rest = rest;
        Some(text)
    }

    /// Translates the part that begins with `character`, outside of any class.
    fn part(&mut self, character: char) -> Option<String> {
        let fixed = match character {
            '(' => return self.group(),
            ')' => {
                self.flags = self.outer_flags.pop()?;
                ")"
            }
            '[' => return self.class(OUTERMOST_DEPTH),
            '*' | '+' | '?' => return Some(self.repetition(character.to_string())),
            '{' => {
                let counts = self.consume_until('}')?;
                let is_valid = counts.bytes().all(|byte| byte.is_ascii_digit() || byte == b',');
                if !is_valid {
                    return None;
                }
                return Some(self.repetition(format!("{{{counts}}}")));
            }
            '|' => "|",
            '.' if self.has_flag('s') => "(?s:.)",
            '.' if self.has_flag('d') => ".",
            '.' => r"[^\n\r\x85\u2028\u2029]",
            // The crate's flag `R` makes `\r` end a line too.
            '^' if self.has_flag('m') => "(?mR:^)",
            '$' if self.has_flag('m') => "(?mR:$)",
            '^' => r"\A",
            // Java also matches before a line break that ends the text, which would need a look-ahead.
            '$' => r"\z",
            '\\' => match self.escape_outside_class() {
                Some(fixed) => fixed,
                None => return self.atom_as_class(character),
            },
            _ => return self.atom_as_class(character),
        };
        Some(fixed.to_owned())
    }

    /// After a backslash, translates an escape that cannot stand in a class. Any other is left in `rest`.
    fn escape_outside_class(&mut self) -> Option<&'static str> {
        let fixed = match self.rest.chars().next()? {
            'z' | 'Z' => r"\z",
            'A' => r"\A",
            'R' => r"(?:\r\n|[\n-\r\x85\u2028\u2029])",
            'b' => BOUNDARY,
            'B' => NO_BOUNDARY,
            _ => return None,
        };
        self.raw_character();
        Some(fixed)
    }

    /// Even a single character becomes a class, so that it can hold both cases under the flag `i`.
    fn atom_as_class(&mut self, character: char) -> Option<String> {
        Some(match self.atom(character)? {
            PatternAtom::Character(character) => format!("[{}]", self.range(character, character)?),
            PatternAtom::Class(class) => class,
        })
    }

    /// The crate has no possessive repetition, so that becomes a greedy one.
    fn repetition(&mut self, mut text: String) -> String {
        self.skip_comments();
        if self.consume("+") {
            self.warnings.insert(POSSESSIVE);
        } else if self.consume("?") {
            text.push('?');
        }
        text
    }

    /// Translates the opening of a group, whose `(` has been read.
    fn group(&mut self) -> Option<String> {
        self.outer_flags.push(self.flags.clone());
        if self.allows_look_around
            && let Some(opening) = LOOK_AROUND
                .into_iter()
                .find(|opening| self.rest.starts_with(*opening))
        {
            self.consume(opening);
            return Some(format!("({opening}"));
        }
        if self.consume("?<") || self.consume("?P<") {
            let name = self.consume_until('>')?;
            let is_name = name
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
            return is_name.then(|| format!("(?<{name}>"));
        }
        if !self.consume("?") {
            return Some("(".to_owned());
        }
        self.inline_flags()
    }

    /// Reads the flags after `(?`. `(?i-s:` sets them for a new group, and `(?i-s)` for the rest of the
    /// present one. They are not passed on to the crate, because each later part is translated according to
    /// them.
    fn inline_flags(&mut self) -> Option<String> {
        let mut is_on = true;
        loop {
            match self.next_character()? {
                ':' => return Some("(?:".to_owned()),
                ')' => {
                    // No group was opened after all, so the flags that `group` has saved do not return.
                    self.outer_flags.pop()?;
                    return Some(String::new());
                }
                '-' => is_on = false,
                flag if !"idmsuxU".contains(flag) => return None,
                flag if is_on => {
                    if flag == 'U' {
                        self.warnings.insert(UNICODE_FLAG);
                    }
                    self.flags.push(flag);
                }
                flag => self.flags.retain(|other| other != flag),
            }
        }
    }

    /// Translates a class whose opening bracket has been read.
    fn class(&mut self, depth: usize) -> Option<String> {
        if depth > OUTERMOST_DEPTH && begins_with_posix_name(self.rest) {
            self.warnings.insert(BRACKETED_NAME);
        }
        let negation = if self.consume("^") { "^" } else { "" };
        // `&&` intersects operands, as in `[a-z&&[^m]]`. A `]` before any member is itself a member.
        let (mut operands, mut members) = (Vec::new(), String::new());
        loop {
            match self.next_character()? {
                ']' if !operands.is_empty() || !members.is_empty() => break,
                '[' if depth == CLASS_DEPTH_MAX => return None,
                '[' => members += &self.class(depth + 1)?,
                '&' if self.consume("&") => operands.push(std::mem::take(&mut members)),
                character => members += &self.member(character)?,
            }
        }
        operands.push(members);
        operands.retain(|members| !members.is_empty());
        (!operands.is_empty()).then(|| format!("[{negation}{}]", operands.join("&&")))
    }

    /// Translates one member of a class: a character, a range such as `a-z`, or a class such as `\d`.
    fn member(&mut self, character: char) -> Option<String> {
        let first = match self.atom(character)? {
            PatternAtom::Character(first) => first,
            PatternAtom::Class(class) => return Some(class),
        };
        self.skip_comments();
        // A `-` before a bracket is a member itself.
        let is_dash_literal = self.rest.starts_with("-]") || self.rest.starts_with("-[");
        if is_dash_literal || !self.rest.starts_with('-') {
            return self.range(first, first);
        }
        self.consume("-");
        let character = self.next_character()?;
        match self.atom(character)? {
            PatternAtom::Character(last) => self.range(first, last),
            PatternAtom::Class(_) => None,
        }
    }

    /// Returns the range as members of a class, with both cases under the flag `i`. That concerns only ASCII,
    /// unless `u` or `U` is set too. The crate is built without tables of cases, so a range beyond ASCII is
    /// then refused.
    fn range(&self, first: char, last: char) -> Option<String> {
        let mut members = format!("{}-{}", escaped(first), escaped(last));
        if self.has_flag('i') {
            if !last.is_ascii() && (self.has_flag('u') || self.has_flag('U')) {
                return None;
            }
            // No ASCII letter comes after `z`, so a long range is not walked to its end.
            for character in (first..=last.min('z')).filter(char::is_ascii_alphabetic) {
                members.extend([character.to_ascii_lowercase(), character.to_ascii_uppercase()]);
            }
        }
        Some(members)
    }

    /// Reads the character, escape or class such as `\d` that begins with `character`.
    fn atom(&mut self, character: char) -> Option<PatternAtom> {
        if character != '\\' {
            return Some(PatternAtom::Character(character));
        }
        let character = self.raw_character()?;
        let members = match character.to_ascii_lowercase() {
            'd' => posix_class("Digit", self.has_flag('U'))?.to_owned(),
            's' => posix_class("Space", self.has_flag('U'))?.to_owned(),
            'w' => posix_class("Word", self.has_flag('U'))?.to_owned(),
            'h' => HORIZONTAL_SPACE.to_owned(),
            'v' => VERTICAL_SPACE.to_owned(),
            'p' => self.property()?,
            _ => return self.escaped_character(character).map(PatternAtom::Character),
        };
        // `\D` is the opposite of `\d`, and so on.
        let negation = if character.is_ascii_uppercase() { "^" } else { "" };
        Some(PatternAtom::Class(format!("[{negation}[{members}]]")))
    }

    fn escaped_character(&mut self, character: char) -> Option<char> {
        char::from_u32(match character {
            't' => 0x09,
            'n' => 0x0a,
            'r' => 0x0d,
            'f' => 0x0c,
            'a' => 0x07,
            'e' => 0x1b,
            // A control character, such as `\cA` for the code 1.
            'c' => u32::from(self.raw_character()?) ^ 0x40,
            // An octal number of at most 0377, so a third digit counts only after a first one up to 3.
            '0' => {
                let most = if self.rest.starts_with(['0', '1', '2', '3']) {
                    3
                } else {
                    2
                };
                let digits = self.rest.chars().take(most).take_while(|digit| digit.is_digit(8));
                self.number(digits.count(), 8)?
            }
            'x' if self.consume("{") => u32::from_str_radix(self.consume_until('}')?, 16).ok()?,
            'x' => self.number(2, 16)?,
            'u' => match self.number(4, 16)? {
                // The first half of a surrogate pair.
                high @ 0xd800..0xdc00 if self.consume(r"\u") => {
                    let units = [high as u16, self.number(4, 16)? as u16];
                    return char::decode_utf16(units).next()?.ok();
                }
                code => code,
            },
            // Any other escape of a letter or digit, such as a back reference, is unknown here.
            other if other.is_ascii_alphanumeric() => return None,
            other => u32::from(other),
        })
    }

    fn number(&mut self, digits: usize, radix: u32) -> Option<u32> {
        let (number, rest) = self.rest.split_at_checked(digits)?;
        self.rest = rest;
        u32::from_str_radix(number, radix).ok()
    }

    /// Returns the members of the class that follows `\p`.
    fn property(&mut self) -> Option<String> {
        let name = match self.raw_character()? {
            '{' => self.consume_until('}')?.to_owned(),
            character => character.to_string(),
        };
        let members = property_members(&name, self.has_flag('U'))?;
        if !self.has_flag('i') {
            return Some(members);
        }
        // With the flag `i`, a class of one case holds all cases.
        let of_all_cases = match members.as_str() {
            "a-z" | "A-Z" => "a-zA-Z",
            r"\p{Ll}" | r"\p{Lu}" | r"\p{Lt}" => r"\p{LC}",
            r"\p{Lowercase}" | r"\p{Uppercase}" => r"\p{Cased}",
            other => other,
        };
        Some(of_all_cases.to_owned())
    }
}

/// The members of `\p{name}`, where the name is like `sc=Greek`, `IsGreek` or `Lu`. `has_unicode_flag` is
/// `U`.
fn property_members(name: &str, has_unicode_flag: bool) -> Option<String> {
    if let Some((kind, value)) = name.split_once('=') {
        let is_unicode = false;
        return match kind.to_ascii_lowercase().as_str() {
            "sc" | "script" => script(value),
            "gc" | "general_category" => named_class(value, is_unicode),
            _ => None,
        };
    }
    if let Some(name) = name.strip_prefix("Is") {
        let is_unicode = true;
        return binary_property(name)
            .or_else(|| named_class(name, is_unicode))
            .or_else(|| script(name));
    }
    named_class(name, has_unicode_flag)
}

/// True for a text such as `:alpha:]` or `:^alpha:]`.
fn begins_with_posix_name(text: &str) -> bool {
    let Some((name, _)) = text.strip_prefix(':').and_then(|rest| rest.split_once(":]")) else {
        return false;
    };
    let name = name.trim_start_matches('^');
    POSIX_CLASSES
        .iter()
        .any(|(known, ..)| known.eq_ignore_ascii_case(name))
}

fn posix_class(name: &str, is_unicode: bool) -> Option<&'static str> {
    let (_, ascii, unicode) = POSIX_CLASSES
        .into_iter()
        .find(|(known, ..)| known.eq_ignore_ascii_case(name))?;
    Some(if is_unicode { unicode } else { ascii })
}

fn binary_property(name: &str) -> Option<String> {
    let name = name.to_ascii_lowercase().replace('_', "");
    let (_, members) = BINARY_PROPERTIES.into_iter().find(|(known, _)| *known == name)?;
    Some(members.to_owned())
}

fn named_class(name: &str, is_unicode: bool) -> Option<String> {
    if let Some(members) = posix_class(name, is_unicode) {
        return Some(members.to_owned());
    }
    if let Some((_, members)) = JAVA_CLASSES.into_iter().find(|(known, _)| *known == name) {
        return Some(members.to_owned());
    }
    // What remains is a general category of Unicode, such as `L` or `Lu`.
    let is_category = match name.as_bytes() {
        b"LC" => true,
        [major] => b"CLMNPSZ".contains(major),
        [major, minor] => b"CLMNPSZ".contains(major) && minor.is_ascii_lowercase(),
        _ => false,
    };
    // Without `gc=`, the crate would take a name such as `Ci` for another property.
    let is_known = is_category && build(&format!(r"\p{{gc={name}}}")).is_some();
    is_known.then(|| format!(r"\p{{{name}}}"))
}

fn script(name: &str) -> Option<String> {
    let is_name = name
        .bytes()
        .all(|byte| byte.is_ascii_alphabetic() || byte == b'_');
    is_name.then(|| format!(r"\p{{sc={name}}}"))
}

#[cfg(test)]
#[path = "java_pattern_test.rs"]
mod java_pattern_test;
