//! Connects the executor of moves to the cluster, and keeps its journal in a cluster-wide config.
//!
//! The rates are set as defaults of the cluster. So a broker that dies keeps none, and they do not get in the
//! way of those that `kavka drain` or a person sets for a broker.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tokio::time::timeout;

use super::Task;
use crate::executor::journal::{Configs, Journal, Key, Owner};
use crate::executor::{Failure, Failures, Refusals, Retarget, Site};
use crate::layout::Layout;
use crate::requests;
use kavka_activity::healing_link::{HealingLink, HealingOrders};
use kavka_client::Address;
use kavka_cluster_client::Cluster;
use kavka_cluster_client::admin::configs::{
    FOLLOWER_RATE, FOLLOWER_REPLICAS, LEADER_RATE, LEADER_REPLICAS, LOG_DIR_RATE,
};
use kavka_concepts::TopicPartition;
use kavka_concepts::self_healing::{JOURNAL, revision_of};
use kavka_io::clock::Clock;
use kavka_shell::{ToolError, ToolResult, fail};

/// The value of the config.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Stored {
    pub(super) revision: u64,
    pub(super) journal: Journal,
    /// What the moves in the journal are for.
    pub(super) tasks: BTreeSet<Task>,
}

pub(super) struct HealerSite<'a> {
    cluster: &'a Cluster,
    /// Configs are read from the healer's own broker, because the link tells how far that has come.
    own_broker: Cluster,
    link: &'a HealingLink,
    clock: &'a dyn Clock,
    /// What the cluster has, or why that is unknown. After a failure this site changes nothing more.
    written: RefCell<Result<Stored, String>>,
    wanted: RefCell<Stored>,
    last_read: RefCell<Configs>,
}

impl Stored {
    /// A value that a person has spoilt counts as empty. `kavka status` then names the throttles.
    pub(super) fn read(text: Option<&str>) -> Self {
        let document = text.and_then(|text| text.split_once(' ')?.1.parse::<Value>().ok());
        let document = document.unwrap_or_default();
        let mut journal = Journal::from_json(&document).unwrap_or_default();
        // Whoever may write this config must not get the node to change other configs for them.
        journal.throttles.retain(|key, _| is_throttle(key));
        journal.cordons.clear();
        Self {
            revision: revision_of(text),
            journal,
            tasks: serde_json::from_value(document["tasks"].clone()).unwrap_or_default(),
        }
    }

    /// The controller takes an equal value for the repeat of a request, so the time makes each one differ.
    pub(super) fn text(&self, now_ms: i64) -> String {
        let mut document = self.journal.to_json();
        document["tasks"] = json!(self.tasks);
        document["at_ms"] = json!(now_ms);
        format!("{} {document}", self.revision)
    }
}

fn is_throttle((owner, name): &Key) -> bool {
    match owner {
        Owner::Cluster => [LEADER_RATE, FOLLOWER_RATE, LOG_DIR_RATE].contains(&name.as_str()),
        Owner::Topic(_) => [LEADER_REPLICAS, FOLLOWER_REPLICAS].contains(&name.as_str()),
        Owner::Broker(_) => false,
    }
}

impl<'a> HealerSite<'a> {
    pub(super) fn new(
        cluster: &'a Cluster,
        own_address: &Address,
        link: &'a HealingLink,
        clock: &'a dyn Clock,
        stored: &Stored,
    ) -> Self {
        Self {
            cluster,
            own_broker: cluster.only_at(own_address.clone()),
            link,
            clock,
            written: RefCell::new(Ok(stored.clone())),
            wanted: RefCell::new(stored.clone()),
            last_read: RefCell::default(),
        }
    }

    pub(super) fn set_tasks(&self, tasks: &BTreeSet<Task>) {
        self.wanted.borrow_mut().tasks.clone_from(tasks);
    }

    /// The rates that are stored for single brokers. One that does not answer is left out.
    pub(super) async fn rates_of_brokers(&self, layout: &Layout) -> Configs {
        let keys_of = |id| [LEADER_RATE, FOLLOWER_RATE].map(|name| (Owner::Broker(id), name.to_owned()));
        let keys = Vec::from_iter(layout.live_brokers().into_iter().flat_map(keys_of));
        requests::read_configs(self.cluster, &keys).await.0
    }

