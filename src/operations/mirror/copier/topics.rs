//! Keeps the mirror's topics in step with the source's: begins, grows, stops and forgets them, and copies
//! their configs.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::{Instant, timeout};

use super::Copier;
use crate::cut_over::reversal::{Relation, relation};
use crate::survey::{is_reversed, is_taken_back};
use kavka_cluster_client::admin::topics::NewPartitions;
use kavka_cluster_client::mirror_state::{Loss, Phase, State, TopicEntry};
use kavka_cluster_client::{Metadata, Topic};
use kavka_concepts::TopicPartition;
use kavka_copying::completeness::{Judgement, Part};
use kavka_copying::configs::TOPICS_AT_ONCE;
use kavka_copying::outcomes::Outcome;
use kavka_copying::reading::vanished::Vanished;
use kavka_copying::reading::{Offsets, about, answer_for, id_of, may_be, partitions_of, some_offsets};
use kavka_copying::upstream::read_upstream;
use kavka_copying::{At, CopyResult};
use kavka_io::switches::{Rule, is_off};
use kavka_protocol::special_timestamps::LATEST;
use kavka_shell::units::counted;

/// A loss after a promotion is reported again this often while it grows, so that it stays in `kavka status`.
const LOSS_RENEWAL_MS: i64 = 3_600_000;
/// A stop waits only so long for the witnesses, because the proof that a copy had caught up expires.
const WITNESS_SECONDS: u32 = 5;

#[derive(Default)]
pub(super) struct TopicMemory {
    upstream: State,
    /// The topics that the source lacked at the last look. One look may come from a broker that lags.
    missing: BTreeSet<String>,
    /// When all configs were last copied.
    last_full_pass: Option<Instant>,
    has_switched_retention_off: bool,
    /// The left-out topics that this process has printed, with their reasons.
    told: LeftOut,
}

pub(super) type LeftOut = BTreeMap<String, String>;

