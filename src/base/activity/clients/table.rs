//! Knows the open connections, remembers what closed ones have done, and answers questions about both.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};

use parking_lot::Mutex;

use super::counts::Counts;
use super::origins::Origins;
use super::tally::{Tally, TallyState};
use crate::bounds::{Remembered, cut_name, payer, to_forget};
use kavka_concepts::activity::clients::{
    Application, ApplicationId, ClientsQuestion, Growth, NodeClients, UnfitRecords,
};
use kavka_io::clock::Clock;
use kavka_security::sasl::scram::CredentialId;

/// What an application takes besides its names, topics and groups.
const APPLICATION_BYTES: usize = 1024;
/// A connection counts as unused after this time without a request.
const UNUSED_MS: i64 = 15_000;
/// An application counts as a writer of unfit records for this long after the last one.
const UNFIT_MS: i64 = 600_000;

pub struct ClientTable {
    started_ms: i64,
    past_bytes_max: usize,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) origins: Mutex<Origins>,
    topic_exists: Box<dyn Fn(&str) -> bool + Send + Sync>,
    state: Mutex<TableState>,
    /// The memory of the topics and groups in all open tallies.
    pub(super) open_bytes: AtomicUsize,
    pub(super) last_unfit_ms: AtomicI64,
}

/// A clone copies only pointers, so a question keeps new connections waiting for no longer than that.
#[derive(Clone, Default)]
struct TableState {
    open: HashMap<u64, Arc<Tally>>,
    past: HashMap<Arc<ApplicationId>, Arc<Counts>>,
    past_bytes: usize,
    /// The existing topics of forgotten applications, so that no flood makes a topic look unused.
    forgotten: Arc<Counts>,
    forgotten_until_ms: i64,
}

