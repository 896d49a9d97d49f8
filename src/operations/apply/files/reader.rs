//! Joins the documents of all files into one description, and refuses what they must not say.

use core::net::IpAddr;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;
use std::str::FromStr;

use super::access;
use super::values::{Scope, without_unit};
use super::yaml::{self, Node, Reading};
use crate::description::{Claim, Description, SELF_SET, Section, Topic, acl_name, is_internal};
use kavka_concepts::client_quotas::{
    CLIENT_ID, CONNECTION_CREATION_RATE, CONSUMER_BYTE_RATE, CONTROLLER_MUTATION_RATE, ClientQuotaEntity, IP,
    PRODUCER_BYTE_RATE, REQUEST_PERCENTAGE, USER,
};
use kavka_concepts::topic_name;
use kavka_config::ConfigType;
use kavka_config::topic_guards::covers;
use kavka_config::topic_guards::spelling::{Names, check_entry, is_misspelled_in_quota};
use kavka_copying::configs::{Values, is_marked};
use kavka_security::acl::AccessControlEntry;
use kavka_shell::{ToolError, ToolResult, fail};

const KEYS: [&str; 8] = [
    "owns",
    "except",
    "defaults",
    "topics",
    "users",
    "quotas",
    "acls",
    "applications",
];
const ENTITY_TYPES: [&str; 3] = [USER, CLIENT_ID, IP];
const QUOTAS: [&str; 5] = [
    PRODUCER_BYTE_RATE,
    CONSUMER_BYTE_RATE,
    REQUEST_PERCENTAGE,
    CONTROLLER_MUTATION_RATE,
    CONNECTION_CREATION_RATE,
];
/// A few lines of `applications` can stand for any number of ACLs.
const ACLS_MAX: usize = 1_000_000;

#[derive(Default)]
pub(crate) struct Files {
    pub wanted: Description,
    pub doubts: Vec<Doubt>,
    /// The ACLs and the quotas that would not do what they seem to, each with the reason. They are refused
    /// unless the cluster has them already, so that an export can be applied to its own cluster.
    pub misspelled_acls: Vec<(AccessControlEntry, String)>,
    pub misspelled_quotas: Vec<(ClientQuotaEntity, String)>,
    pub warnings: Vec<String>,
    /// The file that is being read.
    path: String,
    /// What the document that is being read lists in `owns`.
    owns: Vec<String>,
    /// The file and line where each item, such as `topic orders`, was first described.
    places: BTreeMap<String, String>,
}

/// A config that Kafka 4.4 would refuse. It is a mistake unless the cluster shows that it takes it, as one of
/// another version or vendor may.
pub(crate) struct Doubt {
    pub scope: Scope,
    pub key: String,
    pub value: String,
    pub message: String,
}

impl Files {
    pub fn add(&mut self, path: &str, text: &str) -> ToolResult {
        self.path = path.to_owned();
        let located = |mistake: yaml::Mistake| ToolError::Failed(format!("{path}:{mistake}"));
        let documents = yaml::documents(text).map_err(located)?;
        if documents.is_empty() {
            fail!("{path}:1: The file describes nothing.");
        }
        documents
            .iter()
            .try_for_each(|it| self.document(it))
            .map_err(located)
    }

    pub fn place_of(&self, title: &str) -> &str {
        self.places.get(title).map_or("", String::as_str)
    }

    fn document(&mut self, root: &Node) -> Reading {
        let (fields, mut claim) = (root.fields(&KEYS)?, Claim::default());
        let has_free_names = ["users", "quotas", "acls", "applications"]
            .iter()
            .any(|it| fields.contains_key(it));
        let names = if has_free_names {
            Names::Free
        } else {
            Names::Topics
        };
        self.owns = fields
            .get("owns")
            .map_or(Ok(Vec::new()), |it| owned_names(it, names))?;
        for (&key, &node) in &fields {
            match key {
                "owns" => claim.owns.clone_from(&self.owns),
                "except" => claim.except = owned_names(node, names)?,
                "defaults" => self.defaults(node)?,
                "topics" => node
                    .entries()?
                    .iter()
                    .try_for_each(|(name, it)| self.topic(name, it))?,
                "users" => node
                    .entries()?
                    .iter()
                    .try_for_each(|(name, it)| self.user(name, it))?,
                "quotas" => node.list()?.iter().try_for_each(|it| self.quota(it))?,
                "acls" => {
                    for item in node.list()? {
                        self.add_acls(item, access::acls(item)?)?;
                    }
                }
                _ => {
                    for (name, item) in node.entries()? {
                        self.add_acls(item, access::application(name, item)?)?;
                    }
                }
            }
        }
        let has_short_form = fields.contains_key("applications");
        let has = |it: &Section| fields.contains_key(it.key()) || (*it == Section::Acls && has_short_form);
        claim.sections = Section::ALL.into_iter().filter(has).collect();
        if claim.sections.is_empty() {
            return root.refuse("The document has no topics, ACLs, applications, quotas, users or defaults.");
        }
        self.wanted.claims.push(claim);
        Ok(())
    }

