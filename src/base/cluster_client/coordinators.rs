//! Sends a request about many groups to their coordinators, and follows coordinators that move.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::{BoxFuture, join_all};

use super::{Cluster, ClusterError, ClusterResult, CoordinatorKind, Node, Route, check, text};
use kavka_protocol::messages::find_coordinator_response::Coordinator;
use kavka_protocol::messages::{FindCoordinatorRequest, FindCoordinatorResponse, GroupId};
use kavka_protocol::{ApiKey, ErrorCode, Request};

/// This bounds the size of a response, and the time for which a request occupies a coordinator.
const GROUPS_PER_ROUND: usize = 500;
/// Before Kafka 3.0, FindCoordinator takes one key.
const FIRST_VERSION_WITH_MANY_KEYS: i16 = 4;
pub(crate) const FIRST_OFFSET_FETCH_WITH_MANY_GROUPS: i16 = 8;

pub type ByGroup<T> = BTreeMap<String, ClusterResult<T>>;

impl Cluster {
    /// Each coordinator gets the request that `build` makes of its groups, and `read` splits its response.
    /// Each of `groups` has an entry in the result.
    /// The first argument of `build` is the request's version.
    pub(crate) async fn call_coordinators<R: Request, T>(
        &self,
        max_version: i16,
        groups: &[String],
        build: impl Fn(i16, Vec<GroupId>) -> R,
        read: impl Fn(R::Response, &Node) -> ByGroup<T>,
    ) -> ByGroup<T> {
        // `open` holds the groups without a final answer. Each attempt looks up their coordinators anew. If a
        // look-up fails or the time runs out, all groups that are still open get that error.
        let mut open: BTreeSet<&str> = groups.iter().map(String::as_str).collect();
        let (mut results, mut retry) = (ByGroup::new(), self.retry());
        let last_failure = 'attempts: loop {
            let mut failure = None;
            let to_ask: Vec<&str> = open.iter().copied().collect();
            for chunk in to_ask.chunks(GROUPS_PER_ROUND) {
                let answers = match self.ask_coordinators(max_version, chunk, &build, &read).await {
                    Ok(answers) => answers,
                    Err(error) => break 'attempts error,
                };
                for (group, answer) in answers {
                    match answer {
                        // The coordinator has moved, is loading or cannot be reached, so the group stays
                        // open.
                        Err(error) if error.is_misrouted() => failure = Some(error),
                        answer => {
                            open.remove(group.as_str());
                            results.insert(group, answer);
                        }
                    }
                }
            }
            let Some(failure) = failure else { return results };
            if let Err(timeout) = retry.pause(&failure).await {
                break timeout;
            }
        };
        let failed = |group: &str| (group.to_owned(), Err(last_failure.clone()));
        results.extend(open.into_iter().map(failed));
        results
    }

    /// Like [`Self::call_coordinators`], for a request that is about one group.
    pub(crate) async fn call_coordinator<R: Request, T>(
        &self,
        max_version: i16,
        group: &str,
        build: impl Fn(i16) -> R,
        read: impl Fn(R::Response) -> ClusterResult<T>,
    ) -> ClusterResult<T> {
        let groups = [group.to_owned()];
        let read = |response, _: &Node| ByGroup::from([(group.to_owned(), read(response))]);
        let results = self.call_coordinators(max_version, &groups, |version, _| build(version), read);
        take_group(&mut results.await, group)
    }

    /// It always asks, because a deposed coordinator that is cut off still answers with its old offsets. A
    /// commit cannot succeed there, so commits use what this has found.
    fn find_coordinators<'a>(&'a self, groups: &'a [&'a str]) -> BoxFuture<'a, ClusterResult<ByGroup<Node>>> {
        Box::pin(async move {
            let [first, others @ ..] = groups else {
                return Ok(ByGroup::new());
            };
            let request = |version| find_request(version, CoordinatorKind::Group, first, others);
            let response = self.call(Route::Any, request, Ok).await?;
            let lacks_others = has_one_answer(&response) && !others.is_empty();
            let mut found = nodes_of(&coordinators_in(response, first));
            if lacks_others {
                let request = |version: i16, index: usize| {
                    find_request(version, CoordinatorKind::Group, others[index], &[])
                };
                match self.send_each(i16::MAX, Route::Any, others.len(), request).await {
                    Ok(responses) => {
                        for (group, response) in others.iter().zip(responses) {
                            found.extend(nodes_of(&coordinators_in(response, group)));
                        }
                    }
                    Err(error) => found.extend(all_failed::<Node>(others, &error)),
                }
            }
            for (group, node) in &found {
                self.nodes
                    .lock()
                    .set_coordinator(CoordinatorKind::Group, group, node.clone().ok());
            }
            Ok(found)
        })
    }

    /// One attempt: looks up the coordinators of `groups`, and asks them all at once.
    async fn ask_coordinators<R: Request, T>(
        &self,
        max_version: i16,
        groups: &[&str],
        build: &impl Fn(i16, Vec<GroupId>) -> R,
        read: &impl Fn(R::Response, &Node) -> ByGroup<T>,
    ) -> ClusterResult<ByGroup<T>> {
        let mut found = self.find_coordinators(groups).await?;
        let mut answers = ByGroup::new();
        // Each coordinator with its groups, by node id.
        let mut by_node = BTreeMap::<i32, (Node, Vec<&str>)>::new();
        for &group in groups {
            match take_group(&mut found, group) {
                Ok(node) => {
                    let (_, its_groups) = by_node.entry(node.id).or_insert((node, Vec::new()));
                    its_groups.push(group);
                }
                Err(error) => {
                    answers.insert(group.to_owned(), Err(error));
                }
            }
        }
        let requests = by_node
            .values()
            .map(|(node, groups)| self.ask_coordinator(max_version, node, groups, build, read));
        answers.extend(join_all(requests).await.into_iter().flatten());
        Ok(answers)
    }

    /// Sends one request, or one for each group if the version takes no more.
    async fn ask_coordinator<R: Request, T>(
        &self,
        max_version: i16,
        node: &Node,
        groups: &[&str],
        build: &impl Fn(i16, Vec<GroupId>) -> R,
        read: &impl Fn(R::Response, &Node) -> ByGroup<T>,
    ) -> ByGroup<T> {
        let (route, mut asked) = (Route::Node(node.id), groups.len());
        let mut takes_one = false;
        let request = |version: i16| {
            takes_one = R::KEY == ApiKey::OffsetFetch.code() && version < FIRST_OFFSET_FETCH_WITH_MANY_GROUPS;
            if takes_one {
                asked = 1;
            }
            build(
                version,
                groups[..asked].iter().map(|group| GroupId(text(group))).collect(),
            )
        };
        let mut results = match self.send_once(max_version, route, request).await {
            Ok(response) => read(response, node),
            Err(error) => return all_failed(groups, &error),
        };
        let mut answers = ByGroup::<T>::new();
        for &group in &groups[..asked] {
            // A response for one group does not name it.
            let name = if takes_one { "" } else { group };
            answers.insert(group.to_owned(), take_group(&mut results, name));
        }
        let others = &groups[asked..];
        if R::KEY == ApiKey::OffsetFetch.code() && !others.is_empty() {
            let request = |version: i16, index: usize| build(version, vec![GroupId(text(others[index]))]);
            let max_version = FIRST_OFFSET_FETCH_WITH_MANY_GROUPS - 1;
            match self.send_each(max_version, route, others.len(), request).await {
                Ok(responses) => {
                    for (&group, response) in others.iter().zip(responses) {
                        answers.insert(group.to_owned(), take_group(&mut read(response, node), ""));
                    }
                }
                Err(error) => answers.extend(all_failed::<T>(others, &error)),
            }
        }
        answers
    }
}

