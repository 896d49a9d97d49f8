//! The finding about several applications that use one group id. Pure.
//!
//! The members also differ during a rolling deployment. But that rebalances the group at each step, so a
//! group is judged only once it has been calm for a while.
//!
//! Members seem to be of two applications if they differ in their topics or in their names. The names are the
//! words of a client id, such as `billing` in `app-billing-1`.
//!
//! - On one host, members differ if their first names do.
//! - On different hosts, a client id may be just the host's name. So members differ only if they share no
//!   name, and one of the ids is clearly no host's name: a library's default, an id whose first name is in
//!   the group id, an id that two hosts use, or the name of a pod of a Kubernetes deployment.
//! - If members with the same name differ in only some of their topics, a new version may be rolling out. The
//!   group is then reported only after the whole patience.

use std::collections::{BTreeSet, HashMap};

use super::{client, has_lasted};
use crate::diagnosis::Case;
use crate::diagnosis::finding::{Finding, Kind, Level};
use crate::diagnosis::wording::{listed, name};
use kavka_cluster_client::admin::group_members::GroupMember;
use kavka_cluster_client::admin::lag::GroupLag;

/// The assignor of Kafka Streams, which takes its group id from the application's id.
const STREAMS_ASSIGNOR: &str = "stream";
/// These words of a client id say nothing about its application.
const COMMON_WORDS: [&str; 7] = ["app", "client", "consumer", "kafka", "prod", "service", "worker"];
/// The client ids that libraries use if they are given none. Java's begins with `consumer-` and the group id.
const DEFAULT_IDS: [&str; 6] = ["rdkafka", "sarama", "kgo", "kafkajs", "kafka-python", "aiokafka"];
const VOWELS: [char; 5] = ['a', 'e', 'i', 'o', 'u'];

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
    let by_topics = members.iter().find(|other| {
        // A new version of an application may read a further topic, and a deployment may pause for a check.
        let may_be_newer = || {
            !one.subscription.is_disjoint(&other.subscription)
                && by_names(group, &[one, **other]).is_none()
                && !has_default_id(group, one)
        };
        one.subscription != other.subscription && (case.is_overdue(Some(calm_ms)) || !may_be_newer())
    });
    let (one, other) = match by_topics {
        Some(other) => (one, *other),
        None => by_names(group, &members)?,
    };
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
    Some(match by_topics {
        Some(_) => finding,
        None => finding.step("If they are one application, let their client ids begin with the same word."),
    })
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

/// Two members whose client ids name different applications. Many applications take their host's name as
/// the id, so names on different hosts count only if one of them cannot be that.
fn by_names<'a>(group: &GroupLag, members: &[&'a GroupMember]) -> Option<(&'a GroupMember, &'a GroupMember)> {
    let named = members.iter().map(|it| (*it, names_in(&it.client_id)));
    let named = Vec::from_iter(named.filter(|(_, names)| !names.is_empty()));
    let of_group = names_in(&group.group_id);
    let (mut first_by_host, mut host_by_id, mut certain) = (HashMap::new(), HashMap::new(), None);
    for (member, names) in &named {
        let (neighbour, name) = *first_by_host.entry(&member.host).or_insert((*member, &names[0]));
        if *name != names[0] {
            return Some((neighbour, *member));
        }
        let is_on_two_hosts = **host_by_id.entry(&member.client_id).or_insert(&member.host) != member.host;
        let is_chosen = has_default_id(group, member) || of_group.contains(&names[0]);
        if is_on_two_hosts || is_chosen || is_pod_of_deployment(&member.client_id) {
            certain.get_or_insert((*member, names));
        }
    }
    // The name of a site or a release may come first, as in `blue-billing` and `green-billing`.
    let (one, names) = certain?;
    let mut others = named.iter();
    let (other, _) = others.find(|(_, own)| !own.iter().any(|it| names.contains(it)))?;
    Some((one, *other))
}

/// Kubernetes appends a hash and five random characters to the name of a deployment.
fn is_pod_of_deployment(id: &str) -> bool {
    let parts = Vec::from_iter(id.rsplitn(3, '-'));
    matches!(parts[..], [random, hash, _] if random.len() == 5 && hash.len() > 5 && !hash.contains(VOWELS))
}

fn has_id_from_java(group: &GroupLag, member: &GroupMember) -> bool {
    let prefix = format!("consumer-{}-", group.group_id);
    member.client_id.starts_with(&prefix)
}

fn has_default_id(group: &GroupLag, member: &GroupMember) -> bool {
    has_id_from_java(group, member) || DEFAULT_IDS.iter().any(|it| member.client_id.starts_with(it))
}

/// The words of an id that can be names. The instances of one application differ in numbers, hashes and
/// random suffixes, of which those of Kubernetes have no vowels.
fn names_in(id: &str) -> Vec<String> {
    let id = id.to_lowercase();
    let words = id.split(|it: char| !it.is_alphanumeric());
    let words = words.map(|word| word.trim_end_matches(|it: char| it.is_ascii_digit()));
    let names = words.filter(|word| {
        word.len() > 2
            && word.chars().all(char::is_alphabetic)
            && word.contains(VOWELS)
            && !word.chars().all(|it| it.is_ascii_hexdigit())
            && !COMMON_WORDS.contains(word)
    });
    names.map(str::to_owned).collect()
}
