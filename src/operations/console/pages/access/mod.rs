//! Who may do what, and how much of it.
//!
//! ```text
//! acls       the list of ACLs, and the deletion of one
//! acl_form   adds ACLs
//! users      the list of SCRAM credentials
//! passwords  sets and deletes them
//! quotas     the quotas of users, client ids and IP addresses
//! ```

mod acl_form;
mod acls;
mod passwords;
mod quotas;
mod users;

use maud::{Html, html};

use super::Route;
use crate::link::Link;
use crate::reply::{ConsoleResult, Problem};
use crate::view::Section::Access;
use crate::view::lists::Listing;
use crate::view::{Page, widgets};
use crate::visit::Visit;

/// `prepares` serves the form or the preview of a change, and `changes` carries it out. A read-only console
/// serves only `shows`.
pub(super) const ROUTES: &[Route] = &[
    Route::shows("access", Access, |visit| Box::pin(acls::list(visit))),
    Route::prepares("acl-add", Access, |visit| Box::pin(acl_form::form(visit))),
    Route::changes("acl-add", Access, |visit| Box::pin(acl_form::add(visit))),
    Route::prepares("acl-delete", Access, |visit| Box::pin(acls::preview(visit))),
    Route::changes("acl-delete", Access, |visit| Box::pin(acls::delete(visit))),
    Route::shows("users", Access, |visit| Box::pin(users::list(visit))),
    Route::prepares("user-password", Access, |visit| Box::pin(passwords::form(visit))),
    Route::changes("user-password", Access, |visit| Box::pin(passwords::set(visit))),
    Route::prepares("user-delete", Access, |visit| Box::pin(passwords::preview(visit))),
    Route::changes("user-delete", Access, |visit| Box::pin(passwords::delete(visit))),
    Route::shows("quotas", Access, |visit| Box::pin(quotas::list(visit))),
    Route::prepares("quota-set", Access, |visit| Box::pin(quotas::form(visit))),
    Route::changes("quota-set", Access, |visit| Box::pin(quotas::set(visit))),
    Route::prepares("quota-delete", Access, |visit| Box::pin(quotas::preview(visit))),
    Route::changes("quota-delete", Access, |visit| Box::pin(quotas::delete(visit))),
];

#[derive(Clone, Copy)]
struct Tab {
    path: &'static str,
    name: &'static str,
}

const ACLS: Tab = Tab {
    path: "access",
    name: "ACLs",
};
const USERS: Tab = Tab {
    path: "users",
    name: "SCRAM users",
};
const QUOTAS: Tab = Tab {
    path: "quotas",
    name: "Quotas",
};

/// `add_button` is the path and the label of the form that adds to the list.
fn list_page(
    visit: &Visit,
    tab: Tab,
    add_button: Option<(&'static str, &'static str)>,
    list: Result<Html, Problem>,
) -> ConsoleResult {
    let tabs = [ACLS, USERS, QUOTAS].map(|tab| (Link::to(tab.path), tab.name));
    let tabs = widgets::tabs(&tabs, tab.name);
    let mut page = match list {
        Ok(list) => Page::new("Access", html! { (tabs) (list) }),
        Err(problem) => Page::new("Access", tabs).failed(problem),
    };
    if visit.may_change()
        && let Some((path, label)) = add_button
    {
        page = page.with_actions(html! { a.button.primary href=(Link::to(path)) { (label) } });
    }
    Ok(page.into())
}

/// ACLs and the lists of clients and changes show the user `alice` as `User:alice`, so both are taken.
fn user_name(typed: &str) -> &str {
    match typed.split_once(':') {
        Some((kind, name)) if kind.eq_ignore_ascii_case("User") => name.trim_start(),
        _ => typed,
    }
}

/// A search finds a user by either spelling, but one for "user" does not find them all.
fn matches_user(listing: &Listing, name: &str) -> bool {
    listing.matches(name) || (!listing.matches("User") && listing.matches(&format!("User:{name}")))
}

fn form_page(tab: Tab, title: &str, form: Html) -> Page {
    Page::new(title, html! { .card.narrow { .padded { (form) } } }).under(Link::to(tab.path), tab.name)
}
