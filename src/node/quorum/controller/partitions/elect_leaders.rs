//! ElectLeaders: an administrator asks for preferred or unclean elections (KIP-183, KIP-460).
//!
//! Pure. An unclean election that is requested this way does not need `unclean.leader.election.enable`.

use super::partition_change::Election;
use crate::state::{ControllerResult, ControllerState, check_batch_size};
use crate::topic_admin::topics::{text, with_default_message};
use kavka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kavka_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse, TopicName};
use kavka_protocol::records::VersionedRecord;
use kavka_protocol::{ApiError, ErrorCode};

impl ControllerState {
    pub fn elect_leaders(
        &self,
        request: &ElectLeadersRequest,
    ) -> Result<ControllerResult<ElectLeadersResponse>, ApiError> {
        let election = match request.election_type {
            0 => Election::Preferred,
            1 => Election::Unclean,
            other => {
                return Err(ApiError::new(
                    ErrorCode::InvalidRequest,
                    format!("Unknown election type {other}"),
                ));
            }
        };
        let is_for_all = request.topic_partitions.is_none();
        let mut records = Vec::new();
        let mut response = ElectLeadersResponse::default();
        for (name, indexes) in self.partitions_to_elect(request) {
            let mut results = ReplicaElectionResult::default().with_topic(TopicName(text(name)));
            for index in indexes {
                let mut result = PartitionResult::default()
                    .with_partition_id(index)
                    .with_error_message(None);
                match self.elect_leader(name, index, election) {
                    Ok(record) => records.push(record),
                    // A request for all partitions leaves out those that need no election.
                    Err(error) if is_for_all && error.code == ErrorCode::ElectionNotNeeded => continue,
                    Err(error) => {
                        result.error_code = error.code.code();
                        result.error_message = error.message.map(text);
                    }
                }
                // The whole request fails once it has more elections than one batch may hold.
                check_batch_size(&records)?;
                results.partition_result.push(result);
            }
            response.replica_election_results.push(results);
        }
        Ok(ControllerResult::of(records, response))
    }

    /// The topics that the request names, or else all, each with the indexes of its partitions.
    fn partitions_to_elect<'a>(&'a self, request: &'a ElectLeadersRequest) -> Vec<(&'a str, Vec<i32>)> {
        match &request.topic_partitions {
            Some(topics) => topics
                .iter()
                .map(|topic| (topic.topic.as_str(), topic.partitions.clone()))
                .collect(),
            None => {
                let topics = self.image().topics.sorted_by_name().into_iter();
                topics
                    .map(|topic| (&*topic.name, topic.partitions.keys().copied().collect()))
                    .collect()
            }
        }
    }

    fn elect_leader(&self, name: &str, index: i32, election: Election) -> Result<VersionedRecord, ApiError> {
        let unknown = |message: String| Err(ApiError::new(ErrorCode::UnknownTopicOrPartition, message));
        let Some(topic) = self.image().topics.by_name(name) else {
            return unknown(format!("No such topic as {}", name_in_message(name)));
        };
        let Some(partition) = topic.partitions.get(&index) else {
            return unknown(format!("No such partition as {name}-{index}"));
        };
        let (is_satisfied, unavailable) = match election {
            Election::Preferred => (
                partition.has_preferred_leader(),
                ErrorCode::PreferredLeaderNotAvailable,
            ),
            Election::Handover | Election::Online | Election::Unclean => {
                (partition.has_leader(), ErrorCode::EligibleLeadersNotAvailable)
            }
        };
        if is_satisfied {
            return Err(with_default_message(ErrorCode::ElectionNotNeeded));
        }
        self.elect((topic, index, partition), election)
            .ok_or_else(|| match partition.replicas.first() {
                Some(id)
                    if election == Election::Preferred
                        && self.image().configs.in_maintenance().contains(id) =>
                {
                    ApiError::new(
                        unavailable,
                        format!("The preferred leader, broker {id}, is in maintenance."),
                    )
                }
                Some(id)
                    if election == Election::Preferred && self.image().configs.slow_broker() == Some(*id) =>
                {
                    ApiError::new(
                        unavailable,
                        format!("The preferred leader, broker {id}, has a slow disk."),
                    )
                }
                _ => with_default_message(unavailable),
            })
    }
}

/// Cuts off a name that is too long to be a topic's, because the response repeats it for every partition.
pub(super) fn name_in_message(name: &str) -> &str {
    const CHARS_MAX: usize = 256;
    match name.char_indices().nth(CHARS_MAX) {
        Some((end, _)) => &name[..end],
        None => name,
    }
}
