//! Gathers the batches that are due into requests for their leaders, and hands the responses to the queues.
//!
//! Each partition has a queue of batches. Each broker has a `Link`, a task that gets a `Shipment` for each
//! request and reports back to the `on_` methods here.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use kavka_io::clock::MonotonicMs;
use tokio::sync::mpsc;

use super::ProducerSettings;
use super::link::{Link, Shipment};
use super::queue::Queue;
use super::sender::{Broker, Producer};
use crate::{ClusterError, ClusterResult, check, text, topic_name};
use kavka_io::backoff::Backoff;
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::produce_response::PartitionProduceResponse;
use kavka_protocol::messages::{ProduceRequest, ProduceResponse, TransactionalId};

/// From the next version on, a Produce request adds its partitions to the transaction (KIP-890).
const LAST_VERSION_OF_TRANSACTIONS_V1: i16 = 11;
/// The least pause after a broker has refused a connection. One more attempt follows, because a user who was
/// just created may be unknown to a broker for a moment.
const SECOND_ATTEMPT_DELAY_MS: i64 = 200;
/// `dispatch` and its steps return the time at which to call `dispatch` again. They return this if only an
/// event, such as a response, can bring more work.
const NEVER: MonotonicMs = MonotonicMs::MAX;

impl Producer {
    /// Sends what is due, and returns when to dispatch again. If `lingers` is false, no batch waits for
    /// `linger.ms`.
    pub(super) fn dispatch(&mut self, now_ms: MonotonicMs, lingers: bool) -> MonotonicMs {
        let mut by_leader = BTreeMap::<i32, Vec<usize>>::new();
        let (mut due_ms, mut lacks_leader) = (NEVER, false);
        for (partition, queue) in self.queues.iter().enumerate().filter(|(_, it)| it.len() > 0) {
            match queue.leader() {
                Some(leader) if self.addresses.contains_key(&leader) => {
                    // The batches wait until the coordinator has added their partition to the transaction.
                    let transaction = self.transaction.as_ref();
                    let must_wait = transaction.is_some_and(|transaction| transaction.must_add(partition));
                    if !must_wait {
                        by_leader.entry(leader).or_default().push(partition);
                    }
                }
                _ => lacks_leader = true,
            }
            due_ms = due_ms.min(queue.expiry_ms(&self.settings).unwrap_or(NEVER));
        }
        if lacks_leader {
            // This asks for fresh metadata.
            self.distrust_metadata();
        }
        for (leader, partitions) in by_leader {
            let reconnect_ms = self.connect(leader, now_ms);
            let next_batch_ms = self.ship(leader, &partitions, now_ms, lingers);
            due_ms = due_ms.min(reconnect_ms).min(next_batch_ms);
        }
        due_ms
    }

    /// Opens a link to the broker unless there is one. During a backoff, it returns the backoff's end.
    fn connect(&mut self, id: i32, now_ms: MonotonicMs) -> MonotonicMs {
        let settings = &self.settings;
        let broker = self.brokers.entry(id).or_insert_with(|| Broker {
            shipments: None,
            is_connected: false,
            has_refused: false,
            has_unconfirmed: false,
            in_flight: VecDeque::new(),
            reconnect_ms: MonotonicMs::START,
            // A first delay of zero would never grow.
            backoff: Backoff::new(
                settings.reconnect_backoff_ms.max(1),
                settings.reconnect_backoff_max_ms,
            ),
            first_partition: 0,
        });
        let has_link = broker.shipments.is_some();
        if has_link {
            return NEVER;
        }
        let Some(address) = self.addresses.get(&id) else {
            return NEVER;
        };
        if now_ms < broker.reconnect_ms {
            return broker.reconnect_ms;
        }
        let transactional_id = settings.transactional_id.as_deref().map(text);
        let link = Link {
            broker: id,
            address: address.clone(),
            connector: self.cluster.settings().connector.clone(),
            topic: topic_name(&self.topic),
            template: ProduceRequest::default()
                .with_transactional_id(transactional_id.map(TransactionalId))
                .with_acks(settings.acks)
                .with_timeout_ms(settings.request_timeout_ms),
            max_version: match &self.transaction {
                Some(transaction) if !transaction.is_v2 => LAST_VERSION_OF_TRANSACTIONS_V1,
                _ => i16::MAX,
            },
            timeout: self.cluster.settings().request_timeout,
            events: self.reports.clone(),
        };
        let (sender, shipments) = mpsc::channel(settings.max_in_flight);
        broker.shipments = Some(sender);
        self.jobs.push(Box::pin(link.run(shipments)));
        NEVER
    }

