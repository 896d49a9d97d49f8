//! The client quotas of a node, which all its requests share. A quota that nobody has takes no lock.

use std::collections::BTreeMap;
use std::hash::RandomState;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::client_quota::{ClientQuota, ClientReading, QuotaType};
use super::long_pause::LongPause;
use super::rate::{QuotaWindow, SampledRate};
use super::rules::QuotaClient;
use kavka_config::KafkaConfig;
use kavka_io::clock::{Clock, MonotonicMs};
use kavka_metadata::client_quotas::{ClientQuotasImage, limit_in};
use kavka_metrics::Page;

const NO_LABELS: &[(&str, &str)] = &[];

/// How long a client must pause, and for which quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Throttle {
    pub time_ms: i32,
    pub cause: QuotaType,
}

impl Throttle {
    pub const NONE: Self = Self {
        time_ms: 0,
        cause: QuotaType::Request,
    };

    /// The throttle times of several quotas do not add up. The longest one holds.
    pub fn at_least(self, time_ms: i32, cause: QuotaType) -> Self {
        match time_ms > self.time_ms {
            true => Self { time_ms, cause },
            false => self,
        }
    }
}

/// An order not to read from a connection. The metrics count the connection as muted while this value lives.
#[derive(Debug)]
pub struct Mute {
    pub duration: Duration,
    /// The mute ends early if this does.
    pub long_pause: Option<LongPause>,
    _counted: Arc<()>,
}

/// The arrays are indexed by [`QuotaType`].
pub struct ClientQuotas {
    /// Has the `bit_of` each type of quota that some client has.
    types_in_use: AtomicU8,
    /// The image that the rules follow. It is locked before any quota.
    in_force: Mutex<ClientQuotasImage>,
    quotas: [Mutex<ClientQuota>; 4],
    /// Each `Mute` holds a clone, so the count of references, less this one, is the number of muted
    /// connections.
    muted: [Arc<()>; 4],
    /// The time of the requests that no client is charged for.
    exempt_time: Mutex<SampledRate>,
    window: QuotaWindow,
    /// The longest throttle time that a client is told.
    pub announced_ms_max: i32,
    pub(super) clock: Arc<dyn Clock>,
}

impl ClientQuotas {
    pub fn new(config: &KafkaConfig, clock: Arc<dyn Clock>) -> Self {
        let window = QuotaWindow::new(config.quota_window_num, config.quota_window_size_seconds);
        let window_of = |kind| match kind {
            QuotaType::ControllerMutation => QuotaWindow::new(
                config.controller_quota_window_num,
                config.controller_quota_window_size_seconds,
            ),
            _ => window,
        };
        let expiration_ms = config.kavka_quota_expiration_ms;
        Self {
            types_in_use: AtomicU8::new(0),
            in_force: Mutex::default(),
            quotas: QuotaType::ALL.map(|kind| {
                Mutex::new(ClientQuota::new(
                    window_of(kind),
                    expiration_ms,
                    RandomState::new(),
                ))
            }),
            muted: Default::default(),
            exempt_time: Mutex::default(),
            window,
            announced_ms_max: config.kavka_quota_throttle_time_max_ms,
            clock,
        }
    }

    /// Replaces the limits that differ from those of the previous image. What clients have used still counts.
    pub fn update(&self, image: &ClientQuotasImage) {
        let mut in_force = self.in_force.lock();
        let changes: Vec<_> = image.by_entity.changes_since(&in_force.by_entity).collect();
        let mut types_in_use = 0;
        for kind in QuotaType::ALL {
            let rules = &mut self.quotas[kind as usize].lock().rules;
            for (entity, old, new) in &changes {
                let limit = limit_in(*new, kind.key());
                if limit != limit_in(*old, kind.key()) {
                    rules.set(entity, limit);
                }
            }
            if !rules.is_empty() {
                types_in_use |= bit_of(kind);
            }
        }
        self.types_in_use.store(types_in_use, Ordering::Relaxed);
        in_force.clone_from(image);
    }

    pub fn is_empty(&self) -> bool {
        self.types_in_use.load(Ordering::Relaxed) == 0
    }

    /// True if any client has a quota of this type.
    pub fn has(&self, kind: QuotaType) -> bool {
        self.types_in_use.load(Ordering::Relaxed) & bit_of(kind) != 0
    }

    /// Calls `act` with the locked quota and the time, or returns `None` if no client has such a quota. The
    /// time is read under the lock, so that a quota never sees it go back.
    pub(super) fn with<T>(
        &self,
        kind: QuotaType,
        act: impl FnOnce(&mut ClientQuota, MonotonicMs) -> T,
    ) -> Option<T> {
        if !self.has(kind) {
            return None;
        }
        let mut quota = self.quotas[kind as usize].lock();
        Some(act(&mut quota, self.clock.monotonic_ms()))
    }

    /// Charges the client for the bytes, and returns its throttle time in milliseconds.
    pub fn record_produce(&self, client: QuotaClient<'_>, bytes: usize) -> i32 {
        self.with(QuotaType::Produce, |quota, now_ms| {
            quota.record(now_ms, client, bytes as f64)
        })
        .unwrap_or(0)
    }

