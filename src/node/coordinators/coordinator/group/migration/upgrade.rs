//! Converts a classic group into a consumer group. Pure.
//!
//! The group keeps its members and their assignments, and its generation becomes its epoch.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use uuid::Uuid;

use super::embedded_protocol as embedded;
use crate::group::assignor::TopicPartitions;
use crate::group::classic::group::ClassicGroupState::Empty;
use crate::group::classic::group::{ClassicGroup, ClassicGroupMember};
use crate::group::classic::rebalance::cancel_rebalance_timers;
use crate::group::config::GroupConfig;
use crate::group::consumer::group::ConsumerGroup;
use crate::group::consumer::member::{ConsumerMember, MemberState, with_epoch};
use crate::group::consumer::records;
use crate::group::kind::ReplayedKind;
use crate::group::membership::metadata_hash::TopicHashes;
use crate::group::membership::{GroupMember, MembershipChange};
use crate::group::records::GroupRecord;
use crate::group::shard::GroupOutcome;
use crate::group::shard::timers::MemberDeadline;
use crate::runtime::TimerEvent;
use kavka_metadata::MetadataImage;
use kavka_protocol::records::consumer_protocol::ConsumerProtocolSubscription;
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_telemetry::{info, warn};

type TopicIdAndPartition = (Uuid, i32);

/// Differs from the hash of any topics, so the next heartbeat raises the group epoch.
const STALE_METADATA_HASH: i64 = 0;

fn cannot_upgrade(group: &ClassicGroup, why: &str) -> ApiError {
    let group_id = group.group_id();
    info!(group = %group_id, why, "a classic group cannot become a consumer group");
    let message = format!("Cannot upgrade classic group {group_id} to consumer group because {why}.");
    ApiError::new(ErrorCode::GroupIdNotFound, message)
}

pub(crate) fn validate_upgrade(group: &ClassicGroup, config: &GroupConfig) -> Result<(), ApiError> {
    if group.is_in(Empty) {
        return Ok(());
    }
    let why = if !config.consumer_group_migration_policy.upgrade {
        "online upgrade is disabled"
    } else if !group.uses_consumer_group_protocol() {
        "the group does not use the consumer embedded protocol"
    } else if group.len() > config.consumer_group_max_size {
        "the group size exceeds the consumer group maximum size"
    } else {
        return Ok(());
    };
    Err(cannot_upgrade(group, why))
}

/// Returns the consumer group that replaces `classic`, with the records and timers that make the change.
pub fn upgrade(
    classic: &ClassicGroup,
    image: &MetadataImage,
    hashes: &mut TopicHashes,
) -> Result<GroupOutcome<ConsumerGroup>, ApiError> {
    let (group_id, epoch) = (classic.group_id(), classic.generation_id());
    let mut group = ConsumerGroup::new(group_id.clone());
    let mut written = vec![GroupRecord::group_tombstone(group_id)];
    if !classic.is_in(Empty) {
        add_members(&mut group, classic, image)?;
        let hash = match is_target_up_to_date(&group, image) {
            true => hashes.group_hash(group.subscribed_topics(), image),
            false => STALE_METADATA_HASH,
        };
        group.apply(MembershipChange::Epoch(epoch, hash).into());
        // The assignment epoch equals the group epoch. The 0 is the timestamp of the assignment.
        group.apply(MembershipChange::TargetMetadata(epoch, 0).into());
        written.extend(records::whole_group(&group));
        info!(group = %group_id, "converted a classic group to a consumer group");
    }
    let sessions = classic.members().map(|member| {
        let session = MemberDeadline::Session.of(group_id, &member.member_id);
        session.after(member.session_timeout_ms)
    });
    let effects = sessions.chain(cancel_rebalance_timers(classic));
    Ok(GroupOutcome::with_records(written, group).with_effects(effects))
}

