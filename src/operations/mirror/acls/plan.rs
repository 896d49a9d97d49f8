//! Decides which ACLs the mirror creates and deletes, and which outlast their revocation at the source. Pure.

use std::collections::{BTreeMap, BTreeSet};

use kavka_copying::acls::rules::{
    Acls, EVERYBODY, GROUP, Owners, Reach, Resources, allows, limits, narrowed,
};
use kavka_security::acl::AccessControlEntry;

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
#[path = "plan_test.rs"]
mod plan_test;
