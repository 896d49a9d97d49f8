//! Connections between simulated machines. They behave like TCP, but carry whole frames.
//!
//! | the other machine | a new connection | an open connection |
//! | --- | --- | --- |
//! | has no process, or one that does not listen | is refused | is closed |
//! | has a paused process | is accepted | stays silent |
//! | is cut off | stays silent | delivers everything once the cut is mended |
//! | has no power | stays silent | stays silent, and is closed if it carries a frame to the next boot |
//!
//! A frame travels on after its sender has given up or died, so it can arrive after its own retry.
#![allow(clippy::expect_used)]

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::poll_fn;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::task::{Poll, Waker};

use bytes::Bytes;
use parking_lot::Mutex;

thread_local! {
    static CURRENT: RefCell<Option<SimHost>> = const { RefCell::new(None) };
}

/// The number of a machine, which is also the last byte of its address.
pub type HostId = i32;

/// The client's end of a connection has the id `2n`, and the server's has `2n + 1`.
type EndId = u64;

fn is_server_end(id: EndId) -> bool {
    id & 1 == 1
}

fn other_end(id: EndId) -> EndId {
    id ^ 1
}

/// Gets the client's machine, a request and its response, and returns the response to send. With `None`, the
/// connection is closed instead.
pub type ResponseFilter = Box<dyn FnMut(HostId, &Bytes, Bytes) -> Option<Bytes> + Send>;

/// Gets the last request that a server has read, and the response that it sends, unless its end is closed.
pub type ResponseObserver = Box<dyn FnMut(&Bytes, &Bytes) + Send>;

#[derive(Debug, Clone, Copy, Default)]
pub struct Delays {
    /// Every packet takes 1 ms and a random part of this.
    pub jitter_ms: i64,
    /// The share of packets that take up to `LATE_MS_MAX`, as if they had to be sent again.
    pub late_per_mille: u32,
}

const LATE_MS_MAX: i64 = 2500;

enum Payload {
    Connect { port: u16 },
    Accepted,
    Frame(Bytes),
    Close,
}

struct Packet {
    from: HostId,
    to: HostId,
    /// The end that receives the packet.
    end: EndId,
    payload: Payload,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Arrival {
    at_ms: i64,
    /// Keeps packets that arrive at the same time in the order in which they were posted.
    number: u64,
}

#[derive(Default)]
struct End {
    host: HostId,
    other_host: HostId,
    is_accepted: bool,
    is_closed: bool,
    received: VecDeque<Bytes>,
    last_received: Bytes,
    /// When the last packet that this end has sent arrives. A later packet never overtakes it.
    last_arrival_ms: i64,
    reader: Option<Waker>,
}

#[derive(Default)]
struct Port {
    is_listening: bool,
    backlog: VecDeque<EndId>,
    acceptor: Option<Waker>,
}

#[derive(Default)]
struct NetworkState {
    now_ms: i64,
    next_number: u64,
    delays: Delays,
    /// Nothing gets from the first machine of a pair to the second. Cuts may overlap.
    cuts: Vec<(HostId, HostId)>,
    powerless: BTreeSet<HostId>,
    ports: BTreeMap<(HostId, u16), Port>,
    ends: BTreeMap<EndId, End>,
    /// The packets on their way to each machine.
    travelling: BTreeMap<HostId, BTreeMap<Arrival, Packet>>,
    /// The packets that met a cut or a machine without power.
    held: Vec<(Arrival, Packet)>,
    filter: Option<ResponseFilter>,
    observers: Vec<ResponseObserver>,
}

impl NetworkState {
    fn take_number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number
    }

    fn send(&mut self, own: EndId, payload: Payload) {
        let is_late = fastrand::u32(..1000) < self.delays.late_per_mille;
        let jitter_ms = if is_late {
            LATE_MS_MAX
        } else {
            self.delays.jitter_ms
        };
        let delay_ms = 1 + fastrand::i64(0..=jitter_ms);
        let Some(end) = self.ends.get_mut(&own).filter(|end| !end.is_closed) else {
            return;
        };
        end.last_arrival_ms = end.last_arrival_ms.max(self.now_ms + delay_ms);
        let (at_ms, from, to) = (end.last_arrival_ms, end.host, end.other_host);
        self.post(at_ms, from, to, other_end(own), payload);
    }

