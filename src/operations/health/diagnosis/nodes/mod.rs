//! Findings about the quorum, and about brokers that do not serve. Pure.
//!
//! A broker is called silent if it is not fenced but has not answered, and a voter if it has not fetched
//! lately.
//!
//! ```text
//! maintenance   the brokers that are in maintenance
//! quorum        a quorum that one loss would stop
//! slow          the broker or the link that slows the others
//! ```

mod maintenance;
#[cfg(test)]
mod nodes_test;
mod quorum;
mod slow;

pub(super) use slow::is_cut;

use super::Case;
use super::finding::{Finding, Kind, Level};
use super::moves::cancellation;
use super::wording::{flag, listed, named};
use crate::overview::{Broker, BrokerState, Part, Trouble, Voter};
use kavka_cluster_client::admin::replica_sets::ReplicaSet;
use kavka_concepts::ids::uuid_text;
use kavka_concepts::node_report::TroubleKind;
use kavka_concepts::self_healing::HealingPurpose;
use kavka_shell::units::{counted, duration};

pub(super) fn findings(case: &Case<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    if case.overview.is_quorum_lost {
        findings.push(no_quorum(case));
    }
    for (id, broker) in &case.overview.brokers {
        findings.extend(match broker.state {
            BrokerState::Running => None,
            BrokerState::Missing if case.overview.without_listener.contains(id) => None,
            BrokerState::Silent => Some(silent_broker(case, *id, broker)),
            // A fenced broker that has sent its report still runs.
            BrokerState::Fenced if broker.report.is_some() => Some(fenced_broker(case, *id, broker)),
            BrokerState::Fenced | BrokerState::Missing => Some(down_broker(case, *id, broker)),
        });
    }
    let voters = case.overview.voters.as_deref().unwrap_or_default();
    let silent = Vec::from_iter(voters.iter().filter(|voter| voter.is_silent()));
    let following = voters.iter().filter(|it| !it.is_silent() && !it.is_behind);
    let (following, majority) = (following.count(), voters.len() / 2 + 1);
    let to_spare = following.saturating_sub(majority);
    findings.extend(silent.iter().map(|voter| silent_voter(case, voter, to_spare)));
    findings.extend(quorum::findings(case));
    findings.extend(slow::findings(case));
    findings.extend(maintenance::findings(case));
    // A new machine is the best way, unless it gives up a last copy.
    for finding in &mut findings {
        finding.advice.sort_by_key(|step| step.loses_records);
    }
    findings
}

fn voter_of<'a>(case: &Case<'a>, id: i32) -> Option<&'a Voter> {
    case.overview.voters.iter().flatten().find(|voter| voter.id == id)
}

/// A sentence to append. The leader knows no last fetch of a voter that has stopped before its election, as
/// its predecessor has.
fn silence_since_election(case: &Case<'_>, id: i32) -> String {
    let elected_ms_ago = case
        .overview
        .controller_report
        .as_ref()
        .and_then(|it| it.elected_ms_ago);
    match (voter_of(case, id), elected_ms_ago) {
        (Some(voter), Some(age_ms)) if voter.last_fetch_ms_ago.is_none() => format!(
            " It has been silent for at least {}, since the active controller was elected.",
            duration(age_ms)
        ),
        _ => String::new(),
    }
}

/// A new machine under the same id needs neither a drain nor, with auto-join, a change of the voters by hand.
fn with_new_machine(case: &Case<'_>, finding: Finding, id: i32) -> Finding {
    let step = format!(
        "If its disk or machine is lost, start a new one as node {id}, which copies everything from the others. \
         If `kavka init` made the cluster, `kavka init --replace {id} DIRECTORY` writes its files. Otherwise see \
         \"Replace a lost disk\" in docs/guides/cluster.md."
    );
    let mut sets = case.overview.partitions.iter().flat_map(|it| &it.in_trouble);
    let may_have_last_copy =
        sets.any(|(trouble, set)| *trouble == Trouble::Offline && set.members.contains(&id));
    let is_unknown = case.overview.brokers.contains_key(&id) && !case.overview.has_read(Part::Partitions);
    match may_have_last_copy || is_unknown {
        true => finding.losing_step(format!(
            "{step} That LOSES the records of offline partitions that only its old disk has."
        )),
        false => finding.step(step),
    }
}

/// The controllers that `node` says it cannot reach, and for how long. With `None`, any node's word counts.
fn controllers_out_of_reach(case: &Case<'_>, node: Option<i32>) -> Option<(String, Option<i64>)> {
    let mut reported = case
        .reported()
        .filter(|reported| node.is_none_or(|id| id == reported.node));
    reported.find_map(|reported| {
        let TroubleKind::NoQuorum { voters } = reported.kind else {
            return None;
        };
        // A node that knows only its bootstrap servers has no ids for them, and reports negative ones.
        let voters = voters.iter().map(|(id, address)| match id {
            0.. => format!("{id} at {address}"),
            _ => address.clone(),
        });
        Some((listed(voters), reported.age_ms))
    })
}

