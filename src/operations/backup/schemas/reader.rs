//! Keeps the schemas of a backup current.
//!
//! No registry tells what has changed, and fetching all subjects for each checkpoint would take too long. So
//! the reader remembers how fresh its copy of each subject is. A new process wants them all.
//!
//! ```text
//! state             event                                                          next state
//! Current           records have arrived that may use the subject                  Suspect
//! Current           the highest id of its context may have risen                   Suspect
//! Current           a reference names a version that the copy lacks                Suspect
//! Current           the registry does not list it, but it may still exist          Suspect
//! Current           the registry lists it again after it was hidden                Suspect
//! Current, Suspect  a new id belongs to it                                         Wanted
//! Current, Suspect  its context has too many new ids to ask for each               Wanted
//! Current, Suspect  it has its turn to be fetched, which finds a changed config    Wanted
//! Suspect           the registry has the same versions, and the same are deleted   Current
//! Suspect           the registry has no version of it                              Current
//! Refused           the registry answers                                           Wanted
//! any               it is fetched with all its versions                            Current
//! any               the registry refuses to show it                                Refused
//!
//! Each reading asks for all subjects but the current ones. The document keeps the subjects of the chosen
//! topics (such as `orders-value`), the shared subjects, whose names belong to no topic, and all subjects
//! that these refer to. A subject that the registry no longer lists is asked for by name, and the document
//! has two flags that tell a restore what came of such requests:
//!
//! ```text
//! the registry                 the subject in the document
//! lists it, but refuses it     stays as last seen, with `is_outdated` until it is fetched again
//! neither lists nor shows it   stays as last seen, with `may_be_hidden` in place of `is_outdated`
//! says that it is deleted      stays for `GRACE_SECONDS`, and for the last checkpoint of its topic
//! ```

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use tokio::time::{Instant, timeout};

use super::{Schemas, Subject, Version};
use crate::format::{Catalog, DOCUMENT_BYTES_MAX, Object, encode};
use crate::{Backup, Recording};
use kavka_copying::schemas::listing::Listing;
use kavka_copying::schemas::rules::{may_be_shared, topic_of};
use kavka_copying::schemas::unless_hidden;
use kavka_copying::{At, CopyError, CopyResult, SIDE_BY_SIDE, refuse};
use kavka_registry::client::RegistryClient;
use kavka_registry::copying::context_and_name;

const SUBJECTS_IN_TURN: usize = 20;
const NEW_IDS_MAX: u32 = 200;
/// Those who delete a topic often delete its subjects first, and its last checkpoint needs them. So a subject
/// stays this long after it was last listed. That time is not stored, so a restart ends the grace.
const GRACE_SECONDS: u32 = 300;

#[derive(Default)]
pub(crate) struct SchemaReader {
    /// True once `document` has been loaded from the newest checkpoint.
    has_begun: bool,
    document: Schemas,
    /// It outlasts a reading that runs out of time, so the next one does not begin anew.
    freshness: BTreeMap<String, Freshness>,
    /// When the registry last listed each subject.
    listed: BTreeMap<String, Instant>,
    /// What the registry has last told of each context.
    highest_ids: BTreeMap<String, u32>,
    /// The manifest of each topic at the last reading. Another one means that records may have arrived.
    manifests: BTreeMap<String, Object>,
    /// They name what the registry did not show at the last reading.
    notes: Vec<String>,
    /// The subjects that may not exist: their names are guessed, or they are no longer listed. A registry may
    /// forbid a request for an unknown subject, so for these a forbidden request does not count as `Refused`.
    guessed: BTreeSet<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Freshness {
    /// It must be fetched with all its versions.
    #[default]
    Wanted,
    /// It is wanted too, and the user has been warned.
    Refused,
    /// Nothing hints at a change.
    Current { fetched: Instant },
    /// It is fetched only if the registry has other version numbers, or other versions are deleted there.
    Suspect { fetched: Instant },
}

impl Freshness {
    fn fetched(self) -> Option<Instant> {
        match self {
            Self::Current { fetched } | Self::Suspect { fetched } => Some(fetched),
            Self::Wanted | Self::Refused => None,
        }
    }

    fn suspect(&mut self) {
        if let Self::Current { fetched } = *self {
            *self = Self::Suspect { fetched };
        }
    }

    fn want(&mut self) {
        if *self != Self::Refused {
            *self = Self::Wanted;
        }
    }

    fn on_answer(&mut self) {
        if *self == Self::Refused {
            *self = Self::Wanted;
        }
    }

