//! Shows a table that has measured columns.
//!
//! Only the rows of the present page are measured, unless the table is sorted by such a column. Then all are,
//! a batch at a time, and only the sort key of each is kept.

use std::time::Duration;

use maud::{Html, html};
use tokio::time::{Instant, timeout_at};

use crate::view::table::{Key, Table};
use crate::view::{Tone, text, widgets};

/// The time for measuring all rows.
pub(super) const TIME_MAX: Duration = Duration::from_secs(5);
/// The size of a batch, if one request covers many rows.
pub(super) const LARGE_BATCH: usize = 500;
/// The size of a batch, if each row takes a request.
pub(super) const SMALL_BATCH: usize = 50;

/// A table with rows of type `T`, for each of which a value of type `M` is measured.
pub(super) struct MeasuredTable<T, M, Measure, Keys, RenderRow, const N: usize>
where
    Measure: AsyncFn(&[T]) -> Vec<M>,
    Keys: Fn(&T, Option<&M>) -> [Key; N],
    RenderRow: Fn(&T, &M) -> Html,
{
    pub(super) table: Table<N>,
    pub(super) rows: Vec<T>,
    /// How many rows are measured at a time, if all must be.
    pub(super) batch_size: usize,
    /// Returns a value for each row that it is given.
    pub(super) measure: Measure,
    /// Returns a row's key for each column. It is given `None` for a row that was not measured.
    pub(super) sort_keys: Keys,
    pub(super) render_row: RenderRow,
}

impl<T, M, Measure, Keys, RenderRow, const N: usize> MeasuredTable<T, M, Measure, Keys, RenderRow, N>
where
    Measure: AsyncFn(&[T]) -> Vec<M>,
    Keys: Fn(&T, Option<&M>) -> [Key; N],
    RenderRow: Fn(&T, &M) -> Html,
{
    /// Sorts all rows, and shows those of the present page.
    pub(super) async fn paged(self) -> Html {
        let Self {
            table,
            mut rows,
            batch_size,
            measure,
            sort_keys,
            render_row,
        } = self;
        let (listing, count) = (table.listing(), rows.len());
        let mut measured = count;
        // The first sort decides which rows are on this page. It is skipped if it needs measures although the
        // page shows all rows anyway.
        if !table.is_sorted_by_a_measure() {
            table.sort(&mut rows, |each| sort_keys(each, None));
        } else if listing.shown(&rows).len() < count {
            // The rows fill several pages, so all must be measured to know which belong on this one.
            let chosen_keys = measure_sort_keys(&table, &rows, batch_size, &measure, &sort_keys).await;
            measured = chosen_keys.len();
            table.sort_by(&mut rows, chosen_keys);
        }
        let on_page = listing.shown(&rows);
        let values = measure(on_page).await;
        let mut shown = Vec::from_iter(on_page.iter().zip(values));
        // The second sort orders the page by the values that it shows, which may have changed since the
        // first sort.
        table.sort(&mut shown, |(each, value)| sort_keys(each, Some(value)));
        html! {
            @if measured < count {
                .padded { (widgets::notice(Tone::Warn, html! {
                    strong { "This order is incomplete." } " Only " (text::number(measured)) " of "
                    (text::counted(count, "row")) " could be measured in " (TIME_MAX.as_secs())
                    " seconds. The others follow them, and are sorted only within each page."
                })) }
            }
            (table.around(html! { @for (each, value) in &shown { (render_row(each, value)) } }))
            (listing.pager(count))
        }
    }
}

/// The key of each row in the column by which the table is sorted. If [`TIME_MAX`] runs out, the keys of the
/// last rows are missing.
async fn measure_sort_keys<T, M, const N: usize>(
    table: &Table<N>,
    rows: &[T],
    batch: usize,
    measure: &impl AsyncFn(&[T]) -> Vec<M>,
    keys: &impl Fn(&T, Option<&M>) -> [Key; N],
) -> Vec<Key> {
    let deadline = Instant::now() + TIME_MAX;
    let mut sort_keys = Vec::new();
    for some in rows.chunks(batch) {
        let Ok(values) = timeout_at(deadline, measure(some)).await else {
            break;
        };
        for (each, value) in some.iter().zip(&values) {
            sort_keys.push(table.chosen_key(keys(each, Some(value))));
        }
    }
    sort_keys
}

#[cfg(test)]
#[path = "measuring_test.rs"]
mod measuring_test;
