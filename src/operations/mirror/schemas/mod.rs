//! Copies schemas with their ids. `import` copies one subject, `holding` decides about its mode, and
//! `judging` names what the destination lacks.
//!
//! A subject that is named after a mirrored topic stays in the mode IMPORT until that is promoted. Producers
//! at the destination may need a shared subject at any time, so it has that mode only while a version is
//! written. The state has each subject before it gets the mode.
//!
//! No registry tells what has changed. So the copier looks for new subjects and new ids, which records may
//! need at once, and visits a few of the other subjects in turn.

mod holding;
mod import;
mod judging;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use futures_util::{FutureExt, StreamExt, stream};
use tokio::time::sleep;

use crate::Mirror;
use crate::settings::Side;
use holding::{is_held, is_shared};
use import::{Comparison, Importer};
use kavka_cluster_client::mirror_state::{Change, State, SubjectEntry};
use kavka_copying::completeness::Judgement;
use kavka_copying::destination::may_pass;
use kavka_copying::positions::TopicIds;
use kavka_copying::schemas::finding::{Registry, SEARCH_SECONDS, Search};
use kavka_copying::schemas::listing::{self, Listing};
use kavka_copying::schemas::rules::topic_of;
use kavka_copying::schemas::unless_hidden;
use kavka_copying::{At, CopyError, CopyResult, SIDE_BY_SIDE, refuse};
use kavka_registry::client::{RegistryCallResult, RegistryClient};
use kavka_registry::copying::context_and_name;
use kavka_shell::registry::URL;

pub(crate) const COPYING_SCHEMAS: &str = "copying the schemas";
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
    shows_no_versions: bool,
    /// The versions that the destination still lacks.
    missing: Vec<u32>,
    failure: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Compare,
    Copy,
}

fn url_of(side: &Side) -> Option<&str> {
    side.properties.text(URL).filter(|url| !url.is_empty())
}

