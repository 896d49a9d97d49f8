//! Copies the configs of topics by their effective values, because the brokers' defaults may differ.

use std::collections::BTreeMap;

use crate::completeness::{Judgement, Kind, Part};
use crate::destination::{Destination, first_of};
use crate::error::At;
use crate::reading::about;
use crate::retention::{self, BY_SIZE, BY_TIME, OFF};
use crate::{Mirror, MirrorError, MirrorResult};
use kavka_cluster_client::mirror_state::{Change, Phase, State, TopicEntry};
use kavka_cluster_client::{Cluster, ClusterError, ClusterResult};
use kavka_concepts::ConfigResource;
use kavka_concepts::copy_append::{MARK, MARK_KEY};
use kavka_config::protected_topics::PROTECTED_TOPICS;
use kavka_protocol::ErrorCode;

pub(crate) const POLICY: &str = "cleanup.policy";
const TOMBSTONE_RETENTION: &str = "delete.retention.ms";
const COMPACTION_LAG: &str = "min.compaction.lag.ms";
/// This stands for "for ever" where -1 is not allowed. A cleaner can add it to a time without an overflow.
const CENTURY_MS: &str = "3155760000000";
/// Kafka 3.6 has replaced this by the next two.
const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
const TIMESTAMP_BEFORE: &str = "message.timestamp.before.max.ms";
const TIMESTAMP_AFTER: &str = "message.timestamp.after.max.ms";
pub(crate) const COPIED_KEYS: [&str; 15] = [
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
pub(crate) const TOPICS_AT_ONCE: usize = 500;

pub(crate) type Values = BTreeMap<String, String>;

pub(crate) struct TopicConfigs {
    /// What the copy has after its promotion. The mark is not among them.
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

pub(crate) fn is_compacted(values: &Values) -> bool {
    Retention::of(values).tombstones_ms.is_some()
}

pub(crate) fn is_refusal(error: &ClusterError) -> bool {
    matches!(
        error.code(),
        ErrorCode::InvalidConfig | ErrorCode::PolicyViolation
    )
}

/// Other refusals have the same error code, so only the message tells them apart.
pub(crate) fn is_protection(error: &ClusterError) -> bool {
    error.code() == ErrorCode::PolicyViolation && error.to_string().contains(PROTECTED_TOPICS)
}

/// A protected topic keeps the value in force, because it could never get rid of a stand-in again.
fn kept_in_force(key: &str, found: &Values, wanted: &Values) -> Values {
    let mut kept = Values::from_iter(found.get(key).map(|value| (key.to_owned(), value.clone())));
    // The retention of a source that only compacts is idle there, but would delete under the copy's policy.
    if key == POLICY && wanted.get(POLICY).is_some_and(|it| !it.contains("delete")) {
        kept.extend(retention::KEYS.map(|key| (key.to_owned(), OFF.to_owned())));
    }
    kept
}

fn listed(values: &Values) -> String {
    Vec::from_iter(values.iter().map(|(key, value)| format!("{key}={value}"))).join(", ")
}

/// Replaces the spellings of other vendors by Kafka's.
pub(crate) fn translate(values: &mut Values) {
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
fn stand_ins(key: &str) -> Values {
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

pub(crate) fn about_refusal(topic: &str, key: &str, error: &ClusterError) -> String {
    match listed(&stand_ins(key)).as_str() {
        _ if is_protection(error) => format!("{topic} keeps its {key}: {error}"),
        "" => format!("{key} is left out for {topic}: {error}"),
        list => format!("{topic} gets {list}, which deletes nothing, because its {key} is refused: {error}"),
    }
}

/// Changes `values` so that `attempt` takes them, and says what it has changed.
pub(crate) async fn fit(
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
    pub async fn fit_configs(&self, topic: &str, values: &mut Values) -> MirrorResult<Vec<String>> {
        let attempt = async |values: &Values| self.try_creation(topic, 1, 1, values).await;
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
        translate(&mut values);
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
            let configs = values.at_source().and_then(|mut values| {
                retention::unmask(&mut values, &name, upstream);
                TopicConfigs::of(values, upstream.topics.get(&name), &self.settings.topic_configs)
            });
            (name, configs)
        });
        Ok(topics.collect())
    }

    /// Like `Destination::fit_configs`, but a mistake in the mirror's own file stays, and fails the creation.
    pub(crate) async fn fit_source_configs(
        &self,
        topic: &str,
        values: &mut Values,
    ) -> MirrorResult<Vec<String>> {
        let sentences = self.destination.fit_configs(topic, values).await?;
        values.extend(self.settings.topic_configs.clone());
        Ok(sentences)
    }

    /// What must be set on a marked copy that has the configs `found`.
    pub(crate) fn changes_of_copy(&self, found: &Values, wanted: &Values) -> Values {
        let mut changes = wanted.clone();
        changes.extend(self.retention_while_marked());
        changes.retain(|key, value| found.get(key) != Some(value));
        changes
    }

    /// It neither sets the mark, nor changes a topic that has none. Returns the values that were refused.
    pub(crate) async fn apply_configs(
        &self,
        mut wanted: BTreeMap<String, TopicConfigs>,
        phase: &Phase,
    ) -> MirrorResult<Judgement> {
        let (own, mut judgement) = (&self.settings.topic_configs, Judgement::default());
        let names = Vec::from_iter(wanted.keys().map(String::as_str));
        let keys = Vec::from_iter(COPIED_KEYS.into_iter().chain(own.keys().map(String::as_str)));
        let (mut found, mut result) = (BTreeMap::new(), Ok(()));
        for (name, values) in describe(&self.destination, &names, &keys)
            .await
            .at_destination()?
        {
            result = result.and(values.map(|it| drop(found.insert(name, it))).at_destination());
        }
        found.retain(|_, values| is_marked(values));
        // The second round sets what stands in for refused values.
        for _ in 0..2 {
            self.store
                .update(&|state| Ok(for_promotion(state, phase, &wanted, &found)))
                .await?;
            let changes = wanted.iter().filter_map(|(name, it)| {
                Some((name.clone(), self.changes_of_copy(found.get(name)?, &it.values)))
            });
            let unset = self.destination.set_configs(&changes.collect()).await?;
            result = result.and(first_of(unset.failures));
            if unset.refused.is_empty() {
                break;
            }
            for (name, key, error) in unset.refused {
                if own.contains_key(&key) {
                    result = Err(about(&name, &error)).at_destination();
                } else if let Some(configs) = wanted.get_mut(&name) {
                    let (instead, sentence) = if is_protection(&error) {
                        let kept = kept_in_force(&key, &found[&name], &configs.values);
                        let sentence = format!("{name} keeps {}: {error}", listed(&kept));
                        (kept, sentence)
                    } else {
                        (stand_ins(&key), about_refusal(&name, &key, &error))
                    };
                    judgement.add(Kind::Replaced, Part::Configs, sentence);
                    configs.values.remove(&key);
                    configs.values.extend(instead);
                }
            }
        }
        result.map(|()| judgement)
    }
}

/// Stores the configs that the copies get only at their promotion. It passes over a topic that has left
/// `phase`, so that a slow copier does not undo what a promotion has stored.
fn for_promotion(
    state: &State,
    phase: &Phase,
    wanted: &BTreeMap<String, TopicConfigs>,
    found: &BTreeMap<String, Values>,
) -> Vec<Change> {
    let mut changes = Vec::new();
    for (name, configs) in wanted {
        let Some(entry) = state.topics.get(name).filter(|it| it.phase == *phase) else {
            continue;
        };
        if entry.max_message_bytes != configs.max_message_bytes {
            let max_message_bytes = configs.max_message_bytes.clone();
            changes.push(Change::put(
                name,
                &TopicEntry {
                    max_message_bytes,
                    ..entry.clone()
                },
            ));
        }
        let mut kept = retention::entry_of(&configs.values);
        let has_compacted =
            found.get(name).is_some_and(is_compacted) || retention::remembered(state, name).had_stale_policy;
        kept.had_stale_policy = has_compacted && !is_compacted(&configs.values);
        changes.extend(
            entry
                .id
                .as_ref()
                .and_then(|id| retention::remember(state, id, &kept)),
        );
    }
    changes
}

/// The configs that set or replace the mark, together with the retention in `values`.
pub(crate) fn limits(max_message_bytes: impl ToString, values: &Values) -> Values {
    let mut limits = retention::limits_in(values);
    limits.insert(MARK_KEY.to_owned(), max_message_bytes.to_string());
    limits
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
