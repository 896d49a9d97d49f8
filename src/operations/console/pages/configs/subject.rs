//! The config that a page's URL names, and the values that it has without one of its settings.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Html, html};

use super::{SEARCH, link, values};
use crate::link::Link;
use crate::pages::topics::subject::NamedTopic;
use crate::reply::{ConsoleResult, Problem, ProblemKind};
use crate::view::{Page, text};
use crate::visit::Visit;
use kavka_cluster_client::admin::configs::ConfigEntry;
use kavka_concepts::self_healing::JOURNAL;
use kavka_concepts::{ConfigResource, ConfigResourceType};
use kavka_config::describe::ConfigSource;
use kavka_config::dynamic_config::changeable_for_listener;
use kavka_config::{ConfigDefinition, topic_synonyms};

/// With the value `FOR_ALL`, this parameter makes a change on a broker's page hold for all brokers.
pub(super) const SCOPE: &str = "scope";
pub(super) const FOR_ALL: &str = "all";

pub(super) struct NamedConfig<'a> {
    pub(super) visit: &'a Visit,
    /// The topic, broker or group whose page lists the config.
    pub(super) resource: ConfigResource,
    pub(super) key: &'a str,
    pub(super) list_page: Link,
    /// The name of the topic, broker or group, as pages show it.
    owner: String,
    /// The source that a value has if it is set for this very topic, broker or group.
    pub(super) own_source: ConfigSource,
}

impl<'a> NamedConfig<'a> {
    pub(super) fn of(visit: &'a Visit) -> ConsoleResult<Self> {
        let query = &visit.query;
        let (resource, list_page, owner, own_source) = match (
            query.exact("topic"),
            query.number("broker")?,
            query.exact("group"),
        ) {
            (Some(topic), None, None) => (
                ConfigResource::topic(topic),
                Link::to("topic-configs").with("name", topic),
                topic.to_owned(),
                ConfigSource::TopicConfig,
            ),
            (None, Some(id), None) => (
                ConfigResource::broker(id),
                Link::to("broker-configs").with("id", id),
                format!("Broker {id}"),
                ConfigSource::DynamicBrokerConfig,
            ),
            (None, None, Some(id)) => (
                ConfigResource::new(ConfigResourceType::Group, id),
                Link::to("group-configs").with("id", id),
                id.to_owned(),
                ConfigSource::GroupConfig,
            ),
            _ => {
                return Err(Problem::invalid(
                    "The address must name one topic, one broker or one group.",
                ));
            }
        };
        Ok(Self {
            visit,
            resource,
            key: query.required("key")?,
            list_page: list_page.with_all(query.pair(SEARCH)),
            owner,
            own_source,
        })
    }

    pub(super) fn is_of_broker(&self) -> bool {
        self.resource.resource_type == ConfigResourceType::Broker
    }

    pub(super) fn is_for_all_brokers(&self) -> bool {
        self.is_of_broker() && self.visit.query.text(SCOPE) == Some(FOR_ALL)
    }

    /// The resource that a change goes to.
    pub(super) fn target(&self) -> ConfigResource {
        match self.is_for_all_brokers() {
            true => ConfigResource::broker_default(),
            false => self.resource.clone(),
        }
    }

