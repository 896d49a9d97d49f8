//! Finds out how far all groups are behind, with few requests and without waiting for brokers that are gone.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::{BoxFuture, join_all, try_join};

use super::group_members::{GroupDescription, GroupMember};
use super::groups::{groups_in, offset_fetch_request};
use super::offsets::IsolationLevel;
use crate::coordinators::FIRST_OFFSET_FETCH_WITH_MANY_GROUPS;
use crate::{Cluster, ClusterError, ClusterResult, Metadata, Node, Route, check, take_group};
use kavka_concepts::TopicPartition;
use kavka_concepts::node_report::{
    EarlierOffset, NodeReport, last_rebalance_in, retried_since_in, unchanged_since_in,
};
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::list_groups_response::ListedGroup;
use kavka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kavka_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use kavka_protocol::messages::{ListGroupsRequest, ListGroupsResponse};
use kavka_protocol::special_timestamps::{EARLIEST, LATEST};

const GROUPS_PER_REQUEST: usize = 100;
/// Later versions of OffsetFetch name topics by their ids.
const LAST_VERSION_WITH_TOPIC_NAMES: i16 = 9;

/// Groups that are not measured yet, by their ids.
type Groups = BTreeMap<String, (GroupLag, Vec<Commit>)>;

/// The offsets and the members of groups of all types.
#[derive(Debug, Default)]
pub struct Commits {
    groups: Groups,
    /// The brokers whose groups are missing, in whole or in part.
    pub failures: BTreeMap<i32, ClusterError>,
}

/// What a group has stored for one partition. For a share group, that is the start offset.
#[derive(Debug, Clone)]
pub struct Commit {
    pub partition: TopicPartition,
    /// It is `Ok(None)` if the group has no offset there.
    offset: ClusterResult<Option<i64>>,
    share_lag: Option<i64>,
    unchanged_since_ms: Option<i64>,
    retried_since_ms: Option<i64>,
    earlier: Option<EarlierOffset>,
}

impl Commit {
    pub fn new(
        partition: TopicPartition,
        offset: ClusterResult<Option<i64>>,
        share_lag: Option<i64>,
    ) -> Self {
        Self {
            partition,
            offset,
            share_lag,
            unchanged_since_ms: None,
            retried_since_ms: None,
            earlier: None,
        }
    }
}

#[derive(Debug, Clone, Default)]
pub struct GroupLag {
    pub group_id: String,
    pub state: String,
    pub is_streams_group: bool,
    pub is_share_group: bool,
    /// A group without members is not described.
    pub description: Option<GroupDescription>,
    /// True if its members or its offsets could not be read, or if it is a share group whose lag is not told.
    pub is_partial: bool,
    /// Since when it has not rebalanced, as far as is known. Only kavka tells it, and not of a share group.
    pub rebalanced_ms: Option<i64>,
    /// The records that are left to read in `positions`.
    pub lag: i64,
    /// The partitions in which it has an offset.
    pub partitions: usize,
    /// The partitions whose end or offset could not be read.
    pub partitions_without_end: usize,
    /// Where the group stands in the partitions whose end is known.
    pub positions: Vec<Position>,
    /// The partitions that have records but no offset of the group, each as if it stood at the log's start.
    pub uncommitted: Vec<Position>,
}

impl GroupLag {
    pub fn members(&self) -> &[GroupMember] {
        self.description.as_ref().map_or(&[], |it| &it.members)
    }

    /// True if the group may have more to read than `lag`.
    pub fn is_lower_bound(&self) -> bool {
        self.is_partial || self.partitions_without_end > 0 || !self.uncommitted.is_empty()
    }

    /// True if a member holds a topic that `metadata` lacks. Rights hide its offsets too.
    pub fn holds_more_than(&self, metadata: &Metadata) -> bool {
        let mut held = self.members().iter().flat_map(|member| &member.assignment);
        held.any(|it| !metadata.topics.contains_key(&*it.topic))
    }

    /// Adds to `commits` the partitions that the group should read, but for which it has stored nothing.
    /// These are the ones that its members hold, or while they hold none, all others of its topics.
    pub fn with_missing(&self, commits: &[Commit], metadata: &Metadata) -> Vec<Commit> {
        let assigned = self.members().iter().flat_map(|member| &member.assignment);
        let mut missing: BTreeSet<_> = assigned.cloned().collect();
        if missing.is_empty() {
            let topics: BTreeSet<_> = commits.iter().map(|it| &it.partition.topic).collect();
            for name in topics {
                let all = metadata.topic(name).into_iter().flat_map(|it| &it.partitions);
                missing.extend(all.map(|it| TopicPartition::new(name.clone(), it.index)));
            }
        }
        for commit in commits {
            missing.remove(&commit.partition);
        }
        // An assignment may outlast its topic for a moment.
        missing.retain(|partition| metadata.partition(partition).is_ok());
        let missing = missing.into_iter().map(|it| Commit::new(it, Ok(None), None));
        commits.iter().cloned().chain(missing).collect()
    }

