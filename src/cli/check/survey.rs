//! Asks a running cluster for the facts that `kavka check` judges. It sends only requests that read.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::join_all;

use super::POLL_INTERVAL;
use super::replication::ReplicaSets;
use super::topics::{SettingsByTopic, TopicSettings};
use super::usage::Usage;
use crate::CliError;
use kavka_client::{Address, ClientError, Connector};
use kavka_cluster_client::admin::configs::ConfigEntry;
use kavka_cluster_client::admin::replica_sets::{MIN_ISR, ReplicaSet};
use kavka_cluster_client::{ClientSettings, Cluster, ClusterError, ClusterResult, Metadata, Route};
use kavka_concepts::ConfigResource;
use kavka_config::KafkaConfig;
use kavka_config::describe::ConfigSource;
use kavka_protocol::messages::api_versions_response::ApiVersion;
use kavka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kavka_protocol::messages::list_groups_response::ListedGroup;
use kavka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kavka_protocol::messages::{
    ApiVersionsResponse, BrokerId, DescribeAclsRequest, DescribeClientQuotasRequest,
    DescribeUserScramCredentialsRequest, FetchRequest, ListConfigResourcesRequest, ListGroupsRequest,
    ListGroupsResponse, ListOffsetsRequest, TopicName,
};
use kavka_protocol::special_timestamps::EARLIEST;
use kavka_protocol::{ErrorCode, Request, StrBytes};

pub(super) const TIMEOUT: Duration = Duration::from_secs(15);

/// This matches everything in each numeric field of an ACL filter.
const ANY: i8 = 1;
const CONSUMER_REPLICA_ID: BrokerId = BrokerId(-1);
/// Later versions of Fetch name a topic by its id.
const LAST_FETCH_VERSION_WITH_NAMES: i16 = 12;
const FETCH_BYTES_MAX: i32 = 4 << 20;

/// A client that sends each request to one broker, whatever its `Route`, and never retries. The check must
/// name a broker that does not answer, not get around it. Results pass through `worded`, which only rewrites
/// an error for the check's report.
struct BrokerClient {
    address: Address,
    client: Cluster,
}

pub(super) struct Survey {
    pub cluster_id: String,
    /// The node that is checked.
    node_id: i32,
    /// The broker that is asked about the whole cluster. That is the checked node if it is a running broker,
    /// because others may not yet know that it has restarted. Otherwise it is the bootstrap server.
    source: BrokerClient,
    versions: ApiVersionsResponse,
    brokers: BTreeMap<i32, BrokerClient>,
    metadata: Metadata,
}

impl Survey {
    pub(super) async fn begin(
        connector: &Connector,
        bootstrap: &[Address],
        node_id: i32,
    ) -> Result<Self, CliError> {
        let settings = ClientSettings::without_bootstrap(connector.clone(), TIMEOUT);
        let cluster = Cluster::new(settings).with_wording(no_response);
        let mut failures = Vec::new();
        for address in bootstrap {
            match Self::begin_at(&cluster, address, node_id).await {
                Ok(survey) => return Ok(survey),
                Err(error) => failures.push(error.0),
            }
        }
        failures.dedup();
        Err(CliError(failures.join("; ")))
    }

    async fn begin_at(cluster: &Cluster, address: &Address, node_id: i32) -> Result<Self, CliError> {
        // The bootstrap server tells the brokers' addresses and the cluster id. All else comes from `source`.
        let first = BrokerClient::at(cluster, address);
        let no_topics: &[&str] = &[];
        let response = first.client.metadata(Some(no_topics)).await;
        let mut listed = first.worded("Metadata", response)?.brokers;
        let registrations = first.worded("DescribeCluster", first.client.registrations().await)?;
        let source = match listed.iter().find(|broker| broker.id == node_id) {
            Some(node) => BrokerClient::at(cluster, &node.address),
            None => first,
        };
        let metadata = source.worded("Metadata", source.client.metadata(None).await)?;
        // A broker counts only if both the bootstrap server and `source` list it.
        listed.retain(|broker| metadata.brokers.iter().any(|each| each.id == broker.id));
        Ok(Self {
            cluster_id: registrations.cluster_id,
            node_id,
            versions: source.worded("ApiVersions", source.client.handshake(Route::Any).await)?,
            source,
            brokers: listed
                .iter()
                .map(|broker| (broker.id, BrokerClient::at(cluster, &broker.address)))
                .collect(),
            metadata,
        })
    }

