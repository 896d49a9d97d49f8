//! The calls with which both a mirror and a restore write to kavka.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use tokio::time::{Instant, sleep};

use crate::configs::{Values, is_marked, is_of_rule, is_protection, is_refusal};
use crate::reading::{Place, about};
use crate::{At, CopyError, CopyResult, refuse};
use kavka_cluster_client::admin::configs::ConfigChange;
use kavka_cluster_client::{
    ByPartition, Cluster, ClusterError, ClusterResult, Metadata, Node, Route, check, text, topic_name,
};
use kavka_concepts::copy_append::{CopyAnswer, CopyAppend, MARK_KEY};
use kavka_concepts::{ConfigResource, TopicPartition};
use kavka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kavka_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use kavka_shell::units::listed;

/// A fail-over may take so many seconds.
pub const FAIL_OVER_SECONDS: u32 = 30;

/// Why a step has failed for some topics, by their names.
pub type Failures = BTreeMap<String, CopyError>;

/// What has not succeeded of a change of configs.
#[derive(Default)]
pub struct Unset {
    /// The topics and keys whose values the destination does not take.
    pub refused: Vec<(String, String, ClusterError)>,
    pub failures: Failures,
}

pub fn may_pass(error: &CopyError) -> bool {
    matches!(error, CopyError::Source(it) | CopyError::Destination(it) if it.code().is_retriable())
}

pub fn first_of(failures: Failures) -> CopyResult {
    failures.into_values().next().map_or(Ok(()), Err)
}

pub struct Destination {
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
    pub async fn check_takes_copies(&self) -> CopyResult<Vec<Node>> {
        let brokers = self.cluster.nodes().await.at_destination()?;
        let answers = join_all(brokers.iter().map(|broker| self.cluster.takes_copies(broker.id))).await;
        if !answers.contains(&Ok(true)) {
            answers
                .iter()
                .cloned()
                .try_for_each(|answer| answer.map(drop))
                .at_destination()?;
            refuse!(
                "{} is not kavka. Nothing else takes records at given offsets. MirrorMaker 2 can copy to it, \
                 with other offsets.",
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
    ) -> CopyResult<ByPartition<CopyAnswer>> {
        let (answers, throttle) = self
            .cluster
            .copy_append(leader, appends, self.second * 2)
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
    ) -> CopyResult<ByPartition<CopyAnswer>> {
        self.append_to_each(copy, names, &|place| CopyAppend::for_ticket(place.topic_id))
            .await
    }

    pub async fn append_to_each(
        &self,
        copy: &Metadata,
        names: &[TopicPartition],
        append: &dyn Fn(&Place) -> CopyAppend,
    ) -> CopyResult<ByPartition<CopyAnswer>> {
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
        let calls = by_leader
            .iter()
            .map(|(leader, appends)| self.copy_append(*leader, appends));
        for (taken, appends) in join_all(calls).await.into_iter().zip(by_leader.values()) {
            match taken {
                Err(CopyError::Destination(error)) => {
                    answers.extend(appends.iter().map(|(name, _)| (name.clone(), Err(error.clone()))))
                }
                taken => answers.extend(taken?),
            }
        }
        Ok(answers)
    }

    /// Asks the destination's controller whether it would create this topic. A broker's view may be old.
    pub fn try_creation<'a>(
        &'a self,
        name: &'a str,
        partitions: usize,
        replicas: i16,
        configs: &'a Values,
    ) -> BoxFuture<'a, ClusterResult<()>> {
        Box::pin(async move {
            self.configs_if_created(name, partitions, replicas, configs)
                .await
                .map(drop)
        })
    }

