//! Deletes a subject or a version softly. It refuses if the versions have changed since the preview.

use maud::html;

use super::{link, page_under, registry_of};
use crate::link::Link;
use crate::pages::confirmation;
use crate::reply::{ConsoleResult, Reply};
use crate::view::{Tone, forms, text, widgets};
use crate::visit::Visit;
use kavka_registry::client::RegistryClient;

/// What the URL asks to delete. Its hash goes into the form, to notice a change since the preview.
#[derive(Hash)]
struct DoomedSchemas {
    subject: String,
    /// It is `None` if the whole subject goes.
    version: Option<u32>,
    /// The id of that version, or of the latest.
    id: u32,
    all_versions: Vec<u32>,
}

impl DoomedSchemas {
    async fn of(visit: &Visit, registry: &RegistryClient) -> ConsoleResult<Self> {
        let version = visit.query.number::<u32>("version")?;
        let found = registry
            .version(visit.query.required("subject")?, version)
            .await?;
        let all_versions = registry.versions(&found.subject).await?;
        Ok(Self {
            subject: found.subject,
            version,
            id: found.id,
            all_versions,
        })
    }
}

pub(super) async fn preview(visit: &Visit) -> ConsoleResult {
    let doomed = DoomedSchemas::of(visit, &registry_of(visit).await?).await?;
    let (title, extent) = match doomed.version {
        Some(version) => (
            "Delete the version",
            format!("version {version}, id {}", doomed.id),
        ),
        None => (
            "Delete the subject",
            text::counted(doomed.all_versions.len(), "version"),
        ),
    };
    let fields = html! {
        (confirmation::seen(confirmation::fingerprint(&doomed)))
        (widgets::facts(&[("Subject", text::name(&doomed.subject)), ("Deletes", html! { (extent) })]))
        (widgets::notice(Tone::Warn, html! {
            strong { "Producers that look up a deleted schema fail." }
            " Consumers can still read it by its id. New versions are no longer checked against it."
            @if doomed.version.is_none() { " The subject keeps its own level of compatibility." }
        }))
        (forms::confirm(title, &link("schema", &doomed.subject)))
    };
    let body = html! { .card.narrow { .padded { (forms::post(visit, &visit.here, fields)) } } };
    Ok(page_under(&doomed.subject, title, body).into())
}

pub(super) async fn delete(visit: &Visit) -> ConsoleResult {
    let registry = registry_of(visit).await?;
    let doomed = DoomedSchemas::of(visit, &registry).await?;
    confirmation::require_unchanged(&visit.form, confirmation::fingerprint(&doomed))?;
    let subject = doomed.subject.as_str();
    let is_permanent = false;
    registry.delete(subject, doomed.version, is_permanent).await?;
    let subject_remains = doomed.version.is_some() && doomed.all_versions.len() > 1;
    let next = match subject_remains {
        true => link("schema", subject),
        false => Link::to("schemas"),
    };
    let done = match doomed.version {
        Some(version) => format!("Version {version} of {subject} was deleted."),
        None => format!("The subject {subject} was deleted."),
    };
    Ok(Reply::Done(next, done))
}
