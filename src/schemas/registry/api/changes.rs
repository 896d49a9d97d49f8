//! Registers and deletes versions. Pure.
//!
//! A soft delete hides a version, but its id is still served. Only a softly deleted version can be deleted
//! for good.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Value, json};

use super::schemas::{Offer, SchemaRequest};
use super::scopes::Mode;
use super::views::{choose, no_such_subject, version_number};
use super::{Decider, Outcome};
use crate::error::{Code, RegistryResult};
use crate::records::{RecordKey, StoreRecord};
use crate::state::Version;
use crate::subject;
use kavka_security::acl::AclOperation;

const CONTEXTS_MAX: usize = 1000;
const CONTEXT_BYTES_MAX: usize = 100;

impl Decider<'_> {
    pub(super) fn register(self, subject: &str) -> RegistryResult<Outcome> {
        self.call.require(AclOperation::Write, subject)?;
        let request: SchemaRequest = self.call.body()?;
        // Clients send 0 or -1 if they leave the id or the version's number to the registry.
        let id = request.id.filter(|id| *id > 0);
        let number = request.version.filter(|number| *number > 0);
        let offer = self.offer(subject, &request)?;
        let mut live = self.live_versions(subject);
        let is_import = self.mode_of(subject) == Mode::Import;
        if is_import {
            // An imported schema counts as known only if it has the wanted id and number too.
            live.retain(|version| {
                id.is_none_or(|id| id == version.id) && number.is_none_or(|number| number == version.number)
            });
        }
        // A serializer registers its schema at each start, and must get its id also in a mode that forbids
        // changes.
        if let Some(known) = offer.find_among(&live) {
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
            (false, None) => self.next_version(subject, &offer.into_next_version()?, number)?,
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

    /// Each batch in the topic ends with a record that may have to list the highest id of every context. So
    /// the number of contexts and the length of their names have limits.
    fn require_room_for_context(self, context: &str) -> RegistryResult<()> {
        let is_new = self.state.highest_id(context) == 0 && context != subject::DEFAULT_CONTEXT;
        let lacks_room = context.len() > CONTEXT_BYTES_MAX || self.state.contexts_ever() >= CONTEXTS_MAX;
        if is_new && lacks_room {
            return Err(Code::InvalidSubject.because(format!(
                "A registry has at most {CONTEXTS_MAX} contexts in its life, with names of {CONTEXT_BYTES_MAX} bytes."
            )));
        }
        Ok(())
    }

    pub(super) fn next_number(self, subject: &str) -> RegistryResult<i32> {
        let last = self
            .state
            .versions(subject)
            .last()
            .map_or(0, |version| version.number);
        last.checked_add(1)
            .ok_or_else(|| Code::InvalidVersion.because("The subject has no number left."))
    }

    fn next_version(self, subject: &str, offer: &Offer<'_>, wanted: Option<i32>) -> RegistryResult<Version> {
        // This fails if the subject's config has a field that this registry does not act on.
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
        // If any subject of the context has this schema already, the new version shares its id.
        for known in self.state.resembling(context, &offer.given) {
            if offer.is_same_as(&known.schema)? {
                return Ok(known.under_number(number));
            }
        }
        let id = self.state.highest_id(context).checked_add(1);
        let id = id.ok_or_else(|| Code::NotPermitted.because("The context has no id left."))?;
        Ok(Version::new(number, id, Arc::new(offer.to_stored()?)))
    }

    fn imported_version(
        self,
        subject: &str,
        offer: &Offer<'_>,
        id: i32,
        number: Option<i32>,
    ) -> RegistryResult<Version> {
        let number = match number {
            Some(number) => number,
            None => self.next_number(subject)?,
        };
        if let Some(taken) = self.state.version(subject, number).filter(|taken| taken.id != id) {
            let reason = format!(
                "Version {number} of {subject} has the id {}. Delete it permanently first.",
                taken.id
            );
            return Err(Code::NotPermitted.because(reason));
        }
        // The id must be free, or else name this very schema.
        match self.state.users_of(subject::context_of(subject), id).next() {
            None => Ok(Version::new(number, id, Arc::new(offer.to_imported()?))),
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
        let wants_latest = version_number(wanted)?.is_none();
        // For a soft delete, `latest` is the newest version that is not deleted yet.
        let version = if wants_latest && !is_permanent {
            choose(&self.live_versions(subject), wanted)?
        } else {
            choose(&all, wanted)?
        };
        let number = version.number;
        self.require_deletable(subject, &[version])?;
        let mut records = match (is_permanent, version.is_deleted) {
            (false, false) => {
                let mut deleted = version.clone();
                deleted.is_deleted = true;
                vec![self.state.record_of_version(subject, &deleted)]
            }
            (true, true) => {
                let mut records = self.permanent_deletion(subject, &[version]);
                // This completes the deletion of a subject that was deleted softly as a whole.
                if all.len() == 1
                    && self
                        .state
                        .value(&RecordKey::DeleteSubject(subject.to_owned()))
                        .is_some()
                {
                    records.extend(self.removal_of(RecordKey::Config, subject));
                }
                records
            }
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
        // A former registry may have removed softly deleted versions by `ClearSubject`: they are gone from
        // the state, but their records are still in the topic. Each deletion in their subject removes those
        // records too.
        records.extend(self.state.tombstones_of_cleared(subject));
        Ok(Outcome::after(records, number.into()))
    }

    pub(super) fn delete_subject(self, subject: &str) -> RegistryResult<Outcome> {
        self.call.require(AclOperation::Delete, subject)?;
        let (all, live) = (self.all_versions_of(subject)?, self.live_versions(subject));
        let (is_permanent, is_softly_deleted) = (self.call.has("permanent"), live.is_empty());
        let (doomed, mut records) = match (is_permanent, is_softly_deleted) {
            (false, false) => {
                // This record hides all versions up to the one that it names. It replaces the record of any
                // earlier deletion, so it names the last of all versions, and not the last live one.
                let value =
                    json!({ "subject": subject, "version": all.last().map(|version| version.number) });
                let key = RecordKey::DeleteSubject(subject.to_owned());
                (
                    live,
                    vec![self.state.record(&key, value.to_string().into_bytes())],
                )
            }
            (true, true) => {
                let records = self.permanent_deletion(subject, &all);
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
        // A subject that comes back after a soft delete is checked by the level that it had.
        if is_permanent {
            records.extend(self.removal_of(RecordKey::Config, subject));
        }
        records.extend(self.removal_of(RecordKey::Mode, subject));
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

    /// Fails in a read-only mode, or if a version that stays refers to one of the `doomed`.
    fn require_deletable(self, subject: &str, doomed: &[&Version]) -> RegistryResult<()> {
        self.require_writable(subject)?;
        let numbers = BTreeSet::from_iter(doomed.iter().map(|version| version.number));
        let mut referrers = numbers
            .iter()
            .flat_map(|number| self.state.referrers(subject, *number));
        let is_in_the_way = |(name, referrer): &(&str, &Version)| {
            let is_doomed_too = *name == subject && numbers.contains(&referrer.number);
            // The id of a softly deleted referrer is still served, so what it refers to must not go for good.
            let needs_them = !referrer.is_deleted || self.call.has("permanent");
            needs_them && !is_doomed_too
        };
        let Some((_, referrer)) = referrers.find(is_in_the_way) else {
            return Ok(());
        };
        let reason = format!(
            "One or more references exist to the schema, such as from the id {}.",
            referrer.id
        );
        Err(Code::Referenced.because(reason))
    }

    /// The tombstones that delete the `doomed` versions for good.
    fn permanent_deletion(self, subject: &str, doomed: &[&Version]) -> Vec<StoreRecord> {
        let mut records = Vec::new();
        for version in doomed {
            records.extend(
                self.state
                    .tombstones(&RecordKey::Schema(subject.to_owned(), version.number)),
            );
        }
        // The record of the subject's soft deletion must stay as long as any version does, because it may be
        // what hides that version.
        let soft_deletion = RecordKey::DeleteSubject(subject.to_owned());
        let deletes_all = doomed.len() == self.state.versions(subject).len();
        if deletes_all && self.state.value(&soft_deletion).is_some() {
            records.extend(self.state.tombstones(&soft_deletion));
        }
        records
    }
}

fn receipt(version: &Version) -> Value {
    json!({ "id": version.id, "version": version.number, "guid": version.schema.guid().to_string() })
}
