//! The configs of a topic, a broker or a group: their list, and the change of one after a look at its effect.

use maud::{Markup, html};

use super::Route;
use super::refusal::{ExplainDenial, Need};
use crate::link::Link;
use crate::reply::{ConsoleResult, Problem, Reply};
use crate::view::lists::Listing;
use crate::view::table::{Key, TableColumn, sort_keys};
use crate::view::{Page, Section, Tone, forms, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::admin::configs::{ConfigChange, ConfigEntry};
use kavka_collections::stable_sort::StableSort;
use kavka_concepts::{ConfigResource, ConfigResourceType};
use kavka_config::describe::ConfigSource;
use kavka_config::dynamic_config::{changeable_for_listener, needs_listener_prefix};
use kavka_security::acl::AclOperation::{self, AlterConfigs, DescribeConfigs};
use kavka_tools::configs::mark;

pub(super) const ROUTES: &[Route] = &[
    Route::prepares("config", Section::None, |visit| Box::pin(form(visit))),
    Route::prepares("config-preview", Section::None, |visit| Box::pin(preview(visit))),
    Route::changes("config", Section::None, |visit| Box::pin(change(visit))),
];

/// Where a value can be set, from the most specific place to the most general, each with its label.
const SOURCES: [(ConfigSource, &str); 6] = [
    (ConfigSource::GroupConfig, "this group"),
    (ConfigSource::TopicConfig, "this topic"),
    (ConfigSource::DynamicBrokerConfig, "this broker"),
    (ConfigSource::DynamicDefaultBrokerConfig, "all brokers"),
    (ConfigSource::StaticBrokerConfig, "broker's file"),
    (ConfigSource::DefaultConfig, "default"),
];

const LARGE_NUMBER_MIN: i64 = 1024;

fn need(operation: AclOperation, resource: &ConfigResource) -> Need<'_> {
    match resource.resource_type {
        ConfigResourceType::Topic => Need::Topic(operation, &resource.name),
        ConfigResourceType::Group => Need::Group(operation, &resource.name),
        _ => Need::Cluster(operation),
    }
}

async fn entries_of(visit: &Visit, resource: &ConfigResource) -> ConsoleResult<Vec<ConfigEntry>> {
    let entries = visit.cluster.configs_of(resource).await;
    entries.explain_denial(&[need(DescribeConfigs, resource)])
}

/// The body of a page that lists the configs. Those that are not at their default come first.
///
/// With no `prefixes`, all keys are listed. A group's page gives those of its type, such as `share.`, and
/// gets the keys that begin so, and also any other key that is set for this very group.
pub(super) async fn list(
    visit: &Visit,
    resource: &ConfigResource,
    prefixes: &[&str],
) -> ConsoleResult<Markup> {
    let listing = Listing::of(&visit.here, &visit.query);
    let mut entries = entries_of(visit, resource).await?;
    let is_wanted = |entry: &ConfigEntry| {
        let has_prefix = prefixes.iter().any(|prefix| entry.name.starts_with(prefix));
        prefixes.is_empty() || has_prefix || entry.config_source == ConfigSource::GroupConfig as i8
    };
    entries.retain(|entry| listing.matches(&entry.name) && is_wanted(entry));
    entries.stable_sort_by(|a, b| (rank(a), &a.name).cmp(&(rank(b), &b.name)));
    let row = |entry: &ConfigEntry| row(visit, resource, entry);
    let columns = [
        TableColumn::text("Config"),
        TableColumn::text("Value"),
        TableColumn::text("Set for"),
        TableColumn::actions(),
    ];
    Ok(html! {
        (listing.search_form("Search configs", &[], html! {}))
        .card {
            @if entries.is_empty() {
                (widgets::empty("No config has this in its name", html! {}))
            } @else {
                (visit.table(columns).already_sorted_by("Set for").paged(entries, sort_keys, row))
            }
        }
        @if visit.may_change() && resource.resource_type == ConfigResourceType::Broker {
            form.toolbar action=(Link::to("config")) {
                input type="hidden" name="broker" value=(resource.name);
                input name="key" size="50" placeholder="listener.name.client.ssl.key.password"
                    aria-label="A key with a listener's prefix" spellcheck="false" required;
                button { "Set a config of one listener" }
            }
        }
    })
}

