//! Finds the credentials for S3 where Aiven's plug-in for tiered storage finds them.
//!
//! The plug-in's settings may hold the credentials, or name a file or a provider for them. Otherwise the
//! first of these sources that has credentials is used:
//!
//! 1. The environment's variables: their access key, their web identity, or the access key of their profile
//!    in the file of credentials. The plug-in prefers the properties to the variables. kavka does not,
//!    because a node that has its identity from the variables must keep that identity after an upgrade.
//! 2. The properties, or the JVM's `-Daws...` options: their access key, their web identity, and then
//!    a profile. If kavka cannot use that profile, the start is refused, because the next source would be
//!    another identity.
//! 3. The container, and the instance.
//!
//! A `Recipe` has all that a client is built from: the settings, the variables and the properties.

use std::path::Path;
use std::sync::Arc;

use object_store::StaticCredentialProvider;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential};

use super::clients::{CredentialsFile, Recipe, flag_of, header_text, is_endpoint};
use kavka_config::{ConfigError, properties};
use kavka_security::aws::environment::{
    CONTAINER_TOKEN_FILE, CREDENTIAL_PROPERTIES, CREDENTIAL_VARIABLES, FULL_URI, RELATIVE_URI,
    is_switched_on, setting,
};
use kavka_security::aws::is_safe_for_token;
use kavka_security::aws::profile::Profile;
use kavka_telemetry::warn;

const PROVIDER_CLASS: &str = "storage.aws.credentials.provider.class";
const CREDENTIAL_KEYS: [&str; 3] = ["aws.access.key.id", "aws.secret.access.key", "aws.session.token"];
/// The property and the variable of the token's file, of the role, and of the session's name.
const WEB_IDENTITY: [(&str, &str, Key); 3] = [
    (
        "aws.webIdentityTokenFile",
        "AWS_WEB_IDENTITY_TOKEN_FILE",
        Key::WebIdentityTokenFile,
    ),
    ("aws.roleArn", "AWS_ROLE_ARN", Key::RoleArn),
    (
        "aws.roleSessionName",
        "AWS_ROLE_SESSION_NAME",
        Key::RoleSessionName,
    ),
];

pub(super) enum Source {
    /// An access key, and the file that it was read from, if any.
    Keys(AwsCredential, Option<CredentialsFile>),
    WebIdentity,
    Container,
    Instance,
    Anonymous,
}

impl Source {
    /// True if this variable may be passed on to `object_store`, because it selects no other source.
    pub(super) fn admits(&self, variable: &str) -> bool {
        match variable {
            "AWS_WEB_IDENTITY_TOKEN_FILE" => matches!(self, Self::WebIdentity),
            _ if variable.starts_with("AWS_CONTAINER_") => matches!(self, Self::Container),
            _ => !CREDENTIAL_VARIABLES.contains(&variable),
        }
    }

    /// Adds what `object_store` does not find in the variables.
    pub(super) fn apply(self, recipe: &Recipe, mut builder: AmazonS3Builder) -> AmazonS3Builder {
        match self {
            Self::Keys(credential, _) => {
                builder.with_credentials(Arc::new(StaticCredentialProvider::new(credential)))
            }
            // If the variables have a whole web identity, the properties must not override it.
            Self::WebIdentity if of_web_variables(recipe).is_some() => builder,
            Self::WebIdentity => {
                for (property, _, key) in WEB_IDENTITY {
                    if let Some(text) = recipe.property(property) {
                        builder = builder.with_config(key, text);
                    }
                }
                builder
            }
            // `object_store` ignores `FULL_URI` unless it is given a token file, so it gets at least an empty
            // one. `routes.rs` then adds the token of AWS_CONTAINER_AUTHORIZATION_TOKEN to the request.
            Self::Container => {
                let file = recipe.variable(CONTAINER_TOKEN_FILE).unwrap_or("/dev/null");
                builder.with_config(Key::ContainerAuthorizationTokenFile, file)
            }
            Self::Instance => {
                let names = ["AWS_METADATA_ENDPOINT", "AWS_EC2_METADATA_SERVICE_ENDPOINT"];
                match names
                    .iter()
                    .find_map(|name| recipe.variable(name).filter(|url| is_endpoint(url)))
                {
                    Some(url) => builder.with_metadata_endpoint(url.trim_end_matches('/')),
                    None => builder,
                }
            }
            Self::Anonymous => builder.with_skip_signature(true),
        }
    }
}

