//! The properties of a producer, with the names, defaults and rules of Kafka's Java producer. Pure.

use std::ops::RangeInclusive;

use crate::Properties;
use kavka_config::ConfigError;
use kavka_record::compression::Compression;

/// A broker recognizes a repeated batch only among a producer's last five.
const IDEMPOTENT_IN_FLIGHT_MAX: usize = 5;
const LARGE_BATCH_BYTES: usize = 256 << 10;
const ROUND_ROBIN_CLASS: &str = "org.apache.kafka.clients.producer.RoundRobinPartitioner";
const INT_MAX: i64 = i32::MAX as i64;
/// Larger values are cut to this, which keeps sums of times and of sizes from overflowing.
const LONG_CAP: i64 = 1 << 40;
const ACKS_ALL: i16 = -1;

#[derive(Debug, Clone)]
pub struct ProducerSettings {
    pub(super) acks: i16,
    pub(super) is_idempotent: bool,
    pub(crate) transactional_id: Option<String>,
    pub(super) transaction_timeout_ms: i32,
    pub(super) compression: Compression,
    pub(super) compression_level: Option<i32>,
    pub(super) batch_size: usize,
    /// The limit of batches at first, which is `batch_size` or more. Once a broker has found a batch too
    /// large, the limit falls back to `batch_size`.
    pub(super) first_batch_size: usize,
    pub(super) buffer_memory: usize,
    pub max_request_size: usize,
    pub(super) max_in_flight: usize,
    pub(super) retries: i64,
    pub(super) linger_ms: i64,
    pub(super) max_block_ms: i64,
    pub(super) request_timeout_ms: i32,
    pub(super) delivery_timeout_ms: i64,
    pub(super) retry_backoff_ms: i64,
    pub(super) retry_backoff_max_ms: i64,
    pub(super) reconnect_backoff_ms: i64,
    pub(super) reconnect_backoff_max_ms: i64,
    pub(super) metadata_max_age_ms: i64,
    pub(super) is_round_robin: bool,
    pub(super) ignores_keys: bool,
    pub(super) is_adaptive: bool,
}

impl ProducerSettings {
    pub fn new(properties: &Properties) -> Result<Self, ConfigError> {
        let int = |key, default| within(properties, key, 0..=INT_MAX).map(|it| it.unwrap_or(default));
        let long = |key, default| {
            within(properties, key, 0..=i64::MAX).map(|value| value.unwrap_or(default).min(LONG_CAP))
        };
        let (compression, compression_level) = compression(properties)?;
        let (linger_ms, request_timeout_ms) = (long("linger.ms", 5)?, int("request.timeout.ms", 30_000)?);
        let batch_size = int("batch.size", 16_384)? as usize;
        let max_in_flight = within(properties, "max.in.flight.requests.per.connection", 1..=INT_MAX)?;
        let mut settings = Self {
            acks: acks(properties)?,
            // Decided below, because it depends on other settings.
            is_idempotent: false,
            transactional_id: properties.text("transactional.id").map(str::to_owned),
            transaction_timeout_ms: int("transaction.timeout.ms", 60_000)? as i32,
            compression,
            compression_level,
            batch_size,
            first_batch_size: batch_size,
            buffer_memory: long("buffer.memory", 32 << 20)? as usize,
            max_request_size: int("max.request.size", 1 << 20)? as usize,
            max_in_flight: max_in_flight.map_or(IDEMPOTENT_IN_FLIGHT_MAX, |max| max as usize),
            retries: int("retries", INT_MAX)?,
            linger_ms,
            max_block_ms: long("max.block.ms", 60_000)?,
            request_timeout_ms: request_timeout_ms as i32,
            delivery_timeout_ms: int(
                "delivery.timeout.ms",
                (linger_ms + request_timeout_ms).max(120_000),
            )?,
            retry_backoff_ms: long("retry.backoff.ms", 100)?,
            retry_backoff_max_ms: long("retry.backoff.max.ms", 1000)?,
            reconnect_backoff_ms: long("reconnect.backoff.ms", 50)?,
            reconnect_backoff_max_ms: long("reconnect.backoff.max.ms", 1000)?,
            metadata_max_age_ms: long("metadata.max.age.ms", 300_000)?,
            is_round_robin: is_round_robin(properties)?,
            ignores_keys: properties.boolean("partitioner.ignore.keys")?.unwrap_or(false),
            is_adaptive: properties
                .boolean("partitioner.adaptive.partitioning.enable")?
                .unwrap_or(true),
        };
        // The sum is capped, because `delivery.timeout.ms` cannot be set higher than `INT_MAX`.
        if settings.delivery_timeout_ms < (linger_ms + request_timeout_ms).min(INT_MAX) {
            return Err(ConfigError::rule(
                "delivery.timeout.ms should be equal to or larger than linger.ms + request.timeout.ms",
            ));
        }
        settings.is_idempotent = settings.decide_idempotence(properties.boolean("enable.idempotence")?)?;
        Ok(settings)
    }