impl Copier<'_> {
    pub(super) async fn follow_topics(&self, memory: &mut TopicMemory) -> CopyResult {
        let mut result = Ok(());
        if !memory.has_switched_retention_off {
            result = self.mirror.switch_all_retention_off().await;
            memory.has_switched_retention_off = result.is_ok();
        }
        self.look_at_topics(memory).await.and(result)
    }

    async fn look_at_topics(&self, memory: &mut TopicMemory) -> CopyResult {
        let (mirror, agreement) = (self.mirror, self.trust.agreement());
        // The state is taken first, so that the metadata is newer than what it is compared with.
        let known = self.known_topics();
        let (source, copy) = self.both_sides().await?;
        // A topic that another copier has just begun must not pass for somebody else's.
        mirror.store.refresh().await?;
        let upstream_read = read_upstream(&mirror.source, &source, &mut memory.upstream).await;
        let (mut left_out, upstream) = (LeftOut::new(), &memory.upstream);
        // No step waits for the success of another.
        let mut result = self.review(&known, &source, &copy, &mut memory.missing).await;
        if upstream_read.is_ok() && !is_off(Rule::CopyAgainAfterDrill) {
            result = result.and(
                self.end_drills(&known, [&source, &copy], upstream, &mut left_out)
                    .await,
            );
        }
        self.foreign_topics.take();
        let (mut new, mut returning) = (Vec::new(), Vec::new());
        for (name, original) in source
            .known_topics()
            .filter(|(name, it)| mirror.settings.has_topic(name) && !it.is_internal)
        {
            match relation(
                &mirror.settings,
                (name, original),
                [&source, &copy],
                &mirror.state(),
                upstream,
            ) {
                Relation::New | Relation::Returning if upstream_read.is_err() => {
                    result = upstream_read.clone()
                }
                Relation::New => new.push(name),
                Relation::Returning => returning.push(name),
                Relation::Taken(reason) => drop(left_out.insert(name.to_owned(), reason)),
                Relation::CopiedFromHere => drop(self.foreign_topics.borrow_mut().insert(name.to_owned())),
                Relation::Known if is_reversed(name, &mirror.state(), upstream) => {
                    self.foreign_topics.borrow_mut().insert(name.to_owned());
                }
                Relation::Known => {}
            }
        }
        result = result.and(self.free_names(&left_out, &copy).await);
        result = result.and(self.find_hidden(&source, &mut left_out).await);
        for names in new.chunks(TOPICS_AT_ONCE) {
            result = result.and(Box::pin(self.begin(names, [&source, &copy], upstream, &mut left_out)).await);
        }
        for names in returning.chunks(TOPICS_AT_ONCE) {
            // A deposed leader would seem to have lost records.
            result = result.and(match self.trust.check(agreement) {
                Ok(()) => Box::pin(mirror.take_back(names, &source, &copy, upstream)).await,
                unconfirmed => unconfirmed,
            });
        }
        result = result.and(self.note_left_out_records(&left_out, &source).await);
        self.count_copies(&known, &copy, &new);
        self.note_left_out(left_out, &mut memory.told);
        // Reading all configs is most of what an idle copier does, so many topics make it rarer.
        let period = mirror.seconds(25 + known.len() as u32 / 100);
        let is_full = memory.last_full_pass.is_none_or(|last| last.elapsed() > period);
        result = result.and(Box::pin(self.copy_configs(&source, upstream, is_full)).await);
        if is_full {
            result = result.and(Box::pin(self.watch_promoted(&known, &source, upstream)).await);
            memory.last_full_pass = result.is_ok().then(Instant::now);
        }
        result
    }

    fn known_topics(&self) -> Vec<(String, TopicEntry)> {
        let state = self.mirror.state();
        let topics = state.topics_of(&self.mirror.settings.name);
        topics.map(|(name, it)| (name.clone(), it.clone())).collect()
    }

    pub(super) fn has_claimed(&self, topic: &str) -> bool {
        let state = self.mirror.state();
        state
            .topics
            .get(topic)
            .is_some_and(|it| it.mirror == self.mirror.settings.name)
    }

    async fn free_names(&self, left_out: &LeftOut, copy: &Metadata) -> CopyResult {
        let (mirror, mut result) = (self.mirror, Ok(()));
        for name in left_out.keys().filter(|name| copy.topic(name).is_err()) {
            // Another mirror, which may be long gone, has had a topic of that name.
            let entry = mirror
                .state()
                .topics
                .get(name)
                .filter(|it| it.id.is_some())
                .cloned();
            if let Some(entry) = entry {
                result = result.and(mirror.forget_if_deleted(name, &entry).await);
            }
        }
        result
    }

    /// Forgets the promoted topics that were deleted here, as after a drill, so that they are copied anew.
    async fn end_drills(
        &self,
        known: &[(String, TopicEntry)],
        [source, copy]: [&Metadata; 2],
        upstream: &State,
        left_out: &mut LeftOut,
    ) -> CopyResult {
        let (mirror, mut result) = (self.mirror, Ok(()));
        for (name, entry) in known {
            // An original that was deleted on purpose must not come back from its own copy.
            let is_original = is_reversed(name, &mirror.state(), upstream)
                && upstream
                    .topics
                    .get(name)
                    .is_some_and(|it| !matches!(it.phase, Phase::Promoted { .. }));
            match copy.topic(name) {
                _ if is_original || source.topic(name).is_err() || !mirror.settings.has_topic(name) => {}
                Ok(here) if may_be(here, &entry.id) => {}
                Ok(_) => {
                    let reason =
                        "Its copy was deleted, and another topic has taken the name at the destination.";
                    left_out.insert(name.clone(), reason.to_owned());
                }
                // `review` has seen to these.
                Err(_) if matches!(entry.phase, Phase::Copying | Phase::Stopped { .. }) => {}
                Err(_) => result = result.and(mirror.forget_if_deleted(name, entry).await),
            }
        }
        result
    }

    /// It goes by what was there when the look began, so a copy deleted since then is still expected.
    fn count_copies(&self, known: &[(String, TopicEntry)], copy: &Metadata, new: &[&str]) {
        let copied = self.mirror.copied_topics(&self.mirror.state());
        let old = known
            .iter()
            .filter(|(name, entry)| copy.topic(name).is_ok_and(|it| id_of(it) == entry.id));
        let begun = new.iter().filter(|name| copied.contains_key(**name));
        self.expected_copies.set(old.count() + begun.count());
    }

    fn note_left_out(&self, left_out: LeftOut, told: &mut LeftOut) {
        for (name, reason) in left_out
            .iter()
            .filter(|(name, reason)| told.get(*name) != Some(reason))
        {
            self.mirror.say(format!("{name} is left out. {reason}"));
        }
        told.clone_from(&left_out);
        self.left_out.replace(left_out);
    }

    /// Compares the topics that the mirror has with both clusters.
    async fn review(
        &self,
        known: &[(String, TopicEntry)],
        source: &Metadata,
        copy: &Metadata,
        missing: &mut BTreeSet<String>,
    ) -> CopyResult {
        let (mirror, was_missing) = (self.mirror, std::mem::take(missing));
        let (mut changes, mut growth, mut result) = (Vec::new(), BTreeMap::new(), Ok(()));
        let mut lost = Vec::new();
        for (name, entry) in known
            .iter()
            .filter(|(_, it)| matches!(it.phase, Phase::Copying | Phase::Stopped { .. }))
        {
            let original = source.topic(name).ok().filter(|it| may_be(it, &entry.source_id));
            let Some(here) = copy.topic(name).ok().filter(|it| may_be(it, &entry.id)) else {
                // A claim that is still wanted stays, because its copy may be on its way. A topic that the
                // source does not list may be hidden, so `give_up` asks for it by name.
                let is_wanted_claim = entry.id.is_none() && mirror.settings.has_topic(name);
                if is_wanted_claim && source.topic(name).is_err() {
                    lost.push((name.as_str(), entry));
                } else if !is_wanted_claim || original.is_none() {
                    result = result.and(mirror.forget_if_deleted(name, entry).await);
                }
                continue;
            };
            let mut new = entry.clone();
            let is_chosen = mirror.settings.has_topic(name);
            match (&entry.phase, original) {
                _ if !is_chosen && entry.id.is_none() => {
                    result = result.and(mirror.forget(name, entry).await)
                }
                (Phase::Copying, _) if !is_chosen => new.phase = no_longer_chosen(),
                _ if !is_chosen => {}
                (phase, _) if *phase == no_longer_chosen() => new.phase = Phase::Copying,
                (Phase::Copying, Some(original)) => {
                    new.source_id = new.source_id.or(id_of(original));
                    if entry.id.is_some() && original.partitions.len() > here.partitions.len() {
                        let (count, assignment) = (original.partitions.len() as i32, None);
                        growth.insert(name.as_str(), NewPartitions { count, assignment });
                    }
                }
                (Phase::Copying, None) if was_missing.contains(name) => lost.push((name.as_str(), entry)),
                (Phase::Copying, None) => drop(missing.insert(name.clone())),
                (
                    Phase::Stopped {
                        is_source_gone: true, ..
                    },
                    Some(original),
                ) if entry.source_id.is_some() && !original.id.is_nil() => {
                    (new.phase, new.had_caught_up) = (Phase::Copying, false);
                }
                _ => {}
            }
            changes.extend((new != *entry).then(|| (name.clone(), Some(entry.clone()), new)));
        }
        mirror.replace_topics(&changes).await?;
        result = result.and(self.give_up(&lost, [source, copy]).await);
        self.grow(&growth).await.and(result)
    }

    async fn grow(&self, growth: &BTreeMap<&str, NewPartitions>) -> CopyResult {
        if !growth.is_empty() {
            self.needs_routes.set(true);
            for (name, grown) in self
                .mirror
                .destination
                .create_partitions(growth)
                .await
                .at_destination()?
            {
                grown.map_err(|error| about(name, &error)).at_destination()?;
            }
        }
        Ok(())
    }

    /// Stops the topics that `source` lacks, unless another broker has them. A claim is only forgotten: the
    /// source may delete a topic between the creation of its copy and the start of copying.
    async fn give_up(&self, lost: &[(&str, &TopicEntry)], [source, copy]: [&Metadata; 2]) -> CopyResult {
        let names = Vec::from_iter(lost.iter().map(|(name, _)| *name));
        let agreement = self.trust.agreement();
        let answers = match timeout(self.mirror.seconds(WITNESS_SECONDS), self.ask_about(&names)).await {
            Ok(Err(error)) if error.is_disagreement() => return Err(error),
            Ok(Ok(answers)) => answers,
            // Outside an agreement, the client's broker may never have heard of these topics.
            _ => self.trust.check(agreement).map(|()| Vanished::default())?,
        };
        let (mut claims, mut hidden, mut stops) = (Vec::new(), Vec::new(), Vec::new());
        for &(name, entry) in lost {
            if entry.id.is_none() {
                // A claim whose copy exists stays for a hidden topic, or that copy could never be adopted.
                let is_hidden = answers.is_hidden(name) && copy.topic(name).is_err();
                hidden.extend(is_hidden.then_some(name));
                claims.extend((is_hidden || answers.is_deleted(name, &None)).then_some((name, entry)));
            } else if !answers.is_shown_by_any(name, &entry.source_id) {
                let mut stopped = entry.clone();
                stopped.phase = source_gone(source.topic(name).is_ok());
                stops.push((name.to_owned(), Some(entry.clone()), stopped));
            }
        }
        self.mirror.replace_topics(&stops).await?;
        self.store_hidden(&hidden).await?;
        let mut result = Ok(());
        for (name, claim) in claims {
            if copy.topic(name).is_err() {
                result = result.and(self.mirror.forget_if_deleted(name, claim).await);
                continue;
            }
            self.mirror.forget(name, claim).await?;
            self.mirror.say(format!(
                "{name} was deleted at the source before any record was copied. If the topic at the destination \
                 is empty, delete it, or no later topic of that name can be copied."
            ));
        }
        result
    }

    /// Unless the pass `is_full`, it takes only the topics that wait for it.
    async fn copy_configs(&self, source: &Metadata, upstream: &State, is_full: bool) -> CopyResult {
        let (mirror, mut result) = (self.mirror, Ok(()));
        let topics = mirror.copied_topics(&mirror.state());
        self.retentions
            .borrow_mut()
            .retain(|name, _| topics.contains_key(name));
        let is_original = |source: &Metadata, name: &str| {
            let state = mirror.state();
            source
                .topic(name)
                .ok()
                .zip(state.topics.get(name))
                .is_some_and(|(it, entry)| may_be(it, &entry.source_id))
        };
        let mut names = Vec::from_iter(topics.keys().map(String::as_str));
        names.retain(|name| {
            is_original(source, name) && (is_full || !self.retentions.borrow().contains_key(*name))
        });
        let (mut refusals, agreement) = (Judgement::default(), self.trust.agreement());
        for names in names.chunks(TOPICS_AT_ONCE) {
            let (described, mut wanted) = (mirror.source_configs(names, upstream).await?, BTreeMap::new());
            // The retention of a topic that was made anew must not delete the records of the old one.
            let source = mirror.source.metadata(Some(names)).await.at_source()?;
            for (name, configs) in described
                .into_iter()
                .filter(|(name, _)| is_original(&source, name))
            {
                result = result.and(configs.map(|configs| drop(wanted.insert(name, configs))));
            }
            let retentions = Vec::from_iter(wanted.iter().map(|(name, it)| (name.clone(), it.retention)));
            // Without ids, only the records show that it is still the same topic.
            wanted.retain(|name, _| {
                source
                    .topic(name)
                    .is_ok_and(|it| !it.id.is_nil() || self.is_matched(name, it))
            });
            let trusted = self.trust.check(agreement);
            if trusted.is_ok() {
                let applied = mirror.apply_configs(wanted, &Phase::Copying).await;
                result = result.and(applied.map(|it| refusals.merge(it)));
            }
            // A topic needs a retention before its records are copied, even one that may be old.
            let mut known = self.retentions.borrow_mut();
            for (name, mut retention) in retentions {
                match known.get(&name) {
                    Some(former) if trusted.is_err() => retention.allow_for(former),
                    Some(_) => {}
                    None => self.needs_routes.set(true),
                }
                known.insert(name, retention);
            }
            result = result.and(trusted);
        }
        if is_full && self.trust.check(agreement).is_ok() {
            self.note_findings(Part::Configs, refusals);
        }
        result
    }

    fn is_matched(&self, name: &str, original: &Topic) -> bool {
        let partitions = self.following.followers();
        partitions_of(name, original)
            .iter()
            .all(|it| partitions.get(it).is_some_and(|it| it.matched_epoch().is_some()))
    }

    /// Reports the records that the source of a promoted topic has beyond the copy.
    async fn watch_promoted(
        &self,
        known: &[(String, TopicEntry)],
        source: &Metadata,
        upstream: &State,
    ) -> CopyResult {
        let mirror = self.mirror;
        let (mut watched, mut copy_ends) = (BTreeMap::new(), Offsets::new());
        for (name, entry) in known {
            let Phase::Promoted { at_ms } = entry.phase else {
                continue;
            };
            let due_ms = at_ms.max(mirror.clock.now_ms().saturating_sub(LOSS_RENEWAL_MS));
            let is_reported = entry.loss.as_ref().is_some_and(|loss| loss.at_ms > due_ms);
            if let Ok(original) = source.topic(name)
                && !is_reported
                && !is_taken_back(name, &mirror.state(), upstream)
            {
                copy_ends.extend(copied_ends(&mirror.state(), name, original));
                watched.insert(name.as_str(), entry);
            }
        }
        let partitions = Vec::from_iter(copy_ends.keys().cloned());
        let ends = some_offsets(&mirror.brief(&mirror.source), &partitions, LATEST)
            .await
            .at_source()?;
        // For each topic, the first partition with such records, and the number of offsets in all of them.
        let mut late = BTreeMap::<String, (TopicPartition, i64)>::new();
        for (name, copy_end) in &copy_ends {
            let more = answer_for(&ends, name).unwrap_or(0).saturating_sub(*copy_end);
            if more > 0 {
                let (_, count) = late.entry(name.topic.to_string()).or_insert((name.clone(), 0));
                *count = count.saturating_add(more);
            }
        }
        let mut changes = Vec::new();
        for (topic, entry) in watched {
            let Some((name, count)) = late.get(topic) else {
                continue;
            };
            let text = format!(
                "{topic} is promoted, but the source has records that are not copied, such as those of {name} \
                 from offset {} on. It is ahead by {}.",
                copy_ends[name],
                counted(*count as usize, "offset")
            );
            if entry.loss.as_ref().is_none_or(|it| it.text != text) {
                let mut new = entry.clone();
                new.loss = Some(Loss {
                    at_ms: mirror.clock.now_ms(),
                    text,
                });
                changes.push((topic.to_owned(), Some(entry.clone()), new));
            }
        }
        mirror.replace_topics(&changes).await
    }
}

/// Up to where a promoted topic has the partitions of `original`. It has nothing of one that was made anew.
pub(super) fn copied_ends(state: &State, topic: &str, original: &Topic) -> Offsets {
    let is_same_topic = state
        .topics
        .get(topic)
        .is_some_and(|it| may_be(original, &it.source_id));
    let end = |name: &TopicPartition| if is_same_topic { state.copy_end(name) } else { 0 };
    partitions_of(topic, original)
        .into_iter()
        .map(|name| (name.clone(), end(&name)))
        .collect()
}

fn no_longer_chosen() -> Phase {
    Phase::Stopped {
        reason: "The mirror's file no longer chooses it. Copying continues if that is undone.".to_owned(),
        is_source_gone: false,
    }
}

fn source_gone(is_made_anew: bool) -> Phase {
    let reason = match is_made_anew {
        true => "The topic was deleted and recreated at the source.".to_owned(),
        false => Outcome::DeletedOrHidden.to_string(),
    };
    Phase::Stopped {
        reason,
        is_source_gone: true,
    }
}
