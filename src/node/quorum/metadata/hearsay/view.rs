//! Decides which of another broker's answers are newer than this broker's metadata. Pure.
//!
//! The other broker may be behind too. Only leader epochs tell, because they never go back.

use std::collections::BTreeSet;
use std::sync::Arc;

use uuid::Uuid;

use crate::partition::{NO_LEADER, PartitionRegistration, directory_id};
use crate::{BrokerRegistration, LocalReplicaChanges, MetadataImage, PartitionInfo};
use kavka_protocol::messages::metadata_response::MetadataResponsePartition;
use kavka_protocol::messages::{BrokerId, FetchResponse, MetadataResponse};

/// This broker's image, corrected by hearsay.
pub(super) struct HearsayView {
    node_id: i32,
    pub own: Arc<MetadataImage>,
    pub image: MetadataImage,
    pub has_news: bool,
    /// The replicas on this broker whose leader epoch is over, until the caller takes them.
    pub outdated: LocalReplicaChanges,
}

impl HearsayView {
    pub fn new(node_id: i32, own: Arc<MetadataImage>) -> Self {
        Self {
            node_id,
            image: (*own).clone(),
            own,
            has_news: false,
            outdated: LocalReplicaChanges::default(),
        }
    }

    pub fn take_metadata(&mut self, response: &MetadataResponse) {
        let topics = || response.topics.iter().filter(|topic| topic.error_code == 0);
        let is_behind = topics().any(|topic| {
            topic.partitions.iter().any(|said| {
                let known = self.image.topics.partition(topic.topic_id, said.partition_index);
                known.is_some_and(|known| said.leader_epoch < known.leader_epoch)
            })
        });
        // This broker was unfenced when it last heard. So one that calls it fenced knows of a later time.
        let alive = alive_brokers(response);
        let is_ahead = !is_behind && !alive.contains(&self.node_id);
        if is_ahead {
            self.take_alive_brokers(&alive);
        }
        for topic in topics() {
            let id = topic.topic_id;
            if is_ahead
                && self.image.topics.by_id(id).is_none()
                && let Some(name) = &topic.name
            {
                // This fails if the name belongs to another topic here, which then stays.
                let _ = self.image.topics.add_topic(name, id);
            }
            for said in &topic.partitions {
                let known = self.image.topics.partition(id, said.partition_index);
                if is_ahead || known.is_some_and(|known| said.leader_epoch > known.leader_epoch) {
                    self.take_partition(id, said.partition_index, registration_of(said));
                }
            }
        }
    }

    /// Takes the leaders that come with the errors of a fetch (KIP-951).
    pub fn take_refusals(&mut self, response: &FetchResponse) {
        for topic in &response.responses {
            for refused in &topic.partitions {
                let (index, said) = (refused.partition_index, &refused.current_leader);
                if let Some(known) = self.image.topics.partition(topic.topic_id, index)
                    && said.leader_epoch > known.leader_epoch
                {
                    let mut registration = (**known).clone();
                    (registration.leader, registration.leader_epoch) = (said.leader_id.0, said.leader_epoch);
                    self.take_partition(topic.topic_id, index, registration);
                }
            }
        }
    }

    fn take_alive_brokers(&mut self, alive: &BTreeSet<i32>) {
        for broker in self.own.cluster.brokers.values() {
            self.image.cluster.put_broker(BrokerRegistration {
                fenced: !alive.contains(&broker.id),
                ..(**broker).clone()
            });
        }
        self.has_news = true;
    }

    fn take_partition(&mut self, topic_id: Uuid, partition: i32, said: PartitionRegistration) {
        let own = self.own.topics.partition(topic_id, partition);
        // If nobody has led since this broker, no record that it takes is in anybody's way.
        let has_no_successor = own.is_some_and(|own| {
            own.leader == self.node_id
                && said.leader == NO_LEADER
                && said.leader_epoch <= own.leader_epoch.saturating_add(1)
        });
        if has_no_successor || said.leader == self.node_id {
            return;
        }
        let (known, registration) = (self.image.topics.partition(topic_id, partition), Arc::new(said));
        if own.is_some_and(|own| own.replicas.contains(&self.node_id))
            && known.is_some_and(|known| registration.leader_epoch > known.leader_epoch)
            && let Some(topic) = self.own.topics.name_of(topic_id)
        {
            self.outdated.followers.push(PartitionInfo {
                topic,
                topic_id,
                partition,
                registration: registration.clone(),
            });
        }
        let put = self.image.topics.put_partition(topic_id, partition, registration);
        self.has_news |= put.is_ok();
    }
}

