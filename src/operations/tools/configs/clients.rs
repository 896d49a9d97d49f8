//! Describes and changes quotas and SCRAM credentials.

use serde_json::{Map, Value, json};

use super::changes::Changes;
use super::entity::{Entity, EntityType, Kind};
use kavka_cluster_client::Cluster;
use kavka_cluster_client::admin::quotas::{EntityQuotas, QuotaMatch};
use kavka_cluster_client::admin::scram::{NewCredential, ScramUser};
use kavka_concepts::client_quotas::{
    CLIENT_ID, CONNECTION_CREATION_RATE, CONSUMER_BYTE_RATE, CONTROLLER_MUTATION_RATE, ClientQuotaEntity, IP,
    PRODUCER_BYTE_RATE, REQUEST_PERCENTAGE, USER,
};
use kavka_config::java::java_order::{java_hash, sort_by_hash};
use kavka_config::topic_guards::spelling::is_misspelled_in_quota;
use kavka_config::value::java_double;
use kavka_security::sasl::scram::{MIN_ITERATIONS, ScramMechanism};
use kavka_shell::client_keys::CURLY_QUOTES;
use kavka_shell::java_style::joined;
use kavka_shell::{Call, ToolError, ToolResult, fail, say};

const CLIENT_QUOTAS: &[&str] = &[
    PRODUCER_BYTE_RATE,
    CONSUMER_BYTE_RATE,
    REQUEST_PERCENTAGE,
    CONTROLLER_MUTATION_RATE,
];

/// The types in requests, and their words in the output.
const TYPE_WORDS: [(&str, &str); 3] = [(USER, "user-principal"), (CLIENT_ID, "client-id"), (IP, "ip")];

pub(super) async fn alter(
    call: &Call,
    cluster: &Cluster,
    entity: &Entity<'_>,
    changes: &Changes,
) -> ToolResult {
    let mut valid = match entity.first_type {
        EntityType::IPS => vec![CONNECTION_CREATION_RATE],
        _ => CLIENT_QUOTAS.to_vec(),
    };
    if entity.types == [EntityType::USERS] {
        valid.extend(ScramMechanism::ALL.map(ScramMechanism::name));
    }
    let unknown = Vec::from_iter(changes.keys().filter(|key| !valid.contains(key)));
    if !unknown.is_empty() {
        let (unknown, valid) = (unknown.join(","), valid.join(", "));
        fail!("Unexpected config names: {unknown}. This entity takes {valid}.");
    }
    let is_scram = |key: &str| ScramMechanism::from_name(key).is_some();
    if !changes.keys().any(is_scram) {
        return alter_quotas(call, cluster, entity, changes).await;
    }
    let Some(user) = entity.given_name() else {
        fail!("The use of --entity-default or --user-defaults is not allowed with User SCRAM Credentials.");
    };
    if !changes.keys().all(is_scram) {
        fail!("Cannot alter both quota and SCRAM credential configs simultaneously.");
    }
    alter_credentials(call, cluster, user, changes).await
}

/// All keys of `changes` are names of SCRAM mechanisms.
async fn alter_credentials(call: &Call, cluster: &Cluster, user: &str, changes: &Changes) -> ToolResult {
    let added = changes.added.iter();
    let added = added.filter_map(|(key, value)| Some(credential(ScramMechanism::from_name(key)?, value)));
    let added = added.collect::<ToolResult<Vec<_>>>()?;
    for credential in &added {
        if let Some(oddity) = oddity_of(credential.password) {
            let name = credential.mechanism.name();
            call.out
                .warn(&format!("The password for {name} is set with {oddity}."));
        }
    }
    let deleted = Vec::from_iter(
        changes
            .deleted
            .iter()
            .filter_map(|key| ScramMechanism::from_name(key)),
    );
    Ok(cluster.alter_scram_user(user, &added, &deleted).await?)
}

/// Reads `iterations=8192,password=secret`, where the iterations may also come last or be left out. A value
/// from a file may still have its brackets.
fn credential(mechanism: ScramMechanism, text: &str) -> ToolResult<NewCredential<'_>> {
    let inner = text
        .trim_end()
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    let text = inner.unwrap_or(text);
    // Each of these two is the number of iterations with the rest of the text.
    let at_start = text
        .strip_prefix("iterations=")
        .and_then(|rest| rest.split_once(','));
    let at_end = text
        .rsplit_once(",iterations=")
        .map(|(rest, count)| (count.trim_end(), rest));
    // As in Kafka, -1 stands for the default number of iterations.
    let (iterations, rest) = at_start.or(at_end).unwrap_or(("-1", text));
    let (Ok(iterations), Some(password)) = (iterations.parse(), rest.strip_prefix("password=")) else {
        let name = mechanism.name();
        fail!("Invalid credential property {name}. Write {name}=[iterations=8192,password=...].");
    };
    Ok(NewCredential {
        mechanism,
        iterations: if iterations == -1 {
            MIN_ITERATIONS
        } else {
            iterations
        },
        password,
    })
}

