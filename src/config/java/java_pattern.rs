//! Compiles a pattern of `java.util.regex` with the crate `regex`, whose syntax differs in many details.
//!
//! Pure. Patterns decide which principal a client gets, so each part is written anew in a form that can mean
//! only one thing, and a part that is not known here is refused.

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
/// The translation of a class calls itself for a class within it.
const CLASS_DEPTH_MAX: usize = 32;

const LOOK_AROUND: [&str; 4] = ["?=", "?!", "?<=", "?<!"];
const BOUNDARY: &str = r"(?-u:\b)";
const NO_BOUNDARY: &str = r"(?-u:\B)";
/// Java may count these as parts of a word, but the crate is built without the tables for that.
static WORD_BEYOND_ASCII: LazyLock<Option<Regex>> =
    LazyLock::new(|| build(r"[\p{Alphabetic}\p{M}\p{Nd}\p{Pc}\p{Join_Control}&&[^\x00-\x7f]]"));

const POSSESSIVE: &str = "has a possessive repetition, which kavka runs as a greedy one, so it may match \
    names that it does not match in Apache Kafka";
const BRACKETED_NAME: &str = "has [[:name:]], which is a list of letters, as in Java, although older \
    versions of kavka took it for a class; write a class as \\p{Alpha}";
const UNICODE_FLAG: &str = "has the flag U, which selects Unicode's classes, as in Java, although older \
    versions of kavka made repetitions reluctant with it; write those as *?";

/// Returns an expression that finds the pattern anywhere in a text, or `None` if kavka cannot run it.
pub(crate) fn compile(pattern: &str) -> Option<Regex> {
    build(&translate(pattern)?.0)
}

/// Like [`compile`], for an expression that matches only a whole text.
pub(crate) fn compile_whole(pattern: &str) -> Option<Regex> {
    let (expression, _) = translate(pattern)?;
    build(&format!(r"\A(?:{expression})\z"))
}

/// Like [`compile`], but it takes look-around too. The returned `Regex` ignores look-around, so it may match
/// too much. If the pattern has any, the string is the exact expression, for the crate `fancy-regex`.
pub(crate) fn compile_with_look_around(pattern: &str) -> Option<(Regex, Option<String>)> {
    let (exact, _) = translate_with(pattern, true)?;
    // `(?=x)` becomes `(?:|x)`, which may match nothing and keeps the numbers of the groups within it.
    let make_optional =
        |expression: String, opening: &&str| expression.replace(&format!("({opening}"), "(?:|");
    let loose = LOOK_AROUND.iter().fold(exact.clone(), make_optional);
    Some((build(&loose)?, (loose != exact).then_some(exact)))
}

/// True if Java might match this text otherwise than the compiled pattern, whose `\b` and `\B` know only
/// ASCII. That needs a pattern with such a boundary, a text with a letter or digit beyond ASCII, and a match
/// once the boundaries are ignored: `admin\b.*` on `adminé` is an example.
pub(crate) fn may_misjudge(regex: &Regex, text: &str) -> bool {
    let expression = regex.as_str();
    let may_match = |regex: Option<&Regex>| regex.is_none_or(|regex| regex.is_match(text.as_bytes()));
    let without_boundaries = || build(&expression.replace(BOUNDARY, "(?:)").replace(NO_BOUNDARY, "(?:)"));
    (expression.contains(BOUNDARY) || expression.contains(NO_BOUNDARY))
        && may_match(WORD_BEYOND_ASCII.as_ref())
        && may_match(without_boundaries().as_ref())
}

/// Returns a warning for each kind of part that may not mean what the pattern's author meant.
pub(crate) fn warnings(pattern: &str) -> Vec<String> {
    let doubts = translate(pattern).into_iter().flat_map(|(_, doubts)| doubts);
    doubts
        .map(|doubt| format!("The pattern {pattern} {doubt}."))
        .collect()
}

pub(crate) fn has_possessive_repetition(pattern: &str) -> bool {
    translate(pattern).is_some_and(|(_, doubts)| doubts.contains(POSSESSIVE))
}

fn build(expression: &str) -> Option<Regex> {
    RegexBuilder::new(expression)
        .size_limit(SIZE_MAX_BYTES)
        .build()
        .ok()
}

