//! Lets one change of a share group's state run at a time.
//!
//! Without this, a deletion that is still on its way could remove the state that a new member has just had
//! initialized, and the group would list state that does not exist.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::group::owned;
use kavka_protocol::StrBytes;

/// Has an entry for each group whose claim is held. Its channel closes when the claim is dropped.
#[derive(Default, Clone)]
pub(crate) struct StateClaims(Arc<Mutex<HashMap<StrBytes, watch::Receiver<()>>>>);

/// Dropping it lets the next change begin.
pub(crate) struct StateClaim {
    claims: StateClaims,
    group_id: StrBytes,
    _held: watch::Sender<()>,
}

impl Drop for StateClaim {
    fn drop(&mut self) {
        self.claims.0.lock().remove(&self.group_id);
    }
}

impl StateClaims {
    /// Returns `None` while another change is running.
    pub fn try_claim(&self, group_id: &StrBytes) -> Option<StateClaim> {
        let mut running = self.0.lock();
        if running.contains_key(group_id) {
            return None;
        }
        let group_id = owned(group_id);
        let (held, receiver) = watch::channel(());
        running.insert(group_id.clone(), receiver);
        Some(StateClaim {
            claims: self.clone(),
            group_id,
            _held: held,
        })
    }

    /// Waits for the end of the change that is running now.
    pub async fn released(&self, group_id: &StrBytes) {
        let running = self.0.lock().get(group_id).cloned();
        if let Some(mut running) = running {
            // Nothing is ever sent, so this returns when the claim is dropped.
            let _ = running.changed().await;
        }
    }

    pub async fn claim(&self, group_id: &StrBytes) -> StateClaim {
        loop {
            match self.try_claim(group_id) {
                Some(claim) => return claim,
                None => self.released(group_id).await,
            }
        }
    }
}
