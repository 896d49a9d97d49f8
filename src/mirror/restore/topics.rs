//! Creates the topics of a restore with the mark, and in the end makes them writable.
//!
//! A topic is claimed in the state before it is created, so that of somebody else is never adopted.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};

use super::{Restore, Target};
use crate::completeness::OnLoss;
use crate::configs::{self, Retention, TOPICS_AT_ONCE};
use crate::error::{At, refuse};
use crate::reading::{Offsets, Place, about, id_of, may_be, offsets};
use crate::{MirrorError, MirrorResult, SIDE_BY_SIDE};
use kavka_cluster_client::Metadata;
use kavka_cluster_client::admin::configs::ConfigChange;
use kavka_cluster_client::admin::topics::NewTopic;
use kavka_cluster_client::mirror_state::{Change, RestoreEntry, RestorePhase, State};
use kavka_concepts::copy_append::{CopyAppend, MARK, MARK_KEY};
use kavka_protocol::ErrorCode;
use kavka_protocol::special_timestamps::LATEST;

const RETENTION_KEYS: [&str; 2] = ["retention.ms", "retention.bytes"];

/// Takes a step for all topics at once. If the cluster refuses that, it halves them until it has found those
/// that are refused, and returns them.
async fn refusals_in<'t>(
    targets: &[&'t Target],
    step: impl AsyncFn(&[&Target]) -> MirrorResult,
) -> MirrorResult<Vec<(&'t Target, MirrorError)>> {
    let (mut refusals, mut waiting) = (Vec::new(), vec![targets]);
    while let Some(some) = waiting.pop().filter(|it| !it.is_empty()) {
        match step(some).await {
            Err(MirrorError::Destination(error)) if !error.code().is_retriable() => match some {
                [one] => refusals.push((*one, MirrorError::Destination(error))),
                _ => waiting.extend(some.chunks(some.len().div_ceil(2))),
            },
            result => result?,
        }
    }
    Ok(refusals)
}