    /// Lets the batches of an idempotent producer outgrow `batch.size`. No record is lost by that, since a
    /// batch that is too large for its topic is split. Without the sequences of idempotence, later batches
    /// could overtake the pieces.
    pub fn allow_large_batches(&mut self) {
        if self.is_idempotent {
            self.first_batch_size = LARGE_BATCH_BYTES.min(self.max_request_size).max(self.batch_size);
        }
    }

    /// `enabled` is `enable.idempotence`. If that is not set, `retries=0` or an `acks` other than `all` turns
    /// idempotence off without an error.
    fn decide_idempotence(&self, enabled: Option<bool>) -> Result<bool, ConfigError> {
        let is_demanded = enabled == Some(true);
        let is_allowed = enabled.unwrap_or(true);
        let is_idempotent = is_allowed && self.retries > 0 && self.acks == ACKS_ALL;
        let broken_rule = if is_demanded && self.retries == 0 {
            "Must set retries to non-zero when using the idempotent producer."
        } else if is_demanded && self.acks != ACKS_ALL {
            "Must set acks to all in order to use the idempotent producer."
        } else if is_allowed && self.max_in_flight > IDEMPOTENT_IN_FLIGHT_MAX {
            "The idempotent producer needs a max.in.flight.requests.per.connection of at most 5."
        } else if self.transactional_id.as_deref() == Some("") {
            "The transactional.id must be non-empty."
        } else if self.transactional_id.is_some() && !is_idempotent {
            "Cannot set a transactional.id without also enabling idempotence."
        } else {
            return Ok(is_idempotent);
        };
        Err(ConfigError::rule(broken_rule))
    }
}

fn within(
    properties: &Properties,
    key: &str,
    range: RangeInclusive<i64>,
) -> Result<Option<i64>, ConfigError> {
    match properties.number(key)? {
        Some(value) if !range.contains(&value) => {
            let expected = format!("expected a number from {} to {}", range.start(), range.end());
            Err(ConfigError::invalid(key, value, expected))
        }
        value => Ok(value),
    }
}

fn acks(properties: &Properties) -> Result<i16, ConfigError> {
    match properties.text("acks").unwrap_or("all") {
        "all" | "-1" => Ok(ACKS_ALL),
        "0" => Ok(0),
        "1" => Ok(1),
        other => Err(ConfigError::invalid("acks", other, "expected all, -1, 0 or 1")),
    }
}

fn compression(properties: &Properties) -> Result<(Compression, Option<i32>), ConfigError> {
    let name = properties.text("compression.type").unwrap_or("none");
    let unknown = || {
        ConfigError::invalid(
            "compression.type",
            name,
            "expected none, gzip, snappy, lz4 or zstd",
        )
    };
    let compression = Compression::from_name(name).ok_or_else(unknown)?;
    let level = match compression {
        // For gzip, -1 asks for the default level.
        Compression::Gzip if properties.text("compression.gzip.level") == Some("-1") => None,
        Compression::Gzip => within(properties, "compression.gzip.level", 1..=9)?,
        Compression::Lz4 => within(properties, "compression.lz4.level", 1..=17)?,
        // The negative levels of zstd are its fast ones, and go down to -2^17.
        Compression::Zstd => within(properties, "compression.zstd.level", -131_072..=22)?,
        Compression::None | Compression::Snappy => None,
    };
    Ok((compression, level.map(|level| level as i32)))
}

fn is_round_robin(properties: &Properties) -> Result<bool, ConfigError> {
    let key = "partitioner.class";
    match properties.text(key).unwrap_or_default() {
        "" => Ok(false),
        ROUND_ROBIN_CLASS => Ok(true),
        class => Err(ConfigError::invalid(
            key,
            class,
            "kavka cannot run this Java class",
        )),
    }
}

#[cfg(test)]
impl ProducerSettings {
    pub(super) fn of(words: &str) -> Result<Self, ConfigError> {
        let mut properties = Properties::default();
        for (key, value) in words.split(' ').filter_map(|word| word.split_once('=')) {
            properties.set(key, value);
        }
        Self::new(&properties)
    }
}

#[cfg(test)]
mod settings_test {
    use super::*;

    #[test]
    fn idempotence_gives_way_unless_it_was_asked_for() {
        assert!(ProducerSettings::of("").unwrap().is_idempotent);
        for obstacle in ["acks=1", "acks=0", "retries=0"] {
            assert!(!ProducerSettings::of(obstacle).unwrap().is_idempotent);
            for demand in ["enable.idempotence=true", "transactional.id=a"] {
                assert!(ProducerSettings::of(&format!("{obstacle} {demand}")).is_err());
            }
        }
    }

    #[test]
    fn batches_are_large_only_if_a_split_keeps_the_order() {
        for (words, size) in [
            ("", 256 << 10),
            ("max.request.size=20000", 20_000),
            ("acks=0", 16_384),
            ("acks=1", 16_384),
            ("enable.idempotence=false", 16_384),
        ] {
            let mut settings = ProducerSettings::of(words).unwrap();
            settings.allow_large_batches();
            assert_eq!(settings.first_batch_size, size, "{words}");
        }
    }
}
