//! Finds out whether the broker that would take over a partition lives, before its leader hands over.
//!
//! It proves nothing that a broker is still unfenced, because only the controller knows its session timeout.
//! But each broker fetches the metadata log, and any KRaft controller tells when it last did so
//! (DescribeQuorum). So a broker lives if that time advances while the leader watches. This works even if all
//! packets between the two brokers are lost.
//!
//! The periodic check asks, and the next check after the inquiry uses up the answer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::{ClusterLinks, ReplicaManager};
use kavka_client::{Address, Probe};
use kavka_protocol::internal_topics::CLUSTER_METADATA_TOPIC;
use kavka_protocol::messages::describe_quorum_request::TopicData;
use kavka_protocol::messages::{
    ApiVersionsRequest, DescribeQuorumRequest, DescribeQuorumResponse, TopicName,
};
use kavka_protocol::{ErrorCode, StrBytes};

/// A fetch of the metadata log waits for at most 500 ms, whatever the settings are.
const INQUIRY_TIMEOUT: Duration = Duration::from_secs(2);
/// The fault that cuts a leader off may also silence its name server.
const PROBE_TIMEOUT: Duration = Duration::from_millis(600);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// For each broker whose inquiry has ended, whether it has shown life.
pub(crate) type Answers = BTreeMap<i32, bool>;

#[derive(Default)]
struct Inquiries {
    waiting: Vec<i32>,
    /// These wait, run, or have an answer that no check has taken yet.
    open: BTreeSet<i32>,
    answers: Answers,
}

#[derive(Default)]
pub(crate) struct Successors {
    inquiries: Mutex<Inquiries>,
    asked: Notify,
}

impl Successors {
    pub fn ask(&self, broker_id: i32) {
        let mut inquiries = self.inquiries.lock();
        if inquiries.open.insert(broker_id) {
            inquiries.waiting.push(broker_id);
            self.asked.notify_one();
        }
    }

    pub fn take_questions(&self) -> Vec<i32> {
        std::mem::take(&mut self.inquiries.lock().waiting)
    }

    pub fn answer(&self, broker_id: i32, has_shown_life: bool) {
        self.inquiries.lock().answers.insert(broker_id, has_shown_life);
    }

    pub fn take_answers(&self) -> Answers {
        let mut inquiries = self.inquiries.lock();
        let answers = std::mem::take(&mut inquiries.answers);
        inquiries.open.retain(|id| !answers.contains_key(id));
        answers
    }
}

impl ReplicaManager {
    /// Each broker has its own task, so that a dead one holds up no handover to another.
    pub(crate) async fn inquire_after_successors(self: Arc<Self>, links: Arc<ClusterLinks>) {
        let mut tasks = JoinSet::new();
        loop {
            self.context.successors.asked.notified().await;
            while tasks.try_join_next().is_some() {}
            for id in self.context.successors.take_questions() {
                let image = self.metadata.image();
                let listener = image
                    .cluster
                    .broker(id)
                    .and_then(|broker| broker.listener(&links.listener_name));
                let address = listener.map(|listener| Address::new(&*listener.host, listener.port));
                let (context, links) = (self.context.clone(), links.clone());
                tasks.spawn(async move {
                    let life = timeout(INQUIRY_TIMEOUT, await_life(&links, id, address)).await;
                    context.successors.answer(id, life.is_ok());
                    context.check_requested.notify_one();
                });
            }
        }
    }
}

/// Returns only when the broker has shown life.
async fn await_life(links: &ClusterLinks, broker_id: i32, address: Option<Address>) {
    // No replica could follow a broker that lacks the listener for brokers.
    let Some(address) = address else {
        return std::future::pending().await;
    };
    let (controller, mut previous) = (links.controller.with_own_connection(), None);
    loop {
        let response = controller.send(INQUIRY_TIMEOUT, |_| describe_quorum()).await;
        let lives = match response
            .ok()
            .and_then(|response| LastFetch::of(broker_id, &response))
        {
            Some(LastFetch::At { epoch, time_ms }) => {
                let before = previous.replace((epoch, time_ms));
                let has_fetched =
                    before.is_some_and(|(its_epoch, its_ms)| its_epoch == epoch && its_ms < time_ms);
                // The next process of a dead broker fetches too, but listens only once it is registered.
                has_fetched
                    && timeout(PROBE_TIMEOUT, links.connector.probe(&address)).await != Ok(Probe::Refused)
            }
            Some(LastFetch::Untold) => {
                let mut peer = links.connector.peer(address.clone());
                // The controller is not asked again, because it would log each denial.
                while peer
                    .send_up_to(0, INQUIRY_TIMEOUT, |_| ApiVersionsRequest::default())
                    .await
                    .is_err()
                {
                    sleep(POLL_INTERVAL).await;
                }
                true
            }
            None => false,
        };
        if lives {
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn describe_quorum() -> DescribeQuorumRequest {
    let topic = TopicData::default()
        .with_topic_name(TopicName(StrBytes::from_static_str(CLUSTER_METADATA_TOPIC)))
        .with_partitions(vec![Default::default()]);
    DescribeQuorumRequest::default().with_topics(vec![topic])
}

/// What the controller says of a broker's last fetch of the metadata log.
#[derive(Debug, PartialEq, Eq)]
enum LastFetch {
    /// The time is by the clock of the controller of this epoch.
    At { epoch: i32, time_ms: i64 },
    /// ACLs forbid the question, or the controller's clock was set back, after which Kafka's times stand
    /// still. The broker then has to answer a request itself.
    Untold,
}

impl LastFetch {
    fn of(broker_id: i32, response: &DescribeQuorumResponse) -> Option<Self> {
        if response.error_code == ErrorCode::ClusterAuthorizationFailed.code() {
            return Some(Self::Untold);
        }
        let quorum = response.topics.first()?.partitions.first()?;
        // A node whose disk was replaced is listed twice.
        let time_of = |id: i32| {
            let replicas = quorum.current_voters.iter().chain(&quorum.observers);
            replicas
                .filter(|replica| replica.replica_id.0 == id)
                .map(|replica| replica.last_fetch_timestamp)
                .max()
        };
        let (epoch, time_ms) = (quorum.leader_epoch, time_of(broker_id)?);
        // The controller gives the present time as its own last fetch.
        match time_of(quorum.leader_id.0) {
            Some(now_ms) if now_ms < time_ms => Some(Self::Untold),
            _ => Some(Self::At { epoch, time_ms }),
        }
    }
}