    /// A stall of the node counts as request time too, which is not the client's fault. So the throttle time
    /// is at most the length of one sample, `quota.window.size.seconds`.
    pub fn record_request_time(&self, client: QuotaClient<'_>, time: Duration) -> Throttle {
        let time_ms = self.with(QuotaType::Request, |quota, now_ms| {
            quota.record(now_ms, client, percentage(time))
        });
        Throttle::NONE.at_least(
            time_ms.unwrap_or(0).min(self.window.sample_ms()),
            QuotaType::Request,
        )
    }

    pub fn record_exempt_time(&self, time: Duration) {
        if self.has(QuotaType::Request) {
            let mut rate = self.exempt_time.lock();
            rate.record(self.window, self.clock.monotonic_ms(), percentage(time));
        }
    }

    /// The bytes that the client's quota allows in one window. A larger fetch would be throttled however long
    /// the client waited.
    pub fn fetch_bytes_max(&self, client: QuotaClient<'_>) -> Option<i32> {
        let found = self.with(QuotaType::Fetch, |quota, _| quota.rules.find(client))?;
        let (bytes_per_second, _sharers) = found?;
        Some((bytes_per_second * self.window.shortest_ms() as f64 / 1000.0) as i32)
    }

    /// A throttled fetch is answered without its records, so its bytes are taken back.
    pub fn record_fetch(&self, client: QuotaClient<'_>, bytes: usize) -> Throttle {
        // Recording a time of zero only asks whether the client is over its request quota.
        let by_time = self.record_request_time(client, Duration::ZERO);
        let by_both = self.with(QuotaType::Fetch, |quota, now_ms| {
            let by_bytes_ms = quota.record(now_ms, client, bytes as f64);
            let throttle = by_time.at_least(by_bytes_ms, QuotaType::Fetch);
            if throttle.time_ms > 0 {
                quota.record(now_ms, client, -(bytes as f64));
            }
            throttle
        });
        by_both.unwrap_or(by_time)
    }

    /// Adds the throttle time to the client's metrics, and returns the order to mute its connection.
    pub fn mute(&self, client: QuotaClient<'_>, Throttle { time_ms, cause }: Throttle) -> Mute {
        self.with(cause, |quota, now_ms| {
            quota.record_throttle_time(now_ms, client, time_ms)
        });
        Mute {
            duration: Duration::from_millis(time_ms.unsigned_abs().into()),
            long_pause: None,
            _counted: self.muted[cause as usize].clone(),
        }
    }

    pub fn collect_metrics(&self, page: &mut Page) {
        let mut clients = Vec::new();
        for kind in QuotaType::ALL {
            let resource = format!("{kind:?}");
            let muted = Arc::strong_count(&self.muted[kind as usize]) - 1;
            page.gauge(
                ("kafka.server", &resource, "queue-size"),
                [(NO_LABELS, muted as f64)],
            );
            for reading in self.with(kind, ClientQuota::readings).unwrap_or_default() {
                let (user, _client_id) = &*reading.names;
                let encoded_user = percent_encoded(user);
                clients.push(LabeledReading {
                    kind,
                    resource: resource.clone(),
                    encoded_user,
                    reading,
                });
            }
        }
        write_client_metrics(&clients, page);
        let exempt = self
            .exempt_time
            .lock()
            .per_second(self.window, self.clock.monotonic_ms());
        page.gauge(
            ("kafka.server", "Request", "exempt-request-time"),
            [(NO_LABELS, exempt)],
        );
    }
}

fn bit_of(kind: QuotaType) -> u8 {
    1 << kind as u8
}

/// What a client has used of one quota, with the texts that its metrics need.
struct LabeledReading {
    kind: QuotaType,
    /// The name of `kind`.
    resource: String,
    encoded_user: String,
    reading: ClientReading,
}

/// Groups the samples of all clients by metric, and writes each metric once.
fn write_client_metrics(clients: &[LabeledReading], page: &mut Page) {
    let mut by_name: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for client in clients {
        let reading = &client.reading;
        let (_user, client_id) = &*reading.names;
        let client_id = client_id.as_str();
        let (resource, user) = (client.resource.as_str(), client.encoded_user.as_str());
        // kavka's own page has the form that the JMX exporter's example rules give, in which the type of
        // Kafka's MBean is a label. A page for an agent with its own rules gets the MBean as it is.
        let (mbean_type, labels) = match page.is_own() {
            true => (
                "quota",
                vec![("clientId", client_id), ("resource", resource), ("user", user)],
            ),
            false => (resource, vec![("user", user), ("client-id", client_id)]),
        };
        let mut add = |name, value: f64| {
            let samples = by_name.entry(("kafka.server", mbean_type, name)).or_default();
            samples.push((labels.clone(), value));
        };
        add("throttle-time", reading.throttle_time_ms);
        match client.kind {
            QuotaType::Produce | QuotaType::Fetch => add("byte-rate", reading.rate),
            QuotaType::Request => add("request-time", reading.rate),
            QuotaType::ControllerMutation => {
                add("mutation-rate", reading.rate);
                add("tokens", reading.tokens);
            }
        }
    }
    for (mbean, samples) in by_name {
        let samples = samples.iter().map(|(labels, value)| (&labels[..], *value));
        page.gauge(mbean, samples);
    }
}

/// One thread that is busy for a second has used 100.
fn percentage(time: Duration) -> f64 {
    time.as_secs_f64() * 100.0
}

/// Kafka names a user like this in its metrics.
fn percent_encoded(user: &str) -> String {
    let encode = |byte: u8| match byte.is_ascii_alphanumeric() || b"-._".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    user.bytes().map(encode).collect()
}
