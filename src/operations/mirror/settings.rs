//! Reads the properties of a mirror.

pub(crate) mod mistakes;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use regex::Regex;

use crate::OnLoss;
use crate::schemas::finding::SCHEMAS_TOPIC;
use kavka_cluster_client::mirror_state::STATE_TOPIC;
use kavka_cluster_client::{ClientSettings, Properties};
use kavka_concepts::copy_append::MARK_KEY;
use kavka_config::ConfigError;
use kavka_config::providers::{self, ConfigProviders};
use kavka_protocol::internal_topics::{REMOTE_LOG_METADATA_TOPIC, is_internal};
use kavka_shell::units::parse_bytes;

/// The topics that brokers and their vendors keep for themselves begin like this.
const INTERNAL_PREFIXES: [&str; 4] = ["__", "_confluent-", "_confluent_", "_redpanda."];

#[derive(Clone)]
pub struct Settings {
    pub(crate) name: String,
    pub(crate) source: Side,
    pub(crate) destination: Side,
    pub(crate) is_reversed: bool,
    pub on_loss: OnLoss,
    pub(crate) selection: Selection,
    /// In these compacted topics, offsets at a log's end that the source does not serve count as a gap.
    pub accepted_gaps: Patterns,
    pub(crate) acls: AclChoice,
    pub(crate) replication_factor: Option<i16>,
    /// These replace the source's.
    pub(crate) topic_configs: BTreeMap<String, String>,
    pub(crate) bytes_per_second: Option<u64>,
    pub(crate) metrics_listener: Option<String>,
    /// All periods of the mirror are multiples of this. The simulation shortens it.
    pub second: Duration,
}

#[derive(Clone)]
pub(crate) struct Side {
    /// What its keys begin with in the file, also on the way back.
    pub prefix: &'static str,
    pub client: ClientSettings,
    /// They are without their prefix, and may hold secrets.
    pub properties: Properties,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AclChoice {
    None,
    /// Those that open nothing but the mirrored topics and their groups.
    Mirrored,
    All,
}

/// Names and regular expressions, with commas between them. An expression must match a whole name.
#[derive(Debug, Clone, Default)]
pub struct Patterns {
    names: BTreeSet<String>,
    expressions: Vec<(String, Regex)>,
}

/// The topics and groups that are copied.
#[derive(Clone)]
pub struct Selection {
    topics: Choice,
    groups: Choice,
}

#[derive(Clone)]
struct Choice {
    included: Patterns,
    excluded: Patterns,
}

impl Patterns {
    /// `key` names the setting or the flag in an error.
    pub fn new(key: &str, list: &str) -> Result<Self, ConfigError> {
        // The comma of a count, as in `a{1,3}`, parts nothing.
        let mut is_in_count = false;
        let parts = list.split(|letter| {
            is_in_count = letter == '{' || (is_in_count && letter != '}');
            letter == ',' && !is_in_count
        });
        let texts = parts
            .map(|part| part.trim().trim_matches(['"', '\'']))
            .filter(|text| !text.is_empty());
        let compile = |text: &str| {
            // The names of topics are ASCII, and the program has no tables for these classes beyond that.
            let expression = text.replace(r"\d", "[0-9]").replace(r"\w", "[0-9A-Za-z_]");
            match Regex::new(&format!("^(?s:{expression})$")) {
                Ok(regex) => Ok((text.to_owned(), regex)),
                Err(_) => {
                    let meant = mistakes::respelled(text).unwrap_or_else(|| ".*".to_owned());
                    let expected =
                        format!("expected a name or a regular expression, such as orders.* or {meant}");
                    Err(ConfigError::invalid(key, text, expected))
                }
            }
        };
        let (names, expressions): (Vec<_>, Vec<_>) =
            texts.partition(|text| text.chars().all(mistakes::is_name_letter));
        Ok(Self {
            names: names.into_iter().map(str::to_owned).collect(),
            expressions: expressions.into_iter().map(compile).collect::<Result<_, _>>()?,
        })
    }

