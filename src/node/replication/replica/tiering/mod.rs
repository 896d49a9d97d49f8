//! Tiered storage at work on one broker. The decisions and the formats are in `remote/`.
//!
//! The *store* is remote storage, and a *copy* is one upload of a segment to it, with its objects. A *round*
//! is one look at a tiered partition, which starts the work with the store that is due.
//!
//! ```text
//! catalogs         what this broker has read of `__remote_log_metadata`
//! topic            creates, reads and writes that topic
//! rounds           looks at each tiered partition from time to time, and starts its jobs
//!   copying        a leader's copies
//!   deleting       deletes segments, also those of topics that are gone
//!   switching_off  a leader takes its partition out of tiered storage
//!   restoring      a replica gets back the records that must not stay in the store alone
//!   leading        a leader whose log may end below the store's records begins after them
//! slots            how many jobs of a kind work at a time
//! reading          Fetch below the local log start, and the offsets and times of remote records
//! damage           the store stands in for the damaged ranges of local segments
//! joining          a follower that has to begin where remote storage ends
//! asking           the questions to other replicas
//! metrics          Kafka's meters and gauges
//! troubles         what the broker reports of a store that fails, lags or has lost objects
//! ```
//!
//! Invariants:
//! - A copy is written as finished only when its objects are durable. A replica deletes a local segment only
//!   when it has read that record back from the topic.
//! - Until the catalog has been read to its end, nothing is copied, expired or deleted.
//! - After its log has become tiered, a replica reads the catalog to its end again before it lets a copy
//!   take the place of a local segment. `switching_off` relies on that.
//! - No fault of the store or the catalog is reported as OFFSET_OUT_OF_RANGE, which makes consumers skip.

mod asking;
mod catalogs;
mod copying;
mod damage;
mod deleting;
mod joining;
mod leading;
mod metrics;
mod reading;
mod restoring;
mod rounds;
mod slots;
mod switching_off;
mod topic;
mod troubles;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use uuid::Uuid;

use super::broker_producer::BrokerProducer;
use super::throttle::{ReplicationThrottle, TIERING_CREDIT_MS};
use super::{ClusterLinks, PartitionKey, ProducerIdAllocator, ReplicaError, ReplicaManager};
use kavka_buckets::StoreError;
use kavka_client::ClientError;
use kavka_config::CurrentConfig;
use kavka_config::tiering::TierPolicy;
use kavka_io::backoff::Backoff;
use kavka_io::clock::{Clock, MonotonicMs};
use kavka_log::LogError;
use kavka_metadata::MetadataCache;
use kavka_protocol::ApiError;
use kavka_protocol::internal_topics::{REMOTE_LOG_METADATA_TOPIC, is_internal};
use kavka_remote::store::SegmentStore;
use kavka_telemetry::{log_limiter::LogLimiter, warn};

pub(crate) use reading::RemoteFetch;

const TASK_INTERVAL: &str = "remote.log.manager.task.interval.ms";
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(100);
const NO_CATALOG: TierError = TierError::NotYet("__remote_log_metadata has not been read to its end");
/// Allows 10 warnings a minute, because a store that is down fails the job of each partition.
static WARNINGS: LogLimiter = LogLimiter::new(10, 60_000);

