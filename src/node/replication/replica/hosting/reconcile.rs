//! Makes the hosted partitions match the metadata: it deletes them, creates them and gives them their roles.
//!
//! A metadata delta only says which partitions to look at. The work is done from `reconcile_queues`, by the
//! newest image. A log is never deleted while that image assigns its topic id and partition to this broker.
//!
//! Each log directory has a queue for changes of roles, and one more queue creates and deletes logs.
//! Publishing a metadata update waits for the roles, but not for that last queue, which can take many
//! seconds. A partition that has left this broker therefore stops in the queue of roles, and loses its files
//! afterwards.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use indexmap::IndexSet;
use uuid::Uuid;

use crate::hosting::hosted_partitions::HostedPartition;
use crate::hosting::reconcile_queues::QueueId;
use crate::{Partition, ReplicaManager};
use kavka_concepts::{ConfigResourceType, TopicPartition};
use kavka_config::LogConfig;
use kavka_io::threads;
use kavka_log::{LogError, UnifiedLog};
use kavka_metadata::partition::PartitionRegistration;
use kavka_metadata::{LocalReplicaChanges, MetadataDelta, MetadataImage, MetadataPublisher};
use kavka_telemetry::{debug, error, info};

/// A metadata update stops waiting for a queue that takes longer than this for one partition.
const STALL_PATIENCE: Duration = Duration::from_secs(1);

impl MetadataPublisher for ReplicaManager {
    fn name(&self) -> &'static str {
        "ReplicaManager"
    }

    fn on_hearsay(&self, outdated: &LocalReplicaChanges) {
        let hosted = outdated.followers.iter().filter_map(|info| {
            let partition = self.partition_by_key((info.topic_id, info.partition))?;
            partition.state().note_later_epoch(info.registration.leader_epoch);
            Some(partition.topic_partition().clone())
        });
        self.reconcile(hosted.collect());
    }

    fn on_metadata_update(&self, delta: &MetadataDelta, image: &Arc<MetadataImage>) {
        let is_first = self.started.borrow().is_none();
        if is_first {
            self.load_logs_at_start(image);
        }
        if matches!(&*self.started.borrow(), Some(Err(_))) {
            return;
        }
        // A snapshot proves no deletion, so the one below must keep these logs as `-stray` folders.
        self.spare_logs_that_a_snapshot_lacks(delta, image);
        self.note_deleted_internal_topics(delta);
        self.delete_strays_of_deleted_topics(delta);
        let mut changed = changed_partitions_of(delta, self.config.node_id);
        for resource in delta.changed_configs() {
            if resource.resource_type == ConfigResourceType::Topic {
                // A lower `min.insync.replicas` can let the high watermark rise.
                changed.extend(self.update_topic_config(&resource.name));
            }
        }
        self.context.update_throttle_rates();
        let has_changes = !changed.is_empty() || !delta.changed_configs().is_empty();
        self.reconcile(changed);
        if is_first {
            self.reconcile_queues.wait(STALL_PATIENCE);
            // These are the moves between log directories that the last run left unfinished.
            self.resume_moves();
            self.started.send_replace(Some(Ok(())));
        } else {
            self.reconcile_queues.wait_for_roles(STALL_PATIENCE);
        }
        if has_changes && let Some(tiering) = self.context.tiering.get() {
            tiering.on_roles_or_configs_changed();
        }
    }
}

/// The partitions that `delta` takes from this broker, gives to it, or changes on it.
fn changed_partitions_of(delta: &MetadataDelta, node_id: i32) -> Vec<TopicPartition> {
    let changes = delta.topics_delta().local_changes(node_id);
    let deleted = changes
        .deletes
        .into_iter()
        .map(|(topic, _, partition)| TopicPartition { topic, partition });
    let assigned = changes.leaders.into_iter().chain(changes.followers);
    deleted
        .chain(assigned.map(|info| TopicPartition::new(info.topic, info.partition)))
        .collect()
}

/// A log whose topic is gone keeps its settings. It may be about to become a stray, and neither the defaults
/// nor the retention of a new topic of its name may empty it first.
fn has_topic_of(image: &MetadataImage, log: &UnifiedLog) -> bool {
    log.topic_id().is_none_or(|id| image.topics.name_of(id).is_some())
}

impl ReplicaManager {
    /// An error goes to `started`, after which all metadata updates are ignored.
    fn load_logs_at_start(&self, image: &Arc<MetadataImage>) {
        if let Err(error) = self.load_logs(image) {
            match error {
                LogError::ShuttingDown => info!("loading the logs ends early: the node shuts down"),
                _ => error!(%error, "could not load the logs"),
            }
            self.started.send_replace(Some(Err(error)));
            return;
        }
        // Retention runs already, and the last logs get their roles only after a while. Until then they
        // count as followers, on which a jump of the clock deletes nothing.
        for log in self.log_manager().all_logs().iter() {
            log.set_follower(true);
        }
    }

