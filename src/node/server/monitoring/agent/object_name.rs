//! The names of MBeans, and Java's patterns for them, such as `kafka.*:type=Log,name=Log*,*`. Pure.

/// A domain with its keys, in the order in which they were written. A quoted value keeps its quotes.
#[derive(Debug)]
pub(super) struct ObjectName<'a> {
    pub domain: &'a str,
    pub keys: Vec<(&'a str, &'a str)>,
    /// In a pattern, a lone `*` stands for any further keys.
    allows_more: bool,
}

impl<'a> ObjectName<'a> {
    pub(super) fn parse(text: &'a str) -> Option<Self> {
        let (domain, list) = text.split_once(':')?;
        let (mut is_quoted, mut is_escaped) = (false, false);
        // A comma ends a key unless it is within quotes, where a backslash escapes the next character.
        let ends_key = |letter: char| {
            if letter == '"' && !is_escaped {
                is_quoted = !is_quoted;
            }
            is_escaped = letter == '\\' && is_quoted && !is_escaped;
            letter == ',' && !is_quoted
        };
        let (mut keys, mut allows_more) = (Vec::new(), false);
        for key in list.split(ends_key) {
            match key {
                "*" => allows_more = true,
                _ => keys.push(key.split_once('=')?),
            }
        }
        Some(Self {
            domain,
            keys,
            allows_more,
        })
    }

    pub(super) fn get(&self, key: &str) -> Option<&'a str> {
        self.keys
            .iter()
            .find(|(name, _)| *name == key)
            .map(|(_, value)| *value)
    }
}

#[derive(Debug)]
pub(super) struct NamePattern {
    domain: String,
    keys: Vec<(String, String)>,
    allows_more: bool,
}

impl NamePattern {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let name = ObjectName::parse(if text.is_empty() { "*:*" } else { text })?;
        let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        Some(Self {
            domain: name.domain.to_owned(),
            keys: name.keys.iter().map(owned).collect(),
            allows_more: name.allows_more,
        })
    }

    pub(super) fn matches(&self, name: &ObjectName<'_>) -> bool {
        let has_key =
            |(key, wanted): &(String, String)| name.get(key).is_some_and(|value| fits(wanted, value));
        fits(&self.domain, name.domain)
            && (self.allows_more || self.keys.len() == name.keys.len())
            && self.keys.iter().all(has_key)
    }
}

/// `*` stands for any text, and `?` for one character.
fn fits(pattern: &str, text: &str) -> bool {
    let (mut pattern, mut text) = (pattern.chars(), text.chars());
    // After a star, this holds the rest of the pattern, and the rest of the text that the star has left.
    let mut after_star = None;
    loop {
        let before = text.clone();
        match (pattern.next(), text.next()) {
            (None, None) => return true,
            (Some('*'), _) => {
                // At first the star stands for nothing, so the character just read is put back.
                text = before;
                after_star = Some((pattern.clone(), text.clone()));
            }
            (Some(wanted), Some(letter)) if wanted == '?' || wanted == letter => {}
            // After a mismatch, the last star takes one character more, and the rest is tried again.
            _ => match &mut after_star {
                Some((pattern_rest, text_rest)) if !text_rest.as_str().is_empty() => {
                    text_rest.next();
                    (pattern, text) = (pattern_rest.clone(), text_rest.clone());
                }
                _ => return false,
            },
        }
    }
}
