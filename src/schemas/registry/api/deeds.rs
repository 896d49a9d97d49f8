//! Says which calls are changes, and what the audit trail gets of them. Pure.
//!
//! Schemas, metadata and rules are free text that may hold secrets, so they are left out.

use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::call::{Call, tree_of};
use super::{ApiResponse, Decider};
use crate::subject;
use kavka_activity::trail::{HIDDEN, bounded_values};
use kavka_concepts::activity::changes::{Deed, ResourceKind};

const REGISTER: &str = "register schema";
const SHOWN_FIELDS: [&str; 6] = [
    "alias",
    "compatibility",
    "compatibilityGroup",
    "compatibilityLevel",
    "mode",
    "normalize",
];

impl Call {
    /// Returns `None` if the call only reads.
    pub(crate) fn deed(&self) -> Option<Deed> {
        let segments = Vec::from_iter(self.segments.iter().map(String::as_str));
        let (request, action) = match (self.method.as_str(), segments.as_slice()) {
            ("POST", ["subjects", _, "versions"]) => ("RegisterSchema", REGISTER),
            ("DELETE", ["subjects", _, "versions", _]) => ("DeleteSchema", "delete schema"),
            ("DELETE", ["subjects", _]) => ("DeleteSubject", "delete subject"),
            ("DELETE", ["contexts", _]) => ("DeleteContext", "delete schema context"),
            ("PUT", ["config", ..]) => ("SetSchemaConfig", "set schema config"),
            ("DELETE", ["config", ..]) => ("DeleteSchemaConfig", "delete schema config"),
            ("PUT", ["mode", ..]) => ("SetSchemaMode", "set schema mode"),
            ("DELETE", ["mode", ..]) => ("DeleteSchemaMode", "delete schema mode"),
            _ => return None,
        };
        let version = segments.get(3).map(|number| ("version", *number));
        let flags = ["permanent", "force"].into_iter().filter(|flag| self.has(flag));
        let in_target = version.into_iter().chain(flags.map(|flag| (flag, "true")));
        let in_target = in_target.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let mut deed = Deed {
            request: request.to_owned(),
            action: action.to_owned(),
            kind: ResourceKind::Subject,
            values: bounded_values(&mut in_target.chain(self.settings())),
            ..Deed::default()
        };
        let scope = match segments.as_slice() {
            ["contexts", name] => subject::join(&super::call::context_named(name).ok()?, ""),
            _ => subject::qualified(&self.context, segments.get(1).unwrap_or(&"")),
        };
        set_scope(&mut deed, scope);
        Some(deed)
    }

    /// The fields of a config or a mode. Those that are shown come first, so that no others push them out.
    fn settings(&self) -> Vec<(String, String)> {
        let body = (self.method == "PUT").then(|| tree_of(&self.body::<Box<RawValue>>()?));
        let fields: Map<String, Value> = body.and_then(Result::ok).unwrap_or_default();
        let given = fields.into_iter().filter(|(_, value)| !value.is_null());
        let mut settings = Vec::from_iter(given.map(|(key, value)| match value {
            Value::String(text) if SHOWN_FIELDS.contains(&&*key) => (key, text),
            Value::Bool(flag) if SHOWN_FIELDS.contains(&&*key) => (key, flag.to_string()),
            _ => (key, HIDDEN.to_owned()),
        }));
        settings.sort_by_key(|(_, value)| value == HIDDEN);
        settings
    }
}

impl Decider<'_> {
    /// A schema that is registered under an alias changes the subject for which that stands.
    pub(crate) fn resolve_alias(self, deed: &mut Deed) {
        if deed.action == REGISTER
            && let Some(Ok(subject)) = self.call.segments.get(1).map(|name| self.aliased(name))
        {
            set_scope(deed, subject);
        }
    }
}

impl ApiResponse {
    /// Adds the id and the version that a schema has got, and returns the code of an error.
    pub(crate) fn complete(&self, deed: &mut Deed) -> Option<u64> {
        let body: Value = serde_json::from_slice(&self.body).unwrap_or_default();
        let number = |key: &str| Some((key.to_owned(), body.get(key)?.as_i64()?.to_string()));
        deed.values
            .extend(["id", "version"].into_iter().filter_map(number));
        (self.status >= 300).then(|| body["error_code"].as_u64().unwrap_or(self.status.into()))
    }
}

fn set_scope(deed: &mut Deed, scope: String) {
    let is_subject = !subject::split(&scope).1.is_empty();
    deed.topic = is_subject.then(|| subject::topic_of(&scope).to_owned());
    deed.name = scope;
}
