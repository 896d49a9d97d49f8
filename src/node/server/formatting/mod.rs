//! Formats log directories, like Kafka's `Formatter`. All options are checked before anything is written.
//!
//! A directory counts as formatted once it has `meta.properties`, so a controller's bootstrap checkpoint is
//! written before that file.

macro_rules! refuse {
    ($($reason:tt)*) => {
        return Err(FormatError::Refused(format!($($reason)*)))
    };
}

pub mod misplaced_data;

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use uuid::Uuid;

use kavka_concepts::feature_table::{FEATURES, Feature};
use kavka_concepts::ids::{generate_directory_id, parse_directory_id};
use kavka_concepts::meta_properties::{META_PROPERTIES_NAME, MetaProperties};
use kavka_concepts::metadata_version::{KRAFT_VERSION, MetadataVersion};
use kavka_config::KafkaConfig;
use kavka_io::disk::Disk;
use kavka_log::meta_properties::{
    self, CLUSTER_METADATA_DIR_NAME, MetaPropertiesEnsemble, MetaPropertiesError,
};
use kavka_protocol::StrBytes;
use kavka_protocol::records::metadata::{FeatureLevelRecord, MetadataRecord, UserScramCredentialRecord};
use kavka_raft::files::storage::{BootstrapCheckpoint, BootstrapVoter, write_bootstrap_checkpoint};
use kavka_raft::{RaftEndpoint, RaftError};

/// The line that tells the user why the directories were not formatted.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    #[error("{0}")]
    Refused(String),
    #[error("{}: {source}", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Output(#[from] io::Error),
    #[error(transparent)]
    MetaProperties(#[from] MetaPropertiesError),
    #[error(transparent)]
    Raft(#[from] RaftError),
}

impl FormatError {
    fn refused(reason: impl Into<String>) -> Self {
        Self::Refused(reason.into())
    }
}

/// The first voters of a dynamic quorum.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum InitialControllers {
    #[default]
    NotGiven,
    /// This node is the only voter.
    Standalone,
    /// `--no-initial-controllers`: this node learns the voters from the quorum that it joins.
    None,
    Voters(Vec<DynamicVoter>),
}

/// An entry of `--initial-controllers`, written as `id@host:port:directory`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DynamicVoter {
    pub id: i32,
    pub host: String,
    pub port: u16,
    pub directory_id: Uuid,
}

#[derive(Debug, Clone, Default)]
pub struct FormatOptions {
    pub cluster_id: String,
    pub ignore_formatted: bool,
    pub release_version: Option<MetadataVersion>,
    pub features: BTreeMap<String, i16>,
    pub initial_controllers: InitialControllers,
    pub scram_users: Vec<UserScramCredentialRecord>,
}

impl DynamicVoter {
    pub fn parse(text: &str) -> Result<Self, FormatError> {
        let invalid = |message: &str| FormatError::refused(format!("{message} (in {text})"));
        let (id, rest) = text
            .trim()
            .split_once('@')
            .ok_or_else(|| invalid("No @ found in dynamic voter string."))?;
        let id: i32 = id
            .parse()
            .map_err(|_| invalid("Failed to parse node id in dynamic voter string."))?;
        if id < 0 {
            refuse!("Invalid negative node id {id} in dynamic voter string.");
        }
        let (address, directory_id) = rest
            .rsplit_once(':')
            .ok_or_else(|| invalid("No colon following port could be found."))?;
        let (host, port) = kavka_config::listeners::parse_host_port(address)
            .ok_or_else(|| invalid("Failed to parse host and port in dynamic voter string."))?;
        let directory_id = parse_directory_id(directory_id)
            .ok_or_else(|| invalid("Failed to parse directory ID in dynamic voter string."))?;
        // Java writes an IPv6 address with all its zeros.
        let host = match host.parse::<std::net::Ipv6Addr>() {
            Ok(address) => address.segments().map(|part| format!("{part:x}")).join(":"),
            Err(_) => host,
        };
        Ok(Self {
            id,
            host,
            port,
            directory_id,
        })
    }

    pub fn parse_list(text: &str) -> Result<Vec<Self>, FormatError> {
        let mut voters = BTreeMap::new();
        for entry in text.trim().split(',').filter(|entry| !entry.is_empty()) {
            let voter = Self::parse(entry)?;
            if let Some(repeated) = voters.insert(voter.id, voter) {
                refuse!("Node id {} was specified more than once.", repeated.id);
            }
        }
        if voters.is_empty() {
            refuse!("No voters given.");
        }
        Ok(voters.into_values().collect())
    }
}

