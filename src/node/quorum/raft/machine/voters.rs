//! Replica keys, voter sets, and the history of the voters and of `kraft.version` along the log. Pure.
//!
//! With kraft.version 0 the voters are those of `controller.quorum.voters`, and have no directory ids. With
//! kraft.version 1 they come from the latest KRaftVoters record, committed or not. The records of the
//! bootstrap checkpoint count as offset -1.

use std::collections::BTreeMap;
use std::fmt;

use uuid::Uuid;

use crate::files::control::ControlRecord;
use crate::{OffsetAndEpoch, RaftEndpoint};
use kavka_concepts::ids::uuid_text;

/// A node and the directory of its metadata log. Static voters and old request versions name no directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplicaKey {
    pub id: i32,
    pub directory_id: Option<Uuid>,
}

impl ReplicaKey {
    /// On the wire and on disk, the zero UUID stands for no directory.
    pub fn new(id: i32, directory_id: Uuid) -> Self {
        Self {
            id,
            directory_id: (!directory_id.is_nil()).then_some(directory_id),
        }
    }

    pub fn directory_id_or_nil(&self) -> Uuid {
        self.directory_id.unwrap_or(Uuid::nil())
    }

    /// This is not symmetric. If `self` has no directory, it matches every key of its node. If `self` has a
    /// directory, `other` must name the same one.
    pub fn matches(&self, other: &ReplicaKey) -> bool {
        self.id == other.id && (self.directory_id.is_none() || self.directory_id == other.directory_id)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VoterNode {
    pub key: ReplicaKey,
    pub endpoints: Vec<RaftEndpoint>,
    pub min_kraft_version: i16,
    pub max_kraft_version: i16,
}

impl VoterNode {
    pub(crate) fn supports(&self, kraft_version: i16) -> bool {
        (self.min_kraft_version..=self.max_kraft_version).contains(&kraft_version)
    }
}

/// Prints as in Kafka's error messages.
impl fmt::Display for ReplicaKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let directory = self.directory_id.map(uuid_text);
        write!(
            formatter,
            "ReplicaKey(id={}, directoryId={})",
            self.id,
            directory.as_deref().unwrap_or("<undefined>")
        )
    }
}

impl fmt::Display for VoterSet {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys: Vec<_> = self.nodes().map(|voter| voter.key.to_string()).collect();
        write!(formatter, "[{}]", keys.join(", "))
    }
}

/// Ordered by id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VoterSet {
    voters: BTreeMap<i32, VoterNode>,
}

impl VoterSet {
    pub fn new(voters: impl IntoIterator<Item = VoterNode>) -> Self {
        Self {
            voters: voters.into_iter().map(|voter| (voter.key.id, voter)).collect(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.voters.is_empty()
    }

    pub fn len(&self) -> usize {
        self.voters.len()
    }

    pub fn ids(&self) -> impl Iterator<Item = i32> + '_ {
        self.voters.keys().copied()
    }

    pub fn nodes(&self) -> impl Iterator<Item = &VoterNode> {
        self.voters.values()
    }

    pub fn get(&self, id: i32) -> Option<&VoterNode> {
        self.voters.get(&id)
    }

    pub fn is_voter(&self, key: &ReplicaKey) -> bool {
        self.voters
            .get(&key.id)
            .is_some_and(|voter| voter.key.matches(key))
    }

    /// True if the set has exactly this entry. The endpoints may be in any order, because Kafka does not keep
    /// their order.
    pub(crate) fn has_entry(&self, node: &VoterNode) -> bool {
        let Some(voter) = self.get(node.key.id) else {
            return false;
        };
        let has_same_versions = voter.min_kraft_version == node.min_kraft_version
            && voter.max_kraft_version == node.max_kraft_version;
        let has_same_endpoints = voter.endpoints.len() == node.endpoints.len()
            && node
                .endpoints
                .iter()
                .all(|endpoint| voter.endpoints.contains(endpoint));
        voter.key == node.key && has_same_versions && has_same_endpoints
    }

    /// The result is empty if `id` is not a voter.
    pub fn endpoints(&self, id: i32) -> &[RaftEndpoint] {
        self.voters.get(&id).map_or(&[], |voter| &voter.endpoints)
    }

    /// Returns this set with the voter added, or replaced if its id is already there.
    pub(crate) fn with_updated(&self, node: VoterNode) -> Self {
        let mut voters = self.voters.clone();
        voters.insert(node.key.id, node);
        Self { voters }
    }
}

/// Values, each with the offset from which it holds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct OffsetHistory<T> {
    entries: Vec<(i64, T)>,
}

