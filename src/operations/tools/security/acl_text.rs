//! ACLs as Kafka's tool prints them, and in JSON. Pure.

use serde_json::{Value, json};

use kavka_security::acl::AccessControlEntry;
use kavka_shell::acl_names::{operation_name, pattern_type_name, permission_type_name, resource_type_name};
use kavka_shell::java_style::joined;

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
