//! Tells the topics that the source hides from those that it has deleted, and keeps the names of the former.

use std::collections::BTreeMap;

use futures_util::future::join;

use super::Copier;
use super::topics::LeftOut;
use crate::positions::Outputs;
use kavka_cluster_client::Metadata;
use kavka_cluster_client::mirror_state::State;
use kavka_copying::reading::id_of;
use kavka_copying::reading::vanished::Vanished;
use kavka_copying::{At, CopyResult, refuse};

/// Chosen topics that the source has listed before their copies began, each with its id, if it has one.
pub(super) type ShownTopics = BTreeMap<String, Option<String>>;

/// Topics that a list of the source lacks, each with the id that it had, if that is known.
type Unlisted<'t> = Vec<(&'t str, Option<String>)>;

impl Copier<'_> {
    fn awaits_its_copy(&self, topic: &str) -> bool {
        let state = self.mirror.state();
        state.topics.get(topic).is_none_or(|it| it.id.is_none()) && self.is_chosen(topic)
    }

    /// The metadata of the source and of the destination. The source's counts even if the destination fails.
    pub(super) async fn both_sides(&self) -> CopyResult<(Metadata, Metadata)> {
        let source = async {
            let source = self.mirror.source.metadata(None).await;
            source.inspect(|it| self.note_shown_topics(it))
        };
        let (source, copy) = Box::pin(join(source, self.mirror.destination.metadata(None))).await;
        Ok((source.at_source()?, copy.at_destination()?))
    }

    /// Any list may be the last that has a topic before the source hides it.
    pub(super) fn note_shown_topics(&self, source: &Metadata) {
        let new = self.chosen(source).filter(|(name, _)| self.awaits_its_copy(name));
        let new = new.map(|(name, it)| (name.to_owned(), id_of(it)));
        self.shown_topics.borrow_mut().extend(new);
    }

    /// Barriers notice vanished topics too, but none is read while no group commits. This is a job of its
    /// own, because it waits long for a silent broker.
    pub(super) async fn look_for_hidden_topics(&self) -> CopyResult {
        self.shown_topics
            .borrow_mut()
            .retain(|name, _| self.awaits_its_copy(name));
        let mut vanished = self.shown_topics.borrow().clone();
        if vanished.is_empty() {
            return Ok(());
        }
        let names = Vec::from_iter(vanished.keys().map(String::as_str));
        let named = self.mirror.source.metadata(Some(&names)).await.at_source()?;
        vanished.retain(|name, _| named.topic(name).is_err());
        self.note_vanished_topics(vanished).await
    }

    /// Settles what has become of topics that were shown, and that a later answer has lacked.
    pub(super) async fn note_vanished_topics(&self, mut vanished: ShownTopics) -> CopyResult {
        vanished.retain(|name, _| self.is_chosen(name) && !self.has_claimed(name));
        let unlisted = vanished.iter().map(|(name, id)| (name.as_str(), id.clone()));
        Box::pin(self.note_hidden_topics(unlisted.collect())).await?;
        self.shown_topics
            .borrow_mut()
            .retain(|name, id| vanished.get(name) != Some(id));
        Ok(())
    }

    /// The source does not list a topic that the user may not describe, but says so if it is asked by name.
    pub(super) async fn find_hidden(&self, source: &Metadata, left_out: &mut LeftOut) -> CopyResult {
        let (mirror, settings) = (self.mirror, &self.mirror.settings);
        let (known, mut vanished) = (mirror.known_names(), self.left_out.borrow().clone());
        vanished.retain(|name, _| source.topic(name).is_err() && !known.contains(name));
        let noted = self
            .note_hidden_topics(vanished.keys().map(|name| (name.as_str(), None)).collect())
            .await;
        // They stay left out until the source has said whether they are deleted.
        noted.inspect_err(|_| left_out.extend(vanished))?;
        // The state now names the hidden ones among them too.
        let known = mirror.known_names();
        let unlisted = known
            .iter()
            .filter(|name| settings.has_topic(name) && source.topic(name).is_err());
        let unlisted = unlisted.map(|name| (name.as_str(), None));
        let (hidden, are_others_deleted) = self.hidden_among(unlisted.collect()).await?;
        for name in hidden {
            let reason = "The mirror's user may not describe it at the source. If it was deleted with its \
                          ACLs, name it in topics.exclude.";
            left_out.insert(name.to_owned(), reason.to_owned());
        }
        are_others_deleted
    }

    pub(super) async fn ask_about(&self, unlisted: &[&str]) -> CopyResult<Vanished> {
        let source = self.mirror.brief(&self.mirror.source);
        Box::pin(Vanished::ask_witnesses(&source, unlisted))
            .await
            .at_source()
    }

    /// Returns the unclaimed topics that the source hides, and an error unless the other unclaimed ones are
    /// deleted.
    async fn hidden_among<'t>(&self, mut unlisted: Unlisted<'t>) -> CopyResult<(Vec<&'t str>, CopyResult)> {
        unlisted.retain(|(name, _)| !self.has_claimed(name));
        let mut names = Vec::from_iter(unlisted.iter().map(|(name, _)| *name));
        let answers = self.ask_about(&names).await?;
        let are_others_deleted = unlisted.iter().try_for_each(|(name, id)| {
            if !answers.is_hidden(name) && !answers.is_deleted(name, id) {
                refuse!(
                    "The source's list of topics lacks {name}, but not all brokers say that it is deleted."
                );
            }
            Ok(())
        });
        names.retain(|name| answers.is_hidden(name));
        Ok((names, are_others_deleted))
    }

    /// Stores the hidden ones among these topics, and fails unless the others are deleted.
    async fn note_hidden_topics(&self, vanished: Unlisted<'_>) -> CopyResult {
        let (hidden, are_others_deleted) = self.hidden_among(vanished).await?;
        self.store_hidden(&hidden).await.and(are_others_deleted)
    }

    /// Stores the names of these topics, which no list of the source has any more.
    pub(super) async fn store_hidden(&self, hidden: &[&str]) -> CopyResult {
        if hidden.is_empty() {
            return Ok(());
        }
        let note = |state: &State| {
            let mut outputs = Outputs::of(state, &self.mirror.settings.name);
            hidden.iter().for_each(|topic| outputs.note_expected(topic));
            Ok(outputs.changes())
        };
        self.mirror.store.update(&note).await
    }
}
