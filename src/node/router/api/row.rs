//! Defines a row of the router table: one API with its versions, its listeners and the functions that serve
//! it.

use std::pin::Pin;

use bytes::Bytes;

use super::context::{ListenerScope, RequestContext};
use super::reply::{Answer, ResponseFrame};
use super::request_error::RequestError;
use kavka_protocol::messages::api_versions_response::ApiVersion;
use kavka_protocol::{ApiError, ApiKey};

pub type Handling<'a> = Pin<Box<dyn Future<Output = Result<Answer, RequestError>> + Send + 'a>>;

/// Decodes a body, runs the handler and encodes its response.
pub type Handler = for<'a> fn(&'a RequestContext, Bytes) -> Handling<'a>;

/// Decodes a body and drops it, for fuzzers and tests.
pub type Check = fn(ApiKey, i16, Bytes) -> Result<(), RequestError>;

/// Decodes a body and encodes the response for an error, without running the handler.
pub type Refuse = fn(&RequestContext, Bytes, &ApiError) -> Result<ResponseFrame, RequestError>;

pub struct ApiRow {
    pub key: ApiKey,
    pub min_version: i16,
    pub max_version: i16,
    /// Produce is advertised from version 0, because old librdkafka does not compress otherwise (KIP-896).
    pub advertised_min_version: i16,
    pub(crate) on_broker: bool,
    pub(crate) on_controller: bool,
    pub handler: Handler,
    pub check: Check,
    pub refuse: Refuse,
}

impl ApiRow {
    pub(crate) fn serves(&self, version: i16) -> bool {
        self.min_version <= version && version <= self.max_version
    }

    pub fn is_on(&self, scope: ListenerScope) -> bool {
        match scope {
            ListenerScope::Broker => self.on_broker,
            ListenerScope::Controller => self.on_controller,
        }
    }

    /// The entry of this row in an ApiVersions response.
    pub(super) fn advertised(&self) -> ApiVersion {
        ApiVersion::default()
            .with_api_key(self.key.code())
            .with_min_version(self.advertised_min_version)
            .with_max_version(self.max_version)
    }
}
