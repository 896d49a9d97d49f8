//! Findings about the way that a client takes: the addresses that it is given, those that brokers advertise,
//! and their listeners. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::Case;
use super::finding::{Finding, Kind, Level};
use super::wording::{listed, name, named};
use crate::overview::BrokerState;
use crate::routes::DeadEnd;
use kavka_client::Address;
use kavka_cluster_client::admin::registrations::Registrations;
use kavka_concepts::node_report::TroubleKind;

const CORRECT_ADDRESS: &str = "Give each broker an address of its own in advertised.listeners, and restart it. \
                               If they are right, correct the name server or the proxy in between.";

pub(super) fn findings(case: &Case<'_>) -> Vec<Finding> {
    let mut findings = wrong_addresses(case);
    for (id, broker) in &case.overview.brokers {
        findings.extend(broker.dead_ends.iter().map(|end| dead_end(*id, end)));
    }
    findings.extend(missing_listeners(case));
    findings.extend(of_bootstrap(case));
    findings
}

fn wrong_addresses(case: &Case<'_>) -> Vec<Finding> {
    let mut by_address = BTreeMap::<String, Vec<i32>>::new();
    for (id, broker) in &case.overview.brokers {
        if let Some(node) = broker
            .node
            .as_ref()
            .filter(|_| broker.state != BrokerState::Fenced)
        {
            by_address.entry(node.address.to_string()).or_default().push(*id);
        }
    }
    let effect = "Clients and followers that look for one broker reach another, and time out.";
    let mut findings = Vec::new();
    for (address, ids) in &by_address {
        let stranger = ids
            .first()
            .and_then(|id| case.overview.brokers.get(id)?.answered_by.as_ref());
        let title = match (ids.as_slice(), stranger) {
            ([_], None) => continue,
            ([id], Some(stranger)) => {
                format!("Broker {id} advertises {address}, but {stranger} answers there.")
            }
            _ => format!(
                "The {} advertise the same address, {address}.",
                named("broker", ids)
            ),
        };
        findings.push(Finding::new(Kind::WrongAddress, Level::Trouble, title, effect).step(CORRECT_ADDRESS));
    }
    let mut seen = BTreeSet::new();
    for reported in case.reported() {
        if let TroubleKind::SharedAddress {
            listener,
            address,
            brokers,
        } = reported.kind
            && !by_address.contains_key(address)
            && seen.insert(address)
        {
            let (brokers, listener) = (named("broker", brokers), name(listener));
            let title =
                format!("The {brokers} advertise the same address, {address}, for the listener {listener}.");
            findings
                .push(Finding::new(Kind::WrongAddress, Level::Advice, title, effect).step(CORRECT_ADDRESS));
        }
    }
    findings
}

fn dead_end(
    id: i32,
    DeadEnd {
        listener,
        address,
        cause,
    }: &DeadEnd,
) -> Finding {
    let title = format!(
        "Broker {id} advertises {address} for the listener {}, but nobody seems to reach that.",
        name(listener)
    );
    let effect = format!(
        "Clients ask there for metadata, but none has come back to produce or consume. This machine cannot connect \
         either: {cause}."
    );
    Finding::new(Kind::WrongAddress, Level::Advice, title, effect)
        .step("Correct the host or port in its advertised.listeners and restart it, or open the way to that address.")
}

fn missing_listeners(case: &Case<'_>) -> Vec<Finding> {
    let (mut findings, mut seen) = (Vec::new(), BTreeSet::new());
    for reported in case.reported() {
        if let TroubleKind::ListenerMissing { listener, brokers } = reported.kind
            && seen.insert(listener)
        {
            let mut sets = case.overview.partitions.iter().flat_map(|it| &it.in_trouble);
            let is_asked = case.overview.reports().any(|report| report.listener == *listener);
            let blocks_now = is_asked && sets.any(|(_, set)| case.overview.is_out_of_sight(set));
            let level = if blocks_now { Level::Trouble } else { Level::Advice };
            let title = format!(
                "The listener {} is missing on {}.",
                name(listener),
                named("broker", brokers)
            );
            let effect = "Clients that come by it cannot use the partitions and groups that are led there.";
            findings.push(Finding::new(Kind::ListenerMissing, level, title, effect).step(
                "Add it there to listeners, advertised.listeners and listener.security.protocol.map, and restart.",
            ));
        }
    }
    findings
}

fn of_bootstrap(case: &Case<'_>) -> Vec<Finding> {
    let (mut findings, mut answered) = (Vec::new(), Vec::new());
    let absent = case
        .overview
        .brokers
        .iter()
        .filter(|(id, _)| !case.overview.is_running(**id));
    let absent = Vec::from_iter(absent.filter_map(|(_, broker)| Some(&broker.node.as_ref()?.address)));
    for (address, answer) in &case.overview.bootstrap {
        match answer {
            Ok(registrations) => answered.push((address, registrations)),
            Err(_) if absent.contains(&address) => {}
            Err(error) => {
                let title = format!("The bootstrap address {address} does not answer: {error}");
                let effect = "Clients that try it first start late, or fail if they have no other.";
                let finding = Finding::new(Kind::BootstrapDiffers, Level::Advice, title, effect);
                findings.push(finding.step("Correct it in bootstrap.servers, or open the network to it."));
            }
        }
    }
    if let Some((first, others)) = answered.split_first() {
        findings.extend(others.iter().find_map(|other| disagreement(*first, *other)));
    }
    findings
}

fn disagreement(one: (&Address, &Registrations), other: (&Address, &Registrations)) -> Option<Finding> {
    let addresses = format!("The bootstrap addresses {} and {}", one.0, other.0);
    let ids = [&one.1.cluster_id, &other.1.cluster_id];
    let effect = "A client uses whichever answers first, so its records and offsets end up in both.";
    if ids[0] != ids[1] {
        let title = format!(
            "{addresses} lead to different clusters, {}.",
            listed(ids.map(|id| name(id)))
        );
        return Some(Finding::new(Kind::OtherCluster, Level::Trouble, title, effect).step(
            "Take the wrong one out of bootstrap.servers. If they were meant to be one cluster, they were \
             formatted with different cluster ids; see docs/guides/cluster.md.",
        ));
    }
    // Even a broker that is cut off, or lags, still lists some broker that the others list.
    let [these, those] = [one.1, other.1].map(|it| Vec::from_iter(it.nodes.iter().map(|it| it.node.id)));
    if !these.is_empty() && !those.is_empty() && !these.iter().any(|id| those.contains(id)) {
        let title = format!(
            "{addresses} lead to separate clusters with the same id: one has {}, and the other {}.",
            named("broker", these),
            named("broker", those)
        );
        return Some(Finding::new(Kind::OtherCluster, Level::Trouble, title, effect).step(
            "Give clients only the addresses of one. If they were meant to be one cluster, each has founded \
             a quorum, as when several nodes are formatted with --standalone. They cannot be merged, so \
             copy the records that you need, and let the other nodes join with empty disks; see \
             docs/reference/broker/quorum.md.",
        ));
    }
    let (here, there) = one.1.nodes.iter().find_map(|here| {
        let there = other.1.nodes.iter().find(|there| there.node.id == here.node.id)?;
        (there.node.address != here.node.address).then_some((&here.node, &there.node))
    })?;
    let title = format!("{addresses} lead to different listeners.");
    let effect = format!(
        "By one, broker {} is at {}, and by the other at {}.",
        here.id, here.address, there.address
    );
    let finding = Finding::new(Kind::BootstrapDiffers, Level::Advice, title, effect);
    Some(finding.step("Put only addresses of one listener into bootstrap.servers."))
}
