//! The members of one group, which share the partitions of a topic and commit offsets for them. They leave,
//! die and freeze. A run has members of the classic protocol, of the consumer protocol (KIP-848), or of both.
//!
//! - One epoch gives a partition to one member.
//! - Once a later owner has been told of a partition, no commit of an earlier owner is accepted.
//! - A fetch never returns a refused offset, or one from before an acknowledged commit.
//! - After the faults, each partition has one owner whose commits are accepted, and each member has a share.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use super::super::setup::pick;
use super::super::world::World;
use super::admin::Topic;
use super::client::{Client, pause};
use super::group_lives::life_of;
use super::group_protocols::{ASSIGNED, GROUP, Membership, Protocol};
use super::offsets::OFFSETS;
use super::producers::new_value;
use super::{Activities, Activity, Workload};
use crate::isolation::note;
use kavka_concepts::ConfigResource;
use kavka_protocol::StrBytes;

const MEMBERS: usize = 3;

/// A member was told in this epoch or generation that it owns a partition.
#[derive(Debug, Clone)]
struct Grant {
    member_id: StrBytes,
    /// The life of the group to which the epoch belongs. A new life begins when a group of the other protocol
    /// replaces the empty group, and its epochs then begin again.
    life: usize,
    epoch: i32,
}

impl Grant {
    fn moment(&self) -> (usize, i32) {
        (self.life, self.epoch)
    }

    fn supersedes(&self, other: &Self) -> bool {
        self.member_id != other.member_id && self.moment() > other.moment()
    }
}

/// What all members have seen of one partition. Each commit has a higher offset than all before it.
#[derive(Default)]
struct Ledger {
    newest_grant: Option<Grant>,
    /// The highest offset whose commit was answered with success, and the grant under which it was sent.
    acknowledged: Option<(i64, Grant)>,
    /// For each offset whose commit was not refused: its sender's grant, and whether it was acknowledged.
    commits: BTreeMap<i64, (Grant, bool)>,
}

#[derive(Default)]
struct Group {
    ledgers: BTreeMap<i32, Ledger>,
    /// For each member, the partitions of its last commit, if that was accepted after the faults.
    shares: [Vec<i32>; MEMBERS],
    has_settled: bool,
}

pub struct GroupMembers;

impl Workload for GroupMembers {
    fn needed_feature(&self) -> Option<&'static str> {
        Some("group.version")
    }

    fn topics(&self) -> Vec<Topic> {
        vec![ASSIGNED, OFFSETS]
    }

    fn start(&self, world: &World, activities: &mut Activities) {
        use Protocol::{Classic, Consumer};
        // Each new member picks one protocol of this pair at random.
        let protocols = pick(&[[Classic; 2], [Consumer; 2], [Classic, Consumer]]);
        let group = Rc::new(RefCell::new(Group::default()));
        for index in 0..MEMBERS {
            let group = group.clone();
            activities.spawn(world, "a member of a group", async move |client, activity| {
                let member = Member {
                    client,
                    membership: Membership::new(protocols),
                    grants: BTreeMap::new(),
                    group,
                };
                member.work(activity, index, protocols).await;
            });
        }
    }
}

struct Member {
    client: Client,
    membership: Membership,
    /// The partitions that the member believes it owns.
    grants: BTreeMap<i32, Grant>,
    group: Rc<RefCell<Group>>,
}

impl Member {
    /// Heartbeats and commits in a loop. Once the activity no longer `goes_on`, the faults are over, and the
    /// loop lasts until the group has settled.
    async fn work(mut self, activity: &Activity, index: usize, protocols: [Protocol; 2]) {
        // The records of a rebalance must fit into a segment.
        let configs = [("internal.segment.bytes", "3000")];
        self.client
            .alter_configs_until_set(&ConfigResource::topic(OFFSETS.name), &configs)
            .await;
        while !self.group.borrow().has_settled {
            if self.membership.must_join {
                self.grants.clear();
            }
            if let Some(partitions) = self.membership.poll(&mut self.client).await {
                self.take(partitions);
            }
            if fastrand::u8(..3) == 0 {
                self.check_offset().await;
            }
            let is_accepted = self.commit().await;
            if is_accepted {
                activity.count_success();
            }
            if !activity.goes_on() {
                self.report_share(index, is_accepted);
            } else if is_accepted && fastrand::u8(..25) == 0 {
                self.drop_out(protocols).await;
            }
            pause(30..300).await;
        }
    }

    /// The member leaves, freezes for longer than its session, or dies. In the first two cases it then tries
    /// to commit with its old grants. Unless it has only frozen, it comes back as a new member.
    async fn drop_out(&mut self, protocols: [Protocol; 2]) {
        let fate = pick(&["leaves", "freezes", "freezes", "dies"]);
        note(format_args!("the member {} {fate}", self.membership.member_id));
        match fate {
            "leaves" => self.membership.leave(&mut self.client).await,
            "freezes" => pause(1500..3500).await,
            // A dead member holds nothing, so the commits below send no request.
            _ => self.grants.clear(),
        }
        for _ in 0..3 {
            self.commit().await;
            pause(10..300).await;
        }
        if fate != "freezes" {
            self.membership = Membership::new(protocols);
        }
    }

