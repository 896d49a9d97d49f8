//! Judges the `server.config` of one of Strimzi's pods away from the pod, where its volumes, Secrets and
//! variables cannot be seen.

use std::collections::BTreeMap;
use std::path::Path;

use super::report::{Report, Subject};
use super::settings::report_plug_in;
use kavka_config::providers::{self, ConfigProviders};
use kavka_config::{ConfigError, KafkaConfig, ListenerSettings, describe, secrets, support, value};
use kavka_security::sasl::oauthbearer;
use kavka_security::{pattern_warnings, tls};

/// This text takes the place of each variable, such as `${provider:path:key}`.
const STAND_IN: &str = "unseen";
const CHANGE_RESOURCE: &str = "Change this in the Kafka resource.";

/// True if the file has Strimzi's provider of Secrets, and none of its log directories is here.
pub(super) fn is_elsewhere(file: &BTreeMap<String, String>) -> bool {
    let dirs = file.get("log.dirs").map(|text| value::split_list(text));
    file.values().any(|text| text.trim() == secrets::PROVIDER_CLASS)
        && dirs.is_some_and(|dirs| !dirs.iter().any(|dir| Path::new(dir).exists()))
}

/// Makes the checks that otherwise need the Secrets, and takes the variables out of `file`. Returns the keys
/// whose values are unknown for that reason.
pub(super) fn check_without_secrets(file: &mut BTreeMap<String, String>, report: &mut Report) -> Vec<String> {
    let fact =
        "This is the file of a pod. Its volumes, its Secrets and the values of its variables are not here.";
    report.unseen(Subject::Directories, fact);
    match ConfigProviders::declared_in(file) {
        Ok(providers) => {
            // A value may come from a Secret only if the node never shows it, which `check_hidden` tests.
            let keys = providers.keys_with_secrets(file);
            for error in keys.iter().filter_map(|key| secrets::check_hidden(key).err()) {
                report.obstacle(Subject::Settings, error, CHANGE_RESOURCE);
            }
        }
        Err(error) => report.obstacle(Subject::Settings, error, CHANGE_RESOURCE),
    }
    check_classes(file, report);
    remove_variables(file)
}

/// Reports the Java classes that the file names and kavka cannot load.
fn check_classes(file: &BTreeMap<String, String>, report: &mut Report) {
    for (key, text) in file {
        // The AWS SDK's providers are not reported, because kavka has stand-ins for them in `s3_identity`.
        if key.ends_with(".credentials.provider.class") && !text.trim().starts_with("software.amazon.awssdk.")
        {
            report_plug_in(key, text, "kavka cannot load this Java class", report);
        }
        if let Some(class) = foreign_sasl_class(key, text) {
            report_plug_in(key, class, "kavka cannot load this SASL class", report);
        }
    }
}

/// Removes `config.providers` and the settings that use variables of those providers. Returns their keys.
///
/// Secrets and `advertised.listeners` stay, with `STAND_IN` for each variable. Other settings may need a
/// number, so their defaults are the better stand-ins.
fn remove_variables(file: &mut BTreeMap<String, String>) -> Vec<String> {
    let provider_names = Vec::from_iter(providers::names(file));
    file.remove(providers::KEY);
    let mut unseen = Vec::new();
    for (key, text) in std::mem::take(file) {
        let stand_in = |provider: &str, _path: &str, _key: &str| {
            let is_declared = provider_names.iter().any(|name| name == provider);
            Ok(is_declared.then(|| STAND_IN.to_owned()))
        };
        match providers::replace_variables(&text, stand_in) {
            Ok(replaced) if replaced != text => {
                if describe::is_sensitive(&key) || key == "advertised.listeners" {
                    file.insert(key.clone(), replaced);
                }
                unseen.push(key);
            }
            _ => {
                file.insert(key, text);
            }
        }
    }
    unseen.push(providers::KEY.to_owned());
    unseen
}

/// Checks those settings of TLS and OAuth that need neither a key nor the network.
pub(super) fn check_listeners(config: &KafkaConfig, report: &mut Report) {
    if let Err(error) = pattern_warnings::refuse_possessive(config) {
        report_failed_start(&error, report);
    }
    for listener in config.listeners.iter() {
        let (name, protocol) = (&listener.listener_name, listener.security_protocol);
        let settings = ListenerSettings::new(config, name);
        if protocol.uses_tls() {
            match tls::lacking_suites(&settings) {
                Ok(Some(suites)) => {
                    let fact = format!("On the listener {name}, {suites}.");
                    report.obstacle(Subject::Tls, fact, "Make sure that no client depends on this.");
                }
                Ok(None) => {}
                Err(error) => report_failed_start(&error, report),
            }
        }
        if protocol.uses_sasl() {
            match oauthbearer::check_claim_rules(&settings, STAND_IN) {
                Ok(true) => {}
                Ok(false) => {
                    let fact = format!(
                        "The check cannot read all oauth.* options of the listener {name}, and one of them may \
                         stop the start. Run it on a copy of the file that has their values."
                    );
                    report.unseen(Subject::Security, fact);
                }
                Err(error) => report_failed_start(&error, report),
            }
        }
    }
}

fn report_failed_start(error: &ConfigError, report: &mut Report) {
    let fact = format!("kavka would not start: {error}");
    report.obstacle(Subject::Security, fact, CHANGE_RESOURCE);
}

/// Returns the class that a SASL setting names, unless kavka stands in for it.
/// A JAAS text begins with the class of its login module. Only that word is returned, because the rest may
/// hold a password.
fn foreign_sasl_class<'a>(key: &str, text: &'a str) -> Option<&'a str> {
    let name = support::base_key(key)?.name;
    let names_class = name.starts_with("sasl.") && (name.ends_with(".class") || name == "sasl.jaas.config");
    if !names_class {
        return None;
    }
    let class = text.split_whitespace().next()?;
    let is_class = class
        .chars()
        .all(|letter| letter.is_alphanumeric() || "._".contains(letter));
    let is_built_in = class.starts_with("org.apache.kafka.") || class.ends_with(".Krb5LoginModule");
    let is_of_other_mechanism = [".plain.sasl.", ".scram-sha-", ".gssapi.sasl."]
        .iter()
        .any(|part| key.contains(part));
    let is_strimzis = oauthbearer::serves_strimzi_class(name, class) && !is_of_other_mechanism;
    (is_class && !is_built_in && !is_strimzis).then_some(class)
}
