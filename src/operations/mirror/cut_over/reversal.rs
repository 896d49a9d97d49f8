//! Decides whether a topic of the destination may be copied to, and takes back one whose copy was promoted.
//!
//! Say that A was mirrored to B, and B was promoted. B's state tells where the copy ended. If A still ends
//! there with the same records, then A is a prefix of B, and the mirror from B to A just goes on. A is marked
//! before that is checked, or a producer could write in between.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};

use super::confirmation::reason_to_hold;
use crate::clusters::removal_of_parts;
use crate::configs::limits;
use crate::{Mirror, Settings, history, retention};
use kavka_cluster_client::mirror_state::{
    Change, CopyEnd, EpochStart, PartitionEntry, Phase, STATE_TOPIC, SourceEnd, State, TopicEntry,
};
use kavka_cluster_client::{ByPartition, Metadata, Topic};
use kavka_concepts::TopicPartition;
use kavka_concepts::copy_append::{CopyAnswer, MARK, MARK_KEY};
use kavka_copying::configs::{COPIED_KEYS, Retention, Values};
use kavka_copying::destination::{Unset, first_of};
use kavka_copying::matching::{LastCopied, Tail, end_of, match_tails};
use kavka_copying::outcomes::Outcome;
use kavka_copying::reading::{Place, answer_for, id_of, offsets, partitions_of, some_offsets};
use kavka_copying::retention::unmask;
use kavka_copying::{At, CopyError, CopyResult, SIDE_BY_SIDE, configs, refuse, stop};
use kavka_protocol::special_timestamps::LATEST;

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
    /// It is left out for this reason, such as that its name is in use at the destination.
    Taken(String),
}

/// `upstream` is the source's own state.
pub(crate) fn relation(
    settings: &Settings,
    (name, original): (&str, &Topic),
    [source, copy]: [&Metadata; 2],
    state: &State,
    upstream: &State,
) -> Relation {
    let (own, id) = (state.topics.get(name), copy.topic(name).ok().and_then(id_of));
    let theirs = upstream
        .topics
        .get(name)
        .filter(|it| id.is_some() && it.source_id == id && it.id == id_of(original));
    let is_promoted = |entry: &TopicEntry| matches!(entry.phase, Phase::Promoted { .. });
    let relation = match (own, theirs) {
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
        (None, None) if settings.is_reversed && upstream.mirrors.is_empty() => Relation::Taken(format!(
            "The source's {STATE_TOPIC} cannot be read, so it is not known where the copy has ended."
        )),
        (None, None) if id.is_some() => Relation::Taken(
            "The destination has a topic of that name. Name it in topics.exclude, or delete that one if \
             nobody needs its records."
                .to_owned(),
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
    };
    let id_at_source = |name: &str| source.topic(name).ok().and_then(id_of);
    match relation {
        Relation::New | Relation::Returning
            if let Some(reason) = reason_to_hold(settings, name, &id_at_source, state, upstream) =>
        {
            Relation::Taken(reason.to_owned())
        }
        relation => relation,
    }
}

pub(super) type Claims = BTreeMap<String, TopicEntry>;

/// The two clusters as one look has found them.
struct Sides<'a> {
    source: &'a Metadata,
    copy: &'a Metadata,
    upstream: &'a State,
}

impl Sides<'_> {
    fn partitions(&self, topic: &str) -> Vec<TopicPartition> {
        self.copy
            .topic(topic)
            .map(|it| partitions_of(topic, it))
            .unwrap_or_default()
    }

    fn recorded_end(&self, name: &TopicPartition) -> CopyEnd {
        self.upstream
            .partition(name)
            .and_then(|it| it.copy_end)
            .unwrap_or(CopyEnd { offset: 0, epoch: -1 })
    }

    fn check_end(&self, name: &TopicPartition, end: i64) -> CopyResult {
        match self.recorded_end(name).offset {
            recorded if recorded == end => Ok(()),
            recorded => stop!(Outcome::EndsElsewhere {
                name: name.clone(),
                end,
                recorded
            }),
        }
    }
}

/// The copy can do without another config that the destination refuses, but not without the mark.
fn check_marked(unset: Unset) -> CopyResult {
    match unset.refused.into_iter().find(|(_, key, _)| key == MARK_KEY) {
        Some((.., error)) => Err(error).at_destination(),
        None => first_of(unset.failures),
    }
}

