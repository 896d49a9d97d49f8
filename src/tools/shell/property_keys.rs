//! Warns of properties that Kafka's tools ignore in silence: mistyped ones, and those behind the wrong flag.

use super::Call;
use crate::cluster_client::Properties;

/// A key that needs more edits than this is not taken for a typo.
const TYPO_EDITS_MAX: usize = 3;

/// Warns of each unknown key of `flag` and of its `file`, and of each of `keys` in `--command-property`.
/// `classes` are known keys that also have keys below them, such as `key.deserializer` with
/// `key.deserializer.encoding`. The client may take those too, so they cause no warning there.
pub(crate) fn warn_of_ignored(call: &Call, flag: &str, file: &Properties, keys: &[&str], classes: &[&str]) {
    let flagged = call.flags.key_values(flag).map(|(key, _)| key);
    for key in flagged.chain(file.0.keys().map(String::as_str)) {
        let is_below = |class: &&str| {
            let rest = key.strip_prefix(*class);
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        };
        if keys.contains(&key) || classes.iter().any(is_below) {
            continue;
        }
        let known = keys.iter().chain(classes);
        let advice = match known.map(|it| (strsim::levenshtein(key, it), it)).min() {
            Some((..=TYPO_EDITS_MAX, similar)) => format!(" Did you mean {similar}?"),
            _ => String::new(),
        };
        call.out.note(&format!(
            "Warning: --{flag} has no key {key}, so it is ignored.{advice}"
        ));
    }
    for (key, _) in call.flags.key_values("command-property") {
        if keys.contains(&key) {
            call.out.note(&format!(
                "Warning: {key} is no property of the client, so it is ignored. Did you mean --{flag}?"
            ));
        }
    }
}
