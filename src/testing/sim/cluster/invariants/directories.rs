//! In the end each replica has one folder, in the log directory that the metadata names. No move is under
//! way, and a deleted topic has no folder that a start would load.

use std::path::Path;

use super::super::log_files;
use super::super::world::World;
use super::registration;
use kavka_concepts::meta_properties::{META_PROPERTIES_NAME, MetaProperties};
use kavka_io::disk::Disk;
use kavka_log::FolderKind;
use kavka_log::meta_properties::CLUSTER_METADATA_DIR_NAME;

/// Describes a folder that should not be where it is.
pub(super) fn disorder(world: &World) -> Option<String> {
    let image = world.metadata();
    for id in &world.setup.brokers {
        let disk = &world.machines[id].disk;
        for dir in world.setup.log_dirs() {
            let bytes = disk.read(&Path::new(dir).join(META_PROPERTIES_NAME)).unwrap();
            let properties = MetaProperties::parse(&String::from_utf8_lossy(&bytes)).unwrap();
            let has_metadata_log = world.machines[id].config.metadata_log_dir == Path::new(dir);
            let mut folders = log_files::folders_in(disk, dir);
            folders.retain(|folder| !(has_metadata_log && folder.name == CLUSTER_METADATA_DIR_NAME));
            for folder in folders {
                let registration = registration(&image, &folder.topic_partition);
                let assigned = registration.and_then(|registration| registration.directory_of(*id));
                let is_misplaced = folder.kind == FolderKind::Current && assigned != properties.directory_id;
                if is_misplaced || folder.kind == FolderKind::Future {
                    return Some(format!(
                        "broker {id} has {dir}/{}, and the metadata names the directory {assigned:?}",
                        folder.name
                    ));
                }
            }
        }
    }
    None
}
