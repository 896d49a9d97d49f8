//! Findings about partitions that are offline or lack replicas. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::Case;
use super::finding::{Finding, Kind, Level};
use super::nodes::is_cut;
use super::wording::{flag, listed, name, named, partitions_are};
use crate::overview::Trouble;
use kavka_cluster_client::admin::replica_sets::{MIN_ISR, ReplicaSet};
use kavka_concepts::node_report::TroubleKind;
use kavka_concepts::{OwnTopic, TopicPartition};
use kavka_protocol::internal_topics::{REMOTE_LOG_METADATA_TOPIC, is_internal};

/// A step has a command for at most this many topics or partitions. The next diagnosis has the next ones.
const COMMANDS_MAX: usize = 5;

pub(super) fn findings(case: &Case<'_>) -> Vec<Finding> {
    // This gives `None` if no partition has the trouble.
    let sets_with = |wanted: Trouble| {
        let all = case
            .overview
            .partitions
            .iter()
            .flat_map(|partitions| &partitions.in_trouble);
        let found = all.filter(|(trouble, set)| *trouble == wanted && !case.overview.is_out_of_sight(set));
        let sets = Vec::from_iter(found.map(|(_, set)| set));
        if sets.is_empty() { None } else { Some(sets) }
    };
    let findings = [
        awaits_replicas(case),
        sets_with(Trouble::Offline).map(|sets| offline(case, &sets)),
        sets_with(Trouble::UnderMinIsr).map(|sets| under_min_isr(case, &sets)),
        sets_with(Trouble::UnderReplicated).map(|sets| under_replicated(case, &sets)),
        one_replica(case),
        two_replicas(case),
    ];
    findings.into_iter().flatten().collect()
}

fn advised_factor(case: &Case<'_>) -> usize {
    let brokers = case.overview.brokers.values();
    brokers.filter(|broker| broker.takes_replicas()).count().min(3)
}

fn one_replica(case: &Case<'_>) -> Option<Finding> {
    let topics = case.overview.metadata.known_topics().filter_map(|(name, topic)| {
        // The topics of the brokers have a finding of their own.
        let is_of_users = !is_internal(name) && name != REMOTE_LOG_METADATA_TOPIC;
        (is_of_users && topic.partitions.iter().any(|it| it.replicas.len() == 1)).then_some(name)
    });
    let topics = Vec::from_iter(topics);
    if advised_factor(case) < 2 || topics.is_empty() {
        return None;
    }
    let title = format!(
        "There is only one replica of the {}.",
        named("topic", topics.iter().map(|it| name(it)))
    );
    let effect = "One lost disk loses acknowledged records, and clients wait while that broker restarts.";
    let finding = Finding::new(Kind::OneReplica, Level::Advice, title, effect);
    Some(with_more_replicas(case, finding, &topics))
}

/// Two replicas that somebody has asked for are no finding, and only the nodes can tell which those are.
fn two_replicas(case: &Case<'_>) -> Option<Finding> {
    let topics = BTreeSet::from_iter(case.reported().filter_map(|reported| match reported.kind {
        TroubleKind::TwoReplicas { topic } => Some(topic.as_str()),
        _ => None,
    }));
    if advised_factor(case) < 3 || topics.is_empty() {
        return None;
    }
    let title = format!(
        "There are only two replicas of the {}, because too few brokers ran at the creation.",
        named("topic", topics.iter().map(|it| name(it)))
    );
    let effect = "While one of the two is down, new records get a single copy, or are refused.";
    let finding = Finding::new(Kind::TwoReplicas, Level::Advice, title, effect);
    Some(with_more_replicas(case, finding, &Vec::from_iter(topics)))
}

fn with_more_replicas(case: &Case<'_>, finding: Finding, topics: &[&str]) -> Finding {
    let factor = advised_factor(case);
    let flags = Vec::from_iter(topics.iter().take(COMMANDS_MAX).map(|topic| flag("topic", topic)));
    let mut finding = finding.step("Add replicas:");
    for topic in &flags {
        let arguments = format!("{topic} --replication-factor {factor} --execute");
        finding = finding.command(case.command("add-replicas", &arguments));
    }
    if factor == 3 {
        finding = finding.step("Once those are in sync, also require two copies of each record:");
        for topic in &flags {
            let change = format!("--alter {topic} --add-config {MIN_ISR}=2");
            finding = finding.command(case.command("configs", &change));
        }
    }
    finding
}

