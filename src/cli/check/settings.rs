//! Checks the node's configuration file, and compares it with the settings that the running broker reports.
//!
//! For the messages, `some_of` lists the first few of some names, and gives `None` if there are none.

use std::collections::BTreeMap;

use super::report::{Report, Subject, some_of};
use crate::strimzi::plug_ins;
use kavka_config::authorizer_config::STANDARD_AUTHORIZER;
use kavka_config::describe::ConfigSource;
use kavka_config::group_config::built_in_assignor;
use kavka_config::support::RACK_AWARE_SELECTOR;
use kavka_config::warnings::safeguards;
use kavka_config::{KafkaConfig, dynamic_config, providers, support, value};
use kavka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsSynonym,
};
use kavka_security::sasl::oauthbearer::STRIMZI_VALIDATOR;

const DELETE_DYNAMIC: &str =
    "Delete it with `kafka-configs.sh --alter --entity-type brokers --delete-config`.";

/// Returns the configuration without the keys that kavka refuses, so that one run finds all obstacles.
pub(super) fn check_file(properties: BTreeMap<String, String>, report: &mut Report) -> Option<KafkaConfig> {
    let mut harmless = properties.clone();
    for (key, text) in &properties {
        if let Some(reason) = objection(key, text, &properties) {
            report_plug_in(key, text, &reason, report);
            harmless.remove(key);
        }
    }
    if properties.values().any(|text| text.trim() == STRIMZI_VALIDATOR) {
        let fact = "OAUTH_* variables and -Doauth.* properties override Strimzi's JAAS options. If the node has \
                    any, give them to this check and to kavka too, or kavka may admit other clients.";
        report.unseen(Subject::Security, fact);
    }
    match KafkaConfig::from_properties(harmless) {
        Ok(config) => {
            for ignored in safeguards::ignored(&config) {
                let advice = "kavka would not start. Correct the key, or remove it if you do not want it.";
                report.obstacle(Subject::Security, ignored, advice);
            }
            for warning in config.warnings() {
                report.note(Subject::Settings, warning);
            }
            Some(config)
        }
        Err(error) => {
            let advice = "kavka would not start with this file. The other checks run once it is corrected.";
            report.obstacle(Subject::Settings, error, advice);
            None
        }
    }
}

/// Reports a refused key of the file, with the classes in `text` that are not Kafka's own.
pub(super) fn report_plug_in(key: &str, text: &str, reason: &str, report: &mut Report) {
    let is_foreign_class = |entry: &String| {
        let simple_name = entry.rsplit('.').next().unwrap_or_default();
        simple_name.starts_with(char::is_uppercase) && !entry.starts_with("org.apache.kafka.")
    };
    let classes = some_of(value::split_list(text).into_iter().filter(is_foreign_class));
    let classes = classes
        .map(|names| format!(" It names {names}."))
        .unwrap_or_default();
    let usual = "Remove the key if the cluster can do without it. Otherwise keep Apache Kafka.";
    let fact = format!("{key} is set, but {reason}.{classes}");
    report.obstacle(
        Subject::Settings,
        fact,
        plug_ins::advice_for(text).as_deref().unwrap_or(usual),
    );
}

/// Says why kavka would refuse a setting, or would start with it but serve clients differently.
fn objection(key: &str, text: &str, file: &BTreeMap<String, String>) -> Option<String> {
    let setting = BTreeMap::from([(key.to_owned(), text.to_owned())]);
    if let Err(error) = support::refuse_unsupported_in(&setting, file) {
        let reason = error.without_value();
        return Some(match support::waiver_of(key) {
            Some(accepting_key) => format!("{reason}; {accepting_key}=true in the file accepts that"),
            None => reason,
        });
    }
    let is_on = text.trim().eq_ignore_ascii_case("true");
    let reason = match key {
        "replica.selector.class" if !["", RACK_AWARE_SELECTOR].contains(&text.trim()) => {
            "kavka cannot load this Java class"
        }
        "authorizer.class.name" if !["", STANDARD_AUTHORIZER].contains(&text.trim()) => {
            "kavka can stand in only for StandardAuthorizer"
        }
        "group.consumer.assignors"
            if value::split_list(text)
                .iter()
                .any(|entry| built_in_assignor(entry).is_none()) =>
        {
            "kavka has only the assignors range and uniform, and cannot load Java classes"
        }
        "transaction.two.phase.commit.enable" if is_on => "kavka does not serve two-phase commits",
        "zookeeper.connect" if !text.trim().is_empty() => {
            "kavka needs a cluster that has completed its migration to KRaft"
        }
        _ => return None,
    };
    Some(reason.to_owned())
}

