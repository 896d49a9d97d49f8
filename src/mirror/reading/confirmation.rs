//! Gets metadata that has all the topics and leaders which three brokers, the witnesses, know of.
//!
//! A broker that is cut off from its controller still answers. It then lacks the new topics, and names itself
//! as a leader after it was deposed, with log ends that are too low.
//!
//! The witnesses are asked first. So a topic that is created meanwhile is no disagreement, and for one that
//! is deleted meanwhile, a second question to the witness settles it.
//!
//! A client stays with one broker, and would stay with one that is cut off. So after a disagreement it turns
//! to the other broker, unless that is the one which has missed an election.

use futures_util::future::{join_all, try_join_all};
use tokio::time::timeout;

use super::{id_of, is_deleted, is_still_shown};
use crate::settings::Selection;
use kavka_client::Address;
use kavka_cluster_client::{Cluster, ClusterError, ClusterResult, Metadata, Node, Partition, Topic};
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_protocol::internal_topics::GROUP_METADATA_TOPIC;

/// Asking all would cost a large cluster its whole metadata for each broker, every few seconds.
const WITNESSES: usize = 3;

/// A disagreement on the chosen topics or on the coordinators is the error `LeaderNotAvailable`.
pub(crate) async fn confirmed_metadata(cluster: &Cluster, selection: &Selection) -> ClusterResult<Metadata> {
    let witnesses = choose_witnesses(cluster).await?;
    let client_of = |broker: &Node| cluster.only_at(broker.address.clone());
    let views = Box::pin(ask_for_all_topics(cluster, &witnesses)).await?;
    let unlisted = match witnesses.len() < WITNESSES && views.iter().any(lacks_brokers) {
        true => Box::pin(ask_unlisted_brokers(cluster, &witnesses)).await,
        false => Vec::new(),
    };
    let metadata = cluster.metadata(None).await?;
    check_elections(cluster, &metadata, unlisted)?;
    let is_compared = |name: &str| name == GROUP_METADATA_TOPIC || selection.has_topic(name);
    let checks = witnesses.iter().zip(&views).map(async |(broker, view)| {
        let compared = view.known_topics().filter(|(name, _)| is_compared(name));
        let disputed = Vec::from_iter(compared.filter(|(name, topic)| !covers(&metadata, name, topic)));
        if disputed.is_empty() {
            return Ok(());
        }
        let names = Vec::from_iter(disputed.iter().map(|(name, _)| *name));
        let later = client_of(broker).metadata(Some(&names)).await?;
        let exists =
            |name, topic| !is_deleted(&later, name, &id_of(topic)) || is_still_shown(&metadata, name, topic);
        match disputed.into_iter().find(|(name, topic)| exists(name, topic)) {
            None => Ok(()),
            Some((name, _)) => {
                if missed_election(view, &metadata).is_none() {
                    cluster.prefer(broker.address.clone());
                }
                let text = format!(
                    "Broker {} and another disagree on the partitions or leaders of {name}.",
                    broker.id
                );
                Err(ClusterError::api(ErrorCode::LeaderNotAvailable, text))
            }
        }
    });
    try_join_all(checks).await?;
    Ok(metadata)
}

/// A cut-off broker keeps listing one that has died, so the client must turn from it even if this fails.
async fn ask_for_all_topics(cluster: &Cluster, brokers: &[Node]) -> ClusterResult<Vec<Metadata>> {
    let ask = async |it: &Node| cluster.only_at(it.address.clone()).metadata(None).await;
    let views = join_all(brokers.iter().map(ask)).await;
    let is_ahead = |view| {
        views
            .iter()
            .flatten()
            .any(|other| missed_election(other, view).is_some())
    };
    if views.iter().any(Result::is_err)
        && let Some(index) = views.iter().position(|it| it.as_ref().is_ok_and(is_ahead))
    {
        cluster.prefer(brokers[index].address.clone());
    }
    views.into_iter().collect()
}

pub(super) async fn choose_witnesses(cluster: &Cluster) -> ClusterResult<Vec<Node>> {
    Ok(fastrand::choose_multiple(cluster.nodes().await?, WITNESSES))
}

/// Fails if the `listed` brokers are so few that they may all be cut off, and another broker shows that.
pub(super) async fn check_not_cut_off(cluster: &Cluster, listed: &[Node]) -> ClusterResult<()> {
    let Some(broker) = listed.first().filter(|_| listed.len() < WITNESSES) else {
        return Ok(());
    };
    let metadata = cluster.only_at(broker.address.clone()).metadata(None).await?;
    if !lacks_brokers(&metadata) {
        return Ok(());
    }
    check_elections(cluster, &metadata, ask_unlisted_brokers(cluster, listed).await)
}

fn check_elections(
    cluster: &Cluster,
    metadata: &Metadata,
    unlisted: Vec<(Address, Metadata)>,
) -> ClusterResult<()> {
    for (address, view) in unlisted {
        if let Some(name) = missed_election(metadata, &view) {
            let text = format!("The broker at {address} knows of a newer leader of {name} than the others.");
            cluster.prefer(address);
            return Err(ClusterError::api(ErrorCode::LeaderNotAvailable, text));
        }
    }
    Ok(())
}

fn lacks_brokers(metadata: &Metadata) -> bool {
    let partitions = metadata.known_topics().flat_map(|(_, it)| &it.partitions);
    partitions
        .flat_map(|it| &it.replicas)
        .any(|id| metadata.brokers.iter().all(|it| it.id != *id))
}

/// A broker that was cut off while the others were down lists only itself, and would be its own witness. So
/// this asks the other bootstrap servers. They may still be down or lag, so only a later election counts.
async fn ask_unlisted_brokers(cluster: &Cluster, listed: &[Node]) -> Vec<(Address, Metadata)> {
    let settings = cluster.settings();
    let unlisted = settings
        .bootstrap
        .iter()
        .filter(|address| listed.iter().all(|it| it.address != **address));
    let views = unlisted.map(async |address| {
        let client = cluster.only_at(address.clone()).without_delay_reports();
        let view = timeout(settings.request_timeout / 10, client.metadata(None)).await;
        Some((address.clone(), view.ok()?.ok()?))
    });
    join_all(views).await.into_iter().flatten().collect()
}

/// Names a topic of which `other` shows a later election than `metadata` does.
fn missed_election<'m>(metadata: &Metadata, other: &'m Metadata) -> Option<&'m str> {
    let mut topics = other.known_topics();
    topics.find_map(|(name, seen)| has_missed_election(metadata, name, seen).then_some(name))
}

fn has_missed_election(metadata: &Metadata, name: &str, seen: &Topic) -> bool {
    metadata.topic(name).is_ok_and(|topic| {
        let mut pairs = topic.partitions.iter().zip(&seen.partitions);
        topic.id == seen.id && pairs.any(|(known, seen)| known.leader_epoch < seen.leader_epoch)
    })
}

/// The `later` metadata comes from one broker, which may have missed an election that `confirmed` shows.
pub(crate) fn newest_epoch(name: &TopicPartition, confirmed: &Topic, later: &Metadata) -> ClusterResult<i32> {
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
        assert!(lacks_brokers(&metadata));
        assert!(has_missed_election(&metadata, "orders", &topic(7, 2, 2)));
        assert!(
            !has_missed_election(&metadata, "orders", &topic(7, 2, 0)),
            "it lags"
        );
        assert!(
            !has_missed_election(&metadata, "orders", &topic(8, 2, 2)),
            "another topic"
        );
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