    /// Waits until the logs of the published metadata have been created or deleted.
    pub async fn wait_for_logs(&self) {
        self.reconcile_queues.creations_and_deletions_ended().await;
    }

    /// Queues the partitions. A queue that gets no thread of its own is drained on this one.
    fn reconcile(&self, partitions: Vec<TopicPartition>) {
        let work = partitions.into_iter().map(|name| (self.queue_of(&name), name));
        let new_queues = self.reconcile_queues.push(work.collect());
        for queue in new_queues {
            let has_thread = self.spawn_worker(queue.clone());
            if !has_thread {
                self.drain(&queue);
            }
        }
    }

    fn queue_of(&self, name: &TopicPartition) -> QueueId {
        match self.get_partition(name) {
            Ok(partition) => QueueId::Roles {
                log_dir: partition.log().parent_dir(),
            },
            Err(_) => QueueId::CreationAndDeletion,
        }
    }

    fn spawn_worker(&self, queue: QueueId) -> bool {
        if !self.reconcile_queues.uses_threads() {
            return false;
        }
        let Some(manager) = self.weak.upgrade() else {
            return false;
        };
        let work = move || {
            // A queue that lost its worker would never be drained again.
            while catch_unwind(AssertUnwindSafe(|| manager.drain(&queue))).is_err() {
                error!("applying metadata panicked, so some partitions may keep an outdated role");
            }
        };
        threads::spawn("reconcile", work).is_ok()
    }

    fn drain(&self, queue: &QueueId) {
        let creates_and_deletes = *queue == QueueId::CreationAndDeletion;
        while let Some(partitions) = self.reconcile_queues.take(queue) {
            // Deletions come first, because a name can return with another topic id.
            if creates_and_deletes {
                self.delete_unassigned(&partitions);
                self.announce_new_topics(&partitions);
            }
            let (mut stopped, mut busy) = (Vec::new(), Vec::new());
            let mut update = |name: TopicPartition| {
                if threads::allowing_syncs(false, || self.update_role_or_stop(&name)) {
                    stopped.push(name);
                } else {
                    self.correct_directory(&name);
                }
                self.reconcile_queues.report_progress(queue);
            };
            for name in partitions {
                if creates_and_deletes {
                    self.create_if_missing(&name);
                }
                // A change of role waits for the partition's work on the disk, so the others go first.
                match !creates_and_deletes && self.get_partition(&name).is_ok_and(|it| it.is_at_work()) {
                    true => busy.push(name),
                    false => update(name),
                }
            }
            busy.into_iter().for_each(update);
            // These go on to the queue that deletes their logs.
            self.reconcile(stopped);
        }
    }

    /// The topic id and the registration, if the newest metadata assigns the partition to this broker.
    pub(super) fn assignment(&self, name: &TopicPartition) -> Option<(Uuid, Arc<PartitionRegistration>)> {
        let image = self.metadata.load();
        let topic = image.topics.by_name(&name.topic)?;
        let registration = topic.partitions.get(&name.partition)?;
        registration
            .replicas
            .contains(&self.config.node_id)
            .then(|| (topic.id, registration.clone()))
    }

    /// Returns true if it has stopped the partition, whose log is still to be deleted.
    fn update_role_or_stop(&self, name: &TopicPartition) -> bool {
        let Ok(partition) = self.get_partition(name) else {
            return false;
        };
        let assignment = self.assignment(name);
        let Some((_, registration)) = assignment.filter(|(topic_id, _)| *topic_id == partition.id().topic_id)
        else {
            partition.on_deleted();
            return true;
        };
        if let Err(error) = partition.apply_registration(&registration) {
            error!(partition = %name, %error, "could not become the leader");
            self.mark_offline(&[partition]);
        }
        false
    }

    fn delete_unassigned(&self, partitions: &IndexSet<TopicPartition>) {
        let mut has_deleted = false;
        for name in partitions {
            let assigned_id = self.assignment(name).map(|(topic_id, _)| topic_id);
            let Some(hosted) = self.hosted_partition(name) else {
                continue;
            };
            if Some(hosted.topic_id()) != assigned_id {
                self.delete_partition(name);
                self.reconcile_queues
                    .report_progress(&QueueId::CreationAndDeletion);
                has_deleted = true;
            } else if let Some(partition) = hosted.online().filter(|partition| partition.is_deleted()) {
                // The partition was stopped, but then assigned here again before its log was deleted. The log
                // stays, and `create_if_missing` gives it a new `Partition`. But a move to another log
                // directory is cancelled, and its copy deleted.
                partition.on_deleted();
                self.remove_hosted(name);
                self.cancel_move(name, None);
                self.delete_copy(name);
            }
        }
        // One call makes the whole series of deletions durable.
        if has_deleted && let Err(error) = self.log_manager().finish_deletions() {
            error!(%error, "could not finish the deletion of logs");
        }
    }

