//! How many rows a table measures, and what it says if the time runs out.

use std::cell::Cell;

use super::*;
use crate::fields::Fields;
use crate::link::Link;
use crate::view::table::{TableColumn, sort_keys};

/// Shows the rows 0 to 999, of which a batch of 100 takes `delay_ms`. It also returns how many it measured.
async fn shown(query: &str, delay_ms: u64) -> (String, usize) {
    let (query, measured) = (Fields::parse(query.as_bytes()), Cell::new(0));
    let here = Link::to("rows").with_all(query.pairs().to_vec());
    let measure = async |some: &[i32]| {
        tokio::time::sleep(Duration::from_millis(delay_ms)).await;
        measured.set(measured.get() + some.len());
        Vec::from_iter(some.iter().map(|row| row * 2))
    };
    let columns = [
        TableColumn::number("Row"),
        TableColumn::number("Double").measured_on_demand(),
    ];
    let table = Table::of(&here, &query, columns);
    let page = MeasuredTable {
        table,
        rows: Vec::from_iter(0..1000),
        batch_size: 100,
        measure,
        sort_keys: |row, double| sort_keys![*row, double.copied()],
        render_row: |row, _| html! { (row) "," },
    }
    .paged()
    .await;
    (page.into_string(), measured.get())
}

#[tokio::test(start_paused = true)]
async fn all_rows_are_measured_only_for_an_order_that_needs_it() {
    for (query, beginning, count) in [
        ("", "<tbody>0,1,", 50),
        ("sort=-row", "<tbody>999,998,", 50),
        ("sort=-double&page=2", "<tbody>949,948,", 1050),
    ] {
        let (page, measured) = shown(query, 1).await;
        assert!(page.contains(beginning) && !page.contains("incomplete"), "{page}");
        assert_eq!(measured, count, "{query}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_order_that_the_time_has_cut_short_says_so() {
    let (page, _) = shown("sort=-double", 2000).await;
    assert!(
        page.contains("Only 200 of 1,000 rows") && page.contains("<tbody>199,198,"),
        "{page}"
    );
}
