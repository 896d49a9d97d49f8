//! Finds the mistakes in a client's properties that Java's client passes over. Pure.
//!
//! No message repeats a value that may be a password.

use kavka_cluster_client::Properties;
use kavka_config::listeners::SecurityProtocol;

const JAAS: &str = "sasl.jaas.config";
/// Keys of librdkafka, each with the key that Java's client has in its place.
const LIBRDKAFKA_KEYS: [(&str, &str); 7] = [
    ("metadata.broker.list", "bootstrap.servers"),
    ("sasl.mechanisms", "sasl.mechanism"),
    ("sasl.username", JAAS),
    ("sasl.password", JAAS),
    ("ssl.ca.location", "ssl.truststore.location"),
    ("ssl.certificate.location", "ssl.keystore.location"),
    ("ssl.key.location", "ssl.keystore.location"),
];
/// A key that is almost one of these is taken for a typo. Any other unknown key may belong to a plug-in, or
/// to another program that reads the same file.
const COMMON_KEYS: [&str; 20] = [
    "acks",
    "auto.offset.reset",
    "bootstrap.servers",
    "client.id",
    "compression.type",
    "enable.idempotence",
    "group.id",
    "isolation.level",
    "max.request.size",
    "request.timeout.ms",
    JAAS,
    "sasl.mechanism",
    "security.protocol",
    "ssl.endpoint.identification.algorithm",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
];
const TYPO_EDITS_MAX: usize = 2;
/// Web pages and word processors put these in place of straight quotes.
pub const CURLY_QUOTES: [char; 5] = ['“', '”', '„', '‘', '’'];

pub fn mistakes(properties: &Properties) -> Vec<String> {
    let keys = properties.0.keys();
    let mut mistakes = Vec::from_iter(keys.filter_map(|key| ignored_key(properties, key)));
    let Some(login) = properties.text(JAAS).filter(|login| !login.is_empty()) else {
        return mistakes;
    };
    let protocol = properties.text("security.protocol").unwrap_or("PLAINTEXT");
    if SecurityProtocol::from_name(protocol).is_some_and(|known| !known.uses_sasl()) {
        mistakes.push(format!(
            "{JAAS} is ignored, because security.protocol is {protocol}."
        ));
    } else if login
        .split('=')
        .any(|value| value.trim_start().starts_with(CURLY_QUOTES))
    {
        mistakes.push(format!(
            "{JAAS} has curly quotes, which count as part of the name or password. Write straight ones."
        ));
    }
    mistakes
}

/// The warning about `key`, if it is one of librdkafka or a typo. A file that also has the right key may
/// serve several clients, so it gets no warning.
fn ignored_key(properties: &Properties, key: &str) -> Option<String> {
    let is_missing = |right: &str| properties.text(right).is_none();
    if let Some((_, right)) = LIBRDKAFKA_KEYS.iter().find(|(foreign, _)| *foreign == key) {
        return is_missing(right).then(|| {
            format!("{key} is a key of librdkafka and kcat, so it is ignored. Java's clients use {right}.")
        });
    }
    let spelled = key.to_lowercase().replace(['_', '-'], ".");
    let is_near = |right: &&str| strsim::levenshtein(&spelled, right) <= TYPO_EDITS_MAX;
    let right = COMMON_KEYS
        .into_iter()
        .find(is_near)
        .filter(|right| is_missing(right))?;
    Some(format!(
        "{key} is no property of the client, so it is ignored. Did you mean {right}?"
    ))
}

#[cfg(test)]
mod client_keys_test {
    use super::*;

    fn mistakes_in(text: &str) -> String {
        mistakes(&Properties(kavka_config::properties::parse(text).unwrap())).join("\n")
    }

    #[test]
    fn keys_that_have_no_effect_are_named() {
        for (text, expected) in [
            ("sasl.username=ada", "Java's clients use sasl.jaas.config."),
            ("secuirty.protocol=SSL", "Did you mean security.protocol?"),
            ("SASL_MECHANISM=PLAIN", "Did you mean sasl.mechanism?"),
            ("sasl.jaas.config=M required;", "security.protocol is PLAINTEXT."),
            (
                "security.protocol=sasl_ssl\nsasl.jaas.config=M required a=“b”;",
                "straight ones.",
            ),
        ] {
            assert!(mistakes_in(text).ends_with(expected), "{text}");
        }
    }

    #[test]
    fn right_keys_and_those_of_other_programs_pass() {
        for text in COMMON_KEYS.into_iter().chain([
            "sasl.mechanisms=PLAIN\nsasl.mechanism=PLAIN",
            "schema.registry.url=x\nssl.keystore.key=x\nclient.rack=x\nnode.id=1",
            "security.protocol=SASL_SSL\nsasl.jaas.config=M required a=\"it’s\";",
        ]) {
            assert_eq!(mistakes_in(text), "");
        }
    }
}
