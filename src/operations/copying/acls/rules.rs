//! Decides which ACLs the destination should have, and where they apply. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::{CopyResult, refuse};
use kavka_cluster_client::mirror_state::STATE_TOPIC;
use kavka_security::acl::{AccessControlEntry, AclOperation, ResourceType, codes};

pub const TOPIC: i8 = ResourceType::Topic as i8;
pub const GROUP: i8 = ResourceType::Group as i8;
pub const CLUSTER: i8 = ResourceType::Cluster as i8;
pub const EVERYBODY: &str = "User:*";
/// Each takes memory in the copier and in every node.
const NARROWED_MAX: usize = 50_000;

pub type Acls = BTreeSet<AccessControlEntry>;
/// The ACLs that mirrors have made, each with the mirrors that need it.
pub type Owners = BTreeMap<AccessControlEntry, Vec<String>>;
/// The types and names of topics and groups.
pub type Resources = BTreeSet<(i8, Arc<str>)>;

/// A group is in the set of each of its topics.
#[derive(Default)]
pub struct Reach {
    pub followed: Resources,
    /// Their ACLs stay as they are for now, as those of a stopped topic do.
    pub paused: Resources,
    pub promoted: Resources,
}

pub fn allows(acl: &AccessControlEntry) -> bool {
    acl.permission_type == codes::ALLOW
}

pub fn is_wide(acl: &AccessControlEntry) -> bool {
    acl.pattern_type == codes::PREFIXED || &*acl.resource_name == "*"
}

pub fn denies(acl: &AccessControlEntry, operation: AclOperation) -> bool {
    !allows(acl) && [codes::ALL_OPERATIONS, operation as i8].contains(&acl.operation)
}

/// One literal ACL for each of the resources to which `acl` applies.
pub fn narrowed(acl: &AccessControlEntry, resources: &Resources) -> impl Iterator<Item = AccessControlEntry> {
    let is_wildcard = is_wide(acl) && acl.pattern_type != codes::PREFIXED;
    let start = if is_wildcard {
        "".into()
    } else {
        acl.resource_name.clone()
    };
    resources
        .range((acl.resource_type, start.clone())..)
        .take_while(move |(kind, name)| {
            *kind == acl.resource_type && (*name == start || is_wide(acl) && name.starts_with(&*start))
        })
        // A group can have these names. The first would make a wildcard, and no ACL can have the second.
        .filter(|(_, name)| !["*", ""].contains(&&**name))
        .map(|(_, name)| AccessControlEntry {
            resource_name: name.clone(),
            pattern_type: codes::LITERAL,
            ..acl.clone()
        })
}

pub fn touches(acl: &AccessControlEntry, resources: &Resources) -> bool {
    narrowed(acl, resources).next().is_some()
}

pub fn topics_named<'a>(names: impl IntoIterator<Item = &'a String>) -> Resources {
    names
        .into_iter()
        .map(|name| (TOPIC, name.as_str().into()))
        .collect()
}

/// The topics among `resources` to which one of the ACLs applies.
pub fn topics_under<'a>(
    acls: impl IntoIterator<Item = &'a AccessControlEntry>,
    resources: &Resources,
) -> BTreeSet<String> {
    // Many users may have an ACL on one wildcard, which is expanded only once.
    let mut patterns = BTreeSet::new();
    acls.into_iter()
        .filter(|acl| {
            acl.resource_type == TOPIC && patterns.insert((acl.pattern_type, acl.resource_name.clone()))
        })
        .flat_map(|acl| narrowed(acl, resources))
        .map(|acl| acl.resource_name.to_string())
        .collect()
}

/// True if there can be a resource to which both apply.
pub(super) fn overlap(one: &AccessControlEntry, other: &AccessControlEntry) -> bool {
    let covers = |acl: &AccessControlEntry, name: &str| match acl.pattern_type {
        codes::PREFIXED => name.starts_with(&*acl.resource_name),
        _ => [name, "*"].contains(&&*acl.resource_name),
    };
    one.resource_type == other.resource_type
        && (covers(one, &other.resource_name) || covers(other, &one.resource_name))
}

/// The topics on which the `new` ACLs may take away the rights of `user`, who may be unknown. A DENY can do
/// that, and so can the first ACL of a topic that is open to all while it has none. The mirrors' state
/// is among them if it is at risk too.
pub fn topics_at_risk(
    new: &Acls,
    here: &Acls,
    resources: &Resources,
    user: Option<&str>,
    is_open_without_acls: bool,
) -> BTreeSet<String> {
    let resources = &(resources | &state_topic());
    let may_hit = |acl: &&AccessControlEntry| {
        !allows(acl) && user.is_none_or(|user| [user, EVERYBODY].contains(&&*acl.principal))
    };
    let mut topics = topics_under(new.iter().filter(may_hit), resources);
    if is_open_without_acls {
        topics.extend(&topics_under(new, resources) - &topics_under(here, resources));
    }
    topics
}

fn state_topic() -> Resources {
    Resources::from([(TOPIC, STATE_TOPIC.into())])
}

/// True if `denial` may take away something that `grant` gives. Other rights imply the two to describe.
pub fn limits(denial: &AccessControlEntry, grant: &AccessControlEntry) -> bool {
    let principals = [&*denial.principal, &*grant.principal];
    let may_share_operation = [codes::ALL_OPERATIONS, denial.operation].contains(&grant.operation)
        || denies(denial, AclOperation::Describe)
        || denies(denial, AclOperation::DescribeConfigs);
    !allows(denial)
        && allows(grant)
        && overlap(denial, grant)
        && may_share_operation
        && (principals[0] == principals[1] || principals.contains(&EVERYBODY))
}

