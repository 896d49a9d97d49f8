//! Client metrics (KIP-714): tells clients which metrics to push, and shows them on the metrics page.
//!
//! | file | job |
//! | --- | --- |
//! | `subscriptions.rs` | which metrics a client is asked for, and how often |
//! | `instances.rs` | the clients that this broker knows, and which of their requests it accepts |
//! | `otlp.rs` | reads what a client has pushed |
//! | `series.rs` | turns it into lines of the page, within bounds |
//!
//! This file holds the lock on the clients. The slow work is done outside of it: inflating and reading a
//! push, and writing the page.

mod instances;
pub mod otlp;
mod series;
mod subscriptions;

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

pub use self::instances::{Caller, Push};
pub use self::subscriptions::Client;
pub(crate) use self::subscriptions::Terms;

use self::instances::Instances;
use self::series::{DropReason, Points};
use kavka_io::clock::Clock;
use kavka_metadata::MetadataCache;
use kavka_metrics::Page;
use kavka_protocol::ErrorCode;
use kavka_record::{RecordError, compression};

const NO_LABELS: &[(&str, &str)] = &[];

pub struct ClientMetrics {
    metadata: MetadataCache,
    clock: Arc<dyn Clock>,
    /// `telemetry.max.bytes`, which bounds a push both as it is sent and inflated.
    push_bytes_max: usize,
    instances: Mutex<Instances>,
}

impl ClientMetrics {
    pub fn new(metadata: MetadataCache, clock: Arc<dyn Clock>, telemetry_max_bytes: i32) -> Self {
        Self {
            metadata,
            clock,
            push_bytes_max: usize::try_from(telemetry_max_bytes).unwrap_or(0),
            instances: Mutex::default(),
        }
    }

    /// Locks the clients, and brings their subscriptions up to the latest metadata. The image is read under
    /// the lock, so that an older one never follows a newer one.
    fn current_instances(&self) -> MutexGuard<'_, Instances> {
        let mut instances = self.instances.lock();
        instances.follow(self.metadata.load().configs.client_metrics());
        instances
    }

    /// Answers GetTelemetrySubscriptions. The terms say which metrics the client is to push, and how often.
    pub fn subscribe(&self, caller: &Caller<'_>) -> Result<Arc<Terms>, ErrorCode> {
        self.current_instances()
            .subscribe(caller, self.clock.monotonic_ms())
    }

    pub fn push(&self, caller: &Caller<'_>, push: &Push<'_>) -> Result<(), ErrorCode> {
        let now_ms = self.clock.monotonic_ms();
        let (terms, codec) = self
            .current_instances()
            .admit(caller, push, self.push_bytes_max, now_ms)?;
        if push.payload.is_empty() {
            return Ok(());
        }
        let inflated = compression::decompress(codec, push.payload, self.push_bytes_max);
        if let Err(RecordError::InflatedTooLarge { .. }) = inflated {
            self.instances.lock().counts.unreadable_pushes += 1;
            // After INVALID_RECORD, Java's client would never push again (KAFKA-21076).
            return Err(ErrorCode::TelemetryTooLarge);
        }
        let points = inflated
            .ok()
            .and_then(|bytes| Points::read(&bytes, |name| terms.requests(name)));
        self.instances.lock().store(&caller.client, points)
    }

    pub fn collect_metrics(&self, page: &mut Page) {
        let (instance_count, counts, clients) = {
            let mut instances = self.instances.lock();
            instances.remove_ended(self.clock.monotonic_ms());
            (instances.count(), instances.counts, instances.pushed())
        };
        // A metric is named as an MBean: by its domain, its type and its name.
        let of_kafka = |name| ("kafka.server", "client-metrics", name);
        let of_kavka = |name| ("kavka.server", "client-metrics", name);
        page.gauge(of_kafka("instance-count"), [(NO_LABELS, instance_count as f64)]);
        for (name, count) in [
            ("unknown-subscription-request", counts.unknown_subscriptions),
            ("throttle", counts.throttled),
            ("plugin-export", counts.stored_pushes),
            ("plugin-error", counts.unreadable_pushes),
        ] {
            page.counter(of_kafka(name), [(NO_LABELS, count as f64)]);
        }
        let series_count: usize = clients.iter().map(|client| client.count()).sum();
        page.gauge(of_kavka("series"), [(NO_LABELS, series_count as f64)]);
        // As in Kafka's meters, a name with `PerSec` holds a total, not a rate.
        page.counter(of_kavka("EvictionsPerSec"), [(NO_LABELS, counts.evicted as f64)]);
        let reasons = DropReason::NAMES.map(|name| [("reason", name)]);
        let dropped = reasons.iter().zip(counts.dropped);
        page.counter(
            of_kavka("DroppedPointsPerSec"),
            dropped.map(|(labels, count)| (&labels[..], count as f64)),
        );
        // The page has kavka's own format, or imitates a JMX agent. Only the former shows the pushed series.
        if page.is_own() {
            series::write_lines(&clients, page.text_mut());
        }
    }
}

#[cfg(test)]
mod client_metrics_test;