fn sort_keys(entry: &ConfigEntry) -> [Key; 4] {
    let value = if entry.is_sensitive {
        None
    } else {
        entry.value.as_deref()
    };
    let by_value = match value.map(str::parse::<f64>) {
        Some(Ok(number)) => Key::from(number),
        _ => Key::from(value),
    };
    sort_keys![entry.name.as_str(), by_value, rank(entry), Key::NOT_SORTABLE]
}

fn row(visit: &Visit, resource: &ConfigResource, entry: &ConfigEntry) -> Markup {
    // Brokers call a key with a listener's prefix read-only even if it can change.
    let is_changeable = !entry.read_only || changeable_for_listener(&entry.name).is_some();
    html! {
        tr {
            td.wide { (text::name(&entry.name)) }
            td.wide { (value(&entry.name, entry.value.as_deref(), entry.is_sensitive)) }
            td { (source(entry.config_source)) }
            td.number {
                @if visit.may_change() && is_changeable {
                    a href=(link("config", resource, &entry.name)) aria-label={ "Change " (entry.name.as_str()) } { "Change" }
                }
            }
        }
    }
}

/// The place of the value's source in [`SOURCES`]. An unknown source comes last.
fn rank(entry: &ConfigEntry) -> usize {
    let position = SOURCES
        .iter()
        .position(|(source, _)| *source as i8 == entry.config_source);
    position.unwrap_or(SOURCES.len())
}

/// Shows a value. A time or a size is also shown in a larger unit, unless it is small enough to read, or is
/// `i64::MAX`, which stands for "no limit".
fn value(key: &str, value: Option<&str>, is_sensitive: bool) -> Markup {
    let number = value
        .and_then(|text| text.parse::<i64>().ok())
        .filter(|number| (LARGE_NUMBER_MIN..i64::MAX).contains(number));
    html! {
        @if is_sensitive {
            em.muted { "secret" }
        } @else if let Some(value) = value {
            span.mono { (text::name(value)) }
        } @else {
            em.muted { "not set" }
        }
        @if let Some(number) = number {
            @if key.ends_with(".ms") { " " span.muted.nowrap { "(" (text::duration(number)) ")" } }
            @if key.ends_with(".bytes") { " " span.muted.nowrap { "(" (text::bytes(number.cast_unsigned())) ")" } }
        }
    }
}

fn source(code: i8) -> Markup {
    match SOURCES.iter().find(|(source, _)| *source as i8 == code) {
        Some((ConfigSource::DefaultConfig, name)) => html! { span.muted { (name) } },
        Some((_, name)) => widgets::badge(Tone::Plain, name),
        None => text::unknown(),
    }
}

fn link(path: &'static str, resource: &ConfigResource, key: &str) -> Link {
    let kind = match resource.resource_type {
        ConfigResourceType::Topic => "topic",
        ConfigResourceType::Group => "group",
        _ => "broker",
    };
    Link::to(path).with(kind, &resource.name).with("key", key)
}

/// One config, as the page's URL names it.
struct NamedConfig<'a> {
    resource: ConfigResource,
    key: &'a str,
    /// The page that lists the config.
    list_page: Link,
    /// The name of the topic, broker or group, as pages show it.
    owner: String,
    /// The source that a value has if it is set for this very topic, broker or group.
    own_source: ConfigSource,
}

impl<'a> NamedConfig<'a> {
    fn of(visit: &'a Visit) -> ConsoleResult<Self> {
        let key = visit.query.required("key")?;
        let query = &visit.query;
        match (
            query.exact("topic"),
            query.number("broker")?,
            query.exact("group"),
        ) {
            (Some(topic), None, None) => Ok(Self {
                resource: ConfigResource::topic(topic),
                key,
                list_page: Link::to("topic-configs").with("name", topic),
                owner: topic.to_owned(),
                own_source: ConfigSource::TopicConfig,
            }),
            (None, Some(id), None) => Ok(Self {
                resource: ConfigResource::broker(id),
                key,
                list_page: Link::to("broker-configs").with("id", id),
                owner: format!("Broker {id}"),
                own_source: ConfigSource::DynamicBrokerConfig,
            }),
            (None, None, Some(id)) => Ok(Self {
                resource: ConfigResource::new(ConfigResourceType::Group, id),
                key,
                list_page: Link::to("group-configs").with("id", id),
                owner: id.to_owned(),
                own_source: ConfigSource::GroupConfig,
            }),
            _ => Err(Problem::invalid(
                "The address must name one topic, one broker or one group.",
            )),
        }
    }

