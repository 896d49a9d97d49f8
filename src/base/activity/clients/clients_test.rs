//! The bounds of the table, and its counts of what grows.
//! `tests/it/monitoring/client_table.rs` has real connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use super::tally::OPEN_BYTES_MAX;
use super::*;
use kavka_io::clock::{Clock, MonotonicMs};

struct SetClock(AtomicI64);

impl Clock for SetClock {
    fn now_ms(&self) -> i64 {
        self.0.load(Ordering::Relaxed)
    }

    fn monotonic_ms(&self) -> MonotonicMs {
        MonotonicMs::at(self.now_ms())
    }
}

#[test]
fn connection_with_endless_groups_stays_bounded_and_its_topics_stay_known() {
    let table = ClientTable::new(Arc::new(SetClock(1000.into())), 16 << 20, |topic| {
        topic == "orders"
    });
    let open = OpenTally::new(&table, 7);
    open.0.count_request(2000, || false);
    for topic in ["orders", "deleted"] {
        open.0.count_bytes(Access::Write, &topic.into(), 10, 2000);
    }
    for number in 0..120_000 {
        open.0.note_group(&(number.to_string() + &"g".repeat(300)));
        assert!(table.open_bytes.load(Ordering::Relaxed) < OPEN_BYTES_MAX + 1000);
    }
    let answer = table.answer(&Default::default(), 3000);
    let ([application], [topic]) = (&answer.applications[..], &answer.topics[..]) else {
        panic!("{:?}", answer.topics);
    };
    assert_eq!((application.connections, application.requests.last_ms), (1, 2000));
    assert!(application.groups.len() < 20_000);
    assert_eq!((&*topic.topic, topic.written.unwrap().total), ("orders", 10));
    assert_eq!(answer.complete_since_ms, 2000);
    drop(open);
    assert_eq!(table.open_bytes.load(Ordering::Relaxed), 0);
}

#[test]
fn growth_tells_leaked_closed_and_replaced_connections_apart_and_ends() {
    let clock = Arc::new(SetClock(0.into()));
    let table = ClientTable::new(clock.clone(), 16 << 20, |_| true);
    let (mut leaked, mut pool, mut last_id) = (Vec::new(), std::collections::VecDeque::new(), 0);
    for second in 1..=100 {
        let now_ms = second * 1000;
        clock.0.store(now_ms, Ordering::Relaxed);
        let [left_open, closed, pooled] = ["leaks", "closes", "replaces"].map(|host| {
            last_id += 1;
            let open = OpenTally::new(&table, last_id);
            open.0.set_login("User:app", host.to_owned(), "CLIENT", false);
            open.0.set_client_id(host);
            open.0.count_request(now_ms, || false);
            open
        });
        for open in [&left_open, &closed] {
            open.0.note_producer_id(now_ms);
            open.0.count_bytes(Access::Write, &"orders".into(), 10, now_ms);
        }
        leaked.push(left_open);
        pool.push_front(pooled);
        pool.truncate(20);
    }
    let seen = table.growth(100_000).into_iter().map(|it| {
        let counts = [it.connections.count, it.unused_writers, it.closed_writers.count];
        (it.host, it.connections.client_id, counts, it.producer_ids.count)
    });
    let expected = [("closes", "", [0, 0, 100]), ("leaks", "leaks", [100, 85, 0])];
    let expected = expected.map(|(host, id, counts)| (host.to_owned(), id.to_owned(), counts, 100));
    assert_eq!(Vec::from_iter(seen), expected);
    assert!(table.growth(130_000).is_empty());
}