    /// True if the checked node is a running broker.
    pub(super) fn lists_node(&self) -> bool {
        self.brokers.contains_key(&self.node_id)
    }

    pub(super) fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    /// Returns the next batches of a partition, and its high watermark. A negative `offset` means its start.
    pub(super) async fn fetch(
        &self,
        topic: &'static str,
        partition: i32,
        leader: Option<i32>,
        offset: i64,
    ) -> Result<(Bytes, i64), CliError> {
        let Some(broker) = leader.and_then(|leader| self.brokers.get(&leader)) else {
            refuse!("{topic}-{partition} has no leader");
        };
        let offset = if offset >= 0 {
            offset
        } else {
            broker.log_start_offset(topic, partition).await?
        };
        let wanted = FetchPartition::default()
            .with_partition(partition)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(FETCH_BYTES_MAX);
        let topics = vec![
            FetchTopic::default()
                .with_topic(TopicName(StrBytes::from_static_str(topic)))
                .with_partitions(vec![wanted]),
        ];
        let request = FetchRequest::default().with_topics(topics);
        let response = broker
            .client
            .call_up_to(LAST_FETCH_VERSION_WITH_NAMES, Route::Any, |_| request.clone(), Ok)
            .await;
        let response = broker.worded("Fetch", response)?;
        succeeded("Fetch", response.error_code)?;
        let answer = response
            .responses
            .into_iter()
            .flat_map(|topic| topic.partitions)
            .next()
            .unwrap_or_default();
        succeeded("Fetch", answer.error_code)?;
        Ok((answer.records.unwrap_or_default(), answer.high_watermark))
    }

    /// The APIs that the checked broker offers, or another one if it is not running.
    pub(super) fn offered_apis(&self) -> &[ApiVersion] {
        &self.versions.api_keys
    }

    pub(super) async fn broker_configs(&self) -> Result<Vec<ConfigEntry>, CliError> {
        let configs = self
            .source
            .client
            .configs_of(&ConfigResource::broker(self.node_id))
            .await;
        self.source.worded("DescribeConfigs", configs)
    }

    pub(super) async fn topic_configs(&self) -> Result<SettingsByTopic, CliError> {
        let resources: Vec<_> = self
            .metadata
            .topics
            .keys()
            .map(|name| ConfigResource::topic(name))
            .collect();
        let described = self.source.client.describe_configs(&resources, None).await;
        let mut topics = BTreeMap::new();
        for (topic, configs) in self.source.worded("DescribeConfigs", described)? {
            // The topic was deleted after the metadata had been fetched.
            if let Err(error) = &configs
                && error.code() == ErrorCode::UnknownTopicOrPartition
            {
                continue;
            }
            let configs = self.source.worded("DescribeConfigs", configs)?;
            topics.insert(topic.name.to_string(), topic_settings(&configs)?);
        }
        Ok(topics)
    }

    pub(super) async fn usage(&self) -> Result<Usage, CliError> {
        let groups = self.groups().await?;
        let finalized = self.versions.finalized_features.iter();
        let features = finalized
            .map(|feature| (feature.name.to_string(), feature.max_version_level))
            .collect();
        Ok(Usage {
            features,
            groups,
            enforced_acls: self.enforced_acls().await?,
            scram_users: self.scram_users().await?,
            quotas: self.quotas().await?,
            subscriptions: self.subscriptions().await?,
        })
    }

