//! Keeps the schemas of a backup current.
//!
//! No registry tells what has changed. So each checkpoint compares the numbers of versions: of all subjects
//! if the highest id may have risen, and else of those that new records may use, since an old id can get
//! another subject. It fetches the subjects that differ or have a new id, and a few others in turn for their
//! configs.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use tokio::time::{Instant, timeout};

use super::{Schemas, Subject, Version};
use crate::backup::format::{Catalog, DOCUMENT_BYTES_MAX, Object, encode};
use crate::backup::{Backup, Recording};
use crate::error::{At, refuse};
use crate::schemas::listing::Listing;
use crate::schemas::rules::{may_be_shared, topic_of};
use crate::schemas::unless_hidden;
use crate::{MirrorError, MirrorResult, SIDE_BY_SIDE};
use kavka_registry::client::RegistryClient;
use kavka_registry::copying::context_and_name;

const SUBJECTS_IN_TURN: usize = 20;
const NEW_IDS_MAX: u32 = 200;
/// Those who delete a topic often delete its subjects first, and its last checkpoint needs them.
const GRACE_SECONDS: u32 = 300;

#[derive(Default)]
pub(crate) struct SchemaReader {
    has_begun: bool,
    document: Schemas,
    visits: BTreeMap<String, Visit>,
    /// What the registry has last told of each context.
    highest_ids: BTreeMap<String, u32>,
    manifests: BTreeMap<String, Object>,
    /// They name what the registry did not show at the last reading.
    notes: Vec<String>,
    /// The subjects of which nothing shows that they exist.
    guessed: BTreeSet<String>,
}

/// It outlasts a reading that runs out of time, so the next one does not begin anew.
#[derive(Default)]
struct Visit {
    listed: Option<Instant>,
    /// It is missing if the subject must be fetched.
    fetched: Option<Instant>,
    may_differ: bool,
    was_refused: bool,
}

impl Subject {
    fn bytes(&self) -> usize {
        self.versions.values().map(|it| it.schema.text.len()).sum()
    }
}

fn check_size(bytes: usize) -> MirrorResult {
    if bytes > DOCUMENT_BYTES_MAX {
        refuse!(
            "The schemas have over {} MiB. Split the topics among several backups.",
            DOCUMENT_BYTES_MAX >> 20
        );
    }
    Ok(())
}

/// Returns `None` if the subject is gone, or still has the `known` versions.
async fn fetch(
    registry: &RegistryClient,
    name: &str,
    known: Option<BTreeMap<u32, bool>>,
    guessed: &BTreeSet<String>,
) -> MirrorResult<Option<Subject>> {
    let mut numbers = registry.all_versions(name).await;
    if guessed.contains(name) {
        numbers = unless_hidden(numbers);
    }
    let numbers = numbers.at_source()?;
    if numbers.is_empty() || known.as_ref() == Some(&numbers) {
        return Ok(None);
    }
    let mut subject = Subject {
        config: registry.config_in_force(name).await.at_source()?,
        ..Subject::default()
    };
    for (number, is_live) in numbers {
        match registry.stored_version(name, number).await.at_source()? {
            Some(it) => subject.versions.insert(
                number,
                Version {
                    id: it.id,
                    is_deleted: !is_live,
                    schema: it.schema,
                },
            ),
            None => refuse!("The registry does not show its version {number}."),
        };
        check_size(subject.bytes())?;
    }
    Ok(Some(subject))
}

/// A registry does not list what the user may not read, so only a request by name proves a deletion. Each
/// name that is left comes with whether that request was forbidden.
async fn unless_deleted(registry: &RegistryClient, names: Vec<String>) -> BTreeMap<String, bool> {
    let asked = stream::iter(names).map(async |name| match registry.all_versions(&name).await {
        Ok(versions) => (!versions.is_empty()).then_some((name, false)),
        Err(error) => Some((name, unless_hidden::<()>(Err(error)).is_ok())),
    });
    let kept: Vec<_> = asked.buffered(SIDE_BY_SIDE).collect().await;
    kept.into_iter().flatten().collect()
}

async fn last_document(backup: &Backup) -> MirrorResult<Schemas> {
    if let Some(number) = backup.checkpoint_numbers().await?.pop()
        && let Some(object) = backup.read_checkpoint(number).await?.schemas
    {
        return backup.read_document(&object).await;
    }
    Ok(Schemas::default())
}

