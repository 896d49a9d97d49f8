//! The finding about several applications that use one group id, which their subscriptions show. Pure.
//!
//! The members also differ during a rolling deployment. But that rebalances the group at each step, so a
//! group is judged only once it has been calm for a while.

use std::collections::{BTreeSet, HashMap};

use super::{client, has_lasted};
use crate::diagnosis::Case;
use crate::diagnosis::finding::{Finding, Kind, Level};
use crate::diagnosis::wording::{listed, name};
use kavka_cluster_client::admin::group_members::GroupMember;
use kavka_cluster_client::admin::lag::GroupLag;

/// The assignor of Kafka Streams, which takes its group id from the application's id.
const STREAMS_ASSIGNOR: &str = "stream";

pub(super) fn finding(case: &Case<'_>, group: &GroupLag) -> Option<Finding> {
    let description = group.description.as_ref()?;
    let calm_ms = case.overview.backlogs.now_ms.saturating_sub(group.rebalanced_ms?);
    let is_plain = description.protocol_type == "consumer" && description.assignor != STREAMS_ASSIGNOR;
    if !is_plain || description.state != "Stable" || !has_lasted(case, calm_ms) {
        return None;
    }
    let mut members = Vec::from_iter(group.members().iter().filter(|it| !it.subscription.is_empty()));
    let one = *members.first()?;
    if runs_alike_everywhere(group, &members) {
        members.retain(|it| !it.subscription.is_disjoint(&one.subscription));
    }
    let other = members.iter().find(|other| {
        // A new version of an application may read a further topic, and a deployment may pause for a check.
        let may_be_newer = !one.subscription.is_disjoint(&other.subscription);
        one.subscription != other.subscription && (case.is_overdue(Some(calm_ms)) || !may_be_newer)
    })?;
    let title = format!(
        "Two applications seem to share the group id {}.",
        name(&group.group_id)
    );
    let topics = |member: &GroupMember| listed(member.subscription.iter().map(|it| name(it)));
    let harm = match one.subscription.is_disjoint(&other.subscription) {
        true => "Each start or stop of one makes the other rebalance.",
        false => "Of a topic that both read, each gets only some of the records, and none gets an error.",
    };
    let effect = format!(
        "Among its members, {} subscribes to {}, and {} to {}. {harm}",
        client(one),
        topics(one),
        client(other),
        topics(other)
    );
    let finding = Finding::new(Kind::GroupIdShared, Level::Advice, title, effect).step(
        "Give each application a group.id of its own. Before it starts with the new one, reset that group's \
         offsets to where it should begin.",
    );
    Some(finding)
}

/// True for one application that has a consumer for each of its topics, as Spring's listeners are. Each of
/// its hosts reads the same topics. On a single host, only Java's numbering of the consumers shows it.
fn runs_alike_everywhere(group: &GroupLag, members: &[&GroupMember]) -> bool {
    let (mut by_host, mut ids) = (HashMap::<_, BTreeSet<_>>::new(), BTreeSet::new());
    for it in members {
        by_host.entry(&it.host).or_default().extend(&it.subscription);
    }
    match &Vec::from_iter(by_host.into_values())[..] {
        [_] => (members.iter()).all(|it| has_id_from_java(group, it) && ids.insert(&it.client_id)),
        all => all.windows(2).all(|pair| pair[0] == pair[1]),
    }
}

fn has_id_from_java(group: &GroupLag, member: &GroupMember) -> bool {
    let prefix = format!("consumer-{}-", group.group_id);
    member.client_id.starts_with(&prefix)
}
