//! The server-side assignors of KIP-848, which decide which member consumes which partition. Pure.
//!
//! Every member appears in the result, and every partition of a subscribed topic goes to exactly one of its
//! subscribers. The result depends on the [`GroupSpec`] alone.
//!
//! The algorithms give the same results as Apache Kafka's. Where Kafka depends on the order of a hash map,
//! the order of ids is used here. Racks are left out, because Kafka's own assignors ignore them.

mod balancer;
mod range;
mod uniform;
mod uniform_heterogeneous;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

use kavka_protocol::StrBytes;

/// Partitions by topic id. A topic without partitions is not in it.
pub type TopicPartitions = BTreeMap<Uuid, BTreeSet<i32>>;

/// The target of each member, by member id. An unchanged target is shared instead of copied.
pub type GroupAssignment = BTreeMap<StrBytes, Arc<TopicPartitions>>;

#[derive(Debug, Clone, Default, PartialEq)]
pub struct MemberSpec {
    pub instance_id: Option<StrBytes>,
    /// The existing topics that the member subscribes to, by name or by pattern.
    pub(crate) subscribed_topic_ids: Arc<BTreeSet<Uuid>>,
    /// The previous target. It may contain topics that are deleted or no longer subscribed to.
    pub assignment: Arc<TopicPartitions>,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct TopicSpec {
    pub partition_count: i32,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct GroupSpec {
    pub members: BTreeMap<StrBytes, MemberSpec>,
    /// All topics that members subscribe to.
    pub topics: BTreeMap<Uuid, TopicSpec>,
    /// True if all members subscribe to the same names, including names for which no topic exists.
    pub(crate) is_homogeneous: bool,
}

impl GroupSpec {
    fn partition_count(&self, topic_id: &Uuid) -> i32 {
        self.topics.get(topic_id).map_or(0, |topic| topic.partition_count)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Assignor {
    Uniform,
    Range,
}

impl Assignor {
    pub const ALL: [Assignor; 2] = [Assignor::Uniform, Assignor::Range];

    pub fn name(self) -> &'static str {
        match self {
            Assignor::Uniform => "uniform",
            Assignor::Range => "range",
        }
    }

    pub fn from_name(name: &str) -> Option<Assignor> {
        Self::ALL.into_iter().find(|assignor| assignor.name() == name)
    }

    pub fn assign(self, group: &GroupSpec) -> GroupAssignment {
        match self {
            Assignor::Range => range::assign(group),
            Assignor::Uniform if group.is_homogeneous => uniform::assign(group),
            Assignor::Uniform => uniform_heterogeneous::assign(group),
        }
    }
}

/// Compares like Kafka's `Uuid.compareTo`: by the signed values of the two halves.
fn compare_topic_ids(left: &Uuid, right: &Uuid) -> Ordering {
    let signed = |id: &Uuid| {
        let (most, least) = id.as_u64_pair();
        (most.cast_signed(), least.cast_signed())
    };
    signed(left).cmp(&signed(right))
}

#[cfg(test)]
mod assignor_test;
#[cfg(test)]
mod golden_test;
