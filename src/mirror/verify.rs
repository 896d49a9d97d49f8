//! Compares both sides record by record, for `verify` and before `recopy` deletes a topic.

use std::cmp::Ordering;
use std::fmt;
use std::ops::Range;

use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt, stream};

use crate::configs::{self, COPIED_KEYS, Retention};
use crate::error::{At, refuse};
use crate::reading::records::RecordWalk;
use crate::reading::{Place, id_of, may_be, offsets, partitions_of};
use crate::{Mirror, MirrorError, MirrorResult, Patterns};
use kavka_cluster_client::{Cluster, ClusterResult};
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_protocol::special_timestamps::{EARLIEST, LATEST};
use kavka_tools::mirror_state::{Phase, TopicEntry};
use kavka_tools::shell::units::counted;

const PARTITIONS_AT_ONCE: usize = 4;

/// Some offsets: how many, and from where to where.
#[derive(Default)]
struct Tally {
    count: i64,
    span: Range<i64>,
}

impl Tally {
    /// The ranges must ascend.
    fn add(&mut self, offsets: Range<i64>) {
        if !offsets.is_empty() {
            self.span = if self.count == 0 {
                offsets.start
            } else {
                self.span.start
            }..offsets.end;
            self.count += offsets.end - offsets.start;
        }
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "{} from {} to {}",
            counted(self.count as usize, "offset"),
            self.span.start,
            self.span.end - 1
        )
    }
}

#[derive(Default)]
struct Comparison {
    equal: usize,
    /// The source has other records there, or none although it should.
    only_here: Tally,
    missing: Tally,
    /// Retention or compaction has removed these on one side so far.
    cleaned_at_source: Tally,
    cleaned_here: Tally,
    lag: i64,
}

/// A partition that does not exist has no place, and an empty range.
async fn locate(
    cluster: &Cluster,
    name: &TopicPartition,
    id: &Option<String>,
) -> ClusterResult<(Option<Place>, Range<i64>)> {
    let metadata = cluster.metadata(Some(&[&name.topic])).await?;
    match Place::of(&metadata, name) {
        Err(error) if error.code() != ErrorCode::UnknownTopicOrPartition => Err(error),
        Ok(place) if may_be(metadata.topic(&name.topic)?, id) => {
            let bound = async |which| {
                offsets(cluster, std::slice::from_ref(name), which)
                    .await
                    .map(|it| it[name].max(0))
            };
            Ok((Some(place), bound(EARLIEST).await?..bound(LATEST).await?))
        }
        _ => Ok((None, 0..0)),
    }
}

impl Mirror {
    /// Fails if a topic differs or is stopped. Lag is no difference.
    pub fn verify<'a>(&'a self, patterns: &'a Patterns) -> LocalBoxFuture<'a, MirrorResult> {
        Box::pin(async move {
            let (topics, mut bad) = (self.chosen_topics(patterns).await?, 0);
            for (name, entry) in &topics {
                let (mut equal, mut cleaned, mut lag, mut faults) = (0, 0, 0, Vec::new());
                for (partition, it) in self.compare_topic(name, entry, true).await? {
                    (equal, lag) = (equal + it.equal, it.lag.saturating_add(lag));
                    cleaned = it
                        .cleaned_here
                        .count
                        .saturating_add(it.cleaned_at_source.count)
                        .saturating_add(cleaned);
                    faults.extend((it.only_here.count > 0).then(|| {
                        format!(
                            "{partition}: the source has other records or none at {}.",
                            it.only_here
                        )
                    }));
                    faults.extend(
                        (it.missing.count > 0)
                            .then(|| format!("{partition}: the destination lacks {}.", it.missing)),
                    );
                }
                let mut line = format!("{name}: {} equal", counted(equal, "record"));
                line.extend(
                    (cleaned > 0)
                        .then(|| format!(", {cleaned} removed by retention or compaction on one side only")),
                );
                match &entry.phase {
                    Phase::Stopped { reason, .. } => faults.push(format!("It is stopped. {reason}")),
                    Phase::Promoted { .. } => line.push_str(", up to its promotion"),
                    _ => {}
                }
                line.extend((lag > 0).then(|| format!(", {lag} more at the source")));
                self.say(line + ".");
                faults.iter().for_each(|fault| self.say(format!("  {fault}")));
                bad += usize::from(!faults.is_empty());
            }
            let left_out = self
                .state()
                .reports
                .get(&self.settings.name)
                .map(|it| it.left_out.clone());
            for (name, reason) in left_out
                .iter()
                .flatten()
                .filter(|(name, _)| patterns.matches(name))
            {
                self.say(format!("{name}: it is left out. {reason}"));
                bad += 1;
            }
            Box::pin(self.compare_positions(patterns)).await?;
            if bad > 0 {
                refuse!("The copy is not right for {}.", counted(bad, "topic"));
            }
            self.say("All that is copied is equal to the source.");
            Ok(())
        })
    }

