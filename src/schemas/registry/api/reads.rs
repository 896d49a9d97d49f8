//! The requests that change nothing. Lists leave out the subjects that the caller may not read. Pure.
//!
//! `users_of` lists the versions that have a schema, each with its subject. The parameters `deleted` and
//! `deletedOnly` say which versions a call shows. `rest` is what follows in the path after the id or the
//! version.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use uuid::Uuid;

use super::schemas::SchemaRequest;
use super::views::{choose, version_number};
use super::{Decider, Outcome, no_such_route};
use crate::error::{Code, RegistryError, RegistryResult};
use crate::state::Version;
use crate::subject::{self, DEFAULT_CONTEXT};
use kavka_security::acl::AclOperation;

/// `/schemas` has the texts too, so a client must ask for more page by page.
const SCHEMAS_IN_LIST_MAX: usize = 1000;
const LIST_BYTES_MAX: usize = 32 * 1024 * 1024;
const NO_LIMIT: usize = usize::MAX;

impl<'a> Decider<'a> {
    pub(super) fn list_contexts(self) -> RegistryResult<Outcome> {
        let is_shown = |context: &&str| {
            if *context == DEFAULT_CONTEXT {
                return true;
            }
            let name_prefix = subject::join(context, "");
            self.state
                .subjects_from(&name_prefix)
                .any(|(name, _)| self.call.may_read(name))
        };
        Ok(json!(self.call.page(self.state.contexts().filter(is_shown), NO_LIMIT)).into())
    }

    /// The readable subjects that match the parameter `subjectPrefix`.
    fn chosen_subjects(self) -> impl Iterator<Item = (&'a str, &'a [Version])> {
        // `context` is `None` if the subjects may be in any context.
        let (context, prefix) = self.call.prefix();
        let start = context.as_ref().map(|context| subject::join(context, &prefix));
        self.state
            .subjects_from(&start.unwrap_or_default())
            .filter(move |(subject, _)| {
                let (own_context, name) = subject::split(subject);
                context.as_ref().is_none_or(|context| context == own_context)
                    && name.starts_with(&prefix)
                    && self.call.may_read(subject)
            })
    }

    pub(super) fn list_subjects(self) -> RegistryResult<Outcome> {
        // A subject counts as deleted only if all its versions are.
        let is_shown = |versions: &[Version]| match self.call.has("deletedOnly") {
            true => versions.iter().all(|version| version.is_deleted),
            false => versions.iter().any(|version| self.shows(version)),
        };
        let shown = self.chosen_subjects().filter(|(_, versions)| is_shown(versions));
        Ok(json!(self.call.page(shown.map(|(name, _)| name), NO_LIMIT)).into())
    }

    pub(super) fn list_schemas(self) -> RegistryResult<Outcome> {
        let versions = self.chosen_subjects().flat_map(|(name, versions)| {
            let shown = Vec::from_iter(versions.iter().filter(|version| self.shows(version)));
            let skipped = if self.call.has("latestOnly") {
                shown.len().saturating_sub(1)
            } else {
                0
            };
            shown
                .into_iter()
                .skip(skipped)
                .map(move |version| (name, version))
        });
        let page = self.call.page(versions, SCHEMAS_IN_LIST_MAX);
        let bytes: usize = page.iter().map(|(_, version)| version.schema.size()).sum();
        if bytes > LIST_BYTES_MAX {
            return Err(
                Code::TooLarge.because("These schemas are too large for one answer. Give a lower limit.")
            );
        }
        let shown: RegistryResult<Value> = page
            .into_iter()
            .map(|(name, version)| self.version_json(name, version))
            .collect();
        Ok(shown?.into())
    }

    pub(super) fn read_id(self, text: &str, rest: &[&str]) -> RegistryResult<Outcome> {
        let missing = || Code::NoSuchSchema.because(format!("Schema {text} not found"));
        let id = text
            .parse()
            .map_err(|_| Code::NoSuchRoute.because(missing().message))?;
        let context = self.context_of_id(id);
        let users = || self.state.users_of(&context, id);
        let (subject, version) = self.first_readable(users(), missing)?;
        let shown = || users().filter(|(name, version)| self.shows(version) && self.call.may_read(name));
        Ok(match rest {
            [] => {
                let mut schema = self.schema_json(subject, version)?;
                if self.call.has("fetchMaxId") {
                    schema["maxId"] = self.state.highest_id(&context).into();
                }
                schema.into()
            }
            ["schema"] => Outcome::of_text(self.text_of(subject, version)?),
            ["subjects"] => {
                let names = BTreeSet::from_iter(shown().map(|(name, _)| name));
                json!(self.call.page(names.into_iter(), NO_LIMIT)).into()
            }
            ["versions"] => {
                let pairs = BTreeSet::from_iter(shown().map(|(name, version)| (name, version.number)));
                let pairs = pairs
                    .into_iter()
                    .map(|(name, number)| json!({ "subject": name, "version": number }));
                json!(self.call.page(pairs, NO_LIMIT)).into()
            }
            _ => return Err(no_such_route()),
        })
    }

    /// The context in which to look for `id`. A consumer gives the subject that it expects as a parameter,
    /// often without a context. Say that it gives `orders-value`, and that only `:.eu:orders-value` has the
    /// id. Then it means the context `.eu`.
    fn context_of_id(self, id: i32) -> String {
        let wanted = subject::qualified(
            &self.call.context,
            self.call.parameter("subject").unwrap_or_default(),
        );
        let (own, name) = subject::split(&wanted);
        let has_id = |context: &&str| {
            let versions = self.state.versions(&subject::join(context, name));
            versions.iter().any(|version| version.id == id)
        };
        if own != DEFAULT_CONTEXT || name.is_empty() {
            return own.to_owned();
        }
        // The default context comes first, so it wins if it has the id too.
        self.state.contexts().find(has_id).unwrap_or(own).to_owned()
    }

