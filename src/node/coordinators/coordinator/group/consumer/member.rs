//! One member of a consumer group (KIP-848): its subscription, its epoch and its partitions. Pure.
//!
//! | state | meaning |
//! | --- | --- |
//! | Stable | it has all the partitions that the target of its epoch gives it |
//! | UnrevokedPartitions | it must revoke partitions before it can enter the next epoch |
//! | UnreleasedPartitions | it is in the target's epoch, but others still hold some of its partitions |
//! | Unknown | a later version of Kafka wrote its state, so it must rejoin |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

use crate::group::assignor::TopicPartitions;
use crate::group::classic::group::{ClassicGroupMember, MemberProtocol};
use crate::group::membership::{GroupMember, LEAVE_GROUP_MEMBER_EPOCH};
use crate::group::owned;
use kavka_protocol::records::consumer_protocol::ConsumerProtocolSubscription;
use kavka_protocol::records::group::consumer_group_current_member_assignment_value::TopicPartitions as AssignedTopic;
use kavka_protocol::records::group::{
    ConsumerGroupCurrentMemberAssignmentValue, ConsumerGroupMemberMetadataValue,
};
use kavka_protocol::{ErrorCode, StrBytes};

/// Partitions with the epoch in which the member got each, by topic id.
pub type PartitionEpochs = BTreeMap<Uuid, BTreeMap<i32, i32>>;

/// The rebalance timeout of a member, or of a request, that has not named one.
const NO_TIMEOUT: i32 = -1;

/// The numbers are those in the member's record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum MemberState {
    #[default]
    Stable = 0,
    UnrevokedPartitions = 1,
    UnreleasedPartitions = 2,
    Unknown = 127,
}

