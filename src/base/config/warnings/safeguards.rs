//! Finds the safeguards that a node's file asks for, and that the node would ignore. Each stops the start.
//! Pure.
//!
//! Files have many stale and foreign keys. So an ignored key counts only if it resembles a safeguard, and if
//! the node would be more open, or keep less, than with that safeguard. No message holds a value.

use super::file::{MECHANISMS, fault_of_prefix};
use super::is_same;
use crate::authorizer_config::{self, ALLOW_EVERYONE, CLASS_NAME};
use crate::definition::ConfigDefinition;
use crate::listeners::Endpoint;
use crate::support::base_key;
use crate::{ConfigError, KafkaConfig, ListenerSettings};

const CLIENT_AUTH: &str = "ssl.client.auth";
const JAAS_LINE: &str = "sasl.jaas.config";
const ENABLED_MECHANISMS: &str = "sasl.enabled.mechanisms";
const OF_LISTENERS: [&str; 10] = [
    CLIENT_AUTH,
    JAAS_LINE,
    ENABLED_MECHANISMS,
    "connections.max.reauth.ms",
    "sasl.kerberos.principal.to.local.rules",
    "ssl.cipher.suites",
    "ssl.enabled.protocols",
    "ssl.principal.mapping.rules",
    // Without a trust store, a listener trusts each of the system's authorities.
    "ssl.truststore.certificates",
    "ssl.truststore.location",
];
const OF_NODE: [&str; 6] = [
    "delete.topic.enable",
    "kavka.audit.file",
    "kavka.console.read.only",
    "kavka.protected.topics",
    "listener.security.protocol.map",
    "min.insync.replicas",
];
/// Each key that begins like this is about a safeguard.
const OWN_STEMS: [&str; 4] = [
    "kavka.audit",
    "kavka.protect",
    "kavka.schema.check",
    "kavka.topic",
];
/// The ports of the console and the registry, by their names in a key, and the keys of their addresses.
const WEB_PORTS: [(&str, &str); 2] = [
    ("console", "kavka.console.listener"),
    ("registry", "kavka.schema.registry.listener"),
];

/// Fails with all that [`ignored`] finds.
pub fn check(config: &KafkaConfig) -> Result<(), ConfigError> {
    let ignored = ignored(config);
    match ignored.is_empty() {
        true => Ok(()),
        false => Err(ConfigError::rule(format!(
            "{} Correct the file, or remove what you do not want.",
            ignored.join(" ")
        ))),
    }
}

/// Returns a sentence for each ignored safeguard.
pub fn ignored(config: &KafkaConfig) -> Vec<String> {
    let settings = config.file_properties().iter();
    let settings = settings.map(|(name, text)| (name, text.trim()));
    settings
        .filter(|(_, text)| !text.is_empty())
        .filter_map(|(name, text)| {
            let harm = of_authorizer(config, name, text)
                .or_else(|| of_web_port(config, name, text))
                .or_else(|| of_ignored_key(config, name, text))?;
            Some(format!("{name} would be ignored, {harm}."))
        })
        .collect()
}

/// True if `name` looks like a slip of the hand for `key`.
pub fn resembles(name: &str, key: &str) -> bool {
    name.starts_with(key) || strsim::damerau_levenshtein(name, key) <= 2
}

/// `super.users` alone does not count, because many files for development have it.
fn of_authorizer(config: &KafkaConfig, name: &str, text: &str) -> Option<String> {
    let names_class = text.contains('.') && text.ends_with("Authorizer");
    let denies = name == ALLOW_EVERYONE && !text.to_lowercase().contains("true");
    ((names_class || denies) && !authorizer_config::is_enabled(config))
        .then(|| format!("and without {CLASS_NAME} every request is allowed"))
}

fn of_web_port(config: &KafkaConfig, name: &str, text: &str) -> Option<String> {
    let (port, address_key) = WEB_PORTS
        .into_iter()
        .find(|(port, _)| name.eq_ignore_ascii_case(&format!("listener.name.{port}.{CLIENT_AUTH}")))?;
    let address = config.original(address_key)?.trim().to_lowercase();
    let applies = address.starts_with("https://") && name == name.to_lowercase();
    (requires_certificate(text) && !address.is_empty() && !applies).then(|| {
        format!(
            "so the {port} would ask for no certificate. It needs lower case, and https:// in {address_key}"
        )
    })
}