    /// Hands requests to the broker's link while batches are due. Returns the time at which the next batch is
    /// due, or `NEVER` while the broker can take no request.
    fn ship(&mut self, id: i32, partitions: &[usize], now_ms: MonotonicMs, lingers: bool) -> MonotonicMs {
        // Batches wait for a connection, so that a broker that is down does not use up their retries.
        let Some(broker) = self.brokers.get_mut(&id).filter(|broker| broker.is_connected) else {
            return NEVER;
        };
        let (queues, settings) = (&mut self.queues, &self.settings);
        while broker.in_flight.len() < settings.max_in_flight {
            let next_batches = partitions
                .iter()
                .filter_map(|partition| queues[*partition].next(settings, now_ms, lingers));
            let due_ms = next_batches.map(|(due_ms, _size)| due_ms).min().unwrap_or(NEVER);
            if due_ms > now_ms {
                return due_ms;
            }
            let batches =
                match take_batches(queues, partitions, &mut broker.first_partition, settings, now_ms) {
                    Ok(batches) => batches,
                    Err(error) => {
                        self.fail(error);
                        return now_ms;
                    }
                };
            broker
                .in_flight
                .push_back(batches.iter().map(|(partition, _)| *partition).collect());
            if let Some(shipments) = &broker.shipments {
                // This fails only if the link has ended, which it reports.
                let _ = shipments.try_send(Shipment {
                    topic_id: self.topic_id,
                    batches,
                });
            }
        }
        NEVER
    }

    pub(super) fn on_connected(&mut self, id: i32) {
        if let Some(broker) = self.brokers.get_mut(&id) {
            broker.is_connected = true;
            broker.has_refused = false;
        }
    }

    pub(super) fn on_confirmed(&mut self, id: i32) {
        if let Some(broker) = self.brokers.get_mut(&id) {
            broker.has_unconfirmed = false;
        }
    }

    /// Answers the batches of the broker's oldest request in flight. `response` is `None` with `acks=0`, and
    /// then says only that the request was written.
    pub(super) fn on_response(&mut self, id: i32, response: Option<ProduceResponse>, now_ms: MonotonicMs) {
        let Some(broker) = self.brokers.get_mut(&id) else {
            return;
        };
        broker.backoff.reset();
        broker.has_unconfirmed = response.is_none();
        let topics = response.iter().flat_map(|response| &response.responses);
        let answers = topics.flat_map(|topic| &topic.partition_responses);
        let answers: BTreeMap<i32, _> = answers.map(|answer| (answer.index, answer)).collect();
        for partition in broker.in_flight.pop_front().unwrap_or_default() {
            let answer = answers.get(&(partition as i32));
            let result = match answer {
                Some(answer) => result_of(answer),
                // With `acks=0` there is no response, and a batch that was written counts as stored.
                None if response.is_none() => Ok(()),
                // The response leaves the partition out. The topic's id may have changed on the way.
                None => Err(ErrorCode::UnknownTopicOrPartition.into()),
            };
            if result.as_ref().is_err_and(|error| error.code().is_retriable()) {
                self.distrust_metadata();
            }
            let queue = &mut self.queues[partition];
            queue.answer(result, &self.settings, now_ms);
            // A former leader names its successor (KIP-951).
            if let Some(answer) = answer
                && answer.current_leader.leader_id.0 >= 0
            {
                let leader = &answer.current_leader;
                queue.set_leader(Some(leader.leader_id.0), leader.leader_epoch);
            }
        }
    }

    pub(super) fn on_disconnected(&mut self, id: i32, error: &ClusterError, now_ms: MonotonicMs) {
        self.distrust_metadata();
        let Some(broker) = self.brokers.get_mut(&id) else {
            return;
        };
        (broker.shipments, broker.is_connected) = (None, false);
        if broker.has_unconfirmed {
            broker.has_unconfirmed = false;
            self.possible_loss = Some(error.clone());
        }
        // Waiting does not mend a refused login, certificate or version, so the second refusal in a row fails
        // the broker's batches.
        let is_refusal = !error.code().is_retriable();
        let is_final = is_refusal && broker.has_refused;
        broker.has_refused = is_refusal;
        let delay_ms_min = if is_refusal { SECOND_ATTEMPT_DELAY_MS } else { 0 };
        broker.reconnect_ms = now_ms + broker.backoff.next_delay_ms().max(delay_ms_min);
        for partition in broker.in_flight.drain(..).flatten() {
            self.queues[partition].answer(Err(error.clone()), &self.settings, now_ms);
        }
        for queue in self.queues.iter_mut().filter(|queue| queue.leader() == Some(id)) {
            // This is the reason that its batches give if they expire.
            queue.obstacle = Some(error.clone());
            if is_final {
                queue.refuse(error);
            }
        }
    }
}

