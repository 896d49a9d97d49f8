//! Every RPC type of Kafka 4.4, from the kafka-protocol crate. Tests compare them with `schemas/rpc.schema`.
//!
//! A nullable string defaults to `Some("")` unless its default in the schema is null, so set `None` where
//! Kafka sends null.

pub use kafka_protocol::messages::{
    BrokerId, GroupId, ProducerId, RequestHeader, ResponseHeader, TopicName, TransactionalId,
};

include!(concat!(env!("OUT_DIR"), "/messages.rs"));
