//! Finds the regular expressions in a node's properties that may not match what their author meant. For
//! example, kavka runs Java's possessive `\w++` as a greedy `\w+`, which may match more names.

use std::collections::BTreeSet;

use super::sasl::gssapi;
use super::tls;
use kavka_config::java::java_pattern;
use kavka_config::{KafkaConfig, value};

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
