//! The files that a node keeps beside those of Apache Kafka. Add none unless another goes. Pure.
//!
//! Apache Kafka removes the files that are named like its temporary ones, and ignores the others. `MAX`
//! stands for the offset 09223372036854775807.
//!
//! | file | synced | survives Kafka | damage shows by | without it |
//! | --- | --- | --- | --- | --- |
//! | **in a log directory** | | | | |
//! | `JOURNAL` | yes | yes, but void | checksums | a power loss takes records, so it is watched |
//! | `BOOT_MARKER` | no | yes | another boot's id | unflushed records count as lost |
//! | `RESERVE`, `TRIAL_PREFIX` | yes, no | yes | nothing is read | it is made anew |
//! | `TOPIC_IDS` | yes | no, see the seal | an id of no topic | a log without an id goes by its name |
//! | `SEAL_COPY` | yes | yes | another id | the logs correct the topic ids |
//! | `DELETED_TOPICS` | yes | yes | a line that is not parsed | `kavka status` lacks a finding |
//! | `SCRUB_PLACE`, `KNOWN_DAMAGE` | no | yes | checksums | the scrub takes longer |
//! | **in a partition's folder** | | | | |
//! | the journal mark, `N.snapshot.deleted` | yes | no | it is empty | as without the journal |
//! | `COMMIT_EPOCH_PREFIX` | yes | yes | it is empty | a fork may win an election |
//! | `TIER_MARK` | yes | yes | it is empty | the topic's settings decide |
//! | the gap mark, `MAX.snapshot.cleaned` | yes | no | its count of zeros | no gap counts as a hole |
//! | the start note, `MAX.timeindex.cleaned` | no | no | a checksum | the checkpoint counts |
//! | the inventory, `MAX.txnindex.cleaned` | no | no | a checksum | the other files are believed |
//! | **beside the metadata log** | | | | |
//! | `CHANGES` | yes | yes | checksums | the list of changes begins anew |
//! | `FOUNDING_PERMIT` | yes | yes | it is empty | the node founds no quorum |
//! | **in the metadata log's folder** | | | | |
//! | `SEAL` | yes | no | another id | the topic ids are discarded |
//! | `COMMITTED_OFFSET` | now and then | yes | a checksum | a last copy is not guarded |
//! | `SYNCED_OFFSET` | now and then | yes | a checksum | damage at the end passes for a torn write |
//! | `PROBATION` | yes | yes | it is empty | the node votes |

pub const JOURNAL: &str = ".kavka_journal";
pub const BOOT_MARKER: &str = ".kavka_boot";
pub const RESERVE: &str = ".kavka_reserve";
pub const TRIAL_PREFIX: &str = ".kavka_trial_";
pub const TOPIC_IDS: &str = ".kavka_topic_ids";
pub const SEAL_COPY: &str = ".kavka_seal";
pub const DELETED_TOPICS: &str = ".kavka_deleted_topics";
pub const SCRUB_PLACE: &str = ".kavka_scrub";
pub const KNOWN_DAMAGE: &str = ".kavka_damage";

pub const COMMIT_EPOCH_PREFIX: &str = ".kavka_commit_epoch_";
pub const TIER_MARK: &str = ".kavka_tiered";

pub const CHANGES: &str = ".kavka_changes";
pub const FOUNDING_PERMIT: &str = ".kavka_may_found";

pub const SEAL: &str = "09223372036854775807.snapshot.deleted";
pub const COMMITTED_OFFSET: &str = "kavka-committed-offset";
pub const SYNCED_OFFSET: &str = "kavka-synced-offset";
pub const PROBATION: &str = "kavka-probation";
