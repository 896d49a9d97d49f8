//! Builds the client of Google Cloud Storage from a `Recipe`, which holds the environment and the settings.
//! The settings are named as in Aiven's plug-in for tiered storage.

use std::sync::Arc;

use object_store::gcp::{GcpCredential, GoogleCloudStorageBuilder, GoogleConfigKey as Key};
use object_store::{Attributes, StaticCredentialProvider};
use serde_json::Value;

use super::address::Address;
use super::clients::{Client, CredentialsFile, Recipe, header_text, retries};
use super::connector::Connector;
use super::secrets::Secrets;
use kavka_config::ConfigError;

const JSON: &str = "storage.gcs.credentials.json";
const PATH: &str = "storage.gcs.credentials.path";
const DEFAULT: &str = "storage.gcs.credentials.default";
const UNUSABLE: &str = "The credentials for GCS cannot be used. kavka takes the key of a service account, the \
                        file of an authorized user, or an access_token, but no external or impersonated account.";

pub(super) fn build(recipe: &Recipe) -> Result<Client, ConfigError> {
    let keys = &recipe.settings.keys;
    let (inline, path, by_default) = (keys.text(JSON), keys.text(PATH), keys.flag(DEFAULT)?);
    let sources = [inline.is_some(), path.is_some(), by_default == Some(true)];
    if sources.iter().filter(|is_set| **is_set).count() > 1 {
        return Err(keys.invalid(
            JSON,
            "Only one of credentials.json, .path and .default may be set",
        ));
    }
    let credentials_file = path
        .map(|path| CredentialsFile::read(path.as_ref()))
        .transpose()?;
    let given = inline.or(credentials_file.as_ref().map(|file| &*file.text));
    // Bulk deletes use the JSON API, which not every store that speaks the XML API of GCS has.
    let mut builder = GoogleCloudStorageBuilder::new().with_disable_bulk_delete(true);
    for (_, key, text) in recipe.variables::<Key>("GOOGLE_") {
        // If the settings give credentials, the environment may only say how and where to connect.
        if given.is_none() || matches!(key, Key::Client(_) | Key::BaseUrl) {
            builder = builder.with_config(key, text);
        }
    }
    let endpoint = keys
        .text("storage.gcs.endpoint.url")
        .map(str::to_owned)
        .or(builder.get_config_value(&Key::BaseUrl));
    for (key, text) in recipe.http_options(endpoint.as_deref())? {
        builder = builder.with_config(Key::Client(key), text);
    }
    builder = builder.with_http_connector(Connector::new(recipe, endpoint.as_deref()));
    if let Some(endpoint) = endpoint {
        builder = builder.with_base_url(endpoint.trim_end_matches('/'));
    }
    // These are the texts that error messages must hide.
    let mut secrets = recipe.secrets();
    if let Some(text) = given {
        builder = with_given_credentials(builder, text, path, &mut secrets)?;
    } else if by_default == Some(false) {
        // The store is used without credentials. Some requests ask for a token even if none is sent, and
        // would ask the metadata service, so they get an empty one.
        builder = with_token(builder, String::new()).with_skip_signature(true);
    }
    let built = builder
        .with_bucket_name(&recipe.bucket)
        .with_retry(retries())
        .build();
    // The builder's error is dropped, because it may quote the credentials.
    let store = built.map_err(|_| ConfigError::rule(UNUSABLE))?;
    Ok(Client {
        address: Address::Fixed(Arc::new(store)),
        attributes: Attributes::new(),
        needs_checksums: None,
        secrets,
        credentials_file,
    })
}

/// `text` is the JSON of the credentials, and `path` its file if it has one. A token is added to `secrets`.
fn with_given_credentials(
    builder: GoogleCloudStorageBuilder,
    text: &str,
    path: Option<&str>,
    secrets: &mut Secrets,
) -> Result<GoogleCloudStorageBuilder, ConfigError> {
    let json: Value = serde_json::from_str(text).unwrap_or_default();
    if let Some(token) = json["access_token"].as_str() {
        secrets.add(token);
        return Ok(with_token(builder, header_text(token)?));
    }
    Ok(match path {
        Some(path) if json["type"] == "authorized_user" => builder.with_application_credentials(path),
        _ => builder.with_service_account_key(text),
    })
}

fn with_token(builder: GoogleCloudStorageBuilder, bearer: String) -> GoogleCloudStorageBuilder {
    builder.with_credentials(Arc::new(StaticCredentialProvider::new(GcpCredential { bearer })))
}
