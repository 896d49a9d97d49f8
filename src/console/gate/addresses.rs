//! Keeps a browser from gaining permissions by the console's address.
//!
//! The brokers see the address of the console, and not that of the browser. So the console serves a browser
//! on another machine only while neither an ACL of its user nor a limit on connections is evaded that way.
//!
//! A console either runs inside a node (`console.node`), whose ACLs and limits it can see, or on its own.

use super::{Browser, Entrance, Session};
use crate::cluster_client::Cluster;
use crate::console::reply::{ConsoleResult, Problem};
use crate::console::server::Console;
use crate::protocol::ErrorCode;
use crate::security::Principal;
use crate::security::acl::relay::{could_be_evaded, filters_of_principal};

const REMEDY: &str = "Use the tools from your machine, or run `kavka console` there.";

/// A limit of 0 is how Kafka keeps addresses out altogether. Outside of a node, the limits are not known.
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

pub(crate) async fn check_acls(
    console: &Console,
    session: &Session,
    cluster: &Cluster,
    browser: Browser,
) -> ConsoleResult<()> {
    let address = match browser {
        Browser::OnThisMachine => return Ok(()),
        // A console with a token acts with the login of the person who started it. Whoever has the token is
        // that person, or was given it by them.
        _ if matches!(console.entrance, Entrance::Token(_)) => return Ok(()),
        Browser::At(address) => Some(address),
        Browser::BehindProxy => None,
    };
    let user = session
        .user
        .clone()
        .map_or_else(Principal::anonymous, Principal::user);
    let principal = format!("{}:{}", user.principal_type, user.name);
    for filter in filters_of_principal(&principal) {
        let depends_on_address = match &console.node {
            Some(node) if node.authorizer.as_ref().is_some_and(|it| it.is_super_user(&user)) => false,
            Some(node) => node
                .observation
                .has_acl(filter, &|acl| could_be_evaded(acl, address)),
            None => match cluster.describe_acls(filter).await {
                Ok(acls) => acls.iter().any(|acl| could_be_evaded(acl, address)),
                Err(error) if error.code() == ErrorCode::SecurityDisabled => false,
                Err(error) if error.code() == ErrorCode::ClusterAuthorizationFailed => {
                    return Err(Problem::denied(format!(
                        "Your user may not describe ACLs, which needs Describe on the cluster. So this console \
                         cannot tell whether its address would give you permissions that yours does not. {REMEDY}"
                    )));
                }
                Err(error) => return Err(error.into()),
            },
        };
        if depends_on_address {
            return Err(Problem::denied(format!(
                "An ACL of your user names a host, and the brokers would see the address of the console instead \
                 of yours. {REMEDY}"
            )));
        }
    }
    Ok(())
}
