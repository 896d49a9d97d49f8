//! A member of a classic group. In each rebalance it gives up all its partitions, as Java's does.
//!
//! `self.progress` is the state that all parts of the consumer share: `get` reads it, `update` changes it,
//! and `found` waits until a closure finds something in it. Another part keeps the metadata in it current.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};

use super::range::{self, Subscriber};
use crate::consumer::progress::Progress;
use crate::consumer::settings::{GroupSettings, milliseconds};
use crate::consumer::watched::Pace;
use crate::consumer::{Consumer, is_transient, unless_transient};
use crate::{Cluster, ClusterError, ClusterResult, check, text};
use kavka_concepts::{TopicPartition, embedded_protocol};
use kavka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kavka_protocol::messages::leave_group_request::MemberIdentity;
use kavka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kavka_protocol::messages::{
    HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    LeaveGroupResponse, SyncGroupRequest, SyncGroupResponse,
};
use kavka_protocol::records::consumer_protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, consumer_protocol_assignment,
};
use kavka_protocol::{Encodable, ErrorCode};

const PROTOCOL_TYPE: &str = "consumer";
const ASSIGNOR: &str = "range";
/// The version of the subscriptions and assignments that JoinGroup and SyncGroup carry as bytes.
const EMBEDDED_VERSION: i16 = 3;
/// The coordinator answers a join at the latest when the rebalance times out.
const JOIN_GRACE: Duration = Duration::from_secs(5);

/// What an assignment rests on. If it changes, the member begins a rebalance.
struct Basis {
    /// How many metadata responses the consumer had received when `topics` was last compared.
    metadata_count: u64,
    topics: Vec<String>,
    /// Only the leader has these: the partition counts of all members' topics.
    partition_counts: BTreeMap<String, i32>,
}

impl Consumer {
    /// Takes part in one generation after the other, until an error comes that a new join cannot cure. `Pace`
    /// adds a growing pause between attempts that follow each other closely.
    pub(super) async fn stay_in_classic_group(&self, group: &GroupSettings) -> ClusterResult<()> {
        let mut pace = Pace::new();
        loop {
            let Err(error) = self.take_part_in_generation(group).await else {
                continue;
            };
            self.progress.update(|progress| {
                progress.lose_partitions();
                progress.membership.begin_waiting();
                if error.code() == ErrorCode::UnknownMemberId {
                    progress.membership.member_id.clear();
                }
            });
            // The response has brought a member id, with which the member joins again at once.
            if error.code() == ErrorCode::MemberIdRequired {
                continue;
            }
            let calls_for_new_join = matches!(
                error.code(),
                ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration | ErrorCode::RebalanceInProgress
            );
            if !calls_for_new_join && !is_transient(&error) {
                return Err(error);
            }
            pace.next_round().await;
        }
    }

    /// Joins, reads until the next rebalance, and releases the partitions.
    async fn take_part_in_generation(&self, group: &GroupSettings) -> ClusterResult<()> {
        let basis = self.join(group).await?;
        tokio::select! {
            result = self.heartbeat_until_rebalance(group) => result?,
            result = self.wait_for_change(basis) => result?,
        }
        let partitions = self.progress.get(Progress::all_partitions);
        // Heartbeats must keep the session alive while the partitions are released. REBALANCE_IN_PROGRESS is
        // no news now, so only another error ends them.
        let keep_session = async {
            loop {
                if let Err(error) = self.heartbeat_until_rebalance(group).await {
                    break error;
                }
            }
        };
        tokio::select! {
            () = self.release(group, &partitions) => {}
            error = keep_session => return Err(error),
        }
        self.progress
            .update(|progress| progress.membership.begin_waiting());
        Ok(())
    }

