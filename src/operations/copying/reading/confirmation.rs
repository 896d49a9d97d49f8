//! Gets metadata that has all the topics and leaders which the witnesses know of.
//!
//! The witnesses are asked first. So a topic that is created meanwhile is no disagreement, and for one that
//! is deleted meanwhile, a second question to the witness settles it.

use futures_util::future::try_join_all;

use super::witnesses::{self, disagreement, list_of};
use super::{id_of, is_deleted, is_still_shown};
use crate::selection::Selection;
use kavka_cluster_client::mirror_state::STATE_TOPIC;
use kavka_cluster_client::{Cluster, ClusterResult, Metadata, Partition, Topic};
use kavka_concepts::TopicPartition;
use kavka_protocol::internal_topics::GROUP_METADATA_TOPIC;

/// It needs an answer from each listed broker, because a silent one may be the only one that is not cut off.
/// A disagreement on the chosen topics, the coordinators or the state is the error `LeaderNotAvailable`.
pub async fn confirmed_metadata(cluster: &Cluster, selection: &Selection) -> ClusterResult<Metadata> {
    let listed = cluster.nodes().await?;
    let mut addresses = witnesses::choose_some(&listed);
    addresses.extend(Box::pin(witnesses::find_further(cluster, &listed, &addresses)).await?);
    let (metadata, witnesses) = Box::pin(witnesses::ask(cluster, addresses)).await?;
    if let Some((_, address)) = list_of(&metadata.brokers).difference(&list_of(&listed)).next() {
        return Err(disagreement(format!(
            "The broker at {address} has appeared while the others were compared."
        )));
    }
    let is_compared =
        |name: &str| [GROUP_METADATA_TOPIC, STATE_TOPIC].contains(&name) || selection.has_topic(name);
    let checks = witnesses.iter().map(async |witness| {
        let compared = witness.view.known_topics().filter(|(name, _)| is_compared(name));
        let disputed = Vec::from_iter(compared.filter(|(name, topic)| !covers(&metadata, name, topic)));
        if disputed.is_empty() {
            return Ok(());
        }
        let (address, names) = (&witness.address, Vec::from_iter(disputed.iter().map(|(name, _)| *name)));
        let later = cluster.only_at(address.clone()).metadata(Some(&names)).await?;
        let exists =
            |name, topic| !is_deleted(&later, name, &id_of(topic)) || is_still_shown(&metadata, name, topic);
        let Some((name, _)) = disputed.into_iter().find(|(name, topic)| exists(name, topic)) else {
            return Ok(());
        };
        if witness.is_listed_in(&metadata) && !witness.is_behind_any(&witnesses) {
            witnesses::turn_to(cluster, address).await?;
        }
        Err(disagreement(format!(
            "The broker at {address} and another disagree on the partitions or leaders of {name}. One of them \
             may be cut off from the controller."
        )))
    });
    try_join_all(checks).await?;
    Ok(metadata)
}

/// The `later` metadata comes from one broker, which may have missed an election that `confirmed` shows.
pub fn newest_epoch(name: &TopicPartition, confirmed: &Topic, later: &Metadata) -> ClusterResult<i32> {
    let known = confirmed
        .partitions
        .get(name.partition as usize)
        .map_or(-1, |it| it.leader_epoch);
    Ok(later.partition(name)?.leader_epoch.max(known))
}

/// True if `metadata` has each partition that a witness has `seen`, under the same leader.
fn covers(metadata: &Metadata, name: &str, seen: &Topic) -> bool {
    metadata.topic(name).is_ok_and(|topic| {
        let mut pairs = topic.partitions.iter().zip(&seen.partitions);
        topic.id == seen.id
            && topic.partitions.len() >= seen.partitions.len()
            && pairs.all(|(one, other)| views_agree(one, other))
    })
}

/// False if one of two brokers may have missed an election.
///
/// With some vendors, any broker serves any partition, and the leader in an answer only spreads the load.
/// Kafka never has two leaders in one epoch. Without epochs, its former leader is still among the replicas.
fn views_agree(one: &Partition, other: &Partition) -> bool {
    let share_replicas = one.replicas.iter().any(|it| other.replicas.contains(it));
    let had_no_election =
        one.leader_epoch == other.leader_epoch && (one.leader_epoch >= 0 || !share_replicas);
    one.leader == other.leader || (one.leader.is_some() && other.leader.is_some() && had_no_election)
}

#[cfg(test)]
mod confirmation_test {
    use super::*;

    fn view(leader: Option<i32>, leader_epoch: i32, replicas: &[i32]) -> Partition {
        Partition {
            index: 0,
            leader,
            leader_epoch,
            replicas: replicas.to_vec(),
            isr: Vec::new(),
            offline_replicas: Vec::new(),
        }
    }

    #[test]
    fn metadata_may_have_more_than_a_witness_but_not_less() {
        let topic = |id, count, leader| Topic {
            id: uuid::Uuid::from_u128(id),
            is_internal: false,
            partitions: vec![view(Some(leader), leader, &[1, 2]); count],
        };
        let metadata = Metadata {
            brokers: Vec::new(),
            topics: [("orders".to_owned(), Ok(topic(7, 2, 1)))].into(),
        };
        let has_missed_election = |seen| {
            let witness = witnesses::Witness {
                address: kavka_client::Address::new("host", 9092),
                view: Metadata {
                    brokers: Vec::new(),
                    topics: [("orders".to_owned(), Ok(seen))].into(),
                },
            };
            witness.is_ahead_of(&metadata)
        };
        assert!(has_missed_election(topic(7, 2, 2)));
        assert!(!has_missed_election(topic(7, 2, 0)), "it lags");
        assert!(!has_missed_election(topic(8, 2, 2)), "another topic");
        assert!(covers(&metadata, "orders", &topic(7, 2, 1)));
        assert!(covers(&metadata, "orders", &topic(7, 1, 1)));
        assert!(!covers(&metadata, "orders", &topic(7, 3, 1)), "more partitions");
        assert!(!covers(&metadata, "orders", &topic(7, 2, 2)), "an election");
        assert!(!covers(&metadata, "orders", &topic(8, 2, 1)), "recreated");
        assert!(!covers(&metadata, "payments", &topic(8, 2, 1)), "new");
    }

    #[test]
    fn lagging_broker_cannot_lower_a_confirmed_epoch() {
        let topic = |epoch| Topic {
            id: uuid::Uuid::nil(),
            is_internal: false,
            partitions: vec![view(Some(1), epoch, &[1])],
        };
        for (confirmed, later) in [(2, 1), (1, 2)] {
            let later = Metadata {
                brokers: Vec::new(),
                topics: [("orders".to_owned(), Ok(topic(later)))].into(),
            };
            assert_eq!(
                newest_epoch(&TopicPartition::new("orders", 0), &topic(confirmed), &later),
                Ok(2)
            );
        }
    }

    #[test]
    fn leaders_may_differ_by_broker_unless_there_was_an_election() {
        assert!(views_agree(
            &view(Some(1), 0, &[1, 2]),
            &view(Some(2), 0, &[1, 2])
        ));
        assert!(views_agree(&view(Some(1), -1, &[1]), &view(Some(2), -1, &[2])));
        assert!(!views_agree(&view(Some(1), 0, &[1]), &view(Some(2), 1, &[2])));
        assert!(!views_agree(
            &view(Some(1), -1, &[1, 2]),
            &view(Some(2), -1, &[1, 2])
        ));
        assert!(!views_agree(&view(Some(1), 0, &[1]), &view(None, 0, &[1])));
    }
}
