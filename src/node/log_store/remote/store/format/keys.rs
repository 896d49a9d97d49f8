//! The keys of a segment's objects, and its custom metadata. Pure.
//!
//! Custom metadata (KIP-917) is kept with the segment's metadata, encoded like Kafka's tagged fields. If it
//! has a prefix or a key, they override the computed ones.

use bytes::Bytes;

use crate::RemoteSegment;
use crate::store::damaged;
use kavka_buckets::{StoreError, StoreResult, is_plain_key};
use kavka_concepts::ids::uuid_text;
use kavka_config::store_settings::CustomFields;
use kavka_record::varint::put_varlong;

const SIZE_TAG: usize = 0;
const PREFIX_TAG: usize = 1;
const KEY_TAG: usize = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Object {
    Log,
    Indexes,
    Manifest,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ObjectKeys {
    pub(crate) prefix: String,
    /// The part between the prefix and the suffix. Custom metadata calls it the key.
    main: String,
}

impl ObjectKeys {
    /// A key reads `PREFIXorders-TOPIC_ID/0/00000000000000000100-SEGMENT_ID.log`. `prefix` is the configured
    /// one. The custom metadata may override it with the one under which the segment was uploaded.
    pub(crate) fn of(segment: &RemoteSegment, prefix: &str) -> StoreResult<Self> {
        let (topic, partition) = (&segment.partition.topic, segment.partition.partition);
        let (topic_id, id) = (uuid_text(segment.topic_id), uuid_text(segment.id));
        let start = segment.offsets.start;
        let mut keys = Self {
            prefix: prefix.to_owned(),
            main: format!("{topic}-{topic_id}/{partition}/{start:020}-{id}"),
        };
        if let Some(custom) = segment
            .custom_metadata
            .as_deref()
            .filter(|bytes| !bytes.is_empty())
        {
            keys = keys
                .overridden_by(custom)
                .ok_or_else(|| damaged("the custom metadata is not that of Aiven's plug-in"))?;
        }
        // The manifest's key is the longest of the three.
        if topic.contains('/') || !is_plain_key(&keys.key(Object::Manifest)) {
            return Err(damaged("the segment's metadata gives no valid key of an object"));
        }
        Ok(keys)
    }

    /// Takes the prefix and the key from custom metadata. Both are compact strings, whose length is stored
    /// plus 1. Returns `None` if the metadata is malformed.
    fn overridden_by(mut self, custom_metadata: &[u8]) -> Option<Self> {
        let mut rest = custom_metadata;
        for _ in 0..take_varint(&mut rest)? {
            let (tag, length) = (take_varint(&mut rest)?, take_varint(&mut rest)?);
            let mut field = rest.split_off(..length)?;
            let target = match tag {
                PREFIX_TAG => &mut self.prefix,
                KEY_TAG => &mut self.main,
                _ => continue,
            };
            let length = take_varint(&mut field)?.checked_sub(1)?;
            *target = str::from_utf8(field.get(..length)?).ok()?.to_owned();
        }
        Some(self)
    }

    pub(crate) fn key(&self, object: Object) -> String {
        let suffix = match object {
            Object::Log => "log",
            Object::Indexes => "indexes",
            Object::Manifest => "rsm-manifest",
        };
        format!("{}{}.{suffix}", self.prefix, self.main)
    }

    /// Encodes the chosen `fields`. If they exceed `bytes_max`, it leaves out the key, which every reader can
    /// compute, and then the size too.
    pub(crate) fn custom_metadata(
        &self,
        fields: CustomFields,
        stored_bytes: u64,
        bytes_max: usize,
    ) -> StoreResult<Option<Bytes>> {
        let without_key = CustomFields { key: false, ..fields };
        let without_size = CustomFields {
            size: false,
            ..without_key
        };
        for choice in [fields, without_key, without_size] {
            let encoded = self.encode(choice, stored_bytes);
            if encoded.as_ref().is_none_or(|bytes| bytes.len() <= bytes_max) {
                return Ok(encoded);
            }
        }
        let limit = "remote.log.metadata.custom.metadata.max.bytes";
        Err(StoreError::Unavailable(format!(
            "the prefix of the keys does not fit into {limit}"
        )))
    }

    /// Returns `None` if no field is chosen.
    fn encode(&self, fields: CustomFields, stored_bytes: u64) -> Option<Bytes> {
        let compact = |text: &str| {
            let mut field = Vec::new();
            put_varint(&mut field, text.len() + 1);
            field.extend_from_slice(text.as_bytes());
            field
        };
        let mut size = Vec::new();
        put_varlong(&mut size, stored_bytes as i64);
        let all = [
            (fields.size, SIZE_TAG, size),
            (fields.prefix, PREFIX_TAG, compact(&self.prefix)),
            (fields.key, KEY_TAG, compact(&self.main)),
        ];
        let chosen: Vec<_> = all.into_iter().filter(|(is_chosen, ..)| *is_chosen).collect();
        let mut bytes = vec![chosen.len() as u8];
        for (_, tag, field) in &chosen {
            put_varint(&mut bytes, *tag);
            put_varint(&mut bytes, field.len());
            bytes.extend_from_slice(field);
        }
        (!chosen.is_empty()).then(|| bytes.into())
    }
}

/// Tagged fields have unsigned varints, unlike records.
fn put_varint(bytes: &mut Vec<u8>, mut number: usize) {
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
}

/// Reads an unsigned varint of at most 4 bytes. It ends with the first byte whose high bit is clear. Each
/// byte holds 7 bits of the number, the lowest ones first.
fn take_varint(rest: &mut &[u8]) -> Option<usize> {
    let length = rest.iter().take(4).position(|byte| *byte < 0x80)? + 1;
    let bytes = rest.split_off(..length)?.iter().rev();
    Some(bytes.fold(0, |number, byte| number << 7 | usize::from(byte & 0x7f)))
}
