//! Names the permission for whose lack a broker has refused a request. Pure.
//!
//! A broker tells only the kind of the resource, so each call says what it needs. It may name only a resource
//! that the user has named or may see.

use std::borrow::Borrow;

use crate::cluster_client::ClusterError;
use crate::console::reply::{ConsoleResult, Problem};
use crate::protocol::ErrorCode;
use crate::security::acl::AclOperation;

/// A permission that a request needs.
#[derive(Debug, Clone, Copy)]
pub(super) enum Need<'a> {
    Cluster(AclOperation),
    Topic(AclOperation, &'a str),
    /// The broker does not tell which topic it is. The text completes "on a topic that".
    SomeTopic(AclOperation, &'a str),
    Group(AclOperation, &'a str),
    TransactionalId(AclOperation, &'a str),
}

impl Need<'_> {
    /// The permission in words, if this code refuses it.
    fn refused_by(self, code: ErrorCode) -> Option<String> {
        let (refusal, operation, resource) = match self {
            Self::Cluster(it) => (
                ErrorCode::ClusterAuthorizationFailed,
                it,
                "the cluster".to_owned(),
            ),
            Self::Topic(it, name) => (
                ErrorCode::TopicAuthorizationFailed,
                it,
                format!("the topic {name}"),
            ),
            Self::SomeTopic(it, which) => (
                ErrorCode::TopicAuthorizationFailed,
                it,
                format!("a topic that {which}"),
            ),
            Self::Group(it, id) => (ErrorCode::GroupAuthorizationFailed, it, format!("the group {id}")),
            Self::TransactionalId(it, id) => (
                ErrorCode::TransactionalIdAuthorizationFailed,
                it,
                format!("the transactional id {id}"),
            ),
        };
        (code == refusal).then(|| format!("{operation:?} on {resource}"))
    }
}

/// The problem of a request that has these needs, at most one for each kind of resource.
pub(super) fn problem(error: &ClusterError, needs: &[Need<'_>]) -> Problem {
    match needs.iter().find_map(|need| need.refused_by(error.code())) {
        Some(permission) => Problem::denied(format!("Your user lacks a permission for this: {permission}.")),
        None => error.into(),
    }
}

pub(super) trait Needing<T> {
    /// Turns the error into its [`problem`].
    fn needing(self, needs: &[Need<'_>]) -> ConsoleResult<T>;
}

impl<T, E: Borrow<ClusterError>> Needing<T> for Result<T, E> {
    fn needing(self, needs: &[Need<'_>]) -> ConsoleResult<T> {
        self.map_err(|error| problem(error.borrow(), needs))
    }
}
