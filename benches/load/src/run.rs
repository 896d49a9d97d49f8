//! One thread, one epoll, many connections: producers in a closed loop or at a fixed rate, consumers that
//! read on.
//!
//! Latency at a fixed rate is measured from the moment a request was due, not from when it could be sent: a
//! broker that stalls is charged for every request that had to wait (no coordinated omission). End to end
//! runs from the same moment to the arrival of the batch at a consumer.

mod consumer;
mod link;
mod producer;

use std::collections::HashMap;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsFd;

use anyhow::{Context, Result, bail};
use rustix::event::epoll;
use rustix::time::Timespec;

use crate::batch::{self, Codec};
use crate::histogram::Latencies;
use crate::metadata::{self, Leader};
use crate::wire;
use crate::{Arguments, now_ns};
use consumer::Consumer;
use link::{Link, TlsListener};
use producer::{Load, Producer};

/// What is asked of a run.
pub struct Plan {
    pub topic: String,
    pub partitions: i32,
    pub acks: i16,
    pub in_flight: usize,
    /// Each batch has a producer id and a sequence number. It then needs a checksum of its own.
    pub is_idempotent: bool,
    pub record_size: usize,
    pub batch_records: usize,
    /// A request has a batch for each of so many partitions.
    pub request_partitions: usize,
    pub fetch: wire::FetchLimits,
    /// Consumers read from the first offset and begin again at the end; else they follow the tail.
    pub from_earliest: bool,
    /// Consumers that follow the tail use fetch sessions, as Kafka's clients do.
    pub has_sessions: bool,
    pub tls: Option<TlsListener>,
}

impl Plan {
    fn request_records(&self) -> u64 {
        (self.batch_records * self.request_partitions) as u64
    }

    fn check(&self, leaders: &[Leader]) -> Result<()> {
        if metadata::partition_count(leaders) != self.partitions as usize {
            bail!(
                "{} does not have {} partitions with a leader",
                self.topic,
                self.partitions
            );
        }
        let has_too_few = |leader: &Leader| leader.partitions.len() < self.request_partitions;
        if self.request_partitions > 1 && (self.is_idempotent || leaders.iter().any(has_too_few)) {
            bail!("--request-partitions needs as many on each leader, and no --idempotent");
        }
        Ok(())
    }
}

/// When the batch at (partition, base offset) was due, and who received it when.
#[derive(Default)]
struct Journey {
    due: Option<u64>,
    arrivals: Vec<u64>,
}

/// The measured times of a run.
pub struct Timings {
    produce: Latencies,
    end_to_end: Latencies,
    journeys: HashMap<(i32, i64), Journey>,
    consumers: usize,
    /// End-to-end latency is tracked only at a fixed rate with consumers.
    track: bool,
    skip_until: u64,
}

impl Timings {
    pub fn acknowledged(&mut self, partition: i32, base_offset: i64, due: u64, now: u64) {
        if due < self.skip_until {
            return;
        }
        self.produce.record(now.saturating_sub(due));
        if self.track {
            self.journeys.entry((partition, base_offset)).or_default().due = Some(due);
            self.settle(partition, base_offset);
        }
    }

    pub fn arrived(&mut self, partition: i32, base_offset: i64, now: u64) {
        if self.track {
            self.journeys
                .entry((partition, base_offset))
                .or_default()
                .arrivals
                .push(now);
            self.settle(partition, base_offset);
        }
    }

    fn settle(&mut self, partition: i32, base_offset: i64) {
        let Some(journey) = self.journeys.get(&(partition, base_offset)) else {
            return;
        };
        let Some(due) = journey.due else { return };
        if journey.arrivals.len() == self.consumers {
            for arrival in &journey.arrivals {
                self.end_to_end.record(arrival.saturating_sub(due));
            }
            self.journeys.remove(&(partition, base_offset));
        }
    }
}

enum Role {
    Producer(Producer),
    Consumer(Consumer),
}

struct Connection {
    stream: Link,
    role: Role,
    waits_to_write: bool,
}

