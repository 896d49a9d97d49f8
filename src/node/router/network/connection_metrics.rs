//! Counts the connections of each listener, and the software of their clients.
//!
//! Kafka has several network processors for a listener. Here all connections count as those of processor 0.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64};
use std::time::Duration;

use parking_lot::Mutex;

use kavka_api::ConnectionContext;
use kavka_io::striped::Striped;
use kavka_metrics::{Page, RecentRate};

/// Clients choose the name and version of their software freely. So a listener tells only this many pairs of
/// name and version apart, and counts the other connections as "unknown".
const SOFTWARE_MAX: usize = 256;
/// A connection also counts as "unknown" if its name and version together are longer than this.
const SOFTWARE_BYTES_MAX: usize = 128;
const UNKNOWN: &str = "unknown";
const TYPE: &str = "socket-server-metrics";

/// The name and the version.
type Software = (String, String);

#[derive(Debug, Default)]
pub(super) struct ConnectionMetrics {
    listeners: Mutex<BTreeMap<Arc<str>, Arc<ListenerMetrics>>>,
}

#[derive(Debug, Default)]
pub(super) struct ListenerMetrics {
    created: AtomicU64,
    closed: AtomicU64,
    creation_rate: RecentRate,
    close_rate: RecentRate,
    blocked_nanoseconds: AtomicU64,
    /// The responses that are not yet sent in full, summed over the connections. Each thread has its own
    /// counter. One may count a response and another its end, so only their sum has a meaning.
    responses_in_writing: Striped<AtomicI64>,
    open_by_software: Mutex<BTreeMap<Software, u64>>,
}

impl ListenerMetrics {
    /// The accept loop has waited this long for a limit on connections.
    pub(super) fn add_blocked_time(&self, time: Duration) {
        self.blocked_nanoseconds
            .fetch_add(time.as_nanos() as u64, Relaxed);
    }

    pub(super) fn open(self: &Arc<Self>) -> CountedConnection {
        self.created.fetch_add(1, Relaxed);
        CountedConnection {
            listener: self.clone(),
            is_software_noted: false,
            software: None,
            responses_in_writing: 0,
        }
    }

    fn reading<'a>(&self, name: &'a str) -> ListenerReading<'a> {
        let closed = self.closed.load(Relaxed) as f64;
        let created = self.created.load(Relaxed) as f64;
        let stripes = self.responses_in_writing.iter();
        let mut reading = ListenerReading {
            keys: [("listener", name), ("networkProcessor", "0")],
            open: (created - closed).max(0.0),
            created,
            closed,
            creation_rate: self.creation_rate.of(created),
            close_rate: self.close_rate.of(closed),
            blocked_nanoseconds: self.blocked_nanoseconds.load(Relaxed) as f64,
            responses_in_writing: stripes.map(|count| count.load(Relaxed)).sum::<i64>().max(0),
            open_by_software: self.open_by_software.lock().clone(),
        };
        let known: u64 = reading.open_by_software.values().sum();
        let unknown = (reading.open as u64).saturating_sub(known);
        let software = (UNKNOWN.to_owned(), UNKNOWN.to_owned());
        reading.open_by_software.insert(software, unknown);
        reading
    }
}

/// The metrics of one listener at one moment.
struct ListenerReading<'a> {
    keys: [(&'a str, &'a str); 2],
    open: f64,
    created: f64,
    closed: f64,
    creation_rate: f64,
    close_rate: f64,
    blocked_nanoseconds: f64,
    responses_in_writing: i64,
    open_by_software: BTreeMap<Software, u64>,
}

/// The connection counts as open until this is dropped.
pub(super) struct CountedConnection {
    listener: Arc<ListenerMetrics>,
    is_software_noted: bool,
    software: Option<Software>,
    responses_in_writing: i64,
}

