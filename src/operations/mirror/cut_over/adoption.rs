//! Takes over the offsets that the groups have at the former source, when a mirror is turned round.
//!
//! The roles are swapped here: `self.destination` is the former source, `self.source` is the promoted
//! cluster, and `upstream` is the state of the promoted cluster.
//!
//! A group that cannot be read at that time keeps its offsets from before the failover, and the state does
//! not know them. A promotion takes any offset of that group up to the point of the failover for such an old
//! one, and replaces it.

use super::reversal::Claims;
use crate::Mirror;
use crate::positions::{self, stored_at};
use kavka_cluster_client::mirror_state::{Change, State};
use kavka_concepts::TopicPartition;
use kavka_copying::positions::{Group, TopicIds};
use kavka_copying::{At, CopyResult};
use kavka_protocol::ErrorCode;

impl Mirror {
    /// Returns the changes that store the groups' old offsets at the former source as this mirror's own
    /// commits. Otherwise the groups would seem to have moved there, and the copier would not update them.
    pub(super) async fn adopt_positions(&self, claims: &Claims, upstream: &State) -> CopyResult<Vec<Change>> {
        let topics = TopicIds::from_iter(
            claims
                .iter()
                .filter_map(|(name, it)| Some((name.clone(), it.id.clone()?))),
        );
        let listed = self
            .settings
            .selection
            .groups_of(&self.destination)
            .await
            .at_destination()?;
        // The list lacks the groups whose coordinator is down, so those that were mirrored are asked for too.
        let promoted = claims
            .iter()
            .filter_map(|(name, it)| Some((name.clone(), it.source_id.clone()?)));
        let promoted = TopicIds::from_iter(promoted);
        let mirrored = positions::stored(upstream, &promoted).into_keys();
        let groups = Vec::from_iter(mirrored.chain(listed.iter().map(Group::from)));
        let mut old = kavka_copying::positions::read(&self.destination, &groups, &topics).await;
        // A group that is denied holds up no topic. The copier reports it when it has positions for it.
        old.failed
            .retain(|_, error| error.code() != ErrorCode::GroupAuthorizationFailed);
        let old = old.whole().at_destination()?;
        // After a forced promotion, the promoted cluster may lack output from before the old offsets. So the
        // safe position is the one that the first mirror has stored. An `owed` position does not count: the
        // group never got it at the promoted cluster, and may have begun elsewhere.
        let taken_over = |group: &Group, name: &TopicPartition| {
            let stored = stored_at(upstream, &promoted, group, name)?;
            stored.safe.clone().filter(|_| stored.owed.is_none())
        };
        Ok(positions::changes(
            &self.state(),
            &topics,
            &old,
            |group, name, old, stored| {
                (stored.offset, stored.safe) = (Some(old.0), taken_over(group, name));
            },
        ))
    }
}
