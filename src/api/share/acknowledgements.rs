//! What ShareFetch and ShareAcknowledge have in common: the checks of the member, and acknowledgements.

use std::collections::BTreeMap;

use uuid::Uuid;

use crate::api::records::current_leader::CurrentLeaders;
use crate::api::{ApiError, RequestContext};
use crate::metadata::MetadataImage;
use crate::protocol::messages::GroupId;
use crate::protocol::{ErrorCode, StrBytes};
use crate::replica::{PartitionKey, TopicIdPartition};
use crate::security::acl::{AclOperation, ResourceType};
use crate::share::{Acknowledgement, Confirmation, GroupSettings, Session};

/// Java counts it in UTF-16 units.
const MEMBER_ID_LENGTH_MAX: usize = 36;

/// Returns the group id and the member id.
pub(super) fn check_member(
    context: &RequestContext,
    group_id: &Option<GroupId>,
    member_id: &Option<StrBytes>,
) -> Result<(StrBytes, StrBytes), ApiError> {
    super::check_share_version(context)?;
    let group_id = group_id.as_ref().ok_or(ErrorCode::InvalidRequest)?;
    context.authorize(AclOperation::Read, ResourceType::Group, group_id)?;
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
    decided: Option<(Uuid, bool)>,
}

impl<'a> PartitionResolver<'a> {
    pub(super) fn new(context: &'a RequestContext, image: &'a MetadataImage) -> Self {
        let decided = None;
        Self {
            context,
            image,
            decided,
        }
    }

    pub(super) fn resolve(&mut self, (topic_id, index): PartitionKey) -> Result<TopicIdPartition, ErrorCode> {
        let topic = self
            .image
            .topics
            .by_id(topic_id)
            .ok_or(ErrorCode::UnknownTopicId)?;
        let is_allowed = match self.decided {
            Some((decided_id, is_allowed)) if decided_id == topic_id => is_allowed,
            _ => self
                .context
                .is_authorized(AclOperation::Read, ResourceType::Topic, &topic.name),
        };
        self.decided = Some((topic_id, is_allowed));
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
    /// stored.
    pub(super) fn apply(
        context: &RequestContext,
        (session, settings): (&Session, &GroupSettings),
        requested: BTreeMap<PartitionKey, Vec<Acknowledgement>>,
        may_renew: bool,
    ) -> Self {
        let image = context.broker.metadata.load();
        let (mut resolver, mut pending) = (PartitionResolver::new(context, &image), Self::default());
        let mut empty = Vec::new();
        for (key, acknowledgements) in requested {
            // An unknown topic id is reported first, then malformed acknowledgements, then the other errors.
            let refusal = match resolver.resolve(key) {
                Err(ErrorCode::UnknownTopicId) => Some(ErrorCode::UnknownTopicId),
                _ if !Acknowledgement::are_well_formed(&acknowledgements, may_renew) => {
                    Some(ErrorCode::InvalidRequest)
                }
                resolved => resolved.err(),
            };
            if let Some(code) = refusal {
                pending.decided.insert(key, code.into());
            } else if acknowledgements.is_empty() {
                empty.push((key, ErrorCode::None.into()));
            } else {
                let partitions = &context.broker.share_partitions;
                pending
                    .confirmations
                    .push(partitions.acknowledge(session, settings, key, acknowledgements));
                pending.keys.push(key);
            }
        }
        // Kafka lists the partitions without acknowledgements only beside one that has some.
        if !pending.keys.is_empty() {
            pending.decided.extend(empty);
        }
        pending
    }

    pub(super) async fn outcomes(mut self, context: &RequestContext) -> BTreeMap<PartitionKey, Acknowledged> {
        let outcomes = context.broker.share_partitions.confirm(self.confirmations).await;
        for (key, outcome) in self.keys.into_iter().zip(outcomes) {
            let failed = |error: ApiError| Acknowledged {
                code: error.code,
                message: Some(StrBytes::from_string(error.message_or_default().to_owned())),
            };
            self.decided
                .insert(key, outcome.map_or_else(failed, |()| ErrorCode::None.into()));
        }
        self.decided
    }
}

/// The leader's id and epoch if the error says that this broker does not lead. Otherwise Kafka sends zeros.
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
    name.map_or((-1, -1), |name| {
        leaders.of(&TopicIdPartition::new(topic_id, name, index))
    })
}
