//! Regular expressions over topic names and transactional ids, in Kafka's syntax, which is that of RE2/J.
//! Pure.
//!
//! The `regex` crate parses and matches them. This file only rewrites the tokens that the crate would read
//! differently, such as `\Q...\E`, a literal `{` or `[a[b]`, and refuses its extensions, such as `a**`.
//!
//! Two things differ from RE2/J. Classes know only ASCII, which is all that a topic name can
//! contain. An expression that would need more than 2 MiB is refused.

use std::collections::HashSet;
use std::sync::LazyLock;

use regex::bytes::{Regex, RegexBuilder};

const SIZE_MAX_BYTES: usize = 2 << 20;
const NESTING_MAX: u32 = 500;
const REPEAT_MAX: u32 = 1000;
/// A class that matches nothing.
const NO_CHARACTER: &str = r"[^\x00-\xff]";
/// The long s and the Kelvin sign match ASCII letters when case is ignored.
const FOLDED_TO_ASCII: [(char, char); 2] = [('\u{17f}', 's'), ('\u{212a}', 'k')];

/// Says in RE2/J's words what is wrong with an expression.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct RegexError(&'static str);

const BAD_CLASS: RegexError = RegexError("invalid character class range");
const TOO_LARGE: RegexError = RegexError("expression too large");

#[derive(Debug, Clone)]
pub struct SubscriptionRegex(Regex);

impl SubscriptionRegex {
    pub fn new(expression: &str) -> Result<Self, RegexError> {
        let mut builder = RegexBuilder::new(&format!(r"\A(?:{})\z", rewrite(expression)?));
        builder
            .unicode(false)
            .size_limit(SIZE_MAX_BYTES)
            .nest_limit(NESTING_MAX);
        builder.build().map(Self).map_err(|_| TOO_LARGE)
    }

    /// True if the whole name matches.
    pub fn matches(&self, name: &str) -> bool {
        self.0.is_match(name.as_bytes())
    }
}

/// If the text `$rest` begins with the token `$pattern`, cuts the token off and returns it. With `(?s-u)`, a
/// dot in the pattern matches any byte.
macro_rules! take {
    ($rest:expr, $pattern:literal) => {{
        static TOKEN: LazyLock<Option<Regex>> =
            LazyLock::new(|| Regex::new(concat!("(?s-u)^(?:", $pattern, ")")).ok());
        let found = TOKEN.as_ref().and_then(|token| token.find($rest.as_bytes()));
        found.and_then(|found| cut($rest, found.end()))
    }};
}

fn cut<'a>(rest: &mut &'a str, length: usize) -> Option<&'a str> {
    let (token, after) = rest.split_at_checked(length)?;
    *rest = after;
    Some(token)
}

fn require(condition: bool, error: &'static str) -> Result<(), RegexError> {
    if condition { Ok(()) } else { Err(RegexError(error)) }
}

/// The state of `rewrite`.
#[derive(Default)]
struct RegexRewriter<'a> {
    out: String,
    group_names: HashSet<&'a str>,
    ignores_case: bool,
    /// For each open group, whether case was ignored outside of it.
    open_groups: Vec<bool>,
    /// Flags such as `(?i)` are held back until the next token, because a repetition after them applies to
    /// what came before: `a(?i)*` repeats the `a`.
    held_flags: String,
    follows_repetition: bool,
}

/// Translates the expression token by token, into a form that the crate reads as RE2/J reads the original.
/// For example, `(a)?\Q.\E` becomes `(?:\x61){0,1}\x2e`.
fn rewrite(mut expression: &str) -> Result<String, RegexError> {
    let rest = &mut expression;
    let mut rewriter = RegexRewriter::default();
    while !rest.is_empty() {
        // `*`, `+`, `?`, `{n}`, `{n,}` or `{n,m}`.
        if let Some(operator) = take!(rest, r"[*+?]|\{(0|[1-9]\d*)(,(0|[1-9]\d*)?)?\}") {
            rewriter.add_repetition(operator)?;
            // The `?` of a lazy repetition is dropped, because it matches the same names.
            take!(rest, r"\?");
            continue;
        }
        // RE2/J refuses to repeat a literal `{`, as if that were a repetition itself.
        rewriter.follows_repetition = rest.starts_with('{');
        if let Some(flags) = take!(rest, r"\(\?[imsU]*(-[imsU]+)?\)") {
            rewriter.hold_flags(flags);
        } else {
            let token = rewriter.translate_token(rest)?;
            rewriter.add_token(&token);
        }
    }
    require(rewriter.open_groups.is_empty(), "missing closing )")?;
    Ok(rewriter.out)
}

