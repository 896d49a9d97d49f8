//! Looks at the topics and at both ends of their logs on the two sides, and tells a `Judgement` of them.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::{Instant, sleep};

use crate::Mirror;
use crate::cut_over::reversal::{Relation, relation};
use kavka_cluster_client::Metadata;
use kavka_cluster_client::mirror_state::{Phase, State, of_topic};
use kavka_concepts::TopicPartition;
use kavka_concepts::copy_append::{MARK, MARK_KEY};
use kavka_copying::completeness::{Cure, Judgement, Kind, OnLoss, Part, Stage, TopicFate, lacking_beginning};
use kavka_copying::destination::FAIL_OVER_SECONDS;
use kavka_copying::disks::sizes_on_disk;
use kavka_copying::reading::confirmation::confirmed_metadata;
use kavka_copying::reading::{Offsets, may_be, partitions_of, some_offsets, spans};
use kavka_copying::retention::{BY_SIZE, BY_TIME};
use kavka_copying::selection::{Patterns, is_reserved};
use kavka_copying::sentences::some_of;
use kavka_copying::upstream::read_upstream;
use kavka_copying::{At, CopyResult, refuse, retention};
use kavka_protocol::ErrorCode;

/// The two clusters as one look has found them.
pub(crate) struct Survey {
    pub source: Metadata,
    pub copy: Metadata,
    /// The source's own state.
    pub upstream: State,
}

impl Mirror {
    /// What a job of the copier has not copied yet is on its way, unless that job keeps failing.
    pub(crate) fn shortfall_of(&self, job: &str) -> Kind {
        let state = self.state();
        match state.reports.get(&self.settings.name) {
            Some(report) if report.failures.contains_key(job) => Kind::Missing,
            _ => Kind::Lag,
        }
    }

    /// Fails if the source's brokers keep disagreeing on the leaders, or if one of them does not answer. A
    /// survey asks one broker, so only after this can it be sure that the source has nothing more.
    pub(crate) async fn confirm_leaders(&self) -> CopyResult {
        let mut first_failure = None;
        while let Err(error) = Box::pin(confirmed_metadata(&self.source, &self.settings.selection)).await {
            // A dead broker stays listed until it is fenced, and the first attempt may wait long for it.
            if first_failure.get_or_insert_with(Instant::now).elapsed() >= self.seconds(FAIL_OVER_SECONDS) {
                refuse!(
                    "At the source: {error} While that lasts, no group offsets are copied, and only --force promotes."
                );
            }
            sleep(self.settings.second).await;
        }
        Ok(())
    }

    pub(crate) async fn survey(&self) -> CopyResult<Survey> {
        let ((source, copy), mut upstream) = (self.both_sides().await?, State::default());
        // A topic that the copier has just begun must not pass for somebody else's.
        self.store.refresh().await?;
        read_upstream(&self.source, &source, &mut upstream).await?;
        Ok(Survey {
            source,
            copy,
            upstream,
        })
    }

    /// Why the copier could not begin some of the topics that the file chooses, by its last report.
    pub(crate) fn reported_left_out(&self) -> BTreeMap<String, String> {
        let state = self.state();
        let report = state.reports.get(&self.settings.name);
        let mut left_out = report.map(|it| it.left_out.clone()).unwrap_or_default();
        left_out.retain(|name, _| self.settings.has_topic(name));
        left_out
    }

    /// What has become of the source's chosen topics, apart from those that are being copied or are promoted.
    pub(crate) fn fates(&self, survey: &Survey, patterns: &Patterns) -> BTreeMap<String, TopicFate> {
        let (state, mut left_out) = (self.state(), self.reported_left_out());
        let chosen = survey
            .source
            .known_topics()
            .filter(|(name, it)| patterns.matches(name) && self.settings.has_topic(name) && !it.is_internal);
        let fates = chosen.filter_map(|(name, original)| {
            let fate = match relation(
                &self.settings,
                (name, original),
                [&survey.source, &survey.copy],
                &state,
                &survey.upstream,
            ) {
                Relation::New | Relation::Returning => left_out
                    .remove(name)
                    .map_or(TopicFate::NotBegun, TopicFate::LeftOut),
                Relation::Taken(reason) => TopicFate::LeftOut(reason),
                Relation::CopiedFromHere => return None,
                Relation::Known => {
                    let entry = state.topics.get(name)?;
                    match &entry.phase {
                        _ if !survey.copy.topic(name).is_ok_and(|it| may_be(it, &entry.id)) => {
                            TopicFate::CopyDeleted
                        }
                        Phase::Stopped { reason, .. } => TopicFate::Stopped(reason.clone()),
                        _ if may_be(original, &entry.source_id)
                            || is_reversed(name, &state, &survey.upstream) =>
                        {
                            return None;
                        }
                        _ => TopicFate::Stopped(
                            "The topic was deleted and recreated at the source.".to_owned(),
                        ),
                    }
                }
            };
            Some((name.to_owned(), fate))
        });
        fates.collect()
    }

