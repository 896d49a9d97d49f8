//! Finds the regular expressions in a node's properties that may not match what their author meant.

use std::collections::BTreeSet;

use super::sasl::gssapi;
use super::tls;
use kavka_config::java::java_pattern;
use kavka_config::{ConfigError, KafkaConfig, value};

/// kavka would run Java's possessive `\w++` as a greedy `\w+`. That may match more names, and so give a
/// stranger the principal of somebody else.
pub fn refuse_possessive(config: &KafkaConfig) -> Result<(), ConfigError> {
    match of(config).iter().find(|it| it.contains(java_pattern::POSSESSIVE)) {
        Some(fault) => Err(ConfigError::rule(format!(
            "{fault} Write it without the + that makes it possessive."
        ))),
        None => Ok(()),
    }
}

/// Returns each warning once, however many listeners share its pattern.
pub fn of(config: &KafkaConfig) -> BTreeSet<String> {
    let mut warnings = BTreeSet::new();
    for (key, text) in config.file_properties() {
        if key.ends_with("ssl.principal.mapping.rules") {
            warnings.extend(tls::pattern_warnings(text));
        } else if key.ends_with("sasl.kerberos.principal.to.local.rules") {
            for rule in value::split_list(text) {
                warnings.extend(gssapi::pattern_warnings(&rule));
            }
        } else if key.ends_with(".param.allowlist.pattern") {
            warnings.extend(java_pattern::warnings(text.trim()));
        }
    }
    warnings
}
