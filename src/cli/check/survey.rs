//! Asks a running cluster for the facts that `kavka check` judges. It sends only requests that read.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::POLL_INTERVAL;
use super::replication::{ReplicaSet, ReplicaSets};
use super::topics::{SettingsByTopic, TopicSettings};
use super::usage::Usage;
use crate::cli::CliError;
use crate::client::{Address, ClientError, Connector, Peer};
use crate::config::KafkaConfig;
use crate::config::describe::ConfigSource;
use crate::metadata::ConfigResourceType;
use crate::protocol::internal_topics::CLUSTER_METADATA_TOPIC;
use crate::protocol::messages::api_versions_response::ApiVersion;
use crate::protocol::messages::describe_configs_request::DescribeConfigsResource;
use crate::protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use crate::protocol::messages::metadata_response::MetadataResponsePartition;
use crate::protocol::messages::{
    BrokerId, DescribeAclsRequest, DescribeClientQuotasRequest, DescribeConfigsRequest,
    DescribeQuorumRequest, DescribeUserScramCredentialsRequest, ListConfigResourcesRequest,
    ListGroupsRequest, ListPartitionReassignmentsRequest, MetadataRequest, TopicName,
    describe_quorum_request, describe_quorum_response,
};
use crate::protocol::{ErrorCode, Request, StrBytes};

pub(super) const TIMEOUT: Duration = Duration::from_secs(15);
/// A voter that is alive fetches about twice a second.
const VOTER_PATIENCE: Duration = Duration::from_secs(3);

/// This matches everything in each numeric field of an ACL filter.
const ANY: i8 = 1;

const MIN_ISR: &str = "min.insync.replicas";
/// This keeps a DescribeConfigs response at about a megabyte.
const TOPICS_PER_REQUEST: usize = 500;

pub(super) struct Survey {
    pub cluster_id: String,
    node_id: i32,
    /// The checked node if it is a running broker, because others may not yet know that it has restarted.
    source: Peer,
    brokers: BTreeMap<i32, Peer>,
    topics: BTreeMap<String, Vec<MetadataResponsePartition>>,
}

impl Survey {
    pub(super) async fn begin(
        connector: &Connector,
        bootstrap: &[Address],
        node_id: i32,
    ) -> Result<Self, CliError> {
        let mut failures = Vec::new();
        for address in bootstrap {
            match Self::begin_at(connector, address, node_id).await {
                Ok(survey) => return Ok(survey),
                Err(error) => failures.push(error.0),
            }
        }
        failures.dedup();
        Err(CliError(failures.join("; ")))
    }

    async fn begin_at(connector: &Connector, address: &Address, node_id: i32) -> Result<Self, CliError> {
        let mut source = connector.peer(address.clone());
        let cluster = ask(
            &mut source,
            MetadataRequest::default().with_topics(Some(Vec::new())),
        )
        .await?;
        let mut brokers = BTreeMap::new();
        for broker in &cluster.brokers {
            let address = Address::new(broker.host.as_str(), u16::try_from(broker.port)?);
            if broker.node_id.0 == node_id {
                source = connector.peer(address.clone());
            }
            brokers.insert(broker.node_id.0, connector.peer(address));
        }
        let metadata = ask(&mut source, MetadataRequest::default().with_topics(None)).await?;
        brokers.retain(|id, _| metadata.brokers.iter().any(|broker| broker.node_id.0 == *id));
        let topics = metadata.topics.into_iter();
        Ok(Self {
            cluster_id: cluster.cluster_id.unwrap_or_default().to_string(),
            node_id,
            source,
            brokers,
            topics: topics
                .filter_map(|topic| Some((topic.name?.0.to_string(), topic.partitions)))
                .collect(),
        })
    }

    pub(super) fn lists_node(&self) -> bool {
        self.brokers.contains_key(&self.node_id)
    }

    /// The APIs that the checked broker offers, or another one if it is not running.
    pub(super) fn offered_apis(&self) -> Vec<ApiVersion> {
        self.source
            .api_versions()
            .map(|versions| versions.api_keys.clone())
            .unwrap_or_default()
    }

