//! Builds the client of Azure Blob Storage.

use std::sync::Arc;

use object_store::azure::{
    AzureAccessKey, AzureConfigKey as Key, AzureCredential, MicrosoftAzureBuilder, split_sas,
};
use object_store::{Attributes, StaticCredentialProvider};

use super::address::Address;
use super::clients::{Client, Recipe, flag_of, header_text, is_endpoint, retries, unusable};
use super::connector::Connector;
use kavka_config::ConfigError;
use kavka_telemetry::warn;

/// Azure's own libraries log in with these. `object_store` cannot.
const UNUSABLE_VARIABLES: [&str; 3] = ["AZURE_CLIENT_CERTIFICATE_PATH", "AZURE_PASSWORD", SERVICE_FABRIC];
const SERVICE_FABRIC: &str = "IDENTITY_SERVER_THUMBPRINT";

/// Each setting comes from the connection string, or else from the `storage.azure.` keys of Aiven's plug-in
/// (`own`), or else from the environment. The environment's connection string counts only if Aiven's keys
/// give no account name, account key or SAS token.
pub(super) fn build(recipe: &Recipe) -> Result<Client, ConfigError> {
    let keys = &recipe.settings.keys;
    let mut builder = of_environment(recipe);
    let own = |key: &str| keys.text(&format!("storage.azure.{key}"));
    let has_own_account = own("account.name")
        .or(own("account.key"))
        .or(own("sas.token"))
        .is_some();
    let connection = match own("connection.string") {
        Some(text) => text,
        None if has_own_account => "",
        None => recipe.variable("AZURE_STORAGE_CONNECTION_STRING").unwrap_or(""),
    };
    let field = |name: &str| field_of(connection, name);
    if field("UseDevelopmentStorage").is_some_and(|text| text.eq_ignore_ascii_case("true")) {
        builder = builder.with_use_emulator(true);
    }
    let named_account = field("AccountName").or(own("account.name"));
    let account = named_account
        .map(str::to_owned)
        .or_else(|| account_of_environment(recipe, &builder));
    let endpoint = field("BlobEndpoint").or(own("endpoint.url")).map(str::to_owned);
    let endpoint = endpoint
        .or(endpoint_of_account(connection))
        .or(builder.get_config_value(&Key::Endpoint));
    let (endpoint, token_of_endpoint) = match endpoint.as_deref().map(split_query) {
        Some((url, query)) => (Some(url), query),
        None => (None, None),
    };
    for (key, text) in recipe.http_options(endpoint)? {
        builder = builder.with_config(Key::Client(key), text);
    }
    if let Some(endpoint) = endpoint {
        builder = builder.with_endpoint(endpoint.to_owned());
    }
    let token = field("SharedAccessSignature")
        .or(own("sas.token"))
        .or(token_of_endpoint);
    let is_in_settings = named_account.is_some() || token.is_some();
    let account_key = field("AccountKey").or(own("account.key"));
    let account_key = account_key.or_else(|| key_of_command_line(recipe, account.as_deref(), is_in_settings));
    if let Some(account) = &account {
        builder = builder.with_account(header_text(account)?);
    } else if endpoint.is_some() && account_key.is_none() {
        // With a known endpoint and no account key, nothing uses the account's name, so any name will do.
        builder = builder.with_account("unnamed");
    }
    let mut secrets = recipe.secrets();
    for secret in [account_key, token].into_iter().flatten() {
        secrets.add(secret);
    }
    if let Some(credential) = credential(account_key, token)? {
        builder = builder.with_credentials(Arc::new(StaticCredentialProvider::new(credential)));
    }
    let built = builder
        .with_http_connector(Connector::new(recipe, endpoint))
        .with_container_name(&recipe.bucket)
        .with_retry(retries())
        .build();
    let store = Arc::new(built.map_err(|error| unusable(&secrets, &error))?);
    Ok(Client {
        address: Address::Fixed(store),
        attributes: Attributes::new(),
        needs_checksums: None,
        secrets,
        credentials_file: None,
    })
}

fn of_environment(recipe: &Recipe) -> MicrosoftAzureBuilder {
    let mut builder = MicrosoftAzureBuilder::new();
    // Container Apps and App Service announce their managed identity with this variable.
    let identity = recipe.variable("IDENTITY_ENDPOINT");
    if let Some(url) = identity.filter(|url| is_endpoint(url) && recipe.variable(SERVICE_FABRIC).is_none()) {
        builder = builder.with_msi_endpoint(url);
    }
    for (_, key, text) in recipe.variables::<Key>("AZURE_") {
        builder = builder.with_config(key, text);
    }
    for name in UNUSABLE_VARIABLES
        .iter()
        .filter(|name| recipe.variable(name).is_some())
    {
        warn!("kavka cannot use the credentials of {name} for the remote store.");
    }
    builder
}

/// Azure's command line has the shorter name `AZURE_STORAGE_ACCOUNT`. The emulator has an account of its own.
fn account_of_environment(recipe: &Recipe, builder: &MicrosoftAzureBuilder) -> Option<String> {
    let is_emulator = builder
        .get_config_value(&Key::UseEmulator)
        .and_then(|text| flag_of(&text));
    let account = builder.get_config_value(&Key::AccountName);
    if account.is_some() || is_emulator == Some(true) {
        return account;
    }
    recipe.variable("AZURE_STORAGE_ACCOUNT").map(str::to_owned)
}

/// `AZURE_STORAGE_KEY` may be meant for Azure's command line alone, so it comes after all other credentials.
/// `is_in_settings` is true if the settings name the account or have a token.
fn key_of_command_line<'a>(
    recipe: &'a Recipe,
    account: Option<&str>,
    is_in_settings: bool,
) -> Option<&'a str> {
    let key = recipe.variable("AZURE_STORAGE_KEY")?;
    let has_others = recipe.variables::<Key>("AZURE_").iter().any(|(_, key, _)| {
        matches!(
            key,
            Key::AccessKey
                | Key::ClientId
                | Key::CredentialType
                | Key::FabricSessionToken
                | Key::MsiEndpoint
                | Key::MsiResourceId
                | Key::ObjectId
                | Key::SasKey
                | Key::Token
                | Key::UseAzureCli
        )
    });
    // The key belongs to the command line's account, if the environment names one.
    let owner = recipe.variable("AZURE_STORAGE_ACCOUNT").or(account);
    let is_for_this_account = account.is_some() && owner == account;
    if has_others || is_in_settings || !is_for_this_account {
        warn!(
            "AZURE_STORAGE_KEY is not used, because the remote store's account or credentials are set elsewhere."
        );
        return None;
    }
    Some(key)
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

fn endpoint_of_account(connection: &str) -> Option<String> {
    let account = field_of(connection, "AccountName")?;
    let scheme = field_of(connection, "DefaultEndpointsProtocol").unwrap_or("https");
    let suffix = field_of(connection, "EndpointSuffix").unwrap_or("core.windows.net");
    Some(format!("{scheme}://{account}.blob.{suffix}"))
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
