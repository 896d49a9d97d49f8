//! The commands of `kafka-storage.sh`, with the same flags and the same output.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::common::ids::random_uuid;
use crate::config::KafkaConfig;
use crate::config::error::hide_password;
use crate::io::clock::{Clock, SystemClock};
use crate::io::disk::{Disk, SystemDisk};
use crate::log::meta_properties::{META_PROPERTIES_NAME, MetaProperties};
use crate::tools::cluster::feature_levels::{
    feature_dependencies, parse_feature, parse_release, version_mapping,
};

use super::{CliError, flag_value, node_config, scram};
use crate::server::formatting::{self, DynamicVoter, FormatOptions, InitialControllers};

/// The flags of all storage commands. Each command accepts only its own.
#[derive(Debug, Default)]
pub(super) struct StorageArguments {
    pub config: Option<PathBuf>,
    pub overrides: Vec<(String, String)>,
    release_version: Option<String>,
    features: Vec<(String, i16)>,
    pub format: FormatOptions,
    /// The `NAME=VALUE` arguments of `docker-run`.
    pub variables: Vec<OsString>,
    /// The file that `docker-run` writes instead of running the node.
    pub written_config: Option<PathBuf>,
}

pub(super) fn run(command: &str, arguments: Vec<OsString>, out: &mut dyn Write) -> Result<(), CliError> {
    let arguments = parse_arguments(command, arguments)?;
    let disk: Arc<dyn Disk> = Arc::new(SystemDisk::new());
    match command {
        "random-uuid" => Ok(writeln!(out, "{}", random_uuid())?),
        "version-mapping" => Ok(version_mapping(arguments.release_version.as_deref(), out)?),
        "feature-dependencies" => Ok(feature_dependencies(&arguments.features, out)?),
        "info" => info(&*disk, &load_config(&arguments)?, out),
        _ => format(&disk, arguments, out),
    }
}

pub(super) fn parse_arguments(command: &str, arguments: Vec<OsString>) -> Result<StorageArguments, CliError> {
    use lexopt::Arg::{Long, Short, Value};
    let mut parsed = StorageArguments::default();
    let options = &mut parsed.format;
    let parser = &mut lexopt::Parser::from_args(arguments);
    let is_format = matches!(command, "format" | "docker-run");
    let takes_config = is_format || command == "info";
    while let Some(argument) = parser.next()? {
        match argument {
            Long("config") | Short('c') if takes_config => parsed.config = Some(parser.value()?.into()),
            Long("override") if takes_config => parsed.overrides.push(node_config::parse_override(parser)?),
            Long("release-version") | Short('r') if is_format || command == "version-mapping" => {
                let release = parsed.release_version.insert(flag_value(parser)?);
                options.release_version = Some(parse_release(release)?);
            }
            Long("feature") | Short('f') if is_format || command == "feature-dependencies" => {
                parsed.features.push(parse_feature(&flag_value(parser)?)?);
            }
            Long("write-config") if command == "docker-run" => {
                parsed.written_config = Some(parser.value()?.into())
            }
            Value(variable) if command == "docker-run" => parsed.variables.push(variable),
            other if !is_format => refuse!("kavka {command}: {}", other.unexpected()),
            Long("cluster-id") | Short('t') => options.cluster_id = flag_value(parser)?,
            Long("add-scram") | Short('S') => {
                let user = scram::parse(&flag_value(parser)?, crate::io::random)?;
                options.scram_users.push(user);
            }
            Long("ignore-formatted") | Short('g') => options.ignore_formatted = true,
            Long("standalone") | Short('s') => set_initial(options, InitialControllers::Standalone)?,
            Long("no-initial-controllers") | Short('N') => set_initial(options, InitialControllers::None)?,
            Long("initial-controllers") | Short('I') => {
                let voters = DynamicVoter::parse_list(&flag_value(parser)?)?;
                set_initial(options, InitialControllers::Voters(voters))?;
            }
            other => refuse!(
                "kavka {command}: {}",
                hide_password(&other.unexpected().to_string())
            ),
        }
    }
    options.features = parsed.features.iter().cloned().collect();
    Ok(parsed)
}

fn set_initial(options: &mut FormatOptions, initial: InitialControllers) -> Result<(), CliError> {
    if options.initial_controllers != InitialControllers::NotGiven {
        refuse!("--standalone, --no-initial-controllers and --initial-controllers exclude each other");
    }
    options.initial_controllers = initial;
    Ok(())
}

