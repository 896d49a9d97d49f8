//! Lets a handler ask what its client may do (Kafka's `AuthHelper`), and logs the decisions.
//!
//! A handler authorizes before it looks at a resource, so that its answer does not show whether the resource
//! exists. A forwarded request is authorized on the controller, with the principal in its Envelope.

use std::sync::Arc;

use crate::RequestContext;
use crate::context::IN_PROCESS_CONNECTION_ID;
use kavka_concepts::ConfigResourceType;
use kavka_metadata::MetadataImage;
use kavka_protocol::{ApiError, ApiKey, ErrorCode};
use kavka_security::acl::{AclOperation, Authorizer, CLUSTER_NAME, ClientIdentity, Requester, ResourceType};
use kavka_telemetry::{Level, debug, enabled, info, trace};

/// A client needs these before it has a principal.
const OPEN_TO_ALL: [ApiKey; 3] = [
    ApiKey::ApiVersions,
    ApiKey::SaslHandshake,
    ApiKey::SaslAuthenticate,
];
/// A log line shows this many characters of a name.
const LOGGED_NAME_MAX: usize = 300;

/// Which decisions are worth a line, as in Kafka's `Action`. The others are logged at TRACE.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Audit {
    /// A denial is logged at INFO, and a permission at DEBUG.
    Always,
    /// Only a permission is logged, at DEBUG. A denial fails no request: it shortens a list, or another
    /// permission is tried.
    IfAllowed,
    /// Nothing is logged above TRACE, because the client only asks what it may do.
    Never,
}

impl RequestContext {
    /// Returns `None` if everything is allowed: there is no authorizer, or the node asks its own controller.
    fn authorizer(&self) -> Option<&Arc<Authorizer>> {
        let authorizer = self.broker.authorizer.as_ref()?;
        let is_own_request = self.connection.id == IN_PROCESS_CONNECTION_ID && !self.is_forwarded;
        (!is_own_request).then_some(authorizer)
    }