/// What formatting will write.
#[derive(Debug)]
struct FormatPlan {
    release_name: &'static str,
    metadata_version: i16,
    kraft_version: i16,
    /// The levels above 0: `metadata.version` first, then by name. `kraft.version` is not among them.
    feature_levels: Vec<(&'static str, i16)>,
    /// `None` if no voters are written, because the quorum is static or the node will learn them from it.
    voters: Option<Vec<DynamicVoter>>,
    scram_users: Vec<UserScramCredentialRecord>,
}

/// Formats the directories of `config` that are not formatted yet; lines for the user go to `out`.
pub fn format(
    disk: &Arc<dyn Disk>,
    config: &KafkaConfig,
    options: &FormatOptions,
    now_ms: i64,
    mut random: impl FnMut() -> u128,
    out: &mut dyn Write,
) -> Result<(), FormatError> {
    // This sorts the directories into formatted, unformatted and failed ones.
    let ensemble = MetaPropertiesEnsemble::load(&**disk, &config.log_dirs, &config.metadata_log_dir);
    let mut options = options.clone();
    // The voters are on disk already, so adding a data directory needs no flag about them.
    if ensemble.formatted.contains_key(&config.metadata_log_dir)
        && options.initial_controllers == InitialControllers::NotGiven
    {
        options.initial_controllers = InitialControllers::None;
    }
    let plan = plan(config, &options, &mut random)?;
    check_directories(&ensemble, config, &options)?;
    for dir in ensemble.failed.keys().map(|dir| dir.display()) {
        writeln!(out, "I/O error trying to read log directory {dir}. Ignoring...")?;
    }
    if ensemble.unformatted.is_empty() {
        if ensemble.formatted.is_empty() {
            refuse!("No available log directories to format.");
        }
        writeln!(out, "All of the log directories are already formatted.")?;
        return Ok(());
    }
    // Kafka prints the keys of the users in this line, and they work as a login.
    if plan.scram_users.is_empty() {
        writeln!(out, "Bootstrap metadata: {}", describe_bootstrap(&plan))?;
    }
    let mut voters = plan.voters.iter().flatten();
    let own_voter = voters.find(|voter| voter.id == config.node_id);
    for dir in &ensemble.unformatted {
        let is_metadata_log_dir = *dir == config.metadata_log_dir;
        let kind = match (is_metadata_log_dir, &plan.voters, own_voter) {
            (false, ..) => "data directory",
            (true, None, _) => "metadata directory",
            (true, Some(_), None) => "dynamic metadata directory",
            (true, Some(_), Some(_)) => "dynamic metadata voter directory",
        };
        let (path, release) = (dir.display(), plan.release_name);
        writeln!(out, "Formatting {kind} {path} with metadata.version {release}.")?;
        if is_metadata_log_dir && config.is_controller() {
            write_checkpoint(disk, config, &plan, now_ms)?;
        }
        let directory_id = match own_voter {
            Some(voter) if is_metadata_log_dir => voter.directory_id,
            _ => generate_directory_id(&mut random),
        };
        let properties = MetaProperties {
            cluster_id: options.cluster_id.clone(),
            node_id: config.node_id,
            directory_id: Some(directory_id),
        };
        meta_properties::write(&**disk, dir, &properties)?;
    }
    Ok(())
}

fn check_directories(
    ensemble: &MetaPropertiesEnsemble,
    config: &KafkaConfig,
    options: &FormatOptions,
) -> Result<(), FormatError> {
    // This refuses a directory that only looks empty, because its data seems to lie elsewhere.
    misplaced_data::check(&ensemble.unformatted)?;
    ensemble.verify(Some(&options.cluster_id), config.node_id)?;
    // `-t "$(kavka cluster cluster-id)"` would store the label as a part of the id. If a directory is
    // formatted already, `verify` has just found the same id there, and the other directories need it too.
    if let Some((_, id)) = options.cluster_id.split_once("Cluster ID:")
        && ensemble.formatted.is_empty()
    {
        refuse!(
            "The cluster id holds the whole line that `cluster cluster-id` prints. Give only {}",
            id.trim()
        );
    }
    if let Some(formatted) = ensemble.formatted.keys().next()
        && !options.ignore_formatted
    {
        refuse!(
            "Log directory {} is already formatted. Use --ignore-formatted to ignore this directory and \
             format the others.",
            formatted.display()
        );
    }
    Ok(())
}

fn write_checkpoint(
    disk: &Arc<dyn Disk>,
    config: &KafkaConfig,
    plan: &FormatPlan,
    now_ms: i64,
) -> Result<(), FormatError> {
    let dir: &Path = &config.metadata_log_dir;
    if let Err(error) = disk.create_dir_all(dir) {
        refuse!("Cannot create log directory {}: {error}", dir.display());
    }
    let partition = dir.join(CLUSTER_METADATA_DIR_NAME);
    if disk.exists(&partition) && is_unused(&**disk, dir) {
        // An interrupted format may have left a checkpoint that is cut short or read-only.
        disk.remove_dir_all(&partition)
            .map_err(|error| FormatError::File {
                path: partition.clone(),
                source: error,
            })?;
    }
    let voters = plan.voters.as_ref();
    let checkpoint = BootstrapCheckpoint {
        kraft_version: plan.kraft_version,
        voters: voters.map(|voters| bootstrap_voters(voters, config)),
        records: bootstrap_records(plan),
    };
    Ok(write_bootstrap_checkpoint(disk, dir, &checkpoint, now_ms)?)
}

/// True if `dir` is missing or holds only what formatting writes, so that no node has ever run on it.
pub fn is_unused(disk: &dyn Disk, dir: &Path) -> bool {
    let holds_only = |dir: &Path, prefixes: &[&str]| match disk.list(dir) {
        Ok(entries) => entries.iter().all(|(name, _)| {
            let name = name.to_string_lossy();
            prefixes.iter().any(|prefix| name.starts_with(prefix))
        }),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    };
    // The name of the bootstrap checkpoint begins with offset 0 and epoch 0.
    let checkpoint = "00000000000000000000-0000000000";
    holds_only(
        dir,
        &["lost+found", META_PROPERTIES_NAME, CLUSTER_METADATA_DIR_NAME],
    ) && holds_only(&dir.join(CLUSTER_METADATA_DIR_NAME), &[checkpoint])
}

/// Checks the options against each other and the configuration, and fills in the defaults.
fn plan(
    config: &KafkaConfig,
    options: &FormatOptions,
    random: &mut dyn FnMut() -> u128,
) -> Result<FormatPlan, FormatError> {
    let level = options.features.get(MetadataVersion::FEATURE_NAME);
    let version = match (level, options.release_version) {
        (Some(_), Some(_)) => {
            refuse!("Use --release-version instead of --feature metadata.version=X to avoid ambiguity.")
        }
        (Some(level), None) => MetadataVersion(*level),
        (None, release) => release.unwrap_or(MetadataVersion::LATEST_PRODUCTION),
    };
    let Some(release_name) = version.release_name() else {
        let (min, max) = (MetadataVersion::MINIMUM.0, MetadataVersion::LATEST_PRODUCTION.0);
        refuse!(
            "No MetadataVersion with feature level {}. Valid feature levels are from {min} to {max}.",
            version.0
        );
    };
    if !options.scram_users.is_empty() && !version.is_scram_supported() {
        refuse!("SCRAM is only supported in metadata.version 3.5-IV2 or later.");
    }
    let voters = voters(config, options, random)?;
    let has_static_voters = !config.controller_quorum_voters.is_empty();
    let has_quorum_flag = options.initial_controllers != InitialControllers::NotGiven;
    // A static quorum has `kraft.version` 0, and a dynamic one 1.
    let kraft_version = i16::from(!has_static_voters);
    if let Some(level) = options.features.get(KRAFT_VERSION) {
        check_kraft_version(*level, has_static_voters, has_quorum_flag)?;
    }
    Ok(FormatPlan {
        release_name,
        metadata_version: version.0,
        kraft_version,
        feature_levels: feature_levels(options, version)?,
        voters,
        scram_users: options.scram_users.clone(),
    })
}

/// Kafka's defaults for this `metadata.version`, unless the options name another level.
fn feature_levels(
    options: &FormatOptions,
    version: MetadataVersion,
) -> Result<Vec<(&'static str, i16)>, FormatError> {
    let mut levels = BTreeMap::new();
    for feature in FEATURES {
        levels.insert(feature.name, feature.default_level(version));
    }
    for (name, level) in &options.features {
        if name == MetadataVersion::FEATURE_NAME {
            continue;
        }
        let Some(feature) = Feature::find(name) else {
            let mut names: Vec<&str> = FEATURES.iter().map(|feature| feature.name).collect();
            names.sort_unstable();
            refuse!(
                "Unsupported feature: {name}. Supported features are: {}",
                names.join(", ")
            );
        };
        if !feature.has_level(*level) {
            refuse!("No feature:{name} with feature level {level}");
        }
        if let Some(MetadataVersion(needed)) = feature.dependency(*level).filter(|needed| version < *needed) {
            refuse!(
                "{name} could not be set to {level} because it depends on metadata.version level {needed}"
            );
        }
        levels.insert(feature.name, *level);
    }
    levels.retain(|name, level| *name != KRAFT_VERSION && *level > 0);
    let first = std::iter::once((MetadataVersion::FEATURE_NAME, version.0));
    Ok(first.chain(levels).collect())
}

fn voters(
    config: &KafkaConfig,
    options: &FormatOptions,
    random: &mut dyn FnMut() -> u128,
) -> Result<Option<Vec<DynamicVoter>>, FormatError> {
    let has_static_voters = !config.controller_quorum_voters.is_empty();
    match &options.initial_controllers {
        InitialControllers::NotGiven if config.is_controller() && !has_static_voters => {
            Err(FormatError::refused(
                "Because controller.quorum.voters is not set on this controller, you must specify one of the \
             following: --standalone, --initial-controllers, or --no-initial-controllers.",
            ))
        }
        InitialControllers::NotGiven => Ok(None),
        InitialControllers::Standalone | InitialControllers::Voters(_) if has_static_voters => {
            Err(FormatError::refused(
                "You cannot specify controller.quorum.voters and format the node with --initial-controllers \
             or --standalone. If you want to use dynamic quorum, please remove controller.quorum.voters and \
             specify controller.quorum.bootstrap.servers instead.",
            ))
        }
        InitialControllers::None => Ok(None),
        InitialControllers::Standalone if !config.is_controller() => {
            refuse!("You can only use --standalone on a controller.")
        }
        InitialControllers::Standalone => {
            let listener = config.advertised_controller_listeners.first();
            let listener = listener.ok_or_else(|| FormatError::refused("No controller listeners found."))?;
            let host = if listener.host.is_empty() {
                "localhost"
            } else {
                &listener.host
            };
            Ok(Some(vec![DynamicVoter {
                id: config.node_id,
                host: host.to_owned(),
                port: listener.port,
                directory_id: generate_directory_id(random),
            }]))
        }
        InitialControllers::Voters(voters) => Ok(Some(voters.clone())),
    }
}

fn check_kraft_version(
    level: i16,
    has_static_voters: bool,
    has_quorum_flag: bool,
) -> Result<(), FormatError> {
    if level == 0 && !has_static_voters && has_quorum_flag {
        refuse!(
            "Cannot set kraft.version to 0 if controller.quorum.voters is empty and one of the flags \
             --standalone, --initial-controllers, or --no-initial-controllers is used. For dynamic \
             controllers support, try removing the --feature flag for kraft.version."
        );
    }
    if level > 0 && has_static_voters {
        refuse!(
            "Cannot set kraft.version to {level} unless controller.quorum.voters is empty and one of the \
             flags --standalone, --initial-controllers, or --no-initial-controllers is used. For dynamic \
             controllers support, try using one of --standalone, --initial-controllers, or \
             --no-initial-controllers and removing controller.quorum.voters."
        );
    }
    Ok(())
}

/// Each record comes with the version in which it is written.
fn bootstrap_records(plan: &FormatPlan) -> Vec<(MetadataRecord, i16)> {
    let levels = plan.feature_levels.iter().map(|&(name, feature_level)| {
        let name = StrBytes::from_string(name.to_owned());
        let record = FeatureLevelRecord {
            name,
            feature_level,
            ..FeatureLevelRecord::default()
        };
        MetadataRecord::FeatureLevel(record)
    });
    let users = plan
        .scram_users
        .iter()
        .cloned()
        .map(MetadataRecord::UserScramCredential);
    levels.chain(users).map(|record| (record, 0)).collect()
}

/// The text that Kafka's tool prints for the bootstrap records.
fn describe_bootstrap(plan: &FormatPlan) -> String {
    let levels = plan
        .feature_levels
        .iter()
        .map(|(name, level)| format!("FeatureLevelRecord(name='{name}', featureLevel={level})"));
    let records: Vec<String> = levels
        .map(|record| format!("ApiMessageAndVersion({record} at version 0)"))
        .collect();
    format!(
        "BootstrapMetadata(records=[{}], metadataVersionLevel={}, source=format command)",
        records.join(", "),
        plan.metadata_version
    )
}

fn bootstrap_voters(voters: &[DynamicVoter], config: &KafkaConfig) -> Vec<BootstrapVoter> {
    voters
        .iter()
        .map(|voter| BootstrapVoter {
            voter_id: voter.id,
            voter_directory_id: voter.directory_id,
            endpoints: vec![RaftEndpoint {
                name: config.controller_listener_name().into(),
                host: voter.host.as_str().into(),
                port: voter.port,
            }],
        })
        .collect()
}
