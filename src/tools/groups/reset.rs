//! `--reset-offsets` for consumer, share and streams groups.
//!
//! All groups are planned before any is changed, and only `--execute` changes one. A group with members gets
//! no plan. If one joins after the plan is made, the coordinator refuses the change.
//!
//! "Java's order" is that of the hash maps in Kafka's tool, which the sorts by hash imitate. The number that
//! `sort_by_hash` takes is the initial capacity of such a map.

use std::collections::{BTreeMap, HashSet};

use super::failure::{Failure, Outcome, Stage, failed_at};
use super::logs::{Logs, Wanted, metadata_of, partitions_of};
use super::names::{Selection, is_inactive};
use super::plan::{Offsets, Target};
use super::reset_report::{self, Remark};
use super::session::{Kind, Session};
use super::{consumer_groups, internal_topics, target};
use crate::cluster_client::admin::groups::GroupOffsets;
use crate::cluster_client::admin::streams_groups::StreamsGroup;
use crate::cluster_client::{ByPartition, ClusterError, ClusterResult, take_group};
use crate::common::TopicPartition;
use crate::protocol::ErrorCode;
use crate::stable_sort::{CollectByInsert, StableSort};
use crate::tools::shell::java_style::{
    distinct, java_hash, joined, sort_as_java_hash_map, sort_by_hash, sort_by_partition_hash,
};

/// The partitions that a group knows. A share group may know one and have no offset for it.
type Positions = Vec<(TopicPartition, Option<i64>)>;

struct Group {
    name: String,
    /// A group that does not exist is `Dead`, and the reset creates it.
    state: Outcome<&'static str>,
    positions: Outcome<Positions>,
    /// The partitions for which the coordinator has answered with an error. They are not among `positions`.
    unreadable: BTreeMap<TopicPartition, ClusterError>,
    /// Only for streams groups.
    streams: Option<ClusterResult<StreamsGroup>>,
}

/// What the command line asks for. As in Kafka's tools, a fault in it is reported only when a group is found
/// that could be reset, so the fields keep their errors until then.
struct Request {
    named_partitions: Outcome<Vec<TopicPartition>>,
    target: Outcome<Target>,
}

pub(super) async fn reset(session: &Session<'_>) -> Outcome {
    let mut names = match session.kind {
        Kind::Share => vec![session.only_group()?.to_owned()],
        _ => distinct(session.chosen_groups().await?),
    };
    // Java's order decides which failure ends the tool, and which groups are reset before it. Kafka's tool
    // copies the names from a map of the default size into one that is just large enough.
    sort_as_java_hash_map(&mut names, |name| name);
    sort_by_hash(&mut names, 0, |name| java_hash(name));
    let groups = read_groups(session, &names).await;
    // Without this, a cluster that does not answer would make each further step wait for its timeout too.
    if let Some(Err(failure)) = groups.first().map(|group| &group.state) {
        return Err(failure.clone());
    }
    let request = Request::read(session).await;
    if let Ok(target) = &request.target {
        let advice = match session.has("all-groups") {
            true => "--all-groups takes only groups that exist. --group also creates one.",
            false => "Only a group that --group names is reset.",
        };
        target::warn_of_other_groups(session.call, target, &names, advice);
    }
    let logs = read_logs(session, &request, &groups).await?;
    let mut plans = Vec::new();
    for group in &groups {
        let mut remarks = Vec::new();
        let planned = plan(session, &request, group, &logs, &mut remarks);
        reset_report::print_remarks(session, &group.name, remarks);
        plans.push((group, planned?));
    }
    if session.has("execute") {
        execute(session, &plans).await?;
    }
    let plans = plans
        .into_iter()
        .map(|(group, plan)| (&group.name, plan.unwrap_or_default()));
    reset_report::print_plans(session, plans.collect());
    Ok(())
}