    async fn groups(&self) -> Result<Vec<ListedGroup>, CliError> {
        let lists = self.brokers.values().map(|broker| async move {
            let started = Instant::now();
            let mut response = broker.list_groups().await?;
            // In a rolling takeover another node has just restarted, so a coordinator may still be loading.
            while ErrorCode::from_code(response.error_code).is_retriable() && started.elapsed() < TIMEOUT {
                tokio::time::sleep(POLL_INTERVAL).await;
                response = broker.list_groups().await?;
            }
            succeeded("ListGroups", response.error_code).map(|()| response.groups)
        });
        let mut groups = Vec::new();
        for list in join_all(lists).await {
            groups.extend(list?);
        }
        Ok(groups)
    }

    /// The number of ACLs, or `None` if no broker has an authorizer.
    async fn enforced_acls(&self) -> Result<Option<usize>, CliError> {
        let request = DescribeAclsRequest::default()
            .with_resource_type_filter(ANY)
            .with_resource_name_filter(None)
            .with_pattern_type_filter(ANY)
            .with_principal_filter(None)
            .with_host_filter(None)
            .with_operation(ANY)
            .with_permission_type(ANY);
        let mut responses = self.ask_all(i16::MAX, request).await?;
        responses.retain(|response| response.error_code != ErrorCode::SecurityDisabled.code());
        let Some(response) = responses.pop() else {
            return Ok(None);
        };
        succeeded("DescribeAcls", response.error_code)?;
        Ok(Some(
            response
                .resources
                .iter()
                .map(|resource| resource.acls.len())
                .sum(),
        ))
    }

    async fn scram_users(&self) -> Result<Option<Vec<String>>, CliError> {
        let request = DescribeUserScramCredentialsRequest::default().with_users(None);
        let Some(response) = self.ask_all(i16::MAX, request).await?.pop() else {
            return Ok(None);
        };
        succeeded("DescribeUserScramCredentials", response.error_code)?;
        Ok(Some(
            response
                .results
                .iter()
                .map(|result| result.user.to_string())
                .collect(),
        ))
    }

    async fn quotas(&self) -> Result<Option<Vec<String>>, CliError> {
        let request = DescribeClientQuotasRequest::default();
        let Some(response) = self.ask_all(i16::MAX, request).await?.pop() else {
            return Ok(None);
        };
        succeeded("DescribeClientQuotas", response.error_code)?;
        let entities = response.entries.iter().flatten().flat_map(|entry| &entry.entity);
        let names = entities.map(|entity| {
            format!(
                "{}={}",
                entity.entity_type,
                entity.entity_name.as_deref().unwrap_or("<default>")
            )
        });
        Ok(Some(names.collect()))
    }

    async fn subscriptions(&self) -> Result<Option<Vec<String>>, CliError> {
        // Version 0 lists nothing but the subscriptions to client metrics.
        let max_version = 0;
        let request = ListConfigResourcesRequest::default();
        let Some(response) = self.ask_all(max_version, request).await?.pop() else {
            return Ok(None);
        };
        succeeded("ListConfigResources", response.error_code)?;
        Ok(Some(
            response
                .config_resources
                .iter()
                .map(|resource| resource.resource_name.to_string())
                .collect(),
        ))
    }

    /// Returns the responses of the brokers that serve this API. All brokers are asked to find one that does,
    /// and to notice one that is silent. The facts are cluster-wide, so callers take them from one response.
    async fn ask_all<R: Request + Clone>(
        &self,
        max_version: i16,
        request: R,
    ) -> Result<Vec<R::Response>, CliError> {
        let build = |_| request.clone();
        let clients = self.brokers.values().map(|broker| &broker.client);
        let calls = clients.map(|client| client.call_up_to(max_version, Route::Any, build, Ok));
        let mut responses = Vec::new();
        for answer in join_all(calls).await {
            match answer {
                Ok(response) => responses.push(response),
                Err(ClusterError::Unsupported { .. }) => {}
                Err(error) => return Err(CliError::new(error)),
            }
        }
        Ok(responses)
    }

