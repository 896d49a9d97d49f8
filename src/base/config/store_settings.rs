//! The settings of the remote store: `kavka.remote.storage.url`, and the keys of Aiven's plug-in. Pure.
//!
//! Any of these values may be a secret, so no message shows one, and no type here can be printed.

mod backup;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use super::tiering::STORAGE_URL;
use super::{ConfigError, KafkaConfig, value};

const MIB: u64 = 1 << 20;
/// A segment is stored in chunks, each of which is read into memory as a whole. So this limits `chunk.size`,
/// and also the size that the manifest of a stored segment may name.
pub const CHUNK_BYTES_MAX: u64 = 256 * MIB;
/// This setting holds the prefix that the plug-in's keys have in the node's file.
pub(super) const PREFIX_KEY: &str = "remote.log.storage.manager.impl.prefix";
const BACKEND_CLASS: &str = "storage.backend.class";
const BACKEND_PACKAGE: &str = "io.aiven.kafka.tieredstorage.storage.";

/// The keys that kavka acts on, apart from the files of key pairs.
const KEYS: &[&str] = &[
    "chunk.size",
    "compression.enabled",
    "compression.heuristic.enabled",
    "custom.metadata.fields.include",
    "encryption.enabled",
    "encryption.key.pair.id",
    "encryption.key.pairs",
    "key.prefix",
    "key.prefix.mask",
    "segment.format",
    "storage.aws.access.key.id",
    "storage.aws.certificate.check.enabled",
    "storage.aws.checksum.check.enabled",
    "storage.aws.credentials.file",
    "storage.aws.credentials.provider.class",
    "storage.aws.secret.access.key",
    "storage.aws.session.token",
    "storage.azure.account.key",
    "storage.azure.account.name",
    "storage.azure.connection.string",
    "storage.azure.container.name",
    "storage.azure.endpoint.url",
    "storage.azure.sas.token",
    "storage.azure.upload.block.size",
    BACKEND_CLASS,
    "storage.gcs.bucket.name",
    "storage.gcs.credentials.default",
    "storage.gcs.credentials.json",
    "storage.gcs.credentials.path",
    "storage.gcs.endpoint.url",
    "storage.gcs.resumable.upload.chunk.size",
    "storage.root",
    "storage.s3.api.call.attempt.timeout",
    "storage.s3.api.call.timeout",
    "storage.s3.bucket.name",
    "storage.s3.endpoint.url",
    "storage.s3.multipart.upload.part.size",
    "storage.s3.path.style.access.enabled",
    "storage.s3.region",
    "storage.s3.storage.class",
    "upload.rate.limit.bytes.per.second",
];

/// The beginnings of the plug-in's keys that have no counterpart in kavka, and can safely be ignored.
const WITHOUT_EFFECT: &[&str] = &[
    "fetch.chunk.cache.",
    "fetch.indexes.cache.",
    "fetch.manifest.cache.",
    "metrics.",
    "storage.overwrite.enabled",
    "storage.s3.legacy.md5.plugin.enabled",
];

pub(super) fn is_acted_on(key: &str) -> bool {
    let is_key_file = key.ends_with(".public.key.file") || key.ends_with(".private.key.file");
    KEYS.contains(&key) || (key.starts_with("encryption.key.pairs.") && is_key_file)
}

pub(super) fn is_without_effect(key: &str) -> bool {
    WITHOUT_EFFECT.iter().any(|start| key.starts_with(start))
}

/// The plug-in's keys, without their prefix. An empty value counts as none.
#[derive(Clone)]
pub struct PluginKeys {
    prefix: String,
    values: BTreeMap<String, String>,
}

impl PluginKeys {
    fn of(config: &KafkaConfig) -> Result<Self, ConfigError> {
        let prefix: String = config.get(PREFIX_KEY)?;
        let mut values = BTreeMap::new();
        for (name, text) in config.file_properties() {
            if let Some(key) = name.strip_prefix(&prefix)
                && !text.trim().is_empty()
            {
                values.insert(key.to_owned(), text.trim().to_owned());
            }
        }
        Ok(Self { prefix, values })
    }

    pub fn text(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(String::as_str)
    }

    pub fn invalid(&self, key: &str, expected: impl std::fmt::Display) -> ConfigError {
        ConfigError::rule(format!(
            "Invalid value for configuration {}{key}: {expected}",
            self.prefix
        ))
    }

    pub(crate) fn required(&self, key: &str) -> Result<&str, ConfigError> {
        self.text(key).ok_or_else(|| ConfigError::Missing {
            key: format!("{}{key}", self.prefix),
        })
    }

