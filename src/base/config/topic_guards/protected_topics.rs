//! Reads `kavka.protected.topics`, and says which topics it names. Pure.
//!
//! Unlike with any other key, the cluster's default does not replace the file's value but adds to it. So no
//! request can lift what a file protects.

use std::collections::BTreeMap;

use super::{covers, entries_of, is_purged_by_streams};
use crate::KafkaConfig;
use crate::value::split_list;

pub const PROTECTED_TOPICS: &str = "kavka.protected.topics";

#[derive(Debug)]
pub struct ProtectedTopics {
    node_id: i32,
    of_file: Vec<String>,
    of_cluster: Vec<String>,
}

impl ProtectedTopics {
    /// `cluster_default` holds the stored default configs of all brokers.
    pub fn of(config: &KafkaConfig, cluster_default: Option<&BTreeMap<String, String>>) -> Self {
        Self {
            node_id: config.node_id,
            of_file: entries_in(config.file_properties()),
            of_cluster: cluster_default.map(entries_in).unwrap_or_default(),
        }
    }

    /// The lists as DescribeConfigs shows them for a broker.
    pub fn from_lists(node_id: i32, of_file: &str, of_cluster: &str) -> Self {
        Self {
            node_id,
            of_file: split_list(of_file),
            of_cluster: split_list(of_cluster),
        }
    }

    pub fn entries(&self) -> impl Iterator<Item = &String> {
        self.of_file.iter().chain(&self.of_cluster)
    }

    pub fn contains(&self, topic: &str) -> bool {
        self.entries().any(|entry| covers(entry, topic))
    }

    /// Kafka Streams keeps its repartition topics for ever and purges them itself, so a prefix that was meant
    /// for an application's other topics would fill the disks.
    pub fn forbids_deleting_records(&self, topic: &str) -> bool {
        match is_purged_by_streams(topic) {
            true => self.entries().any(|entry| entry == topic),
            false => self.contains(topic),
        }
    }

    /// The message for a client. `harm` completes the sentence "It cannot ...".
    pub fn refusal(&self, topic: &str, harm: &str) -> String {
        let in_file = format!(
            "in the properties file of node {} and of each other node that has it, and restart them",
            self.node_id
        );
        let in_cluster = "with `kavka configs --alter --entity-type brokers --entity-default`, whose --add-config \
            replaces the list, and whose --delete-config removes it";
        let mut ways = Vec::new();
        for (entries, place) in [(&self.of_cluster, in_cluster), (&self.of_file, &in_file)] {
            let covering = entries.iter().filter(|entry| covers(entry, topic));
            let covering = Vec::from_iter(covering.map(String::as_str)).join(" and ");
            if !covering.is_empty() {
                ways.push(format!("take {covering} out of {PROTECTED_TOPICS} {place}"));
            }
        }
        format!(
            "The topic {topic} is protected, so it cannot {harm}. To lift the protection, {}.",
            ways.join(". Also ")
        )
    }
}

fn entries_in(configs: &BTreeMap<String, String>) -> Vec<String> {
    configs
        .get(PROTECTED_TOPICS)
        .map_or_else(Vec::new, |list| entries_of(list))
}

#[cfg(test)]
mod protected_topics_test {
    use super::*;

    #[test]
    fn prefix_lets_streams_purge_but_a_name_does_not() {
        let file =
            KafkaConfig::development_with(&[(PROTECTED_TOPICS, "app-*, app-kept-repartition")]).unwrap();
        let list = ProtectedTopics::of(&file, None);
        for (topic, is_forbidden) in [
            ("app-counts-changelog", true),
            ("app-kept-repartition", true),
            ("app-counts-repartition", false),
            ("app-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-0000000014-topic", false),
            ("app-join-subscription-registration-topic", false),
        ] {
            assert!(list.contains(topic));
            assert_eq!(list.forbids_deleting_records(topic), is_forbidden, "{topic}");
        }
        assert!(!list.contains("app"));
    }

    #[test]
    fn entry_that_can_match_nothing_stops_the_start() {
        for list in ["*-orders", "a b", "a;b", "\"a\"", "a**"] {
            let error = KafkaConfig::development_with(&[(PROTECTED_TOPICS, list)]).unwrap_err();
            assert!(error.to_string().contains("or a prefix"), "{list}: {error}");
        }
    }
}