/// Names a part of a password that was probably not meant to be one. Nobody can read the password back.
fn oddity_of(password: &str) -> Option<&'static str> {
    let is_quote = |letter: char| matches!(letter, '"' | '\'') || CURLY_QUOTES.contains(&letter);
    let has_setting = password.split(',').skip(1).any(|part| {
        let key = part.split_once('=').map(|(key, _)| key.trim());
        matches!(key, Some("iterations" | "name" | "salt"))
    });
    if password.trim() != password {
        Some("a blank at its start or end")
    } else if password.starts_with(is_quote) && password.ends_with(is_quote) {
        Some("the quotes around it")
    } else if has_setting {
        Some("all that follows its comma, although that looks like a setting")
    } else {
        None
    }
}

async fn alter_quotas(call: &Call, cluster: &Cluster, entity: &Entity<'_>, changes: &Changes) -> ToolResult {
    let mut operations = Vec::new();
    for (key, text) in &changes.added {
        let invalid = |_| {
            ToolError::Failed(format!(
                "Cannot parse quota configuration value for {key}: {text}"
            ))
        };
        operations.push((key.as_str(), Some(text.trim().parse().map_err(invalid)?)));
    }
    operations.extend(changes.deleted.iter().map(|key| (key.as_str(), None)));
    let filter = filter_of(entity);
    for (entity_type, wanted) in &filter {
        if let QuotaMatch::Name(name) = wanted
            && !changes.added.is_empty()
            && is_misspelled_in_quota(name)
        {
            call.out.object(&format!(
                "A quota takes one {entity_type}, without a pattern or User: before it, so {name:?} would limit \
                 nobody. --entity-default stands for all."
            ))?;
        }
    }
    // The quotas are described even if none is to be deleted, because Kafka's tool does so too. It fails
    // without the right to describe them.
    let present = cluster.describe_quotas(&filter).await?;
    let is_set = |key: &str| {
        present
            .iter()
            .flat_map(|quotas| &quotas.values)
            .any(|(each, _)| each == key)
    };
    let unset = Vec::from_iter(changes.deleted.iter().filter(|key| !is_set(key)));
    if !unset.is_empty() {
        fail!(
            "Invalid config(s): {}. Only a quota that is set can be deleted.",
            joined(unset, ",")
        );
    }
    let parts = filter.iter().map(|(entity_type, wanted)| match wanted {
        QuotaMatch::Name(name) => (entity_type.to_string(), Some(name.to_string())),
        QuotaMatch::Default | QuotaMatch::Any => (entity_type.to_string(), None),
    });
    Ok(cluster.alter_quotas(&parts.collect(), &operations).await?)
}

/// Pairs each type of the entity with its name. The empty name stands for the default, and a missing one for
/// all.
fn filter_of<'a>(entity: &Entity<'a>) -> Vec<(&'static str, QuotaMatch<'a>)> {
    let parts = entity
        .types
        .iter()
        .enumerate()
        .filter_map(|(index, entity_type)| {
            let Kind::Quota(type_in_requests) = entity_type.kind else {
                return None;
            };
            let wanted = match entity.names.get(index).copied() {
                None => QuotaMatch::Any,
                Some("") => QuotaMatch::Default,
                Some(name) => QuotaMatch::Name(name),
            };
            Some((type_in_requests, wanted))
        });
    parts.collect()
}

/// Text is printed as the answers come. JSON is printed at the end, as one document.
pub(super) async fn describe(call: &Call, cluster: &Cluster, entity: &Entity<'_>) -> ToolResult {
    let mut quotas = cluster.describe_quotas(&filter_of(entity)).await?;
    if !call.out.is_json() {
        // The order is that of a Java `HashMap` whose capacity is `count`.
        let count = quotas.len();
        sort_by_hash(&mut quotas, count, |found| entity_hash(&found.entity));
        quotas
            .iter()
            .for_each(|it| say!(call, "Quota configs for {}", quotas_line(it)));
    }
    let mut users = Vec::new();
    // Only users have credentials, and the default user, whose name is empty, has none.
    if entity.types == [EntityType::USERS] && !entity.names.contains(&"") {
        users = cluster.describe_scram_users(entity.given_name()).await?;
    }
    let mut credentials = Vec::new();
    for user in &users {
        match &user.credentials {
            Ok(found) if call.out.is_json() => credentials.extend(found.iter().map(|(mechanism, count)| {
                json!({ "user": user.name, "mechanism": mechanism_name(*mechanism), "iterations": count })
            })),
            // An error is printed as text even with `--output json`.
            _ => print_credentials(call, user),
        }
    }
    if call.out.is_json() {
        quotas.sort_by(|one, other| one.entity.cmp(&other.entity));
        let quotas = Vec::from_iter(quotas.iter().map(quotas_json));
        call.out
            .json(&json!({ "quotas": quotas, "scram_credentials": credentials }));
    }
    Ok(())
}