    fn post(&mut self, at_ms: i64, from: HostId, to: HostId, end: EndId, payload: Payload) {
        let number = self.take_number();
        let arrival = Arrival { at_ms, number };
        let packet = Packet {
            from,
            to,
            end,
            payload,
        };
        self.travelling.entry(to).or_default().insert(arrival, packet);
    }

    fn arrive(&mut self, arrival: Arrival, packet: Packet) {
        let Packet { from, to, end, .. } = packet;
        if self.cuts.contains(&(from, to)) || self.powerless.contains(&to) {
            return self.held.push((arrival, packet));
        }
        if let Payload::Connect { port } = packet.payload
            && let Some(port) = self.ports.get_mut(&(to, port)).filter(|port| port.is_listening)
        {
            port.backlog.push_back(end);
            wake(&mut port.acceptor);
            self.add_end(end, to, from);
            return self.send(end, Payload::Accepted);
        }
        match (self.ends.get_mut(&end), packet.payload) {
            (None, Payload::Close) => {}
            // A packet for an end that does not exist is answered with a reset, as in TCP.
            (None, _) => self.post(self.now_ms + 1, to, from, other_end(end), Payload::Close),
            (Some(end), payload) => {
                match payload {
                    Payload::Accepted => end.is_accepted = true,
                    Payload::Frame(frame) if !end.is_closed => end.received.push_back(frame),
                    // A frame for a closed end is dropped.
                    Payload::Frame(_) => {}
                    // `Connect` does not occur here, because a server's end exists only after its `Connect`.
                    Payload::Connect { .. } | Payload::Close => end.is_closed = true,
                }
                wake(&mut end.reader);
            }
        }
    }

    fn add_end(&mut self, id: EndId, host: HostId, other_host: HostId) {
        let end = End {
            host,
            other_host,
            ..End::default()
        };
        self.ends.insert(id, end);
    }

    fn close(&mut self, end: EndId) {
        self.send(end, Payload::Close);
        self.ends.remove(&end);
    }

    fn drop_packets(&mut self, is_lost: impl Fn(&Packet) -> bool) {
        self.held.retain(|(_, packet)| !is_lost(packet));
        for packets in self.travelling.values_mut() {
            packets.retain(|_, packet| !is_lost(packet));
        }
    }

    fn release_held_packets(&mut self) {
        for (arrival, packet) in std::mem::take(&mut self.held) {
            self.travelling
                .entry(packet.to)
                .or_default()
                .insert(arrival, packet);
        }
    }
}

fn wake(waiter: &mut Option<Waker>) {
    if let Some(waker) = waiter.take() {
        waker.wake();
    }
}

/// The network as the simulation controls it. Clones share it.
#[derive(Clone, Default)]
pub struct SimNetwork(Arc<Mutex<NetworkState>>);

impl SimNetwork {
    pub fn host(&self, id: HostId) -> SimHost {
        SimHost {
            network: self.clone(),
            id,
        }
    }

    /// Sets the time, and returns the machines at which packets are due.
    pub fn advance_to(&self, now_ms: i64) -> Vec<HostId> {
        let mut state = self.0.lock();
        state.now_ms = now_ms;
        let due = state.travelling.iter().filter(|(_, packets)| {
            let first = packets.first_key_value();
            first.is_some_and(|(arrival, _)| arrival.at_ms <= now_ms)
        });
        due.map(|(host, _)| *host).collect()
    }

    /// Hands the packets that are due to the kernel of this machine.
    pub fn deliver(&self, host: HostId) {
        let state = &mut *self.0.lock();
        while let Some(first) = state.travelling.get_mut(&host).and_then(BTreeMap::first_entry)
            && first.key().at_ms <= state.now_ms
        {
            let (arrival, packet) = first.remove_entry();
            state.arrive(arrival, packet);
        }
    }

