//! Finds out where copied ACLs would open the destination's own groups, or shut out the user who copies.

use std::collections::{BTreeMap, BTreeSet};

use super::rules::{Acls, GROUP, Resources, numeric_principals};
use crate::sentences::naming;
use crate::{At, CopyResult};
use kavka_cluster_client::mirror_state::STATE_TOPIC;
use kavka_cluster_client::{Cluster, ClusterResult};
use kavka_concepts::{ConfigResource, TopicPartition};

pub const KEPT_OFF_STATE: &str = "These ACLs are created only for the copied topics, because they, or a DENY \
    that limits them, could shut this user out of _kavka_mirrors";
pub const CURE_OF_LOCKOUT: &str = "Put this user in super.users. Or grant it the permissions that it \
                                          needs, and remove any DENY that applies to it, also where that \
                                          was copied from.";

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
pub async fn local_groups(
    destination: &Cluster,
    followed: &Resources,
    is_copied: &dyn Fn(&TopicPartition) -> bool,
) -> CopyResult<BTreeSet<String>> {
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

/// A broker shows that it has this setting, but may hide its value.
pub async fn may_allow_everyone(cluster: &Cluster) -> bool {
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

/// What a mirror and a restore say before they create the `new` ACLs.
pub fn warnings(new: &Acls, topics_at_risk: BTreeSet<String>) -> impl Iterator<Item = String> + use<> {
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
