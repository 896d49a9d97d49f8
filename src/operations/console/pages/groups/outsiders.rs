//! Looks out for consumers that choose their partitions with `assign()`. They commit offsets without being
//! members, so their group counts as empty while they run, and they undo a reset or a deletion.

use std::time::Duration;

use maud::{Html, html};
use tokio::time::{Instant, sleep, timeout};

use super::group::Group;
use super::reading;
use crate::pages::confirmation;
use crate::reply::{ConsoleResult, Problem};
use crate::view::{Tone, text, widgets};
use crate::visit::Visit;
use kavka_concepts::TopicPartition;
use kavka_tools::groups::Kind;

/// A little longer than the default of `auto.commit.interval.ms`.
const WATCH_TIME: Duration = Duration::from_secs(6);
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

/// For a preview. A group gets its protocol type from its first member.
pub(super) fn warning(group: &Group) -> Html {
    let has_had_no_member = group
        .description
        .as_ref()
        .is_ok_and(|it| it.protocol_type.is_empty());
    html! {
        @if group.kind == Kind::Consumer && has_had_no_member {
            (widgets::notice(Tone::Warn, html! {
                strong { "Its consumers may still run." } " This group has had no members, so they may use "
                code { "assign()" } ". Stop them first, or their next commit undoes this change."
            }))
        }
    }
}

pub(super) fn require_unchanged(visit: &Visit, fingerprint: u64) -> ConsoleResult<()> {
    confirmation::require_unchanged(&visit.form, fingerprint).map_err(|problem| {
        Problem::invalid(format!(
            "{problem} If the offsets keep moving, a consumer that uses assign() still runs. Stop it first."
        ))
    })
}

/// Returns a warning if the `offsets` that were just committed are overwritten. An idle consumer commits the
/// same offset again and again, so nothing gives it away before the reset.
pub(super) async fn watch(visit: &Visit, group: &Group, offsets: &[(TopicPartition, i64)]) -> Option<String> {
    if group.kind != Kind::Consumer {
        return None;
    }
    let end = Instant::now() + WATCH_TIME;
    while Instant::now() < end {
        sleep(WATCH_INTERVAL).await;
        let now = match timeout(WATCH_TIME, reading::named(visit)).await {
            Ok(Ok(now)) if now.positions.is_ok() => now,
            _ => return Some("But it could not be checked whether a consumer has undone that.".to_owned()),
        };
        // Members that join now begin at the new offsets, and are right to move them.
        if !now.members().is_empty() {
            return None;
        }
        for (partition, offset) in offsets {
            if let Some(found) = now.offset(partition).filter(|found| found != offset) {
                return Some(format!(
                    "But {partition} is at offset {} already, instead of {}. A consumer that uses assign() \
                     still commits. Stop it, and reset again.",
                    text::number(found),
                    text::number(offset)
                ));
            }
        }
    }
    None
}