/// Returns the expression for the crate, and the warnings about the pattern.
fn translate(pattern: &str) -> Option<(String, BTreeSet<&'static str>)> {
    translate_with(pattern, false)
}

fn translate_with(pattern: &str, allows_look_around: bool) -> Option<(String, BTreeSet<&'static str>)> {
    let pattern = without_quoting(pattern);
    let mut translator = PatternTranslator {
        rest: &pattern,
        allows_look_around,
        flags: String::new(),
        outer_flags: Vec::new(),
        doubts: BTreeSet::new(),
    };
    let mut expression = String::new();
    while let Some(letter) = translator.next_letter() {
        expression += &translator.part(letter)?;
    }
    translator
        .outer_flags
        .is_empty()
        .then_some((expression, translator.doubts))
}

/// Replaces each `\Q...\E` by escapes.
fn without_quoting(mut pattern: &str) -> String {
    let mut result = String::new();
    while let Some((before, escape)) = pattern.split_once('\\') {
        result += before;
        let mut letters = escape.chars();
        match letters.next() {
            Some('Q') => {
                let quoted = letters.as_str();
                let (literal, rest) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
                result.extend(literal.chars().map(escaped));
                pattern = rest;
            }
            letter => {
                result.push('\\');
                result.extend(letter);
                pattern = letters.as_str();
            }
        }
    }
    result + pattern
}

fn escaped(letter: char) -> String {
    format!(r"\x{{{:x}}}", u32::from(letter))
}

enum PatternAtom {
    Letter(char),
    /// It is in brackets, and so can stand within another class.
    Class(String),
}

struct PatternTranslator<'a> {
    rest: &'a str,
    allows_look_around: bool,
    /// The letters of the flags in force.
    flags: String,
    /// The flags that return at the end of each open group.
    outer_flags: Vec<String>,
    /// The texts of the warnings that the pattern has earned so far.
    doubts: BTreeSet<&'static str>,
}

impl<'a> PatternTranslator<'a> {
    fn has(&self, flag: char) -> bool {
        self.flags.contains(flag)
    }

    fn skip_comments(&mut self) {
        while self.has('x') {
            self.rest = self
                .rest
                .trim_start_matches([' ', '\t', '\n', '\u{b}', '\u{c}', '\r']);
            if !self.rest.starts_with('#') {
                break;
            }
            self.rest = self
                .rest
                .trim_start_matches(|letter: char| !matches!(letter, '\n' | '\r'));
        }
    }

    fn next_letter(&mut self) -> Option<char> {
        self.skip_comments();
        self.raw_letter()
    }

    fn raw_letter(&mut self) -> Option<char> {
        let mut letters = self.rest.chars();
        let letter = letters.next()?;
        self.rest = letters.as_str();
        Some(letter)
    }

    fn eat(&mut self, prefix: &str) -> bool {
        let rest = self.rest.strip_prefix(prefix);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn until(&mut self, end: char) -> Option<&'a str> {
        let (text, rest) = self.rest.split_once(end)?;
        self.rest = rest;
        Some(text)
    }

    /// Translates the part that begins with `letter`, outside of any class.
    fn part(&mut self, letter: char) -> Option<String> {
        let fixed = match letter {
            '(' => return self.group(),
            ')' => {
                self.flags = self.outer_flags.pop()?;
                ")"
            }
            '[' => return self.class(0),
            '*' | '+' | '?' => return Some(self.repetition(letter.to_string())),
            '{' => {
                let counts = self.until('}')?;
                let is_valid = counts.bytes().all(|byte| byte.is_ascii_digit() || byte == b',');
                return is_valid.then(|| self.repetition(format!("{{{counts}}}")));
            }
            '|' => "|",
            '.' if self.has('s') => "(?s:.)",
            '.' if self.has('d') => ".",
            '.' => r"[^\n\r\x85\u2028\u2029]",
            '^' if self.has('m') => "(?mR:^)",
            '$' if self.has('m') => "(?mR:$)",
            '^' => r"\A",
            // Java also matches before a line break that ends the text, which would need a look-ahead.
            '$' => r"\z",
            '\\' if self.eat("z") || self.eat("Z") => r"\z",
            '\\' if self.eat("A") => r"\A",
            '\\' if self.eat("R") => r"(?:\r\n|[\n-\r\x85\u2028\u2029])",
            '\\' if self.eat("b") => BOUNDARY,
            '\\' if self.eat("B") => NO_BOUNDARY,
            _ => {
                return Some(match self.atom(letter)? {
                    PatternAtom::Letter(letter) => format!("[{}]", self.range(letter, letter)?),
                    PatternAtom::Class(class) => class,
                });
            }
        };
        Some(fixed.to_owned())
    }

