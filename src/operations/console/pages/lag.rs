//! Counts and shows the offsets of a group that lie outside their logs. Pure.

use std::ops::Range;

use maud::{Markup, html};

use crate::view::{Tone, text, widgets};
use kavka_cluster_client::admin::lag::Position;

pub(super) fn length(offsets: &Range<i64>) -> i64 {
    offsets.end.saturating_sub(offsets.start).max(0)
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Outside {
    pub(super) before_start: usize,
    /// The records between those offsets and the starts of their logs, which were deleted unread.
    pub(super) deleted_records: i64,
    pub(super) beyond_end: usize,
}

impl Outside {
    pub(super) fn add(&mut self, position: &Position) {
        self.before_start += usize::from(position.is_before_start());
        self.deleted_records = self.deleted_records.saturating_add(position.missed_records());
        self.beyond_end += usize::from(position.is_beyond_end());
    }

    /// A warning to put in front of a lag or an offset. It is empty if all offsets lie within their logs.
    pub(super) fn badge(&self) -> Markup {
        let label = match (self.before_start, self.beyond_end) {
            (0, 0) => return html! {},
            (_, 0) => "before the log's start".to_owned(),
            (0, _) => "beyond the log's end".to_owned(),
            (before, beyond) => format!("{} outside the log", text::counted(before + beyond, "offset")),
        };
        html! { (widgets::badge(Tone::Warn, label)) " " }
    }
}
