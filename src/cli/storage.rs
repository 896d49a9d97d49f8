//! The commands of `kafka-storage.sh`, with the same flags and the same output.

use std::collections::BTreeSet;
use std::io::{Write, stdout};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Arg;

use kavka_concepts::ids::random_uuid;
use kavka_concepts::meta_properties::{META_PROPERTIES_NAME, MetaProperties};
use kavka_config::KafkaConfig;
use kavka_io::clock::{Clock, SystemClock};
use kavka_io::disk::{Disk, SystemDisk};
use kavka_tools::cluster::feature_levels::{
    feature_dependencies, parse_feature, parse_release, version_mapping,
};

use super::basic_command::BasicCommand;
use super::{CliError, founding_permit, node_config, scram, start};
use kavka_server::formatting::{self, DynamicVoter, FormatOptions, InitialControllers};
use kavka_shell::Flags;
use kavka_shell::flags::{file, switch, value};

pub(super) const FORMAT: BasicCommand = BasicCommand {
    name: "format",
    summary: "formats log directories",
    flags: |command| {
        command
            .args(config_flags())
            .args(format_flags())
            .args(own_format_flags())
    },
    main: |flags, _| run(FORMAT.name, flags, &mut stdout()),
};

pub(super) const INFO: BasicCommand = BasicCommand {
    name: "info",
    summary: "prints what log directories hold",
    flags: |command| command.args(config_flags()),
    main: |flags, _| run(INFO.name, flags, &mut stdout()),
};

pub(super) const RANDOM_UUID: BasicCommand = BasicCommand {
    name: "random-uuid",
    summary: "prints a new cluster or directory id",
    flags: |command| command,
    main: |flags, _| run(RANDOM_UUID.name, flags, &mut stdout()),
};

pub(super) const VERSION_MAPPING: BasicCommand = BasicCommand {
    name: "version-mapping",
    summary: "prints the feature levels of a release",
    flags: |command| command.arg(release_flag()),
    main: |flags, _| run(VERSION_MAPPING.name, flags, &mut stdout()),
};

pub(super) const FEATURE_DEPENDENCIES: BasicCommand = BasicCommand {
    name: "feature-dependencies",
    summary: "prints what a feature level requires",
    flags: |command| command.arg(feature_flag()),
    main: |flags, _| run(FEATURE_DEPENDENCIES.name, flags, &mut stdout()),
};

pub(super) fn config_flags() -> [Arg; 2] {
    [
        file("config", "The node's server.properties.").short('c'),
        start::override_flag(),
    ]
}

fn release_flag() -> Arg {
    let help = "Takes the feature levels of a release, such as 4.0. The default is the latest.";
    value("release-version", "RELEASE", help).short('r')
}

fn feature_flag() -> Arg {
    value(
        "feature",
        "NAME=LEVEL",
        "The level of one feature. It may be repeated.",
    )
    .short('f')
}

pub(super) fn format_flags() -> Vec<Arg> {
    let cluster_id = value(
        "cluster-id",
        "ID",
        "The same on all nodes. `kavka random-uuid` makes one.",
    );
    let user = "Adds a user, such as SCRAM-SHA-256=[name=alice,password=secret].";
    let mut flags = vec![
        cluster_id.short('t').allow_hyphen_values(true),
        switch(
            "ignore-formatted",
            "Skips formatted directories. This adds a new disk.",
        )
        .short('g'),
        release_flag(),
        feature_flag(),
        value("add-scram", "USER", user).short('S'),
    ];
    let voters = "All initial voters, as ID@HOST:PORT:DIRECTORY_ID,... Each of them needs the same list.";
    let of_quorum = [
        switch("standalone", "This node is the first and only voter.").short('s'),
        value("initial-controllers", "LIST", voters).short('I'),
        switch("no-initial-controllers", "This node joins an existing quorum.").short('N'),
    ];
    let heading = "A controller without controller.quorum.voters needs one of these";
    flags.extend(of_quorum.map(|flag| flag.help_heading(heading)));
    flags
}

/// The scripts of `kavka init` use these.
fn own_format_flags() -> [Arg; 2] {
    let users = "Adds the users of a file, one on each line as for --add-scram.";
    let permit = "If the file exists, it is deleted, and the first start founds a quorum unless another \
                  controller knows of one.";
    [file("add-scram-file", users), file("founding-permit", permit)]
}

pub(super) fn run(command: &str, flags: &Flags, out: &mut dyn Write) -> Result<(), CliError> {
    match command {
        "random-uuid" => Ok(writeln!(out, "{}", random_uuid())?),
        "version-mapping" => {
            let release = flags.texts("release-version").last();
            if let Some(release) = release {
                // This only refuses an unknown release.
                parse_release(release)?;
            }
            Ok(version_mapping(release.map(String::as_str), out)?)
        }
        "feature-dependencies" => Ok(feature_dependencies(&features(flags)?, out)?),
        "info" => info(&SystemDisk::new(), &load_config(flags)?, out),
        _ => format(flags, out),
    }
}

fn features(flags: &Flags) -> Result<Vec<(String, i16)>, CliError> {
    let texts = flags.texts("feature").iter();
    texts.map(|text| Ok(parse_feature(text)?)).collect()
}

