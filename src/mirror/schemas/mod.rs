//! Copies schemas with their ids. `rules` chooses the subjects, and `import` copies one.
//!
//! A subject that is named after a mirrored topic stays in the mode IMPORT until that is promoted. A *shared
//! subject* is named after no topic, so producers at the destination may need it at any time. It has that
//! mode only while a version is written. The state has each subject before it gets the mode.
//!
//! A registry gives out ids above its highest. The *id floor* is an id far above the source's, which a softly
//! deleted version of the subject `_kavka_mirrors` takes at the destination.
//!
//! No registry tells what has changed. So the copier looks for new subjects and new ids, which records may
//! need at once, and visits a few of the other subjects in turn.

pub(crate) mod import;
pub(crate) mod rules;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;

use crate::check::{Remarks, some_of};
use crate::error::{At, refuse};
use crate::positions::TopicIds;
use crate::settings::Side;
use crate::{Mirror, MirrorError, MirrorResult, SIDE_BY_SIDE};
use import::Importer;
use kavka_cluster_client::ClusterError;
use kavka_cluster_client::mirror_state::{Change, Phase, State, SubjectEntry};
use kavka_protocol::ErrorCode;
use kavka_registry::client::{RegistryCallError, RegistryCallResult, RegistryClient};
use kavka_registry::copying::context_and_name;
use kavka_shell::registry::{URL, client_of};
use kavka_shell::units::counted;
use rules::{is_held, is_shared, topic_of};

/// A pass ends after so many subjects, so that a first copy does not keep new ids waiting.
const SUBJECTS_AT_ONCE: usize = 1000;
const IDS_AT_ONCE: u32 = 200;

struct Registries {
    source: RegistryClient,
    destination: RegistryClient,
}

#[derive(Default)]
pub(crate) struct SchemaMemory {
    registries: Option<Registries>,
    visits: Visits,
    /// For each context, the id up to which the source was asked.
    asked_ids: BTreeMap<String, u32>,
    passes: u64,
}

type Visits = BTreeMap<String, Visit>;

/// The last look at a subject.
#[derive(Default)]
struct Visit {
    pass: u64,
    /// It is missing until the subject is copied in full.
    fingerprint: Option<u64>,
    highest_id: u32,
    failure: Option<String>,
}

/// `Refused` is about one subject, and any other error ends the pass.
fn registry_error(error: RegistryCallError, side: fn(ClusterError) -> MirrorError) -> MirrorError {
    let at_side = |code, advice: &str| side(ClusterError::api(code, format!("{advice}{error}")));
    match error {
        RegistryCallError::Refused { status: 401, .. } => at_side(
            ErrorCode::SaslAuthenticationFailed,
            "The schema registry needs a valid basic.auth.user.info. ",
        ),
        // A registry may answer so for one schema that it cannot read.
        RegistryCallError::Refused {
            code: 500 | 50001, ..
        }
        | RegistryCallError::Foreign(400 | 500) => {
            MirrorError::Refused(at_side(ErrorCode::UnknownServerError, "").to_string())
        }
        _ if error.is_outage() => at_side(ErrorCode::NetworkException, ""),
        _ => {
            MirrorError::Refused(at_side(ErrorCode::InvalidRequest, "The schema registry says: ").to_string())
        }
    }
}

impl<T> At<T> for RegistryCallResult<T> {
    fn at_source(self) -> MirrorResult<T> {
        self.map_err(|error| registry_error(error, MirrorError::Source))
    }

    fn at_destination(self) -> MirrorResult<T> {
        self.map_err(|error| registry_error(error, MirrorError::Destination))
    }
}

/// What the mirror's user may not see counts as missing.
pub(crate) fn unless_hidden<T: Default>(answer: RegistryCallResult<T>) -> RegistryCallResult<T> {
    match answer {
        Err(RegistryCallError::Refused { status: 403, .. }) => Ok(T::default()),
        answer => answer,
    }
}

fn url_of(side: &Side) -> Option<&str> {
    side.properties.text(URL).filter(|url| !url.is_empty())
}

fn verdict(visits: &Visits) -> MirrorResult {
    let mut failed = visits
        .iter()
        .filter_map(|(name, it)| Some((name, it.failure.as_ref()?)));
    match (failed.next(), failed.count()) {
        (None, _) => Ok(()),
        (Some((name, why)), 0) => refuse!("The subject {name} is not copied. {why}"),
        (Some((name, why)), more) => refuse!("The subject {name} and {more} more are not copied. {why}"),
    }
}

/// The subjects that were never visited, and those that have waited longest.
fn due(visits: &Visits) -> Vec<String> {
    let mut waiting = Vec::from_iter(visits);
    waiting.sort_by_key(|(_, it)| (it.pass, it.highest_id == 0));
    let (urgent, others) = waiting.split_at(waiting.partition_point(|(_, it)| it.pass == 0));
    let in_turn = |has_failed| {
        others
            .iter()
            .filter(move |(_, it)| it.failure.is_some() == has_failed)
            .take((visits.len() / 100).clamp(5, 50))
    };
    let due = urgent
        .iter()
        .take(SUBJECTS_AT_ONCE)
        .chain(in_turn(true))
        .chain(in_turn(false));
    due.map(|(name, _)| (*name).clone()).collect()
}

