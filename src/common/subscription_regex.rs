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

/// If the text `$rest` begins with the token `$pattern`, cuts the token off and returns it.
macro_rules! take {
    ($rest:expr, $pattern:literal) => {{
        static TOKEN: LazyLock<Option<Regex>> =
            LazyLock::new(|| Regex::new(concat!("(?s-u)^(?:", $pattern, ")")).ok());
        let found = TOKEN.as_ref().and_then(|token| token.find($rest.as_bytes()));
        found.and_then(|found| cut($rest, found.end()))
    }};
}

fn cut<'a>(rest: &mut &'a str, length: usize) -> Option<&'a str> {
    let token;
    (token, *rest) = rest.split_at_checked(length)?;
    Some(token)
}

fn require(condition: bool, error: &'static str) -> Result<(), RegexError> {
    condition.then_some(()).ok_or(RegexError(error))
}

/// Translates the expression token by token. A repetition operator is checked against what precedes it, and
/// every other token is written in a form that the crate reads as RE2/J does.
fn rewrite(mut expression: &str) -> Result<String, RegexError> {
    let rest = &mut expression;
    let (mut out, mut group_names) = (String::new(), HashSet::new());
    // Each open group remembers whether case was ignored outside of it.
    let (mut ignores_case, mut open_groups) = (false, Vec::new());
    // Flags are held back until the next token, because a repetition after them applies to what came before.
    let mut flags = String::new();
    let mut follows_repetition = false;
    while !rest.is_empty() {
        if let Some(operator) = take!(rest, r"[*+?]|\{(0|[1-9]\d*)(,(0|[1-9]\d*)?)?\}") {
            let counts = operator
                .split(|c: char| !c.is_ascii_digit())
                .filter(|count| !count.is_empty());
            let counts = counts.map(|count| count.parse().unwrap_or(u32::MAX));
            // In `{n,m}`, n may not exceed m, and neither may exceed the limit.
            require(counts.chain([REPEAT_MAX]).is_sorted(), "invalid repeat count")?;
            require(!follows_repetition, "invalid nested repetition operator")?;
            // Every group opens with a colon in the output, and a literal `|` or `:` is escaped there.
            let has_operand = !out.is_empty() && !out.ends_with(['|', ':']);
            require(has_operand, "missing argument to repetition operator")?;
            // A lazy repetition matches the same names.
            take!(rest, r"\?");
            out += if operator == "?" { "{0,1}" } else { operator };
            follows_repetition = true;
            continue;
        }
        // RE2/J also refuses to repeat a literal brace.
        follows_repetition = rest.starts_with('{');
        let folded: &[_] = if ignores_case { &FOLDED_TO_ASCII } else { &[] };
        let literal = |c| literal(folded.iter().find(|pair| pair.0 == c).map_or(c, |pair| pair.1));
        // The token is one of: flags, quoted text, the start of a group, an operator or anchor that needs no
        // change, a class in brackets, and a named class or a single character.
        let token = if let Some(set) = take!(rest, r"\(\?[imsU]*(-[imsU]+)?\)") {
            ignores_case = case_flag(set).unwrap_or(ignores_case);
            flags += if set == "(?)" { "" } else { set };
            continue;
        } else if let Some(quoted) = take!(rest, r"\\Q.*?(\\E|$)") {
            quoted.strip_suffix(r"\E").unwrap_or(quoted)[2..]
                .chars()
                .map(literal)
                .collect()
        } else if rest.starts_with('(') {
            let open = open_group(rest, &mut group_names)?;
            open_groups.push(ignores_case);
            ignores_case = case_flag(open).unwrap_or(ignores_case);
            open.to_owned()
        } else if let Some(unchanged) = take!(rest, r"[|)^$.]|\\[AzbB]") {
            if unchanged == ")" {
                ignores_case = open_groups
                    .pop()
                    .ok_or(RegexError("regexp/syntax: internal error"))?;
            }
            unchanged.to_owned()
        } else if let Some(open) = take!(rest, r"\[\^?") {
            format!("{open}{}]", class_items(rest, folded)?)
        } else {
            named_class(rest).unwrap_or_else(|| character(rest).map(literal))?
        };
        if !token.is_empty() {
            out.extend([std::mem::take(&mut flags), token]);
        }
    }
    require(open_groups.is_empty(), "missing closing )").map(|()| out)
}

