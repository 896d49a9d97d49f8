//! Finds out whether a topic may have an id.
//!
//! A wrong refusal loses a record. So only a clear answer of a registry that has caught up refuses an id.
//! Anything else, such as a denied login or a wrong URL, is an outage, and the producer tries again.

use std::sync::Arc;

use serde::Deserialize;

use super::payloads::Payloads;
use crate::client::{RegistryCallError, RegistryCallResult, RegistryClient};
use crate::look_up::Waiting;
use crate::subject;
use kavka_activity::schema_link::{CheckedSubject, IdAnswer, LookUpResult};
use kavka_record::framing::SchemaId;
use kavka_telemetry::warn;

/// Error codes of the registry's API.
const NO_SUCH_SUBJECT_OR_VERSION: [u32; 2] = [40401, 40402];
const NO_SUCH_SCHEMA: u32 = 40403;
/// A GUID is looked up in this many of the contexts that have it.
const CONTEXTS_MAX: usize = 20;
/// About what a parsed schema takes for each byte of its text.
const MEMORY_PER_BYTE: usize = 8;

fn after_topic<'a>(subject: &'a str, checked: &CheckedSubject) -> Option<&'a str> {
    subject.strip_prefix(&*checked.topic)?.strip_prefix('-')
}

impl RegistryClient {
    pub(super) async fn answer(&self, subject: &CheckedSubject, id: SchemaId) -> LookUpResult {
        let search = async {
            if let Some(answer) = self.search(subject, id).await? {
                return Ok(Some(answer));
            }
            self.catch_up().await?;
            self.search(subject, id).await
        };
        match search.await {
            Ok(answer) => Ok(answer.unwrap_or((IdAnswer::Foreign, 0))),
            Err(RegistryCallError::Refused {
                status: 401 | 403,
                message,
                ..
            }) => Err(format!("It denies the broker's login: {message}")),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Returns `None` if the id is not in a subject of the topic.
    async fn search(
        &self,
        checked: &CheckedSubject,
        id: SchemaId,
    ) -> RegistryCallResult<Option<(IdAnswer, usize)>> {
        let own = checked.part.subject(&checked.topic);
        let subjects = self.subjects_of(id, &own).await?;
        let names = || subjects.iter().map(|it| subject::split(it).1);
        let has = |wanted: &str| names().any(|name| name == subject::split(wanted).1);
        let is_own = has(&own) || self.behind_alias(&own).await?.is_some_and(|real| has(&real));
        if !is_own && (subjects.is_empty() || !checked.has_record_names) {
            return Ok(None);
        }
        let found = match self.find_schema(id, &own, Waiting::Yielding).await {
            Err(RegistryCallError::Unusable(reason)) => {
                // Without the schema, the name of its record is unknown.
                let is_of_topic = |name| after_topic(name, checked).is_some_and(|rest| !rest.contains('-'));
                if !is_own && !names().any(is_of_topic) {
                    return Ok(None);
                }
                warn!("Only the id is checked in the topic {}. {reason}", checked.topic);
                return Ok(Some((IdAnswer::Fits(None), 0)));
            }
            found => found?,
        };
        let is_record_name = |name| {
            let mut candidates = after_topic(name, checked).into_iter().chain([name]);
            candidates.any(|it| found.schema.has_record_name(it))
        };
        if !is_own && !names().any(is_record_name) {
            return Ok(None);
        }
        if found.is_encoded {
            return Ok(Some((IdAnswer::Fits(None), 0)));
        }
        let bytes = found.bytes * MEMORY_PER_BYTE + found.schema.prepare_checks();
        Ok(Some((
            IdAnswer::Fits(Some(Arc::new(Payloads(found.schema)))),
            bytes,
        )))
    }

    /// Returns the subject that `subject` stands for, if that has a live version.
    async fn behind_alias(&self, subject: &str) -> RegistryCallResult<Option<String>> {
        match self.version(subject, None).await {
            Err(RegistryCallError::Refused { code, .. }) if NO_SUCH_SUBJECT_OR_VERSION.contains(&code) => {
                Ok(None)
            }
            latest => Ok(Some(latest?.subject)),
        }
    }

    /// The subjects that have the id, also in a version that is deleted softly. Consumers can still read such
    /// a version, and its producers may still run.
    async fn subjects_of(&self, id: SchemaId, subject: &str) -> RegistryCallResult<Vec<String>> {
        #[derive(Deserialize)]
        struct NumberInContext {
            context: String,
            id: u32,
        }
        let guid = match id {
            SchemaId::Number(number) => return self.subjects_of_number(number, subject).await,
            SchemaId::Guid(guid) => guid,
        };
        let target = format!("/schemas/guids/{guid}/ids");
        let numbers: Vec<NumberInContext> = match self.get(&target, Waiting::Yielding).await {
            // A registry without this route has given no GUIDs.
            Err(error) if error.is_not_found() => Vec::new(),
            numbers => numbers?,
        };
        let mut subjects = Vec::new();
        for NumberInContext { context, id } in numbers.iter().take(CONTEXTS_MAX) {
            subjects.extend(self.subjects_of_number(*id, &format!(":{context}:")).await?);
        }
        Ok(subjects)
    }

    async fn subjects_of_number(&self, number: u32, subject: &str) -> RegistryCallResult<Vec<String>> {
        #[derive(Deserialize)]
        struct VersionOfSubject {
            subject: String,
        }
        let target = |list| format!("/schemas/ids/{number}/{list}?deleted=true");
        let is_missing = |error: &RegistryCallError| {
            matches!(
                error,
                RegistryCallError::Refused {
                    code: NO_SUCH_SCHEMA,
                    ..
                }
            )
        };
        // Redpanda's list of versions has no deleted ones, and some other registries have only that list.
        let subjects = match self
            .get_for_subject(&target("subjects"), subject, Waiting::Yielding)
            .await
        {
            Err(error) if error.is_not_found() && !is_missing(&error) => {
                let versions = self
                    .get_for_subject(&target("versions"), subject, Waiting::Yielding)
                    .await;
                versions
                    .map(|all: Vec<VersionOfSubject>| Vec::from_iter(all.into_iter().map(|it| it.subject)))
            }
            subjects => subjects,
        };
        subjects.or_else(|error| {
            if is_missing(&error) {
                Ok(Vec::new())
            } else {
                Err(error)
            }
        })
    }
}
