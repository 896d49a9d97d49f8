//! Reads records: alone, as a member of a consumer group, or as a member of a share group.
//!
//! ```text
//! reader       the consumer: runs the parts below side by side, and keeps metadata and positions current
//! fetcher      one fetch in flight for each leader
//! group/       members of the classic protocol and of the consumer protocol; commits
//! share/       the share consumer
//! bounds       where the last records of a partition begin, and where its log ends
//! plan         the topics to read, and where their partitions begin and end
//! progress     for each partition, what is fetched next and what has been consumed
//! records      the records of one partition in a response
//! slice        one fetch of one partition, for a reader that bounds its own work
//! settings     a consumer's properties
//! watched      state for whose changes the parts wait
//! ```
//!
//! All parts run on the caller's thread, within [`RecordSource::drive`]. The caller must therefore leave
//! whatever can block, such as a write to stdout, to another thread, or the heartbeats stop.
//!
//! The application reads records, and *confirms* them once they have reached their destination, such as
//! stdout. Only confirmed records are committed or acknowledged. A partition's *end* is the offset at which
//! reading stops, if the `Plan` has one.

mod bounds;
mod fetcher;
mod group;
mod plan;
mod progress;
mod reader;
mod records;
mod settings;
mod share;
mod slice;
mod watched;

pub use plan::{Plan, Start, Subscription};
pub use reader::Consumer;
pub use records::{ConsumerRecord, TransactionDoubt, Verdict};
pub use settings::{ConsumerSettings, OffsetReset};
pub use share::{Acknowledgement, ShareConsumer};
pub use slice::{Slice, SliceReading, SliceRequest};

use super::{ClusterError, ClusterResult};
use kavka_protocol::ErrorCode;

/// A record is committed or acknowledged only after the caller has seen it in `read` and then called
/// `confirm`.
#[allow(async_fn_in_trait)] // No caller sends these futures to another thread.
pub trait RecordSource {
    /// Talks to the cluster until [`Self::stop`], and then leaves it. The error is that of the last commit.
    async fn run(&self) -> ClusterResult<()>;

    fn stop(&self);

    /// Waits until there is something to read. False means that all partitions are read to the end offsets
    /// that the caller has set in its `Plan`.
    async fn ready(&self) -> ClusterResult<bool>;

    /// Shows the fetched records to `visit` until it returns `Verdict::Leave`. That record stays unread, and
    /// is the first of the next call.
    fn read(&self, visit: impl FnMut(&ConsumerRecord<'_>) -> Verdict);

    /// Says that all records that were read have reached their destination.
    fn confirm(&self);

    /// Runs the consumer for as long as `work` takes.
    async fn drive<T>(&self, work: impl Future<Output = T>) -> (T, ClusterResult<()>) {
        let work = async {
            let result = work.await;
            self.stop();
            result
        };
        tokio::join!(work, self.run())
    }
}

/// A consumer outlasts any outage, so it gives up only on errors that time does not heal.
fn is_transient(error: &ClusterError) -> bool {
    error.is_misrouted() || error.code().is_retriable() || error.code() == ErrorCode::ReplicaNotAvailable
}

/// Turns a transient error into `None`.
fn unless_transient<T>(result: ClusterResult<T>) -> ClusterResult<Option<T>> {
    match result {
        Err(error) if is_transient(&error) => Ok(None),
        result => result.map(Some),
    }
}

/// Names the topic, which the error of a response does not.
fn about_topic(error: ClusterError, topic: &str) -> ClusterError {
    let message = match error.code() {
        ErrorCode::TopicAuthorizationFailed => format!("Not authorized to access topics: [{topic}]"),
        ErrorCode::InvalidTopicException => format!("Invalid topics: [{topic}]"),
        ErrorCode::UnknownTopicOrPartition => format!("The topic {topic} does not exist."),
        _ => return error,
    };
    ClusterError::api(error.code(), message)
}

fn about_group(error: ClusterError, group: &str) -> ClusterError {
    match error.code() {
        code @ ErrorCode::GroupAuthorizationFailed => {
            ClusterError::api(code, format!("Not authorized to access group: {group}"))
        }
        _ => error,
    }
}