    /// Like `try_creation`, and returns the configs that would be in force.
    pub(crate) fn configs_if_created<'a>(
        &'a self,
        name: &'a str,
        partitions: usize,
        replicas: i16,
        configs: &'a Values,
    ) -> BoxFuture<'a, ClusterResult<Values>> {
        Box::pin(async move {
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
                let mut topics = response.topics.iter();
                topics.try_for_each(|it| check(it.error_code, it.error_message.as_ref()))?;
                let configs = response.topics.into_iter().filter_map(|it| it.configs).flatten();
                Ok(Values::from_iter(configs.filter_map(|it| {
                    Some((it.name.to_string(), it.value?.to_string()))
                })))
            };
            Box::pin(self.cluster.call(Route::Any, request, read)).await
        })
    }

    /// Like `try_creation`, with a made-up size. So the rules for topics, which come last, do not count.
    pub async fn try_name_and_configs(&self, name: &str, configs: &Values) -> ClusterResult<()> {
        match self.try_creation(name, 1, 1, configs).await {
            Err(error) if is_of_rule(&error) => Ok(()),
            tried => tried,
        }
    }

    /// Returns the topics that keep their marks.
    pub(crate) fn delete_marks<'a>(&'a self, names: &'a [String]) -> BoxFuture<'a, CopyResult<Failures>> {
        Box::pin(async move {
            let removal = |name: &String| {
                (
                    ConfigResource::topic(name),
                    vec![ConfigChange::Delete(MARK_KEY.to_owned())],
                )
            };
            let results = Box::pin(self.cluster.alter_configs(&names.iter().map(removal).collect()))
                .await
                .at_destination()?;
            let failures = results.into_iter().filter_map(|(topic, result)| {
                let error = about(&topic.name, &result.err()?);
                Some((topic.name.to_string(), CopyError::Destination(error)))
            });
            Ok(failures.collect())
        })
    }

    /// Sets the configs of topics. A value that is refused holds up no other, except the mark on a protected
    /// topic: that topic would get the retention of a copy, and could not return to its own.
    pub async fn set_configs(&self, wanted: &BTreeMap<String, Values>) -> CopyResult<Unset> {
        let attempt = async |is_wanted: &dyn Fn(&str, &str) -> bool| {
            let mut changes = BTreeMap::<_, Vec<_>>::new();
            for (name, values) in wanted {
                for (key, value) in values.iter().filter(|(key, _)| is_wanted(name, key)) {
                    let change = ConfigChange::Set(key.clone(), value.clone());
                    changes
                        .entry(ConfigResource::topic(name))
                        .or_default()
                        .push(change);
                }
            }
            let results = Box::pin(self.cluster.alter_configs(&changes))
                .await
                .at_destination()?;
            let errors = results
                .into_iter()
                .filter_map(|(topic, it)| Some((topic.name.to_string(), it.err()?)));
            CopyResult::Ok(errors.partition::<BTreeMap<_, _>, _>(|(name, error)| {
                is_refusal(error) && !(is_protection(error) && wanted.get(name).is_some_and(is_marked))
            }))
        };
        let ((odd, mut errors), mut unset) = (attempt(&|_, _| true).await?, Unset::default());
        for key in BTreeSet::from_iter(odd.keys().flat_map(|name| wanted[name].keys())) {
            let (refused, more) = attempt(&|name, other| other == key && odd.contains_key(name)).await?;
            unset.refused.extend(
                refused
                    .into_iter()
                    .map(|(name, error)| (name, key.clone(), error)),
            );
            errors.extend(more);
        }
        for (name, error) in errors {
            let error = CopyError::Destination(about(&name, &error));
            unset.failures.insert(name, error);
        }
        Ok(unset)
    }

    /// Repeats a step for as long as a fail-over may take.
    pub async fn persist<T>(&self, step: impl AsyncFn() -> CopyResult<T>) -> CopyResult<T> {
        let whole = async || step().await.map(|done| (done, Failures::new()));
        Ok(self.persist_by_topic(whole).await?.0)
    }

    /// Like `persist`, for a step that can fail for single topics. Returns the failures that remain.
    pub async fn persist_by_topic<T>(
        &self,
        mut step: impl AsyncFnMut() -> CopyResult<(T, Failures)>,
    ) -> CopyResult<(T, Failures)> {
        let began = Instant::now();
        loop {
            let result = step().await;
            let may_improve = result
                .as_ref()
                .map_or_else(may_pass, |(_, it)| it.values().any(may_pass));
            if !may_improve || began.elapsed() >= self.second * FAIL_OVER_SECONDS {
                return result;
            }
            sleep(self.second / 5).await;
        }
    }
}
