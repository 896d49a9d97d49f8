//! Finds out whether a source still has the last record that was copied, and so all before it.
//!
//! The source's leader epochs can show that it has lost records. But they cannot show the opposite, because
//! a cluster that is put back to an older state gives out the same epochs again. So the last records are
//! always compared too. For most partitions, one look at the last batches of many is enough.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{LocalBoxFuture, join, join_all};
use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::outcomes::Outcome;
use crate::reading::records::{Content, RecordWalk};
use crate::reading::session::{fetch_alone, fetch_together};
use crate::reading::{Place, answer_for, epoch_ends, silence, some_offsets};
use crate::{At, CopyError, CopyResult, SIDE_BY_SIDE, refuse, stop};
use kavka_cluster_client::mirror_state::CopyEnd;
use kavka_cluster_client::{Cluster, ClusterResult};
use kavka_concepts::TopicPartition;
use kavka_concepts::copy_append::{CopyAnswer, PRODUCER_ID_SHIFT};
use kavka_io::switches::{Rule, is_off};
use kavka_protocol::ErrorCode;
use kavka_protocol::special_timestamps::EARLIEST;
use kavka_record::{BatchHeader, Batches, RECORD_BATCH_OVERHEAD};

/// One fetch of last batches asks for this much.
const FETCH_BYTES: i32 = 1280 << 10;
/// So many partitions share one fetch. Batches that are too large for their part try the next number.
const BATCHES_AT_ONCE: [usize; 2] = [64, 8];
/// So many of the source's records are looked for in a copy whose last record cannot be compared.
const EARLIER_RECORDS_MAX: usize = 32;

/// A backup stores this in its manifests, so the names of the fields are part of its format.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct LastBatch {
    pub epoch: i32,
    pub crc: u32,
    pub timestamp: i64,
}

/// The end of a copy.
pub struct Tail<'a> {
    pub source: Place,
    pub copy: LastCopied<'a>,
    pub end: i64,
    pub source_epoch: Option<i32>,
    /// A copy that ends here has passed over its last offset. Its epoch is then that of the source's leader
    /// at that time, of which the source may have no record.
    pub skipped_to: i64,
    pub is_compacted: bool,
    /// True if the user lets the silence of a compacted source count as a gap at its end.
    pub accepts_gap: bool,
}

/// What the source's last record is compared with.
pub enum LastCopied<'a> {
    At(&'a Cluster, Place),
    /// A backup that ends in a gap has no last batch.
    Stored(&'a dyn StoredLogs, Option<LastBatch>),
}

pub trait StoredLogs {
    fn batches_from<'a>(
        &'a self,
        name: &'a TopicPartition,
        offset: i64,
    ) -> LocalBoxFuture<'a, CopyResult<Bytes>>;
}

/// What the source's leader epochs say of the copy's last batch, if they do not prove it lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Epochs {
    Agree,
    Unknown,
    Differ,
}

pub(crate) type Verdicts = BTreeMap<TopicPartition, CopyResult>;
type Batch = (BatchHeader, Bytes);

pub fn end_of(answer: &CopyAnswer) -> CopyEnd {
    CopyEnd {
        offset: answer.log_end,
        epoch: if answer.last_epoch < 0 {
            answer.leader_epoch
        } else {
            answer.last_epoch
        },
    }
}

