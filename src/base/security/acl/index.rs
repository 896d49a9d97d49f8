//! Finds the ACLs that apply to a client and a resource. Pure.
//!
//! The time of a decision grows with the lengths of the principal and the name, but not with the number of
//! ACLs for other principals or other names. A decision does not allocate.

use core::net::IpAddr;
use std::collections::BTreeSet;
use std::iter;
use std::sync::Arc;

use uuid::Uuid;

use super::entry::{AccessControlEntry, AclFilter, AclOperation, ResourceType, WILDCARD};
use super::filter_set::FilterSet;
use super::host::HostPattern;
use super::prefix_tree::PrefixTree;
use crate::Principal;

/// This stands for principals of every type.
const WILDCARD_PRINCIPAL: &str = "User:*";

/// Who sends a request, and from where.
#[derive(Debug, Clone, Copy)]
pub struct ClientIdentity<'a> {
    pub principal: &'a Principal,
    pub address: IpAddr,
}

#[derive(Debug, Clone)]
struct IndexedAcl {
    id: Uuid,
    entry: Arc<AccessControlEntry>,
    host: HostPattern,
}

impl IndexedAcl {
    fn covers(&self, client: ClientIdentity<'_>, operation: AclOperation) -> bool {
        self.entry.covers_operation(operation) && self.host.matches(client.address)
    }
}

/// The number of ACLs that have one resource name.
#[derive(Debug, Clone, Default)]
struct PatternCounts {
    literal: usize,
    prefixed: usize,
}

impl PatternCounts {
    fn of(&mut self, entry: &AccessControlEntry) -> &mut usize {
        if entry.is_literal() {
            &mut self.literal
        } else {
            &mut self.prefixed
        }
    }
}

/// Each list is sorted by entry and id. It holds pointers, so that an insertion into a long one moves little.
type AclsByResource = PrefixTree<Vec<Arc<IndexedAcl>>>;

/// ACLs with their ids.
type Matches<'a> = Vec<(Uuid, &'a AccessControlEntry)>;

fn position_of(acls: &[Arc<IndexedAcl>], id: Uuid, entry: &AccessControlEntry) -> Result<usize, usize> {
    acls.binary_search_by(|acl| (&*acl.entry, acl.id).cmp(&(entry, id)))
}

fn resource_key(resource_type: i8, name: &str) -> impl Iterator<Item = u8> {
    iter::once(resource_type as u8).chain(name.bytes())
}

/// The ACLs of one principal that apply to a resource: any ACL on the whole name, a PREFIXED one on a shorter
/// prefix, and a LITERAL `*`.
fn acls_on_resource<'a>(
    acls: &'a AclsByResource,
    resource_type: ResourceType,
    name: &str,
) -> impl Iterator<Item = &'a Arc<IndexedAcl>> {
    let named = acls
        .prefixes(resource_key(resource_type as i8, name))
        .flat_map(|(acls, is_whole)| acls.iter().filter(move |acl| is_whole || !acl.entry.is_literal()));
    let on_star = acls.get(resource_key(resource_type as i8, WILDCARD));
    let wildcards = on_star.into_iter().flatten().filter(|acl| acl.entry.is_literal());
    named.chain(wildcards)
}

/// Clones are cheap, and a change of one does not show in the other.
#[derive(Debug, Clone, Default)]
pub struct AclIndex {
    /// The ACLs by their principal, and then by `resource_key`.
    by_principal: PrefixTree<AclsByResource>,
    /// Counts the ACLs of all principals by `resource_key`, for `has_acls`.
    counts_by_resource: PrefixTree<PatternCounts>,
}

impl AclIndex {
    pub fn insert(&mut self, id: Uuid, entry: Arc<AccessControlEntry>) {
        let key: Vec<u8> = resource_key(entry.resource_type, &entry.resource_name).collect();
        *self.counts_by_resource.get_or_insert_default(&key).of(&entry) += 1;
        let of_principal = self
            .by_principal
            .get_or_insert_default(entry.principal.as_bytes());
        let host = HostPattern::of(&entry.host);
        let acls = of_principal.get_or_insert_default(&key);
        let (Ok(position) | Err(position)) = position_of(acls, id, &entry);
        acls.insert(position, Arc::new(IndexedAcl { id, entry, host }));
    }

