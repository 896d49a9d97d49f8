//! The records of a topic. Reading them uses no group.
//!
//! `tools/records/` decodes, matches and encodes them. This folder has the pages.
//!
//! ```text
//! browse     the list of records, and the piece of it that follows a topic live
//! controls   the form above that list
//! choice     what an address asks for: partitions, a start, a query, formats, and the cursor of a page
//! found      where a search begins and has ended, and the pages beside it
//! progress   what the steps of a long search have come to
//! reading    fetches for a search, within its bounds
//! search     which offsets are read next, and which records make a page (pure)
//! row        a record, cut to what is shown (pure)
//! payload    a key, a value or a header as text, JSON or hex, with its matches (pure)
//! single     the page of one record, and the download of its bytes
//! export     all that a search finds, as a file
//! produce    the form for a new record, or for one that is sent again
//! typed      the fields of that form, from a record and back (pure)
//! ```
//!
//! A page is the result of one search, which reads each partition as a *lane*, from one end. The first page
//! starts at the *origin* that the user has chosen, and a later one at the *page cursor* in its URL, which
//! has an offset for each lane. A long search takes several requests, its *steps*, whose rows the browser's
//! script puts together. A step reads one *partition block*, of at most `PARTITIONS_MAX` partitions.

mod browse;
mod choice;
mod controls;
mod export;
mod found;
pub(super) mod payload;
mod produce;
mod progress;
mod reading;
mod row;
mod search;
mod single;
mod typed;

use super::Route;
use crate::view::Section::Topics;

pub(super) const ROUTES: &[Route] = &[
    Route::shows("records", Topics, |visit| Box::pin(browse::show(visit))),
    Route::shows("records-live", Topics, |visit| Box::pin(browse::follow(visit))),
    Route::shows("records-export", Topics, |visit| Box::pin(export::start(visit))),
    Route::shows("record", Topics, |visit| Box::pin(single::show(visit))),
    Route::shows("record-download", Topics, |visit| {
        Box::pin(single::download(visit))
    }),
    Route::prepares("produce", Topics, |visit| Box::pin(produce::form(visit))),
    Route::changes("produce", Topics, |visit| Box::pin(produce::send(visit))),
];