impl MemberState {
    pub(crate) fn from_value(value: i8) -> Self {
        match value {
            0 => Self::Stable,
            1 => Self::UnrevokedPartitions,
            2 => Self::UnreleasedPartitions,
            _ => Self::Unknown,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicMemberMetadata {
    pub session_timeout_ms: i32,
    pub protocols: Vec<MemberProtocol>,
}

#[derive(Debug, Clone, PartialEq, Default)]
pub struct ConsumerMember {
    pub member_id: StrBytes,
    pub member_epoch: i32,
    pub previous_member_epoch: i32,
    pub state: MemberState,
    pub instance_id: Option<StrBytes>,
    pub rack_id: Option<StrBytes>,
    pub rebalance_timeout_ms: i32,
    pub client_id: StrBytes,
    pub client_host: StrBytes,
    pub subscribed_topic_names: Arc<BTreeSet<StrBytes>>,
    /// `None` and the empty string both mean no pattern.
    pub subscribed_topic_regex: Option<StrBytes>,
    pub server_assignor: Option<StrBytes>,
    pub assigned: Arc<PartitionEpochs>,
    pub pending_revocation: Arc<PartitionEpochs>,
    /// Set if the member uses the classic protocol.
    pub classic: Option<Arc<ClassicMemberMetadata>>,
}

impl GroupMember for ConsumerMember {
    type Target = TopicPartitions;

    fn new(member_id: StrBytes) -> Self {
        Self {
            member_id,
            previous_member_epoch: -1,
            rebalance_timeout_ms: NO_TIMEOUT,
            subscribed_topic_regex: Some(StrBytes::new()),
            ..Self::default()
        }
    }

    fn member_id(&self) -> &StrBytes {
        &self.member_id
    }

    fn member_epoch(&self) -> i32 {
        self.member_epoch
    }

    fn instance_id(&self) -> Option<&StrBytes> {
        self.instance_id.as_ref()
    }

    fn is_reconciled_to(&self, target_epoch: i32) -> bool {
        self.state == MemberState::Stable && self.member_epoch == target_epoch
    }

    fn revocation_timeout_ms(&self) -> Option<i32> {
        (self.state == MemberState::UnrevokedPartitions).then_some(self.rebalance_timeout_ms)
    }
}

impl ConsumerMember {
    pub(crate) fn uses_classic_protocol(&self) -> bool {
        self.classic.is_some()
    }

    /// The error for an offset request with a wrong epoch, in the terms of the member's protocol.
    pub(crate) fn stale_epoch_error(&self) -> ErrorCode {
        match self.uses_classic_protocol() {
            true => ErrorCode::IllegalGeneration,
            false => ErrorCode::StaleMemberEpoch,
        }
    }

    pub(crate) fn regex(&self) -> Option<&StrBytes> {
        let regex = self.subscribed_topic_regex.as_ref();
        regex.filter(|regex| !regex.is_empty())
    }

    /// The epoch in which the member got the partition, if it is assigned or pending revocation.
    pub(crate) fn epoch_of(&self, topic_id: Uuid, partition: i32) -> Option<i32> {
        let of = |partitions: &PartitionEpochs| partitions.get(&topic_id)?.get(&partition).copied();
        of(&self.assigned).or_else(|| of(&self.pending_revocation))
    }

    /// The assigned partitions, and those that the member has not revoked yet.
    pub(crate) fn held_partitions(&self) -> TopicPartitions {
        let mut held = without_epochs(&self.assigned);
        for (topic_id, partitions) in &*self.pending_revocation {
            held.entry(*topic_id).or_default().extend(partitions.keys());
        }
        held
    }

    /// Takes over what a member of the classic protocol said in its JoinGroup.
    pub(crate) fn update_from_classic(
        &mut self,
        classic: &ClassicGroupMember,
        subscription: &ConsumerProtocolSubscription,
    ) {
        if let Some(instance_id) = &classic.group_instance_id {
            self.instance_id = Some(instance_id.clone());
        }
        if let Some(rack_id) = &subscription.rack_id
            && !rack_id.is_empty()
        {
            self.rack_id = Some(owned(rack_id));
        }
        if classic.rebalance_timeout_ms != NO_TIMEOUT {
            self.rebalance_timeout_ms = classic.rebalance_timeout_ms;
        }
        self.subscribed_topic_names = Arc::new(subscription.topics.iter().map(owned).collect());
        self.subscribed_topic_regex = Some(StrBytes::new());
        self.client_id = classic.client_id.clone();
        self.client_host = classic.client_host.clone();
        self.classic = Some(Arc::new(ClassicMemberMetadata {
            session_timeout_ms: classic.session_timeout_ms,
            protocols: classic.protocols.clone(),
        }));
    }

    pub fn advance_to(&mut self, member_epoch: i32) {
        self.previous_member_epoch = self.member_epoch;
        self.member_epoch = member_epoch;
    }

    pub(crate) fn update_metadata(&mut self, value: &ConsumerGroupMemberMetadataValue) {
        self.instance_id = value.instance_id.as_ref().map(owned);
        self.rack_id = value.rack_id.as_ref().map(owned);
        self.client_id = owned(&value.client_id);
        self.client_host = owned(&value.client_host);
        self.subscribed_topic_names = Arc::new(value.subscribed_topic_names.iter().map(owned).collect());
        self.subscribed_topic_regex = value.subscribed_topic_regex.as_ref().map(owned);
        self.rebalance_timeout_ms = value.rebalance_timeout_ms;
        self.server_assignor = value.server_assignor.as_ref().map(owned);
        self.classic = value.classic_member_metadata.as_ref().map(|classic| {
            let protocols = classic.supported_protocols.iter();
            let protocols = protocols.map(|protocol| MemberProtocol::new(&protocol.name, &protocol.metadata));
            Arc::new(ClassicMemberMetadata {
                session_timeout_ms: classic.session_timeout_ms,
                protocols: protocols.collect(),
            })
        });
    }

    pub(crate) fn update_assignment(&mut self, value: &ConsumerGroupCurrentMemberAssignmentValue) {
        self.member_epoch = value.member_epoch;
        self.previous_member_epoch = value.previous_member_epoch;
        self.state = MemberState::from_value(value.state);
        self.assigned = Arc::new(from_record(&value.assigned_partitions, value.member_epoch));
        self.pending_revocation = Arc::new(from_record(
            &value.partitions_pending_revocation,
            value.member_epoch,
        ));
    }

    /// Applies the tombstone of the member's assignment, which precedes that of the member.
    pub(crate) fn forget_assignment(&mut self) {
        self.member_epoch = LEAVE_GROUP_MEMBER_EPOCH;
        self.previous_member_epoch = LEAVE_GROUP_MEMBER_EPOCH;
        self.assigned = Arc::default();
        self.pending_revocation = Arc::default();
    }
}

/// Records from before Kafka 4.4 have no epoch for each partition, so the member epoch stands in. A
/// member that has left has a negative epoch, for which 0 is used.
fn from_record(topics: &[AssignedTopic], member_epoch: i32) -> PartitionEpochs {
    let mut partitions = PartitionEpochs::new();
    for topic in topics {
        let epochs = topic.assignment_epochs.as_ref();
        let epochs = epochs.filter(|epochs| epochs.len() == topic.partitions.len());
        let epoch_at = |index: usize| epochs.map_or(member_epoch.max(0), |epochs| epochs[index]);
        let with_epochs = topic.partitions.iter().enumerate();
        let with_epochs = with_epochs.map(|(index, partition)| (*partition, epoch_at(index)));
        partitions.insert(topic.topic_id, with_epochs.collect());
    }
    partitions
}

pub(crate) fn to_record(partitions: &PartitionEpochs) -> Vec<AssignedTopic> {
    let topics = partitions.iter().map(|(topic_id, partitions)| AssignedTopic {
        topic_id: *topic_id,
        partitions: partitions.keys().copied().collect(),
        assignment_epochs: Some(partitions.values().copied().collect()),
        ..Default::default()
    });
    topics.collect()
}

pub fn with_epoch(partitions: &TopicPartitions, epoch: i32) -> PartitionEpochs {
    let topics = partitions.iter().map(|(topic_id, partitions)| {
        let partitions = partitions.iter().map(|partition| (*partition, epoch));
        (*topic_id, partitions.collect())
    });
    topics.collect()
}

pub(crate) fn without_epochs(partitions: &PartitionEpochs) -> TopicPartitions {
    let topics = partitions.iter();
    topics
        .map(|(topic_id, partitions)| (*topic_id, partitions.keys().copied().collect()))
        .collect()
}
