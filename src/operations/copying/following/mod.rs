//! Follows the partitions of a source, and feeds their batches to a *sink*: a cluster or a backup.
//!
//! ```text
//! follower    the stages of one partition (pure)
//! admission   matches the ends of waiting partitions with the source
//! fetching    fetches, and asks again where the source is silent
//! ```
//!
//! A *route* names a partition's leader at the source, and where its copy lies. A *track* has the partitions
//! with the same leaders. Each track makes its own requests, so a broker that hangs holds up no other. An
//! *attempt* lasts from a partition's admission to its next error or its next route.
//!
//! A *probe* is a fetch of just those partitions that are behind and get nothing. It waits longer, which a
//! read from an object store may need, and it tells a silent source from one that serves the others first.

mod admission;
mod fetching;
mod follower;

use std::cell::{Ref, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::{AbortHandle, abortable, join3};
use futures_util::stream::FuturesUnordered;
use tokio::sync::Notify;
use tokio::time::Instant;

pub(crate) use follower::TrackId;
pub use follower::{Attempt, Copied, Follower, Goal, Route};

use crate::matching::Tail;
use crate::reading::pace::Pace;
use crate::reading::trust::Trust;
use crate::{CopyError, CopyResult};
use kavka_cluster_client::Cluster;
use kavka_concepts::TopicPartition;
use kavka_io::clock::Clock;

/// Each call is for the partitions of one track.
#[allow(async_fn_in_trait)] // A copy runs on one thread.
pub trait Sink: Sized {
    /// Where the copy of a partition lies.
    type Target: Clone + PartialEq;
    /// What the sink keeps for the length of one attempt.
    type Log;
    /// What was taken for one partition, and is still to be written.
    type Load;

    fn trust(&self) -> &Trust<'_>;

    /// Finds the end of each copy, to which no earlier attempt may add afterwards.
    async fn open(&self, attempts: &[Attempt<Self::Target>])
    -> CopyResult<Vec<CopyResult<Opened<'_, Self>>>>;

    /// Each copy is a prefix of its source, and goes on at the given offset. That lies beyond the copy's end
    /// if the source has deleted what is between.
    async fn admit(
        &self,
        members: &[(Rc<Member<Self>>, i64)],
    ) -> CopyResult<Vec<CopyResult<Option<Self::Load>>>>;

    /// Takes what the source had at `offset` when it was asked, and returns the next offset. Once a second,
    /// it is also called for each partition without news.
    fn take(
        &self,
        member: &Rc<Member<Self>>,
        offset: i64,
        news: News,
        asked_ms: i64,
    ) -> CopyResult<(i64, Option<Self::Load>)>;

    /// It runs beside the next fetch, whose response is not taken before it returns.
    async fn write(&self, loads: Vec<Self::Load>) -> Failures<Self::Target>;

    /// The partition is admitted again, unless this ends its copy.
    async fn on_failure(&self, route: &Route<Self::Target>, error: CopyError);
}

pub type Failures<T> = Vec<(Attempt<T>, CopyError)>;

pub struct Opened<'a, S: Sink> {
    pub log: S::Log,
    pub copied: Copied,
    pub tail: Tail<'a>,
}

/// A partition whose end has matched its source.
pub struct Member<S: Sink> {
    pub attempt: Attempt<S::Target>,
    pub log: S::Log,
    /// True if the source's log began before the copy's when they were matched.
    pub starts_earlier: bool,
    /// True if the source has had an election since the copy's last batch, and has deleted all up to the
    /// copy's end. Such a log answers alike whether or not it has lost that batch.
    pub is_unproven: bool,
    is_compacted: bool,
    accepts_gap: bool,
    matching_began: Instant,
}

pub enum News {
    /// There may be none, and the last may be torn.
    Batches(Bytes),
    /// The source serves nothing up to this offset, and the user has accepted that.
    GapTo(i64),
}

pub struct Following<T> {
    /// Its calls must not wait long for one partition.
    source: Cluster,
    pace: Pace,
    clock: Arc<dyn Clock>,
    second: Duration,
    table: RefCell<Table<T>>,
    has_changed: Notify,
}

struct Table<T> {
    followers: BTreeMap<TopicPartition, Follower<T>>,
    /// Each track that has a route, with those of its partitions that wait for their admission.
    waiting: BTreeMap<TrackId, Vec<TopicPartition>>,
    /// It rises whenever attempts may have ended.
    version: u64,
}

struct Track<'a, S: Sink> {
    id: TrackId,
    following: &'a Following<S::Target>,
    sink: &'a S,
    /// The members that the fetch session does not have yet.
    admitted: RefCell<Vec<Rc<Member<S>>>>,
    has_admitted: Notify,
    members: RefCell<BTreeMap<TopicPartition, Rc<Member<S>>>>,
    /// What the last probe has found, until it is taken.
    probed: RefCell<Vec<fetching::Probed<S>>>,
}

impl<T: Clone + PartialEq> Following<T> {
    pub fn new(
        source: Cluster,
        clock: Arc<dyn Clock>,
        second: Duration,
        bytes_per_second: Option<u64>,
    ) -> Self {
        Self {
            pace: Pace::new(source.clone(), second, bytes_per_second),
            source,
            clock,
            second,
            table: RefCell::new(Table {
                followers: BTreeMap::new(),
                waiting: BTreeMap::new(),
                version: 0,
            }),
            has_changed: Notify::new(),
        }
    }

