//! Findings about a quorum that works, but that one loss would stop. Pure.

use std::collections::{BTreeMap, BTreeSet};

use crate::diagnosis::Case;
use crate::diagnosis::finding::{Finding, Kind, Level};
use crate::diagnosis::wording::{name, named};
use crate::overview::Voter;
use kavka_client::is_loopback;
use kavka_cluster_client::Node;

const STOPS: &str = "no leader can be elected, and no topic or config can be changed";
/// With fewer hosts or racks, one of them has half of the voters in any layout.
const PLACES_MIN: usize = 3;

pub(super) fn findings(case: &Case<'_>) -> Option<Finding> {
    let voters = case.overview.voters.as_deref()?;
    // A silent voter has a finding of its own, which says what the quorum can still bear.
    if voters.iter().any(Voter::is_silent) {
        return None;
    }
    let host_of = |voter: &Voter| Some(voter.address.as_ref()?.host.clone());
    let rack_of = |voter: &Voter| case.overview.brokers.get(&voter.id)?.node.as_ref()?.rack.clone();
    let remote_host = |node: &Node| Some(node.address.host.clone()).filter(|host| !is_loopback(host));
    too_few(case, voters)
        .or_else(|| behind(voters))
        .or_else(|| in_one_place(case, voters, "host", host_of, remote_host))
        .or_else(|| in_one_place(case, voters, "rack", rack_of, |node| node.rack.clone()))
}

fn too_few(case: &Case<'_>, voters: &[Voter]) -> Option<Finding> {
    let (title, which) = match voters {
        // A cluster with one broker stops with one node, whatever its quorum is.
        [only] if case.overview.brokers.len() > 1 => (
            format!("The quorum has only one voter, controller {}.", only.id),
            "it",
        ),
        [_, _] => (
            "The quorum has only two voters, and needs both.".to_owned(),
            "either",
        ),
        _ => return None,
    };
    let finding = Finding::new(
        Kind::QuorumFragile,
        Level::Advice,
        title,
        format!("If {which} stops, {STOPS}."),
    );
    // Only a static quorum has no directory ids.
    let finding = match voters.iter().any(|voter| voter.directory_id.is_nil()) {
        true => finding.step("Make the quorum dynamic first, as docs/guides/cluster.md says."),
        false => finding,
    };
    Some(finding.step(
        "Add controllers on other machines until there are three. If `kavka init` made the cluster, \
         `kavka init --add --both-roles --hosts HOST DIRECTORY` writes the files of one. Otherwise follow \
         docs/guides/cluster.md.",
    ))
}

fn behind(voters: &[Voter]) -> Option<Finding> {
    let behind = Vec::from_iter(voters.iter().filter(|it| it.is_behind).map(|it| it.id));
    if behind.is_empty() || survives_loss_of(voters, behind.len() + 1) {
        return None;
    }
    let behind = named("controller", behind);
    let title = format!("The quorum has no voter to spare, because of the lag of {behind}.");
    let effect = format!("If another voter stops before that has ended, {STOPS}.");
    Some(Finding::new(Kind::QuorumFragile, Level::Advice, title, effect).step(format!(
        "Restart no other controller. If the lag does not shrink, look at the log, the disk and the network of \
         {behind}."
    )))
}

fn survives_loss_of(voters: &[Voter], count: usize) -> bool {
    voters.len().saturating_sub(count) > voters.len() / 2
}

/// Only a cluster whose brokers are spread is meant to survive the loss of a host or a rack.
fn in_one_place(
    case: &Case<'_>,
    voters: &[Voter],
    noun: &str,
    of_voter: impl Fn(&Voter) -> Option<String>,
    of_broker: impl Fn(&Node) -> Option<String>,
) -> Option<Finding> {
    let nodes = case.overview.brokers.values().filter_map(|it| it.node.as_ref());
    if BTreeSet::from_iter(nodes.filter_map(of_broker)).len() < PLACES_MIN {
        return None;
    }
    let mut by_place = BTreeMap::<String, Vec<i32>>::new();
    for (place, id) in voters.iter().filter_map(|it| Some((of_voter(it)?, it.id))) {
        by_place.entry(place).or_default().push(id);
    }
    let (place, ids) = by_place
        .iter()
        .find(|(_, ids)| !survives_loss_of(voters, ids.len()))?;
    let title = format!(
        "The quorum depends on the {noun} {}, which has the {}.",
        name(place),
        named("controller", ids)
    );
    let effect = format!("If that {noun} fails, {STOPS}.");
    Some(Finding::new(Kind::QuorumFragile, Level::Advice, title, effect).step(format!(
        "Add a controller on another {noun}, as docs/guides/cluster.md says, and then remove one of these \
         with `kavka retire --node N`."
    )))
}
