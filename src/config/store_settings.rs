//! The settings of the remote store: `kavka.remote.storage.url`, and the keys of Aiven's plug-in. Pure.
//!
//! Any of these values may be a secret, so no message shows one, and no type here can be printed.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use super::tiering::STORAGE_URL;
use super::{ConfigError, KafkaConfig, value};

const MIB: u64 = 1 << 20;
/// A chunk is read as a whole, so a manifest may not name a larger one either.
pub(crate) const CHUNK_BYTES_MAX: u64 = 256 * MIB;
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
pub(crate) struct PluginKeys {
    prefix: String,
    values: BTreeMap<String, String>,
}

impl PluginKeys {
    fn of(config: &KafkaConfig) -> Result<Self, ConfigError> {
        let prefix: String = config.get(PREFIX_KEY)?;
        let set = config
            .file_properties()
            .iter()
            .filter(|(_, text)| !text.trim().is_empty());
        let own = set.filter_map(|(name, text)| Some((name.strip_prefix(&prefix)?, text.trim())));
        let values = own.map(|(key, text)| (key.to_owned(), text.to_owned())).collect();
        Ok(Self { prefix, values })
    }

    pub(crate) fn text(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(String::as_str)
    }

    pub(crate) fn invalid(&self, key: &str, expected: impl std::fmt::Display) -> ConfigError {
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

    pub(crate) fn flag(&self, key: &str) -> Result<Option<bool>, ConfigError> {
        let parsed = self.text(key).map(|text| text.to_ascii_lowercase().parse());
        parsed
            .transpose()
            .map_err(|_| self.invalid(key, "Expected value to be either true or false"))
    }

    fn number(&self, key: &str, range: RangeInclusive<u64>) -> Result<Option<u64>, ConfigError> {
        let parse = |text: &str| text.parse().ok().filter(|number| range.contains(number));
        let invalid = || {
            self.invalid(
                key,
                format!("Expected a number from {} to {}", range.start(), range.end()),
            )
        };
        self.text(key)
            .map(|text| parse(text).ok_or_else(invalid))
            .transpose()
    }

    fn duration(&self, key: &str) -> Result<Option<Duration>, ConfigError> {
        let milliseconds = self.number(key, 1..=i64::MAX as u64)?;
        Ok(milliseconds.map(|ms| Duration::from_millis(ms.min(u32::MAX.into()))))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Backend {
    Directory,
    S3,
    Gcs,
    Azure,
}

/// Each backend with its URL's scheme, its class, and the key that names the bucket or the directory.
const BACKENDS: [(Backend, &str, &str, &str); 4] = [
    (
        Backend::Directory,
        "file",
        "filesystem.FileSystemStorage",
        "storage.root",
    ),
    (Backend::S3, "s3", "s3.S3Storage", "storage.s3.bucket.name"),
    (Backend::Gcs, "gs", "gcs.GcsStorage", "storage.gcs.bucket.name"),
    (
        Backend::Azure,
        "az",
        "azure.AzureBlobStorage",
        "storage.azure.container.name",
    ),
];

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Location {
    pub(crate) backend: Backend,
    /// The bucket, the container or the directory.
    pub(crate) name: String,
}

#[derive(Clone)]
pub(crate) struct KeyPairFiles {
    pub(crate) id: String,
    pub(crate) public: PathBuf,
    pub(crate) private: PathBuf,
}

/// The fields that are written into a segment's custom metadata (KIP-917).
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CustomFields {
    pub(crate) size: bool,
    pub(crate) prefix: bool,
    pub(crate) key: bool,
}

#[derive(Clone)]
pub(crate) struct StoreSettings {
    pub(crate) location: Option<Location>,
    pub(crate) key_prefix: String,
    /// Errors do not show the prefix.
    pub(crate) masks_prefix: bool,
    pub(crate) chunk_bytes: usize,
    pub(crate) compresses: bool,
    /// A segment whose first batch is compressed is stored as it is.
    pub(crate) skips_compressed: bool,
    /// They serve for reading also while encryption is off.
    pub(crate) key_pairs: Vec<KeyPairFiles>,
    /// The pair with which new segments are encrypted, if they are.
    pub(crate) active_key_pair: Option<String>,
    pub(crate) custom_fields: CustomFields,
    pub(crate) custom_bytes_max: usize,
    pub(crate) upload_bytes_per_second: Option<u64>,
    /// The size of each part of a multipart upload.
    pub(crate) part_bytes: usize,
    pub(crate) call_timeout: Option<Duration>,
    pub(crate) attempt_timeout: Option<Duration>,
    pub(crate) cache_bytes: usize,
    /// For the keys of one backend, such as its credentials.
    pub(crate) keys: PluginKeys,
}

impl StoreSettings {
    pub(crate) fn of(config: &KafkaConfig) -> Result<Self, ConfigError> {
        let keys = PluginKeys::of(config)?;
        refuse_unserved(&keys)?;
        let (from_url, mut key_prefix) =
            url_of(config)?.map_or((None, String::new()), |(at, prefix)| (Some(at), prefix));
        let location = location_of(&keys, from_url)?;
        key_prefix.push_str(keys.text("key.prefix").unwrap_or_default());
        // What follows the last slash begins the names of objects, and is no folder.
        let mut folders = key_prefix.split('/').rev().skip(1);
        if folders.any(|folder| ["", ".", ".."].contains(&folder)) || key_prefix.contains(char::is_control) {
            return Err(keys.invalid(
                "key.prefix",
                "A prefix must not have a folder that is empty, \".\" or \"..\"",
            ));
        }
        let is_on = |key| Ok::<_, ConfigError>(keys.flag(key)?.unwrap_or(false));
        let (compresses, skips_compressed) = (
            is_on("compression.enabled")?,
            is_on("compression.heuristic.enabled")?,
        );
        if skips_compressed && !compresses {
            return Err(keys.invalid("compression.heuristic.enabled", "It needs compression.enabled"));
        }
        let (key_pairs, active_key_pair) = key_pairs_of(&keys)?;
        let backend = location.as_ref().map(|location| location.backend);
        let custom_bytes_max: i32 = config.get("remote.log.metadata.custom.metadata.max.bytes")?;
        Ok(Self {
            location,
            key_prefix,
            masks_prefix: is_on("key.prefix.mask")?,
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
    let forms = "Expected s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or an absolute path";
    let (scheme, rest) = url.split_once("://").unwrap_or(("file", url));
    let (backend, ..) = *BACKENDS
        .iter()
        .find(|row| row.1 == scheme)
        .ok_or_else(|| invalid(forms))?;
    let (name, prefix) = match backend {
        Backend::Directory if rest.starts_with('/') => (rest, ""),
        Backend::Directory => return Err(invalid(forms)),
        // DescribeConfigs shows the URL.
        _ if rest.contains(['@', '?', '#']) => {
            return Err(invalid(
                "The URL must not have credentials or a query; use the store's usual variables",
            ));
        }
        _ => rest.split_once('/').unwrap_or((rest, "")),
    };
    if backend != Backend::Directory && !is_bucket_name(name) {
        return Err(invalid(forms));
    }
    let prefix = match prefix.trim_matches('/') {
        "" => String::new(),
        prefix => format!("{prefix}/"),
    };
    Ok(Some((
        Location {
            backend,
            name: name.to_owned(),
        },
        prefix,
    )))
}

fn is_bucket_name(name: &str) -> bool {
    !name.is_empty()
        && name
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || "-._".contains(letter))
}

fn location_of(keys: &PluginKeys, from_url: Option<Location>) -> Result<Option<Location>, ConfigError> {
    let other_store = format!("{STORAGE_URL} names another store");
    // The plug-in's class chooses the backend, or else the URL does. Where both name a store, they must
    // agree.
    let row = BACKENDS
        .iter()
        .find(|(backend, _, class, _)| match keys.text(BACKEND_CLASS) {
            Some(named) => named.strip_prefix(BACKEND_PACKAGE) == Some(class),
            None => from_url.as_ref().is_some_and(|url| url.backend == *backend),
        });
    let Some(&(backend, _, _, name_key)) = row else {
        let expected =
            "kavka has S3Storage, GcsStorage, AzureBlobStorage and FileSystemStorage of Aiven's plug-in";
        return keys
            .text(BACKEND_CLASS)
            .map_or(Ok(None), |_| Err(keys.invalid(BACKEND_CLASS, expected)));
    };
    match from_url {
        Some(url) if url.backend != backend => Err(keys.invalid(BACKEND_CLASS, other_store)),
        Some(url) if keys.text(name_key).is_some_and(|name| name != url.name) => {
            Err(keys.invalid(name_key, other_store))
        }
        Some(url) => Ok(Some(url)),
        None => match keys.required(name_key)? {
            name if backend == Backend::Directory || is_bucket_name(name) => Ok(Some(Location {
                backend,
                name: name.to_owned(),
            })),
            _ => Err(keys.invalid(
                name_key,
                "A name has only letters, digits, dots, hyphens and underscores",
            )),
        },
    }
}

fn part_bytes_of(keys: &PluginKeys, backend: Option<Backend>) -> Result<Option<u64>, ConfigError> {
    let from = |key, least| keys.number(key, least..=i32::MAX as u64);
    Ok(match backend {
        Some(Backend::S3) => from("storage.s3.multipart.upload.part.size", 5 * MIB)?,
        // kavka uploads in parts, for which GCS has a higher minimum than for the plug-in's resumable upload.
        Some(Backend::Gcs) => {
            from("storage.gcs.resumable.upload.chunk.size", MIB / 4)?.map(|it| it.max(5 * MIB))
        }
        Some(Backend::Azure) => from("storage.azure.upload.block.size", 100 * 1024)?,
        Some(Backend::Directory) | None => None,
    })
}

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
    if keys.flag("encryption.enabled")? != Some(true) {
        return Ok((pairs, None));
    }
    let active = keys.required(ACTIVE)?;
    match pairs.iter().any(|pair| pair.id == active) {
        true => Ok((pairs, Some(active.to_owned()))),
        false => Err(keys.invalid(ACTIVE, "It must be one of encryption.key.pairs")),
    }
}

fn custom_fields_of(keys: &PluginKeys) -> Result<CustomFields, ConfigError> {
    const KEY: &str = "custom.metadata.fields.include";
    let mut fields = CustomFields::default();
    for name in keys.text(KEY).into_iter().flat_map(|text| text.split(',')) {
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
