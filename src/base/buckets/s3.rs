//! Builds the client of S3 from a `Recipe`, which holds the environment and the settings. The settings are
//! named as in Aiven's plug-in for tiered storage.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum};
use object_store::{Attribute, Attributes, ClientConfigKey};

use super::address::Address;
use super::clients::{Client, Recipe, flag_of, header_text, retries, unusable};
use super::connector::Connector;
use super::s3_identity;
use kavka_config::ConfigError;
use kavka_security::aws::Source;
use kavka_security::aws::environment::{domain_of, token_endpoint, wants_dual_stack, wants_fips};
use kavka_telemetry::warn;

const REGION: &str = "storage.s3.region";
const ASSUMED_REGION: &str = "us-east-1";

pub(super) fn build(recipe: &Recipe) -> Result<Client, ConfigError> {
    let credential_source = s3_identity::source_of(recipe)?;
    let region = region_of(recipe)?;
    let keys = &recipe.settings.keys;
    let endpoint = setting_or_variable(
        recipe,
        "storage.s3.endpoint.url",
        &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"],
    );
    let mut builder = AmazonS3Builder::new().with_config(Key::StsEndpoint, token_endpoint(recipe, region));
    for (name, key, text) in recipe.variables::<Key>("AWS_") {
        // `Styles` sets the endpoint of S3, so of the endpoints only that of the token service is passed on.
        let is_for_s3_endpoint = name.starts_with("AWS_ENDPOINT") && name != "AWS_ENDPOINT_URL_STS";
        // `admits` refuses the variables that would make `object_store` choose other credentials.
        if s3_identity::admits(credential_source.as_ref(), name) && !is_for_s3_endpoint {
            builder = builder.with_config(key, text);
        }
    }
    for (key, text) in recipe.http_options(endpoint)? {
        builder = builder.with_config(Key::Client(key), text);
    }
    // Bulk deletes are off, because not every store that speaks S3 has them. That costs little, since a
    // segment has only three objects.
    builder = builder
        .with_region(region)
        .with_bucket_name(&recipe.bucket)
        .with_http_connector(Connector::new(recipe, endpoint))
        .with_retry(retries())
        .with_disable_bulk_delete(true);
    if keys.flag("storage.aws.certificate.check.enabled")? == Some(false) {
        builder = builder.with_config(Key::Client(ClientConfigKey::AllowInvalidCertificates), "true");
    }
    let wants_checksums = keys.flag("storage.aws.checksum.check.enabled")?;
    let has_checksums = wants_checksums.unwrap_or(recipe.needs_checksums.load(Ordering::Relaxed));
    if has_checksums {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    let mut attributes = Attributes::new();
    if let Some(class) = keys.text("storage.s3.storage.class") {
        attributes.insert(Attribute::StorageClass, header_text(class)?.into());
    }
    let (mut secrets, mut credentials_file) = (recipe.secrets(), None);
    if let Some(Source::Keys(credential, file)) = &credential_source {
        secrets.add(&credential.key_id);
        secrets.add(&credential.secret);
        if let Some(token) = &credential.token {
            secrets.add(token);
        }
        credentials_file = file.clone();
    }
    let styles = Styles::of(recipe, region, endpoint)?;
    let address = styles.address(
        &recipe.bucket,
        s3_identity::apply(credential_source, recipe, builder),
    );
    Ok(Client {
        address: address.map_err(|error| unusable(&secrets, &error))?,
        attributes,
        secrets,
        credentials_file,
        needs_checksums: (wants_checksums.is_none() && !has_checksums)
            .then(|| recipe.needs_checksums.clone()),
    })
}

fn setting_or_variable<'a>(recipe: &'a Recipe, key: &str, variables: &[&str]) -> Option<&'a str> {
    let of_variables = || variables.iter().find_map(|name| recipe.variable(name));
    recipe.settings.keys.text(key).or_else(of_variables)
}