async fn read_groups(session: &Session<'_>, names: &[String]) -> Vec<Group> {
    let (cluster, kind) = (&session.cluster, session.kind);
    let state_of = |found: ClusterResult<&str>| match found {
        Ok(state) => Ok(kind.state(state)),
        Err(error) if error.code() == ErrorCode::GroupIdNotFound => Ok("Dead"),
        Err(error) => Err(Failure::Cluster(Stage::DescribeForChange, error)),
    };
    let mut groups = Vec::new();
    let mut add = |name: &String, state, streams| {
        groups.push(Group {
            name: name.clone(),
            state,
            positions: Ok(Vec::new()),
            unreadable: BTreeMap::new(),
            streams,
        });
    };
    if kind == Kind::Streams {
        // The description of the topology is not asked for.
        let mut described = cluster.describe_streams_groups(names, false).await;
        for name in names {
            let found = take_group(&mut described, name);
            let state = found.as_ref().map(|it| it.described.group_state.as_str());
            add(name, state_of(state.map_err(Clone::clone)), Some(found));
        }
    } else {
        let mut described = match kind {
            Kind::Share => cluster.describe_share_groups(names).await,
            _ => cluster.describe_consumer_groups(names).await,
        };
        for name in names {
            let found = take_group(&mut described, name);
            let protocol_check = match &found {
                Ok(group) if kind == Kind::Consumer => {
                    consumer_groups::check_protocol(Stage::DescribeForChange, name, group)
                }
                _ => Ok(()),
            };
            let state = state_of(found.as_ref().map(|it| it.state.as_str()).map_err(Clone::clone));
            add(name, protocol_check.and(state), None);
        }
    }
    read_positions(session, &mut groups).await;
    groups
}

async fn read_positions(session: &Session<'_>, groups: &mut [Group]) {
    let inactive = groups
        .iter_mut()
        .filter(|it| it.state.as_deref().is_ok_and(is_inactive));
    let groups: Vec<&mut Group> = inactive.collect();
    let names: Vec<String> = groups.iter().map(|group| group.name.clone()).collect();
    if session.kind == Kind::Share {
        let mut offsets = session.cluster.share_offsets(&names).await;
        for group in groups {
            let found = take_group(&mut offsets, &group.name).map_err(failed_at(Stage::ReadOffsets));
            group.set_positions(found, |it| it.start_offset);
        }
    } else {
        let mut offsets = session.cluster.offsets_of_groups(&names).await;
        for group in groups {
            let found = take_group(&mut offsets, &group.name).map_err(failed_at(Stage::ReadOffsets));
            group.set_positions(found, |it| Some(it.offset));
        }
    }
}

impl Group {
    fn set_positions<T>(&mut self, found: Outcome<GroupOffsets<T>>, position: impl Fn(T) -> Option<i64>) {
        self.positions = found.map(|offsets| {
            let mut positions = Vec::new();
            for (partition, offset) in offsets {
                match offset {
                    Ok(offset) => positions.push((partition, position(offset))),
                    Err(error) => drop(self.unreadable.insert(partition, error)),
                }
            }
            positions
        });
    }

    /// For a streams group, only its input topics count, and perhaps its repartition topics.
    fn positions(&self, with_repartition_topics: bool) -> Outcome<Positions> {
        let mut positions = self.positions.clone()?;
        // Java's order decides which of several faulty partitions is reported.
        sort_by_partition_hash(&mut positions, |(partition, _)| partition);
        if let Some(streams) = &self.streams {
            let streams = streams
                .as_ref()
                .map_err(|error| Failure::Cluster(Stage::DescribeForChange, error.clone()))?;
            let repartition_topics = streams.repartition_topics().filter(|_| with_repartition_topics);
            let topics: HashSet<&str> = streams.input_topics().chain(repartition_topics).collect();
            positions.retain(|(partition, _)| topics.contains(&*partition.topic));
        }
        Ok(positions)
    }
}

impl Request {
    async fn read(session: &Session<'_>) -> Self {
        let flags = &session.call.flags;
        let missing = || Failure::Usage("A reset needs a target, such as --to-earliest.".to_owned());
        let target = target::target_of(session.call, flags.text("group").ok().flatten());
        Self {
            named_partitions: named_partitions(session).await,
            target: target.and_then(|target| target.ok_or_else(missing)),
        }
    }
}

/// The partitions that `--topic` or `--input-topic` names. A topic without numbers stands for all of its own.
async fn named_partitions(session: &Session<'_>) -> Outcome<Vec<TopicPartition>> {
    let Selection {
        mut partitions,
        mut topics,
    } = Selection::of(session.call.flags.texts(session.kind.topic_flags().0))?;
    if !topics.is_empty() {
        let metadata = metadata_of(&session.cluster, &topics)
            .await
            .map_err(failed_at(Stage::FindPartitions))?;
        // Java's order decides which of several missing topics is reported.
        sort_by_hash(&mut topics, 0, |topic| java_hash(topic));
        for topic in &topics {
            partitions.extend(partitions_of(&metadata, topic).map_err(failed_at(Stage::FindPartitions))?);
        }
    }
    Ok(distinct(partitions))
}

