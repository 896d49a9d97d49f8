//! Reads a consumer's properties, with the names and defaults of Kafka's Java client. Pure.

use std::time::Duration;

use crate::Properties;
use crate::admin::offsets::IsolationLevel;
use kavka_config::ConfigError;
use kavka_config::value::duration_seconds;

const RANGE_ASSIGNOR: &str = "org.apache.kafka.clients.consumer.RangeAssignor";

/// Where a partition begins that has no valid position.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum OffsetReset {
    Earliest,
    Latest,
    ByDuration { milliseconds: i64 },
    None,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum GroupProtocol {
    Classic,
    Consumer,
}

#[derive(Debug, Clone)]
pub struct ConsumerSettings {
    pub(super) group: Option<GroupSettings>,
    pub(super) offset_reset: OffsetReset,
    pub(super) isolation_level: IsolationLevel,
    /// True if the records of aborted and of open transactions are shown with their `TransactionDoubt`.
    pub(super) marks_doubts: bool,
    pub(super) checks_crcs: bool,
    pub(super) creates_topics: bool,
    pub(super) excludes_internal_topics: bool,
    pub(super) metadata_max_age: Duration,
    pub(super) rack: Option<String>,
    pub(super) fetch_min_bytes: i32,
    pub(super) fetch_max_bytes: i32,
    pub(super) fetch_max_wait_ms: i32,
    pub(super) partition_max_bytes: i32,
    pub max_poll_records: i32,
    /// True for `share.acquire.mode=record_limit`, and `None` if the property is not set.
    pub(super) limits_acquired_records: Option<bool>,
}

#[derive(Debug, Clone)]
pub(super) struct GroupSettings {
    pub(super) id: String,
    pub(super) instance_id: Option<String>,
    pub(super) protocol: GroupProtocol,
    pub(super) remote_assignor: Option<String>,
    /// `None` if nothing is committed.
    pub(super) commit_interval: Option<Duration>,
    pub(super) session_timeout_ms: i32,
    pub(super) heartbeat_interval: Duration,
    /// `max.poll.interval.ms`
    pub(super) rebalance_timeout_ms: i32,
}

impl ConsumerSettings {
    pub fn new(properties: &Properties) -> Result<Self, ConfigError> {
        if let Some(classes) = properties
            .text("interceptor.classes")
            .filter(|classes| !classes.is_empty())
        {
            let reason = "kavka cannot load Java classes";
            return Err(ConfigError::invalid("interceptor.classes", classes, reason));
        }
        let is_on = |key| properties.boolean(key).map(|value| value.unwrap_or(true));
        let levels = [
            ("read_uncommitted", IsolationLevel::ReadUncommitted),
            ("read_committed", IsolationLevel::ReadCommitted),
        ];
        let modes = [("batch_optimized", false), ("record_limit", true)];
        Ok(Self {
            group: GroupSettings::new(properties)?,
            offset_reset: OffsetReset::new(properties.text("auto.offset.reset").unwrap_or("latest"))?,
            isolation_level: choice(properties, "isolation.level", levels)?
                .unwrap_or(IsolationLevel::ReadUncommitted),
            marks_doubts: false,
            checks_crcs: is_on("check.crcs")?,
            creates_topics: is_on("allow.auto.create.topics")?,
            excludes_internal_topics: is_on("exclude.internal.topics")?,
            metadata_max_age: properties.milliseconds("metadata.max.age.ms", 300_000)?,
            rack: owned_text(properties, "client.rack"),
            fetch_min_bytes: non_negative(properties, "fetch.min.bytes", 1)?,
            fetch_max_bytes: non_negative(properties, "fetch.max.bytes", 50 << 20)?,
            fetch_max_wait_ms: non_negative(properties, "fetch.max.wait.ms", 500)?,
            partition_max_bytes: non_negative(properties, "max.partition.fetch.bytes", 1 << 20)?,
            max_poll_records: positive(properties, "max.poll.records", 500)?,
            limits_acquired_records: choice(properties, "share.acquire.mode", modes)?,
        })
    }

    /// Marks each record that `read_committed` would not show. Ended transactions are then fetched twice.
    pub fn mark_doubts(&mut self) {
        self.marks_doubts = self.isolation_level == IsolationLevel::ReadUncommitted;
    }

    /// Fails for the properties that Java's share consumer refuses, because the group decides these things.
    pub fn for_share_group(properties: &Properties) -> Result<Self, ConfigError> {
        let foreign = [
            "auto.offset.reset",
            "enable.auto.commit",
            "group.instance.id",
            "isolation.level",
            "partition.assignment.strategy",
            "session.timeout.ms",
            "heartbeat.interval.ms",
            "group.protocol",
            "group.remote.assignor",
        ];
        refuse(properties, &foreign, "when using a share group")?;
        Self::new(properties)
    }
}

