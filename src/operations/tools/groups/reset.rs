//! `--reset-offsets` for consumer, share and streams groups.
//!
//! All groups are planned before any is changed, and only `--execute` changes one. A group with members gets
//! no plan. If one joins after the plan is made, the coordinator refuses the change.
//!
//! "Java's order" is that of the hash maps in Kafka's tool, which the sorts by hash imitate.

use std::collections::{BTreeMap, HashSet};

use futures_util::future::join_all;

use super::failure::{Failure, Outcome, Stage, failed_at};
use super::logs::{Logs, Wanted, metadata_of, partitions_of};
use super::names::{Selection, is_inactive};
use super::plan::{Offsets, Target};
use super::reset_report::{self, Remark};
use super::session::{Kind, Session};
use super::{consumer_groups, internal_topics, target};
use kavka_cluster_client::admin::groups::GroupOffsets;
use kavka_cluster_client::admin::streams_groups::StreamsGroup;
use kavka_cluster_client::{ByPartition, CALLS_AT_ONCE, ClusterError, ClusterResult, take_group};
use kavka_concepts::TopicPartition;
use kavka_config::java::java_order::{java_hash, sort_as_java_hash_map, sort_by_hash};
use kavka_protocol::ErrorCode;
use kavka_shell::java_style::{distinct, joined, sort_by_partition_hash};

/// With this initial capacity, `sort_by_hash` imitates a map that is just large enough for its entries.
const SMALLEST_MAP: usize = 0;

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
    sort_by_hash(&mut names, SMALLEST_MAP, |name| java_hash(name));
    let groups = read_groups(session, &names).await;
    // `plan` would report this failure too, but only after the steps before it. If the cluster does not
    // answer, each of those would wait for its timeout.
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
    let mut groups = Vec::new();
    if kind == Kind::Streams {
        let mut described = cluster.describe_streams_groups(names).await;
        for name in names {
            let found = take_group(&mut described, name);
            let state = state_of(kind, found.as_ref().map(|it| it.described.group_state.as_str()));
            groups.push(Group::new(name, state, Some(found)));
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
            let state = state_of(kind, found.as_ref().map(|it| it.state.as_str()));
            groups.push(Group::new(name, protocol_check.and(state), None));
        }
    }
    read_positions(session, &mut groups).await;
    groups
}

fn state_of(kind: Kind, described: Result<&str, &ClusterError>) -> Outcome<&'static str> {
    match described {
        Ok(state) => Ok(kind.state(state)),
        Err(error) if error.code() == ErrorCode::GroupIdNotFound => Ok("Dead"),
        Err(error) => Err(Failure::Cluster(Stage::DescribeForChange, error.clone())),
    }
}

/// Fills in `positions` and `unreadable` for the groups that have no members.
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
    fn new(name: &str, state: Outcome<&'static str>, streams: Option<ClusterResult<StreamsGroup>>) -> Self {
        Self {
            name: name.to_owned(),
            state,
            positions: Ok(Vec::new()),
            unreadable: BTreeMap::new(),
            streams,
        }
    }

    fn set_positions<T>(&mut self, found: Outcome<GroupOffsets<T>>, position: impl Fn(T) -> Option<i64>) {
        let offsets = match found {
            Ok(offsets) => offsets,
            Err(failure) => {
                self.positions = Err(failure);
                return;
            }
        };
        let mut positions = Vec::new();
        for (partition, offset) in offsets {
            match offset {
                Ok(offset) => positions.push((partition, position(offset))),
                Err(error) => drop(self.unreadable.insert(partition, error)),
            }
        }
        self.positions = Ok(positions);
    }

    /// All positions, but for a streams group only those in its input topics, and if the caller asks for
    /// them, those in its repartition topics.
    fn input_positions(&self, with_repartition_topics: bool) -> Outcome<Positions> {
        let mut positions = self.positions.clone()?;
        // Java's order decides which of several faulty partitions is reported.
        sort_by_partition_hash(&mut positions, |(partition, _)| partition);
        if let Some(streams) = &self.streams {
            let streams = streams
                .as_ref()
                .map_err(|error| Failure::Cluster(Stage::DescribeForChange, error.clone()))?;
            let mut topics: HashSet<&str> = streams.input_topics().collect();
            if with_repartition_topics {
                topics.extend(streams.repartition_topics());
            }
            positions.retain(|(partition, _)| topics.contains(&*partition.topic));
        }
        Ok(positions)
    }
}

