//! Finds the schema registry of a cluster, if the user has named none.
//!
//! The instances of kavka's and Confluent's registries tell their addresses to each other in a group. Whoever
//! may join that group can put any address there, so a registry that is found never gets a login.

use std::net::IpAddr;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::positions::may_have_members;
use crate::reading::cluster_id;
use crate::{CopyError, CopyResult, refuse};
use kavka_cluster_client::{Cluster, ClusterError, Properties};
use kavka_concepts::OwnTopic;
use kavka_registry::client::RegistryClient;
use kavka_registry::copying::instance_of_member;

pub(crate) const SCHEMAS_TOPIC: &str = OwnTopic::Schemas.usual_name();
pub const SEARCH_SECONDS: u32 = 30;
const GROUP: &str = "schema-registry";
/// A group tells no addresses during its election, as when a registry has just started.
const ELECTION_SECONDS: u32 = 10;

#[derive(Clone)]
pub struct Registry {
    pub url: String,
    pub client: RegistryClient,
}

pub struct Search<'a> {
    pub cluster: &'a Cluster,
    pub side: fn(ClusterError) -> CopyError,
    /// The flag or the key with which the user can name the registry.
    pub setting: &'a str,
    pub second: Duration,
}

fn is_loopback(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || address.is_ok_and(|it| it.is_loopback() || it.is_unspecified())
}

/// The URLs of the `instances`, each with its host. On another machine than the cluster's, `localhost` would
/// lead to another registry.
fn usable_urls(instances: impl Iterator<Item = (String, String)>, broker_host: &str) -> String {
    let usable = instances.filter(|(host, _)| !is_loopback(host) || is_loopback(broker_host));
    Vec::from_iter(usable.map(|(_, url)| url)).join(",")
}

impl Search<'_> {
    /// Returns `None` if nothing shows that the cluster has a registry, and `Refused` if it has one that
    /// cannot be used.
    pub async fn run(&self) -> CopyResult<Option<Registry>> {
        let metadata = self.cluster.metadata(None).await.map_err(self.side)?;
        let why = if metadata.topic(SCHEMAS_TOPIC).is_ok() {
            match Box::pin(self.ask_group()).await {
                Err(CopyError::Refused(why)) => why.to_string(),
                found => return found.map(Some),
            }
        } else {
            let (groups, _) = self.cluster.list_reachable_groups().await.unwrap_or_default();
            if !groups
                .iter()
                .any(|it| it.protocol_type == "sr" && may_have_members(it))
            {
                return Ok(None);
            }
            format!("Its topic is hidden from this user, or is not {SCHEMAS_TOPIC}.")
        };
        refuse!(
            "The cluster has a schema registry that cannot be used unless {} names it. {why} To do without \
             schemas, exclude the topic {SCHEMAS_TOPIC}.",
            self.setting
        )
    }

    /// Like `run`, for a cluster that is to get schemas.
    pub async fn demand(&self) -> CopyResult<Registry> {
        match self.run().await? {
            Some(registry) => Ok(registry),
            None => refuse!(
                "No schema registry is found at the destination. Start one, or name it with {}. To do \
                 without schemas, exclude the topic {SCHEMAS_TOPIC}.",
                self.setting
            ),
        }
    }

    async fn ask_group(&self) -> CopyResult<Registry> {
        let deadline = Instant::now() + self.second * ELECTION_SECONDS;
        let url = loop {
            let described = self.cluster.describe_consumer_groups(&[GROUP.to_owned()]).await;
            match described.into_values().next() {
                Some(Ok(group)) if group.state == "Stable" => {
                    let instances = group
                        .members
                        .iter()
                        .filter_map(|it| instance_of_member(&it.metadata));
                    break usable_urls(instances, &group.coordinator.address.host);
                }
                Some(Err(error)) if error.code().is_retriable() => return Err((self.side)(error)),
                Some(Err(error)) if (self.side)(error.clone()).is_denial() => {
                    refuse!("This user may not describe its group, {GROUP}.")
                }
                _ if Instant::now() >= deadline => refuse!("No instance is in its group, {GROUP}."),
                _ => sleep(self.second / 5).await,
            }
        };
        if url.is_empty() {
            refuse!("Its instances tell no address that leads to them from here.");
        }
        let client = RegistryClient::from_properties(&url, &Properties::default())
            .or_else(|error| refuse!("{error}"))?;
        let own_id = cluster_id(self.cluster).await.map_err(self.side)?;
        match client.cluster_id().await {
            Ok(Some(id)) if id != own_id => {
                refuse!("From here, {url:.200} leads to another cluster's registry.")
            }
            Ok(_) => Ok(Registry { url, client }),
            Err(error) => refuse!("It was asked at {url:.200}, without a login: {error}"),
        }
    }
}

#[cfg(test)]
mod finding_test {
    use super::*;

    #[test]
    fn loopback_counts_only_on_the_machine_of_the_cluster() {
        let urls = |broker_host| {
            let hosts = ["localhost", "[::1]", "0.0.0.0", "registry"].into_iter();
            usable_urls(hosts.map(|it| (it.to_owned(), it.to_owned())), broker_host)
        };
        assert_eq!(urls("kafka-1"), "registry");
        assert_eq!(urls("127.0.0.1"), "localhost,[::1],0.0.0.0,registry");
    }
}
