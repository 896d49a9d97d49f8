//! Chooses the credentials for S3 as Aiven's plug-in for tiered storage does, and hands them to the client.
//!
//! The plug-in's settings may hold the credentials, or name a file or a provider for them. Otherwise
//! `Source::first` searches. But unlike the plug-in, kavka prefers whatever the variables select to the JVM's
//! `-Daws...` options, because a node must keep its identity after an upgrade.

use std::path::Path;
use std::sync::Arc;

use object_store::StaticCredentialProvider;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential};

use super::clients::{CredentialsFile, Recipe, flag_of, is_endpoint};
use kavka_config::{ConfigError, properties};
use kavka_security::aws::environment::{
    CONTAINER_TOKEN_FILE, CREDENTIAL_PROPERTIES, CREDENTIAL_VARIABLES, Environment, setting,
};
use kavka_security::aws::profile::Profile;
use kavka_security::aws::{CredentialsError, Found, Source, WEB_IDENTITY_SETTINGS, is_safe_for_token};
use kavka_telemetry::warn;

const PROVIDER_CLASS: &str = "storage.aws.credentials.provider.class";
const CREDENTIAL_KEYS: [&str; 3] = ["aws.access.key.id", "aws.secret.access.key", "aws.session.token"];

/// True if this variable may be passed on to `object_store`, because it selects no other source.
pub(super) fn admits(source: Option<&Source>, variable: &str) -> bool {
    match variable {
        "AWS_WEB_IDENTITY_TOKEN_FILE" => false,
        _ if variable.starts_with("AWS_CONTAINER_") => matches!(source, Some(Source::Container(_))),
        _ => !CREDENTIAL_VARIABLES.contains(&variable),
    }
}

/// Adds what `object_store` does not find in the variables that it was given.
pub(super) fn apply(source: Option<Source>, recipe: &Recipe, builder: AmazonS3Builder) -> AmazonS3Builder {
    match source {
        Some(Source::Keys(keys, _)) => {
            let credential = AwsCredential {
                key_id: keys.key_id,
                secret_key: keys.secret,
                token: keys.token,
            };
            builder.with_credentials(Arc::new(StaticCredentialProvider::new(credential)))
        }
        Some(Source::WebIdentity(identity)) => {
            let builder = builder
                .with_config(Key::WebIdentityTokenFile, identity.token_file)
                .with_config(Key::RoleArn, identity.role);
            match identity.session_name {
                Some(name) => builder.with_config(Key::RoleSessionName, name),
                None => builder,
            }
        }
        // `object_store` ignores the full URI unless it is given a token file, so it gets at least an empty
        // one. `routes.rs` then adds the token of AWS_CONTAINER_AUTHORIZATION_TOKEN to the request.
        Some(Source::Container(_)) => {
            let file = recipe.variable(CONTAINER_TOKEN_FILE).unwrap_or("/dev/null");
            builder.with_config(Key::ContainerAuthorizationTokenFile, file)
        }
        Some(Source::Instance(Some(url))) if is_endpoint(&url) => builder.with_metadata_endpoint(url),
        Some(Source::Instance(_)) => builder,
        None => builder.with_skip_signature(true),
    }
}

/// Returns `None` if the requests are to be unsigned.
pub(super) fn source_of(recipe: &Recipe) -> Result<Option<Source>, ConfigError> {
    let source = of_settings(recipe).map_err(|error| match error {
        CredentialsError::Config(error) => error,
        error => ConfigError::rule(format!("The remote store has no credentials: {error}.")),
    })?;
    if let Some(Source::Container(url)) = &source {
        check_container(recipe, url)?;
    }
    Ok(source)
}

fn of_settings(recipe: &Recipe) -> Found<Option<Source>> {
    let keys = &recipe.settings.keys;
    if let Some(path) = keys.text("storage.aws.credentials.file") {
        return of_credentials_file(path.as_ref()).map(Some);
    }
    let texts = CREDENTIAL_KEYS.map(|key| keys.text(&format!("storage.{key}")));
    if let Some(source) = Source::of_keys(texts, "the store's settings", None)? {
        return Ok(Some(source));
    }
    let Some(class) = keys.text(PROVIDER_CLASS) else {
        return first_source(recipe);
    };
    let found = match class.strip_prefix("software.amazon.awssdk.auth.credentials.") {
        Some("DefaultCredentialsProvider") => return first_source(recipe),
        Some("AnonymousCredentialsProvider") => return Ok(None),
        Some("SystemPropertyCredentialsProvider") => Source::of_properties(recipe)?,
        Some("EnvironmentVariableCredentialsProvider") => Source::of_variables(recipe)?,
        Some("WebIdentityTokenFileCredentialsProvider") => Source::of_web_identity(&OnlyVariables(recipe))
            .inspect(|_| warn_of_unused_properties(recipe))
            .or_else(|| Source::of_web_identity(recipe)),
        Some("ProfileCredentialsProvider") => {
            let profile = Profile::of_variables(recipe);
            match Source::of_shared_credentials_file(&profile)? {
                None => Source::of_profile(&profile.with_properties(recipe), &Err)?,
                found => found.inspect(|_| warn_of_unused_properties(recipe)),
            }
        }
        Some("ContainerCredentialsProvider") => Source::of_container(recipe),
        Some("InstanceProfileCredentialsProvider") => Some(Source::of_instance(recipe)?),
        _ => {
            return Err(keys
                .invalid(PROVIDER_CLASS, "kavka cannot load this Java class")
                .into());
        }
    };
    let lacking = || keys.invalid(PROVIDER_CLASS, "The environment has no credentials of this kind");
    Ok(Some(found.ok_or_else(lacking)?))
}

