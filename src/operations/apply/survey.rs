//! Reads as much of a cluster as the files speak of. It fails if the user may see only a part of that,
//! because a broker leaves out what is hidden without a sign.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use tokio::time::timeout;

use crate::description::{
    Description, EVERYTHING, SELF_SET, Section, Topic, User, acl_name, is_internal, is_on,
};
use crate::files::values::Scope;
use crate::plan::losses::Inherited;
use crate::stakes::Stakes;
use kavka_cluster_client::admin::acls::ALL_ACLS;
use kavka_cluster_client::admin::configs::ConfigEntry;
use kavka_cluster_client::admin::quotas::QuotaMatch;
use kavka_cluster_client::{Cluster, ClusterError, Partition, Route, overlapped};
use kavka_concepts::client_quotas::{CLIENT_ID, IP, USER};
use kavka_concepts::node_report::PROBE_ENDING;
use kavka_concepts::{ConfigResource, OwnTopic, TopicPartition};
use kavka_config::describe::ConfigSource;
use kavka_config::topic_guards::is_purged_by_streams;
use kavka_copying::acls::guards::may_allow_everyone;
use kavka_copying::configs::{POLICY, TOPICS_AT_ONCE, Values, is_marked};
use kavka_copying::sentences::some_of;
use kavka_protocol::ErrorCode;
use kavka_security::acl::{ResourceType, codes};
use kavka_security::sasl::scram::MIN_ITERATIONS;
use kavka_shell::{ToolError, ToolResult, fail};

/// A broker that is silent for so long is not the one to read from.
const CHOICE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Default)]
pub(crate) struct Found {
    pub state: Description,
    /// The read-only topics of a mirror or a restore, which decides their configs.
    pub copies: BTreeSet<String>,
    pub registry_topics: Vec<String>,
    /// The defaults whose values the cluster does not show.
    pub hidden_defaults: BTreeSet<String>,
    /// It has one entry for each broker that was asked.
    pub inherited: Vec<Inherited>,
    /// Each config that the cluster has described, whether it is set or not.
    pub known_keys: BTreeSet<(Scope, String)>,
    /// The missing topics that the cluster would refuse, each with the cause.
    pub refused_topics: BTreeMap<String, String>,
    /// The topics that the files neither list nor own, and that were not read for that reason.
    pub other_topics: BTreeSet<String>,
    /// The ids of the groups, if some topic may be one of Kafka Streams.
    pub groups: BTreeSet<String>,
    pub stakes: Stakes,
    pub lacks_authorizer: bool,
    /// True if a resource without ACLs may be open to all.
    pub may_allow_everyone: bool,
}

pub(crate) async fn survey(cluster: &Cluster, wanted: &Description) -> ToolResult<Found> {
    prefer_newest_broker(cluster).await?;
    let mut found = Found::default();
    // ACLs also show hidden topics and other teams, so they are read whenever the user may.
    match cluster.describe_acls(ALL_ACLS).await {
        Ok(acls) => found.state.acls = acls,
        Err(error) if error.code() == ErrorCode::SecurityDisabled => found.lacks_authorizer = true,
        Err(error) if wanted.has(Section::Acls) || error.code().is_retriable() => {
            return Err(unreadable("ACLs", &error));
        }
        Err(_) => {}
    }
    // A vendor's own kinds of ACLs have no words in a file.
    found.state.acls.retain(|acl| {
        codes::RESOURCE_TYPES.contains(&acl.resource_type) && codes::OPERATIONS.contains(&acl.operation)
    });
    if wanted.has(Section::Acls) && !found.lacks_authorizer {
        found.may_allow_everyone = may_allow_everyone(cluster).await;
    }
    // The same goes for the defaults, which show the protected topics.
    match cluster.configs_of(&ConfigResource::broker_default()).await {
        Ok(entries) => found.state.defaults = found.set_values(Scope::Cluster, &entries),
        Err(error) if wanted.has(Section::Defaults) || error.code().is_retriable() => {
            return Err(unreadable("defaults", &error));
        }
        Err(_) => {}
    }
    if wanted.has(Section::Topics) || wanted.has(Section::Defaults) {
        found.read_topics(cluster, wanted).await?;
        found.read_groups(cluster, wanted).await?;
        found.registry_topics = cluster.registry_topics().await?;
    }
    if wanted.has(Section::Quotas) {
        found
            .read_quotas(cluster)
            .await
            .map_err(|error| unreadable("quotas", &error))?;
    }
    if wanted.has(Section::Users) {
        found
            .read_users(cluster)
            .await
            .map_err(|error| unreadable("users", &error))?;
    }
    Ok(found)
}

/// Each broker answers from its own metadata, which may lag, and that of a fenced one by any time.
async fn prefer_newest_broker(cluster: &Cluster) -> Result<(), ClusterError> {
    let asked = cluster.nodes().await?.into_iter().map(|node| async move {
        let answer = timeout(CHOICE_TIMEOUT, cluster.api_versions(Route::Node(node.id))).await;
        // The epoch of the features is the offset of the broker's metadata.
        Some((answer.ok()?.ok()?.finalized_features_epoch, node.address))
    });
    let answers = join_all(asked).await.into_iter().flatten();
    if let Some((_, address)) = answers.max_by_key(|(offset, _)| *offset) {
        cluster.prefer(address);
    }
    Ok(())
}