    pub(super) async fn broker_configs(&mut self) -> Result<Vec<DescribeConfigsResourceResult>, CliError> {
        let resource = config_resource(ConfigResourceType::Broker, &self.node_id.to_string());
        let request = DescribeConfigsRequest::default()
            .with_resources(vec![resource])
            .with_include_synonyms(true);
        let mut configs = Vec::new();
        for result in ask(&mut self.source, request).await?.results {
            succeeded("DescribeConfigs", result.error_code)?;
            configs.extend(result.configs);
        }
        Ok(configs)
    }

    pub(super) async fn topic_configs(&mut self) -> Result<SettingsByTopic, CliError> {
        let names: Vec<&String> = self.topics.keys().collect();
        let mut topics = BTreeMap::new();
        for names in names.chunks(TOPICS_PER_REQUEST) {
            let resources = names
                .iter()
                .map(|name| config_resource(ConfigResourceType::Topic, name));
            let request = DescribeConfigsRequest::default().with_resources(resources.collect());
            for result in ask(&mut self.source, request).await?.results {
                if result.error_code != ErrorCode::UnknownTopicOrPartition.code() {
                    succeeded("DescribeConfigs", result.error_code)?;
                    topics.insert(result.resource_name.to_string(), topic_settings(&result.configs)?);
                }
            }
        }
        Ok(topics)
    }

