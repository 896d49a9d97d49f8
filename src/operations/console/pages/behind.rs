//! Shows a group's state together with the verdict of `kavka_health` on its progress.

use maud::{Html, html};

use crate::view::{Tone, text, widgets};
use kavka_health::groups::Progress;

/// Kafka's "Stable" says only that the members have their partitions, so alone it is no reason for green.
pub(super) fn state_badge(state: &str, progress: Progress) -> Html {
    let (label, reason) = match (state, progress) {
        ("Stable", Progress::Behind) => (
            "Stable, but behind",
            "It has unread records that are over a minute old.",
        ),
        ("Stable", Progress::Unknown) => ("Stable, lag unknown", "A part of its lag could not be read."),
        ("Stable", Progress::Uncommitted) => (
            "Stable, commits missing",
            "It has no offset in a partition with records.",
        ),
        ("Stable", Progress::KeepsUp | Progress::CaughtUp) => return widgets::badge(Tone::Good, state),
        ("Empty" | "Dead", _) => return widgets::badge(Tone::Plain, state),
        _ => return widgets::badge(Tone::Warn, text::name(state)),
    };
    html! { span title=(reason) { (widgets::badge(Tone::Warn, label)) } }
}