    /// Finds the entry of this config. A key with a listener's prefix has an entry only once it is set. Until
    /// then, the entry of the key without the prefix is returned, because that value holds for the listener.
    fn entry_in<'e>(&self, entries: &'e [ConfigEntry]) -> ConsoleResult<&'e ConfigEntry> {
        let find = |key: &str| entries.iter().find(|entry| entry.name.as_str() == key);
        let inherited = || find(changeable_for_listener(self.key)?);
        let missing = || Problem::not_found(format!("There is no config {} that can be set.", self.key));
        find(self.key).or_else(inherited).ok_or_else(missing)
    }

    /// Stands in for the form of a key that can be changed only for one listener.
    fn choice_of_listener(&self, entries: &[ConfigEntry]) -> Page {
        let listeners = entries.iter().find(|entry| entry.name.as_str() == "listeners");
        let listeners = listeners
            .and_then(|entry| entry.value.as_deref())
            .unwrap_or_default();
        let names = listeners
            .split(',')
            .filter_map(|listener| listener.trim().split_once("://"))
            .map(|(name, _address)| name);
        self.page(html! {
            p { "A running broker changes this config for one listener at a time. Choose the listener." }
            .buttons {
                @for name in names {
                    @let key = format!("listener.name.{}.{}", name.to_lowercase(), self.key);
                    a.button href=(link("config", &self.resource, &key)) { (text::name(name)) }
                }
                a.button href=(self.list_page) { "Cancel" }
            }
        })
    }

    fn link(&self, path: &'static str) -> Link {
        link(path, &self.resource, self.key)
    }

    fn page(&self, content: Markup) -> Page {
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

async fn form(visit: &Visit) -> ConsoleResult {
    let config = NamedConfig::of(visit)?;
    let entries = entries_of(visit, &config.resource).await?;
    let entry = config.entry_in(&entries)?;
    if needs_listener_prefix(config.key) {
        return Ok(config.choice_of_listener(&entries).into());
    }
    // "Return to the default" deletes this key from this topic, broker or group. So it is offered only if the
    // value is set there, and under this very key. The synonyms name the keys that the value can come from.
    let is_own = entry.config_source == config.own_source as i8
        && entry
            .synonyms
            .iter()
            .any(|synonym| synonym.name.as_str() == config.key);
    let buttons = |label| {
        html! {
            .buttons {
                button.primary { (label) }
                @if is_own { a.button href=(config.link("config-preview")) { "Return to the default" } }
                a.button href=(config.list_page) { "Cancel" }
            }
        }
    };
    let typed = visit.query.exact("value").or(entry.value.as_deref());
    Ok(config.page(html! {
        (widgets::facts(&[
            ("Now", value(config.key, entry.value.as_deref(), entry.is_sensitive)),
            ("Set for", source(entry.config_source)),
        ]))
        // The preview gets the value in its URL. A secret must not stand there, so it is posted at once.
        @if entry.is_sensitive {
            (forms::post(visit, &config.link("config"), html! {
                (forms::field("New value", None, html! { textarea name="value" rows="3" autocomplete="off" spellcheck="false" required {} }))
                (buttons("Change it"))
            }))
        } @else {
            form.stack action=(Link::to("config-preview")) {
                // A form with GET replaces the query of its action, so hidden fields name the config.
                @for (key, value) in config.link("config-preview").query() { input type="hidden" name=(key) value=(value); }
                (forms::field("New value", hint(config.key), html! { input name="value" value=[typed] spellcheck="false" autofocus; }))
                (buttons("Preview"))
            }
        }
    }).into())
}

fn hint(key: &str) -> Option<&'static str> {
    match key {
        "share.auto.offset.reset" => Some(
            "Write latest, earliest, or a time back such as by_duration:PT1H. It applies only to the \
             partitions that the group has not begun to read.",
        ),
        "share.isolation.level" => Some("Write read_uncommitted or read_committed."),
        _ => None,
    }
}

