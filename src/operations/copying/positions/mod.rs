//! The positions of groups, as a mirror, a backup and a restore read and commit them.
//!
//! ```text
//! barrier      when positions that were read may be published (pure)
//! reading      lists groups, reads their positions, and finds out whether some may be hidden
//! plan         which offsets a promotion or a restore commits (pure)
//! committing   commits positions, with a result for each group
//! ```
//!
//! The *output barrier* of some positions is the ends of the source's logs, read after them. They are
//! published when the copy has passed it.

mod barrier;
#[cfg(test)]
mod barrier_test;
mod committing;
pub mod plan;
#[cfg(test)]
mod plan_test;
mod reading;

use std::collections::BTreeMap;

use crate::CopyError;
use crate::outcomes::Outcome;
use crate::reading::about;
pub use barrier::{Barrier, Holdup, LogEnd, Reached, Wait};
pub use committing::{COMMIT_SECONDS, GROUPS_AT_ONCE};
use kavka_cluster_client::ClusterError;
use kavka_cluster_client::admin::groups::ListedGroup;
use kavka_concepts::TopicPartition;
pub use reading::{
    Age, HIDDEN_GROUPS_SECONDS, PositionsRead, ages_at, hidden_groups, may_have_members, read,
    read_committed, read_stable,
};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Group {
    pub id: String,
    pub is_share_group: bool,
}

/// Each offset has its metadata.
pub type GroupPositions = BTreeMap<TopicPartition, (i64, String)>;
pub type Positions = BTreeMap<Group, GroupPositions>;
/// The names of topics, and their ids at the destination.
pub type TopicIds = BTreeMap<String, String>;
/// Each error names its group.
pub type Failures = BTreeMap<Group, CopyError>;

impl Group {
    pub fn error(&self, error: &ClusterError) -> ClusterError {
        about(Outcome::GroupFails { id: self.id.clone() }, error)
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

pub fn offset_in(positions: &Positions, group: &Group, name: &TopicPartition) -> Option<i64> {
    Some(positions.get(group)?.get(name)?.0)
}