impl Mirror {
    /// `names` must be `Relation::Returning`. One that has gone its own way is stopped. It keeps the mark,
    /// because `recopy` would delete whatever producers still wrote to it, unless it is in use.
    pub(crate) async fn take_back(
        &self,
        names: &[&str],
        source: &Metadata,
        copy: &Metadata,
        upstream: &State,
    ) -> CopyResult {
        let sides = Sides {
            source,
            copy,
            upstream,
        };
        let described = configs::describe(&self.destination, names, &COPIED_KEYS).await;
        let (mut configs, mut result) = (BTreeMap::new(), Ok(()));
        for (name, values) in described.at_destination()? {
            result = result.and(values.map(|it| drop(configs.insert(name, it))).at_destination());
        }
        (configs.iter_mut()).for_each(|(name, values)| unmask(values, name, &self.state()));
        let claims = self.claim_back(&sides, &configs).await?;
        let marked = limits(MARK, &self.retention_while_marked());
        let in_use = self.still_in_use(&sides, &claims).await?;
        let unused = || claims.keys().filter(|topic| !in_use.contains(*topic));
        let marks = unused().map(|topic| (topic.clone(), marked.clone()));
        result = result.and(check_marked(
            self.destination.set_configs(&marks.collect()).await?,
        ));
        self.destination.settle().await;
        let all = Vec::from_iter(unused().flat_map(|topic| sides.partitions(topic)));
        let logs = self.destination.take_tickets(copy, &all).await?;
        let (mut changes, mut unmarked) = (self.adopt_positions(&claims, upstream).await?, BTreeMap::new());
        let matches = stream::iter(claims.keys()).map(async |topic| {
            if in_use.contains(topic) {
                stop!(Outcome::WrittenSincePromotion { topic: topic.clone() });
            }
            self.match_marked(topic, &sides, &logs, Retention::of(&configs[topic]))
                .await
        });
        let matches: Vec<_> = matches.buffered(SIDE_BY_SIDE).collect().await;
        for ((topic, claim), matched) in claims.iter().zip(matches) {
            let phase = match matched {
                Ok(entries) => {
                    changes.extend(entries);
                    Phase::Copying
                }
                Err(CopyError::Stop(reason)) => {
                    let mut reason = reason.to_string();
                    // The mark would keep the coordinator from ending such a transaction.
                    let is_open = |name: &TopicPartition| {
                        answer_for(&logs, name).is_ok_and(|it| !it.open_transactions.is_empty())
                    };
                    if in_use.contains(topic) || sides.partitions(topic).iter().any(is_open) {
                        unmarked.insert(topic.clone(), limits(&claim.max_message_bytes, &configs[topic]));
                        reason += " It is in use, so it stays writable. Stop its producers before you copy \
                                   it again.";
                    }
                    Phase::Stopped {
                        reason,
                        is_source_gone: false,
                    }
                }
                Err(error) => {
                    // A refused mark, as on a protected topic, is the cause of this error and says more.
                    result = result.and(Err(error));
                    continue;
                }
            };
            changes.push(Change::put(
                topic,
                &TopicEntry {
                    phase,
                    ..claim.clone()
                },
            ));
        }
        first_of(self.destination.set_configs(&unmarked).await?.failures)?;
        self.store_if_claimed(&claims, changes).await.and(result)
    }

    /// The topics that have taken records since their copies were promoted. After a drill at the other site,
    /// these are the production's, and must not refuse their producers even for a moment.
    async fn still_in_use(&self, sides: &Sides<'_>, claims: &Claims) -> CopyResult<BTreeSet<String>> {
        let (mut by_time, mut in_use) = (BTreeMap::<_, Vec<_>>::new(), BTreeSet::new());
        for topic in claims.keys() {
            if let Phase::Promoted { at_ms } = sides.upstream.topics[topic].phase {
                by_time.entry(at_ms).or_default().extend(sides.partitions(topic));
            }
        }
        for (at_ms, names) in by_time {
            let later = offsets(&self.destination, &names, at_ms).await.at_destination()?;
            let ends = offsets(&self.destination, &names, LATEST)
                .await
                .at_destination()?;
            let written = names
                .iter()
                .filter(|it| later[it] >= 0 && ends[it] > sides.recorded_end(it).offset);
            in_use.extend(written.map(|it| it.topic.to_string()));
        }
        Ok(in_use)
    }

    async fn store_if_claimed(&self, claims: &Claims, changes: Vec<Change>) -> CopyResult {
        let finish = |state: &State| {
            let is_current = claims
                .iter()
                .all(|(topic, claim)| state.topics.get(topic) == Some(claim));
            Ok(if is_current { changes.clone() } else { Vec::new() })
        };
        self.store.update(&finish).await
    }

