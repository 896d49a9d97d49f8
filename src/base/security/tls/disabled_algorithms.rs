//! Reads `jdk.certpath.disabledAlgorithms` and `jdk.tls.disabledAlgorithms`, and applies them. Pure.
//!
//! An entry is a name, or a name with conditions that must all hold: `RSA keySize < 3072 & usage TLSClient`.
//! As in Java, a name that matches nothing forbids nothing, and a condition that is not known is an error.
//!
//! Each method whose name begins with `against` returns the entry that forbids something, if there is one.

use std::cmp::Ordering;
use std::fmt;

use super::signature::{SignatureMethod, SubjectKey};
use kavka_config::ConfigError;

const NAMED_CURVES: &str = "jdk.disabled.namedCurves";
/// 1970-01-01 in a count of days in which 0000-03-01 is day 1.
const DAY_OF_UNIX_EPOCH: i64 = 719_469;
const SECONDS_PER_DAY: i64 = 86_400;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AlgorithmList {
    CertPath,
    Tls,
}

impl AlgorithmList {
    fn property(self) -> &'static str {
        match self {
            Self::CertPath => "jdk.certpath.disabledAlgorithms",
            Self::Tls => "jdk.tls.disabledAlgorithms",
        }
    }
}

/// The values of the condition `usage` that concern TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AlgorithmUsage {
    TlsClient,
    TlsServer,
    HandshakeSignature,
    CertificateSignature,
}

#[derive(Debug, PartialEq, Eq)]
enum EntryCondition {
    /// It holds if the key's size compares to the number in one of these ways.
    KeySize(&'static [Ordering], u32),
    /// The chain ends at a public authority.
    JdkCa,
    /// It holds from this time on, in seconds since 1970.
    DenyAfter(i64),
    Usage(Vec<AlgorithmUsage>),
}

impl EntryCondition {
    fn parse(text: &str, list: AlgorithmList) -> Option<Self> {
        use Ordering::{Equal, Greater, Less};
        // Each list heeds only its own usages. Others, such as SignedJAR, never apply here.
        let usage = |word: &&str| match (list, word.to_lowercase().as_str()) {
            (AlgorithmList::CertPath, "tlsclient") => Some(AlgorithmUsage::TlsClient),
            (AlgorithmList::CertPath, "tlsserver") => Some(AlgorithmUsage::TlsServer),
            (AlgorithmList::Tls, "handshakesignature") => Some(AlgorithmUsage::HandshakeSignature),
            (AlgorithmList::Tls, "certificatesignature") => Some(AlgorithmUsage::CertificateSignature),
            _ => None,
        };
        Some(match text.split_whitespace().collect::<Vec<_>>()[..] {
            ["keySize", operator, bits] => {
                let orderings: &'static [Ordering] = match operator {
                    "<" => &[Less],
                    "<=" => &[Less, Equal],
                    "==" => &[Equal],
                    "!=" => &[Less, Greater],
                    ">=" => &[Equal, Greater],
                    ">" => &[Greater],
                    _ => return None,
                };
                Self::KeySize(orderings, bits.parse().ok()?)
            }
            [word] if word.eq_ignore_ascii_case("jdkCA") => Self::JdkCa,
            ["denyAfter", date] => Self::DenyAfter(start_of_day(date)?),
            ["usage", ref words @ ..] => Self::Usage(words.iter().filter_map(usage).collect()),
            _ => return None,
        })
    }
}

/// Turns `YYYY-MM-DD` into seconds since 1970.
fn start_of_day(date: &str) -> Option<i64> {
    let numbers: Option<Vec<_>> = date.split('-').map(|part| part.parse::<u16>().ok()).collect();
    let [year @ 1..=9999, month @ 1..=12, day @ 1..=31] = numbers?[..] else {
        return None;
    };
    // These years begin in March, which is month 0, so that a leap day is the last of its year.
    let (year, month) = (i64::from(year) - i64::from(month <= 2), i64::from(month + 9) % 12);
    // The Gregorian calendar has a leap day every 4 years, except every 100, but again every 400.
    let days_before_year = year * 365 + year / 4 - year / 100 + year / 400;
    // From March on, the lengths 31, 30, 31, 30, 31 repeat, which makes 153 days in 5 months.
    let days_before_month = (153 * month + 2) / 5;
    let days = days_before_year + days_before_month + i64::from(day);
    Some((days - DAY_OF_UNIX_EPOCH) * SECONDS_PER_DAY)
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct DisabledEntry {
    list: AlgorithmList,
    text: String,
    name: String,
    conditions: Vec<EntryCondition>,
}

impl fmt::Display for DisabledEntry {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "the entry {:?} of {}", self.text, self.list.property())
    }
}