    /// Names the entries that are probably not meant as they are read. `key` is the setting or the flag.
    pub(crate) fn warnings(&self, key: &str) -> Vec<String> {
        self.expressions
            .iter()
            .filter_map(|(text, _)| mistakes::of_pattern(key, text))
            .collect()
    }

    pub(crate) fn matches(&self, name: &str) -> bool {
        self.names(name) || self.expressions.iter().any(|(_, regex)| regex.is_match(name))
    }

    /// True if the list has this very name.
    pub(crate) fn names(&self, name: &str) -> bool {
        self.names.contains(name)
    }

    pub(crate) fn exact_names(&self) -> impl Iterator<Item = &str> {
        self.names.iter().map(String::as_str)
    }

    /// The entries that match none of `names`, which are sorted.
    pub(crate) fn all_unmatched(&self, names: &[&str]) -> Vec<&str> {
        let exact = self
            .exact_names()
            .filter(|name| names.binary_search(name).is_err());
        let expressions = self
            .expressions
            .iter()
            .filter(|(_, regex)| !names.iter().any(|name| regex.is_match(name)));
        exact.chain(expressions.map(|(text, _)| text.as_str())).collect()
    }

    pub(crate) fn unmatched(&self, names: &[&str]) -> Option<&str> {
        self.all_unmatched(names).first().copied()
    }
}

impl Choice {
    fn new(properties: &Properties, key: &str) -> Result<Self, ConfigError> {
        let patterns = |key: &str, default| Patterns::new(key, properties.text(key).unwrap_or(default));
        Ok(Self {
            included: patterns(key, ".*")?,
            excluded: patterns(&format!("{key}.exclude"), "")?,
        })
    }

    fn has(&self, name: &str) -> bool {
        self.included.matches(name) && !self.excluded.matches(name)
    }
}

/// Such a topic is never copied or restored.
pub(crate) fn is_reserved(name: &str) -> bool {
    is_internal(name) || [STATE_TOPIC, SCHEMAS_TOPIC, REMOTE_LOG_METADATA_TOPIC].contains(&name)
}

impl Selection {
    /// Reads the keys `topics`, `groups`, `topics.exclude` and `groups.exclude`.
    pub fn new(properties: &Properties) -> Result<Self, ConfigError> {
        Ok(Self {
            topics: Choice::new(properties, "topics")?,
            groups: Choice::new(properties, "groups")?,
        })
    }

    /// True if topics are only left out, and not chosen by name.
    pub(crate) fn begins_with_all(&self) -> bool {
        self.topics.included.matches("")
    }

    /// Unlike `has_topic`, this goes by the patterns alone.
    pub(crate) fn matches_topic(&self, name: &str) -> bool {
        self.topics.has(name)
    }

    /// A vendor's topic is copied only if `topics` has its very name.
    pub(crate) fn has_topic(&self, name: &str) -> bool {
        let is_vendors = INTERNAL_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
            && !name.starts_with("_confluent-ksql-");
        !is_reserved(name) && self.topics.has(name) && (!is_vendors || self.topics.included.names(name))
    }

    /// Only the very name counts, since a pattern such as `_.*` is not meant for the schemas.
    pub(crate) fn excludes_schemas(&self) -> bool {
        self.topics.excluded.names(SCHEMAS_TOPIC)
    }

    /// All chosen groups, unless a pattern chooses some.
    pub(crate) fn named_groups(&self) -> Option<Vec<String>> {
        let Choice { included, excluded } = &self.groups;
        let names = included.exact_names().filter(|name| self.has_group(name));
        let excludes_all = excluded.expressions.iter().any(|(text, _)| text == ".*");
        (included.expressions.is_empty() || excludes_all).then(|| names.map(str::to_owned).collect())
    }

    pub(crate) fn group_patterns(&self) -> &Patterns {
        &self.groups.included
    }

