//! Reads `--command-config`: the TLS and SASL settings of a command, in the form that Kafka's tools take.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use super::CliError;
use crate::client::Connector;
use crate::config::java::jvm_options;
use crate::config::{ConfigError, KafkaConfig, ListenerSettings, SecurityProtocol, properties};
use crate::security::sasl::SaslClient;
use crate::security::tls::TlsClient;

pub(super) fn apply(path: Option<&Path>, connector: Connector) -> Result<Connector, CliError> {
    let Some(path) = path else {
        return Ok(connector);
    };
    jvm_options::check()?;
    secure(&properties::read(path)?, connector).map_err(|error| CliError::in_file(path, error))
}

fn secure(properties: &BTreeMap<String, String>, mut connector: Connector) -> Result<Connector, ConfigError> {
    let config = KafkaConfig::of_client(properties)?;
    let settings = ListenerSettings::new(&config, "client");
    let name = settings.text("security.protocol").unwrap_or("PLAINTEXT");
    let protocol = SecurityProtocol::from_name(name).ok_or_else(|| {
        ConfigError::invalid(
            "security.protocol",
            name,
            "expected PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL",
        )
    })?;
    if protocol.uses_tls() {
        connector = connector.with_tls(Arc::new(TlsClient::new(&settings)?));
    }
    let mechanism = settings.text("sasl.mechanism").unwrap_or("GSSAPI");
    let login = protocol.uses_sasl().then(|| {
        SaslClient::new(&settings, mechanism)
            .map_err(|error| ConfigError::rule(format!("with sasl.mechanism={mechanism}: {error}")))
    });
    Ok(connector.with_sasl(login.transpose()?))
}
