//! Describes the sender and the deadline of a controller request.

use std::sync::Arc;

use kavka_io::clock::MonotonicMs;
use kavka_protocol::ApiError;
use kavka_quota::MutationQuota;

#[derive(Debug, Clone)]
pub struct ControllerContext {
    pub api_version: i16,
    pub mutation_quota: Option<Arc<MutationQuota>>,
    /// The client's principal, even if a broker forwarded the request.
    pub principal: Arc<str>,
    /// A request that is still queued at this monotonic time fails with REQUEST_TIMED_OUT.
    pub deadline_ms: Option<MonotonicMs>,
}

impl ControllerContext {
    /// The context of a request that this node makes itself.
    pub fn internal() -> Self {
        Self {
            api_version: i16::MAX,
            mutation_quota: None,
            principal: Arc::from("User:ANONYMOUS"),
            deadline_ms: None,
        }
    }

    /// Counts created or deleted partitions against the client's quota. Fails if the client must wait first.
    pub(crate) fn charge_partitions(&self, count: usize) -> Result<(), ApiError> {
        self.mutation_quota
            .as_ref()
            .map_or(Ok(()), |quota| quota.record(count))
    }

    /// Kafka ignores the timeout of some requests.
    pub fn without_deadline(self) -> Self {
        Self {
            deadline_ms: None,
            ..self
        }
    }
}
