//! Builds the client of S3 from a `Recipe`: the keys of Aiven's plug-in, and the environment.
//!
//! Credentials come from the plug-in's keys or its file. Otherwise they come from the first of these that
//! is there: the variables, a web identity, a profile's keys, the container, and the instance.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential, Checksum};
use object_store::{Attribute, Attributes, ClientConfigKey, StaticCredentialProvider};

use super::clients::{Client, CredentialsFile, Recipe, header_text, retries, unusable};
use crate::config::{ConfigError, properties};

const PROVIDER_CLASS: &str = "storage.aws.credentials.provider.class";
const CREDENTIAL_KEYS: [&str; 3] = ["aws.access.key.id", "aws.secret.access.key", "aws.session.token"];
const CREDENTIAL_VARIABLES: [&str; 3] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];
const WEB_IDENTITY: &str = "AWS_WEB_IDENTITY_TOKEN_FILE";
const CONTAINER: &str = "AWS_CONTAINER_";

enum Source {
    Keys(AwsCredential, Option<CredentialsFile>),
    WebIdentity,
    Container,
    Instance,
    Anonymous,
}

pub(super) fn build(recipe: &Recipe) -> Result<Client, ConfigError> {
    let (keys, source) = (&recipe.settings.keys, source_of(recipe)?);
    let mut builder = AmazonS3Builder::new();
    for (name, key, text) in recipe.variables::<Key>("AWS_") {
        let is_of_other_source = CREDENTIAL_VARIABLES.contains(&name)
            || (name == WEB_IDENTITY && !matches!(source, Source::WebIdentity))
            || (name.starts_with(CONTAINER) && !matches!(source, Source::Container));
        // `with_address` chooses the endpoint of S3 itself, so only that of the token service is passed on.
        if !is_of_other_source && !name.starts_with("AWS_ENDPOINT") || name == "AWS_ENDPOINT_URL_STS" {
            builder = builder.with_config(key, text);
        }
    }
    // Not every store that speaks S3 can delete several objects at once, and a segment has only three.
    builder = with_address(recipe, builder)?
        .with_retry(retries())
        .with_disable_bulk_delete(true);
    if keys.flag("storage.aws.certificate.check.enabled")? == Some(false) {
        builder = builder.with_config(Key::Client(ClientConfigKey::AllowInvalidCertificates), "true");
    }
    if keys.flag("storage.aws.checksum.check.enabled")? == Some(true) {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    let mut attributes = Attributes::new();
    if let Some(class) = keys.text("storage.s3.storage.class") {
        attributes.insert(Attribute::StorageClass, header_text(class)?.into());
    }
    let (mut secrets, mut credentials_file) = (recipe.secrets(), None);
    match source {
        Source::Keys(credential, file) => {
            [&credential.key_id, &credential.secret_key]
                .into_iter()
                .chain(&credential.token)
                .for_each(|it| secrets.add(it));
            builder = builder.with_credentials(Arc::new(StaticCredentialProvider::new(credential)));
            credentials_file = file;
        }
        Source::Anonymous => builder = builder.with_skip_signature(true),
        Source::WebIdentity | Source::Container | Source::Instance => {}
    }
    let store = Arc::new(builder.build().map_err(|error| unusable(&secrets, &error))?);
    Ok(Client {
        store,
        attributes,
        secrets,
        credentials_file,
    })
}

fn with_address(recipe: &Recipe, mut builder: AmazonS3Builder) -> Result<AmazonS3Builder, ConfigError> {
    let (keys, bucket) = (&recipe.settings.keys, &recipe.bucket);
    let first_of = |key, variables: &[&str]| {
        keys.text(key)
            .or_else(|| variables.iter().find_map(|name| recipe.variable(name)))
    };
    if let Some(region) = first_of("storage.s3.region", &["AWS_REGION", "AWS_DEFAULT_REGION"]) {
        if !region
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || "-_".contains(letter))
        {
            return Err(keys.invalid(
                "storage.s3.region",
                "A region has only letters, digits and hyphens",
            ));
        }
        builder = builder.with_region(region);
    }
    let endpoint = first_of(
        "storage.s3.endpoint.url",
        &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"],
    );
    for (key, text) in recipe.http_options(endpoint)? {
        builder = builder.with_config(Key::Client(key), text);
    }
    // In the path style, the bucket follows the host and is not put in front of it. An IP address needs that
    // style. It is the default for an own endpoint, and for a bucket with a dot, which Amazon's certificate
    // does not cover.
    let host = endpoint
        .and_then(|endpoint| endpoint.split_once("://"))
        .map(|(_, host)| host);
    let is_address = host.is_some_and(|host| {
        host.starts_with('[')
            || host
                .split([':', '/'])
                .next()
                .is_some_and(|it| it.parse::<std::net::Ipv4Addr>().is_ok())
    });
    let by_default = endpoint.is_some() || bucket.contains('.');
    let has_path_style = keys
        .flag("storage.s3.path.style.access.enabled")?
        .unwrap_or(by_default)
        || is_address;
    builder = match endpoint.map(|endpoint| endpoint.trim_end_matches('/')) {
        Some(endpoint) if has_path_style => builder.with_endpoint(endpoint),
        Some(endpoint) => builder.with_endpoint(endpoint.replacen("://", &format!("://{bucket}."), 1)),
        None => builder,
    };
    Ok(builder
        .with_bucket_name(bucket)
        .with_virtual_hosted_style_request(!has_path_style))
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

fn source_of(recipe: &Recipe) -> Result<Source, ConfigError> {
    let keys = &recipe.settings.keys;
    if let Some(path) = keys.text("storage.aws.credentials.file") {
        return of_credentials_file(path.as_ref());
    }
    if let Some(credential) = credential_of(CREDENTIAL_KEYS.map(|key| keys.text(&format!("storage.{key}"))))?
    {
        return Ok(Source::Keys(credential, None));
    }
    let has = |name: &str| recipe.variable(name).is_some();
    let variables = || {
        let credential = credential_of(CREDENTIAL_VARIABLES.map(|name| recipe.variable(name)))?;
        Ok::<_, ConfigError>(credential.map(|credential| Source::Keys(credential, None)))
    };
    let web_identity = (has(WEB_IDENTITY) && has("AWS_ROLE_ARN")).then_some(Source::WebIdentity);
    let has_container = has("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")
        || (has("AWS_CONTAINER_CREDENTIALS_FULL_URI") && has("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"));
    let container = has_container.then_some(Source::Container);
    let class = keys
        .text(PROVIDER_CLASS)
        .map(|class| class.strip_prefix("software.amazon.awssdk.auth.credentials."));
    // `None` means that no class is set, and `Some(None)` that it is not one of Amazon's.
    let found = match class {
        None | Some(Some("DefaultCredentialsProvider")) => match variables()?.or(web_identity) {
            None => of_profile(recipe)?.or(container).or(Some(Source::Instance)),
            found => found,
        },
        Some(Some("EnvironmentVariableCredentialsProvider")) => variables()?,
        Some(Some("WebIdentityTokenFileCredentialsProvider")) => web_identity,
        Some(Some("ProfileCredentialsProvider")) => of_profile(recipe)?,
        Some(Some("ContainerCredentialsProvider")) => container,
        Some(Some("InstanceProfileCredentialsProvider")) => Some(Source::Instance),
        Some(Some("AnonymousCredentialsProvider")) => Some(Source::Anonymous),
        Some(_) => return Err(keys.invalid(PROVIDER_CLASS, "kavka cannot load this Java class")),
    };
    found.ok_or_else(|| keys.invalid(PROVIDER_CLASS, "The environment has no credentials of this kind"))
}

fn of_credentials_file(path: &Path) -> Result<Source, ConfigError> {
    let file = CredentialsFile::read(path)?;
    // The client is built again when the file differs from `file`. That was read first, so a change between
    // the two reads is not missed.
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

/// A profile that is named must have keys, so that the node never acts as someone else in its place.
fn of_profile(recipe: &Recipe) -> Result<Option<Source>, ConfigError> {
    let in_home = recipe
        .variable("HOME")
        .map(|home| Path::new(home).join(".aws/credentials"));
    let path = recipe
        .variable("AWS_SHARED_CREDENTIALS_FILE")
        .map(PathBuf::from)
        .or(in_home);
    let file = path.and_then(|path| CredentialsFile::read(&path).ok());
    let named = recipe.variable("AWS_PROFILE");
    let heading = format!("[{}]", named.unwrap_or("default"));
    let value = |name: &str| {
        let lines = file
            .as_ref()?
            .text
            .lines()
            .map(str::trim)
            .skip_while(|line| *line != heading)
            .skip(1);
        let mut pairs = lines
            .take_while(|line| !line.starts_with('['))
            .filter_map(|line| line.split_once('='));
        pairs
            .find(|(key, _)| key.trim().eq_ignore_ascii_case(name))
            .map(|(_, text)| text)
    };
    match credential_of(CREDENTIAL_VARIABLES.map(value))? {
        None if named.is_some() => Err(ConfigError::rule(
            "The profile of AWS_PROFILE has no access key, and kavka cannot use its roles or single sign-on.",
        )),
        credential => Ok(credential.map(|credential| Source::Keys(credential, file))),
    }
}
