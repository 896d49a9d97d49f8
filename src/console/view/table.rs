//! A table that sorts by its columns. Pure.
//!
//! The address has the order, as `sort=size` or, for the largest first, `sort=-size`. Rows that tie stay in
//! the order in which they were given, so a page must give them in the same order each time.

use std::cmp::Ordering;

use maud::{Markup, html};

use super::lists::Listing;
use super::widgets;
use crate::common::TopicPartition;
use crate::console::fields::Fields;
use crate::console::link::Link;
use crate::stable_sort::StableSort;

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

/// The keys of a row, one for each column. A column without a title takes [`Key::Unknown`].
macro_rules! keys {
    ($($value:expr),* $(,)?) => { [$($crate::console::view::table::Key::from($value)),*] };
}
pub(crate) use keys;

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

/// The bits of a positive float are in the order of its value. A column must not mix it with integers.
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
struct Order {
    column: usize,
    is_descending: bool,
}

pub(crate) struct Table<const N: usize> {
    here: Link,
    listing: Listing,
    /// The parameter of the address that has its order.
    parameter: String,
    columns: [&'static str; N],
    given_order: Option<Order>,
}

impl<const N: usize> Table<N> {
    /// A title that begins with `#` marks a column of numbers, whose cells are `td.number`. One that ends
    /// with `*` marks a column that takes further requests for each row.
    pub(crate) fn of(here: &Link, query: &Fields, columns: [&'static str; N]) -> Self {
        Self {
            here: here.clone(),
            listing: Listing::of(here, query),
            parameter: SORT.to_owned(),
            columns,
            given_order: None,
        }
    }

    /// For a further table of a page. Only the one without a name can have pages.
    pub(crate) fn named(self, name: &str) -> Self {
        Self {
            parameter: format!("{name}-{SORT}"),
            ..self
        }
    }

    /// Says in which order the page gives the rows, in the words of an address.
    pub(crate) fn given_by(self, order: &str) -> Self {
        Self {
            given_order: self.order_named(order),
            ..self
        }
    }

    fn order_named(&self, text: &str) -> Option<Order> {
        let name = text.strip_prefix('-').unwrap_or(text);
        let mut names = self.columns.iter().map(|title| name_of(title));
        Some(Order {
            column: names.position(|each| each == name && !name.is_empty())?,
            is_descending: name != text,
        })
    }

    fn chosen_order(&self) -> Option<Order> {
        let (_, text) = self.here.query().iter().find(|(key, _)| *key == self.parameter)?;
        self.order_named(text)
    }

    pub(crate) fn is_sorted(&self) -> bool {
        self.chosen_order().is_some()
    }

    /// True if the address chooses a column with a `*`, which must then be measured for all rows.
    pub(crate) fn is_sorted_by_a_measure(&self) -> bool {
        let title = self
            .chosen_order()
            .and_then(|order| self.columns.get(order.column));
        title.is_some_and(|title| title.ends_with('*'))
    }

    /// The key of the column that the address chooses.
    pub(crate) fn chosen_key(&self, keys: [Key; N]) -> Key {
        Key::from(
            self.chosen_order()
                .and_then(|order| keys.into_iter().nth(order.column)),
        )
    }

    /// It does nothing unless the address chooses an order.
    pub(crate) fn sort<T>(&self, rows: &mut Vec<T>, keys: impl Fn(&T) -> [Key; N]) {
        if let Some(order) = self.chosen_order() {
            let key = |row| Key::from(keys(row).into_iter().nth(order.column));
            let keys = Vec::from_iter(rows.iter().map(key));
            self.sort_by(rows, keys);
        }
    }

    /// `keys` has the chosen key of each row. Rows beyond its end count as unknown.
    pub(crate) fn sort_by<T>(&self, rows: &mut Vec<T>, mut keys: Vec<Key>) {
        let is_descending = self.chosen_order().is_some_and(|order| order.is_descending);
        keys.resize(rows.len(), Key::Unknown);
        let mut keyed = Vec::from_iter(keys.into_iter().zip(rows.drain(..)));
        keyed.stable_sort_by(|(one, _), (other, _)| compare(one, other, is_descending));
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
        row: impl Fn(&T) -> Markup,
    ) -> Markup {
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
        row: impl Fn(&T) -> Markup,
    ) -> Markup {
        self.sort(&mut rows, keys);
        self.around(html! { @for each in &rows { (row(each)) } })
    }

    /// The table around rows that are sorted already.
    pub(crate) fn around(&self, rows: Markup) -> Markup {
        let order = self.chosen_order().or(self.given_order);
        let head = html! {
            @for (column, title) in self.columns.iter().enumerate() {
                (self.head(title, order.filter(|order| order.column == column)))
            }
        };
        widgets::table_below(head, rows)
    }

    /// The first click on numbers puts the largest first. The link's fragment leads back to the link, so the
    /// reader keeps their place on a long page, and the keyboard its focus.
    fn head(&self, title: &str, order: Option<Order>) -> Markup {
        let (name, is_of_numbers) = (name_of(title), title.starts_with('#'));
        let descends_next = order.map_or(is_of_numbers, |order| !order.is_descending);
        let page = match self.parameter == SORT {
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
                @if !name.is_empty() { a id=(id) href={ (link) "#" (id) } { (title.trim_matches(['#', '*'])) } }
            }
        }
    }
}

/// Writes `#Size on disk` as `size-on-disk`.
fn name_of(title: &str) -> String {
    title.trim_matches(['#', '*']).to_lowercase().replace(' ', "-")
}

fn compare(one: &Key, other: &Key, is_descending: bool) -> Ordering {
    match is_descending && *one != Key::Unknown && *other != Key::Unknown {
        true => other.cmp(one),
        false => one.cmp(other),
    }
}

#[cfg(test)]
#[path = "table_test.rs"]
mod table_test;
