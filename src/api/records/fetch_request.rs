//! What the Fetch handler needs of a request: read by hand from the usual bytes, or else taken from the
//! generated type. A test compares the two for every version.

use std::sync::Arc;

use indexmap::IndexMap;
use smallvec::SmallVec;
use uuid::Uuid;

use crate::metadata::TopicsImage;
use crate::protocol::ApiKey;
use crate::protocol::by_hand::MessageReader;
use crate::protocol::messages::FetchRequest;
use crate::replica::FetchPartition;
use crate::replica::sessions::fetch_session::{FetchMetadata, SessionPartition};

pub(super) const FIRST_VERSION_WITH_SESSIONS: i16 = 7;
pub(super) const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 13;
const FIRST_VERSION_WITH_REPLICA_STATE: i16 = 15;
const REPLICA_STATE_TAG: usize = 1;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct FetchFields {
    pub replica_id: i32,
    pub replica_epoch: i64,
    pub max_wait_ms: i32,
    pub min_bytes: i32,
    pub max_bytes: i32,
    pub isolation_level: i8,
    pub session: FetchMetadata,
    /// It holds no partition twice. Within a session, most requests name one partition or two.
    pub requested: SmallVec<[(SessionPartition, FetchPartition); 2]>,
    pub forgotten: Vec<SessionPartition>,
    pub rack: Option<Arc<str>>,
}

/// A topic as a request names it: from version 13 on by id, and before that by name.
enum NamedTopic<'a> {
    Id(Uuid),
    Name(&'a str),
}

impl<'a> NamedTopic<'a> {
    fn of(version: i16, name: &'a str, id: Uuid) -> Self {
        match version >= FIRST_VERSION_WITH_TOPIC_IDS {
            true => Self::Id(id),
            false => Self::Name(name),
        }
    }

    fn read(version: i16, reader: &mut MessageReader<'a>) -> Option<Self> {
        match version >= FIRST_VERSION_WITH_TOPIC_IDS {
            true => reader.uuid().map(Self::Id),
            false => reader.string().map(Self::Name),
        }
    }

    /// Returns what makes the partitions of this topic. An unknown id gets no name.
    fn partitions(self, topics: &TopicsImage) -> impl Fn(i32) -> SessionPartition + use<> {
        let (topic_id, topic) = match self {
            Self::Id(id) => (id, topics.name_of(id)),
            Self::Name(name) => {
                // Sharing the image's string saves an allocation.
                let known = topics.by_name(name).map(|topic| topic.name.clone());
                (Uuid::nil(), Some(known.unwrap_or_else(|| Arc::from(name))))
            }
        };
        move |partition| SessionPartition {
            topic_id,
            topic: topic.clone(),
            partition,
        }
    }
}

impl FetchFields {
    pub(super) fn of(version: i16, request: &FetchRequest, topics: &TopicsImage) -> Self {
        let (replica_id, replica_epoch) = match version >= FIRST_VERSION_WITH_REPLICA_STATE {
            true => (
                request.replica_state.replica_id.0,
                request.replica_state.replica_epoch,
            ),
            false => (request.replica_id.0, -1),
        };
        let mut fields = Self {
            replica_id,
            replica_epoch,
            max_wait_ms: request.max_wait_ms,
            min_bytes: request.min_bytes,
            max_bytes: request.max_bytes,
            isolation_level: request.isolation_level,
            session: FetchMetadata::LEGACY,
            requested: SmallVec::new(),
            forgotten: Vec::new(),
            rack: rack(&request.rack_id),
        };
        if version >= FIRST_VERSION_WITH_SESSIONS {
            (fields.session.session_id, fields.session.epoch) = (request.session_id, request.session_epoch);
        }
        for topic in &request.topics {
            let partition = NamedTopic::of(version, &topic.topic, topic.topic_id).partitions(topics);
            fields.requested.extend(topic.partitions.iter().map(|asked| {
                let request = FetchPartition {
                    fetch_offset: asked.fetch_offset,
                    log_start_offset: asked.log_start_offset,
                    max_bytes: asked.partition_max_bytes,
                    current_leader_epoch: known_epoch(asked.current_leader_epoch),
                    last_fetched_epoch: known_epoch(asked.last_fetched_epoch),
                };
                (partition(asked.partition), request)
            }));
        }
        for topic in &request.forgotten_topics_data {
            let partition = NamedTopic::of(version, &topic.topic, topic.topic_id).partitions(topics);
            fields
                .forgotten
                .extend(topic.partitions.iter().copied().map(partition));
        }
        fields.remove_repeats();
        fields
    }