    /// Adds an item, unless it was described otherwise before.
    fn insert<K: Ord + Clone, V: PartialEq>(
        &mut self,
        section: fn(&mut Description) -> &mut BTreeMap<K, V>,
        (key, value): (K, V),
        title: String,
        node: &Node,
    ) -> Reading {
        let place = format!("{}:{}", self.path, node.line);
        let first = self.places.entry(title.clone()).or_insert(place);
        let items = section(&mut self.wanted);
        if items.get(&key).is_some_and(|earlier| *earlier != value) {
            return node.refuse(format!("The {title} is described otherwise at {first}."));
        }
        items.insert(key, value);
        Ok(())
    }

    fn is_foreign(&self, name: &str) -> bool {
        !self.owns.is_empty() && !self.owns.iter().any(|entry| covers(entry, name))
    }

    fn warn(&mut self, node: &Node, text: &str) {
        let warning = format!("{}:{}: {text}", self.path, node.line);
        if self.warnings.last() != Some(&warning) {
            self.warnings.push(warning);
        }
    }

    fn add_acls(&mut self, node: &Node, acls: access::Entries) -> Reading {
        if self.wanted.acls.len() + acls.len() > ACLS_MAX {
            return node.refuse(format!("The files have more than {ACLS_MAX} ACLs."));
        }
        for acl in &acls {
            if let Some(mistake) = access::mistake_in(acl) {
                let message = format!("{}:{}: {mistake}", self.path, node.line);
                self.misspelled_acls.push((acl.clone(), message));
            }
        }
        if let Some(name) = acls.iter().map(acl_name).find(|name| self.is_foreign(name)) {
            self.warn(
                node,
                &format!("`owns` does not cover the ACL on {name}, so this file can never revoke it."),
            );
        }
        self.wanted.acls.extend(acls);
        Ok(())
    }

    fn defaults(&mut self, node: &Node) -> Reading {
        for (key, node) in node.entries()? {
            let value = self.config(Scope::Cluster, key, node)?;
            self.insert(
                |it| &mut it.defaults,
                (key.clone(), value),
                format!("default {key}"),
                node,
            )?;
        }
        Ok(())
    }

    fn topic(&mut self, name: &str, node: &Node) -> Reading {
        topic_name::validate(name).or_else(|cause| node.refuse(cause))?;
        if is_internal(name) {
            return node.refuse(format!(
                "{name} is an internal topic, which the cluster looks after."
            ));
        }
        let fields = node.fields(&["partitions", "replication-factor", "configs"])?;
        let mut topic = Topic {
            partitions: fields
                .get("partitions")
                .map(|it| number(it, 1, i32::MAX))
                .transpose()?,
            replication_factor: fields
                .get("replication-factor")
                .map(|it| number(it, 1, i16::MAX))
                .transpose()?,
            configs: Values::new(),
        };
        if let Some(configs) = fields.get("configs") {
            for (key, node) in configs.entries()? {
                topic
                    .configs
                    .insert(key.clone(), self.config(Scope::Topic, key, node)?);
            }
        }
        if is_marked(&topic.configs) {
            return node
                .refuse("This max.message.bytes is the mark of a mirror, which makes a topic read-only.");
        }
        if self.is_foreign(name) {
            self.warn(
                node,
                &format!("`owns` does not cover the topic {name}, which may be another team's."),
            );
        }
        self.insert(
            |it| &mut it.topics,
            (name.to_owned(), topic),
            format!("topic {name}"),
            node,
        )
    }

