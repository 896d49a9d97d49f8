//! Keeps the destination's ACLs in step with the source's, and tells the copier which topics have theirs.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use tokio::time::{Instant, sleep};

use super::plan::Plan;
use super::{AclError, key_of, users_and_resources_of};
use crate::Mirror;
use crate::settings::AclChoice;
use kavka_cluster_client::mirror_state::{AclEntry, Change, State, of_topic};
use kavka_copying::acls::order::{Uncreated, change_in_order};
use kavka_copying::acls::rules::{self, Acls, allows};
use kavka_copying::acls::{ACLS_AT_ONCE, resources_of};
use kavka_copying::completeness::Judgement;
use kavka_copying::outcomes::Level;
use kavka_copying::positions::TopicIds;
use kavka_copying::reading::trust::Trust;
use kavka_copying::sentences::{naming, some_of};
use kavka_copying::{CopyError, CopyResult};
use kavka_security::acl::AccessControlEntry;
use kavka_shell::units::counted;

/// The source's ACLs are read this often, and at once for a new topic. Many ACLs make it rarer.
const LOOK_SECONDS: u32 = 5;
const ACLS_READ_A_SECOND: usize = 1000;
/// The destination's ACLs are read this often while nothing changes at the source.
const IDLE_SECONDS: u32 = 60;
const REFUSAL_SECONDS: u32 = 10;

/// The topics whose first records may be copied, because they have their ACLs or get none.
#[derive(Default)]
pub(crate) struct AclGate(RefCell<TopicIds>);

#[derive(Default)]
pub(crate) struct AclMemory {
    next_look: Option<Instant>,
    topics_version: u64,
    /// Until then, only a change of `seen` is a reason to look at the destination.
    next_pass: Option<Instant>,
    /// The source's ACLs, and two numbers that change with the mirrored topics and groups.
    seen: (Acls, u64, usize),
    last_pass: Pass,
}

/// What one attempt to copy the ACLs has left undone.
#[derive(Default)]
pub(super) struct Pass {
    lacking_topics: BTreeSet<String>,
    /// It names the ACLs in which the destination differs on purpose.
    notes: Judgement,
    /// Why some ACLs are not copied.
    pub omission: Option<CopyError>,
    /// It names the topics from which the ACLs shut out the mirror.
    pub lockout: Option<CopyError>,
}

impl Mirror {
    /// A topic whose copy has begun does not wait again, since its records are there already.
    pub(crate) fn awaits_acls(&self, gate: &AclGate, topic: &str, id: &str) -> bool {
        self.settings.acls != AclChoice::None
            && gate.0.borrow().get(topic).is_none_or(|it| it != id)
            && of_topic(&self.state().partitions, id).next().is_none()
    }

    /// Waits until a look at the source is due, and takes it. It sets `needs_routes` if the gate opens.
    pub(crate) async fn follow_acls(
        &self,
        memory: &mut AclMemory,
        trust: &Trust<'_>,
        gate: &AclGate,
        needs_routes: &Cell<bool>,
        note: &dyn Fn(Judgement),
    ) -> CopyResult {
        if self.settings.acls == AclChoice::None {
            return std::future::pending().await;
        }
        while Some(Instant::now()) < memory.next_look && self.state().topics_version == memory.topics_version
        {
            sleep(self.seconds(1) / 10).await;
        }
        // The topics are taken first, so that the ACLs are newer than each of them.
        let mut topics = self.copied_topics(&self.state());
        memory.topics_version = self.state().topics_version;
        let looked = Box::pin(self.look_at_acls(memory, trust)).await;
        let pause = *looked.as_ref().unwrap_or(&LOOK_SECONDS);
        memory.next_look = Some(Instant::now() + self.seconds(pause));
        let failure = match looked {
            Ok(_) => {
                let pass = &memory.last_pass;
                note(pass.notes.clone());
                topics.retain(|name, _| !pass.lacking_topics.contains(name));
                pass.omission.clone().or(pass.lockout.clone())
            }
            Err(error) => return Err(self.with_waiting_topics(error.into(), gate)),
        };
        if topics.iter().any(|(name, id)| self.awaits_acls(gate, name, id)) {
            needs_routes.set(true);
        }
        gate.0.replace(topics);
        failure.map_or(Ok(()), |error| Err(self.with_waiting_topics(error, gate)))
    }

    pub(super) fn has_made_acls(&self) -> bool {
        self.state()
            .acls
            .values()
            .any(|it| it.mirrors.contains(&self.settings.name))
    }

    fn with_waiting_topics(&self, error: CopyError, gate: &AclGate) -> CopyError {
        let mut waiting = self.copied_topics(&self.state());
        waiting.retain(|name, id| self.awaits_acls(gate, name, id));
        if waiting.is_empty() || matches!(error, CopyError::Fatal(_)) {
            return error;
        }
        let names = some_of(waiting.into_keys());
        CopyError::Refused(format!("The records of {names} wait for their ACLs. {error}").into())
    }

