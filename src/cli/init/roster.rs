//! Reads and writes the roster. A run that changes it writes the next `admin/cluster-N.json`, so nothing is
//! overwritten, and of two runs at the same time only one succeeds.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::layout::PlannedNode;
use super::output::{NewFiles, read};
use super::own_settings::Settings;
use kavka_concepts::self_healing::{HealingMode, SELF_HEALING};
use kavka_shell::{ToolResult, fail};

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Roster {
    /// The number in the name of the file that this was read from.
    #[serde(skip)]
    pub(super) edition: u32,
    pub(super) cluster_id: String,
    pub(super) node_password: String,
    pub(super) admin_password: String,
    /// The replicas of the internal topics. Nodes that are added get the same number as the first ones.
    pub(super) replicas: usize,
    /// The certificates that clients trust, as PEM.
    pub(super) external_authorities: String,
    pub(super) uses_company_certificates: bool,
    #[serde(default)]
    pub(super) settings: Settings,
    /// What each broker's certificate for clients is for, besides its host.
    #[serde(default)]
    pub(super) extra_names: BTreeSet<String>,
    /// Whether the files switch self-healing on, and return leaderships sooner. The files of one cluster must
    /// agree, so a roster without this field stays without both.
    #[serde(default)]
    pub(super) looks_after_itself: bool,
    /// No new node gets one of these ids. The old node could still run, or still be named as a replica.
    #[serde(default)]
    pub(super) removed_ids: BTreeSet<u32>,
    pub(super) nodes: Vec<PlannedNode>,
}

impl Roster {
    pub(super) fn load(root: &Path) -> ToolResult<Self> {
        let folder = root.join("admin");
        let advice = "Give the DIR in which `kavka init --hosts` has made the cluster.";
        let entries = match fs::read_dir(&folder) {
            Ok(entries) => entries,
            Err(error) => fail!("Cannot read {}: {error}. {advice}", folder.display()),
        };
        let editions = entries.filter_map(|entry| {
            let name = entry.ok()?.file_name().into_string().ok()?;
            name.strip_prefix("cluster-")?
                .strip_suffix(".json")?
                .parse::<u32>()
                .ok()
        });
        let Some(edition) = editions.max() else {
            fail!("{} has no file cluster-N.json. {advice}", folder.display());
        };
        let path = root.join(file_name(edition));
        match serde_json::from_str(&read(&path)?) {
            Ok(roster) => Ok(Self { edition, ..roster }),
            // The text of the error may quote a password.
            Err(error) => fail!("{} is damaged in line {}.", path.display(), error.line()),
        }
    }

    /// This must add the last of the files, so that a run that is killed leaves the old roster in force.
    pub(super) fn save(&self, files: &mut NewFiles) -> ToolResult {
        let text = serde_json::to_string_pretty(self).map_err(std::io::Error::from)?;
        files.add(file_name(self.edition.saturating_add(1)), text + "\n");
        Ok(())
    }

    /// True in the run that makes the cluster.
    pub(super) fn is_new(&self) -> bool {
        self.edition == 0
    }

    pub(super) fn heals_itself(&self) -> bool {
        let chosen = self.settings.get(SELF_HEALING);
        chosen.map_or(self.looks_after_itself, |text| {
            HealingMode::of(text) == HealingMode::On
        })
    }

    /// The place of a node in `nodes`.
    pub(super) fn index_of(&self, id: u32) -> ToolResult<usize> {
        match self.nodes.iter().position(|node| node.id == id) {
            Some(index) => Ok(index),
            None if self.removed_ids.contains(&id) => fail!("Node {id} has been removed."),
            None => fail!("The cluster has no node {id}."),
        }
    }

    pub(super) fn brokers(&self) -> impl Iterator<Item = &PlannedNode> {
        self.nodes.iter().filter(|node| node.is_broker)
    }

    pub(super) fn controllers(&self) -> impl Iterator<Item = &PlannedNode> {
        self.nodes.iter().filter(|node| node.is_controller)
    }

    pub(super) fn broker_addresses(&self) -> String {
        Vec::from_iter(self.brokers().map(|node| node.address(node.ports.external))).join(",")
    }

    pub(super) fn controller_addresses(&self) -> String {
        Vec::from_iter(self.controllers().map(|node| node.address(node.ports.controller))).join(",")
    }
}

fn file_name(edition: u32) -> String {
    format!("admin/cluster-{edition}.json")
}
