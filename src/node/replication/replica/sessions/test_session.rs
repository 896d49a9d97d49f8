//! For tests: a client with a fetch session, which fetches from a replica manager without the wire.

use std::net::Ipv4Addr;

use crate::sessions::fetch_session::{
    FetchMetadata, INITIAL_EPOCH, INVALID_SESSION_ID, SessionError, SessionPartition, SessionRequest,
    SessionResponse, next_epoch,
};
use crate::{
    FetchParams, FetchPartition, FetchPartitionData, FetchSender, OpenFetch, ReplicaManager, TopicIdPartition,
};
use kavka_security::Principal;

#[derive(Clone)]
pub(crate) struct TestSession {
    pub params: FetchParams,
    pub principal: Principal,
    pub metadata: FetchMetadata,
    /// What the next request names.
    pub requested: Vec<(SessionPartition, FetchPartition)>,
    pub forgotten: Vec<SessionPartition>,
    /// A quota withholds the next response.
    pub is_throttled: bool,
}

impl TestSession {
    pub fn new(params: FetchParams) -> Self {
        Self {
            params,
            principal: Principal::anonymous(),
            metadata: FetchMetadata {
                session_id: INVALID_SESSION_ID,
                epoch: INITIAL_EPOCH,
            },
            requested: Vec::new(),
            forgotten: Vec::new(),
            is_throttled: false,
        }
    }

    /// Adds the partition to the request that the next call of `fetch` sends.
    pub fn request(&mut self, (id, request): (TopicIdPartition, FetchPartition)) {
        let partition = SessionPartition::of(id);
        self.requested.retain(|(other, _)| *other != partition);
        self.forgotten.retain(|other| *other != partition);
        self.requested.push((partition, request));
    }

    pub fn forget(&mut self, id: TopicIdPartition) {
        let partition = SessionPartition::of(id);
        self.requested.retain(|(other, _)| *other != partition);
        self.forgotten.push(partition);
    }

    pub async fn fetch(&mut self, manager: &ReplicaManager) -> Result<Vec<SessionResponse>, SessionError> {
        let (requested, forgotten) = (
            std::mem::take(&mut self.requested),
            std::mem::take(&mut self.forgotten),
        );
        let request = SessionRequest {
            metadata: self.metadata,
            uses_topic_ids: false,
            requested: &requested,
            forgotten: &forgotten,
            now_ms: manager.context.now_ms(),
        };
        let sender = FetchSender {
            principal: &self.principal,
            address: Ipv4Addr::LOCALHOST.into(),
            image: &manager.metadata.image(),
        };
        self.metadata.epoch = next_epoch(self.metadata.epoch);
        let mut fetch = OpenFetch::open(manager, request, &self.params, sender)?;
        fetch.read().await;
        fetch.finish(std::mem::take(&mut self.is_throttled))?;
        self.metadata.session_id = fetch.session_id();
        Ok(fetch.answers().cloned().collect())
    }
}

/// Reads all of `partitions`, without a session.
pub async fn read_all(
    manager: &ReplicaManager,
    params: &FetchParams,
    partitions: Vec<(SessionPartition, FetchPartition)>,
) -> Vec<SessionResponse> {
    let mut session = TestSession::new(params.clone());
    (session.metadata, session.requested) = (FetchMetadata::LEGACY, partitions);
    session.fetch(manager).await.unwrap()
}

/// The partitions' results in the order of the request.
pub(crate) type FetchResult = Vec<(TopicIdPartition, FetchPartitionData)>;

impl ReplicaManager {
    /// A shorthand for `read_all`, for the tests that know nothing of sessions.
    pub(crate) async fn fetch_messages(
        &self,
        params: &FetchParams,
        partitions: &[(TopicIdPartition, FetchPartition)],
    ) -> FetchResult {
        let requested = partitions.iter().cloned();
        let requested = Vec::from_iter(requested.map(|(id, request)| (SessionPartition::of(id), request)));
        let answers = read_all(self, params, requested).await;
        let ids = partitions.iter().map(|(id, _)| id.clone());
        ids.zip(answers.into_iter().map(|answer| answer.data)).collect()
    }
}