fn credential_of([id, secret, token]: [Option<&str>; 3]) -> Result<Option<AwsCredential>, ConfigError> {
    match (id, secret) {
        (Some(id), Some(secret)) => Ok(Some(AwsCredential {
            key_id: header_text(id)?,
            secret_key: secret.trim().to_owned(),
            token: token
                .filter(|token| !token.trim().is_empty())
                .map(header_text)
                .transpose()?,
        })),
        (None, None) => Ok(None),
        _ => Err(ConfigError::rule(
            "The id and the secret of an access key for S3 must be given together.",
        )),
    }
}

pub(super) fn source_of(recipe: &Recipe) -> Result<Source, ConfigError> {
    let keys = &recipe.settings.keys;
    if let Some(path) = keys.text("storage.aws.credentials.file") {
        return of_credentials_file(path.as_ref());
    }
    if let Some(credential) = credential_of(CREDENTIAL_KEYS.map(|key| keys.text(&format!("storage.{key}"))))?
    {
        return Ok(Source::Keys(credential, None));
    }
    let Some(class) = keys.text(PROVIDER_CLASS) else {
        return first_source(recipe);
    };
    let found = match class.strip_prefix("software.amazon.awssdk.auth.credentials.") {
        Some("DefaultCredentialsProvider") => Some(first_source(recipe)?),
        Some("SystemPropertyCredentialsProvider") => of_properties(recipe),
        Some("EnvironmentVariableCredentialsProvider") => of_variables(recipe)?,
        Some("WebIdentityTokenFileCredentialsProvider") => match of_web_variables(recipe) {
            Some(source) => {
                warn_of_unused_properties(recipe);
                Some(source)
            }
            None => of_web_identity(recipe),
        },
        Some("ProfileCredentialsProvider") => {
            let profile = Profile::of_variables(recipe);
            match keys_of(&profile)? {
                Some(source) => {
                    warn_of_unused_properties(recipe);
                    Some(source)
                }
                None => of_profile(&profile.with_properties(recipe))?,
            }
        }
        Some("ContainerCredentialsProvider") => of_container(recipe)?,
        Some("InstanceProfileCredentialsProvider") => Some(of_instance(recipe)?),
        Some("AnonymousCredentialsProvider") => Some(Source::Anonymous),
        _ => return Err(keys.invalid(PROVIDER_CLASS, "kavka cannot load this Java class")),
    };
    found.ok_or_else(|| keys.invalid(PROVIDER_CLASS, "The environment has no credentials of this kind"))
}

/// Searches in the order of the list at the top of this file, unless `AWS_SKIP_SIGNATURE` asks for unsigned
/// requests, which need no credentials.
fn first_source(recipe: &Recipe) -> Result<Source, ConfigError> {
    if recipe.variable("AWS_SKIP_SIGNATURE").and_then(flag_of) == Some(true) {
        return Ok(Source::Anonymous);
    }
    let profile = Profile::of_variables(recipe);
    let without_properties = match of_variables(recipe)?.or_else(|| of_web_variables(recipe)) {
        None => keys_of(&profile)?,
        found => found,
    };
    if without_properties.is_some() {
        warn_of_unused_properties(recipe);
    }
    let before_profile = without_properties
        .or_else(|| of_properties(recipe))
        .or_else(|| of_web_identity(recipe));
    let profile = profile.with_properties(recipe);
    if let Some(source) = before_profile {
        if let Some(key) = profile.unusable_key() {
            warn!(
                "kavka cannot use the {key} of the AWS profile {:?}. The remote store has credentials that come \
                 before it.",
                profile.name
            );
        }
        return Ok(source);
    }
    match of_profile(&profile)? {
        Some(source) => Ok(source),
        None => of_container(recipe)?.map_or_else(|| of_instance(recipe), Ok),
    }
}

