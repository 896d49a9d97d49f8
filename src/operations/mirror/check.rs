//! `check` names what cannot be copied, and guesses how long the first copy takes. It writes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt, stream};
use tokio::time::Instant;

use crate::Mirror;
use crate::cut_over::reversal::{Relation, relation};
use crate::survey::Survey;
use kavka_cluster_client::mirror_state::{Phase, State};
use kavka_cluster_client::{ByPartition, Cluster, Metadata, Route};
use kavka_concepts::ConfigResource;
use kavka_copying::completeness::{Judgement, Kind, OnLoss, Part, Stage, TopicFate};
use kavka_copying::configs::{COPIED_KEYS, TOPICS_AT_ONCE, TopicConfigs, Values, is_refusal};
use kavka_copying::destination::Failures;
use kavka_copying::disks::sizes_on_disk;
use kavka_copying::outcomes::Level;
use kavka_copying::positions::{Group, TopicIds};
use kavka_copying::reading::session::fetch_alone;
use kavka_copying::reading::vanished::Vanished;
use kavka_copying::reading::{Place, answer_for, partitions_of, spans};
use kavka_copying::{At, CopyError, CopyResult, SIDE_BY_SIDE, positions, refuse};
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::DescribeClusterRequest;
use kavka_record::Batches;
use kavka_shell::units::{bytes, counted, duration, listed};

/// The `config_source` by which DescribeConfigs tells that a config is set on the topic itself.
const SET_ON_TOPIC: i8 = 1;
/// The bit of Alter among a user's authorized operations.
const MAY_ALTER: i32 = 1 << 7;
const SAMPLE_BYTES: i32 = 1 << 20;

#[derive(Default)]
pub(crate) struct Remarks {
    /// These tell what a copy will be like, on stdout.
    pub notes: Vec<String>,
    pub judgement: Judgement,
}

#[derive(Default)]
struct Size {
    offsets: i64,
    /// A guess from the records of one fetch.
    bytes: u64,
    /// The partition with the most offsets, and its log start.
    largest: Option<(Place, i64)>,
    tombstones_ms: Option<i64>,
}

async fn topic_sizes(cluster: &Cluster, metadata: &Metadata) -> BTreeMap<String, u64> {
    let mut sizes = BTreeMap::<String, u64>::new();
    for (name, bytes) in sizes_on_disk(cluster, &metadata.brokers).await {
        let size = sizes.entry(name.topic.to_string()).or_default();
        *size = size.saturating_add(bytes);
    }
    sizes
}