    async fn compare_positions(&self, patterns: &Patterns) -> MirrorResult {
        use crate::positions::{Group, offset_in, read};
        let mut topics = self.copied_topics(&self.state());
        topics.retain(|name, _| patterns.matches(name));
        let groups = Vec::from_iter(
            self.groups_of(&self.source)
                .await
                .at_source()?
                .iter()
                .map(Group::from),
        );
        // A group that the destination refuses shows as one that is behind.
        let here = read(&self.destination, &groups, &topics, false).await.positions;
        for (group, positions) in read(&self.source, &groups, &topics, false)
            .await
            .whole()
            .at_source()?
        {
            let differing = positions
                .iter()
                .map(|(name, it)| (name, it.0, offset_in(&here, &group, name)))
                .find(|(_, theirs, ours)| Some(*theirs) != *ours);
            self.say(match differing {
                None => format!("Group {}: its positions are equal.", group.id),
                Some((name, theirs, Some(ours))) => format!(
                    "Group {}: at offset {theirs} of {name} at the source, and at {ours} here.",
                    group.id
                ),
                Some((name, ..)) => format!("Group {}: its position in {name} is not copied yet.", group.id),
            });
        }
        Ok(())
    }

    /// Lists what only the destination has of stopped or promoted topics. With `executes`, it then deletes
    /// them there, so that the copier begins them anew.
    pub fn recopy<'a>(&'a self, patterns: &'a Patterns, executes: bool) -> LocalBoxFuture<'a, MirrorResult> {
        Box::pin(async move {
            let mut topics = self.chosen_topics(patterns).await?;
            // A promoted topic is in use, so no wide pattern may catch it.
            topics.retain(|name, it| {
                matches!(it.phase, Phase::Stopped { .. })
                    || (it.phase != Phase::Copying && patterns.names(name))
            });
            if topics.is_empty() {
                refuse!(
                    "None of these topics is stopped. A promoted one is copied anew only if --topics has its very name."
                );
            }
            let ((source, copy), mut upstream) = (self.both_sides().await?, Default::default());
            self.read_upstream(&source, &mut upstream).await?;
            for (name, entry) in &topics {
                if source.topic(name).is_err() || !self.settings.has_topic(name) {
                    refuse!(
                        "The source has no {name} that this mirror would copy, so this may be the only copy. Promote it with --force, or delete it with `kavka topics`."
                    );
                }
                if upstream.topics.get(name).is_some_and(|it| {
                    it.source_id == entry.id && it.reversals > entry.reversals && it.phase == Phase::Copying
                }) {
                    refuse!("{name} is being mirrored the other way, so the destination has the original.");
                }
                self.list_losses(name, entry).await?;
            }
            let address = kavka_tools::shell::units::listed(&self.settings.destination.client.bootstrap);
            if !executes {
                self.say(format!("Nothing was changed. --execute deletes these topics at {address}, with their groups' positions."));
                return Ok(());
            }
            for (name, entry) in &topics {
                self.store.refresh().await?;
                if self.state().topics.get(name).map(|it| &it.phase) != Some(&entry.phase) {
                    refuse!("Another process has changed {name} meanwhile, so it was not deleted.");
                }
                match copy.topic(name).ok().filter(|it| id_of(it) == entry.id) {
                    Some(here) => {
                        self.destination
                            .delete_topic_by_id(here.id)
                            .await
                            .at_destination()?;
                        self.forget(name, entry).await?;
                    }
                    None => self.forget_if_deleted(name, entry).await?,
                }
                self.say(format!(
                    "{name} is deleted at {address}. {} copies it anew.",
                    self.settings.command("run")
                ));
            }
            Ok(())
        })
    }

