//! A link to a broker that misbehaves.

use super::*;
use crate::test_support::fake_node;
use crate::topic_name;
use kavka_protocol::messages::ProduceResponse;

const PATIENCE: Duration = Duration::from_secs(30);

fn link_to(address: Address, acks: i16) -> (Link, mpsc::Receiver<Event>) {
    let (events, receiver) = mpsc::channel(8);
    let link = Link {
        broker: 1,
        address,
        connector: Connector::new("test", PATIENCE),
        topic: topic_name("topic"),
        template: ProduceRequest::default().with_acks(acks),
        max_version: i16::MAX,
        timeout: PATIENCE,
        events,
    };
    (link, receiver)
}

fn shipment() -> Shipment {
    Shipment {
        topic_id: Uuid::nil(),
        batches: vec![(0, Bytes::new())],
    }
}

#[tokio::test]
async fn without_acks_a_closed_connection_is_reported_at_the_end_and_in_a_pause() {
    for is_last in [true, false] {
        let (link, mut events) = link_to(fake_node(|_| None::<ProduceResponse>).await, 0);
        let (sender, shipments) = mpsc::channel(1);
        sender.try_send(shipment()).unwrap();
        let _kept_open = (!is_last).then_some(sender);
        timeout(PATIENCE, link.run(shipments)).await.unwrap();
        let events: Vec<Event> = std::iter::from_fn(|| events.try_recv().ok()).collect();
        assert!(
            matches!(events[..], [_, _, Event::Disconnected(..)]),
            "{events:?}"
        );
    }
}

#[tokio::test]
async fn a_throttle_does_not_suspend_the_timeout_for_days() {
    let throttle = |_| Some(ProduceResponse::default().with_throttle_time_ms(i32::MAX));
    let (link, _events) = link_to(fake_node(throttle).await, 1);
    let mut session = link.connect().await.unwrap();
    link.write(&mut session, shipment()).await.unwrap();
    link.read(&mut session).await.unwrap();
    let pause = session.timeout_start - Instant::now();
    assert!((60..=120).contains(&pause.as_secs()), "{pause:?}");
}