    fn on_no_change(&mut self) {
        if let Self::Suspect { fetched } = *self {
            *self = Self::Current { fetched };
        }
    }

    /// Returns true if the refusal is news.
    fn on_refusal(&mut self) -> bool {
        std::mem::replace(self, Self::Refused) != Self::Refused
    }
}

impl Subject {
    /// The number of each version, and whether it is live.
    fn numbers(&self) -> BTreeMap<u32, bool> {
        let versions = self.versions.iter();
        versions.map(|(number, it)| (*number, !it.is_deleted)).collect()
    }

    fn bytes(&self) -> usize {
        self.versions.values().map(|it| it.schema.text.len()).sum()
    }
}

fn check_size(bytes: usize) -> CopyResult {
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
) -> CopyResult<Option<Subject>> {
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

async fn last_document(backup: &Backup) -> CopyResult<Schemas> {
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
    ) -> CopyResult<String> {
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
            self.note_unlisted(&kept, &listing);
            chosen.extend(kept.into_keys());
            self.suspect_users_of_news(catalog);
            self.follow_new_ids(registry).await?;
            self.want_oldest();
            self.visit_with_references(backup, registry, chosen).await
        };
        timeout(limit(60), update)
            .await
            .unwrap_or_else(|_| refuse!("The schema registry is still being read."))?;
        for (name, subject) in &mut self.document.subjects {
            subject.is_shared = is_shared(name);
        }
        let empty = self
            .freshness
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
    pub fn check_whole(&self) -> CopyResult {
        match self.freshness.iter().find(|(_, it)| **it == Freshness::Refused) {
            Some((name, _)) => refuse!("The subject {name} cannot be read."),
            None => Ok(()),
        }
    }

    /// `kept` has the unlisted subjects that are not known to be deleted, and whether each is forbidden.
    fn note_unlisted(&mut self, kept: &BTreeMap<String, bool>, listing: &Listing) {
        for (name, subject) in &mut self.document.subjects {
            // It may have got versions while it was hidden, and no other sign of them is left.
            let is_back = subject.may_be_hidden && listing.names.contains(name);
            if is_back || kept.contains_key(name) {
                self.freshness.entry(name.clone()).or_default().suspect();
            }
            subject.may_be_hidden = kept.get(name) == Some(&true);
            if subject.may_be_hidden {
                subject.is_outdated = false;
                self.guessed.insert(name.clone());
            }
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
            self.listed.insert(name.clone(), Instant::now());
        }
        let ending = catalog.endings.iter().filter(|ending| {
            catalog
                .topics
                .get(&ending.topic)
                .is_some_and(|it| it.manifest.key.starts_with(&ending.folder))
        });
        let ending = BTreeSet::from_iter(ending.map(|it| it.topic.as_str()));
        for name in self.document.subjects.keys() {
            let listed = self.listed.get(name);
            if ending.contains(topic_of(name))
                || listed.is_some_and(|at| at.elapsed() < backup.seconds(GRACE_SECONDS))
            {
                names.insert(name.clone());
            }
        }
        names
    }

    /// An old id can get another subject, so new records make a subject suspect even without a new id.
    fn suspect_users_of_news(&mut self, catalog: &Catalog) {
        let has_news =
            |topic: &str| catalog.topics.get(topic).map(|it| &it.manifest) != self.manifests.get(topic);
        let has_any_news = catalog.topics.keys().any(|topic| has_news(topic));
        for (name, freshness) in &mut self.freshness {
            if has_news(topic_of(name)) || has_any_news && may_be_shared(name) {
                freshness.suspect();
            }
        }
        self.manifests = catalog
            .topics
            .iter()
            .map(|(name, it)| (name.clone(), it.manifest.clone()))
            .collect();
    }

    /// If the registry does not tell the highest id of a context, the next ten ids are tried.
    async fn follow_new_ids(&mut self, registry: &RegistryClient) -> CopyResult {
        for (context, known) in self.document.highest_ids() {
            let told = match registry.highest_id(&context, known).await.at_source() {
                Err(CopyError::Refused(_)) => None,
                told => told?,
            };
            let last = self.highest_ids.get(&context).copied();
            if told.is_some() && told == last {
                continue;
            }
            // The ids after `first` are asked for. If the registry has told its highest id now and before,
            // `first` is the earlier answer, even if the document has a higher id. Otherwise it is the
            // highest id known. Only the id reveals a version that was deleted for good and registered anew
            // under its old number.
            let first = told.and(last).unwrap_or(known.max(last.unwrap_or(0)));
            let end = told.unwrap_or(first.saturating_add(10));
            let are_too_many = end.checked_sub(first).is_none_or(|count| count > NEW_IDS_MAX);
            let all = self.freshness.iter_mut();
            for (_, freshness) in all.filter(|(name, _)| context_and_name(name).0 == context) {
                match are_too_many {
                    true => freshness.want(),
                    false => freshness.suspect(),
                }
            }
            for id in (first..end).take_while(|_| !are_too_many) {
                for (name, _) in unless_hidden(registry.users_of_id(&context, id + 1).await).at_source()? {
                    self.freshness.entry(name).or_default().want();
                }
            }
            self.highest_ids.extend(told.map(|id| (context, id)));
        }
        Ok(())
    }

    /// Nothing hints at a changed config, so the subjects take turns.
    fn want_oldest(&mut self) {
        let mut waiting = Vec::from_iter(self.freshness.values_mut().filter(|it| it.fetched().is_some()));
        waiting.sort_by_key(|it| it.fetched());
        waiting
            .into_iter()
            .take(SUBJECTS_IN_TURN)
            .for_each(Freshness::want);
    }

    /// Leaves only the `chosen` subjects in the document, and those that they refer to.
    async fn visit_with_references(
        &mut self,
        backup: &Backup,
        registry: &RegistryClient,
        mut chosen: BTreeSet<String>,
    ) -> CopyResult {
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
                    if is_sought {
                        self.freshness.entry(target.clone()).or_default().suspect();
                    }
                    if chosen.insert(target.clone()) || is_sought {
                        next.insert(target);
                    }
                }
            }
        }
        self.document.subjects.retain(|name, _| chosen.contains(name));
        self.freshness.retain(|name, _| chosen.contains(name));
        self.listed.retain(|name, _| chosen.contains(name));
        Ok(())
    }

    /// Asks for those of `names` that are not current, and first for those that must be fetched in any case.
    async fn visit(
        &mut self,
        backup: &Backup,
        registry: &RegistryClient,
        names: &BTreeSet<String>,
    ) -> CopyResult {
        let (subjects, mut due) = (&mut self.document.subjects, Vec::new());
        for name in names {
            let freshness = self.freshness.entry(name.clone()).or_default();
            match (freshness, subjects.get(name)) {
                (Freshness::Current { .. }, Some(_)) => {}
                (Freshness::Suspect { .. }, Some(known)) => due.push((name, Some(known.numbers()))),
                _ => due.push((name, None)),
            }
        }
        due.sort_by_key(|(_, known)| known.is_some());
        let mut bytes: usize = subjects.values().map(Subject::bytes).sum();
        let guessed = &self.guessed;
        let mut results = stream::iter(due)
            .map(|(name, known)| async move { (name, fetch(registry, name, known, guessed).await) })
            .buffer_unordered(SIDE_BY_SIDE);
        while let Some((name, result)) = results.next().await {
            let freshness = self.freshness.entry(name.clone()).or_default();
            if result.is_ok() {
                freshness.on_answer();
            }
            match result {
                Ok(None) => freshness.on_no_change(),
                Ok(Some(subject)) => {
                    bytes = bytes + subject.bytes() - subjects.get(name).map_or(0, Subject::bytes);
                    check_size(bytes)?;
                    subjects.insert(name.clone(), subject);
                    let fetched = Instant::now();
                    *freshness = Freshness::Current { fetched };
                }
                // One subject must not keep all others out of the backup.
                Err(CopyError::Refused(why)) => {
                    subjects.entry(name.clone()).or_default().is_outdated = true;
                    if freshness.on_refusal() {
                        backup.say(format!("Warning: The subject {name} cannot be read. {why}"));
                    }
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod reader_test {
    use super::Freshness::{Current, Refused, Suspect, Wanted};
    use super::*;

    #[test]
    fn freshness_follows_its_table() {
        let fetched = Instant::now();
        let (current, suspect) = (Current { fetched }, Suspect { fetched });
        let after = |event: fn(&mut Freshness)| {
            let mut states = [Wanted, Refused, current, suspect];
            states.iter_mut().for_each(event);
            states
        };
        assert_eq!(after(Freshness::suspect), [Wanted, Refused, suspect, suspect]);
        assert_eq!(after(Freshness::want), [Wanted, Refused, Wanted, Wanted]);
        assert_eq!(after(Freshness::on_answer), [Wanted, Wanted, current, suspect]);
        assert_eq!(
            after(Freshness::on_no_change),
            [Wanted, Refused, current, current]
        );
        let mut state = current;
        assert_eq!([state.on_refusal(), state.on_refusal()], [true, false]);
    }
}
