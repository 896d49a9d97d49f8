//! The survey, which keeps the ledger in step with the cluster's topics, their leaders and their configs.
//!
//! It runs every ten seconds, and when another job asks for it. It stops the backup if another cluster
//! answers. Otherwise it follows the leaders, ends the generations of topics that are gone or have grown too
//! much, notes the new topics, and reads configs, with which a topic's backup begins. It reads those of the
//! topics that lack them, and those of all in a full pass: after 25 seconds or more, and in a new agreement.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;

use super::generation::{Cause, Topic};
use super::{CHOOSING, Lifecycle, Recorder};
use crate::format::SourceIds;
use kavka_cluster_client::Metadata;
use kavka_cluster_client::mirror_state::{RestorePhase, State};
use kavka_concepts::copy_append::MARK_KEY;
use kavka_concepts::{ConfigResource, TopicPartition};
use kavka_config::describe::ConfigSource;
use kavka_copying::configs::{self, COPIED_KEYS, Retention, TOPICS_AT_ONCE, TopicConfigs, Values};
use kavka_copying::durability::MIN_ISR;
use kavka_copying::outcomes::Outcome;
use kavka_copying::reading::vanished::Vanished;
use kavka_copying::reading::witnesses::look_for_new_brokers;
use kavka_copying::reading::{Place, about, cluster_id, id_of, may_be};
use kavka_copying::selection::is_reserved;
use kavka_copying::upstream::read_upstream;
use kavka_copying::{At, CopyError, CopyResult, refuse, retention};
use kavka_protocol::ErrorCode;

/// A compacted topic is copied anew when its generation has grown by this factor since it was first complete.
const GROWTH_MAX: u64 = 3;

#[derive(Default)]
pub(super) struct SurveyMemory {
    /// What mirrors and restores have stored in the source, as it was last read.
    state: State,
    /// It is `None` if the last survey has failed, so that the next one is due at once.
    last_survey: Option<Instant>,
    /// When all configs were last read.
    last_full_pass: Option<Instant>,
    has_told_of_choice: bool,
}

