//! `kavka mirror` copies topics from any Kafka, its *source*, into kavka, its *destination*, at their
//! offsets. `kavka backup` and `kavka restore` do the same, with a store of objects at one end.
//!
//! ```text
//! backup/, restore/   those two commands
//! command, settings   the command line and the mirror's file
//! check, verify       what cannot be copied; what differs between the two sides
//! survey, fitness     look at the topics and log ends of both sides; at free space and durability
//! completeness        decides for all commands whether something is missing (pure)
//! retention           keeps a copy from deleting by a stale retention
//! recopy, comparison/ gives up a stopped copy; compares two partitions record by record
//! copier/             the process that copies
//! cut_over/           makes topics writable, and turns a mirror round
//! configs, positions/, acls/, schemas/  what is copied beside the records
//! following/          follows the partitions of a source, for a mirror or a backup
//! matching            whether the source still has the last record that was copied
//! batches, history    turn fetched batches into copies; what is remembered of a partition (pure)
//! reading/            fetches from Kafka 2.1 or later, and knows nothing of the destination
//! destination, jobs   the calls that write to kavka; repeats the jobs of a process
//! clusters, metrics   the calls that several commands make; the copier's page for Prometheus
//! store               writes the state, which `cluster_client/mirror_state.rs` describes
//! ```
//!
//! `concepts/copy_append.rs` defines the mark, the copy append and its ticket. To *promote* a topic is to end
//! its copy and remove its mark. A group's *position* is its committed offset, or a share group's start
//! offset. A *filler* is a batch without records, which stands for an offset that the source does not have.
//!
//! A copy is a prefix of its source because of this order: the copier takes a partition's ticket, matches the
//! log's end with the source, writes to the state, and only then appends. That write fails if another copier
//! or a promotion has taken over, and whoever takes over later takes the ticket too.
//!
//! Everything runs on one thread, and waits only through tokio, so the simulation runs it unchanged.

mod acls;
pub mod backup;
mod batches;
mod check;
mod clusters;
mod command;
mod comparison;
mod completeness;
mod configs;
mod copier;
mod cut_over;
mod destination;
mod error;
mod fitness;
mod following;
mod history;
mod jobs;
mod matching;
mod metrics;
mod positions;
mod reading;
mod recopy;
pub mod restore;
mod retention;
mod schemas;
mod settings;
mod store;
mod survey;
mod verify;

use std::cell::{Cell, Ref};
use std::sync::Arc;
use std::time::Duration;

pub use command::TOOLS;
pub use completeness::OnLoss;
pub use cut_over::Promotion;
pub use error::{MirrorError, MirrorResult};
pub use settings::{Patterns, Selection, Settings};

use destination::Destination;
use kavka_cluster_client::Cluster;
use kavka_cluster_client::mirror_state::State;
use kavka_io::clock::Clock;
use store::Store;

/// So many topics, partitions or groups are worked on side by side where each needs a request of its own.
const SIDE_BY_SIDE: usize = 8;

/// It takes one line that is meant for the user.
pub type Print = Box<dyn Fn(&str)>;

/// One value serves one command: `check`, `run`, `verify`, `promote` or `recopy`.
pub struct Mirror {
    settings: Settings,
    source: Cluster,
    destination: Destination,
    store: Store,
    clock: Arc<dyn Clock>,
    print: Print,
    print_remark: Print,
    copied_bytes: Cell<u64>,
}

impl Mirror {
    /// Nothing connects yet. `print` gets the lines for stdout, and `print_remark` those for stderr.
    pub fn new(settings: Settings, clock: Arc<dyn Clock>, print: Print, print_remark: Print) -> Self {
        let destination = Cluster::new(settings.destination.client.clone());
        Self {
            source: Cluster::new(settings.source.client.clone()),
            store: Store::new(destination.clone(), clock.clone()),
            copied_bytes: Cell::new(0),
            destination: Destination {
                cluster: destination,
                second: settings.second,
            },
            settings,
            clock,
            print,
            print_remark,
        }
    }

    fn say(&self, line: impl AsRef<str>) {
        (self.print)(line.as_ref());
    }

    fn remark(&self, line: impl AsRef<str>) {
        (self.print_remark)(line.as_ref());
    }

    fn seconds(&self, count: u32) -> Duration {
        self.settings.second * count
    }

    fn state(&self) -> Ref<'_, State> {
        self.store.state()
    }
}