    pub(super) async fn replication(
        &self,
        config: &KafkaConfig,
        settings: &SettingsByTopic,
    ) -> Result<ReplicaSets, CliError> {
        let BrokerClient { client, .. } = &self.source;
        let moves = self
            .source
            .worded("ListPartitionReassignments", client.list_reassignments().await)?;
        let min_isr = |topic: &str| settings.get(topic).map_or(1, |topic| topic.min_isr);
        let mut sets = ReplicaSet::of_partitions(&self.metadata, &moves, min_isr);
        // The voters of the quorum are judged like the replicas of one more partition.
        if config.is_controller() {
            sets.push(
                self.source
                    .worded("DescribeQuorum", client.watch_voters(self.node_id).await)?,
            );
        }
        Ok(ReplicaSets(sets))
    }
}

impl BrokerClient {
    fn at(cluster: &Cluster, address: &Address) -> Self {
        Self {
            address: address.clone(),
            client: cluster.only_at(address.clone()),
        }
    }

    async fn log_start_offset(&self, topic: &'static str, partition: i32) -> Result<i64, CliError> {
        let start = ListOffsetsPartition::default()
            .with_partition_index(partition)
            .with_timestamp(EARLIEST);
        let topic = ListOffsetsTopic::default()
            .with_name(TopicName(StrBytes::from_static_str(topic)))
            .with_partitions(vec![start]);
        let request = ListOffsetsRequest::default()
            .with_replica_id(CONSUMER_REPLICA_ID)
            .with_topics(vec![topic]);
        let response = self.client.call(Route::Any, |_| request.clone(), Ok).await;
        let topics = self.worded("ListOffsets", response)?.topics;
        let mut answers = topics.into_iter().flat_map(|topic| topic.partitions);
        let answer = answers.next().unwrap_or_default();
        succeeded("ListOffsets", answer.error_code)?;
        Ok(answer.offset)
    }

    async fn list_groups(&self) -> Result<ListGroupsResponse, CliError> {
        let response = self
            .client
            .call(Route::Any, |_| ListGroupsRequest::default(), Ok)
            .await;
        self.worded("ListGroups", response)
    }

    /// Passes a result on. Its error gets the check's wording, with the name of the API or of this broker.
    fn worded<T>(&self, api: &str, result: ClusterResult<T>) -> Result<T, CliError> {
        result.map_err(|error| match error {
            ClusterError::Api(error) => refusal(api, error.code),
            ClusterError::Unsupported { api } => CliError(no_response(
                &self.address,
                &ClientError::UnsupportedVersion { api },
            )),
            _ => error.into(),
        })
    }
}

/// Words a failed request so that it names the address. The errors of a connection do so already.
fn no_response(address: &Address, error: &ClientError) -> String {
    match error {
        ClientError::Connect { .. }
        | ClientError::HandshakeFailed { .. }
        | ClientError::OtherProtocol { .. }
        | ClientError::Disconnected { .. } => error.to_string(),
        _ => format!("{address}: {error}"),
    }
}

fn refusal(api: &str, code: ErrorCode) -> CliError {
    CliError(format!("{api} was answered with {}", code.name()))
}

fn succeeded(api: &str, error_code: i16) -> Result<(), CliError> {
    match error_code {
        0 => Ok(()),
        _ => Err(refusal(api, ErrorCode::from_code(error_code))),
    }
}

fn topic_settings(configs: &[ConfigEntry]) -> Result<TopicSettings, CliError> {
    let text = |entry: &ConfigEntry| entry.value.as_deref().unwrap_or_default().to_owned();
    let min_isr = configs.iter().find(|entry| entry.name.as_str() == MIN_ISR);
    let own = configs
        .iter()
        .filter(|entry| entry.config_source == ConfigSource::TopicConfig as i8);
    Ok(TopicSettings {
        min_isr: min_isr.map(text).unwrap_or_default().parse()?,
        overrides: own.map(|entry| (entry.name.to_string(), text(entry))).collect(),
    })
}
