//! Checks that kavka can use the node's key stores and logins, and that other nodes accept them.

use std::path::Path;

use super::report::{Report, Subject, some_of};
use super::settings::SettingsInForce;
use super::survey::TIMEOUT;
use crate::strimzi::plug_ins;
use kavka_client::{Address, Connector};
use kavka_config::KafkaConfig;
use kavka_config::listeners::resolve_advertised;
use kavka_network::host_name::canonical_host_name;
use kavka_server::security;

/// Opens the stores and logins as a start would. `in_force.config` is the file together with the dynamic
/// configs. `in_force.hidden` names the dynamic configs whose values the broker hides as possible passwords.
pub(super) fn check_stores_and_logins(file: &KafkaConfig, in_force: &SettingsInForce, report: &mut Report) {
    // The dynamic configs are applied already, so a store that cannot be opened is an error.
    let may_have_more_configs = false;
    match security::check(&in_force.config, may_have_more_configs) {
        Ok(tls) => {
            check_replaced_stores(file, &in_force.config, report);
            for listener in tls.bound_listeners() {
                // An omission is a suite, a key or an authority that Java would use and kavka leaves out.
                for omission in listener.omissions() {
                    let fact = format!("On the listener {}, {omission}.", listener.name);
                    report.obstacle(Subject::Tls, fact, "Make sure that no client depends on this.");
                }
            }
        }
        Err(error) => {
            // The error may be due to nothing but a value that the broker hides, such as a store's password.
            if let Some(hidden) = some_of(&in_force.hidden)
                && dynamic_configs_could_complete(file)
            {
                let fact = format!(
                    "kavka will know the dynamic {hidden}, but the broker hides that from this check: {error}"
                );
                let advice = "Run the check on a copy of the file that has the right values of these keys, and then accept this.";
                report.obstacle(Subject::Tls, fact, advice);
            } else {
                let advice = "Run the check as the node's user, with the node's environment and with --bootstrap-server.";
                report.obstacle(
                    Subject::Security,
                    format!("kavka would not start: {error}"),
                    plug_ins::advice_for(&error.to_string())
                        .as_deref()
                        .unwrap_or(advice),
                );
            }
        }
    }
}

/// True if the file passes the check when unusable stores of a broker's listeners are overlooked. Dynamic
/// configs can replace those stores.
fn dynamic_configs_could_complete(file: &KafkaConfig) -> bool {
    let may_have_more_configs = true;
    security::check(file, may_have_more_configs).is_ok()
}

/// Notes the stores that the file names but that are gone, after dynamic configs have replaced them. A return
/// to Apache Kafka may need them, because it opens the file's stores before it knows the dynamic configs.
fn check_replaced_stores(file: &KafkaConfig, in_force: &KafkaConfig, report: &mut Report) {
    let is_store = |key: &String| key.ends_with("store.location");
    let paths = file
        .file_properties()
        .iter()
        .filter(|(key, _)| is_store(key))
        .map(|(_, path)| path.trim());
    if in_force.dynamic_broker().keys().any(is_store)
        && let Some(paths) = some_of(paths.filter(|path| !Path::new(path).exists()))
    {
        let fact =
            format!("The file names {paths}, which is gone. Apache Kafka may need it on the way back.");
        report.note(Subject::Security, fact);
    }
}

/// Connects to the controllers with the node's own certificate and login. If the node is a running broker,
/// the check also connects to the node itself, in place of the other brokers. That shows whether kavka
/// accepts the node's certificate for the advertised host.
pub(super) async fn check_peers(config: &KafkaConfig, is_running_broker: bool, report: &mut Report) {
    let controllers = security::controller_addresses(config);
    check_listener(config, config.controller_listener_name(), controllers, report).await;

    if let Some(own) = own_address(config)
        && is_running_broker
    {
        check_listener(config, &config.inter_broker_listener_name, vec![own], report).await;
    }
}

/// Where other brokers reach this one.
pub(super) fn own_address(config: &KafkaConfig) -> Option<Address> {
    let mut advertised = config.advertised_broker_listeners.iter();
    let own =
        advertised.find(|each| each.listener_name == config.inter_broker_listener_name && each.port != 0)?;
    // This only fills in an empty host. The port is not 0, so no bound port has to replace it.
    let resolved = resolve_advertised(std::slice::from_ref(own), |_| None, &canonical_host_name());
    resolved
        .into_iter()
        .next()
        .map(|own| Address::new(own.host, own.port))
}

async fn check_listener(config: &KafkaConfig, name: &str, addresses: Vec<Address>, report: &mut Report) {
    // The connection times out before the request does, so that the error names the address.
    let Ok(connector) = security::own_connector(config, name, Connector::new("kavka-check", TIMEOUT / 2))
    else {
        return report.unseen(
            Subject::Peers,
            format!("The check has no credentials for the listener {name}."),
        );
    };
    // The check of replication judges whether the quorum can do without the nodes that are down.
    let failures = security::failures_to_connect(&connector, &addresses, TIMEOUT).await;
    match some_of(failures) {
        None => report.ok(
            Subject::Peers,
            format!("kavka can connect to the listener {name} as this node."),
        ),
        Some(failures) => report.obstacle(
            Subject::Peers,
            format!("kavka cannot connect to the listener {name} as this node: {failures}."),
            "Correct the address, the certificate or the login.",
        ),
    }
}
