//! Finds out what has become of topics that a list of all topics lacks.
//!
//! Such a topic may be deleted, hidden from the user, or shown again by now. Only a request by name tells
//! these apart. It goes to several brokers, because one that lags answers as if a new topic were deleted.

use futures_util::future::try_join_all;

use super::confirmation::{check_not_cut_off, choose_witnesses};
use super::{is_deleted, may_be};
use kavka_cluster_client::{Cluster, ClusterResult, Metadata, Node};
use kavka_protocol::ErrorCode;

#[derive(Default)]
pub(crate) struct Vanished {
    /// The answer of each broker.
    pub views: Vec<Metadata>,
}

impl Vanished {
    pub async fn ask(cluster: &Cluster, brokers: &[Node], names: &[&str]) -> ClusterResult<Self> {
        if names.is_empty() {
            return Ok(Self::default());
        }
        Box::pin(check_not_cut_off(cluster, brokers)).await?;
        let ask = async |it: &Node| cluster.only_at(it.address.clone()).metadata(Some(names)).await;
        let views = try_join_all(brokers.iter().map(ask)).await?;
        Ok(Self { views })
    }

    /// This is for questions that come up every few seconds, so it asks only a few brokers.
    pub async fn ask_witnesses(cluster: &Cluster, names: &[&str]) -> ClusterResult<Self> {
        if names.is_empty() {
            return Ok(Self::default());
        }
        Self::ask(cluster, &choose_witnesses(&cluster.nodes().await?), names).await
    }

    pub fn is_deleted(&self, name: &str, id: &Option<String>) -> bool {
        !self.views.is_empty() && self.views.iter().all(|it| is_deleted(it, name, id))
    }

    pub fn is_shown_by_any(&self, name: &str, id: &Option<String>) -> bool {
        let mut topics = self.views.iter().filter_map(|it| it.topic(name).ok());
        topics.any(|it| may_be(it, id))
    }

    pub fn is_shown_by_all(&self, name: &str) -> bool {
        self.views.iter().all(|it| it.topic(name).is_ok())
    }

    /// Kafka answers alike for a topic that was deleted together with its ACLs.
    pub fn is_hidden(&self, name: &str) -> bool {
        let mut errors = self.views.iter().filter_map(|it| it.topic(name).err());
        errors.any(|it| it.code() == ErrorCode::TopicAuthorizationFailed)
    }
}

#[cfg(test)]
mod vanished_test {
    use super::*;
    use ErrorCode::{
        InvalidTopicException, LeaderNotAvailable, TopicAuthorizationFailed, UnknownTopicOrPartition,
    };

    #[test]
    fn topic_is_deleted_only_if_all_brokers_say_so() {
        let judge = |codes: &[ErrorCode]| {
            let views = Vec::from_iter(codes.iter().map(|code| Metadata {
                brokers: Vec::new(),
                topics: [("orders".to_owned(), Err((*code).into()))].into(),
            }));
            let vanished = Vanished { views };
            (vanished.is_deleted("orders", &None), vanished.is_hidden("orders"))
        };
        assert_eq!(
            judge(&[UnknownTopicOrPartition, UnknownTopicOrPartition]),
            (true, false)
        );
        assert_eq!(
            judge(&[UnknownTopicOrPartition, TopicAuthorizationFailed]),
            (false, true)
        );
        assert_eq!(
            judge(&[UnknownTopicOrPartition, LeaderNotAvailable]),
            (false, false)
        );
        assert_eq!(judge(&[InvalidTopicException]), (true, false));
        assert_eq!(judge(&[]), (false, false));
    }
}
