//! Replays offset commits. They are most of a load, so a fast reader parses them in place. Pure.
//!
//! The fast reader knows only the common forms. It leaves everything else, including damaged records, to the
//! decoder that is generated from Kafka's schemas. Tests compare the two.

use uuid::Uuid;

use super::{OffsetAndMetadata, OffsetKey};
use crate::coordinator::group::shard::GroupShard;
use crate::protocol::StrBytes;

const OFFSET_COMMIT_KEY: i16 = 1;

#[derive(Debug, PartialEq)]
struct RawCommit<'a> {
    group: &'a str,
    topic: &'a str,
    partition: i32,
    value: Option<OffsetAndMetadata>,
}

struct OffsetRecordReader<'a>(&'a [u8]);

impl<'a> OffsetRecordReader<'a> {
    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(taken)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (taken, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*taken)
    }

    fn i16(&mut self) -> Option<i16> {
        self.array().map(i16::from_be_bytes)
    }

    fn i32(&mut self) -> Option<i32> {
        self.array().map(i32::from_be_bytes)
    }

    fn i64(&mut self) -> Option<i64> {
        self.array().map(i64::from_be_bytes)
    }

    fn text(&mut self, length: usize) -> Option<&'a str> {
        std::str::from_utf8(self.take(length)?).ok()
    }

    fn string(&mut self) -> Option<&'a str> {
        let length = usize::try_from(self.i16()?).ok()?;
        self.text(length)
    }

    /// Reads only strings whose length fits in one byte.
    fn compact_string(&mut self) -> Option<&'a str> {
        let [length] = self.array()?;
        match length {
            // The byte is the length plus one. 0 means null, and the high bit that more bytes follow.
            1..0x80 => self.text(usize::from(length) - 1),
            _ => None,
        }
    }

    fn end(&self) -> Option<()> {
        self.0.is_empty().then_some(())
    }
}

/// Returns `None` if the record is not an offset commit of a common form.
fn parse<'a>(record_offset: i64, key: &'a [u8], value: Option<&'a [u8]>) -> Option<RawCommit<'a>> {
    let mut fields = OffsetRecordReader(key);
    if fields.i16()? != OFFSET_COMMIT_KEY {
        return None;
    }
    let (group, topic, partition) = (fields.string()?, fields.string()?, fields.i32()?);
    fields.end()?;
    let value = match value {
        Some(value) => Some(parse_value(record_offset, value)?),
        None => None,
    };
    Some(RawCommit {
        group,
        topic,
        partition,
        value,
    })
}

/// Reads an `OffsetCommitValue`, whose versions are 0 to 4.
fn parse_value(record_offset: i64, value: &[u8]) -> Option<OffsetAndMetadata> {
    let mut fields = OffsetRecordReader(value);
    let version = fields.i16()?;
    if !(0..=4).contains(&version) {
        return None;
    }
    let offset = fields.i64()?;
    let leader_epoch = if version >= 3 { fields.i32()? } else { -1 };
    let metadata = match version {
        4 => fields.compact_string()?,
        _ => fields.string()?,
    };
    let commit_timestamp_ms = fields.i64()?;
    let expire_timestamp_ms = if version == 1 { fields.i64()? } else { -1 };
    let mut topic_id = Uuid::nil();
    if version == 4 {
        // There is either no tagged field or one: tag 0 with the 16 bytes of the topic id.
        match fields.array()? {
            [0] => {}
            [1] => {
                if fields.array()? != [0, 16] {
                    return None;
                }
                topic_id = Uuid::from_bytes(fields.array()?);
            }
            [_] => return None,
        }
    }
    fields.end()?;
    Some(OffsetAndMetadata {
        record_offset,
        committed_offset: offset,
        leader_epoch,
        metadata: StrBytes::from_string(metadata.to_owned()),
        commit_timestamp_ms,
        expire_timestamp_ms: (expire_timestamp_ms != -1).then_some(expire_timestamp_ms),
        topic_id,
    })
}

impl GroupShard {
    /// Returns false, without applying the record, if the fast reader cannot read it.
    pub fn replay_raw_offset(
        &mut self,
        offset: i64,
        producer_id: i64,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> bool {
        let Some(commit) = parse(offset, key, value) else {
            return false;
        };
        let key = (commit.group, commit.topic, commit.partition);
        self.replay_offset(offset, producer_id, key, commit.value);
        true
    }

    pub fn replay_offset(
        &mut self,
        offset: i64,
        producer_id: i64,
        (group, topic, partition): (&str, &str, i32),
        value: Option<OffsetAndMetadata>,
    ) {
        let group = match self.groups.get_key_value(group.as_bytes()) {
            Some((known, _)) => known.clone(),
            None => {
                let group = StrBytes::from_string(group.to_owned());
                if let Some(value) = &value {
                    // A group that only stores offsets has no record of its own.
                    self.create_classic_group(offset, value.commit_timestamp_ms, &group);
                }
                group
            }
        };
        let key = OffsetKey {
            group,
            topic: self.intern(topic),
            partition,
        };
        self.offsets.replay(offset, producer_id, key, value);
    }
}

#[cfg(test)]
#[path = "replay_test.rs"]
mod replay_test;
