//! Makes the client of a schema registry from properties, and adds advice to its errors.

use std::collections::BTreeMap;

use crate::{ToolError, ToolResult};
use kavka_cluster_client::Properties;
use kavka_registry::client::{RegistryCallError, RegistryClient};

pub const URL: &str = "schema.registry.url";
pub const DEFAULT_URL: &str = "http://localhost:8081";
/// In a serializer's properties, `LOGIN` and `TOKEN` may have this prefix, and `ssl.` keys must have it.
const PREFIX: &str = "schema.registry.";
const LOGIN: &str = "basic.auth.user.info";
const TOKEN: &str = "bearer.auth.token";
/// Error codes of the registry's API.
const SUBJECT_SOFTLY_DELETED: u32 = 40404;
const VERSION_SOFTLY_DELETED: u32 = 40406;

/// The URL that a flag, the properties or the environment name.
pub fn url_of(flag: Option<&str>, properties: &Properties) -> Option<String> {
    let property = properties.text(URL).filter(|url| !url.is_empty());
    // A config provider may have left the URL empty. The login beside it is not meant for another registry.
    let has_login = properties
        .0
        .keys()
        .any(|key| key.ends_with(LOGIN) || key.ends_with(TOKEN));
    let may_use_variable = properties.text(URL).is_none() || !has_login;
    let variable = std::env::var("SCHEMA_REGISTRY_URL")
        .ok()
        .filter(|url| may_use_variable && !url.trim().is_empty());
    flag.or(property).map(str::to_owned).or(variable)
}

pub fn client_of(url: &str, properties: &Properties) -> ToolResult<RegistryClient> {
    let property = |key: &str| properties.text(key).filter(|text| !text.is_empty());
    let ssl_keys = properties.0.iter().filter_map(|(key, text)| {
        let key = key.strip_prefix(PREFIX).filter(|key| key.starts_with("ssl."))?;
        Some((key.to_owned(), text.clone()))
    });
    let login = property(&format!("{PREFIX}{LOGIN}")).or(property(LOGIN));
    let token = property(&format!("{PREFIX}{TOKEN}")).or(property(TOKEN));
    let client = RegistryClient::remote(url, &BTreeMap::from_iter(ssl_keys), login)?;
    Ok(match (login, token) {
        (None, Some(token)) => client.with_bearer_token(token),
        _ => client,
    })
}

impl From<RegistryCallError> for ToolError {
    fn from(error: RegistryCallError) -> Self {
        Self::Failed(match &error {
            // This advice is only for http, because with https the cause is more likely a certificate.
            RegistryCallError::Unreachable { url, .. } if url.starts_with("http:") => format!(
                "{error} A node serves one with kavka.schema.registry.listener=localhost:8081, and --url \
                 names another."
            ),
            RegistryCallError::Refused { status: 401, .. } => format!(
                "The schema registry needs a valid login, as {LOGIN}=USER:PASSWORD in the file of \
                 --command-config, or a {TOKEN} there. It says: {error}"
            ),
            RegistryCallError::Refused {
                code: SUBJECT_SOFTLY_DELETED | VERSION_SOFTLY_DELETED,
                ..
            } => format!("{error} The flag for that is --permanent."),
            _ => error.to_string(),
        })
    }
}
