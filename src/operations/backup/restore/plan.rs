//! Chooses the topics of a restore, prints them, and finds what is in the way. It writes nothing.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt, stream};

use super::{Restore, Target};
use crate::budgets::REQUESTS_AT_ONCE;
use crate::findings::{Wanted, judge_checkpoint, judge_manifest};
use crate::format::{Catalog, Checkpoint, Object};
use kavka_cluster_client::Metadata;
use kavka_cluster_client::mirror_state::{RestoreEntry, RestorePhase};
use kavka_concepts::copy_append::MARK_KEY;
use kavka_copying::completeness::{Kind, Part, Stage};
use kavka_copying::durability::{Durability, MIN_ISR, weaker_durability};
use kavka_copying::outcomes::Outcome;
use kavka_copying::positions::may_have_members;
use kavka_copying::reading::may_be;
use kavka_copying::selection::is_reserved;
use kavka_copying::sentences::some_of;
use kavka_copying::{At, CopyError, CopyResult, SIDE_BY_SIDE, configs, refuse};
use kavka_shell::table::aligned;
use kavka_shell::time::iso;
use kavka_shell::units::bytes;

impl Restore<'_> {
    pub(super) async fn plan(&self) -> CopyResult<(Checkpoint, Vec<Target>)> {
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
        let (chosen, others): (Vec<_>, Vec<_>) =
            names.into_iter().partition(|it| selection.matches_topic(it));
        self.backup.tell_of_choice("topics", &chosen, &others);
        catalog.topics.retain(|name, _| selection.matches_topic(name));
        let mut partial_copies = BTreeSet::new();
        for (name, entry) in &mut catalog.topics {
            if self.settings.takes_partial_copies && entry.previous.take().is_some() {
                partial_copies.insert(name.clone());
                // The positions on the other topics rest on the whole copy before this one.
                self.shortfalls.borrow_mut().entry(name.clone()).or_default();
            }
        }
        self.check_names(&catalog)?;
        catalog.check_size()?;
        let mut targets = self.read_targets(&checkpoint, &catalog).await?;
        self.note_first_copies(&checkpoint, &catalog, &targets);
        self.choose_groups(&mut targets);
        self.apply_settings(&mut targets, &here).await?;
        self.judge(&checkpoint, &catalog, &targets, &partial_copies);
        self.print(&checkpoint, &targets);
        for (name, _) in catalog.topics.iter().filter(|(_, it)| it.previous.is_some()) {
            self.backup.say(format!(
                "Warning: {name} was being copied again, so it comes from its previous copy, which is \
                 older. --partial-copy takes the new one."
            ));
        }
        self.find_begun(&mut targets, &here).await?;
        self.check_no_members(&targets).await?;
        let unfinished = targets
            .iter_mut()
            .filter(|it| it.entry.phase != RestorePhase::Done);
        let fits = stream::iter(unfinished).map(async |target| match self.fit_configs(target, &here).await {
            Err(error) => self.leave_out(target, error),
            Ok(()) => Ok(()),
        });
        fits.buffer_unordered(4 * SIDE_BY_SIDE)
            .try_collect::<()>()
            .await?;
        self.drop_unfinished(&mut targets);
        if targets.is_empty() {
            self.conclude(&checkpoint)?;
            refuse!("No topic can be restored.");
        }
        let new = targets.iter().filter(|it| here.topic(&it.name).is_err());
        let sizes = new.flat_map(|it| {
            it.manifest
                .sizes()
                .map(|size| size.saturating_mul(it.manifest.replicas.max(1) as u64))
        });
        if let Some(text) = self
            .destination
            .lack_of_room(sizes.fold(0, u64::saturating_add))
            .await
        {
            self.backup.remark(format!("Warning: {text}"));
        }
        Ok((checkpoint, targets))
    }

    /// Leaves out each topic whose manifest cannot be read.
    async fn read_targets(&self, checkpoint: &Checkpoint, catalog: &Catalog) -> CopyResult<Vec<Target>> {
        let reads = stream::iter(&catalog.topics)
            .map(async |(name, it)| (name, self.target(name, it.restorable(), checkpoint.at_ms).await));
        let (reads, mut targets): (Vec<_>, _) =
            (reads.buffered(REQUESTS_AT_ONCE).collect().await, Vec::new());
        if reads.iter().any(|(_, read)| read.is_err()) {
            self.check_not_expired(checkpoint).await?;
        }
        for (name, read) in reads {
            let Err(error) = read.map(|target| targets.push(target)) else {
                continue;
            };
            self.shortfalls.borrow_mut().entry(name.clone()).or_default();
            match error.is_loss() {
                true if self.settings.skips_damaged => self.backup.say(format!(
                    "Warning: {error} The topic is skipped, but another checkpoint may have it."
                )),
                true => self.set_aside(self.new_name(name), CopyError::Stop(error.into()))?,
                false => self.set_aside(self.new_name(name), error)?,
            }
        }
        Ok(targets)
    }

    fn choose_groups(&self, targets: &mut [Target]) {
        let is_chosen = |id: &str| self.settings.has_groups && self.settings.selection.has_group(id);
        let ids = BTreeSet::from_iter(
            targets
                .iter()
                .flat_map(|it| it.manifest.groups.keys().map(String::as_str)),
        );
        let (chosen, others): (Vec<_>, Vec<_>) = ids.into_iter().partition(|id| is_chosen(id));
        self.backup.tell_of_choice("groups", &chosen, &others);
        for target in targets {
            target.manifest.groups.retain(|id, _| is_chosen(id));
        }
    }

    /// Gives each target its replicas and configs, and notes where those promise less than the source's did.
    async fn apply_settings(&self, targets: &mut [Target], here: &Metadata) -> CopyResult {
        let brokers = self.destination.broker_count().await?;
        let names = Vec::from_iter(targets.iter().map(|it| it.name.as_str()));
        let default_min_isr = self.destination.default_min_isr(&names, here).await;
        let mut changes = Vec::new();
        for Target { name, manifest, .. } in targets {
            let source = Durability {
                replicas: Some(manifest.replicas.into()),
                min_isr: configs::number(&manifest.configs, MIN_ISR).or(manifest.min_isr),
            };
            manifest.replicas = self
                .settings
                .replication_factor
                .unwrap_or(manifest.replicas.min(brokers));
            // An earlier run may have created the topic with fewer.
            let existing = here.topic(name).ok().and_then(|it| it.partitions.first());
            let replicas = existing.map_or(manifest.replicas.into(), |it| it.replicas.len() as i64);
            let replicas = Some(replicas).filter(|count| *count > 0);
            if let Some(min) = source.min_isr_to_set(replicas, default_min_isr, &here.brokers) {
                manifest
                    .configs
                    .entry(MIN_ISR.to_owned())
                    .or_insert(min.to_string());
            }
            configs::translate(&mut manifest.configs);
            manifest.configs.extend(self.settings.configs.clone());
            if configs::is_marked(&manifest.configs) {
                refuse!("That value of {MARK_KEY} would keep {name} read-only.");
            }
            let copy = Durability {
                replicas,
                min_isr: configs::number(&manifest.configs, MIN_ISR).or(default_min_isr.with(replicas)),
            };
            changes.push((name.clone(), source, copy));
        }
        let chosen = Durability {
            replicas: self.settings.replication_factor.map(i64::from),
            min_isr: configs::number(&self.settings.configs, MIN_ISR),
        };
        for text in weaker_durability(changes, chosen) {
            let text = format!("{text} If that is meant, say so with --replication-factor or --config.");
            self.judgement
                .borrow_mut()
                .add(Kind::LeftOut, Part::Configs, text);
        }
        Ok(())
    }

    fn judge(
        &self,
        checkpoint: &Checkpoint,
        catalog: &Catalog,
        targets: &[Target],
        partial_copies: &BTreeSet<String>,
    ) {
        let (settings, mut judgement) = (self.settings, self.judgement.borrow_mut());
        let has_group: &dyn Fn(&str) -> bool = &|id| settings.selection.has_group(id);
        let is_restored = |id: &String| targets.iter().any(|it| it.manifest.groups.contains_key(id));
        let wanted = Wanted {
            topics: &|name| settings.selection.matches_topic(name),
            groups: settings.has_groups.then_some(has_group),
            knows_groups: settings
                .selection
                .named_groups()
                .is_some_and(|ids| ids.iter().all(is_restored)),
            // Where there are schemas, their plan judges just the subjects that these topics need.
            has_schemas: settings.wants_schemas() && checkpoint.schemas.is_none(),
        };
        judgement.merge(judge_checkpoint(checkpoint, catalog, &wanted));
        for Target { manifest, .. } in targets {
            let stage = if partial_copies.contains(&manifest.topic) {
                Stage::Growing
            } else {
                Stage::Final
            };
            judge_manifest(&mut judgement, checkpoint, catalog, manifest, stage);
        }
        let trimmed = targets
            .iter()
            .filter(|it| it.manifest.partitions.iter().any(|it| it.start > 0));
        let names = some_of(trimmed.map(|it| it.manifest.topic.clone()));
        if !names.is_empty() && checkpoint.number > checkpoint.oldest {
            let text = format!(
                "The cluster had deleted the oldest records of {names}. An earlier --at may have them."
            );
            judgement.add(Kind::DeletedAtSource, Part::Records, text);
        }
    }

    pub(super) fn new_name<'n>(&'n self, name: &'n str) -> &'n str {
        self.settings.renames.get(name).map_or(name, String::as_str)
    }

    fn check_names(&self, catalog: &Catalog) -> CopyResult {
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

    async fn target(&self, name: &str, object: &Object, at_ms: i64) -> CopyResult<Target> {
        let manifest = self.backup.read_manifest(name, object).await?;
        let entry = RestoreEntry {
            backup: self.backup.url.clone(),
            at_ms,
            original: name.to_owned(),
            manifest: object.parts()?.sha256.to_owned(),
            id: None,
            phase: RestorePhase::Copying,
            has_gaps: false,
            lacks: BTreeSet::new(),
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
                "Warning: No group that gets committed offsets matches '{pattern}'."
            ));
        }
        for Target { manifest, .. } in targets.iter().filter(|it| !it.manifest.has_caught_up()) {
            backup.say(format!(
                "Warning: The backup had only a part of {} by then.",
                manifest.topic
            ));
        }
    }

    /// Refuses each topic that exists, unless a restore of the same manifest has made it.
    async fn find_begun(&self, targets: &mut [Target], here: &Metadata) -> CopyResult {
        let claimed = targets.iter().map(|it| it.name.as_str()).filter(|name| {
            let state = self.store.state();
            here.topic(name).is_ok() && state.restores.get(*name).is_some_and(|it| it.id.is_none())
        });
        let (marked, mut existing) = (self.marked_among(&Vec::from_iter(claimed)).await?, Vec::new());
        for target in targets {
            let (name, Ok(found)) = (&target.name, here.topic(&target.name)) else {
                continue;
            };
            let entry = self
                .store
                .state()
                .restores
                .get(name)
                .filter(|it| may_be(found, &it.id) && (it.id.is_some() || marked.contains(name)))
                .cloned();
            match entry {
                Some(entry) if entry.manifest == target.entry.manifest => {
                    self.backup.say(match entry.phase {
                        RestorePhase::Done => format!(
                            "{name} was restored before, so its records and the offsets that applications have \
                             committed stay as they are now."
                        ),
                        _ => format!("The restore of {name} continues where it left off."),
                    });
                    if entry.has_gaps {
                        self.backup.remark(format!(
                            "Warning: {name} lacks the damaged records that an earlier run has skipped. If they \
                             are repaired, delete the topic, and restore it again."
                        ));
                    }
                    let replicas = found.partitions.first().map_or(0, |it| it.replicas.len() as i16);
                    if self
                        .settings
                        .replication_factor
                        .is_some_and(|wanted| wanted != replicas)
                    {
                        self.backup.remark(format!("Warning: --replication-factor is not used for {name}, which exists and has {replicas}."));
                    }
                    target.entry = entry;
                }
                Some(entry) if entry.phase != RestorePhase::Done => {
                    refuse!(Outcome::HalfRestored {
                        topic: name.clone(),
                        backup: entry.backup,
                        at_ms: entry.at_ms
                    })
                }
                _ => existing.push(name.clone()),
            }
        }
        if !existing.is_empty() {
            refuse!(Outcome::TopicsExist {
                topics: some_of(existing)
            });
        }
        Ok(())
    }

    async fn check_no_members(&self, targets: &[Target]) -> CopyResult {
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
        groups.retain(|it| wanted.contains(&it.group_id) && may_have_members(it));
        if !groups.is_empty() {
            refuse!(
                "These groups have members, so they cannot get their committed offsets: {}. Stop them, or \
                 use --exclude-groups or --no-groups.",
                some_of(groups.into_iter().map(|it| it.group_id))
            );
        }
        Ok(())
    }
}
