//! Which records are wanted, and where a match lies. Pure.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;

use regex::bytes::Regex;

use super::json_text::{find_field, tokens};
use super::{Decoded, Decoder, EncodeError, Form, Format, Part, text_filter};
use kavka_cluster_client::consumer::ConsumerRecord;

const TEXT_BYTES_MAX: usize = 256;
const CONDITIONS_MAX: usize = 16;
/// This bit of `Query::seen_fields` is set once any value has been searched for fields.
const HAS_LOOKED: u64 = 1 << CONDITIONS_MAX;
const MARKS_MAX: usize = 100;

/// What a user has typed. A record must meet all of it.
#[derive(Debug, Default)]
pub struct Criteria<'a> {
    pub text: Option<&'a str>,
    pub key: Option<&'a str>,
    /// Each is `NAME` or `NAME=VALUE`.
    pub headers: Vec<&'a str>,
    /// Each is `PATH=VALUE`.
    pub fields: Vec<&'a str>,
    pub since_ms: Option<i64>,
    /// The first time that is no longer wanted.
    pub until_ms: Option<i64>,
}

#[derive(Debug, thiserror::Error)]
pub enum QueryError {
    #[error("A filter may have at most {TEXT_BYTES_MAX} bytes.")]
    LongText,
    #[error("A search may name at most {CONDITIONS_MAX} headers and fields.")]
    ManyConditions,
    #[error("Write a field with its value, as in customer=Ada or address.city=Praha.")]
    Field,
    #[error("The end of the time range must lie after its start.")]
    NoTime,
    #[error("The key cannot be sought in its format. {0}")]
    Key(#[from] EncodeError),
    #[error(transparent)]
    Pattern(#[from] regex::Error),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finding {
    Match,
    NoMatch,
    /// The record could not be decoded, for this reason, so it may be a match.
    Undecided(String),
}

/// The records that could not be decoded, and may match.
#[derive(Debug, Default)]
pub struct Undecided {
    pub count: u64,
    /// Why the first of them could not be decoded.
    pub reason: Option<String>,
}

impl Undecided {
    /// Counts the record if it is undecided, and returns true if it matches.
    pub fn note(&mut self, finding: Finding) -> bool {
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
struct WantedHeader {
    name: String,
    /// `None` if any value will do.
    value: Option<String>,
}

#[derive(Debug, Clone)]
struct WantedField {
    path: String,
    value: String,
}

#[derive(Debug, Clone)]
pub struct Query {
    text: Option<Regex>,
    /// The text has signs of JSON, so it may match more than one name or value.
    text_has_signs: bool,
    /// By the fingerprint of a schema: whether the text occurs in its defaults.
    text_in_defaults: RefCell<BTreeMap<u64, bool>>,
    key: Option<WantedKey>,
    headers: Vec<WantedHeader>,
    fields: Vec<WantedField>,
    /// The names in the paths of `fields`. The default of no other field can match.
    field_names: Vec<String>,
    since_ms: Option<i64>,
    until_ms: Option<i64>,
    /// Bit `n` is set once the path of `fields[n]` has occurred in a value; see also `HAS_LOOKED`. It serves
    /// only [`Self::unseen_field`]. The console carries it from one request of a search to the next.
    pub seen_fields: Cell<u64>,
}

impl Query {
    pub fn new(criteria: &Criteria<'_>, key_format: Format) -> Result<Self, QueryError> {
        if criteria.text.is_some_and(|text| text.len() > TEXT_BYTES_MAX) {
            return Err(QueryError::LongText);
        }
        if criteria.headers.len() + criteria.fields.len() > CONDITIONS_MAX {
            return Err(QueryError::ManyConditions);
        }
        if let (Some(since), Some(until)) = (criteria.since_ms, criteria.until_ms)
            && until <= since
        {
            return Err(QueryError::NoTime);
        }
        let fields = criteria.fields.iter().copied().map(WantedField::parse);
        let fields = fields.collect::<Option<Vec<_>>>().ok_or(QueryError::Field)?;
        Ok(Self {
            text: criteria.text.map(text_filter::pattern_of).transpose()?,
            text_has_signs: criteria
                .text
                .is_some_and(|text| text.starts_with(':') || text.contains(['"', ',', '{', '}', '[', ']'])),
            text_in_defaults: RefCell::default(),
            key: criteria
                .key
                .map(|typed| WantedKey::new(typed, key_format))
                .transpose()?,
            headers: criteria
                .headers
                .iter()
                .copied()
                .map(WantedHeader::parse)
                .collect(),
            field_names: fields
                .iter()
                .flat_map(|field| field.path.split('.'))
                .map(str::to_owned)
                .collect(),
            fields,
            since_ms: criteria.since_ms,
            until_ms: criteria.until_ms,
            seen_fields: Cell::new(0),
        })
    }

    /// True if it wants every record.
    pub fn is_empty(&self) -> bool {
        self.text.is_none() && self.is_text_alone()
    }

    /// True if it has no other condition than perhaps a text.
    pub fn is_text_alone(&self) -> bool {
        let is_for_any_time = self.since_ms.is_none() && self.until_ms.is_none();
        let is_for_any_content = self.key.is_none() && self.headers.is_empty() && self.fields.is_empty();
        is_for_any_time && is_for_any_content
    }

    /// A sentence about a field that no value has had, since its name is probably mistyped.
    pub fn unseen_field(&self) -> Option<String> {
        let seen = self.seen_fields.get();
        if seen & HAS_LOOKED == 0 {
            return None;
        }
        let index = (0..self.fields.len()).find(|index| seen & (1 << index) == 0)?;
        let path = &self.fields[index].path;
        Some(format!(
            "None of the values that were searched has the field {path}."
        ))
    }

    /// The time and the headers are checked first, so that a record that fails them is not decoded. A failed
    /// condition outweighs an undecided one. If the value is searched for fields, `seen_fields` is updated.
    pub fn judge(&self, record: &ConsumerRecord<'_>, decoder: &mut Decoder) -> Finding {
        let is_too_early = self.since_ms.is_some_and(|since| record.timestamp < since);
        let is_too_late = self.until_ms.is_some_and(|until| record.timestamp >= until);
        let has_header = |wanted: &WantedHeader| record.fields.headers().any(|header| wanted.is(header));
        if is_too_early || is_too_late || !self.headers.iter().all(has_header) {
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
        let Some(value) = decoder.decode_with(record, Part::Value, Some(&self.field_names)) else {
            return Finding::NoMatch;
        };
        // A value that was not decoded to JSON is searched as text, without a leading byte-order mark.
        let json = value.json.or_else(|| str::from_utf8(value.bytes).ok());
        let json = json.unwrap_or_default().trim_start_matches('\u{feff}');
        self.note_seen_fields(json);
        let has_field = |wanted: &WantedField| wanted.find_in(json).is_some();
        if self.fields.iter().all(has_field) {
            return Finding::Match;
        }
        // A binary value that no decoder has tried may hold the fields in an unknown format.
        let may_be_json = json.starts_with(['{', '[']);
        if value.problem.is_none() && !may_be_json && value.is_binary() {
            return Finding::Undecided(
                "Its value is neither text nor decoded, so it has no fields to search.".to_owned(),
            );
        }
        no_match_unless_undecoded(&value, Part::Value)
    }

    fn note_seen_fields(&self, json: &str) {
        let mut seen = self.seen_fields.get() | HAS_LOOKED;
        for (index, field) in self.fields.iter().enumerate() {
            let bit = 1u64 << index;
            if seen & bit == 0 && find_field(json, &field.path, None).is_some() {
                seen |= bit;
            }
        }
        self.seen_fields.set(seen);
    }

    /// The bytes are searched first. What decoding adds, such as numbers and names, counts too.
    fn judge_text(&self, record: &ConsumerRecord<'_>, decoder: &mut Decoder) -> Finding {
        let Some(pattern) = &self.text else {
            return Finding::Match;
        };
        let holds = |bytes: Option<&[u8]>| bytes.is_some_and(|bytes| pattern.is_match(bytes));
        let fields = &record.fields;
        let header_holds = |(name, value): (&[u8], Option<&[u8]>)| holds(Some(name)) || holds(value);
        if holds(fields.value) || holds(fields.key) || fields.headers().any(header_holds) {
            return Finding::Match;
        }
        let mut finding = Finding::NoMatch;
        for part in Part::BOTH {
            let Some(decoded) = decoder.decode(record, part) else {
                continue;
            };
            if holds(decoded.json.map(str::as_bytes)) {
                return Finding::Match;
            }
            // If neither could be decoded, the key's reason stays.
            if finding == Finding::NoMatch {
                finding = match self.may_match_left_out_default(pattern, &decoded) {
                    true => Finding::Undecided(
                        "The text may be in a default that was left out. Search by field.".to_owned(),
                    ),
                    false => no_match_unless_undecoded(&decoded, part),
                };
            }
        }
        finding
    }

    fn may_match_left_out_default(&self, pattern: &Regex, decoded: &Decoded<'_>) -> bool {
        let Some(found) = decoded.lacks_defaults_of else {
            return false;
        };
        let occurs = || pattern.is_match(found.schema.words_of_defaults().as_bytes());
        let mut known = self.text_in_defaults.borrow_mut();
        self.text_has_signs || *known.entry(found.fingerprint).or_insert_with(occurs)
    }

    /// The ranges to highlight in `shown`, which is the text of a key or a value, or of headers if `part` is
    /// `None`. The ranges are in order, and do not overlap.
    pub fn marks(&self, part: Option<Part>, shown: &str) -> Vec<Range<usize>> {
        let found = self
            .text
            .iter()
            .flat_map(|pattern| pattern.find_iter(shown.as_bytes()));
        let mut marks = Vec::from_iter(found.take(MARKS_MAX).map(|found| found.range()));
        match part {
            Some(Part::Key) if self.key.is_some() => marks.push(0..shown.len()),
            Some(Part::Value) => marks.extend(self.fields.iter().filter_map(|field| field.find_in(shown))),
            _ => {}
        }
        merge_overlapping(&mut marks);
        marks
    }

    pub fn wants_header(&self, header: (&[u8], Option<&[u8]>)) -> bool {
        self.headers.iter().any(|wanted| wanted.is(header))
    }
}

fn merge_overlapping(ranges: &mut Vec<Range<usize>>) {
    ranges.sort_unstable_by_key(|range| range.start);
    // `dedup_by` removes `later` if it overlaps, so `earlier` is first made to cover it.
    ranges.dedup_by(|later, earlier| {
        let overlaps = later.start <= earlier.end;
        if overlaps {
            earlier.end = earlier.end.max(later.end);
        }
        overlaps
    });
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

    /// True if `json` is a string or a number that people would type as this key, or has the same tokens.
    fn is_json(&self, json: &str) -> bool {
        let texts = |json| tokens(json).map(|token| token.text);
        tokens(json)
            .next()
            .is_some_and(|first| first.is_typed_as(&self.typed))
            || texts(json).eq(texts(&self.typed))
    }
}

impl WantedHeader {
    fn parse(typed: &str) -> Self {
        let (name, value) = match typed.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (typed, None),
        };
        Self {
            name: name.to_owned(),
            value,
        }
    }

    fn is(&self, (name, value): (&[u8], Option<&[u8]>)) -> bool {
        self.name.as_bytes() == name
            && self
                .value
                .as_ref()
                .is_none_or(|wanted| value == Some(wanted.as_bytes()))
    }
}

impl WantedField {
    /// Reads `name=Ada`, and also `$.name == "Ada"`, as people write it for jq or JSONPath. The comparisons
    /// `!=`, `<=` and `>=` are refused. `[]` is dropped from the path, because a search looks through arrays.
    fn parse(typed: &str) -> Option<Self> {
        let (path, after) = typed.split_once('=')?;
        let value = after.strip_prefix('=').unwrap_or(after);
        let path = path
            .trim()
            .trim_start_matches("$.")
            .trim_start_matches('.')
            .replace("[]", "");
        if path.ends_with(['!', '<', '>']) {
            return None;
        }
        Some(Self {
            path,
            value: value.trim().to_owned(),
        })
    }

    fn find_in(&self, json: &str) -> Option<Range<usize>> {
        find_field(json, &self.path, Some(self.value.as_str()))
    }
}

fn no_match_unless_undecoded(decoded: &Decoded<'_>, part: Part) -> Finding {
    match &decoded.problem {
        // The schema could not be had, but the bytes were JSON, which has been searched.
        Some(_) if decoded.form == Form::UncheckedJson => Finding::NoMatch,
        // A schema is named by a zero byte and an id of four bytes. A Long can look like that: 2^24 is
        // `00 00 00 00 01 00 00 00`, which reads as the schema 1.
        Some(problem) if decoded.schema.is_some() && decoded.bytes.len() == 8 => Finding::Undecided(format!(
            "{problem} If the {}s are numbers, choose their format.",
            part.name()
        )),
        Some(problem) => Finding::Undecided(problem.to_string()),
        None => Finding::NoMatch,
    }
}