fn awaits_replicas(case: &Case<'_>) -> Option<Finding> {
    let (mut partitions, mut awaited, mut oldest_ms) = (Vec::new(), BTreeSet::<i32>::new(), None);
    for reported in case.reported() {
        if let TroubleKind::AwaitsReplicas { partition, brokers } = reported.kind {
            partitions.push(TopicPartition::from(partition));
            awaited.extend(brokers);
            oldest_ms = oldest_ms.max(reported.age_ms);
        }
    }
    if partitions.is_empty() {
        return None;
    }
    let step = match awaited.iter().all(|id| case.overview.has_reported(*id)) {
        true => "Fix the disks, or the cause of the fencing, of",
        false => "Start, with all disks,",
    };
    let awaited = named("broker", awaited);
    let title = format!("{} waiting for {awaited}.", partitions_are(partitions.len()));
    let effect = format!(
        "No leader is elected for {}, because the last copy of acknowledged records may be there.",
        listed(&partitions)
    );
    let mut finding = Finding::new(Kind::AwaitsReplicas, Level::Trouble, title, effect)
        .since(oldest_ms)
        .step(format!("{step} {awaited}. Then no record is lost."));
    // A partition that describes other data gets a step of its own, after the ordinary ones.
    let mut by_harm = BTreeMap::<&str, Vec<&TopicPartition>>::new();
    for partition in &partitions {
        by_harm
            .entry(harm_beyond(case, &partition.topic))
            .or_default()
            .push(partition);
    }
    for (harm, mut partitions) in by_harm {
        partitions.truncate(COMMANDS_MAX);
        finding = finding.losing_step(format!(
            "Only if that is impossible, elect the best replica of {} that runs. This LOSES the newest records \
             that it lacks, also acknowledged ones, and how many cannot be told{harm}:",
            listed(&partitions)
        ));
        for partition in partitions {
            let (topic, index) = (flag("topic", &partition.topic), partition.partition);
            let election = format!("--election-type unclean {topic} --partition {index}");
            finding = finding.command(case.command("leader-election", &election));
        }
    }
    Some(finding)
}

/// What else is lost with records of this topic, as a sentence to append. It is empty for an ordinary topic.
pub(super) fn harm_beyond(case: &Case<'_>, topic: &str) -> &'static str {
    match case.overview.own_topic(topic) {
        Some(OwnTopic::RemoteSegments) => {
            ". OTHER TOPICS lose records with them: all in tiered storage that they describe"
        }
        Some(OwnTopic::Transactions) => ". Transactions in other topics may then hang, or be half visible",
        Some(OwnTopic::Groups | OwnTopic::ShareGroups) => ". Groups may then repeat or skip records",
        Some(OwnTopic::Mirrors) => {
            ". Any mirror or restore may then forget its topics, or that those became writable"
        }
        Some(OwnTopic::Schemas) => ". Records in other topics may then lose their schemas",
        None => "",
    }
}

fn names(sets: &[&ReplicaSet]) -> String {
    listed(sets.iter().map(|set| set.name()))
}

/// Why a replica does not serve.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Absence {
    Down,
    DiskFull,
    Fenced,
    Offline,
    CutOff,
    Behind,
}

impl Absence {
    fn of(case: &Case<'_>, id: i32, leader: Option<i32>, is_offline: bool) -> Self {
        let mut own = case.reported().filter(|it| it.node == id);
        let is_full = own.any(|it| matches!(it.kind, TroubleKind::DiskFull { .. }));
        if is_full || case.overview.full_metadata_dirs().contains_key(&id) {
            Self::DiskFull
        } else if !case.overview.is_running(id) {
            match case.overview.has_reported(id) {
                true => Self::Fenced,
                false => Self::Down,
            }
        } else if is_offline {
            Self::Offline
        } else if leader.is_some_and(|leader| is_cut(case, [id, leader])) {
            Self::CutOff
        } else {
            Self::Behind
        }
    }

    fn remedy(self, brokers: &str) -> String {
        match self {
            Self::Down => format!("Bring back {brokers}."),
            Self::DiskFull => format!("Make room on the full disks of {brokers}."),
            Self::Fenced => format!("End what keeps {brokers} fenced."),
            Self::Offline => format!(
                "Fix the disks of {brokers}, where replicas are offline. A damaged replica returns by itself once \
                 it is repaired."
            ),
            Self::CutOff => format!("Mend the link from {brokers} to the leaders."),
            Self::Behind => format!(
                "Wait for {brokers} to catch up. If the problem persists, look there at the log, the disk, the \
                 network to the leaders, and any throttle."
            ),
        }
    }
}

