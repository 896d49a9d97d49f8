//! Commits positions at the destination. Each group has a result of its own, and holds up no other.
//!
//! A commit has no leader epoch, because the destination has its own. It is no transaction, since only a
//! plain commit is refused while the group has members.

use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use tokio::time::{Instant, sleep};

use super::{Failures, Group, GroupPositions, Positions};
use crate::destination::{Destination, FAIL_OVER_SECONDS, may_pass};
use crate::{At, CopyResult, refuse};
use kavka_cluster_client::{ByPartition, ClusterResult};
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;

/// No coordinator can fence a copier. So it sends a commit only for this long after the state has allowed it,
/// and a promotion waits longer before it commits.
pub const COMMIT_SECONDS: u32 = 2;
/// So many groups can be committed well within that time.
pub const GROUPS_AT_ONCE: usize = 200;
const COMMITS_IN_FLIGHT: usize = 16;
/// A promotion or a restore that was paused for this long must make sure that no other has finished.
const FENCE_SECONDS: u32 = 10;
/// A commit becomes one batch, which by default may have 1 MiB.
const COMMIT_BYTES_MAX: usize = 512 << 10;
/// What the record of an offset takes at most, beside its group, topic and metadata.
const RECORD_OVERHEAD: usize = 80;

type Commit = (TopicPartition, i64, String);

/// The coordinator of Kafka 4 answers a batch that is too large with UNKNOWN_SERVER_ERROR.
fn may_be_too_large(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::InvalidCommitOffsetSize | ErrorCode::MessageTooLarge | ErrorCode::UnknownServerError
    )
}

impl Destination {
    /// Commits for a promotion or a restore, and outlasts a fail-over. `fence` must fail if another process
    /// has finished that work, since the applications may then be running.
    pub async fn commit_all(
        &self,
        mut positions: Positions,
        fence: impl AsyncFn() -> CopyResult,
    ) -> CopyResult<Failures> {
        let (mut failures, mut last_progress) = (Failures::new(), Instant::now());
        while !positions.is_empty() && last_progress.elapsed() < self.second * FAIL_OVER_SECONDS {
            let mut open = Vec::from_iter(std::mem::take(&mut positions));
            // Groups whose coordinator is down use up the time of those behind them, so the order changes.
            fastrand::shuffle(&mut open);
            for groups in open.chunks(GROUPS_AT_ONCE) {
                let deadline = Instant::now() + self.second * FENCE_SECONDS;
                self.persist(&fence).await?;
                let mut failed = self.commit(groups, deadline).await;
                for (group, offsets) in groups {
                    match failed.get(group).is_some_and(may_pass) {
                        true => drop(positions.insert(group.clone(), offsets.clone())),
                        false => last_progress = Instant::now(),
                    }
                    failures.remove(group);
                    failures.extend(failed.remove_entry(group));
                }
            }
            if !positions.is_empty() {
                sleep(self.second / 5).await;
            }
        }
        Ok(failures)
    }

    /// Sends nothing after `deadline`, not even if the process was paused.
    pub async fn commit(&self, groups: &[(Group, GroupPositions)], deadline: Instant) -> Failures {
        let commits = stream::iter(groups).map(async |(group, positions)| {
            let mut commit = Box::pin(self.commit_group(group, positions));
            let guarded = std::future::poll_fn(|context| match Instant::now() > deadline {
                true => Err(group.error(&ErrorCode::RequestTimedOut.into()))
                    .at_destination()
                    .into(),
                false => commit.as_mut().poll(context),
            });
            guarded.await.err().map(|error| (group.clone(), error))
        });
        let failures: Vec<_> = commits.buffer_unordered(COMMITS_IN_FLIGHT).collect().await;
        failures.into_iter().flatten().collect()
    }

    /// An offset whose metadata is refused is committed without it, or the group could skip records.
    async fn commit_group(&self, group: &Group, positions: &GroupPositions) -> CopyResult {
        let mut commits = Vec::from_iter(
            positions
                .iter()
                .map(|(name, (offset, text))| (name.clone(), *offset, text.clone())),
        );
        let mut results = self.commit_in_parts(group, &commits).await?;
        commits.retain_mut(|(name, _, metadata)| {
            metadata.clear();
            matches!(results.get(name), Some(Err(error)) if error.code() == ErrorCode::OffsetMetadataTooLarge)
        });
        results.extend(self.commit_in_parts(group, &commits).await?);
        explain(group, results.into_values().collect::<ClusterResult<()>>())?;
        if !commits.is_empty() {
            refuse!(
                "The group {} has its offsets, but not their metadata, which is too long. Raise offset.metadata.max.bytes at the destination.",
                group.id
            );
        }
        Ok(())
    }

    fn commit_in_parts<'a>(
        &'a self,
        group: &'a Group,
        mut commits: &'a [Commit],
    ) -> BoxFuture<'a, CopyResult<ByPartition<()>>> {
        Box::pin(async move {
            let (mut results, mut count_max) = (ByPartition::new(), usize::MAX);
            while !commits.is_empty() {
                let mut bytes = 0;
                let fitting = commits.iter().take(count_max).take_while(|(name, _, metadata)| {
                    bytes += RECORD_OVERHEAD + group.id.len() + name.topic.len() + metadata.len();
                    bytes <= COMMIT_BYTES_MAX
                });
                let (part, rest) = commits.split_at(fitting.count().max(1));
                let answers = explain(group, self.send_commit(group, part).await)?;
                let mut errors = answers.values().filter_map(|it| it.as_ref().err());
                match errors.find(|it| may_be_too_large(it.code())).cloned() {
                    Some(error) if part.len() == 1 => return explain(group, Err(error)),
                    Some(_) => count_max = part.len() / 2,
                    None => {
                        results.extend(answers);
                        commits = rest;
                    }
                }
            }
            Ok(results)
        })
    }

    async fn send_commit(&self, group: &Group, commits: &[Commit]) -> ClusterResult<ByPartition<()>> {
        if group.is_share_group {
            let offsets = Vec::from_iter(commits.iter().map(|(name, offset, _)| (name.clone(), *offset)));
            return self.alter_share_offsets(&group.id, &offsets).await;
        }
        self.commit_with_metadata(&group.id, commits).await
    }
}

fn explain<T>(group: &Group, result: ClusterResult<T>) -> CopyResult<T> {
    match result.as_ref().map_err(|error| error.code()) {
        Err(ErrorCode::UnknownMemberId | ErrorCode::NonEmptyGroup | ErrorCode::RebalanceInProgress) => {
            refuse!(
                "The group {} has members at the destination, so it cannot get its committed offsets. Stop \
                 them, or leave the group out.",
                group.id
            )
        }
        _ => result.map_err(|error| group.error(&error)).at_destination(),
    }
}
