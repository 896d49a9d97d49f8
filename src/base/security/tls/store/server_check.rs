//! Judges a server's key store as its clients will, before any node runs with it.

use std::collections::BTreeMap;

use super::StoreSettings;
use crate::tls::host_name::is_for_host;
use crate::tls::options::TlsOptions;
use crate::tls::{handshake, trust};
use kavka_config::{ConfigError, KafkaConfig, ListenerSettings};

/// Fails if a client that trusts `authorities` would refuse a server on `host` with this key and chain. All
/// three are PEM text.
pub fn check_server(host: &str, key: &str, chain: &str, authorities: &str) -> Result<(), ConfigError> {
    let properties = [
        ("ssl.keystore.type", "PEM"),
        ("ssl.keystore.key", key),
        ("ssl.keystore.certificate.chain", chain),
        ("ssl.truststore.type", "PEM"),
        ("ssl.truststore.certificates", authorities),
    ];
    let properties = BTreeMap::from(properties.map(|(key, value)| (key.to_owned(), value.to_owned())));
    let config = KafkaConfig::of_client(&properties)?;
    let settings = ListenerSettings::new(&config, "SERVER");
    let verifies_peers = true;
    let stores = StoreSettings::new(&settings)?.load(verifies_peers)?;
    let mut certificates = stores
        .keys
        .iter()
        .filter_map(|key| trust::parse(key.cert.first()?).ok());
    if !certificates.any(|certificate| is_for_host(&certificate, host)) {
        return Err(ConfigError::rule(format!("the certificate is not for {host}")));
    }
    let mut options = TlsOptions::without_sasl(&settings)?;
    // A handshake in memory has no real host.
    options.checks_host = false;
    handshake::rehearse(options.client_config(&stores)?, options.server_config(&stores)?)
        .map_err(|error| ConfigError::rule(error.to_string()))
}
