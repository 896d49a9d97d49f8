//! The topic that a page's URL names, and the tabs and links that such pages share.

use maud::{Html, html};

use crate::link::Link;
use crate::pages::refusal::{self, Need};
use crate::reply::{ConsoleResult, Problem};
use crate::view::{Page, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::{Node, Partition, Topic};
use kavka_concepts::{ConfigResource, OwnTopic, TopicPartition};
use kavka_config::describe::ConfigSource::{self, DynamicDefaultBrokerConfig, StaticBrokerConfig};
use kavka_config::topic_guards::protected_topics::{PROTECTED_TOPICS, ProtectedTopics};
use kavka_protocol::ErrorCode;
use kavka_security::acl::AclOperation::Describe;

pub(in crate::pages) const TOPIC_ID: &str = "topic-id";
/// No topic has a longer name.
const NAME_BYTES_MAX: usize = 249;

pub(in crate::pages) struct NamedTopic<'a> {
    pub(in crate::pages) name: &'a str,
    pub(in crate::pages) metadata: Topic,
    pub(super) brokers: Vec<Node>,
}

impl<'a> NamedTopic<'a> {
    /// The topic whose name is in this field of the query.
    pub(in crate::pages) async fn of(visit: &'a Visit, field: &str) -> ConsoleResult<Self> {
        Self::named(visit, visit.query.required(field)?).await
    }

    pub(in crate::pages) async fn named(visit: &Visit, name: &'a str) -> ConsoleResult<Self> {
        let missing = || Problem::not_found(format!("There is no topic \"{name}\"."));
        if name.is_empty() || name.len() > NAME_BYTES_MAX {
            return Err(missing());
        }
        let mut metadata = visit.cluster.metadata(Some(&[name])).await?;
        let topic = metadata.topics.remove(name).ok_or_else(missing)?;
        let topic = topic.map_err(|error| match error.code() {
            ErrorCode::UnknownTopicOrPartition | ErrorCode::InvalidTopicException => missing(),
            _ => refusal::problem(&error, &[Need::Topic(Describe, name)]),
        })?;
        Ok(Self {
            name,
            metadata: topic,
            brokers: metadata.brokers,
        })
    }

    pub(in crate::pages) fn partition(&self, index: i32) -> ConsoleResult<&Partition> {
        let found = self.metadata.partitions.iter().find(|it| it.index == index);
        found.ok_or_else(|| Problem::not_found(format!("The topic has no partition {index}.")))
    }

    pub(in crate::pages) fn id_of(&self, partition: &Partition) -> TopicPartition {
        TopicPartition::new(self.name, partition.index)
    }

    pub(super) fn partitions(&self) -> Vec<(TopicPartition, &Partition)> {
        self.metadata
            .partitions
            .iter()
            .map(|it| (self.id_of(it), it))
            .collect()
    }

    pub(super) fn link(&self, path: &'static str) -> Link {
        Link::to(path).with("name", self.name)
    }

    /// The value of a config, which is empty if there is none, and `None` if the configs cannot be read.
    pub(super) async fn config(&self, visit: &Visit, key: &str) -> Option<String> {
        let entries = visit
            .cluster
            .configs_of(&ConfigResource::topic(self.name))
            .await
            .ok()?;
        let entry = entries.iter().find(|entry| entry.name.as_str() == key);
        Some(
            entry
                .and_then(|entry| entry.value.as_deref())
                .unwrap_or_default()
                .to_owned(),
        )
    }