/// Makes the subjects due that have got a new id.
async fn find_new_ids(
    source: &RegistryClient,
    visits: &mut Visits,
    asked_ids: &mut BTreeMap<String, u32>,
) -> RegistryCallResult<()> {
    let mut known_ids = BTreeMap::<String, u32>::new();
    for (subject, visit) in visits.iter().filter(|(_, it)| it.highest_id > 0) {
        let known = known_ids
            .entry(context_and_name(subject).0.to_owned())
            .or_default();
        *known = visit.highest_id.max(*known);
    }
    for (context, known) in known_ids {
        let told = unless_hidden(source.highest_id(&context, known).await)?;
        let asked = asked_ids.entry(context.clone()).or_default();
        let last = told.unwrap_or(known.max(*asked).saturating_add(10));
        for id in asked.saturating_add(1).max(last.saturating_sub(IDS_AT_ONCE))..=last {
            let users = unless_hidden(source.users_of_id(&context, id).await)?;
            for (subject, _) in &users {
                if let Some(visit) = visits.get_mut(subject).filter(|it| it.highest_id < id) {
                    (visit.pass, visit.fingerprint) = (0, None);
                }
            }
            if told.is_some() || id <= known || !users.is_empty() {
                *asked = id;
            }
        }
    }
    Ok(())
}

/// Reads side by side, but writes one subject after the other, since they may refer to each other.
async fn visit(
    importer: &Importer<'_>,
    subjects: &[String],
    visits: &mut Visits,
    pass: u64,
    writes: bool,
) -> MirrorResult {
    for subjects in subjects.chunks(SIDE_BY_SIDE) {
        let compared = subjects
            .iter()
            .map(|name| importer.compare(name, visits.get(name).and_then(|it| it.fingerprint)));
        for (subject, mut result) in subjects.iter().zip(join_all(compared).await) {
            if writes && let Ok(Some(difference)) = &result {
                result = Box::pin(importer.write(subject, difference)).await.and(result);
            }
            let visit = visits.entry(subject.clone()).or_default();
            match result {
                Ok(None) => visit.failure = None,
                Ok(Some(it)) => {
                    (visit.fingerprint, visit.highest_id, visit.failure) =
                        (Some(it.fingerprint), it.highest_id, None)
                }
                Err(MirrorError::Refused(why)) => (visit.fingerprint, visit.failure) = (None, Some(why)),
                Err(error) => return Err(error),
            }
            visit.pass = pass;
        }
    }
    Ok(())
}

impl Mirror {
    fn registry(&self, is_source: bool) -> MirrorResult<RegistryClient> {
        let side = if is_source {
            &self.settings.source
        } else {
            &self.settings.destination
        };
        let prefix = if is_source == self.settings.is_reversed {
            "destination"
        } else {
            "source"
        };
        let Some(url) = url_of(side) else {
            refuse!("{prefix}.{URL} is missing.")
        };
        client_of(url, &side.properties).or_else(|error| refuse!("{prefix}.{URL}: {error}"))
    }

    /// Nothing is copied unless the file's source has a registry, and that is not the destination's too.
    fn registries(&self) -> MirrorResult<Option<Registries>> {
        let urls = [&self.settings.source, &self.settings.destination].map(url_of);
        if urls[usize::from(self.settings.is_reversed)].is_none() || urls[0] == urls[1] {
            return Ok(None);
        }
        Ok(Some(Registries {
            source: self.registry(true)?,
            destination: self.registry(false)?,
        }))
    }

    async fn chosen_subjects(
        &self,
        registries: &Registries,
        has_topic: &dyn Fn(&str) -> bool,
    ) -> MirrorResult<Vec<String>> {
        let subjects = registries.source.all_subjects().await.at_source()?.into_iter();
        Ok(subjects
            .filter(|it| has_topic(topic_of(it)) || is_shared(&self.state(), it))
            .collect())
    }

    pub(crate) async fn follow_schemas(&self, memory: &mut SchemaMemory) -> MirrorResult {
        if memory.registries.is_none() {
            memory.registries = self.registries()?;
        }
        let SchemaMemory {
            registries: Some(registries),
            visits,
            asked_ids,
            passes,
        } = memory
        else {
            return Ok(());
        };
        let name = &self.settings.name;
        let is_copied = |topic: &str| {
            self.state()
                .topics
                .get(topic)
                .is_some_and(|it| it.mirror == *name && it.id.is_some() && it.phase == Phase::Copying)
        };
        let copy = async {
            if !self.state().topics.keys().any(|topic| is_copied(topic)) {
                visits.clear();
                return Ok(());
            }
            let (importer, subjects) = (
                Importer::new(self, registries),
                self.chosen_subjects(registries, &is_copied).await?,
            );
            if *passes == 0 {
                importer.raise_floor("", 0).await?;
            }
            *passes += 1;
            if !visits.keys().eq(&subjects) {
                *visits = subjects
                    .into_iter()
                    .map(|it| visits.remove_entry(&it).unwrap_or((it, Visit::default())))
                    .collect();
            }
            let found = find_new_ids(&registries.source, visits, asked_ids)
                .await
                .at_source();
            visit(&importer, &due(visits), visits, *passes, true).await?;
            verdict(visits).and(found)
        };
        let copied = Box::pin(copy).await;
        copied.and(Box::pin(self.forget_released_subjects(&registries.destination)).await)
    }

