//! Asks a node how it stands in the cluster, for `kavka health`. Pure.
//!
//! Kafka's requests do not say which node answers them, and ACLs hide topics and the quorum from a probe. So
//! the question and the answer are a tagged field of ApiVersions, which Apache Kafka ignores. The answer is
//! empty if all is well, or else a reason in UTF-8 that names no topic.

use kavka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use kavka_protocol::private_tags::HEALTH_TAG;

// The question is one byte with these flags.
const READY: u8 = 1;
const ALL_ROLES: u8 = 2;

#[derive(Debug, Clone, Copy, Default)]
pub struct HealthQuestion {
    /// The node must also have caught up, so that a rolling restart may stop the next one.
    pub must_be_ready: bool,
    /// The node must be well both as a broker and as a controller, if it is both. With neither flag, only the
    /// role of the listener that is asked counts.
    pub covers_all_roles: bool,
}

impl HealthQuestion {
    pub fn add_to(self, mut request: ApiVersionsRequest) -> ApiVersionsRequest {
        let flags = u8::from(self.must_be_ready) * READY + u8::from(self.covers_all_roles) * ALL_ROLES;
        request
            .unknown_tagged_fields
            .insert(HEALTH_TAG, vec![flags].into());
        request
    }

    pub fn in_request(request: &ApiVersionsRequest) -> Option<Self> {
        let flags = request.unknown_tagged_fields.get(&HEALTH_TAG)?.first()?;
        Some(Self {
            must_be_ready: flags & READY != 0,
            covers_all_roles: flags & ALL_ROLES != 0,
        })
    }

    /// Returns `None` if the node does not know the question.
    pub fn answer_in(response: &ApiVersionsResponse) -> Option<Result<(), String>> {
        Some(match &**response.unknown_tagged_fields.get(&HEALTH_TAG)? {
            [] => Ok(()),
            reason => Err(String::from_utf8_lossy(reason).into_owned()),
        })
    }
}