    /// Returns the seconds until the next look.
    async fn look_at_acls(&self, memory: &mut AclMemory, trust: &Trust<'_>) -> Result<u32, AclError> {
        let agreement = trust.agreement();
        let Some(source) = self.source_acls().await? else {
            trust.check_cluster_id().await?;
            (memory.last_pass, memory.next_pass) = (Pass::default(), None);
            return Ok(IDLE_SECONDS);
        };
        trust.check(agreement)?;
        let pause = ((source.len() / ACLS_READ_A_SECOND) as u32).clamp(LOOK_SECONDS, IDLE_SECONDS);
        let seen = (source, memory.topics_version, self.state().positions.len());
        if seen != memory.seen || memory.next_pass <= Some(Instant::now()) {
            memory.next_pass = None;
            trust.check_cluster_id().await?;
            memory.last_pass = Box::pin(self.copy_acls(&seen.0, None)).await?;
            let rest = match (&memory.last_pass.omission, &memory.last_pass.lockout) {
                (None, None) => IDLE_SECONDS,
                _ => REFUSAL_SECONDS,
            };
            (memory.seen, memory.next_pass) = (seen, Some(Instant::now() + self.seconds(rest)));
        }
        Ok(pause)
    }

    pub(super) async fn copy_acls(&self, source: &Acls, sealed: Option<&TopicIds>) -> Result<Pass, AclError> {
        self.store.refresh().await?;
        let (name, reach) = (&self.settings.name, self.reach(sealed));
        if !self.has_made_acls() && (source.is_empty() || reach.followed.is_empty()) {
            return Ok(Pass::default());
        }
        let mut survey = self.survey_acls(source, reach).await?;
        let mut notes = match sealed {
            Some(_) => Judgement::default(),
            None => survey.withhold()?,
        };
        let plan = survey.plan(name, source);
        plan.name_outlasting(&mut notes);
        if source.is_empty() && plan.to_delete.iter().any(|acl| survey.here.contains(acl)) {
            return Err(AclError::SuddenlyNone(some_of(resources_of(
                plan.to_delete.iter(),
            ))));
        }
        // An ACL is claimed only once, so one that keeps being refused does not repeat these.
        let mut warnings = self.acl_warnings(&survey, &plan.to_claim.iter().cloned().collect());
        // Only a promotion creates such ALLOWs. The user may have deleted one here on purpose.
        let lasting = plan
            .to_create
            .iter()
            .filter(|acl| survey.reach.is_lasting_grant(acl));
        warnings.extend(naming(
            "These ALLOWs of the source may also apply to a promoted application, and are created now",
            users_and_resources_of(lasting),
        ));
        for warning in warnings {
            self.remark(Level::Warning.of(warning));
        }
        let uncreated = self.carry_out(&plan).await?;
        Ok(Pass {
            notes,
            lacking_topics: rules::topics_under(&uncreated.acls, &survey.reach.followed),
            lockout: self.check_own_access(&survey.reach.followed).await.err(),
            omission: uncreated.check().and(survey.cluster_verdict).err(),
        })
    }

    async fn carry_out(&self, plan: &Plan) -> CopyResult<Uncreated> {
        let name = &self.settings.name;
        let leave = |mirrors: &mut Vec<String>| mirrors.retain(|it| it != name);

        self.change_owners(&plan.to_claim, &|mirrors| {
            mirrors.extend((!mirrors.contains(name)).then(|| name.clone()))
        })
        .await?;
        // If the other mirror has left meanwhile, the next pass deletes the ACL.
        self.change_owners(&plan.to_leave, &|mirrors| {
            if mirrors.len() > 1 {
                leave(mirrors)
            }
        })
        .await?;
        let uncreated = change_in_order(&self.destination, &plan.to_create, &plan.to_delete).await?;
        let mut deleted = plan.to_delete.clone();
        deleted.retain(|acl| allows(acl) || !uncreated.overlaps(acl));
        let created = plan.to_create.len() - uncreated.acls.len();
        if created + deleted.len() > 0 {
            self.say(format!(
                "Created {}, and deleted {}.",
                counted(created, "ACL"),
                deleted.len()
            ));
        }
        self.change_owners(&deleted, &leave).await?;
        Ok(uncreated)
    }

    async fn change_owners(
        &self,
        acls: &[AccessControlEntry],
        change: &dyn Fn(&mut Vec<String>),
    ) -> CopyResult {
        let changed = |state: &State, key: String| {
            let mut entry = state.acls.get(&key).cloned().unwrap_or_default();
            change(&mut entry.mirrors);
            match entry.mirrors.is_empty() {
                true => Change::remove::<AclEntry>(&key),
                false => Change::put(&key, &entry),
            }
        };
        for acls in acls.chunks(ACLS_AT_ONCE) {
            self.store
                .update(&|state| Ok(acls.iter().map(|acl| changed(state, key_of(acl))).collect()))
                .await?;
        }
        Ok(())
    }
}
