//! Counts the connections of each listener, and the software of their clients.
//!
//! Kafka has several network processors for a listener. Here all connections count as those of processor 0.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64};
use std::time::Duration;

use parking_lot::Mutex;

use crate::api::ConnectionContext;
use crate::io::striped::Striped;
use crate::metrics::{Page, RecentRate};

/// Clients choose the name and version of their software. So a listener tells only this many apart, up to
/// the length below, and counts the other connections as "unknown".
const SOFTWARE_MAX: usize = 256;
const SOFTWARE_BYTES_MAX: usize = 128;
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
    /// The responses that are not yet sent in full, summed over the connections. One thread may count a
    /// response and another its end, so only the sum of all stripes has a meaning.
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

    /// The open connections, the rate and the total of creations, and the rate and the total of closes.
    fn readings(&self) -> [f64; 5] {
        let closed = self.closed.load(Relaxed) as f64;
        let created = self.created.load(Relaxed) as f64;
        let rates = [self.creation_rate.of(created), self.close_rate.of(closed)];
        [(created - closed).max(0.0), rates[0], created, rates[1], closed]
    }
}

/// The connection counts as open until this is dropped.
pub(super) struct CountedConnection {
    listener: Arc<ListenerMetrics>,
    is_software_noted: bool,
    software: Option<Software>,
    responses_in_writing: i64,
}

impl CountedConnection {
    /// Counts the connection for its client's software. Only the first call after the client has named that
    /// does anything, so that the others take no lock.
    pub(super) fn note_software(&mut self, context: &ConnectionContext) {
        let Some(client) = context
            .client_information
            .get()
            .filter(|_| !self.is_software_noted)
        else {
            return;
        };
        self.is_software_noted = true;
        let software = (
            client.software_name.to_string(),
            client.software_version.to_string(),
        );
        let mut open = self.listener.open_by_software.lock();
        let has_room = open.len() < SOFTWARE_MAX || open.contains_key(&software);
        if has_room && software.0.len() + software.1.len() <= SOFTWARE_BYTES_MAX && software.0 != "unknown" {
            *open.entry(software.clone()).or_default() += 1;
            self.software = Some(software);
        }
    }

    pub(super) fn set_responses_in_writing(&mut self, count: usize) {
        let before = std::mem::replace(&mut self.responses_in_writing, count as i64);
        let all = self.listener.responses_in_writing.own();
        all.fetch_add(self.responses_in_writing - before, Relaxed);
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
            // Nothing else refers to a listener that was removed.
            listeners.retain(|_, listener| Arc::strong_count(listener) > 1);
            listeners.clone()
        };
        let (mut rows, mut by_software, mut unsent) = (Vec::new(), Vec::new(), 0);
        for (name, listener) in &listeners {
            let (keys, readings) = (
                [("listener", &**name), ("networkProcessor", "0")],
                listener.readings(),
            );
            rows.push((keys, readings, listener.blocked_nanoseconds.load(Relaxed) as f64));
            let stripes = listener.responses_in_writing.iter();
            unsent += stripes.map(|count| count.load(Relaxed)).sum::<i64>().max(0);
            let mut open = listener.open_by_software.lock().clone();
            let [open_connections, ..] = readings;
            let unknown = (open_connections as u64).saturating_sub(open.values().sum());
            open.insert(("unknown".to_owned(), "unknown".to_owned()), unknown);
            by_software.extend(open.into_iter().map(|(software, count)| (software, keys, count)));
        }
        // These are in the order of `readings`.
        let names = [
            "count",
            "creation-rate",
            "creation-total",
            "close-rate",
            "close-total",
        ];
        for (column, name) in names.into_iter().enumerate() {
            let samples = rows
                .iter()
                .map(|(keys, readings, _)| (&keys[..], readings[column]));
            page.gauge(("kafka.server", TYPE, &format!("connection-{name}")), samples);
        }
        let by_software = Vec::from_iter(by_software.iter().map(|((name, version), keys, count)| {
            let software = [
                ("clientSoftwareName", &**name),
                ("clientSoftwareVersion", &**version),
            ];
            ([software, *keys].concat(), *count as f64)
        }));
        let samples = by_software.iter().map(|(keys, count)| (&keys[..], *count));
        page.gauge(("kafka.server", TYPE, "connections"), samples);
        // This metric has only the first label, the listener.
        let blocked = rows
            .iter()
            .map(|(keys, _, nanoseconds)| (&keys[..1], *nanoseconds));
        page.counter(("kafka.network", "Acceptor", "AcceptorBlockedPercent"), blocked);
        // Kafka shows this gauge twice: as a total, and for each processor.
        let queues = [&[][..], &[("processor", "0")][..]].map(|keys| (keys, unsent as f64));
        page.gauge(("kafka.network", "RequestChannel", "ResponseQueueSize"), queues);
    }
}
