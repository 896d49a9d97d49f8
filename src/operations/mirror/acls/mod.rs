//! Copies ACLs. This file finds out what both sides have, and what the destination should have.
//!
//! ```text
//! plan          decides which ACLs are created and deleted (pure)
//! precautions   keeps the ACLs from harming the destination or the mirror
//! copying       the copier's job, for which the records of a new topic wait
//! judging       what `check`, `verify` and `promote` say about them
//! ```
//!
//! The state has each ACL before it is created, and no other is ever deleted.

mod copying;
mod judging;
mod plan;
mod precautions;

use std::collections::BTreeSet;
use std::sync::Arc;

pub(crate) use copying::AclGate;

use crate::Mirror;
use crate::settings::AclChoice;
use kavka_cluster_client::admin::acls::ALL_ACLS;
use kavka_cluster_client::mirror_state::{Phase, of_topic};
use kavka_copying::acls::rules::{self, Acls, CLUSTER, GROUP, Owners, Reach, TOPIC, allows};
use kavka_copying::acls::{guards, resource_of};
use kavka_copying::completeness::{Judgement, Kind, Part};
use kavka_copying::positions::TopicIds;
use kavka_copying::reading::is_deleted;
use kavka_copying::sentences::naming;
use kavka_copying::{At, CopyError, CopyResult};
use kavka_protocol::ErrorCode;
use kavka_security::acl::AccessControlEntry;
use plan::Plan;

pub(crate) const COPYING_ACLS: &str = "copying the ACLs";

#[derive(Debug, thiserror::Error)]
enum AclError {
    #[error(
        "The mirror's user needs Describe on the source's cluster to read the ACLs. Grant that, or set acls=none."
    )]
    Hidden,
    #[error(
        "The source restricts access, but the destination has no authorizer, so everybody could read the copies. \
         Set authorizer.class.name there, or acls=none for the mirror."
    )]
    NoAuthorizer,
    #[error(
        "The source shows no ACL at all, which may be a fault, so the copied ACLs on {0} stay. Delete them \
         yourself, or set acls=none."
    )]
    SuddenlyNone(String),
    #[error(transparent)]
    Other(#[from] CopyError),
}

impl From<AclError> for CopyError {
    fn from(error: AclError) -> Self {
        match error {
            AclError::Other(error) => error,
            error => Self::Refused(error.to_string().into()),
        }
    }
}

struct Survey {
    reach: Reach,
    local_groups: BTreeSet<String>,
    /// The source's ACLs that are narrowed although all were asked for, to keep them off the mirror's state.
    kept_off_state: Acls,
    is_open_without_acls: bool,
    wanted: Acls,
    here: Acls,
    owners: Owners,
    /// Why the ACLs of the cluster are left out. The others are copied even so.
    cluster_verdict: CopyResult,
}

impl Survey {
    /// Takes the ALLOWs that only a promotion may create out of `wanted`, and names them.
    fn withhold(&mut self) -> CopyResult<Judgement> {
        let withheld = self.reach.withhold(&mut self.wanted, &self.here)?;
        let mut judgement = Judgement::default();
        if let Some(text) = naming(
            "These new ALLOWs may also apply to a promoted application, so only a planned promotion creates \
             them in full. After one with --force, create those that you need",
            users_and_resources_of(withheld.iter()),
        ) {
            judgement.add(Kind::Excluded, Part::Acls, text);
        }
        Ok(judgement)
    }

    fn plan(&self, mirror: &String, source: &Acls) -> Plan {
        plan::plan(
            mirror,
            &self.reach,
            source,
            &self.wanted,
            &self.here,
            &self.owners,
        )
    }
}

impl Plan {
    /// Names the ACLs that stay although the source has revoked them.
    fn name_outlasting(&self, judgement: &mut Judgement) {
        let grants = "These ALLOWs are revoked at the source, but stay because a promoted application may use \
                      them. Delete those that nobody needs";
        let denials = "These DENYs are revoked at the source or no longer mirrored, but stay because they \
                       limit an ALLOW that only the destination has";
        for (text, acls) in [
            (grants, &self.outlasting_grants),
            (denials, &self.outlasting_denials),
        ] {
            if let Some(text) = naming(text, users_and_resources_of(acls.iter())) {
                judgement.add(Kind::Excluded, Part::Acls, text);
            }
        }
    }
}

fn key_of(acl: &AccessControlEntry) -> String {
    let codes = [
        acl.resource_type,
        acl.pattern_type,
        acl.operation,
        acl.permission_type,
    ];
    serde_json::json!([codes, *acl.resource_name, *acl.principal, *acl.host]).to_string()
}

fn acl_of(key: &str) -> Option<AccessControlEntry> {
    let (codes, name, principal, host): ([i8; 4], String, String, String) = serde_json::from_str(key).ok()?;
    let [resource_type, pattern_type, operation, permission_type] = codes;
    Some(AccessControlEntry {
        resource_type,
        resource_name: name.into(),
        pattern_type,
        principal: principal.into(),
        host: host.into(),
        operation,
        permission_type,
    })
}

fn users_and_resources_of<'a>(acls: impl Iterator<Item = &'a AccessControlEntry>) -> BTreeSet<String> {
    acls.map(|acl| format!("{} on {}", acl.principal, resource_of(acl)))
        .collect()
}

impl Mirror {
    /// The user has asked for all ACLs of the file's source, and not for those of its destination.
    fn copies_all_acls(&self) -> bool {
        self.settings.acls == AclChoice::All && !self.settings.is_reversed
    }