    /// Counts the lag. `log_of` gives the offsets of a partition's log, if they are known.
    pub fn measured(
        mut self,
        commits: &[Commit],
        log_of: impl Fn(&TopicPartition) -> Option<Range<i64>>,
    ) -> Self {
        for commit in commits {
            self.partitions += usize::from(!matches!(commit.offset, Ok(None)));
            let (Ok(offset), Some(log)) = (&commit.offset, log_of(&commit.partition)) else {
                self.partitions_without_end += 1;
                continue;
            };
            let position = Position {
                unchanged_since_ms: commit.unchanged_since_ms,
                retried_since_ms: commit.retried_since_ms,
                earlier: commit.earlier,
                share_lag: commit.share_lag,
                ..Position::new(&commit.partition, offset.unwrap_or(log.start), &log)
            };
            match offset {
                None if log.is_empty() => {}
                None => self.uncommitted.push(position),
                // The offsets alone do not tell the lag of a share group.
                Some(_) if self.is_share_group && commit.share_lag.is_none() && position.lag() > 0 => {
                    self.partitions_without_end += 1;
                    self.is_partial = true;
                }
                Some(_) => self.positions.push(position),
            }
        }
        self.lag = unread_records(&self.positions);
        self
    }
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
    /// It is told whenever `unchanged_since_ms` is.
    pub earlier: Option<EarlierOffset>,
    /// A share group also finishes records beyond its start offset, so its coordinator counts its lag.
    share_lag: Option<i64>,
    log: Range<i64>,
}

impl Position {
    pub fn new(partition: &TopicPartition, committed: i64, log: &Range<i64>) -> Self {
        Self {
            partition: partition.clone(),
            committed,
            unchanged_since_ms: None,
            retried_since_ms: None,
            earlier: None,
            share_lag: None,
            log: log.clone(),
        }
    }

    /// The offsets that are left to read. Those before the log's start are gone, and do not count.
    pub fn unread(&self) -> Range<i64> {
        self.committed.max(self.log.start).min(self.log.end)..self.log.end
    }

    pub fn lag(&self) -> i64 {
        let unread = self.log.end.saturating_sub(self.unread().start);
        // The coordinator's number also counts deleted records.
        self.share_lag.map_or(unread, |lag| lag.min(unread))
    }

