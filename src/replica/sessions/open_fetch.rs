//! Takes a fetch through its session: it opens, reads and finishes, with or without a session.
//!
//! Between these steps the caller authorizes the partitions and charges its quotas. A session must not learn
//! of a response that a quota withholds.

use std::borrow::Cow;

use super::fetch_session::{
    FetchContext, INVALID_SESSION_ID, SessionError, SessionPartition, SessionResponse,
};
use super::idle_partitions::{SessionFetch, SessionRequest};
use crate::metadata::MetadataImage;
use crate::replica::{FetchParams, FetchPartition, ReplicaManager, TopicIdPartition};

/// A fetch from its arrival to its response.
pub(crate) struct OpenFetch<'a> {
    manager: &'a ReplicaManager,
    params: &'a FetchParams,
    uses_topic_ids: bool,
    wants_new_session: bool,
    /// Only an incremental fetch has a session yet.
    session_id: i32,
    session: Option<SessionFetch>,
}

/// The content of a response.
pub(crate) struct FinishedFetch {
    pub session_id: i32,
    pub answers: Result<Vec<SessionResponse>, SessionError>,
}

impl<'a> OpenFetch<'a> {
    /// Applies the request to its session, and returns the partitions to read. The caller authorizes them,
    /// and `image` must not be newer than the ACLs by which it does so.
    pub fn open(
        manager: &'a ReplicaManager,
        request: SessionRequest,
        params: &'a FetchParams,
        image: &MetadataImage,
    ) -> Result<(Self, Vec<(SessionPartition, FetchPartition)>), SessionError> {
        let uses_topic_ids = request.uses_topic_ids;
        let (context, session) = manager.begin_fetch(request, params, image);
        let wants_new_session = matches!(context, FetchContext::Full(_));
        let (session_id, partitions) = match context {
            FetchContext::Error(error) => return Err(error),
            FetchContext::Sessionless(partitions) | FetchContext::Full(partitions) => {
                (INVALID_SESSION_ID, partitions)
            }
            FetchContext::Incremental {
                session_id,
                partitions,
                ..
            } => (session_id, partitions),
        };
        let fetch = Self {
            manager,
            params,
            uses_topic_ids,
            wants_new_session,
            session_id,
            session,
        };
        Ok((fetch, partitions))
    }

    /// It is `INVALID_SESSION_ID` unless the fetch is incremental.
    pub fn session_id(&self) -> i32 {
        self.session_id
    }

    /// True if the request also covers *parked* partitions: the session skips those until they have news, so
    /// `open` has not returned them.
    pub fn has_parked(&self) -> bool {
        self.session.as_ref().is_some_and(SessionFetch::has_parked)
    }

    /// Reads the partitions, and waits if they hold too little.
    pub fn read(
        &self,
        partitions: Vec<(TopicIdPartition, FetchPartition)>,
    ) -> impl Future<Output = Vec<SessionResponse>> {
        self.manager
            .answer_fetch(self.params, partitions, self.session.as_ref())
    }

    /// Returns those of `answers` that the response would hold. The session stays as it is.
    pub fn preview<'b>(&self, answers: &'b [SessionResponse]) -> Cow<'b, [SessionResponse]> {
        if self.session.is_none() {
            return Cow::Borrowed(answers);
        }
        let shard = self.manager.fetch_sessions().shard_of(self.session_id);
        Cow::Owned(shard.with_news(self.session_id, answers))
    }

    /// Creates or updates the session. With `is_withheld`, a quota holds the response back, so it is empty
    /// and creates no session. The time is that of the wall clock.
    pub fn finish(self, mut answers: Vec<SessionResponse>, is_withheld: bool, now_ms: i64) -> FinishedFetch {
        let Self {
            manager,
            params,
            mut session_id,
            ..
        } = self;
        if is_withheld {
            answers.clear();
        } else if params.may_be_withheld {
            // The read has not counted these bytes as sent, because a quota could still have withheld them.
            manager.record_sent(params, &answers);
        }
        if self.wants_new_session && !is_withheld {
            let sessions = manager.fetch_sessions();
            session_id = sessions.maybe_create(params, self.uses_topic_ids, &answers, now_ms);
        }
        let finished = self
            .session
            .map_or(Ok(()), |session| session.finish(manager, &mut answers));
        FinishedFetch {
            session_id,
            answers: finished.map(|()| answers),
        }
    }
}
