//! Copies ACLs. `rules` decides which, and `guards` keeps them from harming the destination.
//!
//! A *wide* ACL has a prefix or the wildcard. It would also apply to topics that the destination gets later,
//! so it is *narrowed*: each mirrored topic or group that it matches gets a literal one. The state has each
//! ACL before it is created, and no other is ever deleted.

pub(crate) mod guards;
pub(crate) mod rules;

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::time::Instant;

use crate::check::{Remarks, some_of};
use crate::error::{At, refuse};
use crate::positions::TopicIds;
use crate::settings::AclChoice;
use crate::{Mirror, MirrorError, MirrorResult};
use kavka_cluster_client::admin::acls::ALL_ACLS;
use kavka_cluster_client::mirror_state::{AclEntry, Change, Phase, State, of_topic};
use kavka_protocol::ErrorCode;
use kavka_security::acl::{AccessControlEntry, AclFilter, AclOperation, codes};
use kavka_shell::acl_names;
use kavka_shell::units::counted;
use rules::{Acls, CLUSTER, GROUP, Owners, Plan, Reach, Resources, TOPIC, allows, denies, is_wide, touches};

pub(crate) const ACLS_AT_ONCE: usize = 1000;

#[derive(Default)]
pub(crate) struct AclMemory {
    next_look: Option<Instant>,
    /// Until then, only a change of `seen` is a reason to look at the destination.
    next_pass: Option<Instant>,
    /// The source's ACLs, and two numbers that change with the mirrored topics and groups.
    seen: (Acls, u64, usize),
    failure: Option<MirrorError>,
}

struct Survey {
    reach: Reach,
    local_groups: BTreeSet<String>,
    wanted: Acls,
    here: Acls,
    owners: Owners,
    /// Why the ACLs of the cluster are left out. The others are copied even so.
    cluster_verdict: MirrorResult,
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

fn filter_of(acl: &AccessControlEntry) -> AclFilter<'_> {
    AclFilter {
        resource_type: acl.resource_type,
        resource_name: Some(&acl.resource_name),
        pattern_type: acl.pattern_type,
        principal: Some(&acl.principal),
        host: Some(&acl.host),
        operation: acl.operation,
        permission_type: acl.permission_type,
    }
}

pub(crate) fn resources_of<'a>(acls: impl Iterator<Item = &'a AccessControlEntry>) -> BTreeSet<String> {
    let text = |acl: &AccessControlEntry| {
        let star = if acl.pattern_type == codes::PREFIXED {
            "*"
        } else {
            ""
        };
        format!(
            "{} {}{star}",
            acl_names::resource_type_name(acl.resource_type),
            acl.resource_name
        )
    };
    acls.map(text).collect()
}

impl Mirror {
    pub(crate) async fn follow_acls(&self, memory: &mut AclMemory) -> MirrorResult {
        let now = Instant::now();
        if memory.next_look <= Some(now) {
            let Some(source) = self.source_acls().await? else {
                *memory = AclMemory {
                    next_look: Some(now + self.seconds(60)),
                    ..AclMemory::default()
                };
                return Ok(());
            };
            memory.next_look = Some(now + self.seconds((source.len() / 200).min(60) as u32));
            let seen = (source, self.state().topics_version, self.state().positions.len());
            if seen != memory.seen || memory.next_pass <= Some(now) {
                memory.failure = Box::pin(self.copy_acls(&seen.0, None)).await.err();
                let pause = match memory.failure {
                    None => 60,
                    Some(MirrorError::Refused(_)) => 10,
                    Some(_) => 0,
                };
                (memory.seen, memory.next_pass) = (seen, Some(Instant::now() + self.seconds(pause)));
            }
        }
        memory.failure.clone().map_or(Ok(()), Err)
    }

    pub(crate) async fn copy_last_acls(&self, topics: &TopicIds) -> MirrorResult {
        let Some(source) = self.source_acls().await? else {
            return Ok(());
        };
        self.copy_acls(&source, Some(topics)).await?;
        // Such an ACL is a common way to bring the source to rest.
        let sealed = Resources::from_iter(topics.keys().map(|name| (TOPIC, name.as_str().into())));
        let closed = resources_of(
            source
                .iter()
                .filter(|acl| denies(acl, AclOperation::Write) && touches(acl, &sealed)),
        );
        if !closed.is_empty() {
            self.say(format!(
                "Warning: The ACLs that deny writing to {} now hold at the destination too.",
                some_of(closed)
            ));
        }
        Ok(())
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
        remarks
            .problems
            .extend(checked.err().map(|error| error.to_string()));
    }