/// Reads the [`format_flags`].
pub(super) fn format_options(flags: &Flags) -> Result<FormatOptions, CliError> {
    let mut options = FormatOptions::default();
    // Each release must be valid, and the last one counts.
    for release in flags.texts("release-version") {
        options.release_version = Some(parse_release(release)?);
    }
    options.features.extend(features(flags)?);
    options.cluster_id = flags.texts("cluster-id").last().cloned().unwrap_or_default();
    for user in flags.texts("add-scram") {
        options.scram_users.push(scram::parse(user, kavka_io::random)?);
    }
    options.ignore_formatted = flags.has("ignore-formatted");
    if flags.has("standalone") {
        set_initial(&mut options, InitialControllers::Standalone)?;
    }
    if flags.has("no-initial-controllers") {
        set_initial(&mut options, InitialControllers::None)?;
    }
    for list in flags.texts("initial-controllers") {
        set_initial(
            &mut options,
            InitialControllers::Voters(DynamicVoter::parse_list(list)?),
        )?;
    }
    Ok(options)
}

fn set_initial(options: &mut FormatOptions, initial: InitialControllers) -> Result<(), CliError> {
    if options.initial_controllers != InitialControllers::NotGiven {
        refuse!("--standalone, --no-initial-controllers and --initial-controllers exclude each other");
    }
    options.initial_controllers = initial;
    Ok(())
}

fn load_config(flags: &Flags) -> Result<KafkaConfig, CliError> {
    let (file, overrides) = (flags.last_path("config"), start::overrides(flags)?);
    if file.is_none() && overrides.is_empty() {
        refuse!("argument --config/-c is required");
    }
    node_config::load(file.as_deref(), &overrides)
}

fn format(flags: &Flags, out: &mut dyn Write) -> Result<(), CliError> {
    let mut options = format_options(flags)?;
    let own_flag = |name| {
        flags
            .has_if_declared(name)
            .then(|| flags.last_path(name))
            .flatten()
    };
    if let Some(path) = own_flag("add-scram-file") {
        options.scram_users.extend(scram::read(&path)?);
    }
    let config = load_config(flags)?;
    if options.cluster_id.is_empty() {
        refuse!("argument --cluster-id/-t is required");
    }
    // An unusual id gets only a warning, because Kafka takes any text, and a cluster may already have it.
    let is_unusual = |letter: char| !letter.is_ascii_graphic() || matches!(letter, '"' | '\'');
    if options.cluster_id.contains(is_unusual) {
        kavka_io::print_error(&format!(
            "Warning: The cluster id {:?} has a blank, a quote or another unusual character. All nodes need \
             just the same id.",
            options.cluster_id
        ));
    }
    let disk: Arc<dyn Disk> = Arc::new(SystemDisk::new());
    let now_ms = SystemClock::new().now_ms();
    let permit = own_flag("founding-permit").filter(|path| path.exists());
    if permit.is_some() {
        founding_permit::check(&config, &options)?;
    }
    let mut printed = Vec::new();
    let result = formatting::format(&disk, &config, &options, now_ms, kavka_io::random, &mut printed);
    let permitted = match &permit {
        Some(permit) if result.is_ok() => founding_permit::move_to_disk(&*disk, &config, permit),
        _ => Ok(()),
    };
    out.write_all(&printed)?;
    result?;
    if permit.is_none() && own_flag("founding-permit").is_some() {
        writeln!(
            out,
            "The founding permit is used up, so a new disk only joins the quorum of the other controllers. If \
             a majority of them has lost its disks, follow docs/reference/broker/quorum.md."
        )?;
    }
    permitted
}

/// What `info` finds in a node's log directories.
pub(super) struct StorageInfo {
    pub(super) found: Vec<PathBuf>,
    /// The ids in the first directory that is formatted.
    pub(super) first: Option<MetaProperties>,
    pub(super) problems: Vec<String>,
}

impl StorageInfo {
    /// Reads a directory's `meta.properties`. The first directory that is formatted sets `first`, and the
    /// later ones must agree with its ids.
    fn read_ids(&mut self, disk: &dyn Disk, dir: &Path) {
        let Self { first, problems, .. } = self;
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
}

pub(super) fn info_for(flags: &Flags) -> Result<StorageInfo, CliError> {
    Ok(inspect(&SystemDisk::new(), &load_config(flags)?))
}

fn inspect(disk: &dyn Disk, config: &KafkaConfig) -> StorageInfo {
    let mut storage = StorageInfo {
        found: Vec::new(),
        first: None,
        problems: Vec::new(),
    };
    let dirs = config.log_dirs.iter().chain([&config.metadata_log_dir]);
    for dir in dirs.cloned().collect::<BTreeSet<_>>() {
        match disk.list(&dir) {
            Ok(_) => {
                storage.read_ids(disk, &dir);
                storage.found.push(dir);
            }
            Err(_) if disk.exists(&dir) => {
                let problem = format!("{} is not a directory", dir.display());
                storage.problems.push(problem);
            }
            Err(_) => storage.problems.push(format!("{} does not exist", dir.display())),
        }
    }
    if let Some(metadata) = &storage.first
        && metadata.node_id != config.node_id
    {
        storage.problems.push(format!(
            "Stored node id {} doesn't match the configured node id {}.",
            metadata.node_id, config.node_id
        ));
    }
    storage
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
    // The problems are printed already, so the error only sets the exit code.
    Err(CliError::new(""))
}

#[cfg(test)]
#[path = "storage_test.rs"]
mod storage_test;
