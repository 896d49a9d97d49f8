//! Compares a subject in the two registries, and writes what the destination lacks.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use super::Registries;
use super::holding::{is_held, is_open, is_shared, raised_floor};
use crate::Mirror;
use kavka_cluster_client::mirror_state::{Change, STATE_TOPIC, State, SubjectEntry};
use kavka_copying::schemas::unless_hidden;
use kavka_copying::schemas::versions::{REFERENCE_DEPTH_MAX, is_present, write_floor};
use kavka_copying::{At, CopyResult, refuse};
use kavka_registry::client::SubjectVersion;
use kavka_registry::copying::{SubjectConfig, context_and_name};

const KEPT_VERSIONS_MAX: usize = 8;

pub(super) enum Comparison {
    /// The source still has the fingerprint that was known, and the destination has lost no version.
    Unchanged,
    NoVersions,
    Made(Difference),
}

#[derive(Default)]
pub(super) struct Difference {
    /// It stands for the source's config and the numbers of its versions.
    pub fingerprint: u64,
    pub highest_id: u32,
    pub missing: Vec<u32>,
    /// The first of the missing versions, so that writing a usual subject takes no round trip to the source.
    /// The others are fetched again, so that only few are in memory at a time.
    kept: Vec<SubjectVersion>,
    to_delete: Vec<u32>,
    config: SubjectConfig,
    config_here: SubjectConfig,
    /// It is read with the rest, so that `write` needs no request for a subject that is up to date.
    is_importing: bool,
}

/// It serves one pass over some subjects.
pub(super) struct Importer<'a> {
    mirror: &'a Mirror,
    registries: &'a Registries,
    guessed: &'a BTreeSet<String>,
    /// For each context, the destination's floor and the source's highest id.
    floors: RefCell<BTreeMap<String, (u32, u32)>>,
    present: RefCell<BTreeSet<(String, i64)>>,
}

impl<'a> Importer<'a> {
    pub fn new(mirror: &'a Mirror, registries: &'a Registries, guessed: &'a BTreeSet<String>) -> Self {
        Self {
            guessed,
            mirror,
            registries,
            floors: RefCell::default(),
            present: RefCell::default(),
        }
    }

    /// It only reads.
    pub async fn compare(&self, subject: &str, known: Option<u64>) -> CopyResult<Comparison> {
        let Registries { source, destination } = self.registries;
        let was_imported = self.mirror.state().subjects.contains_key(subject);
        let mut versions = source.all_versions(subject).await;
        if self.guessed.contains(subject) && !was_imported {
            versions = unless_hidden(versions);
        }
        let versions = versions.at_source()?;
        if versions.is_empty() {
            return Ok(Comparison::NoVersions);
        }
        let config = source.config_in_force(subject).await.at_source()?;
        let is_held = is_held(&self.mirror.state(), subject);
        let fingerprint = BuildHasherDefault::<DefaultHasher>::new().hash_one((&versions, &config, is_held));
        let here = destination.all_versions(subject).await.at_destination()?;
        let is_lost = |(number, is_live): (&u32, &bool)| {
            here.get(number)
                .is_none_or(|is_live_here| is_held && *is_live && !*is_live_here)
        };
        if known == Some(fingerprint) && !versions.iter().any(is_lost) {
            return Ok(Comparison::Unchanged);
        }
        let config_here = destination.config_in_force(subject).await.at_destination()?;
        let mut difference = Difference {
            fingerprint,
            config,
            config_here,
            is_importing: was_imported
                && destination
                    .own_mode(subject)
                    .await
                    .is_ok_and(|it| it.as_deref() == Some("IMPORT")),
            ..Difference::default()
        };
        for (&number, &is_live) in &versions {
            let original = self.original(subject, number.into()).await?;
            difference.highest_id = difference.highest_id.max(original.id);
            let is_deleted_here = here.get(&number) == Some(&false);
            if !is_present(destination, &original).await? || is_held && is_live && is_deleted_here {
                difference.missing.push(number);
                if difference.kept.len() < KEPT_VERSIONS_MAX {
                    difference.kept.push(original);
                }
            }
            difference
                .to_delete
                .extend((!is_live && !is_deleted_here).then_some(number));
        }
        let (state, settings) = (self.mirror.state(), &self.mirror.settings);
        if !is_shared(&state, subject) {
            for (number, _) in here
                .iter()
                .filter(|(number, is_live)| **is_live && !versions.contains_key(number))
            {
                if !state.subjects.contains_key(subject) {
                    refuse!("Only the destination has its version {number}. Delete that there.");
                }
                // The source has deleted it for good, but copied records may still have its id.
                difference.to_delete.push(*number);
            }
        } else if difference.missing.is_empty()
            && (settings.is_reversed || state.topics_of(&settings.name).any(|(_, it)| is_open(&it.phase)))
        {
            // Applications at the destination may depend on it by now.
            difference.config = difference.config_here.clone();
            difference.to_delete.clear();
        }
        Ok(Comparison::Made(difference))
    }