    /// The offsets from the log's start to its end.
    pub fn log(&self) -> &Range<i64> {
        &self.log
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
    pub fn commits_of_all_groups<'a>(&'a self, brokers: &'a [Node]) -> BoxFuture<'a, Commits> {
        Box::pin(async move {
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
        })
    }

    /// Adds the groups of one broker. `self` must come from `only_at`, which sends all requests to that
    /// broker whatever their route. What was read before a failure stays in `groups`.
    async fn add_commits(&self, groups: &mut Groups) -> ClusterResult<()> {
        let read = |response: ListGroupsResponse| check(response.error_code, None).map(|()| response.groups);
        let listed = self
            .call(Route::Any, |_| ListGroupsRequest::default(), read)
            .await?;
        let (shares, listed): (Vec<_>, Vec<_>) = listed.into_iter().partition(|it| has_type(it, "share"));
        let mut result = Ok(());
        for chunk in listed.chunks(GROUPS_PER_REQUEST) {
            let listings: BTreeMap<_, _> = chunk.iter().map(|listing| (&listing.group_id, listing)).collect();
            for group in self.fetch_all_offsets(chunk).await? {
                match check(group.error_code, None) {
                    Ok(()) => {
                        let Some(listing) = listings.get(&group.group_id) else {
                            continue;
                        };
                        let mut found = unmeasured(listing);
                        found.rebalanced_ms = last_rebalance_in(&group.unknown_tagged_fields);
                        groups.insert(found.group_id.clone(), (found, commits_in(&group)));
                    }
                    // The group was deleted after it had been listed.
                    Err(error) if error.code() == ErrorCode::GroupIdNotFound => {}
                    // The other groups are still read.
                    Err(error) => result = Err(error),
                }
            }
        }
        let of_shares = self.add_share_groups(&shares, groups).await;
        self.add_members(groups).await;
        result.and(of_shares)
    }

    async fn add_share_groups(&self, listed: &[ListedGroup], groups: &mut Groups) -> ClusterResult<()> {
        let ids = Vec::from_iter(listed.iter().map(|it| it.group_id.to_string()));
        let (mut answers, mut result) = (self.share_offsets(&ids).await, Ok(()));
        for (id, listing) in ids.into_iter().zip(listed) {
            match take_group(&mut answers, &id) {
                Ok(offsets) => {
                    let commits = offsets.into_iter().map(|(partition, share)| {
                        let lag = share.as_ref().ok().and_then(|it| it.lag);
                        Commit::new(partition, share.map(|it| it.start_offset), lag)
                    });
                    groups.insert(id, (unmeasured(listing), commits.collect()));
                }
                Err(error) if error.code() == ErrorCode::GroupIdNotFound => {}
                Err(error) => result = Err(error),
            }
        }
        result
    }

    /// Describes the groups that have members. Old brokers list no states, so their groups are left out.
    async fn add_members(&self, groups: &mut Groups) {
        let (mut consumers, mut shares, mut streams) = (Vec::new(), Vec::new(), Vec::new());
        for (id, (group, _)) in groups.iter() {
            match &*group.state {
                "" | "Empty" | "Dead" => {}
                _ if group.is_share_group => shares.push(id.clone()),
                _ if group.is_streams_group => streams.push(id.clone()),
                _ => consumers.push(id.clone()),
            }
        }
        let mut described = self.describe_consumer_groups(&consumers).await;
        described.extend(self.describe_share_groups(&shares).await);
        for (id, group) in self.describe_streams_groups(&streams).await {
            described.insert(id, group.map(|group| group.description()));
        }
        for (id, description) in described {
            if let Some((group, _)) = groups.get_mut(&id) {
                let is_gone = |error: &ClusterError| error.code() == ErrorCode::GroupIdNotFound;
                group.is_partial = description.as_ref().is_err_and(|error| !is_gone(error));
                group.description = description.ok();
            }
        }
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
        let groups = commits.groups.values();
        let groups = Vec::from_iter(groups.map(|(group, own)| (group, group.with_missing(own, metadata))));
        let mut partitions: BTreeSet<_> = (groups.iter().flat_map(|(_, commits)| commits))
            .map(|commit| commit.partition.clone())
            .collect();
        partitions.retain(|partition| {
            let leader = metadata.partition(partition).ok().and_then(|state| state.leader);
            leader.is_some_and(&is_reachable)
        });
        let offsets_at = |time| self.list_offsets(partitions.clone(), time, IsolationLevel::ReadUncommitted);
        let (starts, ends) = try_join(offsets_at(EARLIEST), offsets_at(LATEST)).await?;
        let log_of = |partition: &TopicPartition| match (starts.get(partition)?, ends.get(partition)?) {
            (Ok(start), Ok(end)) => Some(*start..*end),
            _ => None,
        };
        let mut lags = Vec::new();
        for (group, commits) in groups {
            let mut group = group.clone().measured(&commits, log_of);
            group.is_partial |= group.holds_more_than(metadata);
            lags.push(group);
        }
        self.confirm_positions_before_start(&mut lags).await;
        lags.sort_by_key(|group| std::cmp::Reverse(group.lag));
        Ok(lags)
    }

    /// Reads again the commits that lie before the start of their log, because they may merely be outdated.
    /// The commits were read earlier than the starts of the logs. In between, Kafka Streams may have
    /// committed newer offsets and deleted the records before them.
    async fn confirm_positions_before_start(&self, lags: &mut [GroupLag]) {
        // An empty group has no member that could have committed meanwhile.
        let doubtful = lags
            .iter_mut()
            .filter(|group| group.state != "Empty" && !group.is_share_group)
            .filter(|group| group.positions.iter().any(Position::is_before_start));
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
                    unchanged_since_ms: unchanged_since_in(&answer.unknown_tagged_fields),
                    retried_since_ms: retried_since_in(&answer.unknown_tagged_fields),
                    earlier: EarlierOffset::found_in(&answer.unknown_tagged_fields),
                    ..Commit::new(partition, Ok(Some(answer.committed_offset)), None)
                });
            }
        }
    }
    offsets
}

fn has_type(listing: &ListedGroup, name: &str) -> bool {
    listing.group_type.eq_ignore_ascii_case(name)
}

fn unmeasured(listing: &ListedGroup) -> GroupLag {
    GroupLag {
        group_id: listing.group_id.to_string(),
        state: listing.group_state.to_string(),
        is_streams_group: has_type(listing, "streams"),
        is_share_group: has_type(listing, "share"),
        ..GroupLag::default()
    }
}
