//! Takes a fetch, with or without a session, through its steps: `open`, `refuse`, `read` and `finish`.
//!
//! The caller authorizes the partitions in `refuse`. It charges its quotas before `finish`, because a session
//! must not learn of a response that a quota withholds. All steps work on one list of partitions, whose
//! memory a session keeps for its next request.

use std::sync::Arc;

use super::fetch_session::{
    FetchKind, INVALID_SESSION_ID, SHARD_PARTITIONS_MAX, SessionError, SessionPartition, SessionRequest,
    SessionResponse,
};
use super::idle_partitions::{FetchSender, SessionFetch};
use crate::waiting::delayed_fetch::{FetchWork, FetchedPartition};
use crate::{FetchParams, FetchPartitionData, ReplicaError, ReplicaManager};

/// A fetch from its arrival to its response.
pub struct OpenFetch<'a> {
    manager: &'a ReplicaManager,
    params: &'a FetchParams,
    uses_topic_ids: bool,
    wants_new_session: bool,
    session_id: i32,
    /// Only an incremental fetch has a session yet.
    session: Option<SessionFetch>,
    work: FetchWork,
    /// The partitions that `refuse` has taken out of `work`. `read` puts them back, unread, at the end.
    refused: Vec<FetchedPartition>,
}

impl<'a> OpenFetch<'a> {
    /// Applies the request to its session. The caller goes on with `refuse`.
    pub fn open(
        manager: &'a ReplicaManager,
        request: SessionRequest<'_>,
        params: &'a FetchParams,
        sender: FetchSender<'_>,
    ) -> Result<Self, SessionError> {
        let (kind, incremental) = manager.begin_fetch(request, params, sender)?;
        let (session, work) = match incremental {
            Some((session, work)) => (Some(session), work),
            None => (None, FetchWork::of(request.requested.iter().cloned())),
        };
        Ok(Self {
            manager,
            params,
            uses_topic_ids: request.uses_topic_ids,
            wants_new_session: matches!(kind, FetchKind::Full),
            session_id: session
                .as_ref()
                .map_or(INVALID_SESSION_ID, SessionFetch::session_id),
            session,
            work,
            refused: Vec::new(),
        })
    }

    /// It is `INVALID_SESSION_ID` unless the fetch is incremental, or `finish` has created a session.
    pub fn session_id(&self) -> i32 {
        self.session_id
    }

    /// Asks `check` about each partition in order. Those that it refuses come last in the response, as in
    /// Kafka.
    pub fn refuse(&mut self, mut check: impl FnMut(&SessionPartition) -> Result<(), ReplicaError>) {
        let is_refused = |FetchedPartition { answer, .. }: &mut FetchedPartition| {
            let Err(error) = check(&answer.partition) else {
                return false;
            };
            // Kafka sends an empty list of aborted transactions here, and null after a failed read.
            answer.data = FetchPartitionData {
                aborted_transactions: Some(Vec::new()),
                ..FetchPartitionData::failed(error)
            };
            true
        };
        self.refused
            .extend(self.work.partitions.extract_if(.., is_refused));
        // `refused` has memory of its own, so the list gives back the room of the partitions that have left.
        if !self.refused.is_empty() {
            self.work.partitions.shrink_to_fit();
        }
    }

    /// True if some partition was not refused. Idle partitions count too, although the list leaves them out.
    pub fn has_partitions(&self) -> bool {
        !self.work.partitions.is_empty() || self.session.as_ref().is_some_and(SessionFetch::has_idle)
    }

    /// Reads the partitions, and waits if they hold too little.
    pub async fn read(&mut self) {
        let session = self.session.as_ref();
        self.manager
            .read_until_enough(self.params, &mut self.work, session)
            .await;
        self.work.partitions.append(&mut self.refused);
    }

    /// After `finish`, these are the content of the response.
    pub fn answers(&self) -> impl Iterator<Item = &SessionResponse> {
        self.work.partitions.iter().map(|fetched| &fetched.answer)
    }

    /// Visits the topic of each idle partition, if there are any and `is_due` agrees. That costs as much as
    /// the session is large, so it must be rare.
    pub fn visit_idle_topics(&self, is_due: impl FnOnce() -> bool, visit: &mut dyn FnMut(&Arc<str>)) {
        if self.session.as_ref().is_some_and(SessionFetch::has_idle) && is_due() {
            let mut shard = self.manager.fetch_sessions().shard_of(self.session_id);
            if let Some(partitions) = shard.partitions_mut(self.session_id) {
                partitions.idle_topics().for_each(visit);
            }
        }
    }

    /// Returns the answers that the response would hold. The session stays as it is.
    pub fn preview(&self) -> Vec<SessionResponse> {
        let answers = Vec::from_iter(self.answers().cloned());
        if self.session.is_none() {
            return answers;
        }
        let shard = self.manager.fetch_sessions().shard_of(self.session_id);
        shard.with_news(self.session_id, &answers)
    }

    /// Creates or updates the session. With `is_withheld`, a quota holds the response back, so it is empty
    /// and creates no session.
    pub fn finish(&mut self, is_withheld: bool) -> Result<(), SessionError> {
        let (manager, params) = (self.manager, self.params);
        if is_withheld {
            self.work.partitions.clear();
        } else if params.may_be_withheld {
            // The read has not counted these bytes as sent, because a quota could still have withheld them.
            for answer in self.answers() {
                manager.record_sent(params, std::slice::from_ref(answer));
            }
        }
        if self.wants_new_session && !is_withheld {
            // One partition above the limit is enough for the session to be refused.
            let answers = Vec::from_iter(self.answers().take(SHARD_PARTITIONS_MAX + 1).cloned());
            let (sessions, now_ms) = (manager.fetch_sessions(), manager.context.now_ms());
            self.session_id = sessions.maybe_create(params, self.uses_topic_ids, &answers, now_ms);
        }
        match &self.session {
            Some(session) => session.finish(manager, &mut self.work.partitions),
            None => Ok(()),
        }
    }
}

impl Drop for OpenFetch<'_> {
    fn drop(&mut self) {
        if let Some(session) = &self.session {
            // The session keeps the list's memory for its next request.
            session.leave(std::mem::take(&mut self.work));
        }
    }
}