    fn client(&self) -> ClientIdentity<'_> {
        ClientIdentity {
            principal: &self.principal,
            address: self.client_address,
        }
    }

    /// Lets only super users in until the node has caught up with the metadata log, which holds the ACLs. The
    /// router calls this before any handler. The error is that of Kafka's `AuthorizerNotReadyException`.
    pub(crate) fn check_authorizer_is_ready(&self) -> Result<(), ApiError> {
        let Some(authorizer) = self.authorizer() else {
            return Ok(());
        };
        let has_loaded_acls = self.broker.metadata.load().offset() >= 0;
        if has_loaded_acls || authorizer.is_super_user(&self.principal) || OPEN_TO_ALL.contains(&self.api_key)
        {
            return Ok(());
        }
        self.log_denial(|| format!(
            "request = {} from host = {}: only super.users are served until this node has loaded the ACLs",
            self.api_key.name(),
            self.client_address.to_canonical()
        ));
        Err(ErrorCode::UnknownServerError.into())
    }

    /// A denial is logged.
    pub(crate) fn is_authorized(
        &self,
        operation: AclOperation,
        resource_type: ResourceType,
        name: &str,
    ) -> bool {
        self.decide(operation, resource_type, name, Audit::Always)
    }

    /// A denial is not logged. This is for lists, and for a permission that has an alternative.
    pub(crate) fn is_authorized_quietly(
        &self,
        operation: AclOperation,
        resource_type: ResourceType,
        name: &str,
    ) -> bool {
        self.decide(operation, resource_type, name, Audit::IfAllowed)
    }

    /// Like [`Self::is_authorized`], but by the ACLs of `image` and not by the newest. This is for a caller
    /// that caches the decision until those ACLs change.
    pub(crate) fn is_authorized_by(
        &self,
        image: &MetadataImage,
        operation: AclOperation,
        resource_type: ResourceType,
        name: &str,
    ) -> bool {
        self.authorizer().is_none_or(|authorizer| {
            self.decide_by(authorizer, image, operation, resource_type, name, Audit::Always)
        })
    }

    fn decide(&self, operation: AclOperation, resource_type: ResourceType, name: &str, audit: Audit) -> bool {
        self.authorizer().is_none_or(|authorizer| {
            let image = self.broker.metadata.load();
            self.decide_by(authorizer, &image, operation, resource_type, name, audit)
        })
    }

    /// Asks the authorizer, and logs its decision at the level that `audit` gives.
    fn decide_by(
        &self,
        authorizer: &Authorizer,
        image: &MetadataImage,
        operation: AclOperation,
        resource_type: ResourceType,
        name: &str,
        audit: Audit,
    ) -> bool {
        let (acls, client) = (&image.acls.index, self.client());
        let decision = authorizer.authorize(acls, client, operation, resource_type, name);
        // `details` and `principal` are closures, so that nothing is formatted unless a line is written.
        let details = || {
            let rule = match decision {
                Ok(()) => authorizer.allowing_rule(acls, client, operation, resource_type, name),
                Err(rule) => rule.to_string(),
            };
            format!(
                "operation = {} from host = {} on resource = {resource_type:?}:LITERAL:{} for request = {} \
                 based on rule {rule}",
                operation.name(),
                self.client_address.to_canonical(),
                shortened(name),
                self.api_key.name()
            )
        };
        let principal = || shortened(&self.principal.to_string());
        match (decision, audit) {
            (Err(_), Audit::Always) => self.log_denial(details),
            (Err(_), _) => trace!("Principal = {} is Denied {}", principal(), details()),
            (Ok(()), Audit::Never) => trace!("Principal = {} is Allowed {}", principal(), details()),
            (Ok(()), _) => debug!("Principal = {} is Allowed {}", principal(), details()),
        }
        decision.is_ok()
    }

    /// A denial is not logged, because the caller has other permissions to try.
    pub(crate) fn has_cluster_permission(&self, operation: AclOperation) -> bool {
        self.is_authorized_quietly(operation, ResourceType::Cluster, CLUSTER_NAME)
    }

    /// True if the client may perform the operation on at least one resource of the type.
    pub(crate) fn is_authorized_on_some(&self, operation: AclOperation, resource_type: ResourceType) -> bool {
        self.authorizer().is_none_or(|authorizer| {
            let image = self.broker.metadata.load();
            authorizer.authorize_by_resource_type(&image.acls.index, self.client(), operation, resource_type)
        })
    }

    /// True if the client may perform the operation on every resource of the type.
    pub(crate) fn is_authorized_on_all(&self, operation: AclOperation, resource_type: ResourceType) -> bool {
        self.authorizer().is_none_or(|authorizer| {
            let image = self.broker.metadata.load();
            authorizer.authorizes_on_all(&image.acls.index, self.client(), operation, resource_type)
        })
    }

    /// Fails with the error code of the resource type and no message.
    pub fn authorize(
        &self,
        operation: AclOperation,
        resource_type: ResourceType,
        name: &str,
    ) -> Result<(), ApiError> {
        match self.is_authorized(operation, resource_type, name) {
            true => Ok(()),
            false => Err(resource_type.authorization_error().into()),
        }
    }

    /// Fails with a message that names the missing permission.
    pub(crate) fn authorize_cluster(&self, operation: AclOperation) -> Result<(), ApiError> {
        self.authorize(operation, ResourceType::Cluster, CLUSTER_NAME)
            .map_err(|error| {
                let message = format!(
                    "Request {} needs {} permission.",
                    self.api_key.name(),
                    operation.name()
                );
                ApiError::new(error.code, message)
            })
    }

    /// Topics and groups have their own permissions for configs. All other configs belong to the cluster.
    pub(crate) fn authorize_configs(
        &self,
        operation: AclOperation,
        type_id: i8,
        name: &str,
    ) -> Result<(), ApiError> {
        let decision = match ConfigResourceType::from_id(type_id) {
            ConfigResourceType::Topic => self.authorize(operation, ResourceType::Topic, name),
            ConfigResourceType::Group => self.authorize(operation, ResourceType::Group, name),
            _ => self.authorize(operation, ResourceType::Cluster, CLUSTER_NAME),
        };
        decision.map_err(|error| ApiError::new(error.code, error.code.message()))
    }

    /// Removes the items whose resource is denied from a list of a request, and returns them.
    pub(crate) fn take_unauthorized<T>(
        &self,
        operation: AclOperation,
        resource_type: ResourceType,
        items: &mut Vec<T>,
        name: impl Fn(&T) -> &str,
    ) -> Vec<T> {
        items
            .extract_if(.., |item| {
                !self.is_authorized(operation, resource_type, name(item))
            })
            .collect()
    }

    /// Returns the operations that the client may perform, as bits (KIP-430).
    pub(crate) fn authorized_operations(&self, resource_type: ResourceType, name: &str) -> i32 {
        let operations = resource_type.operations().iter().copied();
        bits(operations.filter(|operation| self.decide(*operation, resource_type, name, Audit::Never)))
    }

    /// A client that may not describe the cluster is told of no operation.
    pub(crate) fn authorized_cluster_operations(&self) -> i32 {
        match self.is_authorized(AclOperation::Describe, ResourceType::Cluster, CLUSTER_NAME) {
            true => self.authorized_operations(ResourceType::Cluster, CLUSTER_NAME),
            false => 0,
        }
    }

    /// The client, for decisions that are made after its request has been answered. Returns `None` if
    /// everything is allowed.
    pub(crate) fn requester(&self) -> Option<Arc<Requester>> {
        Some(Arc::new(Requester {
            authorizer: self.authorizer()?.clone(),
            principal: self.principal.clone(),
            address: self.client_address,
        }))
    }

    /// The line begins as that of Kafka's authorizer log, which operators search for.
    fn log_denial(&self, details: impl FnOnce() -> String) {
        // The rate of these lines is limited, except at DEBUG, where every permission is logged as well.
        let mut lines_left_out = None;
        if !enabled!(Level::DEBUG) {
            let Some(left_out) = self.broker.denial_log.admit(self.broker.clock.monotonic_ms()) else {
                return;
            };
            lines_left_out = (left_out > 0).then_some(left_out);
        }
        info!(
            lines_left_out,
            "Principal = {} is Denied {}",
            shortened(&self.principal.to_string()),
            details()
        );
    }
}