    async fn tell_of_acls(&self, reach: Reach, notes: &mut Vec<String>) -> MirrorResult {
        let Some(source) = self.source_acls().await?.filter(|it| !it.is_empty()) else {
            return Ok(());
        };
        let survey = self.survey_acls(&source, reach).await?;
        let followed = &survey.reach.followed;
        notes.push(format!(
            "The source has {}, and the destination gets {}.",
            counted(source.len(), "ACL"),
            survey.wanted.len()
        ));
        let mut note = |text: &str, names: BTreeSet<String>| {
            notes.extend((!names.is_empty()).then(|| format!("{text}: {}.", some_of(names))));
        };
        let lacking = || {
            source
                .iter()
                .filter(|acl| !survey.wanted.contains(*acl) && !survey.here.contains(*acl))
        };
        note(
            "These ACLs are narrowed to the mirrored topics and their groups, so they allow no new names",
            resources_of(lacking().filter(|acl| is_wide(acl) && touches(acl, followed))),
        );
        // Each type has its own line, so that many topics do not hide a transactional id.
        for kind in codes::RESOURCE_TYPES.filter(|_| !self.copies_all_acls()) {
            note(
                "These ACLs are left out, so create those that the applications need, or set acls=all",
                resources_of(lacking().filter(|acl| acl.resource_type == kind && !touches(acl, followed))),
            );
        }
        note(
            "These groups get no ACLs, because the destination uses them for something else",
            survey.local_groups,
        );
        note(
            "These have a DENY that may also stop the mirror, unless its user is in the destination's super.users",
            resources_of(self.denials_of_own_user(&survey.wanted)),
        );
        let mut bare = BTreeSet::from_iter(
            followed
                .iter()
                .filter(|it| it.0 == TOPIC)
                .map(|it| it.1.to_string()),
        );
        for acl in source.iter().filter(|acl| acl.resource_type == TOPIC) {
            if !bare.is_empty() {
                rules::narrowed(acl, followed).for_each(|it| _ = bare.remove(&*it.resource_name));
            }
        }
        note(
            "These topics have no ACL, so the destination's own rules decide who may use them",
            bare,
        );
        if guards::may_allow_everyone(&self.destination).await {
            notes.push(
                "If the destination has allow.everyone.if.no.acl.found=true, a copy is open to all while it has no ACL. \
                 Its first ACL also shuts out the mirror's user, unless that has ACLs of its own or is in super.users.".to_owned(),
            );
        }
        survey.cluster_verdict
    }

    /// The user has asked for all ACLs of the file's source, and not for those of its destination.
    fn copies_all_acls(&self) -> bool {
        self.settings.acls == AclChoice::All && !self.settings.is_reversed
    }

