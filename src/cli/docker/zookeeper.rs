//! Refuses a container that names ZooKeeper, and says which variables would start a new cluster instead.
//!
//! That advice is never given while a folder may hold the broker's data, because the new cluster would not
//! serve it. The message quotes no value but those that it asks the user to set.
//!
//! The advice is also left out if the keys come from flags or from Bitnami's mounted file, if
//! `controller.listener.names` is set as in a migration, or if clients could gain permissions by the change.
//! A volume at /var/lib/kafka counts as data, because the image's own volume hides its folder `data`.

use std::collections::BTreeSet;

use super::description::{Container, Description, Source};
use super::new_cluster::NewCluster;
use super::{Settings, bitnami, data_folder, official};
use crate::CliError;
use kavka_config::hide_password;
use kavka_config::support::{self, ZOOKEEPER_REFUSAL};

/// With one of these, the variables were written for Bitnami's image. Others with its prefix may be strays.
const BITNAMIS_OWN: [&str; 4] = [
    "KAFKA_CFG_ADVERTISED_LISTENERS",
    "KAFKA_CFG_LISTENERS",
    "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP",
    "KAFKA_CFG_ZOOKEEPER_CONNECT",
];

/// Refuses a `node` that is for ZooKeeper, with a warning about its data or with advice on its variables.
/// If neither applies, this returns `Ok`, and the parsing of the configuration refuses the node later.
/// `has_flags` is true if the command line sets keys. No variable can change those, so there is no advice.
pub(super) fn check(container: &Container, node: &Description, has_flags: bool) -> Result<(), CliError> {
    if !support::is_for_zookeeper(&node.properties) {
        return Ok(());
    }
    if let Some(folder) = data_folder::possible_data(container, &node.properties) {
        refuse!(
            "{ZOOKEEPER_REFUSAL} {} may hold this broker's data: it is not empty, is hidden, or cannot be \
             read. Keep the old image and ZooKeeper, and migrate the cluster to KRaft with Apache Kafka 3.9 \
             first.",
            folder.display()
        );
    }
    if has_flags {
        return Ok(());
    }
    match Advice::of(container) {
        Some(advice) => Err(CliError::new(advice.text())),
        None => Ok(()),
    }
}

struct Advice {
    /// Whose spelling the variables have.
    source: Source,
    added: Settings,
    changed: Settings,
    removed: BTreeSet<String>,
    notes: Vec<String>,
}

impl Advice {
    /// Returns `None` if variables alone cannot make a new cluster that is as secure as the old one was.
    fn of(container: &Container) -> Option<Self> {
        let old = as_the_old_image_read_it(container)?;
        let cluster = NewCluster::in_place_of(container, &old.properties)?;
        let mut advice = Self {
            source: old.source,
            added: Settings::new(),
            changed: Settings::new(),
            removed: BTreeSet::new(),
            notes: cluster.notes,
        };
        // Under Bitnami's rules, variables name the first SCRAM users, so only other images need this note.
        let uses_scram =
            |(key, text): (&String, &String)| key.ends_with("mechanisms") && text.contains("SCRAM");
        if old.source != Source::Bitnami && old.properties.iter().any(uses_scram) {
            let note = "Give the first SCRAM users to the container's command, as docker-run --add-scram.";
            advice.notes.push(note.to_owned());
        }
        advice.spell_as_variables(container, &cluster.keys, &cluster.dropped_keys);
        advice.works(container, &cluster.keys).then_some(advice)
    }

    /// Notes which variables must be changed or added to set `keys`, and which must be removed.
    fn spell_as_variables(&mut self, container: &Container, keys: &Settings, dropped_keys: &[&str]) {
        let mut missing = keys.clone();
        for name in container.variables.keys() {
            let key = match self.source {
                Source::Bitnami => bitnami::key_of_any_name(name),
                _ => official::key_of_variable(name),
            };
            let key = key.unwrap_or_default();
            if let Some(value) = keys.get(&key) {
                missing.remove(&key);
                self.changed.insert(name.clone(), value.clone());
            } else if dropped_keys.contains(&key.as_str()) || is_only_for_zookeeper(name) {
                self.removed.insert(name.clone());
            }
        }
        let prefix = match self.source {
            Source::Bitnami => bitnami::PREFIX,
            _ => "KAFKA_",
        };
        for (key, value) in missing {
            let name = format!("{prefix}{}", key.to_uppercase().replace('.', "_"));
            self.added.insert(name, value);
        }
    }