    /// Judges the topics that `patterns` match, and their logs. One that is not begun counts as missing.
    pub(crate) async fn judge(&self, survey: &Survey, patterns: &Patterns) -> CopyResult<Judgement> {
        let mut judgement = self.judge_logs(survey, &|name| patterns.matches(name)).await?;
        for (name, fate) in self.fates(survey, patterns) {
            judgement.topic(&name, &fate, Stage::Final);
            if matches!(fate, TopicFate::NotBegun | TopicFate::CopyDeleted) {
                judgement.advise(Cure::Run, &name);
            }
        }
        judgement.merge(self.judge_choice(&survey.source, patterns).await?);
        Ok(judgement)
    }

    /// Nothing is copied to a topic that a promotion has taken, and nothing compares its groups or ACLs.
    pub(crate) fn judge_unfinished_promotions(&self, patterns: &Patterns, judgement: &mut Judgement) {
        for (name, entry) in self.state().topics_of(&self.settings.name) {
            if matches!(entry.phase, Phase::Sealing | Phase::Opening { .. }) && patterns.matches(name) {
                let promote = self.settings.command("promote");
                let text = format!("The promotion of {name} is not finished. Run {promote} again.");
                judgement.add(Kind::Unseen, Part::Topics, text);
            }
        }
    }

    /// Names the topics that the file does not choose, and the chosen ones that the source does not show.
    pub(crate) async fn judge_choice(&self, source: &Metadata, patterns: &Patterns) -> CopyResult<Judgement> {
        let (mut judgement, settings) = (Judgement::default(), &self.settings);
        let excluded = source.known_topics().filter(|(name, it)| {
            patterns.matches(name) && !settings.has_topic(name) && !it.is_internal && !is_reserved(name)
        });
        let excluded = some_of(excluded.map(|(name, _)| name.to_owned()));
        if !excluded.is_empty() {
            let text = format!("The mirror's file does not choose these topics: {excluded}.");
            judgement.add(Kind::Excluded, Part::Topics, text);
        }
        let mut absent = self.known_names();
        absent.extend(source.topics.keys().cloned());
        absent.extend(self.reported_left_out().into_keys());
        absent
            .retain(|name| patterns.matches(name) && settings.has_topic(name) && source.topic(name).is_err());
        if absent.is_empty() {
            return Ok(judgement);
        }
        // Only a request by name tells a topic that is hidden from one that is deleted.
        let names = Vec::from_iter(absent.iter().map(String::as_str));
        let by_name = self.source.metadata(Some(&names)).await.at_source()?;
        for name in names {
            match by_name.topic(name) {
                Err(error) if error.code() == ErrorCode::UnknownTopicOrPartition => {
                    judgement.topic(name, &TopicFate::Unlisted, Stage::Final)
                }
                Ok(_) => judgement.topic(name, &TopicFate::NotBegun, Stage::Final),
                found => drop(judgement.seen(Part::Topics, name, found.at_source())),
            }
        }
        Ok(judgement)
    }

    /// The topics that the mirror's file or its state names. It can ask for these even if they are hidden.
    pub(crate) fn known_names(&self) -> BTreeSet<String> {
        let (state, settings) = (self.state(), &self.settings);
        let exact = settings.selection.topic_patterns().exact_names();
        let mut names = BTreeSet::from_iter(exact.map(str::to_owned));
        names.extend(state.topics_of(&settings.name).map(|(name, _)| name.clone()));
        if let Some(outputs) = state.outputs.get(&settings.name) {
            names.extend(outputs.expected.iter().cloned());
        }
        names
    }