/// The file together with the dynamic configs, as far as the check can know them.
pub(super) struct SettingsInForce {
    pub config: KafkaConfig,
    /// A broker tells nobody the values of these dynamic configs, because they may be passwords.
    pub hidden: Vec<String>,
}

/// Compares the file with what the running broker reports, one source after the other: the values that it was
/// started with, its defaults, and its dynamic configs.
pub(super) fn check_running(
    file: &KafkaConfig,
    running: &[DescribeConfigsResourceResult],
    report: &mut Report,
) -> SettingsInForce {
    check_started_with(file, static_values_to_compare(file, running), report);
    if let Some(keys) = some_of(hidden_keys_from(ConfigSource::StaticBrokerConfig, running)) {
        let fact =
            format!("The broker hides {keys}. If its start command overrides these, put them into the file.");
        report.unseen(Subject::Overrides, fact);
    }
    check_defaults(file, values_from(ConfigSource::DefaultConfig, running), report);
    SettingsInForce {
        config: with_dynamic_configs(file, running, report),
        hidden: hidden_keys_from(ConfigSource::DynamicBrokerConfig, running),
    }
}

/// DescribeConfigs lists the value from each source as a synonym of its key.
fn synonyms_from(
    source: ConfigSource,
    running: &[DescribeConfigsResourceResult],
) -> impl Iterator<Item = &DescribeConfigsSynonym> {
    let synonyms = running.iter().flat_map(|entry| &entry.synonyms);
    synonyms.filter(move |synonym| synonym.source == source as i8)
}

fn values_from(source: ConfigSource, running: &[DescribeConfigsResourceResult]) -> BTreeMap<String, String> {
    synonyms_from(source, running)
        .filter_map(|synonym| Some((synonym.name.to_string(), synonym.value.as_ref()?.to_string())))
        .collect()
}

fn hidden_keys_from(source: ConfigSource, running: &[DescribeConfigsResourceResult]) -> Vec<String> {
    synonyms_from(source, running)
        .filter(|synonym| synonym.value.is_none())
        .map(|synonym| synonym.name.to_string())
        .collect()
}

/// The values that the broker was started with, without those that a dynamic config has since replaced.
fn static_values_to_compare(
    file: &KafkaConfig,
    running: &[DescribeConfigsResourceResult],
) -> BTreeMap<String, String> {
    let mut started_with = values_from(ConfigSource::StaticBrokerConfig, running);
    for replaced in synonyms_from(ConfigSource::DynamicBrokerConfig, running) {
        started_with.remove(replaced.name.as_str());
    }
    // Strimzi writes a dynamic change into the file too, and does not restart the broker for it. So if the
    // file agrees with a cluster-wide dynamic config, it rightly differs from the value at the start.
    for (key, text) in values_from(ConfigSource::DynamicDefaultBrokerConfig, running) {
        if file.original(&key).is_some() && !differs(&key, &text, file) {
            started_with.remove(&key);
        }
    }
    started_with
}

/// Applies the dynamic configs to the file as kavka would, and reports those that would not take effect.
fn with_dynamic_configs(
    file: &KafkaConfig,
    running: &[DescribeConfigsResourceResult],
    report: &mut Report,
) -> KafkaConfig {
    let of_cluster = values_from(ConfigSource::DynamicDefaultBrokerConfig, running);
    let of_cluster = check_dynamic(file, of_cluster, report);
    let own = check_dynamic(
        file,
        values_from(ConfigSource::DynamicBrokerConfig, running),
        report,
    );
    let effective = dynamic_config::effective(file, &of_cluster, &own);
    for left_out in effective.left_out {
        let fact = format!("kavka would ignore the dynamic config {left_out}");
        report.obstacle(Subject::Settings, fact, DELETE_DYNAMIC);
    }
    // `key` is `listeners` or `advertised.listeners`. In both cases the cause is a dynamic change of
    // `listeners`, so the message shows that value.
    for key in dynamic_config::waiting_for_restart(file, &effective.config) {
        let listeners = effective.config.original("listeners").unwrap_or_default();
        let fact = format!(
            "listeners was changed dynamically to {listeners}, but kavka would keep using the file's {key}."
        );
        report.obstacle(Subject::Settings, fact, "Put the same value into the file.");
    }
    effective.config
}

