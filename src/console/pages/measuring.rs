//! Shows a table of which some columns take further requests for each row.
//!
//! Only the rows of the present page are measured, unless the table is sorted by such a column. Then all are,
//! a batch at a time, and only the key of each is kept.

use std::time::Duration;

use maud::{Markup, html};
use tokio::time::{Instant, timeout_at};

use crate::console::view::table::{Key, Table};
use crate::console::view::{Tone, text, widgets};

/// The time for measuring all rows.
pub(super) const TIME_MAX: Duration = Duration::from_secs(5);
/// The size of a batch, if one request covers many rows.
pub(super) const LARGE_BATCH: usize = 500;
/// The size of a batch, if each row takes a request.
pub(super) const SMALL_BATCH: usize = 50;

/// `measure` returns a value for each row that it is given. `keys` gets no value if the chosen column needs
/// none.
pub(super) async fn paged<T, M, const N: usize>(
    table: &Table<N>,
    mut rows: Vec<T>,
    batch: usize,
    measure: impl AsyncFn(&[T]) -> Vec<M>,
    keys: impl Fn(&T, Option<&M>) -> [Key; N],
    row: impl Fn(&T, &M) -> Markup,
) -> Markup {
    let (listing, count) = (table.listing(), rows.len());
    let mut measured = count;
    if !table.is_sorted_by_a_measure() {
        table.sort(&mut rows, |each| keys(each, None));
    } else if listing.shown(&rows).len() < count {
        let (deadline, mut chosen) = (Instant::now() + TIME_MAX, Vec::new());
        for some in rows.chunks(batch) {
            let Ok(values) = timeout_at(deadline, measure(some)).await else {
                break;
            };
            let pairs = some.iter().zip(&values);
            chosen.extend(pairs.map(|(each, value)| table.chosen_key(keys(each, Some(value)))));
        }
        measured = chosen.len();
        table.sort_by(&mut rows, chosen);
    }
    let shown = listing.shown(&rows);
    let mut shown = Vec::from_iter(shown.iter().zip(measure(shown).await));
    // The values may have changed since they chose the rows of this page.
    table.sort(&mut shown, |(each, value)| keys(each, Some(value)));
    html! {
        @if measured < count {
            .padded { (widgets::notice(Tone::Warn, html! {
                strong { "This order is incomplete." } " Only " (text::number(measured)) " of "
                (text::counted(count, "row")) " could be measured in " (TIME_MAX.as_secs())
                " seconds. The others follow them, and are sorted only within each page."
            })) }
        }
        (table.around(html! { @for (each, value) in &shown { (row(each, value)) } }))
        (listing.pager(count))
    }
}

#[cfg(test)]
#[path = "measuring_test.rs"]
mod measuring_test;
