//! Gathers the batches that are due into requests for their leaders, and hands the responses to the queues.

use std::collections::{BTreeMap, VecDeque};

use tokio::sync::mpsc;

use super::link::{Link, Shipment};
use super::sender::{Broker, Producer};
use crate::client::Backoff;
use crate::cluster_client::{ClusterError, check, text, topic_name};
use crate::protocol::ErrorCode;
use crate::protocol::messages::{ProduceRequest, ProduceResponse, TransactionalId};

/// From the next version on, a Produce request adds its partitions to the transaction (KIP-890).
const LAST_VERSION_OF_TRANSACTIONS_V1: i16 = 11;

impl Producer {
    /// Returns the time at which it has more to do.
    pub(super) fn dispatch(&mut self, now_ms: i64, lingers: bool) -> i64 {
        let mut by_leader = BTreeMap::<i32, Vec<usize>>::new();
        let (mut due_ms, mut lacks_leader) = (i64::MAX, false);
        for (partition, queue) in self.queues.iter().enumerate().filter(|(_, it)| it.len() > 0) {
            match queue
                .leader()
                .filter(|leader| self.addresses.contains_key(leader))
            {
                None => lacks_leader = true,
                Some(_) if self.transaction.as_ref().is_some_and(|it| it.must_add(partition)) => {}
                Some(leader) => by_leader.entry(leader).or_default().push(partition),
            }
            due_ms = due_ms.min(queue.expiry_ms(&self.settings).unwrap_or(i64::MAX));
        }
        if lacks_leader {
            self.distrust_metadata();
        }
        for (leader, partitions) in by_leader {
            due_ms = due_ms.min(self.connect(leader, now_ms));
            due_ms = due_ms.min(self.ship(leader, &partitions, now_ms, lingers));
        }
        due_ms
    }

    /// Opens a link unless there is one. Returns the time at which it has more to do.
    fn connect(&mut self, id: i32, now_ms: i64) -> i64 {
        let settings = &self.settings;
        let broker = self.brokers.entry(id).or_insert_with(|| Broker {
            shipments: None,
            is_connected: false,
            in_flight: VecDeque::new(),
            reconnect_ms: 0,
            backoff: Backoff::new(settings.reconnect_backoff_ms, settings.reconnect_backoff_max_ms),
            first_partition: 0,
        });
        let (None, Some(address)) = (&broker.shipments, self.addresses.get(&id)) else {
            return i64::MAX;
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
        i64::MAX
    }

    /// Batches wait for a connection, so that a broker that is down does not use up their retries. Returns
    /// the time at which it has more to do.
    fn ship(&mut self, id: i32, partitions: &[usize], now_ms: i64, lingers: bool) -> i64 {
        let Some(broker) = self.brokers.get_mut(&id).filter(|it| it.is_connected) else {
            return i64::MAX;
        };
        let (queues, settings) = (&mut self.queues, &self.settings);
        while broker.in_flight.len() < settings.max_in_flight {
            let next = partitions
                .iter()
                .filter_map(|it| queues[*it].next(settings, now_ms, lingers));
            let due_ms = next.map(|(due_ms, _)| due_ms).min().unwrap_or(i64::MAX);
            if due_ms > now_ms {
                return due_ms;
            }
            let (earlier, later) =
                partitions.split_at(partitions.partition_point(|it| *it < broker.first_partition));
            let (mut batches, mut request_size) = (Vec::new(), 0);
            for &partition in later.iter().chain(earlier) {
                // A batch that still lingers travels along.
                let next = queues[partition].next(settings, now_ms, false);
                let Some((_, size)) = next.filter(|(due_ms, _)| *due_ms <= now_ms) else {
                    continue;
                };
                request_size += size;
                if request_size > settings.max_request_size && !batches.is_empty() {
                    broker.first_partition = partition;
                    break;
                }
                match queues[partition].take() {
                    Ok(batch) => batches.push((partition, batch)),
                    Err(error) => {
                        self.fail(error);
                        return now_ms;
                    }
                }
            }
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
        i64::MAX
    }

    pub(super) fn on_connected(&mut self, id: i32) {
        self.brokers
            .entry(id)
            .and_modify(|broker| broker.is_connected = true);
    }

    pub(super) fn on_response(&mut self, id: i32, response: Option<ProduceResponse>, now_ms: i64) {
        let Some(broker) = self.brokers.get_mut(&id) else {
            return;
        };
        broker.backoff.reset();
        let topics = response.iter().flat_map(|response| &response.responses);
        let answers = topics.flat_map(|topic| &topic.partition_responses);
        let answers: BTreeMap<i32, _> = answers.map(|answer| (answer.index, answer)).collect();
        for partition in broker.in_flight.pop_front().unwrap_or_default() {
            let answer = answers.get(&(partition as i32));
            let result = match answer {
                Some(answer) => {
                    let of_record = answer
                        .record_errors
                        .first()
                        .map(|it| &it.batch_index_error_message);
                    let message = of_record
                        .and_then(Option::as_ref)
                        .or(answer.error_message.as_ref());
                    check(answer.error_code, message)
                }
                None if response.is_none() => Ok(()),
                // The topic's id may have changed on the way.
                None => Err(ErrorCode::UnknownTopicOrPartition.into()),
            };
            if result.as_ref().is_err_and(|error| error.code().is_retriable()) {
                self.distrust_metadata();
            }
            let queue = &mut self.queues[partition];
            queue.answer(result, &self.settings, now_ms);
            // A former leader names its successor (KIP-951).
            if let Some(leader) = answer
                .map(|it| &it.current_leader)
                .filter(|it| it.leader_id.0 >= 0)
            {
                queue.set_leader(Some(leader.leader_id.0), leader.leader_epoch);
            }
        }
    }

    pub(super) fn on_disconnected(&mut self, id: i32, error: &ClusterError, now_ms: i64) {
        self.distrust_metadata();
        let Some(broker) = self.brokers.get_mut(&id) else {
            return;
        };
        (broker.shipments, broker.is_connected) = (None, false);
        broker.reconnect_ms = now_ms + broker.backoff.next_delay_ms();
        for partition in broker.in_flight.drain(..).flatten() {
            self.queues[partition].answer(Err(error.clone()), &self.settings, now_ms);
        }
        for queue in self.queues.iter_mut().filter(|queue| queue.leader() == Some(id)) {
            queue.obstacle = Some(error.clone());
        }
    }
}
