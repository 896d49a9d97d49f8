//! Reads the parts of a file that let somebody in: ACLs, their short form for applications, and users.

use std::path::Path;
use std::sync::Arc;

use super::reader::number;
use super::yaml::{Node, Reading};
use crate::description::{EVERYTHING, PasswordSource, User, acl_name, is_on};
use kavka_security::acl::AclOperation::{
    Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write,
};
use kavka_security::acl::{AccessControlEntry, AclOperation, CLUSTER_NAME, ResourceType, codes};
use kavka_security::sasl::scram::{MAX_ITERATIONS, MIN_ITERATIONS, ScramMechanism};
use kavka_shell::acl_names::operation_name;

pub(crate) type Entries = Vec<AccessControlEntry>;

pub(crate) const AS_LIST: &str = "Write several names as a list, such as [orders, shop-*].";

pub(crate) const RESOURCES: [(&str, ResourceType); 6] = [
    ("topic", ResourceType::Topic),
    ("group", ResourceType::Group),
    ("cluster", ResourceType::Cluster),
    ("transactional-id", ResourceType::TransactionalId),
    ("delegation-token", ResourceType::DelegationToken),
    ("user-principal", ResourceType::User),
];

/// What each key of an application allows.
const ROLES: [(&str, ResourceType, &[AclOperation]); 8] = [
    (
        "produce",
        ResourceType::Topic,
        &[Write, Describe, DescribeConfigs],
    ),
    ("consume", ResourceType::Topic, &[Read, Describe, DescribeConfigs]),
    (
        "manage",
        ResourceType::Topic,
        &[Create, Delete, Alter, AlterConfigs, Describe, DescribeConfigs],
    ),
    ("groups", ResourceType::Group, &[Read, Describe]),
    (
        "transactional-ids",
        ResourceType::TransactionalId,
        &[Write, Describe],
    ),
    (
        "streams",
        ResourceType::Topic,
        &[Create, Delete, Read, Write, Describe, DescribeConfigs],
    ),
    ("streams", ResourceType::Group, &[Read, Describe]),
    ("streams", ResourceType::TransactionalId, &[Write, Describe]),
];

/// The name and the pattern type that a name with or without a final star stands for.
pub(crate) fn pattern_of(name: &str) -> (&str, i8) {
    match name.strip_suffix('*').filter(|prefix| !prefix.is_empty()) {
        Some(prefix) => (prefix, codes::PREFIXED),
        None => (name, codes::LITERAL),
    }
}

pub(crate) fn operation_word(code: i8) -> String {
    operation_name(code).to_lowercase().replace('_', "-")
}

/// Says why an ACL of a file would not do what it seems to.
pub(crate) fn mistake_in(acl: &AccessControlEntry) -> Option<String> {
    let entry = acl_name(acl);
    // The file has said `pattern: literal`, and only a topic cannot have a star in its name.
    if acl.pattern_type == codes::LITERAL && entry.ends_with('*') && !is_on(acl, ResourceType::Topic) {
        return acl.mistakes_in_client().next();
    }
    match acl.check_entry(&entry) {
        Ok(()) => acl.mistakes().next(),
        Err(mistake) => Some(format!("{entry:?} is refused. {mistake}.")),
    }
}

/// Reads one item of `acls`.
pub(crate) fn acls(node: &Node) -> Reading<Entries> {
    let others = ["allow", "deny", "operations", "host", "pattern"];
    let fields = node.fields(&[&others[..], &RESOURCES.map(|(key, _)| key)[..]].concat())?;
    let (principal, permission_type) = match (fields.get("allow"), fields.get("deny")) {
        (Some(principal), None) => (principal.text()?, codes::ALLOW),
        (None, Some(principal)) => (principal.text()?, codes::DENY),
        _ => return node.refuse("An ACL needs either allow or deny, with a principal such as User:shop."),
    };
    if !principal.contains(':') {
        return node.refuse("A principal begins with its type, as in User:shop.");
    }
    let mut resources = RESOURCES
        .iter()
        .filter_map(|(key, kind)| Some((*kind, fields.get(key)?)));
    let (Some((kind, name)), None, Some(words)) =
        (resources.next(), resources.next(), fields.get("operations"))
    else {
        return node.refuse("An ACL needs operations, and one resource, such as a topic or a group.");
    };
    let (name, pattern_type) = match fields.get("pattern").map(|it| it.text()).transpose()? {
        None => pattern_of(name.text()?),
        Some("literal") => (name.text()?, codes::LITERAL),
        Some("prefixed") => (name.text()?, codes::PREFIXED),
        Some(_) => return node.refuse("The pattern must be literal or prefixed."),
    };
    if name.is_empty() || (kind == ResourceType::Cluster && name != CLUSTER_NAME) {
        return node.refuse(format!(
            "A resource needs a name. That of the cluster is {CLUSTER_NAME}."
        ));
    }
    let host = fields.get("host").map_or(Ok(EVERYTHING), |it| it.text())?;
    let entry = |word: &Node| -> Reading<AccessControlEntry> {
        Ok(AccessControlEntry {
            resource_type: kind as i8,
            resource_name: name.into(),
            pattern_type,
            principal: principal.into(),
            host: host.into(),
            operation: operation(word)?,
            permission_type,
        })
    };
    match words.one_or_more()? {
        [] => words.refuse("An ACL needs at least one operation."),
        words => words.iter().map(entry).collect(),
    }
}