    /// Returns `None` if ACLs are not wanted, or if the source has no authorizer.
    async fn source_acls(&self) -> Result<Option<Acls>, AclError> {
        if self.settings.acls == AclChoice::None {
            return Ok(None);
        }
        let described = self.source.describe_acls(ALL_ACLS).await;
        let mut acls = match described.as_ref().map_err(|error| error.code()) {
            Err(ErrorCode::SecurityDisabled | ErrorCode::UnsupportedVersion) => return Ok(None),
            Err(ErrorCode::ClusterAuthorizationFailed) => return Err(AclError::Hidden),
            _ => described.at_source()?,
        };
        // Without ACLs, an authorizer closes each topic to all but its super users.
        if acls.is_empty()
            && !precautions::has_authorizer(&self.destination)
                .await
                .at_destination()?
            && !guards::may_allow_everyone(&self.source).await
        {
            return Err(AclError::NoAuthorizer);
        }
        // What keeps the mirror from writing to the source must not keep it from writing to the copy.
        let own = self.own_principal();
        acls.retain(|acl| allows(acl) || Some(&*acl.principal) != own.as_deref());
        Ok(Some(acls))
    }

    /// Several mirrors may share the topics of one source.
    fn shares_source_with(&self, mirror: &String) -> bool {
        let state = self.state();
        let source_of = |mirror: &String| state.mirrors.get(mirror).map(|it| &it.source_cluster_id);
        source_of(mirror) == source_of(&self.settings.name)
    }

    /// A promotion follows its `sealed` topics, and the copier those that it copies.
    fn reach(&self, sealed: Option<&TopicIds>) -> Reach {
        let (state, mut reach) = (self.state(), Reach::default());
        for (name, topic) in state.topics_of(&self.settings.name) {
            let Some(id) = &topic.id else { continue };
            let resources = match topic.phase {
                Phase::Opening { .. } | Phase::Promoted { .. } => &mut reach.promoted,
                _ if sealed.map_or(topic.phase == Phase::Copying, |it| it.contains_key(name)) => {
                    &mut reach.followed
                }
                _ => &mut reach.paused,
            };
            resources.insert((TOPIC, name.as_str().into()));
            let groups = of_topic(&state.positions, id).filter(|(group, _)| self.settings.has_group(group));
            resources.extend(groups.map(|(group, _)| (GROUP, Arc::from(group))));
        }
        reach
    }

    /// The source's ACLs also cover the topics of its other mirrors, which may be promoted or stopped.
    async fn add_other_mirrors(&self, reach: &mut Reach) -> CopyResult {
        let mut promoted = Vec::new();
        for (name, topic) in &self.state().topics {
            match (&topic.phase, &topic.id) {
                _ if topic.mirror == self.settings.name || !self.shares_source_with(&topic.mirror) => {}
                (Phase::Opening { .. } | Phase::Promoted { .. }, Some(id)) => {
                    promoted.push((name.clone(), id.clone()))
                }
                // Its groups are not paused, because that mirror may follow them on another topic.
                (Phase::Stopped { .. }, _) => _ = reach.paused.insert((TOPIC, name.as_str().into())),
                _ => {}
            }
        }
        if promoted.is_empty() {
            return Ok(());
        }
        // The state keeps a deleted topic for as long as its mirror does not run, as after a rehearsal.
        let names = Vec::from_iter(promoted.iter().map(|(name, _)| name.as_str()));
        let here = self.destination.metadata(Some(&names)).await.at_destination()?;
        let state = self.state();
        for (name, id) in &promoted {
            if !is_deleted(&here, name, &Some(id.clone())) {
                let groups = of_topic(&state.positions, id).map(|(group, _)| (GROUP, Arc::from(group)));
                reach
                    .promoted
                    .extend(groups.chain([(TOPIC, name.as_str().into())]));
            }
        }
        Ok(())
    }

    async fn survey_acls(&self, source: &Acls, mut reach: Reach) -> Result<Survey, AclError> {
        let here = match self.destination.describe_acls(ALL_ACLS).await {
            Err(error) if error.code() == ErrorCode::SecurityDisabled => return Err(AclError::NoAuthorizer),
            here => here.at_destination()?,
        };
        // In this order, an ACL that another mirror has just made does not look like the destination's own.
        self.store.refresh().await?;
        Box::pin(self.add_other_mirrors(&mut reach)).await?;
        let owners = Owners::from_iter(
            self.state()
                .acls
                .iter()
                .filter_map(|(key, it)| Some((acl_of(key)?, it.mirrors.clone()))),
        );
        let (mut local_groups, mut cluster_verdict) = (BTreeSet::new(), Ok(()));
        let is_open_without_acls = guards::may_allow_everyone(&self.destination).await;
        let mut kept_off_state = Acls::new();
        let wanted = if self.copies_all_acls() {
            let mut wanted = reach.all_of(source);
            let copies = &reach.followed | &reach.paused;
            kept_off_state = rules::keep_off_state(&mut wanted, &here, &copies, is_open_without_acls)?;
            cluster_verdict = self.check_cluster_acls(&wanted, &here, is_open_without_acls);
            wanted
                .retain(|acl| cluster_verdict.is_ok() || acl.resource_type != CLUSTER || here.contains(acl));
            wanted
        } else {
            local_groups = Box::pin(self.local_groups(&reach.followed)).await?;
            let mut wanted = reach.confined(source, &here, &owners)?;
            plan::spare_local_groups(&mut wanted, &local_groups, &owners);
            for resources in [&mut reach.followed, &mut reach.paused] {
                resources.retain(|(kind, name)| *kind != GROUP || !local_groups.contains(&**name));
            }
            wanted
        };
        Ok(Survey {
            reach,
            local_groups,
            kept_off_state,
            is_open_without_acls,
            wanted,
            here,
            owners,
            cluster_verdict,
        })
    }
}
