//! Builds the client of Azure Blob Storage.

use std::sync::Arc;

use object_store::azure::{
    AzureAccessKey, AzureConfigKey as Key, AzureCredential, MicrosoftAzureBuilder, split_sas,
};
use object_store::{Attributes, StaticCredentialProvider};

use super::clients::{Client, Recipe, header_text, retries, unusable};
use crate::config::ConfigError;

/// Each setting comes from the connection string, or else from the `storage.azure.` keys of Aiven's plug-in
/// (`own`), or else from the environment. The environment's connection string counts only if those keys name
/// no account.
pub(super) fn build(recipe: &Recipe) -> Result<Client, ConfigError> {
    let keys = &recipe.settings.keys;
    let mut builder = MicrosoftAzureBuilder::new();
    for (_, key, text) in recipe.variables::<Key>("AZURE_") {
        builder = builder.with_config(key, text);
    }
    let own = |key: &str| keys.text(&format!("storage.azure.{key}"));
    let has_own_account = own("account.name")
        .or(own("account.key"))
        .or(own("sas.token"))
        .is_some();
    let in_environment = recipe
        .variable("AZURE_STORAGE_CONNECTION_STRING")
        .filter(|_| !has_own_account);
    let connection = own("connection.string").or(in_environment).unwrap_or_default();
    let field = |name: &str| field_of(connection, name);
    let account = field("AccountName").or(own("account.name")).map(str::to_owned);
    let account = account.or(builder.get_config_value(&Key::AccountName));
    let endpoint_of_account = field("AccountName").map(|account| {
        let (scheme, suffix) = (field("DefaultEndpointsProtocol"), field("EndpointSuffix"));
        format!(
            "{}://{account}.blob.{}",
            scheme.unwrap_or("https"),
            suffix.unwrap_or("core.windows.net")
        )
    });
    let endpoint = field("BlobEndpoint").or(own("endpoint.url")).map(str::to_owned);
    let endpoint = endpoint
        .or(endpoint_of_account)
        .or(builder.get_config_value(&Key::Endpoint));
    let (endpoint, query) = endpoint.as_deref().map(split_query).unzip();
    for (key, text) in recipe.http_options(endpoint)? {
        builder = builder.with_config(Key::Client(key), text);
    }
    if let Some(endpoint) = endpoint {
        builder = builder.with_endpoint(endpoint.to_owned());
    }
    let account_key = field("AccountKey").or(own("account.key"));
    let token = field("SharedAccessSignature")
        .or(own("sas.token"))
        .or(query.flatten());
    // With a known endpoint and no account key, nothing uses the account's name, so any name will do.
    if let Some(account) = account
        .as_deref()
        .or(endpoint.filter(|_| account_key.is_none()).map(|_| "unnamed"))
    {
        builder = builder.with_account(header_text(account)?);
    }
    let mut secrets = recipe.secrets();
    account_key
        .into_iter()
        .chain(token)
        .for_each(|secret| secrets.add(secret));
    if let Some(credential) = credential(account_key, token)? {
        builder = builder.with_credentials(Arc::new(StaticCredentialProvider::new(credential)));
    }
    if field("UseDevelopmentStorage").is_some_and(|text| text.eq_ignore_ascii_case("true")) {
        builder = builder.with_use_emulator(true);
    }
    let built = builder
        .with_container_name(&recipe.bucket)
        .with_retry(retries())
        .build();
    let store = Arc::new(built.map_err(|error| unusable(&secrets, &error))?);
    Ok(Client {
        store,
        attributes: Attributes::new(),
        secrets,
        credentials_file: None,
    })
}

/// An account key wins over a SAS token.
fn credential(
    account_key: Option<&str>,
    token: Option<&str>,
) -> Result<Option<AzureCredential>, ConfigError> {
    let credential = match (account_key, token) {
        (Some(key), _) => AzureAccessKey::try_new(key).ok().map(AzureCredential::AccessKey),
        (None, Some(token)) => split_sas(token).ok().map(AzureCredential::SASToken),
        (None, None) => return Ok(None),
    };
    let malformed = || ConfigError::rule("The key or the SAS token for Azure is malformed.");
    credential.map(Some).ok_or_else(malformed)
}

/// Returns an endpoint without its query, and the query, which is a SAS token.
fn split_query(url: &str) -> (&str, Option<&str>) {
    let (url, query) = url.split_once('?').unwrap_or((url, ""));
    (
        url.trim_end_matches('/'),
        Some(query).filter(|query| !query.is_empty()),
    )
}

/// A connection string is like `AccountName=a;AccountKey=b`.
fn field_of<'a>(connection: &'a str, name: &str) -> Option<&'a str> {
    let mut pairs = connection.split(';').filter_map(|pair| pair.split_once('='));
    let (_, text) = pairs.find(|(key, _)| key.trim().eq_ignore_ascii_case(name))?;
    Some(text.trim())
}
