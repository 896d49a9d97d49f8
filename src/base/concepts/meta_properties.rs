//! The file `meta.properties`, which names a log directory's cluster, node and own id (KIP-858). Pure.

use std::fmt;

use uuid::Uuid;

use super::ids::{parse_directory_id, uuid_text};
use kavka_config::properties;

pub const META_PROPERTIES_NAME: &str = "meta.properties";

/// The content of the file. Versions 0 and 1 are read, and version 1 is written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MetaProperties {
    pub cluster_id: String,
    pub node_id: i32,
    /// Kafka writes it since 3.7.
    pub directory_id: Option<Uuid>,
}

impl MetaProperties {
    /// Parses the file's text; the error says what is wrong with it.
    pub fn parse(text: &str) -> Result<Self, String> {
        let values = properties::parse(text).map_err(|(line, message)| format!("line {line}: {message}"))?;
        let get = |key: &str| values.get(key).map(String::as_str);
        let has_all_ids = ["broker.id", "cluster.id", "directory.id"]
            .into_iter()
            .all(|key| get(key).is_some());
        let id_key = match get("version").unwrap_or("0") {
            "1" => "node.id",
            // A broker that was migrated from ZooKeeper keeps version 0. Apache Kafka has given it all
            // three ids; a file without them comes from a broker that has not been migrated.
            "0" if has_all_ids => "broker.id",
            other => return Err(format!("Expected version 1, but found {other}.")),
        };
        let cluster_id = get("cluster.id")
            .ok_or("cluster.id was not specified in the v1 file.")?
            .to_owned();
        let node_id = get(id_key).ok_or("node.id was not specified in the v1 file.")?;
        let node_id = node_id
            .parse()
            .map_err(|_| format!("Expected {id_key} to be a number, but found {node_id}."))?;
        let directory_id = match get("directory.id") {
            Some(text) => {
                Some(parse_directory_id(text).ok_or_else(|| format!("Unable to read directory.id {text}."))?)
            }
            None => None,
        };
        Ok(Self {
            cluster_id,
            node_id,
            directory_id,
        })
    }

    /// The file's text as Java writes it, without the date.
    pub fn to_text(&self) -> String {
        let mut text = format!("#\nnode.id={}\n", self.node_id);
        if let Some(directory_id) = self.directory_id {
            text.push_str(&properties::format_line("directory.id", &uuid_text(directory_id)));
            text.push('\n');
        }
        text.push_str("version=1\n");
        text.push_str(&properties::format_line("cluster.id", &self.cluster_id));
        text.push('\n');
        text
    }
}

impl fmt::Display for MetaProperties {
    /// Prints the form that `kafka-storage.sh info` uses.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{{cluster.id={}, ", self.cluster_id)?;
        if let Some(directory_id) = self.directory_id {
            write!(formatter, "directory.id={}, ", uuid_text(directory_id))?;
        }
        write!(formatter, "node.id={}, version=1}}", self.node_id)
    }
}