impl SchemaReader {
    /// Returns the encoded document.
    pub async fn read(
        &mut self,
        backup: &Backup,
        settings: &Recording,
        registry: &RegistryClient,
        catalog: &Catalog,
    ) -> MirrorResult<String> {
        if !self.has_begun {
            self.document = match last_document(backup).await {
                Err(error) if error.is_loss() => Schemas::default(),
                read => read?,
            };
            self.has_begun = true;
        }
        // A single backup has no later chance. Each of its requests still has the client's limit.
        let limit = |seconds| backup.seconds(if settings.is_single { 3600 } else { seconds });
        let Ok(listed) = timeout(limit(10), Listing::read(registry, catalog.topics.keys())).await else {
            refuse!("The schema registry does not answer.")
        };
        let listing = listed?;
        self.guessed = listing.guessed.clone();
        self.guessed
            .retain(|name| !self.document.subjects.contains_key(name));
        let is_shared = |name: &str| may_be_shared(name) && !catalog.topics.contains_key(topic_of(name));
        let mut chosen = self.with_vanished(listing.names.clone(), backup, catalog);
        chosen.retain(|name| {
            is_shared(name) || !topic_of(name).is_empty() && settings.selection.has_topic(topic_of(name))
        });
        let unlisted = self.document.subjects.keys().filter(|name| {
            !listing.names.contains(*name) && (is_shared(name) || catalog.topics.contains_key(topic_of(name)))
        });
        let unlisted = Vec::from_iter(unlisted.cloned());
        let update = async {
            let kept = unless_deleted(registry, unlisted).await;
            for (name, subject) in &mut self.document.subjects {
                subject.may_be_hidden = kept.get(name) == Some(&true);
                if subject.may_be_hidden {
                    subject.is_outdated = false;
                    self.guessed.insert(name.clone());
                }
            }
            for name in kept.into_keys() {
                self.visits.entry(name.clone()).or_default().may_differ = true;
                chosen.insert(name);
            }
            self.find_due(registry, catalog).await?;
            self.visit_with_references(backup, registry, chosen).await
        };
        timeout(limit(60), update)
            .await
            .unwrap_or_else(|_| refuse!("The schema registry is still being read."))?;
        for (name, subject) in &mut self.document.subjects {
            subject.is_shared = is_shared(name);
        }
        let empty = self
            .visits
            .keys()
            .filter(|name| !self.document.subjects.contains_key(*name));
        let mut judgement = listing.judge(empty);
        self.document.judge(&mut judgement);
        let notes = judgement.notes();
        for note in notes.iter().filter(|note| !self.notes.contains(note)) {
            backup.remark(format!("Note: {note}"));
        }
        self.notes = notes;
        let document = encode(&self.document)?;
        check_size(document.len()).map(|()| document)
    }

    /// Fails if the registry has refused to show a subject when it was last asked.
    pub fn check_whole(&self) -> MirrorResult {
        match self.visits.iter().find(|(_, visit)| visit.was_refused) {
            Some((name, _)) => refuse!("The subject {name} cannot be read."),
            None => Ok(()),
        }
    }

    /// Adds the subjects that were deleted for good just now, or together with their topic.
    fn with_vanished(
        &mut self,
        mut names: BTreeSet<String>,
        backup: &Backup,
        catalog: &Catalog,
    ) -> BTreeSet<String> {
        for name in &names {
            self.visits.entry(name.clone()).or_default().listed = Some(Instant::now());
        }
        let ending = catalog.endings.iter().filter(|ending| {
            catalog
                .topics
                .get(&ending.topic)
                .is_some_and(|it| it.manifest.key.starts_with(&ending.folder))
        });
        let ending = BTreeSet::from_iter(ending.map(|it| it.topic.as_str()));
        for name in self.document.subjects.keys() {
            let listed = self.visits.get(name).and_then(|it| it.listed);
            if ending.contains(topic_of(name))
                || listed.is_some_and(|at| at.elapsed() < backup.seconds(GRACE_SECONDS))
            {
                names.insert(name.clone());
            }
        }
        names
    }

