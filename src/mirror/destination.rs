//! The calls with which both a mirror and a restore write to kavka.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use crate::configs::Values;
use crate::error::{At, refuse};
use crate::reading::{Place, about};
use crate::{MirrorError, MirrorResult};
use kavka_cluster_client::admin::configs::ConfigChange;
use kavka_cluster_client::admin::copies::CopySupport;
use kavka_cluster_client::{
    ByPartition, Cluster, ClusterResult, Metadata, Node, Route, check, text, topic_name,
};
use kavka_concepts::copy_append::{CopyAnswer, CopyAppend};
use kavka_concepts::{ConfigResource, TopicPartition};
use kavka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kavka_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use kavka_shell::units::listed;

pub(crate) struct Destination {
    pub cluster: Cluster,
    pub second: Duration,
}

impl Deref for Destination {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl Destination {
    /// Returns the brokers.
    pub async fn check_takes_copies(&self) -> MirrorResult<Vec<Node>> {
        let brokers = self.cluster.nodes().await.at_destination()?;
        let answers = join_all(brokers.iter().map(|broker| self.cluster.copy_support(broker.id))).await;
        let with = |support| {
            Vec::from_iter(
                brokers
                    .iter()
                    .zip(&answers)
                    .filter(|(_, it)| **it == Ok(support))
                    .map(|(it, _)| it.id),
            )
        };
        if !with(CopySupport::OldKavka).is_empty() {
            refuse!(
                "The destination's brokers {} run a kavka that is too old for a mirror or a restore. Upgrade them first.",
                listed(with(CopySupport::OldKavka))
            );
        }
        if with(CopySupport::Present).is_empty() {
            answers
                .iter()
                .cloned()
                .try_for_each(|answer| answer.map(drop))
                .at_destination()?;
            refuse!(
                "{} is not kavka, or one that is too old. Nothing else takes records at given offsets. MirrorMaker 2 can \
                 copy to it, with other offsets.",
                listed(&self.settings().bootstrap)
            );
        }
        Ok(brokers)
    }

    /// The leader waits only briefly for its followers, so that one partition does not hold up the others.
    pub async fn copy_append(
        &self,
        leader: i32,
        appends: &[(TopicPartition, CopyAppend)],
    ) -> MirrorResult<ByPartition<CopyAnswer>> {
        let (answers, throttle) = Box::pin(self.cluster.copy_append(leader, appends, self.second * 2))
            .await
            .at_destination()?;
        if !throttle.is_zero() {
            tokio::time::sleep(throttle).await;
        }
        Ok(answers)
    }

    /// Makes one attempt at the leaders that `copy` names.
    pub async fn take_tickets(
        &self,
        copy: &Metadata,
        names: &[TopicPartition],
    ) -> MirrorResult<ByPartition<CopyAnswer>> {
        self.append_to_each(copy, names, &|place| CopyAppend::for_ticket(place.topic_id))
            .await
    }

    pub async fn append_to_each(
        &self,
        copy: &Metadata,
        names: &[TopicPartition],
        append: &dyn Fn(&Place) -> CopyAppend,
    ) -> MirrorResult<ByPartition<CopyAnswer>> {
        let (mut by_leader, mut answers) = (BTreeMap::<_, Vec<_>>::new(), ByPartition::new());
        for name in names {
            match Place::of(copy, name) {
                Ok(place) => by_leader
                    .entry(place.leader)
                    .or_default()
                    .push((name.clone(), append(&place))),
                Err(error) => drop(answers.insert(name.clone(), Err(error))),
            }
        }
        for taken in join_all(
            by_leader
                .iter()
                .map(|(leader, appends)| self.copy_append(*leader, appends)),
        )
        .await
        {
            answers.extend(taken?);
        }
        Ok(answers)
    }

    /// Asks the destination's controller whether it would create this topic. A broker's view may be old.
    pub async fn try_creation(
        &self,
        name: &str,
        partitions: usize,
        replicas: i16,
        configs: &Values,
    ) -> ClusterResult<()> {
        let configs = configs.iter().map(|(key, value)| {
            CreatableTopicConfig::default()
                .with_name(text(key))
                .with_value(Some(text(value)))
        });
        let topic = CreatableTopic::default()
            .with_name(topic_name(name))
            .with_num_partitions(partitions as i32)
            .with_replication_factor(replicas)
            .with_configs(configs.collect());
        let request = |_| {
            CreateTopicsRequest::default()
                .with_topics(vec![topic.clone()])
                .with_validate_only(true)
        };
        let read = |response: CreateTopicsResponse| {
            response
                .topics
                .iter()
                .try_for_each(|it| check(it.error_code, it.error_message.as_ref()))
        };
        Box::pin(self.cluster.call(Route::Any, request, read)).await
    }

    pub async fn alter_topics(&self, changes: Vec<(String, ConfigChange)>) -> MirrorResult {
        let mut by_topic = BTreeMap::<_, Vec<_>>::new();
        for (name, change) in changes {
            by_topic
                .entry(ConfigResource::topic(&name))
                .or_default()
                .push(change);
        }
        for (topic, result) in Box::pin(self.cluster.alter_configs(&by_topic))
            .await
            .at_destination()?
        {
            result
                .map_err(|error| about(&topic.name, &error))
                .at_destination()?;
        }
        Ok(())
    }

    /// Repeats a step for as long as a fail-over may take.
    pub async fn persist<T>(&self, step: impl AsyncFn() -> MirrorResult<T>) -> MirrorResult<T> {
        let began = Instant::now();
        loop {
            match step().await {
                Err(MirrorError::Source(error) | MirrorError::Destination(error))
                    if error.code().is_retriable() && began.elapsed() < self.second * 30 =>
                {
                    sleep(self.second / 5).await;
                }
                result => return result,
            }
        }
    }
}
