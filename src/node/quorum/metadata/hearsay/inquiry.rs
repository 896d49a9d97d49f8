//! The task that asks other brokers who leads, for as long as this broker's metadata stands still.
//!
//! A broker that follows the quorum sends nothing. One that does not asks a few brokers each second for their
//! list of brokers, which is small. It asks for all partitions only when that list has changed, and
//! otherwise rarely.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use uuid::Uuid;

use super::view::{HearsayView, alive_brokers};
use crate::{MetadataCache, MetadataImage, MetadataPublisher};
use kavka_client::{Address, ClientError, Connector, Peer};
use kavka_protocol::StrBytes;
use kavka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kavka_protocol::messages::{BrokerId, FetchRequest, MetadataRequest, TopicName};
use kavka_raft::RaftClient;
use kavka_telemetry::complaints::Cause;
use kavka_telemetry::{debug, warn};

/// A fetch of the metadata log is answered within half of this, also if there is nothing new.
const INTERVAL: Duration = Duration::from_secs(1);
const QUIET_INTERVALS_TO_ASK: u32 = 2;
const WITNESSES_AT_ONCE: usize = 3;
/// Leaders also change without a fencing, as in a preferred election.
const ROUNDS_BETWEEN_FULL_QUESTIONS: u32 = 10;
/// A broker that is out of reach delays the next round by this much.
const BROKERS_TIMEOUT: Duration = Duration::from_secs(2);
const PARTITIONS_TIMEOUT: Duration = Duration::from_secs(10);
const FIRST_FETCH_WITH_REPLICA_STATE: i16 = 15;

pub struct HearsayInquiry {
    pub node_id: i32,
    pub cluster_id: String,
    /// `inter.broker.listener.name`
    pub listener_name: String,
    pub connector: Connector,
    pub raft: RaftClient,
    pub cache: MetadataCache,
    pub publishers: Vec<Arc<dyn MetadataPublisher>>,
}

/// Another broker that is asked.
struct Witness {
    peer: Peer,
    /// The unfenced brokers, as it listed them when it last named the leaders.
    alive: BTreeSet<i32>,
    rounds_since_full_question: u32,
}

impl HearsayInquiry {
    /// Runs until it is dropped.
    pub async fn run(self) {
        let (mut last_seen, mut quiet_intervals) = ((-1, 0), 0);
        let mut standstill = None;
        let replaced = Cause::new();
        loop {
            let committed_end = self.raft.high_watermark();
            tokio::time::sleep(INTERVAL).await;
            let (image, turns) = (self.cache.image(), self.raft.caught_up_turns());
            let (last_offset, last_turns) = std::mem::replace(&mut last_seen, (image.offset(), turns));
            let has_nothing_to_learn = turns != last_turns && Some(image.offset() + 1) >= committed_end;
            if image.offset() != last_offset || has_nothing_to_learn {
                (standstill, quiet_intervals) = (None, 0);
                self.cache.store_hearsay(None);
                replaced.end();
                continue;
            }
            quiet_intervals = QUIET_INTERVALS_TO_ASK.min(quiet_intervals + 1);
            if quiet_intervals < QUIET_INTERVALS_TO_ASK {
                continue;
            }
            let (witnesses, view) = standstill.get_or_insert_with(|| {
                let witnesses = self.witnesses(&image);
                (witnesses, Mutex::new(HearsayView::new(self.node_id, image)))
            });
            let (count, view) = (WITNESSES_AT_ONCE.min(witnesses.len()), &*view);
            let asked = witnesses[..count].iter_mut();
            let answers = join_all(asked.map(|witness| self.ask(witness, view))).await;
            for error in answers.into_iter().filter_map(Result::err) {
                debug!(%error, "a broker cannot be asked who leads");
            }
            witnesses.rotate_left(count);
            if self.cache.has_hearsay() && !replaced.stands() {
                replaced.log(|| {
                    warn!(
                        "this broker gets no new metadata, and other brokers have newer. It sends clients to \
                         the leaders that they name, until it has caught up"
                    );
                });
            }
        }
    }

