//! Creates the topics of a restore with the mark, and in the end makes them writable.
//!
//! A topic is claimed in the state before it is created, so that of somebody else is never adopted.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};

use super::logs::outages_in;
use super::{Restore, Target};
use kavka_cluster_client::Metadata;
use kavka_cluster_client::admin::topics::NewTopic;
use kavka_cluster_client::mirror_state::{Change, RestoreEntry, RestorePhase, State};
use kavka_concepts::copy_append::{CopyAppend, MARK, MARK_KEY};
use kavka_copying::completeness::OnLoss;
use kavka_copying::configs::{self, POLICY, TOPICS_AT_ONCE, Values};
use kavka_copying::destination::Failures;
use kavka_copying::reading::{Offsets, Place, about, id_of, may_be, offsets};
use kavka_copying::{At, CopyError, CopyResult, SIDE_BY_SIDE, refuse, retention};
use kavka_protocol::ErrorCode;
use kavka_protocol::special_timestamps::LATEST;

/// Takes a step for all topics at once. If the cluster refuses that, it halves them until it has found those
/// that are refused, and returns them.
async fn refusals_in<'t>(
    targets: &[&'t Target],
    step: impl AsyncFn(&[&Target]) -> CopyResult,
) -> CopyResult<Vec<(&'t Target, CopyError)>> {
    let (mut refusals, mut waiting) = (Vec::new(), vec![targets]);
    while let Some(some) = waiting.pop().filter(|it| !it.is_empty()) {
        match step(some).await {
            Err(CopyError::Destination(error)) if !error.code().is_retriable() => match some {
                [one] => refusals.push((*one, CopyError::Destination(error))),
                _ => waiting.extend(some.chunks(some.len().div_ceil(2))),
            },
            result => result?,
        }
    }
    Ok(refusals)
}