    /// It is `None` also if the user may not describe the topic, which a change of its configs does not need.
    pub(super) async fn topic(&self) -> ConsoleResult<Option<NamedTopic<'_>>> {
        if self.resource.resource_type != ConfigResourceType::Topic {
            return Ok(None);
        }
        match NamedTopic::named(self.visit, &self.resource.name).await {
            Err(problem) if problem.kind == ProblemKind::Denied => Ok(None),
            topic => topic.map(Some),
        }
    }

    /// Finds the entry of this config. A key with a listener's prefix has an entry only once it is set. Until
    /// then, the entry of the key without the prefix is returned, because that value holds for the listener.
    pub(super) fn entry_in<'e>(&self, entries: &'e [ConfigEntry]) -> ConsoleResult<&'e ConfigEntry> {
        let find = |key: &str| entries.iter().find(|entry| entry.name.as_str() == key);
        let inherited = || find(changeable_for_listener(self.key)?);
        let missing = || Problem::not_found(format!("There is no config {} that can be set.", self.key));
        let entry = find(self.key).or_else(inherited);
        entry.filter(|_| self.key != JOURNAL).ok_or_else(missing)
    }

    /// The value that the target has now. That of all brokers may be hidden by this broker's own.
    pub(super) async fn value_now(&self, entry: &ConfigEntry) -> Html {
        if self.is_for_all_brokers() && entry.config_source == self.own_source as i8 {
            return self.value_without(entry, &[self.own_source]).await.0;
        }
        values::shown(self.key, entry.value.as_deref(), entry.is_sensitive)
    }

    /// The value that holds once the config is deleted from the target: as it is shown, and as text if it is
    /// known and the same on all brokers.
    pub(super) async fn default_value(&self, entry: &ConfigEntry) -> (Html, Option<String>) {
        let both = [self.own_source, ConfigSource::DynamicDefaultBrokerConfig];
        let sources = if self.is_for_all_brokers() {
            &both[..]
        } else {
            &both[..1]
        };
        let (shown, value) = self.value_without(entry, sources).await;
        // The files of the other brokers may have other values than this one's.
        (shown, value.filter(|_| !self.is_for_all_brokers()))
    }

    /// The synonyms are the places that give this config a value, in the order of their precedence.
    async fn value_without(&self, entry: &ConfigEntry, sources: &[ConfigSource]) -> (Html, Option<String>) {
        let next = entry.synonyms.iter().find(|synonym| {
            synonym.name.as_str() != self.key || !sources.iter().any(|source| *source as i8 == synonym.source)
        });
        match next {
            Some(synonym) => self.inherited(&synonym.name, synonym.value.as_deref(), entry.is_sensitive),
            None if self.resource.resource_type == ConfigResourceType::Topic => {
                self.default_of_topics().await
            }
            None => (values::shown(self.key, None, false), None),
        }
    }

    fn inherited(&self, synonym: &str, value: Option<&str>, is_sensitive: bool) -> (Html, Option<String>) {
        let value = value.map(|value| values::of_synonym(self.key, synonym, value));
        let shown = html! {
            (values::shown(self.key, value.as_deref(), is_sensitive))
            span.muted { ", from " (text::name(synonym)) }
        };
        (shown, value)
    }

    /// A topic's synonyms lack a broker's default in a larger unit, such as `log.retention.hours`.
    async fn default_of_topics(&self) -> (Html, Option<String>) {
        let definition = ConfigDefinition::topic().get(self.key);
        let built_in = values::shown(self.key, definition.and_then(|it| it.default), false);
        let synonyms = topic_synonyms(self.key);
        if definition.is_some() && synonyms.is_empty() {
            return (built_in, definition.and_then(|it| it.default).map(str::to_owned));
        }
        let brokers = self.on_brokers(synonyms).await;
        let defaults = BTreeSet::from_iter(brokers.values().filter_map(|entries| {
            synonyms.iter().find_map(|synonym| {
                let entry = entries.iter().find(|entry| entry.name.as_str() == *synonym)?;
                Some((*synonym, entry.value.as_deref()?))
            })
        }));
        if let (1, Some((synonym, value))) = (defaults.len(), defaults.first()) {
            return self.inherited(synonym, Some(*value), false);
        }
        let shown = html! {
            @for (index, (synonym, value)) in defaults.iter().enumerate() {
                @if index > 0 { "; on other brokers " }
                (self.inherited(synonym, Some(*value), false).0)
            }
            @if defaults.is_empty() {
                "the brokers' default, which could not be read"
                @if definition.is_some() { ". Unless their files change it, it is " (built_in) }
            }
        };
        (shown, None)
    }

    /// The brokers on which a value of their own hides that of all brokers.
    pub(super) async fn brokers_with_own_value(&self) -> Vec<i32> {
        let mut brokers = self.on_brokers(&[self.key]).await;
        brokers.retain(|_, entries| entries.iter().any(|it| it.config_source == self.own_source as i8));
        brokers.into_keys().collect()
    }

    /// The entries of these keys on each broker that tells them.
    async fn on_brokers(&self, keys: &[&str]) -> BTreeMap<i32, Vec<ConfigEntry>> {
        let cluster = self.visit.cluster_with_short_timeouts();
        let brokers = cluster
            .metadata(Some(&[]))
            .await
            .map(|it| it.brokers)
            .unwrap_or_default();
        let resources = Vec::from_iter(brokers.iter().map(|broker| ConfigResource::broker(broker.id)));
        let answers = cluster
            .describe_configs(&resources, Some(keys))
            .await
            .unwrap_or_default();
        let told = answers
            .into_iter()
            .filter_map(|(it, entries)| Some((it.name.parse().ok()?, entries.ok()?)));
        told.collect()
    }

    /// Another page about the same config, for the same brokers.
    pub(super) fn link(&self, path: &'static str) -> Link {
        link(self.visit, path, &self.resource, self.key).with_all(self.visit.query.pair(SCOPE))
    }

    pub(super) fn page(&self, content: Html) -> Page {
        let body = html! { .card.narrow { .padded { (content) } } };
        let (path, name) = match self.resource.resource_type {
            ConfigResourceType::Topic => ("topics", "Topics"),
            ConfigResourceType::Group => ("groups", "Groups"),
            _ => ("brokers", "Brokers"),
        };
        Page::new(self.key, body)
            .under(Link::to(path), name)
            .under(self.list_page.clone(), &self.owner)
    }
}
