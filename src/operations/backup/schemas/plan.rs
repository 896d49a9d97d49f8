//! Finds the versions that the destination's registry lacks, and imports them with their ids.
//!
//! The mirrors' state has each subject from before it gets the mode IMPORT until it is finished. By that, a
//! restore that is run again tells its own work from what was there before.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::{Schemas, Subject};
use crate::restore::{Restoration, Target};
use crate::{Backup, Checkpoint};
use kavka_cluster_client::mirror_state::{Change, STATE_TOPIC, SubjectEntry, SubjectRestore};
use kavka_copying::completeness::{Judgement, Kind, Part};
use kavka_copying::schemas::finding::Search;
use kavka_copying::schemas::rules::{ID_GAP, topic_of};
use kavka_copying::schemas::unless_hidden;
use kavka_copying::schemas::versions::{REFERENCE_DEPTH_MAX, is_present, write_floor};
use kavka_copying::sentences::some_of;
use kavka_copying::store::Store;
use kavka_copying::{At, CopyError, CopyResult, SIDE_BY_SIDE, refuse};
use kavka_registry::client::{RegistryCallError, RegistryClient, SubjectVersion};
use kavka_registry::copying::{SubjectConfig, context_and_name};
use kavka_shell::units::counted;

const ENTRIES_AT_ONCE: usize = 1000;
const STILL_REFERRED_TO: u32 = 42206;
const WAY_OUT: &str = "To leave the schemas out, add --exclude-topics _schemas, and drop --schema-registry, \
    the property schema.registry.url and the variable SCHEMA_REGISTRY_URL. If the cause is a subject \
    TOPIC-key or TOPIC-value that no other refers to, --exclude-topics TOPIC restores the rest.";

pub(crate) struct SchemaPlan {
    store: Store,
    registry: Option<RegistryClient>,
    /// Each comes after those that it refers to. Only the missing ones are imported.
    versions: Vec<Wanted>,
    /// The subjects that are written to.
    subjects: BTreeMap<String, (SubjectRestore, SubjectConfig)>,
    highest_ids: BTreeMap<String, u32>,
    /// The subjects for which the registry has refused a step, and why. They stay in the state.
    refusals: RefCell<BTreeMap<String, String>>,
}

struct Wanted {
    version: SubjectVersion,
    is_deleted: bool,
    is_missing: bool,
}

/// The subjects and versions of a restore, by their names at the destination.
#[derive(Default)]
struct Choice<'a> {
    subjects: BTreeMap<String, &'a Subject>,
    ids: BTreeMap<(String, u32), u32>,
    versions: Vec<Wanted>,
}

impl<'a> Choice<'a> {
    fn new(all: &'a Schemas, settings: &Restoration, targets: &[Target]) -> CopyResult<Self> {
        let mut choice = Self::default();
        let new_names = BTreeMap::from_iter(targets.iter().map(|it| (it.manifest.topic.as_str(), &it.name)));
        for (name, subject) in &all.subjects {
            let (topic, (context, rest)) = (topic_of(name), context_and_name(name));
            let name = match new_names.get(topic) {
                Some(new) => format!("{context}{new}{}", &rest[topic.len()..]),
                None if settings.renames.values().any(|new| new == topic) => continue,
                None if subject.is_shared || settings.selection.matches_topic(topic) => name.clone(),
                None => continue,
            };
            choice.subjects.insert(name.clone(), subject);
            for number in subject.versions.keys() {
                choice.add(all, (name.clone(), *number), subject, 0)?;
            }
        }
        Ok(choice)
    }

    /// A reference is part of what an id means, so it keeps the old name of a renamed subject.
    fn add(
        &mut self,
        all: &'a Schemas,
        key: (String, u32),
        subject: &'a Subject,
        depth: usize,
    ) -> CopyResult {
        let (name, number) = key.clone();
        self.subjects.entry(name.clone()).or_insert(subject);
        let Some(found) = subject.versions.get(&number) else {
            return Ok(());
        };
        match self.ids.insert(key, found.id) {
            Some(id) if id == found.id => return Ok(()),
            Some(_) => refuse!("With --rename, two schemas would be version {number} of {name}."),
            None if depth > REFERENCE_DEPTH_MAX => {
                refuse!("The references to {name} have over {REFERENCE_DEPTH_MAX} levels.")
            }
            None => {}
        }
        for reference in found.schema.references() {
            let target = reference.subject_seen_from(&name);
            if let Some(referred) = all.subjects.get(&target) {
                let latest = referred.versions.keys().next_back().copied().unwrap_or(0);
                self.add(
                    all,
                    (target, reference.version.try_into().unwrap_or(latest)),
                    referred,
                    depth + 1,
                )?;
            }
        }
        let version = SubjectVersion {
            subject: name,
            version: number,
            id: found.id,
            schema: found.schema.clone(),
        };
        self.versions.push(Wanted {
            version,
            is_deleted: found.is_deleted,
            is_missing: false,
        });
        Ok(())
    }
}