pub(super) fn alive_brokers(response: &MetadataResponse) -> BTreeSet<i32> {
    response.brokers.iter().map(|broker| broker.node_id.0).collect()
}

fn registration_of(said: &MetadataResponsePartition) -> PartitionRegistration {
    let ids = |ids: &[BrokerId]| Vec::from_iter(ids.iter().map(|id| id.0));
    let directory = |id| match said.offline_replicas.contains(id) {
        true => directory_id::LOST,
        false => directory_id::UNASSIGNED,
    };
    PartitionRegistration {
        replicas: ids(&said.replica_nodes),
        directories: said.replica_nodes.iter().map(directory).collect(),
        isr: ids(&said.isr_nodes),
        leader: said.leader_id.0,
        leader_epoch: said.leader_epoch,
        ..PartitionRegistration::default()
    }
}

#[cfg(test)]
mod view_test {
    use super::*;
    use kavka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
    use kavka_protocol::messages::metadata_response::{MetadataResponseBroker, MetadataResponseTopic};
    use kavka_protocol::records::metadata::RegisterBrokerRecord;

    const ID: Uuid = Uuid::from_u128(500);

    fn said(leader: i32, epoch: i32) -> MetadataResponsePartition {
        MetadataResponsePartition::default()
            .with_leader_id(BrokerId(leader))
            .with_leader_epoch(epoch)
            .with_replica_nodes(vec![BrokerId(1), BrokerId(2)])
    }

    /// Broker 1 leads the only partition, in epoch 5.
    fn view() -> HearsayView {
        let mut image = MetadataImage::empty();
        image.topics.add_topic("t", ID).unwrap();
        let registration = Arc::new(registration_of(&said(1, 5)));
        image.topics.put_partition(ID, 0, registration).unwrap();
        image.cluster.put_broker(BrokerRegistration {
            id: 1,
            fenced: false,
            ..BrokerRegistration::from_record(&RegisterBrokerRecord::default())
        });
        HearsayView::new(1, Arc::new(image))
    }

    /// The leader, the number of replicas that give way, and whether broker 1 counts as unfenced.
    fn outcome(view: &HearsayView) -> (i32, usize, bool) {
        let leader = view.image.topics.leader_of("t", 0).unwrap();
        (
            leader,
            view.outdated.followers.len(),
            view.image.cluster.is_active(1),
        )
    }

    fn after(alive: &[i32], topic_id: Uuid, leader: i32, epoch: i32) -> (i32, usize, bool) {
        let broker = |id: &i32| MetadataResponseBroker::default().with_node_id(BrokerId(*id));
        let topic = MetadataResponseTopic::default()
            .with_topic_id(topic_id)
            .with_partitions(vec![said(leader, epoch)]);
        let response = MetadataResponse::default()
            .with_brokers(alive.iter().map(broker).collect())
            .with_topics(vec![topic]);
        let mut view = view();
        view.take_metadata(&response);
        view.take_metadata(&response);
        outcome(&view)
    }

    #[test]
    fn only_a_later_leader_of_the_same_topic_takes_the_role() {
        assert_eq!(after(&[2], ID, 2, 6), (2, 1, false));
        assert_eq!(after(&[1, 2], ID, 2, 6), (2, 1, true));
        assert_eq!(after(&[1, 2], ID, 1, 5), (1, 0, true));
        assert_eq!(after(&[1, 2], ID, 1, 6), (1, 0, true));
        assert_eq!(after(&[2], ID, 2, 4), (1, 0, true));
        assert_eq!(after(&[1, 2], Uuid::from_u128(501), 2, 6), (1, 0, true));
    }

    #[test]
    fn partition_without_a_leader_is_served_on_unless_another_may_have_led() {
        assert_eq!(after(&[2], ID, NO_LEADER, 6), (1, 0, false));
        assert_eq!(after(&[2], ID, NO_LEADER, 7), (NO_LEADER, 1, false));
    }

    #[test]
    fn refused_fetch_names_the_leader_too() {
        let mut refused = PartitionData::default();
        let response = |refused: &PartitionData| {
            let topic = FetchableTopicResponse::default().with_topic_id(ID);
            FetchResponse::default().with_responses(vec![topic.with_partitions(vec![refused.clone()])])
        };
        let mut view = view();
        view.take_refusals(&response(&refused));
        assert!(!view.has_news);
        (
            refused.current_leader.leader_id,
            refused.current_leader.leader_epoch,
        ) = (BrokerId(2), 6);
        view.take_refusals(&response(&refused));
        assert_eq!(outcome(&view), (2, 1, true));
    }
}