impl DisabledEntry {
    fn parse(text: &str, list: AlgorithmList) -> Result<Self, ConfigError> {
        // A space ends the name, except in the names of curves such as `NIST P-256`, which take no
        // conditions.
        let has_space_in_name = text.starts_with("NIST ") || text.starts_with("X9.62 ");
        let split = if has_space_in_name {
            None
        } else {
            text.split_once(' ')
        };
        let name = split.map_or(text, |(name, _)| name);
        let mut entry = Self {
            list,
            text: text.to_owned(),
            // `SHA-1` and `SHA1` are the same hash, and the names that are looked up have no hyphen there.
            name: name.to_uppercase().replace("SHA-", "SHA"),
            conditions: Vec::new(),
        };
        for condition in split.iter().flat_map(|(_, conditions)| conditions.split('&')) {
            let Some(condition) = EntryCondition::parse(condition, list) else {
                return Err(ConfigError::rule(format!(
                    "kavka cannot honour {entry}: it does not know the condition {:?}",
                    condition.trim()
                )));
            };
            entry.conditions.push(condition);
        }
        Ok(entry)
    }

    fn forbids(&self, used: &AlgorithmUse<'_>) -> bool {
        let is_named = |name: &&str| name.eq_ignore_ascii_case(&self.name);
        let holds = |condition: &EntryCondition| match condition {
            EntryCondition::KeySize(orderings, bits) => {
                // A size counts only in an entry for the key's algorithm, such as `EC`, not for a curve.
                used.names.first().is_some_and(is_named)
                    && used
                        .key_bits
                        .is_some_and(|own| orderings.contains(&own.cmp(bits)))
            }
            EntryCondition::JdkCa => self.list == AlgorithmList::CertPath && used.is_public,
            EntryCondition::DenyAfter(day) => used.now_seconds.is_some_and(|now| now >= *day),
            EntryCondition::Usage(usages) => used.usage.is_some_and(|usage| usages.contains(&usage)),
        };
        used.names.iter().any(is_named) && self.conditions.iter().all(holds)
    }

    /// True if the entry has stars, each of which stands for any text, and matches the suite. For example,
    /// `TLS_*_RSA_*_SHA256` needs that start and that end, and `_RSA_` somewhere between them.
    fn is_pattern_of(&self, suite: &str) -> bool {
        let Some((start, rest)) = self.name.split_once('*') else {
            return false;
        };
        let (middle, end) = rest.rsplit_once('*').unwrap_or(("", rest));
        let Some(mut unmatched) = suite.strip_prefix(start).and_then(|rest| rest.strip_suffix(end)) else {
            return false;
        };
        for part in middle.split('*') {
            match unmatched.split_once(part) {
                Some((_, behind)) => unmatched = behind,
                None => return false,
            }
        }
        true
    }
}

/// One use of an algorithm. A condition does not hold if what it asks about is missing here.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct AlgorithmUse<'a> {
    /// For a key, the name of its algorithm comes first.
    pub names: &'a [&'a str],
    pub key_bits: Option<u32>,
    pub usage: Option<AlgorithmUsage>,
    pub now_seconds: Option<i64>,
    /// The chain ends at a public authority, which is what `jdkCA` asks about.
    pub is_public: bool,
}