    /// The fenced brokers are among them, because they may have returned since.
    fn witnesses(&self, image: &MetadataImage) -> Vec<Witness> {
        let others = image.cluster.brokers.values().filter(|it| it.id != self.node_id);
        let witnesses = others.filter_map(|broker| {
            let listener = broker.listener(&self.listener_name)?;
            let address = Address::new(&*listener.host, listener.port);
            Some(Witness {
                peer: self.connector.to_broker(broker.id).peer(address),
                alive: BTreeSet::new(),
                rounds_since_full_question: 0,
            })
        });
        witnesses.collect()
    }

    async fn ask(&self, witness: &mut Witness, view: &Mutex<HearsayView>) -> Result<(), ClientError> {
        let question = |topics| move |_| MetadataRequest::default().with_topics(topics);
        let peer = &mut witness.peer;
        let alive = alive_brokers(&peer.send(BROKERS_TIMEOUT, question(Some(Vec::new()))).await?);
        witness.rounds_since_full_question = witness.rounds_since_full_question.saturating_add(1);
        if alive == witness.alive && witness.rounds_since_full_question < ROUNDS_BETWEEN_FULL_QUESTIONS {
            return Ok(());
        }
        let metadata = peer.send(PARTITIONS_TIMEOUT, question(None)).await?;
        (witness.alive, witness.rounds_since_full_question) = (alive_brokers(&metadata), 0);
        if metadata.cluster_id.as_deref() != Some(self.cluster_id.as_str()) {
            return Ok(());
        }
        self.change(view, |view| view.take_metadata(&metadata));
        let shown = BTreeSet::from_iter(metadata.topics.iter().map(|topic| topic.topic_id));
        let hidden = self.led_topics_except(&view.lock().image, &shown);
        if !hidden.is_empty() {
            let refusals = peer.send(PARTITIONS_TIMEOUT, |version| self.fetch(hidden, version));
            let refusals = refusals.await?;
            self.change(view, |view| view.take_refusals(&refusals));
        }
        Ok(())
    }

    fn led_topics_except(&self, image: &MetadataImage, shown: &BTreeSet<Uuid>) -> Vec<FetchTopic> {
        let hidden = image.topics.iter().filter(|topic| !shown.contains(&topic.id));
        let topics = hidden.map(|topic| {
            let led = topic
                .partitions
                .iter()
                .filter(|(_, it)| it.leader == self.node_id);
            let partitions = led.map(|(index, partition)| {
                FetchPartition::default()
                    .with_partition(*index)
                    .with_current_leader_epoch(partition.leader_epoch)
            });
            FetchTopic::default()
                .with_topic(TopicName(StrBytes::from_string(topic.name.to_string())))
                .with_topic_id(topic.id)
                .with_partitions(partitions.collect())
        });
        topics.filter(|topic| !topic.partitions.is_empty()).collect()
    }

    /// ACLs may hide topics from a broker's Metadata, but a follower's fetch needs only the right of a node.
    /// Nobody else leads in this broker's epoch, so it is refused, and the error names the leader.
    fn fetch(&self, topics: Vec<FetchTopic>, version: i16) -> FetchRequest {
        let mut request = FetchRequest::default().with_topics(topics);
        match version >= FIRST_FETCH_WITH_REPLICA_STATE {
            true => request.replica_state.replica_id = BrokerId(self.node_id),
            false => request.replica_id = BrokerId(self.node_id),
        }
        request
    }

    /// The view is published first, so that a client that is turned away finds the new leader here too.
    fn change(&self, view: &Mutex<HearsayView>, change: impl FnOnce(&mut HearsayView)) {
        let mut view = view.lock();
        change(&mut view);
        if view.has_news {
            self.cache.store_hearsay(Some(Arc::new(view.image.clone())));
        }
        let outdated = std::mem::take(&mut view.outdated);
        for publisher in &self.publishers {
            publisher.on_hearsay(&outdated);
        }
    }
}
