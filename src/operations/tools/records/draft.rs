//! A record that is put together from texts. Pure.

use super::{Catalog, EncodeError, Format, Part};
use kavka_cluster_client::producer::{Headers, NewRecord};
use kavka_record::RawRecord;
use kavka_record::framing::{GUID_MAGIC, NUMBER_MAGIC, SchemaId, split_id};
use kavka_registry::SchemaChoice;

/// How the text of a key or a value becomes bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Encoding {
    Plain(Format),
    /// The text is JSON.
    Schema(SchemaChoice),
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Draft {
    /// The key and the value.
    pub parts: [Option<Vec<u8>>; 2],
    pub headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl Draft {
    pub fn of(record: &RawRecord<'_>) -> Self {
        let headers = record
            .headers()
            .map(|(name, value)| (name.to_vec(), value.map(<[u8]>::to_vec)));
        Self {
            parts: Part::BOTH.map(|part| part.of(record).map(<[u8]>::to_vec)),
            headers: headers.collect(),
        }
    }

    /// Sets the key or the value. Call it after the headers are set, because it may remove or add the header
    /// that names the schema.
    pub fn encode(
        &mut self,
        topic: &str,
        part: Part,
        text: &str,
        encoding: &Encoding,
        catalog: &mut Catalog,
    ) -> Result<(), EncodeError> {
        let choice = match encoding {
            Encoding::Schema(choice) => choice,
            Encoding::Plain(format) => {
                if *format != Format::Hex {
                    self.check_rule_of_header(topic, part, catalog)?;
                }
                self.parts[part as usize] = Some(format.encode(text)?);
                return Ok(());
            }
        };
        let schema = catalog.for_writing(choice, topic, part)?;
        let encoded = schema.encode(text, choice.message.as_deref())?;
        // A deserializer prefers this header to a prefix, so one that names an earlier schema must go.
        self.headers.retain(|(name, _)| name != part.schema_header());
        self.parts[part as usize] = Some(match choice.id {
            SchemaId::Number(id) => [
                &[NUMBER_MAGIC][..],
                &id.to_be_bytes(),
                &encoded.message_indexes,
                &encoded.body,
            ]
            .concat(),
            SchemaId::Guid(guid) => {
                let header = [&[GUID_MAGIC][..], guid.as_bytes(), &encoded.message_indexes].concat();
                self.headers.push((part.schema_header().to_vec(), Some(header)));
                encoded.body
            }
        });
        Ok(())
    }

    /// Readers take a plain text for a record of the schema that a header names, so that one's rules hold.
    fn check_rule_of_header(
        &self,
        topic: &str,
        part: Part,
        catalog: &mut Catalog,
    ) -> Result<(), EncodeError> {
        let header = self
            .headers
            .iter()
            .rfind(|(name, _)| name == part.schema_header());
        let Some((id, _)) = header.and_then(|(_, value)| split_id(value.as_deref()?)) else {
            return Ok(());
        };
        let (subject, message) = (None, None);
        match catalog.for_writing(&SchemaChoice { id, subject, message }, topic, part) {
            Err(error @ EncodeError::WriteRule(..)) => Err(error),
            _ => Ok(()),
        }
    }

    /// `headers` is a buffer that the record borrows. Its old content is dropped.
    pub fn record<'a>(&'a self, timestamp_ms: i64, headers: &'a mut Headers) -> NewRecord<'a> {
        headers.clear();
        for (name, value) in &self.headers {
            headers.push(name, value.as_deref());
        }
        let [key, value] = self.parts.each_ref().map(Option::as_deref);
        NewRecord {
            timestamp_ms,
            key,
            value,
            headers,
        }
    }
}
