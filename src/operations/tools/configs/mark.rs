//! Warns of a change of configs that removes the mark of a mirror. The console shows the same warning.

use kavka_cluster_client::Cluster;
use kavka_cluster_client::admin::configs::ConfigChange;
use kavka_concepts::copy_append::{MARK, MARK_KEY};
use kavka_concepts::{ConfigResource, ConfigResourceType};

pub async fn warning(
    cluster: &Cluster,
    resource: &ConfigResource,
    changes: &[ConfigChange],
) -> Option<String> {
    removes_mark(cluster, resource, changes).await.then(|| {
        format!(
            "{MARK_KEY}={MARK} marks {} as a read-only topic of a mirror or an unfinished restore. Without \
             the mark, producers can write to it and nothing more is copied, so it may lack records and \
             group offsets. Set it back, and use `kavka mirror promote` or run the restore again.",
            resource.name
        )
    })
}

async fn removes_mark(cluster: &Cluster, resource: &ConfigResource, changes: &[ConfigChange]) -> bool {
    let is_mark = |value: &str| value.trim().parse::<i32>() == Ok(MARK);
    let changes_limit = changes.iter().any(|change| {
        matches!(change, ConfigChange::Delete(key) if key == MARK_KEY)
            || matches!(change, ConfigChange::Set(key, value) if key == MARK_KEY && !is_mark(value))
    });
    if resource.resource_type != ConfigResourceType::Topic || !changes_limit {
        return false;
    }
    let entries = cluster.configs_of(resource).await.unwrap_or_default();
    let limit = entries.iter().find(|entry| entry.name.as_str() == MARK_KEY);
    limit.is_some_and(|entry| entry.value.as_deref().is_some_and(is_mark))
}
