//! A request, taken apart, and what its sender may do. Pure.

use std::sync::Arc;

use axum::http::Method;
use bytes::Bytes;
use percent_encoding::percent_decode_str;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use super::ApiRequest;
use crate::error::{Code, RegistryResult};
use crate::json;
use crate::subject::{self, DEFAULT_CONTEXT};
use kavka_security::acl::AclOperation;

const SUBJECT_BYTES_MAX: usize = 1000;
/// The longest text that is parsed into a tree of JSON, which can take eighty times as much memory.
const TREE_BYTES_MAX: usize = 64 * 1024;
/// A `subjectPrefix` that begins so applies to all contexts.
const ANY_CONTEXT: &str = ":*:";

pub trait Permissions: Send + Sync {
    /// Without a topic, the question is about the cluster.
    fn allow(&self, operation: AclOperation, topic: Option<&str>) -> bool;
}

/// The sender of a request. `None` is a sender who may do everything.
pub type Caller = Option<Arc<dyn Permissions>>;

pub(crate) struct Call {
    pub(super) method: Method,
    /// The path without `/contexts/NAME` in front. It is split before it is decoded, as a subject may have a
    /// slash.
    pub(super) segments: Vec<String>,
    /// The context of the subjects that do not name their own. It is the default one, unless the path begins
    /// with `/contexts/NAME`.
    pub(super) context: String,
    path_names_context: bool,
    parameters: Vec<(String, String)>,
    body: Bytes,
    caller: Caller,
}

impl Call {
    pub(crate) fn new(request: &ApiRequest, caller: Caller) -> RegistryResult<Self> {
        let (path, query) = request.target.split_once('?').unwrap_or((&request.target, ""));
        let decode = |segment| percent_decode_str(segment).decode_utf8().map(String::from);
        let segments = path.split('/').filter(|segment| !segment.is_empty()).map(decode);
        let segments: Result<Vec<String>, _> = segments.collect();
        let mut segments = segments.map_err(|_| Code::BadRequest.because("The path is not UTF-8."))?;
        let mut context = None;
        // Without a further segment, `/contexts/NAME` is a route of its own.
        if let [first, name, _, ..] = segments.as_slice()
            && first == "contexts"
        {
            context = Some(context_named(name)?);
            segments.drain(..2);
        }
        Ok(Self {
            method: if request.method == Method::HEAD {
                Method::GET
            } else {
                request.method.clone()
            },
            segments,
            path_names_context: context.is_some(),
            context: context.unwrap_or_else(|| DEFAULT_CONTEXT.to_owned()),
            // Python's client has its own spelling.
            parameters: form_urlencoded::parse(query.replace("deleted_only=", "deletedOnly=").as_bytes())
                .into_owned()
                .collect(),
            body: request.body.clone(),
            caller,
        })
    }

    pub(super) fn parameters<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let named = self.parameters.iter().filter(move |(key, _)| key == name);
        named.map(|(_, value)| value.as_str())
    }

    /// Clients send an empty parameter for one that is not set.
    pub(super) fn parameter<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        self.parameters(name).find(|value| !value.is_empty())
    }

    pub(super) fn has(&self, flag: &str) -> bool {
        self.parameter(flag)
            .is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Applies the parameters `offset` and `limit`. A limit that is missing or below 1 is `limit_max`.
    pub(super) fn page<T>(&self, all: impl Iterator<Item = T>, limit_max: usize) -> Vec<T> {
        let number = |name| self.parameter(name).and_then(|text| text.parse::<usize>().ok());
        let offset = number("offset").unwrap_or(0);
        let limit = number("limit")
            .filter(|limit| *limit > 0)
            .unwrap_or(limit_max)
            .min(limit_max);
        all.skip(offset).take(limit).collect()
    }

    /// Reads `subjectPrefix`. Returns the context in which the chosen subjects lie, or `None` for any
    /// context, and the text with which their names begin.
    pub(super) fn prefix(&self) -> (Option<String>, String) {
        // `parameter` would skip an empty prefix, which chooses only the subjects of this call's context.
        let given = self.parameters("subjectPrefix").next().unwrap_or(ANY_CONTEXT);
        if let Some(name) = given.strip_prefix(ANY_CONTEXT) {
            // A context in the path still confines the choice.
            let context = self.path_names_context.then(|| self.context.clone());
            return (context, name.to_owned());
        }
        let prefix = subject::qualified(&self.context, given);
        let (context, name) = subject::split(&prefix);
        (Some(context.to_owned()), name.to_owned())
    }

    /// Fields that kavka does not know are ignored, because each release of the clients adds some.
    pub(super) fn body<T: DeserializeOwned>(&self) -> RegistryResult<T> {
        json::parse(&self.body).map_err(|error| {
            Code::BadRequest.because(format!("The body is not the JSON that is expected here: {error}"))
        })
    }

    /// Checks the name of a scope, and returns it qualified with its context.
    pub(super) fn scope(&self, name: &str) -> RegistryResult<String> {
        let scope = subject::qualified(&self.context, name);
        if scope.len() > SUBJECT_BYTES_MAX || scope.contains(char::is_control) {
            let rule = format!("A subject has at most {SUBJECT_BYTES_MAX} bytes, and no control characters.");
            return Err(Code::InvalidSubject.because(rule));
        }
        Ok(scope)
    }

    /// Like [`Self::scope`], but refuses a whole context.
    pub(super) fn subject(&self, name: &str) -> RegistryResult<String> {
        let scope = self.scope(name)?;
        match subject::split(&scope) {
            (_, "") => {
                Err(Code::InvalidSubject.because(format!("'{name}' names a context, and no subject.")))
            }
            _ => Ok(scope),
        }
    }

    pub(super) fn may_read(&self, subject: &str) -> bool {
        self.is_allowed(AclOperation::Describe, Some(subject::topic_of(subject)))
    }

    fn is_allowed(&self, operation: AclOperation, topic: Option<&str>) -> bool {
        self.caller
            .as_ref()
            .is_none_or(|caller| caller.allow(operation, topic))
    }

    /// A subject has the ACLs of its topic, such as `orders` for `orders-value`. A whole context has those of
    /// the cluster.
    pub(super) fn require(&self, operation: AclOperation, scope: &str) -> RegistryResult<()> {
        let topic = match subject::split(scope) {
            (_, "") => None,
            _ => Some(subject::topic_of(scope)),
        };
        if self.is_allowed(operation, topic) {
            return Ok(());
        }
        let resource = topic.map_or("the cluster".to_owned(), |topic| format!("the topic {topic}"));
        Err(Code::Forbidden.because(format!("This needs the permission {operation:?} on {resource}.")))
    }
}

/// The part of a body that is kept as a tree: a config, metadata or rules.
pub(super) fn tree_of<T: DeserializeOwned>(part: &RawValue) -> RegistryResult<T> {
    if part.get().len() > TREE_BYTES_MAX {
        return Err(Code::TooLarge.because(format!(
            "A config, metadata and rules may each have {TREE_BYTES_MAX} bytes."
        )));
    }
    json::parse(part.get().as_bytes()).map_err(|error| Code::BadRequest.because(error.to_string()))
}

/// Returns the context `.name` for any of the spellings `name`, `.name` and `:.name:`.
pub(super) fn context_named(text: &str) -> RegistryResult<String> {
    let name = text.trim_matches(':');
    if name.contains(':') {
        return Err(Code::InvalidSubject.because(format!("'{text}' is not the name of a context.")));
    }
    Ok(format!(".{}", name.strip_prefix('.').unwrap_or(name)))
}