    pub fn set_delays(&self, delays: Delays) {
        self.0.lock().delays = delays;
    }

    pub fn set_response_filter(&self, filter: Option<ResponseFilter>) {
        self.0.lock().filter = filter;
    }

    pub fn observe_responses(&self, observer: ResponseObserver) {
        self.0.lock().observers.push(observer);
    }

    pub fn cut(&self, links: &[(HostId, HostId)]) {
        self.0.lock().cuts.extend(links);
    }

    pub fn mend(&self, links: &[(HostId, HostId)]) {
        let mut state = self.0.lock();
        for link in links {
            if let Some(index) = state.cuts.iter().position(|cut| cut == link) {
                state.cuts.remove(index);
            }
        }
        state.release_held_packets();
    }

    /// Breaks the connections that `chosen` picks by their client and their server, as a firewall does.
    pub fn reset(&self, mut chosen: impl FnMut(HostId, HostId) -> bool) {
        let mut state = self.0.lock();
        let clients = state.ends.iter().filter(|(id, _)| !is_server_end(**id));
        let clients = clients.map(|(id, end)| (*id, end.host, end.other_host));
        let at_ms = state.now_ms + 1;
        for (client_end, client, server) in Vec::from_iter(clients) {
            if chosen(client, server) {
                let server_end = other_end(client_end);
                state.drop_packets(|packet| packet.end == client_end || packet.end == server_end);
                state.post(at_ms, client, server, server_end, Payload::Close);
                state.post(at_ms, server, client, client_end, Payload::Close);
            }
        }
    }

    /// Closes what the ended process of this machine has left open.
    pub fn end_process(&self, host: HostId) {
        let mut state = self.0.lock();
        state.ports.retain(|(owner, _), _| *owner != host);
        let ends = state.ends.iter().filter(|(_, end)| end.host == host);
        for id in Vec::from_iter(ends.map(|(id, _)| *id)) {
            state.close(id);
        }
    }

    /// The machine forgets its connections without telling anybody.
    pub fn power_off(&self, host: HostId) {
        let mut state = self.0.lock();
        state.powerless.insert(host);
        state.ends.retain(|_, end| end.host != host);
        state.drop_packets(|packet| packet.from == host);
    }

    pub fn power_on(&self, host: HostId) {
        let mut state = self.0.lock();
        state.powerless.remove(&host);
        state.release_held_packets();
    }
}

/// The network as the code on one machine sees it.
#[derive(Clone)]
pub struct SimHost {
    network: SimNetwork,
    id: HostId,
}

impl SimHost {
    /// Sets the machine whose code runs on this thread from now on.
    pub fn set_current(host: Option<Self>) {
        CURRENT.set(host);
    }

    pub fn current() -> Option<Self> {
        CURRENT.with_borrow(Clone::clone)
    }

    /// The addresses are on the loopback, so that even a mistake reaches no other machine.
    pub fn ip_of(id: HostId) -> Ipv4Addr {
        Ipv4Addr::new(127, 77, 0, id as u8)
    }

    pub fn bind(&self, port: u16) -> SimListener {
        self.network
            .0
            .lock()
            .ports
            .insert((self.id, port), Port::default());
        SimListener {
            host: self.clone(),
            port,
        }
    }

    /// `ip` is the text of an address from [`Self::ip_of`].
    pub async fn connect(&self, ip: &str, port: u16) -> io::Result<SimStream> {
        let other_host = ip.parse::<Ipv4Addr>().map_err(io::Error::other)?.octets()[3].into();
        let stream = {
            let mut state = self.network.0.lock();
            let id = 2 * state.take_number();
            state.add_end(id, self.id, other_host);
            state.send(id, Payload::Connect { port });
            self.stream(id, other_host)
        };
        match stream.wait_for(|end| end.is_accepted.then_some(())).await {
            Some(()) => Ok(stream),
            None => Err(io::ErrorKind::ConnectionRefused.into()),
        }
    }

    fn stream(&self, id: EndId, other_host: HostId) -> SimStream {
        SimStream {
            network: self.network.clone(),
            id,
            // The id of this end stands in for the peer's port.
            peer: SocketAddr::from((Self::ip_of(other_host), id as u16)),
        }
    }
}

