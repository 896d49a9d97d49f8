//! Tells the user why a client has been waiting or retrying for more than five seconds.
//!
//! Whatever retries notes each failure here. A cause is reported once, when it has lasted long enough. So a
//! loop need not count its own failures, and loops that fail for the same reason share one report.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use kavka_client::Address;
use kavka_protocol::ApiKey;

pub(super) const SLOW: Duration = Duration::from_secs(5);
/// A cause that is not yet reported is forgotten if no attempt fails with it for this long. The pauses
/// between retries are shorter.
const CALM: Duration = Duration::from_secs(3);
/// The same for a cause that was reported. If it returns later, it is reported again.
const MEMORY: Duration = Duration::from_secs(60);
/// A broker that fails a thousand partitions must not fill the screen.
const CAUSES_MAX: usize = 10;
/// The likely reason why a request that needs the active controller gets no answer.
pub const NO_QUORUM_ADVICE: &str =
    "The quorum may have no leader, as when half of its voters are down. `kavka status` says more.";

/// Clones share what they have reported.
#[derive(Debug, Clone)]
pub struct DelayReporter {
    report: fn(&str),
    causes: Arc<Mutex<Vec<Cause>>>,
}

#[derive(Debug)]
struct Cause {
    text: String,
    since: Instant,
    last_seen: Instant,
    is_reported: bool,
}

/// Dropping it says that the answer has come.
pub(super) struct SilenceWatch(AbortHandle);

impl Drop for SilenceWatch {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl DelayReporter {
    pub fn new(report: fn(&str)) -> Self {
        Self {
            report,
            causes: Arc::default(),
        }
    }

    /// Notes that attempts have been failing for `waited`, and why the latest one has.
    pub(super) fn note(&self, waited: Duration, cause: &str) {
        let must_report = add_failure(&mut self.causes.lock(), Instant::now(), waited, cause);
        if must_report {
            (self.report)(cause);
        }
    }

    /// Reports the node as silent unless the result is dropped within `SLOW`, because the attempt itself
    /// fails only after `request.timeout.ms`. `api` is the awaited request, or `None` while connecting.
    pub(super) fn watch(&self, address: &Address, api: Option<ApiKey>) -> SilenceWatch {
        let (reporter, address) = (self.clone(), address.clone());
        let task = tokio::spawn(async move {
            tokio::time::sleep(SLOW).await;
            reporter.note(SLOW, &silence(&address, api));
        });
        SilenceWatch(task.abort_handle())
    }
}

fn silence(address: &Address, api: Option<ApiKey>) -> String {
    match api {
        None => format!("{address} does not answer."),
        Some(ApiKey::JoinGroup | ApiKey::SyncGroup) => {
            "the group is rebalancing, and waits for its other members.".to_owned()
        }
        Some(api) if api.is_forwardable() => format!("{address} does not answer {api:?}. {NO_QUORUM_ADVICE}"),
        Some(api) => format!("{address} does not answer {api:?}."),
    }
}

/// Adds a failure to `causes`. Returns true if its cause is to be reported now.
fn add_failure(causes: &mut Vec<Cause>, now: Instant, waited: Duration, text: &str) -> bool {
    let began = now.checked_sub(waited).unwrap_or(now);
    // The quiet time of a cause ends at `began`, not at `now`, so one long attempt does not count as quiet.
    causes.retain(|cause| {
        let kept_for = if cause.is_reported { MEMORY } else { CALM };
        began <= cause.last_seen + kept_for
    });
    if causes.len() < CAUSES_MAX && causes.iter().all(|cause| cause.text != text) {
        causes.push(Cause {
            text: text.to_owned(),
            since: began,
            last_seen: now,
            is_reported: false,
        });
    }
    let Some(cause) = causes.iter_mut().find(|cause| cause.text == text) else {
        return false;
    };
    (cause.since, cause.last_seen) = (cause.since.min(began), now);
    let must_report = now >= cause.since + SLOW && !cause.is_reported;
    cause.is_reported |= must_report;
    must_report
}

#[cfg(test)]
mod delays_test {
    use super::*;

    /// The seconds at which a cause is reported that comes up at each of `seconds`.
    fn reports(seconds: impl IntoIterator<Item = u64>, waited: Duration) -> Vec<u64> {
        let (mut causes, start) = (Vec::new(), Instant::now() + MEMORY);
        let is_reported =
            |second: &u64| add_failure(&mut causes, start + Duration::from_secs(*second), waited, "down");
        seconds.into_iter().filter(is_reported).collect()
    }

    #[test]
    fn only_a_cause_that_lasts_is_reported_and_only_once() {
        assert_eq!(reports(0..200, Duration::ZERO), [5]);
        assert_eq!(reports([0, 1, 2, 10, 11, 20], Duration::ZERO), [0_u64; 0]);
        assert_eq!(reports((0..9).chain(100..109), Duration::ZERO), [5, 105]);
        assert_eq!(reports([30, 60, 90], Duration::from_secs(30)), [30]);
    }

    #[test]
    fn the_number_of_reports_has_a_bound() {
        let (mut causes, now) = (Vec::new(), Instant::now() + MEMORY);
        let reported = (0..100).filter(|number| add_failure(&mut causes, now, SLOW, &format!("{number}")));
        assert_eq!(reported.count(), CAUSES_MAX);
    }
}
