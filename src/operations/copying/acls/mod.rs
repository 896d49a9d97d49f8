//! What a mirror and a restore do alike with ACLs.
//!
//! ```text
//! rules    decides which ACLs the destination should have (pure)
//! guards   keeps them from harming the destination
//! order    creates and deletes them so that no topic is ever more open than it should be
//! ```
//!
//! A *wide* ACL has a prefix or the wildcard. It would also apply to topics that the destination gets later,
//! so it is *narrowed*: each copied topic or group that it matches gets a literal one.

pub mod guards;
pub mod order;
pub mod rules;

use std::collections::BTreeSet;

use kavka_security::acl::{AccessControlEntry, codes};
use kavka_shell::acl_names;

pub const ACLS_AT_ONCE: usize = 1000;

pub fn resource_of(acl: &AccessControlEntry) -> String {
    let star = if acl.pattern_type == codes::PREFIXED {
        "*"
    } else {
        ""
    };
    format!(
        "{} {}{star}",
        acl_names::resource_type_name(acl.resource_type),
        acl.resource_name
    )
}

pub fn resources_of<'a>(acls: impl Iterator<Item = &'a AccessControlEntry>) -> BTreeSet<String> {
    acls.map(resource_of).collect()
}
