//! The requests by which one member stays in its group, with the classic or with the consumer protocol.
//!
//! A classic member is eager: it gives up all its partitions whenever it joins.
//! The number in each call of `ask` is the version of the request.

use bytes::{BufMut, Bytes};

use super::super::setup::pick;
use super::admin::Topic;
use super::client::{Client, text};
use super::offsets::OFFSETS;
use super::producers::new_value;
use kavka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kavka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kavka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kavka_protocol::messages::leave_group_request::MemberIdentity;
use kavka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kavka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kavka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, GroupId, HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest,
    OffsetCommitRequest, SyncGroupRequest, TopicName,
};
use kavka_protocol::records::consumer_protocol::consumer_protocol_assignment::TopicPartition;
use kavka_protocol::records::consumer_protocol::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use kavka_protocol::{Encodable, ErrorCode, Request, StrBytes};

pub const GROUP: &str = "members";
pub const ASSIGNED: Topic = Topic {
    name: "assigned",
    partitions: 4,
    is_compacted: false,
};
const SESSION_TIMEOUT_MS: i32 = 1500;
const REBALANCE_TIMEOUT_MS: i32 = 2000;
/// The member epoch of a heartbeat that leaves the group.
const LEAVE_EPOCH: i32 = -1;
/// The errors by which the right coordinator tells a member to join.
const REFUSALS: [ErrorCode; 7] = [
    ErrorCode::MemberIdRequired,
    ErrorCode::UnknownMemberId,
    ErrorCode::RebalanceInProgress,
    ErrorCode::IllegalGeneration,
    ErrorCode::FencedMemberEpoch,
    ErrorCode::StaleMemberEpoch,
    ErrorCode::GroupIdNotFound,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    Classic,
    Consumer,
}

pub struct Membership {
    pub protocol: Protocol,
    pub member_id: StrBytes,
    /// The classic protocol calls it the generation.
    pub epoch: i32,
    /// The next `poll` gives up all partitions.
    pub must_join: bool,
    /// The group can have members of both protocols.
    is_mixed: bool,
    owned: Vec<i32>,
    /// False while a response of the consumer protocol may have been lost, or the coordinator has not been
    /// told the new `owned` yet. The next heartbeat then has all its fields.
    is_in_step: bool,
}

impl Membership {
    /// The member picks one of `protocols` at random. They are equal unless the group is mixed.
    pub fn new(protocols: [Protocol; 2]) -> Self {
        let protocol = pick(&protocols);
        Self {
            protocol,
            is_mixed: protocols[0] != protocols[1],
            member_id: match protocol {
                Protocol::Classic => StrBytes::new(),
                Protocol::Consumer => text(&format!("member-{}", new_value())),
            },
            epoch: 0,
            must_join: true,
            owned: Vec::new(),
            is_in_step: false,
        }
    }

    /// Joins or sends a heartbeat. Returns the member's partitions if the coordinator has named them.
    pub async fn poll(&mut self, client: &mut Client) -> Option<Vec<i32>> {
        match self.protocol {
            Protocol::Consumer => self.consumer_heartbeat(client).await,
            Protocol::Classic if self.must_join => {
                let members = self.join(client).await?;
                self.sync(client, &members).await
            }
            Protocol::Classic => {
                let request = HeartbeatRequest::default()
                    .with_group_id(group_id())
                    .with_member_id(self.member_id.clone())
                    .with_generation_id(self.epoch);
                let response = ask(client, 4, request, |response| response.error_code).await?;
                self.must_join = response.error_code != 0;
                None
            }
        }
    }

