//! Topics.
//!
//! ```text
//! list         all topics, a page at a time
//! create       the form for a new topic
//! subject      the topic that an address names, and the frame of its pages
//! overview     one topic's figures and partitions, and its configs
//! measures     offsets and sizes, as far as they can be read
//! graph        records per second, from the offsets at past times
//! groups       the groups that have committed on a topic
//! changes      adds partitions, and deletes a topic
//! truncation   deletes records
//! ```

mod changes;
mod create;
mod graph;
mod groups;
mod list;
pub(super) mod measures;
mod overview;
pub(super) mod subject;
mod truncation;

use super::Route;
use crate::view::Section::Topics;

/// A route that `shows` only reads. One that `prepares` is the form or the preview of a change, and one that
/// `changes` takes the POST that makes it.
pub(super) const ROUTES: &[Route] = &[
    Route::shows("topics", Topics, |visit| Box::pin(list::show(visit))),
    Route::prepares("topic-create", Topics, |visit| Box::pin(create::form(visit))),
    Route::changes("topic-create", Topics, |visit| Box::pin(create::create(visit))),
    Route::shows("topic", Topics, |visit| Box::pin(overview::show(visit))),
    Route::shows("topic-groups", Topics, |visit| Box::pin(groups::show(visit))),
    Route::shows("topic-configs", Topics, |visit| {
        Box::pin(overview::configs(visit))
    }),
    Route::prepares("topic-grow", Topics, |visit| {
        Box::pin(changes::growth_form(visit))
    }),
    Route::changes("topic-grow", Topics, |visit| Box::pin(changes::grow(visit))),
    Route::prepares("topic-delete", Topics, |visit| {
        Box::pin(changes::deletion_preview(visit))
    }),
    Route::changes("topic-delete", Topics, |visit| Box::pin(changes::delete(visit))),
    Route::prepares("records-delete", Topics, |visit| {
        Box::pin(truncation::form(visit))
    }),
    Route::prepares("records-delete-preview", Topics, |visit| {
        Box::pin(truncation::preview(visit))
    }),
    Route::changes("records-delete", Topics, |visit| {
        Box::pin(truncation::delete(visit))
    }),
];