    async fn join(&self, group: &GroupSettings) -> ClusterResult<Basis> {
        let limit = milliseconds(group.rebalance_timeout_ms) + JOIN_GRACE;
        // This is the same client, but with timeouts that outlast a rebalance.
        let patient_cluster = self.cluster.with_timeouts(limit, limit);
        let mut basis = self.progress.get(|progress| Basis {
            metadata_count: progress.metadata_count,
            topics: progress.subscribed_topics(),
            partition_counts: BTreeMap::new(),
        });
        let joined = self.send_join(&patient_cluster, group, &basis.topics).await?;
        let mut assignments = Vec::new();
        if joined.leader == joined.member_id {
            let subscribers = subscribers_of(&joined)?;
            let topics: BTreeSet<&String> = subscribers
                .iter()
                .flat_map(|subscriber| &subscriber.topics)
                .collect();
            basis.partition_counts = self.partition_counts(topics.into_iter()).await?;
            // A leader that is told to skip the assignment still needs the counts, for `wait_for_change`.
            if !joined.skip_assignment {
                assignments = assignments_for(&subscribers, &basis.partition_counts)?;
            }
        }
        let partitions = send_sync(&patient_cluster, group, &joined, assignments).await?;
        self.progress.update(|progress| {
            progress.membership.epoch = joined.generation_id;
            progress.membership.end_waiting();
            progress.assign(partitions);
            progress.is_assigned = true;
        });
        Ok(basis)
    }

    async fn send_join(
        &self,
        patient_cluster: &Cluster,
        group: &GroupSettings,
        topics: &[String],
    ) -> ClusterResult<JoinGroupResponse> {
        let subscription = ConsumerProtocolSubscription {
            topics: topics.iter().map(|topic| text(topic)).collect(),
            user_data: None,
            rack_id: self.settings.rack.as_deref().map(text),
            ..Default::default()
        };
        let protocol = JoinGroupRequestProtocol::default()
            .with_name(text(ASSIGNOR))
            .with_metadata(embedded(&subscription)?);
        let request = JoinGroupRequest::default()
            .with_group_id(group.group_id())
            .with_session_timeout_ms(group.session_timeout_ms)
            .with_rebalance_timeout_ms(group.rebalance_timeout_ms)
            .with_member_id(self.progress.get(|progress| text(&progress.membership.member_id)))
            .with_group_instance_id(group.instance_id.as_deref().map(text))
            .with_protocol_type(text(PROTOCOL_TYPE))
            .with_protocols(vec![protocol]);
        let read = |response: JoinGroupResponse| {
            // The id is kept even if the join has failed, because MEMBER_ID_REQUIRED brings one.
            if !response.member_id.is_empty() {
                self.progress
                    .update(|progress| progress.membership.member_id = response.member_id.to_string());
            }
            check(response.error_code, None).map(|()| response)
        };
        patient_cluster
            .call(group.route(), |_| request.clone(), read)
            .await
    }

    /// A topic with an error counts as 0 partitions.
    async fn partition_counts(
        &self,
        topics: impl Iterator<Item = &String>,
    ) -> ClusterResult<BTreeMap<String, i32>> {
        let names: Vec<&str> = topics.map(String::as_str).collect();
        let metadata = self.cluster.metadata(Some(&names)).await?;
        let count = |name| {
            metadata
                .topic(name)
                .map_or(0, |topic| topic.partitions.len() as i32)
        };
        Ok(names.iter().map(|name| (name.to_string(), count(name))).collect())
    }

    /// Returns when the subscribed topics or their partition counts differ from `basis`.
    async fn wait_for_change(&self, mut basis: Basis) -> ClusterResult<()> {
        // The loop normally waits for the consumer's next metadata. But a topic that the leader could not
        // find may be only another member's, and then nothing makes this consumer ask again. So the loop
        // polls.
        let must_poll = basis.partition_counts.values().any(|count| *count == 0);
        let mut pace = Pace::new();
        loop {
            let next_state = |progress: &Progress| {
                if must_poll || progress.metadata_count > basis.metadata_count {
                    Some((progress.metadata_count, progress.subscribed_topics()))
                } else {
                    None
                }
            };
            let (metadata_count, topics) = self.progress.found(next_state).await;
            basis.metadata_count = metadata_count;
            if topics != basis.topics {
                return Ok(());
            }
            // Only the leader has counts to compare.
            if !basis.partition_counts.is_empty() {
                pace.next_round().await;
                let counts = unless_transient(self.partition_counts(basis.partition_counts.keys()).await)?;
                if counts.is_some_and(|counts| counts != basis.partition_counts) {
                    return Ok(());
                }
            }
        }
    }

    async fn heartbeat_until_rebalance(&self, group: &GroupSettings) -> ClusterResult<()> {
        let request = self.progress.get(|progress| {
            HeartbeatRequest::default()
                .with_group_id(group.group_id())
                .with_generation_id(progress.membership.epoch)
                .with_member_id(text(&progress.membership.member_id))
                .with_group_instance_id(group.instance_id.as_deref().map(text))
        });
        let read = |response: HeartbeatResponse| check(response.error_code, None);
        loop {
            tokio::time::sleep(group.heartbeat_interval).await;
            match unless_transient(self.cluster.call(group.route(), |_| request.clone(), read).await) {
                Ok(_) => {}
                Err(error) if error.code() == ErrorCode::RebalanceInProgress => return Ok(()),
                Err(error) => return Err(error),
            }
        }
    }

