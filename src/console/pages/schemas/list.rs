//! The list of subjects. The latest version is asked for the shown rows only.

use futures_util::future::join_all;
use maud::{Markup, html};

use super::{link, registry_of};
use crate::console::link::Link;
use crate::console::reply::ConsoleResult;
use crate::console::view::lists::Listing;
use crate::console::view::{Page, text, widgets};
use crate::console::visit::Visit;
use crate::registry::client::RegistryClient;

/// Each may take a thread and a connection, and brings a whole schema.
const ROWS_AT_A_TIME: usize = 5;

pub(super) async fn show(visit: &Visit) -> ConsoleResult {
    let registry = registry_of(visit).await?;
    let listing = Listing::of(&visit.here, &visit.query);
    let mut subjects = registry.subjects().await?;
    subjects.retain(|subject| listing.matches(subject));
    let mut rows: Vec<Markup> = Vec::new();
    for some in listing.shown(&subjects).chunks(ROWS_AT_A_TIME) {
        rows.extend(join_all(some.iter().map(|subject| row_of(&registry, subject))).await);
    }
    let columns = ["Subject", "Type", "#Latest version", "#Id"];
    let body = html! {
        (listing.search_form("Search subjects", &[], html! {}))
        .card {
            @if !subjects.is_empty() {
                (widgets::table(&columns, html! { @for row in &rows { (row) } }))
                (listing.pager(subjects.len()))
            } @else if listing.is_searching() {
                (widgets::empty("No subject has this in its name", html! {
                    p { a href=(Link::to("schemas")) { "Show all subjects" } }
                }))
            } @else {
                (widgets::empty("There are no subjects yet", html! {
                    p { "Only the subjects that you may read are listed." }
                }))
            }
        }
    };
    let actions = html! {
        @if visit.may_change() { a.button.primary href=(Link::to("schema-register")) { "Add a subject" } }
    };
    Ok(Page::new("Schemas", body)
        .with_subtitle(html! { (text::counted(subjects.len(), "subject")) })
        .with_actions(actions)
        .into())
}

async fn row_of(registry: &RegistryClient, subject: &str) -> Markup {
    let latest = registry.version(subject, None).await;
    html! {
        tr {
            td.wide { a href=(link("schema", subject)) { (text::name(subject)) } }
            @match &latest {
                Ok(latest) => {
                    td { (text::name(latest.schema.type_name())) }
                    td.number { (latest.version) }
                    td.number { (latest.id) }
                },
                Err(error) => td.muted colspan="3" { (text::name(&error.to_string())) },
            }
        }
    }
}
