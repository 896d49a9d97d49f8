//! A producer for one topic, which behaves as Kafka's Java producer does.
//!
//! ```text
//! sender          takes records, and feeds the queues with time, metadata and responses
//! dispatch        gathers batches into requests, and hands the responses to the queues
//! transactions    producer ids, and the requests to the transaction coordinator
//! link            the connection to one broker, with several requests in flight
//! queue           one partition's batches: sequences, retries, and what a response means (pure)
//! partitioner     chooses a record's partition (pure)
//! batch           records, and the batch that they form (pure)
//! single          one record in one request, for a caller that wants its offset
//! settings        the properties (pure)
//! ```

mod batch;
mod dispatch;
mod link;
mod partitioner;
mod queue;
mod sender;
mod settings;
mod single;
mod transactions;

pub use batch::{Headers, NewRecord};
pub use sender::Producer;
pub use settings::ProducerSettings;
