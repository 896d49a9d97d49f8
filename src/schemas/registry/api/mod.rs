//! What a request of the REST API means, given the state. Pure.
//!
//! ```text
//! call       a request, taken apart, and what its sender may do
//! reads      the answers that change nothing, with `views` for their JSON
//! changes    registers and deletes versions
//! contracts  the metadata and the rules that a new version gets
//! deeds      what the audit trail gets of a change
//! scopes     the config and the mode of a subject or a context
//! schemas    resolves references, finds the same schema again, and checks compatibility
//! ```
//!
//! A request yields an [`Outcome`]: the records to append to the topic of the schemas, and the response. The
//! response may be sent only once those records are in the topic, with no other change before them.

mod call;
mod changes;
mod contracts;
mod deeds;
mod reads;
mod schemas;
mod scopes;
mod views;

use axum::http::Method;
use bytes::Bytes;
use serde_json::{Value, json};

use super::error::{Code, RegistryError, RegistryResult};
use super::records::StoreRecord;
use super::state::State;
pub(super) use call::Call;
pub(crate) use call::Caller;
pub use call::Permissions;
pub(crate) use scopes::Defaults;
pub use scopes::Level;

#[derive(Debug, Clone)]
pub struct ApiRequest {
    pub method: Method,
    /// The path and the query, as they are sent.
    pub target: String,
    pub body: Bytes,
    /// True if another instance has passed it on.
    pub is_forwarded: bool,
}

#[derive(Debug, Clone)]
pub struct ApiResponse {
    pub status: u16,
    pub body: Bytes,
}

impl From<RegistryError> for ApiResponse {
    fn from(error: RegistryError) -> Self {
        let body = json!({ "error_code": error.code as u16, "message": error.message });
        Self {
            status: error.code.status(),
            body: body.to_string().into(),
        }
    }
}

#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) records: Vec<StoreRecord>,
    pub(super) response: ApiResponse,
}

impl Outcome {
    fn of_text(text: String) -> Self {
        let status = if text.is_empty() { 204 } else { 200 };
        Self {
            records: Vec::new(),
            response: ApiResponse {
                status,
                body: text.into(),
            },
        }
    }

    /// An answer that is to be sent after `records` have been written.
    fn after(records: Vec<StoreRecord>, answer: Value) -> Self {
        Self {
            records,
            ..answer.into()
        }
    }
}

impl From<Value> for Outcome {
    fn from(answer: Value) -> Self {
        Self::of_text(answer.to_string())
    }
}

/// Computes the outcome of one call from one state. The modules above add the methods to which `decide`
/// routes it. Among them, `aliased` returns the named subject, or the one for which its config makes it an
/// alias.
#[derive(Clone, Copy)]
pub(super) struct Decider<'a> {
    pub(super) state: &'a State,
    pub(super) defaults: &'a Defaults,
    pub(super) call: &'a Call,
}

impl Decider<'_> {
    pub(super) fn decide(self) -> RegistryResult<Outcome> {
        let segments = Vec::from_iter(self.call.segments.iter().map(String::as_str));
        match (self.call.method.as_str(), segments.as_slice()) {
            ("GET", []) => Ok(json!({}).into()),
            ("GET", ["v1", "metadata", "version"]) => {
                Ok(json!({ "version": env!("CARGO_PKG_VERSION"), "commitId": "unknown" }).into())
            }
            ("GET", ["contexts"]) => self.list_contexts(),
            ("DELETE", ["contexts", name]) => self.delete_context(name),
            ("GET", ["schemas"]) => self.list_schemas(),
            ("GET", ["schemas", "types"]) => Ok(json!(["JSON", "PROTOBUF", "AVRO"]).into()),
            ("GET", ["schemas", "ids", id, rest @ ..]) => self.read_id(id, rest),
            ("GET", ["schemas", "guids", guid, rest @ ..]) => self.read_guid(guid, rest),
            ("GET", ["subjects"]) => self.list_subjects(),
            ("POST", ["subjects", name]) => self.look_up(&self.aliased(name)?),
            ("DELETE", ["subjects", name]) => self.delete_subject(&self.call.subject(name)?),
            ("GET", ["subjects", name, "metadata"]) => self.find_by_metadata(&self.aliased(name)?),
            ("GET", ["subjects", name, "versions"]) => self.list_versions(&self.aliased(name)?),
            ("POST", ["subjects", name, "versions"]) => self.register(&self.aliased(name)?),
            ("GET", ["subjects", name, "versions", number, rest @ ..]) => {
                self.read_version(&self.aliased(name)?, number, rest)
            }
            ("DELETE", ["subjects", name, "versions", number]) => {
                self.delete_version(&self.call.subject(name)?, number)
            }
            ("POST", ["compatibility", "subjects", name, "versions", number @ ..]) if number.len() <= 1 => {
                self.test_compatibility(&self.aliased(name)?, number.first().copied())
            }
            (method, [setting @ ("config" | "mode"), name @ ..]) if name.len() <= 1 => {
                // Without a name, the setting is that of the whole context.
                let scope = self.call.scope(name.first().unwrap_or(&""))?;
                match (method, *setting) {
                    ("GET", "config") => self.read_config(&scope),
                    ("PUT", "config") => self.set_config(&scope),
                    ("DELETE", "config") => self.delete_config(&scope),
                    ("GET", "mode") => self.read_mode(&scope),
                    ("PUT", "mode") => self.set_mode(&scope),
                    ("DELETE", "mode") => self.delete_mode(&scope),
                    _ => Err(unserved(&segments)),
                }
            }
            _ => Err(unserved(&segments)),
        }
    }
}

impl Call {
    /// True for the one request whose answer the brokers have, and not the state.
    pub(super) fn asks_for_cluster(&self) -> bool {
        self.method == Method::GET && self.segments == ["v1", "metadata", "id"]
    }

    /// True for the look-ups that parse nothing and read one entry, so that they need no thread of their own.
    pub(super) fn is_quick(&self) -> bool {
        let segments = Vec::from_iter(self.segments.iter().map(String::as_str));
        let reads_one = matches!(
            segments.as_slice(),
            [] | ["config" | "mode", ..] | ["schemas", "ids", _] | ["subjects", _, "versions", _]
        );
        // A schema may have to be parsed to be shown in another `format`.
        self.method == Method::GET && reads_one && self.parameter("format").is_none()
    }
}

/// The error for a request that no route has taken. Its path may exist for another method.
fn unserved(segments: &[&str]) -> RegistryError {
    match segments {
        []
        | ["config" | "contexts" | "mode" | "schemas" | "subjects"]
        | ["config" | "contexts" | "mode" | "subjects", _]
        | ["schemas", "types"]
        | ["schemas", "ids" | "guids", _]
        | ["schemas", "ids", _, "schema" | "subjects" | "versions"]
        | ["schemas", "guids", _, "ids"]
        | ["subjects", _, "metadata" | "versions"]
        | ["subjects", _, "versions", _]
        | ["subjects", _, "versions", _, "schema" | "referencedby"]
        | ["compatibility", "subjects", _, "versions"]
        | ["compatibility", "subjects", _, "versions", _]
        | ["v1", "metadata", "id" | "version"] => Code::WrongMethod.because("HTTP 405 Method Not Allowed"),
        _ => no_such_route(),
    }
}

/// Newer serializers ask for `/associations`, and take this answer to mean that they should go on without.
fn no_such_route() -> RegistryError {
    Code::NoSuchRoute.because("HTTP 404 Not Found. This registry has no exporters, associations or keys.")
}

#[cfg(test)]
mod api_test;
