//! Reads what a client of the metrics port needs: a login, TLS and a certificate.
//!
//! kavka stands in for the Prometheus JMX agent, so these come from the section `httpServer` of that agent's
//! YAML file. Any setting that is not known here is an error, because it may be meant to keep somebody out.

use std::collections::BTreeMap;

use super::AgentError;
use super::file::Setting;
use super::login::Login;
use kavka_security::tls::HttpsServerTls;

/// Returns the value of a variable of the environment, or of a system property.
pub(super) type LookUp<'a> = &'a dyn Fn(&str) -> Option<String>;

pub(super) struct Access {
    pub metrics_path: String,
    pub login: Option<Login>,
    pub tls: Option<HttpsServerTls>,
}

impl Access {
    pub(super) fn read(
        root: &Setting<'_>,
        variables: LookUp<'_>,
        properties: LookUp<'_>,
    ) -> Result<Self, AgentError> {
        let server = root.get("httpServer");
        server.allow_only(&[
            "authentication",
            "ssl",
            "metrics",
            "threads",
            "maximumRequestSeconds",
        ])?;
        // `threads` and `maximumRequestSeconds` are accepted but not used, because kavka has its own bounds.
        server
            .get("threads")
            .allow_only(&["minimum", "maximum", "keepAliveTime"])?;
        server.get("metrics").allow_only(&["path"])?;
        let path = server.get("metrics").get("path");
        let metrics_path = path.text()?.unwrap_or("/metrics").trim().to_owned();
        if !metrics_path.starts_with('/') {
            return Err(path.error("must begin with /"));
        }
        let (authentication, ssl) = (server.get("authentication"), server.get("ssl"));
        authentication.allow_only(&["basic"])?;
        // A section counts even if it is empty, so that it cannot leave the port open by mistake.
        let (mut login, mut tls) = (None, None);
        if authentication.is_named() {
            login = Some(Login::read(&authentication.get("basic"), variables)?);
        }
        if ssl.is_named() {
            tls = Some(read_tls(&ssl, variables, properties)?);
        }
        Ok(Self {
            metrics_path,
            login,
            tls,
        })
    }
}

/// A text of the form `${NAME}` stands for that variable of the environment.
pub(super) fn resolve(
    setting: &Setting<'_>,
    text: &str,
    variables: LookUp<'_>,
) -> Result<String, AgentError> {
    let Some(name) = text
        .trim()
        .strip_prefix("${")
        .and_then(|rest| rest.strip_suffix('}'))
    else {
        return Ok(text.to_owned());
    };
    let value = variables(name.trim()).map(|value| value.trim().to_owned());
    let value = value.filter(|value| !value.is_empty());
    value.ok_or_else(|| setting.error("names a variable that is not set"))
}

/// Translates the settings into the `ssl.` configs of a Kafka listener.
fn read_tls(
    ssl: &Setting<'_>,
    variables: LookUp<'_>,
    properties: LookUp<'_>,
) -> Result<HttpsServerTls, AgentError> {
    ssl.allow_only(&[
        "keyStore",
        "trustStore",
        "certificate",
        "mutualTLS",
        "protocols",
        "ciphers",
    ])?;
    ssl.get("certificate").allow_only(&["alias"])?;
    let wants_certificates = ssl.get("mutualTLS").flag()?;
    let client_auth = if wants_certificates { "required" } else { "none" };
    let mut listener = BTreeMap::from([("ssl.client.auth".to_owned(), client_auth.to_owned())]);
    for (name, is_used) in [("keyStore", true), ("trustStore", wants_certificates)] {
        let store = ssl.get(name);
        store.allow_only(&["filename", "type", "password"])?;
        if is_used {
            add_store(&store, name, variables, properties, &mut listener)?;
        }
    }
    for (key, listener_key) in [
        ("protocols", "ssl.enabled.protocols"),
        ("ciphers", "ssl.cipher.suites"),
    ] {
        if let Some(list) = ssl.get(key).text()? {
            listener.insert(listener_key.to_owned(), list.to_owned());
        }
    }
    let alias = ssl.get("certificate").get("alias").scalar()?;
    Ok(HttpsServerTls::new(&listener, alias)?)
}

/// Adds the configs of the store `name` to `listener`. A system property, such as
/// `javax.net.ssl.keyStoreType`, stands in for a key that the file lacks.
fn add_store(
    store: &Setting<'_>,
    name: &str,
    variables: LookUp<'_>,
    properties: LookUp<'_>,
    listener: &mut BTreeMap<String, String>,
) -> Result<(), AgentError> {
    for (key, property_suffix, listener_suffix) in [
        ("filename", "", "location"),
        ("type", "Type", "type"),
        ("password", "Password", "password"),
    ] {
        let (setting, property) = (store.get(key), format!("javax.net.ssl.{name}{property_suffix}"));
        let given = setting
            .text()?
            .map(str::to_owned)
            .or_else(|| properties(&property));
        let text = match given {
            Some(text) if key == "password" => resolve(&setting, &text, variables)?,
            Some(text) => text,
            // The file is required, because without a trust store any public authority would be trusted.
            None if key == "filename" => {
                return Err(setting.error(&format!("and -D{property} are missing")));
            }
            None => continue,
        };
        listener.insert(format!("ssl.{}.{listener_suffix}", name.to_lowercase()), text);
    }
    Ok(())
}