struct OnlyVariables<'a>(&'a Recipe);

impl Environment for OnlyVariables<'_> {
    fn variable(&self, name: &str) -> Option<&str> {
        self.0.variable(name)
    }

    fn property(&self, _: &str) -> Option<String> {
        None
    }
}

fn first_source(recipe: &Recipe) -> Found<Option<Source>> {
    if recipe.variable("AWS_SKIP_SIGNATURE").and_then(flag_of) == Some(true) {
        return Ok(None);
    }
    let profile = Profile::of_variables(recipe);
    let of_variables =
        match Source::of_variables(recipe)?.or_else(|| Source::of_web_identity(&OnlyVariables(recipe))) {
            None => Source::of_shared_credentials_file(&profile)?,
            found => found,
        };
    let profile = profile.with_properties(recipe);
    let source = if let Some(source) = of_variables {
        warn_of_unused_properties(recipe);
        source
    } else {
        warn_of_half_web_identity(recipe);
        Source::first(recipe, &profile, &|error| pass_over(error, &profile))?
    };
    // The profile of the variable must have keys, so that the node never acts as someone else.
    if profile.is_named_by_variable && matches!(source, Source::Container(_) | Source::Instance(_)) {
        return Err(ConfigError::rule("The profile of AWS_PROFILE has no access key.").into());
    }
    if let Some(key) = profile.unusable_key() {
        warn!(
            "kavka cannot use the {key} of the AWS profile {:?}. The remote store has credentials that come \
             before it.",
            profile.name
        );
    }
    Ok(Some(source))
}

fn pass_over(error: CredentialsError, profile: &Profile) -> Found<()> {
    match error {
        CredentialsError::EmptyProfile(name) if name == "default" || profile.is_named_by_variable => {}
        CredentialsError::EmptyProfile(_) => warn!("The remote store does not use -Daws.profile: {error}."),
        _ => warn!("The remote store passes over a source of credentials: {error}."),
    }
    Ok(())
}

fn warn_of_half_web_identity(recipe: &Recipe) {
    let [has_token, has_role, _] =
        WEB_IDENTITY_SETTINGS.map(|(property, variable)| setting(recipe, property, variable).is_some());
    if has_token != has_role {
        warn!(
            "The remote store uses a web identity only with both AWS_WEB_IDENTITY_TOKEN_FILE and AWS_ROLE_ARN."
        );
    }
}

fn warn_of_unused_properties(recipe: &Recipe) {
    let unused: Vec<&str> = [
        CREDENTIAL_PROPERTIES[0],
        "aws.profile",
        "aws.sharedCredentialsFile",
    ]
    .into_iter()
    .chain(WEB_IDENTITY_SETTINGS.map(|(property, _)| property))
    .filter(|property| recipe.property(property).is_some())
    .collect();
    if !unused.is_empty() {
        warn!(
            "The remote store does not use -D{}, because the credentials of the AWS_ variables or of their \
             profile come first.",
            unused.join(" and -D")
        );
    }
}

fn check_container(recipe: &Recipe, url: &str) -> Result<(), ConfigError> {
    const FULL_URI: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
    // `object_store` parses the URL of a request first as a `Uri` and then as a `Url`, so both must pass.
    let (Ok(uri), Ok(_)) = (url.parse::<hyper::Uri>(), reqwest::Url::parse(url)) else {
        return Err(ConfigError::rule(format!(
            "{FULL_URI} or its relative form is not a URL."
        )));
    };
    let token = recipe
        .variable(CONTAINER_TOKEN_FILE)
        .or(recipe.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN"));
    if token.is_some() && !is_safe_for_token(&uri) {
        return Err(ConfigError::rule(format!(
            "{FULL_URI} would get the container's token without TLS. Give it an https:// URL."
        )));
    }
    Ok(())
}

fn of_credentials_file(path: &Path) -> Found<Source> {
    let file = CredentialsFile::read(path)?;
    // The file is read twice, and the client is built again whenever it differs from the text in `file`. That
    // text is read first, so a change between the two reads is not missed.
    let values = properties::read(path).unwrap_or_default();
    let value = |key| {
        values
            .get(&format!("rsm.config.storage.{key}"))
            .or(values.get(key))
            .map(String::as_str)
    };
    let source = Source::of_keys(CREDENTIAL_KEYS.map(value), "the file of credentials", Some(&file))?;
    Ok(source.ok_or_else(|| ConfigError::File {
        path: file.path,
        reason: format!("it has no {}", CREDENTIAL_KEYS[0]),
    })?)
}
