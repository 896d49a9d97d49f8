//! Finds out how far all groups are behind, with few requests and without waiting for brokers that are gone.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::{join_all, try_join};

use super::groups::{groups_in, offset_fetch_request};
use super::offsets::IsolationLevel;
use crate::coordinators::FIRST_OFFSET_FETCH_WITH_MANY_GROUPS;
use crate::{ByPartition, Cluster, ClusterError, ClusterResult, Metadata, Node, Route, check};
use kavka_collections::stable_sort::{CollectByInsert, StableSort};
use kavka_concepts::TopicPartition;
use kavka_concepts::node_report::{NodeReport, retried_since_in, unchanged_since_in};
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::list_groups_response::ListedGroup;
use kavka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kavka_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use kavka_protocol::messages::{ListGroupsRequest, ListGroupsResponse};
use kavka_protocol::special_timestamps::{EARLIEST, LATEST};

const GROUPS_PER_REQUEST: usize = 100;
/// Later versions of OffsetFetch name topics by their ids.
const LAST_VERSION_WITH_TOPIC_NAMES: i16 = 9;

/// The committed offsets of consumer and streams groups. Share groups have none.
#[derive(Debug, Default)]
pub struct Commits {
    groups: BTreeMap<String, GroupCommits>,
    /// The brokers whose groups are missing, in whole or in part.
    pub failures: BTreeMap<i32, ClusterError>,
}

#[derive(Debug)]
struct GroupCommits {
    state: String,
    is_streams_group: bool,
    offsets: Vec<Commit>,
}

#[derive(Debug)]
struct Commit {
    partition: TopicPartition,
    offset: i64,
    unchanged_since_ms: Option<i64>,
    retried_since_ms: Option<i64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupLag {
    pub group_id: String,
    pub state: String,
    pub is_streams_group: bool,
    /// The records that are left to read, in the partitions whose end is known.
    pub lag: i64,
    pub partitions: usize,
    pub partitions_without_end: usize,
    /// Where the group stands in the partitions whose end is known.
    pub positions: Vec<Position>,
}

/// Read the offset before the log. Otherwise a group that keeps up would seem to be beyond the end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Position {
    pub partition: TopicPartition,
    pub committed: i64,
    /// Only kavka tells it, and only while members of the group subscribe to the topic.
    pub unchanged_since_ms: Option<i64>,
    /// If the group keeps restarting, when its last runs began. Then both times are told between runs too.
    pub retried_since_ms: Option<i64>,
    log: Range<i64>,
}

impl Position {
    pub fn new(partition: &TopicPartition, committed: i64, log: &Range<i64>) -> Self {
        Self {
            partition: partition.clone(),
            committed,
            unchanged_since_ms: None,
            retried_since_ms: None,
            log: log.clone(),
        }
    }

    /// The offsets that are left to read. Those before the log's start are gone, and do not count.
    pub fn unread(&self) -> Range<i64> {
        self.committed.max(self.log.start).min(self.log.end)..self.log.end
    }

    pub fn lag(&self) -> i64 {
        self.log.end.saturating_sub(self.unread().start)
    }

    /// The share of the log's offsets that is left to read.
    pub fn unread_share(&self) -> f64 {
        self.lag() as f64 / self.log.end.saturating_sub(self.log.start).max(1) as f64
    }

    /// The records between the offset and the log's start, which were deleted unread.
    pub fn missed_records(&self) -> i64 {
        self.log.start.saturating_sub(self.committed).max(0)
    }

    pub fn is_before_start(&self) -> bool {
        self.committed < self.log.start
    }

    pub fn is_beyond_end(&self) -> bool {
        self.committed > self.log.end
    }
}