    async fn list_losses(&self, name: &str, entry: &TopicEntry) -> MirrorResult {
        let mut lines = Vec::new();
        for (partition, it) in self.compare_topic(name, entry, false).await? {
            lines.extend(
                (it.only_here.count > 0)
                    .then(|| format!("{partition}: only this side has the records at {}.", it.only_here)),
            );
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

    async fn compare_topic(
        &self,
        name: &str,
        entry: &TopicEntry,
        ends_at_promotion: bool,
    ) -> MirrorResult<Vec<(TopicPartition, Comparison)>> {
        let source = self.source.metadata(Some(&[name])).await.at_source()?;
        let copy = self.destination.metadata(Some(&[name])).await.at_destination()?;
        let mut is_compacted = false;
        for cluster in [&self.source, &self.destination] {
            let described = configs::describe(cluster, &[name], &COPIED_KEYS)
                .await
                .unwrap_or_default();
            is_compacted |= described
                .values()
                .flatten()
                .any(|values| Retention::of(values).tombstones_ms.is_some());
        }
        let sides = [source.topic(name), copy.topic(name)].into_iter().flatten();
        let names = sides
            .max_by_key(|it| it.partitions.len())
            .map(|it| partitions_of(name, it));
        let comparisons = stream::iter(names.unwrap_or_default()).map(async |name| {
            let end = self
                .state()
                .partition(&name)
                .and_then(|it| it.copy_end)
                .filter(|_| ends_at_promotion);
            let mut attempts_left = 3;
            loop {
                // A leader may move, and retention may overtake the comparison.
                match Box::pin(self.compare(&name, entry, end.map_or(i64::MAX, |it| it.offset), is_compacted))
                    .await
                {
                    Err(MirrorError::Source(_) | MirrorError::Destination(_)) if attempts_left > 0 => {
                        attempts_left -= 1
                    }
                    comparison => return Ok((name, comparison?)),
                }
                tokio::time::sleep(self.seconds(1)).await;
            }
        });
        futures_util::TryStreamExt::try_collect(comparisons.buffered(PARTITIONS_AT_ONCE)).await
    }

    async fn compare(
        &self,
        name: &TopicPartition,
        entry: &TopicEntry,
        end: i64,
        is_compacted: bool,
    ) -> MirrorResult<Comparison> {
        // The destination is asked first, so that it cannot seem to be ahead.
        let (copy, mut ours) = locate(&self.destination, name, &entry.id)
            .await
            .at_destination()?;
        let (source, theirs) = locate(&self.source, name, &entry.source_id).await.at_source()?;
        ours.end = ours.end.min(end);
        let mut found = Comparison {
            lag: (theirs.end - ours.end.max(theirs.start)).max(0),
            ..Comparison::default()
        };
        found
            .cleaned_at_source
            .add(ours.start..theirs.start.min(ours.end));
        found.cleaned_here.add(theirs.start..ours.start.min(theirs.end));
        if let (Some(source), Some(copy)) = (&source, &copy) {
            let both = ours.start.max(theirs.start)..ours.end.min(theirs.end);
            let mut originals = RecordWalk::new(&self.source, source, both.clone(), is_compacted);
            let mut copies = RecordWalk::new(&self.destination, copy, both, is_compacted);
            let (mut original, mut copied) = (
                originals.next().await.at_source()?,
                copies.next().await.at_destination()?,
            );
            while original.is_some() || copied.is_some() {
                let [theirs, ours] =
                    [&original, &copied].map(|it| it.as_ref().map_or(i64::MAX, |it| it.record.offset));
                let offset = theirs.min(ours)..theirs.min(ours) + 1;
                match (theirs.cmp(&ours), is_compacted) {
                    (Ordering::Equal, _) if original == copied => {
                        found.equal += usize::from(copied.as_ref().is_some_and(|it| !it.is_marker))
                    }
                    (Ordering::Equal, _) | (Ordering::Greater, false) => found.only_here.add(offset),
                    (Ordering::Greater, true) => found.cleaned_at_source.add(offset),
                    (Ordering::Less, true) => found.cleaned_here.add(offset),
                    (Ordering::Less, false) => found.missing.add(offset),
                }
                if theirs <= ours {
                    original = originals.next().await.at_source()?;
                }
                if ours <= theirs {
                    copied = copies.next().await.at_destination()?;
                }
            }
        }
        found.only_here.add(theirs.end.max(ours.start)..ours.end);
        Ok(found)
    }
}
