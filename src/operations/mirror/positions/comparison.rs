//! Compares the positions of the two sides for `verify`.

use std::collections::BTreeSet;

use tokio::time::{Instant, sleep};

use super::{COPYING_POSITIONS, GroupsHere, stored, stored_at};
use crate::Mirror;
use crate::survey::is_taken_back;
use kavka_cluster_client::mirror_state::{Phase, State};
use kavka_copying::completeness::{Judgement, Kind, Part};
use kavka_copying::outcomes::Outcome;
use kavka_copying::positions::{Group, Positions, PositionsRead, TopicIds, hidden_groups, offset_in, read};
use kavka_copying::reading::{answer_for, some_offsets};
use kavka_copying::selection::Patterns;
use kavka_copying::{At, CopyResult};
use kavka_protocol::special_timestamps::EARLIEST;

/// Within this time, a running copier gives a new group its positions or their floors.
const NEW_GROUP_SECONDS: u32 = 15;

impl Mirror {
    /// Names the groups that get no positions because they are not chosen, or cannot be seen.
    pub(crate) async fn judge_uncopied_groups(&self, topics: &TopicIds) -> CopyResult<Judgement> {
        let mut judgement = hidden_groups(&self.source, &self.settings.selection)
            .await
            .at_source()?;
        if let Some(text) = self.unchosen_groups(topics).await? {
            judgement.add(Kind::Excluded, Part::Groups, text);
        }
        Ok(judgement)
    }

    /// A coordinator silently leaves out the positions on a topic that the user may not describe. So that
    /// right is checked after they were read.
    async fn source_positions(
        &self,
        known: BTreeSet<Group>,
        topics: &TopicIds,
        judgement: &mut Judgement,
    ) -> CopyResult<PositionsRead> {
        let read = self
            .settings
            .selection
            .read_positions(&self.source, known, topics);
        let read = read.await.at_source()?;
        let names = Vec::from_iter(topics.keys().map(String::as_str));
        for name in self.source.hidden_among(&names).await.at_source()? {
            let text =
                format!("The source hides {name} from this user, and with it the committed offsets on it.");
            judgement.add(Kind::Unseen, Part::Groups, text);
        }
        Ok(read)
    }

    /// Also returns the destination's positions. Each thing is read before that which it follows, so that it
    /// cannot seem to be ahead.
    async fn risks_of_skipping(
        &self,
        earlier: &Positions,
        topics: &TopicIds,
    ) -> CopyResult<(PositionsRead, Judgement)> {
        let names = BTreeSet::from_iter(earlier.values().flat_map(|it| it.keys().cloned()));
        let starts = some_offsets(&self.brief(&self.destination), &Vec::from_iter(names), EARLIEST)
            .await
            .at_destination()?;
        let (groups, mut risks) = (Vec::from_iter(earlier.keys().cloned()), Judgement::default());
        let all_here = GroupsHere::read(&self.destination, &groups, topics).await;
        self.store.refresh().await?;
        let latest = read(&self.source, &groups, topics).await.positions;
        for (group, positions) in earlier {
            let Some(here) = all_here.group(group, &self.state(), topics) else {
                continue;
            };
            let mut at_source = positions
                .iter()
                .map(|(name, it)| (name, offset_in(&latest, group, name).unwrap_or(it.0)));
            let ahead = at_source.clone().find_map(|(name, offset)| {
                let own = here
                    .offset(name)
                    .filter(|own| *own > offset && here.is_foreign(name))?;
                Some(Outcome::own_offset(group, name, own, offset))
            });
            if let Some(text) = ahead {
                risks.add(all_here.kind_of_own_offset(group), Part::Groups, text);
            }
            let risk = at_source.find_map(|(name, offset)| {
                let start = answer_for(&starts, name).unwrap_or(0);
                Some((name, here.risk_of_skipping(name, offset, start)?))
            });
            if let Some((name, what)) = risk {
                let id = &group.id;
                let text = format!(
                    "At the destination, the group {id} could skip records of {name}. It has {what}."
                );
                risks.add(Kind::Missing, Part::Groups, text);
            }
        }
        Ok((all_here.read, risks))
    }