impl Cluster {
    /// Asks each broker once for the groups that it coordinates.
    pub async fn commits_of_all_groups(&self, brokers: &[Node]) -> Commits {
        let ask = async |broker: &Node| {
            let mut groups = BTreeMap::new();
            let result = self
                .only_at(broker.address.clone())
                .add_commits(&mut groups)
                .await;
            (broker.id, groups, result)
        };
        let mut commits = Commits::default();
        for (id, groups, result) in join_all(brokers.iter().map(ask)).await {
            commits.groups.extend(groups);
            if let Err(error) = result {
                commits.failures.insert(id, error);
            }
        }
        commits
    }

    /// Adds the groups of one broker. `self` must come from `only_at`, which sends all requests to that
    /// broker whatever their route. What was read before a failure stays in `groups`.
    async fn add_commits(&self, groups: &mut BTreeMap<String, GroupCommits>) -> ClusterResult<()> {
        let read = |response: ListGroupsResponse| check(response.error_code, None).map(|()| response.groups);
        let mut listed = self
            .call(Route::Any, |_| ListGroupsRequest::default(), read)
            .await?;
        listed.retain(|group| !group.group_type.eq_ignore_ascii_case("share"));
        let mut result = Ok(());
        for chunk in listed.chunks(GROUPS_PER_REQUEST) {
            let listings: BTreeMap<_, _> = chunk
                .iter()
                .map(|listing| (&listing.group_id, listing))
                .collect_by_insert();
            for group in self.fetch_all_offsets(chunk).await? {
                match check(group.error_code, None) {
                    Ok(()) => {
                        let listing = listings.get(&group.group_id).copied();
                        groups.insert(group.group_id.to_string(), GroupCommits::of(&group, listing));
                    }
                    // The group was deleted after it had been listed.
                    Err(error) if error.code() == ErrorCode::GroupIdNotFound => {}
                    // The other groups are still read.
                    Err(error) => result = Err(error),
                }
            }
        }
        result
    }

    async fn fetch_all_offsets(
        &self,
        groups: &[ListedGroup],
    ) -> ClusterResult<Vec<OffsetFetchResponseGroup>> {
        let wanted = |index: usize| {
            let mut group = OffsetFetchRequestGroup::default()
                .with_topics(None)
                .with_group_id(groups[index].group_id.clone());
            group.unknown_tagged_fields = NodeReport::question();
            group
        };
        let (is_old, require_stable) = (AtomicBool::new(false), false);
        let request = |version: i16| {
            is_old.store(version < FIRST_OFFSET_FETCH_WITH_MANY_GROUPS, Ordering::Relaxed);
            offset_fetch_request(version, (0..groups.len()).map(wanted).collect(), require_stable)
        };
        let response = self
            .call_up_to(LAST_VERSION_WITH_TOPIC_NAMES, Route::Any, request, Ok)
            .await?;
        if !is_old.load(Ordering::Relaxed) {
            return Ok(response.groups);
        }
        // An old broker has answered for only one of the groups.
        let request =
            |version: i16, index: usize| offset_fetch_request(version, vec![wanted(index)], require_stable);
        let responses = self
            .send_each(LAST_VERSION_WITH_TOPIC_NAMES, Route::Any, groups.len(), request)
            .await?;
        let answers = responses.into_iter().flat_map(groups_in).zip(groups);
        Ok(answers
            .map(|(answer, group)| answer.with_group_id(group.group_id.clone()))
            .collect())
    }

    /// The groups with the most lag come first. `is_reachable` gets the id of a leader, and says whether to
    /// ask it for the ends of its partitions.
    pub async fn lags(
        &self,
        commits: &Commits,
        metadata: &Metadata,
        is_reachable: impl Fn(i32) -> bool,
    ) -> ClusterResult<Vec<GroupLag>> {
        let committed = commits.groups.values().flat_map(|group| &group.offsets);
        let mut partitions: BTreeSet<_> = committed
            .map(|commit| commit.partition.clone())
            .collect_by_insert();
        partitions.retain(|partition| {
            let leader = metadata.partition(partition).ok().and_then(|state| state.leader);
            leader.is_some_and(&is_reachable)
        });
        let offsets_at = |time| self.list_offsets(partitions.clone(), time, IsolationLevel::ReadUncommitted);
        let (starts, ends) = try_join(offsets_at(EARLIEST), offsets_at(LATEST)).await?;
        let mut lags: Vec<_> = commits
            .groups
            .iter()
            .map(|(id, group)| group.lag(id, &starts, &ends))
            .collect();
        self.confirm_positions_before_start(&mut lags).await;
        lags.stable_sort_by_key(|group| std::cmp::Reverse(group.lag));
        Ok(lags)
    }

