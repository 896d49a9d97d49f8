//! The flags and files that lead a tool to its cluster.

use std::ffi::OsString;
use std::time::Duration;

use clap::{Arg, Command};

use super::flags::{file, value};
use super::profiles::Identity;
use super::quoting::flag;
use super::{
    Call, Flags, Manner, Output, Syntax, ToolError, ToolResult, client_keys, files, output, profiles,
};
use crate::registry;
use kavka_cluster_client::{ClientSettings, Cluster, DelayReporter, Properties};
use kavka_config::java::jvm_options;
use kavka_config::providers::{self, ConfigProviders};

const DEFAULT_ADDRESS: &str = "localhost:9092";
const DEFAULT_ADDRESS_ADVICE: &str = "That is the default address; --bootstrap-server names another.";
/// A person who has mistyped an address does not want to wait for the minute that scripts rely on.
const FIRST_CONTACT_TIMEOUT: Duration = Duration::from_secs(5);
pub(super) const BROKERS: &str = "bootstrap.servers";
const CONTROLLERS: &str = "bootstrap.controllers";
const SECURITY_PREFIXES: [&str; 3] = ["sasl.", "security.", "ssl."];
/// The properties of a client whose values are no secrets.
const PLAIN_PROPERTIES: [&str; 8] = [
    "bootstrap.servers",
    "client.id",
    "sasl.mechanism",
    "security.protocol",
    "ssl.keystore.location",
    "ssl.keystore.type",
    "ssl.truststore.location",
    "ssl.truststore.type",
];
const HEADING: &str = "Connection";

/// The flags of every tool that talks to brokers. They may stand before or after a subcommand.
pub fn broker_flags() -> [Arg; 4] {
    [
        value("bootstrap-server", "HOST:PORT,...", "Brokers of the cluster."),
        file(
            "command-config",
            "A file with the client's properties, such as those of TLS and SASL.",
        ),
        value(
            "command-property",
            "KEY=VALUE",
            "One property of the client. It overrides the file.",
        ),
        value(
            "profile",
            "NAME",
            "Takes the address and the properties from ~/.config/kavka/NAME.properties.",
        ),
    ]
    .map(|flag| flag.global(true).help_heading(HEADING))
}

/// The further flag of a tool that can also talk to the controllers.
pub fn controller_flag() -> Arg {
    let flag = value(
        "bootstrap-controller",
        "HOST:PORT,...",
        "Controllers, in place of brokers.",
    );
    flag.global(true).help_heading(HEADING)
}

/// The client that the [`broker_flags`] among `words` describe. It serves the shell's completion, so the
/// words need not be a whole command line. `old_spellings` has pairs of a former and a present name of a
/// flag.
pub fn cluster_of_partial_line(words: Vec<String>, old_spellings: &[(&str, &str)]) -> ToolResult<Cluster> {
    let command = Command::new("kavka").no_binary_name(true).args(broker_flags());
    let kept = flags_known_to(&command, &words, old_spellings);
    let flags = Flags::parse(command, Syntax::Plain, kept);
    let call = Call {
        flags: flags.map_err(|error| ToolError::Usage(error.to_string()))?,
        out: Output::new(Manner::Kavka),
        manner: Manner::Kavka,
    };
    // The default address applies only without properties. They may hold a login, which must not go to that
    // address just because the right one has not been typed yet.
    let has_properties = call.flags.has("command-config") || call.flags.has("command-property");
    let has_default_address = !has_properties;
    call.cluster_with(&call.properties_with(call.given_properties()?, has_default_address)?)
}

/// The client of the profile `name`, for a command that is no [`Tool`](super::Tool).
pub fn cluster_of_profile(name: &str, client_id: &str) -> ToolResult<Cluster> {
    let words = vec![
        format!("--profile={name}"),
        format!("--command-property=client.id={client_id}"),
    ];
    cluster_of_partial_line(words, &[])
}

/// Picks the flags of `command` out of `words`, and writes each as `--name=value` under its present name.
fn flags_known_to(command: &Command, words: &[String], old_spellings: &[(&str, &str)]) -> Vec<OsString> {
    let (mut words, mut kept) = (words.iter(), Vec::new());
    while let Some(word) = words.next() {
        let (flag, value) = match word.split_once('=') {
            Some((flag, value)) => (flag, Some(value)),
            None => (word.as_str(), None),
        };
        let typed = flag.trim_start_matches('-');
        let renamed = old_spellings.iter().find(|(old, _)| *old == typed);
        let name = renamed.map_or(typed, |(_, new)| *new);
        if flag.starts_with('-') && command.get_arguments().any(|known| known.get_id() == name) {
            let value = value.or_else(|| words.next().map(String::as_str));
            kept.push(format!("--{name}={}", value.unwrap_or_default()).into());
        }
    }
    kept
}

