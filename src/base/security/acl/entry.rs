//! One ACL, the operations and resource types that it names, and filters that select ACLs. Pure.

use std::sync::Arc;

use kavka_protocol::ErrorCode;

/// The name of the only resource of the type Cluster.
pub const CLUSTER_NAME: &str = "kafka-cluster";
/// As a literal name it stands for every resource of its type, and as a host for every address.
pub(super) const WILDCARD: &str = "*";

/// The numbers by which requests and records name the parts of an ACL. Pattern types, permission types and
/// operations are numbered separately, so the values repeat.
pub mod codes {
    use std::ops::RangeInclusive;

    pub const UNKNOWN: i8 = 0;
    /// In a filter, this matches every value of its field.
    pub const ANY: i8 = 1;
    /// In a filter, this pattern type selects the ACLs that apply to the named resource.
    pub const MATCH: i8 = 2;
    pub const LITERAL: i8 = 3;
    pub const PREFIXED: i8 = 4;
    pub const DENY: i8 = 2;
    pub const ALLOW: i8 = 3;
    pub const ALL_OPERATIONS: i8 = 2;

    pub const RESOURCE_TYPES: RangeInclusive<i8> = ANY..=super::ResourceType::User as i8;
    pub const PATTERN_TYPES: RangeInclusive<i8> = ANY..=PREFIXED;
    pub const OPERATIONS: RangeInclusive<i8> = ANY..=super::AclOperation::TwoPhaseCommit as i8;
    pub const PERMISSION_TYPES: RangeInclusive<i8> = ANY..=ALLOW;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AclOperation {
    Read = 3,
    Write = 4,
    Create = 5,
    Delete = 6,
    Alter = 7,
    Describe = 8,
    ClusterAction = 9,
    DescribeConfigs = 10,
    AlterConfigs = 11,
    IdempotentWrite = 12,
    CreateTokens = 13,
    DescribeTokens = 14,
    TwoPhaseCommit = 15,
}

impl AclOperation {
    pub fn name(self) -> &'static str {
        match self {
            Self::Read => "READ",
            Self::Write => "WRITE",
            Self::Create => "CREATE",
            Self::Delete => "DELETE",
            Self::Alter => "ALTER",
            Self::Describe => "DESCRIBE",
            Self::ClusterAction => "CLUSTER_ACTION",
            Self::DescribeConfigs => "DESCRIBE_CONFIGS",
            Self::AlterConfigs => "ALTER_CONFIGS",
            Self::IdempotentWrite => "IDEMPOTENT_WRITE",
            Self::CreateTokens => "CREATE_TOKENS",
            Self::DescribeTokens => "DESCRIBE_TOKENS",
            Self::TwoPhaseCommit => "TWO_PHASE_COMMIT",
        }
    }

    /// Whoever is allowed one of these operations is allowed this one, too.
    fn implied_by(self) -> &'static [Self] {
        match self {
            Self::Describe => &[Self::Read, Self::Write, Self::Delete, Self::Alter],
            Self::DescribeConfigs => &[Self::AlterConfigs],
            _ => &[],
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResourceType {
    Topic = 2,
    Group = 3,
    Cluster = 4,
    TransactionalId = 5,
    DelegationToken = 6,
    User = 7,
}

impl ResourceType {
    /// The operations that have a meaning for this type.
    pub fn operations(self) -> &'static [AclOperation] {
        use AclOperation::*;
        match self {
            Self::Topic => &[
                Read,
                Write,
                Create,
                Delete,
                Alter,
                Describe,
                DescribeConfigs,
                AlterConfigs,
            ],
            Self::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Self::Cluster => &[
                Create,
                Alter,
                Describe,
                ClusterAction,
                DescribeConfigs,
                AlterConfigs,
                IdempotentWrite,
            ],
            Self::TransactionalId => &[Write, Describe, TwoPhaseCommit],
            Self::DelegationToken => &[Describe],
            Self::User => &[CreateTokens, DescribeTokens],
        }
    }

    pub fn authorization_error(self) -> ErrorCode {
        match self {
            Self::Topic => ErrorCode::TopicAuthorizationFailed,
            Self::Group => ErrorCode::GroupAuthorizationFailed,
            Self::Cluster => ErrorCode::ClusterAuthorizationFailed,
            Self::TransactionalId => ErrorCode::TransactionalIdAuthorizationFailed,
            Self::DelegationToken | Self::User => ErrorCode::DelegationTokenAuthorizationFailed,
        }
    }
}

/// Enums are kept as numbers, so that values unknown to this build survive in snapshots.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct AccessControlEntry {
    pub resource_type: i8,
    pub resource_name: Arc<str>,
    pub pattern_type: i8,
    pub principal: Arc<str>,
    pub host: Arc<str>,
    pub operation: i8,
    pub permission_type: i8,
}

impl AccessControlEntry {
    /// Every other permission type denies.
    pub(super) fn allows(&self) -> bool {
        self.permission_type == codes::ALLOW
    }

    pub(super) fn is_literal(&self) -> bool {
        self.pattern_type == codes::LITERAL
    }

    pub(super) fn is_wildcard(&self) -> bool {
        self.is_literal() && &*self.resource_name == WILDCARD
    }

    /// A denial implies nothing: a client that must not read may still be allowed to describe.
    pub(super) fn covers_operation(&self, operation: AclOperation) -> bool {
        let is_named = |operation: &AclOperation| self.operation == *operation as i8;
        self.operation == codes::ALL_OPERATIONS
            || is_named(&operation)
            || self.allows() && operation.implied_by().iter().any(is_named)
    }

    pub(super) fn covers_name(&self, name: &str) -> bool {
        match self.is_literal() {
            true => self.is_wildcard() || &*self.resource_name == name,
            false => name.starts_with(&*self.resource_name),
        }
    }
}

/// Selects ACLs. `None` and [`codes::ANY`] match everything. Principals and hosts are compared as text.
#[derive(Debug, Clone, Copy)]
pub struct AclFilter<'a> {
    pub resource_type: i8,
    pub resource_name: Option<&'a str>,
    pub pattern_type: i8,
    pub principal: Option<&'a str>,
    pub host: Option<&'a str>,
    pub operation: i8,
    pub permission_type: i8,
}

impl AclFilter<'_> {
    pub(super) fn matches(&self, entry: &AccessControlEntry) -> bool {
        let code = |wanted: i8, found: i8| wanted == codes::ANY || wanted == found;
        let text = |wanted: Option<&str>, found: &str| wanted.is_none_or(|wanted| wanted == found);
        let matches_pattern = match self.pattern_type {
            codes::MATCH => self.resource_name.is_none_or(|name| entry.covers_name(name)),
            wanted => code(wanted, entry.pattern_type) && text(self.resource_name, &entry.resource_name),
        };
        matches_pattern
            && code(self.resource_type, entry.resource_type)
            && code(self.operation, entry.operation)
            && code(self.permission_type, entry.permission_type)
            && text(self.principal, &entry.principal)
            && text(self.host, &entry.host)
    }
}
