//! The TLS of a port that serves HTTP. It is configured and restricted just as a Kafka listener is, and reads
//! its stores again when their files change.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::ServerConfig;

use super::options::{ClientAuth, TlsOptions};
use super::store::{FileStamps, StoreSettings};
use kavka_config::{ConfigError, KafkaConfig, ListenerSettings};
use kavka_telemetry::warn;

pub struct HttpsServerTls {
    options: TlsOptions,
    stores: StoreSettings,
    alias: Option<String>,
    in_force: Mutex<LoadedStores>,
}

struct LoadedStores {
    /// The sizes and times that the files had when they were last read, even if that has failed.
    stamps: FileStamps,
    config: Arc<ServerConfig>,
}

impl HttpsServerTls {
    /// `properties` has a listener's `ssl.` keys. With an `alias`, clients get only that entry's certificate.
    pub fn new(properties: &BTreeMap<String, String>, alias: Option<String>) -> Result<Self, ConfigError> {
        // Despite its name, `of_client` serves here too: it holds the properties without a node's checks.
        let config = KafkaConfig::of_client(properties)?;
        let settings = ListenerSettings::new(&config, "HTTPS");
        let options = TlsOptions::without_sasl(&settings)?;
        let stores = StoreSettings::new(&settings)?;
        let in_force = Mutex::new(LoadedStores {
            stamps: stores.stamps(),
            config: load(&options, &stores, alias.as_deref())?,
        });
        Ok(Self {
            options,
            stores,
            alias,
            in_force,
        })
    }

    /// Reads the stores again if their files have changed. Those that cannot be read replace nothing.
    pub fn config(&self) -> Arc<ServerConfig> {
        let (stamps, mut in_force) = (self.stores.stamps(), self.in_force.lock());
        if in_force.stamps != stamps {
            in_force.stamps = stamps;
            match load(&self.options, &self.stores, self.alias.as_deref()) {
                Ok(config) => in_force.config = config,
                Err(error) => warn!("a port for HTTPS keeps its old stores: {error}"),
            }
        }
        in_force.config.clone()
    }
}

fn load(
    options: &TlsOptions,
    settings: &StoreSettings,
    alias: Option<&str>,
) -> Result<Arc<ServerConfig>, ConfigError> {
    let mut stores = settings.load(options.client_auth != ClientAuth::None)?;
    if let Some(alias) = alias {
        let mut entries = stores.key_store_entries.iter();
        let entry = entries.find(|(name, _)| name.eq_ignore_ascii_case(alias));
        let wanted = entry.map(|(_, certificate)| &certificate[..]);
        stores
            .keys
            .retain(|key| key.cert.first().map(|leaf| &leaf[..]) == wanted);
    }
    match stores.keys.is_empty() {
        true => Err(ConfigError::rule(format!(
            "the key store has no key with the alias {:?}",
            alias.unwrap_or_default()
        ))),
        false => options.server_config(&stores),
    }
}
