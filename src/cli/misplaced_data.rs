//! Notices a volume of the apache/kafka image that is mounted where this image does not look.

use std::path::{Path, PathBuf};

use super::CliError;
use super::docker::{DATA_DIR, OFFICIAL_IMAGE_DIRS};
use kavka_concepts::meta_properties::META_PROPERTIES_NAME;
use kavka_config::KafkaConfig;
use kavka_io::disk::Disk;

/// Fails if a node is about to format this image's default folder while the official image's has data. Any
/// other log directory was named by the operator, and the official image has used it too.
pub(super) fn check_image_defaults(
    disk: &dyn Disk,
    config: &KafkaConfig,
    unformatted: &[PathBuf],
) -> Result<(), CliError> {
    if !unformatted.iter().any(|dir| dir == Path::new(DATA_DIR)) {
        return Ok(());
    }
    for dir in OFFICIAL_IMAGE_DIRS.map(Path::new) {
        let is_in_use = config.log_dirs.iter().any(|own| own == dir) || config.metadata_log_dir == dir;
        if is_in_use || !disk.exists(&dir.join(META_PROPERTIES_NAME)) {
            continue;
        }
        let dir = dir.display();
        refuse!(
            "Log directory {DATA_DIR} is not formatted, but {dir} holds a node's data, as the apache/kafka \
             image leaves it. Mount that volume at {DATA_DIR}, or add KAFKA_LOG_DIRS={dir} to the node's \
             other variables."
        );
    }
    Ok(())
}