    pub fn followers(&self) -> Ref<'_, BTreeMap<TopicPartition, Follower<T>>> {
        Ref::map(self.table.borrow(), |table| &table.followers)
    }

    /// The follower of a partition, unless that has another copy by now.
    pub fn follower(&self, name: &TopicPartition, copy_id: &str) -> Option<Ref<'_, Follower<T>>> {
        Ref::filter_map(self.followers(), |all| {
            all.get(name).filter(|it| it.copy_id() == copy_id)
        })
        .ok()
    }

    /// The offsets that are still to be copied, as far as that is known.
    pub fn lag(&self) -> i64 {
        self.followers()
            .values()
            .filter_map(Follower::lag)
            .fold(0, i64::saturating_add)
    }

    /// Changes the follower of a partition, unless that has another copy by now.
    pub fn update<R>(
        &self,
        name: &TopicPartition,
        copy_id: &str,
        change: impl FnOnce(&mut Follower<T>) -> R,
    ) -> Option<R> {
        let mut table = self.table.borrow_mut();
        table
            .followers
            .get_mut(name)
            .filter(|it| it.copy_id() == copy_id)
            .map(change)
    }

    pub fn update_topic(&self, topic: &str, change: impl FnMut(&mut Follower<T>)) {
        let names = TopicPartition::new(topic, 0)..TopicPartition::new(topic, i32::MAX);
        self.table
            .borrow_mut()
            .followers
            .range_mut(names)
            .map(|(_, it)| it)
            .for_each(change);
    }

    /// Changes the follower of an attempt, unless the attempt has ended.
    pub fn during<R>(&self, attempt: &Attempt<T>, change: impl FnOnce(&mut Follower<T>) -> R) -> Option<R> {
        let mut table = self.table.borrow_mut();
        table
            .followers
            .get_mut(attempt.name())
            .filter(|it| it.is_in(attempt))
            .map(change)
    }

    pub fn is_current(&self, attempt: &Attempt<T>) -> bool {
        self.followers()
            .get(attempt.name())
            .is_some_and(|it| it.is_in(attempt))
    }

    /// Follows just these partitions, each with the id of its copy. Returns true if any has a new route.
    pub fn set_routes<'a>(
        &self,
        routes: impl IntoIterator<Item = (TopicPartition, &'a str, CopyResult<Route<T>>)>,
    ) -> bool {
        let table = &mut *self.table.borrow_mut();
        let (mut old, mut has_new_route) = (std::mem::take(&mut table.followers), false);
        table.waiting.clear();
        for (name, copy_id, route) in routes {
            let known = old.remove(&name).filter(|it| it.copy_id() == copy_id);
            let mut follower = known.unwrap_or_else(|| Follower::new(copy_id));
            let waiting = route
                .as_ref()
                .ok()
                .map(|it| table.waiting.entry(it.track).or_default());
            has_new_route |= follower.on_route(route);
            if let Some(waiting) = waiting.filter(|_| follower.is_waiting()) {
                waiting.push(name.clone());
            }
            table.followers.insert(name, follower);
        }
        table.version += 1;
        self.has_changed.notify_waiters();
        has_new_route
    }

    /// Runs each track for as long as a route uses it.
    pub async fn run<S: Sink<Target = T>>(&self, sink: &S) -> ! {
        let (mut handles, mut running) = (BTreeMap::<TrackId, AbortHandle>::new(), FuturesUnordered::new());
        loop {
            let used = BTreeSet::from_iter(self.table.borrow().waiting.keys().copied());
            for (_, handle) in handles.iter().filter(|(id, _)| !used.contains(id)) {
                handle.abort();
            }
            handles.retain(|id, _| used.contains(id));
            self.pace.session_count.set(used.len().max(1));
            for id in used {
                handles.entry(id).or_insert_with(|| {
                    let (track, handle) = abortable(Box::pin(Track::run(id, self, sink)));
                    running.push(track);
                    handle
                });
            }
            tokio::select! {
                biased;
                () = self.has_changed.notified() => {}
                Some(_) = running.next() => {}
            }
        }
    }
}

impl<'a, S: Sink> Track<'a, S> {
    async fn run(id: TrackId, following: &'a Following<S::Target>, sink: &'a S) {
        let track = Self {
            id,
            following,
            sink,
            admitted: RefCell::default(),
            has_admitted: Notify::new(),
            members: RefCell::default(),
            probed: RefCell::default(),
        };
        join3(
            Box::pin(track.keep_admitting()),
            Box::pin(track.keep_fetching()),
            Box::pin(track.keep_probing()),
        )
        .await;
    }

    /// Makes these partitions wait for their next admission.
    async fn fail(&self, mut failures: Failures<S::Target>) {
        let following = self.following;
        failures.retain(|(attempt, error)| {
            following
                .during(attempt, |it| it.on_failure(error.clone()))
                .is_some()
        });
        if !failures.is_empty() {
            let mut table = following.table.borrow_mut();
            let names = failures.iter().map(|(attempt, _)| attempt.name().clone());
            table.waiting.entry(self.id).or_default().extend(names);
            table.version += 1;
            following.has_changed.notify_waiters();
        }
        for (attempt, error) in failures {
            Box::pin(self.sink.on_failure(&attempt, error)).await;
        }
    }

    async fn write(&self, loads: Vec<S::Load>) {
        self.fail(self.sink.write(loads).await).await;
    }
}