impl Request {
    async fn read(session: &Session<'_>) -> Self {
        let flags = &session.call.flags;
        let missing = || Failure::Usage("A reset needs a target, such as --to-earliest.".to_owned());
        // This is `None` unless `--group` is given exactly once. Each line of `--from-file` must then name
        // its group.
        let only_group = flags.text("group").ok().flatten();
        let target = target::target_of(session.call, only_group);
        Self {
            named_partitions: named_partitions(session).await,
            target: target.and_then(|target| target.ok_or_else(missing)),
        }
    }
}

/// The partitions that `--topic` or `--input-topic` names. A topic without numbers stands for all of its own.
async fn named_partitions(session: &Session<'_>) -> Outcome<Vec<TopicPartition>> {
    let (topic_flag, _) = session.kind.topic_flags();
    let Selection {
        mut partitions,
        mut topics,
    } = Selection::of(session.call.flags.texts(topic_flag))?;
    if !topics.is_empty() {
        let metadata = metadata_of(&session.cluster, &topics)
            .await
            .map_err(failed_at(Stage::FindPartitions))?;
        // Java's order decides which of several missing topics is reported.
        sort_by_hash(&mut topics, SMALLEST_MAP, |topic| java_hash(topic));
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
        if let Ok(Target::File(plans)) = &request.target
            && let Some(listed) = plans.get(&group.name)
        {
            partitions.extend(listed.iter().map(|(partition, _)| partition));
        }
    }
    let time_ms = request.target.as_ref().ok().and_then(Target::time_ms);
    let wanted = Wanted {
        time_ms,
        ..Wanted::RANGES
    };
    Logs::read(&session.cluster, partitions, wanted)
        .await
        .map_err(failed_at(Stage::ReadLogs))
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
    let names_other_topics = scope.is_none();
    if names_other_topics {
        // A file may still list partitions for this group, so the plan goes on.
        remarks.push(Remark::OtherTopics);
    }
    let target = request.target.as_ref().map_err(Clone::clone)?;
    let in_scope: &[TopicPartition] = scope.as_deref().unwrap_or_default();
    // A partition's base is the offset that the target needs: the one in the file, or the present one.
    let mut bases: Positions = match target {
        Target::File(plans) => {
            let Some(listed) = plans.get(name) else {
                remarks.push(Remark::NotInFile);
                return Ok(None);
            };
            let is_chosen = narrowing(session, request)?;
            listed
                .iter()
                .filter(|(partition, _)| is_chosen(partition))
                .map(|(partition, offset)| (partition.clone(), Some(*offset)))
                .collect()
        }
        Target::Shift(_) | Target::Current => present_bases(group, target, in_scope, remarks)?,
        _ => in_scope
            .iter()
            .map(|partition| (partition.clone(), None))
            .collect(),
    };
    if names_other_topics && bases.is_empty() {
        return Ok(None);
    }
    // Java's order decides which failure is reported, and the order of the request. Kafka's tool puts the
    // partitions that have a base into its map first.
    bases.sort_by_key(|(_, base)| base.is_none());
    sort_by_partition_hash(&mut bases, |(partition, _)| partition);
    new_offsets(target, bases, logs, remarks).map(Some)
}

/// Pairs each of `partitions` with the group's present offset there.
fn present_bases(
    group: &Group,
    target: &Target,
    partitions: &[TopicPartition],
    remarks: &mut Vec<Remark>,
) -> Outcome<Positions> {
    // `--all-input-topics` leaves out the repartition topics, but `--input-topic` may name one.
    let with_repartition_topics = true;
    let positions = group.input_positions(with_repartition_topics)?;
    let present: BTreeMap<TopicPartition, Option<i64>> = positions.into_iter().collect();
    let mut bases = Vec::new();
    for partition in partitions {
        // `--to-current` takes the end of the log where there is no base. That would be wrong for an offset
        // that a share group has yet to choose, or that could not be read, so these partitions are left out.
        if *target == Target::Current {
            let has_no_start = present.get(partition) == Some(&None);
            if has_no_start {
                remarks.push(Remark::NoStartOffset(partition.clone()));
            }
            if has_no_start || group.unreadable.contains_key(partition) {
                continue;
            }
        }
        bases.push((partition.clone(), present.get(partition).copied().flatten()));
    }
    Ok(bases)
}