/// After a failure it still waits for the calls under way, which could otherwise overtake later ones.
async fn for_each<T>(items: impl IntoIterator<Item = T>, call: impl AsyncFn(T) -> CopyResult) -> CopyResult {
    let mut items = items.into_iter().peekable();
    while items.peek().is_some() {
        let calls = items.by_ref().take(SIDE_BY_SIDE).map(|item| call(item));
        join_all(calls).await.into_iter().collect::<CopyResult>()?;
    }
    Ok(())
}

/// Fails if the subject has a mode of its own, which an import would replace.
async fn new_entry(
    registry: &RegistryClient,
    name: &str,
    is_new: bool,
    config: &SubjectConfig,
) -> CopyResult<SubjectRestore> {
    if let Some(mode) = registry.own_mode(name).await.at_destination()? {
        refuse!("{name} lacks versions, but has the mode {mode}. Delete that mode first.");
    }
    let context = Some(context_and_name(name).0)
        .filter(|it| !it.is_empty())
        .unwrap_or(":.:");
    let here = registry.config_in_force(name).await.at_destination()?;
    let sets_config = is_new
        && (here != *config || here.contains_key("normalize"))
        && here == registry.config_in_force(context).await.at_destination()?;
    Ok(SubjectRestore {
        sets_config: sets_config && !config.is_empty(),
        to_delete: Vec::new(),
    })
}

impl SchemaPlan {
    /// It prints what `apply` will do, and writes nothing.
    pub async fn new(
        backup: &Backup,
        checkpoint: &Checkpoint,
        settings: &Restoration,
        targets: &[Target],
        judgement: &RefCell<Judgement>,
    ) -> CopyResult<Self> {
        let mut plan = Self {
            store: Store::new(settings.destination.clone(), backup.clock.clone()),
            registry: settings.registry.clone(),
            versions: Vec::new(),
            subjects: BTreeMap::new(),
            highest_ids: BTreeMap::new(),
            refusals: RefCell::default(),
        };
        let Some(object) = checkpoint.schemas.as_ref().filter(|_| settings.wants_schemas()) else {
            if settings.registry.is_some() {
                backup.say("Warning: The backup has no schemas at that checkpoint.");
            }
            return Ok(plan);
        };
        let planned = async {
            let all: Schemas = backup.read_document(object).await?;
            let choice = Choice::new(&all, settings, targets)?;
            plan.highest_ids = all.highest_ids();
            if choice.subjects.is_empty() {
                return Ok(());
            }
            let search = Search {
                cluster: &settings.destination,
                side: CopyError::Destination,
                setting: "--schema-registry",
                second: backup.second,
            };
            let registry = match plan.registry.clone() {
                Some(named) => named,
                None => Box::pin(search.demand()).await?.client,
            };
            plan.registry = Some(registry.clone());
            for (name, subject) in &choice.subjects {
                subject.judge(name, &mut judgement.borrow_mut());
            }
            plan.compare(backup, &registry, choice).await
        };
        match planned.await {
            Ok(()) => {}
            Err(error) if settings.skips_damaged && error.is_loss() => {
                backup.say(format!("Warning: The backup's schemas are left out. {error}"))
            }
            Err(error) if plan.registry.is_none() => {
                let text = format!("The backup's schemas are left out. {error}");
                judgement.borrow_mut().add(Kind::LeftOut, Part::Schemas, text);
            }
            Err(error) => refuse!("The schemas cannot be restored. {error}\n{WAY_OUT}"),
        }
        Ok(plan)
    }

