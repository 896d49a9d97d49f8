//! A follower whose next records are only in remote storage begins where a remote segment ends, with the
//! leader epochs and the producers that this segment has kept.

use std::sync::Arc;

use super::metrics::Meter;
use super::topic::peer_of;
use super::{Job, TierError, Tiering, warn};
use crate::client::Peer;
use crate::log::LocalBeginning;
use crate::log::producer_state::snapshot::encode_snapshot;
use crate::protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use crate::protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use crate::protocol::messages::{BrokerId, ListOffsetsRequest, OffsetForLeaderEpochRequest, TopicName};
use crate::protocol::special_timestamps::{EARLIEST, EARLIEST_LOCAL, EARLIEST_PENDING_UPLOAD};
use crate::protocol::{ApiError, StrBytes};
use crate::replica::{ClusterLinks, Partition, ReplicaError, ReplicaManager};

const NO_ANSWER: TierError = TierError::NotYet("the leader does not say where its local log begins");

pub(super) async fn run(
    job: Job,
    manager: Arc<ReplicaManager>,
    links: Arc<ClusterLinks>,
    partition: Arc<Partition>,
) {
    let (tiering, name, _turn) = (&job.tiering, partition.topic_partition(), job.turn().await);
    let (leader_id, leader_epoch) = {
        let state = partition.state();
        (state.registration().leader, state.leader_epoch())
    };
    let peer = peer_of(&tiering.parts.metadata.load(), &links, leader_id);
    let Some(peer) = peer.filter(|_| !partition.is_leader()) else {
        return;
    };
    let join = async {
        let mut leader = Leader {
            tiering,
            partition: &partition,
            peer,
            leader_epoch,
        };
        let Some(beginning) = leader.beginning().await? else {
            return Ok(());
        };
        let follower = partition.clone();
        let begin = move || follower.begin_after_remote_storage(leader_epoch, &beginning);
        let begun = manager.gate.run(&partition.log().parent_dir(), true, begin).await;
        Ok::<_, TierError>(begun.unwrap_or(Err(ReplicaError::RequestTimedOut))?)
    };
    tiering.meters.add(&name.topic, Meter::JoinRequests, 1);
    match join.await {
        Ok(()) => manager.fetchers().restart(partition.id().key()),
        Err(error) => {
            tiering.meters.add(&name.topic, Meter::JoinErrors, 1);
            warn(&format!("give the follower of {name} its beginning"), &error);
        }
    }
}

struct Leader<'a> {
    tiering: &'a Tiering,
    partition: &'a Partition,
    peer: Peer,
    leader_epoch: i32,
}

impl Leader<'_> {
    /// Returns `None` if the leader has nothing in remote storage alone any more.
    async fn beginning(&mut self) -> Result<Option<LocalBeginning>, TierError> {
        let (log, config) = (self.partition.log(), self.tiering.parts.config.load());
        let skips_tiered = log.size_in_bytes() == 0
            && config
                .get("follower.fetch.last.tiered.offset.enable")
                .unwrap_or(false);
        // A leader that is older, or that does not know yet, still tells its local start.
        let pending = if skips_tiered {
            self.offset(EARLIEST_PENDING_UPLOAD).await.ok()
        } else {
            None
        };
        let (offset, epoch) = self
            .offset(EARLIEST_LOCAL)
            .await?
            .max(pending.unwrap_or_default());
        let (log_start_offset, _) = self.offset(EARLIEST).await?;
        if offset <= log_start_offset {
            return Ok(None);
        }
        // The record before that offset is of the same epoch, unless that epoch begins there.
        let epoch = match epoch {
            ..=0 => epoch,
            _ => Some(self.end_of(epoch - 1).await?)
                .filter(|(_, end)| *end == offset)
                .map_or(epoch, |it| it.0),
        };
        let remote = self.tiering.catalogs.log(self.partition.id().key());
        let holding = remote.iter().flat_map(|remote| remote.holding(offset - 1));
        let mut candidates = Vec::from_iter(
            holding
                .filter(|it| it.epoch_at(offset - 1) == Some(epoch))
                .cloned(),
        );
        candidates.sort_by_key(|segment| segment.offsets.end);
        let store = &self.tiering.parts.store;
        for segment in &candidates {
            let (known, end) = self.end_of(segment.last_epoch()).await?;
            if known == segment.last_epoch() && end >= segment.offsets.end {
                let (epochs, producer_snapshot) = store.state_at_end(segment).await?;
                let offset = segment.offsets.end;
                return Ok(Some(LocalBeginning {
                    log_start_offset,
                    offset,
                    epochs,
                    producer_snapshot,
                }));
            }
        }
        let segment = candidates
            .first()
            .ok_or(TierError::NotYet("its catalog lacks the last remote segment"))?;
        tracing::warn!(
            "{}: the remote segment with offset {} ends with records that the leader has lost, so this follower \
             begins without knowing the producers",
            self.partition.topic_partition(),
            offset - 1
        );
        let (epochs, _) = store.state_at_end(segment).await?;
        Ok(Some(LocalBeginning {
            log_start_offset,
            offset,
            epochs,
            producer_snapshot: encode_snapshot(std::iter::empty()),
        }))
    }

    fn topic(&self) -> TopicName {
        TopicName(StrBytes::from_string(
            self.partition.topic_partition().topic.to_string(),
        ))
    }

    /// An offset with its leader epoch.
    async fn offset(&mut self, timestamp: i64) -> Result<(i64, i32), TierError> {
        let wanted = ListOffsetsPartition::default()
            .with_partition_index(self.partition.topic_partition().partition)
            .with_current_leader_epoch(self.leader_epoch)
            .with_timestamp(timestamp);
        let request = ListOffsetsRequest::default()
            .with_replica_id(BrokerId(self.tiering.parts.node_id))
            .with_topics(vec![
                ListOffsetsTopic::default()
                    .with_name(self.topic())
                    .with_partitions(vec![wanted]),
            ]);
        let response = self
            .peer
            .send(self.tiering.request_timeout(), |_| request)
            .await?;
        let answer = response
            .topics
            .first()
            .and_then(|topic| topic.partitions.first())
            .ok_or(NO_ANSWER)?;
        ApiError::check(answer.error_code).map_err(TierError::Leader)?;
        (answer.offset >= 0)
            .then_some((answer.offset, answer.leader_epoch))
            .ok_or(NO_ANSWER)
    }

    /// The leader's largest epoch up to `epoch`, and the offset at which that ends.
    async fn end_of(&mut self, epoch: i32) -> Result<(i32, i64), TierError> {
        let wanted = OffsetForLeaderPartition::default()
            .with_partition(self.partition.topic_partition().partition)
            .with_current_leader_epoch(self.leader_epoch)
            .with_leader_epoch(epoch);
        let request = OffsetForLeaderEpochRequest::default()
            .with_replica_id(BrokerId(self.tiering.parts.node_id))
            .with_topics(vec![
                OffsetForLeaderTopic::default()
                    .with_topic(self.topic())
                    .with_partitions(vec![wanted]),
            ]);
        let response = self
            .peer
            .send(self.tiering.request_timeout(), |_| request)
            .await?;
        let answer = response
            .topics
            .first()
            .and_then(|topic| topic.partitions.first())
            .ok_or(NO_ANSWER)?;
        ApiError::check(answer.error_code).map_err(TierError::Leader)?;
        Ok((answer.leader_epoch, answer.end_offset))
    }
}