    pub fn flag(&self, key: &str) -> Result<Option<bool>, ConfigError> {
        let parsed = self.text(key).map(|text| text.to_ascii_lowercase().parse());
        parsed
            .transpose()
            .map_err(|_| self.invalid(key, "Expected value to be either true or false"))
    }

    fn is_on(&self, key: &str) -> Result<bool, ConfigError> {
        Ok(self.flag(key)?.unwrap_or(false))
    }

    fn number(&self, key: &str, range: RangeInclusive<u64>) -> Result<Option<u64>, ConfigError> {
        let Some(text) = self.text(key) else {
            return Ok(None);
        };
        match text.parse::<u64>() {
            Ok(number) if range.contains(&number) => Ok(Some(number)),
            _ => Err(self.invalid(
                key,
                format!("Expected a number from {} to {}", range.start(), range.end()),
            )),
        }
    }

    /// Accepts any positive number of milliseconds, but cuts it to `u32::MAX`, which is about 49 days.
    fn duration(&self, key: &str) -> Result<Option<Duration>, ConfigError> {
        let milliseconds = self.number(key, 1..=i64::MAX as u64)?;
        Ok(milliseconds.map(|ms| Duration::from_millis(ms.min(u32::MAX.into()))))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Backend {
    Directory,
    S3,
    Gcs,
    Azure,
}

/// How the settings name a backend.
#[derive(Clone, Copy)]
struct BackendNames {
    backend: Backend,
    url_scheme: &'static str,
    /// The plug-in's class, without [`BACKEND_PACKAGE`].
    class: &'static str,
    /// The plug-in's key that names the bucket, the container or the directory.
    name_key: &'static str,
}

const BACKENDS: [BackendNames; 4] = [
    BackendNames {
        backend: Backend::Directory,
        url_scheme: "file",
        class: "filesystem.FileSystemStorage",
        name_key: "storage.root",
    },
    BackendNames {
        backend: Backend::S3,
        url_scheme: "s3",
        class: "s3.S3Storage",
        name_key: "storage.s3.bucket.name",
    },
    BackendNames {
        backend: Backend::Gcs,
        url_scheme: "gs",
        class: "gcs.GcsStorage",
        name_key: "storage.gcs.bucket.name",
    },
    BackendNames {
        backend: Backend::Azure,
        url_scheme: "az",
        class: "azure.AzureBlobStorage",
        name_key: "storage.azure.container.name",
    },
];

#[derive(Clone, PartialEq, Eq)]
pub struct Location {
    pub backend: Backend,
    /// The bucket, the container or the directory.
    pub name: String,
}

#[derive(Clone)]
pub struct KeyPairFiles {
    pub id: String,
    pub public: PathBuf,
    pub private: PathBuf,
}

/// The fields that are written into a segment's custom metadata (KIP-917).
#[derive(Debug, Clone, Copy, Default)]
pub struct CustomFields {
    pub size: bool,
    pub prefix: bool,
    pub key: bool,
}

#[derive(Clone)]
pub struct StoreSettings {
    pub location: Option<Location>,
    pub key_prefix: String,
    /// Errors do not show the prefix.
    pub masks_prefix: bool,
    pub chunk_bytes: usize,
    pub compresses: bool,
    /// A segment whose first batch is compressed is stored as it is.
    pub skips_compressed: bool,
    /// The pairs are kept while encryption is off too, to read the segments that were encrypted before.
    pub key_pairs: Vec<KeyPairFiles>,
    /// The pair with which new segments are encrypted, if they are.
    pub active_key_pair: Option<String>,
    pub custom_fields: CustomFields,
    pub custom_bytes_max: usize,
    pub upload_bytes_per_second: Option<u64>,
    /// The size of each part of a multipart upload.
    pub part_bytes: usize,
    pub call_timeout: Option<Duration>,
    pub attempt_timeout: Option<Duration>,
    pub cache_bytes: usize,
    /// For the keys of one backend, such as its credentials.
    pub keys: PluginKeys,
}

impl StoreSettings {
    pub fn of(config: &KafkaConfig) -> Result<Self, ConfigError> {
        let keys = PluginKeys::of(config)?;
        refuse_unserved(&keys)?;
        let (from_url, url_prefix) = url_of(config)?.unzip();
        let location = location_of(&keys, from_url)?;
        let key_prefix = key_prefix_of(&keys, url_prefix.unwrap_or_default())?;
        let compresses = keys.is_on("compression.enabled")?;
        let skips_compressed = keys.is_on("compression.heuristic.enabled")?;
        if skips_compressed && !compresses {
            return Err(keys.invalid("compression.heuristic.enabled", "It needs compression.enabled"));
        }
        let (key_pairs, active_key_pair) = key_pairs_of(&keys)?;
        let backend = location.as_ref().map(|location| location.backend);
        let custom_bytes_max: i32 = config.get("remote.log.metadata.custom.metadata.max.bytes")?;
        Ok(Self {
            location,
            key_prefix,
            masks_prefix: keys.is_on("key.prefix.mask")?,
            chunk_bytes: keys
                .number("chunk.size", 1024..=CHUNK_BYTES_MAX)?
                .unwrap_or(4 * MIB) as usize,
            compresses,
            skips_compressed,
            key_pairs,
            active_key_pair,
            custom_fields: custom_fields_of(&keys)?,
            custom_bytes_max: custom_bytes_max.max(0) as usize,
            upload_bytes_per_second: keys
                .number("upload.rate.limit.bytes.per.second", MIB..=1_000_000_000)?,
            part_bytes: part_bytes_of(&keys, backend)?.unwrap_or(8 * MIB) as usize,
            call_timeout: keys.duration("storage.s3.api.call.timeout")?,
            attempt_timeout: keys.duration("storage.s3.api.call.attempt.timeout")?,
            cache_bytes: usize::try_from(config.get::<i64>("kavka.remote.cache.bytes")?)
                .unwrap_or(usize::MAX),
            keys,
        })
    }
}

/// Joins the URL's prefix and the plug-in's `key.prefix`.
fn key_prefix_of(keys: &PluginKeys, url_prefix: String) -> Result<String, ConfigError> {
    let prefix = url_prefix + keys.text("key.prefix").unwrap_or_default();
    // What follows the last slash begins the names of objects, and is no folder.
    let mut folders = prefix.split('/').rev().skip(1);
    if folders.any(|folder| ["", ".", ".."].contains(&folder)) || prefix.contains(char::is_control) {
        return Err(keys.invalid(
            "key.prefix",
            "A prefix must not have a folder that is empty, \".\" or \"..\"",
        ));
    }
    Ok(prefix)
}

/// Refuses the features of the plug-in that kavka lacks.
fn refuse_unserved(keys: &PluginKeys) -> Result<(), ConfigError> {
    if keys
        .text("segment.format")
        .is_some_and(|format| !format.eq_ignore_ascii_case("kafka"))
    {
        let expected = "kavka has only the format kafka; run this node with Apache Kafka";
        return Err(keys.invalid("segment.format", expected));
    }
    match keys.values.keys().find(|key| key.starts_with("storage.proxy.")) {
        Some(key) => Err(keys.invalid(
            key,
            "kavka cannot use a SOCKS5 proxy, but one that HTTPS_PROXY names",
        )),
        None => Ok(()),
    }
}

/// Returns the URL's store, and its prefix with a slash at the end.
pub(super) fn url_of(config: &KafkaConfig) -> Result<Option<(Location, String)>, ConfigError> {
    let Some(url) = config
        .original(STORAGE_URL)
        .map(str::trim)
        .filter(|url| !url.is_empty())
    else {
        return Ok(None);
    };
    let invalid = |expected| {
        ConfigError::rule(format!(
            "Invalid value for configuration {STORAGE_URL}: {expected}"
        ))
    };
    parse_url(url, invalid).map(Some)
}

fn parse_url(
    url: &str,
    invalid: impl Fn(&'static str) -> ConfigError,
) -> Result<(Location, String), ConfigError> {
    let forms = "Expected s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or an absolute path";
    let (scheme, rest) = url.split_once("://").unwrap_or(("file", url));
    let names = BACKENDS.into_iter().find(|names| names.url_scheme == scheme);
    let backend = names.ok_or_else(|| invalid(forms))?.backend;
    let (name, prefix) = if backend == Backend::Directory {
        if !rest.starts_with('/') {
            return Err(invalid(forms));
        }
        (rest, "")
    } else {
        // DescribeConfigs shows the URL, so it must hold no secret.
        if rest.contains(['@', '?', '#']) {
            return Err(invalid(
                "The URL must not have credentials or a query; use the store's usual variables",
            ));
        }
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        if !is_bucket_name(bucket) {
            return Err(invalid(forms));
        }
        (bucket, prefix)
    };
    let prefix = match prefix.trim_matches('/') {
        "" => String::new(),
        prefix => format!("{prefix}/"),
    };
    Ok((
        Location {
            backend,
            name: name.to_owned(),
        },
        prefix,
    ))
}

fn is_bucket_name(name: &str) -> bool {
    !name.is_empty()
        && name
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || "-._".contains(letter))
}

/// The backend that the plug-in's class chooses, or else the one that the URL does.
fn chosen_backend(
    keys: &PluginKeys,
    from_url: Option<&Location>,
) -> Result<Option<BackendNames>, ConfigError> {
    let mut all = BACKENDS.into_iter();
    let Some(class) = keys.text(BACKEND_CLASS) else {
        return Ok(from_url.and_then(|url| all.find(|names| names.backend == url.backend)));
    };
    let expected =
        "kavka has S3Storage, GcsStorage, AzureBlobStorage and FileSystemStorage of Aiven's plug-in";
    match all.find(|names| class.strip_prefix(BACKEND_PACKAGE) == Some(names.class)) {
        Some(names) => Ok(Some(names)),
        None => Err(keys.invalid(BACKEND_CLASS, expected)),
    }
}

/// The URL or the plug-in's keys name the store. Where both do, they must agree.
fn location_of(keys: &PluginKeys, from_url: Option<Location>) -> Result<Option<Location>, ConfigError> {
    let Some(BackendNames {
        backend, name_key, ..
    }) = chosen_backend(keys, from_url.as_ref())?
    else {
        return Ok(None);
    };
    if let Some(url) = from_url {
        let other_store = format!("{STORAGE_URL} names another store");
        if url.backend != backend {
            return Err(keys.invalid(BACKEND_CLASS, other_store));
        }
        if keys.text(name_key).is_some_and(|name| name != url.name) {
            return Err(keys.invalid(name_key, other_store));
        }
        return Ok(Some(url));
    }
    let name = keys.required(name_key)?.to_owned();
    if backend != Backend::Directory && !is_bucket_name(&name) {
        return Err(keys.invalid(
            name_key,
            "A name has only letters, digits, dots, hyphens and underscores",
        ));
    }
    Ok(Some(Location { backend, name }))
}

fn part_bytes_of(keys: &PluginKeys, backend: Option<Backend>) -> Result<Option<u64>, ConfigError> {
    let at_least = |key, least| keys.number(key, least..=i32::MAX as u64);
    Ok(match backend {
        Some(Backend::S3) => at_least("storage.s3.multipart.upload.part.size", 5 * MIB)?,
        // The plug-in makes a resumable upload, whose chunks may be small. kavka makes a multipart upload,
        // for which GCS has a higher minimum. So a small value is accepted, and then raised.
        Some(Backend::Gcs) => {
            at_least("storage.gcs.resumable.upload.chunk.size", MIB / 4)?.map(|bytes| bytes.max(5 * MIB))
        }
        Some(Backend::Azure) => at_least("storage.azure.upload.block.size", 100 * 1024)?,
        Some(Backend::Directory) | None => None,
    })
}

/// Returns all key pairs, and the id of the active one if encryption is on.
fn key_pairs_of(keys: &PluginKeys) -> Result<(Vec<KeyPairFiles>, Option<String>), ConfigError> {
    const ACTIVE: &str = "encryption.key.pair.id";
    let mut pairs = Vec::new();
    for id in value::split_list(keys.text("encryption.key.pairs").unwrap_or_default()) {
        let file = |kind| {
            keys.required(&format!("encryption.key.pairs.{id}.{kind}.key.file"))
                .map(PathBuf::from)
        };
        let (public, private) = (file("public")?, file("private")?);
        pairs.push(KeyPairFiles {
            id: id.to_string(),
            public,
            private,
        });
    }
    if !keys.is_on("encryption.enabled")? {
        return Ok((pairs, None));
    }
    let active = keys.required(ACTIVE)?;
    if !pairs.iter().any(|pair| pair.id == active) {
        return Err(keys.invalid(ACTIVE, "It must be one of encryption.key.pairs"));
    }
    Ok((pairs, Some(active.to_owned())))
}

fn custom_fields_of(keys: &PluginKeys) -> Result<CustomFields, ConfigError> {
    const KEY: &str = "custom.metadata.fields.include";
    let mut fields = CustomFields::default();
    let Some(names) = keys.text(KEY) else {
        return Ok(fields);
    };
    for name in names.split(',') {
        match name.trim() {
            "REMOTE_SIZE" => fields.size = true,
            "OBJECT_PREFIX" => fields.prefix = true,
            "OBJECT_KEY" => fields.key = true,
            _ => return Err(keys.invalid(KEY, "Expected some of REMOTE_SIZE, OBJECT_PREFIX and OBJECT_KEY")),
        }
    }
    Ok(fields)
}

#[cfg(test)]
#[path = "store_settings_test.rs"]
mod store_settings_test;
