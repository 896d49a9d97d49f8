//! The background work of replication: the fetchers, AlterPartition, and a periodic check of the partitions.
//!
//! The tasks only wait and send. Each step is a plain function, so a test can call it without them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use uuid::Uuid;

use crate::fetcher::FetcherPool;
use crate::fetcher::task::run_fetchers;
use crate::isr::alter_partition;
use crate::isr::handover::{HandoverAction, SilentFollowers, UNREACHABLE};
use crate::isr::successors::Answers;
use crate::{Partition, ReplicaManager};
use kavka_client::{Connector, ControllerChannel, warn_if_denied};
use kavka_concepts::TopicPartition;
use kavka_metadata::partition::{PartitionRegistration, directory_id};
use kavka_protocol::ApiKey;
use kavka_protocol::messages::{AlterPartitionRequest, AlterPartitionResponse};
use kavka_telemetry::{complaints, debug, error, info, warn};

const ALTER_PARTITION_TIMEOUT: Duration = Duration::from_secs(30);
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// A full disk requests a check with every append that it refuses.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(50);

/// How this broker reaches the rest of the cluster.
pub struct ClusterLinks {
    pub connector: Connector,
    pub controller: ControllerChannel,
    /// `inter.broker.listener.name`
    pub listener_name: String,
    /// How long a follower waits for a response of its leader.
    pub socket_timeout: Duration,
    /// This process's broker epoch. The one in the metadata may belong to a newer process with the same id.
    pub broker_epoch: Box<dyn Fn() -> i64 + Send + Sync>,
}

