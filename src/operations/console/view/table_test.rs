//! The order of a table's rows, and the links in its head.

use super::*;

fn table(query: &str) -> Table<3> {
    let query = Fields::parse(query.as_bytes());
    let here = Link::to("topics").with_all(query.pairs().to_vec());
    let columns = [
        TableColumn::text("Topic"),
        TableColumn::number("Size on disk").measured_on_demand(),
        TableColumn::actions(),
    ];
    Table::of(&here, &query, columns).already_sorted_by("Topic")
}

fn order(query: &str) -> String {
    let sizes = [Some(10.0), None, Some(9.5), Some(-1.0), Some(10.0), Some(-20.0)];
    let mut rows = Vec::from_iter(["a", "b", "c", "d", "e", "f"].into_iter().zip(sizes));
    table(query).sort(&mut rows, |(name, size)| {
        sort_keys![*name, *size, Key::NOT_SORTABLE]
    });
    rows.into_iter().map(|(name, _)| name).collect()
}

#[test]
fn ties_keep_their_order_and_unknown_values_come_last_in_both_directions() {
    assert_eq!(order("sort=size-on-disk"), "fdcaeb");
    assert_eq!(order("sort=-size-on-disk"), "aecdfb");
    assert_eq!(order("sort=-topic"), "fedcba");
    for query in ["", "sort=", "sort=-", "sort=colour", "other-sort=-topic"] {
        assert_eq!(order(query), "abcdef", "{query}");
        assert!(!table(query).is_sorted(), "{query}");
    }
}

#[test]
fn rows_that_were_not_measured_come_last() {
    let (table, mut rows) = (table("sort=-size-on-disk"), vec!['a', 'b', 'c', 'd']);
    assert!(table.is_sorted_by_a_measure());
    table.sort_by(&mut rows, sort_keys![1, 2].into());
    assert_eq!(rows, ['b', 'a', 'c', 'd']);
}

#[test]
fn a_link_turns_the_order_and_keeps_all_else_but_the_page() {
    let head = |table: Table<3>| table.around(html! {}).into_string();
    let first = head(table("q=x&page=2"));
    assert!(
        first.contains(r#"aria-sort="ascending"><a id="sort-topic" href="./topics?q=x&amp;sort=-topic#"#)
    );
    assert!(first.contains("?q=x&amp;sort=-size-on-disk#"));
    let second = head(table("sort=-size-on-disk"));
    assert!(second.contains("?sort=size-on-disk#") && second.contains("?sort=topic#"));
    assert_eq!(second.matches("aria-sort").count(), 1);
    let other = head(table("page=2&sort=-topic").named("other"));
    assert!(other.contains("?page=2&amp;sort=-topic&amp;other-sort=-topic#other-sort-topic"));
}
