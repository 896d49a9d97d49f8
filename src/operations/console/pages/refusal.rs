//! Names the permission for whose lack a broker has refused a request. Pure.
//!
//! A broker's error code tells only the kind of the resource. So the caller lists the permissions that its
//! request needs. The message shows their names, so a caller may list only resources that the user has named
//! or may see.

use std::borrow::Borrow;

use crate::reply::{ConsoleResult, Problem};
use kavka_cluster_client::ClusterError;
use kavka_protocol::ErrorCode;
use kavka_security::acl::AclOperation;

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
            Self::Cluster(operation) => (
                ErrorCode::ClusterAuthorizationFailed,
                operation,
                "the cluster".to_owned(),
            ),
            Self::Topic(operation, name) => (
                ErrorCode::TopicAuthorizationFailed,
                operation,
                format!("the topic {name}"),
            ),
            Self::SomeTopic(operation, which) => (
                ErrorCode::TopicAuthorizationFailed,
                operation,
                format!("a topic that {which}"),
            ),
            Self::Group(operation, id) => (
                ErrorCode::GroupAuthorizationFailed,
                operation,
                format!("the group {id}"),
            ),
            Self::TransactionalId(operation, id) => (
                ErrorCode::TransactionalIdAuthorizationFailed,
                operation,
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

pub(super) trait ExplainDenial<T> {
    /// Turns the error into its [`problem`], which names the one of `needs` that a broker has denied.
    fn explain_denial(self, needs: &[Need<'_>]) -> ConsoleResult<T>;
}

impl<T, E: Borrow<ClusterError>> ExplainDenial<T> for Result<T, E> {
    fn explain_denial(self, needs: &[Need<'_>]) -> ConsoleResult<T> {
        self.map_err(|error| problem(error.borrow(), needs))
    }
}