impl ReplicaManager {
    /// Runs until `shutdown`. The periodic checks have to notice a stalled disk, so `checker` should be a
    /// runtime that does no file work.
    pub fn replicate(self: Arc<Self>, links: ClusterLinks, checker: Handle) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let links = Arc::new(links);
            self.reconcile_queues.use_threads();
            let mut checks = JoinSet::new();
            checks.spawn_on(self.clone().check_periodically(), &checker);
            checks.spawn_on(self.clone().probe_periodically(), &checker);
            checks.spawn_on(self.clone().inquire_after_successors(links.clone()), &checker);
            tokio::select! {
                () = self.shutdown_requested.notified() => {}
                () = run_fetchers(&self, &links) => {}
                () = self.send_proposals(&links) => {}
                Some(Err(error)) = checks.join_next() => if let Ok(panic) = error.try_into_panic() {
                    std::panic::resume_unwind(panic);
                },
                // This reports to the controller for Apache Kafka brokers, which do not report their own
                // logs.
                () = self.report_foreign_logs(&links) => {}
                () = self.run_tiering(&links) => {}
            }
        })
    }

    pub fn fetchers(&self) -> &FetcherPool {
        &self.context.fetchers
    }

    async fn send_proposals(self: &Arc<Self>, links: &ClusterLinks) {
        loop {
            let Some(request) = self.next_alter_partition_request((links.broker_epoch)()) else {
                let due_ms = self.context.proposals.lock().due_ms();
                match due_ms {
                    Some(due_ms) => {
                        let pause_ms = u64::try_from(due_ms - self.context.now_ms()).unwrap_or(0);
                        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
                    }
                    None => self.context.proposal_submitted.notified().await,
                }
                continue;
            };
            let build = |version| alter_partition::for_version(request, version);
            let response = links.controller.send(ALTER_PARTITION_TIMEOUT, build).await;
            match &response {
                Ok(response) => warn_if_denied(ApiKey::AlterPartition, response.error_code),
                Err(error) => debug!(%error, "AlterPartition is sent again"),
            }
            for partition in self.on_alter_partition_response(response.ok().as_ref()) {
                // Each has its own task, so that a stalled disk does not hold up the other partitions.
                let (manager, log_dir) = (self.clone(), partition.log().parent_dir());
                let work = move || partition.update_high_watermark();
                tokio::spawn(async move { manager.gate.run_quick(&log_dir, work).await });
            }
        }
    }

    pub(crate) fn next_alter_partition_request(&self, broker_epoch: i64) -> Option<AlterPartitionRequest> {
        self.context
            .proposals
            .lock()
            .next_request(self.context.now_ms(), self.config.node_id, broker_epoch)
    }

    /// `None` stands for a failed request. Returns the partitions that need `update_high_watermark`.
    pub(crate) fn on_alter_partition_response(
        &self,
        response: Option<&AlterPartitionResponse>,
    ) -> Vec<Arc<Partition>> {
        let decided = self
            .context
            .proposals
            .lock()
            .on_response(self.context.now_ms(), response);
        let mut changed = Vec::new();
        for (key, proposal, decision) in decided {
            if let Some(partition) = self.partition_by_key(key) {
                partition.end_proposal(&proposal, decision);
                changed.push(partition);
            }
        }
        changed
    }

    async fn check_periodically(self: Arc<Self>) {
        let half_lag_time = Duration::from_millis(self.config.replica_lag_time_max_ms.unsigned_abs() / 2);
        let interval = half_lag_time.clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX);
        loop {
            let began = tokio::time::Instant::now();
            let requested = self.context.check_requested.notified();
            let was_requested = tokio::time::timeout(interval, requested).await.is_ok();
            // A request brings the check forward, but two checks stay at least the minimum apart.
            if was_requested {
                tokio::time::sleep_until(began + CHECK_INTERVAL_MIN).await;
            }
            // After a pause of this process every follower seems to lag, so their fetches get a turn first.
            if began.elapsed() > 2 * interval {
                tokio::time::sleep(interval).await;
                // What was learned of successors before the pause is too old.
                self.context.successors.take_answers();
            }
            self.check_partitions();
        }
    }

    /// Looks for lagging followers, and for replicas that should withdraw or return. It touches no file.
    /// Returns the number of partitions that it has looked at.
    pub(crate) fn check_partitions(&self) -> usize {
        let name_of = |partition: &Arc<Partition>| partition.topic_partition().clone();
        let all_names = || self.online_partitions().iter().map(name_of).collect();
        // Partitions that may need a check put themselves on this list. It adds a few of the others in turn,
        // and returns the names sorted.
        let names = self.context.check_list.take(all_names);
        let online = |name: &TopicPartition| self.hosted_partition(name)?.online();
        let mut partitions = Vec::from_iter(names.iter().filter_map(online));
        // Writes that hang use up the threads of their directory, so its other logs cannot even begin one.
        let stalled = partitions
            .iter()
            .filter(|partition| partition.has_stalled_write());
        let stalled_dirs = BTreeSet::from_iter(stalled.map(|partition| partition.log().parent_dir()));
        self.note_stalled_dirs(&stalled_dirs);
        // So after a stall all partitions are checked, listed or not.
        if !stalled_dirs.is_empty() {
            let mut others = self.online_partitions();
            others.retain(|partition| names.binary_search(partition.topic_partition()).is_err());
            partitions.append(&mut others);
        }
        let (can_withdraw, answers) = (self.can_withdraw(), self.context.successors.take_answers());
        for partition in &partitions {
            if !partition.is_only_replica() && !partition.is_deleted() {
                let is_stalled = stalled_dirs.contains(&partition.log().parent_dir());
                self.check_partition(partition, is_stalled, can_withdraw, &answers);
            }
            partition.list_unless_at_rest();
        }
        partitions.len()
    }

    fn check_partition(
        &self,
        partition: &Partition,
        is_stalled: bool,
        can_withdraw: bool,
        answers: &Answers,
    ) {
        let successor = (!answers.is_empty()).then(|| self.successor(partition));
        let has_shown_life = successor.and_then(|id| answers.get(&id?).copied());
        let followers = match partition.silent_followers() {
            SilentFollowers::MustShowLife if has_shown_life == Some(false) => SilentFollowers::AreToBlame,
            followers => followers,
        };
        // If silent followers may be alive, the fault may be this leader's. Then they stay in the ISR, so
        // that one of them can take over. A leader that cannot withdraw has no way to hand over, so it
        // shrinks the ISR whoever is to blame.
        if !can_withdraw || followers == SilentFollowers::AreToBlame {
            partition.shrink_isr_if_followers_lag();
        }
        partition.confirm_removal();
        let is_unreachable = followers == SilentFollowers::MustShowLife;
        if can_withdraw
            && let Some(action) =
                partition.check_handover(is_stalled, is_unreachable, has_shown_life == Some(true))
        {
            self.hand_over(partition, action);
        }
    }

    fn successor(&self, partition: &Partition) -> Option<i32> {
        let avoided = self.metadata.load().configs.avoided_leaders();
        partition.state().successor(&avoided)
    }

    /// Leaves the ISR of a partition whose log could not be created on a full disk, so that writes go on.
    pub(super) fn withdraw_without_log(
        &self,
        topic_id: Uuid,
        name: &TopicPartition,
        registration: &PartitionRegistration,
    ) {
        if self.can_withdraw()
            && registration.isr.len() > 1
            && registration.isr.contains(&self.config.node_id)
        {
            warn!(partition = %name, "this replica leaves the ISR because its disk is full");
            self.directories
                .assign(topic_id, name.partition, directory_id::LOST, None);
        }
    }

    /// A withdrawal needs a metadata.version that records directories.
    fn can_withdraw(&self) -> bool {
        self.metadata
            .load()
            .features
            .metadata_version_or_minimum()
            .is_directory_assignment_supported()
    }

    fn hand_over(&self, partition: &Partition, action: HandoverAction) {
        let name = partition.topic_partition();
        match action {
            HandoverAction::AskSuccessor => {
                if let Some(id) = self.successor(partition) {
                    self.context.successors.ask(id);
                }
                return;
            }
            HandoverAction::Withdraw { reason } => {
                let log = || {
                    error!(partition = %name, "this replica gives up leadership and leaves the ISR because {reason}");
                };
                // The other reasons have troubles, which unlike a complaint end with their cause.
                match reason == UNREACHABLE {
                    true => log(),
                    false => complaints::ignoring(log),
                }
                self.directories
                    .assign(partition.id().topic_id, name.partition, directory_id::LOST, None);
            }
            // A damaged log is repaired by fetching it anew, which the restart of the fetcher below begins.
            HandoverAction::StartRepair => {}
            HandoverAction::Return => {
                info!(partition = %name, "this replica asks to be eligible for the ISR again");
                self.announce_directory(partition);
            }
        }
        self.fetchers().restart(partition.id().key());
    }
}

#[cfg(test)]
#[path = "replication_test.rs"]
mod replication_test;
