//! The stores that a node can tier to.
//!
//! ```text
//! directory     files below one directory
//! cloud         a client of `object_store` as a bucket, and the file of its credentials
//! multipart     an upload to such a bucket
//! clients       builds those clients from the plug-in's keys and the environment: `s3`, `gcs`, `azure`
//! s3_identity   finds the credentials for S3
//! address       whether a request to S3 has the bucket in its path or in its host
//! connector     gives the clients kavka's trust in certificates; `routes` chooses their proxies
//! secrets       are taken out of the clients' errors
//! ```

mod address;
mod azure;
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

use std::sync::Arc;

use tokio::runtime::Handle;

use super::Bucket;
use kavka_config::ConfigError;
use kavka_config::java::jvm_options::system_property;
use kavka_config::store_settings::{Backend, StoreSettings};
use kavka_config::tiering::STORAGE_URL;

pub(super) fn open(settings: &StoreSettings, runtime: &Handle) -> Result<Arc<dyn Bucket>, ConfigError> {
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
    };
    Ok(Arc::new(cloud::Cloud::new(recipe, runtime.clone())?))
}