/// Returns the configs against which there is no objection.
fn check_dynamic(
    file: &KafkaConfig,
    configs: BTreeMap<String, String>,
    report: &mut Report,
) -> BTreeMap<String, String> {
    let mut harmless = BTreeMap::new();
    for (key, text) in configs {
        match objection(&key, &text, file.file_properties()) {
            Some(reason) => report.obstacle(
                Subject::Settings,
                format!("{key} is set dynamically, but {reason}."),
                DELETE_DYNAMIC,
            ),
            // kavka reads `config.providers` only from the file, so a dynamic value must equal the file's.
            None if key == providers::KEY => {
                if file.original(&key) != Some(text.as_str()) {
                    let fact = format!("{key} was changed dynamically to {text}.");
                    report.obstacle(Subject::Settings, fact, "Put the same value into the file.");
                }
            }
            None => {
                // Apache Kafka reads a SASL key without a prefix from its snapshot, and kavka does not. With
                // `ssl.client.auth` behind a prefix, it is the other way round. Either could let somebody in.
                let is_of_file_listener = file.listeners.iter().any(|endpoint| {
                    key == format!(
                        "listener.name.{}.ssl.client.auth",
                        endpoint.listener_name.to_lowercase()
                    )
                });
                let decides_logins = [
                    "sasl.enabled.mechanisms",
                    "sasl.kerberos.principal.to.local.rules",
                ];
                if (is_of_file_listener || decides_logins.contains(&key.as_str()))
                    && file.original(&key) != Some(text.as_str())
                {
                    let fact = format!(
                        "{key} is stored as {text}, so kavka and Apache Kafka may admit different clients."
                    );
                    let advice = "Put the value that you want into the file, and delete the stored one.";
                    report.obstacle(Subject::Settings, fact, advice);
                }
                harmless.insert(key, text);
            }
        }
    }
    if let Some(keys) = some_of(support::neglected(&harmless)) {
        report.note(
            Subject::Settings,
            format!("kavka does not act on these dynamic configs: {keys}."),
        );
    }
    harmless
}

/// Reports the values that the broker was started with and the file lacks. One that kavka refuses gets a
/// note. One that kavka would act on is an obstacle: a forgotten `--override log.retention.ms=-1` would
/// delete records.
fn check_started_with(file: &KafkaConfig, mut values: BTreeMap<String, String>, report: &mut Report) {
    for (key, text) in &values {
        if file.original(key).is_none()
            && let Some(reason) = objection(key, text, file.file_properties())
        {
            report.note(
                Subject::Settings,
                format!("The running broker uses {key}, but {reason}."),
            );
        }
    }
    // Kafka fills in each of the two ids from the other, so the broker may report one that the file lacks.
    values.retain(|key, text| key != "broker.id" && key != "node.id" && differs(key, text, file));
    if let Some(settings) = as_settings(&values) {
        report.obstacle(
            Subject::Overrides,
            format!("The broker was started with other values than the file has: {settings}."),
            "If they came from --override, put them into the file.",
        );
    }
}

fn check_defaults(file: &KafkaConfig, mut defaults: BTreeMap<String, String>, report: &mut Report) {
    // An older release may have a default that 4.4 refuses. The operator is not told to set such a value.
    defaults.retain(|name, text| support::base_key(name).is_some_and(|key| value::parse(key, text).is_ok()));
    defaults.retain(|key, text| file.original(key).is_none() && differs(key, text, file));
    if let Some(settings) = as_settings(&defaults) {
        let fact =
            format!("kavka has the defaults of Apache Kafka 4.4. To keep this broker's, set {settings}.");
        report.note(Subject::Settings, fact);
    }
}

/// True if kavka could act on the setting `name=text`, but would use another value with `config`.
fn differs(name: &str, text: &str, config: &KafkaConfig) -> bool {
    // `key` is the definition of `name` without a listener's prefix.
    let Some(key) = support::base_key(name) else {
        return false;
    };
    let could_act =
        support::ACTED_ON.contains(&key.name) && objection(name, text, config.file_properties()).is_none();
    let configured = config.original(name).or(config.original(key.name));
    let own = configured.or(key.default).unwrap_or_default();
    could_act && value::parse(key, own).ok() != value::parse(key, text).ok()
}

/// The operator has to copy all of these, so none is left out.
fn as_settings(values: &BTreeMap<String, String>) -> Option<String> {
    let settings: Vec<String> = values.iter().map(|(key, text)| format!("{key}={text}")).collect();
    (!settings.is_empty()).then(|| settings.join(", "))
}
