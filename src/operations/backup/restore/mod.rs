//! `kavka restore` makes new topics from one checkpoint of a backup.
//!
//! ```text
//! command     the command line
//! time        chooses the checkpoint
//! plan        chooses the topics, and finds what is in the way
//! fitting     replaces the configs that the cluster refuses
//! topics      claims and creates the topics, and in the end makes them writable
//! records     appends the records
//! logs        compares the restored logs with the backup's
//! shortfalls  finds out which records are lacking, and where the groups were before those
//! positions   commits the positions of the groups
//! ```
//!
//! A topic has the mirror's mark until it is whole, and the mirrors' state says which manifest it gets. Each
//! step can be repeated, so a restore that has died is simply run again. Two that run at once append the same
//! batches, each at an expected end.

pub(crate) mod command;
mod fitting;
mod logs;
mod plan;
mod positions;
mod records;
mod shortfalls;
mod time;
mod topics;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::LocalBoxFuture;

use crate::Backup;
use crate::acls::AclPlan;
use crate::format::{Checkpoint, Manifest};
use crate::schemas::SchemaPlan;
use kavka_cluster_client::Cluster;
use kavka_cluster_client::mirror_state::{Change, RestoreEntry, RestorePhase, State};
use kavka_concepts::TopicPartition;
use kavka_copying::completeness::{Judgement, OnLoss};
use kavka_copying::destination::{Destination, Failures};
use kavka_copying::outcomes::Level;
use kavka_copying::selection::Selection;
use kavka_copying::sentences::some_of;
use kavka_copying::store::Store;
use kavka_copying::{CopyError, CopyResult, refuse};
use kavka_protocol::ErrorCode;
use kavka_registry::client::RegistryClient;
use kavka_shell::time::iso;
use kavka_shell::units::counted;
use logs::Moment;
use shortfalls::Shortfalls;

pub struct Restoration {
    pub destination: Cluster,
    /// Without this, the restore looks for the cluster's registry.
    pub registry: Option<RegistryClient>,
    pub at_ms: Option<i64>,
    pub selection: Selection,
    /// The new name of a topic, by its name in the backup.
    pub renames: BTreeMap<String, String>,
    pub replication_factor: Option<i16>,
    /// These replace the backup's.
    pub configs: BTreeMap<String, String>,
    pub has_groups: bool,
    pub acls: RestoredAcls,
    pub applies_retention: bool,
    pub skips_damaged: bool,
    pub takes_partial_copies: bool,
    pub on_loss: OnLoss,
    pub is_dry_run: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RestoredAcls {
    None,
    /// An ALLOW may have been revoked since the backup, but without its DENYs a topic would be more open.
    Denials,
    All,
}

impl Restoration {
    pub(crate) fn wants_schemas(&self) -> bool {
        self.registry.is_some() || !self.selection.excludes_schemas()
    }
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
    judgement: RefCell<Judgement>,
    /// The topics that this run cannot finish. Those that lack records stay read-only.
    unfinished: RefCell<BTreeSet<String>>,
    shortfalls: RefCell<Shortfalls>,
}

impl Target {
    fn partition(&self, index: usize) -> TopicPartition {
        TopicPartition::new(self.name.as_str(), index as i32)
    }

    fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        (0..self.manifest.partitions.len()).map(|index| self.partition(index))
    }

    fn ends(&self) -> impl Iterator<Item = (TopicPartition, i64)> {
        self.partitions()
            .zip(self.manifest.partitions.iter().map(|it| it.end))
    }

    pub fn is_copying(&self) -> bool {
        self.entry.phase == RestorePhase::Copying
    }
}

