//! Finds the key store and the trust store of a listener in its settings, and loads them.

use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::{fs, io};

use rustls::sign::CertifiedKey;

use super::{StoreAccess, StoreEntry, StoreError, der, private_key};
use crate::tls::distinguished_name::rfc2253;
use crate::tls::signature::{KeyType, SUPPORTED_KEYS, SubjectKey};
use crate::tls::trust::TrustAnchors;
use kavka_config::java::jvm_options::system_property;
use kavka_config::{ConfigError, ListenerSettings};

const FILE_BYTES_MAX: u64 = 16 << 20;

/// The stamps of the key store's file and of the trust store's, which are compared to notice a changed file.
/// A stamp has the device, the inode, the size, and the change time in seconds and nanoseconds. It is `None`
/// if the store has no file. Symbolic links are followed.
pub(in crate::tls) type FileStamps = [Option<(u64, u64, u64, i64, i64)>; 2];

#[derive(Default)]
pub(in crate::tls) struct Stores {
    pub keys: Vec<Arc<CertifiedKey>>,
    /// The alias and the certificate of each entry, which a replacement is compared with.
    pub key_store_entries: Vec<(String, Vec<u8>)>,
    /// With `None`, the authorities of the system are trusted.
    pub anchors: Option<Arc<TrustAnchors>>,
    pub warnings: Vec<String>,
}

impl Stores {
    pub fn trusting_nobody() -> Self {
        Self {
            anchors: Some(Arc::default()),
            ..Self::default()
        }
    }

    /// Returns when the last of the keys' chains ends, since an expired key is not presented while another is
    /// valid. A chain ends with the first of its certificates. If that is an issuer's, its subject is given.
    pub(crate) fn last_end(&self) -> Option<(i64, Option<String>)> {
        let ends = self.keys.iter().filter_map(|key| {
            let chain = key.cert.iter().filter_map(|encoded| der::certificate(encoded));
            let ends = chain.enumerate().map(|(depth, certificate)| {
                let end_ms = certificate.validity().not_after.timestamp().saturating_mul(1000);
                (end_ms, (depth > 0).then(|| rfc2253(certificate.subject())))
            });
            ends.min()
        });
        ends.max()
    }

    /// Fills `keys` with the usable keys, and `key_store_entries` with all entries. A key that cannot be used
    /// only causes a warning, unless no key is usable. Then the error of the last key is returned.
    fn load_keys(&mut self, source: &StoreSource) -> Result<(), StoreError> {
        let mut entries = source.read()?;
        // The entries with a private key come first, and each kind is in the order of the aliases.
        entries.sort_by_key(|entry| (entry.key.is_none(), entry.alias.clone()));
        let mut failure = StoreError::NoKey;
        for StoreEntry {
            alias,
            mut chain,
            key,
        } in entries
        {
            // `parse` has checked that no chain is empty. Its first certificate is the entry's own.
            match key.map(|key| private_key::certify(&key, &chain)) {
                Some(Ok(key)) => {
                    let public = der::certificate(&chain[0]).and_then(|leaf| SubjectKey::of(&leaf));
                    if public.is_some_and(|public| matches!(public.key_type, KeyType::RsaPss(_))) {
                        self.warnings.push(format!(
                            "the entry {alias:?} of {} has a key of RSASSA-PSS, which kavka can use only with TLSv1.3",
                            source.config_key
                        ));
                    }
                    self.keys.push(Arc::new(key));
                }
                Some(Err(error)) => {
                    self.warnings.push(format!(
                        "the entry {alias:?} of {} is not used: {error}",
                        source.config_key
                    ));
                    failure = error;
                }
                None => {}
            }
            self.key_store_entries.push((alias, chain.swap_remove(0)));
        }
        if self.keys.is_empty() {
            Err(failure)
        } else {
            Ok(())
        }
    }

    fn load_anchors(&mut self, source: &StoreSource, verifies_peers: bool) -> Result<(), StoreError> {
        let anchors = TrustAnchors::new(
            source
                .read()?
                .into_iter()
                .map(|mut entry| entry.chain.swap_remove(0)),
        );
        let anchors = self.anchors.insert(Arc::new(anchors));
        let (usable, unusable): (Vec<_>, Vec<_>) = anchors
            .certificates()
            .partition(|anchor| SubjectKey::of(anchor).is_some());
        if !verifies_peers {
            return Ok(());
        }
        if usable.is_empty() && unusable.is_empty() {
            return Err(StoreError::NothingTrusted);
        }
        if usable.is_empty() {
            return Err(StoreError::UnsupportedKey);
        }
        if !unusable.is_empty() {
            let names: Vec<_> = unusable.iter().map(|anchor| rfc2253(anchor.subject())).collect();
            self.warnings.push(format!(
                "{names:?} of {} are not trusted, because kavka has only {SUPPORTED_KEYS}",
                source.config_key
            ));
        }
        Ok(())
    }
}

