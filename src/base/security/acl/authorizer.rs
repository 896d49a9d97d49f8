//! Decides whether a client may perform an operation on a resource. Pure.
//!
//! The first rule that applies counts:
//!
//! 1. A super user may do everything.
//! 2. An ACL that denies the operation denies it.
//! 3. An ACL that allows it, or allows one that implies it, allows it.
//! 4. With `allow.everyone.if.no.acl.found`, a resource that has no ACL for anybody is open to everybody.
//! 5. Everything else is denied.

use core::net::IpAddr;
use std::fmt;
use std::sync::Arc;

use super::entry::{AccessControlEntry, AclOperation, ResourceType};
use super::index::{AclIndex, ClientIdentity};
use crate::Principal;
use kavka_config::{KafkaConfig, authorizer_config};

/// Stands for a resource that no ACL names. Like Kafka, `authorize_by_resource_type` tries this name to
/// learn whether the client may use resources that have no ACLs of their own.
const ARBITRARY_NAME: &str = "hardcode";

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Authorizer {
    /// Each has a type and a name.
    super_users: Vec<(String, String)>,
    allow_everyone_if_no_acl_found: bool,
}

/// The reason why an operation is denied.
#[derive(Debug, Clone, Copy)]
pub enum Denial<'a> {
    ByAcl(&'a AccessControlEntry),
    ByDefault,
}

impl fmt::Display for Denial<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ByAcl(entry) => formatter.write_str(&matching_acl(entry)),
            Self::ByDefault => formatter.write_str("DefaultDeny"),
        }
    }
}

fn matching_acl(entry: &AccessControlEntry) -> String {
    format!(
        "MatchingAcl(pattern={}:{:?}, principal={:?}, host={:?})",
        if entry.is_literal() { "LITERAL" } else { "PREFIXED" },
        entry.resource_name,
        entry.principal,
        entry.host
    )
}

impl Authorizer {
    /// Returns `None` if the configuration asks for no authorizer.
    pub fn from_config(config: &KafkaConfig) -> Option<Self> {
        authorizer_config::is_enabled(config).then(|| Self {
            super_users: authorizer_config::super_users(config),
            allow_everyone_if_no_acl_found: authorizer_config::allows_everyone_if_no_acl_found(config),
        })
    }

    pub fn is_super_user(&self, principal: &Principal) -> bool {
        self.super_users.iter().any(|(principal_type, name)| {
            name == principal.name.as_str() && principal_type == principal.principal_type.as_str()
        })
    }

    pub fn authorize<'a>(
        &self,
        acls: &'a AclIndex,
        client: ClientIdentity<'_>,
        operation: AclOperation,
        resource_type: ResourceType,
        name: &str,
    ) -> Result<(), Denial<'a>> {
        if self.is_super_user(client.principal) {
            return Ok(());
        }
        let mut is_allowed = false;
        for entry in acls.applicable(client, operation, resource_type, name) {
            if !entry.allows() {
                return Err(Denial::ByAcl(entry));
            }
            is_allowed = true;
        }
        let is_open_to_all = || self.allow_everyone_if_no_acl_found && !acls.has_acls(resource_type, name);
        match is_allowed || is_open_to_all() {
            true => Ok(()),
            false => Err(Denial::ByDefault),
        }
    }

    /// Names the rule by which [`Self::authorize`] has allowed an operation, for the log.
    pub fn allowing_rule(
        &self,
        acls: &AclIndex,
        client: ClientIdentity<'_>,
        operation: AclOperation,
        resource_type: ResourceType,
        name: &str,
    ) -> String {
        if self.is_super_user(client.principal) {
            return "SuperUser".to_owned();
        }
        let entry = acls.applicable(client, operation, resource_type, name).next();
        entry.map_or_else(|| "DefaultAllow".to_owned(), matching_acl)
    }

    /// True if the client may perform the operation on all resources of the type. It errs towards false.
    pub fn authorizes_on_all(
        &self,
        acls: &AclIndex,
        client: ClientIdentity<'_>,
        operation: AclOperation,
        resource_type: ResourceType,
    ) -> bool {
        self.is_super_user(client.principal)
            || acls.allows_on_every_resource(client, operation, resource_type)
            || (self.allow_everyone_if_no_acl_found && !acls.has_acls_of_type(resource_type))
    }

    /// True if the client may perform the operation on at least one resource of the type.
    pub fn authorize_by_resource_type(
        &self,
        acls: &AclIndex,
        client: ClientIdentity<'_>,
        operation: AclOperation,
        resource_type: ResourceType,
    ) -> bool {
        self.authorize(acls, client, operation, resource_type, ARBITRARY_NAME)
            .is_ok()
            || acls.allows_on_some_resource(client, operation, resource_type)
    }
}

/// A client on whose behalf decisions are made after its request has been answered.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Requester {
    pub authorizer: Arc<Authorizer>,
    pub principal: Principal,
    pub address: IpAddr,
}

impl Requester {
    pub fn may_describe_topic(&self, acls: &AclIndex, name: &str) -> bool {
        let client = ClientIdentity {
            principal: &self.principal,
            address: self.address,
        };
        self.authorizer
            .authorize(acls, client, AclOperation::Describe, ResourceType::Topic, name)
            .is_ok()
    }
}
