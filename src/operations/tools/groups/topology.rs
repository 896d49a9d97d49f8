//! Shows the description of a topology as Kafka Streams' `Topology::describe` does. Pure.

use std::collections::{BTreeSet, HashMap};

use serde_json::{Value, json};

use kavka_protocol::messages::streams_group_describe_response::{
    TopologyDescription, TopologyDescriptionNode,
};
use kavka_shell::java_style::{joined, list};

// The values of `node_type`. Any other is taken for a sink.
const SOURCE: i8 = 1;
const PROCESSOR: i8 = 2;

type Names<'a> = BTreeSet<&'a str>;

pub(super) fn text(topology: &TopologyDescription) -> String {
    let mut text = "Topologies:\n".to_owned();
    for subtopology in &topology.subtopologies {
        let nodes = nodes_text(&Vec::from_iter(&subtopology.nodes));
        text += &format!(
            "   Sub-topology: {}\n{nodes}\n",
            subtopology.subtopology_id.as_str()
        );
    }
    // The global stores are numbered on from the subtopologies.
    for (id, store) in (topology.subtopologies.len()..).zip(&topology.global_stores) {
        let nodes = nodes_text(&[&store.source, &store.processor]);
        text += &format!("   Sub-topology: {id} for global store (will not generate tasks)\n{nodes}\n");
    }
    text
}

fn nodes_text(nodes: &[&TopologyDescriptionNode]) -> String {
    let mut predecessors = HashMap::<&str, Names>::new();
    for node in nodes {
        for successor in successors(node) {
            predecessors
                .entry(successor)
                .or_default()
                .insert(node.name.as_str());
        }
    }
    let edge = |arrow: &str, names: Option<&Names>| match names.filter(|names| !names.is_empty()) {
        Some(names) => format!("      {arrow} {}\n", joined(names, ", ")),
        None => format!("      {arrow} none\n"),
    };
    let texts = nodes.iter().map(|node| {
        let name = node.name.as_str();
        let (forth, back) = (
            edge("-->", Some(&successors(node))),
            edge("<--", predecessors.get(name)),
        );
        match node.node_type {
            SOURCE => format!("    Source: {name} (topics: {})\n{forth}", list(topics(node))),
            PROCESSOR => format!(
                "    Processor: {name} (stores: {})\n{forth}{back}",
                list(stores(node))
            ),
            _ => format!(
                "    Sink: {name} (topic: {})\n{back}",
                sink_topic(node).unwrap_or("null")
            ),
        }
    });
    joined(texts, "")
}

pub(super) fn json(topology: &TopologyDescription) -> Value {
    let subtopologies = topology.subtopologies.iter().map(|it| {
        json!({"id": it.subtopology_id.as_str(), "nodes": Vec::from_iter(it.nodes.iter().map(node_json))})
    });
    let stores = topology.global_stores.iter();
    let stores =
        stores.map(|it| json!({"source": node_json(&it.source), "processor": node_json(&it.processor)}));
    json!({"subtopologies": Vec::from_iter(subtopologies), "global_stores": Vec::from_iter(stores)})
}

fn node_json(node: &TopologyDescriptionNode) -> Value {
    let kind = match node.node_type {
        SOURCE => "source",
        PROCESSOR => "processor",
        _ => "sink",
    };
    json!({
        "name": node.name.as_str(),
        "type": kind,
        "source_topics": topics(node),
        "sink_topic": sink_topic(node),
        "stores": stores(node),
        "successors": successors(node),
    })
}

fn successors(node: &TopologyDescriptionNode) -> Names<'_> {
    node.successors.iter().map(|name| name.as_str()).collect()
}

fn topics(node: &TopologyDescriptionNode) -> Names<'_> {
    node.source_topics.iter().map(|name| name.as_str()).collect()
}

fn stores(node: &TopologyDescriptionNode) -> Names<'_> {
    node.stores.iter().map(|name| name.as_str()).collect()
}

fn sink_topic(node: &TopologyDescriptionNode) -> Option<&str> {
    node.sink_topic.as_ref().map(|name| name.as_str())
}

#[cfg(test)]
mod topology_test {
    use super::*;
    use kavka_cluster_client::{text as string, topic_name};
    use kavka_protocol::messages::streams_group_describe_response::{
        TopologyDescriptionGlobalStore, TopologyDescriptionSubtopology,
    };

    fn node(name: &str, node_type: i8, successors: &[&str]) -> TopologyDescriptionNode {
        TopologyDescriptionNode::default()
            .with_name(string(name))
            .with_node_type(node_type)
            .with_source_topics(vec![topic_name("u"), topic_name("t")])
            .with_successors(successors.iter().map(|name| string(name)).collect())
    }

    #[test]
    fn edges_are_shown_from_both_ends() {
        let nodes = vec![
            node("in", 1, &["out", "count"]),
            node("count", 2, &["out"]),
            node("out", 3, &[]),
        ];
        let subtopology = TopologyDescriptionSubtopology::default().with_subtopology_id(string("0"));
        let store = TopologyDescriptionGlobalStore::default().with_source(node("a", 1, &["b"]));
        let topology = TopologyDescription::default()
            .with_subtopologies(vec![subtopology.with_nodes(nodes)])
            .with_global_stores(vec![store.with_processor(node("b", 2, &[]))]);
        let expected = "Topologies:
   Sub-topology: 0
    Source: in (topics: [t, u])
      --> count, out
    Processor: count (stores: [])
      --> out
      <-- in
    Sink: out (topic: null)
      <-- count, in

   Sub-topology: 1 for global store (will not generate tasks)
    Source: a (topics: [t, u])
      --> b
    Processor: b (stores: [])
      --> none
      <-- a

";
        assert_eq!(text(&topology), expected);
        assert_eq!(
            json(&topology)["global_stores"][0]["source"]["successors"],
            json!(["b"])
        );
    }
}