fn all_failed<T>(groups: &[&str], error: &ClusterError) -> ByGroup<T> {
    let mut results = ByGroup::<T>::new();
    for &group in groups {
        results.insert(group.to_owned(), Err(error.clone()));
    }
    results
}

pub fn take_group<T>(results: &mut ByGroup<T>, group: &str) -> ClusterResult<T> {
    let left_out = || ClusterError::left_out(format_args!("the group {group}"));
    results.remove(group).ok_or_else(left_out)?
}

/// Asks about `first`, and also about `others` if the version can.
pub(super) fn find_request(
    version: i16,
    kind: CoordinatorKind,
    first: &str,
    others: &[&str],
) -> FindCoordinatorRequest {
    let request = FindCoordinatorRequest::default().with_key_type(kind as i8);
    if version < FIRST_VERSION_WITH_MANY_KEYS {
        return request.with_key(text(first));
    }
    request.with_coordinator_keys([first].iter().chain(others).map(|key| text(key)).collect())
}

/// An old version has its only answer at the top, and does not repeat the key.
fn has_one_answer(response: &FindCoordinatorResponse) -> bool {
    response.error_code != 0 || response.port != 0
}

pub(super) fn coordinators_in(response: FindCoordinatorResponse, first_key: &str) -> Vec<Coordinator> {
    if !has_one_answer(&response) {
        return response.coordinators;
    }
    let only = Coordinator::default()
        .with_key(text(first_key))
        .with_node_id(response.node_id)
        .with_host(response.host)
        .with_port(response.port)
        .with_error_code(response.error_code)
        .with_error_message(response.error_message);
    vec![only]
}

fn nodes_of(coordinators: &[Coordinator]) -> ByGroup<Node> {
    let found = coordinators.iter().map(|it| {
        let node = match check(it.error_code, None) {
            Ok(()) => Node::new(it.node_id, &it.host, it.port, None),
            Err(error) if error.code() == ErrorCode::GroupAuthorizationFailed => {
                let message = format!(
                    "FindCoordinator request for groupId `CoordinatorKey(idValue='{}', type=GROUP)` failed \
                     due to authorization failure",
                    it.key.as_str()
                );
                Err(ClusterError::api(error.code(), message))
            }
            Err(error) => Err(error),
        };
        (it.key.to_string(), node)
    });
    found.collect()
}
