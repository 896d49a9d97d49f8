//! The document with the ACLs of a backup: reads it from a cluster, and creates those that a restore needs.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::format::{Catalog, DOCUMENT_BYTES_MAX, LABEL_KEY, Label, encode};
use super::{Backup, Checkpoint};
use crate::restore::{Restoration, RestoredAcls, Target};
use kavka_cluster_client::Cluster;
use kavka_cluster_client::admin::acls::ALL_ACLS;
use kavka_cluster_client::mirror_state::State;
use kavka_copying::acls::guards::{KEPT_OFF_STATE, local_groups, may_allow_everyone, warnings};
use kavka_copying::acls::order::change_in_order;
use kavka_copying::acls::resources_of;
use kavka_copying::acls::rules::{self, CLUSTER, GROUP, Owners, Reach, Resources, TOPIC, allows};
use kavka_copying::completeness::{Judgement, Kind, OnLoss, Part};
use kavka_copying::outcomes::{Message, Outcome};
use kavka_copying::reading::cluster_id;
use kavka_copying::reading::trust::Trust;
use kavka_copying::selection::Selection;
use kavka_copying::sentences::{naming, some_of};
use kavka_copying::{At, CopyResult, refuse};
use kavka_protocol::ErrorCode;
use kavka_security::acl::{AccessControlEntry, codes};
use kavka_shell::acl_names::{operation_name, pattern_type_name, permission_type_name, resource_type_name};
use kavka_shell::units::counted;

#[derive(Serialize, Deserialize)]
pub(crate) struct Acls {
    /// Why the cluster has shown none.
    unavailable: Option<String>,
    has_all_topics: bool,
    acls: Vec<Acl>,
}

#[derive(Serialize, Deserialize)]
struct Acl {
    resource_type: String,
    resource_name: String,
    pattern_type: String,
    principal: String,
    host: String,
    operation: String,
    permission_type: String,
}

impl Acl {
    fn new(acl: &AccessControlEntry) -> Self {
        Self {
            resource_type: resource_type_name(acl.resource_type).to_owned(),
            resource_name: acl.resource_name.to_string(),
            pattern_type: pattern_type_name(acl.pattern_type).to_owned(),
            principal: acl.principal.to_string(),
            host: acl.host.to_string(),
            operation: operation_name(acl.operation).to_owned(),
            permission_type: permission_type_name(acl.permission_type).to_owned(),
        }
    }

    /// The pattern type may be a vendor's, so the name is taken as a prefix.
    fn may_concern(&self, name: &str) -> bool {
        name.starts_with(self.resource_name.split('*').next().unwrap_or_default())
    }

    fn may_concern_any(&self, targets: &[Target]) -> bool {
        let mut names = targets
            .iter()
            .flat_map(|it| it.manifest.groups.keys().chain([&it.manifest.topic, &it.name]));
        names.any(|name| self.may_concern(name))
    }

    /// Returns `None` for a kind that kavka does not know, such as a vendor's.
    fn entry(&self) -> Option<AccessControlEntry> {
        let code = |name: &str, name_of: fn(i8) -> &'static str| {
            (0..i8::MAX)
                .find(|code| name_of(*code) == name)
                .filter(|code| *code > codes::ANY)
        };
        Some(AccessControlEntry {
            resource_type: code(&self.resource_type, resource_type_name)?,
            resource_name: self.resource_name.as_str().into(),
            pattern_type: code(&self.pattern_type, pattern_type_name).filter(|it| *it != codes::MATCH)?,
            principal: self.principal.as_str().into(),
            host: self.host.as_str().into(),
            operation: code(&self.operation, operation_name)?,
            permission_type: code(&self.permission_type, permission_type_name)?,
        })
    }
}

#[derive(Default)]
pub(crate) struct AclReading {
    /// The encoded `Acls`.
    pub document: Option<String>,
    /// True if the broker that has listed them may have been cut off since its confirmation.
    pub is_in_doubt: bool,
}