pub(super) fn has_address(properties: &Properties) -> bool {
    properties
        .text(BROKERS)
        .or(properties.text(CONTROLLERS))
        .is_some()
}

/// Removes the profile's keys for a schema registry if the command line has keys for one too (`given`), or if
/// the tool would use a registry that the profile does not name: that of the `--schema-registry` flag, or of
/// the environment. So no login goes to a registry for which it was not meant.
fn drop_foreign_registry(profile: &mut Properties, given: &Properties, url_flag: Option<&str>) {
    let is_for_registry =
        |key: &String| key.starts_with("schema.registry.") || key.starts_with("basic.auth.");
    let used_url = registry::url_of(url_flag, profile);
    let is_other = used_url.is_some_and(|url| profile.text(registry::URL) != Some(url.as_str()));
    if is_other || given.0.keys().any(is_for_registry) {
        profile.0.retain(|key, _| !is_for_registry(key));
    }
}

pub fn is_for_default_address(properties: &Properties) -> bool {
    properties.text(BROKERS) == Some(DEFAULT_ADDRESS)
}

impl Call {
    /// The flags with which this call has reached the cluster, for the commands that it suggests.
    pub fn connection_flags(&self) -> Vec<String> {
        let mut flags = Vec::new();
        for name in ["bootstrap-server", "profile", "command-config"] {
            flags.extend(self.flags.texts(name).iter().map(|value| flag(name, value)));
        }
        for (key, value) in self.flags.key_values("command-property") {
            // People paste output into tickets, so only the values that are known to be harmless show.
            let value = if PLAIN_PROPERTIES.contains(&key) {
                value
            } else {
                "..."
            };
            flags.push(flag("command-property", &format!("{key}={value}")));
        }
        flags
    }

    /// The client that the command line describes. It connects at its first call.
    pub fn cluster(&self) -> ToolResult<Cluster> {
        self.cluster_with(&self.client_properties()?)
    }

    /// For tools that first add properties of their own to [`Self::client_properties`].
    pub fn cluster_with(&self, properties: &Properties) -> ToolResult<Cluster> {
        jvm_options::check()?;
        let mut settings = ClientSettings::new(properties)?;
        let report: fn(&str) = |cause| output::note(&format!("Still trying: {cause}"));
        settings.delay_reporter = Some(DelayReporter::new(report));
        // `kavka topics` gives up soon. Under a stock name such as `kafka-topics.sh`, or with a timeout of
        // the user's, a tool keeps trying and says so.
        match self.manner {
            Manner::Kavka if properties.text("default.api.timeout.ms").is_none() => {
                settings.first_contact_timeout = FIRST_CONTACT_TIMEOUT;
            }
            _ => settings.on_slow_contact = Some(report),
        }
        let is_named = self.flags.has("bootstrap-server") || self.flags.has("profile");
        if !is_named && is_for_default_address(properties) {
            settings.no_contact_advice = Some(DEFAULT_ADDRESS_ADVICE);
        }
        Ok(Cluster::new(settings))
    }

    /// Flags override `--command-property`, which overrides `--command-config`, which overrides a profile.
    /// The variables of config providers are replaced.
    pub fn client_properties(&self) -> ToolResult<Properties> {
        self.client_properties_using(&[])
    }

    /// For a tool that acts under these `identities`. Those that a profile sets are named, because it may be
    /// a copy of an application's properties, and the command line does not show them.
    pub fn client_properties_using(&self, identities: &[Identity]) -> ToolResult<Properties> {
        let given = self.given_properties()?;
        let properties = self.checked_properties(given.clone(), self.manner == Manner::Kavka)?;
        for Identity { key, flag, effect } in identities {
            let is_given = given.text(key).is_some() || flag.is_some_and(|flag| self.flags.has(flag));
            if !is_given && let Some(value) = properties.text(key) {
                self.out
                    .warn(&format!("The profile sets {key}={value}, so this tool {effect}."));
            }
        }
        Ok(properties)
    }

    /// Like `client_properties`, but the default address applies under a stock name too. This is for
    /// `streams-application-reset`, which also has that default in Apache Kafka.
    pub fn properties_with_default_address(&self) -> ToolResult<Properties> {
        self.checked_properties(self.given_properties()?, true)
    }

    fn checked_properties(&self, given: Properties, has_default_address: bool) -> ToolResult<Properties> {
        let properties = self.properties_with(given, has_default_address)?;
        for mistake in client_keys::mistakes(&properties) {
            self.out.warn(&mistake);
        }
        Ok(properties)
    }