    pub(super) async fn usage(&mut self) -> Result<Usage, CliError> {
        let mut groups = Vec::new();
        for broker in self.brokers.values_mut() {
            let started = Instant::now();
            let mut response = ask(broker, ListGroupsRequest::default()).await?;
            // Coordinators load their groups after the previous node's restart.
            while ErrorCode::from_code(response.error_code).is_retriable() && started.elapsed() < TIMEOUT {
                tokio::time::sleep(POLL_INTERVAL).await;
                response = ask(broker, ListGroupsRequest::default()).await?;
            }
            succeeded("ListGroups", response.error_code)?;
            groups.extend(response.groups);
        }
        let finalized = self
            .source
            .api_versions()
            .into_iter()
            .flat_map(|versions| &versions.finalized_features);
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

    async fn enforced_acls(&mut self) -> Result<Option<usize>, CliError> {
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

    async fn scram_users(&mut self) -> Result<Option<Vec<String>>, CliError> {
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

    async fn quotas(&mut self) -> Result<Option<Vec<String>>, CliError> {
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

    async fn subscriptions(&mut self) -> Result<Option<Vec<String>>, CliError> {
        // Version 0 lists nothing but subscriptions.
        let request = ListConfigResourcesRequest::default();
        let Some(response) = self.ask_all(0, request).await?.pop() else {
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

    /// Returns the responses of the brokers that serve this API.
    async fn ask_all<R: Request + Clone>(
        &mut self,
        max_version: i16,
        request: R,
    ) -> Result<Vec<R::Response>, CliError> {
        let mut responses = Vec::new();
        for broker in self.brokers.values_mut() {
            match broker.send_up_to(max_version, TIMEOUT, |_| request.clone()).await {
                Ok(response) => responses.push(response),
                Err(ClientError::UnsupportedVersion { .. }) => {}
                Err(error) => refuse!("{}: {error}", broker.address()),
            }
        }
        Ok(responses)
    }

    pub(super) async fn replication(
        &mut self,
        config: &KafkaConfig,
        settings: &SettingsByTopic,
    ) -> Result<ReplicaSets, CliError> {
        let ids = |brokers: &[BrokerId]| -> Vec<i32> { brokers.iter().map(|id| id.0).collect() };
        let moves = ask(
            &mut self.source,
            ListPartitionReassignmentsRequest::default().with_topics(None),
        )
        .await?;
        succeeded("ListPartitionReassignments", moves.error_code)?;
        let mut adding = BTreeMap::new();
        for topic in &moves.topics {
            for partition in &topic.partitions {
                adding.insert(
                    (topic.name.as_str(), partition.partition_index),
                    ids(&partition.adding_replicas),
                );
            }
        }
        let mut sets = Vec::new();
        for (topic, partitions) in &self.topics {
            for partition in partitions {
                let adding = adding.get(&(topic.as_str(), partition.partition_index));
                let mut members = ids(&partition.replica_nodes);
                members.retain(|id| adding.is_none_or(|adding| !adding.contains(id)));
                sets.push(ReplicaSet {
                    name: format!("{topic}-{}", partition.partition_index),
                    members,
                    in_sync: ids(&partition.isr_nodes),
                    offline: ids(&partition.offline_replicas),
                    required: settings.get(topic).map_or(1, |topic| topic.min_isr),
                    is_reassigning: adding.is_some(),
                });
            }
        }
        if config.is_controller() {
            sets.push(self.voters().await?);
        }
        Ok(ReplicaSets(sets))
    }

    /// A voter that has just stopped still looks up to date, so each must fetch again to count as in sync.
    async fn voters(&mut self) -> Result<ReplicaSet, CliError> {
        let (first, started) = (self.quorum().await?, Instant::now());
        let began_ms = first
            .current_voters
            .iter()
            .map(|voter| voter.last_fetch_timestamp)
            .max();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let quorum = self.quorum().await?;
            let ids: Vec<i32> = quorum
                .current_voters
                .iter()
                .map(|voter| voter.replica_id.0)
                .collect();
            let (mut voters, required, members) = match ids.contains(&self.node_id) {
                true => (quorum.current_voters, ids.len() / 2 + 1, ids),
                // The quorum does not need a controller without a vote, but that one has to catch up too.
                false => (quorum.observers, 0, vec![self.node_id]),
            };
            voters.retain(|voter| {
                members.contains(&voter.replica_id.0)
                    && Some(voter.last_fetch_timestamp) > began_ms
                    && voter.log_end_offset >= first.high_watermark
            });
            if voters.len() == members.len() || started.elapsed() >= VOTER_PATIENCE {
                return Ok(ReplicaSet {
                    name: "the controller quorum".to_owned(),
                    required,
                    members,
                    in_sync: voters.iter().map(|voter| voter.replica_id.0).collect(),
                    offline: Vec::new(),
                    is_reassigning: false,
                });
            }
        }
    }

    async fn quorum(&mut self) -> Result<describe_quorum_response::PartitionData, CliError> {
        let topic = describe_quorum_request::TopicData::default()
            .with_topic_name(TopicName(CLUSTER_METADATA_TOPIC.into()))
            .with_partitions(vec![Default::default()]);
        let response = ask(
            &mut self.source,
            DescribeQuorumRequest::default().with_topics(vec![topic]),
        )
        .await?;
        succeeded("DescribeQuorum", response.error_code)?;
        let Some(quorum) = response
            .topics
            .into_iter()
            .flat_map(|topic| topic.partitions)
            .next()
        else {
            refuse!("DescribeQuorum did not describe the metadata log");
        };
        succeeded("DescribeQuorum", quorum.error_code)?;
        Ok(quorum)
    }
}

async fn ask<R: Request>(peer: &mut Peer, request: R) -> Result<R::Response, CliError> {
    let response = peer.send(TIMEOUT, |_| request).await;
    response.map_err(|error| match error {
        ClientError::Connect { .. } | ClientError::Disconnected { .. } => error.into(),
        _ => CliError(format!("{}: {error}", peer.address())),
    })
}

fn succeeded(api: &str, error_code: i16) -> Result<(), CliError> {
    match error_code {
        0 => Ok(()),
        _ => refuse!(
            "{api} was answered with {}",
            ErrorCode::from_code(error_code).name()
        ),
    }
}

fn topic_settings(configs: &[DescribeConfigsResourceResult]) -> Result<TopicSettings, CliError> {
    let text = |entry: &DescribeConfigsResourceResult| entry.value.as_deref().unwrap_or_default().to_owned();
    let min_isr = configs.iter().find(|entry| entry.name.as_str() == MIN_ISR);
    let own = configs
        .iter()
        .filter(|entry| entry.config_source == ConfigSource::TopicConfig as i8);
    Ok(TopicSettings {
        min_isr: min_isr.map(text).unwrap_or_default().parse()?,
        overrides: own.map(|entry| (entry.name.to_string(), text(entry))).collect(),
    })
}

fn config_resource(resource_type: ConfigResourceType, name: &str) -> DescribeConfigsResource {
    DescribeConfigsResource::default()
        .with_resource_type(resource_type.id())
        .with_resource_name(StrBytes::from_string(name.to_owned()))
        .with_configuration_keys(None)
}