/// A user need not be allowed to read ACLs, unless they `were_read` before.
pub(crate) async fn read_acls(
    cluster: &Cluster,
    trust: &Trust<'_>,
    selection: &Selection,
    were_read: bool,
) -> CopyResult<AclReading> {
    let agreement = trust.agreement();
    let described = cluster.describe_acls(ALL_ACLS).await;
    let is_in_doubt = described.is_ok() && !trust.is_beyond_doubt(agreement);
    let has_all_topics = selection.begins_with_all();
    let none = |why: &str| Acls {
        unavailable: Some(why.to_owned()),
        has_all_topics,
        acls: Vec::new(),
    };
    let document = encode(&match described.as_ref().map_err(|error| error.code()) {
        Err(ErrorCode::SecurityDisabled | ErrorCode::UnsupportedVersion) => {
            none("The cluster had no authorizer.")
        }
        Err(ErrorCode::ClusterAuthorizationFailed) if !were_read => return Ok(AclReading::default()),
        _ => {
            let acls = described.at_source()?.iter().map(Acl::new).collect();
            trust.check(agreement)?;
            Acls {
                unavailable: None,
                has_all_topics,
                acls,
            }
        }
    })?;
    if document.len() > DOCUMENT_BYTES_MAX {
        refuse!("The ACLs have over {} MiB.", DOCUMENT_BYTES_MAX >> 20);
    }
    Ok(AclReading {
        document: Some(document),
        is_in_doubt,
    })
}

fn known_entries(acls: &[Acl], judgement: &mut Judgement) -> rules::Acls {
    let unknown = acls.iter().filter(|acl| acl.entry().is_none());
    let resources = unknown.map(|acl| format!("{} {}", acl.resource_type, acl.resource_name));
    if let Some(text) = naming(
        "These have ACLs of a kind that kavka does not know",
        resources.collect(),
    ) {
        judgement.add(Kind::LeftOut, Part::Acls, text);
    }
    acls.iter().filter_map(Acl::entry).collect()
}

/// Fails unless the user has said that the topics may be more open than they were.
fn allow_opening(settings: &Restoration, judgement: &RefCell<Judgement>, why: &str) -> CopyResult {
    let text = format!("{why} So the topics may be more open than they were.");
    if settings.on_loss == OnLoss::Fail || settings.acls == RestoredAcls::All {
        refuse!(Message::from(text).and(" ", Outcome::WouldBeMoreOpen));
    }
    judgement.borrow_mut().add(Kind::LeftOut, Part::Acls, text);
    Ok(())
}

/// Returns the backup's ACLs and the cluster's, or else why none can be restored.
async fn read_both(
    backup: &Backup,
    checkpoint: &Checkpoint,
    cluster: &Cluster,
) -> CopyResult<Result<(Acls, rules::Acls), String>> {
    let Some(object) = &checkpoint.acls else {
        let why = "The backup has no ACLs at that checkpoint. Its user may have lacked Describe on the \
                   cluster, or a broker did not answer.";
        return Ok(Err(why.to_owned()));
    };
    let document: Acls = match backup.read_document(object).await {
        Err(error) if error.is_loss() => return Ok(Err(format!("The ACLs cannot be read. {error}"))),
        document => document?,
    };
    if document.unavailable.is_some() {
        return Ok(Ok((document, rules::Acls::new())));
    }
    Ok(match cluster.describe_acls(ALL_ACLS).await {
        Err(error) if error.code() == ErrorCode::SecurityDisabled => Err(
            "This cluster has no authorizer, unlike the backup's. authorizer.class.name sets one.".to_owned(),
        ),
        here => Ok((document, here.at_destination()?)),
    })
}

/// The targets that had ACLs, and to which none of `present` applies.
fn bare_topics<'a>(
    acls: &rules::Acls,
    present: impl Iterator<Item = &'a AccessControlEntry>,
    targets: &[Target],
) -> BTreeSet<String> {
    let had = rules::topics_under(
        acls,
        &rules::topics_named(targets.iter().map(|it| &it.manifest.topic)),
    );
    let has = rules::topics_under(present, &rules::topics_named(targets.iter().map(|it| &it.name)));
    let bare = targets
        .iter()
        .filter(|it| it.is_copying() && had.contains(&it.manifest.topic) && !has.contains(&it.name));
    bare.map(|it| it.name.clone()).collect()
}

fn with_unknown_denial(acls: &[Acl], targets: &[Target]) -> BTreeSet<String> {
    let denials = Vec::from_iter(acls.iter().filter(|it| {
        it.entry().is_none()
            && it.resource_type == resource_type_name(TOPIC)
            && it.permission_type != permission_type_name(codes::ALLOW)
    }));
    let denied = targets
        .iter()
        .filter(|it| denials.iter().any(|acl| acl.may_concern(&it.manifest.topic)));
    denied.map(|it| it.name.clone()).collect()
}

fn narrowed_to(followed: Resources, source: &rules::Acls, here: &rules::Acls) -> CopyResult<rules::Acls> {
    Reach {
        followed,
        ..Reach::default()
    }
    .confined(source, here, &Owners::new())
    .or_else(|_| {
        refuse!(
            "The backup's prefixes and wildcards would make too many ACLs. Restore fewer topics at a time."
        )
    })
}

