//! The JSON in which schemas and versions are shown, and the errors for those that are missing. Pure.

use serde_json::{Value, json};

use super::Decider;
use crate::error::{Code, RegistryError, RegistryResult};
use crate::state::Version;
use crate::subject;
use kavka_schema_formats::SchemaType;

impl<'a> Decider<'a> {
    /// With `format=serialized`, Protobuf is shown as a descriptor in Base64.
    pub(super) fn text_of(self, subject: &str, version: &Version) -> RegistryResult<String> {
        let is_protobuf = version.schema.kind == Some(SchemaType::Protobuf);
        let format = self.call.parameter("format");
        if is_protobuf && format.is_some_and(|format| format.eq_ignore_ascii_case("serialized")) {
            let parsed = self.parse_stored(subject, &version.schema)?;
            return Ok(parsed.serialized().unwrap_or_default());
        }
        Ok(version.schema.text.to_string())
    }

    pub(super) fn schema_json(self, subject: &str, version: &Version) -> RegistryResult<Value> {
        let schema = &version.schema;
        let (context, mut references) = (subject::context_of(subject), schema.references.to_vec());
        // A client will ask for a referenced subject by the name that is shown, in the context of its own
        // URL. So if the schema is in another context than the URL, the name must include the schema's.
        if context != self.call.context {
            for reference in &mut references {
                reference.subject = subject::qualified(context, &reference.subject);
            }
        }
        let mut shown =
            json!({ "schema": self.text_of(subject, version)?, "guid": schema.guid().to_string() });
        for (name, value) in [
            (
                "schemaType",
                json!(schema.type_name().unwrap_or(SchemaType::Avro.name())),
            ),
            (
                "references",
                json!(Some(references).filter(|all| !all.is_empty())),
            ),
            ("metadata", json!(schema.metadata())),
            ("ruleSet", json!(schema.rule_set())),
        ] {
            if !value.is_null() {
                shown[name] = value;
            }
        }
        Ok(shown)
    }

    pub(super) fn version_json(self, subject: &str, version: &Version) -> RegistryResult<Value> {
        let mut shown = self.schema_json(subject, version)?;
        shown["subject"] = subject.into();
        shown["version"] = version.number.into();
        shown["id"] = version.id.into();
        if version.is_deleted {
            shown["deleted"] = true.into();
        }
        Ok(shown)
    }

    /// True if the parameters `deleted` and `deletedOnly` let this version be seen.
    pub(super) fn shows(self, version: &Version) -> bool {
        match self.call.has("deletedOnly") {
            true => version.is_deleted,
            false => !version.is_deleted || self.call.has("deleted"),
        }
    }

    /// The versions that the call can see, from old to new. It fails if there are none.
    pub(super) fn shown_versions(self, subject: &str) -> RegistryResult<Vec<&'a Version>> {
        let shown = Vec::from_iter(
            self.state
                .versions(subject)
                .iter()
                .filter(|version| self.shows(version)),
        );
        match shown.is_empty() {
            true => Err(no_such_subject(subject)),
            false => Ok(shown),
        }
    }
}

/// Picks the version that a path names, by its number or as `latest`.
pub(super) fn choose<'a>(versions: &[&'a Version], wanted: &str) -> RegistryResult<&'a Version> {
    let found = match version_number(wanted)? {
        Some(number) => versions.iter().find(|version| version.number == number),
        None => versions.last(),
    };
    found
        .copied()
        .ok_or_else(|| Code::NoSuchVersion.because(format!("Version {wanted} not found.")))
}

/// Returns `None` for the latest version.
pub(super) fn version_number(text: &str) -> RegistryResult<Option<i32>> {
    match text.parse() {
        Ok(number @ 1..) => Ok(Some(number)),
        Ok(-1) => Ok(None),
        _ if text.eq_ignore_ascii_case("latest") => Ok(None),
        _ => Err(Code::InvalidVersion.because(format!(
            "The specified version '{text}' is not a valid version id. Allowed values are between [1, 2^31-1] and \
             the string \"latest\""
        ))),
    }
}

pub(super) fn no_such_subject(subject: &str) -> RegistryError {
    Code::NoSuchSubject.because(format!("Subject '{subject}' not found."))
}