#[derive(PartialEq, Eq)]
enum StorePlace {
    File(String),
    Inline(String),
}

#[derive(PartialEq, Eq)]
struct StoreSource {
    /// The key of the configuration that names or holds the store.
    config_key: String,
    place: StorePlace,
    store_type: String,
    access: StoreAccess,
}

/// The configs of one store. Each is named by its suffix, such as `location` for `ssl.keystore.location`.
struct StoreConfigs<'a> {
    settings: &'a ListenerSettings<'a>,
    /// `ssl.keystore` or `ssl.truststore`
    prefix: &'a str,
}

impl<'a> StoreConfigs<'a> {
    fn name(&self, suffix: &str) -> String {
        self.settings.name_in_force(&format!("{}.{suffix}", self.prefix))
    }

    fn text(&self, suffix: &str) -> Option<&'a str> {
        self.settings.text(&format!("{}.{suffix}", self.prefix))
    }

    fn non_empty(&self, suffix: &str) -> Option<&'a str> {
        self.text(suffix).filter(|text| !text.is_empty())
    }

    fn conflict(&self, one: &str, problem: &str, other: &str) -> ConfigError {
        ConfigError::rule(format!("{} {problem} {}", self.name(one), self.name(other)))
    }

    /// Returns the config that holds or names the store, and the store's place, or `None` if there is none.
    fn find_place(
        &self,
        inline_suffixes: &[&'static str],
        is_pem: bool,
    ) -> Result<Option<(&'static str, StorePlace)>, ConfigError> {
        let (given, missing): (Vec<&'static str>, Vec<&'static str>) = inline_suffixes
            .iter()
            .partition(|suffix| self.non_empty(suffix).is_some());
        let location = self.non_empty("location");
        if let Some(&first) = given.first() {
            if let Some(missing) = missing.first() {
                return Err(self.conflict(first, "is set without", missing));
            }
            if location.is_some() {
                return Err(self.conflict(first, "cannot be set together with", "location"));
            }
            if !is_pem {
                return Err(self.conflict(first, "needs the value PEM in", "type"));
            }
            let text: String = given.iter().filter_map(|suffix| self.non_empty(suffix)).collect();
            return Ok(Some((first, StorePlace::Inline(text))));
        }
        match location {
            Some(path) if path.contains("-BEGIN") => Err(self.conflict(
                "location",
                "takes a path; PEM text belongs in",
                inline_suffixes[0],
            )),
            Some(path) => Ok(Some(("location", StorePlace::File(path.to_owned())))),
            None if self.non_empty("password").is_some() => {
                Err(self.conflict("password", "is set without", "location"))
            }
            None => Ok(None),
        }
    }
}

