//! The bare program as one of several nodes, each of which has all partitions.
//!
//! As in Kafka, a follower has one exchange at a time with each leader: it gets all that is new, writes it,
//! and says so. A produce is answered, and a consumer sees it, when all followers have said so. All
//! syncs run side by side, and the leader counts as one more follower that says so when it has synced.

use std::collections::{BTreeSet, VecDeque};
use std::io::{BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Condvar, Mutex, mpsc};
use std::time::Duration;

use anyhow::{Context, Result};

use super::{Store, lock};
use crate::wire::{Request, read_i32};

/// The key of the one request of a follower, which no Kafka has.
pub const FOLLOW: i16 = 1000;
/// `replica.fetch.max.bytes`
const PARTITION_BYTES_MAX: u64 = 1 << 20;
pub const SYNC_THREADS: usize = 16;

/// The answers of one producer's connection, each with the partition and the length that it waits for.
struct Unanswered {
    stream: TcpStream,
    answers: VecDeque<(i32, u64, Vec<u8>)>,
}

struct Follower {
    /// The bytes that it has of each partition.
    lengths: Vec<u64>,
    behind_in: BTreeSet<i32>,
    has_news: Arc<Condvar>,
}

#[derive(Default)]
struct State {
    producers: Vec<Unanswered>,
    followers: Vec<Follower>,
}

enum DueSync {
    /// A partition, and the length that it had after the write.
    AsLeader(i32, u64),
    /// The sender is dropped afterwards.
    AsFollower(i32, mpsc::Sender<()>),
}

pub struct Cluster {
    syncs: bool,
    /// The requests in flight bound it.
    due_syncs: Mutex<VecDeque<DueSync>>,
    has_due_syncs: Condvar,
    nodes: Vec<SocketAddr>,
    partitions: i32,
    state: Mutex<State>,
}

impl Cluster {
    pub fn new(nodes: Vec<SocketAddr>, partitions: i32, syncs: bool) -> Cluster {
        let follower = |_| Follower {
            lengths: vec![0; partitions as usize],
            behind_in: BTreeSet::new(),
            has_news: Arc::default(),
        };
        let followers = (1..nodes.len() + usize::from(syncs)).map(follower).collect();
        let state = Mutex::new(State {
            followers,
            ..State::default()
        });
        Cluster {
            syncs,
            due_syncs: Mutex::default(),
            has_due_syncs: Condvar::new(),
            nodes,
            partitions,
            state,
        }
    }

    /// Answers Metadata 4 for any one topic. The nodes lead its partitions in turn.
    pub fn describe(&self, stream: &mut TcpStream, frame: &[u8]) -> Result<()> {
        let mut answer = Request::answer_to(frame);
        answer.i32(0).i32(self.nodes.len() as i32);
        for (id, node) in (0..).zip(&self.nodes) {
            let host = node.ip().to_string();
            answer
                .i32(id)
                .string(host.as_bytes())
                .i32(node.port().into())
                .i16(-1);
        }
        answer
            .i16(-1)
            .i32(0)
            .i32(1)
            .i16(0)
            .string(b"")
            .i8(0)
            .i32(self.partitions);
        for partition in 0..self.partitions {
            let leader = partition % self.nodes.len() as i32;
            answer.i16(0).i32(partition).i32(leader).i32(0).i32(0);
        }
        Ok(stream.write_all(&answer.frame(0))?)
    }

    /// Returns the number by which [`Self::answer_later`] knows this connection.
    pub fn add_producer(&self, stream: TcpStream) -> usize {
        let (mut state, answers) = (lock(&self.state), VecDeque::new());
        state.producers.push(Unanswered { stream, answers });
        state.producers.len() - 1
    }

    pub fn answer_later(&self, producer: usize, partition: i32, length: u64, answer: Vec<u8>) {
        let mut state = lock(&self.state);
        state.producers[producer]
            .answers
            .push_back((partition, length, answer));
        for follower in &mut state.followers[..self.nodes.len() - 1] {
            if follower.behind_in.insert(partition) && follower.behind_in.len() == 1 {
                follower.has_news.notify_one();
            }
        }
        drop(state);
        self.start(DueSync::AsLeader(partition, length));
    }

    fn start(&self, sync: DueSync) {
        if self.syncs {
            lock(&self.due_syncs).push_back(sync);
            self.has_due_syncs.notify_one();
        }
    }

