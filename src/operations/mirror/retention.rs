//! Keeps retention switched off on a marked copy, and remembers the source's for the promotion.
//!
//! A copied retention goes stale while the copier is down, and would then delete what the source still has.
//! So a copy shrinks only by following the source's log start, or by a limit that the mirror's file sets.

use std::collections::BTreeMap;

use crate::Mirror;
use kavka_cluster_client::mirror_state::{Change, Phase, RetentionEntry, State};
use kavka_concepts::copy_append::MARK_KEY;
use kavka_copying::configs::{POLICY, Values, is_marked};
use kavka_copying::destination::{Failures, first_of};
use kavka_copying::disks::sizes_on_disk;
use kavka_copying::outcomes::Level;
use kavka_copying::positions::TopicIds;
use kavka_copying::retention::{BY_SIZE, BY_TIME, KEYS, OFF, limit, limits_in, reached_limits, remembered};
use kavka_copying::{At, CopyResult, configs};

/// There is no change if the state has this `entry` already. `id` is that of the copy.
pub(crate) fn remember(state: &State, id: &str, entry: &RetentionEntry) -> Option<Change> {
    (state.retentions.get(id) != Some(entry)).then(|| Change::put(id, entry))
}

pub(crate) fn entry_of(values: &Values) -> RetentionEntry {
    RetentionEntry {
        configs: limits_in(values),
        ..RetentionEntry::default()
    }
}

impl Mirror {
    /// The retention that a copy has until its promotion.
    pub(crate) fn retention_while_marked(&self) -> Values {
        let mut values = Values::from(KEYS.map(|key| (key.to_owned(), OFF.to_owned())));
        values.extend(limits_in(&self.settings.topic_configs));
        values
    }

    pub(crate) fn warn_of_own_retention(&self) {
        for (key, value) in limits_in(&self.settings.topic_configs) {
            self.remark(Level::Warning.of(format!(
                "topic.config.{key}={value} cannot keep records longer than the source does. Until \
                 its promotion, a copy deletes whatever its source has deleted."
            )));
        }
    }

    /// The copies that kavka 0.2.0 has made have retention switched on, and their source may be gone.
    pub(crate) async fn switch_all_retention_off(&self) -> CopyResult {
        let topics = TopicIds::from_iter(
            self.state()
                .topics_of(&self.settings.name)
                .filter(|(_, it)| matches!(it.phase, Phase::Copying | Phase::Stopped { .. }))
                .filter_map(|(name, it)| Some((name.clone(), it.id.clone()?))),
        );
        first_of(self.switch_retention_off(&topics).await?.1)
    }

    /// Returns the configs that the topics had, and the topics that it could not change.
    async fn switch_retention_off(
        &self,
        topics: &TopicIds,
    ) -> CopyResult<(BTreeMap<String, Values>, Failures)> {
        let names = Vec::from_iter(topics.keys().map(String::as_str));
        let described =
            configs::describe(&self.destination, &names, &[BY_TIME, BY_SIZE, POLICY, MARK_KEY]).await;
        let described = described.at_destination()?.into_iter();
        let found = BTreeMap::from_iter(described.filter_map(|(name, it)| Some((name, it.ok()?))));
        let note = |state: &State| {
            let changes = found.iter().filter_map(|(name, values)| {
                let mut entry = remembered(state, name);
                for (key, value) in limits_in(values) {
                    // Whoever has removed the mark may have chosen another retention too.
                    if !entry.configs.contains_key(&key) || (!is_marked(values) && value != OFF) {
                        entry.configs.insert(key, value);
                    }
                }
                remember(state, topics.get(name)?, &entry)
            });
            Ok(changes.collect())
        };
        self.store.update(&note).await?;
        let marked = found.iter().filter(|(_, values)| is_marked(values));
        let changes =
            marked.map(|(name, values)| (name.clone(), self.changes_of_copy(values, &Values::new())));
        let unset = self.destination.set_configs(&changes.collect()).await?;
        Ok((found, unset.failures))
    }

    /// A forced promotion cannot ask the source, so it leaves off each limit that could delete at once.
    pub(crate) async fn withhold_stale_retention(&self, topics: &TopicIds) -> CopyResult {
        let (found, _) = self.switch_retention_off(topics).await?;
        let (cluster, own) = (self.brief(&self.destination), &self.settings.topic_configs);
        let wanted = BTreeMap::from_iter(topics.keys().map(|name| {
            let mut values = remembered(&self.state(), name).configs;
            values.retain(|key, _| !own.contains_key(key));
            let policy = found.get(name).and_then(|it| it.get(POLICY));
            values.extend(policy.map(|it| (POLICY.to_owned(), it.clone())));
            (name.clone(), values)
        }));
        let copy = cluster.metadata(None).await.at_destination()?;
        let needs_sizes = wanted.values().any(|it| limit(it, BY_SIZE).is_some());
        let sizes = match needs_sizes && !own.contains_key("remote.storage.enable") {
            true => sizes_on_disk(&cluster, &copy.brokers).await,
            false => BTreeMap::new(),
        };
        let reached = reached_limits(&cluster, &copy, &wanted, &sizes, self.clock.now_ms()).await?;
        let withhold = |state: &State| {
            let changes = topics.iter().filter_map(|(name, id)| {
                let mut entry = remembered(state, name);
                for key in KEYS
                    .into_iter()
                    .filter(|key| reached.contains(&(name.clone(), *key)))
                {
                    let former = entry.configs.insert(key.to_owned(), OFF.to_owned());
                    entry
                        .withheld
                        .extend(former.filter(|it| it != OFF).map(|it| (key.to_owned(), it)));
                }
                // The last known policy may be stale too, which only a later `verify` can find out.
                let policy = found.get(name).and_then(|it| it.get(POLICY));
                entry
                    .configs
                    .extend(policy.map(|it| (POLICY.to_owned(), it.clone())));
                entry.configs.extend(limits_in(&self.settings.topic_configs));
                remember(state, id, &entry)
            });
            Ok(changes.collect())
        };
        self.store.update(&withhold).await
    }

    pub(crate) fn warn_of_withheld_retention(&self, name: &str) {
        for (key, value) in remembered(&self.state(), name).withheld {
            self.remark(Level::Warning.of(format!(
                "{name} keeps {key}=-1, because the source's last known value could delete records \
                 soon. This puts it back: kavka configs --alter --topic {name} --add-config {key}={value}"
            )));
        }
    }
}