    async fn compare(
        &mut self,
        backup: &Backup,
        registry: &RegistryClient,
        mut choice: Choice<'_>,
    ) -> CopyResult {
        // Any other web server answers "not found" too, and would look like an empty registry.
        registry.all_subjects().await.at_destination()?;
        self.store.refresh().await?;
        let mut by_subject = BTreeMap::<_, Vec<_>>::new();
        for wanted in &mut choice.versions {
            by_subject
                .entry(wanted.version.subject.clone())
                .or_default()
                .push(wanted);
        }
        let (store, subjects) = (&self.store, &choice.subjects);
        let compared = stream::iter(by_subject).map(|(name, versions)| async move {
            let config = &subjects[&name].config;
            let here = match registry.all_versions(&name).await.at_destination() {
                Err(CopyError::Refused(why)) => refuse!("The subject {name} cannot be read. {why}"),
                here => here?,
            };
            let mut entry = store
                .state()
                .subjects
                .get(&name)
                .and_then(|it| it.restore.clone());
            let mut stays_deleted = false;
            for wanted in versions {
                let number = wanted.version.version;
                stays_deleted |= !wanted.is_deleted && here.get(&number) == Some(&false);
                wanted.is_missing = !is_present(registry, &wanted.version).await?;
                if wanted.is_missing && entry.is_none() {
                    entry = Some(new_entry(registry, &name, here.is_empty(), config).await?);
                }
                if let Some(entry) = &mut entry
                    && wanted.is_missing
                    && wanted.is_deleted
                    && !entry.to_delete.contains(&number)
                {
                    entry.to_delete.push(number);
                }
            }
            CopyResult::Ok((name, entry.map(|it| (it, config.clone())), stays_deleted))
        });
        let (compared, mut deleted): (Vec<_>, _) = (
            compared.buffered(SIDE_BY_SIDE).try_collect().await?,
            BTreeSet::new(),
        );
        for (name, work, stays_deleted) in compared {
            deleted.extend(stays_deleted.then(|| name.clone()));
            self.subjects.extend(work.map(|it| (name, it)));
        }
        self.versions = choice.versions;
        self.print(backup, subjects, deleted);
        Ok(())
    }

    fn print(&self, backup: &Backup, subjects: &BTreeMap<String, &Subject>, deleted: BTreeSet<String>) {
        backup.say(match self.versions.iter().filter(|it| it.is_missing).count() {
            0 => format!(
                "The registry has the schemas of {} already.",
                counted(subjects.len(), "subject")
            ),
            count => format!(
                "The registry gets {} of {}.",
                counted(count, "version"),
                some_of(self.subjects.keys().cloned())
            ),
        });
        if !deleted.is_empty() {
            backup.say(format!(
                "Warning: Versions of these subjects were softly deleted since, and stay so. Their ids still work: {}.",
                some_of(deleted)
            ));
        }
    }

    pub async fn apply(&self, judgement: &RefCell<Judgement>) -> CopyResult {
        let Some(registry) = &self.registry else {
            return Ok(());
        };
        if !self.subjects.is_empty() {
            self.store.create_if_absent(None).await?;
        }
        self.change_entries(&|name, it| {
            Change::put(
                name,
                &SubjectEntry {
                    mirror: String::new(),
                    restore: Some(it.clone()),
                },
            )
        })
        .await?;
        let imported = self.import(registry, judgement).await;
        // Producers need these subjects even if the import has failed.
        let ended = for_each(self.subjects.keys(), async |name| {
            self.note_refusal(name, registry.end_import(name).await.at_destination())
        });
        imported.and(ended.await)?;
        self.change_entries(&|name, _| Change::remove::<SubjectEntry>(name))
            .await?;
        self.note_refusal(STATE_TOPIC, self.reserve_ids(registry).await)?;
        for (name, why) in self.refusals.take() {
            let text = format!("The registry refuses a change of the subject {name}. {why}");
            judgement.borrow_mut().add(Kind::LeftOut, Part::Schemas, text);
        }
        Ok(())
    }

    /// One subject must hold up neither the others nor any topic.
    fn note_refusal(&self, subject: &str, result: CopyResult) -> CopyResult {
        let Err(CopyError::Refused(why)) = result else {
            return result;
        };
        self.refusals
            .borrow_mut()
            .entry(subject.to_owned())
            .or_insert(why.to_string());
        Ok(())
    }

    fn is_refused(&self, subject: &str) -> bool {
        self.refusals.borrow().contains_key(subject)
    }

