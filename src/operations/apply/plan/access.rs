//! Plans the changes of ACLs, users and quotas, so that they neither shut out the acting user or the nodes
//! nor open a resource to all.

use std::collections::BTreeSet;

use super::{Change, Planner, Stage, edits};
use crate::description::{EVERYTHING, Section, acl_name, is_on, quota_name};
use crate::files::writer::quoted;
use kavka_config::topic_guards::covers;
use kavka_copying::acls::resource_of;
use kavka_copying::acls::rules::{allows, denies, topics_named, touches};
use kavka_copying::configs::Values;
use kavka_copying::sentences::some_of;
use kavka_security::acl::{AccessControlEntry, AclOperation, ResourceType, codes};
use kavka_security::sasl::scram::ScramMechanism;

const EVERYBODY: &str = "User:*";

/// True if the ACL lets a node replicate and reach the controller.
fn serves_nodes(acl: &AccessControlEntry) -> bool {
    let operations = [codes::ALL_OPERATIONS, AclOperation::ClusterAction as i8];
    allows(acl) && is_on(acl, ResourceType::Cluster) && operations.contains(&acl.operation)
}

/// The principals that may be the clients of topics which are spared because they are in use. If they lost
/// their access, they would fail and go, and the next run would find the topics unused.
struct PossibleClients<'a>(BTreeSet<&'a str>);

impl<'a> PossibleClients<'a> {
    fn of(topics: &[String], acls: &'a BTreeSet<AccessControlEntry>) -> Self {
        let mut principals = BTreeSet::new();
        for topic in topics.iter().map(|name| topics_named([name])) {
            let mut grants = acls
                .iter()
                .filter(|acl| allows(acl) && touches(acl, &topic))
                .peekable();
            // Somebody uses it without an ACL that is known here.
            principals.extend(grants.peek().is_none().then_some(EVERYBODY));
            principals.extend(grants.map(|acl| &*acl.principal));
        }
        Self(principals)
    }

    fn contains(&self, principal: &str) -> bool {
        self.0.contains(principal) || self.0.contains(EVERYBODY)
    }
}

