//! The records of a topic. Reading them uses no group.
//!
//! ```text
//! browse    the list of records, and the piece of it that follows a topic live
//! choice    what an address asks for: partitions, a start, a filter, and the cursor of a page
//! found     where a search begins and has ended, and the pages beside it
//! filter    the text filter (pure)
//! reading   fetches for a search, within its bounds
//! search    which offsets are read next, and which records make a page (pure)
//! row       a record, cut to what is shown (pure)
//! payload   bytes as text, JSON or hex (pure)
//! single    the page of one record, and the download of its bytes
//! produce   the form for a new record
//! ```

mod browse;
mod choice;
mod filter;
mod found;
pub(super) mod payload;
mod produce;
mod reading;
mod row;
mod search;
mod single;

use super::Route;
use crate::console::view::Section::Topics;

pub(super) const ROUTES: &[Route] = &[
    Route::shows("records", Topics, |visit| Box::pin(browse::show(visit))),
    Route::shows("records-live", Topics, |visit| Box::pin(browse::follow(visit))),
    Route::shows("record", Topics, |visit| Box::pin(single::show(visit))),
    Route::shows("record-download", Topics, |visit| {
        Box::pin(single::download(visit))
    }),
    Route::prepares("produce", Topics, |visit| Box::pin(produce::form(visit))),
    Route::changes("produce", Topics, |visit| Box::pin(produce::send(visit))),
];