impl GroupSettings {
    /// The properties are checked even if they name no group.
    fn new(properties: &Properties) -> Result<Option<Self>, ConfigError> {
        let protocol = match properties.text("group.protocol").unwrap_or("classic") {
            name if name.eq_ignore_ascii_case("classic") => GroupProtocol::Classic,
            name if name.eq_ignore_ascii_case("consumer") => GroupProtocol::Consumer,
            name => {
                return Err(ConfigError::invalid(
                    "group.protocol",
                    name,
                    "expected classic or consumer",
                ));
            }
        };
        let strategy = "partition.assignment.strategy";
        match protocol {
            GroupProtocol::Classic => {
                refuse(
                    properties,
                    &["group.remote.assignor"],
                    "when group.protocol=classic",
                )?;
            }
            GroupProtocol::Consumer => {
                let foreign = [strategy, "heartbeat.interval.ms", "session.timeout.ms"];
                refuse(properties, &foreign, "when group.protocol=consumer")?;
            }
        }
        let commit_interval = properties.milliseconds("auto.commit.interval.ms", 5000)?;
        let commits = properties.boolean("enable.auto.commit")?.unwrap_or(true);
        let session_timeout_ms = positive(properties, "session.timeout.ms", 45_000)?;
        let heartbeat_ms = positive(properties, "heartbeat.interval.ms", 3000)?;
        let rebalance_timeout_ms = positive(properties, "max.poll.interval.ms", 300_000)?;
        if heartbeat_ms >= session_timeout_ms {
            return Err(ConfigError::rule(
                "heartbeat.interval.ms must be lower than session.timeout.ms",
            ));
        }
        let id = match properties.text("group.id") {
            None => return Ok(None),
            Some("") => return Err(ConfigError::rule("The group id must not be empty.")),
            Some(id) => id.to_owned(),
        };
        let assignors = properties.text(strategy).unwrap_or(RANGE_ASSIGNOR);
        if !assignors.split(',').any(|class| class.trim() == RANGE_ASSIGNOR) {
            let reason = format!("only {RANGE_ASSIGNOR} is built in");
            return Err(ConfigError::invalid(strategy, assignors, reason));
        }
        Ok(Some(Self {
            id,
            instance_id: owned_text(properties, "group.instance.id"),
            protocol,
            remote_assignor: owned_text(properties, "group.remote.assignor"),
            commit_interval: commits.then_some(commit_interval),
            session_timeout_ms,
            heartbeat_interval: milliseconds(heartbeat_ms),
            rebalance_timeout_ms,
        }))
    }
}

impl OffsetReset {
    fn new(text: &str) -> Result<Self, ConfigError> {
        if let Some(seconds) = text.strip_prefix("by_duration:").and_then(duration_seconds)
            && seconds >= 0.0
        {
            let milliseconds = (seconds * 1000.0) as i64;
            return Ok(Self::ByDuration { milliseconds });
        }
        match text {
            "earliest" => Ok(Self::Earliest),
            "latest" => Ok(Self::Latest),
            "none" => Ok(Self::None),
            _ => {
                let expected = "expected earliest, latest, none or by_duration:PnDTnHnMnS";
                Err(ConfigError::invalid("auto.offset.reset", text, expected))
            }
        }
    }
}

/// A negative number counts as zero.
pub(super) fn milliseconds(count: i32) -> Duration {
    Duration::from_millis(count.try_into().unwrap_or(0))
}

fn owned_text(properties: &Properties, key: &str) -> Option<String> {
    properties
        .text(key)
        .filter(|text| !text.is_empty())
        .map(str::to_owned)
}

fn non_negative(properties: &Properties, key: &str, default: i32) -> Result<i32, ConfigError> {
    at_least(properties, key, 0, default)
}

fn positive(properties: &Properties, key: &str, default: i32) -> Result<i32, ConfigError> {
    at_least(properties, key, 1, default)
}

fn at_least(properties: &Properties, key: &str, min: i32, default: i32) -> Result<i32, ConfigError> {
    match properties.number(key)?.unwrap_or(default) {
        value if value < min => Err(ConfigError::invalid(
            key,
            value,
            format!("Value must be at least {min}"),
        )),
        value => Ok(value),
    }
}

fn choice<T: Copy>(
    properties: &Properties,
    key: &str,
    choices: [(&str, T); 2],
) -> Result<Option<T>, ConfigError> {
    let Some(text) = properties.text(key) else {
        return Ok(None);
    };
    if let Some((_, value)) = choices.iter().find(|(name, _)| *name == text) {
        return Ok(Some(*value));
    }
    let [(first, _), (second, _)] = choices;
    Err(ConfigError::invalid(
        key,
        text,
        format!("expected {first} or {second}"),
    ))
}

/// Fails if one of `keys` has a value. `when` ends the message.
fn refuse(properties: &Properties, keys: &[&str], when: &str) -> Result<(), ConfigError> {
    match keys.iter().find(|key| owned_text(properties, key).is_some()) {
        Some(key) => Err(ConfigError::rule(format!("{key} cannot be set {when}"))),
        None => Ok(()),
    }
}