/// The partitions that the reset misses because their offsets cannot be read. With the flag for all topics
/// that is each such partition, because the offsets say what to reset. A partition that is named is missed
/// only if its present offset is needed.
fn missed_partitions(session: &Session<'_>, request: &Request, group: &Group) -> Vec<Remark> {
    // A streams group needs the offsets for any target, because `scope` checks the named partitions by them.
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

/// Beside a file or the flag for all topics, `--topic` limits the reset. Kafka's tools ignore it there.
fn narrowing<'a>(
    session: &Session<'_>,
    request: &'a Request,
) -> Outcome<impl Fn(&TopicPartition) -> bool + use<'a>> {
    let (topic, _) = session.kind.topic_flags();
    let is_limited = session.has(topic);
    let named = request.named_partitions.as_ref().map_err(Clone::clone)?;
    let named: HashSet<&TopicPartition> = named.iter().collect();
    Ok(move |partition: &TopicPartition| !is_limited || named.contains(partition))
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
    let has_scope = session.has(topic) || session.has(all_topics) || session.has("from-file");
    if !has_scope {
        return Err(Failure::Usage(format!(
            "A reset needs --{topic}, --{all_topics} or --from-file."
        )));
    }
    let partitions: Vec<TopicPartition> = if session.has(all_topics) {
        let with_repartition_topics = false;
        let positions = group.input_positions(with_repartition_topics)?;
        let partitions = positions.into_iter().map(|(partition, _)| partition);
        partitions.filter(narrowing(session, request)?).collect()
    } else {
        request.named_partitions.clone()?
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
    leaderless.sort();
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
        if log.is_err() {
            remarks.push(Remark::NoLog(partition.clone()));
        }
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
        if step.has_no_record {
            without_record.push(partition.clone());
        }
        offsets.push((partition, step.offset));
    }
    remarks.push(Remark::WithoutRecord(without_record));
    Ok(offsets)
}

/// Changes the groups in rounds, and begins no round after a refusal. A round has at most as many groups as
/// were reset before it, so a refusal that all would get is met by only one.
async fn execute(session: &Session<'_>, plans: &[(&Group, Option<Offsets>)]) -> Outcome {
    let mut due = plans
        .iter()
        .filter_map(|(group, plan)| Some((*group, plan.as_ref()?)))
        .peekable();
    let (mut done, mut outcome) = (Vec::<&Group>::new(), Ok(()));
    while outcome.is_ok() && due.peek().is_some() {
        let round = Vec::from_iter(due.by_ref().take(done.len().clamp(1, CALLS_AT_ONCE)));
        let commits = round
            .iter()
            .map(|(group, offsets)| commit(session, &group.name, offsets));
        for ((group, _), answer) in round.iter().zip(join_all(commits).await) {
            let result = match answer {
                Ok(results) => reset_report::report_refusals(session, &group.name, &results),
                Err(error) => Err(Failure::Cluster(Stage::Commit, error)),
            };
            done.extend(result.is_ok().then_some(*group));
            outcome = outcome.and(result);
        }
    }
    let mut applications = Vec::new();
    for group in &done {
        if let Some(Ok(streams)) = &group.streams {
            // `--all-input-topics` has missed the partitions whose offsets could not be read.
            let is_reset_complete = group.unreadable.is_empty() || !session.has("all-input-topics");
            applications.push((streams, is_reset_complete));
        }
    }
    internal_topics::delete_after_reset(session, &applications).await;
    if outcome.is_err() && !done.is_empty() {
        let names = joined(done.iter().map(|group| &group.name), ", ");
        session
            .call
            .out
            .note(&format!("These groups were reset: {names}"));
    }
    outcome
}

async fn commit(session: &Session<'_>, group: &str, offsets: &Offsets) -> ClusterResult<ByPartition<()>> {
    if offsets.is_empty() {
        return Ok(ByPartition::new());
    }
    match session.kind {
        Kind::Share => session.cluster.alter_share_offsets(group, offsets).await,
        _ => session.cluster.alter_committed_offsets(group, offsets).await,
    }
}
