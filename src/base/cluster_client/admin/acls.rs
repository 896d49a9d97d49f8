//! Describes, creates and deletes ACLs.

use std::collections::BTreeSet;

use futures_util::future::BoxFuture;

use crate::{Cluster, ClusterError, ClusterResult, Route, check, text};
use kavka_protocol::messages::create_acls_request::AclCreation;
use kavka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kavka_protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse, DescribeAclsRequest,
    DescribeAclsResponse,
};
use kavka_security::acl::{AccessControlEntry, AclFilter, codes};

pub const ALL_ACLS: AclFilter<'static> = AclFilter {
    resource_type: codes::ANY,
    resource_name: None,
    pattern_type: codes::ANY,
    principal: None,
    host: None,
    operation: codes::ANY,
    permission_type: codes::ANY,
};

impl Cluster {
    pub fn describe_acls<'a>(
        &'a self,
        filter: AclFilter<'a>,
    ) -> BoxFuture<'a, ClusterResult<BTreeSet<AccessControlEntry>>> {
        Box::pin(async move {
            let request = |_| {
                DescribeAclsRequest::default()
                    .with_resource_type_filter(filter.resource_type)
                    .with_resource_name_filter(filter.resource_name.map(text))
                    .with_pattern_type_filter(filter.pattern_type)
                    .with_principal_filter(filter.principal.map(text))
                    .with_host_filter(filter.host.map(text))
                    .with_operation(filter.operation)
                    .with_permission_type(filter.permission_type)
            };
            let read = |response: DescribeAclsResponse| {
                check(response.error_code, response.error_message.as_ref())?;
                let mut acls = BTreeSet::new();
                for resource in &response.resources {
                    acls.extend(resource.acls.iter().map(|acl| AccessControlEntry {
                        resource_type: resource.resource_type,
                        resource_name: resource.resource_name.as_str().into(),
                        pattern_type: resource.pattern_type,
                        principal: acl.principal.as_str().into(),
                        host: acl.host.as_str().into(),
                        operation: acl.operation,
                        permission_type: acl.permission_type,
                    }));
                }
                Ok(acls)
            };
            self.call(Route::Any, request, read).await
        })
    }

    /// Fails with the first refusal. The other ACLs may have been created even so.
    pub fn create_acls<'a>(&'a self, acls: &'a [AccessControlEntry]) -> BoxFuture<'a, ClusterResult<()>> {
        Box::pin(async move {
            let encode = |acl: &AccessControlEntry| {
                AclCreation::default()
                    .with_resource_type(acl.resource_type)
                    .with_resource_name(text(&acl.resource_name))
                    .with_resource_pattern_type(acl.pattern_type)
                    .with_principal(text(&acl.principal))
                    .with_host(text(&acl.host))
                    .with_operation(acl.operation)
                    .with_permission_type(acl.permission_type)
            };
            let request = |_| CreateAclsRequest::default().with_creations(acls.iter().map(encode).collect());
            let read = |response: CreateAclsResponse| {
                let mut results = response.results.iter();
                // The response must have a result for each ACL.
                for _ in acls {
                    let result = results.next().ok_or_else(|| ClusterError::left_out("an ACL"))?;
                    check(result.error_code, result.error_message.as_ref())?;
                }
                Ok(())
            };
            self.call(Route::Any, request, read).await
        })
    }

    /// Deletes the ACLs that match one of the filters, and returns them.
    pub fn delete_acls<'a>(
        &'a self,
        filters: &'a [AclFilter<'a>],
    ) -> BoxFuture<'a, ClusterResult<BTreeSet<AccessControlEntry>>> {
        Box::pin(async move {
            let encode = |filter: &AclFilter<'_>| {
                DeleteAclsFilter::default()
                    .with_resource_type_filter(filter.resource_type)
                    .with_resource_name_filter(filter.resource_name.map(text))
                    .with_pattern_type_filter(filter.pattern_type)
                    .with_principal_filter(filter.principal.map(text))
                    .with_host_filter(filter.host.map(text))
                    .with_operation(filter.operation)
                    .with_permission_type(filter.permission_type)
            };
            let request = |_| DeleteAclsRequest::default().with_filters(filters.iter().map(encode).collect());
            let read = |response: DeleteAclsResponse| {
                let mut deleted = BTreeSet::new();
                for result in &response.filter_results {
                    check(result.error_code, result.error_message.as_ref())?;
                    for acl in &result.matching_acls {
                        check(acl.error_code, acl.error_message.as_ref())?;
                        deleted.insert(AccessControlEntry {
                            resource_type: acl.resource_type,
                            resource_name: acl.resource_name.as_str().into(),
                            pattern_type: acl.pattern_type,
                            principal: acl.principal.as_str().into(),
                            host: acl.host.as_str().into(),
                            operation: acl.operation,
                            permission_type: acl.permission_type,
                        });
                    }
                }
                if response.filter_results.len() < filters.len() {
                    return Err(ClusterError::left_out("a filter"));
                }
                Ok(deleted)
            };
            self.call(Route::Any, request, read).await
        })
    }
}
