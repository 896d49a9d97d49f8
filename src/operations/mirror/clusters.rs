//! The calls to the two clusters that several commands make.

use std::collections::BTreeMap;

use futures_util::future::{LocalBoxFuture, join};

use crate::Mirror;
use crate::positions::Outputs;
use kavka_cluster_client::mirror_state::{
    Change, GroupEntry, PartitionEntry, RetentionEntry, State, TopicEntry, of_topic,
};
use kavka_cluster_client::{Cluster, Metadata};
use kavka_copying::destination::{Failures, first_of};
use kavka_copying::reading::witnesses::confirmed_cluster_id;
use kavka_copying::selection::Patterns;
use kavka_copying::{At, CopyError, CopyResult, refuse};
use kavka_protocol::ErrorCode;
use kavka_shell::units::listed;

/// Removes what the state has under a topic's id.
pub(crate) fn removal_of_parts(state: &State, id: &str) -> Vec<Change> {
    let partitions = of_topic(&state.partitions, id)
        .map(|(index, _)| Change::remove::<PartitionEntry>(&format!("{id}/{index}")));
    let groups = of_topic(&state.positions, id)
        .map(|(group, _)| Change::remove::<GroupEntry>(&format!("{id}/{group}")));
    let retention = state
        .retentions
        .get(id)
        .map(|_| Change::remove::<RetentionEntry>(id));
    partitions.chain(groups).chain(retention).collect()
}

impl Mirror {
    /// The client for a call about many partitions or groups, which must not wait long for one of them.
    pub(crate) fn brief(&self, cluster: &Cluster) -> Cluster {
        cluster.with_timeouts(self.seconds(10), cluster.settings().request_timeout)
    }

    /// The metadata of the source and of the destination.
    pub(crate) fn both_sides(&self) -> LocalBoxFuture<'_, CopyResult<(Metadata, Metadata)>> {
        Box::pin(async {
            let (source, copy) = join(self.source.metadata(None), self.destination.metadata(None)).await;
            Ok((source.at_source()?, copy.at_destination()?))
        })
    }

    /// Fails unless the destination can take a copy of the source. Returns the source's cluster id.
    pub(crate) async fn check_clusters(&self) -> CopyResult<String> {
        let brokers = self.destination.check_takes_copies().await?;
        // Two clusters can have one id, such as the default of an image.
        let source_brokers = self.source.nodes().await.at_source()?;
        if let Some(both) = brokers
            .iter()
            .find(|it| source_brokers.iter().any(|other| other.address == it.address))
        {
            refuse!(
                "The source and the destination both advertise {}, so they are one cluster, or one of them has a wrong advertised.listeners.",
                both.address
            );
        }
        Box::pin(confirmed_cluster_id(&self.source)).await
    }

    /// After a move, the source's address may lead to another cluster, or to the destination.
    pub(crate) async fn check_is_own_source(&self) -> CopyResult {
        let id = self.check_clusters().await?;
        self.check_source_id(&self.state(), &id)
    }

    pub(crate) fn check_source_id(&self, state: &State, id: &str) -> CopyResult {
        let name = &self.settings.name;
        match state.mirrors.get(name).map(|it| &it.source_cluster_id) {
            Some(known) if known != id && state.topics_of(name).next().is_some() => {
                refuse!(
                    "The mirror {name} copies from the cluster {known}, but this source is {id}. Correct the address, or give a new mirror another name."
                )
            }
            _ => Ok(()),
        }
    }

    /// Reads the state, and returns the mirror's topics that `patterns` match. Each pattern must match one,
    /// or else a topic that is left out.
    pub(crate) async fn chosen_topics(
        &self,
        patterns: &Patterns,
    ) -> CopyResult<BTreeMap<String, TopicEntry>> {
        let (topics, unmatched) = self.matching_topics(patterns).await?;
        first_of(unmatched).map(|()| topics)
    }

    /// Like `chosen_topics`, but if some topic matches, it returns the patterns that match none as failures.
    pub(crate) async fn matching_topics(
        &self,
        patterns: &Patterns,
    ) -> CopyResult<(BTreeMap<String, TopicEntry>, Failures)> {
        self.destination.make_first_contact().await.at_destination()?;
        self.store.refresh().await?;
        let (state, name) = (self.state(), &self.settings.name);
        if !state.mirrors.contains_key(name) {
            match state.mirrors.is_empty() {
                true => refuse!(
                    "No mirror has copied to the destination yet. {} begins that.",
                    self.settings.command("run")
                ),
                false => refuse!(
                    "The destination knows no mirror {name}, but {}. A mirror has the name of its file, \
                     unless the file sets another.",
                    listed(state.mirrors.keys())
                ),
            }
        }
        let topics = state
            .topics_of(name)
            .filter(|(name, it)| it.id.is_some() && patterns.matches(name));
        let topics = BTreeMap::from_iter(topics.map(|(name, it)| (name.clone(), it.clone())));
        let left_out = self.reported_left_out();
        if let Some((topic, reason)) = left_out
            .iter()
            .find(|(it, _)| topics.is_empty() && patterns.matches(it))
        {
            refuse!("{topic} is left out. {reason}");
        }
        let mut known = Vec::from_iter(topics.keys().chain(left_out.keys()).map(String::as_str));
        known.sort_unstable();
        let error = |pattern: &str| {
            CopyError::Refused(format!("No topic of the mirror {name} matches '{pattern}'.").into())
        };
        let unmatched = patterns.all_unmatched(&known);
        if topics.is_empty() {
            return Err(error(unmatched.first().copied().unwrap_or_default()));
        }
        let failures = Failures::from_iter(unmatched.into_iter().map(|it| (it.to_owned(), error(it))));
        Ok((topics, failures))
    }

    /// The copier begins a forgotten topic anew, if it is still chosen.
    pub(crate) async fn forget_if_deleted(&self, name: &str, entry: &TopicEntry) -> CopyResult {
        match self
            .destination
            .try_name_and_configs(name, &BTreeMap::new())
            .await
        {
            Err(error) if error.code() == ErrorCode::TopicAlreadyExists => Ok(()),
            Err(error) => Err(error).at_destination(),
            Ok(()) => self.forget(name, entry).await,
        }
    }

    pub(crate) async fn forget(&self, name: &str, entry: &TopicEntry) -> CopyResult {
        let remove = |state: &State| {
            if state.topics.get(name).is_none_or(|it| it.id != entry.id) {
                return Ok(Vec::new());
            }
            let parts = entry.id.iter().flat_map(|id| removal_of_parts(state, id));
            // A forced promotion must still know that positions rest on this copy.
            let mut outputs = Outputs::of(state, &entry.mirror);
            // Only with `had_caught_up` is it known that the source has deleted the topic, and not hidden it.
            if entry.had_caught_up {
                outputs.note_uncovered(name);
            } else if entry.id.is_some() {
                outputs.note_expected(name);
            }
            Ok(parts
                .chain(outputs.changes())
                .chain([Change::remove::<TopicEntry>(name)])
                .collect())
        };
        self.store.update(&remove).await
    }
}