    /// The crate has no possessive repetition, so that becomes a greedy one.
    fn repetition(&mut self, mut text: String) -> String {
        self.skip_comments();
        if self.eat("+") {
            self.doubts.insert(POSSESSIVE);
        } else if self.eat("?") {
            text.push('?');
        }
        text
    }

    fn group(&mut self) -> Option<String> {
        self.outer_flags.push(self.flags.clone());
        if self.allows_look_around
            && let Some(opening) = LOOK_AROUND.into_iter().find(|opening| self.eat(opening))
        {
            return Some(format!("({opening}"));
        }
        if self.eat("?<") || self.eat("?P<") {
            let name = self.until('>')?;
            let is_name = name
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
            return is_name.then(|| format!("(?<{name}>"));
        }
        if !self.eat("?") {
            return Some("(".to_owned());
        }
        // What remains are flags: `(?i-s:` sets them for a new group, and `(?i-s)` for the rest of this one.
        let mut is_on = true;
        loop {
            match self.next_letter()? {
                ':' => return Some("(?:".to_owned()),
                ')' => return self.outer_flags.pop().map(|_| String::new()),
                '-' => is_on = false,
                flag if !"idmsuxU".contains(flag) => return None,
                flag if is_on => {
                    self.doubts.extend((flag == 'U').then_some(UNICODE_FLAG));
                    self.flags.push(flag);
                }
                flag => self.flags.retain(|other| other != flag),
            }
        }
    }

    /// Translates a class whose opening bracket has been read.
    fn class(&mut self, depth: usize) -> Option<String> {
        let name = self.rest.strip_prefix(':').and_then(|rest| rest.split_once(":]"));
        if depth > 0
            && name.is_some_and(|(name, _)| posix_class(name.trim_start_matches('^'), false).is_some())
        {
            self.doubts.insert(BRACKETED_NAME);
        }
        let negation = if self.eat("^") { "^" } else { "" };
        // `&&` intersects operands, as in `[a-z&&[^m]]`. A `]` before any member is itself a member.
        let (mut operands, mut members) = (Vec::new(), String::new());
        loop {
            match self.next_letter()? {
                ']' if !operands.is_empty() || !members.is_empty() => break,
                '[' if depth == CLASS_DEPTH_MAX => return None,
                '[' => members += &self.class(depth + 1)?,
                '&' if self.eat("&") => operands.push(std::mem::take(&mut members)),
                letter => members += &self.member(letter)?,
            }
        }
        operands.push(members);
        operands.retain(|members| !members.is_empty());
        (!operands.is_empty()).then(|| format!("[{negation}{}]", operands.join("&&")))
    }

    /// Translates one member of a class: a letter, a range such as `a-z`, or a class such as `\d`.
    fn member(&mut self, letter: char) -> Option<String> {
        let first = match self.atom(letter)? {
            PatternAtom::Letter(first) => first,
            PatternAtom::Class(class) => return Some(class),
        };
        self.skip_comments();
        if self.rest.starts_with("-]") || self.rest.starts_with("-[") || !self.eat("-") {
            return self.range(first, first);
        }
        let letter = self.next_letter()?;
        match self.atom(letter)? {
            PatternAtom::Letter(last) => self.range(first, last),
            PatternAtom::Class(_) => None,
        }
    }

    /// Returns the range as members of a class, with both cases under the flag `i`. That concerns only ASCII,
    /// unless `u` or `U` is set too. The crate is built without tables of cases, so a range beyond ASCII is
    /// then refused.
    fn range(&self, first: char, last: char) -> Option<String> {
        let mut members = format!("{}-{}", escaped(first), escaped(last));
        if self.has('i') {
            if !last.is_ascii() && (self.has('u') || self.has('U')) {
                return None;
            }
            for letter in (first..=last.min('z')).filter(char::is_ascii_alphabetic) {
                members.extend([letter.to_ascii_lowercase(), letter.to_ascii_uppercase()]);
            }
        }
        Some(members)
    }

