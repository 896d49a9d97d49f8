//! Data structures that know nothing of Kafka.

pub mod shared_map;
pub mod stable_sort;
pub mod timeline;
