//! How fast a group's partitions are written and read, and when the group will have caught up. Pure.

use maud::{Html, html};

use crate::history::Point;
use crate::view::text;
use kavka_cluster_client::admin::lag::GroupLag;
use kavka_health::groups::Progress;
use kavka_health::groups::pace::{Outlook, Pace};

/// Consumers commit only every few seconds, so the rates are averages over up to this time.
const WINDOW_MS: i64 = 60_000;

/// The counts of records at one time.
#[derive(Clone, Copy, PartialEq)]
struct PaceSample {
    time_ms: i64,
    written: f64,
    read: f64,
}

/// Both series count records, and were sampled together. Samples from before a count has shrunk, as after
/// a reset, are left out. Returns `None` unless two are left.
pub(super) fn of(written: &[Point], read: &[Point]) -> Option<Pace> {
    let pairs = written.iter().rev().zip(read.iter().rev());
    let mut newest_first = pairs.map(|(&(time_ms, written), &(_, read))| PaceSample {
        time_ms,
        written,
        read,
    });
    let last = newest_first.next()?;
    let mut first = last;
    for earlier in newest_first {
        let has_shrunk = earlier.written > first.written || earlier.read > first.read;
        // A rate needs two samples, so the second one is taken however old it is.
        let has_two = first != last;
        let is_too_old = last.time_ms - earlier.time_ms > WINDOW_MS;
        if has_shrunk || (has_two && is_too_old) {
            break;
        }
        first = earlier;
    }
    let span_ms = last.time_ms - first.time_ms;
    let rate = |records: f64| records * 1000.0 / span_ms as f64;
    (span_ms > 0).then(|| Pace {
        written: rate(last.written - first.written),
        read: rate(last.read - first.read),
        span_ms,
    })
}

/// A short answer to when the lag will be gone, and its reason.
fn outlook(pace: Pace, lag: i64) -> (String, String) {
    let gain = pace.read - pace.written;
    let (answer, reason) = match pace.outlook(lag) {
        Outlook::KeepsUp => ("Keeps up", "its total lag is a few seconds of reading"),
        Outlook::SmallLag => (
            "Not known yet",
            "its lag is small, but it reads less than is written",
        ),
        Outlook::NoCommitYet => ("Not known yet", "its members have not committed in this time"),
        Outlook::CatchesUp { in_ms } => {
            let answer = format!("Catches up in {}", text::duration(in_ms));
            return (answer, format!("it gains {}", per_second(gain)));
        }
        Outlook::FallsBehind => return ("Falls behind".to_owned(), format!("by {}", per_second(-gain))),
        Outlook::StaysBehind => ("Stays behind", "it reads only as much as is written"),
        Outlook::StandsStill => ("Stands still", "its offsets do not move"),
    };
    (answer.to_owned(), reason.to_owned())
}

fn per_second(records: f64) -> String {
    format!("{}/s", text::amount(records))
}

/// The figures "Written", "Read" and "Outlook", each as its name, its value and a remark.
pub(super) fn figures(
    pace: Option<Pace>,
    group: &GroupLag,
    progress: Progress,
) -> Vec<(&'static str, Html, Html)> {
    // A sum that lacks partitions that could not be read allows no outlook.
    let is_whole = !group.is_partial && group.partitions_without_end == 0 && !group.positions.is_empty();
    let remark = match pace {
        Some(pace) => format!("records, over the last {}", text::duration(pace.span_ms)),
        None if is_whole => "known at the next refresh".to_owned(),
        None => "known once the lag is".to_owned(),
    };
    let rate = |name, rate: Option<f64>| (name, text::or_unknown(rate.map(per_second)), html! { (remark) });
    let written = rate("Written", pace.map(|pace| pace.written));
    // Its offsets may still move, but a reset would look like reading.
    if group.description.is_some() && group.members().is_empty() {
        let unknown = |name| (name, text::unknown(), html! { "it has no members" });
        return vec![written, unknown("Read"), unknown("Outlook")];
    }
    let (answer, reason) = if !group.uncommitted.is_empty() {
        let partitions = text::counted(group.uncommitted.len(), "partition");
        (text::unknown(), format!("it has no offset in {partitions}"))
    } else if progress == Progress::CaughtUp {
        (html! { "Caught up" }, "nothing is left to read".to_owned())
    } else if let Some(pace) = pace.filter(|_| is_whole) {
        let (answer, reason) = outlook(pace, group.lag);
        (html! { (answer) }, reason)
    } else {
        (text::unknown(), remark.clone())
    };
    vec![
        written,
        rate("Read", pace.map(|pace| pace.read)),
        ("Outlook", answer, html! { (reason) }),
    ]
}

#[cfg(test)]
#[path = "pace_test.rs"]
mod pace_test;