    /// The source's partitions of the topics that exist on both sides, and are neither stopped nor reversed.
    fn comparable(&self, survey: &Survey, is_wanted: &dyn Fn(&str) -> bool) -> Vec<TopicPartition> {
        let (state, mut names) = (self.state(), Vec::new());
        for (name, entry) in state
            .topics_of(&self.settings.name)
            .filter(|(name, _)| is_wanted(name))
        {
            if let (Ok(original), Ok(here)) = (survey.source.topic(name), survey.copy.topic(name))
                && may_be(original, &entry.source_id)
                && entry.id.is_some()
                && may_be(here, &entry.id)
                && !matches!(entry.phase, Phase::Stopped { .. } | Phase::Returning)
                && !is_taken_back(name, &state, &survey.upstream)
            {
                names.extend(partitions_of(name, original));
            }
        }
        names
    }

    /// The offsets below which the retention in the mirror's file may have deleted, if it sets one.
    async fn expired_by_own_retention(&self, names: &[TopicPartition]) -> CopyResult<Offsets> {
        let own = &self.settings.topic_configs;
        let mut first_kept = Offsets::new();
        if let Some(ms) = retention::limit(own, BY_TIME) {
            let oldest_ms = self.clock.now_ms().saturating_sub(ms).max(0);
            for (name, offset) in some_offsets(&self.source, names, oldest_ms).await.at_source()? {
                first_kept.extend(offset.map(|it| (name, if it < 0 { i64::MAX } else { it })));
            }
        }
        if let Some(bytes) = retention::limit(own, BY_SIZE) {
            // Retention leaves at least its limit, though compaction may then take some. Nobody tells the
            // size of a tiered log.
            let least = if own.contains_key("remote.storage.enable") {
                0
            } else {
                bytes as u64 / 2
            };
            let sizes = sizes_on_disk(
                &self.destination,
                &self.destination.nodes().await.at_destination()?,
            )
            .await;
            let full = names
                .iter()
                .filter(|it| sizes.get(it).is_some_and(|size| *size >= least));
            first_kept.extend(full.map(|name| (name.clone(), i64::MAX)));
        }
        Ok(first_kept)
    }

    /// The topics that are being copied, and whose mark somebody has removed.
    pub(crate) async fn unmarked_copies(&self, copy: &Metadata) -> CopyResult<BTreeSet<String>> {
        let mut before = self.copied_topics(&self.state());
        before.retain(|name, id| copy.topic(name).is_ok_and(|it| may_be(it, &Some(id.clone()))));
        let names = Vec::from_iter(before.keys().map(String::as_str));
        let mut marks = self.destination.marks(&names).await.at_destination()?;
        // A promotion may have removed the mark meanwhile.
        self.store.refresh().await?;
        let copied = self.copied_topics(&self.state());
        marks.retain(|name, is_marked| !*is_marked && copied.get(name) == before.get(name));
        Ok(marks.into_keys().collect())
    }

    /// Finds the copies that have more partitions than their sources. A promoted topic is free to grow.
    async fn judge_partition_counts(
        &self,
        survey: &Survey,
        names: &[TopicPartition],
    ) -> CopyResult<Judgement> {
        let excess = |source: &Metadata, name: &str| {
            let theirs = source.topic(name).ok()?.partitions.len();
            let ours = survey.copy.topic(name).ok()?.partitions.len();
            let is_copied = matches!(
                self.state().topics.get(name)?.phase,
                Phase::Copying | Phase::Sealing
            );
            (is_copied && ours > theirs).then_some((ours, theirs))
        };
        let topics = names.iter().filter(|it| it.partition == 0).map(|it| &*it.topic);
        let grown = Vec::from_iter(topics.filter(|name| excess(&survey.source, name).is_some()));
        let mut judgement = Judgement::default();
        if grown.is_empty() {
            return Ok(judgement);
        }
        // Both sides may have grown between the two answers of the survey.
        let source = self.source.metadata(Some(&grown)).await.at_source()?;
        for name in grown {
            if let Some((ours, theirs)) = excess(&source, name) {
                let text = format!(
                    "The copy of {name} has {ours} partitions and its source has {theirs}, so new records would \
                     go to other partitions than the earlier ones of their keys."
                );
                judgement.add(Kind::Missing, Part::Topics, text);
                judgement.advise(Cure::Recopy, name);
            }
        }
        Ok(judgement)
    }

