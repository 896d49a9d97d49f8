//! The operations on share state as requests to another broker, and the reading of their responses.

use std::collections::{BTreeMap, HashMap, btree_map};
use std::hash::Hash;
use std::time::Duration;

use uuid::Uuid;

use super::{SharePartitionKey, StateAnswer, StateOperation};
use crate::broker_channel::RequestEntry;
use kavka_client::{ClientError, Peer, warn_if_denied};
use kavka_protocol::messages::{
    DeleteShareGroupStateRequest, InitializeShareGroupStateRequest, ReadShareGroupStateRequest,
    ReadShareGroupStateSummaryRequest, WriteShareGroupStateRequest,
    delete_share_group_state_request as delete, initialize_share_group_state_request as initialize,
    read_share_group_state_request as read, read_share_group_state_summary_request as summary,
    write_share_group_state_request as write,
};
use kavka_protocol::{ApiError, ApiKey, ErrorCode, StrBytes};

/// One share partition's part of a request. The channel to a broker batches entries that `goes_with` allows.
pub(super) struct StateEntry {
    pub key: SharePartitionKey,
    /// The partition of `__share_group_state` that has the key.
    pub state_partition: i32,
    pub operation: StateOperation,
}

type Answers = HashMap<SharePartitionKey, Result<StateAnswer, ApiError>>;

impl RequestEntry for StateEntry {
    type Key = SharePartitionKey;
    type Answer = Result<StateAnswer, ApiError>;

    fn key(&self) -> SharePartitionKey {
        self.key.clone()
    }

    /// A request names one group, so groups that shared a convoy would have to take turns.
    fn convoy(&self) -> impl Hash {
        (self.state_partition, &self.key.group_id)
    }

    fn goes_with(&self, other: &Self) -> bool {
        self.key.group_id == other.key.group_id && self.operation.api_key() == other.operation.api_key()
    }

    async fn send(peer: &mut Peer, timeout: Duration, entries: &[Self]) -> Result<Answers, ClientError> {
        let Some(StateEntry { key, operation, .. }) = entries.first() else {
            return Ok(Answers::new());
        };
        // All entries have the group and the kind of operation of the first one.
        let request = GroupRequest {
            api_key: operation.api_key(),
            group_id: &key.group_id,
            entries,
            timeout,
        };
        match operation {
            StateOperation::Initialize { .. } => request.initialize(peer).await,
            StateOperation::Read { .. } => request.read(peer).await,
            StateOperation::Write(_) => request.write(peer).await,
            StateOperation::Delete => request.delete(peer).await,
            StateOperation::ReadSummary => request.read_summary(peer).await,
        }
    }
}

/// The entries of one group and one kind of operation.
struct GroupRequest<'a> {
    api_key: ApiKey,
    group_id: &'a StrBytes,
    entries: &'a [StateEntry],
    timeout: Duration,
}

/// Builds one of the five requests, which have the same fields but share no trait. `$group` is the
/// `GroupRequest`, `$request` and `$topic` are wire types, and `$partition` is the `to_wire` of `by_topic`.
macro_rules! request {
    ($group:ident, $request:ty, $topic:ty, $partition:expr) => {{
        let topics = $group.by_topic($partition).map(|(topic_id, partitions)| {
            <$topic>::default()
                .with_topic_id(topic_id)
                .with_partitions(partitions)
        });
        <$request>::default()
            .with_group_id($group.group_id.clone())
            .with_topics(topics.collect())
    }};
}

/// Reads one of the five responses. `$result` names each partition's result, like a closure's parameter, and
/// `$answer` makes the `StateAnswer` from it if it has no error.
macro_rules! answers {
    ($group:ident, $response:expr, $result:ident => $answer:expr) => {{
        let mut answers = Answers::new();
        for topic in $response.results {
            for $result in topic.partitions {
                let key = SharePartitionKey {
                    group_id: $group.group_id.clone(),
                    topic_id: topic.topic_id,
                    partition: $result.partition,
                };
                let checked = $group.check($result.error_code, $result.error_message.as_deref());
                answers.insert(key, checked.map(|()| $answer));
            }
        }
        Ok(answers)
    }};
}

