//! What one connection has done. Besides the connection itself, only a question takes its lock.
//!
//! That lock comes before the table's.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::counts::{Access, Counts, REASON_BYTES_MAX};
use super::table::ClientTable;
use crate::bounds::{cut, cut_name};
use kavka_concepts::activity::clients::{ApplicationId, UnfitRecords};
use kavka_security::sasl::scram::CredentialId;

/// Once all tallies together hold this much, one that is not small hands its counts over instead of growing.
pub(super) const OPEN_BYTES_MAX: usize = 32 << 20;
const SMALL_BYTES_MAX: usize = 2048;
/// How often the topics on which a fetch session only waits count as read.
const WAITING_INTERVAL_MS: u64 = 2000;
/// The time that a revoked connection has for the request that is running, which may be the deletion itself.
const LAST_ANSWER_TIME: Duration = Duration::from_secs(1);

pub struct Tally {
    connection_id: u64,
    table: Arc<ClientTable>,
    pub(super) state: Mutex<TallyState>,
    pub(super) closing: Notify,
    pub(super) is_revoked: AtomicBool,
}

#[derive(Default)]
pub(super) struct TallyState {
    pub id: ApplicationId,
    pub counts: Counts,
    pub credential: Option<CredentialId>,
    waiting_counted_ms: i64,
    /// A request on the threads for large requests can outlive its connection for a moment.
    has_ended: bool,
}

/// The connection counts as open until this is dropped.
pub struct OpenTally(pub Arc<Tally>);

impl OpenTally {
    pub fn new(table: &Arc<ClientTable>, connection_id: u64) -> Self {
        let tally = Arc::new(Tally {
            connection_id,
            table: table.clone(),
            state: Mutex::default(),
            closing: Notify::new(),
            is_revoked: AtomicBool::new(false),
        });
        table.add_open(connection_id, tally.clone());
        Self(tally)
    }
}

impl Drop for OpenTally {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.has_ended = true;
        let (table, is_brief) = (&self.0.table, state.counts.has_written_briefly());
        table
            .origins
            .lock()
            .note_end(&state.id, is_brief, table.clock.now_ms());
        // The counts also stay here, for a question that has copied the table already.
        table.take_over(&state, Some(self.0.connection_id));
    }
}

impl Tally {
    /// Returns when an administrator wants the connection closed, or has revoked its credential.
    pub async fn closed_by_administrator(&self) {
        self.closing.notified().await;
        if self.is_revoked() {
            // The box keeps the timer out of the task of every connection.
            Box::pin(tokio::time::sleep(LAST_ANSWER_TIME)).await;
        }
    }

    /// If this is true, the connection must begin no further request.
    #[inline]
    pub fn is_revoked(&self) -> bool {
        self.is_revoked.load(Ordering::Relaxed)
    }

    pub fn set_credential(&self, credential: CredentialId) {
        self.state.lock().credential = Some(credential);
    }

    pub fn set_login(&self, user: &str, host: String, listener: &str, uses_tls: bool) {
        let id = ApplicationId {
            user: cut_name(user).into(),
            host,
            listener: listener.to_owned(),
            uses_tls,
            ..ApplicationId::default()
        };
        self.table
            .origins
            .lock()
            .note_login(&id, self.table.clock.now_ms());
        self.state.lock().id = id;
    }

    pub fn note_producer_id(&self, now_ms: i64) {
        let state = self.state.lock();
        self.table.origins.lock().note_producer_id(&state.id, now_ms);
    }

    /// A connection names its library once, and that also holds for its earlier requests.
    pub fn set_library(&self, library: &str, version: &str) {
        let id = &mut self.state.lock().id;
        if id.library.is_empty() {
            (id.library, id.version) = (cut_name(library).into(), cut_name(version).into());
        }
    }

    pub fn set_client_id(&self, client_id: &str) {
        let (mut state, client_id) = (self.state.lock(), cut_name(client_id));
        if state.id.client_id != client_id {
            self.hand_over(&mut state);
            state.id.client_id = client_id.into();
        }
    }

    /// `is_of_node` is asked until it has been true once.
    #[inline]
    pub fn count_request(&self, now_ms: i64, is_of_node: impl FnOnce() -> bool) {
        let counts = &mut self.state.lock().counts;
        counts.first_ms.get_or_insert(now_ms);
        counts.requests.count(1, now_ms);
        counts.has_acted_as_node = counts.has_acted_as_node || is_of_node();
    }

    pub fn count_bytes(&self, access: Access, topic: &Arc<str>, bytes: usize, now_ms: i64) {
        let mut state = self.state.lock();
        match state.counts.topics.get_mut(topic) {
            Some(meters) => meters[access as usize].count(bytes as u64, now_ms),
            None => self.grow(&mut state, |counts| {
                counts.meters_of(topic)[access as usize].count(bytes as u64, now_ms);
            }),
        }
    }

    pub fn count_unfit(&self, topic: &Arc<str>, mut unfit: UnfitRecords) {
        unfit.reason = cut(&unfit.reason, REASON_BYTES_MAX).into();
        self.table.last_unfit_ms.store(unfit.last_ms, Ordering::Relaxed);
        self.grow(&mut self.state.lock(), |counts| {
            // Only the topics that have meters are listed.
            counts.meters_of(topic);
            counts.add_unfit(topic, &unfit);
        });
    }

    pub fn note_group(&self, group: &str) {
        let (mut state, group) = (self.state.lock(), cut_name(group));
        if !state.counts.groups.contains(&*group) {
            self.grow(&mut state, |counts| counts.add_group(&group));
        }
    }

    /// True if this fetch is to count the topics on which its session only waits.
    pub fn is_due_for_waiting_topics(&self, now_ms: i64) -> bool {
        let mut state = self.state.lock();
        let is_due = now_ms.abs_diff(state.waiting_counted_ms) >= WAITING_INTERVAL_MS;
        if is_due {
            state.waiting_counted_ms = now_ms;
        }
        is_due
    }

    #[cold]
    fn grow(&self, state: &mut TallyState, add: impl FnOnce(&mut Counts)) {
        if state.has_ended {
            return;
        }
        let open_bytes = &self.table.open_bytes;
        if state.counts.bytes > SMALL_BYTES_MAX && open_bytes.load(Ordering::Relaxed) > OPEN_BYTES_MAX {
            let (first_ms, last_ms) = (state.counts.first_ms, state.counts.requests.last_ms);
            self.hand_over(state);
            (state.counts.first_ms, state.counts.requests.last_ms) = (first_ms, last_ms);
        }
        let bytes_before = state.counts.bytes;
        add(&mut state.counts);
        open_bytes.fetch_add(state.counts.bytes - bytes_before, Ordering::Relaxed);
    }

    fn hand_over(&self, state: &mut TallyState) {
        if state.counts.first_ms.is_some() && !state.has_ended {
            self.table.take_over(state, None);
            state.counts = Counts::default();
        }
    }
}