impl Backup {
    /// Succeeds only when producers can write. Returns the checkpoint that it has taken.
    pub fn restore<'a>(&'a self, settings: &'a Restoration) -> LocalBoxFuture<'a, CopyResult<Checkpoint>> {
        Box::pin(async move {
            let cluster = settings.destination.clone();
            let restore = Restore {
                backup: self,
                skipped_offsets: Cell::new(0),
                judgement: RefCell::default(),
                unfinished: RefCell::default(),
                shortfalls: RefCell::default(),
                settings,
                store: Store::new(cluster.clone(), self.clock.clone()),
                destination: Destination {
                    cluster,
                    second: self.second,
                },
            };
            let (checkpoint, mut targets) = Box::pin(restore.plan()).await?;
            let judgement = &restore.judgement;
            let schemas = Box::pin(SchemaPlan::new(self, &checkpoint, settings, &targets, judgement)).await?;
            let acls = Box::pin(AclPlan::new(self, &checkpoint, settings, &targets, judgement)).await?;
            if settings.skips_damaged {
                restore.check_not_expired(&checkpoint).await?;
            }
            if settings.is_dry_run {
                targets.retain(|it| !it.is_copying());
                restore.compare_logs(&targets, Moment::BeforeOpening).await?;
                self.say("Nothing was changed.");
                return restore.conclude(&checkpoint).map(|()| checkpoint);
            }
            let steps = async {
                // No topic must lie open before its ACLs are there.
                let unguarded = Box::pin(acls.apply(settings, &targets, judgement)).await?;
                for target in targets
                    .iter()
                    .filter(|it| it.is_copying() && unguarded.contains(&it.name))
                {
                    let why = "It would lack some of its ACLs, which --accept-loss accepts.";
                    restore.leave_out(target, CopyError::Refused(why.into()))?;
                }
                restore.drop_unfinished(&mut targets);
                Box::pin(schemas.apply(judgement)).await?;
                Box::pin(restore.bring_back(&checkpoint, &mut targets)).await
            };
            steps.await.or_else(|error| {
                refuse!(error => "{error}\nThe restore is not finished. It continues when it is run again.")
            })?;
            restore.drop_unfinished(&mut targets);
            let verdict = restore.conclude(&checkpoint);
            self.say(format!(
                "Restored {}.{}",
                counted(targets.len(), "topic"),
                if verdict.is_ok() {
                    " The applications can be started."
                } else {
                    ""
                }
            ));
            if let skipped @ 1.. = restore.skipped_offsets.get() {
                self.say(format!(
                    "Warning: The restore lacks {}, which it has skipped.",
                    counted(skipped as usize, "offset")
                ));
            }
            verdict.map(|()| checkpoint)
        })
    }
}