    pub(crate) fn topic_patterns(&self) -> &Patterns {
        &self.topics.included
    }

    pub(crate) fn has_group(&self, name: &str) -> bool {
        self.groups.has(name)
    }
}

fn below(properties: &Properties, prefix: &str) -> BTreeMap<String, String> {
    let entries = properties.0.iter();
    entries
        .filter_map(|(key, value)| Some((key.strip_prefix(prefix)?.to_owned(), value.clone())))
        .collect()
}

impl Side {
    fn new(all: &Properties, side: &'static str) -> Result<Self, ConfigError> {
        // The providers may be declared once for the file, or for each side.
        let mut given = all.0.clone();
        given.retain(|key, _| key.starts_with(providers::KEY));
        given.extend(below(all, &format!("{side}.")));
        let mut properties = Properties(ConfigProviders::declared_in(&given)?.resolve(&given, |_| true)?);
        // The client would otherwise resolve a secret that looks like a variable.
        properties.0.remove(providers::KEY);
        if properties.text("bootstrap.servers").is_none() {
            return Err(ConfigError::rule(format!("{side}.bootstrap.servers is missing.")));
        }
        properties.set_if_absent("client.id", "kavka-mirror");
        properties.set_if_absent("default.api.timeout.ms", 30_000);
        let mut client = ClientSettings::new(&properties)
            .map_err(|error| ConfigError::rule(format!("In the settings of the {side}: {error}")))?;
        client.first_contact_timeout = client.call_timeout / 3;
        Ok(Self {
            prefix: side,
            client,
            properties,
        })
    }
}

impl Settings {
    pub fn new(default_name: &str, properties: &Properties) -> Result<Self, ConfigError> {
        mistakes::check_keys(properties)?;
        let name = properties.text("name").unwrap_or(default_name);
        if name.is_empty() || name.contains(|letter: char| letter == '/' || letter.is_control()) {
            return Err(ConfigError::invalid(
                "name",
                name,
                "expected a name without a slash",
            ));
        }
        let acls = match properties.text("acls").map(str::to_ascii_lowercase).as_deref() {
            None | Some("mirrored") => AclChoice::Mirrored,
            Some("none") => AclChoice::None,
            Some("all") => AclChoice::All,
            Some(other) => {
                return Err(ConfigError::invalid(
                    "acls",
                    other,
                    "expected mirrored, all or none",
                ));
            }
        };
        let rate = properties.text("bytes.per.second").map(|text| {
            let rate = parse_bytes(text).filter(|rate| *rate > 0);
            rate.ok_or_else(|| {
                ConfigError::invalid("bytes.per.second", text, "expected an amount such as 50MB")
            })
        });
        let replication_factor = properties.number::<i16>("replication.factor")?;
        if let Some(count @ (..=-2 | 0)) = replication_factor {
            let expected = "expected a number of replicas, or -1 for the destination's default";
            return Err(ConfigError::invalid("replication.factor", count, expected));
        }
        let mut topic_configs = below(properties, "topic.config.");
        topic_configs
            .values_mut()
            .for_each(|value| *value = value.trim().to_owned());
        if topic_configs.contains_key(MARK_KEY) {
            return Err(ConfigError::rule(format!(
                "topic.config.{MARK_KEY} cannot be set, because it marks a mirrored topic. Change it after the promotion."
            )));
        }
        Ok(Self {
            name: name.to_owned(),
            source: Side::new(properties, "source")?,
            destination: Side::new(properties, "destination")?,
            is_reversed: false,
            on_loss: OnLoss::Fail,
            selection: Selection::new(properties)?,
            accepted_gaps: Patterns::default(),
            acls,
            replication_factor,
            topic_configs,
            bytes_per_second: rate.transpose()?,
            metrics_listener: properties.text("metrics.listener").map(str::to_owned),
            second: Duration::from_secs(1),
        })
    }

