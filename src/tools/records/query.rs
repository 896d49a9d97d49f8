//! Which records are wanted, and where a match lies. Pure.

use std::cell::Cell;
use std::ops::Range;

use regex::bytes::Regex;

use super::json_text::{find_field, tokens};
use super::{Decoded, Decoder, EncodeError, Form, Format, Part, text_filter};
use crate::cluster_client::consumer::ConsumerRecord;

const TEXT_BYTES_MAX: usize = 256;
const CONDITIONS_MAX: usize = 16;
/// A value has been searched for fields.
const HAS_LOOKED: u64 = 1 << CONDITIONS_MAX;
const MARKS_MAX: usize = 100;

/// What a user has typed. A record must meet all of it.
#[derive(Debug, Default)]
pub(crate) struct Criteria<'a> {
    pub(crate) text: Option<&'a str>,
    pub(crate) key: Option<&'a str>,
    /// Each is `NAME` or `NAME=VALUE`.
    pub(crate) headers: Vec<&'a str>,
    /// Each is `PATH=VALUE`.
    pub(crate) fields: Vec<&'a str>,
    pub(crate) since_ms: Option<i64>,
    /// The first time that is no longer wanted.
    pub(crate) until_ms: Option<i64>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum QueryError {
    #[error("A filter may have at most {TEXT_BYTES_MAX} bytes.")]
    LongText,
    #[error("A search may name at most {CONDITIONS_MAX} headers and fields.")]
    ManyConditions,
    #[error("Write a field with its value, as in customer=Ada or address.city=Praha.")]
    Field,
    #[error("The end of the time must lie after its start.")]
    NoTime,
    #[error("The key cannot be sought in its format. {0}")]
    Key(#[from] EncodeError),
    #[error(transparent)]
    Pattern(#[from] regex::Error),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Finding {
    Match,
    NoMatch,
    /// The record could not be decoded, for this reason, so it may be a match.
    Undecided(String),
}

/// The records that could not be decoded, and may match.
#[derive(Debug, Default)]
pub(crate) struct Undecided {
    pub(crate) count: u64,
    /// Why the first of them could not be decoded.
    pub(crate) reason: Option<String>,
}

impl Undecided {
    /// Counts the record if it is undecided, and returns true if it matches.
    pub(crate) fn note(&mut self, finding: Finding) -> bool {
        match finding {
            Finding::Undecided(reason) => {
                self.count += 1;
                self.reason.get_or_insert(reason);
                false
            }
            decided => decided == Finding::Match,
        }
    }
}

#[derive(Debug, Clone)]
struct WantedKey {
    typed: String,
    /// The bytes that the text may stand for.
    spellings: Vec<Vec<u8>>,
}

#[derive(Debug, Clone)]
pub(crate) struct Query {
    text: Option<Regex>,
    key: Option<WantedKey>,
    headers: Vec<(String, Option<String>)>,
    fields: Vec<(String, String)>,
    times: (Option<i64>, Option<i64>),
    /// One bit for each of `fields` that a value has had, and `HAS_LOOKED`. A search that takes several steps
    /// hands it on.
    pub(crate) seen_fields: Cell<u64>,
}

impl Query {
    pub(crate) fn new(criteria: &Criteria<'_>, key_format: Format) -> Result<Self, QueryError> {
        if criteria.text.is_some_and(|text| text.len() > TEXT_BYTES_MAX) {
            return Err(QueryError::LongText);
        }
        if criteria.headers.len() + criteria.fields.len() > CONDITIONS_MAX {
            return Err(QueryError::ManyConditions);
        }
        if criteria
            .since_ms
            .zip(criteria.until_ms)
            .is_some_and(|(since, until)| until <= since)
        {
            return Err(QueryError::NoTime);
        }
        let header = |typed: &&str| match typed.split_once('=') {
            Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
            None => ((*typed).to_owned(), None),
        };
        // People also write `$.name == "Ada"`, as for jq or JSONPath.
        let field = |typed: &&str| {
            let (path, value) = typed
                .split_once("==")
                .filter(|(path, _)| !path.contains('='))
                .or(typed.split_once('='))?;
            let path = path
                .trim()
                .trim_start_matches("$.")
                .trim_start_matches('.')
                .replace("[]", "");
            (!path.ends_with(['!', '<', '>'])).then(|| (path, value.trim().to_owned()))
        };
        Ok(Self {
            text: criteria.text.map(text_filter::pattern_of).transpose()?,
            key: criteria
                .key
                .map(|typed| WantedKey::new(typed, key_format))
                .transpose()?,
            headers: criteria.headers.iter().map(header).collect(),
            fields: criteria
                .fields
                .iter()
                .map(field)
                .collect::<Option<_>>()
                .ok_or(QueryError::Field)?,
            times: (criteria.since_ms, criteria.until_ms),
            seen_fields: Cell::new(0),
        })
    }

    /// True if it wants every record.
    pub(crate) fn is_empty(&self) -> bool {
        self.text.is_none() && self.is_text_alone()
    }

    pub(crate) fn is_text_alone(&self) -> bool {
        self.key.is_none() && self.headers.is_empty() && self.fields.is_empty() && self.times == (None, None)
    }

    /// A sentence about a field that no value has had, since its name is probably mistyped.
    pub(crate) fn unseen_field(&self) -> Option<String> {
        let seen = self.seen_fields.get();
        let (_, (path, _)) = self
            .fields
            .iter()
            .enumerate()
            .find(|(index, _)| seen & (1 << index) == 0)?;
        (seen & HAS_LOOKED != 0)
            .then(|| format!("None of the values that were searched has the field {path}."))
    }

    /// It decodes only what the cheaper conditions have left.
    pub(crate) fn judge(&self, record: &ConsumerRecord<'_>, decoder: &mut Decoder) -> Finding {
        let (since, until) = self.times;
        let has_header = |wanted| record.fields.headers().any(|header| is_header(wanted, header));
        if since.is_some_and(|since| record.timestamp < since)
            || until.is_some_and(|until| record.timestamp >= until)
            || !self.headers.iter().all(has_header)
        {
            return Finding::NoMatch;
        }
        let mut finding = Finding::Match;
        for judge in [Self::judge_key, Self::judge_fields, Self::judge_text] {
            match judge(self, record, decoder) {
                Finding::Match => {}
                Finding::NoMatch => return Finding::NoMatch,
                undecided => finding = undecided,
            }
        }
        finding
    }

    fn judge_key(&self, record: &ConsumerRecord<'_>, decoder: &mut Decoder) -> Finding {
        let Some(wanted) = &self.key else {
            return Finding::Match;
        };
        if wanted
            .spellings
            .iter()
            .any(|bytes| Some(&bytes[..]) == record.fields.key)
        {
            return Finding::Match;
        }
        match decoder.decode(record, Part::Key) {
            Some(key) if key.any_json().is_some_and(|json| wanted.is_json(json)) => Finding::Match,
            Some(key) => no_match_unless_undecoded(&key, Part::Key),
            None => Finding::NoMatch,
        }
    }

    fn judge_fields(&self, record: &ConsumerRecord<'_>, decoder: &mut Decoder) -> Finding {
        if self.fields.is_empty() {
            return Finding::Match;
        }
        let Some(value) = decoder.decode(record, Part::Value) else {
            return Finding::NoMatch;
        };
        let json = value.json.or_else(|| str::from_utf8(value.bytes).ok());
        let json = json.unwrap_or_default().trim_start_matches('\u{feff}');
        let mut seen = self.seen_fields.get() | HAS_LOOKED;
        for (index, (path, _)) in self.fields.iter().enumerate() {
            seen |= u64::from(seen & (1 << index) == 0 && find_field(json, path, None).is_some()) << index;
        }
        self.seen_fields.set(seen);
        match self
            .fields
            .iter()
            .all(|(path, typed)| find_field(json, path, Some(typed)).is_some())
        {
            true => Finding::Match,
            false if value.problem.is_none() && !json.starts_with(['{', '[']) && value.is_binary() => {
                Finding::Undecided(
                    "Its value is neither text nor decoded, so it has no fields to search.".to_owned(),
                )
            }
            false => no_match_unless_undecoded(&value, Part::Value),
        }
    }

    /// The bytes are searched first. What decoding adds, such as numbers and names, counts too.
    fn judge_text(&self, record: &ConsumerRecord<'_>, decoder: &mut Decoder) -> Finding {
        let Some(pattern) = &self.text else {
            return Finding::Match;
        };
        let holds = |bytes: Option<&[u8]>| bytes.is_some_and(|bytes| pattern.is_match(bytes));
        let fields = &record.fields;
        if holds(fields.value)
            || holds(fields.key)
            || fields
                .headers()
                .any(|(name, value)| holds(Some(name)) || holds(value))
        {
            return Finding::Match;
        }
        let mut finding = Finding::NoMatch;
        for part in Part::BOTH {
            match decoder.decode(record, part) {
                Some(decoded) if holds(decoded.json.map(str::as_bytes)) => return Finding::Match,
                Some(decoded) if finding == Finding::NoMatch => {
                    finding = no_match_unless_undecoded(&decoded, part)
                }
                _ => {}
            }
        }
        finding
    }

    /// What to mark in the text that shows a key, a value, or else the piece of a header. The ranges are in
    /// order, and do not overlap.
    pub(crate) fn marks(&self, part: Option<Part>, shown: &str) -> Vec<Range<usize>> {
        let found = self
            .text
            .iter()
            .flat_map(|pattern| pattern.find_iter(shown.as_bytes()));
        let mut marks = Vec::from_iter(found.take(MARKS_MAX).map(|found| found.range()));
        match part {
            Some(Part::Key) => marks.extend(self.key.as_ref().map(|_| 0..shown.len())),
            Some(Part::Value) => {
                marks.extend(
                    self.fields
                        .iter()
                        .filter_map(|(path, typed)| find_field(shown, path, Some(typed))),
                );
            }
            None => {}
        }
        marks.sort_unstable_by_key(|mark| mark.start);
        marks.dedup_by(|later, earlier| {
            let overlaps = later.start <= earlier.end;
            earlier.end = if overlaps {
                earlier.end.max(later.end)
            } else {
                earlier.end
            };
            overlaps
        });
        marks
    }

    pub(crate) fn wants_header(&self, header: (&[u8], Option<&[u8]>)) -> bool {
        self.headers.iter().any(|wanted| is_header(wanted, header))
    }
}

impl WantedKey {
    fn new(typed: &str, format: Format) -> Result<Self, EncodeError> {
        let spellings = match format {
            // Nothing tells a key that is a number from other bytes, and few users know its width.
            Format::Auto => [Format::Text, Format::Int32, Format::Int64]
                .into_iter()
                .flat_map(|format| format.encode(typed))
                .collect(),
            Format::Json | Format::Protobuf => vec![typed.into()],
            _ => vec![format.encode(typed)?],
        };
        Ok(Self {
            typed: typed.to_owned(),
            spellings,
        })
    }

    /// The blanks between the tokens do not count.
    fn is_json(&self, json: &str) -> bool {
        let texts = |json| tokens(json).map(|token| token.text);
        tokens(json)
            .next()
            .is_some_and(|first| first.is_typed_as(&self.typed))
            || texts(json).eq(texts(&self.typed))
    }
}

fn is_header(
    (wanted_name, wanted): &(String, Option<String>),
    (name, value): (&[u8], Option<&[u8]>),
) -> bool {
    wanted_name.as_bytes() == name
        && wanted
            .as_ref()
            .is_none_or(|wanted| value == Some(wanted.as_bytes()))
}

fn no_match_unless_undecoded(decoded: &Decoded<'_>, part: Part) -> Finding {
    match &decoded.problem {
        Some(_) if decoded.form == Form::UncheckedJson => Finding::NoMatch,
        // A Long of 2^24 or more looks like the prefix of a schema.
        Some(problem) if decoded.schema.is_some() && decoded.bytes.len() == 8 => Finding::Undecided(format!(
            "{problem} If the {}s are numbers, choose their format.",
            part.name()
        )),
        Some(problem) => Finding::Undecided(problem.to_string()),
        None => Finding::NoMatch,
    }
}
