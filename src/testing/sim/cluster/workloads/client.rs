//! Sends the requests of one client to the brokers.
//!
//! Like a real client, it stays with a broker until a request fails, so deposed leaders get requests too.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use tokio::time::timeout;

use super::super::invariants::{Invariants, registration};
use super::super::setup::{BROKER_PORT, Setup, pick};
use kavka_client::{Address, Connector, Peer, decode_response, encode_request};
use kavka_concepts::TopicPartition;
use kavka_io::sim_network::{SimHost, SimStream};
use kavka_protocol::messages::TopicName;
use kavka_protocol::{ErrorCode, Request, StrBytes};

/// A client gives up sooner than the brokers do, so a request can still take effect after its retry.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(600);
/// This stands for every request without a response.
pub const NO_RESPONSE: ErrorCode = ErrorCode::NetworkException;

pub struct Client {
    pub id: &'static str,
    pub setup: Rc<Setup>,
    pub invariants: Rc<RefCell<Invariants>>,
    peers: BTreeMap<i32, Peer>,
    leaders: BTreeMap<TopicPartition, i32>,
    /// True if the last request went to a broker that the metadata did not name as the leader.
    pub has_asked_wrong_broker: bool,
}

impl Client {
    pub fn new(setup: Rc<Setup>, invariants: Rc<RefCell<Invariants>>) -> Self {
        Self {
            id: "client",
            setup,
            invariants,
            peers: BTreeMap::new(),
            leaders: BTreeMap::new(),
            has_asked_wrong_broker: false,
        }
    }

    pub async fn send_to<R: Request>(
        &mut self,
        id: i32,
        version: i16,
        request: R,
    ) -> Result<R::Response, ErrorCode> {
        let peer = self.peers.entry(id).or_insert_with(|| {
            let address = Address::new(SimHost::ip_of(id).to_string(), BROKER_PORT);
            Connector::new(self.id, REQUEST_TIMEOUT).peer(address)
        });
        let response = peer.send_up_to(version, REQUEST_TIMEOUT, |_| request).await;
        response.map_err(|error| {
            assert!(error.is_retriable(), "{error}");
            NO_RESPONSE
        })
    }

    /// Makes one attempt at the broker that this client takes for the leader of `partition`. After an error
    /// it pauses, and then takes another broker for the leader.
    pub async fn send<R: Request>(
        &mut self,
        partition: &TopicPartition,
        version: i16,
        request: R,
        error_of: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, ErrorCode> {
        // The broker is forgotten here, and remembered again only after a success.
        let id = self
            .leaders
            .remove(partition)
            .unwrap_or_else(|| self.guess_leader(partition));
        let leader = registration(&self.invariants.borrow().metadata, partition).map(|it| it.leader);
        self.has_asked_wrong_broker = Some(id) != leader;
        let response = self.send_to(id, version, request).await;
        let error = response
            .as_ref()
            .map_or(NO_RESPONSE, |response| ErrorCode::from_code(error_of(response)));
        if error.is_error() {
            kavka_telemetry::debug!(%partition, id, key = R::KEY, %error, "a request of a client failed");
            assert_ne!(
                error,
                ErrorCode::UnknownServerError,
                "broker {id}, API key {}",
                R::KEY
            );
            pause(20..200).await;
            return Err(error);
        }
        self.leaders.insert(partition.clone(), id);
        response
    }

    pub fn take_for_leader(&mut self, partition: &TopicPartition, id: i32) {
        self.leaders.insert(partition.clone(), id);
    }

    /// The next request goes to the newest leader or, sometimes, to any replica.
    pub fn forget_leaders(&mut self) {
        self.leaders.clear();
    }

    /// The leader in the newest metadata or, one time in four, any replica.
    pub fn guess_leader(&self, partition: &TopicPartition) -> i32 {
        let invariants = self.invariants.borrow();
        let Some(registration) = registration(&invariants.metadata, partition) else {
            return pick(&self.setup.brokers);
        };
        match registration.has_leader() && fastrand::u8(..4) > 0 {
            true => registration.leader,
            false => pick(&registration.replicas),
        }
    }
}

/// A connection that can carry several requests at once. Dropping it closes it.
pub struct OpenConnection(SimStream);

impl OpenConnection {
    pub async fn to(id: i32) -> Option<Self> {
        let (host, ip) = (SimHost::current().unwrap(), SimHost::ip_of(id).to_string());
        let stream = timeout(REQUEST_TIMEOUT, host.connect(&ip, BROKER_PORT)).await;
        stream.ok()?.ok().map(Self)
    }

    pub fn send<R: Request>(&self, version: i16, correlation_id: i32, request: &R) {
        let body = encode_request(request, version, correlation_id, None).unwrap();
        let size = (body.len() as i32).to_be_bytes();
        self.0.send([&size[..], &body[..]].concat().into());
    }

    /// Panics if the responses are out of order.
    pub async fn receive<R: Request>(&self, version: i16, correlation_id: i32) -> Option<R::Response> {
        let frame = timeout(REQUEST_TIMEOUT, self.0.receive()).await.ok()??;
        Some(decode_response::<R>(frame.slice(4..), version, correlation_id).unwrap())
    }
}

pub async fn pause(ms: Range<u64>) {
    tokio::time::sleep(Duration::from_millis(fastrand::u64(ms))).await;
}

pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

pub fn topic_of(partition: &TopicPartition) -> TopicName {
    TopicName(text(&partition.topic))
}
