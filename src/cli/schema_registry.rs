//! `kavka schema-registry` runs the schema registry alone, from a file, from variables or from flags.

use std::ffi::OsString;

use clap::Command;

use super::basic_command::{BasicCommand, file_argument};
use super::docker::{Settings, key_after_prefix};
use super::{CliError, start};
use kavka_config::java::jvm_options;
use kavka_config::properties;
use kavka_io::signals::StopSignals;
use kavka_network::descriptors;
use kavka_registry::alone::LoneRegistry;
use kavka_shell::Flags;
use kavka_shell::flags::{file, value};
use kavka_telemetry::logging;

pub(super) const COMMAND: BasicCommand = BasicCommand {
    name: "schema-registry",
    summary: "serves the schema registry for any Kafka cluster",
    flags,
    main: run,
};

fn flags(command: Command) -> Command {
    let command = command.args([
        file_argument("The properties of Confluent's registry."),
        value("override", "KEY=VALUE", "Overrides one of those properties."),
        value("bootstrap-server", "HOST:PORT,...", "The brokers."),
        file(
            "command-config",
            "A Kafka client's TLS and SASL properties, for the brokers.",
        ),
        value("listen", "HOST:PORT", "Where to serve."),
    ]);
    command.after_help(
        "Without a file, it reads the SCHEMA_REGISTRY_* variables of the image cp-schema-registry. Without those too, \
         it serves localhost:8081 for the broker at localhost:9092. It asks for no login.",
    )
}

fn run(flags: &Flags, _: &[OsString]) -> Result<(), CliError> {
    logging::init();
    jvm_options::check()?;
    let settings = settings_of(flags)?;
    let machine = rustix::system::uname();
    let registry = LoneRegistry::open(&settings, &machine.nodename().to_string_lossy())?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let connections_max = kavka_http::program_connections_max(descriptors::raise_soft_limit());
    let served = runtime.block_on(async {
        let mut signals = StopSignals::listen()?;
        registry
            .serve(connections_max, Box::pin(signals.received()))
            .await
    });
    runtime.shutdown_background();
    Ok(served?)
}

/// The file, or else the variables, or else the defaults. The other flags override these.
fn settings_of(flags: &Flags) -> Result<Settings, CliError> {
    let mut settings = match flags.last_path("file") {
        Some(path) => properties::read(&path)?,
        None => of_variables(super::environment()),
    };
    if settings.is_empty() {
        let local = [
            ("listeners", "localhost:8081"),
            ("kafkastore.bootstrap.servers", "localhost:9092"),
        ];
        settings = local.map(|(key, text)| (key.to_owned(), text.to_owned())).into();
    }
    if let Some(path) = flags.last_path("command-config") {
        for (key, text) in properties::read(&path)? {
            // The keys for the registry's client begin with `kafkastore.`. Config providers serve all keys.
            let prefix = if key.starts_with(kavka_config::providers::KEY) {
                ""
            } else {
                "kafkastore."
            };
            settings.insert(format!("{prefix}{key}"), text);
        }
    }
    for (flag, key) in [
        ("bootstrap-server", "kafkastore.bootstrap.servers"),
        ("listen", "listeners"),
    ] {
        if flags.has(flag) {
            settings.insert(key.to_owned(), flags.texts(flag).join(","));
        }
    }
    settings.extend(start::overrides(flags)?);
    Ok(settings)
}

/// In a variable's name, one underscore stands for a dot, two for an underscore and three for a dash.
fn of_variables(variables: impl Iterator<Item = (String, String)>) -> Settings {
    let property = |(name, value): (String, String)| {
        let key = key_after_prefix("SCHEMA_REGISTRY_", &name)?;
        // These are for the JVM, or tell a client where the registry is.
        let first = key.split('.').next();
        let is_foreign = matches!(first, Some("log4j" | "jmx" | "url")) || key.ends_with("opts");
        (!is_foreign).then_some((key, value))
    };
    variables.filter_map(property).collect()
}
