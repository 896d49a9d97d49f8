//! Copies the configs of topics by their effective values, because the brokers' defaults may differ.

use std::collections::BTreeMap;

use crate::error::At;
use crate::reading::about;
use crate::{Mirror, MirrorError, MirrorResult};
use kavka_cluster_client::admin::configs::ConfigChange;
use kavka_cluster_client::mirror_state::{Change, State, TopicEntry};
use kavka_cluster_client::{Cluster, ClusterResult};
use kavka_concepts::ConfigResource;
use kavka_concepts::copy_append::{MARK, MARK_KEY};

/// Kafka 3.6 has replaced this by the next two.
const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
const TIMESTAMP_BEFORE: &str = "message.timestamp.before.max.ms";
const TIMESTAMP_AFTER: &str = "message.timestamp.after.max.ms";
pub(crate) const COPIED_KEYS: [&str; 15] = [
    "cleanup.policy",
    "compression.type",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
    "segment.ms",
    MARK_KEY,
    TIMESTAMP_DIFFERENCE,
    TIMESTAMP_BEFORE,
    TIMESTAMP_AFTER,
];
/// Kafka 4 takes no smaller `segment.bytes`.
const SEGMENT_BYTES_MIN: i64 = 1 << 20;
const DEFAULT_MAX_MESSAGE_BYTES: &str = "1048588";
/// The configs of so many topics are in memory at once.
pub(crate) const TOPICS_AT_ONCE: usize = 500;

pub(crate) type Values = BTreeMap<String, String>;

pub(crate) struct TopicConfigs {
    /// What the copy gets. The mark is not among them.
    pub values: Values,
    pub max_message_bytes: String,
    pub retention: Retention,
}

/// When the source deletes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Retention {
    pub records_ms: Option<i64>,
    /// Only a compacted topic has this.
    pub tombstones_ms: Option<i64>,
}

pub(crate) fn number(values: &Values, key: &str) -> Option<i64> {
    values.get(key)?.trim().parse().ok()
}

pub(crate) fn is_marked(values: &Values) -> bool {
    number(values, MARK_KEY) == Some(MARK.into())
}

impl Retention {
    pub fn of(values: &Values) -> Self {
        let has_policy = |policy| {
            values
                .get("cleanup.policy")
                .is_some_and(|list| list.contains(policy))
        };
        Self {
            records_ms: number(values, "retention.ms").filter(|ms| *ms >= 0 && has_policy("delete")),
            // Redpanda keeps tombstones for ever if this is missing or negative.
            tombstones_ms: has_policy("compact").then(|| {
                number(values, "delete.retention.ms")
                    .filter(|ms| *ms >= 0)
                    .unwrap_or(i64::MAX)
            }),
        }
    }
}

impl TopicConfigs {
    /// `upstream` is the topic's entry in the source's own state.
    pub fn of(mut values: Values, upstream: Option<&TopicEntry>, overrides: &Values) -> MirrorResult<Self> {
        let max_message_bytes = match (is_marked(&values), values.remove(MARK_KEY), upstream) {
            (false, value, _) => value.unwrap_or_else(|| DEFAULT_MAX_MESSAGE_BYTES.to_owned()),
            (true, _, Some(upstream)) => upstream.max_message_bytes.clone(),
            (true, _, None) => {
                return Err(MirrorError::Refused(format!(
                    "At the source it has the mark of a mirror, {MARK_KEY}={MARK}, but no state that can be read has the true value."
                )));
            }
        };
        let retention = Retention::of(&values);
        if let Some(difference) = values.remove(TIMESTAMP_DIFFERENCE) {
            for key in [TIMESTAMP_BEFORE, TIMESTAMP_AFTER] {
                if number(&values, key).is_none_or(|ms| ms == i64::MAX) {
                    values.insert(key.to_owned(), difference.clone());
                }
            }
        }
        if let Some(bytes) = number(&values, "segment.bytes") {
            values.insert(
                "segment.bytes".to_owned(),
                bytes.clamp(SEGMENT_BYTES_MIN, i32::MAX.into()).to_string(),
            );
        }
        // A vendor may show -1 for "none" where Kafka has no such value.
        values.retain(|key, value| key.starts_with("retention.") || value != "-1");
        values.extend(overrides.clone());
        Ok(Self {
            values,
            max_message_bytes,
            retention,
        })
    }
}

