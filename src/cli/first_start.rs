//! Decides whether a node that finds unformatted log directories formats them or refuses to start.
//!
//! A disk that is not mounted looks like a new one, and formatting it would hide all data. So a node formats
//! by itself only if that was asked for: by running without a configuration file, by `docker-run`, or by
//! `kavka.auto.format.enable`. Even then it formats no directory beside one that a node has run on, unless
//! the operator adds a volume with `docker-run --ignore-formatted`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use kavka_config::KafkaConfig;
use kavka_io::clock::{Clock, SystemClock};
use kavka_io::disk::Disk;
use kavka_log::meta_properties::{CLUSTER_METADATA_DIR_NAME, MetaPropertiesEnsemble};

use super::{CliError, founding, founding_permit, misplaced_data};
use kavka_client::is_loopback;
use kavka_server::formatting::{self, FormatOptions, InitialControllers};
use kavka_telemetry::info;

/// How the node was started.
pub(super) enum Launch {
    WithFile,
    WithoutFile,
    /// By the image for Strimzi, with the file that its operator has written.
    Strimzi,
    /// By `kavka dev`, which has formatted it, and will remove its data.
    Dev,
    /// By `docker-run`, which knows the cluster id and so can format any node of a cluster.
    Image(FormatOptions),
}

/// Formats the log directories if that is allowed. What else is wrong with them is found when they are
/// opened.
pub(super) fn prepare_log_dirs(
    disk: &Arc<dyn Disk>,
    config: &KafkaConfig,
    launch: Launch,
) -> Result<(), CliError> {
    let ensemble = MetaPropertiesEnsemble::load(&**disk, &config.log_dirs, &config.metadata_log_dir);
    // A directory has `failed` if its `meta.properties` cannot be loaded. Opening it will report that.
    if ensemble.failed.contains_key(&config.metadata_log_dir) {
        return Ok(());
    }
    if ensemble.unformatted.is_empty() {
        founding_permit::use_up(disk, config, &ensemble)?;
        return check_metadata_log_exists(&**disk, config);
    }
    // These two fail if the data seems to lie elsewhere, such as behind a broken link.
    formatting::misplaced_data::check(&ensemble.unformatted)?;
    if matches!(launch, Launch::Image(_)) {
        misplaced_data::check_image_defaults(&**disk, config, &ensemble.unformatted)?;
    }
    // A node is new if it has never run on any of its directories.
    let is_new = ensemble.failed.is_empty()
        && ensemble
            .formatted
            .keys()
            .all(|dir| formatting::is_unused(&**disk, dir));
    let is_enabled_by_default = matches!(launch, Launch::WithoutFile | Launch::Image(_));
    let is_enabled = config.kavka_auto_format_enable.unwrap_or(is_enabled_by_default);
    let may_format = is_new && is_enabled;
    let mut options = match launch {
        // The image brings its own options. With `--ignore-formatted` it formats in any case.
        Launch::Image(options) if may_format || options.ignore_formatted => options,
        _ if may_format => options_of_whole_cluster(&**disk, config, &ensemble.unformatted)?,
        _ => return refuse_if_nothing_is_formatted(config, &ensemble, is_new),
    };
    // Some directories may be formatted already, as after an interrupted attempt. The rest get their id.
    if let Some(cluster_id) = ensemble.cluster_id() {
        options.cluster_id = cluster_id.to_owned();
        options.ignore_formatted = true;
    }
    // A new controller may first have to ask the others whether there is a quorum to join.
    if is_new && config.is_controller() && ensemble.unformatted.contains(&config.metadata_log_dir) {
        founding::complete(config, &mut options)?;
    }
    format_and_log(disk, config, &options)
}

/// For a node that may not format. Fails if the node is new and has no formatted directory. Any other node
/// goes on with its start, and is judged when its directories are opened.
fn refuse_if_nothing_is_formatted(
    config: &KafkaConfig,
    ensemble: &MetaPropertiesEnsemble,
    is_new: bool,
) -> Result<(), CliError> {
    if is_new && ensemble.formatted.is_empty() {
        return Err(not_formatted(
            config,
            &ensemble.unformatted,
            "kavka.auto.format.enable is off",
        ));
    }
    Ok(())
}

/// Without a given cluster id, only a node that is a whole cluster can format itself.
fn options_of_whole_cluster(
    disk: &dyn Disk,
    config: &KafkaConfig,
    unformatted: &[PathBuf],
) -> Result<FormatOptions, CliError> {
    let refusal = |reason: &str| not_formatted(config, unformatted, reason);
    if let Some(dir) = unformatted.iter().find(|dir| !formatting::is_unused(disk, dir)) {
        return Err(refusal(&format!("{} is not empty", dir.display())));
    }
    Ok(FormatOptions {
        cluster_id: kavka_concepts::ids::random_uuid(),
        initial_controllers: sole_voter(config).map_err(refusal)?,
        ..FormatOptions::default()
    })
}

