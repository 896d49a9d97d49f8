//! The JSONPath filter of `oauth.custom.claim.check`, such as `'admin' in @.roles && !@.guest`. Pure.
//!
//! Only the forms that docs/reference/security/strimzi-oauth.md lists can be parsed.

use serde_json::Value;

use super::claim_path::{ClaimPath, take_quoted};
use crate::java_regex::JavaRegex;

const PARENTHESES_MAX: usize = 16;

pub(super) enum ClaimCheck {
    Any(Vec<ClaimCheck>),
    All(Vec<ClaimCheck>),
    Claim(ClaimPath, ClaimTest),
}

pub(super) enum ClaimTest {
    Exists(bool),
    IsOneOf(Vec<Value>),
    IsNot(Value),
    HasOneOf(Vec<Value>),
    Contains(Value),
    Matches(JavaRegex),
}

impl ClaimCheck {
    pub fn parse(text: &str) -> Option<Self> {
        let mut parser = FilterParser(text);
        parser
            .alternatives(PARENTHESES_MAX)
            .filter(|_| parser.0.is_empty())
    }

    /// Returns `None` if a claim has a type that does not suit its test. As in the library, that refuses the
    /// token even if a later alternative would hold.
    pub fn holds(&self, claims: &Value) -> Option<bool> {
        let (parts, decisive) = match self {
            Self::Claim(path, test) => return test.holds(path.find(claims)),
            Self::Any(parts) => (parts, true),
            Self::All(parts) => (parts, false),
        };
        for part in parts {
            if part.holds(claims)? == decisive {
                return Some(decisive);
            }
        }
        Some(!decisive)
    }
}

impl ClaimTest {
    fn holds(&self, claim: Option<&Value>) -> Option<bool> {
        match (self, claim.unwrap_or(&Value::Null)) {
            (Self::Exists(wanted), _) => Some(claim.is_some() == *wanted),
            // Java takes some numbers for equal to texts, and an object may stand for an undecodable value.
            (_, Value::Number(_) | Value::Object(_)) => None,
            (Self::IsOneOf(wanted), value) => Some(wanted.contains(value)),
            (Self::IsNot(unwanted), value) => Some(value != unwanted),
            (_, Value::Array(items)) if !items.iter().all(is_plain_text) => None,
            (Self::HasOneOf(wanted), value) => {
                Some(value.as_array()?.iter().any(|item| wanted.contains(item)))
            }
            (Self::Contains(part), Value::String(text)) => Some(text.contains(part.as_str()?)),
            (Self::Contains(item), value) => Some(value.as_array().is_some_and(|items| items.contains(item))),
            (Self::Matches(pattern), Value::Array(items)) => items
                .iter()
                .try_fold(false, |found, item| Some(found || pattern.judge(item.as_str()?)?)),
            (Self::Matches(pattern), Value::Null) => pattern.judge(""),
            (Self::Matches(pattern), Value::Bool(flag)) => pattern.judge(&flag.to_string()),
            (Self::Matches(pattern), value) => pattern.judge(value.as_str()?),
        }
    }
}

/// The library parses each item of a list once more: as a path, as JSON, or as a text with escapes.
fn is_plain_text(item: &Value) -> bool {
    item.as_str().is_some_and(|text| {
        !text.trim_start().starts_with(['@', '$', '[', '{', '\'', '"']) && !text.contains('\\')
    })
}

/// Holds the text that is not parsed yet.
struct FilterParser<'a>(&'a str);

impl FilterParser<'_> {
    /// Skips any spaces, and then `word` if it is there.
    fn takes(&mut self, word: &str) -> bool {
        self.0 = self.0.trim_start_matches(' ');
        self.0.strip_prefix(word).map(|rest| self.0 = rest).is_some()
    }

    fn separated<T>(&mut self, separator: &str, item: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.takes(separator) {
            items.push(item(self)?);
        }
        Some(items)
    }

    fn alternatives(&mut self, levels: usize) -> Option<ClaimCheck> {
        let all = |parser: &mut Self| {
            parser
                .separated("&&", |parser| parser.term(levels))
                .map(ClaimCheck::All)
        };
        self.separated("||", all).map(ClaimCheck::Any)
    }

    fn term(&mut self, levels: usize) -> Option<ClaimCheck> {
        if self.takes("(") {
            return self
                .alternatives(levels.checked_sub(1)?)
                .filter(|_| self.takes(")"));
        }
        if self.takes("!@") {
            return Some(ClaimCheck::Claim(self.path()?, ClaimTest::Exists(false)));
        }
        if self.takes("@") {
            return Some(ClaimCheck::Claim(self.path()?, self.test()?));
        }
        let item = self.text().filter(|_| self.takes("in ") && self.takes("@"))?;
        Some(ClaimCheck::Claim(self.path()?, ClaimTest::HasOneOf(vec![item])))
    }

    /// The library takes any other character after a path for a part of it, even `&` and `|`.
    fn path(&mut self) -> Option<ClaimPath> {
        ClaimPath::take(&mut self.0).filter(|_| self.0.is_empty() || self.0.starts_with([' ', ')', '=', '!']))
    }

    fn test(&mut self) -> Option<ClaimTest> {
        Some(if self.takes("==") {
            ClaimTest::IsOneOf(vec![self.text_or_flag()?])
        } else if self.takes("!=") {
            ClaimTest::IsNot(self.text_or_flag()?)
        } else if self.takes("in ") {
            ClaimTest::IsOneOf(self.list()?)
        } else if self.takes("anyof ") {
            ClaimTest::HasOneOf(self.list()?)
        } else if self.takes("contains ") {
            ClaimTest::Contains(self.text()?)
        } else if self.takes("=~") {
            ClaimTest::Matches(self.pattern()?)
        } else {
            ClaimTest::Exists(true)
        })
    }

    fn text(&mut self) -> Option<Value> {
        self.0 = self.0.trim_start_matches(' ');
        take_quoted(&mut self.0).map(Value::String)
    }

    fn text_or_flag(&mut self) -> Option<Value> {
        let flag = [true, false]
            .into_iter()
            .find(|flag| self.takes(&flag.to_string()));
        flag.map(Value::Bool).or_else(|| self.text())
    }

    fn list(&mut self) -> Option<Vec<Value>> {
        self.takes("[").then_some(())?;
        self.separated(",", |parser| parser.text().filter(is_plain_text))
            .filter(|_| self.takes("]"))
    }

    fn pattern(&mut self) -> Option<JavaRegex> {
        self.takes("/").then_some(())?;
        let mut is_escaped = false;
        let (pattern, rest) = self.0.split_once(|letter| {
            let is_end = letter == '/' && !is_escaped;
            is_escaped = letter == '\\' && !is_escaped;
            is_end
        })?;
        self.0 = rest;
        JavaRegex::new(pattern)
    }
}
