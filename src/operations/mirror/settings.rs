//! Reads the properties of a mirror.

pub(crate) mod mistakes;

use std::collections::BTreeMap;
use std::time::Duration;

use kavka_cluster_client::{ClientSettings, Properties};
use kavka_concepts::copy_append::MARK_KEY;
use kavka_config::ConfigError;
use kavka_config::providers::{self, ConfigProviders};
use kavka_copying::MIRROR_CLIENT_ID;
use kavka_copying::completeness::OnLoss;
use kavka_copying::selection::{Patterns, Selection};
use kavka_shell::units::parse_bytes;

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
        properties.set_if_absent("client.id", MIRROR_CLIENT_ID);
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

    /// Names what the file has that is not used.
    pub(crate) fn warnings(&self) -> Vec<String> {
        [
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
            ("topics.exclude=a,pii-*", "Write 'pii-.*'"),
            ("groups=*", "Write '.*'"),
            ("topics=a b", "Put commas between"),
            ("+MIIEvQ=", "One line of the file is"),
            ("topics=*-eu", "Write '.*-eu'"),
            ("clusters=a,b", "MirrorMaker 2"),
            ("tasks.max=1\ntopics.blacklist=a", "Is topics.exclude meant?"),
            ("topics=*", "Write '.*'"),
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
