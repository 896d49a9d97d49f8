//! Reads what a client of the metrics port needs: a login, TLS and a certificate.
//!
//! kavka stands in for the Prometheus JMX agent, so these come from the section `httpServer` of that agent's
//! YAML file. Any setting that is not known here is an error, because it may be meant to keep somebody out.

use std::collections::BTreeMap;

use super::AgentError;
use super::file::Setting;
use super::login::Login;
use crate::security::tls::HttpsServerTls;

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
        // kavka has its own bounds on threads and time.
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
        let login = || Login::read(&authentication.get("basic"), variables);
        Ok(Self {
            metrics_path,
            login: authentication.is_named().then(login).transpose()?,
            tls: ssl
                .is_named()
                .then(|| read_tls(&ssl, variables, properties))
                .transpose()?,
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

/// Translates the settings into those of a listener.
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
        if !is_used {
            continue;
        }
        // Each row has the key in the file, the end of the system property that replaces a missing key, and
        // the end of the listener's key.
        for (key, property, listener_key) in [
            ("filename", "", "location"),
            ("type", "Type", "type"),
            ("password", "Password", "password"),
        ] {
            let (setting, property) = (store.get(key), format!("javax.net.ssl.{name}{property}"));
            let text = match setting
                .text()?
                .map(str::to_owned)
                .or_else(|| properties(&property))
            {
                Some(text) if key == "password" => resolve(&setting, &text, variables)?,
                Some(text) => text,
                // Without a trust store, a certificate from any public authority would do.
                None if key == "filename" => {
                    return Err(setting.error(&format!("and -D{property} are missing")));
                }
                None => continue,
            };
            listener.insert(format!("ssl.{}.{listener_key}", name.to_lowercase()), text);
        }
    }
    for (key, listener_key) in [
        ("protocols", "ssl.enabled.protocols"),
        ("ciphers", "ssl.cipher.suites"),
    ] {
        listener.extend(
            ssl.get(key)
                .text()?
                .map(|list| (listener_key.to_owned(), list.to_owned())),
        );
    }
    let alias = ssl.get("certificate").get("alias").scalar()?;
    Ok(HttpsServerTls::new(&listener, alias)?)
}
