//! Finds the steps that give a cluster the description in the files. Pure.
//!
//! ```text
//! topics    the steps for topics and for the cluster's defaults
//! access    the steps for ACLs, users and quotas
//! losses    whether a change of configs deletes records
//! report    a plan as text and as JSON
//! ```

mod access;
pub(crate) mod losses;
#[cfg(test)]
mod plan_test;
pub(crate) mod report;
mod topics;

use std::collections::{BTreeMap, BTreeSet};

use crate::description::{Description, EVERYTHING, Section, Topic, acl_name, is_on, quota_name};
use crate::survey::Found;
use kavka_concepts::client_quotas::ClientQuotaEntity;
use kavka_config::topic_guards::covers;
use kavka_copying::acls::rules::allows;
use kavka_copying::configs::Values;
use kavka_security::acl::{AccessControlEntry, AclOperation, ResourceType, codes};
use kavka_security::sasl::scram::ScramMechanism;

/// The old and the new value of each key that changes.
pub(crate) type Edits = BTreeMap<String, (Option<String>, Option<String>)>;

#[derive(Debug, Clone, Default)]
pub(crate) struct Wishes {
    pub prunes: bool,
    pub resets_passwords: bool,
    pub accepts_risky_acls: bool,
    /// The entries of `--confirm-topics`.
    pub confirmed_topics: Vec<String>,
    /// It is `None` if the login does not show the name.
    pub acting_user: Option<String>,
}

/// A stage begins only after all earlier ones have succeeded. In this order a run can end at any point, and
/// no record is gone and nobody is let in unless the old or the new description says so.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    /// The first ACL on a resource can close it to all others, also to the acting user and the nodes.
    OwnAllows,
    Denies,
    /// A topic that gives up a config of its own must find the longer default in place.
    MilderDefaults,
    Topics,
    /// A topic that is to keep its records must have its own config by now.
    StricterDefaults,
    /// The rules for topics judge a new one by the defaults that it inherits. It comes before its ALLOW ACLs,
    /// so that no client creates it with other settings.
    NewTopics,
    Quotas,
    Allows,
    /// A user can log in only when its limits are in place, and until they are removed.
    Passwords,
    PrunedUsers,
    PrunedAcls,
    PrunedQuotas,
    PrunedTopics,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Change {
    Defaults(Edits),
    CreateTopic(String, Topic),
    Configure(String, Edits),
    /// It has the old and the new number of partitions.
    Grow(String, i32, i32),
    DeleteTopic(String),
    Quota(ClientQuotaEntity, Edits),
    AddAcl(AccessControlEntry),
    RemoveAcl(AccessControlEntry),
    SetPassword(String, ScramMechanism),
    RemovePassword(String, ScramMechanism),
}

#[derive(Debug, Default)]
pub(crate) struct Plan {
    pub stages: BTreeMap<Stage, Vec<Change>>,
    /// What would be pruned with `--prune`.
    pub unpruned: Vec<Change>,
    /// Each names a change that deletes records.
    pub losses: Vec<String>,
    /// The topics to delete or grow whose records, if they have any, are an application's state.
    pub stateful: BTreeSet<String>,
    /// Each is a difference that no step removes. The steps can still be taken.
    pub obstacles: Vec<String>,
    /// Each is a reason to take no step.
    pub vetoes: Vec<String>,
    /// Each names something that is left alone, and is no drift.
    pub spared: BTreeSet<String>,
}

impl Plan {
    pub fn has_drift(&self) -> bool {
        !(self.stages.is_empty() && self.unpruned.is_empty() && self.obstacles.is_empty())
    }
}

pub(crate) fn plan(wanted: &Description, found: &Found, wishes: &Wishes) -> Plan {
    let mut planner = Planner {
        wanted,
        found,
        wishes,
        disputed: BTreeSet::new(),
        used_topics: Vec::new(),
        plan: Plan::default(),
    };
    if wishes.prunes {
        planner.find_idle_exceptions();
        planner.find_other_teams();
    }
    planner.topics_and_defaults();
    planner.access();
    planner.plan
}

struct Planner<'a> {
    wanted: &'a Description,
    found: &'a Found,
    wishes: &'a Wishes,
    /// The prefixes, each with its star, that the files own but that seem to be another team's.
    disputed: BTreeSet<String>,
    /// The topics that are not pruned because they are in use.
    used_topics: Vec<String>,
    plan: Plan,
}

