//! The changes of ACLs, SCRAM users and delegation tokens. No salt, password or HMAC is recorded.

use super::{codes_by, joined, on, value};
use crate::pipeline::auditing::{Audited, Deeds};
use kavka_concepts::activity::changes::ResourceKind::{Cluster, Group, Other, Topic, TransactionalId, User};
use kavka_protocol::messages::{
    AlterUserScramCredentialsRequest, CreateAclsRequest, CreateDelegationTokenRequest, DeleteAclsRequest,
    ExpireDelegationTokenRequest, RenewDelegationTokenRequest,
};
use kavka_security::acl::AclFilter;
use kavka_security::sasl::TokenSecret;
use kavka_security::sasl::scram::ScramMechanism;

// These have the names in the order of their codes, from 1.
const PATTERN_TYPES: &str = "ANY MATCH LITERAL PREFIXED";
const PERMISSION_TYPES: &str = "ANY DENY ALLOW";
const OPERATIONS: &str = "ANY ALL READ WRITE CREATE DELETE ALTER DESCRIBE CLUSTER_ACTION DESCRIBE_CONFIGS \
                          ALTER_CONFIGS IDEMPOTENT_WRITE CREATE_TOKENS DESCRIBE_TOKENS TWO_PHASE_COMMIT";

/// An ACL is filed under its resource, so that it is among the changes of its topic or group.
fn add_acl(deeds: &mut Deeds, action: &str, acl: AclFilter<'_>, code: Option<&i16>) {
    let place = |code: i8| (code as usize).wrapping_sub(1);
    let name = |names: &'static str, code| names.split(' ').nth(place(code)).unwrap_or("UNKNOWN");
    let kinds = [Other, Topic, Group, Cluster, TransactionalId, Other, User];
    let kind = kinds.get(place(acl.resource_type)).copied().unwrap_or(Other);
    let values = [
        ("principal", acl.principal.unwrap_or("ANY")),
        ("permission", name(PERMISSION_TYPES, acl.permission_type)),
        ("operation", name(OPERATIONS, acl.operation)),
        ("host", acl.host.unwrap_or("ANY")),
        ("pattern", name(PATTERN_TYPES, acl.pattern_type)),
    ];
    let values = values.into_iter().map(|(key, text)| value(key, text));
    deeds.add(action, on(kind, acl.resource_name.unwrap_or("")), values, code);
}

impl Audited for CreateAclsRequest {
    fn report(&self, response: &Self::Response, deeds: &mut Deeds) {
        for (index, created) in self.creations.iter().enumerate() {
            let acl = AclFilter {
                resource_type: created.resource_type,
                resource_name: Some(&created.resource_name),
                pattern_type: created.resource_pattern_type,
                principal: Some(&created.principal),
                host: Some(&created.host),
                operation: created.operation,
                permission_type: created.permission_type,
            };
            add_acl(
                deeds,
                "create ACL",
                acl,
                response.results.get(index).map(|it| &it.error_code),
            );
        }
    }
}

impl Audited for DeleteAclsRequest {
    /// It names each ACL that has gone, and a filter only if none is known to match it.
    fn report(&self, response: &Self::Response, deeds: &mut Deeds) {
        for (index, filter) in self.filters.iter().enumerate() {
            let result = response.filter_results.get(index);
            for deleted in result.iter().flat_map(|it| &it.matching_acls) {
                let acl = AclFilter {
                    resource_type: deleted.resource_type,
                    resource_name: Some(&deleted.resource_name),
                    pattern_type: deleted.pattern_type,
                    principal: Some(&deleted.principal),
                    host: Some(&deleted.host),
                    operation: deleted.operation,
                    permission_type: deleted.permission_type,
                };
                add_acl(deeds, "delete ACL", acl, Some(&deleted.error_code));
            }
            if result.is_none_or(|it| it.matching_acls.is_empty()) {
                let filter = AclFilter {
                    resource_type: filter.resource_type_filter,
                    resource_name: filter.resource_name_filter.as_deref(),
                    pattern_type: filter.pattern_type_filter,
                    principal: filter.principal_filter.as_deref(),
                    host: filter.host_filter.as_deref(),
                    operation: filter.operation,
                    permission_type: filter.permission_type,
                };
                add_acl(
                    deeds,
                    "delete matching ACLs",
                    filter,
                    result.map(|it| &it.error_code),
                );
            }
        }
    }
}

impl Audited for AlterUserScramCredentialsRequest {
    fn report(&self, response: &Self::Response, deeds: &mut Deeds) {
        let codes = codes_by(response.results.iter().map(|it| (&it.user, it.error_code)));
        let mechanism = |code| {
            value(
                "mechanism",
                ScramMechanism::from_code(code).map_or("UNKNOWN", ScramMechanism::name),
            )
        };
        for deleted in &self.deletions {
            let (user, values) = (format!("User:{}", deleted.name), [mechanism(deleted.mechanism)]);
            deeds.add(
                "delete password",
                on(User, &user),
                values,
                codes.get(&deleted.name),
            );
        }
        for set in &self.upsertions {
            let user = format!("User:{}", set.name);
            let values = [mechanism(set.mechanism), value("iterations", set.iterations)];
            deeds.add("set password", on(User, &user), values, codes.get(&set.name));
        }
    }
}

impl Audited for CreateDelegationTokenRequest {
    fn report(&self, response: &Self::Response, deeds: &mut Deeds) {
        let owner = match (&self.owner_principal_type, &self.owner_principal_name) {
            (kind, Some(name)) if !name.is_empty() => format!("{}:{name}", kind.as_deref().unwrap_or("")),
            _ => deeds.actor.user.clone(),
        };
        let renewers = self
            .renewers
            .iter()
            .map(|it| format!("{}:{}", it.principal_type, it.principal_name));
        let values = [
            value("token id", &response.token_id),
            value("renewers", joined(renewers)),
            value("max lifetime ms", self.max_lifetime_ms),
        ];
        deeds.add(
            "create token",
            on(User, &owner),
            values,
            Some(&response.error_code),
        );
    }
}

/// A request names a token by its HMAC, which is its password. The trail names its owner and its id.
fn add_token(deeds: &mut Deeds, action: &str, hmac: &[u8], period_ms: i64, code: i16) {
    let image = deeds.image.clone();
    let mut tokens = image.delegation_tokens.by_token_id.iter();
    let token = TokenSecret::of(&deeds.broker.config)
        .and_then(|secret| tokens.find(|(id, _)| secret.is_hmac_of(id, hmac)));
    let (id, owner) = token.map_or(("", ""), |(id, token)| (&**id, &*token.owner));
    deeds.add(
        action,
        on(User, owner),
        [value("token id", id), value("period ms", period_ms)],
        Some(&code),
    );
}

impl Audited for RenewDelegationTokenRequest {
    fn report(&self, response: &Self::Response, deeds: &mut Deeds) {
        add_token(
            deeds,
            "renew token",
            &self.hmac,
            self.renew_period_ms,
            response.error_code,
        );
    }
}

impl Audited for ExpireDelegationTokenRequest {
    fn report(&self, response: &Self::Response, deeds: &mut Deeds) {
        add_token(
            deeds,
            "expire token",
            &self.hmac,
            self.expiry_time_period_ms,
            response.error_code,
        );
    }
}