/// Takes the batches for one request, at most one from each of `partitions`, which are in ascending order.
///
/// It begins at `first_partition` and wraps around. The partition whose batch no longer fits becomes the new
/// `first_partition`, so that none starves.
fn take_batches(
    queues: &mut [Queue],
    partitions: &[usize],
    first_partition: &mut usize,
    settings: &ProducerSettings,
    now_ms: MonotonicMs,
) -> ClusterResult<Vec<(usize, Bytes)>> {
    let start = partitions.partition_point(|partition| *partition < *first_partition);
    let (earlier, later) = partitions.split_at(start);
    // A request leaves anyway, so a batch that would still wait for `linger.ms` travels along.
    let lingers = false;
    let (mut batches, mut request_size) = (Vec::new(), 0);
    for &partition in later.iter().chain(earlier) {
        let size = match queues[partition].next(settings, now_ms, lingers) {
            Some((due_ms, size)) if due_ms <= now_ms => size,
            _ => continue,
        };
        request_size += size;
        if request_size > settings.max_request_size && !batches.is_empty() {
            *first_partition = partition;
            break;
        }
        let batch = queues[partition].take()?;
        batches.push((partition, batch));
    }
    Ok(batches)
}

/// An error has the message about the first refused record, or else that about the partition.
fn result_of(answer: &PartitionProduceResponse) -> ClusterResult<()> {
    let record_error = answer.record_errors.first();
    let record_message = record_error.and_then(|error| error.batch_index_error_message.as_ref());
    check(
        answer.error_code,
        record_message.or(answer.error_message.as_ref()),
    )
}

#[cfg(test)]
mod dispatch_test {
    use super::super::{Headers, NewRecord};
    use super::*;
    use crate::{ClientSettings, Cluster, Properties};
    use kavka_client::Address;

    /// Its links are never polled, so nothing connects.
    fn producer_with_a_record_for_each_of_two_leaders() -> Producer {
        let mut properties = Properties::default();
        properties.set("bootstrap.servers", "127.0.0.1:1");
        let cluster = Cluster::new(ClientSettings::new(&properties).unwrap());
        let mut producer = Producer::new(cluster, "topic", ProducerSettings::of("").unwrap());
        let record = NewRecord {
            timestamp_ms: 0,
            key: None,
            value: None,
            headers: &Headers::default(),
        };
        for id in 0..2 {
            let mut queue = Queue::new(id as usize, &producer.settings);
            queue.set_leader(Some(id), 0);
            queue.append(&record.sized(), &producer.settings, || MonotonicMs::START);
            producer.queues.push(queue);
            producer.addresses.insert(id, Address::new("127.0.0.1", 1));
        }
        producer.dispatch(MonotonicMs::START, true);
        producer
    }

    #[test]
    fn the_second_refusal_by_a_leader_fails_its_batches() {
        for (error, is_refusal) in [
            (
                ClusterError::Login("refused".to_owned(), kavka_client::LoginFailure::Refused),
                true,
            ),
            (ClusterError::Tls("refused".to_owned()), true),
            (ClusterError::Unsupported { api: "ApiVersions" }, true),
            (ClusterError::Unanswered("down".to_owned()), false),
        ] {
            let mut producer = producer_with_a_record_for_each_of_two_leaders();
            for is_second in [false, true] {
                producer.on_disconnected(1, &error, MonotonicMs::START);
                let mut outcomes = Vec::new();
                for queue in &mut producer.queues {
                    queue.settle(&producer.settings, MonotonicMs::START, &mut outcomes);
                }
                let found: Vec<_> = outcomes.into_iter().map(|it| (it.partition, it.result)).collect();
                let expected = (is_refusal && is_second).then(|| (1, Err(error.clone())));
                assert_eq!(found, Vec::from_iter(expected), "{error}");
            }
        }
    }
}
