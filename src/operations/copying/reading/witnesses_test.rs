//! Fake brokers whose metadata differs, because some of them are cut off.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use super::confirmation::confirmed_metadata;
use super::vanished::Vanished;
use crate::selection::Selection;
use kavka_client::Address;
use kavka_cluster_client::test_support::{Asked, fake_node_serving};
use kavka_cluster_client::{ClientSettings, Cluster, ClusterResult, Properties, text, topic_name};
use kavka_protocol::ApiKey;
use kavka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kavka_protocol::messages::{BrokerId, MetadataResponse};

/// What a broker answers. Each topic has one partition, which the first broker of `isr` leads.
#[derive(Clone, Copy)]
struct View {
    cluster_id: &'static str,
    listed: &'static [i32],
    isr: &'static [i32],
    epoch: i32,
    topics: &'static [&'static str],
}

const OLD: &[&str] = &["orders"];
const NEW: &[&str] = &["orders", "payments"];

fn view(listed: &'static [i32], isr: &'static [i32], epoch: i32, topics: &'static [&'static str]) -> View {
    View {
        cluster_id: "source",
        listed,
        isr,
        epoch,
        topics,
    }
}

struct Brokers {
    addresses: Vec<Address>,
    /// A broker without a response is down.
    responses: Arc<Mutex<BTreeMap<i32, MetadataResponse>>>,
}

impl Brokers {
    async fn start() -> Self {
        let mut brokers = Self {
            addresses: Vec::new(),
            responses: Arc::default(),
        };
        for id in 0..6 {
            let responses = brokers.responses.clone();
            let answer = move |asked: &Asked| asked.answer(responses.lock().unwrap().get(&id)?.clone());
            let served = vec![(ApiKey::ApiVersions, 4), (ApiKey::Metadata, 12)];
            brokers.addresses.push(fake_node_serving(served, answer).await);
        }
        brokers
    }

    fn set(&self, ids: &[i32], view: View) {
        let broker = |id: &i32| {
            MetadataResponseBroker::default()
                .with_node_id(BrokerId(*id))
                .with_host(text("127.0.0.1"))
                .with_port(self.addresses[*id as usize].port.into())
        };
        let partition = MetadataResponsePartition::default()
            .with_leader_id(BrokerId(view.isr[0]))
            .with_leader_epoch(view.epoch)
            .with_replica_nodes((0..6).map(BrokerId).collect())
            .with_isr_nodes(view.isr.iter().copied().map(BrokerId).collect());
        let topic = |name: &&str| {
            MetadataResponseTopic::default()
                .with_name(Some(topic_name(name)))
                .with_partitions(vec![partition.clone()])
        };
        let response = MetadataResponse::default()
            .with_cluster_id(Some(text(view.cluster_id)))
            .with_brokers(view.listed.iter().map(broker).collect())
            .with_topics(view.topics.iter().map(topic).collect());
        self.responses
            .lock()
            .unwrap()
            .extend(ids.iter().map(|id| (*id, response.clone())));
    }

    fn stop(&self, id: i32) {
        self.responses.lock().unwrap().remove(&id);
    }

    fn client(&self, bootstrap: &[usize]) -> Cluster {
        let mut properties = Properties::default();
        let addresses = Vec::from_iter(bootstrap.iter().map(|id| self.addresses[*id].to_string()));
        properties.set("bootstrap.servers", addresses.join(","));
        Cluster::new(ClientSettings::new(&properties).unwrap())
    }
}

/// The topics of the first of a few attempts that succeeds.
async fn confirmed_topics(cluster: &Cluster) -> ClusterResult<Vec<String>> {
    let selection = Selection::new(&Properties::default()).unwrap();
    for _ in 0..3 {
        if let Ok(metadata) = confirmed_metadata(cluster, &selection).await {
            return Ok(metadata.topics.into_keys().collect());
        }
    }
    Ok(confirmed_metadata(cluster, &selection)
        .await?
        .topics
        .into_keys()
        .collect())
}

#[tokio::test]
async fn broker_that_has_missed_the_return_of_another_is_not_believed() {
    // 0 is a load balancer. It leads to broker 1 at first, and then nowhere.
    let brokers = Brokers::start().await;
    brokers.set(&[0, 1], view(&[1, 2], &[2], 0, NEW));
    brokers.set(&[2], view(&[2], &[2], 0, OLD));
    let cluster = brokers.client(&[0]);
    cluster.nodes().await.unwrap();
    brokers.stop(0);
    let error = confirmed_topics(&cluster).await.unwrap_err();
    assert!(error.to_string().contains("payments"), "{error}");
    let answers = Vanished::ask_witnesses(&cluster, &["payments"]).await.unwrap();
    assert!(!answers.is_deleted("payments", &None));
    brokers.set(&[1], view(&[1], &[1], 1, NEW));
    assert_eq!(confirmed_topics(&cluster).await.unwrap(), NEW);
}

#[tokio::test]
async fn brokers_that_are_cut_off_together_do_not_confirm_each_other() {
    for listed in [&[0, 1, 2, 3, 4, 5][..], &[0, 1, 2, 3, 4]] {
        let brokers = Brokers::start().await;
        brokers.set(&[0, 1, 2, 3, 4], view(listed, &[0], 0, OLD));
        brokers.set(&[5], view(&[5], &[5], 1, NEW));
        for seed in 0..8 {
            fastrand::seed(seed);
            assert_eq!(confirmed_topics(&brokers.client(&[0, 5])).await.unwrap(), NEW);
        }
    }
}

