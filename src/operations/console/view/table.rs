//! A table that sorts by its columns. Pure.
//!
//! The address has the order, as `sort=size` or, for the largest first, `sort=-size`. Rows that tie stay in
//! the order in which they were given, so a page must give them in the same order each time.

use std::cmp::Ordering;

use maud::{Html, html};

use super::lists::Listing;
use super::widgets;
use crate::fields::Fields;
use crate::link::Link;
use kavka_concepts::TopicPartition;

const SORT: &str = "sort";

/// The value of a cell, by which its row is sorted.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    Number(i128),
    Numbers(Vec<i32>),
    Text(String),
    Partition(TopicPartition),
    /// It comes last in both directions.
    Unknown,
}

impl Key {
    /// The key for a column without a title, which has no link to sort by it.
    pub(crate) const NOT_SORTABLE: Self = Self::Unknown;
}

/// The keys of a row, one for each column.
macro_rules! sort_keys {
    ($($value:expr),* $(,)?) => { [$($crate::view::table::Key::from($value)),*] };
}
pub(crate) use sort_keys;

macro_rules! keys_from {
    ($($type:ty),* => $make:expr) => {
        $(impl From<$type> for Key {
            fn from(value: $type) -> Self {
                ($make)(value)
            }
        })*
    };
}
keys_from!(i16, i32, i64, u32, u64 => |number| Key::Number(i128::from(number)));
keys_from!(usize => |count| Key::Number(count as i128));
keys_from!(&str, &String => |text| Key::Text(String::from(text)));
keys_from!(String => Key::Text);
keys_from!(&[i32], &Vec<i32> => |ids: &[i32]| Key::Numbers(ids.to_vec()));
keys_from!(&TopicPartition => |partition: &TopicPartition| Key::Partition(partition.clone()));

/// A float is sorted by its bits, which for a positive one are in the order of its value. Such a key cannot
/// be compared with that of an integer, so a column must not have both.
impl From<f64> for Key {
    fn from(number: f64) -> Self {
        let magnitude = i128::from(number.abs().to_bits());
        Self::Number(if number < 0.0 { -magnitude } else { magnitude })
    }
}

impl<T: Into<Key>> From<Option<T>> for Key {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Unknown, Into::into)
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct TableColumn {
    title: &'static str,
    is_of_numbers: bool,
    is_measured: bool,
}

impl TableColumn {
    pub(crate) fn text(title: &'static str) -> Self {
        Self {
            title,
            is_of_numbers: false,
            is_measured: false,
        }
    }

    /// The page must write the cells of this column as `td.number`.
    pub(crate) fn number(title: &'static str) -> Self {
        Self {
            is_of_numbers: true,
            ..Self::text(title)
        }
    }

    pub(crate) fn untitled() -> Self {
        Self::text("")
    }

    /// A column without a title for links such as "Delete", which are aligned like numbers.
    pub(crate) fn actions() -> Self {
        Self::number("")
    }

    /// Says that the column's values must be fetched with further requests.
    pub(crate) fn measured_on_demand(self) -> Self {
        Self {
            is_measured: true,
            ..self
        }
    }

    /// The title `Size on disk` gives `size-on-disk`.
    fn name_in_url(&self) -> String {
        self.title.to_lowercase().replace(' ', "-")
    }
}

#[derive(Debug, Clone, Copy)]
struct Order {
    column: usize,
    is_descending: bool,
}

pub(crate) struct Table<const N: usize> {
    here: Link,
    listing: Listing,
    /// The name of the URL parameter that holds this table's order.
    parameter: String,
    columns: [TableColumn; N],
    /// The order in which the page gives the rows. Its column is marked while the user has chosen none.
    given_order: Option<Order>,
}

impl<const N: usize> Table<N> {
    pub(crate) fn of(here: &Link, query: &Fields, columns: [TableColumn; N]) -> Self {
        Self {
            here: here.clone(),
            listing: Listing::of(here, query),
            parameter: SORT.to_owned(),
            columns,
            given_order: None,
        }
    }

    /// Gives a second table of the same page a parameter of its own, as in `copies-sort=size`. Only the table
    /// without a name can be split into pages.
    pub(crate) fn named(self, name: &str) -> Self {
        Self {
            parameter: format!("{name}-{SORT}"),
            ..self
        }
    }

    /// Says that the page gives the rows in ascending order of the column with this title.
    pub(crate) fn already_sorted_by(self, title: &str) -> Self {
        Self {
            given_order: self.ascending_by(title),
            ..self
        }
    }

    /// Says that the page gives the rows in descending order of the column with this title.
    pub(crate) fn already_sorted_descending_by(self, title: &str) -> Self {
        let given_order = self.ascending_by(title).map(|order| Order {
            is_descending: true,
            ..order
        });
        Self { given_order, ..self }
    }

    fn ascending_by(&self, title: &str) -> Option<Order> {
        let column = self.columns.iter().position(|each| each.title == title)?;
        Some(Order {
            column,
            is_descending: false,
        })
    }

    fn order_named(&self, text: &str) -> Option<Order> {
        let (name, is_descending) = match text.strip_prefix('-') {
            Some(name) => (name, true),
            None => (text, false),
        };
        // A column without a title cannot be sorted by.
        if name.is_empty() {
            return None;
        }
        let column = self.columns.iter().position(|each| each.name_in_url() == name)?;
        Some(Order {
            column,
            is_descending,
        })
    }

