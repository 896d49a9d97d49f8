//! Notices the listeners at which clients ask for metadata, but never produce or consume.
//!
//! That is all that a broker sees of an advertised address that leads nowhere.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use kavka_protocol::ApiKey;

const QUESTIONS_MIN: u32 = 3;

/// For each listener, how often it was asked for metadata, or `None` once a client has worked there.
#[derive(Default)]
pub struct ListenerUse(Mutex<BTreeMap<Arc<str>, Option<u32>>>);

impl ListenerUse {
    /// Returns true if the client has worked. Its later requests need not be noted.
    pub(crate) fn note(&self, listener: &Arc<str>, key: ApiKey) -> bool {
        use ApiKey::*;
        match key {
            Metadata => {
                if let Some(questions) = self.0.lock().entry(listener.clone()).or_insert(Some(0)) {
                    *questions = questions.saturating_add(1);
                }
                false
            }
            Produce | Fetch | ShareFetch | ListOffsets | JoinGroup | ConsumerGroupHeartbeat | OffsetFetch => {
                self.0.lock().insert(listener.clone(), None);
                true
            }
            _ => false,
        }
    }

    pub(crate) fn is_only_asked(&self, listener: &str) -> bool {
        self.0.lock().get(listener).copied().flatten() >= Some(QUESTIONS_MIN)
    }
}
