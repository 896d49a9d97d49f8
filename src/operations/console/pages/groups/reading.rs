//! Reads consumer, share and streams groups from the cluster, each into the same `Group`, and measures
//! their lag.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use futures_util::future::join_all;

use super::group::{Group, Position};
use crate::pages::refusal::{self, Need};
use crate::reply::{ConsoleResult, Problem};
use crate::visit::Visit;
use kavka_cluster_client::admin::group_members::GroupDescription;
use kavka_cluster_client::admin::groups::{GroupOffsets, ListedGroup};
use kavka_cluster_client::admin::lag::GroupLag;
use kavka_cluster_client::{
    ByGroup, ByPartition, Cluster, ClusterError, ClusterResult, Metadata, take_group,
};
use kavka_concepts::TopicPartition;
use kavka_health::groups::{Backlogs, Progress};
use kavka_protocol::ErrorCode;
use kavka_protocol::internal_topics::GROUP_METADATA_TOPIC;
use kavka_security::acl::AclOperation::Describe;
use kavka_tools::groups::Kind;
use kavka_tools::groups::logs::{Logs, Wanted};

pub(super) const KINDS: [Kind; 3] = [Kind::Consumer, Kind::Share, Kind::Streams];

/// The group that the page's URL names. No request tells the type of one group, so each is tried.
pub(super) async fn named(visit: &Visit) -> ConsoleResult<Group> {
    let id = visit.query.required("id")?;
    for kind in KINDS {
        let Some(group) = of_kind(&visit.cluster, kind, &[id.to_owned()]).await.pop() else {
            continue;
        };
        match &group.description {
            // `Dead` and the two errors below mean that there is no such group of this type.
            Ok(description) if description.state == "Dead" => {}
            Ok(_) => return Ok(group),
            Err(error) => match error.code() {
                ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion => {}
                // The members read a topic that the user may not see, but the other offsets can be shown.
                ErrorCode::TopicAuthorizationFailed => return Ok(group),
                _ => return Err(refusal::problem(error, &[Need::Group(Describe, id)])),
            },
        }
    }
    Err(Problem::not_found(format!("There is no group {id}.")))
}

pub(super) async fn of_kind(cluster: &Cluster, kind: Kind, ids: &[String]) -> Vec<Group> {
    let (mut described, mut positions) =
        tokio::join!(describe(cluster, kind, ids), positions(cluster, kind, ids));
    let group = |id: &String| {
        let (description, input_topics) = match take_group(&mut described, id) {
            Ok((description, topics)) => (Ok(description), topics),
            Err(error) => (Err(error), BTreeSet::new()),
        };
        Group {
            id: id.clone(),
            kind,
            description,
            input_topics,
            positions: take_group(&mut positions, id),
        }
    };
    ids.iter().map(group).collect()
}

/// Returns each group's description, and the input topics of a streams group.
async fn describe(
    cluster: &Cluster,
    kind: Kind,
    ids: &[String],
) -> ByGroup<(GroupDescription, BTreeSet<String>)> {
    let without_topics = |description| (description, BTreeSet::new());
    match kind {
        Kind::Consumer => mapped(cluster.describe_consumer_groups(ids).await, without_topics),
        Kind::Share => mapped(cluster.describe_share_groups(ids).await, without_topics),
        Kind::Streams => {
            let groups = cluster.describe_streams_groups(ids).await;
            mapped(groups, |group| {
                (
                    group.description(),
                    group.input_topics().map(str::to_owned).collect(),
                )
            })
        }
    }
}

async fn positions(cluster: &Cluster, kind: Kind, ids: &[String]) -> ByGroup<ByPartition<Position>> {
    match kind {
        Kind::Share => as_positions(cluster.share_offsets(ids).await, |share| Position {
            offset: share.start_offset,
            share_lag: share.lag,
        }),
        _ => as_positions(cluster.offsets_of_groups(ids).await, |committed| Position {
            offset: Some(committed.offset),
            share_lag: None,
        }),
    }
}

fn as_positions<T>(
    groups: ByGroup<GroupOffsets<T>>,
    position: fn(T) -> Position,
) -> ByGroup<ByPartition<Position>> {
    mapped(groups, |offsets| {
        offsets
            .into_iter()
            .map(|(partition, offset)| (partition, offset.map(position)))
            .collect()
    })
}

fn mapped<T, U>(groups: ByGroup<T>, change: impl Fn(T) -> U) -> ByGroup<U> {
    groups
        .into_iter()
        .map(|(id, result)| (id, result.map(&change)))
        .collect()
}

/// The offsets from the start to the end of a log.
pub(super) fn span_in(logs: &ClusterResult<Logs>, partition: &TopicPartition) -> Option<Range<i64>> {
    let range = logs.as_ref().ok()?.range(partition).ok()?;
    Some(range.start..range.end.max(range.start))
}

/// Groups with their lags, and the logs that these were counted from.
pub(in crate::pages) struct Measured {
    pub(in crate::pages) lags: Vec<GroupLag>,
    /// The partitions that each group should read, in the order of `lags`.
    pub(super) partitions: Vec<Vec<TopicPartition>>,
    pub(super) logs: ClusterResult<Logs>,
    pub(super) metadata: Metadata,
}

