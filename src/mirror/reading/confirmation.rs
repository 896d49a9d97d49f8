//! Gets metadata that has all the topics and leaders which three brokers, the witnesses, know of.
//!
//! A broker that is cut off from its controller still answers. It then lacks the new topics, and names itself
//! as a leader after it was deposed, with log ends that are too low.
//!
//! The witnesses are asked first. So a topic that is created meanwhile is no disagreement, and for one that
//! is deleted meanwhile, a second question to the witness settles it.
//!
//! A client stays with one broker, and would stay with one that is cut off. So it turns to a witness that
//! knows more, or that disagrees with it, unless that witness is fenced or has missed an election.

use futures_util::future::{join_all, try_join_all};
use tokio::time::timeout;

use super::{id_of, is_deleted, is_still_shown};
use crate::settings::Selection;
use kavka_client::Address;
use kavka_cluster_client::mirror_state::STATE_TOPIC;
use kavka_cluster_client::{Cluster, ClusterError, ClusterResult, Metadata, Node, Partition, Topic};
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_protocol::internal_topics::GROUP_METADATA_TOPIC;

/// Asking all would cost a large cluster its whole metadata for each broker, every few seconds.
const WITNESSES: usize = 3;

/// A disagreement on the chosen topics, the coordinators or the state is the error `LeaderNotAvailable`.
pub(crate) async fn confirmed_metadata(cluster: &Cluster, selection: &Selection) -> ClusterResult<Metadata> {
    let listed = cluster.nodes().await?;
    let witnesses = choose_witnesses(&listed);
    let client_of = |broker: &Node| cluster.only_at(broker.address.clone());
    let answers = join_all(
        witnesses
            .iter()
            .map(async |it| client_of(it).metadata(None).await),
    )
    .await;
    // A cut-off broker keeps listing one that has died, so this comes before any error.
    if let Some(index) = best_informed(&listed, &answers) {
        cluster.prefer(witnesses[index].address.clone());
    }
    let views = answers.into_iter().collect::<ClusterResult<Vec<_>>>()?;
    let unlisted = match witnesses.len() < WITNESSES && views.iter().any(lacks_brokers) {
        true => Box::pin(ask_unlisted_brokers(cluster, &witnesses)).await,
        false => Vec::new(),
    };
    let metadata = cluster.metadata(None).await?;
    check_elections(cluster, &metadata, unlisted)?;
    let is_compared =
        |name: &str| [GROUP_METADATA_TOPIC, STATE_TOPIC].contains(&name) || selection.has_topic(name);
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
                let is_listed = metadata.brokers.iter().any(|it| it.id == broker.id);
                if is_listed && missed_election(view, &metadata).is_none() {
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

/// Finds a witness that knows more than a cut-off broker would: a later election, or that one of the `listed`
/// brokers is fenced. The answer of one that has missed an election never counts.
fn best_informed(listed: &[Node], answers: &[ClusterResult<Metadata>]) -> Option<usize> {
    let views = || answers.iter().flatten();
    let knows_more = |view: &Metadata| {
        let is_ahead = views().any(|other| missed_election(other, view).is_some());
        let is_behind = views().any(|other| missed_election(view, other).is_some());
        let lacks_broker = listed
            .iter()
            .any(|it| view.brokers.iter().all(|other| other.id != it.id));
        !is_behind && (is_ahead || lacks_broker)
    };
    answers.iter().position(|it| it.as_ref().is_ok_and(knows_more))
}

pub(super) fn choose_witnesses(listed: &[Node]) -> Vec<Node> {
    fastrand::choose_multiple(listed.iter().cloned(), WITNESSES)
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
    fn client_turns_to_the_witness_that_knows_of_an_election_or_a_fenced_broker() {
        let node = |id: &i32| Node {
            id: *id,
            address: Address::new("host", 9092),
            rack: None,
        };
        let nodes = |ids: &[i32]| Vec::from_iter(ids.iter().map(node));
        let answer = |brokers, epoch| {
            let topic = Topic {
                id: uuid::Uuid::nil(),
                is_internal: false,
                partitions: vec![view(Some(1), epoch, &[1])],
            };
            Ok(Metadata {
                brokers: nodes(brokers),
                topics: [("orders".to_owned(), Ok(topic))].into(),
            })
        };
        let (all, fewer, silent) = (
            &[1, 2, 3][..],
            &[2, 3][..],
            Err(ErrorCode::RequestTimedOut.into()),
        );
        for (answers, expected) in [
            (vec![answer(all, 0), answer(all, 0)], None),
            (vec![answer(all, 0), silent, answer(all, 1)], Some(2)),
            (vec![answer(all, 0), answer(fewer, 0)], Some(1)),
            (vec![answer(fewer, 0), answer(all, 1)], Some(1)),
        ] {
            assert_eq!(best_informed(&nodes(all), &answers), expected);
        }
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
