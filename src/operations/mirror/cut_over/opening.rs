//! The last step of a promotion: it opens the topics, and notes in the state that they are promoted.

use crate::Mirror;
use crate::configs::limits;
use kavka_cluster_client::mirror_state::{Change, Phase, State, TopicEntry};
use kavka_concepts::TopicPartition;
use kavka_copying::destination::Failures;
use kavka_copying::positions::TopicIds;
use kavka_copying::reading::Offsets;
use kavka_copying::retention::remembered;
use kavka_copying::{CopyError, CopyResult};

impl Mirror {
    /// Returns the topics that could not be opened. They hold up no other.
    pub(super) async fn open(&self, mut topics: TopicIds) -> CopyResult<Failures> {
        let attempt = async || {
            let failures = Box::pin(self.try_to_open(&topics)).await?;
            topics.retain(|name, _| failures.contains_key(name));
            Ok(((), failures))
        };
        Ok(self.destination.persist_by_topic(attempt).await?.1)
    }

    /// Returns the topics of an earlier promotion that were deleted meanwhile, as after a drill, and those in
    /// which a copied transaction is open again, and stays so.
    pub(super) async fn keep_open(&self, topics: &TopicIds) -> CopyResult<Failures> {
        if topics.is_empty() {
            return Ok(Failures::new());
        }
        let (_, mut names, mut failures) = self.copies_of(topics).await?;
        // A broker that lags may still list a topic that the copier has already forgotten.
        for (name, id) in topics {
            if self
                .state()
                .topics
                .get(name)
                .is_none_or(|it| it.id.as_ref() != Some(id))
            {
                let text = format!("The copy of {name} was deleted at the destination.");
                failures.insert(name.clone(), CopyError::Refused(text.into()));
            }
        }
        names.retain(|name| !failures.contains_key(&*name.topic));
        let ends = self.copy_ends(&names);
        failures.extend(self.destination.abort_again(&ends, &self.print).await?);
        Ok(failures)
    }

    fn copy_ends(&self, names: &[TopicPartition]) -> Offsets {
        names
            .iter()
            .map(|name| (name.clone(), self.state().copy_end(name)))
            .collect()
    }

    /// Replaces the mark, and switches retention on.
    async fn unmark(&self, topics: impl Iterator<Item = &String>) -> CopyResult<Failures> {
        let wanted = topics.filter_map(|name| {
            let state = self.state();
            Some((
                name.clone(),
                limits(
                    &state.topics.get(name)?.max_message_bytes,
                    &remembered(&state, name).configs,
                ),
            ))
        });
        self.destination
            .unmark(&wanted.collect(), &self.print_remark)
            .await
    }

    async fn try_to_open(&self, topics: &TopicIds) -> CopyResult<Failures> {
        let (copy, mut names, mut failures) = self.copies_of(topics).await?;
        let still_marked = self
            .unmark(topics.keys().filter(|it| !failures.contains_key(*it)))
            .await?;
        failures.extend(still_marked);
        names.retain(|name| !failures.contains_key(&*name.topic));
        let ends = self.copy_ends(&names);
        failures.extend(self.destination.unopened(&copy, &ends, &self.print).await?);
        let topics = &TopicIds::from_iter(
            topics
                .clone()
                .into_iter()
                .filter(|(it, _)| !failures.contains_key(it)),
        );
        Box::pin(self.release_schemas(topics)).await?;
        let finish = |state: &State| {
            let changes = topics.keys().filter_map(|name| match state.topics.get(name)? {
                entry @ TopicEntry {
                    phase: Phase::Opening { at_ms },
                    ..
                } => Some(Change::put(
                    name,
                    &TopicEntry {
                        phase: Phase::Promoted { at_ms: *at_ms },
                        ..entry.clone()
                    },
                )),
                _ => None,
            });
            Ok(changes.collect())
        };
        self.store.update(&finish).await?;
        Ok(failures)
    }
}