    async fn original(&self, subject: &str, number: i64) -> CopyResult<SubjectVersion> {
        match self
            .registries
            .source
            .any_version(subject, number)
            .await
            .at_source()?
        {
            Some(version) => Ok(SubjectVersion {
                subject: subject.to_owned(),
                ..version
            }),
            None => refuse!("The source does not show version {number} of {subject}."),
        }
    }

    pub async fn write(&self, subject: &str, difference: &Difference) -> CopyResult {
        let (destination, mut config) = (&self.registries.destination, difference.config_here.clone());
        self.raise_floor(context_and_name(subject).0, difference.highest_id)
            .await?;
        if is_held(&self.mirror.state(), subject) {
            if !difference.is_importing {
                self.begin_import(subject).await?;
            }
        } else if !is_shared(&self.mirror.state(), subject) {
            // Its topic was promoted during the pass.
            return Ok(());
        }
        // The destination would change the texts, and then not know them under another subject.
        if !difference.missing.is_empty()
            && let Some(normalize) = config.get_mut("normalize")
        {
            *normalize = false.into();
            destination
                .replace_config(subject, config.clone())
                .await
                .at_destination()?;
        }
        for original in &difference.kept {
            self.import(original, 0).await?;
        }
        for number in difference.missing.iter().skip(difference.kept.len()) {
            self.import(&self.original(subject, (*number).into()).await?, 0)
                .await?;
        }
        if config != difference.config {
            destination
                .replace_config(subject, difference.config.clone())
                .await
                .at_destination()?;
        }
        for number in difference.to_delete.iter().rev() {
            destination
                .delete(subject, Some(*number), false)
                .await
                .at_destination()?;
        }
        Ok(())
    }

    async fn import(&self, original: &SubjectVersion, depth: usize) -> CopyResult {
        let (destination, subject) = (&self.registries.destination, &original.subject);
        if depth > REFERENCE_DEPTH_MAX {
            refuse!("Its references have over {REFERENCE_DEPTH_MAX} levels.");
        }
        for reference in original.schema.references() {
            let target = (reference.subject_seen_from(subject), reference.version.into());
            if !self.present.borrow().contains(&target) {
                let referred = self.original(&target.0, target.1).await?;
                if !is_present(destination, &referred).await? {
                    Box::pin(self.import(&referred, depth + 1)).await?;
                }
                self.present.borrow_mut().insert(target);
            }
        }
        self.raise_floor(context_and_name(subject).0, original.id).await?;
        self.begin_import(subject).await?;
        let imported = destination.import(original).await;
        if !is_held(&self.mirror.state(), subject) {
            destination.end_import(subject).await.at_destination()?;
        }
        imported.at_destination()
    }

    async fn begin_import(&self, subject: &str) -> CopyResult {
        let destination = &self.registries.destination;
        let mode = destination
            .own_mode(subject)
            .await
            .at_destination()?
            .unwrap_or_default();
        let was_held = is_held(&self.mirror.state(), subject);
        if mode == "IMPORT" && self.mirror.state().subjects.contains_key(subject) {
            return Ok(());
        }
        if mode.starts_with("READONLY") && !was_held {
            refuse!("{subject} has the mode {mode} at the destination.");
        }
        let entry = SubjectEntry {
            mirror: self.mirror.settings.name.clone(),
            restore: None,
        };
        let claim = |state: &State| match was_held && !is_held(state, subject) {
            true => refuse!("Its topic was promoted meanwhile."),
            false => Ok(vec![Change::put(subject, &entry)]),
        };
        self.mirror.store.update(&claim).await?;
        destination.begin_import(subject).await.at_destination()
    }

    /// Makes sure that the destination's next ids are far from `id`, and from the source's next.
    pub async fn raise_floor(&self, context: &str, id: u32) -> CopyResult {
        let known = self.floors.borrow().get(context).copied();
        if known.is_some_and(|(floor, highest)| raised_floor(floor, id, highest).is_none()) {
            return Ok(());
        }
        let (Registries { source, destination }, subject) =
            (self.registries, format!("{context}{STATE_TOPIC}"));
        let (mut floor, source_floor) = self.read_floors(&subject).await?;
        let told = unless_hidden(source.highest_id(context, id.max(1)).await).at_source()?;
        let highest = source_floor.max(told.unwrap_or(0));
        if let Some(raised) = raised_floor(floor, id, highest) {
            floor = write_floor(destination, &subject, raised).await?;
            self.read_floors(&subject).await?;
        }
        self.floors
            .borrow_mut()
            .insert(context.to_owned(), (floor, highest));
        Ok(())
    }

    /// Returns the destination's and the source's, or 0 for none.
    async fn read_floors(&self, subject: &str) -> CopyResult<(u32, u32)> {
        let here = self
            .registries
            .destination
            .all_versions(subject)
            .await
            .at_destination()?;
        let there = unless_hidden(self.registries.source.all_versions(subject).await).at_source()?;
        if !here.is_empty() && here == there {
            refuse!("Both URLs lead to one schema registry. If both clusters share it, give it one URL.");
        }
        Ok([here, there]
            .map(|it| it.into_keys().next_back().unwrap_or(0))
            .into())
    }
}
