//! Compares the positions of the two sides for `verify`.

use tokio::time::{Instant, sleep};

use super::{TopicIds, hidden_groups, offset_in, read, stored};
use crate::completeness::{Judgement, Kind, Part};
use crate::error::At;
use crate::{Mirror, MirrorResult, Patterns};

/// Within this time, a running copier gives a new group its positions or their floors.
const NEW_GROUP_SECONDS: u32 = 15;

impl Mirror {
    /// Names the groups that get no positions because they are not chosen, or cannot be seen.
    pub(crate) async fn judge_uncopied_groups(&self, topics: &TopicIds) -> MirrorResult<Judgement> {
        let mut judgement = hidden_groups(&self.source).await.at_source()?;
        if let Some(text) = self.unchosen_groups(topics).await? {
            judgement.add(Kind::Excluded, Part::Groups, text);
        }
        Ok(judgement)
    }

    /// An older position is lag. None at all is a loss, because the group would skip records if it moved now.
    pub(crate) async fn compare_positions(&self, patterns: &Patterns) -> MirrorResult<Judgement> {
        let mut topics = self.copied_topics(&self.state());
        topics.retain(|name, _| patterns.matches(name));
        if topics.is_empty() {
            return Ok(Judgement::default());
        }
        let mut judgement = self.judge_uncopied_groups(&topics).await?;
        let known = stored(&self.state(), &topics).into_keys().collect();
        let source = self
            .settings
            .selection
            .read_positions(&self.source, known, &topics)
            .await
            .at_source()?;
        let (groups, began) = (Vec::from_iter(source.positions.keys().cloned()), Instant::now());
        let here = loop {
            let here = read(&self.destination, &groups, &topics).await;
            let has_all = source.positions.iter().all(|(group, positions)| {
                here.failed.contains_key(group)
                    || positions
                        .keys()
                        .all(|name| offset_in(&here.positions, group, name).is_some())
            });
            if has_all || began.elapsed() > self.seconds(NEW_GROUP_SECONDS) {
                break here;
            }
            sleep(self.seconds(1)).await;
        };
        let unseen = source.errors().map(|it| Err(it).at_source());
        for result in unseen.chain(here.errors().map(|it| Err(it).at_destination())) {
            judgement.seen::<()>(Part::Groups, "Some positions", result);
        }
        for (group, positions) in &source.positions {
            let id = &group.id;
            let pairs = positions
                .iter()
                .map(|(name, it)| (name, it.0, offset_in(&here.positions, group, name)));
            let differing = pairs.filter(|(_, theirs, ours)| Some(*theirs) != *ours);
            match differing.min_by_key(|(_, theirs, ours)| ours.map(|ours| ours > *theirs)) {
                None => self.say(format!("Group {id}: its positions are equal.")),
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
                    self.say(format!("Group {id}: its position in {name} is not copied yet."));
                    if !here.failed.contains_key(group) {
                        let text = format!(
                            "The group {id} has no position in {name} at the destination, so it could skip records there."
                        );
                        judgement.add(Kind::Missing, Part::Groups, text);
                    }
                }
            }
        }
        Ok(judgement)
    }
}
