//! The resources and the ACLs that the flags of `acls` describe. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use super::acl_text::pattern_text;
use super::principals;
use kavka_cluster_client::admin::acls::ALL_ACLS;
use kavka_security::acl::{AccessControlEntry, AclFilter, AclOperation, CLUSTER_NAME, ResourceType, codes};
use kavka_shell::acl_names::{RESOURCE_TYPES, operation_name, pattern_type_name, resource_type_name};
use kavka_shell::java_style::list;
use kavka_shell::{Flags, ToolResult, fail, misuse};

const RESOURCE_FLAGS: [(&str, ResourceType); 5] = [
    ("topic", ResourceType::Topic),
    ("group", ResourceType::Group),
    ("transactional-id", ResourceType::TransactionalId),
    ("delegation-token", ResourceType::DelegationToken),
    ("user-principal", ResourceType::User),
];

/// What `--producer`, `--idempotent` and `--consumer` stand for.
const ROLES: [(&str, ResourceType, &[AclOperation]); 5] = {
    use AclOperation::{Create, Describe, IdempotentWrite, Read, Write};
    [
        ("producer", ResourceType::Topic, &[Write, Describe, Create]),
        ("producer", ResourceType::TransactionalId, &[Write, Describe]),
        ("idempotent", ResourceType::Cluster, &[IdempotentWrite]),
        ("consumer", ResourceType::Topic, &[Read, Describe]),
        ("consumer", ResourceType::Group, &[Read]),
    ]
};

/// A resource pattern. With the pattern type `ANY` or `MATCH`, it is a filter that stands for several.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pattern {
    resource_type: i8,
    name: Arc<str>,
    pattern_type: i8,
}

/// Who is allowed or denied, and from where.
struct Grantee {
    principal: Arc<str>,
    host: Arc<str>,
    permission_type: i8,
}

impl Pattern {
    /// Selects all ACLs of this pattern.
    pub(super) fn filter(&self) -> AclFilter<'_> {
        AclFilter {
            resource_type: self.resource_type,
            resource_name: Some(&self.name),
            pattern_type: self.pattern_type,
            ..ALL_ACLS
        }
    }

    fn acl(&self, grantee: &Grantee, operation: i8) -> AccessControlEntry {
        AccessControlEntry {
            resource_type: self.resource_type,
            resource_name: self.name.clone(),
            pattern_type: self.pattern_type,
            principal: grantee.principal.clone(),
            host: grantee.host.clone(),
            operation,
            permission_type: grantee.permission_type,
        }
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&pattern_text(self.resource_type, &self.name, self.pattern_type))
    }
}

pub(super) fn pattern_type(flags: &Flags) -> ToolResult<i8> {
    let typed = flags.text("resource-pattern-type")?.unwrap_or("literal");
    match codes::PATTERN_TYPES
        .into_iter()
        .find(|code| pattern_type_name(*code).eq_ignore_ascii_case(typed))
    {
        Some(code) => Ok(code),
        None => fail!("Cannot parse argument '{typed}' of option resource-pattern-type"),
    }
}

pub(super) fn patterns(flags: &Flags) -> ToolResult<BTreeSet<Pattern>> {
    let pattern_type = pattern_type(flags)?;
    let pattern = |resource_type: ResourceType, name: &str, pattern_type| Pattern {
        resource_type: resource_type as i8,
        name: name.into(),
        pattern_type,
    };
    let mut patterns = BTreeSet::new();
    for (flag, resource_type) in RESOURCE_FLAGS {
        for name in flags.texts(flag) {
            // Kafka's tool trims all names except transactional ids.
            let name = if resource_type == ResourceType::TransactionalId {
                name
            } else {
                name.trim()
            };
            patterns.insert(pattern(resource_type, name, pattern_type));
        }
    }
    // The cluster has only a literal pattern, so `--cluster` is ignored with any other pattern type.
    // `--idempotent` stands for an operation on the cluster, so it adds that pattern in every case.
    if flags.has("idempotent") || (flags.has("cluster") && pattern_type == codes::LITERAL) {
        patterns.insert(pattern(ResourceType::Cluster, CLUSTER_NAME, codes::LITERAL));
    }
    Ok(patterns)
}