fn load_config(arguments: &StorageArguments) -> Result<KafkaConfig, CliError> {
    if arguments.config.is_none() && arguments.overrides.is_empty() {
        refuse!("argument --config/-c is required");
    }
    node_config::load(arguments.config.as_deref(), &arguments.overrides)
}

fn format(disk: &Arc<dyn Disk>, arguments: StorageArguments, out: &mut dyn Write) -> Result<(), CliError> {
    let config = load_config(&arguments)?;
    if arguments.format.cluster_id.is_empty() {
        refuse!("argument --cluster-id/-t is required");
    }
    let now_ms = SystemClock::new().now_ms();
    Ok(formatting::format(
        disk,
        &config,
        &arguments.format,
        now_ms,
        crate::io::random,
        out,
    )?)
}

/// What `info` finds in a node's log directories.
pub(super) struct StorageInfo {
    pub(super) found: Vec<PathBuf>,
    /// The ids in the first directory that is formatted.
    pub(super) first: Option<MetaProperties>,
    pub(super) problems: Vec<String>,
}

pub(super) fn info_for(arguments: Vec<OsString>) -> Result<StorageInfo, CliError> {
    let config = load_config(&parse_arguments("info", arguments)?)?;
    Ok(inspect(&SystemDisk::new(), &config))
}

fn inspect(disk: &dyn Disk, config: &KafkaConfig) -> StorageInfo {
    let mut problems: Vec<String> = Vec::new();
    let mut found: Vec<PathBuf> = Vec::new();
    let mut first: Option<MetaProperties> = None;
    let dirs = config.log_dirs.iter().chain([&config.metadata_log_dir]);
    for dir in dirs.cloned().collect::<BTreeSet<_>>() {
        match disk.list(&dir) {
            Ok(_) => found.push(dir.clone()),
            Err(_) if disk.exists(&dir) => problems.push(format!("{} is not a directory", dir.display())),
            Err(_) => problems.push(format!("{} does not exist", dir.display())),
        }
        if found.last() == Some(&dir) {
            check_directory(disk, &dir, &mut first, &mut problems);
        }
    }
    if let Some(metadata) = &first
        && metadata.node_id != config.node_id
    {
        problems.push(format!(
            "Stored node id {} doesn't match the configured node id {}.",
            metadata.node_id, config.node_id
        ));
    }
    StorageInfo {
        found,
        first,
        problems,
    }
}

fn info(disk: &dyn Disk, config: &KafkaConfig, out: &mut dyn Write) -> Result<(), CliError> {
    let StorageInfo {
        found,
        first,
        problems,
    } = inspect(disk, config);
    if !found.is_empty() {
        let noun = if found.len() == 1 {
            "directory"
        } else {
            "directories"
        };
        writeln!(out, "Found log {noun}:")?;
        for dir in &found {
            writeln!(out, "  {}", dir.display())?;
        }
        writeln!(out)?;
    }
    if let Some(metadata) = &first {
        writeln!(out, "Found metadata: {metadata}\n")?;
    }
    if problems.is_empty() {
        return Ok(());
    }
    let plural = if problems.len() == 1 { "" } else { "s" };
    writeln!(out, "Found problem{plural}:")?;
    for problem in &problems {
        writeln!(out, "  {problem}")?;
    }
    writeln!(out)?;
    Err(CliError::new(""))
}

fn check_directory(
    disk: &dyn Disk,
    dir: &Path,
    first: &mut Option<MetaProperties>,
    problems: &mut Vec<String>,
) {
    let path = dir.join(META_PROPERTIES_NAME);
    let Ok(bytes) = disk.read(&path) else {
        problems.push(format!("{} is not formatted.", dir.display()));
        return;
    };
    match (
        MetaProperties::parse(&String::from_utf8_lossy(&bytes)),
        first.as_ref(),
    ) {
        (Err(reason), _) => problems.push(format!("Error loading {}: {reason}", path.display())),
        (Ok(properties), None) => *first = Some(properties),
        (Ok(properties), Some(first)) if properties.cluster_id != first.cluster_id => {
            problems.push("Mismatched cluster IDs between storage directories.".to_owned());
        }
        (Ok(properties), Some(first)) if properties.node_id != first.node_id => {
            problems.push("Mismatched node IDs between storage directories.".to_owned());
        }
        _ => {}
    }
}

#[cfg(test)]
#[path = "storage_test.rs"]
mod storage_test;
