//! Carries what a share fetch has acquired from its handler to the connection that writes the answer.

use std::sync::Arc;

use parking_lot::Mutex;

use kavka_share::Delivery;

/// Clones share the deliveries. If the last clone is dropped before `confirm`, their records become available
/// again, as if they had never been fetched.
#[derive(Clone, Default)]
pub struct UnsentDeliveries(Arc<Mutex<Vec<Delivery>>>);

impl UnsentDeliveries {
    pub(super) fn add(&self, deliveries: impl Iterator<Item = Delivery>) {
        self.0.lock().extend(deliveries);
    }

    pub fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// The connection has written the response.
    pub fn confirm(&self) {
        self.0.lock().drain(..).for_each(Delivery::count_as_sent);
    }
}
