//! Reads the limits of a topic's retention, and finds those that would delete records of a copy at once.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};

use crate::configs::{POLICY, Values, is_marked, number};
use crate::reading::{old_beginnings, partitions_of};
use crate::{At, CopyResult, SIDE_BY_SIDE};
use kavka_cluster_client::mirror_state::{RetentionEntry, State};
use kavka_cluster_client::{Cluster, Metadata};
use kavka_concepts::TopicPartition;

pub const BY_TIME: &str = "retention.ms";
pub const BY_SIZE: &str = "retention.bytes";
pub const KEYS: [&str; 2] = [BY_TIME, BY_SIZE];
pub const OFF: &str = "-1";

pub fn limit(values: &Values, key: &str) -> Option<i64> {
    number(values, key).filter(|limit| *limit >= 0)
}

pub fn limits_in(values: &Values) -> Values {
    let limits = values.iter().filter(|(key, _)| KEYS.contains(&key.as_str()));
    limits.map(|(key, value)| (key.clone(), value.clone())).collect()
}

pub fn remembered(state: &State, topic: &str) -> RetentionEntry {
    let entry = state
        .topics
        .get(topic)
        .and_then(|it| state.retentions.get(it.id.as_ref()?));
    entry.cloned().unwrap_or_default()
}

/// Puts the true retention into the configs of a marked copy. `state` is that of its own cluster.
pub fn unmask(values: &mut Values, topic: &str, state: &State) {
    if is_marked(values) {
        for (key, value) in limits_in(&remembered(state, topic).configs) {
            if limit(values, &key).is_none() {
                values.insert(key, value);
            }
        }
    }
}

/// The topics and keys whose `wanted` limit would delete at once, or may because a broker does not tell.
pub async fn reached_limits(
    cluster: &Cluster,
    copy: &Metadata,
    wanted: &BTreeMap<String, Values>,
    sizes: &BTreeMap<TopicPartition, u64>,
    now_ms: i64,
) -> CopyResult<BTreeSet<(String, &'static str)>> {
    let (mut by_time, mut reached) = (BTreeMap::<_, Vec<_>>::new(), BTreeSet::new());
    for (name, values) in wanted {
        let deletes = values.get(POLICY).is_none_or(|it| it.contains("delete"));
        let Some(topic) = copy.topic(name).ok().filter(|_| deletes) else {
            continue;
        };
        if let Some(ms) = limit(values, BY_TIME) {
            by_time.entry(ms).or_default().extend(partitions_of(name, topic));
        }
        if let Some(bytes) = limit(values, BY_SIZE)
            && partitions_of(name, topic)
                .iter()
                .any(|it| sizes.get(it).is_none_or(|size| *size >= bytes as u64))
        {
            reached.insert((name.clone(), BY_SIZE));
        }
    }
    let searches = stream::iter(by_time)
        .map(async |(ms, names)| old_beginnings(cluster, &names, now_ms.saturating_sub(ms)).await);
    for are_old in searches.buffered(SIDE_BY_SIDE).collect::<Vec<_>>().await {
        for (name, is_old) in are_old.at_destination()? {
            reached.extend((is_old != Ok(false)).then(|| (name.topic.to_string(), BY_TIME)));
        }
    }
    Ok(reached)
}