fn region_of(recipe: &Recipe) -> Result<&str, ConfigError> {
    let Some(region) = setting_or_variable(recipe, REGION, &["AWS_REGION", "AWS_DEFAULT_REGION"]) else {
        warn!(
            "The remote store has no region, so {ASSUMED_REGION} is assumed. A bucket in another region needs \
             AWS_REGION."
        );
        return Ok(ASSUMED_REGION);
    };
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_".contains(letter);
    if !region.chars().all(is_allowed) {
        let keys = &recipe.settings.keys;
        return Err(keys.invalid(REGION, "A region has only letters, digits and hyphens"));
    }
    Ok(region)
}

fn amazon_endpoint(recipe: &Recipe, region: &str) -> String {
    let service = if wants_fips(recipe) { "s3-fips" } else { "s3" };
    let stack = if wants_dual_stack(recipe) {
        ".dualstack"
    } else {
        ""
    };
    let domain = domain_of(region).unwrap_or("amazonaws.com");
    format!("https://{service}{stack}.{region}.{domain}")
}

/// The styles of address that the settings allow (see `address`).
struct Styles {
    /// With `None`, `object_store` knows the endpoint.
    endpoint: Option<String>,
    has_path_style: bool,
    /// The host style is tried if the endpoint refuses the path style.
    may_fall_back: bool,
}

impl Styles {
    fn of(recipe: &Recipe, region: &str, own_endpoint: Option<&str>) -> Result<Self, ConfigError> {
        let wants_path_style = recipe
            .settings
            .keys
            .flag("storage.s3.path.style.access.enabled")?;
        let host = own_endpoint.and_then(|endpoint| Some(endpoint.split_once("://")?.1));
        let name = host
            .and_then(|host| host.split([':', '/']).next())
            .unwrap_or_default();
        let is_ip_address = name.starts_with('[') || name.parse::<Ipv4Addr>().is_ok();
        // With the bucket `kafka` in front, the host `storage` would become a name on the internet.
        let has_domain = !is_ip_address && name.trim_end_matches('.').contains('.');
        let is_express = recipe.variable("AWS_S3_EXPRESS").and_then(flag_of) == Some(true);
        let endpoint = match own_endpoint {
            Some(endpoint) => Some(endpoint.trim_end_matches('/').to_owned()),
            None if is_express && wants_fips(recipe) => {
                return Err(ConfigError::rule(
                    "With AWS_USE_FIPS_ENDPOINT, S3 Express needs its endpoint in AWS_ENDPOINT_URL_S3.",
                ));
            }
            // S3 Express has endpoints of its own.
            None if is_express => None,
            None => Some(amazon_endpoint(recipe, region)),
        };
        // In the host style, Amazon's certificate does not cover a bucket whose name has a dot.
        let is_path_style_default = own_endpoint.is_some() || recipe.bucket.contains('.');
        Ok(Self {
            endpoint,
            has_path_style: wants_path_style.unwrap_or(is_path_style_default) || is_ip_address,
            may_fall_back: wants_path_style.is_none() && has_domain,
        })
    }

    fn address(&self, bucket: &str, builder: AmazonS3Builder) -> object_store::Result<Address> {
        let builder = builder.with_virtual_hosted_style_request(!self.has_path_style);
        let Some(endpoint) = &self.endpoint else {
            return Ok(Address::Fixed(Arc::new(builder.build()?)));
        };
        let with_bucket = endpoint.replacen("://", &format!("://{bucket}."), 1);
        let first = if self.has_path_style {
            endpoint
        } else {
            &with_bucket
        };
        let store = builder.clone().with_endpoint(first).build()?;
        // Host names ignore case, so in the host style a name with capital letters would mean another bucket.
        let fits_host = !bucket.contains(char::is_uppercase) && reqwest::Url::parse(&with_bucket).is_ok();
        if !self.may_fall_back || !fits_host {
            return Ok(Address::Fixed(Arc::new(store)));
        }
        // An open address has a client for each style, and finds out which one the store understands.
        let by_host = builder
            .with_credentials(store.credentials().clone())
            .with_virtual_hosted_style_request(true)
            .with_endpoint(with_bucket);
        Ok(Address::open(bucket, Arc::new(store), Arc::new(by_host.build()?)))
    }
}
