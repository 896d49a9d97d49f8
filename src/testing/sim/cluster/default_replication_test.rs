//! A topic that is created while two of three brokers are down takes writes, and gets its minimum later.

use super::scenarios_test::{A, B, C, Scene, passes};
use kavka_concepts::TopicPartition;
use kavka_controller::test_support::{create_request, topic};

#[test]
fn topic_gets_its_minimum_from_the_next_controller_when_a_second_replica_is_in_sync() {
    passes(|variant| {
        let mut scene = Scene::new(variant, &[A, B, C]);
        scene.kill_until_fenced(B);
        scene.kill_until_fenced(C);
        scene
            .world
            .complete("the new topic takes a record", async |mut client| {
                let request = create_request(vec![topic("new", 1, -1)]).with_timeout_ms(2000);
                let response = client.send_to(A, 7, request).await.unwrap();
                assert_eq!(response.topics[0].replication_factor, 3);
                let (mut producer, name) = (client.new_producer().await, TopicPartition::new("new", 0));
                client
                    .produce_until_acknowledged(&name, &mut producer, &[(None, Some(1))])
                    .await;
            });
        let controller = scene.world.setup.voters[0];
        scene.world.kill(controller);
        scene.world.restart_after(controller, 0);
        scene.restart_until_unfenced(B);
        scene.world.run_until("the topic has its minimum", |world| {
            let overrides = world.metadata().configs.topic_overrides("new");
            overrides.get("min.insync.replicas").is_some_and(|it| it == "2")
        });
    });
}
