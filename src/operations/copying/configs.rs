//! Decides which configs a copy gets. It goes by effective values, because the brokers' defaults may differ.

use std::collections::BTreeMap;

use crate::destination::Destination;
use crate::reading::about;
use crate::retention::{self, BY_SIZE, BY_TIME, OFF};
use crate::{At, CopyError, CopyResult};
use kavka_cluster_client::mirror_state::TopicEntry;
use kavka_cluster_client::{Cluster, ClusterError, ClusterResult};
use kavka_concepts::ConfigResource;
use kavka_concepts::copy_append::{MARK, MARK_KEY};
use kavka_config::topic_guards::protected_topics::PROTECTED_TOPICS;
use kavka_config::topic_guards::topic_rules::rule_named_in;
use kavka_protocol::ErrorCode;

pub const POLICY: &str = "cleanup.policy";
const TOMBSTONE_RETENTION: &str = "delete.retention.ms";
const COMPACTION_LAG: &str = "min.compaction.lag.ms";
/// This stands for "for ever" where -1 is not allowed. A cleaner can add it to a time without an overflow.
const CENTURY_MS: &str = "3155760000000";
/// Kafka 3.6 has replaced this by the next two.
const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
const TIMESTAMP_BEFORE: &str = "message.timestamp.before.max.ms";
const TIMESTAMP_AFTER: &str = "message.timestamp.after.max.ms";
pub const COPIED_KEYS: [&str; 15] = [
    POLICY,
    "compression.type",
    TOMBSTONE_RETENTION,
    "max.compaction.lag.ms",
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    COMPACTION_LAG,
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
pub const TOPICS_AT_ONCE: usize = 500;

pub type Values = BTreeMap<String, String>;

pub struct TopicConfigs {
    /// What the copy has after its promotion. The mark is not among them.
    pub values: Values,
    pub max_message_bytes: String,
    pub retention: Retention,
}

/// When the source deletes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    pub records_ms: Option<i64>,
    /// Only a compacted topic has this.
    pub tombstones_ms: Option<i64>,
}

pub fn number(values: &Values, key: &str) -> Option<i64> {
    values.get(key)?.trim().parse().ok()
}

pub fn is_marked(values: &Values) -> bool {
    number(values, MARK_KEY) == Some(MARK.into())
}

pub fn is_compacted(values: &Values) -> bool {
    Retention::of(values).tombstones_ms.is_some()
}

/// True if other configs may be taken. Nothing stands in for what a rule for topics refuses.
pub fn is_refusal(error: &ClusterError) -> bool {
    matches!(
        error.code(),
        ErrorCode::InvalidConfig | ErrorCode::PolicyViolation
    ) && !is_of_rule(error)
}

pub(crate) fn is_of_rule(error: &ClusterError) -> bool {
    error.code() == ErrorCode::PolicyViolation && rule_named_in(&error.to_string()).is_some()
}

/// Other refusals have the same error code, so only the message tells them apart.
pub fn is_protection(error: &ClusterError) -> bool {
    error.code() == ErrorCode::PolicyViolation && error.to_string().contains(PROTECTED_TOPICS)
}

pub fn listed(values: &Values) -> String {
    Vec::from_iter(values.iter().map(|(key, value)| format!("{key}={value}"))).join(", ")
}

/// Replaces the spellings of other vendors by Kafka's.
pub fn translate(values: &mut Values) {
    // The destination's default would delete tombstones that the source keeps for ever.
    if is_compacted(values) && retention::limit(values, TOMBSTONE_RETENTION).is_none() {
        values.insert(TOMBSTONE_RETENTION.to_owned(), CENTURY_MS.to_owned());
    }
    if let Some(value) = values.get_mut("compression.type").filter(|it| *it == "none") {
        *value = "uncompressed".to_owned();
    }
    // A vendor may show -1 for "none" where Kafka has no such value.
    values.retain(|key, value| key.starts_with("retention.") || value != "-1");
}

/// What stands in for a refused value of `key`, if the destination's default could delete records.
pub fn stand_ins(key: &str) -> Values {
    let pairs = match key {
        POLICY => vec![(POLICY, "delete"), (BY_TIME, OFF), (BY_SIZE, OFF)],
        BY_TIME | BY_SIZE => vec![(key, OFF)],
        TOMBSTONE_RETENTION | COMPACTION_LAG => vec![(key, CENTURY_MS)],
        _ => Vec::new(),
    };
    pairs
        .into_iter()
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
}

