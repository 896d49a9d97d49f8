//! Judges the `server.config` of one of Strimzi's pods away from the pod, where its volumes, Secrets and
//! variables cannot be seen.

use std::collections::BTreeMap;
use std::path::Path;

use super::report::{Report, Subject};
use super::settings::report_plug_in;
use crate::config::providers::{self, ConfigProviders};
use crate::config::{KafkaConfig, ListenerSettings, describe, secrets, support, value};
use crate::security::sasl::oauthbearer;
use crate::security::tls;

/// It takes the place of each variable.
const STAND_IN: &str = "unseen";
const CHANGE_RESOURCE: &str = "Change this in the Kafka resource.";

/// True if the file has Strimzi's provider of Secrets, and none of its log directories is here.
pub(super) fn is_elsewhere(file: &BTreeMap<String, String>) -> bool {
    let dirs = file.get("log.dirs").map(|text| value::split_list(text));
    file.values().any(|text| text.trim() == secrets::PROVIDER_CLASS)
        && dirs.is_some_and(|dirs| !dirs.iter().any(|dir| Path::new(dir).exists()))
}

/// Makes the checks that otherwise need the Secrets, and takes the variables out of `file`. Returns the keys
/// that had some.
pub(super) fn check_without_secrets(file: &mut BTreeMap<String, String>, report: &mut Report) -> Vec<String> {
    let fact =
        "This is the file of a pod. Its volumes, its Secrets and the values of its variables are not here.";
    report.unseen(Subject::Directories, fact);
    match ConfigProviders::declared_in(file) {
        Ok(providers) => {
            let keys = providers.keys_with_secrets(file);
            for error in keys.iter().filter_map(|key| secrets::check_hidden(key).err()) {
                report.obstacle(Subject::Settings, error, CHANGE_RESOURCE);
            }
        }
        Err(error) => report.obstacle(Subject::Settings, error, CHANGE_RESOURCE),
    }
    for (key, text) in &*file {
        if key.ends_with(".credentials.provider.class") && !text.trim().starts_with("software.amazon.awssdk.")
        {
            report_plug_in(key, text, "kavka cannot load this Java class", report);
        }
        if let Some(class) = foreign_sasl_class(key, text) {
            report_plug_in(
                key,
                class,
                "kavka has only the SASL classes that come with Kafka",
                report,
            );
        }
    }
    let (names, mut unseen) = (Vec::from_iter(providers::names(file)), Vec::new());
    file.remove(providers::KEY);
    file.retain(|key, text| {
        let stand_in =
            |name: &str, _: &str, _: &str| Ok(names.iter().any(|it| it == name).then(|| STAND_IN.to_owned()));
        let Some(replaced) = providers::replace_variables(text, stand_in)
            .ok()
            .filter(|new| new != text)
        else {
            return true;
        };
        *text = replaced;
        unseen.push(key.clone());
        // Other keys may need a number, so their defaults are the better stand-ins.
        describe::is_sensitive(key) || key == "advertised.listeners"
    });
    unseen.push(providers::KEY.to_owned());
    unseen
}

/// Checks those settings of TLS and OAuth that need neither a key nor the network.
pub(super) fn check_listeners(config: &KafkaConfig, report: &mut Report) {
    for (name, protocol) in config
        .listeners
        .iter()
        .map(|it| (&it.listener_name, it.security_protocol))
    {
        let settings = ListenerSettings::new(config, name);
        let lacking = protocol
            .uses_tls()
            .then(|| tls::lacking_suites(&settings))
            .transpose();
        if let Ok(Some(Some(suites))) = &lacking {
            let fact = format!("On the listener {name}, {suites}.");
            report.obstacle(Subject::Tls, fact, "Make sure that no client depends on this.");
        }
        let claims = protocol
            .uses_sasl()
            .then(|| oauthbearer::check_claim_rules(&settings))
            .transpose();
        for error in lacking.err().into_iter().chain(claims.err()) {
            report.obstacle(
                Subject::Security,
                format!("kavka would not start: {error}"),
                CHANGE_RESOURCE,
            );
        }
    }
}

/// A JAAS text begins with the class of its login module. The rest of it may hold a password.
fn foreign_sasl_class<'a>(key: &str, text: &'a str) -> Option<&'a str> {
    let name = support::base_key(key)?.name;
    let names_class = name.starts_with("sasl.") && (name.ends_with(".class") || name == "sasl.jaas.config");
    let class = text.split_whitespace().next().filter(|_| names_class)?;
    let is_class = class
        .chars()
        .all(|letter| letter.is_alphanumeric() || "._".contains(letter));
    let is_built_in = class.starts_with("org.apache.kafka.") || class.ends_with(".Krb5LoginModule");
    (is_class && !is_built_in).then_some(class)
}
