//! Finds out whether a source still has the last record that was copied, and so all before it.
//!
//! The source's leader epochs decide. The two last records are compared too where the source lacks epochs or
//! topic ids, and where somebody else may have written the copy's last one.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};

use crate::backup::format::LastBatch;
use crate::error::{At, stop};
use crate::reading::records::RecordWalk;
use crate::reading::session::{fetch_alone, is_fetched_by_id};
use crate::reading::{Place, about, answer_for, epoch_ends, some_offsets};
use crate::{MirrorError, MirrorResult, SIDE_BY_SIDE};
use kavka_cluster_client::mirror_state::CopyEnd;
use kavka_cluster_client::{Cluster, ClusterResult};
use kavka_concepts::TopicPartition;
use kavka_concepts::copy_append::CopyAnswer;
use kavka_io::switches::{Rule, is_off};
use kavka_protocol::ErrorCode;
use kavka_protocol::special_timestamps::EARLIEST;
use kavka_record::BatchHeader;

/// The end of a copy.
pub(crate) struct Tail<'a> {
    pub source: Place,
    pub copy: LastCopied<'a>,
    pub end: i64,
    /// True if this process has seen the log end there before.
    pub is_own: bool,
    pub source_epoch: Option<i32>,
    /// A copy that ends here has passed over its last offset. Its epoch is then that of the source's leader
    /// at that time, of which the source may have no record.
    pub skipped_to: i64,
    pub is_compacted: bool,
}

/// What the source's last record is compared with.
pub(crate) enum LastCopied<'a> {
    At(&'a Cluster, Place),
    /// A backup that ends in a gap has none.
    Batch(Option<LastBatch>),
}

pub(crate) fn end_of(answer: &CopyAnswer) -> CopyEnd {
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
pub(crate) async fn match_tails(
    source: &Cluster,
    tails: &[Tail<'_>],
) -> BTreeMap<TopicPartition, MirrorResult> {
    let mut questions = BTreeMap::<i32, Vec<_>>::new();
    for tail in tails {
        questions
            .entry(tail.source.leader)
            .or_default()
            .extend(tail.source_epoch.map(|epoch| (&tail.source, epoch)));
    }
    let answers = questions
        .iter()
        .map(async |(leader, wanted)| (*leader, epoch_ends(source, wanted).await));
    let answers = BTreeMap::from_iter(join_all(answers).await);
    let verdicts = stream::iter(tails).map(async |tail| {
        let (name, answers) = (&tail.source.name, answers[&tail.source.leader].as_ref());
        let answer = tail
            .source_epoch
            .map(|_| answer_for(answers.map_err(Clone::clone)?, name));
        (name.clone(), Box::pin(match_tail(source, tail, answer)).await)
    });
    verdicts.buffer_unordered(SIDE_BY_SIDE).collect().await
}

async fn match_tail(
    source: &Cluster,
    tail: &Tail<'_>,
    epoch_end: Option<ClusterResult<(i32, i64)>>,
) -> MirrorResult {
    if tail.end == 0 || is_off(Rule::MatchCopiedEnd) {
        return Ok(());
    }
    let name = &tail.source.name;
    let is_doubted = match epoch_end {
        None => false,
        // Before Kafka 2.3, only brokers may ask.
        Some(Err(error))
            if matches!(
                error.code(),
                ErrorCode::ClusterAuthorizationFailed | ErrorCode::UnsupportedVersion
            ) =>
        {
            false
        }
        Some(Err(error)) => return Err(error).at_source(),
        Some(Ok((_, end))) if (0..tail.end).contains(&end) => {
            stop!(
                "The source has lost the offsets {end} to {} of {name}, which were already copied.",
                tail.end - 1
            )
        }
        Some(Ok((epoch, _))) if Some(epoch) != tail.source_epoch => tail.end != tail.skipped_to,
        Some(Ok(_)) if tail.is_own && is_fetched_by_id(source, &tail.source).await.at_source()? => {
            return Ok(());
        }
        Some(Ok(_)) => false,
    };
    let has_it = match has_last_record(source, tail, is_doubted).await {
        // The batch cannot be opened, as when it inflates too far. It would hold up the partition for ever.
        Err(MirrorError::Source(error)) if error.code() == ErrorCode::InvalidRecord => !is_doubted,
        has_it => has_it?,
    };
    if !has_it {
        let third = match tail.copy {
            LastCopied::At(..) => ", or somebody has written to the copy while its mark was off",
            LastCopied::Batch(_) => "",
        };
        stop!(
            "The source lacks the record at offset {} of {name}. It has lost records, or the topic was made anew{third}.",
            tail.end - 1
        );
    }
    Ok(())
}

/// If retention or compaction has left nothing to compare, the answer is true unless the epochs `is_doubted`.
async fn has_last_record(source: &Cluster, tail: &Tail<'_>, is_doubted: bool) -> MirrorResult<bool> {
    let name = &tail.source.name;
    match fetch_alone(source, &tail.source, tail.end, 1, Duration::ZERO).await {
        Err(error) if error.code() == ErrorCode::OffsetOutOfRange => {
            let starts = some_offsets(source, std::slice::from_ref(name), EARLIEST)
                .await
                .at_source()?;
            // Passing over those offsets deletes the copy, which must not happen for a topic that was made
            // anew.
            let may_be_new = is_doubted && tail.source.topic_id.is_nil();
            return Ok(answer_for(&starts, name).at_source()? > tail.end && !may_be_new);
        }
        Ok(fetched) if fetched.log_start >= tail.end => return Ok(true),
        fetched => drop(fetched.at_source()?),
    }
    let (copy, place) = match &tail.copy {
        LastCopied::At(copy, place) => (copy, place),
        LastCopied::Batch(None) => return Ok(true),
        LastCopied::Batch(Some(last)) => return has_last_batch(source, tail, last, is_doubted).await,
    };
    let last = tail.end - 1..tail.end;
    let original = RecordWalk::new(source, &tail.source, last.clone(), tail.is_compacted)
        .next()
        .await
        .at_source()?;
    let copied = match RecordWalk::new(copy, place, last, tail.is_compacted).next().await {
        Err(error) if error.code() == ErrorCode::OffsetOutOfRange => None,
        copied => copied.at_destination()?,
    };
    Ok(match (original, copied) {
        (Some(original), Some(copied)) => original == copied,
        (None, Some(_)) => tail.is_compacted && !is_doubted,
        (_, None) => !is_doubted,
    })
}

/// Compaction can remove a batch or rewrite it, but cannot make it younger.
async fn has_last_batch(
    source: &Cluster,
    tail: &Tail<'_>,
    last: &LastBatch,
    is_doubted: bool,
) -> MirrorResult<bool> {
    let fetched = fetch_alone(source, &tail.source, tail.end - 1, 1, Duration::ZERO)
        .await
        .at_source()?;
    if fetched.batches.is_empty() && (fetched.high_watermark < tail.end || !tail.is_compacted) {
        return Err(about(&tail.source.name, &ErrorCode::OffsetNotAvailable.into())).at_source();
    }
    Ok(
        match BatchHeader::parse(&fetched.batches)
            .ok()
            .filter(|it| it.base_offset < tail.end)
        {
            Some(found) if found.crc == last.crc && found.next_offset() == tail.end => true,
            found => {
                tail.is_compacted && !is_doubted && found.is_none_or(|it| it.max_timestamp <= last.timestamp)
            }
        },
    )
}
