//! `check` names what cannot be copied, and guesses how long the first copy takes. It writes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, join_all};
use futures_util::{StreamExt, stream};
use tokio::time::Instant;

use crate::clusters::read_upstream;
use crate::configs::{COPIED_KEYS, TOPICS_AT_ONCE, TopicConfigs};
use crate::cut_over::reversal::{Relation, relation};
use crate::error::{At, refuse};
use crate::positions::{self, Group, TopicIds};
use crate::reading::session::fetch_alone;
use crate::reading::{Place, offsets, partitions_of};
use crate::{Mirror, MirrorResult, SIDE_BY_SIDE};
use kavka_cluster_client::mirror_state::{Phase, State};
use kavka_cluster_client::{Metadata, Route};
use kavka_concepts::ConfigResource;
use kavka_protocol::messages::{DescribeClusterRequest, DescribeLogDirsRequest};
use kavka_protocol::special_timestamps::{EARLIEST, LATEST};
use kavka_record::Batches;
use kavka_shell::units::{bytes, counted, duration, listed};

/// The source of a config that is set on its topic.
const SET_ON_TOPIC: i8 = 1;
/// The bit of Alter among a user's authorized operations.
const MAY_ALTER: i32 = 1 << 7;
const SAMPLE_BYTES: i32 = 1 << 20;

#[derive(Default)]
pub(crate) struct Remarks {
    /// These make `check` fail.
    pub problems: Vec<String>,
    pub notes: Vec<String>,
}

