//! Registers and deletes versions. Pure.
//!
//! A soft delete hides a version, and its id is still served. Only then can it be deleted for good.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Value, json};

use super::schemas::{Offer, SchemaRequest};
use super::scopes::Mode;
use super::views::{choose, no_such_subject, version_number};
use super::{Case, Outcome};
use crate::registry::error::{Code, RegistryResult};
use crate::registry::records::{RecordKey, StoreRecord};
use crate::registry::state::Version;
use crate::registry::subject;
use crate::security::acl::AclOperation;

const CONTEXTS_MAX: usize = 1000;
const CONTEXT_BYTES_MAX: usize = 100;

impl Case<'_> {
    pub(super) fn register(self, subject: &str) -> RegistryResult<Outcome> {
        self.call.require(AclOperation::Write, subject)?;
        let request: SchemaRequest = self.call.body()?;
        // Clients send 0 or -1 where they have no wish.
        let (id, number) = (
            request.id.filter(|id| *id > 0),
            request.version.filter(|number| *number > 0),
        );
        let (offer, mut live) = (self.offer(subject, &request)?, self.live_versions(subject));
        let is_import = self.mode_of(subject) == Mode::Import;
        if is_import {
            live.retain(|it| {
                id.is_none_or(|id| id == it.id) && number.is_none_or(|number| number == it.number)
            });
        }
        // A serializer registers its schema at each start, and must get its id also in a mode that forbids
        // changes.
        if let Some(known) = offer.find_among(&live)? {
            if id.is_some_and(|id| id != known.id) {
                let reason = format!(
                    "Schema already registered with id {} instead of input id",
                    known.id
                );
                return Err(Code::OtherId.because(reason));
            }
            return Ok(receipt(known).into());
        }
        self.require_writable(subject)?;
        self.require_room_for_context(subject::context_of(subject))?;
        let version = match (is_import, id) {
            (true, Some(id)) => self.imported_version(subject, &offer, id, number)?,
            (false, None) => self.next_version(subject, &offer, number)?,
            (true, None) => {
                return Err(Code::NotPermitted.because(format!(
                    "Subject {subject} is in import mode, so a schema needs an id"
                )));
            }
            (false, Some(_)) => {
                return Err(Code::NotPermitted.because(format!("Subject {subject} is not in import mode")));
            }
        };
        Ok(Outcome::after(
            vec![self.state.record_of_version(subject, &version)],
            receipt(&version),
        ))
    }

    /// Each batch's marker may have to name every context, so their names and their number have limits.
    fn require_room_for_context(self, context: &str) -> RegistryResult<()> {
        let is_new = self.state.highest_id(context) == 0 && context != subject::DEFAULT_CONTEXT;
        if is_new && (context.len() > CONTEXT_BYTES_MAX || self.state.contexts_ever() >= CONTEXTS_MAX) {
            return Err(Code::InvalidSubject.because(format!(
                "A registry has at most {CONTEXTS_MAX} contexts in its life, with names of {CONTEXT_BYTES_MAX} bytes."
            )));
        }
        Ok(())
    }

    fn next_number(self, subject: &str) -> RegistryResult<i32> {
        let last = self
            .state
            .versions(subject)
            .last()
            .map_or(0, |version| version.number);
        last.checked_add(1)
            .ok_or_else(|| Code::InvalidVersion.because("The subject has no number left."))
    }

    fn next_version(self, subject: &str, offer: &Offer<'_>, wanted: Option<i32>) -> RegistryResult<Version> {
        self.require_known_config(subject)?;
        let number = self.next_number(subject)?;
        if wanted.is_some_and(|wanted| wanted != number) {
            return Err(Code::InvalidSchema.because("Version is not one more than previous version"));
        }
        let messages = offer.incompatibilities(&self.live_versions(subject))?;
        if !messages.is_empty() {
            return Err(Code::Incompatible.because(format!(
                "Schema being registered is incompatible with an earlier schema for subject \"{subject}\", details: [{}]",
                messages.join(", ")
            )));
        }
        let context = subject::context_of(subject);
        for (_, known) in self.state.versions_in(&subject::join(context, "")) {
            if offer.is_same_as(&known.schema)? {
                return Ok(known.under_number(number));
            }
        }
        let id = self.state.highest_id(context).checked_add(1);
        let id = id.ok_or_else(|| Code::NotPermitted.because("The context has no id left."))?;
        Ok(Version::new(number, id, Arc::new(offer.to_stored(false)?)))
    }

    fn imported_version(
        self,
        subject: &str,
        offer: &Offer<'_>,
        id: i32,
        number: Option<i32>,
    ) -> RegistryResult<Version> {
        let number = number.map_or_else(|| self.next_number(subject), Ok)?;
        if let Some(taken) = self.state.version(subject, number).filter(|taken| taken.id != id) {
            let reason = format!(
                "Version {number} of {subject} has the id {}. Delete it permanently first.",
                taken.id
            );
            return Err(Code::NotPermitted.because(reason));
        }
        match self.state.users_of(subject::context_of(subject), id).next() {
            None => Ok(Version::new(number, id, Arc::new(offer.to_stored(true)?))),
            Some((_, known)) if offer.is_same_as(&known.schema)? => Ok(known.under_number(number)),
            Some(_) => {
                Err(Code::NotPermitted
                    .because(format!("Overwrite new schema with id {id} is not permitted.")))
            }
        }
    }

    pub(super) fn delete_version(self, subject: &str, wanted: &str) -> RegistryResult<Outcome> {
        self.call.require(AclOperation::Delete, subject)?;
        let (all, is_permanent) = (self.all_versions_of(subject)?, self.call.has("permanent"));
        let version = match version_number(wanted)? {
            None if !is_permanent => choose(&self.live_versions(subject), wanted)?,
            _ => choose(&all, wanted)?,
        };
        let number = version.number;
        self.require_deletable(subject, &[version])?;
        let mut records = match (is_permanent, version.is_deleted) {
            (false, false) => {
                let mut deleted = version.clone();
                deleted.is_deleted = true;
                vec![self.state.record_of_version(subject, &deleted)]
            }
            (true, true) => self.erasure(subject, &[version]),
            (false, true) => {
                return Err(Code::VersionSoftlyDeleted.because(format!(
                    "Subject '{subject}' Version {number} was soft deleted. Set permanent=true to delete permanently"
                )));
            }
            (true, false) => {
                return Err(Code::VersionNotSoftlyDeleted.because(format!(
                    "Subject '{subject}' Version {number} was not deleted first before being permanently deleted"
                )));
            }
        };
        records.extend(self.state.tombstones_of_cleared(subject));
        Ok(Outcome::after(records, number.into()))
    }

    pub(super) fn delete_subject(self, subject: &str) -> RegistryResult<Outcome> {
        self.call.require(AclOperation::Delete, subject)?;
        let (all, live) = (self.all_versions_of(subject)?, self.live_versions(subject));
        let (doomed, mut records) = match (self.call.has("permanent"), live.is_empty()) {
            (false, false) => {
                // The record replaces that of an earlier deletion, so it must cover those versions too.
                let value =
                    json!({ "subject": subject, "version": all.last().map(|version| version.number) });
                let key = RecordKey::DeleteSubject(subject.to_owned());
                (
                    live,
                    vec![self.state.record(&key, value.to_string().into_bytes())],
                )
            }
            (true, true) => {
                let records = self.erasure(subject, &all);
                (all, records)
            }
            (false, true) => {
                let reason =
                    format!("Subject '{subject}' was soft deleted. Set permanent=true to delete permanently");
                return Err(Code::SubjectSoftlyDeleted.because(reason));
            }
            (true, false) => {
                let reason =
                    format!("Subject '{subject}' was not deleted first before being permanently deleted");
                return Err(Code::SubjectNotSoftlyDeleted.because(reason));
            }
        };
        self.require_deletable(subject, &doomed)?;
        records.extend(self.removal_of_settings(subject));
        records.extend(self.state.tombstones_of_cleared(subject));
        Ok(Outcome::after(
            records,
            doomed.iter().map(|version| version.number).collect(),
        ))
    }

    fn all_versions_of(&self, subject: &str) -> RegistryResult<Vec<&Version>> {
        match self.state.versions(subject) {
            [] => Err(no_such_subject(subject)),
            versions => Ok(versions.iter().collect()),
        }
    }

    /// The id of a softly deleted schema is still served, so what it refers to must not go for good.
    fn require_deletable(self, subject: &str, doomed: &[&Version]) -> RegistryResult<()> {
        self.require_writable(subject)?;
        let numbers = BTreeSet::from_iter(doomed.iter().map(|version| version.number));
        let mut referrers = self.referrers(subject, |number| numbers.contains(&number));
        let is_in_the_way = |(name, referrer): &(&str, &Version)| {
            (!referrer.is_deleted || self.call.has("permanent"))
                && !(*name == subject && numbers.contains(&referrer.number))
        };
        referrers.find(is_in_the_way).map_or(Ok(()), |(_, referrer)| {
            let reason = format!(
                "One or more references exist to the schema, such as from the id {}.",
                referrer.id
            );
            Err(Code::Referenced.because(reason))
        })
    }

    /// The record of a subject's soft deletion goes only with its last version, which it may still be hiding.
    fn erasure(self, subject: &str, doomed: &[&Version]) -> Vec<StoreRecord> {
        let keys = doomed
            .iter()
            .map(|version| RecordKey::Schema(subject.to_owned(), version.number));
        let is_all = doomed.len() == self.state.versions(subject).len();
        let deletion = Some(RecordKey::DeleteSubject(subject.to_owned()));
        let deletion = deletion.filter(|key| is_all && self.state.value(key).is_some());
        keys.chain(deletion)
            .flat_map(|key| self.state.tombstones(&key))
            .collect()
    }
}

fn receipt(version: &Version) -> Value {
    json!({ "id": version.id, "version": version.number, "guid": version.schema.guid().to_string() })
}
