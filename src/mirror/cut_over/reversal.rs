//! Decides whether a topic of the destination may be copied to, and takes back one whose copy was promoted.
//!
//! Say that A was mirrored to B, and B was promoted. B's state tells where the copy ended. If A still ends
//! there with the same records, then A is a prefix of B, and the mirror from B to A just goes on. A is marked
//! before that is checked, or a producer could write in between.

use std::collections::BTreeMap;

use crate::clusters::removal_of_parts;
use crate::configs::{self, COPIED_KEYS, Retention, set_limit};
use crate::error::{At, refuse, stop};
use crate::matching::{Tail, end_of, match_tails};
use crate::positions::{self, Group, TopicIds};
use crate::reading::{Place, answer_for, id_of, offsets, partitions_of};
use crate::{Mirror, MirrorError, MirrorResult, Settings, history};
use kavka_cluster_client::{Metadata, Topic};
use kavka_concepts::TopicPartition;
use kavka_concepts::copy_append::{MARK, MARK_KEY};
use kavka_protocol::special_timestamps::LATEST;
use kavka_tools::mirror_state::{
    Change, CopyEnd, EpochStart, PartitionEntry, Phase, SourceEnd, State, TopicEntry,
};

/// What a topic of the source is to a mirror.
pub(crate) enum Relation {
    /// It is to be created.
    New,
    /// The state has it, and says what to do.
    Known,
    /// It is the promoted copy of the destination's topic.
    Returning,
    /// It is a copy of the destination's topic that is not promoted yet.
    CopiedFromHere,
    /// Its name is in use at the destination.
    Taken(String),
}

/// `upstream` is the source's own state.
pub(crate) fn relation(
    settings: &Settings,
    (name, original): (&str, &Topic),
    copy: &Metadata,
    state: &State,
    upstream: &State,
) -> Relation {
    let (own, id) = (state.topics.get(name), copy.topic(name).ok().and_then(id_of));
    let theirs = upstream
        .topics
        .get(name)
        .filter(|it| id.is_some() && it.source_id == id && it.id == id_of(original));
    let is_promoted = |entry: &TopicEntry| matches!(entry.phase, Phase::Promoted { .. });
    match (own, theirs) {
        (Some(own), Some(theirs))
            if is_promoted(own) && is_promoted(theirs) && theirs.reversals > own.reversals =>
        {
            Relation::Returning
        }
        (Some(own), _) if own.mirror != settings.name => {
            Relation::Taken(format!("It belongs to the mirror {}.", own.mirror))
        }
        (Some(own), Some(_)) if own.phase == Phase::Returning => Relation::Returning,
        (Some(own), _) if own.id.is_none() => Relation::New,
        (Some(_), _) => Relation::Known,
        (None, Some(theirs)) if is_promoted(theirs) => Relation::Returning,
        (None, Some(_)) => Relation::CopiedFromHere,
        (None, None) if id.is_some() => Relation::Taken(
            "The destination has a topic of that name. Delete that, or name it in topics.exclude.".to_owned(),
        ),
        // The original of a copy that is not promoted was deleted on purpose, and must not come back.
        (None, None)
            if settings.is_reversed
                && upstream
                    .topics
                    .get(name)
                    .is_some_and(|it| it.mirror == settings.name && !is_promoted(it)) =>
        {
            Relation::CopiedFromHere
        }
        (None, None) => Relation::New,
    }
}

/// The two clusters as one look has found them.
struct Sides<'a> {
    source: &'a Metadata,
    copy: &'a Metadata,
    upstream: &'a State,
}

impl Sides<'_> {
    fn recorded_end(&self, name: &TopicPartition) -> CopyEnd {
        self.upstream
            .partition(name)
            .and_then(|it| it.copy_end)
            .unwrap_or(CopyEnd { offset: 0, epoch: -1 })
    }

    fn check_end(&self, name: &TopicPartition, end: i64) -> MirrorResult {
        match self.recorded_end(name).offset {
            recorded if recorded == end => Ok(()),
            recorded => stop!(
                "{name} ends at offset {end} here, but the other cluster was promoted at offset {recorded}."
            ),
        }
    }
}

