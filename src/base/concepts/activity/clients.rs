//! What one node knows of the applications that use it. Pure.
//!
//! Clients choose these names, so they may hold any character. All times are by the node's clock.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientsQuestion {
    /// Counts as one of `topics`. Only the tools of 0.4.0 send it.
    pub topic: Option<String>,
    /// Unless it is empty, it limits the answer to these topics and the applications that have used them.
    pub topics: BTreeSet<String>,
}

impl ClientsQuestion {
    pub fn names_topics(&self) -> bool {
        self.topic.is_some() || !self.topics.is_empty()
    }

    pub fn wants(&self, topic: &str) -> bool {
        !self.names_topics() || self.topic.as_deref() == Some(topic) || self.topics.contains(topic)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeClients {
    pub now_ms: i64,
    pub started_ms: i64,
    /// Each application that was seen after this time is listed. It is `started_ms` until the table is full.
    pub complete_since_ms: i64,
    pub applications: Vec<Application>,
    /// Each existing topic that was used since `started_ms`, also by applications that are no longer listed.
    pub topics: Vec<TopicUse>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct ApplicationId {
    /// Such as `User:alice`.
    pub user: String,
    pub client_id: String,
    /// The IP address.
    pub host: String,
    /// This and its version are empty if the client has not named them.
    pub library: String,
    pub version: String,
    pub listener: String,
    pub uses_tls: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Application {
    pub id: ApplicationId,
    /// True if it has sent the requests of a node, with the right to do so, and has used no topic or group.
    pub is_node: bool,
    /// The connections that are open now.
    pub connections: u32,
    pub first_seen_ms: i64,
    /// Its `last_ms` is when the application was last seen.
    pub requests: Traffic,
    /// This and `groups` have only what the user who asks may describe.
    pub topics: Vec<TopicUse>,
    pub groups: Vec<String>,
}

/// Counts the bytes of record batches as they travel, so after compression. Replication does not count.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicUse {
    pub topic: String,
    pub written: Option<Traffic>,
    /// A consumer that waits for records is a reader too, with a total of 0.
    pub read: Option<Traffic>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unfit: Option<UnfitRecords>,
}

/// The records that have failed the check against their schemas.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct UnfitRecords {
    /// Those that were only counted.
    pub stored: u64,
    pub refused: u64,
    pub last_ms: i64,
    /// That of one of the latest.
    pub reason: String,
}

impl UnfitRecords {
    pub fn add(&mut self, other: &Self) {
        self.stored = self.stored.saturating_add(other.stored);
        self.refused = self.refused.saturating_add(other.refused);
        if other.last_ms >= self.last_ms {
            self.last_ms = other.last_ms;
            self.reason.clone_from(&other.reason);
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Traffic {
    pub total: u64,
    /// The mean of the last 30 to 60 seconds.
    pub per_second: f64,
    pub last_ms: i64,
}

/// What one user keeps opening from one address, at one broker. Only all brokers together can tell a leak.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Growth {
    pub user: String,
    pub host: String,
    /// All its connections that are open now.
    pub open: u32,
    /// By how many `open` has risen.
    pub connections: Streak,
    /// How many of those new connections are silent, and how many of these wrote for a moment before.
    pub unused: u32,
    pub unused_writers: u32,
    /// The connections that wrote for a moment, and were closed.
    pub closed_writers: Streak,
    pub producer_ids: Streak,
}

/// Events that have come until now, without a pause of half a minute.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Streak {
    pub count: u32,
    pub first_ms: i64,
    pub last_ms: i64,
    /// One of the clients that have caused them.
    pub client_id: String,
}

/// The node whose raft client or replica fetcher has this client id. Any client may claim it.
pub fn node_that_replicates_as(client_id: &str) -> Option<i32> {
    let of_fetcher = || Some(client_id.strip_prefix("broker-")?.split_once("-fetcher-")?.0);
    let id = client_id.strip_prefix("raft-client-").or_else(of_fetcher)?;
    id.parse().ok()
}