impl<T: Clone> OffsetHistory<T> {
    fn add_at(&mut self, offset: i64, value: T) {
        // Two records of one snapshot or batch may repeat an offset: the later one wins.
        self.entries.retain(|(at, _)| *at < offset);
        self.entries.push((offset, value));
    }

    fn last(&self) -> Option<&(i64, T)> {
        self.entries.last()
    }

    fn at_or_before(&self, offset: i64) -> Option<&T> {
        let count = self.entries.partition_point(|(at, _)| *at <= offset);
        self.entries[..count].last().map(|(_, value)| value)
    }
}

/// Voter sets and `kraft.version` as the snapshot and the log give them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct QuorumHistory {
    static_voters: VoterSet,
    voters: OffsetHistory<VoterSet>,
    kraft_versions: OffsetHistory<i16>,
}

impl QuorumHistory {
    pub fn new(static_voters: VoterSet) -> Self {
        Self {
            static_voters,
            ..Self::default()
        }
    }

    pub fn add_voters(&mut self, offset: i64, voters: VoterSet) {
        self.voters.add_at(offset, voters);
    }

    pub fn add_kraft_version(&mut self, offset: i64, version: i16) {
        self.kraft_versions.add_at(offset, version);
    }

    pub fn apply(&mut self, offset: i64, record: ControlRecord) {
        match record {
            ControlRecord::KRaftVersion(version) => self.add_kraft_version(offset, version),
            ControlRecord::KRaftVoters(voters) => self.add_voters(offset, voters),
            ControlRecord::LeaderChange { .. }
            | ControlRecord::SnapshotHeader { .. }
            | ControlRecord::SnapshotFooter
            | ControlRecord::Other(_) => {}
        }
    }

    /// Takes back the records at and above `end_offset`.
    pub fn truncate_to(&mut self, end_offset: i64) {
        self.voters.entries.retain(|(offset, _)| *offset < end_offset);
        self.kraft_versions
            .entries
            .retain(|(offset, _)| *offset < end_offset);
    }

    /// Replaces the history by the control records in a snapshot's `header`. They take effect at the last
    /// offset that the snapshot covers, which is the one before `id.offset`.
    pub fn restart_from_snapshot(&mut self, id: OffsetAndEpoch, header: Vec<ControlRecord>) {
        self.voters.entries.clear();
        self.kraft_versions.entries.clear();
        for record in header {
            self.apply(id.offset - 1, record);
        }
    }

    /// The voters that held just before the last voter set was written.
    pub fn previous_voters(&self) -> Option<&VoterSet> {
        self.voters_at(self.last_voters_offset()? - 1)
    }

    pub fn last_voters(&self) -> &VoterSet {
        self.voters
            .last()
            .map_or(&self.static_voters, |(_, voters)| voters)
    }

    /// It is -1 for the voters of the bootstrap checkpoint, and `None` for static voters.
    pub fn last_voters_offset(&self) -> Option<i64> {
        self.voters.last().map(|(offset, _)| *offset)
    }

    pub fn voters_at(&self, offset: i64) -> Option<&VoterSet> {
        self.voters.at_or_before(offset)
    }

    pub fn last_kraft_version(&self) -> i16 {
        self.kraft_versions.last().map_or(0, |(_, version)| *version)
    }

    pub fn kraft_version_at(&self, offset: i64) -> i16 {
        self.kraft_versions.at_or_before(offset).copied().unwrap_or(0)
    }
}