/// Reads the offsets of the logs of all partitions that any plan may need.
async fn read_logs(session: &Session<'_>, request: &Request, groups: &[Group]) -> Outcome<Logs> {
    let mut partitions: Vec<&TopicPartition> = request.named_partitions.iter().flatten().collect();
    let (_, all_topics) = session.kind.topic_flags();
    for group in groups {
        if session.has(all_topics) {
            partitions.extend(group.positions.iter().flatten().map(|(partition, _)| partition));
        }
        if let Ok(Target::File(plans)) = &request.target {
            partitions.extend(
                plans
                    .get(&group.name)
                    .into_iter()
                    .flatten()
                    .map(|(partition, _)| partition),
            );
        }
    }
    let time_ms = request.target.as_ref().ok().and_then(Target::time_ms);
    let logs = Logs::read(
        &session.cluster,
        partitions,
        Wanted {
            time_ms,
            ..Wanted::RANGES
        },
    );
    logs.await.map_err(failed_at(Stage::ReadLogs))
}

/// Returns the new offsets, or `None` if the group is left alone. It adds to `remarks` what the user is to be
/// told, even if it fails.
fn plan(
    session: &Session<'_>,
    request: &Request,
    group: &Group,
    logs: &Logs,
    remarks: &mut Vec<Remark>,
) -> Outcome<Option<Offsets>> {
    let (name, state) = (&group.name, group.state.clone()?);
    if !is_inactive(state) {
        if session.kind == Kind::Share {
            return Err(Failure::Refused(format!("Share group '{name}' is not empty.")));
        }
        remarks.push(Remark::Active(state));
        return Ok(None);
    }
    remarks.extend(missed_partitions(session, request, group));
    let scope = scope(session, request, group, logs)?;
    if scope.is_none() {
        // A file may still list partitions for this group, so the plan goes on.
        remarks.push(Remark::OtherTopics);
    }
    let target = request.target.as_ref().map_err(Clone::clone)?;
    // A partition's base is the offset that the target needs: the one in the file, or the present one.
    let mut bases: Positions = scope.iter().flatten().map(|it| (it.clone(), None)).collect();
    match target {
        Target::File(plans) => {
            let Some(listed) = plans.get(name) else {
                remarks.push(Remark::NotInFile);
                return Ok(None);
            };
            bases = listed
                .iter()
                .map(|(it, offset)| (it.clone(), Some(*offset)))
                .collect();
        }
        Target::Shift(_) | Target::Current => {
            let present: BTreeMap<_, _> = group.positions(true)?.into_iter().collect_by_insert();
            for (partition, base) in &mut bases {
                *base = present.get(partition).copied().flatten();
            }
            if *target == Target::Current {
                // `--to-current` takes the end of the log where there is no base. That would be wrong for an
                // offset that could not be read, or that a share group has yet to choose.
                bases.retain(|(partition, _)| {
                    let has_no_start = present.get(partition) == Some(&None);
                    remarks.extend(has_no_start.then(|| Remark::NoStartOffset(partition.clone())));
                    !has_no_start && !group.unreadable.contains_key(partition)
                });
            }
        }
        _ => {}
    }
    if scope.is_none() && bases.is_empty() {
        return Ok(None);
    }
    // Java's order decides which failure is reported, and the order of the request. Kafka's tool puts the
    // partitions that have a base into its map first.
    bases.stable_sort_by_key(|(_, base)| base.is_none());
    sort_by_partition_hash(&mut bases, |(partition, _)| partition);
    new_offsets(target, bases, logs, remarks).map(Some)
}

/// The partitions that the reset misses because their offsets cannot be read.
fn missed_partitions(session: &Session<'_>, request: &Request, group: &Group) -> Vec<Remark> {
    let needs_offsets =
        session.kind == Kind::Streams || matches!(request.target, Ok(Target::Current | Target::Shift(_)));
    let named: HashSet<&TopicPartition> = request.named_partitions.iter().flatten().collect();
    let (_, all_topics) = session.kind.topic_flags();
    let mut missed = Vec::new();
    for (partition, error) in &group.unreadable {
        if session.has(all_topics) || (needs_offsets && named.contains(partition)) {
            missed.push(Remark::Unreadable(partition.clone(), error.clone()));
        }
    }
    missed
}