    async fn change_entries(&self, change: &dyn Fn(&str, &SubjectRestore) -> Change) -> CopyResult {
        let all = Vec::from_iter(self.subjects.iter().filter(|(name, _)| !self.is_refused(name)));
        for subjects in all.chunks(ENTRIES_AT_ONCE) {
            self.store
                .update(&|_| Ok(subjects.iter().map(|(name, (it, _))| change(name, it)).collect()))
                .await?;
        }
        Ok(())
    }

    /// A version that the registry refuses does not keep out the others, nor any topic.
    async fn import(&self, registry: &RegistryClient, judgement: &RefCell<Judgement>) -> CopyResult {
        for_each(&self.subjects, async |(name, (entry, _))| {
            let mut begun = registry.begin_import(name).await;
            if begun.is_ok() && entry.sets_config {
                // The registry would change the texts, and then not know them under another subject.
                begun = registry
                    .replace_config(name, [("normalize".to_owned(), false.into())].into())
                    .await;
            }
            self.note_refusal(name, begun.at_destination())
        })
        .await?;
        for round in self.rounds(|it| it.is_missing && !self.is_refused(&it.version.subject)) {
            for_each(round, async |it| {
                match registry.import(it).await.at_destination() {
                    Err(CopyError::Refused(why)) => {
                        let text = format!("Version {} of {} is refused. {why}", it.version, it.subject);
                        judgement.borrow_mut().add(Kind::LeftOut, Part::Schemas, text);
                        Ok(())
                    }
                    imported => imported,
                }
            })
            .await?;
        }
        let must_go = |Wanted {
                           version: it,
                           is_deleted,
                           ..
                       }: &Wanted| {
            let entry = self.subjects.get(&it.subject);
            *is_deleted && entry.is_some_and(|(entry, _)| entry.to_delete.contains(&it.version))
        };
        // A version can be deleted only after those that refer to it.
        for round in self.rounds(must_go).into_iter().rev() {
            for_each(round, async |it| {
                match registry.delete(&it.subject, Some(it.version), false).await {
                    Err(RegistryCallError::Refused { status, code, .. })
                        if status == 404 || code == STILL_REFERRED_TO =>
                    {
                        Ok(())
                    }
                    deleted => self.note_refusal(&it.subject, deleted.map(drop).at_destination()),
                }
            })
            .await?;
        }
        let configured = self.subjects.iter().filter(|(_, (it, _))| it.sets_config);
        for_each(configured, async |(name, (_, config))| {
            self.note_refusal(
                name,
                registry
                    .replace_config(name, config.clone())
                    .await
                    .at_destination(),
            )
        })
        .await
    }

    /// A version comes in a later round than those before it in its subject, and those that it refers to.
    fn rounds(&self, is_taken: impl Fn(&Wanted) -> bool) -> Vec<Vec<&SubjectVersion>> {
        let (mut rounds, mut last_rounds) =
            (BTreeMap::<usize, Vec<_>>::new(), BTreeMap::<String, usize>::new());
        for wanted in &self.versions {
            let it = &wanted.version;
            let mut round = last_rounds.get(&it.subject).map_or(0, |last| last + 1);
            for reference in it.schema.references() {
                let referred = last_rounds.get(&reference.subject_seen_from(&it.subject));
                round = round.max(referred.map_or(0, |last| last + 1));
            }
            last_rounds.insert(it.subject.clone(), round);
            rounds
                .entry(round)
                .or_default()
                .extend(is_taken(wanted).then_some(it));
        }
        rounds.into_values().collect()
    }

    /// Keeps a new registry from giving out the ids that a later restore of the other topics needs.
    async fn reserve_ids(&self, registry: &RegistryClient) -> CopyResult {
        let present = self
            .versions
            .iter()
            .map(|it| (context_and_name(&it.version.subject).0, it.version.id));
        for (context, id) in BTreeMap::from_iter(present) {
            let (subject, needed) = (
                format!("{context}{STATE_TOPIC}"),
                self.highest_ids.get(context).copied().unwrap_or(0),
            );
            let Some(highest) = registry.highest_id(context, id).await.at_destination()? else {
                continue;
            };
            let mode = unless_hidden(registry.own_mode(&subject).await).at_destination()?;
            if highest < needed || mode.as_deref() == Some("IMPORT") {
                write_floor(registry, &subject, highest.max(needed).saturating_add(ID_GAP)).await?;
            }
        }
        Ok(())
    }
}