impl Planner<'_> {
    fn add(&mut self, stage: Stage, change: Change) {
        self.plan.stages.entry(stage).or_default().push(change);
    }

    fn prune(&mut self, stage: Stage, change: Change) {
        match self.wishes.prunes {
            true => self.add(stage, change),
            false => self.plan.unpruned.push(change),
        }
    }

    fn may_prune(&self, section: Section, name: &str) -> bool {
        self.wanted.owns(section, name) && !self.disputed.iter().any(|prefix| covers(prefix, name))
    }

    fn is_acting(&self, principal: &str) -> bool {
        principal
            .strip_prefix("User:")
            .is_some_and(|name| Some(name) == self.wishes.acting_user.as_deref())
    }

    /// `shop-eu` may be a name, and `shop-eu.*` a prefix with a dot. But if such an exception spares nothing,
    /// while `shop-eu-orders` would be pruned, it lacks its star or was meant as a regular expression.
    fn find_idle_exceptions(&mut self) {
        let (wanted, state) = (self.wanted, &self.found.state);
        let topics = state.topics.keys().chain(&self.found.other_topics);
        let mut names =
            Vec::from_iter(topics.map(|it| (Section::Topics, it.clone(), wanted.topics.contains_key(it))));
        names.extend(
            state
                .users
                .keys()
                .map(|it| (Section::Users, it.clone(), wanted.users.contains_key(it))),
        );
        let quotas = state.quotas.keys();
        names.extend(quotas.map(|it| {
            (
                Section::Quotas,
                quota_name(it).to_owned(),
                wanted.quotas.contains_key(it),
            )
        }));
        names.extend(
            state
                .acls
                .iter()
                .map(|it| (Section::Acls, acl_name(it), wanted.acls.contains(it))),
        );
        let is_separator = |letter: char| "._-".contains(letter);
        for entry in wanted.exceptions() {
            let end = entry.find(|it: char| !it.is_alphanumeric() && !is_separator(it));
            let (stem, signs) = entry.split_at(end.unwrap_or(entry.len()));
            let stem = stem
                .strip_suffix('.')
                .filter(|_| !signs.is_empty())
                .unwrap_or(stem);
            let is_meant = |name: &str| {
                let is_word = |rest: &str| stem.ends_with(is_separator) || rest.starts_with(is_separator);
                name.strip_prefix(stem)
                    .is_some_and(|rest| !signs.is_empty() || is_word(rest))
            };
            // An ACL on the same prefix may have the same mistake.
            let spares = |(section, name, _): &(Section, String, bool)| {
                covers(entry, name) && (*section != Section::Acls || signs.is_empty())
            };
            let mut extras = names
                .iter()
                .filter(|(section, name, is_kept)| !is_kept && wanted.owns(*section, name));
            if !stem.is_empty()
                && !names.iter().any(spares)
                && let Some((_, name, _)) = extras.find(|(_, name, _)| is_meant(name) && !covers(entry, name))
                && self.disputed.insert(format!("{stem}*"))
            {
                self.plan.obstacles.push(format!(
                    "`except` has {entry}, which matches nothing, not even {name}. So nothing there is pruned. \
                     Write {stem}* if you mean that prefix, or else remove the exception."
                ));
            }
        }
    }

    /// One team's prefix may begin with another's, and its file may not be among these. The cluster shows
    /// such a team by an ACL on the longer prefix, for a user whom the files do not know. That user either
    /// manages the prefix, or has topics there that the files lack. Files without topics cannot tell.
    fn find_other_teams(&mut self) {
        let (wanted, found) = (self.wanted, self.found);
        let known = BTreeSet::from_iter(wanted.acls.iter().map(|acl| &acl.principal));
        for acl in &found.state.acls {
            let is_on_prefix = is_on(acl, ResourceType::Topic) && acl.pattern_type == codes::PREFIXED;
            if !is_on_prefix
                || !allows(acl)
                || known.contains(&acl.principal)
                || self.is_acting(&acl.principal)
            {
                continue;
            }
            let prefix = acl_name(acl);
            let entries = Section::ALL
                .iter()
                .filter_map(|it| wanted.owning_entry(*it, &prefix));
            if entries
                .max_by_key(|it| it.len())
                .is_none_or(|it| it == prefix || it == EVERYTHING)
            {
                continue;
            }
            let names = found
                .state
                .topics
                .range(acl.resource_name.to_string()..)
                .map(|(name, _)| name);
            let mut extras = names
                .take_while(|name| covers(&prefix, name))
                .filter(|it| self.is_extra(it));
            let manages = [codes::ALL_OPERATIONS, AclOperation::AlterConfigs as i8].contains(&acl.operation);
            let is_disputed = (manages && wanted.owns(Section::Acls, &prefix))
                || !wanted.has(Section::Topics)
                || extras.any(|name| self.reason_to_spare(name).is_none());
            if is_disputed && self.disputed.insert(prefix.clone()) {
                self.plan.obstacles.push(format!(
                    "{prefix} may be another team's, because {} has an ACL on it, so nothing there is \
                     pruned. Add it to `except`, or to `owns` if it is yours.",
                    acl.principal
                ));
            }
        }
    }
}

fn edits(old: &Values, new: &Values) -> Edits {
    let keys = old
        .keys()
        .chain(new.keys())
        .filter(|key| old.get(*key) != new.get(*key));
    keys.map(|key| (key.clone(), (old.get(key).cloned(), new.get(key).cloned())))
        .collect()
}
