//! Writes a description as YAML, with the same text for the same description.

use std::collections::BTreeMap;

use super::access::{RESOURCES, operation_word, pattern_of};
use super::values::with_unit;
use crate::description::{Description, EVERYTHING, Section, Topic, User};
use kavka_concepts::client_quotas::ClientQuotaEntity;
use kavka_copying::acls::rules::allows;
use kavka_copying::configs::Values;
use kavka_io::escapes::with_escapes;
use kavka_security::acl::{AccessControlEntry, codes};
use kavka_security::sasl::scram::MIN_ITERATIONS;
use kavka_shell::java_style::joined;

/// Other readers of YAML take these words for something else than text.
const RESERVED: [&str; 9] = ["true", "false", "null", "yes", "no", "on", "off", "y", "n"];

/// Writes the sections that the description's claims have.
pub(crate) fn yaml(description: &Description) -> String {
    let owned = description.claims.iter().flat_map(|claim| &claim.owns);
    let mut text = format!("owns: [{}]\n", joined(owned.map(|it| quoted(it)), ", "));
    for section in Section::ALL.into_iter().filter(|it| description.has(*it)) {
        let lines: Vec<String> = match section {
            Section::Defaults => settings(&description.defaults).collect(),
            Section::Topics => description.topics.iter().flat_map(topic).collect(),
            Section::Users => description.users.iter().map(user).collect(),
            Section::Quotas => description.quotas.iter().map(quota).collect(),
            Section::Acls => acls(&description.acls)
                .iter()
                .map(|it| format!("- {{{it}}}"))
                .collect(),
        };
        text += &format!("\n{}:\n", section.key());
        text.extend(lines.iter().map(|line| format!("  {line}\n")));
    }
    text
}

pub(crate) fn quoted(text: &str) -> String {
    let is_plain = text.starts_with(|letter: char| letter.is_ascii_alphabetic())
        && text
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || "._-:*".contains(letter))
        && !text.ends_with(':')
        && !RESERVED.contains(&text.to_lowercase().as_str());
    match is_plain {
        true => text.to_owned(),
        false => with_escapes(&serde_json::Value::from(text).to_string(), &[]),
    }
}

pub(crate) fn value(key: &str, text: &str) -> String {
    let is_number = text.parse::<f64>().is_ok_and(|number| number.to_string() == text);
    match is_number || text.parse::<i64>().is_ok_and(|number| number.to_string() == text) {
        true => with_unit(key, text),
        false if text.parse::<bool>().is_ok() => text.to_owned(),
        false => quoted(text),
    }
}

pub(crate) fn settings(values: &Values) -> impl Iterator<Item = String> {
    values
        .iter()
        .map(|(key, text)| format!("{}: {}", quoted(key), value(key, text)))
}

pub(crate) fn numbers(topic: &Topic) -> impl Iterator<Item = String> {
    let partitions = topic.partitions.map(|count| format!("partitions: {count}"));
    let replicas = topic
        .replication_factor
        .map(|count| format!("replication-factor: {count}"));
    partitions.into_iter().chain(replicas)
}

fn topic((name, topic): (&String, &Topic)) -> Vec<String> {
    let mut lines = vec![format!("{}:", quoted(name))];
    lines.extend(numbers(topic).map(|line| format!("  {line}")));
    lines.extend((!topic.configs.is_empty()).then(|| "  configs:".to_owned()));
    lines.extend(settings(&topic.configs).map(|line| format!("    {line}")));
    lines
}

fn user((name, user): (&String, &User)) -> String {
    let mechanisms = joined(user.mechanisms.iter().map(|it| it.name()), ", ");
    let iterations = match user.iterations {
        MIN_ITERATIONS => String::new(),
        count => format!(", iterations: {count}"),
    };
    format!("{}: {{mechanisms: [{mechanisms}]{iterations}}}", quoted(name))
}

fn quota((subject, values): (&ClientQuotaEntity, &Values)) -> String {
    format!("- {{{}, {}}}", entity(subject), joined(settings(values), ", "))
}

pub(crate) fn entity(entity: &ClientQuotaEntity) -> String {
    let named = entity
        .iter()
        .rev()
        .filter_map(|(kind, name)| Some(format!("{kind}: {}", quoted(name.as_ref()?))));
    let defaults = joined(
        entity
            .iter()
            .filter(|(_, name)| name.is_none())
            .map(|(kind, _)| kind),
        ", ",
    );
    joined(
        named.chain((!defaults.is_empty()).then(|| format!("default: [{defaults}]"))),
        ", ",
    )
}

/// Gives one line to the ACLs that differ only in their operations.
pub(crate) fn acls<'a>(acls: impl IntoIterator<Item = &'a AccessControlEntry>) -> Vec<String> {
    let mut lines = BTreeMap::<_, Vec<String>>::new();
    for acl in acls {
        let (name, is_prefix) = (&*acl.resource_name, acl.pattern_type == codes::PREFIXED);
        let short = if is_prefix {
            format!("{name}*")
        } else {
            name.to_owned()
        };
        let resource = match pattern_of(&short) == (name, acl.pattern_type) {
            true => quoted(&short),
            false => format!("{}, pattern: literal", quoted(name)),
        };
        let kind = RESOURCES
            .iter()
            .find(|(_, kind)| *kind as i8 == acl.resource_type);
        let host = match &*acl.host {
            EVERYTHING => String::new(),
            host => format!(", host: {}", quoted(host)),
        };
        let permission = if allows(acl) { "allow" } else { "deny" };
        let (principal, kind) = (quoted(&acl.principal), kind.map_or("", |(key, _)| key));
        let line = format!("{permission}: {principal}, {kind}: {resource}{host}");
        lines.entry(line).or_default().push(operation_word(acl.operation));
    }
    Vec::from_iter(
        lines
            .iter()
            .map(|(line, words)| format!("{line}, operations: [{}]", words.join(", "))),
    )
}