fn warn_of_unused_properties(recipe: &Recipe) {
    let unused: Vec<&str> = [
        CREDENTIAL_PROPERTIES[0],
        "aws.profile",
        "aws.sharedCredentialsFile",
    ]
    .into_iter()
    .chain(WEB_IDENTITY.map(|(property, _, _)| property))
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

fn of_instance(recipe: &Recipe) -> Result<Source, ConfigError> {
    if is_switched_on(recipe, "aws.disableEc2Metadata", "AWS_EC2_METADATA_DISABLED") {
        return Err(ConfigError::rule(
            "The remote store has no credentials but the instance's role, which AWS_EC2_METADATA_DISABLED or \
             -Daws.disableEc2Metadata forbids.",
        ));
    }
    Ok(Source::Instance)
}

fn of_properties(recipe: &Recipe) -> Option<Source> {
    let texts = CREDENTIAL_PROPERTIES.map(|name| recipe.property(name));
    match credential_of(texts.each_ref().map(Option::as_deref)) {
        Ok(credential) => Some(Source::Keys(credential?, None)),
        Err(error) => {
            warn!("-Daws.accessKeyId and -Daws.secretAccessKey are not used: {error}");
            None
        }
    }
}

fn of_variables(recipe: &Recipe) -> Result<Option<Source>, ConfigError> {
    let credential = credential_of(CREDENTIAL_VARIABLES.map(|name| recipe.variable(name)))?;
    Ok(credential.map(|credential| Source::Keys(credential, None)))
}

fn of_web_variables(recipe: &Recipe) -> Option<Source> {
    let [has_token, has_role, _] = WEB_IDENTITY.map(|(_, variable, _)| recipe.variable(variable).is_some());
    (has_token && has_role).then_some(Source::WebIdentity)
}

/// Unlike `of_web_variables`, this also looks at the properties.
fn of_web_identity(recipe: &Recipe) -> Option<Source> {
    let [has_token, has_role, _] =
        WEB_IDENTITY.map(|(property, variable, _)| setting(recipe, property, variable).is_some());
    if has_token != has_role {
        warn!(
            "The remote store uses a web identity only with both AWS_WEB_IDENTITY_TOKEN_FILE and AWS_ROLE_ARN."
        );
    }
    (has_token && has_role).then_some(Source::WebIdentity)
}

fn of_container(recipe: &Recipe) -> Result<Option<Source>, ConfigError> {
    let url = match (recipe.variable(RELATIVE_URI), recipe.variable(FULL_URI)) {
        (None, None) => return Ok(None),
        // `object_store` parses the URL of a request first as a `Uri` and then as a `Url`, so both must pass.
        (None, Some(url)) if url.parse::<hyper::Uri>().is_err() || reqwest::Url::parse(url).is_err() => {
            return Err(ConfigError::rule(format!("{FULL_URI} is not a URL.")));
        }
        (None, Some(url)) => url,
        // This request goes to the agent of ECS, and has no token.
        (Some(_), _) => return Ok(Some(Source::Container)),
    };
    let token = recipe
        .variable(CONTAINER_TOKEN_FILE)
        .or(recipe.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN"));
    if token.is_some() && !url.parse().is_ok_and(|url| is_safe_for_token(&url)) {
        return Err(ConfigError::rule(format!(
            "{FULL_URI} would get the container's token without TLS. Give it an https:// URL."
        )));
    }
    Ok(Some(Source::Container))
}

fn of_credentials_file(path: &Path) -> Result<Source, ConfigError> {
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
    match credential_of(CREDENTIAL_KEYS.map(value))? {
        Some(credential) => Ok(Source::Keys(credential, Some(file))),
        None => Err(ConfigError::File {
            path: file.path,
            reason: format!("it has no {}", CREDENTIAL_KEYS[0]),
        }),
    }
}

/// Returns the access key in the file of credentials, whose lines are named like the variables.
fn keys_of(profile: &Profile) -> Result<Option<Source>, ConfigError> {
    let credential = credential_of(CREDENTIAL_VARIABLES.map(|key| profile.in_credentials(key)))?;
    Ok(credential.map(|credential| Source::Keys(credential, profile.credentials.clone())))
}

/// Returns the profile's access key from either file. A broken key is an error in the file of
/// credentials, but counts as missing in the file of configs. `None` lets the search go on.
fn of_profile(profile: &Profile) -> Result<Option<Source>, ConfigError> {
    if let Some(key) = profile.unusable_key() {
        return Err(ConfigError::rule(format!(
            "kavka cannot use the {key} of the AWS profile {:?}, and would act as another identity in the \
             remote store. Give the node an access key or a web identity, or set AWS_CONFIG_FILE and \
             AWS_SHARED_CREDENTIALS_FILE to files without that line.",
            profile.name
        )));
    }
    if let Some(source) = keys_of(profile)? {
        return Ok(Some(source));
    }
    if let Ok(Some(credential)) = credential_of(CREDENTIAL_VARIABLES.map(|key| profile.in_config(key))) {
        return Ok(Some(Source::Keys(credential, profile.config.clone())));
    }
    // The profile of the variable must have keys, so that the node never acts as someone else.
    if profile.is_named_by_variable {
        return Err(ConfigError::rule("The profile of AWS_PROFILE has no access key."));
    }
    if profile.name != "default" {
        warn!("The remote store does not use -Daws.profile, because that profile has no access key.");
    }
    Ok(None)
}
