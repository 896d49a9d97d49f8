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

use maud::Html;

use super::Route;
use crate::view::Section::Transactions;
use crate::view::{Tone, text, widgets};
use kavka_cluster_client::admin::transactions::{DescribedTransaction, is_unfinished};
use kavka_health::diagnosis::PATIENCE_MS;

pub(super) const ROUTES: &[Route] = &[
    Route::shows("transactions", Transactions, |visit| Box::pin(list::show(visit))),
    Route::shows("transaction", Transactions, |visit| Box::pin(detail::show(visit))),
];

/// An open transaction is good only if it is known to be young, because consumers wait for it.
fn state_badge(state: &str, age_ms: Option<i64>) -> Html {
    let tone = if state == "Ongoing" && age_ms.is_some_and(|age_ms| age_ms < PATIENCE_MS) {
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