    fn config(&mut self, scope: Scope, key: &str, node: &Node) -> Reading<String> {
        let value = match scope.definition(key).map(|it| it.config_type) {
            _ if SELF_SET.contains(&key) => {
                return node.refuse(format!("Tools and nodes set {key} as they work, so no file may."));
            }
            Some(ConfigType::Password) => {
                return node.refuse(format!("{key} is a secret. Set it with `kavka configs`."));
            }
            Some(ConfigType::List) => {
                let items = node.one_or_more()?.iter().map(Node::text);
                items.collect::<Reading<Vec<_>>>()?.join(",")
            }
            _ => node.text()?.to_owned(),
        };
        Ok(scope.canonical(key, &value).unwrap_or_else(|cause| {
            let value = without_unit(key, &value).unwrap_or_else(|| value.clone());
            self.doubts.push(Doubt {
                scope,
                key: key.to_owned(),
                value: value.clone(),
                message: format!("{}:{}: {cause}", self.path, node.line),
            });
            value
        }))
    }

    fn user(&mut self, name: &str, node: &Node) -> Reading {
        let folder = Path::new(&self.path).parent().unwrap_or(Path::new(""));
        let user = access::user(name, node, folder)?;
        self.insert(
            |it| &mut it.users,
            (name.to_owned(), user),
            format!("user {name}"),
            node,
        )
    }

    fn quota(&mut self, node: &Node) -> Reading {
        let fields = node.fields(&[&ENTITY_TYPES[..], &["default"][..], &QUOTAS[..]].concat())?;
        let (mut entity, mut values) = (ClientQuotaEntity::new(), Values::new());
        for (&key, &node) in fields.iter().filter(|(key, _)| **key != "default") {
            let text = node.text()?;
            if ENTITY_TYPES.contains(&key) {
                // Apache Kafka also stores the name of a host.
                let is_address = text.parse::<IpAddr>().is_ok() || text.starts_with(char::is_alphabetic);
                if text.is_empty() || (key == IP && !is_address) {
                    return node.refuse(format!("This is no {key}."));
                }
                entity.insert(key.to_owned(), Some(text.to_owned()));
                continue;
            }
            let is_whole = ![REQUEST_PERCENTAGE, CONTROLLER_MUTATION_RATE].contains(&key);
            match without_unit(key, text).as_deref().unwrap_or(text).parse::<f64>() {
                Ok(rate) if rate > 0.0 && rate.is_finite() && (!is_whole || rate.fract() == 0.0) => {
                    values.insert(key.to_owned(), rate.to_string())
                }
                _ => {
                    return node.refuse(format!(
                        "{key} needs a number above 0, such as 50, or 10MiB for bytes."
                    ));
                }
            };
        }
        for kind in fields.get("default").map_or(Ok(&[][..]), |it| it.one_or_more())? {
            if !ENTITY_TYPES.contains(&kind.text()?) || entity.insert(kind.text()?.to_owned(), None).is_some()
            {
                return kind.refuse("`default` takes user, client-id or ip, in place of its name.");
            }
        }
        let is_ip = entity.contains_key(IP);
        let fits = values
            .keys()
            .all(|key| (key == CONNECTION_CREATION_RATE) == is_ip);
        if entity.is_empty() || values.is_empty() || !fits || (is_ip && entity.len() > 1) {
            return node.refuse(format!(
                "A quota needs a user or client-id with its rates, or an ip with {CONNECTION_CREATION_RATE}."
            ));
        }
        let mut names = entity.values().flatten();
        if let Some(name) = names.find(|it| is_misspelled_in_quota(it)) {
            let message = format!(
                "{}:{}: {name:?} is refused. A quota takes one name, without a pattern or User: before it. For all \
                 users or client ids, write `default: user` or `default: client-id`.",
                self.path, node.line
            );
            self.misspelled_quotas.push((entity.clone(), message));
        }
        let title = format!("quota of {}", super::writer::entity(&entity));
        self.insert(|it| &mut it.quotas, (entity, values), title, node)
    }
}

pub(crate) fn number<T: FromStr + PartialOrd + Display>(node: &Node, min: T, max: T) -> Reading<T> {
    match node.text()?.parse::<T>() {
        Ok(number) if number >= min && number <= max => Ok(number),
        _ => node.refuse(format!("A whole number from {min} to {max} is expected here.")),
    }
}

fn owned_names(node: &Node, names: Names) -> Reading<Vec<String>> {
    let read = |item: &Node| {
        let entry = item.text()?;
        // A list without its brackets would be one name that matches nothing.
        if entry.contains([',', ' ']) && !entry.contains('=') {
            return item.refuse(access::AS_LIST);
        }
        check_entry(entry, names)
            .or_else(|mistake| item.refuse(format!("{entry:?} is refused. {mistake}.")))?;
        Ok(entry.to_owned())
    };
    node.one_or_more()?.iter().map(read).collect()
}