fn unreadable(what: &str, error: &ClusterError) -> ToolError {
    let advice = match error.code() {
        ErrorCode::ClusterAuthorizationFailed | ErrorCode::UnsupportedVersion => {
            " Leave this section out of the files, or name the others with `kavka export --only`."
        }
        ErrorCode::TopicAuthorizationFailed => " The user needs DescribeConfigs on it.",
        _ => "",
    };
    ToolError::Failed(format!("Cannot read the {what}: {error}{advice}"))
}

impl Found {
    /// Unlike the function of this name, it also knows a registry's topic that is not named `_schemas`.
    pub fn is_internal(&self, topic: &str) -> bool {
        is_internal(topic) || OwnTopic::of(topic, &self.registry_topics).is_some()
    }

    /// Kafka Streams sets both configs on each topic that it creates, whatever the defaults are.
    pub fn looks_like_streams(&self, name: &str) -> bool {
        let has = |key| {
            self.state
                .topics
                .get(name)
                .is_some_and(|it| it.configs.contains_key(key))
        };
        (name.ends_with("-changelog") || is_purged_by_streams(name))
            && has(POLICY)
            && has("message.timestamp.type")
    }

    /// Kafka Streams has its application's id as its group, and puts that id and a dash before the names of
    /// the topics that it creates.
    pub fn is_of_streams(&self, topic: &str) -> bool {
        self.looks_like_streams(topic)
            && topic
                .match_indices('-')
                .any(|(end, _)| self.groups.contains(&topic[..end]))
    }

    /// True if the cluster shows that it takes a config which Kafka 4.4 would refuse.
    pub fn vouches_for(&self, scope: Scope, key: &str, value: &str) -> bool {
        let has_it = |values: &Values| values.get(key).is_some_and(|it| it == value);
        match scope {
            _ if scope.definition(key).is_none() => self.known_keys.contains(&(scope, key.to_owned())),
            Scope::Topic => self.state.topics.values().any(|topic| has_it(&topic.configs)),
            Scope::Cluster => has_it(&self.state.defaults),
        }
    }

    /// Brokers can differ in what a topic inherits. Of one that does not answer nothing is known, which
    /// counts as the worst.
    pub async fn ask_each_broker(&mut self, cluster: &Cluster) {
        let nodes = cluster.last_listed_nodes();
        let name = self.state.topics.keys().next_back().filter(|_| nodes.len() > 1);
        let (Some(name), Some(known)) = (name, self.inherited.first()) else {
            return;
        };
        let topic = &ConfigResource::topic(name);
        let asked = nodes.into_iter().map(|node| async move {
            let entries = cluster.only_at(node.address).configs_of(topic).await.ok()?;
            let mut inherited = known.clone();
            inherited.learn(&entries);
            Some(inherited)
        });
        let answers = join_all(asked).await;
        self.inherited = answers.into_iter().map(Option::unwrap_or_default).collect();
    }

    /// The values that somebody has set at this scope.
    fn set_values(&mut self, scope: Scope, entries: &[ConfigEntry]) -> Values {
        let source = match scope {
            Scope::Topic => ConfigSource::TopicConfig,
            Scope::Cluster => ConfigSource::DynamicDefaultBrokerConfig,
        };
        let mut values = Values::new();
        for entry in entries {
            let key = entry.name.as_str();
            if scope.definition(key).is_none() {
                self.known_keys.insert((scope, key.to_owned()));
            }
            if entry.config_source != source as i8 || SELF_SET.contains(&key) {
                continue;
            }
            if let Some(text) = entry.value.as_deref().filter(|_| !entry.is_sensitive) {
                values.insert(
                    key.to_owned(),
                    scope.canonical(key, text).unwrap_or_else(|_| text.to_owned()),
                );
            } else if scope == Scope::Cluster {
                self.hidden_defaults.insert(key.to_owned());
            }
        }
        values
    }