#[tokio::test]
async fn brokers_that_are_cut_off_together_are_not_believed_while_the_healthy_one_is_silent() {
    let brokers = Brokers::start().await;
    brokers.set(&[0, 1, 2, 3, 4], view(&[0, 1, 2, 3, 4, 5], &[0], 0, OLD));
    fastrand::seed(0);
    let error = confirmed_topics(&brokers.client(&[0])).await.unwrap_err();
    assert!(
        error.to_string().contains(&brokers.addresses[5].to_string()),
        "{error}"
    );
}

#[tokio::test]
async fn broker_that_only_a_witness_lists_is_asked_too() {
    let brokers = Brokers::start().await;
    brokers.set(&[0], view(&[0, 1], &[1], 0, OLD));
    brokers.set(&[1], view(&[1, 2], &[1], 0, OLD));
    brokers.set(&[2], view(&[2], &[2], 1, NEW));
    assert_eq!(confirmed_topics(&brokers.client(&[0])).await.unwrap(), NEW);
}

#[tokio::test]
async fn fenced_broker_that_shows_a_deleted_topic_is_ignored_only_if_it_is_provably_behind() {
    for (isr, epoch, is_ignored) in [(&[0][..], 0, true), (&[1, 0], 1, true), (&[1], 1, false)] {
        let brokers = Brokers::start().await;
        brokers.set(&[0], view(&[0, 1], isr, epoch, NEW));
        brokers.set(&[1], view(&[1], &[1], 1, OLD));
        match confirmed_topics(&brokers.client(&[0])).await {
            Ok(topics) => assert!(is_ignored && topics == OLD),
            Err(error) => {
                assert!(!is_ignored && error.to_string().contains(&brokers.addresses[0].to_string()))
            }
        }
    }
}

/// Their ACLs and configs may be stale, although their topics are not.
#[tokio::test]
async fn client_leaves_fenced_brokers_that_have_no_replica_in_sync() {
    let brokers = Brokers::start().await;
    brokers.set(&[0], view(&[0, 1, 2], &[2], 0, OLD));
    brokers.set(&[1], view(&[1, 2], &[2], 0, OLD));
    brokers.set(&[2], view(&[2], &[2], 0, OLD));
    let cluster = brokers.client(&[0]);
    confirmed_topics(&cluster).await.unwrap();
    assert_eq!(cluster.nodes().await.unwrap().len(), 1);
}

#[tokio::test]
async fn client_leaves_a_broker_that_lists_a_dead_one() {
    let brokers = Brokers::start().await;
    brokers.set(&[0], view(&[0, 1, 2], &[2], 0, OLD));
    brokers.set(&[1], view(&[1], &[1], 1, NEW));
    assert_eq!(confirmed_topics(&brokers.client(&[0])).await.unwrap(), NEW);
}

#[tokio::test]
async fn lost_connection_does_not_lead_back_to_a_cut_off_bootstrap_server() {
    let (brokers, healthy) = (Brokers::start().await, view(&[1], &[1], 1, NEW));
    brokers.set(&[0], view(&[0, 1], &[0], 0, OLD));
    brokers.set(&[1], healthy);
    let cluster = brokers.client(&[0]);
    confirmed_topics(&cluster).await.unwrap();
    brokers.stop(1);
    cluster
        .only_at(brokers.addresses[1].clone())
        .metadata(None)
        .await
        .unwrap_err();
    brokers.set(&[1], healthy);
    assert!(cluster.metadata(None).await.unwrap().topic("payments").is_ok());
}

#[tokio::test]
async fn other_cluster_at_the_address_of_a_former_broker_is_no_witness() {
    let brokers = Brokers::start().await;
    brokers.set(&[0, 1], view(&[0, 1], &[0], 0, OLD));
    let cluster = brokers.client(&[0]);
    confirmed_topics(&cluster).await.unwrap();
    brokers.set(&[0], view(&[0], &[0], 0, OLD));
    brokers.set(
        &[1],
        View {
            cluster_id: "other",
            ..view(&[1], &[1], 5, NEW)
        },
    );
    assert_eq!(confirmed_topics(&cluster).await.unwrap(), OLD);
}

#[tokio::test]
async fn client_leaves_a_broker_whose_id_has_passed_to_another_address() {
    let brokers = Brokers::start().await;
    brokers.set(&[0], view(&[0, 1], &[0, 1], -1, OLD));
    brokers.set(&[1, 2], view(&[2, 1], &[0, 1], -1, OLD));
    for response in brokers.responses.lock().unwrap().values_mut() {
        response.brokers[0].node_id = BrokerId(0);
    }
    let cluster = brokers.client(&[0]);
    confirmed_topics(&cluster).await.unwrap();
    assert_eq!(cluster.nodes().await.unwrap()[0].address, brokers.addresses[2]);
}

#[tokio::test]
async fn client_does_not_turn_to_another_cluster_at_a_listed_address() {
    let brokers = Brokers::start().await;
    brokers.set(&[0], view(&[0, 1], &[0], 0, OLD));
    brokers.set(
        &[1],
        View {
            cluster_id: "other",
            ..view(&[1], &[1], 5, NEW)
        },
    );
    let cluster = brokers.client(&[0]);
    let error = confirmed_topics(&cluster).await.unwrap_err();
    assert!(error.to_string().contains("advertised.listeners"), "{error}");
    assert_eq!(cluster.nodes().await.unwrap().len(), 2);
}