impl StoreSource {
    /// `inline_suffixes` name the configs that can hold the store as PEM text. Either all of those are set,
    /// or none. Returns `None` if there is no store.
    fn new(
        settings: &ListenerSettings<'_>,
        prefix: &str,
        inline_suffixes: &[&'static str],
    ) -> Result<Option<Self>, ConfigError> {
        let configs = StoreConfigs { settings, prefix };
        let store_type = configs.text("type").unwrap_or("JKS");
        let (is_pem, is_key_store) = (store_type.eq_ignore_ascii_case("PEM"), prefix == "ssl.keystore");
        let Some((suffix, place)) = configs.find_place(inline_suffixes, is_pem)? else {
            // `find_place` ignores a config that is set but empty, as when it was filled from an unset
            // variable. For a trust store, that mistake would make the node trust all public authorities.
            let mut suffixes = inline_suffixes.iter().copied().chain(["location"]);
            let empty = suffixes.find(|suffix| configs.text(suffix).is_some());
            if !is_key_store && let Some(empty) = empty {
                return Err(ConfigError::rule(format!(
                    "{} is empty; remove it only if the system's certificate authorities are to be trusted",
                    configs.name(empty)
                )));
            }
            return Ok(None);
        };
        if !["PEM", "PKCS12", "JKS"].contains(&&*store_type.to_uppercase()) {
            let reason = "kavka reads PEM, PKCS12 and JKS";
            return Err(ConfigError::invalid(&configs.name("type"), store_type, reason));
        }
        if is_pem && configs.non_empty("password").is_some() {
            return Err(configs.conflict("password", "cannot be set with the value PEM in", "type"));
        }
        if !is_pem && is_key_store && configs.text("password").is_none() {
            let problem = "names a JKS or PKCS12 file (the type is not PEM), which needs";
            return Err(configs.conflict("location", problem, "password"));
        }
        let key_password = if is_key_store {
            settings.text("ssl.key.password")
        } else {
            None
        };
        let access = StoreAccess {
            is_pem,
            wants_keys: is_key_store,
            store_password: configs.text("password").map(str::to_owned),
            key_password: key_password.map(str::to_owned),
        };
        Ok(Some(Self {
            config_key: configs.name(suffix),
            place,
            store_type: store_type.to_owned(),
            access,
        }))
    }

    /// Java takes this trust store in place of the system's.
    fn of_system_property() -> Option<Self> {
        const PROPERTY: &str = "javax.net.ssl.trustStore";
        Some(Self {
            config_key: format!("-D{PROPERTY}"),
            place: StorePlace::File(system_property(PROPERTY)?),
            store_type: "JKS".to_owned(),
            access: StoreAccess {
                is_pem: false,
                wants_keys: false,
                store_password: system_property("javax.net.ssl.trustStorePassword"),
                key_password: None,
            },
        })
    }

    fn read(&self) -> Result<Vec<StoreEntry>, StoreError> {
        match &self.place {
            StorePlace::Inline(text) => super::parse(text.as_bytes(), &self.access),
            StorePlace::File(path) => {
                let bytes = read_file(path).map_err(|error| StoreError::Unreadable(error.to_string()))?;
                super::parse(&bytes, &self.access)
            }
        }
    }

    /// `exception` is Java's text for the failure, which a client gets if it has asked for the change.
    fn failed(&self, error: StoreError) -> ConfigError {
        const INVALID: &str = "org.apache.kafka.common.errors.InvalidConfigurationException";
        let exception = match &self.place {
            StorePlace::File(path) if self.access.is_pem => {
                format!("{INVALID}: Failed to load PEM SSL keystore {path}")
            }
            StorePlace::File(path) => format!(
                "org.apache.kafka.common.KafkaException: Failed to load SSL keystore {path} of type {}",
                self.store_type
            ),
            StorePlace::Inline(_) if self.access.wants_keys => {
                format!("{INVALID}: Invalid PEM keystore configs")
            }
            StorePlace::Inline(_) => format!("{INVALID}: Invalid PEM truststore configs"),
        };
        let message = match &self.place {
            StorePlace::File(path) => format!("Failed to load {path:?} ({}): {error}", self.config_key),
            StorePlace::Inline(_) => format!("Failed to load {}: {error}", self.config_key),
        };
        ConfigError::KeyStore { message, exception }
    }
}

/// A dynamic config can name any path, and a pipe or a device would never end.
fn read_file(path: &str) -> io::Result<Vec<u8>> {
    let metadata = fs::metadata(path)?;
    match metadata.is_file() && (1..=FILE_BYTES_MAX).contains(&metadata.len()) {
        true => fs::read(path),
        false => Err(io::Error::other(
            "it is empty, larger than 16 MiB, or not a regular file",
        )),
    }
}

#[derive(PartialEq, Eq)]
pub(in crate::tls) struct StoreSettings {
    key_store: Option<StoreSource>,
    trust_store: Option<StoreSource>,
}

impl StoreSettings {
    pub fn new(settings: &ListenerSettings<'_>) -> Result<Self, ConfigError> {
        Ok(Self {
            key_store: StoreSource::new(settings, "ssl.keystore", &["key", "certificate.chain"])?,
            trust_store: StoreSource::new(settings, "ssl.truststore", &["certificates"])?
                .or_else(StoreSource::of_system_property),
        })
    }

    /// Has only the trust store of `-Djavax.net.ssl.trustStore`, if that is set.
    pub fn of_jvm() -> Self {
        Self {
            key_store: None,
            trust_store: StoreSource::of_system_property(),
        }
    }

    /// An empty trust store is an error only for a listener that `verifies_peers`.
    pub fn load(&self, verifies_peers: bool) -> Result<Stores, ConfigError> {
        let mut stores = Stores::default();
        if let Some(source) = &self.key_store {
            stores.load_keys(source).map_err(|error| source.failed(error))?;
        }
        if let Some(source) = &self.trust_store {
            stores
                .load_anchors(source, verifies_peers)
                .map_err(|error| source.failed(error))?;
        }
        Ok(stores)
    }

    /// Returns `None` unless the key store is a file.
    pub fn key_store_file(&self) -> Option<String> {
        match &self.key_store.as_ref()?.place {
            StorePlace::File(path) => Some(path.clone()),
            StorePlace::Inline(_) => None,
        }
    }

    pub fn stamps(&self) -> FileStamps {
        [&self.key_store, &self.trust_store].map(|source| {
            let StorePlace::File(path) = &source.as_ref()?.place else {
                return None;
            };
            let file = fs::metadata(path).ok()?;
            Some((
                file.dev(),
                file.ino(),
                file.len(),
                file.ctime(),
                file.ctime_nsec(),
            ))
        })
    }
}
