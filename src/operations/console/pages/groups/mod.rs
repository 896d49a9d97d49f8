//! Groups of all types.
//!
//! ```text
//! reading    asks about groups, gives all types one form, and measures their lag
//! group      what is known of one group
//! list       all groups
//! detail     one group, with its partitions, its members and its configs
//! partitions the table of its partitions
//! pace       how fast it reads, and when it will have caught up
//! in_flight  the records that a share group has in flight
//! hindrances what keeps a group from reading on
//! reset      the form, the preview and the confirmation of a reset
//! reset_plan the new offsets of a reset
//! outsiders  consumers that commit without being members
//! deletion   deletes a group, or its offsets of one topic
//! ```

mod deletion;
mod detail;
mod group;
mod hindrances;
mod in_flight;
mod list;
mod outsiders;
mod pace;
mod partitions;
pub(super) mod reading;
mod reset;
mod reset_plan;

use maud::{Html, html};

use super::Route;
use crate::link::Link;
use crate::view::Section::Groups;
use crate::view::{Page, text};

/// A route that `prepares` is the form or the preview of a change. One that `changes` takes the POST.
pub(super) const ROUTES: &[Route] = &[
    Route::shows("groups", Groups, |visit| Box::pin(list::show(visit))),
    Route::shows("group", Groups, |visit| Box::pin(detail::partitions(visit))),
    Route::shows("group-members", Groups, |visit| Box::pin(detail::members(visit))),
    Route::shows("group-in-flight", Groups, |visit| {
        Box::pin(in_flight::show(visit))
    }),
    Route::shows("group-configs", Groups, |visit| Box::pin(detail::configs(visit))),
    Route::prepares("group-reset", Groups, |visit| Box::pin(reset::form(visit))),
    Route::prepares("group-reset-preview", Groups, |visit| {
        Box::pin(reset::preview(visit))
    }),
    Route::changes("group-reset", Groups, |visit| Box::pin(reset::commit(visit))),
    Route::prepares("group-offsets-delete", Groups, |visit| {
        Box::pin(deletion::preview_offsets(visit))
    }),
    Route::changes("group-offsets-delete", Groups, |visit| {
        Box::pin(deletion::delete_offsets(visit))
    }),
    Route::prepares("group-delete", Groups, |visit| {
        Box::pin(deletion::preview_group(visit))
    }),
    Route::changes("group-delete", Groups, |visit| {
        Box::pin(deletion::delete_group(visit))
    }),
];

fn link(path: &'static str, id: &str) -> Link {
    Link::to(path).with("id", id)
}

fn page_under(id: &str, title: &str, body: Html) -> Page {
    Page::new(title, body)
        .under(Link::to("groups"), "Groups")
        .under(Link::group(id), id)
}

fn topic_link(topic: &str) -> Html {
    html! { a href=(Link::topic(topic)) { (text::name(topic)) } }
}