pub fn about_refusal(topic: &str, key: &str, error: &ClusterError) -> String {
    match listed(&stand_ins(key)).as_str() {
        _ if is_protection(error) => format!("{topic} keeps its {key}: {error}"),
        "" => format!("{key} is left out for {topic}: {error}"),
        list => format!("{topic} gets {list}, which deletes nothing, because its {key} is refused: {error}"),
    }
}

/// Changes `values` so that `attempt` takes them, and says what it has changed.
pub async fn fit(
    topic: &str,
    values: &mut Values,
    attempt: impl AsyncFn(&Values) -> ClusterResult<()>,
) -> ClusterResult<Vec<String>> {
    let (mut taken, mut sentences) = (Values::new(), Vec::new());
    match attempt(values).await {
        Err(error) if is_refusal(&error) => attempt(&taken).await?,
        tried => return tried.map(|()| sentences),
    }
    // Of two values that contradict each other, the one that decides about deletion comes first, and stays.
    let (deleting, others): (Values, Values) = values
        .clone()
        .into_iter()
        .partition(|(key, _)| !stand_ins(key).is_empty());
    for (key, value) in deleting.into_iter().chain(others) {
        taken.entry(key.clone()).or_insert(value);
        match attempt(&taken).await {
            Err(error) if is_refusal(&error) => {
                sentences.push(about_refusal(topic, &key, &error));
                taken.remove(&key);
                taken.extend(stand_ins(&key));
            }
            tried => tried?,
        }
    }
    *values = taken;
    Ok(sentences)
}

impl Destination {
    /// Drops or replaces the values with which `topic` could not be created, and returns a sentence for each.
    pub async fn fit_configs(&self, topic: &str, values: &mut Values) -> CopyResult<Vec<String>> {
        let attempt = async |values: &Values| self.try_name_and_configs(topic, values).await;
        fit(topic, values, attempt)
            .await
            .map_err(|error| about(topic, &error))
            .at_destination()
    }
}

impl Retention {
    /// If it is unknown which of two retentions applies, a gap is judged by the shorter life of tombstones.
    pub fn allow_for(&mut self, other: &Self) {
        self.tombstones_ms = self.tombstones_ms.into_iter().chain(other.tombstones_ms).min();
    }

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
    pub fn of(mut values: Values, upstream: Option<&TopicEntry>, overrides: &Values) -> CopyResult<Self> {
        let max_message_bytes = match (is_marked(&values), values.remove(MARK_KEY), upstream) {
            (false, value, _) => value.unwrap_or_else(|| DEFAULT_MAX_MESSAGE_BYTES.to_owned()),
            (true, _, Some(upstream)) => upstream.max_message_bytes.clone(),
            (true, _, None) => {
                return Err(CopyError::Refused(format!(
                    "At the source it has the mark of a mirror, {MARK_KEY}={MARK}, but no state that can be read has the true value."
                ).into()));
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
        translate(&mut values);
        values.extend(overrides.clone());
        Ok(Self {
            values,
            max_message_bytes,
            retention,
        })
    }
}

pub async fn describe(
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
    fn spellings_of_redpanda_keep_their_meaning() {
        let shown = values(&[
            ("compression.type", "none"),
            (POLICY, "compact"),
            (TOMBSTONE_RETENTION, "-1"),
        ]);
        assert_eq!(
            TopicConfigs::of(shown, None, &Values::new()).unwrap().values,
            values(&[
                ("compression.type", "uncompressed"),
                (POLICY, "compact"),
                (TOMBSTONE_RETENTION, CENTURY_MS)
            ])
        );
    }

    #[tokio::test]
    async fn refused_value_never_gives_way_to_a_default_that_deletes() {
        let attempt = async |values: &Values| match values.values().any(|it| it == "odd") {
            true => Err(ErrorCode::InvalidConfig.into()),
            false => Ok(()),
        };
        for (given, expected) in [
            ([("segment.ms", "odd"), (BY_TIME, "5")], vec![(BY_TIME, "5")]),
            (
                [(BY_SIZE, "5"), (BY_TIME, "odd")],
                vec![(BY_SIZE, "5"), (BY_TIME, OFF)],
            ),
            (
                [(POLICY, "odd"), (BY_TIME, "5")],
                vec![(POLICY, "delete"), (BY_SIZE, OFF), (BY_TIME, OFF)],
            ),
        ] {
            let mut given = values(&given);
            assert_eq!(fit("a", &mut given, &attempt).await.unwrap().len(), 1);
            assert_eq!(given, values(&expected));
        }
    }

    #[test]
    fn mark_is_never_taken_for_the_true_limit() {
        assert!(TopicConfigs::of(values(&[(MARK_KEY, "27")]), None, &Values::new()).is_err());
    }
}