/// A tail that the source does not have gets the error `Stop`.
pub async fn match_tails(source: &Cluster, tails: &[Tail<'_>]) -> Verdicts {
    match_tails_within(source, tails, Duration::MAX, SIDE_BY_SIDE).await
}

/// After `patience`, it refuses the remaining tails that need requests of their own.
pub(crate) async fn match_tails_within(
    source: &Cluster,
    tails: &[Tail<'_>],
    patience: Duration,
    fetches_at_once: usize,
) -> Verdicts {
    let mut verdicts = Verdicts::from_iter(tails.iter().map(|it| (it.source.name.clone(), Ok(()))));
    let mut open = Vec::new();
    for (tail, epochs) in ask_for_epochs(source, tails).await {
        match epochs {
            Ok(Epochs::Agree) if is_off(Rule::CompareDespiteEqualEpoch) => {}
            Ok(epochs) => open.push((tail, epochs)),
            Err(error) => drop(verdicts.insert(tail.source.name.clone(), Err(error))),
        }
    }
    // A log that was deleted up to the copy's end has nothing to compare, and would refuse the fetch.
    let names = Vec::from_iter(open.iter().map(|(tail, _)| tail.source.name.clone()));
    let starts = some_offsets(source, &names, EARLIEST).await.unwrap_or_default();
    open.retain(|(tail, _)| starts.get(&tail.source.name) != Some(&Ok(tail.end)));
    for batches_at_once in BATCHES_AT_ONCE {
        let tails = open.iter().map(|(tail, _)| *tail);
        let equal = Box::pin(with_equal_last_batch(
            source,
            tails,
            batches_at_once,
            fetches_at_once,
        ))
        .await;
        open.retain(|(tail, _)| !equal.contains(&tail.source.name));
    }
    // Those that are slow must not always come first.
    fastrand::shuffle(&mut open);
    let began = Instant::now();
    let match_one = async |tail: &Tail<'_>, epochs| match began.elapsed() < patience {
        true => Box::pin(match_tail(source, tail, epochs)).await,
        false => refuse!(
            "The end of {} is still to be compared with the source.",
            tail.source.name
        ),
    };
    let rest = stream::iter(open)
        .map(async |(tail, epochs)| (tail.source.name.clone(), match_one(tail, epochs).await));
    verdicts.extend(rest.buffer_unordered(SIDE_BY_SIDE).collect::<Vec<_>>().await);
    verdicts
}

/// It leaves out the copies that are empty.
async fn ask_for_epochs<'t>(
    source: &Cluster,
    tails: &'t [Tail<'t>],
) -> Vec<(&'t Tail<'t>, CopyResult<Epochs>)> {
    let tails = tails
        .iter()
        .filter(|it| it.end > 0 && !is_off(Rule::MatchCopiedEnd));
    let mut questions = BTreeMap::<i32, Vec<_>>::new();
    for tail in tails.clone() {
        let question = tail.source_epoch.map(|epoch| (&tail.source, epoch));
        questions.entry(tail.source.leader).or_default().extend(question);
    }
    let answers = questions
        .iter()
        .map(async |(leader, wanted)| (*leader, epoch_ends(source, wanted).await));
    let answers = BTreeMap::from_iter(join_all(answers).await);
    let judged = tails.map(|tail| {
        let answers = answers[&tail.source.leader].as_ref().map_err(Clone::clone);
        (
            tail,
            judge_epochs(tail, answers.and_then(|it| answer_for(it, &tail.source.name))),
        )
    });
    judged.collect()
}

fn judge_epochs(tail: &Tail<'_>, epoch_end: ClusterResult<(i32, i64)>) -> CopyResult<Epochs> {
    // Before Kafka 2.3, only brokers may ask.
    let unanswerable = [
        ErrorCode::ClusterAuthorizationFailed,
        ErrorCode::UnsupportedVersion,
    ];
    match epoch_end {
        _ if tail.source_epoch.is_none() => Ok(Epochs::Unknown),
        Err(error) if unanswerable.contains(&error.code()) => Ok(Epochs::Unknown),
        Err(error) => Err(error).at_source(),
        Ok((_, end)) if (0..tail.end).contains(&end) => stop!(Outcome::SourceLostOffsets {
            name: tail.source.name.clone(),
            first: end,
            last: tail.end - 1
        }),
        Ok((epoch, _)) if Some(epoch) == tail.source_epoch => Ok(Epochs::Agree),
        Ok(_) if tail.end == tail.skipped_to => Ok(Epochs::Unknown),
        Ok(_) => Ok(Epochs::Differ),
    }
}

