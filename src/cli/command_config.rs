//! Reads `--command-config`: the TLS and SASL settings of a command, in the form that Kafka's tools take.

use std::path::Path;

use clap::Arg;

use super::CliError;
use kavka_client::Connector;
use kavka_cluster_client::{ClientSettings, Properties};
use kavka_config::java::jvm_options;
use kavka_config::properties;
use kavka_shell::flags::file;

pub(super) fn flag() -> Arg {
    file(
        "command-config",
        "The TLS and SASL settings of a client, as for kafka-topics.sh.",
    )
}

/// Secures `connector` as the file says. With a file, it also fails if the JVM options of the environment
/// cannot be read, as Kafka's tools would.
pub(super) fn apply(path: Option<&Path>, connector: Connector) -> Result<Connector, CliError> {
    let Some(path) = path else {
        return Ok(connector);
    };
    jvm_options::check()?;
    ClientSettings::secure(&Properties(properties::read(path)?), connector)
        .map_err(|error| CliError::in_file(path, error))
}
