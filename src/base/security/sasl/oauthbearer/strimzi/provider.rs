//! How the identity provider is reached according to Strimzi's options: the trust, and the credentials.

use std::path::PathBuf;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE;

use super::options::StrimziOptions;
use crate::https_client;
use crate::sasl::oauthbearer::endpoint::{
    ALLOWED_FILES, ALLOWED_URLS, HttpEndpoint, ProviderError, http_uri, read_file,
};
use kavka_config::ConfigError;

/// `name` is the option that holds the address.
pub(super) fn endpoint(options: &StrimziOptions, name: &str) -> Result<HttpEndpoint, ConfigError> {
    let uri = http_uri(&options.allowed(name, ALLOWED_URLS)?)
        .ok_or_else(|| options.error(name, "must be a URL that begins with https:// or http://"))?;
    let timeout = |name: &str| {
        let seconds = options.number(name, 0)?;
        Ok::<_, ConfigError>(Duration::from_secs(if seconds > 0 { seconds as u64 } else { 60 }))
    };
    let timeouts = (
        timeout("connect.timeout.seconds")?,
        timeout("read.timeout.seconds")?,
    );
    let accept = match options.flag("include.accept.header", true)? {
        true => "application/json",
        false => "*/*",
    };
    let keys = ssl_keys(options)?;
    let pairs = Vec::from_iter(keys.iter().map(|(key, value)| (*key, value.as_str())));
    HttpEndpoint::new(uri, timeouts, accept, |config, is_https| {
        https_client::agent(config, is_https.then_some(&pairs[..]))
            .map_err(|error| options.error("ssl.*", &format!("is invalid: {error}")))
    })
}

/// Returns the options of TLS that take effect, which have the names of Kafka's keys.
pub(super) fn ssl_keys(options: &StrimziOptions) -> Result<Vec<(&'static str, String)>, ConfigError> {
    const TYPE: &str = "ssl.truststore.type";
    const LOCATION: &str = "ssl.truststore.location";
    const CERTIFICATES: &str = "ssl.truststore.certificates";
    const HOST_CHECK: &str = "ssl.endpoint.identification.algorithm";
    let is_pem = options
        .text(TYPE)
        .is_some_and(|text| text.eq_ignore_ascii_case("PEM"));
    let mut names = match (is_pem, options.has(LOCATION)) {
        (true, _) if options.has(CERTIFICATES) => vec![TYPE, CERTIFICATES],
        (true, true) => vec![TYPE, LOCATION],
        (false, true) => vec![TYPE, LOCATION, "ssl.truststore.password"],
        (_, false) => Vec::new(),
    };
    if options.text(HOST_CHECK).is_some_and(|text| text.is_empty()) {
        names.push(HOST_CHECK);
    }
    let mut keys = Vec::new();
    for name in names.into_iter().filter(|name| options.has(name)) {
        let value = options.required(name)?;
        // A request must not choose whom the node trusts with its credentials.
        match name {
            LOCATION => drop(options.allowed(name, ALLOWED_FILES)?),
            CERTIFICATES | HOST_CHECK => options.refuse_from_request(name)?,
            TYPE if !["PEM", "PKCS12", "JKS"].contains(&&*value.to_uppercase()) => {
                return Err(options.error(name, "must be PEM, PKCS12 or JKS"));
            }
            _ => {}
        }
        keys.push((name, value));
    }
    Ok(keys)
}

/// The library uses the alphabet for URLs here, so that is what the provider has accepted so far.
pub(super) fn basic_credentials(id: &str, secret: &str) -> String {
    URL_SAFE.encode(format!("{id}:{secret}"))
}

/// A token or an assertion.
pub(crate) enum GivenSecret {
    Text(String),
    /// Another program keeps the file current, so each use reads it.
    File(PathBuf),
}

impl GivenSecret {
    /// The option `<name>.location` wins over `name`.
    pub(super) fn find(options: &StrimziOptions, name: &str) -> Result<Option<Self>, ConfigError> {
        let location = format!("{name}.location");
        if !options.has(&location) {
            return Ok(options.text(name).map(Self::Text));
        }
        let file = Self::File(options.allowed(&location, ALLOWED_FILES)?.into());
        file.read()
            .map_err(|error| options.error(&location, &format!("is invalid: {error}")))?;
        Ok(Some(file))
    }

    pub(super) fn read(&self) -> Result<String, ProviderError> {
        match self {
            Self::Text(text) => Ok(text.clone()),
            Self::File(path) => read_file(path),
        }
    }
}
