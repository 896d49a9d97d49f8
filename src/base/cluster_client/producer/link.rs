//! The connection to one broker: it writes Produce requests, and reports their responses in order.
//!
//! It never repeats a request. At the first failure it ends, and each request without a response has failed.
//!
//! With `acks=0` there are no responses. Only the round trip of a later request of another kind shows that
//! the broker has taken the batches. If the connection ends before that, they may be lost.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use uuid::Uuid;

use super::sender::Event;
use crate::ClusterError;
use kavka_client::{Address, ClientError, Connector, InFlight, Pipeline};
use kavka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kavka_protocol::messages::{ApiVersionsRequest, ProduceRequest, TopicName};

const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 13;
/// A throttle time extends a request's timeout by at most this. It needs a bound, because nothing else makes
/// a batch in flight expire.
const THROTTLE_MAX: Duration = Duration::from_secs(120);
/// With `acks=0`, the link confirms its requests once it has written none for this long. If it waited longer,
/// the broker might close the connection as idle, which would look as if it had refused a batch.
const CONFIRMATION_DELAY: Duration = Duration::from_millis(100);

/// The contents of one request.
#[derive(Debug)]
pub(super) struct Shipment {
    pub(super) topic_id: Uuid,
    /// Each batch with the index of its partition.
    pub(super) batches: Vec<(usize, Bytes)>,
}

#[derive(Debug)]
pub(super) struct Link {
    pub(super) broker: i32,
    pub(super) address: Address,
    pub(super) connector: Connector,
    pub(super) topic: TopicName,
    /// A request without batches.
    pub(super) template: ProduceRequest,
    pub(super) max_version: i16,
    pub(super) timeout: Duration,
    pub(super) events: mpsc::Sender<Event>,
}

struct Session {
    pipeline: Pipeline,
    in_flight: VecDeque<InFlight<ProduceRequest>>,
    /// The timeout of the oldest request counts from here, which is when the broker can begin to work on it.
    /// A throttle time moves this into the future.
    timeout_start: Instant,
    /// When the latest request with `acks=0` was written, unless the broker is known to have taken it.
    unconfirmed_at: Option<Instant>,
}

impl Link {
    /// Runs until the connection fails or `shipments` is closed.
    pub(super) async fn run(self, mut shipments: mpsc::Receiver<Shipment>) {
        let error = match self.serve(&mut shipments).await {
            Ok(()) => return,
            Err(ClientError::TimedOut) => {
                ClusterError::Unanswered(format!("no answer came from {}", self.address))
            }
            Err(error) => error.into(),
        };
        self.report(Event::Disconnected(self.broker, error)).await;
    }

    async fn serve(&self, shipments: &mut mpsc::Receiver<Shipment>) -> Result<(), ClientError> {
        let mut session = self.connect().await?;
        self.report(Event::Connected(self.broker)).await;
        loop {
            let is_waiting = !session.in_flight.is_empty();
            let deadline = session.timeout_start + self.timeout;
            let must_confirm = session.unconfirmed_at.is_some();
            let confirm_at = match session.unconfirmed_at {
                Some(written_at) => written_at + CONFIRMATION_DELAY,
                // Any time will do, because the branch that sleeps until then is disabled.
                None => deadline,
            };
            let shipment = tokio::select! {
                biased;
                response = self.read(&mut session), if is_waiting => {
                    self.report(response?).await;
                    continue;
                }
                shipment = shipments.recv() => shipment,
                () = sleep_until(deadline), if is_waiting => return Err(ClientError::TimedOut),
                () = sleep_until(confirm_at), if must_confirm => {
                    self.drain(&mut session).await?;
                    continue;
                }
            };
            let Some(shipment) = shipment else {
                return self.drain(&mut session).await;
            };
            let was_closed_while_idle = !is_waiting && !session.pipeline.is_usable();
            // A connection needs renewal when its SASL session ends or the broker's host name has a new
            // address.
            if was_closed_while_idle || session.pipeline.needs_renewal() {
                self.drain(&mut session).await?;
                session = self.connect().await?;
            }
            self.write(&mut session, shipment).await?;
        }
    }

