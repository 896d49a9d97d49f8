//! What a container's variables and files say about its node, and by which image's rules they are read.

use std::path::Path;

use super::bitnami_logins::ScramUser;
use super::files::Files;
use super::{Settings, bitnami, escapes, log_levels, official};
use crate::CliError;

/// The target `bitnami` of the Dockerfile sets this to its name.
const IMAGE_VARIABLE: &str = "KAVKA_STANDS_IN_FOR";
/// With `true`, backslashes and white space in variables stay as they are.
const LITERAL_VARIABLE: &str = "KAVKA_LITERAL_VARIABLES";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Source {
    /// Nothing sets a key of Apache Kafka, so the node is a whole cluster.
    SingleNode,
    #[default]
    Official,
    Bitnami,
}

#[derive(Default)]
pub(super) struct Description {
    pub(super) source: Source,
    pub(super) properties: Settings,
    /// For a new node. Without one, it gets a random id.
    pub(super) cluster_id: Option<String>,
    pub(super) initial_controllers: Option<String>,
    pub(super) scram_users: Vec<ScramUser>,
    /// Variables that the node must have in its environment.
    pub(super) exports: Settings,
    /// What Bitnami's image writes into `producer.properties` and `consumer.properties`.
    pub(super) client_properties: Option<Settings>,
    pub(super) warnings: Vec<String>,
}

pub(super) struct Container<'a> {
    pub(super) variables: &'a Settings,
    pub(super) files: &'a dyn Files,
}

impl Container<'_> {
    /// Reads the container by the rules of the official images, or of Bitnami's. `file` is a configuration
    /// file from the command line. With one, the variables set none of Kafka's keys.
    pub(super) fn describe(&self, file: Option<&Path>) -> Result<Description, CliError> {
        let mut node = Description::default();
        if !self.is_bitnami_image() {
            official::describe(self, file, &mut node)?;
        }
        // Variables with Bitnami's prefix can also choose Bitnami's rules. But setups for the official images
        // often have stray variables of that kind, which have no effect there. So the result of the official
        // rules is thrown away only if it has no `process.roles`.
        let is_meant_for_bitnami = file.is_none()
            && !node.properties.contains_key("process.roles")
            && self
                .variables
                .keys()
                .any(|name| name.starts_with(bitnami::PREFIX));
        if self.is_bitnami_image() || is_meant_for_bitnami {
            node = Description::default();
            bitnami::describe(self, file, &mut node)?;
        }
        // Testcontainers for .NET ends a list of listeners with a comma, which images before Kafka 4 accept.
        // So such a comma is cut off.
        for key in ["listeners", "advertised.listeners"] {
            if let Some(list) = node.properties.get_mut(key) {
                list.truncate(list.trim_end_matches([',', ' ']).len());
            }
        }
        Ok(node)
    }

    pub(super) fn is_bitnami_image(&self) -> bool {
        self.variable(IMAGE_VARIABLE) == Some("bitnami")
    }

    /// The images' scripts take an empty variable for one that is not set.
    pub(super) fn variable(&self, name: &str) -> Option<&str> {
        let value = self.variables.get(name)?;
        (!value.is_empty()).then_some(value.as_str())
    }

    pub(super) fn is_on(&self, name: &str) -> bool {
        let value = self.variable(name).unwrap_or_default();
        let value = value.trim().trim_matches(['"', '\'']).to_ascii_lowercase();
        matches!(value.as_str(), "true" | "yes" | "1")
    }

    /// Takes all of Kafka's keys from `file`, as the other images do. Those have no rule for kavka's own
    /// keys, and a safeguard must not be dropped in silence, so their variables override the file.
    pub(super) fn read_file(
        &self,
        file: &Path,
        key_of_variable: fn(&str) -> Option<String>,
        node: &mut Description,
    ) -> Result<(), CliError> {
        node.properties = self.files.properties(file)?;
        for (name, text) in self.variables {
            if let Some(key) = key_of_variable(name).filter(|key| key.starts_with("kavka.")) {
                self.set(node, name, &key, text)?;
            }
        }
        Ok(())
    }

    /// Sets `key` to `text`, which comes from the variable `name`, as a line of a properties file would.
    pub(super) fn set(
        &self,
        node: &mut Description,
        name: &str,
        key: &str,
        text: &str,
    ) -> Result<(), CliError> {
        if self.is_on(LITERAL_VARIABLE) {
            node.properties.insert(key.to_owned(), text.to_owned());
            return Ok(());
        }
        let advice = format!(
            "Write two backslashes for one, or set {LITERAL_VARIABLE}=true to take values as they are."
        );
        // This resolves backslashes. A text of several lines may also set further keys.
        let Some(read) = escapes::read(key, text) else {
            refuse!("{name} has a \\u without four hexadecimal digits. {advice}");
        };
        if read.get(key).map(String::as_str) != Some(text) {
            node.warnings.push(format!(
                "The value of {name} changes, because it is read as a line of a properties file, as in the images \
                 of Apache Kafka. {advice}"
            ));
        }
        node.properties.extend(read);
        Ok(())
    }

    /// Adds variables with the log levels to `node.exports`, from log4j's file in the first of `folders` that
    /// has one. A level that the container's own variables name wins.
    pub(super) fn export_log_levels(&self, folders: &[&Path], node: &mut Description) {
        let mut paths = folders
            .iter()
            .flat_map(|folder| log_levels::FILES.map(|name| folder.join(name)));
        let Some(path) = paths.find(|path| self.files.exists(path)) else {
            return;
        };
        let text = self.files.text(&path).ok();
        match text.and_then(|text| log_levels::parse(&path, &text)) {
            Some(levels) => node.exports.extend(levels.variables_over(self.variables)),
            None => node
                .warnings
                .push(format!("The log levels in {} cannot be read.", path.display())),
        }
    }
}