    /// The entry must have been inserted with this id.
    pub fn remove(&mut self, id: Uuid, entry: &AccessControlEntry) {
        let key: Vec<u8> = resource_key(entry.resource_type, &entry.resource_name).collect();
        let counts = self.counts_by_resource.get_or_insert_default(&key);
        *counts.of(entry) -= 1;
        if counts.literal + counts.prefixed == 0 {
            self.counts_by_resource.remove(&key);
        }
        let of_principal = self
            .by_principal
            .get_or_insert_default(entry.principal.as_bytes());
        let acls = of_principal.get_or_insert_default(&key);
        if let Ok(position) = position_of(acls, id, entry) {
            acls.remove(position);
        }
        if acls.is_empty() {
            of_principal.remove(&key);
        }
        if of_principal.is_empty() {
            self.by_principal.remove(entry.principal.as_bytes());
        }
    }

    pub fn contains(&self, entry: &AccessControlEntry) -> bool {
        self.by_principal
            .get(entry.principal.bytes())
            .and_then(|acls| acls.get(resource_key(entry.resource_type, &entry.resource_name)))
            .is_some_and(|acls| acls.binary_search_by(|acl| (*acl.entry).cmp(entry)).is_ok())
    }

    /// True if an ACL allows something to exactly this principal, as in `User:alice`. No ACL names a user
    /// who is called `*`.
    pub fn allows_by_name(&self, principal: &str) -> bool {
        let own = self.by_principal.get(principal.bytes());
        own.filter(|_| principal != WILDCARD_PRINCIPAL)
            .is_some_and(|acls| acls.values().flatten().any(|acl| acl.entry.allows()))
    }

    pub fn matching(&self, filter: AclFilter<'_>) -> Vec<(Uuid, &AccessControlEntry)> {
        let principals: Vec<&AclsByResource> = match filter.principal {
            Some(principal) => self.by_principal.get(principal.bytes()).into_iter().collect(),
            None => self.by_principal.values().collect(),
        };
        let acls = principals.into_iter().flat_map(|acls| acls.values()).flatten();
        acls.filter(|acl| filter.matches(&acl.entry))
            .map(|acl| (acl.id, &*acl.entry))
            .collect()
    }

