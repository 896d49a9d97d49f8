//! The configs of a topic, a broker or a group: their list, and the change of one after a look at its effect.

use maud::{Markup, html};

use super::Route;
use super::refusal::{Need, Needing};
use crate::cluster_client::admin::configs::{ConfigChange, ConfigEntry};
use crate::common::{ConfigResource, ConfigResourceType};
use crate::config::describe::ConfigSource;
use crate::config::dynamic_config::{changeable_for_listener, needs_listener_prefix};
use crate::console::link::Link;
use crate::console::reply::{ConsoleResult, Problem, Reply};
use crate::console::view::lists::Listing;
use crate::console::view::table::{Key, keys};
use crate::console::view::{Page, Section, Tone, forms, text, widgets};
use crate::console::visit::Visit;
use crate::security::acl::AclOperation::{self, AlterConfigs, DescribeConfigs};
use crate::stable_sort::StableSort;

pub(super) const ROUTES: &[Route] = &[
    Route::prepares("config", Section::None, |visit| Box::pin(form(visit))),
    Route::prepares("config-preview", Section::None, |visit| Box::pin(preview(visit))),
    Route::changes("config", Section::None, |visit| Box::pin(change(visit))),
];

const SOURCES: [(ConfigSource, &str); 6] = [
    (ConfigSource::GroupConfig, "this group"),
    (ConfigSource::TopicConfig, "this topic"),
    (ConfigSource::DynamicBrokerConfig, "this broker"),
    (ConfigSource::DynamicDefaultBrokerConfig, "all brokers"),
    (ConfigSource::StaticBrokerConfig, "broker's file"),
    (ConfigSource::DefaultConfig, "default"),
];

fn need(operation: AclOperation, resource: &ConfigResource) -> Need<'_> {
    match resource.resource_type {
        ConfigResourceType::Topic => Need::Topic(operation, &resource.name),
        ConfigResourceType::Group => Need::Group(operation, &resource.name),
        _ => Need::Cluster(operation),
    }
}

async fn entries_of(visit: &Visit, resource: &ConfigResource) -> ConsoleResult<Vec<ConfigEntry>> {
    let entries = visit.cluster.configs_of(resource).await;
    entries.needing(&[need(DescribeConfigs, resource)])
}