    /// Returns the members, which only the leader is told.
    async fn join(&mut self, client: &mut Client) -> Option<Vec<JoinGroupResponseMember>> {
        let subscription = ConsumerProtocolSubscription {
            topics: vec![text(ASSIGNED.name)],
            ..Default::default()
        };
        let protocol = JoinGroupRequestProtocol::default()
            .with_name(text("range"))
            .with_metadata(embed(&subscription));
        let request = JoinGroupRequest::default()
            .with_group_id(group_id())
            .with_member_id(self.member_id.clone())
            .with_session_timeout_ms(SESSION_TIMEOUT_MS)
            .with_rebalance_timeout_ms(REBALANCE_TIMEOUT_MS)
            .with_protocol_type(text("consumer"))
            .with_protocols(vec![protocol]);
        let response = ask(client, 9, request, |response| response.error_code).await?;
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None => {
                self.epoch = response.generation_id;
                return Some(response.members);
            }
            ErrorCode::MemberIdRequired => self.member_id = response.member_id,
            ErrorCode::UnknownMemberId => self.member_id = StrBytes::new(),
            _ => {}
        }
        None
    }

    /// Returns the own partitions. The leader, which alone has `members`, sends the assignments of all.
    async fn sync(&mut self, client: &mut Client, members: &[JoinGroupResponseMember]) -> Option<Vec<i32>> {
        // Each generation has other owners, so that a stale assignment stands out.
        let shift = self.epoch as usize;
        let assign = |(position, member): (usize, &JoinGroupResponseMember)| {
            let is_assigned = |index: &i32| (*index as usize + shift) % members.len() == position;
            let assignment = ConsumerProtocolAssignment {
                assigned_partitions: vec![TopicPartition {
                    topic: text(ASSIGNED.name),
                    partitions: (0..ASSIGNED.partitions).filter(is_assigned).collect(),
                }],
                user_data: None,
            };
            SyncGroupRequestAssignment::default()
                .with_member_id(member.member_id.clone())
                .with_assignment(embed(&assignment))
        };
        let request = SyncGroupRequest::default()
            .with_group_id(group_id())
            .with_member_id(self.member_id.clone())
            .with_generation_id(self.epoch)
            .with_assignments(members.iter().enumerate().map(assign).collect());
        let response = ask(client, 4, request, |response| response.error_code).await?;
        if response.error_code != 0 {
            return None;
        }
        self.must_join = false;
        let topics = kavka_concepts::embedded_protocol::assignment(&response.assignment)
            .unwrap()
            .assigned_partitions;
        Some(topics.into_iter().flat_map(|topic| topic.partitions).collect())
    }

    async fn consumer_heartbeat(&mut self, client: &mut Client) -> Option<Vec<i32>> {
        if self.must_join {
            (self.epoch, self.owned, self.is_in_step) = (0, Vec::new(), false);
        }
        let mut request = self.consumer_request(self.epoch);
        // A full heartbeat is also sent now and then, to get the assignment again. The coordinator may have
        // put a new one into the response to a late request, which nobody reads.
        if !self.is_in_step || fastrand::u8(..4) == 0 {
            request = self.with_all_fields(request, client);
        }
        // The member is out of step until the response has come.
        self.is_in_step = false;
        // As in Kafka, the upgrade of a classic group that has had no generation yet fails with
        // UNKNOWN_SERVER_ERROR. `ask` is made to let that through, and the member joins again.
        let may_upgrade = self.is_mixed && self.must_join;
        let response = ask(client, 1, request, |response| {
            match ErrorCode::from_code(response.error_code) {
                ErrorCode::UnknownServerError if may_upgrade => 0,
                error => error.code(),
            }
        })
        .await?;
        self.must_join = response.error_code != 0;
        if self.must_join {
            return None;
        }
        (self.epoch, self.is_in_step) = (response.member_epoch, true);
        let topics = response.assignment?.topic_partitions.into_iter();
        let assigned = Vec::from_iter(topics.flat_map(|topic| topic.partitions));
        // If the partitions have changed, the next heartbeat must tell the coordinator the new `owned`.
        self.is_in_step = assigned == self.owned;
        self.owned.clone_from(&assigned);
        Some(assigned)
    }

    fn consumer_request(&self, epoch: i32) -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest::default()
            .with_group_id(group_id())
            .with_member_id(self.member_id.clone())
            .with_member_epoch(epoch)
    }

    fn with_all_fields(
        &self,
        request: ConsumerGroupHeartbeatRequest,
        client: &Client,
    ) -> ConsumerGroupHeartbeatRequest {
        let invariants = client.invariants.borrow();
        let owned = TopicPartitions::default()
            .with_topic_id(invariants.metadata.topics.id_of(ASSIGNED.name).unwrap())
            .with_partitions(self.owned.clone());
        let topics = if self.owned.is_empty() {
            Vec::new()
        } else {
            vec![owned]
        };
        request
            .with_rebalance_timeout_ms(REBALANCE_TIMEOUT_MS)
            .with_subscribed_topic_names(Some(vec![TopicName(text(ASSIGNED.name))]))
            .with_topic_partitions(Some(topics))
    }

    /// Makes one attempt.
    pub async fn leave(&self, client: &mut Client) {
        if self.protocol == Protocol::Consumer {
            ask(client, 1, self.consumer_request(LEAVE_EPOCH), |response| {
                response.error_code
            })
            .await;
        } else {
            let member = MemberIdentity::default().with_member_id(self.member_id.clone());
            let request = LeaveGroupRequest::default()
                .with_group_id(group_id())
                .with_members(vec![member]);
            ask(client, 5, request, |response| response.error_code).await;
        }
    }

    /// Returns whether the commit was accepted, or `None` if that is unknown.
    pub async fn commit(&self, client: &mut Client, partitions: &[i32], offset: i64) -> Option<bool> {
        let partition = |index: &i32| {
            OffsetCommitRequestPartition::default()
                .with_partition_index(*index)
                .with_committed_offset(offset)
        };
        let topic = OffsetCommitRequestTopic::default()
            .with_name(TopicName(text(ASSIGNED.name)))
            .with_partitions(partitions.iter().map(partition).collect());
        let request = OffsetCommitRequest::default()
            .with_group_id(group_id())
            .with_member_id(self.member_id.clone())
            .with_generation_id_or_member_epoch(self.epoch)
            .with_topics(vec![topic]);
        let response = ask(client, 9, request, |response| {
            response.topics[0].partitions[0].error_code
        })
        .await?;
        Some(response.topics[0].partitions[0].error_code == 0)
    }
}

/// Makes one attempt at the coordinator, with this `version` of the request. It returns a response that has
/// no error or one of `REFUSALS`, and `None` after a retriable error. Any other error fails the run.
async fn ask<R: Request>(
    client: &mut Client,
    version: i16,
    request: R,
    error_of: impl Fn(&R::Response) -> i16,
) -> Option<R::Response> {
    let failure_of = |response: &R::Response| match ErrorCode::from_code(error_of(response)) {
        error if REFUSALS.contains(&error) => 0,
        error => error.code(),
    };
    // `__consumer_offsets` has only one partition here, so its leader is the coordinator.
    let response = client
        .send(&OFFSETS.partition(0), version, request, failure_of)
        .await;
    if let Err(error) = &response {
        assert!(error.is_retriable(), "API key {} gets {error}", R::KEY);
    }
    response.ok()
}

fn group_id() -> GroupId {
    GroupId(text(GROUP))
}

/// Writes a subscription or an assignment in version 0.
fn embed(message: &impl Encodable) -> Bytes {
    let mut bytes = Vec::new();
    bytes.put_i16(0);
    message.encode(&mut bytes, 0).unwrap();
    bytes.into()
}
