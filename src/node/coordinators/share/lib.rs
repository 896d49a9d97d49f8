//! The partition leaders' side of share groups (KIP-932): which member holds which record, and for how long.
//!
//! A *window* holds the states of the records that one group has in flight in one partition. Its *keeper* is
//! the task that loads it from a share coordinator, expires its locks and writes its changes back. The
//! group's members live at the group coordinator, so this layer knows no member list: whoever has a session
//! may fetch. A session's *holder* stands for its member in the locks on records.
//!
//! A record is *given up* if the group is done with it although no member has accepted it. A *dead letter*
//! tells of such a record in a topic that the group has chosen.
//!
//! | file | job |
//! | --- | --- |
//! | `service` | the table of sessions and share partitions, and acknowledgements |
//! | `sessions` | epochs, the partitions of each session, and the bound on sessions |
//! | `fetch` | a fetch over several partitions, and its wait |
//! | `share_partition` | one window behind its lock, with the fetches that wait for it |
//! | `window/` | the rules for each record |
//! | `delivery`, `log_reader` | acquire by the headers of batches, and choose the bytes to send |
//! | `keeper` | the task that loads a window, writes its changes and lets its locks expire |
//! | `rewind` | takes the stored state back if the log has lost records |
//! | `give_up_log` | names the records that are given up in the broker's log |
//! | `dead_letters` | writes a letter for each record that is given up (KIP-1191) |
//! | `troubles` | reports the groups that give up records, or whose dead letters wait |
//! | `in_flight` | lists a group's records in flight, for the console |
//! | `settings`, `metrics` | the configs of a group, and the numbers under Kafka's names |

mod dead_letters;
mod delivery;
mod fetch;
mod give_up_log;
mod in_flight;
mod keeper;
mod log_reader;
mod metrics;
mod rewind;
mod service;
mod sessions;
mod settings;
mod share_partition;
mod troubles;
mod window;

pub use delivery::{Delivery, RecordsPart};
pub use fetch::FetchLimits;
pub use service::{SharePartitionParts, SharePartitionService};
pub use sessions::{FINAL_EPOCH, INITIAL_EPOCH, Session};
pub use settings::GroupSettings;
pub use share_partition::Confirmation;
pub use window::Acknowledgement;
