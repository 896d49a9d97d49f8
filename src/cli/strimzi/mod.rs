//! `kavka strimzi-run` does in a pod what the start script and the agent of Strimzi's image do.
//!
//! | file | job |
//! | --- | --- |
//! | `agent.rs` | the port that the operator asks, and the one of the readiness probe |
//! | `log_levels.rs` | follows `log4j2.properties` |
//! | `plug_ins.rs` | what to use in place of the Java classes that a `Kafka` resource can ask for |
//! | `volumes.rs` | formats new volumes, and moves the metadata log |
//!
//! The node gets `server.config` as it is, and no key from the environment. The operator compares the file
//! with DescribeConfigs, and would restart a node with a further key at every pass.

mod agent;
mod log_levels;
pub(super) mod plug_ins;
mod volumes;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Command;

use super::basic_command::BasicCommand;
use super::docker::Settings;
use super::first_start::Launch;
use super::{CliError, start};
use kavka_concepts::self_healing::{HealingMode, SELF_HEALING};
use kavka_config::properties;
use kavka_io::signals::StopSignals;
use kavka_server::NodeProgress;
use kavka_shell::Flags;
use kavka_shell::flags::value;
use kavka_telemetry::complaints::Cause;
use kavka_telemetry::{logging, warn};

pub(super) const COMMAND: BasicCommand = BasicCommand {
    name: "strimzi-run",
    summary: "runs a node in a pod of the Strimzi operator",
    flags,
    main: |flags, _| run(flags).map_err(with_advice),
};

fn flags(command: Command) -> Command {
    let command = command.args([
        value(
            "folder",
            "DIR",
            "The files that the operator has made. The default is /opt/kafka/custom-config.",
        ),
        value(
            "agent-address",
            "[HOST]:PORT",
            "The address at which the operator queries the node. The default is :8443.",
        ),
        value(
            "probe-address",
            "[HOST]:PORT",
            "The address of the readiness probe. The default is 127.0.0.1:8080.",
        ),
    ]);
    command.after_help("The image for Strimzi calls it. docs/reference/setup/strimzi.md is the manual.")
}

fn folder_of(flags: &Flags) -> PathBuf {
    flags
        .last_path("folder")
        .unwrap_or_else(|| "/opt/kafka/custom-config".into())
}

/// The properties of the node that these arguments start in `working_directory`.
pub(super) fn properties_of(words: &[OsString], working_directory: &Path) -> Result<Settings, CliError> {
    let folder = working_directory.join(folder_of(&COMMAND.parse(words)?));
    Ok(properties::read(&folder.join("server.config"))?)
}

fn run(flags: &Flags) -> Result<(), CliError> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .thread_name("kavka-agent")
        .enable_all()
        .build()?;
    // Process 1 of a container ignores SIGTERM unless it listens for it, and the next steps can take long. So
    // listening begins now, and the node takes the listener over when it starts.
    runtime
        .block_on(async { StopSignals::listen() })?
        .keep_for_the_node();
    let (folder, variables): (_, Settings) = (folder_of(flags), super::environment().collect());
    logging::init();
    log_levels::follow(folder.join("log4j2.properties"))?;
    for field in fields_without_effect(&variables) {
        warn!("{field} of the Kafka resource has no effect, because kavka has no JVM.");
    }
    let read = start::rereading(&folder.join("server.config"), &[]);
    let config = read()?;
    let asks_for_healing = HealingMode::of(&config.kavka_self_healing) != HealingMode::Off;
    let _shown_in_status = asks_for_healing.then(|| {
        Cause::of_setting(|| {
            warn!("Configuration {SELF_HEALING} is ignored: moves would disturb Strimzi's rolling restarts.");
        })
    });
    let progress = Arc::<NodeProgress>::default();
    let address = |flag: &str, default| flags.texts(flag).last().map_or(default, String::as_str);
    let ports = agent::AgentPorts {
        operator: address("agent-address", ":8443"),
        probe: address("probe-address", "127.0.0.1:8080"),
        tls: agent::tls_of_pod(&folder, &variables)?,
    };
    let _servers = ports.serve(config.is_broker(), &progress, runtime.handle())?;
    volumes::prepare(&folder, &config)?;
    start::run_node(config, Some(read), Launch::Strimzi, progress)
}

/// The fields of the user's `Kafka` resource that ask something of a JVM. The operator passes each on as a
/// variable, and sets some of them in any case. So only a value other than the usual one counts.
fn fields_without_effect(variables: &Settings) -> impl Iterator<Item = &'static str> {
    // Each row has the variable, its usual value, and the field.
    let fields = [
        ("STRIMZI_JMX_ENABLED", "false", "jmxOptions"),
        ("KAFKA_HEAP_OPTS", "-Xms128M", "The heap size in jvmOptions"),
        ("KAFKA_JVM_PERFORMANCE_OPTS", "", "-XX in jvmOptions"),
        (
            "STRIMZI_KAFKA_GC_LOG_ENABLED",
            "false",
            "gcLoggingEnabled in jvmOptions",
        ),
    ];
    fields.into_iter().filter_map(|(name, usual, field)| {
        let is_asked_for = variables
            .get(name)
            .is_some_and(|text| !["", usual].contains(&text.trim()));
        is_asked_for.then_some(field)
    })
}

/// Users cannot edit the operator's file, so a refusal also names the field of their resource.
fn with_advice(error: CliError) -> CliError {
    match plug_ins::advice_for(&error.0) {
        Some(advice) => CliError(format!("{}. {advice}", error.0.trim_end_matches('.'))),
        None => error,
    }
}