/// Shows the value now and afterwards. If the URL has no new value, the config is to return to its default.
async fn preview(visit: &Visit) -> ConsoleResult {
    let config = NamedConfig::of(visit)?;
    let entries = entries_of(visit, &config.resource).await?;
    let entry = config.entry_in(&entries)?;
    let new = visit.query.exact("value").map(str::trim);
    // The synonyms are the places that give this config a value, in the order of their precedence. A deletion
    // removes the one with this key and the config's own source, and the first of the rest then holds.
    let inherited = entry
        .synonyms
        .iter()
        .find(|synonym| synonym.source != config.own_source as i8 || synonym.name != entry.name);
    let after = match (new, inherited) {
        (Some(new), _) => {
            // The user has just typed this value, so there is nothing to hide.
            let is_sensitive = false;
            value(config.key, Some(new), is_sensitive)
        }
        (None, Some(synonym)) => html! {
            (value(&synonym.name, synonym.value.as_deref(), entry.is_sensitive))
            span.muted { ", from " (text::name(&synonym.name)) }
        },
        (None, None) => html! { "the default" },
    };
    let change = match new {
        Some(new) => ConfigChange::Set(config.key.to_owned(), new.to_owned()),
        None => ConfigChange::Delete(config.key.to_owned()),
    };
    let unmarking = mark::warning(&visit.cluster, &config.resource, &[change]).await;
    let warning = warning(config.key);
    // The way back leads to the form, which keeps what was typed.
    let back = match new {
        Some(new) => config.link("config").with("value", new),
        None => config.link("config"),
    };
    Ok(config.page(forms::post(visit, &config.link("config"), html! {
        (widgets::facts(&[("Now", value(config.key, entry.value.as_deref(), entry.is_sensitive)), ("Afterwards", after)]))
        @match new {
            Some(new) => { input type="hidden" name="value" value=(new); },
            None => { input type="hidden" name="default" value="true"; },
        }
        @if let Some(sentences) = &unmarking { (widgets::notice(Tone::Bad, html! { (sentences) })) }
        @match warning {
            Some(warning) => { (widgets::notice(Tone::Warn, html! { (warning) })) (forms::confirm("Change it", &back)) },
            None => (forms::submit("Change it", &back)),
        }
    })).into())
}

fn warning(key: &str) -> Option<&'static str> {
    // A segment leaves the brokers' disks only once tiered storage has it, so no record is lost.
    if key.contains("local.retention.") {
        return None;
    }
    if key.ends_with("delete.retention.ms") {
        return Some(
            "Compaction removes the tombstones that are older than this. A consumer that has not read one by \
             then never learns that its key was deleted.",
        );
    }
    if key.contains("retention.") {
        return Some(
            "Where cleanup.policy has delete, what lies beyond the new limit is deleted at the next check, also \
             from tiered storage, and does not come back.",
        );
    }
    if key.ends_with("cleanup.policy") {
        return Some(
            "With compact, only the last record of each key is kept. With delete, all records beyond the \
             retention are deleted, also from tiered storage. What is deleted does not come back.",
        );
    }
    match key {
        "remote.storage.enable" | "remote.log.delete.on.disable" => Some(
            "Switching tiering off, which needs remote.log.delete.on.disable=true, deletes all records that only \
             tiered storage has. With remote.log.copy.disable=true instead, copying stops and they stay.",
        ),
        "unclean.leader.election.enable" => Some(
            "With true, a replica that lacks acknowledged records may come to lead, and those are then lost. If \
             that happens in __remote_log_metadata, other topics, the tiered ones, lose records too.",
        ),
        "min.insync.replicas" => Some(
            "A lower value acknowledges records that have fewer copies. A higher one refuses producers with \
             acks=all while fewer replicas are in sync.",
        ),
        "errors.deadletterqueue.topic.name" => {
            Some("Without a topic, the dead letters that wait to be written are given up.")
        }
        "share.delivery.count.limit" => Some(
            "With a lower limit, records that were delivered that often are given up when they are released.",
        ),
        _ => None,
    }
}

async fn change(visit: &Visit) -> ConsoleResult {
    let config = NamedConfig::of(visit)?;
    let key = config.key.to_owned();
    let (change, done) = match visit.form.exact("default") {
        Some(_) => (ConfigChange::Delete(key), "has returned to its default"),
        None => {
            // A browser sends the line ends of a text area as `\r\n`.
            let value = visit.form.required("value")?.replace("\r\n", "\n");
            (ConfigChange::Set(key, value), "was changed")
        }
    };
    visit
        .cluster
        .alter_configs_of(&config.resource, vec![change])
        .await
        .explain_denial(&[need(AlterConfigs, &config.resource)])?;
    // This waits briefly for all nodes to apply the change, so that the next page shows it.
    visit.cluster.settle().await;
    Ok(Reply::Done(config.list_page, format!("{} {done}.", config.key)))
}