/// The ACLs for nothing but the targets and their groups. A renamed topic gets those of its old name.
fn confined(source: &rules::Acls, here: &rules::Acls, targets: &[Target]) -> CopyResult<rules::Acls> {
    let (mut kept, mut renames) = (Resources::new(), BTreeMap::new());
    for Target { name, manifest, .. } in targets {
        kept.extend(manifest.groups.keys().map(|id| (GROUP, id.as_str().into())));
        if *name == manifest.topic {
            kept.insert((TOPIC, name.as_str().into()));
        } else {
            renames.insert(manifest.topic.as_str(), name.as_str());
        }
    }
    let topic = |name: &&str| (TOPIC, (*name).into());
    let old = narrowed_to(renames.keys().map(topic).collect(), source, &rules::Acls::new())?;
    let moved = old.into_iter().map(|acl| AccessControlEntry {
        resource_name: renames[&*acl.resource_name].into(),
        ..acl
    });
    let moved = moved
        .chain(source.iter().filter(|acl| !allows(acl)).cloned())
        .collect();
    Ok(
        &narrowed_to(kept, source, here)?
            | &narrowed_to(renames.values().map(topic).collect(), &moved, here)?,
    )
}

/// The ACLs that a restore creates.
#[derive(Default)]
pub(crate) struct AclPlan {
    acls: rules::Acls,
    /// The targets that may have had a DENY of a kind that kavka does not know.
    unguarded: BTreeSet<String>,
}

impl AclPlan {
    /// It prints what `apply` will do, and writes nothing.
    pub async fn new(
        backup: &Backup,
        checkpoint: &Checkpoint,
        settings: &Restoration,
        targets: &[Target],
        judgement: &RefCell<Judgement>,
    ) -> CopyResult<Self> {
        let wants_grants = settings.acls == RestoredAcls::All;
        // The ACLs of a topic that an earlier run has opened are its owner's to change.
        if settings.acls == RestoredAcls::None || !(wants_grants || targets.iter().any(Target::is_copying)) {
            return Ok(Self::default());
        }
        let (document, here) = match read_both(backup, checkpoint, &settings.destination).await? {
            Ok(both) => both,
            Err(why) => return allow_opening(settings, judgement, &why).map(|()| Self::default()),
        };
        let Acls {
            unavailable,
            has_all_topics,
            mut acls,
        } = document;
        if acls.is_empty() {
            if wants_grants {
                let why = unavailable.unwrap_or_default();
                backup.say(format!("Warning: The backup has no ACLs. {why:.200}").trim_end());
            }
            return Ok(Self::default());
        }
        let all = rules::Acls::from_iter(acls.iter().filter_map(Acl::entry));
        if !wants_grants {
            backup.say("The backup's ALLOW ACLs are left out, because they may have been revoked. --acls restores them.");
            acls.retain(|it| it.permission_type != permission_type_name(codes::ALLOW));
        }
        let catalog: Catalog = backup.read_document(&checkpoint.catalog).await?;
        if catalog.lacks.newer_acls.is_some() {
            backup.say("Warning: The ACLs may be older than the checkpoint, so some may have been revoked before it.");
        }
        // Somebody who names the only topic of a backup has not asked for the ACLs of the whole cluster.
        let is_whole = wants_grants
            && has_all_topics
            && catalog
                .topics
                .keys()
                .all(|it| settings.selection.matches_topic(it))
            && settings.renames.is_empty()
            && settings.selection.begins_with_all();
        acls.retain(|it| is_whole || it.entry().is_some() || it.may_concern_any(targets));
        let source = known_entries(&acls, &mut judgement.borrow_mut());
        let unguarded = with_unknown_denial(&acls, targets);
        let acls = match is_whole {
            true => source,
            false => confined(&source, &here, targets)?,
        };
        let mut plan = Self { acls, unguarded };
        plan.acls.retain(|acl| !here.contains(acl));
        if !is_whole {
            backup.say("Only the ACLs of these topics and their groups are restored, and none of transactional ids or the cluster.");
            plan.spare_local_groups(backup, &catalog, settings).await?;
        }
        let is_open = may_allow_everyone(&settings.destination).await;
        plan.guard_own_access(backup, is_open, &here, targets, &mut judgement.borrow_mut())?;
        if let Some(why) = naming(
            "The cluster may have allow.everyone.if.no.acl.found=true, and only --acls gives these topics an ACL",
            bare_topics(&all, here.iter().chain(&plan.acls), targets),
        ) && is_open
        {
            allow_opening(settings, judgement, &why)?;
        }
        backup.say(match plan.acls.len() {
            0 => "The cluster gets no new ACL.".to_owned(),
            count => format!(
                "The cluster gets {} on {}.",
                counted(count, "ACL"),
                some_of(resources_of(plan.acls.iter()))
            ),
        });
        Ok(plan)
    }