    fn properties_with(&self, given: Properties, has_default_address: bool) -> ToolResult<Properties> {
        let mut properties = match (has_address(&given), self.flags.text("profile")?) {
            // The credentials of a profile must never go to another cluster.
            (true, Some(_)) => misuse!("--profile cannot be used together with another bootstrap address."),
            (true, None) => given,
            (false, name) => self.on_top_of_profile(given, name)?,
        };
        match (has_address(&properties), has_default_address) {
            (true, _) => {}
            (false, true) => properties.set(BROKERS, DEFAULT_ADDRESS),
            (false, false) => misuse!("Missing required argument \"[bootstrap-server]\""),
        }
        if properties.text(BROKERS).is_some() {
            properties.0.remove(CONTROLLERS);
        }
        let mut resolved = ConfigProviders::declared_in(&properties.0)?.resolve(&properties.0, |_| true)?;
        // The client resolves its properties once more. The list of providers is removed, so that this second
        // pass leaves alone a secret that looks like a variable.
        resolved.remove(providers::KEY);
        Ok(Properties(resolved))
    }

    /// Without a `name`, the profile is that of `KAVKA_PROFILE`, the default one, or none.
    fn on_top_of_profile(&self, given: Properties, name: Option<&str>) -> ToolResult<Properties> {
        let mut profile = profiles::read(name, self.manner)?;
        // The user may have forgotten a profile that no flag names. A login on the command line may then be
        // meant for another cluster, and must not go to that of the profile.
        let is_implicit = name.is_none() && has_address(&profile);
        let secures = |key: &&String| SECURITY_PREFIXES.iter().any(|prefix| key.starts_with(prefix));
        if is_implicit && let Some(key) = given.0.keys().find(secures) {
            misuse!("{key} is set, but no address. Name the cluster with --bootstrap-server or --profile.");
        }
        let registry_url = self.flags.text_if_declared("schema-registry")?;
        drop_foreign_registry(&mut profile, &given, registry_url);
        profile.0.extend(given.0);
        Ok(profile)
    }

    /// The properties of the command line: its file, its single properties and its address.
    fn given_properties(&self) -> ToolResult<Properties> {
        let mut properties = Properties::default();
        if let Some(path) = self.flags.text("command-config")? {
            properties.0 = files::read_properties(path)?;
        }
        for (key, value) in self.flags.key_values("command-property") {
            properties.set(key, value);
        }
        let brokers = self.flags.text("bootstrap-server")?;
        match (brokers, self.flags.text_if_declared("bootstrap-controller")?) {
            (Some(_), Some(_)) => {
                misuse!("You cannot specify both --bootstrap-controller and --bootstrap-server.")
            }
            (Some(brokers), None) => properties.set(BROKERS, brokers),
            (None, Some(controllers)) => {
                properties.0.remove(BROKERS);
                properties.set(CONTROLLERS, controllers);
            }
            (None, None) => {}
        }
        Ok(properties)
    }
}

#[cfg(test)]
mod connection_test {
    use super::*;

    #[test]
    fn login_of_a_profile_goes_only_to_its_own_registry() {
        let of = |pairs: &[(&str, &str)]| {
            Properties(
                pairs
                    .iter()
                    .map(|(key, value)| (key.to_string(), value.to_string()))
                    .collect(),
            )
        };
        let (url, login) = (
            ("schema.registry.url", "http://own"),
            ("basic.auth.user.info", "a:b"),
        );
        for (given, flag, kept) in [
            (of(&[("acks", "1")]), None, 2),
            (of(&[]), Some("http://own"), 2),
            (of(&[]), Some("http://other"), 0),
            (of(&[(url.0, "http://other")]), None, 0),
            (of(&[login]), None, 0),
        ] {
            let mut profile = of(&[url, login]);
            drop_foreign_registry(&mut profile, &given, flag);
            assert_eq!(profile.0.len(), kept, "{given:?} {flag:?}");
        }
    }

    #[test]
    fn only_an_address_that_was_not_named_is_called_the_default() {
        let mut properties = Properties::default();
        properties.set(BROKERS, DEFAULT_ADDRESS);
        for (words, expected) in [
            (&["kavka"][..], Some(DEFAULT_ADDRESS_ADVICE)),
            (&["kavka", "--bootstrap-server", DEFAULT_ADDRESS], None),
        ] {
            let command = Command::new("kavka").args(broker_flags());
            let call = Call {
                flags: Flags::parse(command, Syntax::Plain, words.iter().map(Into::into).collect()).unwrap(),
                out: Output::new(Manner::Kavka),
                manner: Manner::Kavka,
            };
            let cluster = call.cluster_with(&properties).unwrap();
            assert_eq!(cluster.settings().no_contact_advice, expected);
        }
    }
}
