//! The stores of objects that tiered storage and backups use.
//!
//! ```text
//! bucket              what every store offers, and how it fails
//! directory           files below one directory, for tiered storage
//! backup_directory/   the same for a backup, which processes share and which is foreign input
//! cloud               a client of `object_store` as a bucket, and the file of its credentials
//! multipart           an upload to such a bucket
//! clients             builds those clients from the plug-in's keys and the environment: `s3`, `gcs`, `azure`
//! s3_identity         chooses the credentials for S3
//! address             whether a request to S3 has the bucket in its path or in its host
//! connector           gives the clients kavka's trust in certificates; `routes` chooses their proxies
//! secrets             are taken out of the clients' errors
//! ```
//!
//! This crate logs as `kavka::remote::store::buckets`, so that the loggers of tiered storage govern it.

mod address;
mod azure;
mod backup_directory;
mod bucket;
#[cfg(test)]
mod buckets_test;
mod clients;
mod cloud;
mod connector;
mod directory;
mod gcs;
mod multipart;
mod routes;
mod s3;
mod s3_identity;
mod secrets;

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::runtime::Handle;

use self::backup_directory::BackupDirectory;
pub use self::bucket::{
    Bucket, StoreError, StoreResult, Upload, blocking, damaged, interrupted, is_plain_key, too_large,
};
use kavka_config::ConfigError;
use kavka_config::java::jvm_options::system_property;
use kavka_config::store_settings::{Backend, StoreSettings};
use kavka_config::tiering::STORAGE_URL;

/// Returns a backup's bucket, and the prefix of its keys, which is empty or ends in a slash. It sends no
/// request yet. `properties` has the keys of the store, whose config providers are resolved here. A missing
/// directory is created if the caller `writes`, and is an error otherwise.
pub fn open_backup(
    url: &str,
    properties: &BTreeMap<String, String>,
    writes: bool,
    runtime: &Handle,
) -> Result<(Arc<dyn Bucket>, String), ConfigError> {
    let settings = StoreSettings::of_backup(url, properties)?;
    let bucket = match &settings.location {
        Some(location) if location.backend == Backend::Directory => {
            Arc::new(BackupDirectory::open(location.name.as_ref(), writes)?)
        }
        _ => open(&settings, runtime)?,
    };
    Ok((bucket, settings.key_prefix))
}

/// Returns the bucket of tiered storage. It sends no request yet.
pub fn open(settings: &StoreSettings, runtime: &Handle) -> Result<Arc<dyn Bucket>, ConfigError> {
    let Some(location) = &settings.location else {
        return Err(ConfigError::rule(format!(
            "Tiered storage needs a store. Set {STORAGE_URL}, or the keys of Aiven's plug-in with its \
             storage.backend.class."
        )));
    };
    let build = match location.backend {
        Backend::Directory => {
            return Ok(Arc::new(directory::Directory::new(
                location.name.as_ref(),
                runtime,
            )));
        }
        Backend::S3 => s3::build,
        Backend::Gcs => gcs::build,
        Backend::Azure => azure::build,
    };
    let recipe = clients::Recipe {
        bucket: location.name.clone(),
        settings: settings.clone(),
        environment: kavka_security::aws::environment::variables(),
        properties: system_property,
        build,
        needs_checksums: Arc::default(),
    };
    Ok(Arc::new(cloud::Cloud::new(recipe, runtime.clone())?))
}
