//! Finds the edits that the files of the other nodes share, so that an added node behaves as they do. Pure.

use std::collections::BTreeSet;

use super::layout::PlannedNode;
use super::own_settings::{self, Edits, KEYS_OF_ONE_NODE, Settings};
use super::roster::Roster;

/// `files` are those of the nodes that exist. `before` is the roster without this run, and `given` has the
/// settings of this run's `--set`.
pub(super) fn for_node(
    node: &PlannedNode,
    files: &[(&PlannedNode, Settings)],
    (before, now): (&Roster, &Roster),
    given: &Settings,
) -> Edits {
    let (mut edits, mut edited) = (Edits::default(), BTreeSet::new());
    let roles: [fn(&PlannedNode) -> bool; 2] = [|it| it.is_controller, |it| it.is_broker];
    for has_role in roles.into_iter().filter(|has_role| has_role(node)) {
        let peers = Vec::from_iter(files.iter().filter(|(peer, _)| has_role(peer)));
        for (peer, file) in &peers {
            let written = own_settings::written(before, peer);
            for (key, value) in file {
                if written.get(key) == Some(value) || own_settings::is_outdated(key, value, file) {
                    continue;
                }
                edited.insert(key);
                let is_shared = peers.iter().all(|(_, other)| other.get(key) == Some(value));
                if is_shared && fits_machine(key, value, node, now) {
                    edits.kept.insert(key.clone(), value.clone());
                }
            }
            let is_deleted = |key: &String| {
                !now.settings.contains_key(key) && peers.iter().all(|(_, other)| !other.contains_key(key))
            };
            edits.deleted.extend(written.into_keys().filter(is_deleted));
        }
    }
    edits.kept.retain(|key, _| !given.contains_key(key));
    edits
        .deleted
        .retain(|key| !KEYS_OF_ONE_NODE.contains(&key.as_str()));
    leave_out_refused(&mut edits, own_settings::written(now, node));
    edited.retain(|key| !edits.kept.contains_key(*key) && !given.contains_key(*key));
    edits.left_out = edited.into_iter().cloned().collect();
    edits
}

/// Two nodes on one host cannot share a port or a directory, and none can listen at another's address.
fn fits_machine(key: &str, value: &str, node: &PlannedNode, roster: &Roster) -> bool {
    let mut others = roster.nodes.iter().filter(|other| other.id != node.id);
    let is_of_machine = key.ends_with(".listener") || key == "metadata.log.dir";
    let address = value.rsplit("//").next().unwrap_or_default();
    let collides =
        |other: &PlannedNode| other.host == node.host || address.starts_with(&format!("{}:", other.host));
    !(KEYS_OF_ONE_NODE.contains(&key) || (is_of_machine && others.any(collides)))
}

/// Nodes with both roles may share settings with which a node of one role does not start.
fn leave_out_refused(edits: &mut Edits, mut written: Settings) {
    written.retain(|key, _| !edits.deleted.contains(key));
    let refused = |kept: &Settings| {
        let error = own_settings::load(written.clone().into_iter().chain(kept.clone()).collect()).err()?;
        kept.keys().find(|key| error.to_string().contains(*key)).cloned()
    };
    while let Some(key) = refused(&edits.kept) {
        edits.kept.remove(&key);
    }
}

pub(super) fn describe(edits: &Edits, folder: &str) -> Vec<String> {
    let mut lines = Vec::new();
    let keys = Vec::from_iter(edits.kept.keys().chain(&edits.deleted).map(String::as_str)).join(", ");
    if !keys.is_empty() {
        lines.push(format!(
            "  {folder} has your edits of {keys}, as the other nodes do. Copy any file that they name."
        ));
    }
    if !edits.left_out.is_empty() {
        lines.push(format!(
            "  {folder} does not have your edits of {}, which differ between the nodes or do not fit it. See \
             whether it needs them.",
            edits.left_out.join(", ")
        ));
    }
    lines
}
