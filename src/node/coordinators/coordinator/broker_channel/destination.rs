//! Decides which entries leave for one broker, from those that wait and those that are in flight.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use tokio::sync::oneshot;

use super::RequestEntry;
use super::request_queue::RequestQueue;
use kavka_client::Peer;

/// Each request in flight has a connection. The last one carries all convoys that wait, so that
/// this number does not limit the throughput.
const REQUESTS_MAX: usize = 32;

type Caller<E> = oneshot::Sender<<E as RequestEntry>::Answer>;

struct QueuedEntry<E: RequestEntry> {
    entry: E,
    convoy: u64,
    caller: Caller<E>,
}

pub(super) struct Destination<E: RequestEntry> {
    queue: RequestQueue<QueuedEntry<E>>,
    requests_in_flight: usize,
    convoys_in_flight: HashSet<u64>,
    /// An entry must not overtake one with its key, even in another convoy. A producer's marker that arrived
    /// late could end its next transaction.
    keys_in_flight: HashSet<E::Key>,
    /// The next request takes the last one.
    pub idle_connections: Vec<Peer>,
}

impl<E: RequestEntry> Default for Destination<E> {
    fn default() -> Self {
        Self {
            queue: RequestQueue::new(),
            requests_in_flight: 0,
            convoys_in_flight: HashSet::new(),
            keys_in_flight: HashSet::new(),
            idle_connections: Vec::new(),
        }
    }
}

fn convoy_of(entry: &impl RequestEntry) -> u64 {
    let mut hasher = DefaultHasher::new();
    entry.convoy().hash(&mut hasher);
    hasher.finish()
}

impl<E: RequestEntry> Destination<E> {
    /// Returns false if the entry has to wait for a request of its convoy.
    pub fn push(&mut self, entry: E, caller: Caller<E>) -> bool {
        let convoy = convoy_of(&entry);
        self.queue.push(QueuedEntry {
            entry,
            convoy,
            caller,
        });
        !self.convoys_in_flight.contains(&convoy)
    }

    pub fn begin_request(&mut self) -> Option<(Vec<E>, Vec<Caller<E>>)> {
        if self.requests_in_flight == REQUESTS_MAX {
            return None;
        }
        let mixes_convoys = self.requests_in_flight + 1 == REQUESTS_MAX;
        let batch = self.queue.take_batch(
            // An entry whose caller no longer waits gets no key, and so is discarded.
            |queued| (!queued.caller.is_closed()).then(|| queued.entry.key()),
            |queued, key| {
                !self.convoys_in_flight.contains(&queued.convoy) && !self.keys_in_flight.contains(key)
            },
            |one, other| (mixes_convoys || one.convoy == other.convoy) && one.entry.goes_with(&other.entry),
        );
        if batch.is_empty() {
            return None;
        }
        self.requests_in_flight += 1;
        for queued in &batch {
            self.convoys_in_flight.insert(queued.convoy);
            self.keys_in_flight.insert(queued.entry.key());
        }
        Some(
            batch
                .into_iter()
                .map(|queued| (queued.entry, queued.caller))
                .unzip(),
        )
    }

    pub fn end_request(&mut self, entries: &[E], connection: Option<Peer>) {
        self.requests_in_flight -= 1;
        for entry in entries {
            self.convoys_in_flight.remove(&convoy_of(entry));
            self.keys_in_flight.remove(&entry.key());
        }
        // After a failure the idle connections may be dead too, and each would cost a request its timeout.
        let is_open = connection
            .as_ref()
            .is_some_and(|peer| peer.api_versions().is_some());
        if !is_open {
            self.idle_connections.clear();
        }
        self.idle_connections.extend(connection);
    }
}

#[cfg(test)]
mod destination_test {
    use std::collections::HashMap;
    use std::time::Duration;

    use super::*;
    use kavka_client::ClientError;

    /// A key and a convoy.
    type Entry = (usize, usize);

    impl RequestEntry for Entry {
        type Key = usize;
        type Answer = ();

        fn key(&self) -> usize {
            self.0
        }

        fn convoy(&self) -> impl Hash {
            self.1
        }

        async fn send(_: &mut Peer, _: Duration, _: &[Self]) -> Result<HashMap<usize, ()>, ClientError> {
            Err(ClientError::TimedOut)
        }
    }

    #[derive(Default)]
    struct Fixture {
        destination: Destination<Entry>,
        callers: Vec<oneshot::Receiver<()>>,
    }

    impl Fixture {
        fn requests_after(&mut self, entries: impl IntoIterator<Item = Entry>) -> Vec<Vec<Entry>> {
            for entry in entries {
                let (sender, receiver) = oneshot::channel();
                self.destination.push(entry, sender);
                self.callers.push(receiver);
            }
            std::iter::from_fn(|| Some(self.destination.begin_request()?.0)).collect()
        }
    }

    #[test]
    fn entry_waits_only_for_its_own_convoy_and_key() {
        let mut fixture = Fixture::default();
        let first = fixture.requests_after([(1, 0), (2, 1), (3, 0)]);
        assert_eq!(first, [vec![(1, 0), (3, 0)], vec![(2, 1)]]);
        assert_eq!(fixture.requests_after([(4, 0), (1, 2), (5, 3)]), [[(5, 3)]]);
        fixture.destination.end_request(&first[0], None);
        assert_eq!(fixture.requests_after([]), [[(4, 0)], [(1, 2)]]);
    }

    #[test]
    fn last_connection_carries_all_convoys_that_wait() {
        let mut fixture = Fixture::default();
        let requests = fixture.requests_after((0..100).map(|number| (number, number)));
        assert_eq!((requests.len(), requests.concat().len()), (REQUESTS_MAX, 100));
        assert!(fixture.requests_after([(100, 100)]).is_empty());
    }
}
