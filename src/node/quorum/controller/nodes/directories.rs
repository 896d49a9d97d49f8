//! AssignReplicasToDirs: a broker reports which log directory holds each of its replicas (KIP-858).
//!
//! Pure. With this, a failed directory affects only its own partitions. A replica that is assigned to an
//! offline or lost directory leaves the ISR at once, which is how a leader hands a partition over.

use crate::partitions::elections::BrokerChange;
use crate::state::{ControllerResult, ControllerState};
use kavka_io::switches::{Rule, is_off};
use kavka_protocol::messages::assign_replicas_to_dirs_response::{DirectoryData, PartitionData, TopicData};
use kavka_protocol::messages::{AssignReplicasToDirsRequest, AssignReplicasToDirsResponse};
use kavka_protocol::{ApiError, ErrorCode};

impl ControllerState {
    pub fn assign_replicas_to_dirs(
        &self,
        request: &AssignReplicasToDirsRequest,
    ) -> Result<ControllerResult<AssignReplicasToDirsResponse>, ApiError> {
        if !self.metadata_version().is_directory_assignment_supported() {
            return Err(ApiError::new(
                ErrorCode::UnsupportedVersion,
                "Directory assignment is not supported yet.",
            ));
        }
        let broker = self.check_broker_epoch(request.broker_id.0, request.broker_epoch)?;
        let mut records = Vec::new();
        let (mut offline, mut leaderless) = (Vec::new(), Vec::new());
        // Adds the record with the directory of one replica. If its partition may need another leader or ISR,
        // it goes into `offline` or `leaderless`, which are dealt with at the end.
        let mut assign = |topic_id, index, directory| {
            let topic = self
                .image()
                .topics
                .by_id(topic_id)
                .ok_or(ErrorCode::UnknownTopicId)?;
            let partition = topic
                .partitions
                .get(&index)
                .ok_or(ErrorCode::UnknownTopicOrPartition)?;
            if !partition.replicas.contains(&broker.id) {
                return Err(ErrorCode::NotLeaderOrFollower);
            }
            let found = (&**topic, index, &**partition);
            let built = self.change_partition(found, BrokerChange::None, |builder| {
                builder.directory(broker.id, directory)
            });
            records.extend(built.map(|(record, version)| (record.into(), version)));
            // Right after a raise of `metadata.version`, the registration lists no directories yet.
            let is_online = match is_off(Rule::AssignDirectoriesWhenKnown) {
                false => broker.may_serve_from(directory),
                true => broker.has_online_directory(directory),
            };
            if !is_online {
                offline.push(found);
            } else if !partition.has_leader() {
                leaderless.push(found);
            }
            Ok(())
        };
        let mut response = AssignReplicasToDirsResponse::default();
        for directory in &request.directories {
            let mut of_directory = DirectoryData::default().with_id(directory.id);
            for topic in &directory.topics {
                let mut of_topic = TopicData::default().with_topic_id(topic.topic_id);
                for partition in &topic.partitions {
                    let outcome = assign(topic.topic_id, partition.partition_index, directory.id);
                    let result = PartitionData::default()
                        .with_partition_index(partition.partition_index)
                        .with_error_code(outcome.err().map_or(0, ErrorCode::code));
                    of_topic.partitions.push(result);
                }
                of_directory.topics.push(of_topic);
            }
            response.directories.push(of_directory);
        }
        self.leader_and_isr_updates(BrokerChange::Leaves(broker.id), offline, &mut records);
        // A replica that is back in an online directory may be the only one that can lead.
        self.leader_and_isr_updates(BrokerChange::None, leaderless, &mut records);
        Ok(ControllerResult::of(records, response))
    }
}

#[cfg(test)]
#[path = "directories_test.rs"]
mod directories_test;