fn add_members(
    group: &mut ConsumerGroup,
    classic: &ClassicGroup,
    image: &MetadataImage,
) -> Result<(), ApiError> {
    let epoch = classic.generation_id();
    let mut members = BTreeMap::new();
    // `owners` has the member that each partition is assigned to. `claims` has what each member may still
    // consume, which differs in the middle of a cooperative rebalance.
    let mut owners: HashMap<TopicIdAndPartition, &StrBytes> = HashMap::new();
    let mut claims: BTreeSet<(&StrBytes, TopicIdAndPartition)> = BTreeSet::new();
    for old in classic.members() {
        let assigned = assigned_partitions(classic, old, image)?;
        let subscription = subscription_of(classic, old)?;
        for partition in each_partition(&assigned) {
            let other_owner = owners.insert(partition, &old.member_id);
            if other_owner.is_some() {
                // A client's assignor did this, and both members would keep it. Kafka fails here too.
                warn!(group = %classic.group_id(), "cannot upgrade: a partition is assigned twice");
                return Err(ErrorCode::UnknownServerError.into());
            }
        }
        let claimed = claimed_partitions(classic, old, &subscription, image);
        claims.extend(each_partition(&claimed).map(|partition| (&old.member_id, partition)));
        let mut member = ConsumerMember::new(old.member_id.clone());
        member.update_from_classic(old, &subscription);
        (member.member_epoch, member.previous_member_epoch) = (epoch, epoch);
        member.assigned = Arc::new(with_epoch(&assigned, epoch));
        members.insert(old.member_id.clone(), member);
        let target = Some(Arc::new(assigned));
        group.apply(MembershipChange::Target(old.member_id.clone(), target).into());
    }
    keep_unrevoked_partitions(&mut members, owners, &claims);
    for (member_id, member) in members {
        group.apply(MembershipChange::Member(member_id, Some(Arc::new(member))).into());
    }
    Ok(())
}

/// The partitions of existing topics that a member may still consume, whatever it is assigned.
fn claimed_partitions(
    classic: &ClassicGroup,
    member: &ClassicGroupMember,
    subscription: &ConsumerProtocolSubscription,
    image: &MetadataImage,
) -> TopicPartitions {
    let mut claimed = if let Some(held) = &member.held {
        // The member has not joined since a downgrade, and still consumes what it had then.
        held.clone()
    } else if is_eager(classic) {
        TopicPartitions::new()
    } else {
        embedded::owned_partitions(subscription, image)
    };
    claimed.retain(|topic_id, _| image.topics.by_id(*topic_id).is_some());
    claimed
}

fn each_partition(topics: &TopicPartitions) -> impl Iterator<Item = TopicIdAndPartition> {
    let topics = topics.iter();
    topics.flat_map(|(topic_id, partitions)| partitions.iter().map(|partition| (*topic_id, *partition)))
}

/// True if the classic assignment covers exactly the partitions that are subscribed to now. That is not so in
/// the middle of a rebalance, or before the leader has noticed a changed topic. `upgrade` then stores a stale
/// hash, so that the next heartbeat brings a new target. Kafka computes one only if the upgrading member
/// changes a subscription, and can otherwise leave partitions unassigned.
fn is_target_up_to_date(group: &ConsumerGroup, image: &MetadataImage) -> bool {
    let mut assigned_counts: BTreeMap<Uuid, usize> = BTreeMap::new();
    for (member_id, target) in group.targets() {
        for (topic_id, partitions) in &**target {
            let (Some(member), Some(topic)) = (group.member(member_id), image.topics.by_id(*topic_id)) else {
                return false;
            };
            let is_subscribed = member.subscribed_topic_names.contains(topic.name.as_bytes());
            let all_exist = partitions
                .iter()
                .all(|partition| topic.partitions.contains_key(partition));
            if !is_subscribed || !all_exist {
                return false;
            }
            *assigned_counts.entry(*topic_id).or_default() += partitions.len();
        }
    }
    // No partition is assigned twice, so equal counts mean that every partition is assigned.
    let mut topics = group
        .subscribed_topics()
        .keys()
        .filter_map(|name| image.topics.by_name(name));
    topics.all(|topic| assigned_counts.get(&topic.id).copied().unwrap_or_default() == topic.partitions.len())
}

/// With these assignors a member revokes everything before it joins, so any partitions that it claims are
/// ignored. Such claims do occur: librdkafka sends them if a rebalance begins before the application has
/// taken the last assignment.
const EAGER_PROTOCOLS: [&str; 3] = ["range", "roundrobin", "sticky"];

