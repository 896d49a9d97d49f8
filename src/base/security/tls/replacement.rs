//! Kafka's rules for replacing the stores of a running listener (`SslFactory`). The texts are Kafka's.

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;

use super::der;
use super::distinguished_name::{canonical, rfc2253};
use super::host_name::{address_of, alternative_names};
use super::store::Stores;
use kavka_config::java::java_order::java_hash;
use kavka_config::{ConfigError, ListenerSettings};

#[derive(Debug, Clone, Copy)]
pub(super) struct ReplacementRules {
    allows_dn_changes: bool,
    allows_san_changes: bool,
}

impl ReplacementRules {
    pub(super) fn new(settings: &ListenerSettings<'_>) -> Result<Self, ConfigError> {
        Ok(Self {
            allows_dn_changes: settings.get("ssl.allow.dn.changes")?,
            allows_san_changes: settings.get("ssl.allow.san.changes")?,
        })
    }

    pub(super) fn check(self, old: &Stores, new: &Stores) -> Result<(), ConfigError> {
        let refuse = |reason: &str| Err(ConfigError::rule(reason));
        if old.keys.is_empty() && !new.keys.is_empty() {
            return refuse(
                "Cannot add SSL keystore to an existing listener for which no keystore was configured.",
            );
        }
        if !old.keys.is_empty() && new.keys.is_empty() {
            return refuse(
                "Cannot remove the SSL keystore from an existing listener for which a keystore was configured.",
            );
        }
        if old.anchors.is_none() && new.anchors.is_some() {
            return refuse(
                "Cannot add SSL truststore to an existing listener for which no truststore was configured.",
            );
        }
        if self.allows_dn_changes && self.allows_san_changes {
            return Ok(());
        }
        self.check_entries(&entries(old), &entries(new))
    }

    fn check_entries(self, old: &[NamedEntry<'_>], new: &[NamedEntry<'_>]) -> Result<(), ConfigError> {
        if old.len() != new.len() {
            return Err(ConfigError::rule(format!(
                "Keystore entries do not match, existing store contains {} entries, new store contains {} entries",
                old.len(),
                new.len()
            )));
        }
        for ((old_alias, old), (new_alias, new)) in old.iter().zip(new) {
            let mismatch = |what: &str, old: String, new: String| {
                Err(ConfigError::rule(format!(
                    "Keystore {what} not match:  existing={{alias={old_alias}, {old}}}, new={{alias={new_alias}, {new}}}"
                )))
            };
            // Kafka also accepts a name that only prints the same, as when its ASN.1 string type changes.
            let is_same_name = canonical(old.subject()) == canonical(new.subject())
                || rfc2253(old.subject()).to_lowercase() == rfc2253(new.subject()).to_lowercase();
            if !self.allows_dn_changes && !is_same_name {
                return mismatch("DistinguishedName does", subject_text(old), subject_text(new));
            }
            // The new certificate may add alternative names, but must not lose any.
            let (old_names, new_names) = (alternative_name_texts(old), alternative_name_texts(new));
            if !self.allows_san_changes && !old_names.iter().all(|name| new_names.contains(name)) {
                let text = |names: Vec<String>| format!("SAN=[{}]", names.join(", "));
                return mismatch("SubjectAltNames do", text(old_names), text(new_names));
            }
        }
        Ok(())
    }
}

type NamedEntry<'a> = (&'a str, X509Certificate<'a>);

fn entries(stores: &Stores) -> Vec<NamedEntry<'_>> {
    let entries = stores.key_store_entries.iter();
    entries
        .filter_map(|(alias, encoded)| Some((alias.as_str(), der::certificate(encoded)?)))
        .collect()
}

fn subject_text(certificate: &X509Certificate<'_>) -> String {
    format!("DN={}", rfc2253(certificate.subject()).replace(',', ", "))
}

/// Returns the names as Kafka's message shows them, such as `[2, host]`. Each is a list of the number of the
/// name's type and its text, and Java keeps these lists in a `HashSet`.
fn alternative_name_texts(certificate: &X509Certificate<'_>) -> Vec<String> {
    let typed = |name: &GeneralName<'_>| match name {
        GeneralName::RFC822Name(mail) => (1_u32, mail.to_string()),
        GeneralName::DNSName(host) => (2, host.to_string()),
        GeneralName::URI(uri) => (6, uri.to_string()),
        GeneralName::IPAddress(octets) => (
            7,
            address_of(octets).map_or_else(String::new, |address| address.to_string()),
        ),
        other => (0, format!("{other:?}")),
    };
    let mut names: Vec<_> = alternative_names(certificate).iter().map(typed).collect();
    // A `HashSet` is printed in the order of its buckets. It has at least 16, and is at most 3/4 full. It
    // folds the upper half of a hash into the lower. The hash of the list `[a, b]` is `31 * (31 + a) + b`.
    let buckets = (names.len() * 4 / 3 + 1).next_power_of_two().max(16);
    names.sort_by_key(|(name_type, text)| {
        let hash = java_hash(text).wrapping_add(31 * (31 + name_type));
        (hash ^ (hash >> 16)) as usize % buckets
    });
    names
        .iter()
        .map(|(name_type, text)| format!("[{name_type}, {text}]"))
        .collect()
}

#[cfg(test)]
mod tests {
    use rcgen::{DnType, DnValue};

    use super::*;
    use crate::tls::test_certificates::issue;

    #[test]
    fn renewal_may_change_the_type_of_string_but_not_the_name() {
        let rules = ReplacementRules {
            allows_dn_changes: false,
            allows_san_changes: false,
        };
        let old = issue("node", None, |_| {});
        let is_accepted = |name: &str| {
            let value = DnValue::TeletexString(name.try_into().unwrap());
            let new = issue("", None, |params| {
                params.distinguished_name.push(DnType::CommonName, value)
            });
            let [old, new] =
                [&old, &new].map(|one| ("key", der::certificate(one.certificate.der()).unwrap()));
            rules.check_entries(&[old], &[new]).is_ok()
        };
        assert!(is_accepted("Node") && !is_accepted("other"));
    }
}
