//! Deletes or reports the offsets that the mirror has committed, and that the source has deleted since.

use futures_util::{StreamExt, stream};

use crate::Mirror;
use kavka_copying::completeness::{Judgement, Kind, Part};
use kavka_copying::positions::{Positions, TopicIds, offset_in};
use kavka_copying::{At, SIDE_BY_SIDE};

impl Mirror {
    /// Deletes or names the mirror's commits for which the source has no position any more.
    /// It must come before the commits, which can replace the only offset that shows that a group has moved.
    pub(super) async fn settle_leftovers(&self, topics: &TopicIds, at_source: &Positions) -> Judgement {
        let mut stored = self.chosen_positions(topics);
        stored.retain(|group, stored| {
            stored
                .keys()
                .any(|name| offset_in(at_source, group, name).is_none())
        });
        let all = self.all_topics();
        let groups = Vec::from_iter(stored.into_keys());
        let here = self.groups_here(&groups, &all).await;
        let (mut judgement, mut outdated) = (Judgement::default(), Vec::new());
        for group in &groups {
            let Some(here) = here.group(group, &self.state(), &all) else {
                continue;
            };
            let at_source = at_source.get(group).cloned().unwrap_or_default();
            let mut names = here.leftovers(&at_source);
            names.retain(|name| topics.contains_key(&*name.topic));
            let Some(first) = names.first().cloned() else {
                continue;
            };
            let mut fate = "keeps";
            // OffsetDelete does not work on a share group, whose own request deletes only whole topics.
            if here.loses_leftovers(&at_source) && !group.is_share_group {
                outdated.push((group, names));
                fate = "loses";
            }
            let text = format!(
                "The group {} {fate} the committed offsets that the source no longer has, such as that in \
                 {first}.",
                group.id
            );
            judgement.add(Kind::DeletedAtSource, Part::Groups, text);
        }
        let deletions = stream::iter(outdated).map(async |(group, names)| {
            let delete = async || {
                let results = self.destination.delete_committed_offsets(&group.id, &names).await;
                let result = results.and_then(|all| all.into_values().try_for_each(|it| it));
                result.map_err(|error| group.error(&error)).at_destination()
            };
            self.destination.persist(delete).await.err()
        });
        let failures: Vec<_> = deletions.buffer_unordered(SIDE_BY_SIDE).collect().await;
        for error in failures.iter().flatten() {
            judgement.add(
                Kind::Missing,
                Part::Groups,
                format!("Some committed offsets could not be deleted. {error}"),
            );
        }
        judgement
    }
}
