//! What a follower needs of its leader's Fetch response: read by hand from the usual bytes, or else taken
//! from the generated type. A test compares the two for every version. Pure.

use bytes::Bytes;

use crate::{DivergingEpoch, PartitionKey};
use kavka_client::{ClientError, decode_response};
use kavka_protocol::ErrorCode;
use kavka_protocol::by_hand::MessageReader;
use kavka_protocol::messages::{FetchRequest, FetchResponse};

/// A fetcher reuses one value of this type for all its responses.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct LeaderResponse {
    pub error_code: i16,
    pub session_id: i32,
    pub partitions: Vec<LeaderAnswer>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LeaderAnswer {
    pub key: PartitionKey,
    pub error: ErrorCode,
    pub high_watermark: i64,
    pub log_start_offset: i64,
    pub diverging: Option<DivergingEpoch>,
    pub records: Bytes,
}

impl From<FetchResponse> for LeaderResponse {
    fn from(response: FetchResponse) -> Self {
        let mut partitions = Vec::new();
        for topic in response.responses {
            partitions.extend(topic.partitions.into_iter().map(|data| {
                let (epoch, end_offset) = (data.diverging_epoch.epoch, data.diverging_epoch.end_offset);
                LeaderAnswer {
                    key: (topic.topic_id, data.partition_index),
                    error: ErrorCode::from_code(data.error_code),
                    high_watermark: data.high_watermark,
                    log_start_offset: data.log_start_offset,
                    diverging: (epoch >= 0 && end_offset >= 0)
                        .then_some(DivergingEpoch { epoch, end_offset }),
                    records: data.records.unwrap_or_default(),
                }
            }));
        }
        Self {
            error_code: response.error_code,
            session_id: response.session_id,
            partitions,
        }
    }
}

impl LeaderResponse {
    /// Replaces this by the response in `frame`. The records are slices of `frame`, not copies.
    pub(super) fn decode(
        &mut self,
        frame: Bytes,
        version: i16,
        correlation_id: i32,
    ) -> Result<(), ClientError> {
        let is_filled = self.read(&frame, version, correlation_id).is_some();
        if !is_filled {
            self.partitions.clear();
            *self = decode_response::<FetchRequest>(frame, version, correlation_id)?.into();
        }
        Ok(())
    }

    /// Reads the frame into `self` by hand. Returns `None` for a frame that is malformed or unusual, and may
    /// then leave `self` half filled. A tagged field, such as a diverging epoch, is unusual, and so is a
    /// version below 13, which has no topic ids.
    fn read(&mut self, frame: &Bytes, version: i16, correlation_id: i32) -> Option<()> {
        let is_flexible = true;
        let reader = &mut MessageReader::new(frame, is_flexible);
        if version < 13 || reader.i32()? != correlation_id {
            return None;
        }
        reader.no_tags()?;
        let _throttle_time_ms = reader.i32()?;
        (self.error_code, self.session_id) = (reader.i16()?, reader.i32()?);
        self.partitions.clear();
        for _ in 0..reader.count()? {
            let topic_id = reader.uuid()?;
            for _ in 0..reader.count()? {
                let (index, error_code, high_watermark) = (reader.i32()?, reader.i16()?, reader.i64()?);
                let (_last_stable_offset, log_start_offset) = (reader.i64()?, reader.i64()?);
                // A follower gets no aborted transactions.
                if reader.nullable_length()?.is_some_and(|count| count != 0) {
                    return None;
                }
                let _preferred_read_replica = reader.i32()?;
                let records = reader.nullable_bytes()?.unwrap_or_default();
                reader.no_tags()?;
                self.partitions.push(LeaderAnswer {
                    key: (topic_id, index),
                    error: ErrorCode::from_code(error_code),
                    high_watermark,
                    log_start_offset,
                    diverging: None,
                    records: frame.slice_ref(records),
                });
            }
            reader.no_tags()?;
        }
        reader.no_tags()
    }
}

#[cfg(test)]
#[path = "response_test.rs"]
mod response_test;
