//! Decides which ACLs the destination gets, and which it loses. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::MirrorResult;
use crate::error::refuse;
use kavka_cluster_client::mirror_state::STATE_TOPIC;
use kavka_security::acl::{AccessControlEntry, AclOperation, ResourceType, codes};

pub(crate) const TOPIC: i8 = ResourceType::Topic as i8;
pub(crate) const GROUP: i8 = ResourceType::Group as i8;
pub(crate) const CLUSTER: i8 = ResourceType::Cluster as i8;
pub(super) const EVERYBODY: &str = "User:*";
/// Each takes memory in the copier and in every node.
const NARROWED_MAX: usize = 50_000;

pub(crate) type Acls = BTreeSet<AccessControlEntry>;
/// The ACLs that mirrors have made, each with the mirrors that need it.
pub(crate) type Owners = BTreeMap<AccessControlEntry, Vec<String>>;
/// The types and names of topics and groups.
pub(crate) type Resources = BTreeSet<(i8, Arc<str>)>;

/// A group is in the set of each of its topics.
#[derive(Default)]
pub(crate) struct Reach {
    pub followed: Resources,
    /// Their ACLs stay as they are for now, as those of a stopped topic do.
    pub paused: Resources,
    pub promoted: Resources,
}

pub(crate) fn allows(acl: &AccessControlEntry) -> bool {
    acl.permission_type == codes::ALLOW
}

pub(super) fn is_wide(acl: &AccessControlEntry) -> bool {
    acl.pattern_type == codes::PREFIXED || &*acl.resource_name == "*"
}

pub(super) fn denies(acl: &AccessControlEntry, operation: AclOperation) -> bool {
    !allows(acl) && [codes::ALL_OPERATIONS, operation as i8].contains(&acl.operation)
}

/// One literal ACL for each of the resources to which `acl` applies.
pub(super) fn narrowed(
    acl: &AccessControlEntry,
    resources: &Resources,
) -> impl Iterator<Item = AccessControlEntry> {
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

pub(super) fn touches(acl: &AccessControlEntry, resources: &Resources) -> bool {
    narrowed(acl, resources).next().is_some()
}

pub(crate) fn topics_named<'a>(names: impl IntoIterator<Item = &'a String>) -> Resources {
    names
        .into_iter()
        .map(|name| (TOPIC, name.as_str().into()))
        .collect()
}