/// Narrows the new ACLs that would close the mirrors' state, and with it hold up all topics. A wildcard is
/// not narrowed for that, since it applies to each copy anyway. Returns all that it has narrowed.
///
/// An ALLOW is narrowed with the DENY that limits it. For example, without a DENY for everybody on the prefix
/// `_`, an ALLOW on `*` would open `_schemas`.
pub fn keep_off_state(
    wanted: &mut Acls,
    here: &Acls,
    copies: &Resources,
    is_open_without_acls: bool,
) -> CopyResult<Acls> {
    let (state, count_max) = (state_topic(), wanted.len() + NARROWED_MAX);
    let is_wildcard = |acl: &AccessControlEntry| &*acl.resource_name == "*";
    let mut removed = Acls::new();
    // Once a wildcard is gone, another ACL may be the first on the state.
    loop {
        let mut lasting = here.iter().chain(wanted.iter().filter(|acl| is_wildcard(acl)));
        let is_first = is_open_without_acls && !lasting.any(|acl| touches(acl, &state));
        let closes = |acl: &&AccessControlEntry| {
            touches(acl, &state)
                && !is_wildcard(acl)
                && (is_first || (!allows(acl) && &*acl.principal == EVERYBODY))
        };
        let closing = Acls::from_iter(wanted.difference(here).filter(closes).cloned());
        if closing.is_empty() {
            break;
        }
        let unlimited = wanted
            .iter()
            .filter(|acl| closing.iter().any(|it| limits(it, acl)));
        removed.extend(unlimited.chain(&closing).cloned());
        wanted.retain(|acl| !removed.contains(acl));
    }
    for acl in &removed {
        wanted.extend(narrowed(acl, copies));
        if wanted.len() > count_max {
            refuse!(
                "It would take over {NARROWED_MAX} ACLs for single topics to keep the prefixes off {STATE_TOPIC}. \
                 Put this user in the destination's super.users, and create the ACLs on those prefixes yourself."
            );
        }
    }
    Ok(&removed - &*wanted)
}

/// Confluent Cloud may show a service account by an internal number, under which nobody logs in.
pub(crate) fn numeric_principals(acls: &Acls) -> BTreeSet<String> {
    let is_number = |name: &str| name.parse::<u64>().is_ok();
    let numeric = acls
        .iter()
        .filter(|acl| acl.principal.strip_prefix("User:").is_some_and(is_number));
    numeric.map(|acl| acl.principal.to_string()).collect()
}

impl Reach {
    /// Nothing tells which application needs a transactional id or the cluster, so any promoted one may.
    pub fn is_for_good(&self, acl: &AccessControlEntry) -> bool {
        match acl.resource_type {
            TOPIC | GROUP => touches(acl, &self.promoted),
            _ => !self.promoted.is_empty(),
        }
    }

    pub fn is_lasting_grant(&self, acl: &AccessControlEntry) -> bool {
        allows(acl) && self.is_for_good(acl)
    }

    /// What could never be taken back is granted only by a promotion. Until then, a wide ALLOW is narrowed to
    /// what is still mirrored. Returns the ALLOWs that it has taken out.
    pub fn withhold(&self, wanted: &mut Acls, here: &Acls) -> CopyResult<Acls> {
        let withheld = Acls::from_iter(
            wanted
                .difference(here)
                .filter(|acl| self.is_lasting_grant(acl))
                .cloned(),
        );
        wanted.retain(|acl| !withheld.contains(acl));
        let rest = Self {
            followed: &self.followed - &self.promoted,
            ..Self::default()
        };
        wanted.extend(rest.confined(&withheld, &Acls::new(), &Owners::new())?);
        Ok(withheld)
    }

    pub fn leaves_alone(&self, acl: &AccessControlEntry) -> bool {
        !is_wide(acl)
            && !touches(acl, &self.followed)
            && (touches(acl, &self.paused) || touches(acl, &self.promoted))
    }

    pub fn all_of(&self, source: &Acls) -> Acls {
        let wide = Vec::from_iter(source.iter().filter(|acl| allows(acl) && is_wide(acl)));
        // A wide ALLOW also reaches the topics that are left alone, so the exceptions to it must.
        let is_exception = |acl: &AccessControlEntry| {
            let resource = Resources::from([(acl.resource_type, acl.resource_name.clone())]);
            !allows(acl) && wide.iter().any(|it| touches(it, &resource))
        };
        source
            .iter()
            .filter(|acl| !self.leaves_alone(acl) || is_exception(acl))
            .cloned()
            .collect()
    }

    /// A wide DENY is narrowed too, or it would close the destination's own topics. A wide ACL that the
    /// destination has of its own needs no copies, which would outlive it. That is so on the way back.
    pub fn confined(&self, source: &Acls, here: &Acls, owners: &Owners) -> CopyResult<Acls> {
        let (mut wanted, is_local) = (Acls::new(), |acl: &AccessControlEntry| {
            is_wide(acl) && here.contains(acl) && !owners.contains_key(acl)
        });
        for acl in source.iter().filter(|acl| !is_local(acl)) {
            wanted.extend(narrowed(acl, &self.followed));
            if wanted.len() > source.len() + NARROWED_MAX {
                refuse!(
                    "The source's prefixes and wildcards would make over {NARROWED_MAX} ACLs for single topics and groups. \
                     Create the widest at the destination yourself, or set acls=all or acls=none."
                );
            }
        }
        for implied in here
            .iter()
            .filter(|acl| is_local(acl))
            .flat_map(|acl| narrowed(acl, &self.followed))
        {
            wanted.remove(&implied);
        }
        Ok(wanted)
    }
}

#[cfg(test)]
#[path = "rules_test.rs"]
mod rules_test;
