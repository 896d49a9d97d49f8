//! `kavka backup` copies topics into a store of objects, and `kavka restore` brings them back.
//! docs/appendix/backup-format.md describes what lies in the store. `copying/` has what both share
//! with the mirror.
//!
//! ```text
//! command         the command line
//! recorder/       the process that writes a backup
//! restore/        makes new topics from a backup
//! inspection      lists the times
//! verification    reads and checks all objects
//! findings        what a checkpoint lacks (pure)
//! keeping         which times may expire (pure)
//! expiry          deletes what no kept time needs
//! acls, schemas/  read those from a cluster, and put them back
//! timeline        finds the checkpoint of a time
//! walk            goes through the objects that hold the records of one topic
//! objects         reads and writes objects, with time limits and hashes
//! budgets         bounds the open requests, and the records that are read ahead
//! format, runs    the documents and their keys; the objects with records (pure)
//! ```
//!
//! Here a checkpoint is the numbered object that makes one time restorable. It leads to a manifest for each
//! topic. A *generation* is one copy of a topic from its log starts on. Where a mirror would stop the topic,
//! a backup begins another.
//!
//! Each key has the number of the checkpoint for which its object was written, and a checkpoint takes older
//! objects only from the one before it. So an object that checkpoint 7 does not need, and whose number is at
//! most 7, is never needed again. Deleting it is safe at any time, whatever other processes do.

mod acls;
mod budgets;
mod command;
mod expiry;
mod findings;
mod format;
#[cfg(test)]
mod fuzz_test;
mod inspection;
mod keeping;
mod objects;
mod recorder;
mod restore;
#[cfg(test)]
mod round_trips_test;
mod runs;
mod schemas;
#[cfg(any(test, feature = "testing"))]
pub mod test_support;
mod timeline;
mod verification;
mod walk;

use std::sync::Arc;
use std::time::Duration;

pub use budgets::Budgets;
pub use format::Checkpoint;
pub use recorder::Recording;
pub use restore::{Restoration, RestoredAcls};

use kavka_buckets::Bucket;
use kavka_copying::Print;
use kavka_copying::outcomes::Message;
use kavka_copying::sentences::some_of;
use kavka_io::clock::Clock;
use kavka_shell::Tool;

pub const TOOLS: &[Tool] = &[command::TOOL, restore::command::TOOL];

/// Where a backup lies, and what all commands need to work on it.
pub struct Backup {
    pub url: String,
    pub bucket: Arc<dyn Bucket>,
    /// It is empty or ends in a slash.
    pub prefix: String,
    pub clock: Arc<dyn Clock>,
    /// These get the lines for stdout and for stderr.
    pub print: Print,
    pub print_remark: Print,
    /// All fixed periods are multiples of this. The simulation shortens it.
    pub second: Duration,
    pub budgets: Budgets,
}

impl Backup {
    pub(crate) fn say(&self, line: impl Into<Message>) {
        (self.print)(&line.into());
    }

    pub(crate) fn remark(&self, line: impl Into<Message>) {
        (self.print_remark)(&line.into());
    }

    /// `kind` is "topics" or "groups".
    pub(crate) fn tell_of_choice(&self, kind: &str, chosen: &[&str], others: &[&str]) {
        for (names, verdict) in [(chosen, "chosen"), (others, "not chosen")] {
            if !names.is_empty() {
                let names = some_of(names.iter().map(|it| it.to_string()));
                self.remark(format!("These {kind} are {verdict}: {names}."));
            }
        }
    }

    pub(crate) fn seconds(&self, count: u32) -> Duration {
        self.second * count
    }
}
