//! CreateAcls and DeleteAcls (Kafka's `AclControlManager`).
//!
//! Pure. The order of the checks and their messages are Kafka's. The number beside a record is its version.

use std::collections::BTreeSet;

use crate::state::{ControllerResult, ControllerState, Inputs, MAX_RECORDS_PER_BATCH, check_batch_size};
use crate::topic_admin::topics::{new_topic_id, text};
use kavka_metadata::acls::entry_of;
use kavka_protocol::messages::create_acls_request::AclCreation;
use kavka_protocol::messages::create_acls_response::AclCreationResult;
use kavka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kavka_protocol::messages::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use kavka_protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
};
use kavka_protocol::records::VersionedRecord;
use kavka_protocol::records::metadata::{AccessControlEntryRecord, RemoveAccessControlEntryRecord};
use kavka_protocol::{ApiError, ErrorCode};
use kavka_security::acl::{AccessControlEntry, AclFilter, AddressRange, CLUSTER_NAME, ResourceType, codes};

/// A response lists an ACL once for each filter that matches it, so a small request could cause a huge one.
const MATCHES_MAX: usize = 10 * MAX_RECORDS_PER_BATCH;

fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, message)
}

impl ControllerState {
    /// An ACL that exists already counts as created.
    pub fn create_acls(
        &self,
        inputs: &mut Inputs<'_>,
        request: &CreateAclsRequest,
    ) -> Result<ControllerResult<CreateAclsResponse>, ApiError> {
        // A single creation with ANY or MATCH fails the whole request.
        if request.creations.iter().any(has_code_of_a_filter) {
            return Err(ErrorCode::UnknownServerError.into());
        }
        let mut response = CreateAclsResponse::default();
        let mut records: Vec<VersionedRecord> = Vec::new();
        let mut created = BTreeSet::new();
        for creation in &request.creations {
            if let Err(error) = check_creation(creation).and_then(|()| self.check_host(&creation.host)) {
                response.results.push(failed_creation(&error));
                continue;
            }
            let record = AccessControlEntryRecord {
                // The id of an ACL is drawn like that of a topic.
                id: new_topic_id(inputs.random),
                resource_type: creation.resource_type,
                resource_name: creation.resource_name.clone(),
                pattern_type: creation.resource_pattern_type,
                principal: creation.principal.clone(),
                host: creation.host.clone(),
                operation: creation.operation,
                permission_type: creation.permission_type,
                ..Default::default()
            };
            let entry = entry_of(&record);
            let exists = self.image().acls.index.contains(&entry) || created.contains(&entry);
            if !exists {
                created.insert(entry);
                records.push((record.into(), 0));
                check_batch_size(&records)?;
            }
            response.results.push(AclCreationResult::default());
        }
        Ok(ControllerResult::atomic(records, response))
    }

    fn check_host(&self, host: &str) -> Result<(), ApiError> {
        if host.is_empty() {
            return Err(invalid("Host pattern cannot be null or empty"));
        }
        if !host.contains('/') {
            return Ok(());
        }
        if !self.metadata_version().is_cidr_acl_supported() {
            return Err(ApiError::new(
                ErrorCode::UnsupportedVersion,
                "CIDR-based ACL host patterns require metadata version 4.4-IV1 or higher.",
            ));
        }
        match AddressRange::parse(host) {
            Ok(_) => Ok(()),
            Err(reason) => Err(invalid(format!("Invalid CIDR notation '{host}': {reason}"))),
        }
    }