    /// The lists of a leader, if they protect this topic and the user may see them.
    pub(super) async fn protection(&self, visit: &Visit) -> Option<ProtectedTopics> {
        let leader = self
            .metadata
            .partitions
            .iter()
            .find_map(|partition| partition.leader)?;
        let cluster = visit.cluster_with_short_timeouts();
        let entries = cluster.configs_of(&ConfigResource::broker(leader)).await.ok()?;
        let entry = entries
            .iter()
            .find(|entry| entry.name.as_str() == PROTECTED_TOPICS)?;
        let list = |source: ConfigSource| {
            let synonym = entry
                .synonyms
                .iter()
                .find(|synonym| synonym.source == source as i8);
            synonym
                .and_then(|synonym| synonym.value.as_deref())
                .unwrap_or_default()
        };
        let lists =
            ProtectedTopics::from_lists(leader, list(StaticBrokerConfig), list(DynamicDefaultBrokerConfig));
        lists.contains(self.name).then_some(lists)
    }

    /// The cluster finds its own state by the number of such a topic's partitions. kavka's controller refuses
    /// to add any, but Apache Kafka's does not.
    pub(super) fn may_grow(&self, registry_topics: &[String]) -> bool {
        !self.metadata.is_internal && OwnTopic::of(self.name, registry_topics).is_none()
    }

    /// Stands in for the form of a change that cannot be made.
    pub(super) fn refusal_page(&self, title: &str, problem: Problem) -> Page {
        let back = html! { .buttons { a.button href=(Link::topic(self.name)) { "Back to the topic" } } };
        self.page_below(title, back).failed(problem)
    }

    /// Says what else goes when records of this topic are deleted. Each sentence begins with a blank.
    pub(super) async fn further_losses(&self, visit: &Visit) -> Html {
        let switch = self.config(visit, "remote.storage.enable").await;
        let is_tiered = switch.map(|switch| switch == "true");
        let registry_topics = visit.cluster.registry_topics().await.unwrap_or_default();
        let warning = OwnTopic::of(self.name, &registry_topics).map(|own| own.deletion_warning(self.name));
        html! {
            @if is_tiered == Some(true) { " The records are deleted from tiered storage too." }
            @if is_tiered.is_none() { " If the topic is tiered, the records are deleted from tiered storage too." }
            @if let Some(warning) = warning { " " strong { (warning) } }
        }
    }

    /// Ties a form to this topic, as opposed to a later one of the same name.
    pub(in crate::pages) fn id_field(&self) -> Html {
        html! { input type="hidden" name=(TOPIC_ID) value=(self.metadata.id.to_string()); }
    }

    pub(in crate::pages) fn check_id_field(&self, visit: &Visit) -> ConsoleResult<()> {
        if visit.form.required(TOPIC_ID)? == self.metadata.id.to_string() {
            return Ok(());
        }
        Err(Problem::invalid(
            "The topic was deleted and created again since this form was shown. Nothing was changed.",
        ))
    }

    /// A page with the topic's tabs above `body`. `tab` is the label of the tab that is marked as open.
    pub(in crate::pages) fn tab(&self, visit: &Visit, tab: &str, body: Html) -> Page {
        let tabs = [
            (Link::topic(self.name), "Overview"),
            (Link::records(self.name), "Records"),
            (self.link("topic-groups"), "Groups"),
            (self.link("topic-configs"), "Configs"),
        ];
        let actions = html! {
            @if visit.may_change() && !self.metadata.is_internal {
                a.button.primary href=(Link::to("produce").with("topic", self.name)) { "Produce" }
            }
        };
        let kind = if self.metadata.is_internal {
            "Internal topic"
        } else {
            "Topic"
        };
        Page::new(self.name, html! { (widgets::tabs(&tabs, tab)) (body) })
            .under(Link::to("topics"), "Topics")
            .with_subtitle(
                html! { (kind) " with " (text::counted(self.metadata.partitions.len(), "partition")) },
            )
            .with_actions(actions)
    }

    pub(in crate::pages) fn page_below(&self, title: &str, body: Html) -> Page {
        Page::new(title, body)
            .under(Link::to("topics"), "Topics")
            .under(Link::topic(self.name), self.name)
    }

    pub(in crate::pages) fn form_page(&self, title: &str, form: Html) -> Page {
        self.page_below(title, html! { .card.narrow { .padded { (form) } } })
    }
}
