//! The bounds of the table. `tests/it/monitoring/client_table.rs` has real connections.

use std::sync::atomic::Ordering;

use super::tally::OPEN_BYTES_MAX;
use super::*;

#[test]
fn connection_with_endless_groups_stays_bounded_and_its_topics_stay_known() {
    let table = ClientTable::new(1000, |topic| topic == "orders");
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