impl Restore<'_> {
    async fn bring_back(&self, checkpoint: &Checkpoint, targets: &mut Vec<Target>) -> CopyResult {
        Box::pin(self.create(targets)).await?;
        Box::pin(self.copy(checkpoint, targets)).await?;
        self.drop_unfinished(targets);
        self.compare_logs(targets, Moment::BeforeOpening).await?;
        self.drop_unfinished(targets);
        Box::pin(self.raise_starts(targets)).await?;
        self.drop_unfinished(targets);
        let has_all_groups = Box::pin(self.hand_over(checkpoint, targets)).await?;
        Box::pin(self.open(targets, has_all_groups)).await?;
        let done = targets.iter().filter(|it| it.entry.phase == RestorePhase::Done);
        let ends = done.flat_map(Target::ends).collect();
        self.set_all_aside(self.destination.abort_again(&ends, &self.backup.print).await?);
        self.drop_unfinished(targets);
        self.compare_logs(targets, Moment::AfterOpening).await
    }

    /// Lets the other topics go on without this one. An outage of the cluster ends the run instead.
    fn set_aside(&self, name: &str, error: CopyError) -> CopyResult {
        match error {
            CopyError::Destination(ref cause) if is_outage(cause.code()) => return Err(error),
            CopyError::Fatal(_) => return Err(error),
            CopyError::Stop(damage) => {
                self.backup.say(damage);
                self.backup.remark(format!(
                    "Problem: The backup of {name} is damaged. `kavka backup verify` names all that is lost, and \
                     --skip-damaged restores the rest."
                ));
            }
            error => self.set_all_aside([(name.to_owned(), error)].into()),
        }
        self.unfinished.borrow_mut().insert(name.to_owned());
        Ok(())
    }

    /// For a step that all topics take at once. It has waited only once for all, so no error ends the run.
    fn set_all_aside(&self, failures: Failures) {
        for (name, error) in failures {
            self.backup.remark(
                Level::Problem
                    .of(format!("{name} cannot be restored."))
                    .and(" ", error),
            );
            self.unfinished.borrow_mut().insert(name);
        }
    }

    /// Sets aside a topic that has got no record.
    fn leave_out(&self, target: &Target, error: CopyError) -> CopyResult {
        self.note_as_empty(target);
        self.set_aside(&target.name, error)
    }

    /// Like `set_all_aside`. Any record of such a topic may be lost, so the groups are set back for it.
    fn set_unproven_aside<'t>(&self, targets: impl IntoIterator<Item = &'t Target>, failures: Failures) {
        for target in targets {
            if failures.contains_key(&target.name) {
                self.note_as_empty(target);
            }
        }
        self.set_all_aside(failures);
    }

    fn note_as_empty(&self, target: &Target) {
        self.note_shortfall(target, target.manifest.starts().into_iter().enumerate());
    }

    /// Notes that the partitions with these indexes lack records from these offsets on.
    fn note_shortfall(&self, Target { manifest, .. }: &Target, offsets: impl Iterator<Item = (usize, i64)>) {
        let mut shortfalls = self.shortfalls.borrow_mut();
        for (index, offset) in offsets.filter(|(index, offset)| *offset < manifest.partitions[*index].end) {
            let shortfall = shortfalls.entry(manifest.topic.clone()).or_default();
            shortfall.folder.clone_from(&manifest.folder);
            let first = shortfall.offsets.entry(index).or_insert(offset);
            *first = offset.min(*first);
        }
    }

    fn drop_unfinished(&self, targets: &mut Vec<Target>) {
        targets.retain(|it| !self.unfinished.borrow().contains(&it.name));
    }

    /// What has expired looks like damage, and must not be skipped. This also fails if the store is down.
    async fn check_not_expired(&self, checkpoint: &Checkpoint) -> CopyResult {
        if self.backup.has_expired(checkpoint.number).await? {
            refuse!("{}", expiry_advice(checkpoint.at_ms));
        }
        Ok(())
    }

    fn conclude(&self, checkpoint: &Checkpoint) -> CopyResult {
        let verdict = self
            .judgement
            .borrow()
            .conclude(self.settings.on_loss, &self.backup.print_remark);
        let unfinished = self.unfinished.take();
        if !unfinished.is_empty() {
            refuse!(
                "The restore of these topics is not finished: {}. It continues when it is run again with \
                 --at {}, and --exclude-topics leaves them out.",
                some_of(unfinished),
                iso(checkpoint.at_ms)
            );
        }
        verdict
    }
}

/// Lets `change` work on the entries that the state has for these very topics.
fn changed(state: &State, targets: &[&Target], change: impl Fn(&mut RestoreEntry)) -> Vec<Change> {
    let changes = targets.iter().filter_map(|Target { name, entry, .. }| {
        let mut found = state.restores.get(name).filter(|it| it.id == entry.id)?.clone();
        change(&mut found);
        Some(Change::put(name, &found))
    });
    changes.collect()
}

/// A topic can lack its leader or its replicas for as long as one broker is down, while the others work.
fn is_outage(code: ErrorCode) -> bool {
    let of_one_topic = [
        ErrorCode::LeaderNotAvailable,
        ErrorCode::NotEnoughReplicas,
        ErrorCode::KafkaStorageError,
    ];
    code.is_retriable() && !of_one_topic.contains(&code)
}

fn expiry_advice(at_ms: i64) -> String {
    format!(
        "The checkpoint {} has expired meanwhile. Delete the half restored topics, and choose a later \
         checkpoint.",
        iso(at_ms)
    )
}
