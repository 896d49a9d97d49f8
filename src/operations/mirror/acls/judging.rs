//! What `check`, `verify` and `promote` say about the ACLs.

use std::collections::BTreeSet;

use super::{COPYING_ACLS, Survey, precautions, users_and_resources_of};
use crate::Mirror;
use crate::check::Remarks;
use crate::settings::AclChoice;
use kavka_copying::acls::rules::{self, Acls, GROUP, Reach, TOPIC, allows, denies, is_wide, touches};
use kavka_copying::acls::{guards, resources_of};
use kavka_copying::completeness::{Judgement, Kind, Part};
use kavka_copying::destination::may_pass;
use kavka_copying::outcomes::Level;
use kavka_copying::positions::TopicIds;
use kavka_copying::sentences::{naming, some_of};
use kavka_copying::{CopyError, CopyResult};
use kavka_security::acl::{AclOperation, codes};
use kavka_shell::units::counted;

impl Mirror {
    /// Copies the ACLs of the topics that are being promoted, and notes those that stay behind.
    pub(crate) async fn copy_last_acls(&self, topics: &TopicIds, judgement: &mut Judgement) -> CopyResult {
        let source = match self.source_acls().await.map_err(CopyError::from) {
            Err(error) if may_pass(&error) => return Err(error),
            source => source,
        };
        let Some(source) = judgement.seen(Part::Acls, "The ACLs", source).flatten() else {
            return Ok(());
        };
        let omission = match self
            .copy_acls(&source, Some(topics))
            .await
            .map_err(CopyError::from)
        {
            Ok(pass) => pass.lockout.map_or(Ok(pass.omission), Err)?,
            Err(error @ CopyError::Refused(_)) => Some(error),
            Err(error) => return Err(error),
        };
        if let Some(error) = omission {
            judgement.add(Kind::LeftOut, Part::Acls, error.to_string());
            return Ok(());
        }
        // Such an ACL is a common way to bring the source to rest.
        let sealed = rules::topics_named(topics.keys());
        let closed = resources_of(
            source
                .iter()
                .filter(|acl| denies(acl, AclOperation::Write) && touches(acl, &sealed)),
        );
        if !closed.is_empty() {
            self.say(Level::Warning.of(format!(
                "The ACLs that deny writing to {} now apply at the destination too.",
                some_of(closed)
            )));
        }
        // The controller has taken all ACLs, so a broker that does not show one only lags.
        self.compare_acls(&source, topics, Kind::Lag, judgement).await
    }

    /// Compares the ACLs of topics that are still being copied, and of their groups.
    pub(crate) async fn judge_acls(&self, topics: &TopicIds, judgement: &mut Judgement) {
        let compared = async {
            let Some(source) = self.source_acls().await? else {
                return Ok(());
            };
            self.compare_acls(&source, topics, self.shortfall_of(COPYING_ACLS), judgement)
                .await
        }
        .await;
        judgement.seen(Part::Acls, "The ACLs", compared);
    }

    async fn compare_acls(
        &self,
        source: &Acls,
        topics: &TopicIds,
        shortfall: Kind,
        judgement: &mut Judgement,
    ) -> CopyResult {
        if source.is_empty() && !self.has_made_acls() {
            return Ok(());
        }
        let mut survey = self.survey_acls(source, self.reach(Some(topics))).await?;
        judgement.merge(survey.withhold()?);
        for resource in resources_of(survey.wanted.difference(&survey.here)) {
            judgement.add(
                shortfall,
                Part::Acls,
                format!("The destination lacks ACLs on {resource}."),
            );
        }
        self.judge_extra_grants(source, &survey, shortfall, judgement);
        for exclusion in self.acl_exclusions(source, &survey) {
            judgement.add(Kind::Excluded, Part::Acls, exclusion);
        }
        if let Err(error) = survey.cluster_verdict {
            judgement.add(Kind::LeftOut, Part::Acls, error.to_string());
        }
        Ok(())
    }

    /// Names the ALLOWs that only the destination has.
    fn judge_extra_grants(&self, source: &Acls, survey: &Survey, shortfall: Kind, judgement: &mut Judgement) {
        let plan = survey.plan(&self.settings.name, source);
        plan.name_outlasting(judgement);
        let to_delete = Acls::from_iter(plan.to_delete);
        let extra = survey.here.difference(&survey.wanted);
        let extra = extra.filter(|acl| allows(acl) && !plan.outlasting_grants.contains(*acl));
        let (revoked, mut staying): (Vec<_>, Vec<_>) = extra.partition(|acl| to_delete.contains(*acl));
        for resource in resources_of(revoked.into_iter()) {
            let text = format!(
                "The destination still grants permissions on {resource} that the source has revoked."
            );
            judgement.add(shortfall, Part::Acls, text);
        }
        let own = self.own_principal();
        staying.retain(|acl| {
            let is_as_at_source = source.contains(*acl) && !survey.kept_off_state.contains(*acl);
            !is_as_at_source
                && touches(acl, &survey.reach.followed)
                && Some(&*acl.principal) != own.as_deref()
        });
        if let Some(text) = naming(
            "These ACLs of the destination may grant more than the source does, and the mirror does not delete them",
            users_and_resources_of(staying.into_iter()),
        ) {
            judgement.add(Kind::Excluded, Part::Acls, text);
        }
    }