/// Lists the first names, and counts the others.
pub(crate) fn some_of(names: impl IntoIterator<Item = String>) -> String {
    let mut names = names.into_iter();
    let first = Vec::from_iter(names.by_ref().take(20)).join(", ");
    match names.count() {
        0 => first,
        more => format!("{first} and {more} more"),
    }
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

impl Mirror {
    pub fn check(&self) -> LocalBoxFuture<'_, MirrorResult> {
        Box::pin(async move {
            let source_id = self.check_clusters().await?;
            self.store.refresh().await?;
            self.check_source_id(&self.state(), &source_id)?;
            let ((source, copy), mut remarks) = (self.both_sides().await?, Remarks::default());
            self.say(format!(
                "The source {source_id} has {}, and the destination has {}.",
                counted(source.brokers.len(), "broker"),
                copy.brokers.len()
            ));
            self.check_rights(&mut remarks).await?;
            let sizes = Box::pin(self.check_topics(&source, &copy, &mut remarks)).await?;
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
                .problems
                .extend(read.check().at_source().err().map(|error| error.to_string()));
            remarks
                .notes
                .extend(self.judge_uncopied_groups(&topics).await?.notes());
            let partitions = sizes
                .keys()
                .flat_map(|name| source.topic(name))
                .map(|it| it.partitions.len())
                .sum();
            self.say(format!(
                "To copy: {} with {}, and the positions of {}.",
                counted(sizes.len(), "topic"),
                counted(partitions, "partition"),
                counted(read.positions.len(), "group")
            ));
            Box::pin(self.guess_time(&source, &sizes, &mut remarks)).await;
            let groups = BTreeSet::from_iter(read.positions.into_keys().map(|it| it.id));
            let topics = BTreeSet::from_iter(topics.into_keys());
            Box::pin(self.check_acls(&topics, &groups, &mut remarks)).await;
            Box::pin(self.check_schemas(&topics, &mut remarks)).await;
            remarks.notes.push("Passwords, quotas, the configs of groups, IAM policies and vendors' roles are not copied, nor is what the mirror's user may not see.".to_owned());
            remarks
                .notes
                .iter()
                .for_each(|note| self.say(format!("Note: {note}")));
            remarks
                .problems
                .iter()
                .for_each(|problem| self.say(format!("Problem: {problem}")));
            if !remarks.problems.is_empty() {
                refuse!(
                    "The check has found {}.",
                    counted(remarks.problems.len(), "problem")
                );
            }
            self.say(format!(
                "Nothing stands in the way of {}.",
                self.settings.command("run")
            ));
            Ok(())
        })
    }

    async fn check_rights(&self, remarks: &mut Remarks) -> MirrorResult {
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
            remarks.problems.push(
                "The mirror's user lacks Alter on the destination's cluster, which each append needs."
                    .to_owned(),
            );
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
                relation(&self.settings, (name, original), copy, &state, upstream),
                state.topics.get(name).map(|it| &it.phase),
            ) {
                _ if !self.settings.has_topic(name) => internal.extend(
                    (name.starts_with('_') && self.settings.selection.topic_patterns().matches(name))
                        .then_some(name),
                ),
                (Relation::Taken(reason), _) => remarks.problems.push(format!("{name}: {reason}")),
                (Relation::Known, Some(Phase::Stopped { reason, .. })) => {
                    remarks.problems.push(format!("{name} is stopped. {reason}"))
                }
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
        remarks.problems.extend(
            unmatched.map(|it| {
                format!("'{it}' in topics matches no topic that the mirror's user can see and copy.")
            }),
        );
        names
    }

    /// Returns the topics that can be copied.
    async fn check_topics(
        &self,
        source: &Metadata,
        copy: &Metadata,
        remarks: &mut Remarks,
    ) -> MirrorResult<BTreeMap<String, Size>> {
        let mut upstream = State::default();
        read_upstream(&self.source, source, &mut upstream).await?;
        let names = self.names_to_copy(source, copy, &upstream, remarks);
        let replicas = self
            .settings
            .replication_factor
            .or(self.store.replication_factor())
            .unwrap_or(copy.brokers.len().min(3) as i16);
        remarks.notes.push(format!(
            "New topics get {}.",
            counted(replicas.max(0) as usize, "replica")
        ));
        let (mut sizes, mut ignored_keys) = (BTreeMap::new(), BTreeSet::new());
        for names in names.chunks(TOPICS_AT_ONCE) {
            let checks =
                stream::iter(self.source_configs(names, &upstream).await?).map(async |(name, configs)| {
                    let replicas = copy.topic(&name).is_err().then_some(replicas);
                    (
                        async { self.check_topic(&name, source, &configs?, replicas).await }.await,
                        name,
                    )
                });
            for (size, name) in checks.buffered(SIDE_BY_SIDE).collect::<Vec<_>>().await {
                match size {
                    Ok(size) => drop(sizes.insert(name, size)),
                    Err(error) => remarks.problems.push(format!("{name}: {error}")),
                }
            }
            let resources = Vec::from_iter(names.iter().map(|name| ConfigResource::topic(name)));
            let entries = self
                .source
                .describe_configs(&resources, None)
                .await
                .at_source()?
                .into_values()
                .flatten()
                .flatten();
            ignored_keys.extend(
                entries
                    .filter(|it| it.config_source == SET_ON_TOPIC)
                    .map(|it| it.name.to_string()),
            );
        }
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

    /// Tries to read the topic, and whether it could be created with that many `replicas`.
    async fn check_topic(
        &self,
        name: &str,
        source: &Metadata,
        configs: &TopicConfigs,
        replicas: Option<i16>,
    ) -> MirrorResult<Size> {
        let names = partitions_of(name, source.topic(name).at_source()?);
        let places = names
            .iter()
            .map(|name| Place::of(source, name))
            .collect::<Result<Vec<_>, _>>()
            .at_source()?;
        if let Some(replicas) = replicas {
            self.destination
                .try_creation(name, names.len(), replicas, &configs.values)
                .await
                .at_destination()?;
        }
        let starts = offsets(&self.source, &names, EARLIEST).await.at_source()?;
        let ends = offsets(&self.source, &names, LATEST).await.at_source()?;
        let length = |place: &Place| ends[&place.name].saturating_sub(starts[&place.name]);
        let mut size = Size {
            offsets: places.iter().map(length).fold(0, i64::saturating_add),
            tombstones_ms: configs.retention.tombstones_ms,
            ..Size::default()
        };
        if let Some(place) = places.into_iter().max_by_key(length) {
            let start = starts[&place.name];
            let (read, end) = self.sample(&place, start).await?;
            size.bytes = (read as f64 / end.saturating_sub(start).max(1) as f64 * size.offsets as f64) as u64;
            size.largest = Some((place, start));
        }
        Ok(size)
    }

    /// The bytes of one fetch, and the offset after them.
    async fn sample(&self, place: &Place, offset: i64) -> MirrorResult<(usize, i64)> {
        let fetched = fetch_alone(&self.source, place, offset, SAMPLE_BYTES, Duration::ZERO)
            .await
            .at_source()?;
        let batches = Batches::new(&fetched.batches).flatten();
        Ok(batches.fold((0, offset), |(bytes, _), (header, batch)| {
            (bytes + batch.len(), header.next_offset())
        }))
    }

    async fn guess_time(&self, source: &Metadata, sizes: &BTreeMap<String, Size>, remarks: &mut Remarks) {
        // Not every user may ask for the sizes on disk, and they leave out tiered records.
        let on_disk = self.sizes_on_disk(source).await;
        let total = sizes
            .iter()
            .map(|(name, it)| it.bytes.max(on_disk.get(name).copied().unwrap_or(0)))
            .fold(0, u64::saturating_add);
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
        let time = Duration::from_secs(total.div_ceil(rate));
        match read {
            0 => self.say(format!("They hold about {}.", bytes(total))),
            _ => self.say(format!(
                "They hold about {}. At {}/s, as from one partition just now, the first copy takes {}.",
                bytes(total),
                bytes(rate),
                duration(time)
            )),
        }
        for (name, size) in sizes {
            if let Some(ms) = size
                .tombstones_ms
                .filter(|ms| (*ms as u128) < 4 * time.as_millis().max(30_000))
            {
                let is_too_short = size.offsets > 0 && (ms as u128) < 2 * time.as_millis();
                let list = if is_too_short {
                    &mut remarks.problems
                } else {
                    &mut remarks.notes
                };
                list.push(format!("{name} stops if its copy is behind for half of delete.retention.ms={ms}. Raise that at the source."));
            }
        }
    }

    async fn sizes_on_disk(&self, source: &Metadata) -> BTreeMap<String, u64> {
        let request = |_| DescribeLogDirsRequest::default().with_topics(None);
        let responses = join_all(
            source
                .brokers
                .iter()
                .map(|it| self.source.send_once(i16::MAX, Route::Node(it.id), request)),
        )
        .await;
        let mut sizes = BTreeMap::<String, u64>::new();
        for topic in responses
            .into_iter()
            .flatten()
            .flat_map(|it| it.results)
            .flat_map(|it| it.topics)
        {
            let replicas = source
                .topic(&topic.name)
                .ok()
                .and_then(|it| it.partitions.first())
                .map_or(1, |it| it.replicas.len().max(1));
            let size = sizes.entry(topic.name.to_string()).or_default();
            *size = topic
                .partitions
                .iter()
                .map(|it| it.partition_size.max(0) as u64 / replicas as u64)
                .fold(*size, u64::saturating_add);
        }
        sizes
    }
}