    /// Names the groups that have never got a position on one of these topics, although it is promoted. One
    /// that a group has got is the destination's own to change or delete.
    pub(crate) async fn judge_promoted_groups(
        &self,
        upstream: &State,
        is_wanted: &dyn Fn(&str) -> bool,
    ) -> CopyResult<Judgement> {
        let (mut topics, mut judgement) = (TopicIds::new(), Judgement::default());
        for (name, entry) in self.state().topics_of(&self.settings.name) {
            if matches!(entry.phase, Phase::Promoted { .. }) && is_wanted(name) {
                topics.extend(entry.id.clone().map(|id| (name.clone(), id)));
            }
        }
        topics.retain(|name, _| !is_taken_back(name, &self.state(), upstream));
        if topics.is_empty() {
            return Ok(judgement);
        }
        let source = self
            .source_positions(BTreeSet::new(), &topics, &mut judgement)
            .await?;
        judgement.seen(Part::Groups, "Some committed offsets", source.check().at_source());
        let groups = Vec::from_iter(source.positions.keys().cloned());
        let here = read(&self.destination, &groups, &topics).await;
        for (group, positions) in &source.positions {
            let lacking = positions.iter().find(|(name, _)| {
                offset_in(&here.positions, group, name).is_none()
                    && stored_at(&self.state(), &topics, group, name).is_none_or(|it| it.is_due())
            });
            let Some((name, (offset, _))) = lacking else {
                continue;
            };
            if let Some(error) = here.failed.get(group).filter(|it| it.code().is_retriable()) {
                judgement.seen::<()>(
                    Part::Groups,
                    "Some committed offsets",
                    Err(group.error(error)).at_destination(),
                );
            } else {
                let text = format!(
                    "The group {} is at offset {offset} of {name} at the source, but has no committed \
                     offset on the promoted topic, so it could skip records. Set its offsets before it \
                     starts.",
                    group.id
                );
                judgement.add(Kind::Missing, Part::Groups, text);
            }
        }
        Ok(judgement)
    }

    /// An older position is lag, unless the group could skip records if it moved now.
    pub(crate) async fn compare_positions(
        &self,
        upstream: &State,
        patterns: &Patterns,
    ) -> CopyResult<Judgement> {
        let mut topics = self.copied_topics(&self.state());
        topics.retain(|name, _| patterns.matches(name));
        let mut judgement =
            Box::pin(self.judge_promoted_groups(upstream, &|name| patterns.matches(name))).await?;
        if topics.is_empty() {
            return Ok(judgement);
        }
        judgement.merge(self.judge_uncopied_groups(&topics).await?);
        let report = self
            .state()
            .reports
            .get(&self.settings.name)
            .cloned()
            .unwrap_or_default();
        if let Some(cause) = report.failures.get(COPYING_POSITIONS) {
            judgement.add(
                Kind::Lag,
                Part::Groups,
                format!("The mirror fails in {COPYING_POSITIONS}. {cause}"),
            );
        }
        let known = stored(&self.state(), &topics).into_keys().collect();
        let source = self.source_positions(known, &topics, &mut judgement).await?;
        let began = Instant::now();
        let here = loop {
            let (here, risks) = self.risks_of_skipping(&source.positions, &topics).await?;
            if risks.is_complete() || began.elapsed() > self.seconds(NEW_GROUP_SECONDS) {
                judgement.merge(risks);
                break here;
            }
            sleep(self.seconds(1)).await;
        };
        let unseen = source.errors().map(|it| Err(it).at_source());
        for result in unseen.chain(here.errors().map(|it| Err(it).at_destination())) {
            judgement.seen::<()>(Part::Groups, "Some committed offsets", result);
        }
        for (group, positions) in &source.positions {
            let id = &group.id;
            let pairs = positions
                .iter()
                .map(|(name, it)| (name, it.0, offset_in(&here.positions, group, name)));
            let differing = pairs.filter(|(_, theirs, ours)| Some(*theirs) != *ours);
            match differing.min_by_key(|(_, theirs, ours)| ours.map(|ours| ours > *theirs)) {
                None => self.say(format!("Group {id}: its committed offsets are equal.")),
                Some((name, theirs, Some(ours))) => {
                    self.say(format!(
                        "Group {id}: at offset {theirs} of {name} at the source, and at {ours} here."
                    ));
                    if ours < theirs {
                        let text = format!(
                            "The group {id} would read {name} again from offset {ours} if it moved now."
                        );
                        judgement.add(Kind::Lag, Part::Groups, text);
                    }
                }
                Some((name, ..)) => {
                    self.say(format!(
                        "Group {id}: its committed offset in {name} is not copied yet."
                    ));
                }
            }
        }
        Ok(judgement)
    }
}
