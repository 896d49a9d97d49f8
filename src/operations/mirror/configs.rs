//! Keeps the configs of the copies in step with those of the source, and with the mirror's file.

use std::collections::BTreeMap;

use crate::{Mirror, retention};
use kavka_cluster_client::mirror_state::{Change, Phase, State, TopicEntry};
use kavka_concepts::copy_append::MARK_KEY;
use kavka_copying::completeness::{Judgement, Kind, Part};
use kavka_copying::configs::{
    COPIED_KEYS, POLICY, TopicConfigs, Values, about_refusal, describe, is_compacted, is_marked,
    is_protection, listed, stand_ins,
};
use kavka_copying::destination::first_of;
use kavka_copying::reading::about;
use kavka_copying::retention::{OFF, limits_in, remembered, unmask};
use kavka_copying::{At, CopyResult};

/// A protected topic keeps the value in force, because it could never get rid of a stand-in again.
fn kept_in_force(key: &str, found: &Values, wanted: &Values) -> Values {
    let mut kept = Values::from_iter(found.get(key).map(|value| (key.to_owned(), value.clone())));
    // The retention of a source that only compacts is idle there, but would delete under the copy's policy.
    if key == POLICY && wanted.get(POLICY).is_some_and(|it| !it.contains("delete")) {
        kept.extend(kavka_copying::retention::KEYS.map(|key| (key.to_owned(), OFF.to_owned())));
    }
    kept
}

impl Mirror {
    /// `upstream` is the state that the source has as the destination of other mirrors.
    pub(crate) async fn source_configs(
        &self,
        names: &[&str],
        upstream: &State,
    ) -> CopyResult<BTreeMap<String, CopyResult<TopicConfigs>>> {
        let described = describe(&self.source, names, &COPIED_KEYS).await.at_source()?;
        let topics = described.into_iter().map(|(name, values)| {
            let configs = values.at_source().and_then(|mut values| {
                unmask(&mut values, &name, upstream);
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
    ) -> CopyResult<Vec<String>> {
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
    ) -> CopyResult<Judgement> {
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
            found.get(name).is_some_and(is_compacted) || remembered(state, name).had_stale_policy;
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
    let mut limits = limits_in(values);
    limits.insert(MARK_KEY.to_owned(), max_message_bytes.to_string());
    limits
}