fn is_eager(group: &ClassicGroup) -> bool {
    group
        .protocol_name()
        .is_some_and(|protocol| EAGER_PROTOCOLS.contains(&&**protocol))
}

/// A cooperative member that has not received its assignment yet still consumes the partitions that it
/// claimed when it joined. It keeps them as pending revocations, and the members that they are assigned to
/// (`owners`) have to wait. Kafka hands them out at once, so that two members consume them for a while.
fn keep_unrevoked_partitions<'a>(
    members: &mut BTreeMap<StrBytes, ConsumerMember>,
    mut owners: HashMap<TopicIdAndPartition, &'a StrBytes>,
    claims: &BTreeSet<(&'a StrBytes, TopicIdAndPartition)>,
) {
    for &(member_id, key) in claims {
        let (topic_id, partition) = key;
        let owner = owners.get(&key).copied();
        // The owner also consumes the partition, so there is nothing to revoke.
        if owner.is_some_and(|owner| claims.contains(&(owner, key))) {
            continue;
        }
        // The claiming member becomes the owner, so any further claim to the partition is skipped above.
        owners.insert(key, member_id);
        if let Some(waiting) = owner.and_then(|owner| members.get_mut(owner)) {
            withhold_partition(waiting, key);
        }
        if let Some(keeping) = members.get_mut(member_id) {
            let pending = Arc::make_mut(&mut keeping.pending_revocation).entry(topic_id);
            pending.or_default().insert(partition, keeping.member_epoch);
            keeping.state = MemberState::UnrevokedPartitions;
        }
    }
}

/// Takes a partition out of a member's assignment. It stays in the target, so the member waits for it.
fn withhold_partition(member: &mut ConsumerMember, (topic_id, partition): TopicIdAndPartition) {
    let assigned = Arc::make_mut(&mut member.assigned);
    let partitions = assigned.entry(topic_id).or_default();
    partitions.remove(&partition);
    if partitions.is_empty() {
        assigned.remove(&topic_id);
    }
    if member.state == MemberState::Stable {
        member.state = MemberState::UnreleasedPartitions;
    }
}

const MALFORMED: &str = "the embedded consumer protocol is malformed";
const CUSTOM_ASSIGNOR: &str = "an unsupported custom assignor is in use. Please refer to the documentation \
                               or switch to a default assignor before re-attempting the upgrade";

fn assigned_partitions(
    classic: &ClassicGroup,
    member: &ClassicGroupMember,
    image: &MetadataImage,
) -> Result<TopicPartitions, ApiError> {
    if member.assignment.is_empty() {
        return Ok(TopicPartitions::new());
    }
    let assignment = kavka_concepts::embedded_protocol::assignment(&member.assignment)
        .map_err(|_| cannot_upgrade(classic, MALFORMED))?;
    // A consumer group has no place for user data. With `cooperative-sticky` none is lost: librdkafka's
    // leader only copies it from each member's subscription, and the member does not read it.
    let has_user_data = assignment.user_data.as_ref().is_some_and(|data| !data.is_empty());
    let is_copied = classic
        .protocol_name()
        .is_some_and(|name| &**name == "cooperative-sticky");
    if has_user_data && !is_copied {
        return Err(cannot_upgrade(classic, CUSTOM_ASSIGNOR));
    }
    Ok(embedded::assigned_partitions(&assignment, image))
}

fn subscription_of(
    classic: &ClassicGroup,
    classic_member: &ClassicGroupMember,
) -> Result<ConsumerProtocolSubscription, ApiError> {
    // A group has no protocol before its first generation. Kafka fails here too.
    let Some(protocol) = classic.protocol_name() else {
        info!(group = %classic.group_id(), "cannot upgrade: the first rebalance has not ended");
        return Err(ErrorCode::UnknownServerError.into());
    };
    let metadata = classic_member.metadata(protocol).unwrap_or_default();
    kavka_concepts::embedded_protocol::subscription(&metadata).map_err(|_| cannot_upgrade(classic, MALFORMED))
}
