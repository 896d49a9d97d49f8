//! The trust and the proxy with which a node reaches an identity provider.

use std::collections::BTreeMap;

use ureq::config::Config;
use ureq::http::Uri;
use ureq::{Agent, Proxy};

use crate::https_client;
use crate::sasl::module_options::ModuleOptions;
use kavka_config::ConfigError;
use kavka_config::java::jvm_options::system_property;
use kavka_config::java::jvm_proxy;

/// Java's default trust store, which applies if the login module names none.
const TRUST_PROPERTIES: [(&str, &str); 2] = [
    ("ssl.truststore.location", "javax.net.ssl.trustStore"),
    ("ssl.truststore.password", "javax.net.ssl.trustStorePassword"),
];

/// Without `tls_options` the agent speaks only http.
pub fn agent(config: Config, tls_options: Option<&ModuleOptions>) -> Result<Agent, ConfigError> {
    let Some(options) = tls_options else {
        return https_client::agent(config, None);
    };
    // As in Kafka, only the options of the login module count, and none of the node's own `ssl.*` keys.
    let mut keys: BTreeMap<String, String> = options.module.options.clone();
    keys.retain(|key, _| key.starts_with("ssl."));
    // Java checks the host of an https URL whatever this says.
    keys.remove("ssl.endpoint.identification.algorithm");
    if options.with_prefix("ssl.truststore.").next().is_none() {
        // `map_while` takes the password only if the location is set.
        let properties = TRUST_PROPERTIES.iter();
        keys.extend(properties.map_while(|(key, name)| Some((key.to_string(), system_property(name)?))));
    }
    let pairs: Vec<(&str, &str)> = keys
        .iter()
        .map(|(key, value)| (key.as_str(), value.as_str()))
        .collect();
    https_client::agent(config, Some(&pairs))
        .map_err(|error| options.error("ssl.*", &format!("is invalid: {error}")))
}

/// Follows Java's system properties for an https URL. Like Java, it ignores variables such as `HTTPS_PROXY`.
pub fn proxy(uri: &Uri, property: impl Fn(&str) -> Option<String>) -> Result<Option<Proxy>, ConfigError> {
    let is_exempt = jvm_proxy::is_exempt(uri.host().unwrap_or_default(), &property);
    let applies = uri.scheme_str() == Some("https") && !is_exempt;
    if !applies {
        return Ok(None);
    }
    let Some(url) = jvm_proxy::url("https", &property) else {
        return Ok(None);
    };
    Proxy::new(&url).map(Some).map_err(|_| {
        ConfigError::rule("-Dhttps.proxyHost and -Dhttps.proxyPort do not name a host and a port")
    })
}