/// Returns whether flags such as `(?i)` or `(?s-i:` switch `i` on or off, if they name it.
fn case_flag(flags: &str) -> Option<bool> {
    flags.rsplit_once('i').map(|(before, _)| !before.contains('-'))
}

/// Groups lose their names, because nothing is captured.
fn open_group<'a>(rest: &mut &'a str, names: &mut HashSet<&'a str>) -> Result<&'a str, RegexError> {
    if take!(rest, r"\(\?P?<").is_some() {
        let name = take!(rest, r"\w+>").ok_or(RegexError("invalid named capture"))?;
        return require(names.insert(name), "duplicate capture group name").map(|()| "(?:");
    }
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
    // A `]` in the first place is a member of the class, not its end.
    while items.is_empty() || take!(rest, r"\]").is_none() {
        if let Some(posix) = take!(rest, r"\[:.{0,64}?:\]") {
            let name = posix[2..posix.len() - 2].replacen('^', "", usize::from(posix.starts_with("[:^")));
            require(POSIX.split(' ').any(|known| known == name), BAD_CLASS.0)?;
            items += posix;
        } else if let Some(class) = named_class(rest) {
            items += &class?;
        } else {
            let first = character(rest)?;
            let is_range = !rest.starts_with("-]") && take!(rest, "-").is_some();
            let last = if is_range { character(rest)? } else { first };
            require(first <= last, BAD_CLASS.0)?;
            items.extend(
                folded
                    .iter()
                    .filter(|pair| (first..=last).contains(&pair.0))
                    .map(|pair| pair.1),
            );
            items += &match first.is_ascii() {
                true => format!("{}-{}", literal(first), literal(last.min('\x7f'))),
                false => NO_CHARACTER.to_owned(),
            };
        }
    }
    Ok(items)
}

/// Reads a class such as `\d` or `\p{Lu}` if one is next. A Unicode class is reduced to its ASCII characters.
fn named_class(rest: &mut &str) -> Option<Result<String, RegexError>> {
    if let Some(perl) = take!(rest, r"\\[dswDSW]") {
        return Some(Ok(perl.to_owned()));
    }
    let token = take!(rest, r"\\[pP](\{\^?\w+\}|\w)?")?;
    let items = match token[2..].trim_matches(['{', '^', '}']) {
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

/// Reads one character, which may be escaped.
fn character(rest: &mut &str) -> Result<char, RegexError> {
    require(!rest.is_empty(), "missing closing ]")?;
    require(*rest != r"\", "trailing backslash at end of expression")?;
    let number = |digits, radix| u32::from_str_radix(digits, radix).ok().and_then(char::from_u32);
    let character = if let Some(octal) = take!(rest, r"\\([0-7]{2,3}|0)") {
        number(&octal[1..], 8)
    } else if let Some(hex) = take!(rest, r"\\x([[:xdigit:]]{2}|\{[[:xdigit:]]+\})") {
        number(hex[2..].trim_matches(['{', '}']), 16)
    } else if let Some(escaped) = take!(rest, r"\\[[:alnum:]]") {
        // These letters stand for the control characters at the same positions.
        "afnrtv"
            .find(&escaped[1..])
            .and_then(|index| "\x07\x0c\n\r\t\x0b".chars().nth(index))
    } else {
        take!(rest, r"\\?(?u:.)").and_then(|plain| plain.chars().last())
    };
    character.ok_or(RegexError("invalid escape sequence"))
}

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