fn mechanism_name(mechanism: Option<ScramMechanism>) -> &'static str {
    mechanism.map_or("UNKNOWN", ScramMechanism::name)
}

/// Prints the user's credentials as a line of text, or why they could not be read.
fn print_credentials(call: &Call, user: &ScramUser) {
    let subject = format!("SCRAM credential configs for user-principal '{}'", user.name);
    let credentials = match &user.credentials {
        Ok(credentials) => credentials.iter(),
        Err(error) => {
            let cause = error.java_text();
            call.out.problem(&format!(
                "Error retrieving {subject}: ExecutionException: {cause}"
            ));
            return;
        }
    };
    let texts = credentials
        .map(|(mechanism, iterations)| format!("{}=iterations={iterations}", mechanism_name(*mechanism)));
    say!(call, "{subject} are {}", joined(texts, ", "));
}

/// Java's `ClientQuotaEntity.hashCode`, which decides the order in which Kafka's tool prints the entities. A
/// map's hash is the sum of `key ^ value` over its entries, to which `Objects.hash` adds 31.
fn entity_hash(entity: &ClientQuotaEntity) -> u32 {
    let parts = entity
        .iter()
        .map(|(key, name)| java_hash(key) ^ name.as_deref().map_or(0, java_hash));
    parts.fold(31, u32::wrapping_add)
}

fn quotas_line(quotas: &EntityQuotas) -> String {
    let parts = TYPE_WORDS.iter().filter_map(|(entity_type, word)| {
        Some(match quotas.entity.get(*entity_type)?.as_deref() {
            None | Some("") => format!("the default {word}"),
            Some(name) => format!("{word} '{name}'"),
        })
    });
    let mut values = Vec::from_iter(&quotas.values);
    sort_by_hash(&mut values, quotas.values.len(), |(key, _)| java_hash(key));
    let values = values
        .iter()
        .map(|(key, value)| format!("{key}={}", java_double(*value)));
    format!("{} are {}", joined(parts, ", "), joined(values, ", "))
}

fn quotas_json(quotas: &EntityQuotas) -> Value {
    let entity = quotas
        .entity
        .iter()
        .map(|(entity_type, name)| (entity_type.replace('-', "_"), json!(name)));
    let values = quotas
        .values
        .iter()
        .map(|(key, value)| (key.clone(), json!(value)));
    json!({ "entity": Map::from_iter(entity), "values": Map::from_iter(values) })
}

#[cfg(test)]
mod clients_test {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn near_misses_are_read_rightly_or_named() {
        for text in ["password=a,iterations=8192", "[iterations=8192,password=a] "] {
            let read = credential(ScramMechanism::Sha256, text).unwrap();
            assert_eq!((read.iterations, read.password), (8192, "a"));
        }
        let odd = ["a ", "\"a\"", "“a”", "a, iterations=8192", "a,name=ada"];
        assert!(odd.into_iter().all(|password| oddity_of(password).is_some()));
        assert_eq!(["a b", "a,b=c", "it's"].map(oddity_of), [None; 3]);
    }

    proptest! {
        #[test]
        fn a_password_may_hold_anything(
            password in "[a,=]{0,9}|.{0,9}",
            iterations in prop::option::of(4096..9999),
        ) {
            let prefix = iterations.map(|count| format!("iterations={count},")).unwrap_or_default();
            let text = format!("{prefix}password={password}");
            let read = credential(ScramMechanism::Sha256, &text).unwrap();
            prop_assert_eq!(read.iterations, iterations.unwrap_or(4096));
            prop_assert_eq!(read.password, &password);
        }

        #[test]
        fn a_refusal_does_not_repeat_the_text(text in "(iterations=.{0,4},?)?#.{0,9}") {
            let refusal = credential(ScramMechanism::Sha512, &text).err().unwrap().to_string();
            prop_assert!(!refusal.contains('#'));
        }
    }
}
