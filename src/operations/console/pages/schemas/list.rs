//! The list of subjects.

use futures_util::future::join_all;
use maud::{Html, html};

use super::{link, registry_of};
use crate::link::Link;
use crate::pages::measuring::{MeasuredTable, SMALL_BATCH};
use crate::reply::ConsoleResult;
use crate::view::lists::Listing;
use crate::view::table::{TableColumn, sort_keys};
use crate::view::{Page, text, widgets};
use crate::visit::Visit;
use kavka_registry::client::{RegistryCallError, RegistryClient};

/// The request for one row may take a thread and a connection, and brings a whole schema.
const ROWS_AT_A_TIME: usize = 5;

pub(super) async fn show(visit: &Visit) -> ConsoleResult {
    let registry = registry_of(visit).await?;
    let listing = Listing::of(&visit.here, &visit.query);
    let mut subjects = registry.subjects().await?;
    subjects.retain(|subject| listing.matches(subject));
    let body = html! {
        (listing.search_form("Search subjects", &[], html! {}))
        .card {
            @if !subjects.is_empty() {
                (table(visit, &registry, &subjects).await)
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

/// The latest version of a subject, without its text.
struct Latest {
    type_name: String,
    version: u32,
    id: u32,
}

async fn latest_of(
    registry: &RegistryClient,
    subjects: &[&String],
) -> Vec<Result<Latest, RegistryCallError>> {
    let latest = async |subject: &&String| {
        let found = registry.version(subject, None).await?;
        Ok(Latest {
            type_name: found.schema.type_name().to_owned(),
            version: found.version,
            id: found.id,
        })
    };
    let mut all = Vec::new();
    for some in subjects.chunks(ROWS_AT_A_TIME) {
        all.extend(join_all(some.iter().map(latest)).await);
    }
    all
}

async fn table(visit: &Visit, registry: &RegistryClient, subjects: &[String]) -> Html {
    let columns = [
        TableColumn::text("Subject"),
        TableColumn::text("Type").measured_on_demand(),
        TableColumn::number("Latest version").measured_on_demand(),
        TableColumn::number("Id").measured_on_demand(),
    ];
    MeasuredTable {
        table: visit.table(columns).already_sorted_by("Subject"),
        rows: Vec::from_iter(subjects),
        batch_size: SMALL_BATCH,
        measure: async |some| latest_of(registry, some).await,
        sort_keys: |subject, latest| {
            let latest = latest.and_then(|latest| latest.as_ref().ok());
            sort_keys![
                *subject,
                latest.map(|latest| &latest.type_name),
                latest.map(|latest| latest.version),
                latest.map(|latest| latest.id)
            ]
        },
        render_row: |subject, latest| {
            html! {
                tr {
                    td.wide { a href=(link("schema", subject)) { (text::name(subject)) } }
                    @match latest {
                        Ok(latest) => {
                            td { (text::name(&latest.type_name)) }
                            td.number { (latest.version) }
                            td.number { (latest.id) }
                        },
                        Err(error) => td.muted colspan="3" { (text::name(&error.to_string())) },
                    }
                }
            }
        },
    }
    .paged()
    .await
}
