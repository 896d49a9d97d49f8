//! `--generate` proposes the places that the controller would choose if the topics were new.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::json;

use super::placement;
use super::plan::{self, Assignment, LogDirs};
use crate::partitions::broker_list;
use crate::partitions::json_file::{JsonFile, duplicates};
use kavka_cluster_client::admin::reassignments::Reassignment;
use kavka_cluster_client::{Cluster, Node};
use kavka_concepts::TopicPartition;
use kavka_concepts::placement::{UsableBroker, place};
use kavka_shell::java_style::{list, sort_by_partition_hash};
use kavka_shell::{Call, ToolError, ToolResult, fail, say};

const MOVES_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn generate(call: &Call, cluster: &Cluster) -> ToolResult {
    let path = call.flags.required("topics-to-move-json-file")?;
    let ids = broker_list(call.flags.required("broker-list")?)?;
    let repeated = duplicates(&ids);
    if !repeated.is_empty() {
        fail!("Broker list contains duplicate entries: {}", list(repeated));
    }
    let file = JsonFile::read(path, &call.out)?;
    let topics = topics(call, &file)?;
    let under_way = moves_under_way_or_warn(call, cluster).await;
    // A moving partition lists both its old and its new brokers. The current assignment is printed as it was
    // before the moves, to serve as a rollback plan. The proposal starts from the one after the moves.
    let listed = placement::assignment_of(cluster, topics).await?;
    let current = placement::before_moves(call, &listed, &under_way);
    let running = cluster.nodes().await?;
    let log_dirs = placement::log_dirs_of(call, cluster, &current, &running).await?;
    for id in ids.iter().filter(|id| running.iter().all(|node| node.id != **id)) {
        call.out.note(&format!(
            "Warning: Broker {id} is not running, so it gets no replicas."
        ));
    }
    let uses_racks = !call.flags.has("disable-rack-aware");
    let brokers = usable_brokers(&running, &ids, uses_racks)?;
    let settled = placement::after_moves(&listed, &under_way);
    let proposed = propose(&settled, &brokers, &mut fastrand::Rng::new())?;
    if call.out.is_json() {
        call.out.json(&json!({
            "current": plan::to_json(&current, &log_dirs),
            "proposed": plan::to_json(&proposed, &LogDirs::new()),
        }));
        return Ok(());
    }
    say!(
        call,
        "Current partition replica assignment\n{}\n",
        plan::to_text(&current, &log_dirs)
    );
    say!(call, "Proposed partition reassignment configuration");
    say!(call, "{}", plan::to_text(&proposed, &LogDirs::new()));
    Ok(())
}

/// Kafka's tool does not ask for the moves, so a plan must need neither the right to see them nor a quorum.
/// A failure therefore gives only a warning and no moves.
async fn moves_under_way_or_warn(call: &Call, cluster: &Cluster) -> BTreeMap<TopicPartition, Reassignment> {
    let impatient = cluster.with_timeouts(MOVES_TIMEOUT, MOVES_TIMEOUT);
    match impatient.list_reassignments().await {
        Ok(under_way) => under_way,
        Err(error) => {
            call.out.warn(&format!(
                "The plan does not know of moves that are under way: {error}"
            ));
            BTreeMap::new()
        }
    }
}

fn topics<'a>(call: &Call, file: &'a JsonFile) -> ToolResult<BTreeSet<&'a str>> {
    let topics = match file.root_of_version_1()?.field("topics") {
        Ok(entries) => entries.each(|entry| entry.field("topic")?.text())?,
        Err(missing) => {
            call.out.note(&format!("Warning: {missing}"));
            Vec::new()
        }
    };
    let repeated = duplicates(&topics);
    if !repeated.is_empty() {
        fail!(
            "List of topics to reassign contains duplicate entries: {}",
            list(repeated)
        );
    }
    Ok(topics.into_iter().collect())
}

fn usable_brokers(running: &[Node], ids: &[i32], uses_racks: bool) -> ToolResult<Vec<UsableBroker>> {
    let chosen = running.iter().filter(|node| ids.contains(&node.id));
    let brokers: Vec<UsableBroker> = chosen
        .map(|node| UsableBroker {
            id: node.id,
            rack: if uses_racks {
                node.rack.as_deref().map(Into::into)
            } else {
                None
            },
            fenced: false,
        })
        .collect();
    let in_racks = brokers.iter().filter(|broker| broker.rack.is_some()).count();
    if in_racks != 0 && in_racks != brokers.len() {
        fail!(
            "Not all brokers have rack information. Add --disable-rack-aware in command line to make replica \
             assignment without rack information."
        );
    }
    Ok(brokers)
}

fn propose(
    current: &Assignment,
    brokers: &[UsableBroker],
    random: &mut fastrand::Rng,
) -> ToolResult<Assignment> {
    // The partitions of a topic may differ in their replication factor. As in Kafka's tool, the whole topic
    // then gets the factor of the partition that comes first in a Java `HashMap`.
    let mut partitions: Vec<_> = current.iter().collect();
    sort_by_partition_hash(&mut partitions, |(partition, _)| partition);
    let mut topics = BTreeMap::new();
    for (partition, replicas) in partitions {
        let (count, _factor) = topics.entry(&partition.topic).or_insert((0, replicas.len()));
        *count += 1;
    }
    let mut proposed = Assignment::new();
    for (topic, (count, factor)) in topics {
        let factor = i16::try_from(factor).unwrap_or(i16::MAX);
        let placed = place(brokers, count, factor, random).map_err(ToolError::Failed)?;
        for (index, replicas) in (0..).zip(placed) {
            proposed.insert(TopicPartition::new(topic.clone(), index), replicas);
        }
    }
    Ok(proposed)
}

#[cfg(test)]
mod generate_test {
    use super::*;
    use kavka_client::Address;

    fn nodes() -> Vec<Node> {
        let racks = [Some("a"), Some("a"), Some("b"), Some("b"), None];
        let node = |(id, rack): (i32, Option<&str>)| Node {
            id,
            address: Address::new("localhost", 1),
            rack: rack.map(str::to_owned),
        };
        (1..).zip(racks).map(node).collect()
    }

    #[test]
    fn each_partition_is_spread_over_the_racks() {
        let current = (0..8)
            .map(|index| (TopicPartition::new("t", index), vec![1, 2]))
            .collect();
        let brokers = usable_brokers(&nodes(), &[1, 2, 3, 4], true).unwrap();
        let proposed = propose(&current, &brokers, &mut fastrand::Rng::with_seed(1)).unwrap();
        assert!(proposed.keys().eq(current.keys()));
        for replicas in proposed.values() {
            assert!(
                matches!(replicas[..], [1 | 2, 3 | 4] | [3 | 4, 1 | 2]),
                "{replicas:?}"
            );
        }
    }

    #[test]
    fn a_broker_without_a_rack_is_refused_unless_racks_are_ignored() {
        assert!(usable_brokers(&nodes(), &[1, 5], true).is_err());
        assert_eq!(usable_brokers(&nodes(), &[1, 5], false).unwrap().len(), 2);
    }
}