    /// A schema may be read by those who may read one of its subjects.
    fn first_readable(
        self,
        users: impl Iterator<Item = (&'a str, &'a Version)>,
        missing: impl FnOnce() -> RegistryError,
    ) -> RegistryResult<(&'a str, &'a Version)> {
        let mut users = users.peekable();
        if users.peek().is_none() {
            return Err(missing());
        }
        let refusal = "This needs the permission Describe on the topic of a subject that has this schema.";
        users
            .find(|(name, _)| self.call.may_read(name))
            .ok_or_else(|| Code::Forbidden.because(refusal))
    }

    pub(super) fn read_guid(self, text: &str, rest: &[&str]) -> RegistryResult<Outcome> {
        let missing = || Code::NoSuchSchema.because(format!("Schema {text} not found"));
        let guid = Uuid::parse_str(text).map_err(|_| missing())?;
        let users = || self.state.users_of_guid(guid);
        let (subject, version) = self.first_readable(users(), missing)?;
        match rest {
            [] => Ok(self.schema_json(subject, version)?.into()),
            ["ids"] => {
                let readable = users().filter(|(name, _)| self.call.may_read(name));
                let ids =
                    BTreeSet::from_iter(readable.map(|(name, user)| (subject::context_of(name), user.id)));
                let ids = ids
                    .into_iter()
                    .map(|(context, id)| json!({ "context": context, "id": id }));
                Ok(Value::from_iter(ids).into())
            }
            _ => Err(no_such_route()),
        }
    }

    pub(super) fn list_versions(self, subject: &str) -> RegistryResult<Outcome> {
        self.call.require(AclOperation::Describe, subject)?;
        let numbers = self
            .shown_versions(subject)?
            .into_iter()
            .map(|version| version.number);
        Ok(json!(self.call.page(numbers, NO_LIMIT)).into())
    }

    pub(super) fn read_version(self, subject: &str, number: &str, rest: &[&str]) -> RegistryResult<Outcome> {
        self.call.require(AclOperation::Describe, subject)?;
        // An invalid number is reported even if the subject is missing too.
        version_number(number)?;
        let version = choose(&self.shown_versions(subject)?, number)?;
        match rest {
            [] => Ok(self.version_json(subject, version)?.into()),
            ["schema"] => Ok(Outcome::of_text(self.text_of(subject, version)?)),
            ["referencedby"] => {
                let referrers = self.state.referrers(subject, version.number);
                let shown =
                    referrers.filter(|(name, referrer)| !referrer.is_deleted && self.call.may_read(name));
                let ids = BTreeSet::from_iter(shown.map(|(_, referrer)| referrer.id));
                Ok(json!(self.call.page(ids.into_iter(), NO_LIMIT)).into())
            }
            _ => Err(no_such_route()),
        }
    }

    /// The latest version whose metadata has each `key` with the `value` that follows it.
    pub(super) fn find_by_metadata(self, subject: &str) -> RegistryResult<Outcome> {
        self.call.require(AclOperation::Describe, subject)?;
        let has_all = |version: &&Version| {
            let mut wanted = self.call.parameters("key").zip(self.call.parameters("value"));
            version
                .schema
                .metadata()
                .is_some_and(|metadata| wanted.all(|(key, value)| metadata["properties"][key] == value))
        };
        let found = self.shown_versions(subject)?.into_iter().rfind(has_all);
        let version = found.ok_or_else(|| Code::NoSuchSchema.because("Schema not found"))?;
        Ok(self.version_json(subject, version)?.into())
    }

    /// Finds the version that has the schema in the request's body.
    pub(super) fn look_up(self, subject: &str) -> RegistryResult<Outcome> {
        self.call.require(AclOperation::Describe, subject)?;
        let versions = self.shown_versions(subject)?;
        let missing = || Code::NoSuchSchema.because("Schema not found");
        let request: SchemaRequest = self.call.body()?;
        if request.is_empty() {
            return Err(missing());
        }
        let offer = self.offer(subject, &request)?;
        let Some(version) = offer.find_among(&versions) else {
            offer.require_valid()?;
            return Err(missing());
        };
        Ok(self.version_json(subject, version)?.into())
    }

    /// Without a `number`, this is the check that a registration would make.
    pub(super) fn test_compatibility(self, subject: &str, number: Option<&str>) -> RegistryResult<Outcome> {
        self.call.require(AclOperation::Describe, subject)?;
        let live = self.live_versions(subject);
        let earlier = match number {
            None => live,
            Some(number) => {
                let wants_latest = version_number(number)?.is_none();
                if wants_latest && live.is_empty() {
                    // A subject's first schema has nothing to be compared with, so it is compatible.
                    Vec::new()
                } else {
                    vec![choose(&live, number)?]
                }
            }
        };
        let offer = self.offer(subject, &self.call.body()?)?.into_next_version()?;
        let messages = offer.incompatibilities(&earlier)?;
        let mut answer = json!({ "is_compatible": messages.is_empty() });
        if self.call.has("warnings") && messages.is_empty() {
            answer["warnings"] = json!(offer.warnings(&earlier)?);
        }
        if self.call.has("verbose") {
            answer["messages"] = json!(messages);
        }
        Ok(answer.into())
    }

    pub(super) fn live_versions(self, subject: &str) -> Vec<&'a Version> {
        Vec::from_iter(
            self.state
                .versions(subject)
                .iter()
                .filter(|version| !version.is_deleted),
        )
    }
}
