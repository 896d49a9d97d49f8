//! Records what Kafka clients saw, and checks it against what Kafka promises.
//!
//! ```text
//! live/      runs real clients (librdkafka) against nodes under faults
//! history    the recorded operations, and their file format
//! checker/   finds the anomalies in a history; it is pure
//! ```

pub mod checker;
pub mod history;
#[cfg(feature = "live")]
pub mod live;
