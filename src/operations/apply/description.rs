//! The description of a cluster, as files or a survey give it. Pure.

use std::collections::BTreeMap;
use std::path::PathBuf;

use kavka_cluster_client::admin::configs::{
    FOLLOWER_RATE, FOLLOWER_REPLICAS, LEADER_RATE, LEADER_REPLICAS, LOG_DIR_RATE,
};
use kavka_concepts::OwnTopic;
use kavka_concepts::client_quotas::{CLIENT_ID, ClientQuotaEntity, USER};
use kavka_concepts::maintenance::MAINTENANCE_BROKERS;
use kavka_concepts::self_healing::JOURNAL;
use kavka_config::topic_guards::covers;
use kavka_copying::acls::rules::Acls;
use kavka_copying::configs::Values;
use kavka_security::acl::{AccessControlEntry, ResourceType, codes};
use kavka_security::sasl::scram::ScramMechanism;

/// As an entry of `owns` it covers all names. It is also the name of what belongs to no team.
pub(crate) const EVERYTHING: &str = "*";

/// Tools and nodes set and remove these configs as they work, so no description has them.
pub(crate) const SELF_SET: [&str; 8] = [
    LEADER_REPLICAS,
    FOLLOWER_REPLICAS,
    LEADER_RATE,
    FOLLOWER_RATE,
    LOG_DIR_RATE,
    "cordoned.log.dirs",
    JOURNAL,
    MAINTENANCE_BROKERS,
];

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Description {
    /// Each document of the files has one. A cluster has none.
    pub claims: Vec<Claim>,
    pub defaults: Values,
    pub topics: BTreeMap<String, Topic>,
    pub users: BTreeMap<String, User>,
    pub quotas: BTreeMap<ClientQuotaEntity, Values>,
    pub acls: Acls,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Section {
    Defaults,
    Topics,
    Users,
    Quotas,
    Acls,
}

/// Each entry of `owns` and `except` is a name, or a prefix with `*` after it.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Claim {
    pub owns: Vec<String>,
    pub except: Vec<String>,
    pub sections: Vec<Section>,
}

/// A number that a file leaves out is the cluster's choice, and is not compared.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Topic {
    pub partitions: Option<i32>,
    pub replication_factor: Option<i16>,
    pub configs: Values,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct User {
    pub mechanisms: Vec<ScramMechanism>,
    /// It belongs to the password, so it is not compared either.
    pub iterations: i32,
    pub password: Option<PasswordSource>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum PasswordSource {
    Variable(String),
    File(PathBuf),
}

impl Section {
    pub const ALL: [Self; 5] = [
        Self::Defaults,
        Self::Topics,
        Self::Users,
        Self::Quotas,
        Self::Acls,
    ];

    pub fn key(self) -> &'static str {
        match self {
            Self::Defaults => "defaults",
            Self::Topics => "topics",
            Self::Users => "users",
            Self::Quotas => "quotas",
            Self::Acls => "acls",
        }
    }
}

impl Description {
    pub fn claims_on(&self, section: Section) -> impl Iterator<Item = &Claim> {
        self.claims
            .iter()
            .filter(move |it| it.sections.contains(&section))
    }

    pub fn leave_out(&mut self, section: Section) {
        for claim in &mut self.claims {
            claim.sections.retain(|it| *it != section);
        }
        match section {
            Section::Defaults => self.defaults.clear(),
            Section::Topics => self.topics.clear(),
            Section::Users => self.users.clear(),
            Section::Quotas => self.quotas.clear(),
            Section::Acls => self.acls.clear(),
        }
    }

    pub fn has(&self, section: Section) -> bool {
        self.claims_on(section).next().is_some()
    }

    /// The longest entry by which the files own `name`. An exception holds in all documents, unless another
    /// one owns it or a part of it, as the other team's file does.
    pub fn owning_entry(&self, section: Section, name: &str) -> Option<&str> {
        let claims = self.claims_on(section);
        let claims = claims.filter(|claim| !claim.except.iter().any(|entry| covers(entry, name)));
        let entries = claims.flat_map(|claim| &claim.owns).map(String::as_str);
        entries
            .filter(|entry| covers(entry, name))
            .filter(|entry| self.exceptions().all(|it| !covers(it, name) || covers(it, entry)))
            .max_by_key(|entry| entry.trim_end_matches('*').len())
    }

    pub fn exceptions(&self) -> impl Iterator<Item = &String> {
        self.claims.iter().flat_map(|claim| &claim.except)
    }

    pub fn owns(&self, section: Section, name: &str) -> bool {
        self.owning_entry(section, name).is_some()
    }
}

/// True for a topic that the nodes or the registry create with settings of their own.
pub(crate) fn is_internal(topic: &str) -> bool {
    topic.starts_with("__") || OwnTopic::of(topic, []).is_some()
}

pub(crate) fn is_on(acl: &AccessControlEntry, kind: ResourceType) -> bool {
    acl.resource_type == kind as i8
}

/// The name by which a file owns an ACL. It is that of the resource, so whoever owns a topic decides who may
/// use it.
pub(crate) fn acl_name(acl: &AccessControlEntry) -> String {
    match acl.pattern_type {
        _ if is_on(acl, ResourceType::Cluster) => EVERYTHING.to_owned(),
        codes::PREFIXED => format!("{}*", acl.resource_name),
        _ => acl.resource_name.to_string(),
    }
}

/// The name by which a file owns a quota.
pub(crate) fn quota_name(entity: &ClientQuotaEntity) -> &str {
    let name = entity.get(USER).or(entity.get(CLIENT_ID));
    name.and_then(Option::as_deref).unwrap_or(EVERYTHING)
}
