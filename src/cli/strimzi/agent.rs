//! Stands in for Strimzi's agent. Its ports open before the node starts.
//!
//! The operator asks for the broker's state when a pod does not become ready, and restarts the pod unless it
//! is recovering its logs. The readiness probe asks on loopback, and needs no certificate.

use std::path::Path;
use std::sync::Arc;

use axum::Router;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use serde_json::json;
use tokio::runtime::Handle;

use crate::CliError;
use crate::docker::Settings;
use kavka_config::{properties, secrets};
use kavka_http::HttpServer;
use kavka_metadata::lifecycle::broker_lifecycle::BrokerState;
use kavka_security::tls::HttpsServerTls;
use kavka_server::NodeProgress;

pub(super) struct AgentPorts<'a> {
    /// The address at which the operator asks.
    pub(super) operator: &'a str,
    /// The address at which the readiness probe asks.
    pub(super) probe: &'a str,
    /// Only the operator's port uses TLS.
    pub(super) tls: Option<HttpsServerTls>,
}

impl AgentPorts<'_> {
    pub(super) fn serve(
        self,
        is_broker: bool,
        progress: &Arc<NodeProgress>,
        runtime: &Handle,
    ) -> Result<[HttpServer; 2], CliError> {
        let open = |address: &str, tls, routes| {
            let server =
                kavka_http::bind(address).and_then(|port| HttpServer::start(port, tls, routes, runtime));
            server.map_err(|error| {
                CliError(format!(
                    "Cannot open the port {address} of Strimzi's agent: {error}"
                ))
            })
        };
        let (of_state, of_probe) = (progress.clone(), progress.clone());
        let state = move || async move {
            match is_broker {
                true => broker_state(&of_state),
                false => (StatusCode::NOT_FOUND, "This node is no broker.\n").into_response(),
            }
        };
        let readiness = move || async move {
            match of_probe.has_started() {
                true => StatusCode::NO_CONTENT,
                false => StatusCode::SERVICE_UNAVAILABLE,
            }
        };
        Ok([
            open(
                self.operator,
                self.tls,
                Router::new().route("/v1/broker-state/", get(state)),
            )?,
            open(
                self.probe,
                None,
                Router::new().route("/v1/ready/", get(readiness)),
            )?,
        ])
    }
}

/// The answer must have just these fields, because the operator refuses one with any other.
fn broker_state(progress: &NodeProgress) -> Response {
    let answer = match progress.recovery() {
        Some(recovery) => json!({
            "brokerState": BrokerState::Recovery as u8,
            "recoveryState": {
                "remainingLogsToRecover": recovery.logs.count(),
                "remainingSegmentsToRecover": recovery.segments.count(),
            },
        }),
        None => json!({ "brokerState": progress.broker_state() as u8 }),
    };
    (
        [(header::CONTENT_TYPE, "application/json; charset=UTF-8")],
        answer.to_string(),
    )
        .into_response()
}

/// Reads the node's certificate and the cluster's CA from their Secrets.
pub(super) fn tls_of_pod(folder: &Path, variables: &Settings) -> Result<Option<HttpsServerTls>, CliError> {
    let path = folder.join("agent.config");
    let agent_config = match path.exists() {
        true => Some(properties::read(&path)?),
        false => None,
    };
    let Some(keys) = ssl_keys(agent_config, variables)? else {
        return Ok(None);
    };
    let tls = HttpsServerTls::new(&keys, None)
        .map_err(|error| CliError(format!("Strimzi's agent cannot start. {error}")))?;
    Ok(Some(tls))
}

/// The `ssl.*` keys of the operator's port, or `None` if it has no TLS. They refer to two Secrets: the node's
/// `own` certificate, and the `trusted` CA.
///
/// Up to Strimzi 1.2, the names of the Secrets follow from those of the pod and the cluster. Later versions
/// name them in `agent.config`, and leave out the trusted one, or both, if the cluster's nodes do without.
fn ssl_keys(agent_config: Option<Settings>, variables: &Settings) -> Result<Option<Settings>, CliError> {
    let variable = |name: &str| match variables.get(name) {
        Some(text) => Ok(text.clone()),
        None => refuse!("{name} is not set, so this is no pod of Strimzi 1.0 or later."),
    };
    let (namespace, own, trusted) = match agent_config {
        Some(mut file) => (
            file.remove("namespace"),
            file.remove("sslKeyStoreSecretName"),
            file.remove("sslTrustStoreSecretName"),
        ),
        None => (
            None,
            Some(variable("HOSTNAME")?),
            Some(variable("KAFKA_CLUSTER_NAME")? + "-cluster-ca-cert"),
        ),
    };
    let Some(own) = own else { return Ok(None) };
    let prefix = namespace.map(|namespace| namespace + "/").unwrap_or_default();
    // The config provider `secrets` resolves such a reference.
    let from = |secret: &str, key: &str| format!("${{secrets:{prefix}{secret}:{key}}}");
    let mut keys = vec![
        ("config.providers", "secrets".to_owned()),
        (
            "config.providers.secrets.class",
            secrets::PROVIDER_CLASS.to_owned(),
        ),
        ("ssl.keystore.type", "PEM".to_owned()),
        ("ssl.keystore.key", from(&own, &format!("{own}.key"))),
        (
            "ssl.keystore.certificate.chain",
            from(&own, &format!("{own}.crt")),
        ),
    ];
    if let Some(trusted) = trusted {
        keys.extend([
            ("ssl.client.auth", "required".to_owned()),
            ("ssl.truststore.type", "PEM".to_owned()),
            // While the CA is replaced, the former certificate is there too, with a time in its name.
            ("ssl.truststore.certificates", from(&trusted, "*.crt")),
        ]);
    }
    Ok(Some(
        keys.into_iter()
            .map(|(key, text)| (key.to_owned(), text))
            .collect(),
    ))
}

#[cfg(test)]
mod agent_test {
    use super::*;

    #[test]
    fn only_agent_config_can_do_without_certificates() {
        let of = |file: &str| ssl_keys(Some(properties::parse(file).unwrap()), &Settings::new()).unwrap();
        let mutual = of("namespace=n\nsslKeyStoreSecretName=pod\nsslTrustStoreSecretName=ca").unwrap();
        assert_eq!(mutual["ssl.keystore.key"], "${secrets:n/pod:pod.key}");
        assert_eq!(mutual["ssl.truststore.certificates"], "${secrets:n/ca:*.crt}");
        assert_eq!(mutual["ssl.client.auth"], "required");
        assert!(
            !of("sslKeyStoreSecretName=pod")
                .unwrap()
                .contains_key("ssl.client.auth")
        );
        assert_eq!(of("namespace=n"), None);
        assert!(ssl_keys(None, &Settings::new()).is_err());
    }
}
