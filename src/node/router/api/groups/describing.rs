//! What ConsumerGroupDescribe and ShareGroupDescribe have in common: the order of the groups, and the ACLs.

use crate::RequestContext;
use crate::pipeline::repeats::{as_named, each_once};
use kavka_protocol::messages::GroupId;
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_security::acl::{AclOperation, ResourceType};

const HIDDEN_TOPICS_MESSAGE: &str =
    "The group has described topic(s) that the client is not authorized to describe.";

/// One group in a response.
pub(crate) trait Description: Clone {
    fn failed(group_id: &GroupId, error: ErrorCode, message: Option<StrBytes>) -> Self;
    fn id(&self) -> &GroupId;
    fn member_count(&self) -> usize;
    fn assigned_topics(&self) -> impl Iterator<Item = &str>;
    /// Returns the field for the authorized operations, or `None` for a group that has an error.
    fn operations_mut(&mut self) -> Option<&mut i32>;
}

/// The methods of `Description` that are alike for both generated types, whose fields have the same names.
macro_rules! common_description_methods {
    () => {
        fn failed(group_id: &GroupId, error: ErrorCode, message: Option<StrBytes>) -> Self {
            Self::default()
                .with_group_id(group_id.clone())
                .with_error_code(error.code())
                .with_error_message(message)
        }

        fn id(&self) -> &GroupId {
            &self.group_id
        }

        fn member_count(&self) -> usize {
            self.members.len()
        }

        fn operations_mut(&mut self) -> Option<&mut i32> {
            (self.error_code == 0).then_some(&mut self.authorized_operations)
        }
    };
}
pub(crate) use common_description_methods;

/// Describes the groups. `ask` gets the descriptions from the coordinator, and is given only the ids that the
/// client may describe, without repeats. The denied groups come first in the result. A group is also
/// refused if the client may not describe one of its `assigned_topics`.
pub(crate) async fn describe<T: Description, Asking: Future<Output = Vec<T>>>(
    context: &RequestContext,
    mut group_ids: Vec<GroupId>,
    includes_operations: bool,
    ask: impl FnOnce(Vec<GroupId>) -> Asking,
) -> Result<Vec<T>, ApiError> {
    let denied = context.take_unauthorized(
        AclOperation::Describe,
        ResourceType::Group,
        &mut group_ids,
        |id| id.as_str(),
    );
    let mut groups = ask(each_once(&group_ids)).await;
    // A group that the request repeats was described once, and is now repeated in the response. `as_named`
    // fails if the repeats, measured in members, would make the response too large.
    if groups.len() < group_ids.len() {
        let ordered_ids = in_coordinator_order(context, group_ids);
        groups = as_named(groups, ordered_ids, T::id, T::member_count)?;
    }
    let is_hidden = |topic: &str| !context.is_authorized(AclOperation::Describe, ResourceType::Topic, topic);
    for group in &mut groups {
        let id = group.id().clone();
        if group.assigned_topics().any(is_hidden) {
            *group = T::failed(
                &id,
                ErrorCode::TopicAuthorizationFailed,
                Some(HIDDEN_TOPICS_MESSAGE.into()),
            );
        } else if includes_operations && let Some(operations) = group.operations_mut() {
            *operations = context.authorized_operations(ResourceType::Group, &id);
        }
    }
    let denied = denied
        .iter()
        .map(|id| T::failed(id, ErrorCode::GroupAuthorizationFailed, None));
    Ok(denied.chain(groups).collect())
}

/// The coordinator answers empty ids first, and then the others by their partition of the offsets topic.
fn in_coordinator_order(context: &RequestContext, group_ids: Vec<GroupId>) -> impl Iterator<Item = StrBytes> {
    let (empty, others): (Vec<GroupId>, Vec<GroupId>) = group_ids.into_iter().partition(|id| id.is_empty());
    let others = context.broker.group_coordinator.in_response_order(others);
    empty.into_iter().map(|id| id.0).chain(others)
}
