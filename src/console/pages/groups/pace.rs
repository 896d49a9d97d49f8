//! How fast a group's partitions are written and read, and when the group will have caught up. Pure.

use maud::{Markup, html};

use super::group::Lag;
use crate::console::history::Point;
use crate::console::view::text;

/// Consumers commit only every few seconds, so the rates are averages over up to this time.
const WINDOW_MS: i64 = 60_000;
/// For the same reason, a group that reads all at once still seems to be a few seconds behind.
const KEEPING_UP_SECONDS: f64 = 10.0;
/// Kafka Streams commits every 30 seconds.
const COMMIT_INTERVAL_MS_MAX: i64 = 45_000;

/// The rates are records in a second.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Pace {
    written: f64,
    read: f64,
    span_ms: i64,
}

impl Pace {
    /// Both series count records, and were sampled together. Samples from before a count has shrunk, as after
    /// a reset, are left out. It is `None` until two are left.
    pub(super) fn of(written: &[Point], read: &[Point]) -> Option<Self> {
        let mut samples = written.iter().rev().zip(read.iter().rev());
        let last = samples.next()?;
        let mut first = last;
        for earlier in samples {
            let has_shrunk = earlier.0.1 > first.0.1 || earlier.1.1 > first.1.1;
            if has_shrunk || (first != last && last.0.0 - earlier.0.0 > WINDOW_MS) {
                break;
            }
            first = earlier;
        }
        let span_ms = last.0.0 - first.0.0;
        let rate = |first: &Point, last: &Point| (last.1 - first.1) * 1000.0 / span_ms as f64;
        (span_ms > 0).then(|| Self {
            written: rate(first.0, last.0),
            read: rate(first.1, last.1),
            span_ms,
        })
    }

    /// A short answer to when the lag will be gone, and its reason. It is about the sum of the partitions.
    fn outlook(self, lag: i64, has_members: bool) -> (String, String) {
        let gain = self.read - self.written;
        let (answer, reason) = if lag as f64 <= self.read * KEEPING_UP_SECONDS {
            ("Keeps up", "its total lag is a few seconds of reading".to_owned())
        } else if self.read == 0.0 && has_members && self.span_ms < COMMIT_INTERVAL_MS_MAX {
            (
                "Not known yet",
                "its members have not committed in this time".to_owned(),
            )
        } else if gain > 0.0 {
            let time = text::duration((lag as f64 / gain * 1000.0) as i64);
            return (
                format!("Catches up in {time}"),
                format!("it gains {}", per_second(gain)),
            );
        } else if gain < 0.0 {
            ("Falls behind", format!("by {}", per_second(-gain)))
        } else if self.read > 0.0 {
            ("Stays behind", "it reads only as much as is written".to_owned())
        } else {
            ("Stands still", "its offsets do not move".to_owned())
        };
        (answer.to_owned(), reason)
    }
}

fn per_second(records: f64) -> String {
    format!("{}/s", text::amount(records))
}

pub(super) fn figures(
    pace: Option<Pace>,
    whole: &Lag,
    has_members: bool,
) -> Vec<(&'static str, Markup, Markup)> {
    let lag = whole.records.filter(|_| whole.unknown == 0);
    let remark = match (pace, lag) {
        (Some(pace), _) => format!("records, over the last {}", text::duration(pace.span_ms)),
        (None, Some(_)) => "known at the next refresh".to_owned(),
        (None, None) => "known once the lag is".to_owned(),
    };
    let rate = |name, rate: Option<f64>| (name, text::or_unknown(rate.map(per_second)), html! { (remark) });
    let (answer, reason) = match (pace, lag) {
        _ if whole.unstarted > 0 => (
            text::unknown(),
            format!(
                "it has no offset in {}",
                text::counted(whole.unstarted, "partition")
            ),
        ),
        (_, Some(0)) => (html! { "Caught up" }, "nothing is left to read".to_owned()),
        (Some(pace), Some(lag)) => {
            let (answer, reason) = pace.outlook(lag, has_members);
            (html! { (answer) }, reason)
        }
        _ => (text::unknown(), remark.clone()),
    };
    vec![
        rate("Written", pace.map(|pace| pace.written)),
        rate("Read", pace.map(|pace| pace.read)),
        ("Outlook", answer, html! { (reason) }),
    ]
}

#[cfg(test)]
#[path = "pace_test.rs"]
mod pace_test;