/// A tail that is not among the result may still match.
async fn with_equal_last_batch<'t>(
    source: &Cluster,
    tails: impl Iterator<Item = &'t Tail<'t>>,
    batches_at_once: usize,
    fetches_at_once: usize,
) -> BTreeSet<TopicPartition> {
    let mut by_leaders = BTreeMap::<_, Vec<_>>::new();
    for tail in tails {
        let leaders = (tail.source.leader, tail.copy.location().map(|(_, it)| it.leader));
        by_leaders.entry(leaders).or_default().push(tail);
    }
    let batch_bytes = FETCH_BYTES / batches_at_once as i32;
    let compare = async |tails: &[&Tail<'_>]| {
        let originals = last_batches(
            source,
            tails.iter().map(|it| (&it.source, it.end - 1)),
            batch_bytes,
        );
        let copies = async {
            let wanted = tails
                .iter()
                .filter_map(|it| Some((it.copy.location()?.1, it.end - 1)));
            Some(last_batches(tails[0].copy.location()?.0, wanted, batch_bytes).await)
        };
        let (originals, copies) = join(originals, copies).await;
        Vec::from_iter(tails.iter().filter_map(|tail| {
            let name = &tail.source.name;
            let original = originals
                .get(name)
                .filter(|(it, _)| it.next_offset() == tail.end)?;
            let is_equal =
                tail.copy.ends_with(&original.0) || is_copy_of(copies.as_ref()?.get(name)?, original);
            is_equal.then(|| name.clone())
        }))
    };
    let chunks = by_leaders.values().flat_map(|it| it.chunks(batches_at_once));
    let equal = stream::iter(chunks)
        .map(compare)
        .buffer_unordered(fetches_at_once);
    equal.flat_map(stream::iter).collect().await
}

/// It leaves out the batches that do not come at once, or have no record.
async fn last_batches<'p>(
    cluster: &Cluster,
    wanted: impl Iterator<Item = (&'p Place, i64)>,
    batch_bytes: i32,
) -> BTreeMap<TopicPartition, Batch> {
    let response = fetch_together(cluster, wanted, FETCH_BYTES, batch_bytes, Duration::ZERO).await;
    let batches = response
        .unwrap_or_default()
        .partitions
        .into_iter()
        .filter_map(|(name, fetched)| {
            let (header, batch) = Batches::of_bytes(&fetched.ok()?.batches).next()?.ok()?;
            (header.magic >= 2 && header.records_count > 0).then_some((name, (header, batch)))
        });
    batches.collect()
}

fn is_copy_of((copy, copy_bytes): &Batch, (original, original_bytes): &Batch) -> bool {
    let kept = |it: &BatchHeader| {
        (
            it.base_offset,
            it.base_timestamp,
            it.max_timestamp,
            it.producer_id % PRODUCER_ID_SHIFT,
        )
    };
    kept(copy) == kept(original)
        && copy_bytes[RECORD_BATCH_OVERHEAD..] == original_bytes[RECORD_BATCH_OVERHEAD..]
}

impl LastCopied<'_> {
    fn location(&self) -> Option<(&Cluster, &Place)> {
        match self {
            Self::At(cluster, place) => Some((cluster, place)),
            Self::Stored(..) => None,
        }
    }

    /// Another checksum proves nothing. Compaction rewrites batches, and some brokers rebuild them.
    fn ends_with(&self, header: &BatchHeader) -> bool {
        matches!(self, Self::Stored(_, Some(last)) if last.crc == header.crc)
    }
}

impl Tail<'_> {
    async fn copied_record(&self, offset: i64) -> CopyResult<Option<Content>> {
        let name = &self.source.name;
        match &self.copy {
            LastCopied::At(cluster, place) => {
                match RecordWalk::new(cluster, place, offset..offset + 1, self.is_compacted)
                    .next()
                    .await
                {
                    Err(error) if error.code() == ErrorCode::OffsetOutOfRange => Ok(None),
                    copied => copied.at_destination(),
                }
            }
            LastCopied::Stored(_, None) => Ok(None),
            LastCopied::Stored(logs, Some(_)) => {
                Content::at(name, logs.batches_from(name, offset).await?, offset).at_source()
            }
        }
    }
}

