//! `recopy` gives up a copy that cannot go on, or that lacks records.

use futures_util::future::LocalBoxFuture;

use crate::Mirror;
use crate::comparison::Extent;
use crate::survey::Survey;
use kavka_cluster_client::Metadata;
use kavka_cluster_client::mirror_state::{Change, Phase, State, TopicEntry};
use kavka_copying::completeness::Kind;
use kavka_copying::outcomes::Outcome;
use kavka_copying::reading::vanished::Vanished;
use kavka_copying::reading::{Offsets, id_of, offsets, partitions_of};
use kavka_copying::selection::Patterns;
use kavka_copying::{At, CopyResult, refuse};
use kavka_protocol::special_timestamps::LATEST;

impl Mirror {
    /// Lists what only the destination has of stopped, incomplete or promoted topics. With `executes`, it
    /// then deletes them there, so that the copier begins them anew.
    pub fn recopy<'a>(&'a self, patterns: &'a Patterns, executes: bool) -> LocalBoxFuture<'a, CopyResult> {
        Box::pin(async move {
            let (chosen, mut topics) = (self.chosen_topics(patterns).await?, Vec::new());
            self.check_is_own_source().await?;
            self.confirm_leaders().await?;
            let survey = self.survey().await?;
            self.refuse_unconfirmed(&survey, &|name| patterns.names(name))?;
            for (name, entry) in chosen {
                let is_wanted = match entry.phase {
                    Phase::Stopped { .. } => true,
                    // The others may be in use, so no wide pattern may catch them.
                    _ if !patterns.names(&name) => false,
                    Phase::Copying => self.lacks_records(&survey, &name, &entry).await?,
                    _ => true,
                };
                topics.extend(is_wanted.then_some((name, entry)));
            }
            if topics.is_empty() {
                refuse!(Outcome::NothingToRecopy);
            }
            let Survey { copy, upstream, .. } = survey;
            // A broker that is cut off still shows a topic that was deleted since.
            let names = Vec::from_iter(topics.iter().map(|(name, _)| name.as_str()));
            let answers = Box::pin(Vanished::ask_witnesses(&self.source, &names))
                .await
                .at_source()?;
            let listed_ends = Box::pin(self.writable_ends(&topics, &copy)).await?;
            for (name, entry) in &topics {
                if !answers.is_shown_by_all(name) || !self.settings.has_topic(name) {
                    refuse!(Outcome::OnlyCopy { topic: name.clone() });
                }
                if upstream.topics.get(name).is_some_and(|it| {
                    it.source_id == entry.id
                        && it.reversals > entry.reversals
                        && !matches!(it.phase, Phase::Promoted { .. })
                }) {
                    refuse!(
                        "{name} is being mirrored the other way, so this would delete the original. Check the flag --reverse."
                    );
                }
                self.list_losses(name, entry, &upstream).await?;
            }
            let address = kavka_shell::units::listed(&self.settings.destination.client.bootstrap);
            self.remark("Note: Until the new copies have caught up, a forced promotion puts all groups at the log's start.");
            if !executes {
                self.say(format!(
                    "Nothing was changed. --execute deletes these topics at {address}, with their groups' \
                     committed offsets."
                ));
                return Ok(());
            }
            for (name, entry) in &topics {
                self.delete_copy(name, entry, &copy, &listed_ends).await?;
                self.say(format!(
                    "{name} is deleted at {address}. {} copies it again.",
                    self.settings.command("run")
                ));
            }
            Ok(())
        })
    }

    /// The log ends of those topics that producers can write to.
    async fn writable_ends(&self, topics: &[(String, TopicEntry)], copy: &Metadata) -> CopyResult<Offsets> {
        let names = Vec::from_iter(topics.iter().map(|(name, _)| name.as_str()));
        let marks = self.destination.marks(&names).await.at_destination()?;
        let writable = names.iter().filter(|name| marks.get(**name) != Some(&true));
        let partitions = writable.filter_map(|name| Some(partitions_of(name, copy.topic(name).ok()?)));
        offsets(&self.destination, &Vec::from_iter(partitions.flatten()), LATEST)
            .await
            .at_destination()
    }

    /// It refuses if the topic has changed since its losses were listed.
    async fn delete_copy(
        &self,
        topic: &str,
        entry: &TopicEntry,
        copy: &Metadata,
        listed_ends: &Offsets,
    ) -> CopyResult {
        // A broker that is cut off would still show the old state, but it cannot take a write.
        let write_again = |state: &State| match state.topics.get(topic) {
            Some(found) if found.phase == entry.phase => Ok(vec![Change::put(topic, found)]),
            _ => refuse!(Outcome::ChangedMeanwhile {
                topic: topic.to_owned()
            }),
        };
        self.store.update(&write_again).await?;
        let names = Vec::from_iter(listed_ends.keys().filter(|it| *it.topic == *topic).cloned());
        let ends = offsets(&self.destination, &names, LATEST)
            .await
            .at_destination()?;
        if names.iter().any(|name| ends[name] != listed_ends[name]) {
            refuse!(
                "{topic} has taken records since it was compared, so it was not deleted. Stop its producers."
            );
        }
        let Some(here) = copy.topic(topic).ok().filter(|it| id_of(it) == entry.id) else {
            return self.forget_if_deleted(topic, entry).await;
        };
        self.destination
            .delete_topic_by_id(here.id)
            .await
            .at_destination()?;
        self.forget(topic, entry).await
    }

    async fn lacks_records(&self, survey: &Survey, name: &str, entry: &TopicEntry) -> CopyResult<bool> {
        let mut judgement = self
            .judge_logs(survey, &|it| it == name)
            .await?
            .only(|kind| kind == Kind::Missing);
        if judgement.is_complete() {
            for (partition, it) in self.compare_topic(name, entry, Extent::WholeLog).await? {
                it.judge(&partition, &mut judgement);
            }
        }
        Ok(!judgement.is_complete())
    }

    async fn list_losses(&self, name: &str, entry: &TopicEntry, upstream: &State) -> CopyResult {
        let mut lines = Vec::new();
        for (partition, it) in self.compare_topic(name, entry, Extent::WholeLog).await? {
            lines.extend(
                (it.only_here.count > 0)
                    .then(|| format!("{partition}: only this side has the records at {}.", it.only_here)),
            );
            let aborted_from = upstream.partition(&partition).and_then(|it| it.aborted_from);
            lines.extend(aborted_from.map(|offset| format!("{partition}: the other side has aborted transactions from offset {offset} on, which may be committed here.")));
            let cleaned = it.cleaned_at_source;
            lines.extend((cleaned.count > 0).then(|| format!("{partition}: only this side still has {cleaned}, which the other may have deleted or compacted.")));
        }
        lines.extend(
            lines
                .is_empty()
                .then(|| format!("{name}: the other side has all of its records.")),
        );
        lines.iter().for_each(|line| self.say(line));
        Ok(())
    }
}