fn bits(operations: impl Iterator<Item = AclOperation>) -> i32 {
    operations.map(|operation| 1 << operation as i32).sum()
}

fn shortened(name: &str) -> String {
    name.chars().take(LOGGED_NAME_MAX).collect()
}

#[cfg(test)]
mod authorization_test {
    use super::*;
    use crate::{ListenerScope, table};

    /// Bit n stands for the operation with the code n. So 3576 has the bits 3 (Read) to 8 (Describe), and 10
    /// and 11 for the configs.
    #[test]
    fn bits_are_those_of_apache_kafka() {
        let types = [ResourceType::Topic, ResourceType::Cluster, ResourceType::Group];
        assert_eq!(
            types.map(|each| bits(each.operations().iter().copied())),
            [3576, 8096, 3400]
        );
    }

    /// The compatibility tests compare each request in `permissions.txt` with Apache Kafka. They can find a
    /// handler that forgets to authorize only if the handler's request is in that file.
    #[test]
    fn every_request_is_compared_with_apache_kafka_for_a_client_without_permissions() {
        let recorded =
            include_str!("../../../../../compat-tests/security/access-control/expected/permissions.txt");
        for (scope, role) in [
            (ListenerScope::Broker, "broker"),
            (ListenerScope::Controller, "controller"),
        ] {
            for row in table::rows(scope).filter(|row| !OPEN_TO_ALL.contains(&row.key)) {
                let case = format!("# {} on a {role}, version {}\n", row.key.name(), row.max_version);
                assert!(
                    recorded.contains(&case),
                    "add this to permission_table.py and record it: {case}"
                );
            }
        }
    }
}