impl Mirror {
    /// `names` must be `Relation::Returning`. One that has gone its own way is stopped, and stays writable.
    pub(crate) async fn take_back(
        &self,
        names: &[&str],
        source: &Metadata,
        copy: &Metadata,
        upstream: &State,
    ) -> MirrorResult {
        let ids = TopicIds::from_iter(
            names
                .iter()
                .filter_map(|name| Some((name.to_string(), id_of(copy.topic(name).ok()?)?))),
        );
        let groups = Vec::from_iter(
            self.groups_of(&self.destination)
                .await
                .at_destination()?
                .iter()
                .map(Group::from),
        );
        let old_positions = positions::read(&self.destination, &groups, &ids, false)
            .await
            .whole()
            .at_destination()?;
        let (sides, mut result) = (
            Sides {
                source,
                copy,
                upstream,
            },
            Ok(()),
        );
        for (name, values) in configs::describe(&self.destination, names, &COPIED_KEYS)
            .await
            .at_destination()?
        {
            let step = async {
                let values = values.at_destination()?;
                let claim = self.claim_back(&name, &sides, &values).await?;
                let (phase, mut changes) =
                    match self.mark_and_match(&name, &sides, Retention::of(&values)).await {
                        Ok(partitions) => (Phase::Copying, partitions),
                        Err(MirrorError::Stop(reason)) => {
                            self.alter_topics(vec![set_limit(&name, &claim.max_message_bytes)])
                                .await?;
                            (
                                Phase::Stopped {
                                    reason,
                                    is_source_gone: false,
                                },
                                Vec::new(),
                            )
                        }
                        Err(error) => return Err(error),
                    };
                // The positions from before the cut-over are the mirror's to replace.
                let topic = TopicIds::from_iter(claim.id.clone().map(|id| (name.clone(), id)));
                changes.extend(positions::changes(
                    &self.state(),
                    &topic,
                    &old_positions,
                    |_, _, old, stored| {
                        (stored.offset, stored.safe) = (Some(old.0), Some(old.clone()));
                    },
                ));
                changes.push(Change::put(
                    &name,
                    &TopicEntry {
                        phase,
                        ..claim.clone()
                    },
                ));
                self.store
                    .update(&|state| {
                        Ok(if state.topics.get(&name) == Some(&claim) {
                            changes.clone()
                        } else {
                            Vec::new()
                        })
                    })
                    .await
            };
            result = result.and(step.await);
        }
        result
    }

    async fn claim_back(
        &self,
        name: &str,
        sides: &Sides<'_>,
        configs: &BTreeMap<String, String>,
    ) -> MirrorResult<TopicEntry> {
        let (theirs, original) = (
            &sides.upstream.topics[name],
            sides.source.topic(name).at_source()?,
        );
        let limit = configs.get(MARK_KEY).filter(|_| !configs::is_marked(configs));
        let claim = TopicEntry {
            mirror: self.settings.name.clone(),
            source_id: theirs.id.clone(),
            id: theirs.source_id.clone(),
            max_message_bytes: limit.unwrap_or(&theirs.max_message_bytes).clone(),
            reversals: theirs.reversals.saturating_add(1),
            phase: Phase::Returning,
            loss: None,
        };
        let put = |state: &State| match relation(
            &self.settings,
            (name, original),
            sides.copy,
            state,
            sides.upstream,
        ) {
            Relation::Returning => Ok(claim
                .id
                .iter()
                .flat_map(|id| removal_of_parts(state, id))
                .chain([Change::put(name, &claim)])
                .collect()),
            _ => refuse!("Another process is changing {name}."),
        };
        self.store.update(&put).await?;
        Ok(claim)
    }

    /// Returns the entries with which the copy of the topic's partitions goes on.
    async fn mark_and_match(
        &self,
        topic: &str,
        sides: &Sides<'_>,
        retention: Retention,
    ) -> MirrorResult<Vec<Change>> {
        let here = sides.copy.topic(topic).at_destination()?;
        let names = partitions_of(topic, here);
        // A topic that is still in use must not refuse its producers even for a moment.
        for (name, end) in offsets(&self.destination, &names, LATEST)
            .await
            .at_destination()?
        {
            sides.check_end(&name, end)?;
        }
        self.alter_topics(vec![set_limit(topic, MARK)]).await?;
        self.destination.settle().await;
        let logs = self.take_tickets(sides.copy, &names).await?;
        let Phase::Promoted { at_ms } = sides.upstream.topics[topic].phase else {
            refuse!("{topic} is no longer promoted at the source.");
        };
        let (mut tails, mut changes) = (Vec::new(), Vec::new());
        for name in &names {
            let (log, end) = (
                answer_for(&logs, name).at_destination()?,
                sides.recorded_end(name),
            );
            sides.check_end(name, log.log_end)?;
            if !log.open_transactions.is_empty() {
                stop!("A transaction is open in {name} here, which the other cluster has aborted.");
            }
            if end.offset > 0 {
                // The roles are those from before the promotion.
                tails.push(Tail {
                    source: Place::of(sides.copy, name).at_destination()?,
                    copy: Place::of(sides.source, name).at_source()?,
                    end: end.offset,
                    source_epoch: sides
                        .upstream
                        .partition(name)
                        .and_then(|it| history::source_epoch(it, end)),
                    is_compacted: retention.tombstones_ms.is_some(),
                });
            }
            let entry = PartitionEntry {
                epochs: vec![EpochStart {
                    source_epoch: end.epoch,
                    offset: end.offset - 1,
                    leader_epoch: end_of(&log).epoch,
                }],
                source_ends: vec![SourceEnd {
                    offset: end.offset,
                    at_ms,
                    leader: None,
                }],
                ..PartitionEntry::default()
            };
            changes.push(Change::put(
                &format!("{}/{}", id_of(here).unwrap_or_default(), name.partition),
                &entry,
            ));
        }
        for (name, verdict) in match_tails(&self.destination, &self.source, &tails).await {
            match verdict {
                Err(MirrorError::Stop(_)) => {
                    stop!("{name} has other records here than those that were copied from it.")
                }
                Err(MirrorError::Source(error)) => return Err(error).at_destination(),
                Err(MirrorError::Destination(error)) => return Err(error).at_source(),
                verdict => verdict?,
            }
        }
        Ok(changes)
    }
}
