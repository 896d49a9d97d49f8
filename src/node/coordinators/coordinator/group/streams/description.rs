//! The description of a group's processors and stores, which a member pushes when it is asked to (KIP-1331).
//! Pure.
//!
//! This is Kafka's `InMemoryTopologyDescriptionPlugin`. The description is never written to the log, so a new
//! coordinator asks for it again. Kafka's coordinator does not ask again, and has none from then on.

use indexmap::IndexSet;
use kavka_io::backoff::Backoff;
use kavka_io::clock::MonotonicMs;

use super::group::StreamsGroup;
use super::records;
use crate::group::owned;
use crate::group::shard::{GroupOutcome, GroupShard};
use kavka_protocol::messages::streams_group_describe_response::{
    TopologyDescription, TopologyDescriptionGlobalStore, TopologyDescriptionNode,
    TopologyDescriptionSubtopology,
};
use kavka_protocol::messages::streams_group_topology_description_update_request as pushed;
use kavka_protocol::messages::{StreamsGroupTopologyDescriptionUpdateRequest, TopicName};
use kavka_protocol::{ApiError, Encodable, ErrorCode, StrBytes};

/// The bound on the request that brings a description.
pub(crate) const DESCRIPTION_BYTES_MAX: usize = 1024 * 1024;
/// As in Kafka, the time until another member is asked doubles within these limits.
const BACKOFF: Backoff = Backoff::new(30_000, 3_600_000);

/// The types of the nodes of a description.
const SOURCE: i8 = 1;
const PROCESSOR: i8 = 2;
const SINK: i8 = 3;

#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct DescriptionMemory {
    pub stored: Option<TopologyDescription>,
    /// No member is asked before this.
    not_before_ms: MonotonicMs,
    times_asked: u32,
}

impl DescriptionMemory {
    /// True if the sender of this heartbeat is to push the description. If so, this starts the next backoff.
    pub fn should_ask(&mut self, now_ms: MonotonicMs) -> bool {
        if self.stored.is_some() || now_ms < self.not_before_ms {
            return false;
        }
        self.not_before_ms = now_ms + BACKOFF.delay_ms(self.times_asked);
        self.times_asked += 1;
        true
    }
}

impl GroupShard {
    /// An outer error means that nothing is written. An inner error refuses a description that is too large.
    /// That refusal is written with its topology epoch, so that no member is asked again in that epoch.
    pub fn update_topology_description(
        &self,
        request: &StreamsGroupTopologyDescriptionUpdateRequest,
    ) -> Result<GroupOutcome<Result<(), ApiError>>, ApiError> {
        let group: &StreamsGroup = self.known_group(&request.group_id)?;
        group.known_member(&request.member_id)?;
        let pushed = request.topology_epoch;
        let current = group.topology().map_or(-1, |topology| topology.epoch);
        if pushed != current {
            let message = format!(
                "Topology epoch {pushed} does not match the group's current topology epoch {current}."
            );
            return Err(ApiError::new(ErrorCode::InvalidRequest, message));
        }
        // `details` are the fields of the group's record beside its epoch and its metadata hash.
        let mut details = group.details().clone();
        // The 0 is the version of the request.
        let fits = request
            .compute_size(0)
            .is_ok_and(|bytes| bytes <= DESCRIPTION_BYTES_MAX);
        let result = if fits {
            let description = description_of(&request.topology_description)?;
            group.memory.borrow_mut().description.stored = Some(description);
            details.stored_description_epoch = pushed;
            Ok(())
        } else {
            details.failed_description_epoch = pushed;
            let message = format!("The topology description is larger than {DESCRIPTION_BYTES_MAX} bytes.");
            Err(ApiError::new(
                ErrorCode::StreamsTopologyDescriptionUpdateFailed,
                message,
            ))
        };
        let mut written = Vec::new();
        if details != *group.details() {
            let (epoch, hash) = (group.group_epoch(), group.metadata_hash());
            written.push(records::group_epoch(group.group_id(), epoch, hash, &details));
        }
        Ok(GroupOutcome::with_records(written, result))
    }
}

fn description_of(pushed: &pushed::TopologyDescription) -> Result<TopologyDescription, ApiError> {
    let mut description = TopologyDescription::default();
    for subtopology in &pushed.subtopologies {
        let nodes = subtopology.nodes.iter().map(node_of).collect::<Result<_, _>>()?;
        let described =
            TopologyDescriptionSubtopology::default().with_subtopology_id(owned(&subtopology.subtopology_id));
        description.subtopologies.push(described.with_nodes(nodes));
    }
    for store in &pushed.global_stores {
        let (source, processor) = (node_of(&store.source)?, node_of(&store.processor)?);
        if (source.node_type, processor.node_type) != (SOURCE, PROCESSOR) {
            let message = "Global store must be composed of a source and a processor node.";
            return Err(ApiError::new(ErrorCode::InvalidRequest, message));
        }
        let described = TopologyDescriptionGlobalStore::default().with_source(source);
        description
            .global_stores
            .push(described.with_processor(processor));
    }
    Ok(description)
}

/// Keeps only the fields that a node of its type has.
fn node_of(pushed: &pushed::TopologyDescriptionNode) -> Result<TopologyDescriptionNode, ApiError> {
    fn each_once<'a>(names: impl Iterator<Item = &'a StrBytes>) -> impl Iterator<Item = StrBytes> {
        names.collect::<IndexSet<_>>().into_iter().map(owned)
    }
    let node = TopologyDescriptionNode::default()
        .with_name(owned(&pushed.name))
        .with_node_type(pushed.node_type)
        .with_successors(each_once(pushed.successors.iter()).collect());
    let topics = pushed.source_topics.iter().map(|topic| &topic.0);
    match pushed.node_type {
        SOURCE => Ok(node.with_source_topics(each_once(topics).map(TopicName).collect())),
        PROCESSOR => Ok(node.with_stores(each_once(pushed.stores.iter()).collect())),
        SINK => Ok(node.with_sink_topic(pushed.sink_topic.as_ref().map(|topic| TopicName(owned(topic))))),
        other => Err(ApiError::new(
            ErrorCode::InvalidRequest,
            format!("Unknown topology node type: {other}"),
        )),
    }
}
