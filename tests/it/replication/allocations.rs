//! Bounds the allocations that three nodes make for one replicated record.
//!
//! Invariant of the allocator: it passes each call on to the system's allocator unchanged.
#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};

use kavka::embedded::Cluster;
use kavka_protocol::messages::{BrokerId, FetchRequest, create_topics_request};

use crate::support::client::Client;
use crate::support::node::wait_until;
use crate::support::{process, topic};

const ALLOCATIONS_MAX: usize = 30;
/// Without the calls that only Linux has, a record takes 35.
const PORTABLE_ALLOCATIONS_MAX: usize = 40;
const PARTITIONS: i32 = 2;

static ALLOCATIONS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static IS_CLIENT: Cell<bool> = const { Cell::new(false) };
}

struct CountingAllocator;

impl CountingAllocator {
    fn count(&self) -> System {
        if !IS_CLIENT.get() {
            ALLOCATIONS.fetch_add(1, Ordering::Relaxed);
        }
        System
    }
}

// SAFETY: see the invariant above.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        unsafe { self.count().alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        unsafe { self.count().alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        unsafe { self.count().realloc(pointer, layout, size) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// A producer, and a consumer with a fetch session, of the partitions that node 1 leads.
struct Clients {
    producer: Client,
    consumer: Client,
    next_fetch: FetchRequest,
}

impl Clients {
    fn new(cluster: &Cluster) -> Self {
        let [mut producer, mut consumer] = [(); 2].map(|()| Client::connect(cluster.address(1).unwrap()));
        let assignment = |index| {
            let assignment = create_topics_request::CreatableReplicaAssignment::default();
            let replicas = [1, 2, 3].map(BrokerId).into();
            assignment.with_partition_index(index).with_broker_ids(replicas)
        };
        let creatable = topic::creatable("t", -1, &[]).with_replication_factor(-1);
        let assignments = (0..PARTITIONS).map(assignment).collect();
        topic::create_as(&mut producer, creatable.with_assignments(assignments));
        let mut next_fetch = topic::fetch_request("t", 0, 0, 0).with_session_epoch(0);
        for index in 1..PARTITIONS {
            next_fetch
                .topics
                .extend(topic::fetch_request("t", index, 0, 0).topics);
        }
        wait_until("node 1 leads", || {
            let response = consumer.call(12, &next_fetch);
            next_fetch.session_id = response.session_id;
            response.responses[0]
                .partitions
                .iter()
                .all(|it| it.error_code == 0)
        });
        (next_fetch.session_epoch, next_fetch.max_wait_ms) = (1, 30_000);
        Self {
            producer,
            consumer,
            next_fetch,
        }
    }

    fn pass_record(&mut self, partition: i32) {
        self.consumer.send(12, &self.next_fetch);
        let batch = topic::batch(None, &["value".to_owned()]);
        let offset = topic::produce(&mut self.producer, "t", partition, batch).unwrap();
        let response = self.consumer.receive::<FetchRequest>(12);
        let answer = &response.responses[0].partitions[0];
        assert_eq!(
            (answer.partition_index, answer.high_watermark),
            (partition, offset + 1)
        );
        self.next_fetch.session_epoch += 1;
        self.next_fetch.topics = topic::fetch_request("t", partition, offset + 1, 0).topics;
    }
}

/// Allocations can be counted only in a process where no other test runs.
#[test]
fn replicated_record_takes_few_allocations() {
    if !process::is_test_alone() {
        return;
    }
    IS_CLIENT.set(true);
    let cluster = Cluster::builder().nodes(3).start().unwrap();
    let mut clients = Clients::new(&cluster);
    let count = |records: i32| {
        let before = ALLOCATIONS.load(Ordering::Relaxed);
        (0..records).for_each(|number| clients.pass_record(number % PARTITIONS));
        (ALLOCATIONS.load(Ordering::Relaxed) - before).div_ceil(records as usize)
    };
    let mut counts = Vec::from_iter([10; 50].map(count));
    counts.sort_unstable();
    let max = match kavka_io::platform::is_linux() {
        true => ALLOCATIONS_MAX,
        false => PORTABLE_ALLOCATIONS_MAX,
    };
    // Heartbeats and the quorum allocate too whenever they are due, so one of the best series counts.
    assert!((1..=max).contains(&counts[5]), "{counts:?}");
}