    async fn claim_back(&self, sides: &Sides<'_>, configs: &BTreeMap<String, Values>) -> CopyResult<Claims> {
        let claims = Claims::from_iter(configs.iter().filter_map(|(name, configs)| {
            let theirs = sides.upstream.topics.get(name)?;
            let limit = configs.get(MARK_KEY).filter(|_| !configs::is_marked(configs));
            let claim = TopicEntry {
                mirror: self.settings.name.clone(),
                source_id: theirs.id.clone(),
                id: theirs.source_id.clone(),
                max_message_bytes: limit.unwrap_or(&theirs.max_message_bytes).clone(),
                reversals: theirs.reversals.saturating_add(1),
                phase: Phase::Returning,
                loss: None,
                had_caught_up: false,
            };
            Some((name.clone(), claim))
        }));
        let put = |state: &State| {
            let mut changes = Vec::new();
            for (name, claim) in &claims {
                let original = sides.source.topic(name).at_source()?;
                let Relation::Returning = relation(
                    &self.settings,
                    (name, original),
                    [sides.source, sides.copy],
                    state,
                    sides.upstream,
                ) else {
                    refuse!("Another process is changing {name}.");
                };
                changes.extend(claim.id.iter().flat_map(|id| removal_of_parts(state, id)));
                let retention = retention::entry_of(&configs[name]);
                changes.extend(claim.id.iter().map(|id| Change::put(id, &retention)));
                changes.push(Change::put(name, claim));
            }
            Ok(changes)
        };
        self.store.update(&put).await?;
        Ok(claims)
    }

    /// Returns the entries with which the copy of the topic's partitions goes on.
    async fn match_marked(
        &self,
        topic: &str,
        sides: &Sides<'_>,
        logs: &ByPartition<CopyAnswer>,
        retention: Retention,
    ) -> CopyResult<Vec<Change>> {
        let here = sides.copy.topic(topic).at_destination()?;
        let names = partitions_of(topic, here);
        let Phase::Promoted { at_ms } = sides.upstream.topics[topic].phase else {
            refuse!("{topic} is no longer promoted at the source.");
        };
        // The caller must know of each open transaction before the topic is stopped.
        names
            .iter()
            .try_for_each(|name| answer_for(logs, name).map(drop))
            .at_destination()?;
        let source_ends = some_offsets(&self.brief(&self.source), &names, LATEST)
            .await
            .at_source()?;
        let (mut tails, mut changes) = (Vec::new(), Vec::new());
        for name in &names {
            let (log, end) = (answer_for(logs, name).at_destination()?, sides.recorded_end(name));
            sides.check_end(name, log.log_end)?;
            if !log.open_transactions.is_empty() {
                stop!(Outcome::AbortedByOtherCluster { name: name.clone() });
            }
            if end.offset > 0 {
                if answer_for(&source_ends, name).at_source()? < end.offset {
                    stop!(Outcome::OtherClusterLost { name: name.clone() });
                }
                // The roles are those from before the promotion.
                tails.push(Tail {
                    source: Place::of(sides.copy, name).at_destination()?,
                    copy: LastCopied::At(&self.source, Place::of(sides.source, name).at_source()?),
                    end: end.offset,
                    // The source keeps its own records here, so they must be proven.
                    skipped_to: 0,
                    accepts_gap: self.settings.accepted_gaps.matches(&name.topic),
                    source_epoch: sides
                        .upstream
                        .partition(name)
                        .and_then(|it| history::source_epoch(it, end)),
                    is_compacted: retention.tombstones_ms.is_some(),
                });
            }
            // An empty partition may be missing at the source.
            let first = Place::of(sides.source, name).map(|it| history::first_entry(&it));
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
                ..first.unwrap_or_default()
            };
            changes.push(Change::put(
                &format!("{}/{}", id_of(here).unwrap_or_default(), name.partition),
                &entry,
            ));
        }
        for (name, verdict) in match_tails(&self.destination, &tails).await {
            match verdict {
                Err(CopyError::Stop(_)) => {
                    stop!(Outcome::OtherRecordsHere { name })
                }
                Err(CopyError::Source(error)) => return Err(error).at_destination(),
                Err(CopyError::Destination(error)) => return Err(error).at_source(),
                verdict => verdict?,
            }
        }
        Ok(changes)
    }
}
