//! Follows the leaders of both sides, puts each partition into its track, and runs the tracks.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::rc::Rc;

use futures_util::StreamExt;
use futures_util::future::{AbortHandle, abortable};
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep};

use super::Copier;
use super::track::Track;
use crate::error::{At, refuse};
use crate::reading::{Place, id_of, may_be, partitions_of};
use crate::{MirrorError, MirrorResult};
use kavka_cluster_client::Metadata;
use kavka_cluster_client::mirror_state::{Phase, State, TopicEntry};
use kavka_concepts::TopicPartition;

/// How far one partition is.
#[derive(Default)]
pub(super) struct Progress {
    /// The id of its topic at the destination.
    pub topic_id: String,
    /// Its name in the state.
    pub key: String,
    pub copied_to: Cell<i64>,
    /// All transactions that begin below this offset have their markers at the destination.
    pub decided_to: Cell<i64>,
    pub source_end: Cell<Option<i64>>,
    pub source_start: Cell<i64>,
    /// The log start that the copy may have. It follows the source's with the checkpoints.
    pub allowed_start: Cell<i64>,
    /// While it is in its track, the source's leader epoch under which the copy was found to be a prefix.
    pub matched_epoch: Cell<Option<i32>>,
    pub obstacle: RefCell<Option<MirrorError>>,
    /// An end of the source that the copy has not reached, and when it was seen.
    pub goal: Cell<Option<(i64, Instant)>>,
    /// When the source's end is next stored, if the topic is compacted.
    pub next_source_end_ms: Cell<i64>,
}

pub(super) struct Route {
    pub source: Place,
    pub copy: Place,
    pub progress: Rc<Progress>,
    /// False once another route has replaced it.
    pub is_current: Cell<bool>,
}

impl Route {
    pub fn name(&self) -> &TopicPartition {
        &self.source.name
    }

    fn leaders(&self) -> (i32, i32) {
        (self.source.leader, self.copy.leader)
    }

    /// The entry of its topic, if the route may still append.
    pub fn topic_in<'a>(&self, state: &'a State) -> Option<&'a TopicEntry> {
        let topic = state
            .topics
            .get(&*self.name().topic)
            .filter(|_| self.is_current.get())?;
        (topic.phase == Phase::Copying && topic.id.as_ref() == Some(&self.progress.topic_id)).then_some(topic)
    }
}

type Routes = BTreeMap<TopicPartition, Rc<Route>>;

impl Copier<'_> {
    pub(super) async fn keep_routing(&self) -> MirrorError {
        let mut tracks = BTreeMap::<(i32, i32), (Rc<Track>, AbortHandle)>::new();
        let (mut running, mut routes, mut version) = (FuturesUnordered::new(), Routes::new(), 0);
        let mut pause = self.mirror.seconds(1) / 10;
        loop {
            let mut look = pin!(self.next_look(version, pause));
            let found = loop {
                tokio::select! {
                    biased;
                    found = &mut look => break found,
                    Some(_) = running.next() => {}
                }
            };
            // A partition that keeps failing must not have all metadata fetched ten times a second.
            let longer_pause = (pause * 2).min(self.mirror.seconds(3));
            self.jobs.note(
                "looking for leaders",
                found.as_ref().map(drop).map_err(Clone::clone),
            );
            let Ok((source, copy, was_calm)) = found else {
                self.needs_routes.set(true);
                pause = longer_pause;
                continue;
            };
            version = self.mirror.state().topics_version;
            let new_routes = self.reroute(&mut routes, &source, &copy);
            pause = if was_calm || !new_routes.is_empty() {
                self.mirror.seconds(1) / 10
            } else {
                longer_pause
            };
            let used = BTreeSet::from_iter(routes.values().map(|route| route.leaders()));
            for (leaders, (track, handle)) in &tracks {
                track.needs_sweep.set(true);
                if !used.contains(leaders) {
                    handle.abort();
                }
            }
            tracks.retain(|leaders, _| used.contains(leaders));
            self.pace.session_count.set(used.len().max(1));
            for route in new_routes {
                let (track, _) = tracks.entry(route.leaders()).or_insert_with(|| {
                    let track = Rc::new(Track::default());
                    let (future, handle) = abortable(Box::pin(self.drive(track.clone())));
                    running.push(future);
                    (track, handle)
                });
                track.enqueue(route);
            }
        }
    }

    /// Waits until the routes may have changed. Returns the metadata of both sides, and whether nothing had
    /// asked for it during the `pause`.
    async fn next_look(
        &self,
        topics_version: u64,
        pause: std::time::Duration,
    ) -> MirrorResult<(Metadata, Metadata, bool)> {
        let (mirror, began) = (self.mirror, Instant::now());
        sleep(pause).await;
        let was_calm = !self.needs_routes.get();
        while !self.needs_routes.take()
            && mirror.state().topics_version == topics_version
            && began.elapsed() < mirror.seconds(20)
        {
            sleep(mirror.seconds(1) / 10).await;
        }
        let (source, copy) = mirror.both_sides().await?;
        Ok((source, copy, was_calm))
    }

    /// Returns the routes that are new.
    fn reroute(&self, routes: &mut Routes, source: &Metadata, copy: &Metadata) -> Vec<Rc<Route>> {
        let (state, mut partitions) = (self.mirror.state(), self.partitions.borrow_mut());
        let (mut old_routes, old_partitions) = (std::mem::take(routes), std::mem::take(&mut *partitions));
        let mut new_routes = Vec::new();
        for (topic, topic_id) in self.mirror.copied_topics(&state) {
            let (Ok(original), true) = (
                source.topic(&topic),
                self.retentions.borrow().contains_key(&topic),
            ) else {
                continue;
            };
            for name in partitions_of(&topic, original) {
                let progress = old_partitions
                    .get(&name)
                    .filter(|it| it.topic_id == topic_id)
                    .cloned();
                let progress = progress.unwrap_or_else(|| {
                    let key = format!("{topic_id}/{}", name.partition);
                    Rc::new(Progress {
                        topic_id: topic_id.clone(),
                        key,
                        ..Progress::default()
                    })
                });
                partitions.insert(name.clone(), progress.clone());
                match places(&state.topics[&topic], &name, source, copy) {
                    Ok((source, copy))
                        if old_routes
                            .get(&name)
                            .is_some_and(|old| old.source == source && old.copy == copy) =>
                    {
                        routes.extend(old_routes.remove_entry(&name));
                    }
                    Ok((source, copy)) => {
                        let route = Rc::new(Route {
                            source,
                            copy,
                            progress,
                            is_current: Cell::new(true),
                        });
                        new_routes.push(route.clone());
                        routes.insert(name, route);
                    }
                    Err(error) => {
                        progress.obstacle.replace(Some(error));
                        self.needs_routes.set(true);
                    }
                }
            }
        }
        for old in old_routes.values() {
            old.is_current.set(false);
            old.progress.matched_epoch.set(None);
        }
        new_routes
    }
}

/// Where a partition is at the source and at the destination.
pub(crate) fn places(
    entry: &TopicEntry,
    name: &TopicPartition,
    source: &Metadata,
    copy: &Metadata,
) -> MirrorResult<(Place, Place)> {
    let places = (
        Place::of(source, name).at_source()?,
        Place::of(copy, name).at_destination()?,
    );
    if !may_be(source.topic(&name.topic).at_source()?, &entry.source_id) {
        refuse!("{} was made anew at the source.", name.topic);
    }
    if id_of(copy.topic(&name.topic).at_destination()?) != entry.id {
        refuse!("{} was made anew at the destination.", name.topic);
    }
    Ok(places)
}