/// The ACLs of each pattern. If no principal is named, each set is empty.
pub(super) fn acls(flags: &Flags) -> ToolResult<BTreeMap<Pattern, BTreeSet<AccessControlEntry>>> {
    let (grantees, patterns) = (grantees(flags)?, patterns(flags)?);
    if patterns.is_empty() {
        misuse!(
            "You must provide at least one resource: --topic <topic> or --cluster or --group <group> or \
             --delegation-token <Delegation Token ID>"
        );
    }
    let mut selected = BTreeMap::new();
    for pattern in patterns {
        let operations = if flags.has("producer") || flags.has("consumer") {
            operations_of_roles(flags, pattern.resource_type)
        } else if grantees.is_empty() {
            // Kafka's tool does not check operations that apply to nobody. This only keeps the pattern.
            vec![codes::ALL_OPERATIONS]
        } else {
            named_operations(flags, pattern.resource_type)?
        };
        // The roles need nothing on this type of resource, as `--producer` on a group.
        if operations.is_empty() {
            continue;
        }
        let mut acls = BTreeSet::new();
        for grantee in &grantees {
            acls.extend(
                operations
                    .iter()
                    .map(|operation| pattern.acl(grantee, *operation)),
            );
        }
        selected.insert(pattern, acls);
    }
    Ok(selected)
}

/// True if a removal without a principal has flags that say which ACLs it is for.
pub(super) fn has_conditions(flags: &Flags) -> bool {
    let conditions = ["operation", "allow-host", "deny-host", "producer", "consumer"];
    conditions.into_iter().any(|flag| flags.has(flag))
}

/// Keeps those ACLs of `pattern` that have the operations and the hosts that the flags name.
pub(super) fn meeting_conditions(
    flags: &Flags,
    pattern: &Pattern,
    mut acls: BTreeSet<AccessControlEntry>,
) -> ToolResult<BTreeSet<AccessControlEntry>> {
    if flags.has("producer") || flags.has("consumer") {
        let operations = operations_of_roles(flags, pattern.resource_type);
        acls.retain(|acl| acl.permission_type == codes::ALLOW && operations.contains(&acl.operation));
    } else if flags.has("operation") {
        let operations = named_operations(flags, pattern.resource_type)?;
        acls.retain(|acl| operations.contains(&acl.operation));
    }
    if flags.has("allow-host") || flags.has("deny-host") {
        acls.retain(|acl| {
            let flag = if acl.permission_type == codes::ALLOW {
                "allow-host"
            } else {
                "deny-host"
            };
            flags.texts(flag).iter().any(|host| host.trim() == &*acl.host)
        });
    }
    Ok(acls)
}

fn grantees(flags: &Flags) -> ToolResult<Vec<Grantee>> {
    let mut grantees = Vec::new();
    for (principal_flag, host_flag, permission_type) in [
        ("allow-principal", "allow-host", codes::ALLOW),
        ("deny-principal", "deny-host", codes::DENY),
    ] {
        let hosts: Vec<&str> = match flags.texts(host_flag) {
            [] => vec!["*"],
            hosts => hosts.iter().map(|host| host.trim()).collect(),
        };
        for principal in principals(flags, principal_flag)? {
            let grantee = |host: &&str| Grantee {
                principal: principal.to_string().into(),
                host: (*host).into(),
                permission_type,
            };
            grantees.extend(hosts.iter().map(grantee));
        }
    }
    Ok(grantees)
}

fn operations_of_roles(flags: &Flags, resource_type: i8) -> Vec<i8> {
    let roles = ROLES
        .iter()
        .filter(|(flag, needed_on, _)| flags.has(flag) && *needed_on as i8 == resource_type);
    let operations = roles.flat_map(|(_, _, operations)| *operations);
    operations.map(|operation| *operation as i8).collect()
}

fn named_operations(flags: &Flags, resource_type: i8) -> ToolResult<Vec<i8>> {
    if !flags.has("operation") {
        return Ok(vec![codes::ALL_OPERATIONS]);
    }
    let types = RESOURCE_TYPES
        .iter()
        .filter(|(known, _)| *known as i8 == resource_type);
    let supported = types
        .flat_map(|(known, _)| known.operations())
        .map(|operation| *operation as i8);
    let supported: Vec<i8> = supported.chain([codes::ALL_OPERATIONS]).collect();
    let typed_name = |code: &i8| operation_name(*code).replace('_', "");
    let parse = |typed: &String| match supported
        .iter()
        .find(|code| typed_name(code).eq_ignore_ascii_case(typed.trim()))
    {
        Some(code) => Ok(*code),
        None => misuse!(
            "ResourceType {} only supports operations {}, not {typed}",
            resource_type_name(resource_type),
            list(supported.iter().map(typed_name))
        ),
    };
    flags.texts("operation").iter().map(parse).collect()
}
