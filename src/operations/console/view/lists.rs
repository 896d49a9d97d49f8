//! The search field and the pages of a long list. Their state is in the address. Pure.

use maud::{Html, html};

use super::text;
use crate::fields::Fields;
use crate::link::Link;

const ROWS: usize = 50;
const SEARCH: &str = "q";
const PAGE: &str = "page";

/// What the address asks of a list.
pub(crate) struct Listing {
    here: Link,
    typed: Option<String>,
    /// `typed`, the searched text, in lower case.
    wanted: String,
    /// The number of the page, counted from 1.
    page: usize,
}

impl Listing {
    pub(crate) fn of(here: &Link, query: &Fields) -> Self {
        let typed = query.text(SEARCH).map(str::to_owned);
        Self {
            here: here.clone(),
            wanted: typed.as_deref().unwrap_or_default().to_lowercase(),
            typed,
            page: query.number(PAGE).ok().flatten().unwrap_or(1),
        }
    }

    pub(crate) fn is_searching(&self) -> bool {
        self.typed.is_some()
    }

    /// True if the name holds the searched text, in any case.
    pub(crate) fn matches(&self, name: &str) -> bool {
        !self.is_searching() || name.to_lowercase().contains(&self.wanted)
    }

    /// The rows of this page. An address beyond the end gets the last page.
    pub(crate) fn shown<'a, T>(&self, all: &'a [T]) -> &'a [T] {
        all.chunks(ROWS)
            .nth(self.page_of(all.len()) - 1)
            .unwrap_or_default()
    }

    pub(super) fn first_page(&self) -> Link {
        self.here.clone().without(PAGE)
    }

    fn page_of(&self, count: usize) -> usize {
        self.page.clamp(1, count.div_ceil(ROWS).max(1))
    }

    /// `more` holds further fields of the form, and `names` are their names. The parameters of the address
    /// are kept as hidden fields, except the page and those that the form sets itself.
    pub(crate) fn search_form(&self, label: &str, names: &[&str], more: Html) -> Html {
        let is_replaced = |key: &str| key == SEARCH || key == PAGE || names.contains(&key);
        html! {
            form.toolbar role="search" action=(Link::to(self.here.path())) {
                @for (key, value) in self.here.query().iter().filter(|(key, _)| !is_replaced(key)) {
                    input type="hidden" name=(key) value=(value);
                }
                input type="search" name=(SEARCH) value=[&self.typed] placeholder=(label) aria-label=(label)
                    autocomplete="off" spellcheck="false";
                (more)
                button { "Search" }
            }
        }
    }

    /// It is empty if all `count` rows fit on one page.
    pub(crate) fn pager(&self, count: usize) -> Html {
        let page = self.page_of(count);
        let (first_row, last_row) = ((page - 1) * ROWS + 1, count.min(page * ROWS));
        let to = |page: usize| self.here.clone().with(PAGE, page);
        html! {
            @if count > ROWS {
                nav.pager aria-label="Pages" {
                    span.muted {
                        (text::number(first_row)) "–" (text::number(last_row))
                        " of " (text::number(count))
                    }
                    @if page > 1 { a.button rel="prev" href=(to(page - 1)) { "Previous" } }
                    @if page * ROWS < count { a.button rel="next" href=(to(page + 1)) { "Next" } }
                }
            }
        }
    }
}

#[cfg(test)]
mod lists_test {
    use super::*;

    #[test]
    fn any_page_number_shows_rows() {
        let all = Vec::from_iter(0..120);
        for (query, first, count) in [
            ("", 0, 50),
            ("page=0", 0, 50),
            ("page=x", 0, 50),
            ("page=2", 50, 50),
            ("page=99", 100, 20),
        ] {
            let listing = Listing::of(&Link::to("topics"), &Fields::parse(query.as_bytes()));
            assert_eq!(
                (listing.shown(&all)[0], listing.shown(&all).len()),
                (first, count),
                "{query}"
            );
            assert!(listing.shown(&all[..0]).is_empty());
        }
    }
}
