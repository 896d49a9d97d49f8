//! Reads and writes the notes on retired nodes. Pure.
//!
//! A note lists the ids of the directories that the node had, so a new disk under its id is a new node. The
//! note outlasts such a node, because the old disk may still return.

use uuid::Uuid;

use crate::{MetadataImage, notes};
use kavka_concepts::ids::{parse_directory_id, uuid_text};
use kavka_protocol::records::VersionedRecord;

/// Stands for the directories of a broker whose registration names none, and matches every directory.
pub const UNKNOWN_DIRECTORY: Uuid = Uuid::nil();
/// So many fit into the value of a config.
const DIRECTORIES_MAX: usize = 1000;

fn key(id: i32) -> String {
    format!("kavka.retired.node.{id}")
}

/// The directories with which a node of this id was retired, oldest first.
pub fn directories(image: &MetadataImage, id: i32) -> Vec<Uuid> {
    let note = notes::all(image).get(&key(id)).map_or("", String::as_str);
    note.split(',').filter_map(parse_directory_id).collect()
}

/// The record that adds directories to the node's note, unless that has them all.
pub fn retirement(image: &MetadataImage, id: i32, added: &[Uuid]) -> Option<VersionedRecord> {
    let mut all = directories(image, id);
    for directory in added {
        if !all.contains(directory) {
            all.push(*directory);
        }
    }
    let newest = all.iter().skip(all.len().saturating_sub(DIRECTORIES_MAX));
    let note = Vec::from_iter(newest.copied().map(uuid_text)).join(",");
    notes::change(image, &key(id), (!note.is_empty()).then_some(&note))
}

/// The record that removes the node's note, if it has one.
pub fn admission(image: &MetadataImage, id: i32) -> Option<VersionedRecord> {
    notes::change(image, &key(id), None)
}

/// True if the node was retired with any of these directories.
pub fn has_any(image: &MetadataImage, id: i32, own: &[Uuid]) -> bool {
    let retired = directories(image, id);
    retired
        .iter()
        .any(|it| *it == UNKNOWN_DIRECTORY || own.contains(it))
}

/// True if a node with these directories may not join. A broker loses its vote before it is unregistered. In
/// between it may still have replicas, and must be able to restart.
pub fn keeps_out(image: &MetadataImage, id: i32, own: &[Uuid]) -> bool {
    let is_registered = image.cluster.broker(id).is_some_and(|broker| {
        broker.directories.is_empty() || broker.directories.iter().any(|it| own.contains(it))
    });
    has_any(image, id, own) && !is_registered
}

pub fn refusal(id: i32) -> String {
    format!(
        "Node {id} was retired with this disk. To take it back, run `kavka admit --node {id}`. With empty \
         directories, it is a new node."
    )
}
