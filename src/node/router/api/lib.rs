//! The router, its table, and one file for each API.
//!
//! To add an API, write a file with `handle` and `impl ErrorResponse` in one of the folders below, name it in
//! that folder's `mod.rs`, and add a row to `table.rs`. A handler authorizes and validates the request, makes
//! one call to a lower layer and shapes the response. Rules and state live in the lower layers, and this one
//! never touches a socket or a file.
//!
//! | folder | handlers |
//! | --- | --- |
//! | `records/` | produce, fetch, offsets of logs, deletion of records |
//! | `groups/` | members of groups, committed offsets, the search for a coordinator |
//! | `share/` | share groups: their members, their administration and their stored state |
//! | `transactions/` | producer ids, transactions and their markers |
//! | `topics/` | metadata, creation and deletion, leaders, reassignments, log directories |
//! | `configs/` | configs and quotas |
//! | `security/` | logins, ACLs, SCRAM users, delegation tokens |
//! | `cluster/` | versions and features, envelopes, what nodes tell the active controller |
//! | `quorum/` | KRaft |
//! | `clients/` | the metrics that clients push |
//! | `changes/` | no handlers, but what the audit trail gets of each request that is a change |
//!
//! The other modules are the machinery. Each imports only those listed below it, and only `table` imports
//! handlers.
//!
//! ```text
//! in_process, before_login      entries for this node's own broker, and for a client that is not logged in
//! router                        frame -> row of the table -> response
//! table                         every API with its versions, listeners and handler
//! pipeline/                     what happens to every request around its handler
//! row                           the type of a row
//! reply                         what a handler returns
//! context                       what a handler gets: the node's services, the connection, the header
//! request, topics_in_creation   the decoding of a frame; the topics that are being created on first use
//! refused, listener_use         what the node has refused; the listeners at which no client works
//! unsent                        the records that a share fetch has acquired, until its answer is written
//! request_error                 why a connection is closed
//! ```

mod before_login;
mod changes;
pub(crate) mod clients;
pub mod cluster;
pub(crate) mod configs;
mod context;
pub(crate) mod groups;
mod in_process;
mod listener_use;
pub(crate) mod pipeline;
pub(crate) mod quorum;
pub(crate) mod records;
mod refused;
mod reply;
mod request;
mod request_error;
mod router;
mod row;
pub(crate) mod security;
pub(crate) mod share;
pub mod table;
pub mod topics;
mod topics_in_creation;
pub(crate) mod transactions;
mod unsent;

pub use context::{Broker, ConnectionContext, LastContext, ListenerScope, Rehearse, RequestContext};
pub use in_process::InProcessController;
pub use refused::Refusals;
pub(crate) use reply::ErrorResponse;
pub use reply::{Answer, BoxFuture, Reply, ResponseFrame, ResponseHead, ResponsePart};
pub use request::{RequestHead, decode};
pub use request_error::{EncodeError, RequestError};
pub use router::{Router, check_frame};
pub use unsent::UnsentDeliveries;

#[cfg(test)]
mod test_support;