    /// Reads again the commits that lie before the start of their log, because they may merely be outdated.
    /// The commits were read earlier than the starts of the logs. In between, Kafka Streams may have
    /// committed newer offsets and deleted the records before them.
    async fn confirm_positions_before_start(&self, lags: &mut [GroupLag]) {
        // An empty group has no member that could have committed meanwhile.
        let doubtful = lags
            .iter_mut()
            .filter(|group| group.state != "Empty" && group.positions.iter().any(Position::is_before_start));
        let doubtful = Vec::from_iter(doubtful);
        if doubtful.is_empty() {
            return;
        }
        let ids = Vec::from_iter(doubtful.iter().map(|group| group.group_id.clone()));
        let newer = self.offsets_of_groups(&ids).await;
        for group in doubtful {
            let Some(Ok(offsets)) = newer.get(&group.group_id) else {
                continue;
            };
            for position in &mut group.positions {
                if position.is_before_start()
                    && let Some((_, Ok(newer))) = offsets
                        .iter()
                        .find(|(partition, _)| *partition == position.partition)
                {
                    // The end of the log was read before this commit, which may therefore lie beyond it.
                    position.committed = newer.offset.min(position.log.end);
                }
            }
            group.lag = unread_records(&group.positions);
        }
    }
}

fn unread_records(positions: &[Position]) -> i64 {
    positions.iter().map(Position::lag).fold(0, i64::saturating_add)
}

fn commits_in(group: &OffsetFetchResponseGroup) -> Vec<Commit> {
    let mut offsets = Vec::new();
    for topic in &group.topics {
        let name = std::sync::Arc::<str>::from(topic.name.as_str());
        for answer in &topic.partitions {
            if answer.committed_offset >= 0 {
                let partition = TopicPartition::new(name.clone(), answer.partition_index);
                offsets.push(Commit {
                    partition,
                    offset: answer.committed_offset,
                    unchanged_since_ms: unchanged_since_in(&answer.unknown_tagged_fields),
                    retried_since_ms: retried_since_in(&answer.unknown_tagged_fields),
                });
            }
        }
    }
    offsets
}

impl GroupCommits {
    fn of(group: &OffsetFetchResponseGroup, listing: Option<&ListedGroup>) -> Self {
        Self {
            state: listing
                .map(|listing| listing.group_state.to_string())
                .unwrap_or_default(),
            is_streams_group: listing
                .is_some_and(|listing| listing.group_type.eq_ignore_ascii_case("streams")),
            offsets: commits_in(group),
        }
    }

    fn lag(&self, group_id: &str, starts: &ByPartition<i64>, ends: &ByPartition<i64>) -> GroupLag {
        let mut group = GroupLag {
            group_id: group_id.to_owned(),
            state: self.state.clone(),
            is_streams_group: self.is_streams_group,
            partitions: self.offsets.len(),
            ..GroupLag::default()
        };
        for commit in &self.offsets {
            let partition = &commit.partition;
            let (Some(Ok(start)), Some(Ok(end))) = (starts.get(partition), ends.get(partition)) else {
                group.partitions_without_end += 1;
                continue;
            };
            let mut position = Position::new(partition, commit.offset, &(*start..*end));
            position.unchanged_since_ms = commit.unchanged_since_ms;
            position.retried_since_ms = commit.retried_since_ms;
            group.positions.push(position);
        }
        group.lag = unread_records(&group.positions);
        group
    }
}
