//! Sends a request about many groups to their coordinators, and follows coordinators that move.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;

use super::{Cluster, ClusterError, ClusterResult, Node, Route, check, text};
use kavka_collections::stable_sort::CollectByInsert;
use kavka_protocol::messages::{FindCoordinatorRequest, FindCoordinatorResponse, GroupId};
use kavka_protocol::{ErrorCode, Request};

/// This bounds the size of a response, and the time for which a request occupies a coordinator.
const GROUPS_PER_ROUND: usize = 500;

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
        let mut open: BTreeSet<&str> = groups.iter().map(String::as_str).collect_by_insert();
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

    /// One attempt: looks up the coordinators of `groups`, and asks them all at once.
    async fn ask_coordinators<R: Request, T>(
        &self,
        max_version: i16,
        groups: &[&str],
        build: &impl Fn(i16, Vec<GroupId>) -> R,
        read: &impl Fn(R::Response, &Node) -> ByGroup<T>,
    ) -> ClusterResult<ByGroup<T>> {
        let keys = || groups.iter().map(|group| text(group)).collect();
        let request = |_| FindCoordinatorRequest::default().with_coordinator_keys(keys());
        let mut found = coordinators_of(&self.call(Route::Any, request, Ok).await?);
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
        let requests = by_node.values().map(|(node, groups)| {
            let ids = groups.iter().map(|group| GroupId(text(group))).collect();
            self.send_once(max_version, Route::Node(node.id), |version| build(version, ids))
        });
        let responses = join_all(requests).await;
        for ((node, groups), response) in by_node.values().zip(responses) {
            let mut results = response.map(|response| read(response, node));
            for group in groups {
                let answer = match &mut results {
                    Ok(results) => take_group(results, group),
                    Err(error) => Err(error.clone()),
                };
                answers.insert((*group).to_owned(), answer);
            }
        }
        Ok(answers)
    }
}

pub fn take_group<T>(results: &mut ByGroup<T>, group: &str) -> ClusterResult<T> {
    let left_out = || ClusterError::left_out(format_args!("the group {group}"));
    results.remove(group).ok_or_else(left_out)?
}

fn coordinators_of(response: &FindCoordinatorResponse) -> ByGroup<Node> {
    let found = response.coordinators.iter().map(|it| {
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
