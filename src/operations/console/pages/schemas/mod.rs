//! The subjects of a schema registry.
//!
//! ```text
//! list       all subjects, a page at a time
//! subject    one subject with its versions, and the difference between two of them
//! form       a new subject or version, which is checked before it can be saved
//! deletion   deletes a subject or a version softly
//! reasons    the reasons of a check as sentences (pure)
//! texts      a schema as indented text, and what differs between two (pure)
//! diff       the lines that differ between two texts (pure)
//! ```

mod deletion;
mod diff;
mod form;
mod list;
mod reasons;
mod subject;
mod texts;

use maud::Html;

use super::Route;
use crate::gate::Browser;
use crate::link::Link;
use crate::reply::{ConsoleResult, Problem, ProblemKind};
use crate::server::SchemaSource;
use crate::view::Page;
use crate::view::Section::Schemas;
use crate::visit::Visit;
use kavka_registry::client::RegistryClient;
use kavka_registry::{ConsoleGuest, NoAdmission};

/// A path may occur twice: `prepares` shows the form or the preview of a change, and `changes` takes its
/// POST.
pub(super) const ROUTES: &[Route] = &[
    Route::shows("schemas", Schemas, |visit| Box::pin(list::show(visit))),
    Route::shows("schema", Schemas, |visit| Box::pin(subject::show(visit))),
    Route::shows("schema-diff", Schemas, |visit| Box::pin(subject::compare(visit))),
    Route::prepares("schema-register", Schemas, |visit| Box::pin(form::show(visit))),
    Route::changes("schema-register", Schemas, |visit| {
        Box::pin(form::check_or_save(visit))
    }),
    Route::prepares("schema-delete", Schemas, |visit| {
        Box::pin(deletion::preview(visit))
    }),
    Route::changes("schema-delete", Schemas, |visit| {
        Box::pin(deletion::delete(visit))
    }),
];

/// A client of the registry. The registry of the console's own node first decides whether to admit this user.
pub(super) async fn registry_of(visit: &Visit) -> ConsoleResult<RegistryClient> {
    let (registry, listener) = match &visit.console.schemas {
        None => {
            let message = "This console has no schema registry.";
            return Err(Problem::new(ProblemKind::NoRegistry, message));
        }
        Some(SchemaSource::Named(client)) => return Ok(client.clone()),
        Some(SchemaSource::Own { registry, listener }) => (registry, listener.as_str()),
    };
    // Behind a proxy, `visit.peer` is the address of the proxy and not of the user. That misleads no ACL,
    // because a user whose ACLs name a host is then not let into the console.
    let guest = ConsoleGuest {
        listener,
        user: visit.session.user.as_deref(),
        address: visit.peer,
        is_on_this_machine: visit.browser == Browser::OnThisMachine,
    };
    registry.client_for(guest).await.map_err(|refusal| match refusal {
        NoAdmission::Stopped => Problem::unavailable(refusal.to_string()),
        _ => Problem::denied(refusal.to_string()),
    })
}

fn link(path: &'static str, subject: &str) -> Link {
    Link::to(path).with("subject", subject)
}

fn page_under(subject: &str, title: &str, body: Html) -> Page {
    Page::new(title, body)
        .under(Link::to("schemas"), "Schemas")
        .under(link("schema", subject), subject)
}