async fn match_tail(source: &Cluster, tail: &Tail<'_>, epochs: Epochs) -> CopyResult {
    let has_it = match has_last_record(source, tail).await {
        // The batch cannot be opened, as when it inflates too far. It would hold up the partition for ever.
        Err(CopyError::Source(error)) if error.code() == ErrorCode::InvalidRecord => None,
        has_it => has_it?,
    };
    if !has_it.unwrap_or(epochs != Epochs::Differ) {
        stop!(Outcome::SourceLacksRecord {
            name: tail.source.name.clone(),
            offset: tail.end - 1,
            is_writable: matches!(tail.copy, LastCopied::At(..))
        });
    }
    Ok(())
}

/// Returns `None` if retention or compaction has left nothing to compare, so that the epochs must decide.
async fn has_last_record(source: &Cluster, tail: &Tail<'_>) -> CopyResult<Option<bool>> {
    let (name, last) = (&tail.source.name, tail.end - 1);
    let (start, high_watermark) = match fetch_alone(source, &tail.source, tail.end, 1, Duration::ZERO).await {
        Err(error) if error.code() == ErrorCode::OffsetOutOfRange => {
            let starts = some_offsets(source, std::slice::from_ref(name), EARLIEST)
                .await
                .at_source()?;
            let is_deleted = answer_for(&starts, name).at_source()? > tail.end;
            // Passing over those offsets deletes the copy, which must not happen for a topic that was made
            // anew.
            let may_be_new = is_deleted && tail.source.topic_id.is_nil();
            return Ok((!may_be_new).then_some(is_deleted));
        }
        fetched => fetched
            .map(|it| (it.log_start.max(tail.skipped_to), it.high_watermark))
            .at_source()?,
    };
    if start >= tail.end {
        return Ok(Some(true));
    }
    let mut walk = RecordWalk::new(source, &tail.source, last..tail.end, tail.is_compacted);
    let original = walk.next().await.at_source()?;
    if walk
        .batch()
        .is_some_and(|it| it.next_offset() == tail.end && tail.copy.ends_with(it))
    {
        return Ok(Some(true));
    }
    match (original, tail.copied_record(last).await?) {
        (Some(original), Some(copied)) => Ok(Some(copied == original)),
        (Some(_), None) if !tail.is_compacted => Ok(None),
        (None, Some(_)) if !tail.is_compacted => Ok(Some(false)),
        // Nothing is added to a record that could not be compared.
        (None, Some(_)) if walk.has_met_silence && high_watermark != tail.end && !tail.accepts_gap => {
            Err(silence(name, last)).at_source()
        }
        (None, _) if walk.has_met_silence => Ok(None),
        // An earlier record can still show another history, though it cannot prove the same.
        _ => Ok(differs_earlier(source, tail, start..last).await?.then_some(false)),
    }
}

/// Compares the last of these offsets that compaction has left on both sides.
async fn differs_earlier(source: &Cluster, tail: &Tail<'_>, mut offsets: Range<i64>) -> CopyResult<bool> {
    for _ in 0..EARLIER_RECORDS_MAX {
        let Some(earlier) = last_record(source, &tail.source, offsets.clone())
            .await
            .at_source()?
        else {
            break;
        };
        offsets.end = earlier.record.offset;
        if let Some(copied) = tail.copied_record(offsets.end).await? {
            return Ok(copied != earlier);
        }
    }
    Ok(false)
}

/// Searches backwards, in steps that double. A batch must follow these offsets.
async fn last_record(
    source: &Cluster,
    place: &Place,
    mut offsets: Range<i64>,
) -> ClusterResult<Option<Content>> {
    let (mut step, mut last, accepts_gap) = (16i64, None, false);
    while last.is_none() && !offsets.is_empty() {
        let from = offsets.end.saturating_sub(step).max(offsets.start);
        let mut walk = RecordWalk::new(source, place, from..offsets.end, accepts_gap);
        while let Some(content) = walk.next().await? {
            last = Some(content);
        }
        (offsets.end, step) = (from, step.saturating_mul(2));
    }
    Ok(last)
}
