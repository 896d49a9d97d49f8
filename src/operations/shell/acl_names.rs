//! The names of the parts of an ACL, as Kafka's tool prints them. Pure.

use kavka_security::acl::{ResourceType, codes};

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
