//! Chooses the checkpoint and the topics of a restore, prints them, and finds what is in the way. It writes
//! nothing.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::{Instant, sleep};

use super::{Restore, Target};
use crate::backup::format::{Catalog, Checkpoint, Object};
use crate::backup::timeline::Timeline;
use crate::check::some_of;
use crate::clusters::cluster_id;
use crate::configs::{self, COPIED_KEYS, Values};
use crate::error::{At, refuse};
use crate::reading::{about, may_be};
use crate::settings::is_reserved;
use crate::{MirrorResult, SIDE_BY_SIDE};
use kavka_cluster_client::Metadata;
use kavka_cluster_client::mirror_state::{RestoreEntry, RestorePhase};
use kavka_concepts::copy_append::MARK_KEY;
use kavka_protocol::ErrorCode;
use kavka_shell::table::aligned;
use kavka_shell::time::iso;
use kavka_shell::units::bytes;

const DELETION_WAIT_SECONDS: u32 = 5;

impl Restore<'_> {
    pub(super) async fn plan(&self) -> MirrorResult<(Checkpoint, Vec<Target>)> {
        self.destination.check_takes_copies().await?;
        self.store.refresh().await?;
        let here = self.destination.metadata(None).await.at_destination()?;
        let (checkpoint, mut catalog) = Box::pin(self.choose_checkpoint(&here)).await?;
        let (selection, time) = (&self.settings.selection, iso(checkpoint.at_ms));
        let names = Vec::from_iter(catalog.topics.keys().map(String::as_str));
        if let Some(pattern) = selection.topic_patterns().unmatched(&names) {
            refuse!(
                "At {time}, the backup has no topic that matches '{pattern}'. `kavka backup list` shows what it has."
            );
        }
        catalog.topics.retain(|name, _| selection.matches_topic(name));
        if self.settings.takes_partial_copies {
            catalog.topics.values_mut().for_each(|it| it.previous = None);
        }
        self.check_names(&catalog)?;
        catalog.check_size()?;
        // A broker that is down just now counts too.
        let brokers = self
            .destination
            .registrations_with_fenced()
            .await
            .at_destination()?
            .nodes
            .len();
        let targets = stream::iter(&catalog.topics)
            .map(|(name, it)| self.target(name, it.restorable(), checkpoint.at_ms, brokers));
        let mut targets: Vec<_> = targets.buffered(SIDE_BY_SIDE).try_collect().await?;
        self.print(&checkpoint, &targets);
        for (name, _) in catalog.topics.iter().filter(|(_, it)| it.previous.is_some()) {
            self.backup.say(format!(
                "Warning: {name} was being copied anew, so it comes from its copy before, which is older. --partial-copy takes the new one."
            ));
        }
        self.find_begun(&mut targets, &here).await?;
        self.check_no_members(&targets).await?;
        let new = stream::iter(targets.iter_mut().filter(|it| here.topic(&it.name).is_err()));
        new.map(|it| self.fit_configs(it))
            .buffer_unordered(SIDE_BY_SIDE)
            .try_collect::<()>()
            .await?;
        Ok((checkpoint, targets))
    }

    fn new_name<'n>(&'n self, name: &'n str) -> &'n str {
        self.settings.renames.get(name).map_or(name, String::as_str)
    }

    /// Without `--at`, it goes on with a restore that has begun, or takes the last time of a deleted topic.
    async fn choose_checkpoint(&self, here: &Metadata) -> MirrorResult<(Checkpoint, Catalog)> {
        let (backup, settings) = (self.backup, self.settings);
        let is_target = |name: &String| {
            settings.renames.values().any(|it| it == name)
                || (settings.selection.matches_topic(name) && !settings.renames.contains_key(name))
        };
        let begun_ms = self.store.state().restores.iter().find_map(|(name, it)| {
            let is_unfinished =
                it.phase != RestorePhase::Done && here.topic(name).is_ok_and(|found| may_be(found, &it.id));
            (is_unfinished && it.backup == backup.url && is_target(name)).then_some(it.at_ms)
        });
        let at_ms = settings.at_ms.or(begun_ms);
        let timeline = match at_ms {
            Some(_) => backup.timeline().await?,
            None => Box::pin(self.await_deletions(here)).await?,
        };
        let mut checkpoint = backup.checkpoint_at(&timeline, at_ms).await?;
        let mut catalog: Catalog = backup.read_document(&checkpoint.catalog).await?;
        let mut endings = std::mem::take(&mut catalog.endings);
        endings.retain(|it| {
            settings.selection.matches_topic(&it.topic) && it.checkpoint >= timeline.newest.oldest
        });
        let times = BTreeSet::from_iter(endings.iter().map(|it| it.at_ms));
        if at_ms.is_none()
            && times.len() == 1
            && !catalog
                .topics
                .keys()
                .any(|name| settings.selection.matches_topic(name))
        {
            checkpoint = backup.checkpoint_at(&timeline, times.first().copied()).await?;
            catalog = backup.read_document(&checkpoint.catalog).await?;
        }
        let named = endings.iter().find(|it| {
            it.checkpoint < checkpoint.number && settings.selection.topic_patterns().names(&it.topic)
        });
        // A producer may have created the topic again at once, and that is hardly the one that is wanted.
        let doubted = named.filter(|_| at_ms.is_none()).map(|it| &it.topic);
        let told = endings
            .iter()
            .rev()
            .filter(|it| it.checkpoint < checkpoint.number || doubted.is_some());
        told.take(20).for_each(|it| backup.say(it.advice()));
        if let Some(name) = doubted {
            refuse!(
                "The newest time, {}, lacks records that {name} once had. Choose a time with --at.",
                iso(checkpoint.at_ms)
            );
        }
        Ok((checkpoint, catalog))
    }

    /// A running backup gives a deleted topic a last checkpoint, which takes it about a second. A restore
    /// that came before that would lack the records of up to one interval.
    async fn await_deletions(&self, here: &Metadata) -> MirrorResult<Timeline> {
        let (backup, began) = (self.backup, Instant::now());
        let own_id = Some(cluster_id(&self.destination).await.at_destination()?);
        loop {
            let timeline = backup.timeline().await?;
            if timeline.cluster_id != own_id {
                return Ok(timeline);
            }
            let unseen = self.unseen_deletions(&timeline.newest, here).await?;
            if unseen.is_empty() {
                return Ok(timeline);
            }
            if began.elapsed() >= backup.seconds(DELETION_WAIT_SECONDS) {
                backup.say(format!(
                    "Warning: The backup has not seen the deletion of {}, so it lacks any records after {}. If it is running, it may still store them.",
                    some_of(unseen),
                    iso(timeline.newest.at_ms)
                ));
                return Ok(timeline);
            }
            sleep(backup.second).await;
        }
    }

    /// The chosen topics that the cluster no longer has, although `newest` is not their last checkpoint.
    async fn unseen_deletions(&self, newest: &Checkpoint, here: &Metadata) -> MirrorResult<Vec<String>> {
        let Catalog { mut topics, endings } = self.backup.read_document(&newest.catalog).await?;
        topics.retain(|name, _| self.settings.selection.matches_topic(name));
        for ending in endings.iter().filter(|it| it.checkpoint == newest.number) {
            topics.remove(&ending.topic);
        }
        let mut unseen = Vec::new();
        for (name, entry) in topics {
            let is_gone = match here.topic(&name) {
                // A client may have created it again, and then only another name can take the old one.
                Ok(found) if self.settings.renames.contains_key(&name) => !may_be(
                    found,
                    &self.backup.read_manifest(&name, entry.restorable()).await?.id,
                ),
                found => found.is_err(),
            };
            unseen.extend(is_gone.then_some(name));
        }
        Ok(unseen)
    }

    fn check_names(&self, catalog: &Catalog) -> MirrorResult {
        if let Some(name) = self
            .settings
            .renames
            .keys()
            .find(|name| !catalog.topics.contains_key(*name))
        {
            refuse!("--rename names {name}, which is not among the topics that are restored.");
        }
        let mut names = BTreeSet::new();
        for name in catalog.topics.keys().map(|name| self.new_name(name)) {
            kavka_concepts::topic_name::validate(name).or_else(|error| refuse!("{error:.400}"))?;
            if is_reserved(name) || !names.insert(name) {
                refuse!("The name {name} is that of an internal topic, or of two restored ones.");
            }
        }
        if names.is_empty() {
            refuse!("All topics are left out.");
        }
        Ok(())
    }

    async fn target(&self, name: &str, object: &Object, at_ms: i64, brokers: usize) -> MirrorResult<Target> {
        let (settings, mut manifest) = (self.settings, self.backup.read_manifest(name, object).await?);
        manifest
            .groups
            .retain(|group, _| settings.has_groups && settings.selection.has_group(group));
        manifest.replicas = settings
            .replication_factor
            .unwrap_or(manifest.replicas.min(brokers as i16));
        manifest.configs.extend(settings.configs.clone());
        if configs::is_marked(&manifest.configs) {
            refuse!("That value of {MARK_KEY} would keep {name} read-only.");
        }
        let entry = RestoreEntry {
            backup: self.backup.url.clone(),
            at_ms,
            original: name.to_owned(),
            manifest: object.parts()?.sha256.to_owned(),
            id: None,
            phase: RestorePhase::Copying,
        };
        Ok(Target {
            name: self.new_name(name).to_owned(),
            manifest,
            entry,
        })
    }

    fn print(&self, checkpoint: &Checkpoint, targets: &[Target]) {
        let backup = self.backup;
        backup.say(format!(
            "The restore takes the backup of {}. {}",
            iso(checkpoint.at_ms),
            checkpoint.completeness()
        ));
        let mut rows =
            vec![["TOPIC", "PARTITIONS", "REPLICAS", "OFFSETS", "SIZE", "GROUPS"].map(str::to_owned)];
        for Target { name, manifest, .. } in targets {
            rows.push([
                if *name == manifest.topic {
                    name.clone()
                } else {
                    format!("{} as {name}", manifest.topic)
                },
                manifest.partitions.len().to_string(),
                manifest.replicas.to_string(),
                manifest.offset_count().to_string(),
                bytes(manifest.sizes().fold(0, u64::saturating_add)),
                format!("{:.1000}", some_of(manifest.groups.keys().cloned())),
            ]);
        }
        aligned(&rows).iter().for_each(|line| backup.say(line));
        let groups = BTreeSet::from_iter(
            targets
                .iter()
                .flat_map(|it| it.manifest.groups.keys().map(String::as_str)),
        );
        if let Some(pattern) = self
            .settings
            .selection
            .group_patterns()
            .unmatched(&Vec::from_iter(groups))
            .filter(|it| *it != ".*")
        {
            backup.say(format!(
                "Warning: No group that gets positions matches '{pattern}'."
            ));
        }
        for Target { manifest, .. } in targets {
            if !manifest.has_caught_up() {
                backup.say(format!(
                    "Warning: The backup had only a part of {} by then.",
                    manifest.topic
                ));
            }
            manifest
                .warning
                .iter()
                .for_each(|text| backup.say(format!("Warning: {text}")));
        }
    }

    /// Refuses each topic that exists, unless a restore of the same manifest has made it.
    async fn find_begun(&self, targets: &mut [Target], here: &Metadata) -> MirrorResult {
        let mut existing = Vec::new();
        for target in targets {
            let (name, Ok(found)) = (&target.name, here.topic(&target.name)) else {
                continue;
            };
            let mut entry = self
                .store
                .state()
                .restores
                .get(name)
                .filter(|it| may_be(found, &it.id))
                .cloned();
            if entry.as_ref().is_some_and(|it| it.id.is_none()) && !self.are_marked(&[name]).await? {
                entry = None;
            }
            match entry {
                Some(entry) if entry.manifest == target.entry.manifest => {
                    self.backup.say(match entry.phase {
                        RestorePhase::Done => format!(
                            "{name} was restored before, so it and its positions stay as they are now."
                        ),
                        _ => format!("The restore of {name} goes on where it has left off."),
                    });
                    target.entry = entry;
                }
                Some(entry) if entry.phase != RestorePhase::Done => {
                    refuse!(
                        "{name} is half restored from {} at {}. Finish that, or delete the topic.",
                        entry.backup,
                        iso(entry.at_ms)
                    )
                }
                _ => existing.push(name.clone()),
            }
        }
        if !existing.is_empty() {
            refuse!(
                "A restore never writes into a topic that exists: {}. Use --rename OLD=NEW or --exclude-topics. If a client has created a deleted topic again, stop that client, and then delete the new topic.",
                some_of(existing)
            );
        }
        Ok(())
    }

    async fn check_no_members(&self, targets: &[Target]) -> MirrorResult {
        let wanted = BTreeSet::from_iter(
            targets
                .iter()
                .filter(|it| it.is_copying())
                .flat_map(|it| it.manifest.groups.keys()),
        );
        if wanted.is_empty() {
            return Ok(());
        }
        let mut groups = self.destination.list_groups().await.at_destination()?;
        groups.retain(|it| {
            wanted.contains(&it.group_id) && !["empty", "dead"].contains(&it.state.to_lowercase().as_str())
        });
        if !groups.is_empty() {
            refuse!(
                "These groups have members, so they cannot get their positions: {}. Stop them, or use --exclude-groups or --no-groups.",
                some_of(groups.into_iter().map(|it| it.group_id))
            );
        }
        Ok(())
    }

    /// Leaves out the configs that this cluster refuses, such as a vendor's or those of tiered storage.
    async fn fit_configs(&self, Target { name, manifest, .. }: &mut Target) -> MirrorResult {
        let attempt = async |configs: &Values| {
            let tried = self
                .destination
                .try_creation(name, manifest.partitions.len(), manifest.replicas, configs)
                .await;
            tried.map_err(|error| about(&*name, &error))
        };
        match attempt(&manifest.configs).await {
            Err(error) if error.code() == ErrorCode::InvalidConfig => {}
            tried => return tried.at_destination(),
        }
        let is_needed = |(key, _): &(String, String)| {
            COPIED_KEYS.contains(&key.as_str()) || self.settings.configs.contains_key(key)
        };
        let (mut taken, others): (Values, Values) = manifest.configs.clone().into_iter().partition(is_needed);
        attempt(&taken).await.at_destination()?;
        for (key, value) in others {
            taken.insert(key.clone(), value);
            match attempt(&taken).await {
                Err(error) if error.code() == ErrorCode::InvalidConfig => {
                    self.backup.say(format!("Warning: {key} is left out for {error}"));
                    taken.remove(&key);
                }
                tried => tried.at_destination()?,
            }
        }
        manifest.configs = taken;
        Ok(())
    }
}