impl CountedConnection {
    /// Counts the connection for its client's software. Only the first call after the client has named its
    /// software does anything, so that all other calls take no lock.
    pub(super) fn note_software(&mut self, context: &ConnectionContext) {
        if self.is_software_noted {
            return;
        }
        let Some(client) = context.client_information.get() else {
            return;
        };
        self.is_software_noted = true;
        let software = (
            client.software_name.to_string(),
            client.software_version.to_string(),
        );
        let (name, version) = &software;
        let is_countable = name.len() + version.len() <= SOFTWARE_BYTES_MAX && name != UNKNOWN;
        let mut open = self.listener.open_by_software.lock();
        let has_room = open.len() < SOFTWARE_MAX || open.contains_key(&software);
        if has_room && is_countable {
            *open.entry(software.clone()).or_default() += 1;
            self.software = Some(software);
        }
    }

    pub(super) fn set_responses_in_writing(&mut self, count: usize) {
        let before = std::mem::replace(&mut self.responses_in_writing, count as i64);
        let stripe = self.listener.responses_in_writing.own();
        stripe.fetch_add(self.responses_in_writing - before, Relaxed);
    }
}

impl Drop for CountedConnection {
    fn drop(&mut self) {
        self.set_responses_in_writing(0);
        self.listener.closed.fetch_add(1, Relaxed);
        if let Some(software) = &self.software {
            let mut open = self.listener.open_by_software.lock();
            match open.get_mut(software) {
                Some(count) if *count > 1 => *count -= 1,
                _ => drop(open.remove(software)),
            }
        }
    }
}

impl ConnectionMetrics {
    pub(super) fn of_listener(&self, name: &Arc<str>) -> Arc<ListenerMetrics> {
        self.listeners.lock().entry(name.clone()).or_default().clone()
    }

    pub(super) fn collect_metrics(&self, page: &mut Page) {
        let listeners = {
            let mut listeners = self.listeners.lock();
            // A listener that only this map refers to has been closed, so its metrics are forgotten.
            listeners.retain(|_, listener| Arc::strong_count(listener) > 1);
            listeners.clone()
        };
        let readings = Vec::from_iter(listeners.iter().map(|(name, listener)| listener.reading(name)));
        write_connection_counts(page, &readings);
        write_software_counts(page, &readings);
        // Despite its name, this metric counts nanoseconds. It has only the first key, the listener.
        let blocked = readings
            .iter()
            .map(|reading| (&reading.keys[..1], reading.blocked_nanoseconds));
        page.counter(("kafka.network", "Acceptor", "AcceptorBlockedPercent"), blocked);
        // Kafka shows this gauge twice: as a total, and for each processor.
        let unsent: i64 = readings.iter().map(|reading| reading.responses_in_writing).sum();
        let queues = [&[][..], &[("processor", "0")][..]].map(|keys| (keys, unsent as f64));
        page.gauge(("kafka.network", "RequestChannel", "ResponseQueueSize"), queues);
    }
}

fn write_connection_counts(page: &mut Page, readings: &[ListenerReading<'_>]) {
    let mut gauge = |name: &str, value_of: fn(&ListenerReading<'_>) -> f64| {
        let samples = readings
            .iter()
            .map(|reading| (&reading.keys[..], value_of(reading)));
        page.gauge(("kafka.server", TYPE, name), samples);
    };
    gauge("connection-count", |reading| reading.open);
    gauge("connection-creation-rate", |reading| reading.creation_rate);
    gauge("connection-creation-total", |reading| reading.created);
    gauge("connection-close-rate", |reading| reading.close_rate);
    gauge("connection-close-total", |reading| reading.closed);
}

fn write_software_counts(page: &mut Page, readings: &[ListenerReading<'_>]) {
    let mut counts = Vec::new();
    for reading in readings {
        for ((name, version), count) in &reading.open_by_software {
            let software = [
                ("clientSoftwareName", name.as_str()),
                ("clientSoftwareVersion", version.as_str()),
            ];
            counts.push(([software, reading.keys].concat(), *count as f64));
        }
    }
    let samples = counts.iter().map(|(keys, count)| (&keys[..], *count));
    page.gauge(("kafka.server", TYPE, "connections"), samples);
}