    /// Only the copier removes entries, because a request of its own may have set the mode after a promotion.
    async fn forget_released_subjects(&self, destination: &RegistryClient) -> MirrorResult {
        self.store.refresh().await?;
        for subjects in self
            .subjects_to_release(&TopicIds::new())
            .chunks(SUBJECTS_AT_ONCE)
        {
            end_imports(destination, subjects).await?;
            let remove = |_: &State| {
                Ok(subjects
                    .iter()
                    .map(|it| Change::remove::<SubjectEntry>(it))
                    .collect())
            };
            self.store.update(&remove).await?;
        }
        Ok(())
    }

    /// Another mirror may have imported a subject of `topics`, for a reference.
    fn subjects_to_release(&self, topics: &TopicIds) -> Vec<String> {
        let state = self.state();
        let own = state
            .subjects
            .iter()
            .filter(|(name, it)| it.mirror == self.settings.name || topics.contains_key(topic_of(name)));
        own.map(|(name, _)| name)
            .filter(|name| !is_held(&state, name))
            .cloned()
            .collect()
    }

    pub(crate) async fn copy_last_schemas(&self, topics: &TopicIds) -> MirrorResult {
        let Some(registries) = self.registries()? else {
            return Ok(());
        };
        let (importer, mut visits) = (Importer::new(self, &registries), Visits::new());
        let mut subjects = self
            .chosen_subjects(&registries, &|topic| topics.contains_key(topic))
            .await?;
        importer.raise_floor("", 0).await?;
        // The copier may be at the same subject, and a version can be deleted only after its referrers.
        for pass in 1..=3 {
            visit(&importer, &subjects, &mut visits, pass, true).await?;
            subjects.retain(|name| visits.get(name).is_some_and(|it| it.failure.is_some()));
        }
        verdict(&visits).or_else(|error| refuse!("{error} To promote without it, remove source.{URL}."))
    }

    pub(crate) async fn release_schemas(&self, topics: &TopicIds) -> MirrorResult {
        match self.subjects_to_release(topics).as_slice() {
            [] => Ok(()),
            subjects => end_imports(&self.registry(false)?, subjects).await,
        }
    }

    pub(crate) async fn check_schemas(&self, topics: &BTreeSet<String>, remarks: &mut Remarks) {
        let checked = self.tell_of_schemas(topics, remarks).await;
        remarks
            .problems
            .extend(checked.err().map(|error| error.to_string()));
    }

    async fn tell_of_schemas(&self, topics: &BTreeSet<String>, remarks: &mut Remarks) -> MirrorResult {
        let Some(registries) = self.registries()? else {
            if url_of(&self.settings.destination).is_some()
                || self
                    .source
                    .metadata(None)
                    .await
                    .at_source()?
                    .topic("_schemas")
                    .is_ok()
            {
                remarks.notes.push(format!("A schema registry is in use, but no schemas are copied. For that, source.{URL} and destination.{URL} must name two registries."));
            }
            return Ok(());
        };
        let subjects = self
            .chosen_subjects(&registries, &|topic| topics.contains(topic))
            .await?;
        remarks.notes.push(format!(
            "The schemas of {} are copied, with all that they refer to.",
            counted(subjects.len(), "subject")
        ));
        let mut own = registries.destination.all_subjects().await.at_destination()?;
        own.retain(|name| subjects.binary_search(name).is_err());
        if !own.is_empty()
            && !own.contains(kavka_cluster_client::mirror_state::STATE_TOPIC)
            && !self.settings.is_reversed
        {
            remarks.notes.push(format!(
                "The destination has subjects of its own, whose ids the source may give out too: {}.",
                some_of(own)
            ));
        }
        let mut visits = Visits::new();
        visit(
            &Importer::new(self, &registries),
            &subjects,
            &mut visits,
            1,
            false,
        )
        .await?;
        remarks.problems.extend(
            visits
                .into_iter()
                .filter_map(|(name, it)| Some(format!("The subject {name}: {}", it.failure?))),
        );
        Ok(())
    }
}

async fn end_imports(destination: &RegistryClient, subjects: &[String]) -> MirrorResult {
    for subjects in subjects.chunks(SIDE_BY_SIDE) {
        let ended = join_all(subjects.iter().map(|it| destination.end_import(it))).await;
        ended.into_iter().try_for_each(At::at_destination)?;
    }
    Ok(())
}
