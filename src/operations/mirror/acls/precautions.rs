//! Keeps the copied ACLs from opening the destination's own groups, and from shutting out the mirror itself.

use std::collections::BTreeSet;

use regex::Regex;

use crate::Mirror;
use kavka_cluster_client::admin::acls::ALL_ACLS;
use kavka_cluster_client::mirror_state::STATE_TOPIC;
use kavka_cluster_client::{Cluster, ClusterResult, Route, topic_name};
use kavka_concepts::TopicPartition;
use kavka_copying::acls::guards::{CURE_OF_LOCKOUT, local_groups};
use kavka_copying::acls::rules::{Acls, CLUSTER, EVERYBODY, Resources, TOPIC, allows};
use kavka_copying::sentences::some_of;
use kavka_copying::{At, CopyResult, refuse};
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::MetadataRequest;
use kavka_protocol::messages::metadata_request::MetadataRequestTopic;
use kavka_security::acl::{AccessControlEntry, AclFilter, AclOperation};

const NEEDED_ON_TOPICS: i32 = 1 << AclOperation::Write as i32
    | 1 << AclOperation::Delete as i32
    | 1 << AclOperation::AlterConfigs as i32;

pub(super) async fn has_authorizer(cluster: &Cluster) -> ClusterResult<bool> {
    let few = AclFilter {
        resource_name: Some(STATE_TOPIC),
        ..ALL_ACLS
    };
    match cluster.describe_acls(few).await {
        Err(error) if error.code() == ErrorCode::SecurityDisabled => Ok(false),
        Err(error) if error.code() != ErrorCode::ClusterAuthorizationFailed => Err(error),
        _ => Ok(true),
    }
}

impl Mirror {
    pub(super) async fn local_groups(&self, followed: &Resources) -> CopyResult<BTreeSet<String>> {
        let is_mirrored = |name: &TopicPartition| {
            let state = self.state();
            state
                .topics
                .get(&*name.topic)
                .is_some_and(|it| self.shares_source_with(&it.mirror))
        };
        local_groups(&self.destination, followed, &is_mirrored).await
    }

    /// No request tells a client who it is, so this knows only the name that goes with a password.
    pub(super) fn own_principal(&self) -> Option<String> {
        let login = self.settings.destination.properties.text("sasl.jaas.config")?;
        let found = Regex::new(r#"[ \t\n]username *= *(?:"([^"]+)"|'([^']+)'|([^ ;]+))"#)
            .ok()?
            .captures(login)?;
        Some(format!("User:{}", found.iter().flatten().last()?.as_str()))
    }

    /// The DENYs that may apply to the mirror's user at the destination.
    pub(super) fn denials_of_own_user<'a>(
        &self,
        acls: &'a Acls,
    ) -> impl Iterator<Item = &'a AccessControlEntry> {
        let is_unknown = self.own_principal().is_none();
        acls.iter()
            .filter(move |acl| !allows(acl) && (is_unknown || &*acl.principal == EVERYBODY))
    }

    /// Whoever is shut out of the cluster cannot delete the ACL that has done it.
    pub(super) fn check_cluster_acls(
        &self,
        wanted: &Acls,
        here: &Acls,
        is_open_without_acls: bool,
    ) -> CopyResult {
        let is_clusters = |acl: &&AccessControlEntry| acl.resource_type == CLUSTER;
        let new = Acls::from_iter(wanted.difference(here).filter(is_clusters).cloned());
        let has_first = !new.is_empty() && !here.iter().any(|acl| is_clusters(&acl));
        if self.denials_of_own_user(&new).next().is_some() || has_first && is_open_without_acls {
            refuse!(
                "The ACLs on the cluster are not copied, because they could shut out the destination's nodes and the mirror. \
                 Create them there yourself, or set acls=mirrored."
            );
        }
        Ok(())
    }

    /// The ACLs stay even if this fails, since the copy must not be more open than its source.
    pub(super) async fn check_own_access(&self, followed: &Resources) -> CopyResult {
        let request = |_| {
            let topics = followed.iter().filter(|(kind, _)| *kind == TOPIC);
            let topics =
                topics.map(|(_, name)| MetadataRequestTopic::default().with_name(Some(topic_name(name))));
            MetadataRequest::default()
                .with_topics(Some(topics.collect()))
                .with_allow_auto_topic_creation(false)
                .with_include_topic_authorized_operations(true)
        };
        let mut closed = Box::pin(self.destination.call(Route::Any, request, Ok))
            .await
            .at_destination()?
            .topics;
        closed.retain(|it| match ErrorCode::from_code(it.error_code) {
            ErrorCode::None => it.topic_authorized_operations & NEEDED_ON_TOPICS != NEEDED_ON_TOPICS,
            code => code == ErrorCode::TopicAuthorizationFailed,
        });
        if !closed.is_empty() {
            refuse!(
                "With the copied ACLs, the mirror's user lacks Write, Delete or AlterConfigs on {}. {CURE_OF_LOCKOUT}",
                some_of(closed.iter().flat_map(|it| &it.name).map(|name| name.to_string()))
            );
        }
        Ok(())
    }
}