impl<'a> RegexRewriter<'a> {
    fn add_repetition(&mut self, operator: &str) -> Result<(), RegexError> {
        let counts = operator
            .split(|c: char| !c.is_ascii_digit())
            .filter(|count| !count.is_empty());
        let counts = counts.map(|count| count.parse().unwrap_or(u32::MAX));
        // In `{n,m}`, n <= m <= REPEAT_MAX must hold.
        require(counts.chain([REPEAT_MAX]).is_sorted(), "invalid repeat count")?;
        require(!self.follows_repetition, "invalid nested repetition operator")?;
        // In the output, every group opens with a colon, as in `(?:`, and a literal `|` or `:` is escaped. So
        // these two characters show that an alternative or a group has only just begun.
        let has_operand = !self.out.is_empty() && !self.out.ends_with(['|', ':']);
        require(has_operand, "missing argument to repetition operator")?;
        // After another repetition, as in `a*(?i)?`, the crate would read a `?` as "lazy".
        self.out += if operator == "?" { "{0,1}" } else { operator };
        self.follows_repetition = true;
        Ok(())
    }

    fn hold_flags(&mut self, flags: &str) {
        self.ignores_case = case_flag(flags).unwrap_or(self.ignores_case);
        // `(?)` sets no flag, and the crate would refuse it.
        if flags != "(?)" {
            self.held_flags += flags;
        }
    }

    fn add_token(&mut self, token: &str) {
        // An empty token, as from `\Q\E`, leaves the flags held back.
        if !token.is_empty() {
            self.out += &std::mem::take(&mut self.held_flags);
            self.out += token;
        }
    }

    /// Cuts the next token off `rest`, which is neither a repetition nor flags, and returns its translation.
    fn translate_token(&mut self, rest: &mut &'a str) -> Result<String, RegexError> {
        let folded: &[(char, char)] = if self.ignores_case { &FOLDED_TO_ASCII } else { &[] };
        if let Some(quoted) = take!(rest, r"\\Q.*?(\\E|$)") {
            let text = &quoted.strip_suffix(r"\E").unwrap_or(quoted)[r"\Q".len()..];
            Ok(text.chars().map(|each| literal(fold(each, folded))).collect())
        } else if rest.starts_with('(') {
            let open = open_group(rest, &mut self.group_names)?;
            self.open_groups.push(self.ignores_case);
            self.ignores_case = case_flag(open).unwrap_or(self.ignores_case);
            Ok(open.to_owned())
        } else if let Some(close) = take!(rest, r"\)") {
            // This is RE2/J's text for a `)` that closes no group.
            let unopened = RegexError("regexp/syntax: internal error");
            self.ignores_case = self.open_groups.pop().ok_or(unopened)?;
            Ok(close.to_owned())
        } else if let Some(unchanged) = take!(rest, r"[|^$.]|\\[AzbB]") {
            Ok(unchanged.to_owned())
        } else if let Some(open) = take!(rest, r"\[\^?") {
            Ok(format!("{open}{}]", class_items(rest, folded)?))
        } else if let Some(class) = named_class(rest) {
            class
        } else {
            Ok(literal(fold(character(rest)?, folded)))
        }
    }
}

/// The ASCII letter that `folded` has for `character`, or else the character itself.
fn fold(character: char, folded: &[(char, char)]) -> char {
    let pair = folded.iter().find(|(special, _)| *special == character);
    pair.map_or(character, |(_, ascii)| *ascii)
}

/// Returns whether flags such as `(?i)` or `(?s-i:` switch `i` on or off, if they name it.
fn case_flag(flags: &str) -> Option<bool> {
    flags.rsplit_once('i').map(|(before, _)| !before.contains('-'))
}

