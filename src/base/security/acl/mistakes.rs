//! Finds the parts of an ACL that cannot match what their author meant. Pure.
//!
//! Kafka stores an ACL even if it has these mistakes.

use core::net::IpAddr;

use super::entry::{AccessControlEntry, ResourceType, WILDCARD};
use super::host::{HostPattern, as_java_prints};

impl AccessControlEntry {
    /// Returns a sentence or two for each of the name, the principal and the host that has a mistake.
    pub fn mistakes(&self) -> impl Iterator<Item = String> {
        let mistakes = [
            self.mistake_in_name(),
            in_principal(&self.principal),
            in_host(&self.host),
        ];
        mistakes.into_iter().flatten()
    }

    fn mistake_in_name(&self) -> Option<String> {
        if self.is_wildcard() {
            return None;
        }
        let name = &*self.resource_name;
        let is_topic = self.resource_type == ResourceType::Topic as i8;
        let is_legal = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
        let Some(star) = name.find(WILDCARD) else {
            let is_impossible = is_topic && !name.chars().all(is_legal);
            return is_impossible
                .then(|| format!("No topic can have the name {name:?}, so this ACL never matches."));
        };
        let advice = match star {
            0 => "Only the literal name * stands for all.".to_owned(),
            _ => format!("Use the pattern type prefixed with the name {:?}.", &name[..star]),
        };
        let kind = if self.is_literal() {
            "literal name"
        } else {
            "prefix"
        };
        Some(format!(
            "In the {kind} {name:?}, a star matches only a star. {advice}"
        ))
    }
}

fn in_principal(principal: &str) -> Option<String> {
    let (principal_type, name) = principal.split_once(':')?;
    let cause = if principal_type != "User" {
        "the type of a client's principal is User, in just this spelling"
    } else if name.is_empty() || name.trim() != name {
        "its name is empty, or begins or ends with a blank"
    } else if name != WILDCARD && name.ends_with(WILDCARD) {
        // A star elsewhere in the name is no mistake, as in the certificate name `CN=*.example.com`.
        "a star stands for all users only in User:*"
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
            (PREFIXED, ".", "User:ada", "0:0:0:0:0:0:0:1", ""),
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