pub(super) fn format_and_log(
    disk: &Arc<dyn Disk>,
    config: &KafkaConfig,
    options: &FormatOptions,
) -> Result<(), CliError> {
    let (now_ms, mut output) = (SystemClock::new().now_ms(), Vec::new());
    formatting::format(disk, config, options, now_ms, kavka_io::random, &mut output)?;
    let output = String::from_utf8_lossy(&output);
    for line in output.lines().filter(|line| line.starts_with("Formatting")) {
        info!("{line}");
    }
    Ok(())
}

fn not_formatted(config: &KafkaConfig, dirs: &[PathBuf], reason: &str) -> CliError {
    let flags = match sole_voter(config) {
        Ok(InitialControllers::Standalone) => "-t $(kavka random-uuid) --standalone",
        Ok(_) => "-t $(kavka random-uuid)",
        // Any other flag would found a second quorum beside the one that this controller belongs to.
        Err(_) if config.is_controller() && config.auto_founds_quorum() => {
            "-t <the id that all nodes of the cluster share> --no-initial-controllers"
        }
        Err(_) if config.is_controller() && config.controller_quorum_voters.is_empty() => {
            "-t <the id that all nodes of the cluster share> \
             <--no-initial-controllers to join a quorum, or --initial-controllers LIST to found one>"
        }
        Err(_) => "-t <the id that all nodes of the cluster share>",
    };
    // The start script of `kavka init` runs the node in its folder.
    let command = match ["format", "internal.pem"]
        .iter()
        .all(|name| Path::new(name).is_file())
    {
        true => "./format in its directory".to_owned(),
        false => format!("`kavka format -c <file> {flags}`"),
    };
    let dirs: Vec<_> = dirs.iter().map(|dir| dir.to_string_lossy()).collect();
    CliError(format!(
        "No readable meta.properties files found in {}. If this node had data, check the path and the \
         mounts. If it is new, run {command}. It does not format by itself, because {reason}.",
        dirs.join(", ")
    ))
}

/// Fails if the only voter has partitions but no metadata log. It cannot fetch that log from anywhere, and
/// would take all its partitions for strays, which belong to no topic.
fn check_metadata_log_exists(disk: &dyn Disk, config: &KafkaConfig) -> Result<(), CliError> {
    let metadata_log = config.metadata_log_dir.join(CLUSTER_METADATA_DIR_NAME);
    if sole_voter(config).is_err() || disk.exists(&metadata_log) {
        return Ok(());
    }
    for dir in &config.log_dirs {
        for (name, _) in disk.list(dir).unwrap_or_default() {
            if disk.exists(&dir.join(name).join("partition.metadata")) {
                let (metadata_log, dir) = (metadata_log.display(), dir.display());
                refuse!("The metadata log {metadata_log} is missing, but {dir} holds partitions.");
            }
        }
    }
    Ok(())
}

/// How to format a node that is a whole cluster, or the reason why it may be one of several nodes. A
/// controller that lost its disk must not found a second cluster beside the others.
fn sole_voter(config: &KafkaConfig) -> Result<InitialControllers, &'static str> {
    if !config.is_broker() || !config.is_controller() {
        return Err("it does not have both roles");
    }
    match config.controller_quorum_voters.as_slice() {
        // A static quorum takes its voters from the configuration, so formatting names none.
        [_] => Ok(InitialControllers::NotGiven),
        [_, ..] => Err("controller.quorum.voters names other nodes"),
        [] if config.controller_quorum_auto_join_enable => Err("controller.quorum.auto.join.enable is set"),
        [] if bootstraps_from_itself(config) => Ok(InitialControllers::Standalone),
        [] => Err("controller.quorum.bootstrap.servers names more than its own controller listener"),
    }
}

/// True if the only entry of `controller.quorum.bootstrap.servers` is this node's controller listener.
pub(super) fn bootstraps_from_itself(config: &KafkaConfig) -> bool {
    let [(host, port)] = config.controller_quorum_bootstrap_servers.as_slice() else {
        return false;
    };
    config.advertised_controller_listeners.iter().any(|endpoint| {
        let is_host = endpoint.host == *host || (endpoint.host.is_empty() && is_loopback(host));
        is_host && endpoint.port == *port
    })
}

#[cfg(test)]
#[path = "first_start_test.rs"]
mod first_start_test;
