//! Finds the parts of an ACL that cannot match what their author meant. Pure.
//!
//! kavka's own commands refuse these mistakes. A node stores such an ACL as Kafka does, because Kafka's tools
//! and operators send it, and names it in `kavka status`.

use core::net::IpAddr;

use super::entry::{AccessControlEntry, ResourceType, WILDCARD};
use super::host::{HostPattern, as_java_prints};
use kavka_config::topic_guards::spelling::{Misspelling, Names, check_entry, entry_for, is_pattern};

impl AccessControlEntry {
    /// Returns a sentence or two for each of the name, the principal and the host that has a mistake.
    pub fn mistakes(&self) -> impl Iterator<Item = String> {
        self.mistake_in_name()
            .into_iter()
            .chain(self.mistakes_in_client())
    }

    /// Those of the principal and the host.
    pub fn mistakes_in_client(&self) -> impl Iterator<Item = String> {
        in_principal(&self.principal)
            .into_iter()
            .chain(in_host(&self.host))
    }

    /// Checks `entry` as a name, or a prefix with `*` after it, for this ACL's type of resource.
    pub fn check_entry(&self, entry: &str) -> Result<(), Misspelling> {
        let is_topic = self.resource_type == ResourceType::Topic as i8;
        check_entry(entry, if is_topic { Names::Topics } else { Names::Free })
    }

    fn mistake_in_name(&self) -> Option<String> {
        let name = &*self.resource_name;
        let (kind, entry) = match self.is_literal() {
            true => ("literal name", name.to_owned()),
            false => ("prefix", format!("{name}*")),
        };
        let has_star = name.contains(WILDCARD);
        if self.is_wildcard() || (!has_star && self.check_entry(&entry).is_ok()) {
            return None;
        }
        let meant = match has_star {
            true if self.check_entry(name).is_ok() => Some(name.to_owned()),
            true => entry_for(name),
            false => entry_for(&entry).filter(|meant| *meant != entry),
        };
        let advice = match meant.as_deref().map(|it| (it, it.strip_suffix(WILDCARD))) {
            Some((WILDCARD, _)) => " Only the literal name * stands for all.".to_owned(),
            Some((_, Some(prefix))) => format!(" Use the pattern type prefixed with the name {prefix:?}."),
            Some((name, None)) => format!(" Use the literal name {name:?}."),
            None => String::new(),
        };
        Some(if has_star {
            format!("In the {kind} {name:?}, a star matches only a star.{advice}")
        } else if meant.is_none() && self.resource_type == ResourceType::Topic as i8 {
            format!("No topic can have the name {name:?}, so this ACL never matches.")
        } else {
            format!("The {kind} {name:?} is not read as a regular expression.{advice}")
        })
    }
}

fn in_principal(principal: &str) -> Option<String> {
    let (principal_type, name) = principal.split_once(':')?;
    let cause = if principal_type != "User" {
        "the type of a client's principal is User, in just this spelling"
    } else if name.is_empty() || name.trim() != name {
        "its name is empty, or begins or ends with a blank"
    } else if name.split([',', ';', ' ']).any(|it| it.starts_with("User:"))
        || (name.contains(',') && !name.contains('='))
    {
        // The name of a certificate has commas too, as in `CN=app,O=shop`.
        "an ACL has one principal, so each needs ACLs of its own"
    } else if name != WILDCARD && is_pattern(name) {
        "a principal is no pattern, and a star stands for all users only in User:*"
    } else {
        return None;
    };
    Some(format!(
        "The principal {principal:?} matches no client, because {cause}."
    ))
}

fn in_host(host: &str) -> Option<String> {
    if !matches!(HostPattern::of(host), HostPattern::Nobody) {
        return None;
    }
    let advice = match host.parse() {
        Ok(IpAddr::V6(address)) => format!("Write it as {}.", as_java_prints(address)),
        _ => "Give an IP address, a range such as 10.0.0.0/8, or *. Names are not resolved.".to_owned(),
    };
    Some(format!("The host {host:?} matches no client. {advice}"))
}

#[cfg(test)]
mod mistakes_test {
    use super::*;
    use crate::acl::codes::{ALL_OPERATIONS, DENY, LITERAL, PREFIXED};

    #[test]
    fn only_parts_that_cannot_match_are_named() {
        for (pattern_type, name, principal, host, expected) in [
            (LITERAL, "*", "User:*", "*", ""),
            (PREFIXED, "orders.", "User:CN=*.example.com", "10.0.0.0/8", ""),
            (PREFIXED, "_", "User:CN=app,O=shop", "0:0:0:0:0:0:0:1", ""),
            (
                PREFIXED,
                "cards-.",
                "User:ada",
                "*",
                "prefixed with the name \"cards-\".",
            ),
            (
                LITERAL,
                "cards-.*",
                "User:ada",
                "*",
                "prefixed with the name \"cards-\".",
            ),
            (
                LITERAL,
                "com.example.*",
                "User:ada",
                "*",
                "prefixed with the name \"com.example.\".",
            ),
            (LITERAL, "a", "User:a,User:b", "*", "ACLs of its own."),
            (LITERAL, "a", "User:ext-.+", "*", "only in User:*."),
            (
                PREFIXED,
                "*",
                "User:ada",
                "*",
                "Only the literal name * stands for all.",
            ),
            (
                LITERAL,
                "orders*",
                "User:ada",
                "*",
                "prefixed with the name \"orders\".",
            ),
            (
                PREFIXED,
                "orders*",
                "User:ada",
                "*",
                "prefixed with the name \"orders\".",
            ),
            (LITERAL, "a,b", "User:ada", "*", "never matches."),
            (LITERAL, "a", "user:bob", "*", "in just this spelling."),
            (LITERAL, "a", "User: bob", "*", "with a blank."),
            (LITERAL, "a", "User:app-*", "*", "only in User:*."),
            (
                LITERAL,
                "a",
                "User:ada",
                "app.example.com",
                "Names are not resolved.",
            ),
            (LITERAL, "a", "User:ada", "::1", "Write it as 0:0:0:0:0:0:0:1."),
        ] {
            let acl = AccessControlEntry {
                resource_type: ResourceType::Topic as i8,
                resource_name: name.into(),
                pattern_type,
                principal: principal.into(),
                host: host.into(),
                operation: ALL_OPERATIONS,
                permission_type: DENY,
            };
            let found = String::from_iter(acl.mistakes());
            assert!(
                found.ends_with(expected) && found.is_empty() == expected.is_empty(),
                "{acl:?}: {found}"
            );
        }
    }
}
