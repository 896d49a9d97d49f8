//! The schema registry: Confluent's REST API on the topic `_schemas`. It is a client of the cluster, so it
//! also works while Apache Kafka leads that topic, and beside the instances of a former registry.
//!
//! ```text
//! in_node, alone   the two ways to start it: the settings of a node, or Confluent's properties
//! port, gate       HTTP with its bounds; logins, and what the ACLs allow
//! service          the way of a request: answer it, forward it, or write it
//! auditing         puts changes into the audit trail
//! cluster/         follows the topic, appends to it, and takes part in the election
//! api/             what a request means, given the state (pure)
//! state, records   the subjects in memory, and the JSON of the topic (pure)
//! index            finds versions by their schemas, GUIDs and references (pure)
//! client, remote   the typed calls of the tool and the console, and HTTP to another registry
//! copying          the further calls that a mirror makes
//! envelope         takes a schema out of the JSON of a request or an answer (pure)
//! look_up          fetches the schema that a record names
//! checking/        serves the schemas by which the broker of the same node checks records
//! for_console      lets the console of the same node in, on the conditions of the port
//! ```
//!
//! No id may ever name two schemas. The election alone cannot ensure that, because a paused writer does not
//! know that it has lost it. `cluster/writer.rs` has the broker refuse every write that rests on an old
//! state.
//!
//! A *context* is a namespace of subjects, with ids of its own. A *scope* is what has a config and a mode: a
//! subject, or a whole context. A *live version* is not deleted, softly or for good. The instances elect one
//! *writer* in a consumer group, and a *term* is the time between two elections. A *marker* is the record
//! with which kavka ends each of its batches. A *former registry* is another implementation, such as
//! Confluent's, that shares the group and the topic.

pub mod alone;
mod api;
mod auditing;
mod checking;
pub mod client;
mod cluster;
pub mod copying;
mod envelope;
mod error;
mod for_console;
mod gate;
mod in_node;
mod index;
mod json;
mod look_up;
mod port;
mod records;
pub(crate) mod remote;
mod service;
mod state;
mod subject;

pub use api::{ApiRequest, ApiResponse, Level};
pub use checking::SchemaFetcher;
pub use for_console::{ConsoleGuest, NoAdmission, OwnRegistry};
pub use in_node::NodeRegistry;
pub use look_up::{FoundSchema, SchemaChoice};
// The simulation runs instances without their ports.
#[cfg(any(test, feature = "testing"))]
pub use {
    api::Permissions,
    checking::serve_from_topic,
    cluster::Identity,
    service::{ForwardFailure, Forwarder, Registry, RegistrySettings},
};

const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";
/// An instance sets this header on a request that it passes on to the writer.
const FORWARDED_HEADER: &str = "X-Forward";