    fn chosen_order(&self) -> Option<Order> {
        let (_, text) = self.here.query().iter().find(|(key, _)| *key == self.parameter)?;
        self.order_named(text)
    }

    /// True if the address chooses an order. The order in which the page gives the rows does not count.
    pub(crate) fn is_sorted(&self) -> bool {
        self.chosen_order().is_some()
    }

    /// True if the address chooses a measured column, which must then be measured for all rows.
    pub(crate) fn is_sorted_by_a_measure(&self) -> bool {
        let column = self
            .chosen_order()
            .and_then(|order| self.columns.get(order.column));
        column.is_some_and(|column| column.is_measured)
    }

    /// The key of the column that the address chooses.
    pub(crate) fn chosen_key(&self, keys: [Key; N]) -> Key {
        match self.chosen_order() {
            Some(order) => keys.into_iter().nth(order.column).unwrap_or(Key::Unknown),
            None => Key::Unknown,
        }
    }

    /// Sorts the rows in the order that the address chooses. If it chooses none, the rows stay as they are.
    pub(crate) fn sort<T>(&self, rows: &mut Vec<T>, keys: impl Fn(&T) -> [Key; N]) {
        if let Some(order) = self.chosen_order() {
            let chosen_key = |row| keys(row).into_iter().nth(order.column).unwrap_or(Key::Unknown);
            let chosen_keys = Vec::from_iter(rows.iter().map(chosen_key));
            self.sort_by(rows, chosen_keys);
        }
    }

    /// Sorts by keys that are at hand already: `keys` has the [`Self::chosen_key`] of each row, in the order
    /// of `rows`. If the time ran out before all rows were measured, `keys` is shorter, and the remaining
    /// rows count as unknown.
    pub(crate) fn sort_by<T>(&self, rows: &mut Vec<T>, mut keys: Vec<Key>) {
        let is_descending = self.chosen_order().is_some_and(|order| order.is_descending);
        keys.resize(rows.len(), Key::Unknown);
        let mut keyed = Vec::from_iter(keys.into_iter().zip(rows.drain(..)));
        keyed.sort_by(|(one, _), (other, _)| compare(one, other, is_descending));
        rows.extend(keyed.into_iter().map(|(_, row)| row));
    }

    pub(crate) fn listing(&self) -> &Listing {
        &self.listing
    }

    /// Sorts all rows, and shows those of the present page.
    pub(crate) fn paged<T>(
        &self,
        mut rows: Vec<T>,
        keys: impl Fn(&T) -> [Key; N],
        row: impl Fn(&T) -> Html,
    ) -> Html {
        self.sort(&mut rows, keys);
        html! {
            (self.around(html! { @for each in self.listing.shown(&rows) { (row(each)) } }))
            (self.listing.pager(rows.len()))
        }
    }

    /// Sorts the rows, and shows them all.
    pub(crate) fn whole<T>(
        &self,
        mut rows: Vec<T>,
        keys: impl Fn(&T) -> [Key; N],
        row: impl Fn(&T) -> Html,
    ) -> Html {
        self.sort(&mut rows, keys);
        self.around(html! { @for each in &rows { (row(each)) } })
    }

    /// The table around rows that are sorted already.
    pub(crate) fn around(&self, rows: Html) -> Html {
        let order = self.chosen_order().or(self.given_order);
        let head = html! {
            @for (index, column) in self.columns.iter().enumerate() {
                (self.head(column, order.filter(|order| order.column == index)))
            }
        };
        widgets::table_below(head, rows)
    }

    /// The title of a column, as a link that sorts by it. `order` is set if the table is sorted by it now.
    ///
    /// The link's fragment leads back to the link, so the reader keeps their place on a long page, and the
    /// keyboard its focus.
    fn head(&self, column: &TableColumn, order: Option<Order>) -> Html {
        let (name, is_of_numbers) = (column.name_in_url(), column.is_of_numbers);
        let descends_next = match order {
            Some(order) => !order.is_descending,
            // The first click on numbers puts the largest first.
            None => is_of_numbers,
        };
        let has_pages = self.parameter == SORT;
        let page = match has_pages {
            true => self.listing.first_page(),
            false => self.here.clone(),
        };
        let sign = if descends_next { "-" } else { "" };
        let link = page.with(&self.parameter, format!("{sign}{name}"));
        let id = format!("{}-{name}", self.parameter);
        let direction = order.map(|order| {
            if order.is_descending {
                "descending"
            } else {
                "ascending"
            }
        });
        html! {
            th.number[is_of_numbers] scope="col" aria-sort=[direction] {
                @if !name.is_empty() { a id=(id) href={ (link) "#" (id) } { (column.title) } }
            }
        }
    }
}

fn compare(one: &Key, other: &Key, is_descending: bool) -> Ordering {
    // `Key::Unknown` is the greatest key. It stays last because comparisons with it are never reversed.
    let are_both_known = *one != Key::Unknown && *other != Key::Unknown;
    match is_descending && are_both_known {
        true => other.cmp(one),
        false => one.cmp(other),
    }
}

#[cfg(test)]
#[path = "table_test.rs"]
mod table_test;
