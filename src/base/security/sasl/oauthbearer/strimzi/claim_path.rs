//! The JSONPath expressions that name one nested claim, such as `$.user.name` or `['user'].['a.b']`. Pure.

use serde_json::Value;

pub(super) struct ClaimPath(Vec<String>);

impl ClaimPath {
    /// Returns `None` for any other expression. The leading `$` may be left out.
    pub fn parse(text: &str) -> Option<Self> {
        let steps = text
            .strip_prefix(['$', '@'])
            .map_or_else(|| format!(".{text}"), str::to_owned);
        let mut rest = steps.as_str();
        Self::take(&mut rest).filter(|_| rest.is_empty())
    }

    /// Takes the steps at the start of `text`, of which there must be at least one.
    pub fn take(text: &mut &str) -> Option<Self> {
        let mut names = Vec::new();
        loop {
            if let Some(mut rest) = text.strip_prefix(".[").or_else(|| text.strip_prefix('[')) {
                // JSONPath reads some of these characters even between quotes.
                names.push(take_quoted(&mut rest).filter(|name| !name.contains([',', '[', ']', '(', ')']))?);
                *text = rest.strip_prefix(']')?;
            } else if let Some(rest) = text.strip_prefix('.') {
                *text = rest
                    .trim_start_matches(|letter: char| letter.is_alphanumeric() || "_-:".contains(letter));
                names.push(rest[..rest.len() - text.len()].to_owned());
            } else {
                return (!names.is_empty() && !names.contains(&String::new())).then_some(Self(names));
            }
        }
    }

    pub fn find<'a>(&self, claims: &'a Value) -> Option<&'a Value> {
        self.0.iter().try_fold(claims, |value, name| value.get(name))
    }
}

/// Takes the text in quotes at the start of `text`. It may have neither an escape nor another quote.
pub(super) fn take_quoted(text: &mut &str) -> Option<String> {
    let quote = text.chars().next().filter(|letter| "'\"".contains(*letter))?;
    let (inside, rest) = text[1..].split_once(quote)?;
    *text = rest;
    (!inside.contains(['\\', '\'', '"'])).then(|| inside.to_owned())
}