/// Reads the start of a group, and returns its translation. Groups lose their names, because nothing is
/// captured.
fn open_group<'a>(rest: &mut &'a str, names: &mut HashSet<&'a str>) -> Result<&'a str, RegexError> {
    if take!(rest, r"\(\?P?<").is_some() {
        let name = take!(rest, r"\w+>").ok_or(RegexError("invalid named capture"))?;
        let is_new = names.insert(name);
        require(is_new, "duplicate capture group name")?;
        return Ok("(?:");
    }
    // This takes a start such as `(?:` or `(?i-s:`, or else `(?` or `(`.
    match take!(rest, r"\(\?[imsU]*(-[imsU]+)?:|\(\??") {
        Some("(") => Ok("(?:"),
        Some("(?") | None => Err(RegexError("invalid or unsupported Perl syntax")),
        Some(with_flags) => Ok(with_flags),
    }
}

/// Reads the members of a class up to its `]`. It escapes every character, because the crate gives `[`, `&&`,
/// `--` and `~~` a meaning within a class. `folded` has the pairs of `FOLDED_TO_ASCII` if case is ignored.
fn class_items(rest: &mut &str, folded: &[(char, char)]) -> Result<String, RegexError> {
    const POSIX: &str = "alnum alpha ascii blank cntrl digit graph lower print punct space upper word xdigit";
    let mut items = String::new();
    loop {
        // This is `[:alpha:]`, or its negation `[:^alpha:]`. The search for `:]` gives up after 64 bytes,
        // which is more than any name has, and the `[` is then an ordinary member.
        if let Some(posix) = take!(rest, r"\[:.{0,64}?:\]") {
            let inner = &posix["[:".len()..posix.len() - ":]".len()];
            let name = inner.strip_prefix('^').unwrap_or(inner);
            require(POSIX.split(' ').any(|known| known == name), BAD_CLASS.0)?;
            items += posix;
        } else if let Some(class) = named_class(rest) {
            items += &class?;
        } else {
            items += &class_range(rest, folded)?;
        }
        // The end is looked for only after a member, because a `]` in the first place is itself a member.
        let end = take!(rest, r"\]");
        if end.is_some() {
            return Ok(items);
        }
    }
}

/// Reads a range such as `a-z`, or one character, within a class. Only its ASCII part is kept.
fn class_range(rest: &mut &str, folded: &[(char, char)]) -> Result<String, RegexError> {
    let first = character(rest)?;
    // A `-` right before the end of the class is a member.
    let is_range = rest.starts_with('-') && !rest.starts_with("-]");
    let last = if is_range {
        take!(rest, "-");
        character(rest)?
    } else {
        first
    };
    require(first <= last, BAD_CLASS.0)?;
    let mut items = String::new();
    for (special, ascii) in folded {
        if (first..=last).contains(special) {
            items.push(*ascii);
        }
    }
    if first.is_ascii() {
        items += &format!("{}-{}", literal(first), literal(last.min('\x7f')));
    } else {
        items += NO_CHARACTER;
    }
    Ok(items)
}

/// Reads a class such as `\d` or `\p{Lu}` if one is next. A Unicode class is reduced to its ASCII characters.
fn named_class(rest: &mut &str) -> Option<Result<String, RegexError>> {
    if let Some(perl) = take!(rest, r"\\[dswDSW]") {
        return Some(Ok(perl.to_owned()));
    }
    // This takes `\pL`, `\p{Lu}` or `\p{^Lu}`, each also with `\P`.
    let token = take!(rest, r"\\[pP](\{\^?\w+\}|\w)?")?;
    let items = match token[r"\p".len()..].trim_matches(['{', '^', '}']) {
        "Any" => "[:ascii:]",
        "L" | "Latin" => "[:alpha:]",
        "Common" => "[:^alpha:]",
        "Ll" => "a-z",
        "Lu" => "A-Z",
        "N" | "Nd" => "0-9",
        "P" => r"!-#%-*,-/:;?@\[-\]_{}",
        "Pc" => "_",
        "Pd" => r"\-",
        "Pe" => r")\]}",
        "Po" => r"!-#%-'*,./:;?@\\",
        "Ps" => r"(\[{",
        "S" => "$+<=>^`|~",
        "Sc" => "$",
        "Sk" => "`^",
        "Sm" => "+<=>|~",
        "Z" | "Zs" => " ",
        "C" | "Cc" => "[:cntrl:]",
        name if CLASSES_WITHOUT_ASCII.split(' ').any(|known| known == name) => NO_CHARACTER,
        _ => return Some(Err(BAD_CLASS)),
    };
    // Both `\P{..}` and `\p{^..}` negate, so together they cancel out.
    let is_negated = token.starts_with(r"\P") != token.contains('^');
    Some(Ok(format!("[{}{items}]", if is_negated { "^" } else { "" })))
}