impl Measured {
    /// Counts the lags in the topics that `counts` accepts.
    pub(super) async fn of(cluster: &Cluster, groups: &[&Group], counts: impl Fn(&str) -> bool) -> Self {
        // The metadata tells which further partitions the groups' topics have.
        let topics = groups
            .iter()
            .flat_map(|group| group.topics())
            .filter(|it| counts(it));
        let topics: BTreeSet<_> = topics.collect();
        let metadata = cluster.metadata(Some(&Vec::from_iter(topics))).await;
        let (lacks_metadata, metadata) = (metadata.is_err(), metadata.unwrap_or_default());
        let mut unmeasured = Vec::new();
        for group in groups {
            let (mut lag, commits) = group.unmeasured();
            // Rights hide the offsets of a topic, but not that a member holds it.
            lag.is_partial |= group.topics().into_iter().any(|topic| {
                let error = metadata.topics.get(topic).and_then(|it| it.as_ref().err());
                error.is_some_and(|error| error.code() == ErrorCode::TopicAuthorizationFailed)
            });
            let mut commits = lag.with_missing(&commits, &metadata);
            commits.retain(|it| counts(&it.partition.topic));
            unmeasured.push((lag, commits));
        }
        let partitions = unmeasured
            .iter()
            .map(|(_, all)| Vec::from_iter(all.iter().map(|it| it.partition.clone())));
        let partitions = Vec::from_iter(partitions);
        let logs = Logs::read(cluster, partitions.iter().flatten(), Wanted::RANGES).await;
        let lags = unmeasured.into_iter().map(|(mut lag, commits)| {
            lag.is_partial |= lacks_metadata || logs.is_err();
            lag.measured(&commits, |partition| span_in(&logs, partition))
        });
        Self {
            lags: lags.collect(),
            partitions,
            logs,
            metadata,
        }
    }

    /// Reads the groups of a list. With a `topic`, it keeps those that have an offset or a member there.
    /// The flag is true if the offsets of some group could not be read.
    pub(in crate::pages) async fn of_listed(
        cluster: &Cluster,
        listed: &[ListedGroup],
        topic: Option<&str>,
    ) -> (Self, bool) {
        let read = async |kind: Kind| {
            let ids = listed.iter().filter(|group| kind_of(group) == kind);
            of_kind(cluster, kind, &Vec::from_iter(ids.map(|it| it.group_id.clone()))).await
        };
        let groups = join_all(KINDS.map(read)).await;
        let groups = groups.iter().flatten();
        // A group that has gone since it was listed has no offsets to miss.
        let mut errors = groups.clone().filter_map(|group| group.positions.as_ref().err());
        let has_failures = errors.any(|error| error.code() != ErrorCode::GroupIdNotFound);
        let groups =
            Vec::from_iter(groups.filter(|it| topic.is_none_or(|topic| it.topics().contains(&topic))));
        let counts = |each: &str| topic.is_none_or(|topic| topic == each);
        (Self::of(cluster, &groups, counts).await, has_failures)
    }

    /// The verdict on each of `lags`. Only the state of a stable group shows it, so no other is looked into.
    pub(in crate::pages) async fn progress(&self, visit: &Visit) -> Vec<Progress> {
        let is_stable = |group: &&GroupLag| group.state == "Stable";
        let stable = Vec::from_iter(self.lags.iter().filter(is_stable).cloned());
        let cluster = visit.cluster_with_short_timeouts();
        let backlogs = Backlogs::ask_of_old(&cluster, &self.metadata, &stable, visit.now_ms).await;
        let progress = |group| match is_stable(&group) {
            true => backlogs.progress(group),
            false => Progress::Unknown,
        };
        self.lags.iter().map(progress).collect()
    }
}

/// Classic groups, and those whose type is not known, are read as consumer groups.
pub(super) fn kind_of(group: &ListedGroup) -> Kind {
    let mut kinds = KINDS.into_iter();
    kinds
        .find(|kind| group.group_type.eq_ignore_ascii_case(kind.name()))
        .unwrap_or(Kind::Consumer)
}

/// The groups that can be listed, and the error of each broker that fails. The flag is true if further groups
/// have no coordinator, because their partition of `__consumer_offsets` has no leader.
pub(in crate::pages) async fn listed(
    cluster: &Cluster,
) -> ClusterResult<(Vec<ListedGroup>, BTreeMap<i32, ClusterError>, bool)> {
    let (listed, offsets_topic) = tokio::join!(
        cluster.list_reachable_groups(),
        cluster.metadata(Some(&[GROUP_METADATA_TOPIC])),
    );
    let (groups, failures) = listed?;
    let lacks_coordinator = offsets_topic.is_ok_and(|metadata| {
        let mut partitions = metadata.known_topics().flat_map(|(_, topic)| &topic.partitions);
        partitions.any(|partition| partition.leader.is_none())
    });
    Ok((groups, failures, lacks_coordinator))
}