impl ClientTable {
    pub fn new(
        clock: Arc<dyn Clock>,
        past_bytes_max: usize,
        topic_exists: impl Fn(&str) -> bool + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self {
            started_ms: clock.now_ms(),
            past_bytes_max,
            clock,
            origins: Mutex::default(),
            topic_exists: Box::new(topic_exists),
            state: Mutex::default(),
            open_bytes: AtomicUsize::new(0),
            last_unfit_ms: AtomicI64::new(0),
        })
    }

    pub(super) fn add_open(&self, connection_id: u64, tally: Arc<Tally>) {
        self.state.lock().open.insert(connection_id, tally);
    }

    /// Adds the counts of a tally to those of its application. `closed` is its connection, if that has ended.
    pub(super) fn take_over(&self, TallyState { id, counts, .. }: &TallyState, closed: Option<u64>) {
        self.open_bytes.fetch_sub(counts.bytes, Ordering::Relaxed);
        let state = &mut *self.state.lock();
        if let Some(connection_id) = closed {
            state.open.remove(&connection_id);
        }
        if counts.first_ms.is_none() {
            return;
        }
        let past = state.past.entry(Arc::new(id.clone())).or_insert_with(|| {
            state.past_bytes += bytes_of(id);
            Arc::default()
        });
        let bytes_before = past.bytes;
        Arc::make_mut(past).add(counts);
        state.past_bytes += past.bytes - bytes_before;
        if state.past_bytes > self.past_bytes_max {
            self.make_room(state);
        }
    }

    fn make_room(&self, state: &mut TableState) {
        let entries = state.past.iter().map(|(id, counts)| Remembered {
            key: id.clone(),
            payer: payer(&id.user, &id.host),
            last_ms: counts.requests.last_ms,
            bytes: bytes_of(id) + counts.bytes,
        });
        let forgotten = Arc::make_mut(&mut state.forgotten);
        for id in to_forget(entries, self.past_bytes_max) {
            if let Some(counts) = state.past.remove(&id) {
                state.past_bytes -= bytes_of(&id) + counts.bytes;
                state.forgotten_until_ms = state.forgotten_until_ms.max(counts.requests.last_ms);
                forgotten.add_topics(&counts);
            }
        }
        forgotten.topics.retain(|topic, _| (self.topic_exists)(topic));
    }

    /// Tells all connections of `user` but one to close, and returns their number.
    pub fn close(&self, user: &str, spared_connection_id: u64) -> usize {
        let (mut open, user) = (self.state.lock().open.clone(), cut_name(user));
        // A connection has no user until its login is complete.
        open.retain(|id, tally| {
            *id != spared_connection_id && !user.is_empty() && tally.state.lock().id.user == user
        });
        open.values().for_each(|tally| tally.closing.notify_one());
        open.len()
    }

    /// Ends the connections that have logged in with a revoked credential, and returns their number.
    pub fn revoke(&self, is_revoked: &dyn Fn(&CredentialId) -> bool) -> usize {
        let mut open = self.state.lock().open.clone();
        open.retain(|_, tally| tally.state.lock().credential.as_ref().is_some_and(is_revoked));
        for tally in open.values() {
            tally.is_revoked.store(true, Ordering::Relaxed);
            tally.closing.notify_one();
        }
        open.len()
    }

    /// Who keeps opening connections or producers.
    pub fn growth(&self, now_ms: i64) -> Vec<Growth> {
        let mut growing = self.origins.lock().growing(now_ms);
        if growing.iter().all(|it| it.connections.count == 0) {
            return growing;
        }
        let open = self.state.lock().open.clone();
        let mut client_ids = vec![Vec::new(); growing.len()];
        for tally in open.values() {
            let TallyState { id, counts, .. } = &*tally.state.lock();
            let mut all = growing.iter_mut().zip(&mut client_ids);
            if let Some((growth, ids)) = all.find(|(it, _)| it.host == id.host && it.user == id.user)
                && counts.first_ms >= Some(growth.connections.first_ms)
                && growth.connections.count > 0
            {
                ids.push(id.client_id.clone());
                let is_unused = now_ms - counts.requests.last_ms >= UNUSED_MS;
                growth.unused += u32::from(is_unused);
                growth.unused_writers += u32::from(is_unused && counts.has_written_briefly());
            }
        }
        for (growth, mut ids) in growing.iter_mut().zip(client_ids) {
            // If most of the ids are alike, the one in the middle is among those.
            ids.sort_unstable();
            growth.connections.client_id = ids.get(ids.len() / 2).cloned().unwrap_or_default();
            growth.unused = growth.unused.min(growth.connections.count);
            growth.unused_writers = growth.unused_writers.min(growth.unused);
        }
        growing
    }

    /// Who has lately written records that fit no schema, and to which topic. The latest comes first.
    pub fn unfit_writers(&self, now_ms: i64) -> Vec<(ApplicationId, String, UnfitRecords)> {
        let mut writers = Vec::new();
        if now_ms - self.last_unfit_ms.load(Ordering::Relaxed) > UNFIT_MS {
            return writers;
        }
        for application in self.answer(&ClientsQuestion::default(), now_ms).applications {
            for used in application.topics {
                let unfit = used.unfit.filter(|it| now_ms - it.last_ms <= UNFIT_MS);
                writers.extend(unfit.map(|unfit| (application.id.clone(), used.topic, unfit)));
            }
        }
        writers.sort_by_key(|(.., unfit)| -unfit.last_ms);
        writers
    }

    /// The caller removes what its user may not describe.
    pub fn answer(&self, question: &ClientsQuestion, now_ms: i64) -> NodeClients {
        let mut copy = self.state.lock().clone();
        let mut connections = HashMap::<_, u32>::new();
        for tally in copy.open.values() {
            let state = tally.state.lock();
            if state.counts.first_ms.is_some() {
                let id = Arc::new(state.id.clone());
                Arc::make_mut(copy.past.entry(id.clone()).or_default()).add(&state.counts);
                *connections.entry(id).or_default() += 1;
            }
        }
        let is_wanted = |topic: &str| question.wants(topic);
        let (mut applications, mut all) = (Vec::new(), Arc::unwrap_or_clone(copy.forgotten));
        for (id, counts) in copy.past {
            let first_ms = counts.first_ms.unwrap_or(now_ms);
            let topics = counts.topic_uses(is_wanted, first_ms, now_ms);
            if question.names_topics() && topics.is_empty() {
                continue;
            }
            all.add_topics(&counts);
            applications.push(Application {
                is_node: counts.has_acted_as_node && counts.topics.is_empty() && counts.groups.is_empty(),
                connections: connections.get(&id).copied().unwrap_or(0),
                first_seen_ms: first_ms,
                requests: counts.requests.traffic(first_ms, now_ms).unwrap_or_default(),
                topics,
                groups: counts.groups.iter().cloned().collect(),
                id: Arc::unwrap_or_clone(id),
            });
        }
        applications.sort_unstable_by(|one, other| one.id.cmp(&other.id));
        let is_listed = |topic: &str| is_wanted(topic) && (self.topic_exists)(topic);
        NodeClients {
            now_ms,
            started_ms: self.started_ms,
            complete_since_ms: self.started_ms.max(copy.forgotten_until_ms),
            applications,
            topics: all.topic_uses(is_listed, self.started_ms, now_ms),
        }
    }
}

fn bytes_of(id: &ApplicationId) -> usize {
    APPLICATION_BYTES + id.user.len() + id.client_id.len() + id.library.len() + id.version.len()
}
