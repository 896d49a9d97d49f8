//! Keeps the counts of the refusals of a node.

use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;

use kavka_concepts::node_report::TroubleKind;
use kavka_concepts::refusals::{Example, Refusal, RefusalCounts, RefusalKind, Subject, bounded};
use kavka_concepts::trouble_list::TroubleList;
use kavka_io::clock::Clock;

pub struct Refusals {
    counts: Mutex<RefusalCounts>,
    clock: Arc<dyn Clock>,
}

impl Refusals {
    pub fn new(clock: Arc<dyn Clock>) -> Arc<Self> {
        let counts = Mutex::default();
        Arc::new(Self { counts, clock })
    }

    pub(crate) fn add(&self, refusal: Refusal, example: Example, throttle_ms: u32) {
        let mut counts = self.counts.lock();
        counts.add(refusal, example, throttle_ms, self.clock.monotonic_ms());
    }

    /// `reason` must not name a user who is unknown.
    pub fn count_connection(&self, listener: &str, address: IpAddr, reason: &str) {
        let listener = listener.to_owned();
        let refusal = Refusal {
            kind: RefusalKind::Connection { listener },
            user: None,
            subject: Some(Subject::Reason(bounded(reason))),
        };
        let example = Example {
            client_id: String::new(),
            address: address.to_string(),
            message: Some(bounded(reason)),
        };
        self.add(refusal, example, 0);
    }

    pub(crate) fn add_troubles(&self, list: &mut TroubleList) {
        for (refusal, since_ms, times, latest) in self.counts.lock().repeated(list.monotonic_ms) {
            let (refusal, latest) = (refusal.clone(), latest.clone());
            list.add(
                Some(since_ms),
                TroubleKind::Refused {
                    refusal,
                    times,
                    latest,
                },
            );
        }
    }
}

/// Who has sent a request.
#[derive(Default)]
pub(crate) struct Sender {
    pub user: String,
    pub example: Example,
    /// False for the diagnosis, which must not find itself, for self-healing, which reports its own failures,
    /// and for a forwarded request, which its broker counts.
    pub is_counted: bool,
    pub is_node: bool,
}
