//! What ShareFetch and ShareAcknowledge have in common: the checks of the member, and acknowledgements.

use std::collections::BTreeMap;

use uuid::Uuid;

use crate::RequestContext;
use crate::records::current_leader::CurrentLeaders;
use kavka_metadata::MetadataImage;
use kavka_protocol::messages::GroupId;
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_replica::{PartitionKey, TopicIdPartition};
use kavka_security::acl::{AclOperation, ResourceType};
use kavka_share::{Acknowledgement, Confirmation, GroupSettings, Session};

/// The length is counted in UTF-16 units, as in Java.
const MEMBER_ID_LENGTH_MAX: usize = 36;

/// Authorizes and validates the sender of a request. Returns the group id and the member id.
pub(super) fn check_member(
    context: &RequestContext,
    group_id: &Option<GroupId>,
    member_id: &Option<StrBytes>,
) -> Result<(StrBytes, StrBytes), ApiError> {
    super::check_share_version(context)?;
    let group_id = group_id.as_ref().ok_or(ErrorCode::InvalidRequest)?;
    context.authorize_use_of_group(group_id)?;
    let is_valid = |id: &&StrBytes| (1..=MEMBER_ID_LENGTH_MAX).contains(&id.encode_utf16().count());
    let member_id = member_id
        .as_ref()
        .filter(is_valid)
        .ok_or(ErrorCode::InvalidRequest)?;
    Ok((group_id.0.clone(), member_id.clone()))
}

/// Finds the partitions that a client may read. Consecutive partitions of one topic are authorized only once.
pub(super) struct PartitionResolver<'a> {
    context: &'a RequestContext,
    image: &'a MetadataImage,
    /// The last topic id, and whether the client may read that topic.
    last_topic: Option<(Uuid, bool)>,
}

impl<'a> PartitionResolver<'a> {
    pub(super) fn new(context: &'a RequestContext, image: &'a MetadataImage) -> Self {
        Self {
            context,
            image,
            last_topic: None,
        }
    }

    pub(super) fn resolve(&mut self, (topic_id, index): PartitionKey) -> Result<TopicIdPartition, ErrorCode> {
        let topic = self
            .image
            .topics
            .by_id(topic_id)
            .ok_or(ErrorCode::UnknownTopicId)?;
        let is_allowed = match self.last_topic {
            Some((last_id, is_allowed)) if last_id == topic_id => is_allowed,
            _ => self
                .context
                .is_authorized(AclOperation::Read, ResourceType::Topic, &topic.name),
        };
        self.last_topic = Some((topic_id, is_allowed));
        if !is_allowed {
            Err(ErrorCode::TopicAuthorizationFailed)
        } else if !topic.partitions.contains_key(&index) {
            Err(ErrorCode::UnknownTopicOrPartition)
        } else {
            Ok(TopicIdPartition::new(topic_id, topic.name.clone(), index))
        }
    }
}

/// The outcome of the acknowledgements for one partition.
#[derive(Debug, Clone)]
pub(super) struct Acknowledged {
    pub code: ErrorCode,
    pub message: Option<StrBytes>,
}

impl From<ErrorCode> for Acknowledged {
    fn from(code: ErrorCode) -> Self {
        Self { code, message: None }
    }
}

/// Acknowledgements that have taken effect, and may not be stored yet.
#[derive(Default)]
pub(super) struct PendingAcknowledgements {
    /// The outcomes that are known already, such as refusals.
    decided: BTreeMap<PartitionKey, Acknowledged>,
    /// The partition of each of the `confirmations`.
    keys: Vec<PartitionKey>,
    /// Each gives the outcome for one partition, once the share coordinator has stored it.
    confirmations: Vec<Confirmation>,
}

impl PendingAcknowledgements {
    /// Checks the acknowledgements of each partition and applies them. `outcomes` then waits until they are
    /// stored. Without `may_renew`, an acknowledgement of the type `Renew` counts as malformed.
    pub(super) fn apply(
        context: &RequestContext,
        session: &Session,
        settings: &GroupSettings,
        requested: BTreeMap<PartitionKey, Vec<Acknowledgement>>,
        may_renew: bool,
    ) -> Self {
        let image = context.broker.metadata.load();
        let (mut resolver, mut pending) = (PartitionResolver::new(context, &image), Self::default());
        let mut without_acknowledgements = Vec::new();
        for (key, acknowledgements) in requested {
            let partition_error = resolver.resolve(key).err();
            // An unknown topic id is reported first, then malformed acknowledgements, then the other errors.
            let is_malformed = partition_error != Some(ErrorCode::UnknownTopicId)
                && !Acknowledgement::are_well_formed(&acknowledgements, may_renew);
            if is_malformed {
                pending.decided.insert(key, ErrorCode::InvalidRequest.into());
            } else if let Some(code) = partition_error {
                pending.decided.insert(key, code.into());
            } else if acknowledgements.is_empty() {
                without_acknowledgements.push((key, ErrorCode::None.into()));
            } else {
                let partitions = &context.broker.share_partitions;
                pending
                    .confirmations
                    .push(partitions.acknowledge(session, settings, key, acknowledgements));
                pending.keys.push(key);
            }
        }
        // As in Kafka, partitions without acknowledgements get an outcome only if those of another partition
        // were applied.
        if !pending.keys.is_empty() {
            pending.decided.extend(without_acknowledgements);
        }
        pending
    }

    pub(super) async fn outcomes(mut self, context: &RequestContext) -> BTreeMap<PartitionKey, Acknowledged> {
        let outcomes = context.broker.share_partitions.confirm(self.confirmations).await;
        for (key, outcome) in self.keys.into_iter().zip(outcomes) {
            let acknowledged = match outcome {
                Ok(()) => Acknowledged::from(ErrorCode::None),
                Err(error) => Acknowledged {
                    code: error.code,
                    message: Some(StrBytes::from_string(error.message_or_default().to_owned())),
                },
            };
            self.decided.insert(key, acknowledged);
        }
        self.decided
    }
}

/// Returns the leader's id and epoch if `code` says that this broker does not lead, or -1 for both if the
/// topic is unknown. `leaders` then collects the leader's endpoint for the response. For any other `code`
/// both are 0, as in Kafka.
pub(super) fn current_leader(
    context: &RequestContext,
    leaders: &mut CurrentLeaders,
    (topic_id, index): PartitionKey,
    code: ErrorCode,
) -> (i32, i32) {
    if !matches!(
        code,
        ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch
    ) {
        return (0, 0);
    }
    let name = context.broker.metadata.load().topics.name_of(topic_id);
    match name {
        Some(name) => leaders.of(&TopicIdPartition::new(topic_id, name, index)),
        None => (-1, -1),
    }
}