#[derive(Debug, thiserror::Error)]
enum TierError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("__remote_log_metadata: {0}")]
    Metadata(#[from] ApiError),
    #[error(transparent)]
    Replica(#[from] ReplicaError),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("broker {0} has answered: {1}")]
    Answer(i32, ApiError),
    #[error("broker {0}, which has a replica, is not running")]
    Absent(i32),
    #[error("__remote_log_metadata names no segment with this offset")]
    NoSegment,
    #[error("{0}")]
    NotYet(&'static str),
}

impl TierError {
    fn is_lost_object(&self) -> bool {
        matches!(self, Self::Store(error) if error.is_loss()) || matches!(self, Self::NoSegment)
    }
}

impl From<LogError> for TierError {
    fn from(error: LogError) -> Self {
        Self::Replica(error.into())
    }
}

pub struct TieringParts {
    pub node_id: i32,
    pub config: Arc<CurrentConfig>,
    pub metadata: MetadataCache,
    pub clock: Arc<dyn Clock>,
    pub store: SegmentStore,
    pub producer: BrokerProducer,
    /// `deleting` allocates a block of producer ids only to wait until this broker's metadata shows it, which
    /// proves that the metadata is up to date.
    pub producer_ids: Arc<dyn ProducerIdAllocator>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum JobKind {
    Copy,
    Delete,
    /// A follower (`joining`) or a new leader (`leading`) finds where its log begins.
    Join,
    /// Records come back to the disk (`restoring`), or the copy of a damaged range is tried (`damage`).
    Restore,
}

pub(crate) struct Tiering {
    parts: TieringParts,
    began_ms: MonotonicMs,
    catalogs: catalogs::Catalogs,
    /// Each partition has at most one job of a kind.
    jobs: Mutex<BTreeSet<(PartitionKey, JobKind)>>,
    /// The jobs of a kind that may work at a time, in the order of `JobKind`.
    slots: [slots::Slots; 4],
    copy_quota: Mutex<ReplicationThrottle>,
    fetch_quota: Mutex<ReplicationThrottle>,
    /// The followers whose leader has said that their next records are in remote storage.
    behind: Mutex<BTreeSet<PartitionKey>>,
    /// A role, a config or the state of the catalog has changed, or a follower is behind.
    has_news: Notify,
    abort_searches: Mutex<reading::AbortSearches>,
    meters: metrics::TierMeters,
    troubles: troubles::TierTroubles,
}

/// The right to do one kind of work for a partition. It is listed in `Tiering::jobs` until it is dropped.
struct Job {
    tiering: Arc<Tiering>,
    key: PartitionKey,
    kind: JobKind,
}

impl Drop for Job {
    fn drop(&mut self) {
        self.tiering.jobs.lock().remove(&(self.key, self.kind));
    }
}

impl Job {
    /// Only a few jobs of each kind work at a time. This waits for one of their slots.
    async fn take_slot(&self) -> Option<tokio::sync::SemaphorePermit<'_>> {
        self.tiering.slots[self.kind as usize].take().await
    }
}

impl ReplicaManager {
    /// Must come before the first metadata is published, because the logs need their tier policies when they
    /// are loaded.
    pub fn enable_tiering(&self, parts: TieringParts) {
        let (config, metadata) = (parts.config.clone(), parts.metadata.clone());
        self.log_manager().set_tier_policies(Box::new(move |topic| {
            // An internal topic is never tiered, because its readers begin at the first offset. Nor is the
            // catalog's topic, which is needed to read anything remote.
            if is_internal(topic) || topic == REMOTE_LOG_METADATA_TOPIC {
                return None;
            }
            TierPolicy::of(&config.load(), &metadata.load().configs.topic_overrides(topic))
        }));
        self.context.tiering.get_or_init(|| Arc::new(Tiering::new(parts)));
    }

    pub fn has_tiering(&self) -> bool {
        self.context.tiering.get().is_some()
    }

    /// True if this broker is to lead a log that may have lost its end, and has yet to ask whether the store
    /// has later records.
    pub fn has_logs_to_compare_with_store(&self) -> bool {
        self.has_tiering()
            && self
                .online_partitions()
                .iter()
                .any(|partition| partition.has_yet_to_ask_store())
    }

    /// Never returns, so that it can run beside the other work of replication.
    pub(super) async fn run_tiering(self: &Arc<Self>, links: &Arc<ClusterLinks>) {
        match self.context.tiering.get() {
            Some(tiering) => {
                tokio::join!(biased; topic::follow(tiering, links), rounds::run(tiering, self, links));
            }
            None => std::future::pending().await,
        }
    }
}

impl Tiering {
    fn new(parts: TieringParts) -> Self {
        let config = parts.config.load();
        let number = |key: String| config.get::<i32>(&key).unwrap_or(1).max(1);
        let quota = |name| {
            let window = |part| i64::from(number(format!("remote.log.manager.{name}.quota.window.{part}")));
            let window_ms = (window("num") * window("size.seconds")).saturating_mul(1000);
            Mutex::new(ReplicationThrottle::new(window_ms, TIERING_CREDIT_MS))
        };
        Self {
            began_ms: parts.clock.monotonic_ms(),
            catalogs: catalogs::Catalogs::default(),
            jobs: Mutex::default(),
            slots: Default::default(),
            copy_quota: quota("copy"),
            fetch_quota: quota("fetch"),
            behind: Mutex::default(),
            has_news: Notify::new(),
            abort_searches: Mutex::default(),
            meters: metrics::TierMeters::default(),
            troubles: troubles::TierTroubles::default(),
            parts,
        }
    }

    pub(crate) fn on_roles_or_configs_changed(&self) {
        self.has_news.notify_one();
    }

    /// The follower has to begin at the end of a remote segment. Its fetcher asks again after a pause.
    pub(crate) fn on_follower_behind(&self, key: PartitionKey) {
        self.behind.lock().insert(key);
        self.has_news.notify_one();
    }

    /// Returns `None` if the partition has a job of this kind already.
    fn begin_job(self: &Arc<Self>, key: PartitionKey, kind: JobKind) -> Option<Job> {
        let is_new = self.jobs.lock().insert((key, kind));
        is_new.then(|| Job {
            tiering: self.clone(),
            key,
            kind,
        })
    }

    /// The present value of a setting that is a `LONG`.
    fn setting(&self, key: &str) -> i64 {
        self.parts.config.load().get(key).unwrap_or(i64::MAX)
    }

    /// A setting in milliseconds. The upper bound keeps sums with the present time from overflowing.
    fn duration_setting(&self, key: &str) -> Duration {
        Duration::from_millis(self.setting(key).clamp(1, 1 << 40).unsigned_abs())
    }

    fn interval(&self) -> Duration {
        self.duration_setting(TASK_INTERVAL)
    }

    fn request_timeout(&self) -> Duration {
        Duration::from_millis(self.parts.config.load().request_timeout_ms.unsigned_abs().into())
    }

    /// Repeats `attempt` until it succeeds, with pauses that grow up to the interval of the rounds.
    async fn retry_until_done<T, F>(&self, what: &str, attempt: impl Fn() -> F) -> T
    where
        F: Future<Output = Result<T, TierError>>,
    {
        let mut backoff = Backoff::new(
            RETRY_PAUSE_MIN.as_millis() as i64,
            self.interval().as_millis() as i64,
        );
        loop {
            match attempt().await {
                Ok(result) => return result,
                Err(error) => warn_of_failure(what, &error),
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }
}

/// Kafka's tools take an id whose base64 text begins with a dash for a flag. A dash stands for the bits
/// 111110, so the upper bound keeps the top bit clear. The lower bound avoids the small ids that Kafka
/// reserves.
fn new_segment_id() -> Uuid {
    Uuid::from_u128(fastrand::u128(1 << 64..1 << 127))
}

fn warn_of_failure(what: &str, error: &TierError) {
    if WARNINGS.admits_now() {
        warn!("tiered storage cannot {what}, and will try again: {error}");
    }
}