impl Recorder<'_> {
    pub(super) fn chosen<'m>(
        &self,
        metadata: &'m Metadata,
    ) -> impl Iterator<Item = (&'m str, &'m kavka_cluster_client::Topic)> {
        let topics = metadata
            .known_topics()
            .filter(|(_, it)| !it.is_internal && !it.partitions.is_empty());
        topics.filter(|(name, _)| self.settings.selection.has_topic(name))
    }

    pub(super) async fn survey(&self, memory: &mut SurveyMemory) -> CopyResult {
        let is_older = |time: Option<Instant>, seconds| {
            time.is_none_or(|it| it.elapsed() > self.backup.seconds(seconds))
        };
        let agreement = self.trust.agreement();
        let period = 25 + self.ledger.borrow().topics.len() as u32 / 100;
        let is_full = is_older(memory.last_full_pass, period)
            || (agreement.is_some() && agreement != self.configs_agreement.get());
        if is_full {
            self.configs_agreement.set(None);
        }
        if !self.needs_survey.take() && !is_full && !is_older(memory.last_survey, 10) {
            return Ok(());
        }
        memory.last_survey = None;
        let answer = self.brief.metadata(None).await.at_source();
        if answer.is_err() {
            look_for_new_brokers(&self.brief).await;
        }
        let metadata = answer?;
        if cluster_id(&self.brief).await.at_source()? != self.cluster_id {
            self.lifecycle.set(Lifecycle::SourceReplaced);
            return Ok(());
        }
        self.follow_leaders(&metadata);
        // No step waits for the success of another.
        let mut result = Box::pin(self.end_generations(&metadata)).await;
        let mut names = Vec::from_iter(self.chosen(&metadata).map(|(name, _)| name));
        if !std::mem::replace(&mut memory.has_told_of_choice, true) {
            self.tell_of_choice(&names, &metadata);
        }
        let is_empty = names.is_empty() && !self.settings.selection.begins_with_all();
        let error = is_empty.then(|| CopyError::Refused("--topics matches nothing.".into()));
        self.jobs.note(CHOOSING, error.map_or(Ok(()), Err));
        self.expect_topics(&metadata);
        let mut vanished = self.ledger.borrow().expected_topics.clone();
        vanished.retain(|name, _| metadata.topic(name).is_err());
        result = result.and(self.forget_deleted(&mut vanished).await);
        self.ledger
            .borrow_mut()
            .forget_unlisted(|name| metadata.topic(name).is_ok());
        if !is_full {
            let ledger = self.ledger.borrow();
            names.retain(|name| {
                ledger.left_out.contains_key(*name)
                    || ledger.topics.get(*name).is_none_or(|it| !it.course.has_configs())
            });
        }
        let mut has_read_all = is_full;
        for names in names.chunks(TOPICS_AT_ONCE) {
            let (names, old) = Box::pin(self.note_young_topics(names, &metadata)).await;
            let read = Box::pin(self.read_configs(&names, &metadata, &mut memory.state)).await;
            has_read_all &= read.is_ok();
            let read = read.and_then(|state_read| state_read);
            if let Err(error) = &read {
                // The user may have chosen more topics for this run than for the one that was last complete.
                let maybe_old = if self.has_completed.get() { old } else { names };
                self.ledger
                    .borrow_mut()
                    .leave_out_old_topics(&maybe_old, &error.to_string());
            }
            result = result.and(read);
        }
        if has_read_all {
            self.configs_agreement.set(agreement);
            memory.last_full_pass = Some(Instant::now());
        }
        memory.last_survey = result.is_ok().then(Instant::now);
        result
    }

    /// Notes and returns the chosen topics whose backup has yet to begin.
    pub(super) fn expect_topics(&self, metadata: &Metadata) -> SourceIds {
        let new = self
            .chosen(metadata)
            .filter(|(name, it)| self.ledger.borrow_mut().expect_topic(name, it));
        new.map(|(name, it)| (name.to_owned(), id_of(it))).collect()
    }

    /// Takes the expected topics that every broker knows to be deleted out of `vanished` and of the ledger.
    pub(super) async fn forget_deleted(&self, vanished: &mut SourceIds) -> CopyResult {
        if vanished.is_empty() {
            return Ok(());
        }
        let names = Vec::from_iter(vanished.keys().map(String::as_str));
        let brokers = self.brief.nodes().await.at_source()?;
        let answers = Vanished::ask(&self.brief, &brokers, &names).await.at_source()?;
        let expected = &mut self.ledger.borrow_mut().expected_topics;
        expected.retain(|name, id| vanished.get(name) != Some(id) || !answers.is_deleted(name, id));
        vanished.retain(|name, id| !answers.is_deleted(name, id));
        let hidden = vanished.keys().filter(|name| answers.is_hidden(name));
        self.hidden_topics.borrow_mut().extend(hidden.cloned());
        Ok(())
    }

    fn tell_of_choice(&self, chosen: &[&str], metadata: &Metadata) {
        let (backup, selection) = (self.backup, &self.settings.selection);
        if let Some(pattern) = selection.topic_patterns().unmatched(chosen) {
            backup.say(format!(
                "Warning: No topic that this user can see matches '{pattern}'."
            ));
        }
        let names = metadata.known_topics().map(|(name, _)| name);
        let others = Vec::from_iter(names.filter(|name| !is_reserved(name) && !selection.has_topic(name)));
        backup.tell_of_choice("topics", chosen, &others);
    }

    fn follow_leaders(&self, metadata: &Metadata) {
        let ledger = &mut *self.ledger.borrow_mut();
        for (name, found) in metadata.known_topics() {
            let Some(topic) = ledger
                .topics
                .get_mut(name)
                .filter(|it| it.course.has_configs() && may_be(found, &it.manifest.id))
            else {
                continue;
            };
            topic.is_hidden = false;
            let name = std::sync::Arc::<str>::from(name);
            let place = |index| {
                Place::of(metadata, &TopicPartition::new(name.clone(), index))
                    .map_err(|error| error.to_string())
            };
            ledger.version +=
                u64::from(topic.set_places((0..found.partitions.len() as i32).map(place).collect()));
            topic.manifest.id = topic.manifest.id.take().or_else(|| id_of(found));
            // A partition that is being moved has more.
            topic.manifest.replicas = found
                .partitions
                .iter()
                .map(|it| it.replicas.len() as i16)
                .min()
                .unwrap_or(1);
            if topic.places.iter().any(Result::is_err) {
                self.needs_survey.set(true);
            }
        }
    }

    /// A topic that `metadata` lacks counts as deleted only if each broker says so when asked by name.
    async fn end_generations(&self, metadata: &Metadata) -> CopyResult {
        let is_there = |view: &Metadata, name: &str| {
            let ledger = self.ledger.borrow();
            let both = view.topic(name).ok().zip(ledger.topics.get(name));
            both.is_some_and(|(found, it)| {
                may_be(found, &it.manifest.id)
                    && (it.manifest.id.is_some() || found.partitions.len() >= it.cursors.len())
            })
        };
        let (mut missing, mut ends) = (BTreeSet::new(), Vec::new());
        for (name, topic) in self
            .ledger
            .borrow()
            .topics
            .iter()
            .filter(|(_, it)| !it.course.has_ended())
        {
            let first_bytes = topic
                .manifest
                .first_bytes
                .filter(|_| Retention::of(&topic.manifest.configs).tombstones_ms.is_some());
            if !self.settings.selection.has_topic(name) {
                ends.push((name.clone(), Cause::Gone, format!("{name} is no longer chosen.")));
            } else if !is_there(metadata, name) {
                missing.insert(name.clone());
            } else if first_bytes.is_some_and(|first| {
                topic.manifest.bytes / GROWTH_MAX > first.max(self.settings.object_bytes as u64)
            }) {
                ends.push((
                    name.clone(),
                    Cause::Compacted,
                    format!("The backup of the compacted topic {name} has tripled."),
                ));
            }
        }
        ends.into_iter()
            .for_each(|(name, cause, reason)| self.ledger.borrow_mut().end(&name, cause, reason));
        let names = Vec::from_iter(missing.iter().map(String::as_str));
        let answers = Vanished::ask(&self.brief, &metadata.brokers, &names)
            .await
            .at_source()?;
        let mut result = Ok(());
        for view in answers.views {
            missing.retain(|name| match view.topic(name) {
                Err(error) if error.code() != ErrorCode::UnknownTopicOrPartition => {
                    if let Some(topic) = self.ledger.borrow_mut().topics.get_mut(name) {
                        topic.is_hidden = error.code() == ErrorCode::TopicAuthorizationFailed;
                    }
                    result = Err(about(name, &error)).at_source();
                    false
                }
                _ => !is_there(&view, name),
            });
        }
        if metadata.brokers.is_empty() {
            refuse!("The cluster lists no broker.");
        }
        for name in missing {
            self.ledger.borrow_mut().end(
                &name,
                Cause::Gone,
                Outcome::Deleted { topic: name.clone() }.to_string(),
            );
        }
        result
    }

    /// Begins the topics that are new. The inner error says that the source's own `state` could not be read,
    /// in which case the last reading of it has served.
    async fn read_configs(
        &self,
        names: &[&str],
        before: &Metadata,
        state: &mut State,
    ) -> CopyResult<CopyResult> {
        let agreement = self.trust.agreement();
        let resources = Vec::from_iter(names.iter().copied().map(ConfigResource::topic));
        let described = self.brief.describe_configs(&resources, None).await.at_source()?;
        let mut min_isrs = BTreeMap::new();
        let all = Vec::from_iter(described.into_iter().map(|(topic, entries)| {
            let values = entries.map(|entries| {
                let min_isr = entries.iter().find(|it| it.name.as_str() == MIN_ISR);
                min_isrs.insert(
                    topic.name.to_string(),
                    min_isr.and_then(|it| it.value.as_ref()?.parse().ok()),
                );
                // A throttle names brokers, and belongs to a move that will long be over.
                let kept = entries.iter().filter(|it| {
                    let is_own = it.config_source == ConfigSource::TopicConfig as i8
                        && !it.name.ends_with(".throttled.replicas");
                    !it.is_sensitive && (is_own || COPIED_KEYS.contains(&it.name.as_str()))
                });
                Values::from_iter(
                    kept.filter_map(|it| Some((it.name.to_string(), it.value.as_ref()?.to_string()))),
                )
            });
            (topic.name.to_string(), values.at_source())
        }));
        let result = match all
            .iter()
            .any(|(_, values)| values.as_ref().is_ok_and(configs::is_marked))
        {
            true => read_upstream(&self.brief, before, state).await,
            false => Ok(()),
        };
        let after = self.brief.metadata(Some(names)).await.at_source()?;
        let is_trusted = self.trust.check(agreement).is_ok();
        for (name, values) in all {
            // The configs of a topic that was made anew are not those of the old one.
            let found = after.topic(&name).ok().filter(|it| {
                !it.partitions.is_empty() && before.topic(&name).is_ok_and(|old| old.id == it.id)
            });
            if let Some(found) = found {
                let min_isr = min_isrs.remove(&name).flatten();
                self.apply_configs(name, found, values, min_isr, state, is_trusted);
            }
        }
        self.follow_leaders(&after);
        Ok(result)
    }

    /// Begins or updates the topic, unless a restore is filling it or its configs could not be read.
    /// `is_trusted` says that they were read within one agreement.
    fn apply_configs(
        &self,
        name: String,
        found: &kavka_cluster_client::Topic,
        mut values: CopyResult<Values>,
        min_isr: Option<i64>,
        state: &State,
        is_trusted: bool,
    ) {
        let ledger = &mut *self.ledger.borrow_mut();
        let restore = state
            .restores
            .get(&name)
            .filter(|it| it.phase < RestorePhase::Done && may_be(found, &it.id));
        let is_mirrored = state.topics.get(&name).is_some_and(|it| it.id == id_of(found));
        let was_left_out = ledger.left_out.remove(&name).is_some();
        if restore.is_some() && !is_mirrored && values.as_ref().is_ok_and(configs::is_marked) {
            ledger.being_restored.insert(name);
            return;
        }
        ledger.being_restored.remove(&name);
        if let Ok(values) = &mut values {
            retention::unmask(values, &name, state);
        }
        match values.and_then(|values| TopicConfigs::of(values, state.topics.get(&name), &Values::new())) {
            // The broker that was asked has not heard of a new topic yet.
            Err(error)
                if error.is_unknown_topic()
                    && !was_left_out
                    && (self.has_completed.get() || ledger.young_topics.contains(&name)) =>
            {
                self.needs_survey.set(true)
            }
            Err(error) => drop(ledger.left_out.insert(name, error.to_string())),
            Ok(mut configs) => {
                let topic = ledger.topics.entry(name).or_insert_with_key(|name| {
                    Topic::new(name, id_of(found), fastrand::u64(..), self.now_ms())
                });
                if !topic.course.has_ended() && may_be(found, &topic.manifest.id) {
                    ledger.expected_topics.remove(&topic.manifest.topic);
                    // Until it has caught up, its gaps may be from the time of the former configs.
                    let former = topic
                        .course
                        .retention()
                        .unwrap_or(Retention::of(&topic.manifest.configs));
                    if !is_trusted || (!self.has_completed.get() && topic.manifest.first_bytes.is_some()) {
                        configs.retention.allow_for(&former);
                    }
                    configs
                        .values
                        .insert(MARK_KEY.to_owned(), configs.max_message_bytes);
                    topic.course.on_configs(configs.retention);
                    // Configs that may be old are better than none, but they replace no others.
                    if is_trusted || topic.manifest.configs.is_empty() {
                        (topic.manifest.configs, topic.manifest.min_isr) = (configs.values, min_isr);
                    }
                }
            }
        }
    }
}