fn of_ignored_key(config: &KafkaConfig, name: &str, text: &str) -> Option<String> {
    let fault = match base_key(name) {
        Some(key) => Some(fault_of_prefix(config, key, name)?),
        None => None,
    };
    let name = name.to_lowercase().replace(['_', '-'], ".");
    if let Some((listener, key)) = open_listener(config, &name, text) {
        let cause = fault.unwrap_or_else(|| format!("the key is unknown, and resembles {key}"));
        return Some(format!("and would not protect the listener {listener}: {cause}"));
    }
    if OWN_STEMS.iter().any(|stem| name.starts_with(stem)) {
        let keys = ConfigDefinition::broker().keys().iter().map(|key| key.name);
        let nearest = keys.min_by_key(|key| strsim::damerau_levenshtein(&name, key))?;
        return Some(format!("because it is unknown. It resembles {nearest}"));
    }
    let name = name.strip_prefix("kafka.").unwrap_or(&name);
    if let Some(ms) = longer_retention_ms(config, name, text) {
        // The key alone would invite a rename that keeps the number, and so deletes nearly all records.
        return Some(format!(
            "because it is unknown. It resembles log.retention.ms={ms}"
        ));
    }
    let key = OF_NODE.into_iter().find(|key| {
        (resembles(name, key) || resembles(name, key.trim_start_matches("kavka.")))
            && would_change(key, text, config.original(key))
    })?;
    Some(format!("because it is unknown. It resembles {key}"))
}

/// False if `text` only repeats the key's default or the value in force.
fn would_change(key: &str, text: &str, in_force: Option<&str>) -> bool {
    base_key(key).is_some_and(|key| !is_same(key, text, key.default) && !is_same(key, text, in_force))
}

fn requires_certificate(text: &str) -> bool {
    ["required", "true"].contains(&&*text.to_lowercase())
}

/// The time that a key such as `retention.ms` or `log.retention.days` asks for, if it would keep records
/// which the node deletes.
fn longer_retention_ms(config: &KafkaConfig, name: &str, text: &str) -> Option<i64> {
    let units = [("d", 86_400_000), ("h", 3_600_000), ("min", 60_000), ("ms", 1)];
    let (subject, unit) = name.trim_start_matches("log.").split_once('.')?;
    let (_, unit_ms) = units.into_iter().find(|(start, _)| unit.starts_with(start))?;
    let ms = text.parse::<i64>().ok()?.saturating_mul(unit_ms).max(-1);
    let in_force_ms = config.log_config.retention_ms;
    let is_longer = in_force_ms >= 0 && (ms < 0 || ms > in_force_ms);
    (resembles(subject, "retention") && config.is_broker() && is_longer).then_some(ms)
}

/// Returns a listener of this node that the ignored setting would have protected, and the key that is meant.
fn open_listener<'a>(config: &'a KafkaConfig, name: &str, text: &str) -> Option<(&'a str, &'static str)> {
    let (named, key) = OF_LISTENERS.into_iter().find_map(|key| {
        let dots = key.matches('.').count();
        let (prefix, rest) = match name.rmatch_indices('.').nth(dots) {
            Some((at, _)) if name.starts_with("listener") => (&name[..at], &name[at + 1..]),
            _ => ("", name),
        };
        resembles(rest, key).then(|| (listener_in(prefix), key))
    })?;
    // Nodes often share their files, so the protocol map may name a listener that only others have.
    let mut mapped = config.listener_security_protocol_map.keys();
    let is_mapped = mapped.any(|listener| letters_of(listener) == named);
    let is_open = |endpoint: &&Endpoint| {
        let distance = strsim::damerau_levenshtein(&letters_of(&endpoint.listener_name), &named);
        if distance == 0 || (!is_mapped && distance == 1) {
            return lacks(config, endpoint, key, text);
        }
        // A key that names no known listener may be meant for each one that has no value of its own.
        let protocol = endpoint.security_protocol;
        let may_be_meant = match key {
            CLIENT_AUTH => !is_mapped && protocol.uses_tls() && !protocol.uses_sasl(),
            _ if key.starts_with("ssl.") => named.is_empty(),
            _ => named.is_empty() && protocol.uses_sasl(),
        };
        may_be_meant
            && ListenerSettings::new(config, &endpoint.listener_name).name_in_force(key) == key
            && lacks(config, endpoint, key, text)
    };
    let endpoint = config.listeners.iter().find(is_open)?;
    Some((&endpoint.listener_name, key))
}

/// True if the listener does not have the protection that `key=text` stands for.
fn lacks(config: &KafkaConfig, endpoint: &Endpoint, key: &str, text: &str) -> bool {
    let settings = ListenerSettings::new(config, &endpoint.listener_name);
    let protocol = endpoint.security_protocol;
    let checks_certificate = protocol.uses_tls()
        && settings.text(CLIENT_AUTH).is_some_and(requires_certificate)
        && (!protocol.uses_sasl() || settings.name_in_force(CLIENT_AUTH) != CLIENT_AUTH);
    match key {
        CLIENT_AUTH => requires_certificate(text) && !checks_certificate,
        JAAS_LINE | ENABLED_MECHANISMS if !protocol.uses_sasl() => !checks_certificate,
        // The listener does not start without another JAAS line or file.
        JAAS_LINE => false,
        _ if key.starts_with("ssl.") => protocol.uses_tls() && would_change(key, text, settings.text(key)),
        _ => protocol.uses_sasl() && would_change(key, text, settings.text(key)),
    }
}

