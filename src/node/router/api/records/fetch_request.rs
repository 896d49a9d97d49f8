//! The fields that the Fetch handler needs of a request, and two ways to get them.
//!
//! `FetchFields::read` is a fast, hand-written parser for the requests that clients usually send. Any other
//! request is decoded into the generated `FetchRequest`, and `FetchFields::of` copies the fields from that. A
//! test compares the two for every version. In each step of the hand-written parser, `None` means that it
//! gives up and leaves the request to the generated decoder.

use std::sync::Arc;

use indexmap::IndexMap;
use smallvec::SmallVec;
use uuid::Uuid;

use kavka_metadata::TopicsImage;
use kavka_protocol::ApiKey;
use kavka_protocol::by_hand::MessageReader;
use kavka_protocol::messages::FetchRequest;
use kavka_replica::FetchPartition;
use kavka_replica::sessions::fetch_session::{FetchMetadata, SessionPartition};

pub(super) const FIRST_VERSION_WITH_SESSIONS: i16 = 7;
pub(super) const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 13;
const FIRST_VERSION_WITH_REPLICA_STATE: i16 = 15;
const REPLICA_STATE_TAG: usize = 1;
// The tagged fields of a partition.
const REPLICA_DIRECTORY_ID_TAG: usize = 0;
const HIGH_WATERMARK_TAG: usize = 1;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct FetchFields {
    pub replica_id: i32,
    pub replica_epoch: i64,
    pub max_wait_ms: i32,
    pub min_bytes: i32,
    pub max_bytes: i32,
    pub isolation_level: i8,
    pub session: FetchMetadata,
    /// No partition is listed twice. Within a session, most requests name one partition or two.
    pub requested: SmallVec<(SessionPartition, FetchPartition), 2>,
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

    /// Looks the topic up once, and returns a function from a partition index to that partition of the topic.
    /// The partitions of an unknown topic id have no topic name.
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
            fields.session.session_id = request.session_id;
            fields.session.epoch = request.session_epoch;
        }
        for topic in &request.topics {
            let partition_at = NamedTopic::of(version, &topic.topic, topic.topic_id).partitions(topics);
            fields.requested.extend(topic.partitions.iter().map(|asked| {
                let request = FetchPartition {
                    fetch_offset: asked.fetch_offset,
                    log_start_offset: asked.log_start_offset,
                    max_bytes: asked.partition_max_bytes,
                    current_leader_epoch: known_epoch(asked.current_leader_epoch),
                    last_fetched_epoch: known_epoch(asked.last_fetched_epoch),
                };
                (partition_at(asked.partition), request)
            }));
        }
        for topic in &request.forgotten_topics_data {
            let partition_at = NamedTopic::of(version, &topic.topic, topic.topic_id).partitions(topics);
            fields
                .forgotten
                .extend(topic.partitions.iter().copied().map(partition_at));
        }
        fields.remove_repeats();
        fields
    }

    /// Reads the fields in their order on the wire. Returns `None` for a body that is malformed or unusual,
    /// such as one with an unknown tagged field.
    pub(super) fn read(version: i16, body: &[u8], topics: &TopicsImage) -> Option<Self> {
        let reader = &mut MessageReader::new(body, ApiKey::Fetch.is_flexible(version));
        let has_replica_state = version >= FIRST_VERSION_WITH_REPLICA_STATE;
        let mut fields = Self {
            // The replica state comes last, as a tagged field. Without it, the sender is a consumer (-1).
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
            fields.session.session_id = reader.i32()?;
            fields.session.epoch = reader.i32()?;
        }
        fields.read_requested(version, reader, topics)?;
        if has_session {
            fields.read_forgotten(version, reader, topics)?;
        }
        if version >= 11 {
            fields.rack = rack(reader.string()?);
        }
        // The replica state is the only tagged field of the request that this parser knows.
        reader.tags(|tag, state| {
            if tag != REPLICA_STATE_TAG || !has_replica_state {
                return None;
            }
            fields.replica_id = state.i32()?;
            fields.replica_epoch = state.i64()?;
            state.no_tags()
        })?;
        fields.remove_repeats();
        Some(fields)
    }

    fn read_requested(
        &mut self,
        version: i16,
        reader: &mut MessageReader<'_>,
        topics: &TopicsImage,
    ) -> Option<()> {
        for _ in 0..reader.count()? {
            let partition_at = NamedTopic::read(version, reader)?.partitions(topics);
            for _ in 0..reader.count()? {
                let index = reader.i32()?;
                let request = read_partition(version, reader)?;
                self.requested.push((partition_at(index), request));
            }
            reader.no_tags()?;
        }
        Some(())
    }

    fn read_forgotten(
        &mut self,
        version: i16,
        reader: &mut MessageReader<'_>,
        topics: &TopicsImage,
    ) -> Option<()> {
        for _ in 0..reader.count()? {
            let partition_at = NamedTopic::read(version, reader)?.partitions(topics);
            for _ in 0..reader.count()? {
                self.forgotten.push(partition_at(reader.i32()?));
            }
            reader.no_tags()?;
        }
        Some(())
    }

    /// If a partition is named twice, the last entry counts, in the place of the first.
    fn remove_repeats(&mut self) {
        // The map below removes the repeats. A few partitions are first compared each with each, because that
        // is quicker than hashing them, and usually shows that the map is not needed.
        const FEW: usize = 16;
        let all = &self.requested[..];
        let repeats_an_earlier_one = |index: usize| {
            let (partition, _) = &all[index];
            all[..index].iter().any(|(earlier, _)| earlier == partition)
        };
        let may_have_repeats = all.len() > FEW || (1..all.len()).any(repeats_an_earlier_one);
        if may_have_repeats {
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
    // Only KRaft uses these two fields, so their values are skipped.
    reader.tags(|tag, value| match (tag, version) {
        (REPLICA_DIRECTORY_ID_TAG, 17..) => value.uuid().map(drop),
        (HIGH_WATERMARK_TAG, 18..) => value.i64().map(drop),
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
