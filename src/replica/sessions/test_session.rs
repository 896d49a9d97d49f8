//! For tests: a client with a fetch session, which fetches from a replica manager without the wire.

use std::net::Ipv4Addr;

use crate::replica::sessions::fetch_session::{
    FetchMetadata, INITIAL_EPOCH, INVALID_SESSION_ID, SessionError, SessionPartition, SessionResponse,
    next_epoch,
};
use crate::replica::{
    FetchParams, FetchPartition, OpenFetch, ReplicaManager, SessionRequest, TopicIdPartition,
};
use crate::security::Principal;

#[derive(Clone)]
pub struct TestSession {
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

    /// Names the partition in the next request. Only `fetch` sends that.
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
        let request = SessionRequest {
            metadata: self.metadata,
            uses_topic_ids: false,
            requested: std::mem::take(&mut self.requested),
            forgotten: std::mem::take(&mut self.forgotten),
            principal: self.principal.clone(),
            address: Ipv4Addr::LOCALHOST.into(),
            now_ms: 0,
        };
        self.metadata.epoch = next_epoch(self.metadata.epoch);
        let (fetch, partitions) = OpenFetch::open(manager, request, &self.params, &manager.metadata.image())?;
        let answers = fetch.read(resolve(partitions)).await;
        let finished = fetch.finish(answers, std::mem::take(&mut self.is_throttled), 0);
        self.metadata.session_id = finished.session_id;
        finished.answers
    }
}

pub fn resolve(
    partitions: Vec<(SessionPartition, FetchPartition)>,
) -> Vec<(TopicIdPartition, FetchPartition)> {
    partitions
        .into_iter()
        .map(|(partition, request)| (partition.resolved().unwrap(), request))
        .collect()
}
