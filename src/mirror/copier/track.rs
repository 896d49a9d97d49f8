//! Copies the records of one track. While it appends what one fetch has brought, the next fetch is under way.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::Copier;
use super::routes::Route;
use crate::batches::Copies;
use crate::error::{At, refuse, stop};
use crate::reading::answer_for;
use crate::reading::session::{Fetched, Session, fetch_alone};
use crate::{MirrorError, MirrorResult, history};
use kavka_cluster_client::mirror_state::{Change, EpochStart, State};
use kavka_concepts::TopicPartition;
use kavka_concepts::copy_append::{CopyAnswer, CopyAppend};
use kavka_io::switches::{Rule, is_off};
use kavka_protocol::ErrorCode;
use kavka_record::RecordError;

/// A gap at a log's end is believed after so many empty fetches of that partition alone, ten seconds apart.
const EMPTY_FETCHES_OF_A_GAP: u32 = 6;

/// Each of its routes is in one place: waiting, being admitted, admitted, or being copied.
#[derive(Default)]
pub(super) struct Track {
    pub waiting: RefCell<Vec<Rc<Route>>>,
    pub has_waiting: Notify,
    admitted: RefCell<Vec<Rc<Cursor>>>,
    has_admitted: Notify,
    /// True if some cursors may have ended.
    pub needs_sweep: Cell<bool>,
}

/// A route from its admission to its next error.
pub(super) struct Cursor {
    route: Rc<Route>,
    ticket: u64,
    leader_epoch: i32,
    fetch_offset: Cell<i64>,
    copy_start: Cell<i64>,
    has_failed: Cell<bool>,
    /// The offset at the last search for a gap, and how many fetches there have been empty.
    stall: Cell<(i64, u32)>,
}

/// What one append brings to one partition.
pub(super) struct Load {
    pub cursor: Rc<Cursor>,
    pub copies: Copies,
}

type Cursors = BTreeMap<TopicPartition, Rc<Cursor>>;

impl Track {
    pub fn enqueue(&self, route: Rc<Route>) {
        self.waiting.borrow_mut().push(route);
        self.has_waiting.notify_one();
    }

    pub fn add(&self, cursors: Vec<Rc<Cursor>>) {
        self.admitted.borrow_mut().extend(cursors);
        self.has_admitted.notify_one();
    }

    fn update(&self, cursors: &mut Cursors, session: &mut Session) {
        let admitted = self.admitted.take();
        if self.needs_sweep.take() {
            cursors
                .iter()
                .filter(|(_, it)| !it.is_live())
                .for_each(|(name, _)| session.forget(name));
            cursors.retain(|_, it| it.is_live());
        }
        for cursor in admitted.into_iter().filter(|it| it.is_live()) {
            session.want(&cursor.route.source, cursor.fetch_offset.get());
            cursors.insert(cursor.route.name().clone(), cursor);
        }
    }
}

impl Cursor {
    pub fn new(route: Rc<Route>, log: &CopyAnswer, skipped_to: i64) -> Self {
        let allowed_start = &route.progress.allowed_start;
        allowed_start.set(allowed_start.get().max(skipped_to));
        let cursor = Self {
            route,
            ticket: log.ticket,
            leader_epoch: log.leader_epoch,
            fetch_offset: Cell::new(log.log_end.max(skipped_to)),
            copy_start: Cell::new(0),
            has_failed: Cell::new(false),
            stall: Cell::new((-1, 0)),
        };
        cursor.note(log);
        cursor
    }

    fn has_start_to_raise(&self) -> bool {
        self.route
            .progress
            .allowed_start
            .get()
            .min(self.fetch_offset.get())
            > self.copy_start.get()
    }

    fn is_live(&self) -> bool {
        self.route.is_current.get() && !self.has_failed.get()
    }

    fn note(&self, log: &CopyAnswer) {
        if self.is_live() {
            let progress = &self.route.progress;
            self.copy_start.set(log.log_start);
            progress.copied_to.set(log.log_end);
            progress.decided_to.set(log.decided_end);
            progress.matched_epoch.set(Some(self.route.source.epoch));
        }
    }
}

impl Load {
    fn epoch_starts(&self) -> impl Iterator<Item = EpochStart> {
        let leader_epoch = self.cursor.leader_epoch;
        self.copies
            .epochs
            .iter()
            .map(move |&(source_epoch, offset)| EpochStart {
                source_epoch,
                offset,
                leader_epoch,
            })
    }

    fn has_new_epoch(&self, state: &State) -> bool {
        let entry = state.partitions.get(&self.cursor.route.progress.key);
        self.epoch_starts()
            .any(|start| !entry.is_some_and(|entry| history::has_epoch(entry, start)))
    }
}