/// The topics among `resources` to which one of the ACLs applies.
pub(crate) fn topics_under<'a>(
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
pub(crate) fn topics_at_risk(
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
fn limits(denial: &AccessControlEntry, grant: &AccessControlEntry) -> bool {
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
pub(crate) fn keep_off_state(
    wanted: &mut Acls,
    here: &Acls,
    copies: &Resources,
    is_open_without_acls: bool,
) -> MirrorResult<Acls> {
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

/// A group that the destination uses for something else gets no new ALLOW. But it may have moved early, or
/// its ACLs may hide it from the mirror. So it keeps those that were copied, and gets new DENYs.
pub(super) fn spare_local_groups(wanted: &mut Acls, local: &BTreeSet<String>, owners: &Owners) {
    let is_local =
        |acl: &AccessControlEntry| acl.resource_type == GROUP && local.contains(&*acl.resource_name);
    let with_copies = BTreeSet::from_iter(
        owners
            .keys()
            .filter(|acl| is_local(acl))
            .map(|acl| acl.resource_name.clone()),
    );
    wanted.retain(|acl| {
        !is_local(acl)
            || owners.contains_key(acl)
            || (!allows(acl) && with_copies.contains(&acl.resource_name))
    });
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

    pub(super) fn is_lasting_grant(&self, acl: &AccessControlEntry) -> bool {
        allows(acl) && self.is_for_good(acl)
    }

    /// What could never be taken back is granted only by a promotion. Until then, a wide ALLOW is narrowed to
    /// what is still mirrored. Returns the ALLOWs that it has taken out.
    pub(super) fn withhold(&self, wanted: &mut Acls, here: &Acls) -> MirrorResult<Acls> {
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

    fn leaves_alone(&self, acl: &AccessControlEntry) -> bool {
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
    pub fn confined(&self, source: &Acls, here: &Acls, owners: &Owners) -> MirrorResult<Acls> {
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

#[derive(Debug, Default, PartialEq)]
pub(super) struct Plan {
    pub to_claim: Vec<AccessControlEntry>,
    pub to_create: Vec<AccessControlEntry>,
    pub to_delete: Vec<AccessControlEntry>,
    /// Another mirror still needs these.
    pub to_leave: Vec<AccessControlEntry>,
    /// The source has revoked these ALLOWs, but a promoted application may use them. One that applies only to
    /// a promoted topic or group is not among them, because that is now the destination's own to change.
    pub outlasting_grants: Acls,
    /// These DENYs are no longer wanted, but they limit an ALLOW that stays here and that the source lacks.
    /// Without them, removing a user at the source could give that user more rights here.
    pub outlasting_denials: Acls,
}

/// The ALLOWs among `acls` that the source does not grant.
fn ungranted<'a>(acls: impl Iterator<Item = &'a AccessControlEntry>, source: &Acls) -> Acls {
    let mut grants = Acls::from_iter(acls.filter(|acl| allows(acl) && !source.contains(*acl)).cloned());
    // The source grants a narrowed ACL while it has the wide one.
    let names = Resources::from_iter(
        grants
            .iter()
            .map(|acl| (acl.resource_type, acl.resource_name.clone())),
    );
    for granted in source.iter().flat_map(|acl| narrowed(acl, &names)) {
        grants.remove(&granted);
    }
    grants
}

/// The ALLOWs among `acls` that the source lacks, and that are the destination's own or another mirror's.
fn grants_of_others<'a>(
    acls: impl Iterator<Item = &'a AccessControlEntry>,
    mirror: &String,
    source: &Acls,
    owners: &Owners,
) -> Acls {
    let (copied, own): (Vec<_>, Vec<_>) = acls.partition(|acl| owners.contains_key(*acl));
    let has_other_owner = |acl: &&AccessControlEntry| owners[*acl].iter().any(|it| it != mirror);
    let mut grants = ungranted(copied.into_iter().filter(has_other_owner), source);
    grants.extend(
        own.into_iter()
            .filter(|acl| allows(acl) && !source.contains(*acl))
            .cloned(),
    );
    grants
}

fn by_user(acls: &Acls) -> BTreeMap<&str, Vec<&AccessControlEntry>> {
    let mut users = BTreeMap::<_, Vec<_>>::new();
    for acl in acls {
        users.entry(&*acl.principal).or_default().push(acl);
    }
    users
}

pub(super) fn plan(
    mirror: &String,
    reach: &Reach,
    source: &Acls,
    wanted: &Acls,
    here: &Acls,
    owners: &Owners,
) -> Plan {
    let mut plan = Plan {
        to_create: wanted.difference(here).cloned().collect(),
        ..Plan::default()
    };
    let lacks_claim = |acl: &&AccessControlEntry| match owners.get(*acl) {
        Some(mirrors) => !mirrors.contains(mirror),
        None => !here.contains(*acl),
    };
    plan.to_claim.extend(wanted.iter().filter(lacks_claim).cloned());
    // One that stays is still the mirror's, so that a revocation reaches it if its topic is mirrored again.
    let (staying, going): (Vec<_>, Vec<_>) = owners
        .iter()
        .filter(|(acl, mirrors)| mirrors.contains(mirror) && !wanted.contains(*acl))
        .partition(|(acl, _)| reach.is_for_good(acl) || reach.leaves_alone(acl));
    let staying = staying.into_iter().map(|(acl, _)| acl);
    let mut revoked = ungranted(staying.filter(|acl| here.contains(*acl)), source);
    let denials = going.iter().map(|(acl, _)| *acl).filter(|acl| !allows(acl));
    let denied_users = BTreeSet::from_iter(denials.map(|acl| &acl.principal));
    let of_denied_users = here.iter().filter(|acl| denied_users.contains(&acl.principal));
    let of_others = grants_of_others(of_denied_users, mirror, source, owners);
    let (revoked_by_user, others_by_user) = (by_user(&revoked), by_user(&of_others));
    let is_needed = |denial: &AccessControlEntry| match &*denial.principal {
        // The ALLOWs of others keep only a DENY for the same user. Otherwise a DENY for everybody, with which
        // the user has stopped the source's producers, could never be lifted.
        EVERYBODY => revoked.iter().any(|it| limits(denial, it)),
        user => [
            revoked_by_user.get(user),
            revoked_by_user.get(EVERYBODY),
            others_by_user.get(user),
        ]
        .into_iter()
        .flatten()
        .any(|grants| grants.iter().any(|it| limits(denial, it))),
    };
    for (acl, mirrors) in going {
        match mirrors.len() {
            _ if !allows(acl) && here.contains(acl) && is_needed(acl) => {
                plan.outlasting_denials.insert(acl.clone());
            }
            1 => plan.to_delete.push(acl.clone()),
            _ => plan.to_leave.push(acl.clone()),
        }
    }
    revoked.retain(|acl| !reach.leaves_alone(acl));
    plan.outlasting_grants = revoked;
    plan
}

#[cfg(test)]
#[path = "rules_test.rs"]
mod rules_test;
