//! How fast a group's partitions are written and read, and when the group will have caught up. Pure.

use maud::{Markup, html};

use super::group::Lag;
use crate::history::Point;
use crate::view::text;

/// Consumers commit only every few seconds, so the rates are averages over up to this time.
const WINDOW_MS: i64 = 60_000;
/// A group keeps up if it reads its lag within this time. Even a group that reads each record as it arrives
/// has some lag, because it commits only every few seconds.
const KEEPING_UP_SECONDS: f64 = 10.0;
/// It must also read this share of what is written. A partition that has just got stuck has little lag yet,
/// and shows only in the rates.
const KEEPING_UP_SHARE: f64 = 0.9;
/// Members that have not committed for this long count as standing still. Kafka Streams commits only every
/// 30 seconds.
const COMMIT_INTERVAL_MS_MAX: i64 = 45_000;

/// The rates are records in a second.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Pace {
    written: f64,
    read: f64,
    span_ms: i64,
}

/// The counts of records at one time.
#[derive(Clone, Copy, PartialEq)]
struct PaceSample {
    time_ms: i64,
    written: f64,
    read: f64,
}

impl Pace {
    /// Both series count records, and were sampled together. Samples from before a count has shrunk, as after
    /// a reset, are left out. Returns `None` unless two are left.
    pub(super) fn of(written: &[Point], read: &[Point]) -> Option<Self> {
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
        (span_ms > 0).then(|| Self {
            written: rate(last.written - first.written),
            read: rate(last.read - first.read),
            span_ms,
        })
    }

    /// A short answer to when the lag will be gone, and its reason. It is about the sum of the partitions.
    fn outlook(self, lag: i64, has_members: bool) -> (String, String) {
        let gain = self.read - self.written;
        let is_lag_small = lag as f64 <= self.read * KEEPING_UP_SECONDS;
        let (answer, reason) = if is_lag_small && self.read >= self.written * KEEPING_UP_SHARE {
            ("Keeps up", "its total lag is a few seconds of reading".to_owned())
        } else if is_lag_small {
            // A commit that is due would give the same rates, so it is too early to say that it falls behind.
            (
                "Not known yet",
                "its lag is small, but it reads less than is written".to_owned(),
            )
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

/// The figures "Written", "Read" and "Outlook", each as its name, its value and a remark. `whole` is the lag
/// of all the group's partitions.
pub(super) fn figures(
    pace: Option<Pace>,
    whole: &Lag,
    has_members: bool,
) -> Vec<(&'static str, Markup, Markup)> {
    // A sum that lacks partitions that could not be read allows no outlook.
    let lag = if whole.unknown == 0 { whole.records } else { None };
    let remark = match (pace, lag) {
        (Some(pace), _) => format!("records, over the last {}", text::duration(pace.span_ms)),
        (None, Some(_)) => "known at the next refresh".to_owned(),
        (None, None) => "known once the lag is".to_owned(),
    };
    let rate = |name, rate: Option<f64>| (name, text::or_unknown(rate.map(per_second)), html! { (remark) });
    let (answer, reason) = if whole.unstarted > 0 {
        let partitions = text::counted(whole.unstarted, "partition");
        (text::unknown(), format!("it has no offset in {partitions}"))
    } else if lag == Some(0) {
        (html! { "Caught up" }, "nothing is left to read".to_owned())
    } else if let (Some(pace), Some(lag)) = (pace, lag) {
        let (answer, reason) = pace.outlook(lag, has_members);
        (html! { (answer) }, reason)
    } else {
        (text::unknown(), remark.clone())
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
