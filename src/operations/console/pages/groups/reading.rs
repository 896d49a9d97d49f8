//! Reads consumer, share and streams groups from the cluster, each into the same `Group`.

use std::collections::BTreeSet;
use std::ops::Range;

use super::group::{Group, Position};
use crate::pages::refusal::{self, Need};
use crate::reply::{ConsoleResult, Problem};
use crate::visit::Visit;
use kavka_cluster_client::admin::group_members::GroupDescription;
use kavka_cluster_client::admin::groups::GroupOffsets;
use kavka_cluster_client::admin::lag;
use kavka_cluster_client::{ByGroup, ByPartition, Cluster, ClusterResult, take_group};
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_security::acl::AclOperation::Describe;
use kavka_tools::groups::Kind;
use kavka_tools::groups::logs::Logs;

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

/// Where the group stands in each partition whose offset and log are known.
pub(super) fn positions_in(logs: &ClusterResult<Logs>, group: &Group) -> Vec<lag::Position> {
    let position = |it| Some(lag::Position::new(it, group.offset(it)?, &span_in(logs, it)?));
    group.partitions().into_iter().filter_map(position).collect()
}