    /// A static member stays in the group, so that its restart causes no rebalance.
    pub(super) async fn leave_classic_group(
        &self,
        group: &GroupSettings,
        member_id: &str,
    ) -> ClusterResult<()> {
        if group.instance_id.is_some() {
            return Ok(());
        }
        let request = LeaveGroupRequest::default()
            .with_group_id(group.group_id())
            .with_members(vec![MemberIdentity::default().with_member_id(text(member_id))]);
        let read = |response: LeaveGroupResponse| check(response.error_code, None);
        self.cluster.call(group.route(), |_| request.clone(), read).await
    }
}

/// Returns the partitions of this member. Only the leader sends `assignments`.
async fn send_sync(
    patient_cluster: &Cluster,
    group: &GroupSettings,
    joined: &JoinGroupResponse,
    assignments: Vec<SyncGroupRequestAssignment>,
) -> ClusterResult<Vec<TopicPartition>> {
    let request = SyncGroupRequest::default()
        .with_group_id(group.group_id())
        .with_generation_id(joined.generation_id)
        .with_member_id(joined.member_id.clone())
        .with_group_instance_id(group.instance_id.as_deref().map(text))
        .with_protocol_type(Some(text(PROTOCOL_TYPE)))
        .with_protocol_name(Some(text(ASSIGNOR)))
        .with_assignments(assignments);
    let read = |response: SyncGroupResponse| check(response.error_code, None).map(|()| response.assignment);
    let assignment = patient_cluster
        .call(group.route(), |_| request.clone(), read)
        .await?;
    partitions_in(&assignment)
}

fn subscribers_of(joined: &JoinGroupResponse) -> ClusterResult<Vec<Subscriber>> {
    let subscribers = joined.members.iter().map(|member| {
        let topics = embedded_protocol::subscribed_topics(&member.metadata);
        let topics = topics.map_err(|_| malformed(&format!("The subscription of {}", &*member.member_id)))?;
        Ok(Subscriber {
            member_id: member.member_id.to_string(),
            instance_id: member.group_instance_id.as_ref().map(ToString::to_string),
            topics: topics.iter().map(ToString::to_string).collect(),
        })
    });
    subscribers.collect()
}

fn assignments_for(
    subscribers: &[Subscriber],
    partition_counts: &BTreeMap<String, i32>,
) -> ClusterResult<Vec<SyncGroupRequestAssignment>> {
    let mut entries = Vec::new();
    for (member_id, ranges) in range::assign(subscribers, partition_counts) {
        let topics = ranges
            .into_iter()
            .map(|(topic, range)| consumer_protocol_assignment::TopicPartition {
                topic: text(topic),
                partitions: range.collect(),
            });
        let assignment = ConsumerProtocolAssignment {
            assigned_partitions: topics.collect(),
            user_data: None,
        };
        let entry = SyncGroupRequestAssignment::default().with_member_id(text(member_id));
        entries.push(entry.with_assignment(embedded(&assignment)?));
    }
    Ok(entries)
}

fn partitions_in(assignment: &Bytes) -> ClusterResult<Vec<TopicPartition>> {
    if assignment.is_empty() {
        return Ok(Vec::new());
    }
    let assignment = embedded_protocol::assignment(assignment).map_err(|_| malformed("The assignment"))?;
    let partitions = assignment.assigned_partitions.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|index| TopicPartition::new(topic.topic.as_str(), *index))
    });
    Ok(partitions.collect())
}

/// Encodes a subscription or an assignment behind its version.
fn embedded(message: &impl Encodable) -> ClusterResult<Bytes> {
    let mut bytes = BytesMut::new();
    bytes.put_i16(EMBEDDED_VERSION);
    let encoded = message.encode(&mut bytes, EMBEDDED_VERSION);
    encoded.map_err(|error| ClusterError::Invalid(error.to_string()))?;
    Ok(bytes.freeze())
}

fn malformed(what: &str) -> ClusterError {
    ClusterError::Invalid(format!("{what} does not follow the consumer protocol."))
}
