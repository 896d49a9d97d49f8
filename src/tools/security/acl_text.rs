//! The names of the parts of an ACL, as Kafka's tool prints them and in JSON. Pure.

use serde_json::{Value, json};

use crate::shell::java_style::joined;
use kavka_security::acl::{AccessControlEntry, ResourceType, codes};

pub const RESOURCE_TYPES: [(ResourceType, &str); 6] = [
    (ResourceType::Topic, "TOPIC"),
    (ResourceType::Group, "GROUP"),
    (ResourceType::Cluster, "CLUSTER"),
    (ResourceType::TransactionalId, "TRANSACTIONAL_ID"),
    (ResourceType::DelegationToken, "DELEGATION_TOKEN"),
    (ResourceType::User, "USER"),
];
const UNKNOWN: &str = "UNKNOWN";

pub fn resource_type_name(code: i8) -> &'static str {
    let found = RESOURCE_TYPES
        .iter()
        .find(|(resource_type, _)| *resource_type as i8 == code);
    found.map_or(UNKNOWN, |(_, name)| name)
}

pub fn pattern_type_name(code: i8) -> &'static str {
    match code {
        codes::ANY => "ANY",
        codes::MATCH => "MATCH",
        codes::LITERAL => "LITERAL",
        codes::PREFIXED => "PREFIXED",
        _ => UNKNOWN,
    }
}

pub fn operation_name(code: i8) -> &'static str {
    let mut operations = RESOURCE_TYPES
        .iter()
        .flat_map(|(resource_type, _)| resource_type.operations());
    match operations.find(|operation| **operation as i8 == code) {
        Some(operation) => operation.name(),
        None if code == codes::ALL_OPERATIONS => "ALL",
        None => UNKNOWN,
    }
}

pub fn permission_type_name(code: i8) -> &'static str {
    match code {
        codes::ALLOW => "ALLOW",
        codes::DENY => "DENY",
        _ => UNKNOWN,
    }
}

pub(super) fn pattern_text(resource_type: i8, name: &str, pattern_type: i8) -> String {
    format!(
        "ResourcePattern(resourceType={}, name={name}, patternType={})",
        resource_type_name(resource_type),
        pattern_type_name(pattern_type)
    )
}

pub(super) fn pattern_of(acl: &AccessControlEntry) -> String {
    pattern_text(acl.resource_type, &acl.resource_name, acl.pattern_type)
}

pub(super) fn entry_of(acl: &AccessControlEntry) -> String {
    format!(
        "(principal={}, host={}, operation={}, permissionType={})",
        acl.principal,
        acl.host,
        operation_name(acl.operation),
        permission_type_name(acl.permission_type)
    )
}

/// One indented line for each ACL, without a line feed at the end.
pub(super) fn entry_lines<'a>(acls: impl IntoIterator<Item = &'a AccessControlEntry>) -> String {
    joined(acls.into_iter().map(|acl| format!("\t{}", entry_of(acl))), "\n")
}

pub(super) fn to_json<'a>(acls: impl IntoIterator<Item = &'a AccessControlEntry>) -> Value {
    let entry = |acl: &AccessControlEntry| {
        json!({
            "resource_type": resource_type_name(acl.resource_type),
            "resource_name": &*acl.resource_name,
            "pattern_type": pattern_type_name(acl.pattern_type),
            "principal": &*acl.principal,
            "host": &*acl.host,
            "operation": operation_name(acl.operation),
            "permission_type": permission_type_name(acl.permission_type),
        })
    };
    acls.into_iter().map(entry).collect()
}
