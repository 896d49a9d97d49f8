//! Who uses the cluster, and who has changed it.
//!
//! ```text
//! clients   the applications, also those of one topic, and the idle topics
//! closing   closes a user's connections
//! changes   the recent changes
//! ```

mod changes;
pub(super) mod clients;
mod closing;

use maud::{Html, html};

use super::Route;
use crate::reply::{ConsoleResult, Problem};
use crate::view::Section::{Changes, Clients};
use crate::view::lists::Listing;
use crate::view::{Page, Tone, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::ClusterError;
use kavka_cluster_client::activity::Coverage;
use kavka_protocol::ErrorCode;
use kavka_tools::activity::filter::parse_since;

pub(super) const ROUTES: &[Route] = &[
    Route::shows("clients", Clients, |visit| {
        Box::pin(with_valid_since(visit, "Clients", clients::list(visit)))
    }),
    Route::shows("idle-topics", Clients, |visit| {
        Box::pin(with_valid_since(visit, "Clients", clients::idle_topics(visit)))
    }),
    Route::prepares("clients-close", Clients, |visit| {
        Box::pin(closing::preview(visit))
    }),
    Route::changes("clients-close", Clients, |visit| Box::pin(closing::close(visit))),
    Route::shows("changes", Changes, |visit| {
        Box::pin(with_valid_since(visit, "Changes", changes::list(visit)))
    }),
];

/// Shows the `list`, or else its form alone, if the time that was typed into it cannot be used.
async fn with_valid_since(
    visit: &Visit,
    title: &str,
    list: impl Future<Output = ConsoleResult>,
) -> ConsoleResult {
    let since = visit.query.text("since");
    let Some(Err(error)) = since.map(|typed| parse_since(typed, visit.now_ms)) else {
        return list.await;
    };
    let form = Listing::of(&visit.here, &visit.query).search_form("Search", &["since"], since_field(visit));
    Ok(Page::new(title, form)
        .failed(Problem::from(error).at("since"))
        .into())
}

/// Says why no node has answered.
fn reason(error: &ClusterError) -> String {
    match error.code() {
        ErrorCode::ClusterAuthorizationFailed => {
            "This needs Describe and DescribeConfigs on the cluster.".to_owned()
        }
        _ => error.to_string(),
    }
}

/// A cluster of Apache Kafka does not know the question, which is no failure.
fn unanswered(title: &str, error: &ClusterError) -> ConsoleResult {
    match error.code() {
        ErrorCode::UnsupportedVersion => {
            let note = widgets::empty(
                "These brokers do not report this",
                html! { p { (reason(error)) } },
            );
            Ok(Page::new(title, html! { .card { (note) } }).into())
        }
        ErrorCode::ClusterAuthorizationFailed => Err(Problem::denied(reason(error))),
        _ => Err(error.into()),
    }
}

fn missing_nodes(coverage: &Coverage) -> Html {
    html! { @for warning in coverage.warnings() { (widgets::notice(Tone::Warn, text::name(&warning))) } }
}

/// Warns if a filter names a topic whose rows the brokers hide from this user.
async fn hidden_topics(visit: &Visit) -> Html {
    let filters = ["topic", "writes", "reads"].map(|name| filter_value(visit, name));
    let names = Vec::from_iter(filters.into_iter().flatten().filter(|name| !name.ends_with('*')));
    if names.is_empty() {
        return html! {};
    }
    let metadata = visit.cluster_with_short_timeouts().metadata(Some(&names)).await;
    html! {
        @for (name, topic) in metadata.iter().flat_map(|metadata| &metadata.topics) {
            @if topic.as_ref().is_err_and(|error| error.code() == ErrorCode::TopicAuthorizationFailed) {
                (widgets::notice(Tone::Warn, html! {
                    "Your user lacks Describe on the topic " (text::name(name)) ", so its rows are hidden."
                }))
            }
        }
    }
}

/// The value of a filter in the address. Blanks count in a name, and a form sends an unused field as empty.
fn filter_value<'a>(visit: &'a Visit, name: &str) -> Option<&'a str> {
    visit.query.exact(name).filter(|value| !value.is_empty())
}

/// A button for each of these filters that the address has. It removes the filter.
fn chosen_filters<'a>(visit: &Visit, names: impl IntoIterator<Item = &'a str>) -> Html {
    html! {
        @for name in names {
            @if let Some(value) = filter_value(visit, name) {
                a.button.filter href=(visit.here.clone().without(name).without("page")) title="Remove this filter" {
                    span { span.muted { (name) } " " (text::name(value)) " ×" }
                }
            }
        }
    }
}

/// A value as a link to the same page, narrowed to the rows that have it.
fn narrowing(visit: &Visit, name: &str, value: &str) -> Html {
    html! { a.narrows href=(visit.here.clone().without("page").with(name, value)) { (text::name(value)) } }
}

fn since_field(visit: &Visit) -> Html {
    html! {
        label.check { "Since" input name="since" value=[visit.query.text("since")] placeholder="12h, or a time" size="14"; }
    }
}