/// The partitions to reset, unless a file lists them. `None` if a streams group has no offset for one of the
/// named partitions.
fn scope(
    session: &Session<'_>,
    request: &Request,
    group: &Group,
    logs: &Logs,
) -> Outcome<Option<Vec<TopicPartition>>> {
    let (topic, all_topics) = session.kind.topic_flags();
    if ![topic, all_topics, "from-file"]
        .into_iter()
        .any(|flag| session.has(flag))
    {
        return Err(Failure::Usage(format!(
            "A reset needs --{topic}, --{all_topics} or --from-file."
        )));
    }
    let partitions = match session.has(all_topics) {
        true => group
            .positions(false)?
            .into_iter()
            .map(|(partition, _)| partition)
            .collect(),
        false => request.named_partitions.clone()?,
    };
    check_partitions(&partitions, logs)?;
    if session.kind == Kind::Streams {
        let positions = group.positions.as_ref().map_err(Clone::clone)?;
        let known: HashSet<&TopicPartition> = positions.iter().map(|(partition, _)| partition).collect();
        if !partitions.iter().all(|partition| known.contains(partition)) {
            return Ok(None);
        }
    }
    Ok(Some(partitions))
}

fn check_partitions(partitions: &[TopicPartition], logs: &Logs) -> Outcome {
    let (mut missing, mut leaderless) = (Vec::new(), Vec::new());
    for partition in partitions {
        logs.metadata
            .topic(&partition.topic)
            .map_err(failed_at(Stage::ReadLogs))?;
        match logs.metadata.partition(partition) {
            Err(_) => missing.push(partition),
            Ok(found) if found.leader.is_none() => leaderless.push(partition),
            Ok(_) => {}
        }
    }
    leaderless.stable_sort();
    for (faulty, fault) in [(missing, "do not exist"), (leaderless, "have no leader")] {
        if !faulty.is_empty() {
            return Err(Failure::Thrown(format!(
                "The partitions \"{}\" {fault}",
                joined(faulty, ",")
            )));
        }
    }
    Ok(())
}

fn new_offsets(
    target: &Target,
    bases: Positions,
    logs: &Logs,
    remarks: &mut Vec<Remark>,
) -> Outcome<Offsets> {
    let (mut offsets, mut without_record) = (Vec::new(), Vec::new());
    for (partition, base) in bases {
        let log = logs.range(&partition);
        remarks.extend(log.is_err().then(|| Remark::NoLog(partition.clone())));
        let log = log.map_err(failed_at(Stage::ReadLogs))?;
        let Some(step) = target.step(base, log) else {
            return Err(Failure::Usage(format!(
                "Cannot shift offset for partition {partition} since there is no current committed offset"
            )));
        };
        if let Some(asked) = step.asked.filter(|asked| *asked != step.offset) {
            remarks.push(Remark::OutsideLog {
                partition: partition.clone(),
                asked,
                nearest: step.offset,
            });
        }
        without_record.extend(step.has_no_record.then(|| partition.clone()));
        offsets.push((partition, step.offset));
    }
    remarks.push(Remark::WithoutRecord(without_record));
    Ok(offsets)
}

/// Changes one group after the other, so that the first refusal leaves the rest as they are.
async fn execute(session: &Session<'_>, plans: &[(&Group, Option<Offsets>)]) -> Outcome {
    let mut done = Vec::new();
    for (group, plan) in plans {
        let Some(offsets) = plan else { continue };
        let results = commit(session, &group.name, offsets)
            .await
            .map_err(failed_at(Stage::Commit));
        let outcome =
            results.and_then(|results| reset_report::report_refusals(session, &group.name, &results));
        if outcome.is_err() {
            if !done.is_empty() {
                session
                    .call
                    .out
                    .note(&format!("These groups were reset: {}", joined(done, ", ")));
            }
            return outcome;
        }
        done.push(&group.name);
        if let Some(Ok(streams)) = &group.streams {
            // `--all-input-topics` has missed the partitions whose offsets could not be read.
            let is_reset_complete = group.unreadable.is_empty() || !session.has("all-input-topics");
            internal_topics::delete_after_reset(session, streams, is_reset_complete).await;
        }
    }
    Ok(())
}

async fn commit(session: &Session<'_>, group: &str, offsets: &Offsets) -> ClusterResult<ByPartition<()>> {
    match session.kind {
        _ if offsets.is_empty() => Ok(ByPartition::new()),
        Kind::Share => session.cluster.alter_share_offsets(group, offsets).await,
        _ => session.cluster.alter_committed_offsets(group, offsets).await,
    }
}
