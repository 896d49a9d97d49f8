//! Warns of a change of configs after which retention may delete records that the cluster still needs.
//! It also warns of one that removes the mark of a mirror.
//!
//! Such a change is accepted, as in Kafka. The console shows the same warnings.

use kavka_cluster_client::Cluster;
use kavka_cluster_client::admin::configs::{ConfigChange, ConfigEntry};
use kavka_cluster_client::internal_retention::{CONFIG_KEYS, GUARDED, is_guarded, what_expires};
use kavka_concepts::copy_append::{MARK, MARK_KEY};
use kavka_concepts::{ConfigResource, ConfigResourceType};
use kavka_config::describe::ConfigSource;
use kavka_protocol::ErrorCode;

pub async fn warnings(cluster: &Cluster, resource: &ConfigResource, changes: &[ConfigChange]) -> Vec<String> {
    let mut warnings = expiries(cluster, resource, changes).await;
    if removes_mark(cluster, resource, changes).await {
        warnings.push(format!(
            "{MARK_KEY}={MARK} marks {} as a read-only topic of a mirror or an unfinished restore. Without \
             the mark, producers can write to it and nothing more is copied, so it may lack records and \
             group offsets. Set it back, and use `kavka mirror promote` or run the restore again.",
            resource.name
        ));
    }
    warnings
}

async fn removes_mark(cluster: &Cluster, resource: &ConfigResource, changes: &[ConfigChange]) -> bool {
    let is_mark = |value: &str| value.trim().parse::<i32>() == Ok(MARK);
    let changes_limit = changes.iter().any(|change| {
        matches!(change, ConfigChange::Delete(key) if key == MARK_KEY)
            || matches!(change, ConfigChange::Set(key, value) if key == MARK_KEY && !is_mark(value))
    });
    if resource.resource_type != ConfigResourceType::Topic || !changes_limit {
        return false;
    }
    let entries = cluster.configs_of(resource).await.unwrap_or_default();
    entry_of(MARK_KEY, &entries).is_some_and(|entry| entry.value.as_deref().is_some_and(is_mark))
}

/// Returns a warning for each topic that may expire after these changes of a topic or of brokers.
async fn expiries(cluster: &Cluster, resource: &ConfigResource, changes: &[ConfigChange]) -> Vec<String> {
    let is_of_topic = resource.resource_type == ConfigResourceType::Topic;
    let source = match resource.resource_type {
        ConfigResourceType::Topic if is_guarded(&resource.name) => ConfigSource::TopicConfig,
        ConfigResourceType::Broker if resource.name.is_empty() => ConfigSource::DynamicDefaultBrokerConfig,
        ConfigResourceType::Broker => ConfigSource::DynamicBrokerConfig,
        _ => return Vec::new(),
    };
    let proposal = Proposal { source, changes };
    if !proposal.affects(&[]) {
        return Vec::new();
    }
    let topics = match is_of_topic {
        true => vec![resource.clone()],
        false => Vec::from(GUARDED.map(|(name, _)| ConfigResource::topic(name))),
    };
    let mut described = cluster
        .describe_configs_with_synonyms(&topics)
        .await
        .unwrap_or_default();
    let mut warnings = Vec::new();
    for topic in &topics {
        let entries = match described.remove(topic) {
            Some(Ok(entries)) => entries,
            Some(Err(error)) if error.code() == ErrorCode::UnknownTopicOrPartition => continue,
            // A user may be allowed to change a topic's configs without seeing them.
            _ if is_of_topic => Vec::new(),
            _ => continue,
        };
        let after = |key: &str| proposal.value_after(key, &entries);
        let name: &str = &topic.name;
        if proposal.affects(&entries)
            && let Some(contents) = what_expires(name, &after)
        {
            warnings.push(format!(
                "After this change, retention may delete {contents} from {name} while they are still needed, \
                 and they do not come back. The topic is safe if its cleanup.policy lacks delete, or if its \
                 retention.ms and retention.bytes are both -1."
            ));
        }
    }
    warnings
}

/// Changes that are about to be made, and the level at which they set their values. Its methods take the key
/// of a topic's config, and the `entries` that describe the topic now.
struct Proposal<'a> {
    source: ConfigSource,
    changes: &'a [ConfigChange],
}

impl Proposal<'_> {
    fn affects(&self, entries: &[ConfigEntry]) -> bool {
        CONFIG_KEYS
            .iter()
            .any(|key| self.change_of(key, entries).is_some())
    }

    fn change_of(&self, key: &str, entries: &[ConfigEntry]) -> Option<&ConfigChange> {
        let is_overridden = entry_of(key, entries)
            .is_some_and(|entry| entry.config_source == ConfigSource::TopicConfig as i8);
        let changed_key = match self.source {
            ConfigSource::TopicConfig => key.to_owned(),
            _ if is_overridden => return None,
            _ => format!("log.{key}"),
        };
        self.changes.iter().find(|change| match change {
            ConfigChange::Set(name, _) | ConfigChange::Delete(name) => *name == changed_key,
        })
    }

    fn value_after(&self, key: &str, entries: &[ConfigEntry]) -> Option<String> {
        let entry = entry_of(key, entries);
        let described = match self.change_of(key, entries) {
            Some(ConfigChange::Set(_, value)) => Some(value.as_str()),
            // The synonyms come in the order of their precedence, and a more general source has a higher
            // number.
            Some(ConfigChange::Delete(_)) => entry.and_then(|entry| {
                let inherited = entry
                    .synonyms
                    .iter()
                    .find(|synonym| synonym.source > self.source as i8)?;
                inherited.value.as_deref()
            }),
            None => entry.and_then(|entry| entry.value.as_deref()),
        };
        // Kafka's defaults stand in for what is not described. The synonyms do not show log.retention.hours.
        let default = match key {
            "cleanup.policy" => Some("delete"),
            "retention.ms" => Some("604800000"),
            _ => None,
        };
        described.or(default).map(str::to_owned)
    }
}

fn entry_of<'a>(key: &str, entries: &'a [ConfigEntry]) -> Option<&'a ConfigEntry> {
    entries.iter().find(|entry| entry.name.as_str() == key)
}
