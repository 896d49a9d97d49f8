//! Makes the pod's volumes ready for the node.
//!
//! Strimzi's script deletes the metadata log when the user assigns it to another volume. That may be the last
//! copy, so here it is moved instead. At all other starts the script deletes `quorum-state`. That holds the
//! node's vote, so here it is kept.

use std::path::Path;
use std::sync::Arc;

use crate::{CliError, first_start};
use kavka_config::KafkaConfig;
use kavka_io::disk::{Disk, SystemDisk};
use kavka_log::meta_properties::MetaPropertiesEnsemble;
use kavka_log::metadata_move::MetadataMove;
use kavka_server::formatting::{FormatOptions, is_unused};
use kavka_tools::cluster::feature_levels::parse_release;

/// `folder` has the operator's files.
pub(super) fn prepare(folder: &Path, config: &KafkaConfig) -> Result<(), CliError> {
    let read = |name: &str| match kavka_config::text::read(folder.join(name)) {
        Ok(text) if !text.trim().is_empty() => Ok(text.trim().to_owned()),
        Ok(_) => Err(CliError::in_file(&folder.join(name), "the file is empty")),
        Err(error) => Err(CliError::in_file(&folder.join(name), error)),
    };
    let options = FormatOptions {
        cluster_id: read("cluster.id")?,
        release_version: Some(parse_release(&read("metadata.version")?)?),
        ignore_formatted: true,
        ..FormatOptions::default()
    };
    let disk: Arc<dyn Disk> = Arc::new(SystemDisk::new());
    let metadata_move = MetadataMove::new(&*disk, &config.log_dirs, &config.metadata_log_dir);
    // The volumes are formatted as if the metadata log stayed where it is, and it moves afterwards. Otherwise
    // formatting would put the first records of a new cluster on the log's new volume.
    let mut before_move = config.clone();
    match metadata_move.current_dir()? {
        Some(dir) => before_move.metadata_log_dir = dir.to_owned(),
        None => check_start_without_log(&*disk, config)?,
    }
    let is_dynamic_voter = config.is_controller() && config.controller_quorum_voters.is_empty();
    if is_dynamic_voter && before_move.metadata_log_dir != config.metadata_log_dir {
        refuse!(
            "The metadata log is in {}, and cannot be moved, because a dynamic quorum knows a voter by the id of \
             that directory. Set kraftMetadata on the former volume again.",
            before_move.metadata_log_dir.display()
        );
    }
    // This also fails if a volume belongs to another cluster or node.
    first_start::format_and_log(&disk, &before_move, &options)?;
    Ok(metadata_move.run()?)
}

/// Checks that a node may start although no volume has a metadata log. A broker just fetches it again. A
/// controller that has run before needs other controllers for that. And all its volumes must be readable, so
/// that its own log and vote are surely gone.
fn check_start_without_log(disk: &dyn Disk, config: &KafkaConfig) -> Result<(), CliError> {
    if !config.is_controller() {
        return Ok(());
    }
    let dirs = MetaPropertiesEnsemble::load(disk, &config.log_dirs, &config.metadata_log_dir);
    if let Some((dir, reason)) = dirs.failed.first_key_value() {
        refuse!(
            "The metadata log may be in {}, which cannot be read: {reason}. Repair that volume, or remove it from \
             the node pool.",
            dir.display()
        );
    }
    match dirs.formatted.keys().find(|dir| !is_unused(disk, dir)) {
        Some(dir) if config.controller_quorum_voters.len() == 1 => refuse!(
            "No volume has the metadata log, but this node has run before, as {} shows. It is the only controller, \
             and would begin an empty cluster. Add the volume that had the metadata again.",
            dir.display()
        ),
        _ => Ok(()),
    }
}
