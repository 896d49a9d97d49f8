//! The settings of a backup's store: its URL, and the `storage.` keys of tiered storage.
//!
//! The keys may come from a node's whole file, so those for anything else are passed over. The URL alone says
//! where the backup lies.

use std::collections::BTreeMap;

use super::{CustomFields, KEYS, MIB, PREFIX_KEY, PluginKeys, StoreSettings};
use super::{is_without_effect, key_prefix_of, parse_url, part_bytes_of, refuse_unserved};
use crate::ConfigError;
use crate::providers::{self, ConfigProviders};

const STORAGE: &str = "storage.";
const ENCRYPTION: &str = "encryption.enabled";
/// An object that is smaller than a part takes one request, as those of up to 16 MiB should.
const PART_BYTES_MIN: u64 = 17 * MIB;

impl StoreSettings {
    pub fn of_backup(url: &str, properties: &BTreeMap<String, String>) -> Result<Self, ConfigError> {
        let invalid = |expected| ConfigError::rule(format!("The backup's URL is invalid. {expected}."));
        let (location, prefix) = parse_url(url, invalid)?;
        let keys = keys_of(properties)?;
        refuse_unserved(&keys)?;
        if keys.is_on(ENCRYPTION)? {
            let advice = "A backup leaves encryption to the store; switch it on there, and remove this key";
            return Err(keys.invalid(ENCRYPTION, advice));
        }
        let part_bytes = part_bytes_of(&keys, Some(location.backend))?.unwrap_or(0);
        Ok(Self {
            location: Some(location),
            key_prefix: key_prefix_of(&keys, prefix)
                .map_err(|_| invalid("It must not have a folder that is empty, \".\" or \"..\""))?,
            part_bytes: part_bytes.max(PART_BYTES_MIN) as usize,
            attempt_timeout: keys.duration("storage.s3.api.call.attempt.timeout")?,
            keys,
            // The rest is about segments, and no bucket reads it.
            masks_prefix: false,
            chunk_bytes: 0,
            compresses: false,
            skips_compressed: false,
            key_pairs: Vec::new(),
            active_key_pair: None,
            custom_fields: CustomFields::default(),
            custom_bytes_max: 0,
            upload_bytes_per_second: None,
            call_timeout: None,
            cache_bytes: 0,
        })
    }
}

/// A key without the plug-in's prefix wins over the same key with it.
fn keys_of(properties: &BTreeMap<String, String>) -> Result<PluginKeys, ConfigError> {
    let prefix = properties
        .get(PREFIX_KEY)
        .map_or("rsm.config.", |text| text.trim());
    let mut values = BTreeMap::new();
    for (name, text) in properties {
        let key = name.strip_prefix(prefix).unwrap_or(name);
        refuse_misspelt(name, key)?;
        if key.starts_with(STORAGE) || key == ENCRYPTION {
            values.insert(key.to_owned(), properties.get(key).unwrap_or(text).clone());
        }
    }
    // The variables of a node's other keys may name files that only the node has.
    let mut values = ConfigProviders::declared_in(properties)?.resolve(&values, |_| true)?;
    for (key, text) in &mut values {
        if providers::names(properties).any(|name| providers::has_variable_of(&name, text)) {
            return Err(ConfigError::rule(format!(
                "The config provider has no value for a variable in {key}."
            )));
        }
        *text = text.trim().to_owned();
    }
    values.retain(|_, text| !text.is_empty());
    Ok(PluginKeys {
        prefix: String::new(),
        values,
    })
}

/// Without a misspelt endpoint or credential, the backup would go to another store, or as another identity.
fn refuse_misspelt(name: &str, key: &str) -> Result<(), ConfigError> {
    if KEYS.contains(&key) || is_without_effect(key) || key.starts_with("storage.proxy.") {
        return Ok(());
    }
    let mut known = KEYS.iter().filter(|known| known.starts_with(STORAGE));
    let meant =
        known.find(|known| known.strip_prefix(STORAGE) == Some(key) || strsim::levenshtein(known, key) <= 2);
    let hint = match meant {
        Some(meant) => format!(" Did you mean {meant}?"),
        None if key.starts_with(STORAGE) => String::new(),
        None => return Ok(()),
    };
    Err(ConfigError::rule(format!(
        "The backup's store has no setting {name}.{hint}"
    )))
}