    /// What [`Self::matching`] returns for each filter, or `None` if that is more than `matches_max` in all.
    /// No ACL is visited twice, however many filters there are.
    pub fn matching_each(&self, filters: &[AclFilter<'_>], matches_max: usize) -> Option<Vec<Matches<'_>>> {
        // This is `None` if any filter names no principal, so that all principals must be visited.
        let named: Option<BTreeSet<&str>> = filters.iter().map(|filter| filter.principal).collect();
        let principals: Vec<&AclsByResource> = match named {
            Some(names) => names
                .iter()
                .filter_map(|name| self.by_principal.get(name.bytes()))
                .collect(),
            None => self.by_principal.values().collect(),
        };
        let filter_set = FilterSet::new(filters);
        let mut matches = vec![Vec::new(); filters.len()];
        let (mut positions, mut room) = (Vec::new(), matches_max);
        for acl in principals.into_iter().flat_map(|acls| acls.values()).flatten() {
            filter_set.find(&acl.entry, &mut positions);
            room = room.checked_sub(positions.len())?;
            for position in positions.drain(..) {
                // Deleting a wrong ACL could lift a denial, so the filter itself confirms the match.
                if filters[position].matches(&acl.entry) {
                    matches[position].push((acl.id, &*acl.entry));
                }
            }
        }
        Some(matches)
    }

    /// True if any ACL applies to the resource, whatever its principal, host and operation.
    pub(super) fn has_acls(&self, resource_type: ResourceType, name: &str) -> bool {
        let wildcard = self
            .counts_by_resource
            .get(resource_key(resource_type as i8, WILDCARD));
        let mut prefixes = self
            .counts_by_resource
            .prefixes(resource_key(resource_type as i8, name));
        // An ACL on the whole name applies with either pattern type, and one on a shorter prefix only as
        // PREFIXED.
        wildcard.is_some_and(|counts| counts.literal > 0)
            || prefixes.any(|(counts, is_whole)| is_whole || counts.prefixed > 0)
    }

    /// The ACLs of this principal, and those of `User:*`.
    fn acls_of(&self, principal: &Principal) -> impl Iterator<Item = &AclsByResource> {
        let key = principal
            .principal_type
            .bytes()
            .chain(*b":")
            .chain(principal.name.bytes());
        let own = self.by_principal.get(key);
        own.into_iter()
            .chain(self.by_principal.get(WILDCARD_PRINCIPAL.bytes()))
    }

    /// Returns the ACLs that allow or deny the client this operation on this resource.
    pub(super) fn applicable(
        &self,
        client: ClientIdentity<'_>,
        operation: AclOperation,
        resource_type: ResourceType,
        name: &str,
    ) -> impl Iterator<Item = &AccessControlEntry> {
        self.acls_of(client.principal)
            .flat_map(move |acls| acls_on_resource(acls, resource_type, name))
            .filter(move |acl| acl.covers(client, operation))
            .map(|acl| &*acl.entry)
    }

    /// True if any principal has an ACL on some resource of this type.
    pub(super) fn has_acls_of_type(&self, resource_type: ResourceType) -> bool {
        let mut acls = self
            .by_principal
            .values()
            .flat_map(|acls| acls.values())
            .flatten();
        acls.any(|acl| acl.entry.resource_type == resource_type as i8)
    }

    /// Returns the ACLs that allow or deny the client this operation on any resource of the type.
    fn applicable_to_type(
        &self,
        client: ClientIdentity<'_>,
        operation: AclOperation,
        resource_type: ResourceType,
    ) -> impl Iterator<Item = &AccessControlEntry> {
        self.acls_of(client.principal)
            .flat_map(|acls| acls.values())
            .flatten()
            .filter(move |acl| {
                acl.entry.resource_type == resource_type as i8 && acl.covers(client, operation)
            })
            .map(|acl| &*acl.entry)
    }

    /// True if a wildcard allows the operation, and no ACL denies it on any resource of the type.
    pub(super) fn allows_on_every_resource(
        &self,
        client: ClientIdentity<'_>,
        operation: AclOperation,
        resource_type: ResourceType,
    ) -> bool {
        let mut has_wildcard = false;
        for entry in self.applicable_to_type(client, operation, resource_type) {
            if !entry.allows() {
                return false;
            }
            has_wildcard |= entry.is_wildcard();
        }
        has_wildcard
    }

    /// True if some ACL allows the operation and is not overruled, which means that a single ACL denies it on
    /// all the resources that the first one covers. For example, denying the prefix `a` overrules allowing
    /// the prefix `ab`, but denying the literal `ab` does not.
    pub(super) fn allows_on_some_resource(
        &self,
        client: ClientIdentity<'_>,
        operation: AclOperation,
        resource_type: ResourceType,
    ) -> bool {
        let is_overruled = |allowed: &AccessControlEntry| {
            self.applicable(client, operation, resource_type, &allowed.resource_name)
                .filter(|entry| !entry.allows())
                .any(|denied| {
                    // Only a wildcard covers a wildcard, and a literal name covers no prefix.
                    let covers_pattern = allowed.is_literal() || !denied.is_literal();
                    denied.is_wildcard() || (!allowed.is_wildcard() && covers_pattern)
                })
        };
        self.applicable_to_type(client, operation, resource_type)
            .any(|entry| entry.allows() && !is_overruled(entry))
    }
}

#[cfg(test)]
#[path = "index_test.rs"]
mod index_test;