impl GroupRequest<'_> {
    /// `to_wire` converts a partition's index and operation. It returns `None` for another kind of operation,
    /// which does not occur in one `GroupRequest`.
    fn by_topic<P>(
        &self,
        to_wire: impl Fn(i32, &StateOperation) -> Option<P>,
    ) -> btree_map::IntoIter<Uuid, Vec<P>> {
        let mut topics: BTreeMap<Uuid, Vec<P>> = BTreeMap::new();
        for StateEntry { key, operation, .. } in self.entries {
            let partitions = topics.entry(key.topic_id).or_default();
            if let Some(partition) = to_wire(key.partition, operation) {
                partitions.push(partition);
            }
        }
        topics.into_iter()
    }

    fn check(&self, error_code: i16, message: Option<&str>) -> Result<(), ApiError> {
        warn_if_denied(self.api_key, error_code);
        match ErrorCode::from_code(error_code) {
            ErrorCode::None => Ok(()),
            code => Err(ApiError {
                code,
                message: message.map(str::to_owned),
            }),
        }
    }

    async fn initialize(&self, peer: &mut Peer) -> Result<Answers, ClientError> {
        let to_wire = |partition, operation: &StateOperation| match *operation {
            StateOperation::Initialize {
                state_epoch,
                start_offset,
            } => Some(
                initialize::PartitionData::default()
                    .with_partition(partition)
                    .with_state_epoch(state_epoch)
                    .with_start_offset(start_offset),
            ),
            _ => None,
        };
        let request = request!(
            self,
            InitializeShareGroupStateRequest,
            initialize::InitializeStateData,
            to_wire
        );
        let response = peer.send(self.timeout, |_| request).await?;
        answers!(self, response, result => StateAnswer::default())
    }

    async fn read(&self, peer: &mut Peer) -> Result<Answers, ClientError> {
        let to_wire = |partition, operation: &StateOperation| match *operation {
            StateOperation::Read { leader_epoch } => Some(
                read::PartitionData::default()
                    .with_partition(partition)
                    .with_leader_epoch(leader_epoch),
            ),
            _ => None,
        };
        let request = request!(self, ReadShareGroupStateRequest, read::ReadStateData, to_wire);
        let response = peer.send(self.timeout, |_| request).await?;
        answers!(self, response, result => StateAnswer {
            state_epoch: result.state_epoch,
            start_offset: result.start_offset,
            batches: result.state_batches.iter().map(Into::into).collect(),
            ..Default::default()
        })
    }

    async fn write(&self, peer: &mut Peer) -> Result<Answers, ClientError> {
        let request = |version| {
            let to_wire = |partition, operation: &StateOperation| match operation {
                StateOperation::Write(update) => Some(
                    write::PartitionData::default()
                        .with_partition(partition)
                        .with_state_epoch(update.state_epoch)
                        .with_leader_epoch(update.leader_epoch)
                        .with_start_offset(update.start_offset)
                        // Version 0 cannot encode this field, so there it must keep its default, -1.
                        .with_delivery_complete_count(if version >= 1 {
                            update.delivery_complete_count
                        } else {
                            -1
                        })
                        .with_state_batches(update.batches.iter().map(Into::into).collect()),
                ),
                _ => None,
            };
            request!(self, WriteShareGroupStateRequest, write::WriteStateData, to_wire)
        };
        let response = peer.send(self.timeout, request).await?;
        answers!(self, response, result => StateAnswer::default())
    }

    async fn delete(&self, peer: &mut Peer) -> Result<Answers, ClientError> {
        let to_wire =
            |partition, _: &StateOperation| Some(delete::PartitionData::default().with_partition(partition));
        let request = request!(
            self,
            DeleteShareGroupStateRequest,
            delete::DeleteStateData,
            to_wire
        );
        let response = peer.send(self.timeout, |_| request).await?;
        answers!(self, response, result => StateAnswer::default())
    }

    async fn read_summary(&self, peer: &mut Peer) -> Result<Answers, ClientError> {
        let to_wire =
            |partition, _: &StateOperation| Some(summary::PartitionData::default().with_partition(partition));
        let request = request!(
            self,
            ReadShareGroupStateSummaryRequest,
            summary::ReadStateSummaryData,
            to_wire
        );
        let response = peer.send(self.timeout, |_| request).await?;
        answers!(self, response, result => StateAnswer {
            state_epoch: result.state_epoch,
            leader_epoch: result.leader_epoch,
            start_offset: result.start_offset,
            delivery_complete_count: result.delivery_complete_count,
            batches: Vec::new(),
        })
    }
}