    pub(crate) async fn judge_logs(
        &self,
        survey: &Survey,
        is_wanted: &dyn Fn(&str) -> bool,
    ) -> CopyResult<Judgement> {
        let names = self.comparable(survey, is_wanted);
        let mut judgement = self.judge_partition_counts(survey, &names).await?;
        let created = Vec::from_iter(
            names
                .iter()
                .filter(|it| survey.copy.partition(it).is_ok())
                .cloned(),
        );
        let mut copies = spans(&self.destination, &created).await.at_destination()?;
        let originals = spans(&self.source, &names).await.at_source()?;
        let expired_to = self.expired_by_own_retention(&names).await?;
        let state = self.state();
        for (name, source) in originals {
            let copy = copies.remove(&name).unwrap_or(Ok(0..0)).at_destination();
            let both = source.at_source().and_then(|source| Ok((source, copy?)));
            let Some((source, mut copy)) = judgement.seen(Part::Records, &name.to_string(), both) else {
                continue;
            };
            let topic = state.topics.get(&*name.topic);
            let mut excuse =
                |text: &str| judgement.add(Kind::Excluded, Part::Records, format!("{} {text}", name.topic));
            let mut stage = Stage::Growing;
            if topic.is_some_and(|it| matches!(it.phase, Phase::Opening { .. } | Phase::Promoted { .. })) {
                let start = state.partition(&name).and_then(|it| it.copy_start).unwrap_or(0);
                if copy.start > start.max(source.start) {
                    excuse("is promoted, and begins at a later offset than its source.");
                }
                (stage, copy) = (Stage::Final, start..state.copy_end(&name).min(copy.end));
            }
            if lacking_beginning(&source, &copy).is_some() && expired_to.get(&name) >= Some(&copy.start) {
                excuse("keeps fewer records than its source, by the retention in the mirror's file.");
                copy.start = source.start;
            }
            let mut of_log = Judgement::default();
            of_log.log(&name, source.clone(), copy, stage);
            if let Some(topic) = topic.filter(|_| source.start >= 0 && !of_log.is_complete()) {
                judgement.advise(Cure::of_records(&topic.phase), &name.topic);
            }
            judgement.merge(of_log);
            if let Some(loss) = topic
                .and_then(|it| it.loss.as_ref())
                .filter(|_| stage == Stage::Growing)
            {
                judgement.add(Kind::DeletedAtSource, Part::Records, loss.text.as_str());
            }
        }
        Ok(judgement)
    }

    /// How the user gets what is missing.
    pub(crate) fn cures(&self, judgement: &Judgement) -> Vec<String> {
        let (run, recopy) = (self.settings.command("run"), self.settings.command("recopy"));
        let sentences = judgement.cures().iter().map(|(cure, topics)| {
            let topics = some_of(topics.iter().cloned());
            match cure {
                Cure::Run => format!(
                    "If {run} is running, it begins to copy {topics} within a minute. First delete any other \
                     topic of such a name at the destination, or name it in topics.exclude."
                ),
                Cure::Mark => format!(
                    "If no producer has written to {topics} at the destination, set {MARK_KEY}={MARK} there \
                     again."
                ),
                Cure::Recopy => format!(
                    "To copy {topics} again, give the exact names to {recopy}. It first lists the records \
                     that only the copy has, and --execute then deletes the copy."
                ),
                Cure::Resend => format!(
                    "Nothing is copied to {topics} after the promotion. Move any producer that still writes \
                     to the source, and send the missing records again."
                ),
            }
        });
        sentences.collect()
    }

    /// Names all findings, and fails at a loss that the user has not accepted.
    pub(crate) fn conclude(&self, judgement: &Judgement) -> CopyResult {
        let verdict = judgement.conclude(self.settings.on_loss, &self.print_remark);
        verdict.inspect_err(|_| self.cures(judgement).iter().for_each(|cure| self.remark(cure)))
    }

    /// Concludes only if that fails, so that a command can end before its next step.
    pub(crate) fn fail_at_loss(&self, judgement: &Judgement) -> CopyResult {
        if judgement.is_complete() || self.settings.on_loss == OnLoss::Accept {
            return Ok(());
        }
        self.conclude(judgement)
    }
}

/// True if the source has since become a copy of the destination's topic, or was meant to.
pub(crate) fn is_reversed(name: &str, state: &State, upstream: &State) -> bool {
    let both = state.topics.get(name).zip(upstream.topics.get(name));
    both.is_some_and(|(own, theirs)| theirs.reversals > own.reversals && theirs.source_id == own.id)
}

/// True if that has also succeeded. Until then, the source may have records that were never copied.
pub(crate) fn is_taken_back(name: &str, state: &State, upstream: &State) -> bool {
    let id = upstream.topics.get(name).and_then(|it| it.id.as_ref());
    is_reversed(name, state, upstream)
        && id.is_some_and(|id| of_topic(&upstream.partitions, id).next().is_some())
}