    fn delete_partition(&self, name: &TopicPartition) {
        let message = match self.remove_hosted(name) {
            Some(HostedPartition::Online(partition)) => {
                partition.on_deleted();
                "deleted"
            }
            // The log manager must forget this log, too, or a new topic of the same name would get it.
            Some(HostedPartition::Offline(_)) => {
                "deleted, but its files are in an offline log directory: a later start removes them or sets them aside"
            }
            Some(HostedPartition::WaitingForSpace(_)) | None => return,
        };
        self.cancel_move(name, None);
        match self.log_manager().async_delete(name) {
            Ok(()) => info!(partition = %name, "{message}"),
            Err(error) => error!(partition = %name, %error, "could not delete the log"),
        }
    }

    fn announce_new_topics(&self, partitions: &IndexSet<TopicPartition>) {
        let new = partitions
            .iter()
            .filter(|name| self.log_manager().get(name).is_none());
        let topics =
            IndexSet::<_>::from_iter(new.filter_map(|name| Some((&*name.topic, self.assignment(name)?.0))));
        if topics.len() > 1 {
            self.log_manager().expect_topics(&Vec::from_iter(topics));
        }
    }

    fn create_if_missing(&self, name: &TopicPartition) {
        let is_missing = matches!(
            self.hosted_partition(name),
            None | Some(HostedPartition::WaitingForSpace(_))
        );
        if !is_missing {
            return;
        }
        let Some((topic_id, registration)) = self.assignment(name) else {
            return;
        };
        // `config_changes` counts the changes of log configs, and is locked during each. After the log is
        // opened, the lock is held until the partition is hosted, so that no change can miss the partition.
        let config_changes_before = *self.config_changes.lock();
        let opened = self.open_log(name, topic_id, &registration);
        let config_changes = self.config_changes.lock();
        match opened {
            Ok(log) => {
                // The log may have missed a config that has changed while it was being created.
                if *config_changes != config_changes_before {
                    log.update_config(self.log_config_of(&name.topic));
                }
                let partition = Partition::new(topic_id, log, self.context.clone());
                // The partition learns which batches were refused before it was hosted, so that it lets no
                // later batch of their producers overtake them.
                let mut early_batches = self.early_batches.lock();
                *partition.refused_batches.lock() = early_batches.take(partition.id());
                self.insert_hosted(name, HostedPartition::Online(partition));
            }
            Err(error) if error.is_no_space() => {
                debug!(partition = %name, %error, "the log is created when the disk has space");
                self.insert_hosted(name, HostedPartition::WaitingForSpace(topic_id));
                self.is_waiting_for_space.store(true, Ordering::Release);
                // The replica leaves the ISR, so that writes to the partition go on.
                self.withdraw_without_log(topic_id, name, &registration);
            }
            Err(error) => {
                error!(partition = %name, %error, "could not open the log");
                self.insert_hosted(name, HostedPartition::Offline(topic_id));
            }
        }
    }

    /// Tries again to create the logs for which the disk was too full. It is cheap when there are none.
    pub fn retry_log_creation(&self) {
        if self.is_waiting_for_space.swap(false, Ordering::AcqRel) {
            self.reconcile(self.partitions_waiting_for_space());
        }
    }

    pub(super) fn log_config_of(&self, topic: &str) -> LogConfig {
        (self.topic_log_config)(&self.metadata.load().configs.topic_overrides(topic))
    }

    /// Applies a change of the broker's defaults to all logs.
    pub fn update_log_configs(&self, image: &MetadataImage) {
        let mut config_changes = self.config_changes.lock();
        *config_changes += 1;
        self.log_manager().update_configs(
            &|topic| (self.topic_log_config)(&image.configs.topic_overrides(topic)),
            &|log| has_topic_of(image, log),
        );
        drop(config_changes);
        // A lower `min.insync.replicas` can let the high watermarks rise.
        self.reconcile(
            self.online_partitions()
                .iter()
                .map(|partition| partition.topic_partition().clone())
                .collect(),
        );
    }

    /// Returns the partitions that got the new config.
    fn update_topic_config(&self, topic: &str) -> Vec<TopicPartition> {
        let mut config_changes = self.config_changes.lock();
        *config_changes += 1;
        let logs = self.log_manager().logs_of(topic);
        let partitions = self.online_partitions_of(topic);
        // Most topics of a large cluster are on other brokers, and their configs need not be parsed.
        if logs.is_empty() && partitions.is_empty() {
            return Vec::new();
        }
        let (config, image) = (self.log_config_of(topic), self.metadata.image());
        for log in logs.iter().filter(|log| has_topic_of(&image, log)) {
            log.update_config(config.clone());
        }
        for partition in &partitions {
            partition.update_throttles(&config);
        }
        let names = partitions
            .iter()
            .map(|partition| partition.topic_partition().clone());
        names.collect()
    }
}