    /// Makes these partitions the member's own, and fails if another member got one in the same epoch.
    fn take(&mut self, partitions: Vec<i32>) {
        let member_id = self.membership.member_id.clone();
        // A member that holds a grant has not joined anew, so the life of that grant still applies.
        let life = match self.grants.values().next() {
            Some(held) => held.life,
            None => life_of(&member_id, &self.client.invariants.borrow()),
        };
        let grant = Grant {
            member_id,
            life,
            epoch: self.membership.epoch,
        };
        if !self.grants.keys().eq(&partitions) {
            note(format_args!(
                "{grant:?} of {partitions:?} by {:?}",
                self.membership.protocol
            ));
        }
        let mut group = self.group.borrow_mut();
        for index in &partitions {
            let ledger = group.ledgers.entry(*index).or_default();
            let newest = ledger.newest_grant.get_or_insert(grant.clone());
            let has_two_owners = newest.moment() == grant.moment() && newest.member_id != grant.member_id;
            assert!(
                !has_two_owners || self.has_lost_offsets(),
                "partition {index} has two owners: {newest:?} and {grant:?}"
            );
            if grant.moment() > newest.moment() {
                *newest = grant.clone();
            }
        }
        self.grants = partitions
            .into_iter()
            .map(|index| (index, grant.clone()))
            .collect();
    }

    /// Commits one offset for all partitions. Returns true if that was accepted.
    async fn commit(&mut self) -> bool {
        if self.grants.is_empty() {
            return false;
        }
        // `new_value` counts up through the whole run, so the offset identifies this commit.
        let offset = new_value() as i64;
        self.record_sent_commit(offset);
        let superseded = self.superseded_grant();
        let partitions = Vec::from_iter(self.grants.keys().copied());
        // If the outcome is unknown, the commit stays in the ledgers as one that may still take effect.
        let Some(is_accepted) = self
            .membership
            .commit(&mut self.client, &partitions, offset)
            .await
        else {
            return false;
        };
        if is_accepted {
            assert!(
                superseded.is_none() || self.has_lost_offsets(),
                "a fenced member has committed: {superseded:?}"
            );
        }
        self.record_answer(offset, is_accepted);
        is_accepted
    }

    /// The first partition of this member that a later owner has been told of, with both owners' grants.
    fn superseded_grant(&self) -> Option<(i32, Grant, Grant)> {
        let group = self.group.borrow();
        for (index, grant) in &self.grants {
            if let Some(newest) = &group.ledgers[index].newest_grant
                && newest.supersedes(grant)
            {
                return Some((*index, grant.clone(), newest.clone()));
            }
        }
        None
    }

    fn record_sent_commit(&self, offset: i64) {
        let mut group = self.group.borrow_mut();
        for (index, grant) in &self.grants {
            let ledger = group.ledgers.get_mut(index).unwrap();
            ledger.commits.insert(offset, (grant.clone(), false));
        }
    }

    fn record_answer(&self, offset: i64, is_accepted: bool) {
        let mut group = self.group.borrow_mut();
        for (index, grant) in &self.grants {
            let ledger = group.ledgers.get_mut(index).unwrap();
            ledger.commits.remove(&offset);
            if is_accepted {
                ledger.commits.insert(offset, (grant.clone(), true));
                if ledger
                    .acknowledged
                    .as_ref()
                    .is_none_or(|(last, _)| *last < offset)
                {
                    ledger.acknowledged = Some((offset, grant.clone()));
                }
            }
        }
    }

    /// Fetches the offset of a random partition, and compares it with what was acknowledged before the fetch.
    async fn check_offset(&mut self) {
        let index = fastrand::i32(0..ASSIGNED.partitions);
        let before = self
            .group
            .borrow_mut()
            .ledgers
            .entry(index)
            .or_default()
            .acknowledged
            .clone();
        let Ok(found) = self
            .client
            .fetch_stable_offset(GROUP, &ASSIGNED.partition(index))
            .await
        else {
            return;
        };
        let commit = self.group.borrow().ledgers[&index].commits.get(&found).cloned();
        let is_right = match (&commit, &before) {
            // The topic is empty, so until its first commit the group has the start 0 or no offset.
            (None, _) => matches!(found, -1 | 0) && before.is_none(),
            (Some(_), None) => true,
            (Some((grant, is_acknowledged)), Some((acknowledged_offset, owner))) => {
                // A commit without an answer may take effect late, but not after its member was fenced.
                let may_be_late = !is_acknowledged && !owner.supersedes(grant);
                found >= *acknowledged_offset || may_be_late
            }
        };
        assert!(
            is_right || self.has_lost_offsets(),
            "partition {index} has the offset {found} of {commit:?}, but {before:?} was acknowledged"
        );
    }

    /// The group has settled once each partition is in exactly one share, and no share is empty.
    fn report_share(&self, index: usize, is_accepted: bool) {
        let mut group = self.group.borrow_mut();
        group.shares[index].clear();
        if is_accepted {
            group.shares[index].extend(self.grants.keys());
        }
        let mut owned = group.shares.concat();
        owned.sort_unstable();
        let has_one_owner_each = owned.into_iter().eq(0..ASSIGNED.partitions);
        if has_one_owner_each && !group.shares.iter().any(Vec::is_empty) {
            group.has_settled = true;
        }
    }

    /// True if `__consumer_offsets` has lost committed records in a way that the run allows. No rule about
    /// the group holds then.
    fn has_lost_offsets(&self) -> bool {
        self.client.invariants.borrow().has_lost(OFFSETS.name)
    }
}
