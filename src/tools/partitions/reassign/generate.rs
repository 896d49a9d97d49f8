//! `--generate` proposes the places that the controller would choose if the topics were new.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::json;

use super::placement;
use super::plan::{self, Assignment, LogDirs};
use crate::cluster_client::{Cluster, Node};
use crate::common::TopicPartition;
use crate::common::placement::{UsableBroker, place};
use crate::tools::partitions::broker_list;
use crate::tools::partitions::json_file::{JsonFile, duplicates};
use crate::tools::shell::java_style::{list, sort_by_partition_hash};
use crate::tools::shell::{Call, ToolError, ToolResult};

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
    // Kafka's tool does not ask for the moves, so a plan needs neither the right to see them nor a quorum.
    let under_way = cluster
        .with_timeouts(MOVES_TIMEOUT, MOVES_TIMEOUT)
        .list_reassignments()
        .await
        .unwrap_or_else(|error| {
            call.out.note(&format!(
                "Warning: The plan does not know of moves that are under way: {error}"
            ));
            BTreeMap::new()
        });
    let listed = placement::assignment_of(cluster, topics).await?;
    let current = placement::before_moves(call, &listed, &under_way);
    let running = cluster.nodes().await?;
    let log_dirs = placement::log_dirs_of(call, cluster, &current, &running).await?;
    for id in ids.iter().filter(|id| running.iter().all(|node| node.id != **id)) {
        call.out.note(&format!(
            "Warning: Broker {id} is not running, so it gets no replicas."
        ));
    }
    let brokers = usable_brokers(&running, &ids, !call.flags.has("disable-rack-aware"))?;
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
            rack: node.rack.as_deref().filter(|_| uses_racks).map(Into::into),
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
    // Java's order decides the replication factor of a topic whose partitions differ in it: the first counts.
    let mut partitions: Vec<_> = current.iter().collect();
    sort_by_partition_hash(&mut partitions, |(partition, _)| partition);
    let mut topics = BTreeMap::new();
    for (partition, replicas) in partitions {
        let (count, _) = topics.entry(&partition.topic).or_insert((0, replicas.len()));
        *count += 1;
    }
    let mut proposed = Assignment::new();
    for (topic, (count, factor)) in topics {
        let factor = i16::try_from(factor).unwrap_or(i16::MAX);
        let placed = place(brokers, count, factor, random).map_err(ToolError::Failed)?;
        proposed.extend(
            (0..)
                .map(|index| TopicPartition::new(topic.clone(), index))
                .zip(placed),
        );
    }
    Ok(proposed)
}

#[cfg(test)]
mod generate_test {
    use super::*;
    use crate::client::Address;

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