/// Reads one character, which may be escaped: `\101` in octal, `\x41` or `\x{41}` in hex, `\n`, or `\.`.
fn character(rest: &mut &str) -> Result<char, RegexError> {
    require(!rest.is_empty(), "missing closing ]")?;
    require(*rest != r"\", "trailing backslash at end of expression")?;
    let number = |digits, radix| u32::from_str_radix(digits, radix).ok().and_then(char::from_u32);
    let character = if let Some(octal) = take!(rest, r"\\([0-7]{2,3}|0)") {
        number(&octal[1..], 8)
    } else if let Some(hex) = take!(rest, r"\\x([[:xdigit:]]{2}|\{[[:xdigit:]]+\})") {
        number(hex[2..].trim_matches(['{', '}']), 16)
    } else if let Some(escaped) = take!(rest, r"\\[[:alnum:]]") {
        match escaped {
            r"\a" => Some('\x07'),
            r"\f" => Some('\x0c'),
            r"\n" => Some('\n'),
            r"\r" => Some('\r'),
            r"\t" => Some('\t'),
            r"\v" => Some('\x0b'),
            _ => None,
        }
    } else {
        take!(rest, r"\\?(?u:.)").and_then(|plain| plain.chars().last())
    };
    character.ok_or(RegexError("invalid escape sequence"))
}

/// An expression that matches this character. The crate ignores case only within ASCII here, so `i` is
/// switched off for any other character.
fn literal(character: char) -> String {
    match character.is_ascii() {
        true => format!(r"\x{:02x}", u32::from(character)),
        false => format!("(?-i:{character})"),
    }
}

/// The other Unicode categories and scripts that RE2/J knows.
const CLASSES_WITHOUT_ASCII: &str = "\
    Cf Co Cs Lm Lo Lt M Mc Me Mn Nl No Pf Pi So Zl Zp Arabic Armenian Avestan Balinese Bamum Batak Bengali \
    Bopomofo Brahmi Braille Buginese Buhid Canadian_Aboriginal Carian Cham Cherokee Coptic Cuneiform \
    Cypriot Cyrillic Deseret Devanagari Egyptian_Hieroglyphs Ethiopic Georgian Glagolitic Gothic Greek \
    Gujarati Gurmukhi Han Hangul Hanunoo Hebrew Hiragana Imperial_Aramaic Inherited Inscriptional_Pahlavi \
    Inscriptional_Parthian Javanese Kaithi Kannada Katakana Kayah_Li Kharoshthi Khmer Lao Lepcha Limbu \
    Linear_B Lisu Lycian Lydian Malayalam Mandaic Meetei_Mayek Mongolian Myanmar New_Tai_Lue Nko Ogham \
    Ol_Chiki Old_Italic Old_Persian Old_South_Arabian Old_Turkic Oriya Osmanya Phags_Pa Phoenician Rejang \
    Runic Samaritan Saurashtra Shavian Sinhala Sundanese Syloti_Nagri Syriac Tagalog Tagbanwa Tai_Le \
    Tai_Tham Tai_Viet Tamil Telugu Thaana Thai Tibetan Tifinagh Ugaritic Unknown Vai Yi";

#[cfg(test)]
#[path = "subscription_regex_test.rs"]
mod subscription_regex_test;
