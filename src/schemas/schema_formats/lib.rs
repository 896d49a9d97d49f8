//! Parses, prints and compares the schemas of Avro, Protobuf and JSON Schema, and converts or checks
//! records. Pure.
//!
//! `value` reads the JSON in which Avro and JSON Schema are written. `walk` has what all comparisons share.
//! `data`, `clock` and `decimal` serve to turn records into JSON and back. Schemas and records come from
//! clients, so all nesting and all work is bounded. Nothing here opens a file or a URL.
//!
//! A reader's schema and a writer's *fit* if the first accepts all data of the second. A *trial* is a part of
//! such a comparison that tests one of several alternatives, and notes no messages.

mod avro;
mod clock;
mod data;
mod decimal;
mod json;
mod protobuf;
#[cfg(any(test, feature = "testing"))]
pub mod test_support;
mod value;
mod walk;

use std::collections::HashMap;

pub use self::data::{DataError, Reading, write_float};
use self::data::{Output, STEPS_MAX, Work};
pub use self::protobuf::decode_raw_protobuf;
pub use self::walk::{Budget, Strictness};

pub const SCHEMA_BYTES_MAX: usize = 1_000_000;
const DEPENDENCY_BYTES_MAX: usize = 4 * SCHEMA_BYTES_MAX;
/// Each name in a namespace repeats it, so a long namespace would multiply the size of a schema.
const NAME_BYTES_MAX: usize = 512;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum SchemaType {
    #[default]
    Avro,
    Protobuf,
    Json,
}

impl SchemaType {
    pub fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Protobuf => "PROTOBUF",
            Self::Json => "JSON",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        let all = [Self::Avro, Self::Protobuf, Self::Json];
        all.into_iter().find(|kind| kind.name() == name)
    }
}

/// A referenced schema under the name by which it is referred to. A list has all direct and indirect ones,
/// each after those that it needs. The same name may come twice.
#[derive(Debug, Clone, Copy)]
pub struct Dependency<'a> {
    pub name: &'a str,
    pub text: &'a str,
}

#[derive(Debug, Clone, thiserror::Error)]
pub enum SchemaError {
    #[error("{0}")]
    Invalid(String),
    /// The schema is too long, too deep, or too costly to compare.
    #[error("{0}")]
    TooLarge(String),
}

type Outcome<T> = Result<T, SchemaError>;

pub struct Schema {
    parsed: Parsed,
    canonical: String,
    /// True if two different dependencies have one name.
    has_namesakes: bool,
}

/// What follows the magic byte and the id in a record.
#[derive(Debug)]
pub struct Encoded {
    /// The indexes of Protobuf's message in Confluent's wire format. Other types of schema have none.
    pub message_indexes: Vec<u8>,
    pub body: Vec<u8>,
}

enum Parsed {
    Avro(avro::Avro),
    Protobuf(Box<protobuf::Protobuf>),
    Json(json::Json),
}

#[derive(Clone, Copy, PartialEq)]
pub enum SchemaAge {
    New,
    /// The checks that only validate a schema are skipped.
    Stored,
}

