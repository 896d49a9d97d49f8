//! The topology of a streams group: what each subtopology reads and writes. Pure.
//!
//! Every joining member sends it, and the first one is stored. As in Kafka 4.4 it cannot change afterwards.

use std::collections::BTreeMap;

use crate::group::owned;
use kavka_protocol::StrBytes;
use kavka_protocol::messages::streams_group_heartbeat_request as request;
use kavka_protocol::records::group::{StreamsGroupTopologyValue, streams_group_topology_value as stored};

/// A repartition topic or a changelog. If it is missing, the coordinator asks for its creation.
#[derive(Debug, Clone, PartialEq)]
pub struct InternalTopic {
    pub name: StrBytes,
    /// 0 leaves the number to the coordinator.
    pub partitions: i32,
    /// 0 stands for the cluster's default.
    pub replication_factor: i16,
    pub configs: Vec<(StrBytes, StrBytes)>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Subtopology {
    pub source_topics: Vec<StrBytes>,
    pub(crate) repartition_sources: Vec<InternalTopic>,
    pub(crate) repartition_sinks: Vec<StrBytes>,
    pub(crate) changelogs: Vec<InternalTopic>,
    /// Each group lists topics that are joined, and so need equal partition counts. Its first list has
    /// indexes into `source_topics`, and its second indexes into `repartition_sources`.
    pub(crate) copartition_groups: Vec<(Vec<i16>, Vec<i16>)>,
}

impl Subtopology {
    pub(crate) fn inputs(&self) -> impl Iterator<Item = &StrBytes> {
        let repartitioned = self.repartition_sources.iter().map(|topic| &topic.name);
        self.source_topics.iter().chain(repartitioned)
    }

    pub fn internal_topics(&self) -> impl Iterator<Item = &InternalTopic> {
        self.repartition_sources.iter().chain(&self.changelogs)
    }
}

#[derive(Debug, Clone, PartialEq)]
pub struct StreamsTopology {
    pub epoch: i32,
    pub subtopologies: BTreeMap<StrBytes, Subtopology>,
    /// The topics that must exist, each with the id of the subtopology that reads it. Changelogs have none.
    pub topics: BTreeMap<StrBytes, Option<StrBytes>>,
}

impl StreamsTopology {
    pub(crate) fn from_record(value: &StreamsGroupTopologyValue) -> Self {
        let subtopologies = value.subtopologies.iter();
        let subtopologies: BTreeMap<StrBytes, Subtopology> = subtopologies
            .map(|stored| (owned(&stored.subtopology_id), subtopology_of(stored)))
            .collect();
        let mut topics = BTreeMap::new();
        for (id, subtopology) in &subtopologies {
            topics.extend(
                subtopology
                    .inputs()
                    .map(|topic| (topic.clone(), Some(id.clone()))),
            );
            for changelog in &subtopology.changelogs {
                // A source topic can also serve as a changelog. It then keeps its reader.
                topics.entry(changelog.name.clone()).or_insert(None);
            }
        }
        Self {
            epoch: value.epoch,
            subtopologies,
            topics,
        }
    }

    pub(crate) fn reader_of(&self, topic: &StrBytes) -> Option<&StrBytes> {
        self.topics.get(topic)?.as_ref()
    }
}

/// `owned` copies each string, so that the topology does not keep the record's buffer alive.
fn subtopology_of(stored: &stored::Subtopology) -> Subtopology {
    let internal = |topic: &stored::TopicInfo| InternalTopic {
        name: owned(&topic.name),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        configs: Vec::from_iter(
            topic
                .topic_configs
                .iter()
                .map(|config| (owned(&config.key), owned(&config.value))),
        ),
    };
    let groups = stored.copartition_groups.iter();
    let groups = groups.map(|group| {
        (
            group.source_topics.clone(),
            group.repartition_source_topics.clone(),
        )
    });
    Subtopology {
        source_topics: stored.source_topics.iter().map(owned).collect(),
        repartition_sources: stored.repartition_source_topics.iter().map(internal).collect(),
        repartition_sinks: stored.repartition_sink_topics.iter().map(owned).collect(),
        changelogs: stored.state_changelog_topics.iter().map(internal).collect(),
        copartition_groups: groups.collect(),
    }
}

/// Converts the topology of a heartbeat, field by field, into the record that stores it.
pub(crate) fn record_value_of(topology: &request::Topology) -> StreamsGroupTopologyValue {
    let config = |config: &request::KeyValue| stored::TopicConfig {
        key: config.key.clone(),
        value: config.value.clone(),
        ..Default::default()
    };
    let internal = |topic: &request::TopicInfo| stored::TopicInfo {
        name: topic.name.0.clone(),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        topic_configs: topic.topic_configs.iter().map(config).collect(),
        ..Default::default()
    };
    let group = |group: &request::CopartitionGroup| stored::CopartitionGroup {
        source_topics: group.source_topics.clone(),
        source_topic_regex: group.source_topic_regex.clone(),
        repartition_source_topics: group.repartition_source_topics.clone(),
        ..Default::default()
    };
    let subtopologies = topology.subtopologies.iter().map(|sent| stored::Subtopology {
        subtopology_id: sent.subtopology_id.clone(),
        source_topics: sent.source_topics.iter().map(|name| name.0.clone()).collect(),
        source_topic_regex: sent.source_topic_regex.clone(),
        state_changelog_topics: sent.state_changelog_topics.iter().map(internal).collect(),
        repartition_sink_topics: sent
            .repartition_sink_topics
            .iter()
            .map(|name| name.0.clone())
            .collect(),
        repartition_source_topics: sent.repartition_source_topics.iter().map(internal).collect(),
        copartition_groups: sent.copartition_groups.iter().map(group).collect(),
        ..Default::default()
    });
    StreamsGroupTopologyValue {
        epoch: topology.epoch,
        subtopologies: subtopologies.collect(),
        ..Default::default()
    }
}