fn verdict(visits: &Visits) -> CopyResult {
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
        let ids = asked.saturating_add(1).max(last.saturating_sub(IDS_AT_ONCE))..=last;
        let mut answers = stream::iter(ids)
            .map(|id| source.users_of_id(&context, id).map(move |users| (id, users)))
            .buffered(SIDE_BY_SIDE);
        while let Some((id, users)) = answers.next().await {
            let users = unless_hidden(users)?;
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
    purpose: Purpose,
) -> CopyResult {
    for subjects in subjects.chunks(SIDE_BY_SIDE) {
        let compared = subjects
            .iter()
            .map(|name| importer.compare(name, visits.get(name).and_then(|it| it.fingerprint)));
        for (subject, mut result) in subjects.iter().zip(join_all(compared).await) {
            if purpose == Purpose::Copy
                && let Ok(Comparison::Made(difference)) = &result
            {
                result = Box::pin(importer.write(subject, difference)).await.and(result);
            }
            let visit = visits.entry(subject.clone()).or_default();
            match result {
                Ok(Comparison::Unchanged) => visit.failure = None,
                Ok(Comparison::NoVersions) => {
                    *visit = Visit {
                        shows_no_versions: true,
                        ..Visit::default()
                    }
                }
                Ok(Comparison::Made(it)) => {
                    *visit = Visit {
                        fingerprint: Some(it.fingerprint),
                        highest_id: it.highest_id,
                        missing: if purpose == Purpose::Copy {
                            Vec::new()
                        } else {
                            it.missing
                        },
                        ..Visit::default()
                    }
                }
                Err(CopyError::Refused(why)) => {
                    (visit.fingerprint, visit.failure) = (None, Some(why.to_string()))
                }
                Err(error) => return Err(error),
            }
            visit.pass = pass;
        }
    }
    Ok(())
}

impl Mirror {
    fn named_registry(side: &Side) -> CopyResult<Option<Registry>> {
        let Some(url) = url_of(side).map(str::to_owned) else {
            return Ok(None);
        };
        let client = RegistryClient::from_properties(&url, &side.properties);
        let client = client.or_else(|error| refuse!("{}.{URL}: {error}", side.prefix))?;
        Ok(Some(Registry { url, client }))
    }

    async fn destination_registry(&self) -> CopyResult<Registry> {
        let search = Search {
            cluster: &self.destination,
            side: CopyError::Destination,
            setting: &format!("{}.{URL}", self.settings.destination.prefix),
            second: self.settings.second,
        };
        match Self::named_registry(&self.settings.destination)? {
            Some(named) => Ok(named),
            None => Box::pin(search.demand()).await,
        }
    }

    /// Nothing is copied if the source has no registry, or if the file says that both sides share one.
    async fn registries(&self) -> CopyResult<Option<Registries>> {
        let urls = [&self.settings.source, &self.settings.destination].map(url_of);
        let is_declined = match urls[usize::from(self.settings.is_reversed)] {
            Some(_) => urls[0] == urls[1],
            None => self.settings.selection.excludes_schemas(),
        };
        let search = Search {
            cluster: &self.source,
            side: CopyError::Source,
            setting: &format!("{}.{URL}", self.settings.source.prefix),
            second: self.settings.second,
        };
        let source = match Self::named_registry(&self.settings.source)? {
            _ if is_declined => None,
            None => Box::pin(search.run()).await?,
            named => named,
        };
        let Some(source) = source else { return Ok(None) };
        let destination = self.destination_registry().await?;
        // Two networks can have the same name for their registries.
        if source.url == destination.url {
            refuse!(
                "Both schema registries have the address {:.200}. Set source.{URL} and destination.{URL}.",
                source.url
            );
        }
        Ok(Some(Registries {
            source: source.client,
            destination: destination.client,
        }))
    }

    async fn chosen_subjects(
        &self,
        registries: &Registries,
        topics: &BTreeSet<String>,
    ) -> CopyResult<Listing> {
        let mut listing = Listing::read(&registries.source, topics).await?;
        let (state, source) = (self.state(), &self.settings.source);
        listing.has_login = url_of(source).is_some_and(|url| listing::has_login(url, &source.properties));
        // Only a request by name tells a subject that is now hidden from one that is deleted.
        for name in state.subjects.keys().filter(|it| topics.contains(topic_of(it))) {
            if listing.names.insert(name.clone()) {
                listing.guessed.insert(name.clone());
            }
        }
        listing
            .names
            .retain(|it| topics.contains(topic_of(it)) || is_shared(&state, it));
        Ok(listing)
    }

    /// `note` gets what the source's registry does not show.
    pub(crate) async fn follow_schemas(
        &self,
        memory: &mut SchemaMemory,
        note: &dyn Fn(Judgement),
    ) -> CopyResult {
        if memory.registries.is_none() {
            memory.registries = match self.registries().await {
                // Other jobs report an outage, and the cluster may have no registry at all.
                Err(error) if may_pass(&error) => return Ok(()),
                found => found?,
            };
        }
        let SchemaMemory {
            registries: Some(registries),
            visits,
            asked_ids,
            passes,
        } = memory
        else {
            sleep(self.seconds(SEARCH_SECONDS)).await;
            return Ok(());
        };
        let topics = BTreeSet::from_iter(self.copied_topics(&self.state()).into_keys());
        let copy = async {
            if topics.is_empty() {
                visits.clear();
                return Ok(());
            }
            let listing = self.chosen_subjects(registries, &topics).await?;
            let importer = Importer::new(self, registries, &listing.guessed);
            if *passes == 0 {
                importer.raise_floor("", 0).await?;
            }
            *passes += 1;
            if !visits.keys().eq(&listing.names) {
                *visits = listing
                    .names
                    .iter()
                    .cloned()
                    .map(|it| visits.remove_entry(&it).unwrap_or((it, Visit::default())))
                    .collect();
            }
            let found = find_new_ids(&registries.source, visits, asked_ids)
                .await
                .at_source();
            visit(&importer, &due(visits), visits, *passes, Purpose::Copy).await?;
            note(judging::unseen_parts(&listing, visits));
            verdict(visits).and(found)
        };
        let copied = Box::pin(copy).await;
        let copied = copied.and(Box::pin(self.forget_released_subjects(&registries.destination)).await);
        // A registry that was found may have moved.
        memory
            .registries
            .take_if(|_| copied.as_ref().is_err_and(may_pass));
        copied
    }

    /// Only the copier removes entries, because a request of its own may have set the mode after a promotion.
    async fn forget_released_subjects(&self, destination: &RegistryClient) -> CopyResult {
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

    pub(crate) async fn release_schemas(&self, topics: &TopicIds) -> CopyResult {
        match self.subjects_to_release(topics).as_slice() {
            [] => Ok(()),
            subjects => end_imports(&self.destination_registry().await?.client, subjects).await,
        }
    }
}

async fn end_imports(destination: &RegistryClient, subjects: &[String]) -> CopyResult {
    for subjects in subjects.chunks(SIDE_BY_SIDE) {
        let ended = join_all(subjects.iter().map(|it| destination.end_import(it))).await;
        ended.into_iter().try_for_each(At::at_destination)?;
    }
    Ok(())
}