fn open(address: SocketAddr) -> Result<TcpStream> {
    let stream = TcpStream::connect(address).with_context(|| address.to_string())?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

fn connect_clients(
    plan: &Plan,
    leaders: &[Leader],
    producers: usize,
    consumers: usize,
) -> Result<Vec<Connection>> {
    let mut connections = Vec::new();
    for client in 0..producers + consumers {
        for leader in leaders {
            let role = if client < producers {
                Role::Producer(Producer::new(
                    &leader.partitions,
                    client * plan.request_partitions,
                ))
            } else {
                let starts = consumer::start_offsets(leader, plan)?;
                Role::Consumer(Consumer::new(plan, &leader.partitions, &starts))
            };
            let stream = Link::open(leader.address, plan.tls.as_ref())?;
            connections.push(Connection {
                stream,
                role,
                waits_to_write: false,
            });
        }
    }
    Ok(connections)
}

struct Engine {
    plan: Plan,
    load: Load,
    timings: Timings,
    /// The producers come first. Each client has one connection to each leader, next to each other.
    connections: Vec<Connection>,
    producer_connections: usize,
    leaders: usize,
    epoll: rustix::fd::OwnedFd,
    /// Bytes each consumer of a run without producers has to read.
    consumer_bytes: u64,
}

impl Engine {
    fn producers_are_done(&self) -> bool {
        self.load.is_used_up()
            && self.connections[..self.producer_connections]
                .iter()
                .all(|connection| match &connection.role {
                    Role::Producer(producer) => producer.is_idle(),
                    Role::Consumer(_) => true,
                })
    }

    fn is_done(&self) -> bool {
        let size = self.plan.record_size as u64;
        let wanted = match self.producer_connections {
            0 => self.consumer_bytes / size,
            _ => self.load.requests * self.plan.request_records(),
        };
        let records = |connection: &Connection| match &connection.role {
            Role::Consumer(consumer) => consumer.records,
            Role::Producer(_) => 0,
        };
        let mut consumers = self.connections[self.producer_connections..].chunks(self.leaders);
        self.producers_are_done()
            && consumers.all(|consumer| consumer.iter().map(records).sum::<u64>() >= wanted)
    }

    /// Sends what a connection may send, and asks to be told when the socket has room again.
    fn pump(&mut self, index: usize) -> Result<()> {
        let connection = &mut self.connections[index];
        let blocked = match &mut connection.role {
            Role::Producer(producer) => producer.pump(&mut connection.stream, &self.plan, &mut self.load)?,
            Role::Consumer(consumer) => consumer.pump(&mut connection.stream, &self.plan)?,
        };
        let blocked = connection.stream.has_unsent()? || blocked;
        if blocked != connection.waits_to_write {
            connection.waits_to_write = blocked;
            let mut flags = epoll::EventFlags::IN;
            flags.set(epoll::EventFlags::OUT, blocked);
            epoll::modify(
                &self.epoll,
                connection.stream.as_fd(),
                epoll::EventData::new_u64(index as u64),
                flags,
            )?;
        }
        Ok(())
    }

    fn receive(&mut self, index: usize) -> Result<()> {
        let connection = &mut self.connections[index];
        match &mut connection.role {
            Role::Producer(producer) => {
                producer.receive(&mut connection.stream, &self.plan, &mut self.timings)
            }
            Role::Consumer(consumer) => {
                consumer.receive(&mut connection.stream, &self.plan, &mut self.timings)
            }
        }
    }

    /// Hands out the requests that are due, and returns the time until the next one.
    fn hand_out_due(&mut self, now: u64) -> Result<Option<u64>> {
        while let Some(due) = self.load.next_due() {
            if due > now {
                return Ok(Some(due - now));
            }
            let index = self.load.take_due() as usize % self.producer_connections;
            if let Role::Producer(producer) = &mut self.connections[index].role {
                producer.queue.push_back(due);
            }
            self.pump(index)?;
        }
        Ok(None)
    }

    fn run(&mut self, timeout_ns: u64) -> Result<()> {
        let start = now_ns();
        self.load.start(start);
        for index in 0..self.connections.len() {
            self.pump(index)?;
        }
        let mut events = Vec::with_capacity(256);
        while !self.is_done() {
            let now = now_ns();
            if now - start > timeout_ns {
                bail!("not done after {} s", timeout_ns / 1_000_000_000);
            }
            let wait = self.hand_out_due(now)?.unwrap_or(1_000_000_000);
            let wait = Timespec {
                tv_sec: (wait / 1_000_000_000) as i64,
                tv_nsec: (wait % 1_000_000_000) as i64,
            };
            events.clear();
            let waited = epoll::wait(
                &self.epoll,
                rustix::buffer::spare_capacity(&mut events),
                Some(&wait),
            );
            match waited {
                Ok(_) | Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
            for event in &events {
                let index = event.data.u64() as usize;
                let flags = event.flags;
                if flags.intersects(epoll::EventFlags::IN | epoll::EventFlags::HUP | epoll::EventFlags::ERR) {
                    self.receive(index)?;
                }
                self.pump(index)?;
            }
        }
        Ok(())
    }

    fn report(&self, seconds: f64, cpu_seconds: f64) {
        let records = self.load.requests * self.plan.request_records();
        let bytes = records * self.plan.record_size as u64;
        let (mut fetched_records, mut fetched_wire, mut fetches) = (0, 0, 0);
        for connection in &self.connections {
            if let Role::Consumer(consumer) = &connection.role {
                fetched_records += consumer.records;
                fetched_wire += consumer.record_bytes;
                fetches += consumer.fetches;
            }
        }
        let fetched_bytes = fetched_records * self.plan.record_size as u64;
        println!(
            "{{\"seconds\":{seconds:.4},\"client_cpu_seconds\":{cpu_seconds:.3},\"produced_requests\":{},\
             \"produced_records\":{records},\"produced_bytes\":{bytes},\"produced_wire_bytes\":{},\
             \"fetched_records\":{fetched_records},\"fetched_bytes\":{fetched_bytes},\
             \"fetched_wire_bytes\":{fetched_wire},\"fetches\":{fetches},\"produce_us\":{},\"end_to_end_us\":{}}}",
            self.load.requests,
            self.load.requests * (self.load.batch.len() * self.plan.request_partitions) as u64,
            self.timings.produce.to_json(),
            self.timings.end_to_end.to_json()
        );
    }
}

pub fn run(mut arguments: Arguments) -> Result<()> {
    let address = arguments.address()?;
    let record_size: usize = arguments.get("record-size", 1024)?;
    let batch_records = arguments.get("batch-records", (16_384 / record_size.max(1)).max(1))?;
    let producers: usize = arguments.get("producers", 0)?;
    let consumers: usize = arguments.get("consumers", 0)?;
    let codec = arguments.get("compression", Codec::None)?;
    let rate: f64 = arguments.get("rate", 0.0)?;
    let bytes: u64 = arguments.get("bytes", 0)?;
    let seconds: f64 = arguments.get("seconds", 0.0)?;
    let skip_ms: u64 = arguments.get("skip-ms", 0)?;
    let timeout: u64 = arguments.get("timeout", 120)?;
    let finds_leaders: bool = arguments.get("find-leaders", false)?;
    let plan = Plan {
        topic: arguments.require("topic")?,
        partitions: arguments.get("partitions", 1)?,
        acks: arguments.get("acks", 1)?,
        in_flight: arguments.get("in-flight", 5)?,
        is_idempotent: arguments.get("idempotent", false)?,
        record_size,
        batch_records,
        request_partitions: arguments.get("request-partitions", 1)?,
        fetch: wire::FetchLimits {
            max_wait_ms: arguments.get("max-wait-ms", 500)?,
            min_bytes: arguments.get("min-bytes", 1)?,
            max_bytes: arguments.get("max-bytes", 50 << 20)?,
            partition_max_bytes: arguments.get("partition-max-bytes", 1 << 20)?,
        },
        from_earliest: producers == 0,
        has_sessions: arguments.get("sessions", false)? && producers > 0,
        tls: TlsListener::from_arguments(&mut arguments)?,
    };
    arguments.finish()?;
    let batch = batch::build(codec, batch_records, record_size)?;
    let requests = match (producers, rate > 0.0) {
        (0, _) => 0,
        (_, true) => (rate * seconds) as u64,
        // The time ends this closed loop, long before so many requests.
        (_, false) if seconds > 0.0 => u64::from(u32::MAX),
        (_, false) => bytes / (record_size as u64 * plan.request_records()),
    };
    let load = Load::new(&plan, batch, requests, rate, seconds);
    let timings = Timings {
        produce: Latencies::new()?,
        end_to_end: Latencies::new()?,
        journeys: HashMap::new(),
        consumers,
        track: rate > 0.0 && consumers > 0,
        skip_until: now_ns() + skip_ms * 1_000_000,
    };
    rustix::thread::set_current_timer_slack(std::num::NonZeroU64::new(1))?;
    let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
    let leaders = match finds_leaders {
        true => metadata::leaders(&mut open(address)?, &plan.topic)?,
        false => vec![Leader {
            address,
            partitions: (0..plan.partitions).collect(),
        }],
    };
    plan.check(&leaders)?;
    let connections = connect_clients(&plan, &leaders, producers, consumers)?;
    for (index, connection) in (0..).zip(&connections) {
        epoll::add(
            &epoll,
            &connection.stream,
            epoll::EventData::new_u64(index),
            epoll::EventFlags::IN,
        )?;
    }
    let mut engine = Engine {
        plan,
        load,
        timings,
        connections,
        producer_connections: producers * leaders.len(),
        leaders: leaders.len(),
        epoll,
        consumer_bytes: bytes / consumers.max(1) as u64,
    };
    // The caller can leave out the cost of connecting, which grows with the partitions.
    println!("ready");
    let start = now_ns();
    engine.run(timeout * 1_000_000_000)?;
    let seconds = (now_ns() - start) as f64 / 1e9;
    let cpu = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    engine.report(seconds, cpu.tv_sec as f64 + cpu.tv_nsec as f64 / 1e9);
    Ok(())
}
