//! Lets a controller that was formatted by hand found its quorum, but only once.
//!
//! `kavka format --founding-permit FILE` exchanges that file for a mark in the metadata directory. The first
//! start finds the mark, asks the other controllers as `founding.rs` does, and removes it. So nodes can be
//! formatted and started in any order. A lost disk takes the permit with it, and a copy of the permit founds
//! nothing while another controller is silent or remembers a quorum.

use std::path::Path;
use std::sync::Arc;

use super::{CliError, founding};
use kavka_config::KafkaConfig;
use kavka_io::clock::{Clock, SystemClock};
use kavka_io::disk::Disk;
use kavka_io::private_files::FOUNDING_PERMIT;
use kavka_log::meta_properties::MetaPropertiesEnsemble;
use kavka_raft::RaftEndpoint;
use kavka_raft::files::storage::{
    BootstrapCheckpoint, BootstrapVoter, metadata_partition_dir, read_bootstrap_records,
    write_bootstrap_checkpoint,
};
use kavka_server::formatting::{DynamicVoter, FormatOptions, InitialControllers};

/// Fails unless this is the only node that may hold a permit.
pub(super) fn check(config: &KafkaConfig, options: &FormatOptions) -> Result<(), CliError> {
    if options.initial_controllers != InitialControllers::None || !is_founder(config)? {
        refuse!(
            "--founding-permit needs --no-initial-controllers and kavka.quorum.auto.found.enable=true, on the \
             controller that controller.quorum.bootstrap.servers names first."
        );
    }
    Ok(())
}

fn is_founder(config: &KafkaConfig) -> Result<bool, CliError> {
    Ok(config.is_controller() && config.auto_founds_quorum() && founding::is_first_controller(config)?)
}

/// Moves the permit into the formatted metadata directory. The file goes first, so there are never two.
pub(super) fn move_to_disk(disk: &dyn Disk, config: &KafkaConfig, permit: &Path) -> Result<(), CliError> {
    if let Err(error) = disk.remove_file(permit) {
        refuse!(
            "Cannot remove {}, so this node would found no quorum: {error}. Make its directory writable, \
             and format again with --ignore-formatted.",
            permit.display()
        );
    }
    let mark = config.metadata_log_dir.join(FOUNDING_PERMIT);
    disk.write_atomically(&mark, b"")
        .map_err(|error| CliError::in_file(&mark, error))
}

/// If the metadata directory has a permit, this waits until it is known whether the node founds or joins.
pub(super) fn use_up(
    disk: &Arc<dyn Disk>,
    config: &KafkaConfig,
    ensemble: &MetaPropertiesEnsemble,
) -> Result<(), CliError> {
    let dir = &config.metadata_log_dir;
    let Some(ids) = ensemble
        .formatted
        .get(dir)
        .filter(|_| disk.exists(&dir.join(FOUNDING_PERMIT)))
    else {
        return Ok(());
    };
    ensemble.verify(None, config.node_id)?;
    // A second process must not write the checkpoint while the first one runs on it.
    let Some(_lock) = disk.try_lock(&dir.join(".lock"))? else {
        refuse!("Another process uses the log directory {}.", dir.display());
    };
    if has_never_run(&**disk, dir)?
        && let Some(directory_id) = ids.directory_id
        && let Some(records) = read_bootstrap_records(&**disk, dir)?
    {
        if !is_founder(config)? {
            refuse!(
                "This node is to found the quorum, so it needs kavka.quorum.auto.found.enable=true, and must be \
                 the first of controller.quorum.bootstrap.servers."
            );
        }
        let own = kavka_raft::ReplicaKey::new(config.node_id, directory_id);
        let voters = match founding::initial_controllers(config, &ids.cluster_id, own)? {
            InitialControllers::Voters(voters) => Some(voters.iter().map(|it| voter(config, it)).collect()),
            _ => None,
        };
        let checkpoint = BootstrapCheckpoint {
            kraft_version: 1,
            voters,
            records,
        };
        write_bootstrap_checkpoint(disk, dir, &checkpoint, SystemClock::new().now_ms())?;
    }
    Ok(disk.remove_file(&dir.join(FOUNDING_PERMIT))?)
}

/// Formatting leaves only the bootstrap checkpoint, whose name begins with offset 0 and epoch 0.
fn has_never_run(disk: &dyn Disk, dir: &Path) -> Result<bool, CliError> {
    let folder = metadata_partition_dir(dir);
    let entries = disk
        .list(&folder)
        .map_err(|error| CliError::in_file(&folder, error))?;
    let mut names = entries.iter().map(|(name, _)| name.to_string_lossy());
    Ok(names.all(|name| name.starts_with("00000000000000000000-0000000000")))
}

fn voter(config: &KafkaConfig, voter: &DynamicVoter) -> BootstrapVoter {
    BootstrapVoter {
        voter_id: voter.id,
        voter_directory_id: voter.directory_id,
        endpoints: vec![RaftEndpoint {
            name: config.controller_listener_name().into(),
            host: voter.host.as_str().into(),
            port: voter.port,
        }],
    }
}