impl Restore<'_> {
    pub(super) async fn create(&self, all: &mut Vec<Target>) -> CopyResult {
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
            let is_unfinished = |it: &Target| self.unfinished.borrow().contains(&it.name);
            let mut created = Vec::from_iter(targets.iter().map(|it| &**it).filter(|it| !is_unfinished(it)));
            let names = Vec::from_iter(created.iter().flat_map(|it| it.partitions()));
            self.set_unproven_aside(created.iter().copied(), self.await_leaders(&names).await?.1);
            created.retain(|it| !is_unfinished(it));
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

    async fn create_topic(&self, Target { name, manifest, .. }: &Target) -> CopyResult {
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
            .extend(retention::KEYS.map(|key| (key.to_owned(), retention::OFF.to_owned())));
        match self.destination.create_topic(&topic).await {
            Err(error) if error.code() != ErrorCode::TopicAlreadyExists => {
                Err(about(name, &error)).at_destination()
            }
            _ => Ok(()),
        }
    }

    pub(super) async fn marked_among(&self, names: &[&str]) -> CopyResult<BTreeSet<String>> {
        let mut marked = BTreeSet::new();
        for (name, values) in configs::describe(&self.destination, names, &[MARK_KEY])
            .await
            .at_destination()?
        {
            marked.extend(configs::is_marked(&values.at_destination()?).then_some(name));
        }
        Ok(marked)
    }

    /// Stores the ids of the claimed topics, if they have the mark, no records and no other owner.
    async fn confirm(&self, targets: &[&Target]) -> CopyResult {
        let names = Vec::from_iter(targets.iter().map(|it| it.name.as_str()));
        let here = self.destination.metadata(Some(&names)).await.at_destination()?;
        let partitions = Vec::from_iter(targets.iter().flat_map(|it| it.partitions()));
        if self.marked_among(&names).await?.len() < names.len()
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
    pub(super) async fn locate(&self, targets: &[&Target]) -> CopyResult<Metadata> {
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
    pub(super) async fn advance(&self, targets: &[&Target], phase: RestorePhase) -> CopyResult {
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

    /// Makes the topics writable. Unless all groups have their positions, the topics stay in the phase
    /// `Opening`, so that the next run keeps to this checkpoint.
    pub(super) async fn open(&self, targets: &[Target], has_all_groups: bool) -> CopyResult {
        let mut all = Vec::from_iter(targets.iter().filter(|it| it.entry.phase != RestorePhase::Done));
        self.advance(&all, RestorePhase::Opening).await?;
        let wanted = Box::pin(self.destination.persist(async || self.last_configs(&all).await)).await?;
        let mut closed = all.clone();
        let attempt = async || {
            let failures = self.unmark(&closed, &wanted).await?;
            closed.retain(|it| failures.contains_key(&it.name));
            Ok(((), failures))
        };
        self.set_all_aside(Box::pin(self.destination.persist_by_topic(attempt)).await?.1);
        // A run without --at continues a checkpoint only while some topic of it is not done. A topic that
        // was set aside sees to that itself, unless an earlier run has finished it.
        if self.has_set_aside_a_finished_topic().await? {
            return Ok(());
        }
        let needs_no_retry = has_all_groups || self.settings.on_loss == OnLoss::Accept;
        // The group that has failed may be one that was to move forward on a topic of an earlier run.
        let is_first_run = all.len() == targets.len();
        all.retain(|it| {
            !self.unfinished.borrow().contains(&it.name)
                && (needs_no_retry || (is_first_run && it.manifest.groups.is_empty()))
        });
        self.advance(&all, RestorePhase::Done).await
    }

    async fn has_set_aside_a_finished_topic(&self) -> CopyResult<bool> {
        if self.unfinished.borrow().is_empty() {
            return Ok(false);
        }
        let here = self.destination.metadata(None).await.at_destination()?;
        let (state, unfinished) = (self.store.state(), self.unfinished.borrow());
        Ok(unfinished.iter().any(|name| {
            let done = state
                .restores
                .get(name)
                .filter(|it| it.phase == RestorePhase::Done);
            done.is_some_and(|it| here.topic(name).is_ok_and(|found| may_be(found, &it.id)))
        }))
    }

    async fn unmark(&self, targets: &[&Target], wanted: &BTreeMap<String, Values>) -> CopyResult<Failures> {
        let here = self.locate(targets).await?;
        let wanted = targets
            .iter()
            .filter_map(|it| Some((it.name.clone(), wanted.get(&it.name)?.clone())));
        let mut failures = self
            .destination
            .unmark(&wanted.collect(), &self.backup.print_remark)
            .await?;
        let unmarked = targets.iter().filter(|it| !failures.contains_key(&it.name));
        let ends = Offsets::from_iter(unmarked.flat_map(|it| it.ends()));
        failures.extend(
            self.destination
                .unopened(&here, &ends, &self.backup.print)
                .await?,
        );
        Ok(failures)
    }

    /// This also proves that each log still ends where its manifest does.
    pub(super) async fn raise_starts(&self, targets: &[Target]) -> CopyResult {
        let targets = Vec::from_iter(targets.iter().filter(|it| it.is_copying()));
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
        let attempt = async || {
            let (here, names) = (self.locate(&targets).await?, Vec::from_iter(all.keys().cloned()));
            let answers = self.destination.append_to_each(&here, &names, &raise).await?;
            for (name, answer) in &answers {
                // Another process may have opened the topic, so this run must commit nothing.
                if let Some(error) = answer.as_ref().err().filter(|it| !it.code().is_retriable()) {
                    return Err(about(name, error)).at_destination();
                }
            }
            Ok(((), outages_in(&answers)))
        };
        let (_, failures) = self.destination.persist_by_topic(attempt).await?;
        self.set_unproven_aside(targets, failures);
        Ok(())
    }

    /// What replaces the mark, and the retention if it deletes nothing now or the user has asked for it. An
    /// earlier run may have created a topic with another `--config`, so this one's is set too.
    async fn last_configs(&self, targets: &[&Target]) -> CopyResult<BTreeMap<String, Values>> {
        // If an earlier run has opened a topic, its owner may have changed its configs since.
        let resumed = targets
            .iter()
            .filter(|it| !it.is_copying())
            .map(|it| it.name.as_str());
        let marked = self.marked_among(&Vec::from_iter(resumed)).await?;
        let (mut wanted, mut sizes) = (BTreeMap::new(), BTreeMap::new());
        for target in targets
            .iter()
            .filter(|it| it.is_copying() || marked.contains(&it.name))
        {
            wanted.insert(target.name.clone(), target.manifest.configs.clone());
            let largest = target.manifest.sizes().max().unwrap_or(0);
            sizes.extend(target.partitions().map(|name| (name, largest)));
        }
        let names = Vec::from_iter(wanted.keys().map(String::as_str));
        let policies = configs::describe(&self.destination, &names, &[POLICY]).await;
        for (name, policy) in policies.at_destination()? {
            if let Some(values) = wanted.get_mut(&name) {
                // Without a policy, the retention counts as one that deletes.
                values.remove(POLICY);
                values.extend(policy.unwrap_or_default());
                values.extend(self.settings.configs.clone());
            }
        }
        let (here, now_ms) = (self.locate(targets).await?, self.backup.clock.now_ms());
        for (name, key) in
            retention::reached_limits(&self.destination, &here, &wanted, &sizes, now_ms).await?
        {
            let is_asked_for = self.settings.applies_retention || self.settings.configs.contains_key(key);
            if !is_asked_for && let Some(value) = wanted.get_mut(&name).and_then(|it| it.remove(key)) {
                self.backup.say(format!(
                    "Warning: {name} keeps {key}=-1, because its original value could delete restored \
                     records. This puts it back: kavka configs --alter --topic {name} --add-config {key}={}",
                    value.trim()
                ));
            }
        }
        for values in wanted.values_mut() {
            values.retain(|key, _| {
                key == MARK_KEY
                    || retention::KEYS.contains(&key.as_str())
                    || self.settings.configs.contains_key(key)
            });
        }
        Ok(wanted)
    }
}
