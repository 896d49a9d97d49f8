//! One type of quota for all clients (Kafka's `ClientQuotaManager`). Pure.
//!
//! One limit may cover several clients, such as all those of a user. They then share one sensor, which
//! measures their use. A user or a client id that the limit does not name is empty in the sensor's names.

use std::hash::{BuildHasher, BuildHasherDefault, RandomState};
use std::sync::Arc;

use super::rate::{QuotaWindow, SampledRate, TokenBucket};
use super::rules::{QuotaClient, QuotaRules};
use super::sensors::{Prehashed, Sensors};
use kavka_concepts::client_quotas::{
    CONSUMER_BYTE_RATE, CONTROLLER_MUTATION_RATE, PRODUCER_BYTE_RATE, REQUEST_PERCENTAGE,
};
use kavka_io::clock::MonotonicMs;

/// A client with longer names is limited like any other, but it has no metrics.
const NAME_BYTES_MAX: usize = 512;

/// The names are those of Kafka's metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuotaType {
    Produce,
    Fetch,
    Request,
    ControllerMutation,
}

impl QuotaType {
    pub(super) const ALL: [Self; 4] = [
        Self::Produce,
        Self::Fetch,
        Self::Request,
        Self::ControllerMutation,
    ];

    pub fn key(self) -> &'static str {
        match self {
            Self::Produce => PRODUCER_BYTE_RATE,
            Self::Fetch => CONSUMER_BYTE_RATE,
            Self::Request => REQUEST_PERCENTAGE,
            Self::ControllerMutation => CONTROLLER_MUTATION_RATE,
        }
    }
}

/// What the clients that share a limit have used.
#[derive(Debug, Default)]
struct ClientSensor {
    /// The user and the client id, for the metrics. `None` if they are longer than `NAME_BYTES_MAX`.
    names: Option<Arc<(String, String)>>,
    limit: f64,
    rate: SampledRate,
    /// Only the quota on controller mutations uses it.
    bucket: TokenBucket,
    throttle_times: SampledRate,
}

pub(super) struct ClientReading {
    /// The user and the client id.
    pub names: Arc<(String, String)>,
    pub rate: f64,
    pub tokens: f64,
    pub throttle_time_ms: f64,
}

#[derive(Debug)]
pub(super) struct ClientQuota {
    pub rules: QuotaRules,
    window: QuotaWindow,
    /// The key is a hash of the names, so that a look-up allocates nothing and long names take no memory.
    sensors: Sensors<u64, ClientSensor, BuildHasherDefault<Prehashed>>,
    /// Clients cannot aim at another's sensor, because they do not know the hasher's key.
    hasher: RandomState,
}

impl ClientQuota {
    pub(super) fn new(window: QuotaWindow, expiration_ms: i64, hasher: RandomState) -> Self {
        Self {
            rules: QuotaRules::default(),
            window,
            sensors: Sensors::new(expiration_ms),
            hasher,
        }
    }

    /// Finds or creates the client's sensor, and gives it the current limit. Without a limit there is none.
    fn sensor(&mut self, now_ms: MonotonicMs, client: QuotaClient<'_>) -> Option<&mut ClientSensor> {
        let (limit, sharers) = self.rules.find(client)?;
        let QuotaClient { user, client_id } = sharers;
        let create = || ClientSensor {
            names: (user.len() + client_id.len() <= NAME_BYTES_MAX)
                .then(|| Arc::new((user.to_owned(), client_id.to_owned()))),
            ..ClientSensor::default()
        };
        let sensor = self
            .sensors
            .get_or_create(now_ms, self.hasher.hash_one(sharers), create);
        sensor.limit = limit;
        Some(sensor)
    }

    /// Returns the throttle time.
    pub(super) fn record(&mut self, now_ms: MonotonicMs, client: QuotaClient<'_>, value: f64) -> i32 {
        let window = self.window;
        let Some(sensor) = self.sensor(now_ms, client) else {
            return 0;
        };
        sensor.rate.record(window, now_ms, value);
        sensor.rate.throttle_time_ms(window, now_ms, sensor.limit)
    }

    /// Charges a request that creates or deletes this many partitions (KIP-599). Returns the throttle time,
    /// as an error if the request is refused.
    ///
    /// Newer versions of these requests are strict: they are refused if the bucket was in debt before, and
    /// else are not throttled. Older versions are never refused, only throttled.
    pub(super) fn record_mutation(
        &mut self,
        now_ms: MonotonicMs,
        client: QuotaClient<'_>,
        partitions: f64,
        is_strict: bool,
    ) -> Result<i32, i32> {
        let window = self.window;
        let Some(ClientSensor {
            limit, rate, bucket, ..
        }) = self.sensor(now_ms, client)
        else {
            return Ok(0);
        };
        if is_strict && bucket.tokens(window, now_ms, *limit) < 0.0 {
            return Err(bucket.throttle_time_ms(window, now_ms, *limit));
        }
        rate.record(window, now_ms, partitions);
        bucket.take(window, now_ms, *limit, partitions);
        Ok(match is_strict {
            true => 0,
            false => bucket.throttle_time_ms(window, now_ms, *limit),
        })
    }

    pub(super) fn record_throttle_time(
        &mut self,
        now_ms: MonotonicMs,
        client: QuotaClient<'_>,
        time_ms: i32,
    ) {
        if let Some(sensor) = self.sensor(now_ms, client) {
            sensor
                .throttle_times
                .record(QuotaWindow::METRICS, now_ms, time_ms.into());
        }
    }

    pub(super) fn readings(&mut self, now_ms: MonotonicMs) -> Vec<ClientReading> {
        let read = |(_, sensor): (&u64, &ClientSensor)| {
            Some(ClientReading {
                names: sensor.names.clone()?,
                rate: sensor.rate.per_second(self.window, now_ms),
                tokens: sensor.bucket.tokens(self.window, now_ms, sensor.limit),
                throttle_time_ms: sensor.throttle_times.average(QuotaWindow::METRICS, now_ms),
            })
        };
        self.sensors.all(now_ms).filter_map(read).collect()
    }
}