fn no_quorum(case: &Case<'_>) -> Finding {
    let (controllers, age_ms) = controllers_out_of_reach(case, None).unwrap_or_else(|| {
        (
            "those of controller.quorum.bootstrap.servers or controller.quorum.voters".to_owned(),
            None,
        )
    });
    let finding = Finding::new(
        Kind::NoQuorum,
        Level::Trouble,
        "The quorum has no active controller.",
        "No leader can be elected, and no topic or config can be changed. Partitions work only as long as their \
         leader and its ISR stay up.",
    )
    .since(age_ms);
    let without_room = case.overview.full_metadata_dirs();
    if !without_room.is_empty() {
        return finding
            .step(format!(
                "Make room for the metadata log on {}, and restart no node that runs.",
                named("node", without_room.keys())
            ))
            .step(format!(
                "If the quorum does not return then, see that more than half of the controllers run and reach \
                 each other. They are: {controllers}."
            ));
    }
    finding.step(format!(
        "Start the controllers that have stopped. More than half of them must run and reach each other. The \
         controllers are: {controllers}. Restart no other node until then, because it could not register again."
    ))
    .step("If they all run, their logs say why they elect nobody, as when their disks are full.")
    .step("If most controllers have lost their disks, follow docs/reference/broker/quorum.md, and do not \
         format them yet.")
}

fn address_of(broker: &Broker) -> String {
    broker
        .node
        .as_ref()
        .map_or("its address".to_owned(), |node| node.address.to_string())
}

fn silent_broker(case: &Case<'_>, id: i32, broker: &Broker) -> Finding {
    let (title, address) = (format!("Broker {id} does not answer."), address_of(broker));
    let effect = format!(
        "The cluster still counts it as running, so it keeps the {} that it leads. Clients that cannot reach \
         it cannot use them. If it is dead, producers with acks=all also wait wherever it is still in the ISR.",
        counted(broker.leaders, "partition")
    );
    let finding = Finding::new(Kind::BrokerSilent, Level::Trouble, title, effect);
    let unreachable = format!(
        "It was in touch with the controllers a moment ago, but this machine gets no answer from {address}. \
         If that is still so when you ask again, open the network to that address. Correct the broker's \
         advertised.listeners and restart it, if the address is wrong."
    );
    match case.overview.last_fetches_ms_ago.get(&id) {
        _ if case.overview.is_in_touch(id) => finding.step(unreachable).step(
            "If its log says that it is at max.connections or max.connections.per.ip, the clients that are \
             connected keep working. Stop the one that leaks connections, or raise the limit.",
        ),
        age_ms => finding.since(age_ms.copied()).step(format!(
            "Start it if it has stopped, and restart it if it hangs. If it runs, see whether this machine \
             reaches {address}."
        )),
    }
}

fn effect_of_absence(broker: &Broker) -> String {
    match broker.replicas {
        0 => "No partition that this user can see has a replica on it.".to_owned(),
        count => format!("It cannot serve its {}.", counted(count, "replica")),
    }
}

fn fenced_broker(case: &Case<'_>, id: i32, broker: &Broker) -> Finding {
    let title = format!("Broker {id} runs, but it is fenced.");
    let for_clients = match &broker.report {
        Some(report) if report.knows_newer_leaders => {
            " It has heard of the new leaders from other brokers, and sends its clients there."
        }
        _ if case.overview.is_unaware_of_fencing(id) => {
            " It has not heard so. Clients that still use it may wait, and lose what they write with acks=1, \
             until it is back or you stop it."
        }
        _ => "",
    };
    let effect = effect_of_absence(broker) + for_clients;
    let finding = Finding::new(Kind::BrokerFenced, Level::Trouble, title, effect);
    if case.overview.full_metadata_dirs().contains_key(&id) {
        return finding.step("Make room for its metadata log.");
    }
    match controllers_out_of_reach(case, Some(id)) {
        Some((controllers, age_ms)) => finding.since(age_ms).step(format!(
            "It reaches no active controller. Open the network from its machine to the controllers, which it \
             knows as: {controllers}."
        )),
        None => finding.step(
            "If it is starting or stopping, wait. If the problem persists, its log says why its heartbeats \
             fail.",
        ),
    }
}

fn down_broker(case: &Case<'_>, id: i32, broker: &Broker) -> Finding {
    let finding = Finding::new(
        Kind::BrokerDown,
        Level::Trouble,
        format!("Broker {id} is down."),
        effect_of_absence(broker) + &silence_since_election(case, id),
    )
    .since(case.overview.last_fetches_ms_ago.get(&id).copied())
    .step("Start it again, and it catches up by itself. If it does not start, its log says why.");
    // Each way to replace the broker needs an active controller.
    if case.overview.is_quorum_lost {
        return finding;
    }
    with_way_to_remove(case, with_new_machine(case, finding, id), id, broker)
}

fn retire_command(case: &Case<'_>, id: i32) -> String {
    case.command("retire", &format!("--node {id} --execute"))
}

/// Only a static quorum has no directory ids. Its voters cannot be removed, so `kavka retire` refuses them.
fn is_static(voter: &Voter) -> bool {
    voter.directory_id.is_nil()
}