    /// True if somebody else has written or deleted the journal.
    pub(super) fn is_overtaken(&self) -> bool {
        revision_of(self.link.orders.borrow().journal.as_deref()) != self.wanted.borrow().revision
    }

    /// Writes the journal if it has changed.
    pub(super) async fn flush(&self) -> ToolResult {
        let written = self.written.borrow().clone().map_err(ToolError::Failed)?;
        if written != *self.wanted.borrow() {
            self.write_next_revision().await?;
        }
        Ok(())
    }

    /// From then on, the controller refuses all that was sent before.
    pub(super) async fn write_next_revision(&self) -> ToolResult {
        self.write_with(Configs::new()).await.map(drop)
    }

    /// Changes the configs in one request with the journal, and waits until the healer's broker has that.
    async fn write_with(&self, mut configs: Configs) -> ToolResult<Failures> {
        let mut next = self.wanted.borrow().clone();
        next.revision = next.revision.saturating_add(1);
        let text = Some(next.text(self.clock.now_ms()));
        configs.insert((Owner::Cluster, JOURNAL.to_owned()), text.clone());
        let expected = self.last_read.borrow().clone();
        let mut failures = requests::write_configs(&self.own_broker, &configs, &expected).await;
        let mut failure = failures.remove(&Owner::Cluster).map(|it| it.sentence);
        if failure.is_none() {
            let (mut orders, patience) = (self.link.orders.subscribe(), self.cluster.settings().call_timeout);
            let arrival = orders.wait_for(|now: &HealingOrders| now.journal == text);
            let is_late = timeout(patience, arrival).await.is_err();
            failure = is_late.then(|| "The broker's metadata lags behind that of the cluster.".to_owned());
        }
        if let Some(sentence) = failure {
            *self.written.borrow_mut() = Err(sentence.clone());
            fail!("{sentence}");
        }
        self.wanted.borrow_mut().revision = next.revision;
        *self.written.borrow_mut() = Ok(next);
        Ok(failures)
    }
}

impl Site for HealerSite<'_> {
    fn rate_owners(&self, _: &Layout) -> Vec<Owner> {
        vec![Owner::Cluster]
    }

    async fn in_sync(&self, partitions: &[TopicPartition]) -> ToolResult<BTreeMap<TopicPartition, Vec<i32>>> {
        requests::in_sync(self.cluster, partitions).await
    }

    async fn read_configs(&self, keys: &[Key]) -> (Configs, Failures) {
        let (configs, failures) = requests::read_configs(&self.own_broker, keys).await;
        // No move may start without its throttle.
        if let Some(failure) = failures.values().next() {
            *self.written.borrow_mut() = Err(failure.sentence.clone());
        }
        self.last_read.borrow_mut().clone_from(&configs);
        (configs, failures)
    }

    async fn write_configs(&self, configs: &Configs) -> Failures {
        // Each resource of a request can fail alone, so the journal that covers the change goes ahead of it.
        let written = async {
            self.flush().await?;
            self.write_with(configs.clone()).await
        };
        match written.await {
            Ok(failures) => {
                self.cluster.settle().await;
                failures
            }
            Err(error) => {
                let failure = || Failure {
                    sentence: error.to_string(),
                    is_denied: false,
                };
                configs
                    .keys()
                    .map(|(owner, _)| (owner.clone(), failure()))
                    .collect()
            }
        }
    }

    async fn reassign(&self, targets: &BTreeMap<TopicPartition, Retarget>) -> ToolResult<Refusals> {
        let revision = self.wanted.borrow().revision;
        requests::reassign(self.cluster, targets, Some(revision)).await
    }

    async fn choose_log_dirs(
        &self,
        broker: i32,
        paths: &BTreeMap<TopicPartition, String>,
    ) -> ToolResult<Refusals> {
        requests::choose_log_dirs(self.cluster, broker, paths).await
    }

    /// This only notes the journal. It is written before the configs are, and a round calls `flush` before
    /// it starts moves.
    fn save(&self, journal: &Journal) -> ToolResult {
        let mut journal = journal.clone();
        // A topic's earlier list only keeps a person's order of entries, and could be too long for a config.
        for ((owner, _), stake) in &mut journal.throttles {
            stake.earlier.take_if(|_| matches!(owner, Owner::Topic(_)));
        }
        self.wanted.borrow_mut().journal = journal;
        Ok(())
    }
}