impl Copier<'_> {
    pub(super) async fn drive(&self, track: Rc<Track>) {
        join(
            Box::pin(self.keep_admitting(&track)),
            Box::pin(self.keep_copying(&track)),
        )
        .await;
    }

    async fn keep_copying(&self, track: &Track) -> Infallible {
        let (mut cursors, mut session, mut loads) = (Cursors::new(), Session::default(), Vec::new());
        let (mut last_response, mut last_gap_search, mut starts_version) = (None, Instant::now(), 0);
        loop {
            track.update(&mut cursors, &mut session);
            if cursors.is_empty() {
                (loads, last_response) = (Vec::new(), None);
                track.has_admitted.notified().await;
                continue;
            }
            let fetch = self.pace.fetch(&mut session, &mut last_response);
            let (response, ()) = join(fetch, self.append(track, std::mem::take(&mut loads))).await;
            let mut news = BTreeMap::new();
            match response {
                Ok(response) => news.extend(response.partitions.into_iter().filter_map(|(name, fetched)| {
                    let cursor = cursors.get(&name).filter(|it| it.is_live())?;
                    Some((
                        name,
                        fetched
                            .at_source()
                            .and_then(|fetched| copies_of(cursor, &fetched)),
                    ))
                })),
                Err(error) => news.extend(cursors.keys().map(|name| (name.clone(), Err(error.clone())))),
            }
            if last_gap_search.elapsed() > self.mirror.seconds(10) {
                self.search_final_gaps(&cursors, &mut news).await;
                last_gap_search = Instant::now();
            }
            if starts_version != self.starts_version.get() {
                starts_version = self.starts_version.get();
                for (name, cursor) in cursors.iter().filter(|(_, it)| it.has_start_to_raise()) {
                    news.entry(name.clone())
                        .or_insert_with(|| Ok(Copies::at(cursor.fetch_offset.get())));
                }
            }
            for (name, copies) in news {
                let cursor = cursors[&name].clone();
                match copies.and_then(|copies| self.check_gap(&cursor.route, &copies).map(|()| copies)) {
                    Ok(copies) if copies.offsets.is_empty() && !cursor.has_start_to_raise() => {
                        cursor.route.progress.obstacle.take();
                    }
                    Ok(copies) => {
                        cursor.fetch_offset.set(copies.offsets.end);
                        session.want(&cursor.route.source, copies.offsets.end);
                        loads.push(Load { cursor, copies });
                    }
                    Err(error) => self.fail(track, &cursor, error).await,
                }
            }
        }
    }

    /// An old broker's compaction can remove the last batches of a log. A filler then makes the ends equal.
    async fn search_final_gaps(
        &self,
        cursors: &Cursors,
        news: &mut BTreeMap<TopicPartition, MirrorResult<Copies>>,
    ) {
        // Under load, a partition may just be waiting for its turn, so only a few are asked each time.
        let mut fetches_left = 16;
        for (name, cursor) in cursors {
            let (offset, source) = (cursor.fetch_offset.get(), &cursor.route.source);
            let end = cursor.route.progress.source_end.get().unwrap_or(0);
            let (last_offset, count) = cursor.stall.replace((offset, 0));
            let has_news = news
                .get(name)
                .is_some_and(|it| !it.as_ref().is_ok_and(|it| it.offsets.is_empty()));
            if offset != last_offset
                || offset >= end
                || has_news
                || fetches_left == 0
                || self.tombstones_ms(&name.topic).is_none()
            {
                continue;
            }
            fetches_left -= 1;
            let fetched = fetch_alone(&self.mirror.source, source, offset, 1, Duration::ZERO).await;
            if fetched.is_ok_and(|it| it.batches.is_empty() && it.high_watermark >= end) {
                cursor.stall.set((offset, count + 1));
                if count >= EMPTY_FETCHES_OF_A_GAP {
                    let copies = Copies::of_gap(offset..end, -1, &[], 0);
                    news.insert(
                        name.clone(),
                        copies.map_err(|error| MirrorError::Stop(error.to_string())),
                    );
                }
            }
        }
    }

    fn check_gap(&self, route: &Route, copies: &Copies) -> MirrorResult {
        let Some(offset) = copies.first_gap.filter(|_| !is_off(Rule::StopAtLateGap)) else {
            return Ok(());
        };
        let Some(retention_ms) = self.tombstones_ms(&route.name().topic) else {
            return Ok(());
        };
        let (state, now_ms) = (self.mirror.state(), self.mirror.clock.now_ms());
        let entry = state.partitions.get(&route.progress.key);
        if !entry.is_some_and(|entry| history::is_gap_harmless(entry, offset, now_ms, retention_ms)) {
            stop!(
                "The source has compacted {} from offset {offset} on, and may have dropped a tombstone or a marker that the \
                 copy needs. The mirror was behind for half of delete.retention.ms={retention_ms}, or the leader \
                 changed during the first copy.",
                route.name()
            );
        }
        Ok(())
    }

    pub(super) async fn append(&self, track: &Track, mut loads: Vec<Load>) {
        self.store_epochs(track, &loads).await;
        loads.retain(|load| load.cursor.is_live());
        let Some(leader) = loads.first().map(|load| load.cursor.route.copy.leader) else {
            return;
        };
        let appends = Vec::from_iter(loads.iter_mut().map(|Load { cursor, copies }| {
            let append = CopyAppend {
                topic_id: cursor.route.copy.topic_id,
                ticket: cursor.ticket,
                expected_end: copies.offsets.start,
                log_start: cursor.route.progress.allowed_start.get(),
                batches: std::mem::take(&mut copies.bytes).freeze(),
            };
            (cursor.route.name().clone(), append)
        }));
        let (answers, copied_bytes) = (
            self.mirror.destination.copy_append(leader, &appends).await,
            &self.mirror.copied_bytes,
        );
        for (Load { cursor, .. }, (name, append)) in loads.iter().zip(&appends) {
            match answers
                .as_ref()
                .map_err(Clone::clone)
                .and_then(|answers| answer_for(answers, name).at_destination())
            {
                Ok(log) => {
                    copied_bytes.set(copied_bytes.get() + append.batches.len() as u64);
                    cursor.route.progress.obstacle.take();
                    cursor.note(&log);
                }
                Err(MirrorError::Destination(error)) if error.code() == ErrorCode::InvalidRecord => {
                    let reason = format!(
                        "The destination refuses the batches from offset {} of {error}",
                        append.expected_end
                    );
                    self.fail(track, cursor, MirrorError::Stop(reason)).await;
                }
                Err(error) => self.fail(track, cursor, error).await,
            }
        }
    }

    /// An epoch is stored before its first batch is appended, or nobody could match that batch afterwards.
    async fn store_epochs(&self, track: &Track, loads: &[Load]) {
        let loads = Vec::from_iter(
            loads
                .iter()
                .filter(|load| load.has_new_epoch(&self.mirror.state())),
        );
        if loads.is_empty() {
            return;
        }
        let refused = RefCell::new(Vec::new());
        let add = |state: &State| {
            let mut changes = Vec::new();
            for load in &loads {
                let (route, key) = (&load.cursor.route, &load.cursor.route.progress.key);
                if !load.cursor.is_live() || route.topic_in(state).is_none() {
                    refused.borrow_mut().push(*load);
                    continue;
                }
                let mut entry = state.partitions.get(key).cloned().unwrap_or_default();
                load.epoch_starts()
                    .for_each(|start| history::add_epoch(&mut entry, start));
                changes.push(Change::put(key, &entry));
            }
            Ok(changes)
        };
        let (failed, error) = match self.mirror.store.update(&add).await {
            Ok(()) => (
                refused.take(),
                MirrorError::Refused("The topic is no longer copied.".to_owned()),
            ),
            Err(error) => (loads.clone(), error),
        };
        for load in failed {
            self.fail(track, &load.cursor, error.clone()).await;
        }
    }

    async fn fail(&self, track: &Track, cursor: &Cursor, error: MirrorError) {
        if !cursor.has_failed.replace(true) {
            track.needs_sweep.set(true);
            Box::pin(self.set_aside(track, cursor.route.clone(), error)).await;
        }
    }
}

fn copies_of(cursor: &Cursor, fetched: &Fetched) -> MirrorResult<Copies> {
    let (name, offset) = (cursor.route.name(), cursor.fetch_offset.get());
    if fetched.log_start > offset {
        refuse!("The source has deleted offset {offset} of {name}.");
    }
    cursor.route.progress.source_end.set(Some(fetched.high_watermark));
    cursor.route.progress.source_start.set(fetched.log_start);
    Copies::of(&fetched.batches, offset).map_err(|error| {
        let text = format!("The source's batch at offset {offset} of {name} cannot be copied: {error}");
        match error {
            // Another replica may have it whole, or the network may be at fault.
            RecordError::InvalidCrc { .. }
            | RecordError::InvalidMagic { .. }
            | RecordError::SizeTooSmall { .. } => MirrorError::Refused(text),
            _ => MirrorError::Stop(text),
        }
    })
}