fn sets_in_trouble<'a>(case: &Case<'a>, id: i32) -> impl Iterator<Item = &'a ReplicaSet> {
    let in_trouble = case.overview.partitions.iter().flat_map(|it| &it.in_trouble);
    in_trouble
        .map(|(_, set)| set)
        .filter(move |set| set.members.contains(&id))
}

/// How many brokers the partitions of a broker that is down need, if fewer take replicas.
fn unmet_need_of_brokers(case: &Case<'_>, id: i32) -> Option<usize> {
    let most_replicas = sets_in_trouble(case, id).map(|set| set.members.len()).max()?;
    let usable_brokers = case.overview.brokers.values().filter(|it| it.takes_replicas());
    (most_replicas > usable_brokers.count()).then_some(most_replicas)
}

/// Adds the next thing to do if the broker is gone for good.
fn with_way_to_remove(case: &Case<'_>, finding: Finding, id: i32, broker: &Broker) -> Finding {
    let moves = case.overview.moves.iter().flatten();
    let coming = moves.filter(|(_, reassignment)| reassignment.adding.contains(&id));
    if let Some(command) = cancellation(case, &Vec::from_iter(coming.map(|(partition, _)| partition))) {
        return finding
            .step("If it is gone for good, cancel the reassignments to it, and ask again:")
            .command(command);
    }
    let is_static = voter_of(case, id).is_some_and(is_static);
    if broker.replicas == 0 && case.overview.has_read(Part::Partitions) {
        return match is_static {
            true => finding
                .losing_step(
                    "If it is gone for good, unregister it. That gives up any last copy on its disks:",
                )
                .command(case.command("cluster", &format!("unregister --id {id}"))),
            false => finding
                .step("If it is gone for good, retire it, which unregisters it:")
                .command(retire_command(case, id)),
        };
    }
    let (verb, command) = match is_static {
        true => (
            "drain",
            case.command("drain", &format!("--broker {id} --execute")),
        ),
        false => ("retire", retire_command(case, id)),
    };
    let step = if let Some(most_replicas) = unmet_need_of_brokers(case, id) {
        format!(
            "If it is gone for good, start another broker in its place first, because some partitions need \
             {most_replicas} brokers that run and are not cordoned. Then {verb} it, which moves its replicas there:"
        )
    } else if sets_in_trouble(case, id).any(|set| set.leader.is_none()) {
        let unless = if is_static {
            ""
        } else {
            " unless you add --accept-loss"
        };
        format!(
            "If it is gone for good, {verb} it, which moves its replicas to the other brokers. This cannot bring \
             back a partition that is offline, and does not give up a last copy{unless}:"
        )
    } else {
        format!("If it is gone for good, {verb} it, which moves its replicas to the other brokers:")
    };
    case.healed_or(finding, (HealingPurpose::RebuildBroker, id), |finding| {
        finding.step(step).command(command)
    })
}

fn silent_voter(case: &Case<'_>, voter: &Voter, to_spare: usize) -> Finding {
    let id = voter.id;
    let effect = match to_spare {
        0 => "If one more controller stops, no leader can be elected and no topic be changed.".to_owned(),
        _ => format!(
            "The quorum can do without {}.",
            counted(to_spare, "more controller")
        ),
    };
    let effect = effect + &silence_since_election(case, id);
    let title = format!("Controller {id} does not follow the quorum.");
    let finding =
        Finding::new(Kind::VoterSilent, Level::Trouble, title, effect).since(voter.last_fetch_ms_ago);
    let directory = flag("controller-directory-id", &uuid_text(voter.directory_id));
    let remove = case.command(
        "metadata-quorum",
        &format!("remove-controller --controller-id {id} {directory}"),
    );
    if case.overview.full_metadata_dirs().contains_key(&id) {
        return finding.step("Make room for its metadata log.");
    }
    if voter.has_new_disk {
        return finding
            .step(
                "It runs with a new disk, which has no vote. With controller.quorum.auto.join.enable=true it \
                 gets one by itself. Otherwise remove its old disk from the quorum, and then run `kavka \
                 metadata-quorum add-controller` on its machine, with its server.properties as --command-config:",
            )
            .command(remove);
    }
    let place = voter
        .address
        .as_ref()
        .map_or(String::new(), |address| format!(" Its address is {address}."));
    if case.overview.has_reported(id) {
        return finding.step(format!(
            "It runs. Restart no other node, and look at its log, the disk of its metadata log, and the network \
             between it and the other controllers.{place}"
        ));
    }
    let finding = finding.step(format!("Start it before you restart any other node.{place}"));
    let finding = with_new_machine(case, finding, id);
    match (is_static(voter), unmet_need_of_brokers(case, id)) {
        (true, _) => finding,
        // `kavka retire` would refuse, because it could not drain the broker.
        (false, Some(_)) => finding
            .step("If it is gone for good, remove it from the quorum:")
            .command(remove),
        (false, None) => finding
            .step("If it is gone for good, retire it, which takes it out of the quorum:")
            .command(retire_command(case, id)),
    }
}