impl Restore<'_> {
    pub(super) async fn create(&self, all: &mut Vec<Target>) -> MirrorResult {
        // These are the entries on which the plan rests.
        let planned = self.store.state().restores.clone();
        self.store.create_if_absent(None).await?;
        for targets in
            Vec::from_iter(all.iter_mut().filter(|it| it.entry.id.is_none())).chunks_mut(TOPICS_AT_ONCE)
        {
            let claim = |state: &State| {
                let changes =
                    targets
                        .iter()
                        .map(|Target { name, entry, .. }| match state.restores.get(name) {
                            found if found == planned.get(name) || found == Some(entry) => {
                                Ok(Change::put(name, entry))
                            }
                            _ => refuse!("Another process is restoring {name}."),
                        });
                changes.collect()
            };
            self.store.update(&claim).await?;
            stream::iter(&*targets)
                .map(async |it| {
                    self.create_topic(it)
                        .await
                        .or_else(|error| self.leave_out(it, error))
                })
                .buffer_unordered(4 * SIDE_BY_SIDE)
                .try_collect::<()>()
                .await?;
            self.destination.settle().await;
            let created = targets
                .iter()
                .filter(|it| !self.unfinished.borrow().contains(&it.name));
            let created = Vec::from_iter(created.map(|it| &**it));
            let confirm =
                async |some: &[&Target]| self.destination.persist(async || self.confirm(some).await).await;
            for (target, error) in refusals_in(&created, confirm).await? {
                self.leave_out(target, error)?;
            }
            for Target { name, entry, .. } in targets.iter_mut().map(|it| &mut **it) {
                let state = self.store.state();
                let confirmed = state
                    .restores
                    .get(name)
                    .filter(|it| it.manifest == entry.manifest);
                entry.id = confirmed.and_then(|it| it.id.clone());
            }
        }
        self.drop_unfinished(all);
        Ok(())
    }

    async fn create_topic(&self, Target { name, manifest, .. }: &Target) -> MirrorResult {
        let mut topic = NewTopic {
            name: name.clone(),
            partitions: Some(manifest.partitions.len() as i32),
            replication_factor: Some(manifest.replicas),
            configs: manifest.configs.clone(),
            ..NewTopic::default()
        };
        topic.configs.insert(MARK_KEY.to_owned(), MARK.to_string());
        // The records keep their times, so retention could delete them at once.
        topic
            .configs
            .extend(RETENTION_KEYS.map(|key| (key.to_owned(), "-1".to_owned())));
        match self.destination.create_topic(&topic).await {
            Err(error) if error.code() != ErrorCode::TopicAlreadyExists => {
                Err(about(name, &error)).at_destination()
            }
            _ => Ok(()),
        }
    }

    pub(super) async fn are_marked(&self, names: &[&str]) -> MirrorResult<bool> {
        let described = configs::describe(&self.destination, names, &[MARK_KEY])
            .await
            .at_destination()?;
        described.into_values().try_fold(true, |all, values| {
            Ok(all && configs::is_marked(&values.at_destination()?))
        })
    }

    /// Stores the ids of the claimed topics, if they have the mark, no records and no other owner.
    async fn confirm(&self, targets: &[&Target]) -> MirrorResult {
        let names = Vec::from_iter(targets.iter().map(|it| it.name.as_str()));
        let here = self.destination.metadata(Some(&names)).await.at_destination()?;
        let partitions = Vec::from_iter(targets.iter().flat_map(|it| it.partitions()));
        if !self.are_marked(&names).await?
            || offsets(&self.destination, &partitions, LATEST)
                .await
                .at_destination()?
                .values()
                .any(|end| *end > 0)
        {
            refuse!("Somebody else has just created one of the topics.");
        }
        let confirm = |state: &State| {
            let changes = targets.iter().map(
                |Target {
                     name,
                     entry,
                     manifest,
                 }| {
                    let found = here.topic(name).at_destination()?;
                    let new = RestoreEntry {
                        id: id_of(found),
                        ..entry.clone()
                    };
                    if ![Some(entry), Some(&new)].contains(&state.restores.get(name))
                        || state.topics.get(name).is_some_and(|it| may_be(found, &it.id))
                        || found.partitions.len() != manifest.partitions.len()
                    {
                        refuse!("A mirror or another restore has claimed {name}.");
                    }
                    Ok(Change::put(name, &new))
                },
            );
            changes.collect()
        };
        self.store.update(&confirm).await
    }

    /// The metadata of these very topics.
    pub(super) async fn locate(&self, targets: &[&Target]) -> MirrorResult<Metadata> {
        let names = Vec::from_iter(targets.iter().map(|it| it.name.as_str()));
        let here = self.destination.metadata(Some(&names)).await.at_destination()?;
        for Target { name, entry, .. } in targets {
            if id_of(
                here.topic(name)
                    .map_err(|error| about(name, &error))
                    .at_destination()?,
            ) != entry.id
            {
                refuse!("{name} was deleted meanwhile.");
            }
        }
        Ok(here)
    }

    /// It fails if another restore of these topics is further.
    pub(super) async fn advance(&self, targets: &[&Target], phase: RestorePhase) -> MirrorResult {
        let advance = |state: &State| {
            let changes = targets
                .iter()
                .map(|Target { name, entry, .. }| match state.restores.get(name) {
                    Some(found) if found.id == entry.id && found.phase <= phase => Ok(Change::put(
                        name,
                        &RestoreEntry {
                            phase,
                            ..found.clone()
                        },
                    )),
                    _ => refuse!("Another process is restoring {name}."),
                });
            changes.collect()
        };
        self.store.update(&advance).await
    }

    /// No topic becomes writable before all groups were given their positions. If one could not take them,
    /// the topics stay in the phase `Opening`, so that the next run tries again.
    pub(super) async fn open(&self, targets: &[Target]) -> MirrorResult {
        let copied = Vec::from_iter(targets.iter().filter(|it| it.is_copying()));
        Box::pin(
            self.destination
                .persist(async || self.raise_starts(&copied).await),
        )
        .await?;
        let has_all_groups = Box::pin(self.commit_positions(targets)).await?;
        let mut all = Vec::from_iter(targets.iter().filter(|it| it.entry.phase != RestorePhase::Done));
        self.advance(&all, RestorePhase::Opening).await?;
        let checks = stream::iter(&all).map(|it| {
            self.destination
                .persist(async move || self.last_configs(it).await)
        });
        let changes: Vec<_> = checks.buffered(SIDE_BY_SIDE).try_collect().await?;
        let changes = BTreeMap::from_iter(all.iter().map(|it| it.name.clone()).zip(changes));
        let unmark = async |some: &[&Target]| {
            let changes = Vec::from_iter(some.iter().flat_map(|it| changes[&it.name].clone()));
            self.unmark(some, changes).await
        };
        for (target, error) in refusals_in(&all, unmark).await? {
            self.set_aside(&target.name, error)?;
        }
        let needs_no_retry = has_all_groups || self.settings.on_loss == OnLoss::Accept;
        all.retain(|it| {
            !self.unfinished.borrow().contains(&it.name) && (needs_no_retry || it.manifest.groups.is_empty())
        });
        self.advance(&all, RestorePhase::Done).await
    }

    async fn unmark(&self, targets: &[&Target], changes: Vec<(String, ConfigChange)>) -> MirrorResult {
        let ends = Offsets::from_iter(targets.iter().flat_map(|it| {
            it.partitions()
                .zip(it.manifest.partitions.iter().map(|it| it.end))
        }));
        let unmark = async || {
            let here = self.locate(targets).await?;
            self.destination.alter_topics(changes.clone()).await?;
            self.destination
                .await_open(&here, &ends, &self.backup.print)
                .await
        };
        Box::pin(self.destination.persist(unmark)).await
    }

    /// This also proves that each log still ends where its manifest does.
    async fn raise_starts(&self, targets: &[&Target]) -> MirrorResult {
        let all = BTreeMap::from_iter(
            targets
                .iter()
                .flat_map(|it| it.partitions().zip(&it.manifest.partitions)),
        );
        let raise = |place: &Place| CopyAppend {
            topic_id: place.topic_id,
            expected_end: all[&place.name].end,
            log_start: all[&place.name].start,
            ..CopyAppend::default()
        };
        let (here, names) = (self.locate(targets).await?, Vec::from_iter(all.keys().cloned()));
        for (name, answer) in self.destination.append_to_each(&here, &names, &raise).await? {
            answer.map_err(|error| about(name, &error)).at_destination()?;
        }
        Ok(())
    }

    /// What replaces the mark, and the retention if it deletes nothing now or the user has asked for it.
    async fn last_configs(&self, target: &Target) -> MirrorResult<Vec<(String, ConfigChange)>> {
        let (name, values, mut withheld) = (&target.name, &target.manifest.configs, BTreeSet::new());
        // An earlier run has opened it, and its owner may have changed its configs since.
        if !target.is_copying() && !self.are_marked(&[name.as_str()]).await? {
            return Ok(Vec::new());
        }
        let [by_time, by_size] = RETENTION_KEYS;
        if let Some(ms) = Retention::of(values).records_ms {
            let (names, limit_ms) = (
                Vec::from_iter(target.partitions()),
                self.backup.clock.now_ms().saturating_sub(ms).max(0),
            );
            if offsets(&self.destination, &names, 0).await.at_destination()?
                != offsets(&self.destination, &names, limit_ms)
                    .await
                    .at_destination()?
            {
                withheld.insert(by_time);
            }
        }
        let limit = configs::number(values, by_size).filter(|_| {
            values
                .get("cleanup.policy")
                .is_none_or(|it| it.contains("delete"))
        });
        if limit
            .and_then(|it| u64::try_from(it).ok())
            .is_some_and(|limit| target.manifest.sizes().any(|size| size >= limit))
        {
            withheld.insert(by_size);
        }
        withheld.retain(|key| !self.settings.applies_retention && !self.settings.configs.contains_key(*key));
        for key in &withheld {
            self.backup.say(format!(
                "Warning: {name} keeps {key}=-1, because its own could delete restored records. This puts it back: kavka configs --alter --topic {name} --add-config {key}={}",
                values[*key].trim()
            ));
        }
        let change = |key: &str| match values.get(key) {
            Some(value) => ConfigChange::Set(key.to_owned(), value.clone()),
            None => ConfigChange::Delete(key.to_owned()),
        };
        let keys = RETENTION_KEYS
            .into_iter()
            .filter(|key| values.contains_key(*key) && !withheld.contains(key));
        Ok(keys
            .chain([MARK_KEY])
            .map(|key| (name.clone(), change(key)))
            .collect())
    }
}
