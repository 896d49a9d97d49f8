//! Data structures that know nothing of Kafka.

pub mod shared_map;
pub mod timeline;