    async fn read_topics(&mut self, cluster: &Cluster, wanted: &Description) -> ToolResult {
        // A default can delete the records of any topic.
        let needs_all = wanted.has(Section::Defaults);
        let is_needed =
            |name: &str| needs_all || wanted.topics.contains_key(name) || wanted.owns(Section::Topics, name);
        let mut topics = cluster.metadata(None).await?.topics;
        let others = topics.extract_if(.., |name, _| !is_needed(name));
        self.other_topics = others.map(|(name, _)| name).collect();
        let owned = wanted
            .claims_on(Section::Topics)
            .flat_map(|claim| claim.owns.iter().cloned());
        // Not only a DENY hides a topic. Where a topic without ACLs is open to all, any ACL does.
        let guards = self.state.acls.iter().filter(|it| is_on(it, ResourceType::Topic));
        let unseen = (wanted
            .topics
            .keys()
            .cloned()
            .chain(owned)
            .chain(guards.map(acl_name)))
        .chain([EVERYTHING.to_owned()])
        .filter(|name| is_needed(name) && !topics.contains_key(name));
        refuse_hidden(cluster, unseen.collect()).await?;

        // A partition that moves has its old and its new replicas. Not every user may ask which are which.
        let moves = match cluster.list_reassignments().await {
            Err(error) if error.code().is_retriable() => return Err(unreadable("reassignments", &error)),
            moves => moves.unwrap_or_default(),
        };
        let mut inherited = Inherited::default();
        let resources = Vec::from_iter(topics.keys().map(|name| ConfigResource::topic(name)));
        let calls = resources
            .chunks(TOPICS_AT_ONCE)
            .map(|some| cluster.describe_configs_with_synonyms(some));
        let mut answers = std::pin::pin!(overlapped(calls));
        while let Some(answer) = answers.next().await {
            for (resource, entries) in answer? {
                let name = &*resource.name;
                let topic = topics
                    .remove(name)
                    .unwrap_or(Err(ErrorCode::UnknownTopicOrPartition.into()));
                let (topic, entries) = match topic.and_then(|topic| Ok((topic, entries?))) {
                    Ok(both) => both,
                    // The topic was deleted meanwhile.
                    Err(error) if error.code() == ErrorCode::UnknownTopicOrPartition => continue,
                    Err(error) if is_internal(name) && !error.code().is_retriable() => continue,
                    Err(error) => return Err(unreadable(&format!("topic {name}"), &error)),
                };
                let replicas =
                    |partition: &Partition| match moves.get(&TopicPartition::new(name, partition.index)) {
                        Some(moving) => moving.replicas.len().saturating_sub(moving.removing.len()),
                        None => partition.replicas.len(),
                    };
                let topic = Topic {
                    partitions: topic.partitions.len().try_into().ok(),
                    replication_factor: topic
                        .partitions
                        .iter()
                        .map(replicas)
                        .min()
                        .and_then(|it| it.try_into().ok()),
                    configs: self.set_values(Scope::Topic, &entries),
                };
                inherited.learn(&entries);
                self.copies
                    .extend(is_marked(&topic.configs).then(|| name.to_owned()));
                self.state.topics.insert(name.to_owned(), topic);
            }
        }
        self.inherited = vec![inherited];
        Ok(())
    }

    async fn read_groups(&mut self, cluster: &Cluster, wanted: &Description) -> ToolResult {
        let mut read = self.state.topics.iter();
        if read.any(|(name, _)| !wanted.topics.contains_key(name) && self.looks_like_streams(name)) {
            let groups = cluster
                .list_groups()
                .await
                .map_err(|error| unreadable("groups", &error))?;
            self.groups = groups.into_iter().map(|it| it.group_id).collect();
        }
        Ok(())
    }

    async fn read_quotas(&mut self, cluster: &Cluster) -> Result<(), ClusterError> {
        for kinds in [&[USER][..], &[CLIENT_ID], &[USER, CLIENT_ID], &[IP]] {
            let filter = Vec::from_iter(kinds.iter().map(|kind| (*kind, QuotaMatch::Any)));
            for quotas in cluster.describe_quotas(&filter).await? {
                let values = Values::from_iter(
                    quotas
                        .values
                        .into_iter()
                        .map(|(key, rate)| (key, rate.to_string())),
                );
                self.state
                    .quotas
                    .extend((!values.is_empty()).then_some((quotas.entity, values)));
            }
        }
        Ok(())
    }

    async fn read_users(&mut self, cluster: &Cluster) -> Result<(), ClusterError> {
        for described in cluster.describe_scram_users(None).await? {
            let credentials = described.credentials?;
            let mut mechanisms = Vec::from_iter(credentials.iter().filter_map(|(mechanism, _)| *mechanism));
            mechanisms.sort_unstable_by_key(|mechanism| *mechanism as i8);
            let user = User {
                mechanisms,
                iterations: credentials
                    .iter()
                    .map(|(_, count)| *count)
                    .fold(MIN_ITERATIONS, i32::max),
                password: None,
            };
            self.state
                .users
                .extend((!user.mechanisms.is_empty()).then_some((described.name, user)));
        }
        Ok(())
    }
}

/// Each of `entries` is a name, or a prefix with a star.
async fn refuse_hidden(cluster: &Cluster, entries: BTreeSet<String>) -> ToolResult {
    let probe = |entry: &str| {
        entry
            .strip_suffix('*')
            .map_or(entry.to_owned(), |prefix| format!("{prefix}{PROBE_ENDING}"))
    };
    let mut by_probe = BTreeMap::from_iter(entries.into_iter().map(|entry| (probe(&entry), entry)));
    let hidden = cluster
        .hidden_among(&Vec::from_iter(by_probe.keys().map(String::as_str)))
        .await?;
    if !hidden.is_empty() {
        fail!(
            "The user may not describe the topics {}, so the result would be incomplete. Grant Describe and \
             DescribeConfigs, or keep to the user's own topics with `owns` or `kavka export --prefix`.",
            some_of(hidden.iter().filter_map(|probe| by_probe.remove(probe)))
        );
    }
    Ok(())
}