impl Schema {
    pub fn parse(
        kind: SchemaType,
        text: &str,
        dependencies: &[Dependency<'_>],
        age: SchemaAge,
    ) -> Result<Self, SchemaError> {
        let is_new = age == SchemaAge::New;
        check_size("The schema", text.len(), SCHEMA_BYTES_MAX)?;
        let mut latest = HashMap::new();
        let mut dependencies = dependencies.to_vec();
        // The list may repeat a schema. A dependency is dropped if the previous one of its name had the same
        // text, so that the repeat is neither counted nor parsed.
        dependencies.retain(|each| {
            let former_text = latest.insert(each.name, each.text);
            former_text != Some(each.text)
        });
        let bytes = dependencies.iter().map(|each| each.text.len()).sum();
        check_size("The text of the references", bytes, DEPENDENCY_BYTES_MAX)?;
        let parsed = match kind {
            SchemaType::Avro => Parsed::Avro(avro::Avro::parse(text, &dependencies, is_new)?),
            SchemaType::Protobuf => {
                Parsed::Protobuf(protobuf::Protobuf::parse(text, &dependencies, is_new)?.into())
            }
            SchemaType::Json => Parsed::Json(json::Json::parse(text, &dependencies, is_new)?),
        };
        let canonical = parsed.print(false);
        if is_new {
            // What is stored must be short enough to be parsed again.
            check_size("The canonical text", canonical.len(), SCHEMA_BYTES_MAX)?;
        }
        Ok(Self {
            parsed,
            canonical,
            has_namesakes: latest.len() < dependencies.len(),
        })
    }

    pub fn kind(&self) -> SchemaType {
        match self.parsed {
            Parsed::Avro(_) => SchemaType::Avro,
            Parsed::Protobuf(_) => SchemaType::Protobuf,
            Parsed::Json(_) => SchemaType::Json,
        }
    }

    /// Appends the JSON of the bytes that follow the magic byte and the id, on one line. Returns the full
    /// name of Protobuf's message. After an error, `out` may hold a part.
    pub fn decode(&self, bytes: &[u8], out: &mut String) -> Result<Option<&str>, DataError> {
        self.decode_with(bytes, Reading::default(), out)
    }

    pub fn decode_with(
        &self,
        bytes: &[u8],
        reading: Reading<'_>,
        out: &mut String,
    ) -> Result<Option<&str>, DataError> {
        let mut out = Output::new(out, bytes);
        let message = match &self.parsed {
            Parsed::Avro(schema) => schema.decode(bytes, &mut out).map(|()| None),
            Parsed::Protobuf(schema) => schema.decode(bytes, reading, &mut out).map(Some),
            Parsed::Json(_) => json::copy_on_one_line(bytes, &mut out).map(|()| None),
        }?;
        // Asking for no further room checks that the JSON so far is within its bound.
        out.check_room(0)?;
        Ok(message)
    }

    /// Says why the bytes that follow the magic byte and the id do not fit, without quoting their values.
    /// Also returns the steps that it has taken, each about one look-up in a map. If it needs more than
    /// `steps_max`, it fails, and returns at least that many.
    pub fn check(&self, bytes: &[u8], steps_max: usize) -> (Result<(), DataError>, usize) {
        // Matching is charged by its worst case, which is rare. So four of its steps count as one.
        const MATCHING_STEPS: usize = 4;
        let steps_max = steps_max.min(STEPS_MAX);
        let (mut work, mut matching) = (
            Work::for_check(bytes.len(), steps_max),
            Work(steps_max * MATCHING_STEPS),
        );
        let budget = work.0 + steps_max;
        let outcome = match &self.parsed {
            Parsed::Avro(schema) => schema.check(bytes, &mut work),
            Parsed::Protobuf(schema) => schema.check(bytes, &mut work),
            Parsed::Json(schema) => schema.check(bytes, &mut work, &mut matching),
        };
        let steps = match &outcome {
            Err(error) if error.is_out_of_work() => steps_max,
            _ => budget - work.0 - matching.0 / MATCHING_STEPS,
        };
        (outcome.map_err(DataError::without_value), steps)
    }

    /// Does the work that the first check would otherwise do. Returns about the memory that this adds,
    /// beyond what grows with the schema's text.
    pub fn prepare_checks(&self) -> usize {
        match &self.parsed {
            Parsed::Json(schema) => schema.patterns().bytes(),
            _ => {
                let _ = self.check(&[], 0);
                0
            }
        }
    }

    /// True if Confluent's serializers may take `name` for the name of a record of this schema.
    pub fn has_record_name(&self, name: &str) -> bool {
        match &self.parsed {
            Parsed::Avro(schema) => schema.record_name() == Some(name),
            Parsed::Protobuf(schema) => schema.has_message(name),
            Parsed::Json(schema) => schema.title() == Some(name),
        }
    }

    /// The names and values that [`Reading::only_defaults`] may leave out, one on each line.
    pub fn words_of_defaults(&self) -> String {
        match &self.parsed {
            Parsed::Protobuf(schema) => schema.words_of_defaults(),
            _ => String::new(),
        }
    }

    /// `message` is the full or simple name of Protobuf's message. Without it, the first one is meant.
    pub fn encode(&self, json: &str, message: Option<&str>) -> Result<Encoded, DataError> {
        let (value, work) = (data::read_json(json)?, Work::for_input(json.len()));
        let plain = |body| Encoded {
            message_indexes: Vec::new(),
            body,
        };
        let encoded = match &self.parsed {
            Parsed::Avro(schema) => plain(schema.encode(&value, work)?),
            Parsed::Protobuf(schema) => schema.encode(&value, message, work)?,
            Parsed::Json(schema) => {
                // The text is sent as it is. `read_json` tolerates comments, so `decode` checks it strictly.
                self.decode(json.as_bytes(), &mut String::new())?;
                let matching = &mut Work(STEPS_MAX);
                schema.validate(&value, &mut { work }, matching, json::Purpose::Encoding)?;
                plain(json.into())
            }
        };
        data::check_length(encoded.body.len()).map(|()| encoded)
    }

    /// The text that is stored and served. Parsing it again gives the same text.
    pub fn canonical(&self) -> String {
        self.canonical.clone()
    }

    /// The text that is stored and served with `normalize=true`.
    pub fn normalized(&self) -> String {
        self.parsed.print(true)
    }

    /// Without `normalize=true`, two schemas get the same id if this text is equal.
    pub fn identity(&self) -> String {
        match &self.parsed {
            Parsed::Protobuf(schema) => schema.identity(),
            _ => self.canonical(),
        }
    }

    /// A text that is equal for schemas that differ only in an order without a meaning. The order of Avro's
    /// fields, symbols and branches has one, and so has that of Protobuf's messages. It is never stored.
    pub fn unordered(&self) -> String {
        match &self.parsed {
            Parsed::Avro(_) => self.normalized(),
            Parsed::Protobuf(schema) => schema.unordered(),
            Parsed::Json(schema) => schema.unordered(),
        }
    }

    /// True if two of its references define one name. The later one wins, so their order has a meaning.
    pub fn has_rival_references(&self) -> bool {
        self.has_namesakes || matches!(&self.parsed, Parsed::Avro(schema) if schema.defines_name_twice())
    }

    /// Fails if an Avro field has a default that does not fit its type. Other registries take such a schema,
    /// and it works until a reader needs that default.
    pub fn check_defaults(&self) -> Result<(), SchemaError> {
        match &self.parsed {
            Parsed::Avro(schema) => schema.check_defaults(),
            _ => Ok(()),
        }
    }

    /// Protobuf's FileDescriptorProto in Base64, for `format=serialized`.
    pub fn serialized(&self) -> Option<String> {
        match &self.parsed {
            Parsed::Protobuf(schema) => Some(schema.serialized()),
            _ => None,
        }
    }

    /// Says why `self` cannot read what `writer` wrote, and is empty if it can. `reader_is_new` only decides
    /// which side the messages call new and old.
    pub fn incompatibilities(
        &self,
        writer: &Schema,
        reader_is_new: bool,
        budget: &mut Budget,
    ) -> Result<Vec<String>, SchemaError> {
        match (&self.parsed, &writer.parsed) {
            (Parsed::Avro(own), Parsed::Avro(other)) => avro::compare(own, other, reader_is_new, budget),
            (Parsed::Json(own), Parsed::Json(other)) => json::compare(own, other, reader_is_new, budget),
            (Parsed::Protobuf(own), Parsed::Protobuf(other)) => {
                protobuf::compare(own, other, reader_is_new, budget)
            }
            _ => Ok(vec!["Incompatible because of different schema type".to_owned()]),
        }
    }
}

impl Parsed {
    fn print(&self, normalize: bool) -> String {
        match self {
            Self::Avro(schema) => schema.print(normalize),
            Self::Protobuf(schema) => schema.print(normalize),
            Self::Json(schema) => schema.print(normalize),
        }
    }
}

/// True if the text follows the grammar of JSON or of a .proto file, whatever it means.
pub fn is_well_formed(kind: SchemaType, text: &str) -> bool {
    text.len() <= SCHEMA_BYTES_MAX
        && match kind {
            SchemaType::Protobuf => protobuf::is_well_formed(text),
            SchemaType::Avro | SchemaType::Json => value::Value::parse(text).is_ok(),
        }
}

/// True if both texts are JSON, and differ only in their spaces and in the order of their keys.
pub fn is_same_json(one: &str, other: &str) -> bool {
    let read = |text| value::Value::parse(text).ok();
    one.len().max(other.len()) <= SCHEMA_BYTES_MAX && read(one).is_some_and(|one| Some(one) == read(other))
}

/// A hash that is equal for any two texts whose identity, normalized or unordered text may be equal, and
/// different for most others. The text is only scanned, so that all stored schemas can be indexed by it.
pub fn rough_fingerprint(kind: SchemaType, text: &str) -> u64 {
    let fingerprint = match kind {
        SchemaType::Avro => avro::fingerprint(text),
        SchemaType::Protobuf => protobuf::fingerprint(text),
        SchemaType::Json => json::fingerprint(text),
    };
    fingerprint.unwrap_or(0)
}

/// FNV-1a, followed by a step that mixes the bits. Fingerprints add such hashes up, and the mixing makes it
/// unlikely that different words give the same sum.
fn hash(seed: u64, word: &str) -> u64 {
    let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    let hash = word.bytes().fold(seed ^ 0xcbf2_9ce4_8422_2325, step);
    (hash ^ (hash >> 29)).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

fn check_size(what: &str, bytes: usize, max: usize) -> Outcome<()> {
    if bytes > max {
        return Err(SchemaError::TooLarge(format!(
            "{what} is longer than {max} bytes"
        )));
    }
    Ok(())
}

fn check_depth(depth: usize, max: usize) -> Outcome<()> {
    if depth > max {
        return Err(SchemaError::TooLarge(format!(
            "The schema is nested more than {max} levels deep"
        )));
    }
    Ok(())
}

fn invalid(message: impl AsRef<str>) -> SchemaError {
    SchemaError::Invalid(shorten(message.as_ref(), 1000).to_owned())
}

fn shorten(text: &str, characters: usize) -> &str {
    let end = text.char_indices().nth(characters);
    end.and_then(|(end, _)| text.get(..end)).unwrap_or(text)
}

/// The last part of a name with dots.
fn simple_name(name: &str) -> &str {
    name.rsplit('.').next().unwrap_or(name)
}

impl Dependency<'_> {
    /// Says that an error lies in this schema, and not in the one that refers to it.
    fn blame(&self, error: SchemaError) -> SchemaError {
        match error {
            SchemaError::Invalid(why) => invalid(format!("In the reference {}: {why}", self.name)),
            other => other,
        }
    }
}

#[cfg(test)]
#[path = "formats_test.rs"]
mod tests;

#[cfg(test)]
mod order_test;