/// A bound port. It refuses connections until it listens.
pub struct SimListener {
    host: SimHost,
    port: u16,
}

impl SimListener {
    pub fn local_address(&self) -> SocketAddr {
        SocketAddr::from((SimHost::ip_of(self.host.id), self.port))
    }

    pub fn listen(&self) {
        if let Some(port) = self.host.network.0.lock().ports.get_mut(&self.key()) {
            port.is_listening = true;
        }
    }

    /// Cancel-safe.
    pub async fn accept(&self) -> SimStream {
        poll_fn(|context| {
            let state = &mut *self.host.network.0.lock();
            let port = state.ports.get_mut(&self.key()).expect("the port is bound");
            port.acceptor = Some(context.waker().clone());
            match port.backlog.pop_front() {
                Some(id) => Poll::Ready(self.host.stream(id, state.ends[&id].other_host)),
                None => Poll::Pending,
            }
        })
        .await
    }

    fn key(&self) -> (HostId, u16) {
        (self.host.id, self.port)
    }
}

impl Drop for SimListener {
    fn drop(&mut self) {
        let mut state = self.host.network.0.lock();
        for id in state.ports.remove(&self.key()).unwrap_or_default().backlog {
            state.close(id);
        }
    }
}

impl std::fmt::Debug for SimListener {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.local_address().fmt(formatter)
    }
}

/// One end of a connection. Its frames begin with their size.
pub struct SimStream {
    network: SimNetwork,
    id: EndId,
    pub peer: SocketAddr,
}

impl SimStream {
    pub fn send(&self, mut frame: Bytes) {
        let state = &mut *self.network.0.lock();
        // Only the server's end sends responses, which the filter and the observers see.
        if is_server_end(self.id) {
            if let (Some(filter), Some(end)) = (&mut state.filter, state.ends.get(&self.id)) {
                match filter(end.other_host, &end.last_received, frame) {
                    Some(response) => frame = response,
                    None => return state.close(self.id),
                }
            }
            if let Some(end) = state.ends.get(&self.id)
                && !end.is_closed
            {
                for observer in &mut state.observers {
                    observer(&end.last_received, &frame);
                }
            }
        }
        state.send(self.id, Payload::Frame(frame));
    }

    /// Returns `None` once the other end has closed the connection. Cancel-safe.
    pub async fn receive(&self) -> Option<Bytes> {
        self.wait_for(|end| {
            end.last_received = end.received.pop_front()?;
            Some(end.last_received.clone())
        })
        .await
    }

    /// True if a frame or the end of the connection has arrived.
    pub fn is_readable(&self) -> bool {
        let state = self.network.0.lock();
        let end = state.ends.get(&self.id);
        end.is_none_or(|end| end.is_closed || !end.received.is_empty())
    }

    pub async fn readable(&self) {
        self.wait_for(|end| end.received.front().map(drop)).await;
    }

    /// True if the end of the connection has arrived, even behind frames that are unread.
    pub fn is_closed(&self) -> bool {
        self.network
            .0
            .lock()
            .ends
            .get(&self.id)
            .is_none_or(|end| end.is_closed)
    }

    pub async fn closed(&self) {
        self.wait_for(|_| None::<()>).await;
    }

    /// Waits until `found` returns something for this end. Returns `None` if the connection closes first.
    async fn wait_for<T>(&self, mut found: impl FnMut(&mut End) -> Option<T>) -> Option<T> {
        poll_fn(|context| {
            let mut state = self.network.0.lock();
            let Some(end) = state.ends.get_mut(&self.id) else {
                return Poll::Ready(None);
            };
            match found(end) {
                None if !end.is_closed => {
                    end.reader = Some(context.waker().clone());
                    Poll::Pending
                }
                result => Poll::Ready(result),
            }
        })
        .await
    }
}

impl Drop for SimStream {
    fn drop(&mut self) {
        self.network.0.lock().close(self.id);
    }
}

impl std::fmt::Debug for SimStream {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.peer.fmt(formatter)
    }
}