    fn atom(&mut self, letter: char) -> Option<PatternAtom> {
        if letter != '\\' {
            return Some(PatternAtom::Letter(letter));
        }
        let letter = self.raw_letter()?;
        let members = match letter.to_ascii_lowercase() {
            'd' => posix_class("Digit", self.has('U'))?.to_owned(),
            's' => posix_class("Space", self.has('U'))?.to_owned(),
            'w' => posix_class("Word", self.has('U'))?.to_owned(),
            'h' => HORIZONTAL_SPACE.to_owned(),
            'v' => VERTICAL_SPACE.to_owned(),
            'p' => self.property()?,
            _ => return self.escaped_letter(letter).map(PatternAtom::Letter),
        };
        let negation = if letter.is_ascii_uppercase() { "^" } else { "" };
        Some(PatternAtom::Class(format!("[{negation}[{members}]]")))
    }

    fn escaped_letter(&mut self, letter: char) -> Option<char> {
        char::from_u32(match letter {
            't' => 0x09,
            'n' => 0x0a,
            'r' => 0x0d,
            'f' => 0x0c,
            'a' => 0x07,
            'e' => 0x1b,
            // A control character, such as `\cA` for the code 1.
            'c' => u32::from(self.raw_letter()?) ^ 0x40,
            // An octal number of at most 0377.
            '0' => {
                let most = if self.rest.starts_with(['0', '1', '2', '3']) {
                    3
                } else {
                    2
                };
                let digits = self.rest.chars().take(most).take_while(|digit| digit.is_digit(8));
                self.number(digits.count(), 8)?
            }
            'x' if self.eat("{") => u32::from_str_radix(self.until('}')?, 16).ok()?,
            'x' => self.number(2, 16)?,
            'u' => match self.number(4, 16)? {
                // The first half of a surrogate pair.
                high @ 0xd800..0xdc00 if self.eat(r"\u") => {
                    let units = [high as u16, self.number(4, 16)? as u16];
                    return char::decode_utf16(units).next()?.ok();
                }
                code => code,
            },
            _ if letter.is_ascii_alphanumeric() => return None,
            _ => u32::from(letter),
        })
    }

    fn number(&mut self, digits: usize, radix: u32) -> Option<u32> {
        let (number, rest) = self.rest.split_at_checked(digits)?;
        self.rest = rest;
        u32::from_str_radix(number, radix).ok()
    }

    /// Returns the members of the class that follows `\p`.
    fn property(&mut self) -> Option<String> {
        let name = match self.raw_letter()? {
            '{' => self.until('}')?.to_owned(),
            letter => letter.to_string(),
        };
        let members = match (name.split_once('='), name.strip_prefix("Is")) {
            (Some((kind, value)), _) => match kind.to_ascii_lowercase().as_str() {
                "sc" | "script" => script(value),
                "gc" | "general_category" => named_class(value, false),
                _ => None,
            },
            (None, Some(name)) => binary_property(name)
                .or_else(|| named_class(name, true))
                .or_else(|| script(name)),
            (None, None) => named_class(&name, self.has('U')),
        }?;
        // With the flag `i`, a class of one case holds all cases.
        let of_all_cases = match members.as_str() {
            "a-z" | "A-Z" => "a-zA-Z",
            r"\p{Ll}" | r"\p{Lu}" | r"\p{Lt}" => r"\p{LC}",
            r"\p{Lowercase}" | r"\p{Uppercase}" => r"\p{Cased}",
            other => other,
        };
        Some(if self.has('i') {
            of_all_cases.to_owned()
        } else {
            members
        })
    }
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
    let of_java = JAVA_CLASSES.into_iter().find(|(known, _)| *known == name);
    if let Some(members) = posix_class(name, is_unicode).or(of_java.map(|(_, members)| members)) {
        return Some(members.to_owned());
    }
    let is_category = match name.as_bytes() {
        [major] => b"CLMNPSZ".contains(major),
        [major, minor] => b"CLMNPSZ".contains(major) && minor.is_ascii_lowercase() || name == "LC",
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