/// The body of a page that lists the configs. Those that are not at their default come first. Unless
/// `prefixes` is empty, it leaves out the keys that have none of them and are not set for this very group.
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
    let keys = |entry: &ConfigEntry| {
        let value = entry.value.as_deref().filter(|_| !entry.is_sensitive);
        let number = value.and_then(|text| text.parse::<f64>().ok());
        keys![
            entry.name.as_str(),
            number.map_or_else(|| Key::from(value), Key::from),
            rank(entry),
            Key::Unknown
        ]
    };
    let row = |entry: &ConfigEntry| {
        html! {
            tr {
                td.wide { (text::name(&entry.name)) }
                td.wide { (value(&entry.name, entry.value.as_deref(), entry.is_sensitive)) }
                td { (source(entry.config_source)) }
                td.number {
                    // Brokers call a key with a listener's prefix read-only even if it can change.
                    @if visit.may_change() && (!entry.read_only || changeable_for_listener(&entry.name).is_some()) {
                        a href=(link("config", resource, &entry.name)) aria-label={ "Change " (entry.name.as_str()) } { "Change" }
                    }
                }
            }
        }
    };
    Ok(html! {
        (listing.search_form("Search configs", &[], html! {}))
        .card {
            @if entries.is_empty() {
                (widgets::empty("No config has this in its name", html! {}))
            } @else {
                (visit.table(["Config", "Value", "Set for", "#"]).given_by("set-for").paged(entries, keys, row))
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

/// The more special the source of its value, the lower.
fn rank(entry: &ConfigEntry) -> usize {
    let position = SOURCES
        .iter()
        .position(|(source, _)| *source as i8 == entry.config_source);
    position.unwrap_or(SOURCES.len())
}

/// Times and sizes also get their meaning, unless they are small enough to read or stand for "no limit".
fn value(key: &str, value: Option<&str>, is_sensitive: bool) -> Markup {
    let number = value
        .and_then(|text| text.parse::<i64>().ok())
        .filter(|it| (1024..i64::MAX).contains(it));
    html! {
        @match value {
            _ if is_sensitive => em.muted { "secret" },
            Some(value) => span.mono { (text::name(value)) },
            None => em.muted { "not set" },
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
struct Subject<'a> {
    resource: ConfigResource,
    key: &'a str,
    /// The page that lists it, and the name of its topic, broker or group.
    back: (Link, String),
    /// The source that a value has if it is set for this very topic, broker or group.
    own_source: ConfigSource,
}

impl<'a> Subject<'a> {
    fn of(visit: &'a Visit) -> ConsoleResult<Self> {
        let key = visit.query.required("key")?;
        let query = &visit.query;
        Ok(
            match (
                query.exact("topic"),
                query.number("broker")?,
                query.exact("group"),
            ) {
                (Some(topic), None, None) => Self {
                    resource: ConfigResource::topic(topic),
                    key,
                    back: (Link::to("topic-configs").with("name", topic), topic.to_owned()),
                    own_source: ConfigSource::TopicConfig,
                },
                (None, Some(id), None) => Self {
                    resource: ConfigResource::broker(id),
                    key,
                    back: (Link::to("broker-configs").with("id", id), format!("Broker {id}")),
                    own_source: ConfigSource::DynamicBrokerConfig,
                },
                (None, None, Some(id)) => Self {
                    resource: ConfigResource::new(ConfigResourceType::Group, id),
                    key,
                    back: (Link::to("group-configs").with("id", id), id.to_owned()),
                    own_source: ConfigSource::GroupConfig,
                },
                _ => {
                    return Err(Problem::invalid(
                        "The address must name one topic, one broker or one group.",
                    ));
                }
            },
        )
    }

    /// A key of one listener is listed only once it is set. Until then, the key without its prefix holds.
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
            .filter_map(|listener| Some(listener.trim().split_once("://")?.0));
        self.page(html! {
            p { "A running broker changes this config for one listener at a time. Choose the listener." }
            .buttons {
                @for name in names {
                    @let key = format!("listener.name.{}.{}", name.to_lowercase(), self.key);
                    a.button href=(link("config", &self.resource, &key)) { (text::name(name)) }
                }
                a.button href=(self.back.0) { "Cancel" }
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
            .under(self.back.0.clone(), &self.back.1)
    }
}

async fn form(visit: &Visit) -> ConsoleResult {
    let subject = Subject::of(visit)?;
    let entries = entries_of(visit, &subject.resource).await?;
    let entry = subject.entry_in(&entries)?;
    if needs_listener_prefix(subject.key) {
        return Ok(subject.choice_of_listener(&entries).into());
    }
    // Only a value that is set here, and under this very name and not a synonym, can be deleted.
    let is_own = entry.config_source == subject.own_source as i8
        && entry.synonyms.iter().any(|it| it.name.as_str() == subject.key);
    let buttons = |label| {
        html! {
            .buttons {
                button.primary { (label) }
                @if is_own { a.button href=(subject.link("config-preview")) { "Return to the default" } }
                a.button href=(subject.back.0) { "Cancel" }
            }
        }
    };
    let typed = visit.query.exact("value").or(entry.value.as_deref());
    Ok(subject.page(html! {
        (widgets::facts(&[
            ("Now", value(subject.key, entry.value.as_deref(), entry.is_sensitive)),
            ("Set for", source(entry.config_source)),
        ]))
        // The preview gets the value in its URL. A secret must not stand there, so it is posted at once.
        @if entry.is_sensitive {
            (forms::post(visit, &subject.link("config"), html! {
                (forms::field("New value", None, html! { textarea name="value" rows="3" autocomplete="off" spellcheck="false" required {} }))
                (buttons("Change it"))
            }))
        } @else {
            form.stack action=(Link::to("config-preview")) {
                @for (key, value) in subject.link("").query() { input type="hidden" name=(key) value=(value); }
                (forms::field("New value", hint(subject.key), html! { input name="value" value=[typed] spellcheck="false" autofocus; }))
                (buttons("Preview"))
            }
        }
    }).into())
}

fn hint(key: &str) -> Option<&'static str> {
    match key {
        "share.auto.offset.reset" => Some(
            "Write latest, earliest, or a time back such as by_duration:PT1H. It holds only for the partitions \
             that the group has not begun to read.",
        ),
        "share.isolation.level" => Some("Write read_uncommitted or read_committed."),
        _ => None,
    }
}

/// Without a value, the config returns to its default.
async fn preview(visit: &Visit) -> ConsoleResult {
    let subject = Subject::of(visit)?;
    let entries = entries_of(visit, &subject.resource).await?;
    let entry = subject.entry_in(&entries)?;
    let new = visit.query.exact("value").map(str::trim);
    // Synonyms come in the order of their precedence, so the first other one holds after a deletion.
    let inherited = entry
        .synonyms
        .iter()
        .find(|it| it.source != subject.own_source as i8 || it.name != entry.name);
    let after = match (new, inherited) {
        (Some(new), _) => value(subject.key, Some(new), false),
        (None, Some(it)) => html! {
            (value(&it.name, it.value.as_deref(), entry.is_sensitive)) span.muted { ", from " (text::name(&it.name)) }
        },
        (None, None) => html! { "the default" },
    };
    let warning = warning(subject.key);
    let back = new
        .iter()
        .fold(subject.link("config"), |link, new| link.with("value", new));
    Ok(subject.page(forms::post(visit, &subject.link("config"), html! {
        (widgets::facts(&[("Now", value(subject.key, entry.value.as_deref(), entry.is_sensitive)), ("Afterwards", after)]))
        @match new {
            Some(new) => { input type="hidden" name="value" value=(new); },
            None => { input type="hidden" name="default" value="true"; },
        }
        @match warning {
            Some(warning) => { (widgets::notice(Tone::Warn, html! { (warning) })) (forms::confirm("Change it", &back)) },
            None => (forms::submit("Change it", &back)),
        }
    })).into())
}

fn warning(key: &str) -> Option<&'static str> {
    match key {
        _ if key.contains("retention.") => {
            Some("What lies beyond the new limit is deleted at the next check, and does not come back.")
        }
        _ if key.ends_with("cleanup.policy") => Some(
            "With compact, only the last record of each key is kept. With delete, all records beyond the retention \
             go. What is deleted does not come back.",
        ),
        "unclean.leader.election.enable" => {
            Some("With true, a replica that lacks acknowledged records may come to lead.")
        }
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
    let subject = Subject::of(visit)?;
    let key = subject.key.to_owned();
    let (change, done) = match visit.form.exact("default") {
        Some(_) => (ConfigChange::Delete(key), "has returned to its default"),
        None => (
            ConfigChange::Set(key, visit.form.required("value")?.replace("\r\n", "\n")),
            "was changed",
        ),
    };
    visit
        .cluster
        .alter_configs_of(&subject.resource, vec![change])
        .await
        .needing(&[need(AlterConfigs, &subject.resource)])?;
    visit.cluster.settle().await;
    Ok(Reply::Done(subject.back.0, format!("{} {done}.", subject.key)))
}