    /// Tries the advice out, and returns true if the container then has all `keys`. It may not: under
    /// Bitnami's rules, for example, a mounted file leaves the variables without effect.
    fn works(&self, container: &Container, keys: &Settings) -> bool {
        let variables = self.applied_to(container.variables);
        let changed = Container {
            variables: &variables,
            files: container.files,
        };
        let Ok(new) = changed.describe(None) else {
            return false;
        };
        let holds =
            |(key, value): (&String, &String)| can_be_pasted(value) && new.properties.get(key) == Some(value);
        new.source == self.source && keys.iter().all(holds)
    }

    fn applied_to(&self, variables: &Settings) -> Settings {
        let mut variables = variables.clone();
        variables.retain(|name, _| !self.removed.contains(name));
        variables.extend(self.added.clone());
        variables.extend(self.changed.clone());
        variables
    }

    fn text(&self) -> String {
        let mut text = format!(
            "{ZOOKEEPER_REFUSAL}\n\n\
             This container has no data, so the changes below can start it as a NEW, EMPTY cluster of ONE node.\n\
             It gets no topics, records, offsets, ACLs or SCRAM users from the old cluster. To keep those, migrate\n\
             that cluster to KRaft with Apache Kafka 3.9 instead.\n"
        );
        for (title, variables) in [("Add", &self.added), ("Change", &self.changed)] {
            if !variables.is_empty() {
                text.push_str(&format!("\n{title} these variables:\n"));
            }
            for (name, value) in variables {
                // Compose knows two forms, and most files have the one of their image's manual.
                text.push_str(&match self.source {
                    Source::Bitnami => format!("      - {name}={value}\n"),
                    _ => format!("      {name}: {value}\n"),
                });
            }
        }
        if !self.removed.is_empty() {
            text.push_str("\nRemove these variables:\n");
        }
        for name in &self.removed {
            text.push_str(&format!("      {name}\n"));
        }
        text.push_str(
            "\nThen:\n\
             - Remove the ZooKeeper service unless another program needs it, and its name from depends_on and links.\n\
             - Remove any other brokers, and create topics with a replication factor of 1.\n\
             - Give tools and health checks --bootstrap-server in place of --zookeeper.",
        );
        for note in &self.notes {
            text.push_str(&format!("\n- {note}"));
        }
        text
    }
}

/// Describes the node by the rules of the image that its variables were written for. `describe` alone would
/// choose Bitnami's rules for a single stray KAFKA_CFG_*, and so drop most variables of Confluent's image.
///
/// Returns `None` if an authorizer or client authentication is set in the other image's spelling. The chosen
/// rules would ignore that variable, and the new cluster would be more open than the user meant.
fn as_the_old_image_read_it(container: &Container) -> Option<Description> {
    if container.is_bitnami_image() {
        return container.describe(None).ok();
    }
    let is_for_bitnami = BITNAMIS_OWN.iter().any(|name| container.variable(name).is_some());
    let is_ignored_protection = |name: &String| {
        let protects = name.ends_with("_AUTHORIZER_CLASS_NAME") || name.ends_with("_SSL_CLIENT_AUTH");
        let has_bitnamis_spelling = name.starts_with(bitnami::PREFIX);
        protects && has_bitnamis_spelling != is_for_bitnami
    };
    if container.variables.keys().any(is_ignored_protection) {
        return None;
    }
    let mut variables = container.variables.clone();
    if !is_for_bitnami {
        variables.retain(|name, _| !name.starts_with(bitnami::PREFIX));
    }
    let without_strays = Container {
        variables: &variables,
        files: container.files,
    };
    without_strays.describe(None).ok()
}

fn is_only_for_zookeeper(name: &str) -> bool {
    name.starts_with("KAFKA_ZOOKEEPER_")
        || name.starts_with("KAFKA_CFG_ZOOKEEPER_")
        || name == "KAFKA_ENABLE_KRAFT"
}

/// True if YAML, Compose and a properties file all leave the value as it is, and no password has slipped in.
fn can_be_pasted(value: &str) -> bool {
    let is_plain = |letter: char| letter.is_alphanumeric() || " %,-./:;=@[]_".contains(letter);
    value.chars().all(is_plain) && !value.contains(": ") && hide_password(value) == value
}

#[cfg(test)]
#[path = "zookeeper_test.rs"]
mod zookeeper_test;
