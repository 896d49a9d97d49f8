//! The rules on the positions of groups, which a mirror, a backup and a restore share, and their requests.
//!
//! ```text
//! barrier      when positions that were read may be published (pure)
//! standing     what a group is at the destination; what is committed, kept or deleted (pure)
//! log_starts   when a copy drops what its source has dropped, and the floors that follow from that (pure)
//! outputs      which topics may hold output that the safe positions run ahead of (pure)
//! entries      the positions in the mirror's state (pure)
//! reading      lists groups, reads their positions, and finds out whether some may be hidden
//! committing   commits positions, with a result for each group
//! comparison   compares the two sides for `verify`
//! ```
//!
//! The *output barrier* of some positions is the ends of the source's logs, read after them. They are
//! published when the copy has passed it. A mirror does not wait for a stopped topic, but only positions that
//! have waited for all topics are *safe*, and a forced promotion goes back to these. While a topic is
//! *uncovered*, its copy may lack even their output, and a forced promotion goes back to the log's start.
//!
//! A consumer whose position is missing or out of range begins at the log's end by default, and so skips
//! records. While a group's position waits, it therefore gets its *floor*: the log start of the copy, or its
//! position at the source if that is lower.

mod barrier;
mod committing;
mod comparison;
mod entries;
mod log_starts;
mod outputs;
mod reading;
#[cfg(test)]
mod rules_test;
mod standing;

use std::collections::BTreeMap;

use crate::MirrorError;
use crate::reading::about;
pub(crate) use barrier::{Barrier, Holdup, LogEnd, Reached, Wait};
pub(crate) use committing::{COMMIT_SECONDS, GROUPS_AT_ONCE};
pub(crate) use entries::{changes, stored, stored_at};
use kavka_cluster_client::ClusterError;
use kavka_cluster_client::admin::groups::ListedGroup;
use kavka_concepts::TopicPartition;
pub(crate) use log_starts::{HeldStarts, RisenStart, Starts, floors, lift};
pub(crate) use outputs::Outputs;
pub(crate) use reading::{
    Age, GroupsHere, HIDDEN_GROUPS_SECONDS, PositionsRead, ages_at, hidden_groups, may_have_members,
    precedes_reversal, read, read_stable,
};
pub(crate) use standing::{GroupHere, Outcome, Settlement, about_own_offset};

pub(crate) const COPYING_POSITIONS: &str = "copying the positions";

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Group {
    pub id: String,
    pub is_share_group: bool,
}

/// Each offset has its metadata.
pub(crate) type GroupPositions = BTreeMap<TopicPartition, (i64, String)>;
pub(crate) type Positions = BTreeMap<Group, GroupPositions>;
/// The names of topics, and their ids at the destination.
pub(crate) type TopicIds = BTreeMap<String, String>;
/// Each error names its group.
pub(crate) type Failures = BTreeMap<Group, MirrorError>;

impl Group {
    pub fn error(&self, error: &ClusterError) -> ClusterError {
        about(format_args!("the group {}", self.id), error)
    }
}

impl From<&ListedGroup> for Group {
    fn from(listed: &ListedGroup) -> Self {
        Self {
            id: listed.group_id.clone(),
            is_share_group: listed.protocol_type == "share",
        }
    }
}

pub(crate) fn offset_in(positions: &Positions, group: &Group, name: &TopicPartition) -> Option<i64> {
    Some(positions.get(group)?.get(name)?.0)
}
