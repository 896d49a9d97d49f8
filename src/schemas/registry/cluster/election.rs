//! The rules by which the instances of a registry choose their writer, as Confluent's do. Pure.
//!
//! They form a classic group. Each sends its identity as JSON. The group's leader picks the eligible member
//! with the lowest URL, and assigns that choice to all.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::json;
use kavka_concepts::node_report::REGISTRY_CLIENT_ID;

/// The version of the group's JSON. Karapace, another registry, sends 2 and goes by other rules.
const VERSION: i64 = 1;
// The values of `error` in an assignment.
const NO_ERROR: i64 = 0;
const DUPLICATE_URLS: i64 = 1;

/// Where other instances reach this one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub host: String,
    pub port: u16,
    #[serde(rename = "master_eligibility")]
    pub is_eligible: bool,
    pub scheme: String,
}

impl Identity {
    pub(super) fn to_metadata(&self) -> String {
        let mut metadata = json!(self);
        metadata["version"] = VERSION.into();
        metadata.to_string()
    }

    /// Returns `None` for a member that kavka does not understand.
    pub(crate) fn of(metadata: &Value) -> Option<Self> {
        let identity = Self::deserialize(metadata).ok()?;
        let is_host = identity
            .host
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || ".-_:[]".contains(letter));
        let is_url = is_host && ["http", "https"].contains(&identity.scheme.as_str());
        (metadata["version"] == VERSION && is_url).then_some(identity)
    }

    pub(crate) fn url(&self) -> String {
        let Self {
            scheme, host, port, ..
        } = self;
        let is_bare_ipv6 = host.contains(':') && !host.starts_with('[');
        match is_bare_ipv6 {
            true => format!("{scheme}://[{host}]:{port}"),
            false => format!("{scheme}://{host}:{port}"),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Writer {
    This,
    Other {
        url: String,
        is_kavka: bool,
    },
    /// This instance only reads, for this reason.
    Nobody(&'static str),
}

struct EligibleMember<'a> {
    /// This is `None` if kavka does not understand the member.
    url: Option<String>,
    id: &'a str,
    metadata: Value,
}

/// The assignment for all, given each member's id and metadata. If the group has eligible members that kavka
/// does not understand, one of those is chosen, so that a former registry goes on writing until it is gone.
pub(super) fn assignment(members: &[(&str, &[u8])]) -> String {
    let mut eligible = Vec::new();
    for &(id, metadata) in members {
        let metadata: Value = json::parse(metadata).unwrap_or_default();
        let has_declined = metadata["master_eligibility"] == false;
        if !has_declined {
            let url = Identity::of(&metadata).map(|identity| identity.url());
            eligible.push(EligibleMember { url, id, metadata });
        }
    }
    // `None` sorts before every URL, so a member that is not understood wins.
    let chosen = eligible
        .iter()
        .min_by(|one, other| (&one.url, one.id).cmp(&(&other.url, other.id)));
    let id = chosen.map(|member| member.id);
    let identity = chosen.map(|member| &member.metadata);
    json!({ "error": NO_ERROR, "master": id, "master_identity": identity, "version": VERSION }).to_string()
}

pub(super) fn writer_in(assignment: &[u8], own_member_id: &str) -> Writer {
    let assignment: Value = json::parse(assignment).unwrap_or_default();
    let (id, identity) = (
        assignment["master"].as_str(),
        Identity::of(&assignment["master_identity"]),
    );
    match (assignment["error"].as_i64(), id, identity) {
        (Some(NO_ERROR), Some(id), _) if id == own_member_id => Writer::This,
        (Some(NO_ERROR), Some(id), Some(identity)) => Writer::Other {
            url: identity.url(),
            // A member's id begins with its client id.
            is_kavka: id.starts_with(REGISTRY_CLIENT_ID),
        },
        (Some(NO_ERROR), None, _) => Writer::Nobody("no instance is eligible"),
        (Some(DUPLICATE_URLS), ..) => Writer::Nobody("two instances have the same URL"),
        _ => Writer::Nobody("the group has a registry that kavka does not understand, such as Karapace"),
    }
}

#[cfg(test)]
mod election_test {
    use super::*;

    fn writer_among(members: &[(&str, &str, bool, i64)]) -> Writer {
        let metadata = |(_, host, is_eligible, version): &(&str, &str, bool, i64)| json!({ "host": host, "port": 8081, "master_eligibility": is_eligible, "scheme": "http", "version": version });
        let texts = Vec::from_iter(members.iter().map(|member| metadata(member).to_string()));
        let members = Vec::from_iter(
            members
                .iter()
                .zip(&texts)
                .map(|(member, text)| (member.0, text.as_bytes())),
        );
        writer_in(assignment(&members).as_bytes(), "own")
    }

    #[test]
    fn eligible_member_with_the_lowest_url_writes_unless_one_is_not_understood() {
        let own = ("own", "b", true, 1);
        assert_eq!(
            writer_among(&[("sr-1", "c", true, 1), own, ("sr-2", "a", false, 1)]),
            Writer::This
        );
        for (id, is_kavka) in [("sr-1", false), ("kavka-schema-registry-1", true)] {
            let url = "http://[::1]:8081".to_owned();
            assert_eq!(
                writer_among(&[own, (id, "::1", true, 1)]),
                Writer::Other { url, is_kavka }
            );
        }
        for other in [("karapace", "z", true, 2), ("sr-1", "a/b?", true, 1)] {
            assert!(
                matches!(writer_among(&[own, other]), Writer::Nobody(reason) if reason.contains("not understand"))
            );
        }
        assert_eq!(
            writer_among(&[("own", "b", false, 1)]),
            Writer::Nobody("no instance is eligible")
        );
    }
}