/// Turns a prefix such as `listener.name.sasl.ssl.plain` into `saslssl`.
fn listener_in(prefix: &str) -> String {
    let parts = prefix
        .split('.')
        .skip(1)
        .skip_while(|part| part.starts_with("name"));
    let letters = letters_of(&String::from_iter(parts));
    let mut rests = MECHANISMS
        .iter()
        .filter_map(|it| letters.strip_suffix(&letters_of(it)));
    rests.find(|rest| !rest.is_empty()).unwrap_or(&letters).to_owned()
}

/// The variables of the images turn the `_` in a listener's name into a dot, so separators do not count.
fn letters_of(name: &str) -> String {
    name.to_lowercase().replace(['.', '_', '-'], "")
}

#[cfg(test)]
mod safeguards_test {
    use super::*;

    fn ignored_with(lines: &str) -> Vec<String> {
        let mut settings = vec![
            (
                "listeners",
                "PLAINTEXT://:1,CONTROLLER://:2,OUTSIDE://:3,SASL_SSL://:4",
            ),
            (
                "listener.security.protocol.map",
                "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,OUTSIDE:SSL,SASL_SSL:SASL_SSL,OTHER:SSL",
            ),
        ];
        settings.extend(lines.split(' ').map(|line| line.split_once('=').unwrap()));
        ignored(&KafkaConfig::development_with(&settings).unwrap())
    }

    #[test]
    fn slip_that_leaves_the_node_open_or_deletes_records_is_named() {
        for (line, words) in [
            ("listener.name.OUTSIDE.ssl.client.auth=required", "lower case"),
            (
                "listener.name.public.ssl.client.auth=required",
                "listener OUTSIDE",
            ),
            ("listener.outside.ssl.client.auth=required", "listener OUTSIDE"),
            (
                "listener.name.sasl.ssl.ssl.client.auth=required",
                "listener SASL_SSL",
            ),
            ("listener.name.plaintext.ssl.client.auth=required", "has no TLS"),
            (
                "listener.name.controller.plain.sasl.jaas.config=hush",
                "has no SASL",
            ),
            (
                "listener.name.outsde.ssl.truststore.location=hush",
                "no listener OUTSDE",
            ),
            (
                "listener.name.SASL_SSL.sasl.enabled.mechanisms=PLAIN",
                "lower case",
            ),
            ("ssl.client.authentication=REQUIRED", "resembles ssl.client.auth"),
            ("ssl.trustore.location=hush", "resembles ssl.truststore.location"),
            (
                "connection.max.reauth.ms=5",
                "resembles connections.max.reauth.ms",
            ),
            ("authorizer.class=a.StandardAuthorizer", "every request"),
            ("allow.everyone.if.no.acl.found=false", "every request"),
            ("kavka.protected.topic=hush", "resembles kavka.protected.topics"),
            (
                "kavka.topics.min.replicas=hush",
                "resembles kavka.topic.min.replicas",
            ),
            ("kafka.protected.topics=hush", "resembles kavka.protected.topics"),
            ("kavka.audit.path=hush", "resembles kavka.audit.file"),
            ("delete.topics.enable=false", "resembles delete.topic.enable"),
            ("min.in.sync.replicas=2", "resembles min.insync.replicas"),
            ("log.retention.days=30", "resembles log.retention.ms=2592000000"),
            ("retention.ms=-1", "resembles log.retention.ms=-1"),
            (
                "listener.name.console.ssl.client.auth=required kavka.console.listener=localhost:5",
                "https://",
            ),
        ] {
            let found = ignored_with(line).concat();
            let name = line.split('=').next().unwrap();
            assert!(
                found.starts_with(name) && found.contains(words) && !found.contains("hush"),
                "{line}: {found}"
            );
        }
    }

    #[test]
    fn ignored_key_that_would_close_nothing_passes() {
        for lines in [
            "super.users=User:admin allow.everyone.if.no.acl.found=true",
            "allow.everyone.if.no.acl.found=\"true\"",
            "listener.name.OUTSIDE.ssl.client.auth=none",
            "listener.name.OUTSIDE.ssl.client.auth=required ssl.client.auth=required",
            "listener.name.gone.ssl.client.auth=required listener.name.outside.ssl.client.auth=none",
            "listener.name.other.ssl.client.auth=required",
            "listener.name.gone.ssl.truststore.location=a listener.name.gone.plain.sasl.jaas.config=a",
            "listener.name.sasl_ssl.sasl.jaas.config=a sasl.jaas.config=a",
            "listener.name.console.ssl.client.auth=required kavka.console.listener=https://localhost:5",
            "sasl.enabled.mechanism=PLAIN sasl.enabled.mechanisms=PLAIN",
            "ssl.truststore.filename=a zookeeper.ssl.truststore.location=a confluent.min.insync.replicas=2",
            "delete.topics.enable=true log.retention.days=1 kavka.unknown=1",
        ] {
            assert_eq!(ignored_with(lines), [""; 0], "{lines}");
        }
    }
}
