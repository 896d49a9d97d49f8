//! Finds the URL of the schema registry that a command is to use.

use kavka_cluster_client::{Properties, REGISTRY_LOGIN, REGISTRY_TOKEN};

pub const URL: &str = "schema.registry.url";
pub const DEFAULT_URL: &str = "http://localhost:8081";

/// The URL that a flag, the properties or the environment name.
pub fn url_of(flag: Option<&str>, properties: &Properties) -> Option<String> {
    let property = properties.text(URL).filter(|url| !url.is_empty());
    // A config provider may have left the URL empty. The login beside it is not meant for another registry.
    let has_login = properties
        .0
        .keys()
        .any(|key| key.ends_with(REGISTRY_LOGIN) || key.ends_with(REGISTRY_TOKEN));
    let may_use_variable = properties.text(URL).is_none() || !has_login;
    let variable = std::env::var("SCHEMA_REGISTRY_URL")
        .ok()
        .filter(|url| may_use_variable && !url.trim().is_empty());
    flag.or(property).map(str::to_owned).or(variable)
}
