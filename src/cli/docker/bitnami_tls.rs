//! The config keys for TLS that the image bitnami/kafka makes from its folder `certs` and from KAFKA_TLS_*.

use std::path::PathBuf;

use super::description::Container;
use super::{Settings, bitnami};
use crate::CliError;

/// Returns the TLS keys for the node, whose other settings are in `node`. A client uses the same stores, so
/// the keys of the stores are also added to `client`.
pub(super) fn properties(
    container: &Container,
    node: &Settings,
    client: &mut Settings,
) -> Result<Settings, CliError> {
    if !bitnami::protocols_in_use(node)
        .iter()
        .any(|protocol| protocol.uses_tls())
    {
        return Ok(Settings::new());
    }
    let mut keys = stores(container, node)?;
    client.extend(keys.clone());
    // Unlike Kafka, this image asks clients for a certificate unless it is told not to.
    let client_auth = container.variable("KAFKA_TLS_CLIENT_AUTH").unwrap_or("required");
    keys.insert("ssl.client.auth".to_owned(), client_auth.to_owned());
    for (listener, _) in bitnami::mapped_listeners(node) {
        if let Some(client_auth) = container.variable(&format!("KAFKA_TLS_{listener}_CLIENT_AUTH")) {
            let key = format!("listener.name.{}.ssl.client.auth", listener.to_lowercase());
            keys.insert(key, client_auth.to_owned());
        }
    }
    Ok(keys)
}

fn stores(container: &Container, node: &Settings) -> Result<Settings, CliError> {
    let kind = container.variable("KAFKA_TLS_TYPE").unwrap_or("JKS");
    // Each part is a store, the end of its key (`ssl.<store>.<key_end>`), and the end of its file's name.
    let parts: &[(&str, &str, &str)] = match kind {
        "JKS" => &[
            ("keystore", "location", "keystore.jks"),
            ("truststore", "location", "truststore.jks"),
        ],
        "PEM" => &[
            ("keystore", "key", "keystore.key"),
            ("keystore", "certificate.chain", "keystore.pem"),
            ("truststore", "certificates", "truststore.pem"),
        ],
        _ => refuse!("KAFKA_TLS_TYPE must be JKS or PEM."),
    };
    let password = container.variable("KAFKA_CERTIFICATE_PASSWORD");
    let mut keys = Settings::new();
    if let Some(password) = password {
        keys.insert("ssl.key.password".to_owned(), password.to_owned());
    }
    for (store, key_end, file) in parts {
        let key = format!("ssl.{store}.{key_end}");
        let location = format!("ssl.{store}.location");
        keys.insert(format!("ssl.{store}.type"), kind.to_owned());
        if kind == "JKS"
            && let Some(password) = password
        {
            keys.insert(format!("ssl.{store}.password"), password.to_owned());
        }
        // The operator has configured this part, so no file is looked for.
        if node.contains_key(&key) || node.contains_key(&location) {
            continue;
        }
        let path = file_of_part(container, kind, store, file)?;
        // The keys for PEM hold the text itself, and those for JKS hold the path.
        let value = match kind {
            "PEM" => container.files.text(&path)?,
            _ => path.display().to_string(),
        };
        keys.insert(key, value);
    }
    Ok(keys)
}

/// Every part must have a file, even the trust store: without one, the node would trust every public
/// authority.
fn file_of_part(container: &Container, kind: &str, store: &str, file: &str) -> Result<PathBuf, CliError> {
    if store == "truststore"
        && let Some(path) = container.variable("KAFKA_TLS_TRUSTSTORE_FILE")
    {
        return Ok(PathBuf::from(path));
    }
    let name = format!("certs/kafka.{file}");
    let Some(path) = bitnami::config_file(container, &name) else {
        refuse!("A listener uses TLS with KAFKA_TLS_TYPE={kind}, so mount /opt/bitnami/kafka/config/{name}.");
    };
    Ok(path)
}
