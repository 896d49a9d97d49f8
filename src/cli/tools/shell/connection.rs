//! The flags and files that lead a tool to its cluster.

use std::path::Path;
use std::time::Duration;

use clap::{Arg, ValueHint};

use super::flags::value;
use super::{Call, Manner, ToolResult, output};
use crate::cluster_client::{ClientSettings, Cluster, Properties};
use crate::config::java::jvm_options;
use crate::config::properties;

const DEFAULT_ADDRESS: &str = "localhost:9092";
/// A person who has mistyped an address does not want to wait for the minute that scripts rely on.
const FIRST_CONTACT_TIMEOUT: Duration = Duration::from_secs(5);
const HEADING: &str = "Connection";

/// The flags of every tool that talks to brokers. They may stand before or after a subcommand.
pub(in crate::cli::tools) fn broker_flags() -> [Arg; 4] {
    [
        value("bootstrap-server", "HOST:PORT,...", "Brokers of the cluster."),
        value(
            "command-config",
            "FILE",
            "A file with the client's properties, such as those of TLS and SASL.",
        )
        .value_hint(ValueHint::FilePath),
        value(
            "command-property",
            "KEY=VALUE",
            "One property of the client. It overrides the file.",
        ),
        value("profile", "NAME", "A stored address with its properties."),
    ]
    .map(|flag| flag.global(true).help_heading(HEADING))
}

/// The further flag of a tool that can also talk to the controllers.
pub(in crate::cli::tools) fn controller_flag() -> Arg {
    let flag = value(
        "bootstrap-controller",
        "HOST:PORT,...",
        "Controllers, in place of brokers.",
    );
    flag.global(true).help_heading(HEADING)
}

impl Call {
    /// The client that the command line describes. It connects at its first call.
    pub(in crate::cli::tools) fn cluster(&self) -> ToolResult<Cluster> {
        self.cluster_with(&self.client_properties()?)
    }

    /// For tools that first add properties of their own to [`Self::client_properties`].
    pub(in crate::cli::tools) fn cluster_with(&self, properties: &Properties) -> ToolResult<Cluster> {
        jvm_options::check()?;
        let mut settings = ClientSettings::new(properties)?;
        match self.manner {
            Manner::Kavka if properties.text("default.api.timeout.ms").is_none() => {
                settings.first_contact_timeout = FIRST_CONTACT_TIMEOUT;
            }
            _ => settings.on_slow_contact = Some(|cause| output::note(&format!("Still trying: {cause}"))),
        }
        Ok(Cluster::new(settings))
    }

    /// Flags override `--command-property`, which overrides `--command-config`.
    pub(in crate::cli::tools) fn client_properties(&self) -> ToolResult<Properties> {
        let mut properties = Properties::default();
        if let Some(path) = self.flags.text("command-config")? {
            properties.0 = properties::read(Path::new(path))?;
        }
        for (key, value) in self.flags.key_values("command-property") {
            properties.set(key, value);
        }
        let brokers = self.flags.text("bootstrap-server")?;
        let (key, other_key, addresses) = match (brokers, self.flags.text("bootstrap-controller")?) {
            (Some(_), Some(_)) => {
                misuse!("You cannot specify both --bootstrap-controller and --bootstrap-server.")
            }
            (Some(brokers), None) => ("bootstrap.servers", "bootstrap.controllers", brokers),
            (None, Some(controllers)) => ("bootstrap.controllers", "bootstrap.servers", controllers),
            (None, None) => {
                if self.manner == Manner::Stock && properties.text("bootstrap.servers").is_none() {
                    misuse!("Missing required argument \"[bootstrap-server]\"");
                }
                properties.set_if_absent("bootstrap.servers", DEFAULT_ADDRESS);
                return Ok(properties);
            }
        };
        properties.0.remove(other_key);
        properties.set(key, addresses);
        Ok(properties)
    }
}
