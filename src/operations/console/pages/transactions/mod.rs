//! Transactions.
//!
//! ```text
//! list      all transactional ids
//! hanging   the transactions that are open in a partition, but that no coordinator knows
//! detail    one transactional id, with the partitions of its transaction
//! ```
//!
//! These pages ask each broker and never look for a coordinator, since that would create its internal topic.

mod detail;
mod hanging;
mod list;

use maud::Markup;

use super::Route;
use crate::view::Section::Transactions;
use crate::view::{Tone, text, widgets};
use kavka_cluster_client::admin::transactions::{DescribedTransaction, is_unfinished};

pub(super) const ROUTES: &[Route] = &[
    Route::shows("transactions", Transactions, |visit| Box::pin(list::show(visit))),
    Route::shows("transaction", Transactions, |visit| Box::pin(detail::show(visit))),
];

fn state_badge(state: &str) -> Markup {
    let tone = if state == "Ongoing" {
        Tone::Good
    } else if is_unfinished(state) {
        Tone::Warn
    } else {
        Tone::Plain
    };
    widgets::badge(tone, text::name(state))
}

/// A transaction that has ended has no age, although its coordinator still knows when it began.
fn age_ms(transaction: &DescribedTransaction, now_ms: i64) -> Option<i64> {
    if !is_unfinished(&transaction.state) {
        return None;
    }
    let start_ms = transaction.start_time_ms?;
    Some(now_ms.saturating_sub(start_ms).max(0))
}
