//! The stock tools for ACLs and delegation tokens.
//!
//! ```text
//! acls                 the tool
//! acl_selection        the resources and ACLs that its flags describe
//! acl_text             ACLs in text and in JSON
//! delegation_tokens    the tool
//! ```

mod acl_selection;
mod acl_text;
mod acls;
mod delegation_tokens;

use kavka_cluster_client::text;
use kavka_security::Principal;
use kavka_shell::{Flags, Tool, ToolResult, fail};

pub const TOOLS: &[Tool] = &[acls::TOOL, delegation_tokens::TOOL];

/// Reads the values of a flag such as `--allow-principal User:alice`.
fn principals(flags: &Flags, name: &str) -> ToolResult<Vec<Principal>> {
    let parse = |typed: &str| match typed.split_once(':') {
        Some((principal_type, name)) => Ok(Principal {
            principal_type: text(principal_type),
            name: text(name),
            is_token_authenticated: false,
        }),
        None => fail!("expected a string in format principalType:principalName but got {typed}"),
    };
    flags
        .texts(name)
        .iter()
        .map(|typed| parse(typed.trim()))
        .collect()
}