    /// Serves the follower that has sent `frame`, for ever.
    pub fn lead(&self, stream: &mut TcpStream, store: &Store, frame: &[u8]) -> Result<()> {
        let index = read_i32(frame, super::body_at(frame)) as usize;
        let has_news = Arc::clone(&lock(&self.state).followers[index].has_news);
        let mut sent = vec![0; self.partitions as usize];
        loop {
            let is_idle = |state: &mut State| state.followers[index].behind_in.is_empty();
            let waited = has_news.wait_while(lock(&self.state), is_idle);
            let mut state = waited.unwrap_or_else(|poisoned| poisoned.into_inner());
            let partitions = std::mem::take(&mut state.followers[index].behind_in);
            drop(state);

            let mut head = (partitions.len() as i32).to_be_bytes().to_vec();
            for &number in &partitions {
                let (partition, position) = (store.partition(number)?, &mut sent[number as usize]);
                let count = (partition.bytes.load(Ordering::Acquire) - *position).min(PARTITION_BYTES_MAX);
                head.extend([number, count as i32].into_iter().flat_map(i32::to_be_bytes));
                partition.send(stream, &mut head, *position, count as usize)?;
                *position += count;
            }
            stream.write_all(&head)?;
            stream.read_exact(&mut [0])?;
            let lengths = partitions
                .into_iter()
                .map(|number| (number, sent[number as usize]));
            self.on_written(store, index, lengths)?;
        }
    }

    fn on_written(
        &self,
        store: &Store,
        index: usize,
        lengths: impl Iterator<Item = (i32, u64)>,
    ) -> Result<()> {
        let (mut state, mut has_risen) = (lock(&self.state), false);
        for (number, length) in lengths {
            let (partition, follower) = (store.partition(number)?, &mut state.followers[index]);
            follower.lengths[number as usize] = follower.lengths[number as usize].max(length);
            if length < partition.bytes.load(Ordering::Acquire) {
                follower.behind_in.insert(number);
            }
            let everywhere = state.followers.iter().map(|it| it.lengths[number as usize]).min();
            let everywhere = everywhere.unwrap_or(length);
            has_risen |= partition.committed.swap(everywhere, Ordering::AcqRel) < everywhere;
        }
        for Unanswered { stream, answers } in &mut state.producers {
            let mut together = Vec::new();
            while let Some((number, length, answer)) = answers.front()
                && store.partition(*number)?.committed.load(Ordering::Acquire) >= *length
            {
                together.extend_from_slice(answer);
                answers.pop_front();
            }
            stream.write_all(&together)?;
        }
        drop(state);
        if has_risen {
            store.wake_consumers();
        }
        Ok(())
    }
}

/// Runs one sync after the other, for ever.
pub fn sync(store: &Store) -> Result<()> {
    let cluster = store.cluster.as_ref().context("--syncs needs --nodes")?;
    loop {
        let waited = cluster
            .has_due_syncs
            .wait_while(lock(&cluster.due_syncs), |due| due.is_empty());
        let due = waited
            .unwrap_or_else(|poisoned| poisoned.into_inner())
            .pop_front();
        match due.context("no sync is due")? {
            DueSync::AsLeader(number, length) => {
                store.partition(number)?.file.sync_data()?;
                cluster.on_written(store, cluster.nodes.len() - 1, [(number, length)].into_iter())?;
            }
            DueSync::AsFollower(number, _running) => store.partition(number)?.file.sync_data()?,
        }
    }
}

/// Copies what `leader` sends, for ever. `index` tells this follower from the leader's others.
pub fn follow(leader: SocketAddr, index: usize, store: &Store) -> Result<()> {
    let mut stream = loop {
        match TcpStream::connect(leader) {
            Ok(stream) => break stream,
            Err(_) => std::thread::sleep(Duration::from_millis(10)),
        }
    };
    let cluster = store.cluster.as_ref().context("a follower needs --nodes")?;
    stream.set_nodelay(true)?;
    let mut request = Request::new(FOLLOW, 0);
    request.i32(index as i32);
    stream.write_all(&request.frame(0))?;
    let (mut stream, mut buffer) = (BufReader::new(stream), vec![0; PARTITION_BYTES_MAX as usize]);
    loop {
        stream.read_exact(&mut buffer[..4])?;
        let (running, all_synced) = mpsc::channel();
        for _ in 0..read_i32(&buffer, 0) {
            stream.read_exact(&mut buffer[..8])?;
            let (number, count) = (read_i32(&buffer, 0), read_i32(&buffer, 4) as usize);
            stream.read_exact(&mut buffer[..count])?;
            store.partition(number)?.append(&buffer[..count])?;
            cluster.start(DueSync::AsFollower(number, running.clone()));
        }
        drop(running);
        let _ = all_synced.recv();
        stream.get_mut().write_all(&[0])?;
    }
}