    pub fn delete_acls(
        &self,
        request: &DeleteAclsRequest,
    ) -> Result<ControllerResult<DeleteAclsResponse>, ApiError> {
        let too_many = || {
            invalid(format!(
                "Cannot remove more than {MAX_RECORDS_PER_BATCH} acls in a single delete operation."
            ))
        };
        // All valid filters are matched in one pass, which gives one list of ACLs for each valid filter.
        // The loop below goes through all filters, and takes the next list whenever it meets a valid one.
        let filters = request.filters.iter().map(checked_filter);
        let valid: Vec<AclFilter<'_>> = filters.clone().filter_map(Result::ok).collect();
        let Some(matches) = self.image().acls.index.matching_each(&valid, MATCHES_MAX) else {
            return Err(too_many());
        };
        let mut matches = matches.into_iter();
        let (mut response, mut ids) = (DeleteAclsResponse::default(), BTreeSet::new());
        for filter in filters {
            if let Err(error) = filter {
                response.filter_results.push(failed_filter(&error));
                continue;
            }
            let found = matches.next().unwrap_or_default();
            ids.extend(found.iter().map(|(id, _)| *id));
            if ids.len() > MAX_RECORDS_PER_BATCH {
                return Err(too_many());
            }
            let result = DeleteAclsFilterResult::default()
                .with_error_message(None)
                .with_matching_acls(found.into_iter().map(|(_, entry)| deleted(entry)).collect());
            response.filter_results.push(result);
        }
        let removal = |id| RemoveAccessControlEntryRecord {
            id,
            ..Default::default()
        };
        let records = ids.into_iter().map(|id| (removal(id).into(), 0)).collect();
        Ok(ControllerResult::atomic(records, response))
    }
}

/// ANY and MATCH have a meaning only in filters, so no ACL can have them.
fn has_code_of_a_filter(creation: &AclCreation) -> bool {
    matches!(creation.resource_pattern_type, codes::ANY | codes::MATCH)
        || [
            creation.resource_type,
            creation.operation,
            creation.permission_type,
        ]
        .contains(&codes::ANY)
}

fn check_creation(creation: &AclCreation) -> Result<(), ApiError> {
    if creation.resource_type == ResourceType::Cluster as i8
        && creation.resource_name.as_str() != CLUSTER_NAME
    {
        return Err(invalid(format!(
            "The only valid name for the CLUSTER resource is {CLUSTER_NAME}"
        )));
    }
    if creation.resource_name.is_empty() {
        return Err(invalid("Invalid empty resource name"));
    }
    for (field, known, code) in [
        ("resourceType", codes::RESOURCE_TYPES, creation.resource_type),
        (
            "patternType",
            codes::PATTERN_TYPES,
            creation.resource_pattern_type,
        ),
        ("operation", codes::OPERATIONS, creation.operation),
        (
            "permissionType",
            codes::PERMISSION_TYPES,
            creation.permission_type,
        ),
    ] {
        if !known.contains(&code) {
            return Err(invalid(format!("Invalid {field} UNKNOWN")));
        }
    }
    if !creation.principal.contains(':') {
        return Err(invalid(format!(
            "Could not parse principal from `{}` (no colon is present separating the principal type from the \
             principal name)",
            creation.principal
        )));
    }
    Ok(())
}

fn checked_filter(filter: &DeleteAclsFilter) -> Result<AclFilter<'_>, ApiError> {
    if !codes::RESOURCE_TYPES.contains(&filter.resource_type_filter)
        || !codes::PATTERN_TYPES.contains(&filter.pattern_type_filter)
    {
        return Err(invalid("Unknown patternFilter."));
    }
    if !codes::OPERATIONS.contains(&filter.operation)
        || !codes::PERMISSION_TYPES.contains(&filter.permission_type)
    {
        return Err(invalid("Unknown entryFilter."));
    }
    Ok(AclFilter {
        resource_type: filter.resource_type_filter,
        resource_name: filter.resource_name_filter.as_deref(),
        pattern_type: filter.pattern_type_filter,
        principal: filter.principal_filter.as_deref(),
        host: filter.host_filter.as_deref(),
        operation: filter.operation,
        permission_type: filter.permission_type,
    })
}

fn deleted(entry: &AccessControlEntry) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl::default()
        .with_error_message(None)
        .with_resource_type(entry.resource_type)
        .with_resource_name(text(&*entry.resource_name))
        .with_pattern_type(entry.pattern_type)
        .with_principal(text(&*entry.principal))
        .with_host(text(&*entry.host))
        .with_operation(entry.operation)
        .with_permission_type(entry.permission_type)
}

pub fn failed_creation(error: &ApiError) -> AclCreationResult {
    AclCreationResult::default()
        .with_error_code(error.code.code())
        .with_error_message(error.message.clone().map(text))
}

pub fn failed_filter(error: &ApiError) -> DeleteAclsFilterResult {
    DeleteAclsFilterResult::default()
        .with_error_code(error.code.code())
        .with_error_message(error.message.clone().map(text))
}

#[cfg(test)]
#[path = "acls_test.rs"]
mod acls_test;
