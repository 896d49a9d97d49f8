//! Finds out where copied ACLs would open the destination's own groups, or shut out the mirror itself.

use std::collections::{BTreeMap, BTreeSet};

use regex::Regex;

use super::rules::{Acls, CLUSTER, EVERYBODY, GROUP, Resources, TOPIC, allows, numeric_principals};
use crate::check::some_of;
use crate::error::{At, refuse};
use crate::{Mirror, MirrorResult};
use kavka_cluster_client::admin::acls::ALL_ACLS;
use kavka_cluster_client::mirror_state::STATE_TOPIC;
use kavka_cluster_client::{Cluster, ClusterResult, Route, topic_name};
use kavka_concepts::{ConfigResource, TopicPartition};
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::MetadataRequest;
use kavka_protocol::messages::metadata_request::MetadataRequestTopic;
use kavka_security::acl::{AccessControlEntry, AclFilter, AclOperation};

pub(crate) const KEPT_OFF_STATE: &str = "These ACLs are created only for the copied topics, because they, or a DENY \
    that limits them, could shut this user out of _kavka_mirrors";
pub(crate) const CURE_OF_LOCKOUT: &str = "Put this user in super.users. Or grant it the permissions that it \
                                          needs, and remove any DENY that applies to it, also where that \
                                          was copied from.";
const NEEDED_ON_TOPICS: i32 = 1 << AclOperation::Write as i32
    | 1 << AclOperation::Delete as i32
    | 1 << AclOperation::AlterConfigs as i32;

fn partitions<T>(
    (group, offsets): (String, ClusterResult<Vec<(TopicPartition, T)>>),
) -> (String, ClusterResult<Vec<TopicPartition>>) {
    (
        group,
        offsets.map(|all| all.into_iter().map(|(name, _)| name).collect()),
    )
}

/// The groups among `followed` that the destination uses for something else. A user of the source can
/// commit under any name, and must not get hold of a group here by that.
pub(crate) async fn local_groups(
    destination: &Cluster,
    followed: &Resources,
    is_copied: &dyn Fn(&TopicPartition) -> bool,
) -> MirrorResult<BTreeSet<String>> {
    let mut groups = destination.list_groups().await.at_destination()?;
    groups.retain(|it| followed.contains(&(GROUP, it.group_id.as_str().into())));
    let ids = |shares| {
        Vec::from_iter(
            groups
                .iter()
                .filter(|it| (it.protocol_type == "share") == shares)
                .map(|it| it.group_id.clone()),
        )
    };
    let mut used = BTreeMap::from_iter(
        destination
            .offsets_of_groups(&ids(false))
            .await
            .into_iter()
            .map(partitions),
    );
    used.extend(
        destination
            .share_offsets(&ids(true))
            .await
            .into_iter()
            .map(partitions),
    );
    let mut local = BTreeSet::new();
    for group in groups {
        let names = match used.remove(&group.group_id) {
            Some(Err(error)) if !error.code().is_retriable() => None,
            names => names.transpose().at_destination()?,
        };
        let consumes = ["", "consumer", "share", "streams"].contains(&group.protocol_type.as_str());
        let is_theirs =
            names.is_some_and(|it| it.iter().all(is_copied) && (!it.is_empty() || group.state == "Empty"));
        local.extend((!consumes || !is_theirs).then_some(group.group_id));
    }
    Ok(local)
}

pub(super) async fn has_authorizer(cluster: &Cluster) -> ClusterResult<bool> {
    let few = AclFilter {
        resource_name: Some(STATE_TOPIC),
        ..ALL_ACLS
    };
    match Box::pin(cluster.describe_acls(few)).await {
        Err(error) if error.code() == ErrorCode::SecurityDisabled => Ok(false),
        Err(error) if error.code() != ErrorCode::ClusterAuthorizationFailed => Err(error),
        _ => Ok(true),
    }
}

/// A broker shows that it has this setting, but may hide its value.
pub(crate) async fn may_allow_everyone(cluster: &Cluster) -> bool {
    let configs = async {
        let broker = cluster.nodes().await.ok()?.first()?.id;
        Box::pin(cluster.configs_of(&ConfigResource::broker(broker)))
            .await
            .ok()
    };
    configs.await.is_none_or(|all| {
        all.iter()
            .any(|it| &*it.name == "allow.everyone.if.no.acl.found" && it.value.as_deref() != Some("false"))
    })
}

/// Returns a sentence that ends with the names, unless there are none.
pub(crate) fn naming(text: &str, names: BTreeSet<String>) -> Option<String> {
    (!names.is_empty()).then(|| format!("{text}: {}.", some_of(names)))
}

/// What a mirror and a restore say before they create the `new` ACLs.
pub(crate) fn warnings(new: &Acls, topics_at_risk: BTreeSet<String>) -> impl Iterator<Item = String> + use<> {
    let risk = match topics_at_risk.contains(STATE_TOPIC) {
        true => Some(format!(
            "The new ACLs may shut this user out of {STATE_TOPIC}, which would block all topics."
        )),
        false => naming(
            "The new ACLs may shut this user out of these topics, which then wait while the others continue",
            topics_at_risk,
        ),
    };
    let shutting_out = risk.map(|risk| format!("{risk} {CURE_OF_LOCKOUT}"));
    let numeric = naming(
        "These principals are numbers, which is how Confluent Cloud may show its accounts, so their ACLs \
         apply only to users who have those numbers as names",
        numeric_principals(new),
    );
    shutting_out.into_iter().chain(numeric)
}

impl Mirror {
    pub(super) async fn local_groups(&self, followed: &Resources) -> MirrorResult<BTreeSet<String>> {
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
    ) -> MirrorResult {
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
    pub(super) async fn check_own_access(&self, followed: &Resources) -> MirrorResult {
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
