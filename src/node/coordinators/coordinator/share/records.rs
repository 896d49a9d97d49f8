//! The records of `__share_group_state`, as Kafka 4.4 writes them. Pure.

use bytes::Bytes;

use super::SharePartitionKey;
use kavka_protocol::records::share::{
    ShareRecordKey, ShareRecordValue, ShareSnapshotKey, ShareSnapshotValue, ShareUpdateKey, ShareUpdateValue,
};
use kavka_protocol::{StrBytes, WireError};

const VALUE_VERSION: i16 = 0;

#[derive(Debug, Clone, PartialEq)]
pub(super) struct ShareRecord {
    pub key: SharePartitionKey,
    /// A snapshot replaces the state, an update is merged into it, and `None` deletes it.
    pub value: Option<ShareRecordValue>,
}

impl ShareRecord {
    pub fn snapshot(key: &SharePartitionKey, value: ShareSnapshotValue) -> Self {
        Self {
            key: key.clone(),
            value: Some(value.into()),
        }
    }

    pub fn update(key: &SharePartitionKey, value: ShareUpdateValue) -> Self {
        Self {
            key: key.clone(),
            value: Some(value.into()),
        }
    }

    pub fn tombstone(key: &SharePartitionKey) -> Self {
        Self {
            key: key.clone(),
            value: None,
        }
    }

    pub fn encode(&self) -> Result<(Bytes, Option<Bytes>), WireError> {
        let SharePartitionKey {
            group_id,
            topic_id,
            partition,
        } = self.key.clone();
        let key: ShareRecordKey = match self.value {
            Some(ShareRecordValue::ShareUpdate(_)) => ShareUpdateKey {
                group_id,
                topic_id,
                partition,
            }
            .into(),
            // A tombstone has the key of a snapshot.
            _ => ShareSnapshotKey {
                group_id,
                topic_id,
                partition,
            }
            .into(),
        };
        let value = self.value.as_ref().map(|value| value.encode(VALUE_VERSION));
        Ok((key.encode()?, value.transpose()?))
    }

    /// Returns `None` for a record of an unknown type, and for the tombstone of an update.
    pub fn decode(key: Bytes, value: Option<Bytes>) -> Result<Option<Self>, WireError> {
        let key = ShareRecordKey::decode(key)?;
        let record_type = key.record_type();
        let (group_id, topic_id, partition) = match key {
            ShareRecordKey::ShareSnapshot(key) => (key.group_id, key.topic_id, key.partition),
            ShareRecordKey::ShareUpdate(key) if value.is_some() => {
                (key.group_id, key.topic_id, key.partition)
            }
            _ => return Ok(None),
        };
        let value = value.map(|value| ShareRecordValue::decode(record_type, value));
        // The id is copied, so that the stored key does not keep the log's read buffer alive.
        let group_id = StrBytes::from_string(group_id.to_string());
        Ok(Some(Self {
            key: SharePartitionKey {
                group_id,
                topic_id,
                partition,
            },
            value: value.transpose()?.map(|(value, _version)| value),
        }))
    }
}