impl<'a> AlgorithmUse<'a> {
    pub(super) fn of(names: &'a [&'a str]) -> Self {
        Self {
            names,
            ..Self::default()
        }
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct DisabledAlgorithms {
    entries: Vec<DisabledEntry>,
}

/// Splits one of Java's lists, which may be in quotes as a whole.
pub(super) fn java_list(text: &str) -> impl Iterator<Item = &str> {
    let quoted = text
        .trim()
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'));
    let items = quoted.unwrap_or(text).split(',').map(str::trim);
    items.filter(|item| !item.is_empty())
}

impl DisabledAlgorithms {
    pub(super) fn new(
        security_property: &dyn Fn(&str) -> Result<Option<String>, ConfigError>,
    ) -> Result<Self, ConfigError> {
        let mut entries = Vec::new();
        for list in [AlgorithmList::CertPath, AlgorithmList::Tls] {
            for text in java_list(&security_property(list.property())?.unwrap_or_default()) {
                if !text.eq_ignore_ascii_case(&format!("include {NAMED_CURVES}")) {
                    entries.push(DisabledEntry::parse(text, list)?);
                    continue;
                }
                for curve in java_list(&security_property(NAMED_CURVES)?.unwrap_or_default()) {
                    entries.push(DisabledEntry::parse(curve, list)?);
                }
            }
        }
        Ok(Self { entries })
    }

    pub(super) fn asks_for_public_authorities(&self) -> bool {
        let mut entries = self.entries.iter();
        entries.any(|entry| entry.conditions.contains(&EntryCondition::JdkCa))
    }

    pub(super) fn against(&self, used: &AlgorithmUse<'_>) -> Option<&DisabledEntry> {
        self.entries.iter().find(|entry| entry.forbids(used))
    }

    fn in_list(&self, list: AlgorithmList) -> impl Iterator<Item = &DisabledEntry> {
        self.entries.iter().filter(move |entry| entry.list == list)
    }

    /// `suite` is Java's name, such as `TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256`.
    pub(super) fn against_suite(&self, suite: &str) -> Option<&DisabledEntry> {
        // An entry may name any part of a suite. In this example, the key exchange is `ECDHE_RSA`, the cipher
        // `AES_128_GCM` and the hash `SHA256`. A suite of TLS 1.3 names no key exchange.
        let parts = suite.trim_start_matches("TLS_");
        let (exchange, protection) = parts.split_once("_WITH_").unwrap_or(("", parts));
        let (cipher, hash) = protection.rsplit_once('_').unwrap_or_default();
        let of_exchange: Vec<_> = exchange.split('_').chain([exchange, suite]).collect();
        let hmac = format!("Hmac{hash}");
        let mut of_protection = vec![cipher, hash, &hmac];
        // The only ciphers of kavka are AES in GCM mode and ChaCha20-Poly1305.
        match cipher.starts_with("AES") {
            true => of_protection.extend(["AES", "GCM", "NoPadding"]),
            false => of_protection.push("ChaCha20-Poly1305"),
        }
        // Both lists can forbid the key exchange or the whole suite. Only the `tls` list can forbid the
        // cipher or the hash, or match with stars.
        let of_protection = AlgorithmUse::of(&of_protection);
        self.against(&AlgorithmUse::of(&of_exchange)).or_else(|| {
            self.in_list(AlgorithmList::Tls)
                .find(|entry| entry.forbids(&of_protection) || entry.is_pattern_of(suite))
        })
    }

    /// `chain` describes the chain that the key is part of. As in Java, only the `certpath` list applies to
    /// the key of a trust anchor.
    pub(super) fn against_key(
        &self,
        key: &SubjectKey<'_>,
        is_anchor: bool,
        chain: AlgorithmUse<'_>,
    ) -> Option<&DisabledEntry> {
        let used = AlgorithmUse {
            names: key.key_type.java_names(),
            key_bits: Some(key.bits),
            ..chain
        };
        match is_anchor {
            true => self
                .in_list(AlgorithmList::CertPath)
                .find(|entry| entry.forbids(&used)),
            false => self.against(&used),
        }
    }

    /// Judges the signature of a certificate in two steps, as Java does. An entry without conditions counts
    /// from both lists. An entry with conditions, or one for the hash of RSASSA-PSS, counts only from the
    /// `certpath` list.
    pub(super) fn against_signature(
        &self,
        method: SignatureMethod,
        chain: AlgorithmUse<'_>,
    ) -> Option<&DisabledEntry> {
        let name = method.java_name();
        // `SHA256withRSA` is also forbidden by an entry for `SHA256` or for `RSA`.
        let mut names: Vec<&str> = name.split("with").chain([name.as_str()]).collect();
        // This use has nothing but names, so no condition holds for it.
        let unconditional = self.against(&AlgorithmUse::of(&names));
        // The second step also knows the chain, and the hash that the name `RSASSA-PSS` does not show.
        if let SignatureMethod::RsaPss(parameters) = method {
            names.push(parameters.hash.java_name());
        }
        let used = AlgorithmUse {
            names: &names,
            ..chain
        };
        unconditional.or_else(|| {
            self.in_list(AlgorithmList::CertPath)
                .find(|entry| entry.forbids(&used))
        })
    }
}
