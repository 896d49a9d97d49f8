//! Takes over the offsets that the groups have at the former source, when a mirror is turned round.

use super::reversal::Claims;
use crate::Mirror;
use crate::positions::{self, stored_at};
use kavka_cluster_client::mirror_state::{Change, State};
use kavka_concepts::TopicPartition;
use kavka_copying::positions::{Group, TopicIds};
use kavka_copying::{At, CopyResult};
use kavka_protocol::ErrorCode;

impl Mirror {
    /// The positions from before the cut-over are the mirror's to replace.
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
        // A forced promotion may have left their output behind, so only what it has taken over is safe.
        let taken_over = |group: &Group, name: &TopicPartition| {
            let stored = stored_at(upstream, &promoted, group, name)?;
            stored
                .safe
                .clone()
                .filter(|_| !stored.is_due() && !stored.is_set_back())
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
