//! Creates and deletes ACLs so that no ALLOW is ever without the DENY that limits it.

use super::rules::{Acls, allows, overlap};
use super::{ACLS_AT_ONCE, resources_of};
use crate::sentences::some_of;
use crate::{At, CopyResult, refuse};
use kavka_cluster_client::admin::acls::ALL_ACLS;
use kavka_cluster_client::{Cluster, ClusterError};
use kavka_protocol::ErrorCode;
use kavka_security::acl::{AccessControlEntry, AclFilter};

/// The ACLs that the destination has refused, such as those of a vendor's own kind, and those that depend on
/// them.
#[derive(Default)]
pub struct Uncreated {
    pub acls: Acls,
    pub(crate) first_error: Option<ClusterError>,
}

fn filter_of(acl: &AccessControlEntry) -> AclFilter<'_> {
    AclFilter {
        resource_type: acl.resource_type,
        resource_name: Some(&acl.resource_name),
        pattern_type: acl.pattern_type,
        principal: Some(&acl.principal),
        host: Some(&acl.host),
        operation: acl.operation,
        permission_type: acl.permission_type,
    }
}

/// An ACL that is refused holds up only those on the same resources.
pub async fn change_in_order(
    cluster: &Cluster,
    to_create: &[AccessControlEntry],
    to_delete: &[AccessControlEntry],
) -> CopyResult<Uncreated> {
    let (new_allows, new_denies): (Vec<_>, Vec<_>) = to_create.iter().cloned().partition(allows);
    let (old_allows, mut old_denies): (Vec<_>, Vec<_>) = to_delete.iter().cloned().partition(allows);
    let mut uncreated = Uncreated::default();
    let created = async {
        create(cluster, &new_denies, &mut uncreated).await?;
        let (unlimited, new_allows): (Vec<_>, Vec<_>) =
            new_allows.into_iter().partition(|acl| uncreated.overlaps(acl));
        uncreated.acls.extend(unlimited);
        create(cluster, &new_allows, &mut uncreated).await
    }
    .await;
    // A failure above must not keep a revoked right alive.
    delete(cluster, &old_allows).await.and(created)?;
    old_denies.retain(|acl| !uncreated.overlaps(acl));
    delete(cluster, &old_denies).await?;
    if !to_create.is_empty() || !to_delete.is_empty() {
        cluster.settle().await;
    }
    Ok(uncreated)
}

impl Uncreated {
    pub fn overlaps(&self, acl: &AccessControlEntry) -> bool {
        self.acls.iter().any(|it| overlap(it, acl))
    }

    /// Fails unless all were created.
    pub fn check(&self) -> CopyResult {
        match &self.first_error {
            Some(error) if !self.acls.is_empty() => refuse!(
                "The destination does not take the ACLs on {}. {error}",
                some_of(resources_of(self.acls.iter()))
            ),
            _ => Ok(()),
        }
    }
}

async fn create(cluster: &Cluster, acls: &[AccessControlEntry], uncreated: &mut Uncreated) -> CopyResult {
    for acls in acls.chunks(ACLS_AT_ONCE) {
        match cluster.create_acls(acls).await {
            Ok(()) => {}
            Err(error)
                if error.code().is_retriable() || error.code() == ErrorCode::ClusterAuthorizationFailed =>
            {
                return Err(error).at_destination();
            }
            Err(error) => _ = uncreated.first_error.get_or_insert(error),
        }
    }
    if uncreated.first_error.is_some() {
        cluster.settle().await;
        let here = cluster.describe_acls(ALL_ACLS).await.at_destination()?;
        uncreated
            .acls
            .extend(acls.iter().filter(|acl| !here.contains(*acl)).cloned());
    }
    Ok(())
}

async fn delete(cluster: &Cluster, acls: &[AccessControlEntry]) -> CopyResult {
    for acls in acls.chunks(ACLS_AT_ONCE) {
        let filters = Vec::from_iter(acls.iter().map(filter_of));
        cluster.delete_acls(&filters).await.at_destination()?;
    }
    Ok(())
}
