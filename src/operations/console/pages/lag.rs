//! Shows the lag of a group, and counts its offsets that lie outside their logs. Pure.

use std::ops::Range;

use maud::{Html, html};

use crate::view::{Tone, text, widgets};
use kavka_cluster_client::admin::lag::{GroupLag, Position};

pub(super) fn length(offsets: &Range<i64>) -> i64 {
    offsets.end.saturating_sub(offsets.start).max(0)
}

/// The sum over the partitions whose lag is known. It is `None` if there are none.
pub(super) fn records(group: &GroupLag) -> Option<i64> {
    (!group.positions.is_empty() || !group.is_lower_bound()).then_some(group.lag)
}

/// A sum that lacks partitions is marked as a lower bound.
pub(super) fn shown(group: &GroupLag) -> Html {
    html! {
        @match records(group) {
            None => (text::unknown()),
            Some(records) if group.is_lower_bound() => {
                span title="This lacks partitions that have no offset, or could not be read." {
                    "≥ " (text::number(records))
                }
            },
            Some(records) => (text::number(records)),
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Outside {
    pub(super) before_start: usize,
    /// The records between those offsets and the starts of their logs, which were deleted unread.
    pub(super) deleted_records: i64,
    pub(super) beyond_end: usize,
}

impl Outside {
    pub(super) fn of(positions: &[Position]) -> Self {
        let mut outside = Self::default();
        for position in positions {
            outside.before_start += usize::from(position.is_before_start());
            outside.deleted_records = outside.deleted_records.saturating_add(position.missed_records());
            outside.beyond_end += usize::from(position.is_beyond_end());
        }
        outside
    }

    /// A warning to put in front of a lag or an offset. It is empty if all offsets lie within their logs.
    pub(super) fn badge(&self) -> Html {
        let label = match (self.before_start, self.beyond_end) {
            (0, 0) => return html! {},
            (_, 0) => "before the log's start".to_owned(),
            (0, _) => "beyond the log's end".to_owned(),
            (before, beyond) => format!("{} outside the log", text::counted(before + beyond, "offset")),
        };
        html! { (widgets::badge(Tone::Warn, label)) " " }
    }
}