pub(crate) async fn describe(
    cluster: &Cluster,
    names: &[&str],
    keys: &[&str],
) -> ClusterResult<BTreeMap<String, ClusterResult<Values>>> {
    let resources = Vec::from_iter(names.iter().map(|name| ConfigResource::topic(name)));
    let described = Box::pin(cluster.describe_configs(&resources, Some(keys))).await?;
    let topics = described.into_iter().map(|(resource, entries)| {
        let values = entries.map(|entries| {
            let wanted = entries.iter().filter(|entry| keys.contains(&entry.name.as_str()));
            wanted
                .filter_map(|entry| Some((entry.name.to_string(), entry.value.as_ref()?.to_string())))
                .collect()
        });
        (
            resource.name.to_string(),
            values.map_err(|error| about(format_args!("the configs of {}", resource.name), &error)),
        )
    });
    Ok(topics.collect())
}

impl Mirror {
    /// `upstream` is the state that the source has as the destination of other mirrors.
    pub(crate) async fn source_configs(
        &self,
        names: &[&str],
        upstream: &State,
    ) -> MirrorResult<BTreeMap<String, MirrorResult<TopicConfigs>>> {
        let described = describe(&self.source, names, &COPIED_KEYS).await.at_source()?;
        let topics = described.into_iter().map(|(name, values)| {
            let configs = values.at_source().and_then(|values| {
                TopicConfigs::of(values, upstream.topics.get(&name), &self.settings.topic_configs)
            });
            (name, configs)
        });
        Ok(topics.collect())
    }

    /// It neither sets the mark, nor changes a topic that has none.
    pub(crate) async fn apply_configs(&self, wanted: &BTreeMap<String, TopicConfigs>) -> MirrorResult {
        let names = Vec::from_iter(wanted.keys().map(String::as_str));
        let keys = Vec::from_iter(
            COPIED_KEYS
                .into_iter()
                .chain(self.settings.topic_configs.keys().map(String::as_str)),
        );
        let (mut changes, mut described) = (Vec::new(), Ok(()));
        for (name, found) in describe(&self.destination, &names, &keys)
            .await
            .at_destination()?
        {
            match (found, wanted.get(&name)) {
                (Ok(found), Some(configs)) if is_marked(&found) => {
                    let differing = configs
                        .values
                        .iter()
                        .filter(|(key, value)| found.get(*key) != Some(value));
                    changes.extend(
                        differing.map(|(key, value)| {
                            (name.clone(), ConfigChange::Set(key.clone(), value.clone()))
                        }),
                    );
                }
                (found, _) => described = described.and(found.map(drop)),
            }
        }
        let note_limits = |state: &State| {
            let changed = wanted.iter().filter_map(|(name, configs)| {
                let entry = state
                    .topics
                    .get(name)
                    .filter(|it| it.max_message_bytes != configs.max_message_bytes)?;
                let max_message_bytes = configs.max_message_bytes.clone();
                Some(Change::put(
                    name,
                    &TopicEntry {
                        max_message_bytes,
                        ..entry.clone()
                    },
                ))
            });
            Ok(changed.collect())
        };
        self.store.update(&note_limits).await?;
        self.destination
            .alter_topics(changes)
            .await
            .and(described.at_destination())
    }
}

/// Sets the mark, or what replaces it.
pub(crate) fn set_limit(topic: &str, bytes: impl ToString) -> (String, ConfigChange) {
    (
        topic.to_owned(),
        ConfigChange::Set(MARK_KEY.to_owned(), bytes.to_string()),
    )
}

#[cfg(test)]
mod configs_test {
    use super::*;

    fn values(pairs: &[(&str, &str)]) -> Values {
        pairs
            .iter()
            .map(|(key, value)| (key.to_string(), value.to_string()))
            .collect()
    }

    #[test]
    fn configs_of_an_old_broker_become_todays() {
        let old = values(&[
            (TIMESTAMP_DIFFERENCE, "5"),
            ("segment.bytes", "100"),
            (MARK_KEY, "900"),
            ("retention.ms", "-1"),
            ("segment.ms", "-1"),
        ]);
        let configs = TopicConfigs::of(old, None, &values(&[(TIMESTAMP_AFTER, "7")])).unwrap();
        let expected = [
            (TIMESTAMP_BEFORE, "5"),
            (TIMESTAMP_AFTER, "7"),
            ("segment.bytes", "1048576"),
            ("retention.ms", "-1"),
        ];
        assert_eq!(
            (configs.values, configs.max_message_bytes),
            (values(&expected), "900".to_owned())
        );
    }

    #[test]
    fn mark_is_never_taken_for_the_true_limit() {
        assert!(TopicConfigs::of(values(&[(MARK_KEY, "27")]), None, &Values::new()).is_err());
    }
}
