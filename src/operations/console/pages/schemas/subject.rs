//! One subject with its versions, and the difference between two of them.

use maud::{Html, html};

use super::{link, page_under, registry_of, texts};
use crate::link::Link;
use crate::reply::{ConsoleResult, Problem};
use crate::view::table::{TableColumn, sort_keys};
use crate::view::{Page, forms, text, widgets};
use crate::visit::Visit;
use kavka_registry::client::SubjectVersion;

pub(super) async fn show(visit: &Visit) -> ConsoleResult {
    let (registry, subject) = (registry_of(visit).await?, visit.query.required("subject")?);
    let versions = registry.versions(subject).await?;
    let shown = registry.version(subject, visit.query.number("version")?).await?;
    let level = registry.level(Some(subject)).await.ok();
    let facts = widgets::facts(&[
        ("Id", html! { (shown.id) }),
        ("Type", text::name(shown.schema.type_name())),
        (
            "Compatibility",
            text::or_unknown(level.as_deref().map(text::name)),
        ),
        ("References", references(&shown)),
    ]);
    let deletion = link("schema-delete", subject);
    let aside = html! {
        @if visit.may_change() {
            a.danger href=(deletion.clone().with("version", shown.version)) { "Delete this version" }
        }
    };
    let content = html! { .padded { (facts) (texts::whole(&shown.schema)) } };
    let body = html! {
        (widgets::card_with(format!("Version {}", shown.version), aside, content))
        (widgets::card("Versions", version_table(visit, subject, &versions)))
    };
    let actions = html! {
        @if visit.may_change() {
            a.button.primary href=(link("schema-register", subject)) { "Add a version" }
            a.button.danger href=(deletion) { "Delete the subject" }
        }
    };
    Ok(Page::new(subject, body)
        .under(Link::to("schemas"), "Schemas")
        .with_subtitle(html! { (text::counted(versions.len(), "version")) })
        .with_actions(actions)
        .into())
}

/// A reference that names no context of the registry leads into the context of the subject that is shown.
fn references(shown: &SubjectVersion) -> Html {
    html! {
        @for reference in shown.schema.references() {
            @let target = reference.subject_seen_from(&shown.subject);
            p {
                (text::name(&reference.name)) ": "
                a href=(link("schema", &target).with("version", reference.version)) {
                    (text::name(&target)) ", version " (reference.version)
                }
            }
        }
        @if shown.schema.references().is_empty() { span.muted { "none" } }
    }
}

/// The newest comes first.
fn version_table(visit: &Visit, subject: &str, versions: &[u32]) -> Html {
    let mut pairs = Vec::new();
    let mut previous = None;
    for &version in versions {
        pairs.push((version, previous));
        previous = Some(version);
    }
    pairs.reverse();
    let row = |(version, predecessor): &(u32, Option<u32>)| {
        html! {
            tr {
                td { a href=(visit.here.clone().with("version", version)) { "Version " (version) } }
                td {
                    @if let Some(from) = predecessor {
                        a href=(link("schema-diff", subject).with("from", from).with("to", version)) {
                            "Compare with version " (from)
                        }
                    }
                }
            }
        }
    };
    let columns = [TableColumn::text("Version"), TableColumn::text("Difference")];
    let table = visit.table(columns).already_sorted_descending_by("Version");
    table.paged(
        pairs,
        |&(version, predecessor)| sort_keys![version, predecessor],
        row,
    )
}

pub(super) async fn compare(visit: &Visit) -> ConsoleResult {
    let (registry, subject) = (registry_of(visit).await?, visit.query.required("subject")?);
    let (Some(from), Some(to)) = (
        visit.query.number::<u32>("from")?,
        visit.query.number::<u32>("to")?,
    ) else {
        return Err(Problem::invalid("Name the two versions to compare."));
    };
    let old = registry.version(subject, Some(from)).await?;
    let new = registry.version(subject, Some(to)).await?;
    let number = |label: &str, name: &str, value: u32| {
        forms::field(
            label,
            None,
            html! { input type="number" name=(name) min="1" value=(value) required; },
        )
    };
    let body = html! {
        form.controls action=(Link::to("schema-diff")) {
            input type="hidden" name="subject" value=(subject);
            (number("From version", "from", from))
            (number("To version", "to", to))
            button { "Compare" }
        }
        .card { .padded { (texts::difference(&old.schema, &new.schema)) } }
    };
    Ok(page_under(subject, &format!("From version {from} to {to}"), body).into())
}