impl Planner<'_> {
    pub(super) fn access(&mut self) {
        let (found, is_careful) = (self.found, !self.wishes.accepts_risky_acls);
        let of_nodes = found
            .state
            .acls
            .iter()
            .filter(|acl| is_careful && serves_nodes(acl));
        let nodes = BTreeSet::from_iter(of_nodes.map(|acl| &*acl.principal));
        let clients = PossibleClients::of(&self.used_topics, &found.state.acls);
        self.acls(&nodes, &clients);
        self.users(&nodes, &clients);
        self.quotas();
        let takes_away = [Stage::PrunedUsers, Stage::PrunedAcls, Stage::PrunedQuotas]
            .iter()
            .any(|it| self.plan.stages.contains_key(it));
        if takes_away || self.wishes.resets_passwords {
            self.require_acting_user();
        }
    }

    fn require_acting_user(&mut self) {
        let veto = "The plan could shut out the user who runs it, and this login does not show who that is. \
                    Name the user with --acting-user.";
        if self.wishes.acting_user.is_none() && !self.plan.vetoes.iter().any(|it| it == veto) {
            self.plan.vetoes.push(veto.to_owned());
        }
    }

    /// True if what belongs to this principal stays as it is. Any administrator looks like a node, so that
    /// case counts as drift.
    fn spares(&mut self, principal: &str, nodes: &BTreeSet<&str>) -> bool {
        if self.is_acting(principal) {
            self.plan
                .spared
                .insert(format!("what belongs to {principal}, who runs this command"));
            return true;
        }
        if !nodes.contains(principal) {
            return false;
        }
        let obstacle = format!(
            "{principal} has ClusterAction, so it may be the login of the nodes, and keeps its ACLs and its \
             password. If you are sure of the change, add --accept-risky-acls."
        );
        if !self.plan.obstacles.contains(&obstacle) {
            self.plan.obstacles.push(obstacle);
        }
        true
    }

    fn acls(&mut self, nodes: &BTreeSet<&str>, clients: &PossibleClients<'_>) {
        let (wanted, found) = (self.wanted, self.found);
        if found.lacks_authorizer && !wanted.acls.is_empty() {
            let obstacle = "The cluster has no authorizer, so it takes no ACLs. Set authorizer.class.name.";
            return self.plan.obstacles.push(obstacle.to_owned());
        }
        let is_open =
            found.may_allow_everyone && !found.state.acls.iter().any(|it| is_on(it, ResourceType::Cluster));
        let mut midway = Vec::from_iter(&found.state.acls);
        for acl in wanted.acls.difference(&found.state.acls) {
            let is_of_node = is_open && serves_nodes(acl) && &*acl.principal != EVERYBODY;
            let stage = match allows(acl) {
                true if is_of_node || self.is_acting(&acl.principal) => Stage::OwnAllows,
                true => Stage::Allows,
                false => Stage::Denies,
            };
            midway.extend((stage != Stage::Allows).then_some(acl));
            self.add(stage, Change::AddAcl(acl.clone()));
        }
        let mut extras = BTreeSet::new();
        for acl in found.state.acls.difference(&wanted.acls) {
            if !self.may_prune(Section::Acls, &acl_name(acl)) {
                self.name_if_related(acl);
                continue;
            }
            if !allows(acl) {
                self.plan
                    .spared
                    .insert(format!("the DENY ACLs on {}", resource_of(acl)));
            } else if !self.spares(&acl.principal, nodes) {
                extras.insert(acl);
            }
        }
        let is_kept = |acl: &&AccessControlEntry| !self.wishes.prunes || !extras.contains(*acl);
        let after = Vec::from_iter(wanted.acls.union(&found.state.acls).filter(is_kept));
        if !self.wishes.accepts_risky_acls {
            self.refuse_lockout([&midway, &after]);
            self.refuse_opening(&extras, &after);
        }
        for acl in extras.into_iter().filter(|acl| !clients.contains(&acl.principal)) {
            self.prune(Stage::PrunedAcls, Change::RemoveAcl(acl.clone()));
        }
    }

    /// Names an ALLOW that another file may describe, if it reaches the names of these files or is for one of
    /// their users.
    fn name_if_related(&mut self, acl: &AccessControlEntry) {
        let (wanted, name) = (self.wanted, acl_name(acl));
        let user = acl.principal.strip_prefix("User:").unwrap_or(EVERYTHING);
        let mut owned = wanted.claims_on(Section::Acls).flat_map(|claim| &claim.owns);
        let reaches = !is_on(acl, ResourceType::Cluster) && owned.any(|entry| covers(&name, entry));
        let is_ours = wanted
            .owning_entry(Section::Acls, user)
            .is_some_and(|entry| entry != EVERYTHING);
        if allows(acl) && (reaches || is_ours) {
            let line = format!(
                "the ACLs of {} on {}, which the files do not own",
                acl.principal,
                resource_of(acl)
            );
            self.plan.spared.insert(line);
        }
    }

    /// Whoever may still change ACLs can mend all else. A user who may not do so now, by the ACLs, is either
    /// a super user or can change nothing. `later` has the ACLs before the other ALLOWs come, and at the end.
    fn refuse_lockout(&mut self, later: [&[&AccessControlEntry]; 2]) {
        let on_cluster = |acl: &&AccessControlEntry| is_on(acl, ResourceType::Cluster);
        let found = self.found;
        let before = Vec::from_iter(found.state.acls.iter().filter(on_cluster));
        let later = later.map(|acls| Vec::from_iter(acls.iter().copied().filter(on_cluster)));
        // A tool does not know the address that the brokers see, so an ALLOW for one host may not be for it.
        let administers = |acls: &[&AccessControlEntry], from_anywhere: bool| {
            let own = acls
                .iter()
                .filter(|it| self.is_acting(&it.principal) || &*it.principal == EVERYBODY);
            let alters = [codes::ALL_OPERATIONS, AclOperation::Alter as i8];
            let is_denied = own
                .clone()
                .any(|it| denies(it, AclOperation::Alter) || denies(it, AclOperation::Describe));
            let mut own = own.filter(|it| !from_anywhere || &*it.host == EVERYTHING);
            (acls.is_empty() && found.may_allow_everyone)
                || (!is_denied && own.any(|it| allows(it) && alters.contains(&it.operation)))
        };
        let is_shut_out = [false, true].into_iter().any(|from_anywhere| {
            administers(&before, from_anywhere) && later.iter().any(|acls| !administers(acls, from_anywhere))
        });
        let adds_deny = later
            .iter()
            .flatten()
            .any(|acl| !allows(acl) && !before.contains(acl));
        match &self.wishes.acting_user {
            None if is_shut_out || adds_deny => self.require_acting_user(),
            Some(user) if is_shut_out => self.plan.vetoes.push(format!(
                "With these ACLs, {user} could no longer change ACLs. Allow it alter on the cluster, and \
                 deny it nothing there. If it is a super user, add --accept-risky-acls."
            )),
            _ => {}
        }
    }

    fn refuse_opening(&mut self, extras: &BTreeSet<&AccessControlEntry>, after: &[&AccessControlEntry]) {
        if !self.found.may_allow_everyone || !self.wishes.prunes {
            return;
        }
        let guarded = BTreeSet::from_iter(
            after
                .iter()
                .map(|acl| (acl.resource_type, acl.pattern_type, &*acl.resource_name)),
        );
        let is_opened = |acl: &&AccessControlEntry| {
            let name = &*acl.resource_name;
            let prefixes = (1..=name.len()).filter_map(|end| Some((codes::PREFIXED, name.get(..end)?)));
            let mut guards = prefixes.chain([(acl.pattern_type, name), (codes::LITERAL, EVERYTHING)]);
            !guards.any(|(pattern, name)| guarded.contains(&(acl.resource_type, pattern, name)))
        };
        let opened = BTreeSet::from_iter(extras.iter().copied().filter(is_opened).map(resource_of));
        if !opened.is_empty() {
            self.plan.vetoes.push(format!(
                "Without their last ACLs, these may be open to everybody: {}. Give each an ACL. If the nodes \
                 have allow.everyone.if.no.acl.found=false, add --accept-risky-acls.",
                some_of(opened)
            ));
        }
    }

    fn users(&mut self, nodes: &BTreeSet<&str>, clients: &PossibleClients<'_>) {
        let (wanted, found) = (self.wanted, self.found);
        for (name, user) in &wanted.users {
            let present = found
                .state
                .users
                .get(name)
                .map_or(&[][..], |it| &it.mechanisms[..]);
            let resets = self.wishes.resets_passwords
                && user.password.is_some()
                && !self.spares(&format!("User:{name}"), nodes);
            // A reset also covers a mechanism that the file lacks, where the old password would still work.
            let is_due = |it: &ScramMechanism| {
                if present.contains(it) {
                    resets
                } else {
                    user.mechanisms.contains(it)
                }
            };
            for mechanism in ScramMechanism::ALL.into_iter().filter(is_due) {
                match user.password {
                    Some(_) => self.add(Stage::Passwords, Change::SetPassword(name.clone(), mechanism)),
                    None => self.plan.obstacles.push(format!(
                        "The user {} has no password for {}. Give it a password-env or a password-file.",
                        quoted(name),
                        mechanism.name()
                    )),
                }
            }
        }
        let with_acls = BTreeSet::from_iter(found.state.acls.iter().map(|acl| &*acl.principal));
        for (name, user) in &found.state.users {
            let (kept, principal) = (wanted.users.get(name), format!("User:{name}"));
            let mut extras = user.mechanisms.clone();
            extras.retain(|it| kept.is_none_or(|kept| !kept.mechanisms.contains(it)));
            if extras.is_empty() || !self.may_prune(Section::Users, name) || self.spares(&principal, nodes) {
                continue;
            }
            // A cluster does not show its super users, and the nodes may log in as one.
            let is_unnamed = kept.is_none() && wanted.owning_entry(Section::Users, name) == Some(EVERYTHING);
            if self.wishes.prunes && is_unnamed && !with_acls.contains(principal.as_str()) {
                self.plan.obstacles.push(format!(
                    "The user {} has no ACLs, so it may be a super user or the login of the nodes. Add it to \
                     `users` to keep it, or to `owns` to prune it.",
                    quoted(name)
                ));
                continue;
            }
            let may_use_any_topic = !with_acls.contains(principal.as_str());
            if clients.contains(&principal) || (may_use_any_topic && !self.used_topics.is_empty()) {
                continue;
            }
            for mechanism in extras {
                self.prune(
                    Stage::PrunedUsers,
                    Change::RemovePassword(name.clone(), mechanism),
                );
            }
        }
    }

    fn quotas(&mut self) {
        let (wanted, found, none) = (self.wanted, self.found, Values::new());
        for (entity, new) in &wanted.quotas {
            let edits = edits(found.state.quotas.get(entity).unwrap_or(&none), new);
            if !edits.is_empty() {
                self.add(Stage::Quotas, Change::Quota(entity.clone(), edits));
            }
        }
        for (entity, old) in found
            .state
            .quotas
            .iter()
            .filter(|(it, _)| !wanted.quotas.contains_key(*it))
        {
            let name = quota_name(entity);
            if self.may_prune(Section::Quotas, name)
                && !self.spares(&format!("User:{name}"), &BTreeSet::new())
            {
                self.prune(
                    Stage::PrunedQuotas,
                    Change::Quota(entity.clone(), edits(old, &none)),
                );
            }
        }
    }
}
