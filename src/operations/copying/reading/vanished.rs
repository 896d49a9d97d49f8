//! Finds out what has become of topics that a list of all topics lacks.
//!
//! Such a topic may be deleted, hidden from the user, or shown again by now. Only a request by name tells
//! these apart. It goes to several brokers, because one that lags answers as if a new topic were deleted.

use futures_util::future::{BoxFuture, try_join_all};

use super::{is_deleted, may_be, witnesses};
use kavka_client::Address;
use kavka_cluster_client::{Cluster, ClusterResult, Metadata, Node};
use kavka_protocol::ErrorCode;

#[derive(Default)]
pub struct Vanished {
    /// The answer of each broker.
    pub views: Vec<Metadata>,
}

impl Vanished {
    pub async fn ask(cluster: &Cluster, brokers: &[Node], names: &[&str]) -> ClusterResult<Self> {
        if names.is_empty() {
            return Ok(Self::default());
        }
        let addresses = brokers.iter().map(|it| it.address.clone()).collect();
        Self::ask_at(cluster, brokers, addresses, names).await
    }

    /// This is for questions that come up every few seconds, so only a few brokers are asked by name.
    pub async fn ask_witnesses(cluster: &Cluster, names: &[&str]) -> ClusterResult<Self> {
        if names.is_empty() {
            return Ok(Self::default());
        }
        let listed = cluster.nodes().await?;
        Self::ask_at(cluster, &listed, witnesses::choose_some(&listed), names).await
    }

    /// The brokers at `addresses` may all be cut off, so this also asks those that may know more.
    fn ask_at<'a>(
        cluster: &'a Cluster,
        listed: &'a [Node],
        mut addresses: Vec<Address>,
        names: &'a [&'a str],
    ) -> BoxFuture<'a, ClusterResult<Self>> {
        Box::pin(async move {
            let others = witnesses::find_further(cluster, listed, &addresses).await?;
            if !others.is_empty() {
                let (_, witnesses) =
                    witnesses::ask(cluster, [&witnesses::choose_some(listed)[..], &others].concat()).await?;
                addresses.extend(
                    witnesses
                        .into_iter()
                        .map(|it| it.address)
                        .filter(|it| others.contains(it)),
                );
            }
            let ask = async |address| cluster.only_at(address).metadata(Some(names)).await;
            let views = try_join_all(addresses.into_iter().map(ask)).await?;
            Ok(Self { views })
        })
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