    /// Names what the file has that is not used, or is probably not meant as it is read.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let Selection { topics, groups, .. } = &self.selection;
        [
            topics.included.warnings("topics"),
            topics.excluded.warnings("topics.exclude"),
            groups.included.warnings("groups"),
            groups.excluded.warnings("groups.exclude"),
            mistakes::of_side(&self.source),
            mistakes::of_side(&self.destination),
        ]
        .concat()
    }

    /// The mirror in the other direction. What was set for the destination's topics does not apply to the
    /// source's.
    pub fn reversed(self) -> Self {
        Self {
            source: self.destination,
            destination: self.source,
            is_reversed: !self.is_reversed,
            replication_factor: None,
            topic_configs: BTreeMap::new(),
            ..self
        }
    }

    pub(crate) fn has_topic(&self, name: &str) -> bool {
        self.selection.has_topic(name)
    }

    pub(crate) fn has_group(&self, name: &str) -> bool {
        self.selection.has_group(name)
    }

    /// How the user calls one of the commands for this mirror.
    pub(crate) fn command(&self, name: &str) -> String {
        match (name, self.is_reversed) {
            ("run", true) => "`kavka mirror reverse`".to_owned(),
            (_, true) => format!("`kavka mirror {name} --reverse`"),
            (_, false) => format!("`kavka mirror {name}`"),
        }
    }
}

#[cfg(test)]
mod settings_test {
    use super::*;

    fn settings(lines: &str) -> Result<Settings, String> {
        let text = format!("source.bootstrap.servers=a:1\ndestination.bootstrap.servers=b:1\n{lines}");
        let pairs = text.lines().filter_map(|line| line.split_once('='));
        let properties = Properties(pairs.map(|(key, value)| (key.into(), value.into())).collect());
        Settings::new("file", &properties).map_err(|error| error.to_string())
    }

    #[test]
    fn topics_are_chosen_by_whole_names() {
        let chosen = settings("topics= \"orders.*\", a\\d{1,2} ,_.*,__mine,\ntopics.exclude=.*-tmp").unwrap();
        let names =
            "orders orders-tmp my-orders a12 a123 _own _schemas __amazon_msk_canary __mine _kavka_mirrors";
        let found = Vec::from_iter(names.split(' ').filter(|name| chosen.has_topic(name)));
        assert_eq!(found, ["orders", "a12", "_own", "__mine"]);
    }

    #[test]
    fn each_unused_key_is_named_once() {
        let used =
            "source.client.id=a\nsource.bearer.auth.token=b\nsource.schema.registry.ssl.truststore.type=PEM";
        for (line, expected) in [
            ("source.topics.blacklist=a", "Is topics.exclude meant"),
            (
                "source.consumer.security.protocol=SSL",
                "Is source.security.protocol meant",
            ),
            ("destination.linger.ms=5", "not use destination.linger.ms."),
            (
                "source.ssl.truststore.type=PEM",
                "not use source.ssl.truststore.type.",
            ),
            ("source.sasl.username=a", "librdkafka"),
        ] {
            let warnings = settings(&format!("{used}\n{line}")).unwrap().warnings();
            assert!(
                warnings.len() == 1 && warnings[0].contains(expected),
                "{warnings:?}"
            );
        }
    }

    #[test]
    fn mistakes_are_named() {
        for (line, expected) in [
            ("topic=a", "Is topics meant?"),
            ("+MIIEvQ=", "One line of the file is"),
            ("topics=*-eu", "or .*-eu"),
            ("clusters=a,b", "MirrorMaker 2"),
            ("tasks.max=1\ntopics.blacklist=a", "Is topics.exclude meant?"),
            ("topics=*", "orders.* or .*"),
            ("sasl.mechanism=PLAIN", "needs source. or destination."),
            ("source.security.protocol=TLS", "of the source"),
            ("bytes.per.second=0", "50MB"),
            ("topic.config.max.message.bytes=5", "marks a mirrored topic"),
        ] {
            let error = settings(line).err().unwrap();
            assert!(error.contains(expected), "{error}");
        }
    }
}
