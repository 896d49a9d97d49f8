//! Every RPC type of Kafka 4.4. Each comes from the kafka-protocol crate or is generated here, never both.
//!
//! In that crate a nullable string defaults to `Some("")`, so set `None` where Kafka sends null.

pub use kafka_protocol::messages::{
    BrokerId, GroupId, ProducerId, RequestHeader, ResponseHeader, TopicName, TransactionalId,
};

use crate::wire::rpc;
use kafka_protocol::protocol::{HeaderVersion, Request};

include!(concat!(env!("OUT_DIR"), "/messages.rs"));