/// Takes `describe-configs`, and Kafka's `DescribeConfigs` and `DESCRIBE_CONFIGS`.
fn operation(word: &Node) -> Reading<i8> {
    let letters = word.text()?.replace(['-', '_'], "");
    let known = codes::ALL_OPERATIONS..=*codes::OPERATIONS.end();
    match known.clone().find(|code| {
        operation_name(*code)
            .replace('_', "")
            .eq_ignore_ascii_case(&letters)
    }) {
        Some(code) => Ok(code),
        None => {
            let known = Vec::from_iter(known.map(operation_word)).join(", ");
            word.refuse(format!(
                "An operation is unknown. Write a list in brackets, with some of {known}."
            ))
        }
    }
}

/// Reads the short form for the user `user`.
pub(crate) fn application(user: &str, node: &Node) -> Reading<Entries> {
    let mut keys = ROLES.map(|(key, ..)| key).to_vec();
    keys.dedup();
    let (fields, mut entries) = (node.fields(&keys)?, Entries::new());
    check_user_name(user, node)?;
    let (principal, host) = (
        Arc::<str>::from(format!("User:{user}")),
        Arc::<str>::from(EVERYTHING),
    );
    if fields.contains_key("consume") && !fields.contains_key("groups") && !fields.contains_key("streams") {
        return node.refuse("A consumer needs a group. Add `groups`, or `groups: []` if it uses none.");
    }
    for (key, kind, operations) in ROLES {
        let Some(node) = fields.get(key) else {
            continue;
        };
        for item in node.one_or_more()? {
            let name = item.text()?;
            if name.is_empty() || name.contains(", ") {
                return item.refuse(AS_LIST);
            }
            // Streams has its id as its group, and puts that id and a dash before all its other names.
            let name = match key == "streams" && kind != ResourceType::Group && !name.ends_with('*') {
                true => format!("{name}-*"),
                false => name.to_owned(),
            };
            let (name, pattern_type) = pattern_of(&name);
            entries.extend(operations.iter().map(|operation| AccessControlEntry {
                resource_type: kind as i8,
                resource_name: name.into(),
                pattern_type,
                principal: Arc::clone(&principal),
                host: Arc::clone(&host),
                operation: *operation as i8,
                permission_type: codes::ALLOW,
            }));
        }
    }
    Ok(entries)
}

fn check_user_name(name: &str, node: &Node) -> Reading {
    match name.is_empty() || name.starts_with("User:") {
        true => node.refuse("Write the user's name, without User: before it."),
        false => Ok(()),
    }
}

/// The path of a password's file begins at `folder`.
pub(crate) fn user(name: &str, node: &Node, folder: &Path) -> Reading<User> {
    let fields = node.fields(&["password-env", "password-file", "mechanisms", "iterations"])?;
    let password = match (fields.get("password-env"), fields.get("password-file")) {
        (Some(name), None) => Some(PasswordSource::Variable(name.text()?.to_owned())),
        (None, Some(path)) => Some(PasswordSource::File(folder.join(path.text()?))),
        (None, None) => None,
        _ => return node.refuse("A user has either password-env or password-file."),
    };
    // An export has no passwords, and must list such a user if the cluster has one.
    if password.is_some() {
        check_user_name(name, node)?;
    }
    let mut mechanisms = vec![ScramMechanism::Sha512];
    if let Some(node) = fields.get("mechanisms") {
        let named = node
            .one_or_more()?
            .iter()
            .map(Node::text)
            .collect::<Reading<Vec<_>>>()?;
        mechanisms = ScramMechanism::ALL.to_vec();
        mechanisms.retain(|it| named.contains(&it.name()));
        if mechanisms.is_empty() || mechanisms.len() != named.len() {
            return node.refuse("The mechanisms are SCRAM-SHA-256 and SCRAM-SHA-512.");
        }
    }
    let iterations = fields
        .get("iterations")
        .map(|it| number(it, MIN_ITERATIONS, MAX_ITERATIONS));
    Ok(User {
        mechanisms,
        iterations: iterations.transpose()?.unwrap_or(MIN_ITERATIONS),
        password,
    })
}
