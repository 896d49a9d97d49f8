//! Reads remote segments through one bounded cache.
//!
//! ```text
//! search      finds a record by its time
//! polls       answers a read from what is cached, and says what is missing
//! read_ahead  downloads what a sequential reader will want next
//! jobs        one job for each thing that is missing, with the readers that wait for it
//! loads       downloads and decodes manifests, indexes and blocks
//! walk        checks batches and finds those of a read
//! cursors     where reads have ended, so that the next ones need no index
//! span        consecutive blocks as a file
//! pool        bounded memory for one kind of entry
//! flight      the result of a download, for all who wait for it
//! ```
//!
//! A *flight* is the result of a download, on which all who want it wait. A *ticket* is the duty to load an
//! entry, with the memory for it. A *cursor* is the position in a segment at which an offset's read goes on.
//!
//! Manifests (as `Layout`s), indexes and blocks have a pool each. Two rules prevent a deadlock. Whoever waits
//! for memory of a pool holds none of that pool. And whoever needs several pools takes them in the order
//! indexes, manifests, blocks.

mod cursors;
mod flight;
mod jobs;
mod loads;
mod polls;
mod pool;
mod read_ahead;
mod search;
mod span;
mod walk;

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use uuid::Uuid;

use self::cursors::Cursors;
use self::jobs::Jobs;
use self::loads::Layout;
use self::pool::{Held, Pool};
use self::span::Block;
use super::format::indexes::Indexes;
use super::objects::Objects;
use crate::RemoteSegment;

const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
/// What nobody has used for this long is dropped.
const IDLE_TIME: Duration = Duration::from_secs(60);
/// For this long, those who ask again get the same error without a request to the store.
const FAILURE_TIME: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SegmentKey {
    topic_id: Uuid,
    partition: i32,
    id: Uuid,
}

impl SegmentKey {
    fn of(segment: &RemoteSegment) -> Self {
        Self {
            topic_id: segment.topic_id,
            partition: segment.partition.partition,
            id: segment.id,
        }
    }
}

pub(super) struct Reader {
    objects: Arc<Objects>,
    runtime: Handle,
    layouts: Arc<Pool<Layout>>,
    indexes: Arc<Pool<Indexes>>,
    blocks: Arc<Pool<Block>>,
    cursors: Mutex<Cursors>,
    jobs: Mutex<Jobs>,
}

impl Reader {
    pub(super) fn start(objects: Arc<Objects>, runtime: Handle) -> Arc<Self> {
        // The three pools and the cursors divide the cache among them in 32 shares.
        let share = objects.settings.cache_bytes / 32;
        let reader = Arc::new(Self {
            objects,
            runtime,
            layouts: Pool::new(2 * share),
            indexes: Pool::new(5 * share),
            blocks: Pool::new(24 * share),
            cursors: Mutex::new(Cursors::new(share)),
            jobs: Mutex::default(),
        });
        reader.runtime.spawn(keep_sweeping(Arc::downgrade(&reader)));
        reader
    }

    /// A pool's key is a segment and a position, and `get` also takes a test that the entry must pass. A
    /// segment's indexes and its layout are one entry each, at position 0, so there is nothing to test.
    fn cached_indexes(&self, segment: SegmentKey) -> Option<Arc<Held<Indexes>>> {
        self.indexes.get((segment, 0), |_| true)
    }

    fn cached_layout(&self, segment: SegmentKey) -> Option<Arc<Held<Layout>>> {
        self.layouts.get((segment, 0), |_| true)
    }

    pub(super) fn cached_bytes(&self) -> usize {
        self.layouts.used() + self.indexes.used() + self.blocks.used() + self.cursors.lock().memory_bytes()
    }
}

async fn keep_sweeping(reader: Weak<Reader>) {
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        let Some(reader) = reader.upgrade() else {
            return;
        };
        reader.layouts.sweep();
        reader.indexes.sweep();
        reader.blocks.sweep();
        reader.cursors.lock().sweep();
        reader.jobs.lock().sweep();
    }
}
