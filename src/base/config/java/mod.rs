//! What Apache Kafka takes from its JVM: options, properties, patterns and the order of a hash map.

pub(super) mod account;
pub mod java_order;
pub mod java_pattern;
pub mod java_security;
pub mod jvm_options;
pub mod jvm_proxy;
pub(super) mod jvm_words;
