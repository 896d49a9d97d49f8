//! What a node remembers of its clients: who uses it, and who has changed what.
//!
//! ```text
//! clients/      the table of applications, for `kavka clients`
//! trail/        the audit trail: log lines, a file of OCSF events, and the recent ones for `kavka changes`
//! bounds        how long a name may be, and what is forgotten first
//! node_view     what the console and the schema registry may read from their node, or add to its trail
//! healing_link  the orders for self-healing, and its report
//! schema_link/  the schemas by which a broker checks records, and its questions for the registry
//! ```
//!
//! Clients choose most of what is kept here, so all of it is bounded. Nothing here knows requests.

pub mod bounds;
pub mod clients;
pub mod healing_link;
pub mod node_view;
pub mod schema_link;
pub mod trail;
