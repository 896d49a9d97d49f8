//! `kavka restore` makes new topics from one checkpoint of a backup.
//!
//! ```text
//! command   the command line
//! plan      chooses the checkpoint and the topics, and finds what is in the way
//! topics    claims and creates the topics, and in the end makes them writable
//! records   appends the records
//! ```
//!
//! A topic has the mirror's mark until it is whole, and the mirrors' state says which manifest it gets. Each
//! step can be repeated, so a restore that has died is simply run again. Two that run at once append the same
//! batches, each at an expected end.

pub(crate) mod command;
mod plan;
mod records;
mod topics;

use std::cell::Cell;
use std::collections::BTreeMap;

use futures_util::future::LocalBoxFuture;

use crate::backup::Backup;
use crate::backup::acls::AclPlan;
use crate::backup::format::{Checkpoint, Manifest};
use crate::backup::schemas::SchemaPlan;
use crate::destination::Destination;
use crate::error::refuse;
use crate::store::Store;
use crate::{MirrorResult, Selection};
use kavka_cluster_client::Cluster;
use kavka_cluster_client::mirror_state::{RestoreEntry, RestorePhase};
use kavka_concepts::TopicPartition;
use kavka_registry::client::RegistryClient;
use kavka_shell::units::counted;

pub struct Restoration {
    pub destination: Cluster,
    pub registry: Option<RegistryClient>,
    pub at_ms: Option<i64>,
    pub selection: Selection,
    /// The new name of a topic, by its name in the backup.
    pub renames: BTreeMap<String, String>,
    pub replication_factor: Option<i16>,
    /// These replace the backup's.
    pub configs: BTreeMap<String, String>,
    pub has_groups: bool,
    pub has_acls: bool,
    pub applies_retention: bool,
    pub skips_damaged: bool,
    pub takes_partial_copies: bool,
    pub is_dry_run: bool,
}

/// One topic that is restored.
pub(crate) struct Target {
    pub name: String,
    /// It has the groups, replicas and configs that the new topic gets.
    pub manifest: Manifest,
    /// What the state has for it, or is to have.
    entry: RestoreEntry,
}

struct Restore<'a> {
    backup: &'a Backup,
    settings: &'a Restoration,
    destination: Destination,
    store: Store,
    skipped_offsets: Cell<i64>,
}

impl Target {
    fn partition(&self, index: usize) -> TopicPartition {
        TopicPartition::new(self.name.as_str(), index as i32)
    }

    fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        (0..self.manifest.partitions.len()).map(|index| self.partition(index))
    }

    fn is_copying(&self) -> bool {
        self.entry.phase == RestorePhase::Copying
    }
}

impl Backup {
    /// Succeeds only when producers can write. Returns the checkpoint that it has taken.
    pub fn restore<'a>(&'a self, settings: &'a Restoration) -> LocalBoxFuture<'a, MirrorResult<Checkpoint>> {
        Box::pin(async move {
            let cluster = settings.destination.clone();
            let restore = Restore {
                backup: self,
                skipped_offsets: Cell::new(0),
                settings,
                store: Store::new(cluster.clone(), self.clock.clone()),
                destination: Destination {
                    cluster,
                    second: self.second,
                },
            };
            let (checkpoint, mut targets) = Box::pin(restore.plan()).await?;
            let schemas = Box::pin(SchemaPlan::new(self, &checkpoint, settings, &targets)).await?;
            let acls = Box::pin(AclPlan::new(self, &checkpoint, settings, &targets)).await?;
            if settings.is_dry_run {
                self.say("Nothing was changed.");
                return Ok(checkpoint);
            }
            let count = targets.len();
            targets.retain(|it| it.entry.phase != RestorePhase::Done);
            let steps = async {
                // No topic must lie open before its ACLs are there.
                Box::pin(acls.apply(settings)).await?;
                Box::pin(schemas.apply(settings)).await?;
                Box::pin(restore.create(&mut targets)).await?;
                Box::pin(restore.copy(&checkpoint, &targets)).await?;
                Box::pin(restore.open(&targets)).await
            };
            steps.await.or_else(|error| {
                refuse!("{error}\nThe restore is not finished. It goes on when it is run again.")
            })?;
            self.say(format!(
                "Restored {}. The applications can be started.",
                counted(count, "topic")
            ));
            if let skipped @ 1.. = restore.skipped_offsets.get() {
                self.say(format!(
                    "Warning: The restore lacks {}, which it has skipped.",
                    counted(skipped as usize, "offset")
                ));
            }
            Ok(checkpoint)
        })
    }
}
