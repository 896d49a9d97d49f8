//! The cluster as a whole, and its brokers.
//!
//! ```text
//! overview   the first page
//! findings   shows what is wrong, and what to do about it
//! graphs     throughput, latency and lag
//! mirrors    the tables of mirrors and backups on the first page
//! copies     one mirror with its topics, and one backup
//! brokers    the list, and one broker with its disks, its configs and its restart check
//! ```

mod brokers;
mod copies;
mod findings;
mod graphs;
mod mirrors;
mod overview;

use super::Route;
use crate::view::Section::{Brokers, Overview};

pub(super) const ROUTES: &[Route] = &[
    Route::shows("", Overview, |visit| Box::pin(overview::show(visit))),
    Route::shows("mirror", Overview, |visit| Box::pin(copies::mirror(visit))),
    Route::shows("backup", Overview, |visit| Box::pin(copies::backup(visit))),
    Route::shows("brokers", Brokers, |visit| Box::pin(brokers::list(visit))),
    Route::shows("broker", Brokers, |visit| Box::pin(brokers::disks(visit))),
    Route::shows("broker-configs", Brokers, |visit| {
        Box::pin(brokers::configs(visit))
    }),
    Route::shows("broker-restart", Brokers, |visit| {
        Box::pin(brokers::restart(visit))
    }),
];