    async fn connect(&self) -> Result<Session, ClientError> {
        let peer = self.connector.peer(self.address.clone());
        Ok(Session {
            pipeline: peer.into_pipeline(self.timeout).await?,
            in_flight: VecDeque::new(),
            timeout_start: Instant::now(),
            unconfirmed_at: None,
        })
    }

    fn request_of(&self, shipment: Shipment, version: i16) -> ProduceRequest {
        let partition = |(index, batch): (usize, Bytes)| {
            let data = PartitionProduceData::default().with_index(index as i32);
            data.with_records(Some(batch))
        };
        let mut topic = TopicProduceData::default();
        topic.partition_data = shipment.batches.into_iter().map(partition).collect();
        if version >= FIRST_VERSION_WITH_TOPIC_IDS {
            topic.topic_id = shipment.topic_id;
        } else {
            topic.name = self.topic.clone();
        }
        self.template.clone().with_topic_data(vec![topic])
    }

    async fn write(&self, session: &mut Session, shipment: Shipment) -> Result<(), ClientError> {
        let build = |version| self.request_of(shipment, version);
        let deadline = session.timeout_start.max(Instant::now()) + self.timeout;
        let written = timeout_at(deadline, session.pipeline.write(self.max_version, build)).await;
        let request = written.unwrap_or(Err(ClientError::TimedOut))?;
        if session.in_flight.is_empty() {
            session.timeout_start = session.timeout_start.max(Instant::now());
        }
        match self.template.acks {
            0 => {
                session.unconfirmed_at = Some(Instant::now());
                // No response will come, so the event only says that the request is written.
                self.report(Event::Response(self.broker, None)).await;
            }
            _ => session.in_flight.push_back(request),
        }
        Ok(())
    }

    /// Waits for the response to the oldest request. It may be cancelled.
    async fn read(&self, session: &mut Session) -> Result<Event, ClientError> {
        let Some(oldest) = session.in_flight.front() else {
            return std::future::pending().await;
        };
        let response = session.pipeline.read(oldest).await?;
        session.in_flight.pop_front();
        let throttle_ms = u64::try_from(response.throttle_time_ms).unwrap_or(0);
        session.timeout_start = Instant::now() + Duration::from_millis(throttle_ms).min(THROTTLE_MAX);
        Ok(Event::Response(self.broker, Some(response)))
    }

    /// Waits until the broker has handled all that was written.
    async fn drain(&self, session: &mut Session) -> Result<(), ClientError> {
        while !session.in_flight.is_empty() {
            let response = timeout_at(session.timeout_start + self.timeout, self.read(session)).await;
            self.report(response.unwrap_or(Err(ClientError::TimedOut))?).await;
        }
        if session.unconfirmed_at.is_some() {
            session.unconfirmed_at = None;
            self.confirm(session).await?;
        }
        Ok(())
    }

    /// A broker handles the requests of a connection in order, and closes it when it refuses a batch with
    /// `acks=0`. So any response, here to ApiVersions, shows that it has taken the earlier requests.
    async fn confirm(&self, session: &mut Session) -> Result<(), ClientError> {
        let round_trip = async {
            let max_version = 0;
            let request = session
                .pipeline
                .write(max_version, |_| ApiVersionsRequest::default())
                .await?;
            session.pipeline.read(&request).await
        };
        // A quota may hold the earlier requests back, and without responses the broker cannot say so.
        timeout(self.timeout + THROTTLE_MAX, round_trip)
            .await
            .unwrap_or(Err(ClientError::TimedOut))?;
        self.report(Event::Confirmed(self.broker)).await;
        Ok(())
    }

    async fn report(&self, event: Event) {
        let _ = self.events.send(event).await;
    }
}

#[cfg(test)]
#[path = "link_test.rs"]
mod link_test;
