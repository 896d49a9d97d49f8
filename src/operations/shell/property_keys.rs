//! Warns of properties that Kafka's tools ignore in silence: mistyped ones, and those behind the wrong flag.

use super::Call;
use kavka_cluster_client::Properties;

/// A key that needs more edits than this is not taken for a typo.
const TYPO_EDITS_MAX: usize = 3;

/// Checks the properties of a reader or a formatter, which come from `--{flag} KEY=VALUE` and from `file`.
/// It warns of each key there that is unknown, and of each of `keys` that was given to `--command-property`.
///
/// `keys` and `classes` are the known keys. A class also has keys below it, such as `key.deserializer` with
/// `key.deserializer.encoding`. The client may take a class too, so `--command-property` may have one.
pub fn warn_of_ignored(call: &Call, flag: &str, file: &Properties, keys: &[&str], classes: &[&str]) {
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
        let nearest = known.map(|known| (strsim::levenshtein(key, known), known)).min();
        let advice = match nearest {
            Some((edits, similar)) if edits <= TYPO_EDITS_MAX => format!(" Did you mean {similar}?"),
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