    /// Returns `None` for a body that is malformed or unusual.
    pub(super) fn read(version: i16, body: &[u8], topics: &TopicsImage) -> Option<Self> {
        let reader = &mut MessageReader::new(body, ApiKey::Fetch.is_flexible(version));
        let has_replica_state = version >= FIRST_VERSION_WITH_REPLICA_STATE;
        let mut fields = Self {
            replica_id: if has_replica_state { -1 } else { reader.i32()? },
            replica_epoch: -1,
            max_wait_ms: reader.i32()?,
            min_bytes: reader.i32()?,
            max_bytes: reader.i32()?,
            isolation_level: reader.i8()?,
            session: FetchMetadata::LEGACY,
            requested: SmallVec::new(),
            forgotten: Vec::new(),
            rack: None,
        };
        let has_session = version >= FIRST_VERSION_WITH_SESSIONS;
        if has_session {
            (fields.session.session_id, fields.session.epoch) = (reader.i32()?, reader.i32()?);
        }
        for _ in 0..reader.count()? {
            let partition = NamedTopic::read(version, reader)?.partitions(topics);
            for _ in 0..reader.count()? {
                let (index, request) = (reader.i32()?, read_partition(version, reader)?);
                fields.requested.push((partition(index), request));
            }
            reader.no_tags()?;
        }
        for _ in 0..if has_session { reader.count()? } else { 0 } {
            let partition = NamedTopic::read(version, reader)?.partitions(topics);
            for _ in 0..reader.count()? {
                fields.forgotten.push(partition(reader.i32()?));
            }
            reader.no_tags()?;
        }
        if version >= 11 {
            fields.rack = rack(reader.string()?);
        }
        reader.tags(|tag, state| {
            (tag == REPLICA_STATE_TAG && has_replica_state).then_some(())?;
            (fields.replica_id, fields.replica_epoch) = (state.i32()?, state.i64()?);
            state.no_tags()
        })?;
        fields.remove_repeats();
        Some(fields)
    }

    /// If a partition is named twice, the last entry counts, in the place of the first.
    fn remove_repeats(&mut self) {
        // Comparing a few partitions each with each is quicker than hashing them.
        const FEW: usize = 16;
        let all = &self.requested[..];
        let is_repeated = |index: usize| all[..index].iter().any(|(other, _)| *other == all[index].0);
        if all.len() > FEW || (1..all.len()).any(is_repeated) {
            let distinct = IndexMap::<_, _>::from_iter(self.requested.drain(..));
            self.requested.extend(distinct);
        }
    }
}

/// Reads what follows the index of a partition.
fn read_partition(version: i16, reader: &mut MessageReader<'_>) -> Option<FetchPartition> {
    let request = FetchPartition {
        current_leader_epoch: known_epoch(if version >= 9 { reader.i32()? } else { -1 }),
        fetch_offset: reader.i64()?,
        last_fetched_epoch: known_epoch(if version >= 12 { reader.i32()? } else { -1 }),
        log_start_offset: if version >= 5 { reader.i64()? } else { -1 },
        max_bytes: reader.i32()?,
    };
    // These are a follower's directory id and high watermark, which only KRaft uses.
    reader.tags(|tag, value| match (tag, version) {
        (0, 17..) => value.uuid().map(drop),
        (1, 18..) => value.i64().map(drop),
        _ => None,
    })?;
    Some(request)
}

fn known_epoch(epoch: i32) -> Option<i32> {
    (epoch >= 0).then_some(epoch)
}

fn rack(rack_id: &str) -> Option<Arc<str>> {
    (!rack_id.is_empty()).then(|| Arc::from(rack_id))
}

#[cfg(test)]
#[path = "fetch_request_test.rs"]
mod fetch_request_test;
