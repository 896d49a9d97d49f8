//! Reads `--command-config`: the TLS and SASL settings of a command, in the form that Kafka's tools take.

use std::path::Path;

use super::CliError;
use crate::client::Connector;
use crate::cluster_client::{ClientSettings, Properties};
use crate::config::java::jvm_options;
use crate::config::properties;

pub(super) fn apply(path: Option<&Path>, connector: Connector) -> Result<Connector, CliError> {
    let Some(path) = path else {
        return Ok(connector);
    };
    jvm_options::check()?;
    ClientSettings::secure(&Properties(properties::read(path)?), connector)
        .map_err(|error| CliError::in_file(path, error))
}