    /// Returns `None` if ACLs are not wanted, or if the source has no authorizer.
    async fn source_acls(&self) -> MirrorResult<Option<Acls>> {
        if self.settings.acls == AclChoice::None {
            return Ok(None);
        }
        let described = Box::pin(self.source.describe_acls(ALL_ACLS)).await;
        let mut acls = match described.as_ref().map_err(|error| error.code()) {
            Err(ErrorCode::SecurityDisabled | ErrorCode::UnsupportedVersion) => return Ok(None),
            Err(ErrorCode::ClusterAuthorizationFailed) => {
                refuse!(
                    "The mirror's user needs Describe on the source's cluster to read the ACLs. Grant that, or set acls=none."
                )
            }
            _ => described.at_source()?,
        };
        // What keeps the mirror from writing to the source must not keep it from writing to the copy.
        let own = self.own_principal();
        acls.retain(|acl| allows(acl) || Some(&*acl.principal) != own.as_deref());
        Ok(Some(acls))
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

    async fn survey_acls(&self, source: &Acls, mut reach: Reach) -> MirrorResult<Survey> {
        let here = match Box::pin(self.destination.describe_acls(ALL_ACLS)).await {
            Err(error) if error.code() == ErrorCode::SecurityDisabled => refuse!(
                "The source has ACLs, but the destination has no authorizer, so everybody may read the copies. \
                 Set authorizer.class.name there, or acls=none for the mirror."
            ),
            here => here.at_destination()?,
        };
        // In this order, an ACL that another mirror has just made does not look like the destination's own.
        self.store.refresh().await?;
        let owners = Owners::from_iter(
            self.state()
                .acls
                .iter()
                .filter_map(|(key, it)| Some((acl_of(key)?, it.mirrors.clone()))),
        );
        let (mut local_groups, mut cluster_verdict) = (BTreeSet::new(), Ok(()));
        let wanted = if self.copies_all_acls() {
            let mut wanted = reach.all_of(source);
            cluster_verdict = self.check_cluster_acls(&wanted, &here).await;
            wanted
                .retain(|acl| cluster_verdict.is_ok() || acl.resource_type != CLUSTER || here.contains(acl));
            wanted
        } else {
            local_groups = Box::pin(self.local_groups(&reach.followed)).await?;
            for resources in [&mut reach.followed, &mut reach.paused] {
                resources.retain(|(kind, name)| *kind != GROUP || !local_groups.contains(&**name));
            }
            reach.confined(source, &here, &owners)?
        };
        Ok(Survey {
            reach,
            local_groups,
            wanted,
            here,
            owners,
            cluster_verdict,
        })
    }

    async fn copy_acls(&self, source: &Acls, sealed: Option<&TopicIds>) -> MirrorResult {
        self.store.refresh().await?;
        let (name, reach) = (&self.settings.name, self.reach(sealed));
        let has_made_any = self.state().acls.values().any(|it| it.mirrors.contains(name));
        if !has_made_any && (source.is_empty() || reach.followed.is_empty()) {
            return Ok(());
        }
        let mut survey = self.survey_acls(source, reach).await?;
        // What could never be taken back is granted only by a promotion.
        survey
            .wanted
            .retain(|acl| sealed.is_some() || !allows(acl) || !survey.reach.is_for_good(acl));
        let plan = rules::plan(name, &survey.reach, &survey.wanted, &survey.here, &survey.owners);
        if source.is_empty() && plan.to_delete.iter().any(|acl| survey.here.contains(acl)) {
            refuse!(
                "The source shows no ACL at all, which may be a fault, so the copies on {} stay. Delete them yourself, or set acls=none.",
                some_of(resources_of(plan.to_delete.iter()))
            );
        }
        self.carry_out(&plan).await?;
        self.check_own_access(&survey.reach.followed)
            .await
            .and(survey.cluster_verdict)
    }

    async fn carry_out(&self, plan: &Plan) -> MirrorResult {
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
        let those = |acls: &[AccessControlEntry], allowing| {
            Vec::from_iter(acls.iter().filter(|acl| allows(acl) == allowing).cloned())
        };
        let create = async |allowing| {
            let mut result = Ok(());
            for acls in those(&plan.to_create, allowing).chunks(ACLS_AT_ONCE) {
                result = result.and(self.destination.create_acls(acls).await);
            }
            result.at_destination()
        };
        let delete = async |allowing| {
            for acls in those(&plan.to_delete, allowing).chunks(ACLS_AT_ONCE) {
                self.destination
                    .delete_acls(&Vec::from_iter(acls.iter().map(filter_of)))
                    .await
                    .at_destination()?;
            }
            Ok(())
        };
        // No ALLOW is ever without its DENY, and an ACL that is refused does not keep a revoked one alive.
        let created = async {
            create(false).await?;
            create(true).await
        }
        .await;
        delete(true).await.and(created)?;
        delete(false).await?;
        if !plan.to_create.is_empty() || !plan.to_delete.is_empty() {
            self.destination.settle().await;
            self.say(format!(
                "Created {}, and deleted {}.",
                counted(plan.to_create.len(), "ACL"),
                plan.to_delete.len()
            ));
        }
        self.change_owners(&plan.to_delete, &leave).await
    }

    async fn change_owners(
        &self,
        acls: &[AccessControlEntry],
        change: &dyn Fn(&mut Vec<String>),
    ) -> MirrorResult {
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
