//! Explains why a log directory may look empty although the node has data.

use std::path::{Path, PathBuf};

use super::CliError;
use super::docker::{DATA_DIR, OFFICIAL_IMAGE_DIRS};
use crate::config::KafkaConfig;
use crate::io::disk::Disk;
use crate::log::meta_properties::META_PROPERTIES_NAME;

/// Fails if a node is about to format this image's default folder while the official image's has data. Any
/// other log directory was named by the operator, and the official image has used it too.
pub(super) fn check_image_defaults(
    disk: &dyn Disk,
    config: &KafkaConfig,
    unformatted: &[PathBuf],
) -> Result<(), CliError> {
    let is_passed_over = |dir: &&Path| {
        let mut own = config.log_dirs.iter().chain([&config.metadata_log_dir]);
        !own.any(|own| own == dir) && disk.exists(&dir.join(META_PROPERTIES_NAME))
    };
    if unformatted.iter().any(|dir| dir == Path::new(DATA_DIR))
        && let Some(dir) = OFFICIAL_IMAGE_DIRS
            .map(Path::new)
            .into_iter()
            .find(is_passed_over)
    {
        let dir = dir.display();
        refuse!(
            "Log directory {DATA_DIR} is not formatted, but {dir} holds a node's data, as the apache/kafka \
             image leaves it. Mount that volume at {DATA_DIR}, or add KAFKA_LOG_DIRS={dir} to the node's \
             other variables."
        );
    }
    Ok(())
}

/// Fails if the data of one of these unformatted directories seems to lie elsewhere.
pub(super) fn check(unformatted: &[PathBuf]) -> Result<(), CliError> {
    for dir in unformatted {
        let name = dir.to_string_lossy();
        // Without a trailing slash, the last component of a path is not followed if it is a link.
        for path in dir.components().as_path().ancestors() {
            if let (Ok(target), false) = (path.read_link(), path.exists()) {
                let (link, target) = (path.display(), target.display());
                refuse!(
                    "Cannot use log directory {name}: {link} is a link to {target}, which does not exist."
                );
            }
        }
        let latin1: String = name.bytes().map(char::from).collect();
        // In the C locale, Java turns each character outside ASCII into a question mark.
        for other in [&latin1, &latin1.replace(|c: char| !c.is_ascii(), "?")] {
            if *other != name && Path::new(other).join(META_PROPERTIES_NAME).exists() {
                refuse!(
                    "Log directory {name} is not formatted, but {other} is. Apache Kafka reads its \
                     configuration as Latin-1 and kept its data there. Make the first a link to the second."
                );
            }
        }
    }
    Ok(())
}
