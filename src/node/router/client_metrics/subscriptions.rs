//! Decides which metrics a client is asked for, and how often. Pure.
//!
//! A client may push to any broker, so the id of its subscription must be the one that Apache Kafka computes.
//! That id depends on the order of the metrics. So subscriptions and metrics are sorted into the order in
//! which Java's hash maps and sets list them.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use regex::bytes::Regex;
use uuid::Uuid;

use kavka_concepts::ids::uuid_text;
use kavka_config::java::java_order::sort_as_java_hash_map;
use kavka_config::java::java_pattern;
use kavka_config::value::split_list;
use kavka_telemetry::warn;

/// The default of `interval.ms`. No client gets a longer interval, whatever its subscriptions say.
const DEFAULT_INTERVAL_MS: i32 = 300_000;
const ALL_METRICS: &str = "*";

pub(super) type Settings = Arc<BTreeMap<String, String>>;

/// What the broker knows about a client.
#[derive(Debug, Clone)]
pub struct Client<'a> {
    pub instance_id: Uuid,
    pub client_id: Option<&'a str>,
    pub software_name: &'a str,
    pub software_version: &'a str,
    pub source_address: String,
    pub source_port: u16,
    pub principal: String,
}

impl Client<'_> {
    /// The value of a property that a subscription's `match` config can name.
    pub(super) fn property(&self, name: &str) -> Option<String> {
        match name {
            "client_instance_id" => Some(uuid_text(self.instance_id)),
            "client_id" => self.client_id.map(str::to_owned),
            "client_software_name" => Some(self.software_name.to_owned()),
            "client_software_version" => Some(self.software_version.to_owned()),
            "client_source_address" => Some(self.source_address.clone()),
            "client_source_port" => Some(self.source_port.to_string()),
            _ => None,
        }
    }
}

/// What all subscriptions that match a client ask of it together.
#[derive(Debug, PartialEq, Eq)]
pub struct Terms {
    pub subscription_id: i32,
    pub interval_ms: i32,
    /// Prefixes of names, or `*` alone.
    pub metrics: Vec<Arc<str>>,
}

impl Terms {
    /// True if the client is asked for the metric of this name.
    pub(super) fn requests(&self, name: &str) -> bool {
        let mut prefixes = self.metrics.iter();
        prefixes.any(|prefix| &**prefix == ALL_METRICS || name.starts_with(&**prefix))
    }
}

struct Subscription {
    name: Arc<str>,
    metrics: Vec<Arc<str>>,
    interval_ms: i32,
    /// The entries of the `match` config, which have the form `property=pattern`.
    /// A pattern that kavka cannot run is `None`, and matches no client.
    patterns: BTreeMap<String, Option<Regex>>,
}

impl Subscription {
    /// The controller has validated the settings.
    fn new(name: &Arc<str>, settings: &Settings) -> Self {
        let list = |key: &str| settings.get(key).map(|text| split_list(text)).unwrap_or_default();
        let mut patterns = BTreeMap::new();
        for entry in list("match") {
            let mut parts = entry.split('=').map(str::trim);
            let property = parts.next().unwrap_or_default();
            let regex = parts.next().and_then(java_pattern::compile_whole);
            if regex.is_none() {
                warn!(
                    "The client metrics subscription {name:?} matches no client, because kavka cannot run \
                     the pattern {entry:?}."
                );
            }
            patterns.insert(property.to_owned(), regex);
        }
        let interval_ms = settings
            .get("interval.ms")
            .and_then(|text| text.trim().parse().ok());
        Self {
            name: name.clone(),
            metrics: list("metrics").into_iter().map(Arc::from).collect(),
            interval_ms: interval_ms.unwrap_or(DEFAULT_INTERVAL_MS),
            patterns,
        }
    }

    fn matches(&self, client: &Client<'_>) -> bool {
        self.patterns
            .iter()
            .all(|(property, regex)| match (regex, client.property(property)) {
                (Some(regex), Some(value)) => regex.is_match(value.as_bytes()),
                _ => false,
            })
    }
}

#[derive(Default)]
pub(super) struct Subscriptions {
    /// The names and settings from which `parsed` was made.
    stored: Vec<(Arc<str>, Settings)>,
    parsed: Vec<Subscription>,
    /// Rises with each change of any subscription.
    pub version: u64,
}

impl Subscriptions {
    /// Parses the subscriptions of the latest metadata, unless they are the ones that are known already.
    pub(super) fn follow<'a>(&mut self, stored: impl Iterator<Item = (&'a Arc<str>, &'a Settings)>) {
        let stored: Vec<_> = stored
            .map(|(name, settings)| (name.clone(), settings.clone()))
            .collect();
        if stored == self.stored {
            return;
        }
        self.parsed = stored
            .iter()
            .map(|(name, settings)| Subscription::new(name, settings))
            .collect();
        sort_as_java_hash_map(&mut self.parsed, |subscription| &*subscription.name);
        self.stored = stored;
        self.version += 1;
    }

    pub(super) fn terms_for(&self, client: &Client<'_>) -> Terms {
        let mut interval_ms = DEFAULT_INTERVAL_MS;
        let mut metrics: Vec<Arc<str>> = Vec::new();
        let mut seen: HashSet<&str> = HashSet::new();
        for subscription in self.parsed.iter().filter(|each| each.matches(client)) {
            interval_ms = interval_ms.min(subscription.interval_ms);
            for prefix in &subscription.metrics {
                if seen.insert(&**prefix) {
                    metrics.push(prefix.clone());
                }
            }
        }
        if seen.contains(ALL_METRICS) {
            metrics = vec![Arc::from(ALL_METRICS)];
        }
        sort_as_java_hash_map(&mut metrics, |prefix| &**prefix);
        Terms {
            subscription_id: subscription_id(&metrics, interval_ms, client.instance_id),
            interval_ms,
            metrics,
        }
    }
}

fn subscription_id(metrics: &[Arc<str>], interval_ms: i32, instance_id: Uuid) -> i32 {
    // The checksum covers the set of metrics as Java prints it, and the interval: `[a, b]300000`.
    let checksum = crc32c::crc32c(format!("[{}]{interval_ms}", metrics.join(", ")).as_bytes());
    // This is Java's `Uuid.hashCode`, which folds 128 bits into 32.
    let (high, low) = instance_id.as_u64_pair();
    let folded = high ^ low;
    let instance_hash = (folded >> 32) as u32 ^ folded as u32;
    (checksum ^ instance_hash) as i32
}
