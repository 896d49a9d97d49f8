//! What the tests of share groups add to the fixture of a shard. Their group is called "group".

use super::group::ShareGroup;
use super::heartbeat::{Heartbeat, HeartbeatResult};
use super::service::validate_heartbeat;
use super::state_steps::Initialization;
use crate::group::consumer_fixture_test::{names, topic_id};
use crate::group::fixture_test::{Fixture, text};
use crate::group::shard::{GroupOutcome, GroupShard};
use kavka_protocol::messages::{GroupId, ShareGroupHeartbeatRequest};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};

pub fn request(member_id: &str, member_epoch: i32) -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text("group")))
        .with_member_id(text(member_id))
        .with_member_epoch(member_epoch)
}

pub(crate) fn subscribing(member_id: &str, member_epoch: i32, topics: &[&str]) -> ShareGroupHeartbeatRequest {
    request(member_id, member_epoch).with_subscribed_topic_names(Some(names(topics)))
}

/// The member epoch, the heartbeat interval, and the assignment as topic numbers and partitions.
pub type Answer = (i32, i32, Option<Vec<(u128, i32)>>);

impl Fixture {
    pub(super) fn try_share_beat(
        &mut self,
        request: ShareGroupHeartbeatRequest,
    ) -> Result<HeartbeatResult, ApiError> {
        validate_heartbeat(&request)?;
        let heartbeat = Heartbeat {
            client_id: text("client"),
            client_host: text("/127.0.0.1"),
            request,
        };
        let outcome = self.shard.share_group_heartbeat(&self.context(), &heartbeat)?;
        Ok(self.apply(outcome))
    }

    pub(super) fn share_beat(&mut self, request: ShareGroupHeartbeatRequest) -> Answer {
        let response = self.try_share_beat(request).unwrap().response;
        let assignment = response.assignment.map(|assignment| {
            let topics = assignment.topic_partitions.into_iter();
            let partitions = topics.flat_map(|topic| {
                let number = topic.topic_id.as_u128() - topic_id(0).as_u128();
                topic
                    .partitions
                    .into_iter()
                    .map(move |partition| (number, partition))
            });
            partitions.collect()
        });
        (response.member_epoch, response.heartbeat_interval_ms, assignment)
    }

    pub(super) fn share_step<T>(
        &mut self,
        step: impl FnOnce(&GroupShard, &StrBytes) -> Result<GroupOutcome<T>, ApiError>,
    ) -> Result<T, ErrorCode> {
        let outcome = step(&self.shard, &text("group")).map_err(|error| error.code)?;
        Ok(self.apply(outcome))
    }

    pub(super) fn end_initializing(&mut self, initialization: &Initialization) {
        let ids: Vec<_> = initialization.start_offsets.keys().copied().collect();
        self.share_step(|shard, id| shard.end_initialization(id, &ids, None))
            .unwrap();
    }

    /// Both steps, as if the share coordinators had agreed.
    pub(super) fn initialize_state(&mut self) -> Initialization {
        let initialization = self.share_step(GroupShard::begin_initialization).unwrap();
        self.end_initializing(&initialization);
        initialization
    }

    /// Member "a" has both partitions of topic "t", whose number is 1, in epoch 3.
    pub(super) fn with_share_group() -> Self {
        let mut fixture = Self::new();
        fixture.topic("t", 1, 2);
        fixture.share_beat(subscribing("a", 0, &["t"]));
        fixture.initialize_state();
        fixture.share_beat(request("a", 2));
        fixture
    }

    pub(super) fn share_group(&self) -> Option<&ShareGroup> {
        self.shard.group(&text("group"))
    }

    pub(super) fn share_records_since(&self, offset: usize) -> String {
        self.written_since(offset).join(" ").replace("ShareGroup", "")
    }
}
