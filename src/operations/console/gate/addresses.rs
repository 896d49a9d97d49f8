//! Keeps a browser from gaining permissions by the console's address.
//!
//! The brokers see the address of the console, and not that of the browser. So the console serves a browser
//! on another machine only while neither an ACL of its user nor a limit on connections is evaded that way.
//!
//! A console either runs inside a node (`console.node`), whose ACLs and limits it can see, or on its own.

use std::net::IpAddr;

use super::{Browser, Entrance, Session};
use crate::reply::{ConsoleResult, Problem};
use crate::server::Console;
use kavka_cluster_client::Cluster;
use kavka_protocol::ErrorCode;
use kavka_security::Principal;
use kavka_security::acl::AclFilter;
use kavka_security::acl::relay::{could_be_evaded, filters_of_principal};

const REMEDY: &str = "Use the tools from your machine, or run `kavka console` there.";

/// Refuses a browser whose address the node may keep out altogether, by a limit of 0 connections. A console
/// on its own does not know the limits, and refuses nobody.
pub(crate) fn check_connection_limits(console: &Console, browser: Browser) -> ConsoleResult<()> {
    let address = match browser {
        Browser::OnThisMachine => return Ok(()),
        Browser::At(address) => Some(address),
        Browser::BehindProxy => None,
    };
    match &console.node {
        Some(node) if node.observation.may_shut_out(address) => Err(Problem::denied(
            "This broker takes no connections from some addresses (max.connections.per.ip), and yours may be \
             one of them.",
        )),
        _ => Ok(()),
    }
}

/// Refuses a browser whose user could have more permissions from the console's address than from its own.
pub(crate) async fn check_acls(
    console: &Console,
    session: &Session,
    cluster: &Cluster,
    browser: Browser,
) -> ConsoleResult<()> {
    // A console with a token acts with the login of the person who started it. Whoever has the token is that
    // person, or was given it by them.
    if matches!(console.entrance, Entrance::Token(_)) {
        return Ok(());
    }
    let address = match browser {
        Browser::OnThisMachine => return Ok(()),
        Browser::At(address) => Some(address),
        Browser::BehindProxy => None,
    };
    let user = session
        .user
        .clone()
        .map_or_else(Principal::anonymous, Principal::user);
    let principal = format!("{}:{}", user.principal_type, user.name);
    let filters = filters_of_principal(&principal);
    if session
        .tokens
        .as_ref()
        .is_some_and(|tokens| !tokens.is_principal_known.get())
    {
        let of_anybody = AclFilter {
            principal: None,
            ..filters[0]
        };
        if has_evadable_acl(console, cluster, &user, of_anybody, address).await? {
            return Err(Problem::denied(format!(
                "An ACL names a host, and these brokers do not say whether it is one of your user. They would \
                 see the address of the console instead of yours. {REMEDY}"
            )));
        }
        return Ok(());
    }
    for filter in filters {
        if has_evadable_acl(console, cluster, &user, filter, address).await? {
            return Err(Problem::denied(format!(
                "An ACL of your user names a host, and the brokers would see the address of the console instead \
                 of yours. {REMEDY}"
            )));
        }
    }
    Ok(())
}

/// True if an ACL that matches `filter` could be evaded: it denies for certain hosts, or allows only for
/// hosts that may not include the browser's. `address` is the browser's, if it is known.
async fn has_evadable_acl(
    console: &Console,
    cluster: &Cluster,
    user: &Principal,
    filter: AclFilter<'_>,
    address: Option<IpAddr>,
) -> ConsoleResult<bool> {
    if let Some(node) = &console.node {
        // No ACL applies to a super user.
        if node
            .authorizer
            .as_ref()
            .is_some_and(|authorizer| authorizer.is_super_user(user))
        {
            return Ok(false);
        }
        return Ok(node
            .observation
            .has_acl(filter, &|acl| could_be_evaded(acl, address)));
    }
    match cluster.describe_acls(filter).await {
        Ok(acls) => Ok(acls.iter().any(|acl| could_be_evaded(acl, address))),
        Err(error) if error.code() == ErrorCode::SecurityDisabled => Ok(false),
        Err(error) if error.code() == ErrorCode::ClusterAuthorizationFailed => Err(Problem::denied(format!(
            "Your user may not describe ACLs, which needs Describe on the cluster. So this console \
             cannot tell whether its address would give you permissions that yours does not. {REMEDY}"
        ))),
        Err(error) => Err(error.into()),
    }
}