/// Says how to get back the replicas that cannot serve, which depends on why they cannot.
fn with_ways_to_replicas(case: &Case<'_>, mut finding: Finding, sets: &[&ReplicaSet]) -> Finding {
    let mut absences = BTreeMap::<Absence, BTreeSet<i32>>::new();
    // Many partitions have the same brokers, and each judgment reads all reports.
    let members = sets.iter().flat_map(|set| {
        let missing = set.members.iter().filter(|id| {
            let is_behind = set.leader.is_some() && !set.in_sync.contains(id);
            is_behind || set.offline.contains(id) || !case.overview.is_running(**id)
        });
        missing.map(|id| (*id, set.leader, set.offline.contains(id)))
    });
    for (id, leader, is_offline) in BTreeSet::from_iter(members) {
        let absence = Absence::of(case, id, leader, is_offline);
        absences.entry(absence).or_default().insert(id);
    }
    for (absence, ids) in absences {
        finding = finding.step(absence.remedy(&named("broker", ids)));
    }
    if sets.iter().any(|set| set.is_reassigning) {
        finding = finding.step("Wait until the moves of these partitions have filled their new replicas.");
    }
    match finding.advice.is_empty() {
        true => finding
            .step("All their brokers run. If the problem persists, the active controller's log says why."),
        false => finding,
    }
}

fn offline(case: &Case<'_>, sets: &[&ReplicaSet]) -> Finding {
    let title = format!("{} offline.", partitions_are(sets.len()));
    let (leaderless, led): (Vec<&ReplicaSet>, Vec<_>) =
        sets.iter().copied().partition(|set| set.leader.is_none());
    let effects = [
        ("Nobody can read or write", leaderless),
        ("This tool gets no answer from the leader of", led),
    ];
    let effects = effects.iter().filter(|(_, sets)| !sets.is_empty());
    let effect =
        Vec::from_iter(effects.map(|(opening, sets)| format!("{opening} {}.", names(sets)))).join(" ");
    with_ways_to_replicas(
        case,
        Finding::new(Kind::Offline, Level::Trouble, title, effect),
        sets,
    )
}

fn under_min_isr(case: &Case<'_>, sets: &[&ReplicaSet]) -> Finding {
    let title = format!("{} below {MIN_ISR}.", partitions_are(sets.len()));
    let effect = format!(
        "Producers with acks=all fail on {}, and consumers get no new records there.",
        names(sets)
    );
    let finding = with_ways_to_replicas(
        case,
        Finding::new(Kind::UnderMinIsr, Level::Trouble, title, effect),
        sets,
    );
    // A topic's min ISR must go down to its smallest ISR, but it cannot be less than 1.
    let mut smallest_isrs = BTreeMap::<&str, usize>::new();
    for set in sets {
        if let Some(partition) = &set.partition {
            let smallest = smallest_isrs.entry(&partition.topic).or_insert(usize::MAX);
            *smallest = set.in_sync.len().min(*smallest).max(1);
        }
    }
    let mut finding = finding.step(
        "If writing matters more than safety, accept fewer copies, and set the old value again afterwards. \
         Until then, the loss of these copies loses acknowledged records:",
    );
    for (topic, smallest) in smallest_isrs.into_iter().take(COMMANDS_MAX) {
        let change = format!(
            "--alter {} --add-config {MIN_ISR}={smallest}",
            flag("topic", topic)
        );
        finding = finding.command(case.command("configs", &change));
    }
    finding
}

fn under_replicated(case: &Case<'_>, sets: &[&ReplicaSet]) -> Finding {
    let title = format!("{} under-replicated.", partitions_are(sets.len()));
    let mut in_sync = sets.iter().flat_map(|set| &set.in_sync);
    let mut members = sets.iter().flat_map(|set| &set.members);
    let for_clients = match in_sync.all(|id| case.overview.is_running(*id)) {
        true if members.any(|id| case.overview.is_unaware_of_fencing(*id)) => {
            "Clients of a fenced broker may wait."
        }
        true => "Clients do not notice.",
        false => "Where a dead broker is still in the ISR, producers with acks=all wait.",
    };
    let effect = format!("There are fewer copies of {}. {for_clients}", names(sets));
    with_ways_to_replicas(
        case,
        Finding::new(Kind::UnderReplicated, Level::Trouble, title, effect),
        sets,
    )
}