    /// Names the ACLs that the mirror's settings do not choose.
    fn acl_exclusions(&self, source: &Acls, survey: &Survey) -> Vec<String> {
        let (followed, mut notes) = (&survey.reach.followed, Vec::new());
        let lacking = || {
            source
                .iter()
                .filter(|acl| !survey.wanted.contains(*acl) && !survey.here.contains(*acl))
        };
        notes.extend(naming(
            "These ACLs are narrowed to the mirrored topics and their groups, so they allow no new names",
            resources_of(lacking().filter(|acl| is_wide(acl) && touches(acl, followed))),
        ));
        // Each type has its own line, so that many topics do not hide a transactional id.
        for kind in codes::RESOURCE_TYPES.filter(|_| !self.copies_all_acls()) {
            let unused = lacking().filter(|acl| {
                acl.resource_type == kind && !touches(acl, followed) && !touches(acl, &survey.reach.paused)
            });
            notes.extend(naming(
                "These ACLs are left out, so create those that the applications need, or set acls=all",
                resources_of(unused),
            ));
        }
        notes.extend(naming(
            "These groups get no new permissions, because the destination uses them for something else",
            survey.local_groups.clone(),
        ));
        notes.extend(naming(
            guards::KEPT_OFF_STATE,
            resources_of(survey.kept_off_state.iter()),
        ));
        notes
    }

    pub(super) fn acl_warnings(&self, survey: &Survey, new: &Acls) -> Vec<String> {
        let (user, followed) = (self.own_principal(), &survey.reach.followed);
        let at_risk = rules::topics_at_risk(
            new,
            &survey.here,
            followed,
            user.as_deref(),
            survey.is_open_without_acls,
        );
        guards::warnings(new, at_risk).collect()
    }

    pub(crate) async fn check_acls(
        &self,
        topics: &BTreeSet<String>,
        groups: &BTreeSet<String>,
        remarks: &mut Remarks,
    ) {
        let mut reach = self.reach(None);
        for (kind, names) in [(TOPIC, topics), (GROUP, groups)] {
            reach
                .followed
                .extend(names.iter().map(|name| (kind, name.as_str().into())));
        }
        let checked = self.tell_of_acls(reach, &mut remarks.notes).await;
        remarks.judgement.obstacles(Part::Acls, checked.err());
    }

    async fn tell_of_acls(&self, reach: Reach, notes: &mut Vec<String>) -> CopyResult {
        let Some(source) = self.source_acls().await?.filter(|it| !it.is_empty()) else {
            if self.settings.acls != AclChoice::None
                && precautions::has_authorizer(&self.destination).await == Ok(true)
            {
                self.remark(Level::Warning.of(
                    "The destination has an authorizer, but the source has no ACLs to copy. Make \
                     sure that your applications have permissions at the destination before they move.",
                ));
            }
            return Ok(());
        };
        let survey = self.survey_acls(&source, reach).await?;
        let followed = &survey.reach.followed;
        notes.push(format!(
            "The source has {}, and the destination gets {}.",
            counted(source.len(), "ACL"),
            survey.wanted.len()
        ));
        notes.extend(self.acl_exclusions(&source, &survey));
        notes.extend(naming(
            "These have a DENY that may also stop the mirror, unless its user is in the destination's super.users",
            resources_of(self.denials_of_own_user(&survey.wanted)),
        ));
        notes.extend(self.acl_warnings(&survey, &(&survey.wanted - &survey.here)));
        let topics = followed
            .iter()
            .filter(|it| it.0 == TOPIC)
            .map(|it| it.1.to_string());
        notes.extend(naming(
            "These topics have no ACL, so the destination's own rules decide who may use them",
            &BTreeSet::from_iter(topics) - &rules::topics_under(&source, followed),
        ));
        if survey.is_open_without_acls {
            notes.push(
                "If the destination has allow.everyone.if.no.acl.found=true, a copy is open to all while it has no ACL. \
                 Its first ACL also shuts out the mirror's user, unless that has ACLs of its own or is in super.users.".to_owned(),
            );
        }
        survey.cluster_verdict
    }
}
