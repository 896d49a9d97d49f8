//! `kavka mirror` copies topics from any Kafka into kavka, at their offsets. `copying/` has what it shares
//! with the backup, such as the reading of the source, and defines the words of both.
//!
//! ```text
//! command, settings   the command line and the mirror's file
//! check, verify       what cannot be copied; what differs between the two sides
//! survey, fitness     look at the topics and log ends of both sides; at their durability
//! retention           keeps a copy from deleting by a stale retention
//! recopy, comparison/ gives up a stopped copy; compares two partitions record by record
//! copier/             the process that copies
//! cut_over/           makes topics writable, and turns a mirror round
//! configs, positions/, acls/, schemas/  what is copied beside the records
//! history             what is remembered of a partition (pure)
//! clusters, metrics   the calls that several commands make; the copier's page for Prometheus
//! ```
//!
//! To *promote* a topic is to end its copy and remove its mark.
//!
//! A copy is a prefix of its source because of this order: the copier takes a partition's ticket, matches the
//! log's end with the source, writes to the state, and only then appends. That write fails if another copier
//! or a promotion has taken over, and whoever takes over later takes the ticket too.
//!
//! Everything runs on one thread, and waits only through tokio, so the simulation runs it unchanged.

mod acls;
mod check;
mod clusters;
mod command;
mod comparison;
mod configs;
mod copier;
mod cut_over;
mod fitness;
mod history;
mod metrics;
mod positions;
mod recopy;
mod retention;
mod schemas;
mod settings;
mod survey;
mod verify;

use std::cell::{Cell, Ref};
use std::sync::Arc;
use std::time::Duration;

pub use command::TOOLS;
pub use cut_over::Promotion;
pub use settings::Settings;

use kavka_cluster_client::Cluster;
use kavka_cluster_client::mirror_state::State;
use kavka_copying::Print;
use kavka_copying::destination::Destination;
use kavka_copying::outcomes::Message;
use kavka_copying::store::Store;
use kavka_io::clock::Clock;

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

    fn say(&self, line: impl Into<Message>) {
        (self.print)(&line.into());
    }

    fn remark(&self, line: impl Into<Message>) {
        (self.print_remark)(&line.into());
    }

    fn seconds(&self, count: u32) -> Duration {
        self.settings.second * count
    }

    fn state(&self) -> Ref<'_, State> {
        self.store.state()
    }
}
