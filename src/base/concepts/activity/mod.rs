//! The questions of `kavka clients` and `kavka changes`, and their answers.
//!
//! Both travel as JSON in a tagged field of DescribeCluster, which Apache Kafka ignores. Each node knows only
//! what it has seen itself, so a tool asks all of them. A broker passes a question on to a controller.
//!
//! An *application* is all connections with the same user, client id, host, library and listener.

pub mod changes;
pub mod clients;

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use changes::{ChangesQuestion, NodeChanges};
use clients::{ClientsQuestion, NodeClients};
use kavka_protocol::private_tags::ACTIVITY_TAG;

type TaggedFields = BTreeMap<i32, Bytes>;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ActivityRequest {
    /// The broker that gets the request, or a voter of the quorum.
    pub node_id: i32,
    pub question: ActivityQuestion,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ActivityQuestion {
    Clients(ClientsQuestion),
    Changes(ChangesQuestion),
    /// Asks only for the bytes that all clients have written and read since the start.
    Totals,
    /// Closes all connections of a principal, such as `User:alice`, except the one that asks.
    Close {
        user: String,
    },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ActivityAnswer {
    Clients(NodeClients),
    Changes(NodeChanges),
    Totals { bytes_in: f64, bytes_out: f64 },
    Closed { connections: usize },
}

impl ActivityRequest {
    pub fn to_fields(&self) -> TaggedFields {
        fields_of(self)
    }

    pub fn in_request(request: &TaggedFields) -> Option<serde_json::Result<Self>> {
        Some(serde_json::from_slice(request.get(&ACTIVITY_TAG)?))
    }
}

impl ActivityAnswer {
    pub fn to_fields(&self) -> TaggedFields {
        fields_of(self)
    }

    /// Returns `None` if the response has an error, or if the node does not know the question.
    pub fn in_response(response: &TaggedFields) -> Option<serde_json::Result<Self>> {
        Some(serde_json::from_slice(response.get(&ACTIVITY_TAG)?))
    }
}

fn fields_of(value: &impl Serialize) -> TaggedFields {
    // Serializing would fail only for a map whose keys are not strings, and these types have none.
    [(ACTIVITY_TAG, serde_json::to_vec(value).unwrap_or_default().into())].into()
}
