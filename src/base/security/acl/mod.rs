//! Access control lists and the decisions that follow from them (Kafka's `StandardAuthorizer`).
//!
//! ```text
//! authorizer    super users, and the default for resources without ACLs
//! index         finds the ACLs that apply to a client and a resource; each metadata image has one
//! prefix_tree   the map that the index is made of
//! relay         whether a client's permissions depend on its address
//! filter_set    matches many filters in one pass over the ACLs
//! mistakes      the parts of an ACL that can never match
//! entry, host   one ACL, its parts, and the filters of DescribeAcls and DeleteAcls
//! ```
//!
//! `api/pipeline/authorization.rs` puts the questions of the handlers.

mod authorizer;
mod entry;
mod filter_set;
mod host;
mod index;
mod mistakes;
mod prefix_tree;
pub mod relay;

pub use authorizer::{Authorizer, Denial, Requester};
pub use entry::{AccessControlEntry, AclFilter, AclOperation, CLUSTER_NAME, ResourceType, codes};
pub use host::AddressRange;
pub use index::{AclIndex, ClientIdentity};