impl Mirror {
    pub fn check(&self) -> LocalBoxFuture<'_, CopyResult> {
        Box::pin(async move {
            let source_id = self.check_clusters().await?;
            let confirmed = self.confirm_leaders().await;
            let survey = self.survey().await?;
            self.check_source_id(&self.state(), &source_id)?;
            let (Survey { source, copy, .. }, mut remarks) = (&survey, Remarks::default());
            self.say(format!(
                "The source {source_id} has {}, and the destination has {}.",
                counted(source.brokers.len(), "broker"),
                copy.brokers.len()
            ));
            self.check_rights(&mut remarks).await?;
            remarks
                .judgement
                .obstacles(Part::Groups, confirmed.err().map(|it| it.to_string()));
            remarks
                .judgement
                .merge(Box::pin(self.judge_copy_so_far(&survey)).await?);
            let mut sizes = Box::pin(self.check_topics(&survey, &mut remarks)).await?;
            let topics = TopicIds::from_iter(sizes.keys().map(|name| (name.clone(), String::new())));
            let groups = Vec::from_iter(
                self.settings
                    .selection
                    .groups_of(&self.source)
                    .await
                    .at_source()?
                    .iter()
                    .map(Group::from),
            );
            let read = positions::read(&self.source, &groups, &topics).await;
            remarks
                .judgement
                .obstacles(Part::Groups, read.check().at_source().err());
            remarks
                .judgement
                .merge(self.judge_uncopied_groups(&topics).await?);
            let partitions = sizes
                .keys()
                .flat_map(|name| source.topic(name))
                .map(|it| it.partitions.len())
                .sum();
            self.say(format!(
                "To copy: {} with {}, and the committed offsets of {}.",
                counted(sizes.len(), "topic"),
                counted(partitions, "partition"),
                counted(read.positions.len(), "group")
            ));
            let lack_of_room = Box::pin(self.measure(&survey, &mut sizes)).await;
            Box::pin(self.guess_time(&sizes, &mut remarks)).await;
            let groups = BTreeSet::from_iter(read.positions.into_keys().map(|it| it.id));
            let topics = BTreeSet::from_iter(topics.into_keys());
            Box::pin(self.check_acls(&topics, &groups, &mut remarks)).await;
            Box::pin(self.check_schemas(&topics, &mut remarks)).await;
            remarks.notes.push("Passwords, quotas, the configs of groups, IAM policies and vendors' roles are not copied, nor is what the mirror's user may not see.".to_owned());
            self.conclude_check(&remarks, lack_of_room)
        })
    }

    fn conclude_check(&self, remarks: &Remarks, lack_of_room: Option<String>) -> CopyResult {
        remarks
            .notes
            .iter()
            .for_each(|note| self.say(format!("Note: {note}")));
        let judgement = &remarks.judgement;
        let obstacles = judgement.clone().only(|kind| kind == Kind::Obstacle);
        obstacles
            .losses()
            .iter()
            .for_each(|problem| self.say(format!("Problem: {problem}")));
        self.warn_of_own_retention();
        // The size is a guess, and tiering or a shorter retention may make room, so this fails nothing.
        lack_of_room
            .iter()
            .for_each(|text| self.remark(Level::Warning.of(text)));
        let verdict = judgement
            .clone()
            .without(&obstacles)
            .conclude(self.settings.on_loss, &self.print_remark);
        let problems = match self.settings.on_loss {
            OnLoss::Fail => judgement.losses().len(),
            OnLoss::Accept => obstacles.losses().len(),
        };
        if problems > 0 {
            self.cures(judgement).iter().for_each(|cure| self.remark(cure));
            let about_losses = verdict.err().map(|error| format!(" {error}")).unwrap_or_default();
            refuse!(
                "The check has found {}.{about_losses}",
                counted(problems, "problem")
            );
        }
        if lack_of_room.is_none() {
            self.say(format!(
                "Nothing stands in the way of {}.",
                self.settings.command("run")
            ));
        }
        Ok(())
    }

    async fn judge_copy_so_far(&self, survey: &Survey) -> CopyResult<Judgement> {
        let (patterns, copied) = (
            self.settings.selection.topic_patterns(),
            self.copied_topics(&self.state()),
        );
        let mut judgement = self
            .judge_logs(survey, &|name| self.settings.has_topic(name))
            .await?;
        judgement.merge(self.judge_choice(&survey.source, patterns).await?);
        self.judge_unfinished_promotions(patterns, &mut judgement);
        for (name, fate) in self.fates(survey, patterns) {
            match fate {
                // The copier begins it anew, unless another topic has taken its name.
                TopicFate::CopyDeleted if survey.copy.topic(&name).is_err() => {
                    judgement.topic(&name, &TopicFate::NotBegun, Stage::Growing)
                }
                TopicFate::CopyDeleted => judgement.topic(&name, &fate, Stage::Growing),
                // No copier has noticed it yet.
                TopicFate::Stopped(_) if copied.contains_key(&name) => {
                    judgement.topic(&name, &fate, Stage::Growing)
                }
                _ => {}
            }
        }
        for name in self.unmarked_copies(&survey.copy).await? {
            if self.settings.has_topic(&name) {
                judgement.lost_mark(Kind::Obstacle, &name);
            }
        }
        Ok(judgement)
    }

    async fn check_rights(&self, remarks: &mut Remarks) -> CopyResult {
        let request = |_| DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
        if self
            .destination
            .call(Route::Any, request, Ok)
            .await
            .at_destination()?
            .cluster_authorized_operations
            & MAY_ALTER
            == 0
        {
            let text = "The mirror's user lacks Alter on the destination's cluster, which each append needs.";
            remarks.judgement.add(Kind::Obstacle, Part::Records, text);
        }
        Ok(())
    }

    fn names_to_copy<'a>(
        &self,
        source: &'a Metadata,
        copy: &Metadata,
        upstream: &State,
        remarks: &mut Remarks,
    ) -> Vec<&'a str> {
        let (mut names, mut internal) = (Vec::new(), Vec::new());
        for (name, original) in source.known_topics().filter(|(_, it)| !it.is_internal) {
            let state = self.state();
            match (
                relation(&self.settings, (name, original), [source, copy], &state, upstream),
                state.topics.get(name).map(|it| &it.phase),
            ) {
                _ if !self.settings.has_topic(name) => internal.extend(
                    (name.starts_with('_') && self.settings.selection.topic_patterns().matches(name))
                        .then_some(name),
                ),
                (Relation::Taken(reason), _) => {
                    remarks
                        .judgement
                        .add(Kind::Obstacle, Part::Topics, format!("{name}: {reason}"))
                }
                (Relation::Known, Some(Phase::Stopped { reason, .. })) => remarks.judgement.add(
                    Kind::Obstacle,
                    Part::Topics,
                    format!("{name} is stopped. {reason}"),
                ),
                (Relation::Known, Some(Phase::Promoted { .. })) => remarks
                    .notes
                    .push(format!("{name} is promoted, and no longer copied.")),
                (Relation::CopiedFromHere, _) => remarks
                    .notes
                    .push(format!("{name} is mirrored the other way, and is not promoted.")),
                _ => names.push(name),
            }
        }
        remarks.notes.extend(
            (!internal.is_empty()).then(|| format!("These topics are left out: {}.", listed(internal))),
        );
        let chosen = Vec::from_iter(
            source
                .known_topics()
                .map(|(name, _)| name)
                .filter(|name| self.settings.has_topic(name)),
        );
        let unmatched = self.settings.selection.topic_patterns().unmatched(&chosen);
        remarks.judgement.obstacles(
            Part::Topics,
            unmatched.map(|it| {
                format!("'{it}' in topics matches no topic that the mirror's user can see and copy.")
            }),
        );
        names
    }

    /// Returns the topics that can be copied.
    async fn check_topics(
        &self,
        Survey {
            source,
            copy,
            upstream,
        }: &Survey,
        remarks: &mut Remarks,
    ) -> CopyResult<BTreeMap<String, Size>> {
        let names = self.names_to_copy(source, copy, upstream, remarks);
        if !names.is_empty() {
            self.remark(format!("The chosen topics are {}.", names.join(", ")));
        }
        for text in Box::pin(self.weaker_copies(&names, [source, copy])).await? {
            remarks.judgement.add(Kind::LeftOut, Part::Configs, text);
        }
        let replicas = self.replicas_of_new_copies(copy);
        remarks.notes.push(match usize::try_from(replicas) {
            Ok(count) => format!("New topics get at least {}.", counted(count, "replica")),
            Err(_) => "New topics get the destination's default.replication.factor.".to_owned(),
        });
        let (mut sizes, mut failures, mut ignored_keys) = (BTreeMap::new(), Failures::new(), BTreeSet::new());
        for names in names.chunks(TOPICS_AT_ONCE) {
            let partitions = names
                .iter()
                .flat_map(|name| source.topic(name).map(|it| partitions_of(name, it)))
                .flatten();
            let with_leader = Vec::from_iter(partitions.filter(|it| Place::of(source, it).is_ok()));
            let logs = spans(&self.source, &with_leader).await.at_source()?;
            let checks =
                stream::iter(self.source_configs(names, upstream).await?).map(async |(name, configs)| {
                    let replicas = copy.topic(&name).is_err().then_some(replicas);
                    (
                        async { self.check_topic(&name, source, &logs, configs?, replicas).await }.await,
                        name,
                    )
                });
            for (size, name) in checks.buffered(SIDE_BY_SIDE).collect::<Vec<_>>().await {
                match size {
                    Ok((size, refusals)) => {
                        sizes.insert(name, size);
                        refusals
                            .iter()
                            .for_each(|it| remarks.judgement.add(Kind::Replaced, Part::Configs, it));
                    }
                    Err(error) => drop(failures.insert(name, error)),
                }
            }
            ignored_keys.extend(self.keys_set_on(names).await?);
        }
        Box::pin(self.judge_failures(&failures, &mut remarks.judgement)).await;
        ignored_keys.retain(|key| {
            !COPIED_KEYS.contains(&key.as_str()) && !self.settings.topic_configs.contains_key(key)
        });
        remarks.notes.extend((!ignored_keys.is_empty()).then(|| {
            format!(
                "These configs of topics are not copied: {}. topic.config.KEY sets one for all copies.",
                listed(ignored_keys)
            )
        }));
        Ok(sizes)
    }

    /// A topic that was deleted during the check stands in nobody's way, unless it leaves a stopped copy.
    async fn judge_failures(&self, failures: &Failures, judgement: &mut Judgement) {
        let names = Vec::from_iter(failures.keys().map(String::as_str));
        let answers = Vanished::ask_witnesses(&self.source, &names)
            .await
            .unwrap_or_default();
        for (name, error) in failures {
            if !self.state().topics.contains_key(name) && answers.is_deleted(name, &None) {
                let text = format!("{name} was deleted during the check.");
                judgement.add(Kind::DeletedAtSource, Part::Topics, text);
            } else {
                judgement.add(Kind::Obstacle, Part::Topics, format!("{name}: {error}"));
            }
        }
    }

    async fn keys_set_on(&self, topics: &[&str]) -> CopyResult<BTreeSet<String>> {
        let resources = Vec::from_iter(topics.iter().map(|name| ConfigResource::topic(name)));
        let described = self.source.describe_configs(&resources, None).await.at_source()?;
        let entries = described.into_values().flatten().flatten();
        let own = entries.filter(|it| it.config_source == SET_ON_TOPIC);
        Ok(own.map(|it| it.name.to_string()).collect())
    }

    /// Tries to read the topic, and whether it could be created with that many `replicas`. Also returns a
    /// sentence for each config that the destination refuses.
    async fn check_topic(
        &self,
        name: &str,
        source: &Metadata,
        logs: &ByPartition<Range<i64>>,
        mut configs: TopicConfigs,
        replicas: Option<i16>,
    ) -> CopyResult<(Size, Vec<String>)> {
        let names = partitions_of(name, source.topic(name).at_source()?);
        let places = names
            .iter()
            .map(|name| Place::of(source, name))
            .collect::<Result<Vec<_>, _>>()
            .at_source()?;
        let mut refusals = Vec::new();
        if let Some(replicas) = replicas {
            let attempt = async |values: &Values| {
                self.destination
                    .try_creation(name, names.len(), replicas, values)
                    .await
            };
            let mut tried = attempt(&configs.values).await;
            if tried.as_ref().is_err_and(is_refusal) {
                refusals = self.fit_source_configs(name, &mut configs.values).await?;
                tried = attempt(&configs.values).await;
            }
            tried.at_destination()?;
        }
        let logs = names
            .iter()
            .map(|name| answer_for(logs, name).map(|span| (name, span)));
        let logs = logs.collect::<Result<BTreeMap<_, _>, _>>().at_source()?;
        let length = |place: &Place| logs[&place.name].end.saturating_sub(logs[&place.name].start);
        let mut size = Size {
            offsets: places.iter().map(length).fold(0, i64::saturating_add),
            tombstones_ms: configs.retention.tombstones_ms,
            ..Size::default()
        };
        if let Some(place) = places.into_iter().max_by_key(length) {
            let start = logs[&place.name].start;
            let (read, end) = match self.sample(&place, start).await {
                // The log start has risen since it was read.
                Err(CopyError::Source(error)) if error.code() == ErrorCode::OffsetOutOfRange => (0, start),
                sample => sample?,
            };
            size.bytes = (read as f64 / end.saturating_sub(start).max(1) as f64 * size.offsets as f64) as u64;
            size.largest = Some((place, start));
        }
        Ok((size, refusals))
    }

    /// The bytes of one fetch, and the offset after them.
    async fn sample(&self, place: &Place, offset: i64) -> CopyResult<(usize, i64)> {
        let fetched = fetch_alone(&self.source, place, offset, SAMPLE_BYTES, Duration::ZERO)
            .await
            .at_source()?;
        let batches = Batches::new(&fetched.batches).flatten();
        Ok(batches.fold((0, offset), |(bytes, _), (header, batch)| {
            (bytes + batch.len(), header.next_offset())
        }))
    }

    /// Improves the guessed sizes. Returns a warning if what is still to be copied does not fit the
    /// destination.
    async fn measure(&self, survey: &Survey, sizes: &mut BTreeMap<String, Size>) -> Option<String> {
        // Not every user may ask for the sizes on disk, and they leave out tiered records.
        let on_disk = topic_sizes(&self.source, &survey.source).await;
        let (copied, mut rest) = (topic_sizes(&self.destination, &survey.copy).await, 0);
        for (name, size) in sizes {
            size.bytes = size.bytes.max(on_disk.get(name).copied().unwrap_or(0));
            rest = size
                .bytes
                .saturating_sub(copied.get(name).copied().unwrap_or(0))
                .saturating_add(rest);
        }
        let replicas = self.replicas_of_new_copies(&survey.copy).max(1) as u64;
        self.destination.lack_of_room(rest.saturating_mul(replicas)).await
    }

    async fn guess_time(&self, sizes: &BTreeMap<String, Size>, remarks: &mut Remarks) {
        let total = sizes.values().map(|it| it.bytes).fold(0, u64::saturating_add);
        let (began, mut read) = (Instant::now(), 0);
        if let Some((place, mut offset)) = sizes
            .values()
            .max_by_key(|it| it.bytes)
            .and_then(|it| it.largest.clone())
        {
            while began.elapsed() < self.seconds(2)
                && read < 64 * SAMPLE_BYTES as usize
                && let Ok((more @ 1.., end)) = self.sample(&place, offset).await
            {
                (read, offset) = (read + more, end);
            }
        }
        let rate = ((read as f64 / began.elapsed().as_secs_f64()) as u64)
            .clamp(1, self.settings.bytes_per_second.unwrap_or(u64::MAX));
        // A sample that has read nothing says nothing of the time, so it must not make an obstacle.
        let time = Duration::from_secs(if read == 0 { 0 } else { total.div_ceil(rate) });
        match read {
            0 => self.say(format!("They hold about {}.", bytes(total))),
            _ => self.say(format!(
                "They hold about {}. At {}/s, as measured on one partition just now, the first copy takes \
                 {}.",
                bytes(total),
                bytes(rate),
                duration(time.as_millis() as i64)
            )),
        }
        for (name, size) in sizes {
            // A copy stops when it is behind for half of `delete.retention.ms`, so less than 2 times the
            // guess is an obstacle. The guess is rough, so less than 4 times gets a note. Even a quick copy
            // can fall behind, so for the note the guess counts as at least 30 seconds.
            if let Some(ms) = size
                .tombstones_ms
                .filter(|ms| (*ms as u128) < 4 * time.as_millis().max(30_000))
            {
                let is_too_short = size.offsets > 0 && (ms as u128) < 2 * time.as_millis();
                let text = format!(
                    "{name} stops if its copy is behind for half of delete.retention.ms={ms}. Raise that at the source."
                );
                match is_too_short {
                    true => remarks.judgement.add(Kind::Obstacle, Part::Records, text),
                    false => remarks.notes.push(text),
                }
            }
        }
    }
}
