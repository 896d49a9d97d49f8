//! The configs of a topic, a broker or a group. This file has their list.
//!
//! ```text
//! change    the form for one config, the preview that a broker has validated, and the change
//! subject   the config that an address names, and the values that it inherits
//! values    a value in words, and back (pure)
//! ```

mod change;
mod subject;
pub(super) mod values;

use maud::{Html, html};

use super::Route;
use super::refusal::{ExplainDenial, Need};
use crate::link::Link;
use crate::reply::ConsoleResult;
use crate::view::lists::Listing;
use crate::view::table::{Key, TableColumn, sort_keys};
use crate::view::{Section, Tone, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::admin::configs::ConfigEntry;
use kavka_concepts::self_healing::JOURNAL;
use kavka_concepts::{ConfigResource, ConfigResourceType};
use kavka_config::describe::ConfigSource;
use kavka_config::dynamic_config::changeable_for_listener;
use kavka_security::acl::AclOperation::{self, DescribeConfigs};

pub(super) const ROUTES: &[Route] = &[
    Route::prepares("config", Section::None, |visit| Box::pin(change::form(visit))),
    Route::prepares("config-preview", Section::None, |visit| {
        Box::pin(change::preview(visit))
    }),
    Route::changes("config", Section::None, |visit| Box::pin(change::change(visit))),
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

/// The search of the list, which the pages of a change carry back to it.
const SEARCH: &str = "q";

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
pub(super) async fn list(visit: &Visit, resource: &ConfigResource, prefixes: &[&str]) -> ConsoleResult<Html> {
    let listing = Listing::of(&visit.here, &visit.query);
    let mut entries = entries_of(visit, resource).await?;
    let is_wanted = |entry: &ConfigEntry| {
        let has_prefix = prefixes.iter().any(|prefix| entry.name.starts_with(prefix));
        prefixes.is_empty() || has_prefix || entry.config_source == ConfigSource::GroupConfig as i8
    };
    entries.retain(|entry| listing.matches(&entry.name) && is_wanted(entry));
    entries.sort_by(|a, b| (rank(a), &a.name).cmp(&(rank(b), &b.name)));
    let row = |entry: &ConfigEntry| row(visit, resource, entry);
    let columns = [
        TableColumn::text("Config"),
        TableColumn::text("Value"),
        TableColumn::text("Set for"),
        TableColumn::actions(),
    ];
    Ok(html! {
        (listing.search_form("Search configs", &[], html! {}))
        .card.configs.wrapping {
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

fn row(visit: &Visit, resource: &ConfigResource, entry: &ConfigEntry) -> Html {
    // Brokers call a key with a listener's prefix read-only even if it can change.
    let is_changeable = !entry.read_only || changeable_for_listener(&entry.name).is_some();
    html! {
        tr {
            td.wide { (text::name(&entry.name)) }
            td.wide { (values::shown(&entry.name, entry.value.as_deref(), entry.is_sensitive)) }
            td { (source(entry.config_source)) }
            td.number {
                @if visit.may_change() && is_changeable && entry.name.as_str() != JOURNAL {
                    a href=(link(visit, "config", resource, &entry.name)) aria-label={ "Change " (entry.name.as_str()) } { "Change" }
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

fn source(code: i8) -> Html {
    match SOURCES.iter().find(|(source, _)| *source as i8 == code) {
        Some((ConfigSource::DefaultConfig, name)) => html! { span.muted { (name) } },
        Some((_, name)) => widgets::badge(Tone::Plain, name),
        None => text::unknown(),
    }
}

fn link(visit: &Visit, path: &'static str, resource: &ConfigResource, key: &str) -> Link {
    let kind = match resource.resource_type {
        ConfigResourceType::Topic => "topic",
        ConfigResourceType::Group => "group",
        _ => "broker",
    };
    Link::to(path)
        .with(kind, &resource.name)
        .with("key", key)
        .with_all(visit.query.pair(SEARCH))
}