    async fn spare_local_groups(
        &mut self,
        backup: &Backup,
        catalog: &Catalog,
        settings: &Restoration,
    ) -> CopyResult {
        let resources = self
            .acls
            .iter()
            .map(|acl| (acl.resource_type, acl.resource_name.clone()))
            .collect();
        // Another cluster may have a topic of its own under a name that the backup has too.
        let label: Label = backup.read_wrapped(LABEL_KEY).await?;
        let is_source = label.cluster_id == cluster_id(&settings.destination).await.at_destination()?;
        let restored = State::read(&settings.destination)
            .await
            .at_destination()?
            .restores;
        let is_backed_up = |name: &str| {
            (is_source && catalog.topics.contains_key(name))
                || restored.get(name).is_some_and(|it| it.backup == backup.url)
        };
        let local = local_groups(&settings.destination, &resources, &|it| is_backed_up(&it.topic)).await?;
        self.acls
            .retain(|acl| acl.resource_type != GROUP || !local.contains(&*acl.resource_name));
        if !local.is_empty() {
            backup.say(format!(
                "Warning: These groups get no ACLs, because the cluster uses them for something else: {}.",
                some_of(local)
            ));
        }
        Ok(())
    }

    /// No request tells a client who it is, so any DENY may hit the restore. It can be undone by whoever may
    /// alter the cluster, and so only that right is never put at risk. No topic may be more open than it was.
    fn guard_own_access(
        &mut self,
        backup: &Backup,
        is_open: bool,
        here: &rules::Acls,
        targets: &[Target],
        judgement: &mut Judgement,
    ) -> CopyResult {
        let is_first = is_open && !here.iter().any(|acl| acl.resource_type == CLUSTER);
        if self
            .acls
            .iter()
            .any(|acl| acl.resource_type == CLUSTER && (is_first || !allows(acl)))
        {
            let text = "The ACLs on the cluster are left out, because they could shut out its nodes and the restore.";
            judgement.add(Kind::LeftOut, Part::Acls, text);
            backup.say("Create these ACLs on the cluster yourself:");
            for acl in self
                .acls
                .iter()
                .filter(|acl| acl.resource_type == CLUSTER)
                .map(Acl::new)
            {
                backup.say(format!(
                    "  {} {} to {} from {}",
                    acl.permission_type, acl.operation, acl.principal, acl.host
                ));
            }
            self.acls.retain(|acl| acl.resource_type != CLUSTER);
        }
        let topics = rules::topics_named(targets.iter().map(|it| &it.name));
        let narrowed = rules::keep_off_state(&mut self.acls, here, &topics, is_open)?;
        let at_risk = rules::topics_at_risk(&self.acls, here, &topics, None, is_open);
        for warning in
            warnings(&self.acls, at_risk).chain(naming(KEPT_OFF_STATE, resources_of(narrowed.iter())))
        {
            backup.remark(format!("Warning: {warning}"));
        }
        if self
            .acls
            .iter()
            .any(|acl| [TOPIC, GROUP].contains(&acl.resource_type) && (is_open || !allows(acl)))
        {
            backup.say(
                "If the new ACLs shut out this user, run the restore again as one of super.users, or fix \
                 them and use --no-acls.",
            );
        }
        Ok(())
    }

    /// Returns the targets that must get no records, because the cluster has refused one of their ACLs.
    pub async fn apply(
        &self,
        settings: &Restoration,
        targets: &[Target],
        judgement: &RefCell<Judgement>,
    ) -> CopyResult<BTreeSet<String>> {
        let acls = Vec::from_iter(self.acls.iter().cloned());
        let uncreated = change_in_order(&settings.destination, &acls, &[]).await?;
        if let Err(error) = uncreated.check() {
            judgement
                .borrow_mut()
                .add(Kind::LeftOut, Part::Acls, error.to_string());
        }
        let topics = rules::topics_named(targets.iter().map(|it| &it.name));
        Ok(match settings.on_loss {
            OnLoss::Fail => &rules::topics_under(&uncreated.acls, &topics) | &self.unguarded,
            OnLoss::Accept => BTreeSet::new(),
        })
    }
}