    async fn find_due(&mut self, registry: &RegistryClient, catalog: &Catalog) -> MirrorResult {
        let has_news =
            |topic: &str| catalog.topics.get(topic).map(|it| &it.manifest) != self.manifests.get(topic);
        let has_any_news = catalog.topics.keys().any(|topic| has_news(topic));
        for (name, visit) in &mut self.visits {
            visit.may_differ |= has_news(topic_of(name)) || has_any_news && may_be_shared(name);
        }
        self.manifests = catalog
            .topics
            .iter()
            .map(|(name, it)| (name.clone(), it.manifest.clone()))
            .collect();
        for (context, known) in self.document.highest_ids() {
            let told = match registry.highest_id(&context, known).await.at_source() {
                Err(MirrorError::Refused(_)) => None,
                told => told?,
            };
            let last = self.highest_ids.get(&context).copied();
            if told.is_some() && told == last {
                continue;
            }
            // A version that was deleted for good and registered anew has its old number, but a new id.
            let first = told.and(last).unwrap_or(known.max(last.unwrap_or(0)));
            let end = told.unwrap_or(first.saturating_add(10));
            let are_too_many = end.checked_sub(first).is_none_or(|count| count > NEW_IDS_MAX);
            for (_, visit) in self
                .visits
                .iter_mut()
                .filter(|(name, _)| context_and_name(name).0 == context)
            {
                (visit.may_differ, visit.fetched) = (true, visit.fetched.filter(|_| !are_too_many));
            }
            for id in (first..end).take_while(|_| !are_too_many) {
                for (name, _) in unless_hidden(registry.users_of_id(&context, id + 1).await).at_source()? {
                    self.visits.entry(name).or_default().fetched = None;
                }
            }
            self.highest_ids.extend(told.map(|id| (context, id)));
        }
        let mut waiting = Vec::from_iter(
            self.visits
                .values_mut()
                .map(|it| &mut it.fetched)
                .filter(|it| it.is_some()),
        );
        waiting.sort();
        waiting
            .into_iter()
            .take(SUBJECTS_IN_TURN)
            .for_each(|it| *it = None);
        Ok(())
    }

    /// Leaves only the `chosen` subjects in the document, and those that they refer to.
    async fn visit_with_references(
        &mut self,
        backup: &Backup,
        registry: &RegistryClient,
        mut chosen: BTreeSet<String>,
    ) -> MirrorResult {
        let (mut next, mut sought) = (chosen.clone(), BTreeSet::new());
        while !next.is_empty() {
            self.visit(backup, registry, &next).await?;
            let subjects = &self.document.subjects;
            for name in std::mem::take(&mut next) {
                let versions = subjects
                    .get(&name)
                    .into_iter()
                    .flat_map(|it| it.versions.values());
                for reference in versions.flat_map(|it| it.schema.references()) {
                    let (target, number) = (reference.subject_seen_from(&name), reference.version as u32);
                    let is_sought = subjects
                        .get(&target)
                        .is_none_or(|it| !it.versions.contains_key(&number))
                        && sought.insert((target.clone(), number));
                    self.guessed.remove(&target);
                    self.visits.entry(target.clone()).or_default().may_differ |= is_sought;
                    if chosen.insert(target.clone()) || is_sought {
                        next.insert(target);
                    }
                }
            }
        }
        self.document.subjects.retain(|name, _| chosen.contains(name));
        self.visits.retain(|name, _| chosen.contains(name));
        Ok(())
    }

    async fn visit(
        &mut self,
        backup: &Backup,
        registry: &RegistryClient,
        names: &BTreeSet<String>,
    ) -> MirrorResult {
        let (subjects, mut due) = (&mut self.document.subjects, Vec::new());
        for name in names {
            let visit = self.visits.entry(name.clone()).or_default();
            let known = visit.fetched.and(subjects.get(name));
            if visit.may_differ || known.is_none() {
                due.push((
                    name,
                    known.map(|it| {
                        it.versions
                            .iter()
                            .map(|(number, it)| (*number, !it.is_deleted))
                            .collect::<BTreeMap<_, _>>()
                    }),
                ));
            }
        }
        due.sort_by_key(|(_, known)| known.is_some());
        let mut bytes: usize = subjects.values().map(Subject::bytes).sum();
        let guessed = &self.guessed;
        let mut results = stream::iter(due)
            .map(|(name, known)| async move { (name, fetch(registry, name, known, guessed).await) })
            .buffer_unordered(SIDE_BY_SIDE);
        while let Some((name, result)) = results.next().await {
            let visit = self.visits.entry(name.clone()).or_default();
            visit.was_refused &= result.is_err();
            visit.fetched = match result {
                Ok(None) => visit.fetched,
                Ok(Some(subject)) => {
                    bytes = bytes + subject.bytes() - subjects.get(name).map_or(0, Subject::bytes);
                    check_size(bytes)?;
                    subjects.insert(name.clone(), subject);
                    Some(Instant::now())
                }
                // One subject must not keep all others out of the backup.
                Err(MirrorError::Refused(why)) => {
                    subjects.entry(name.clone()).or_default().is_outdated = true;
                    if !std::mem::replace(&mut visit.was_refused, true) {
                        backup.say(format!("Warning: The subject {name} cannot be read. {why}"));
                    }
                    None
                }
                Err(error) => return Err(error),
            };
            visit.may_differ = false;
        }
        Ok(())
    }
}
