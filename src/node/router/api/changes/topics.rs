//! The changes of topics, of their records, and of the places of their replicas.

use super::configs::{known_first, shown_value};
use super::{codes_by, codes_by_topic, joined, merged_by_topic, on, partition_codes, value};
use crate::pipeline::auditing::{Audited, Deeds};
use kavka_activity::bounds::cut_name;
use kavka_activity::trail::DELETE_RECORDS;
use kavka_concepts::ConfigResourceType;
use kavka_concepts::activity::changes::ResourceKind::{Cluster, Topic};
use kavka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterReplicaLogDirsRequest, BrokerId, CreatePartitionsRequest,
    CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest, ElectLeadersRequest,
};

fn brokers(ids: &[BrokerId]) -> String {
    Vec::from_iter(ids.iter().map(|id| id.0.to_string())).join(":")
}

impl Audited for CreateTopicsRequest {
    fn report(&self, response: &Self::Response, deeds: &mut Deeds) {
        let codes = codes_by(response.topics.iter().map(|it| (&it.name, it.error_code)));
        for topic in self.topics.iter().filter(|_| !self.validate_only) {
            let layout = [
                value("partitions", topic.num_partitions),
                value("replication factor", topic.replication_factor),
                value(
                    "replicas",
                    joined(topic.assignments.iter().map(|it| brokers(&it.broker_ids))),
                ),
            ];
            let given = layout
                .into_iter()
                .filter(|(_, text)| !["", "-1"].contains(&text.as_str()));
            let configs = topic.configs.iter();
            let configs = configs.map(|it| {
                value(
                    &it.name,
                    shown_value(ConfigResourceType::Topic, &it.name, &it.value),
                )
            });
            deeds.add(
                "create topic",
                on(Topic, &topic.name),
                given.chain(known_first(ConfigResourceType::Topic, configs)),
                codes.get(&topic.name),
            );
        }
    }
}

impl Audited for DeleteTopicsRequest {
    fn report(&self, response: &Self::Response, deeds: &mut Deeds) {
        let results = || response.responses.iter();
        let by_name = codes_by(results().filter_map(|it| Some((it.name.as_ref()?, it.error_code))));
        let by_id = codes_by(results().map(|it| (it.topic_id, it.error_code)));
        let names = self.topics.iter().filter_map(|topic| topic.name.as_ref());
        for name in names.chain(&self.topic_names) {
            deeds.add("delete topic", on(Topic, name), [], by_name.get(name));
        }
        for topic in self.topics.iter().filter(|topic| topic.name.is_none()) {
            let name = deeds.topic_name("", topic.topic_id);
            deeds.add("delete topic", on(Topic, &name), [], by_id.get(&topic.topic_id));
        }
    }
}

impl Audited for CreatePartitionsRequest {
    fn report(&self, response: &Self::Response, deeds: &mut Deeds) {
        let codes = codes_by(response.results.iter().map(|it| (&it.name, it.error_code)));
        for topic in self.topics.iter().filter(|_| !self.validate_only) {
            let replicas = topic.assignments.iter().filter(|new| !new.is_empty());
            let replicas =
                replicas.map(|new| value("replicas", joined(new.iter().map(|it| brokers(&it.broker_ids)))));
            let values = [value("partitions", topic.count)].into_iter().chain(replicas);
            deeds.add(
                "add partitions",
                on(Topic, &topic.name),
                values,
                codes.get(&topic.name),
            );
        }
    }
}

impl Audited for DeleteRecordsRequest {
    fn report(&self, response: &Self::Response, deeds: &mut Deeds) {
        let codes = partition_codes!(response.topics, name);
        let topics = self
            .topics
            .iter()
            .map(|it| (it.name.as_str(), it.partitions.iter()));
        for (name, partitions) in merged_by_topic(topics) {
            let partitions = partitions.iter().map(|it| match it.offset {
                -1 => (it.partition_index, "all".to_owned()),
                offset => (it.partition_index, format!("before {offset}")),
            });
            deeds.add_partitions(DELETE_RECORDS, on(Topic, name), partitions, &codes);
        }
    }
}

impl Audited for AlterPartitionReassignmentsRequest {
    fn report(&self, response: &Self::Response, deeds: &mut Deeds) {
        deeds.overall_code = response.error_code;
        let codes = partition_codes!(response.responses, name);
        for topic in &self.topics {
            let partitions = topic.partitions.iter();
            let partitions = partitions.map(|it| {
                (
                    it.partition_index,
                    it.replicas.as_deref().map_or("cancel".to_owned(), brokers),
                )
            });
            deeds.add_partitions("reassign partitions", on(Topic, &topic.name), partitions, &codes);
        }
    }
}

impl Audited for AlterReplicaLogDirsRequest {
    fn report(&self, response: &Self::Response, deeds: &mut Deeds) {
        let codes = partition_codes!(response.results, topic_name);
        for dir in &self.dirs {
            let path = cut_name(&dir.path);
            for topic in &dir.topics {
                let partitions = topic.partitions.iter().map(|index| (*index, &*path));
                deeds.add_partitions("move logs", on(Topic, &topic.name), partitions, &codes);
            }
        }
    }
}

impl Audited for ElectLeadersRequest {
    fn report(&self, response: &Self::Response, deeds: &mut Deeds) {
        const ACTION: &str = "elect leaders";
        deeds.overall_code = response.error_code;
        let election = if self.election_type == 0 {
            "preferred"
        } else {
            "unclean"
        };
        let results = &response.replica_election_results;
        let codes = codes_by_topic(results.iter().map(|topic| {
            let partitions = topic.partition_result.iter();
            (
                topic.topic.as_str(),
                partitions.map(|it| (it.partition_id, it.error_code)),
            )
        }));
        for topic in self.topic_partitions.iter().flatten() {
            let partitions = topic.partitions.iter().map(|index| (*index, election));
            deeds.add_partitions(ACTION, on(Topic, &topic.topic), partitions, &codes);
        }
        // For an election in all partitions, the response names those that have needed one.
        if self.topic_partitions.is_none() {
            deeds.add(
                ACTION,
                on(Cluster, ""),
                [value("all partitions", election)],
                Some(&0),
            );
            for topic in results {
                let partitions = topic
                    .partition_result
                    .iter()
                    .map(|it| (it.partition_id, election));
                deeds.add_partitions(ACTION, on(Topic, &topic.topic), partitions, &codes);
            }
        }
    }
}
