//! The default minimum of a topic follows its replicas, and never keeps a new topic from taking writes.

use super::scenarios_test::{A, B, C, Scene, passes};
use super::world::World;
use kavka_concepts::TopicPartition;
use kavka_controller::test_support::{create_request, reassignment, topic};

fn has_minimum(world: &World) -> bool {
    let overrides = world.metadata().configs.topic_overrides("new");
    overrides.get("min.insync.replicas").is_some_and(|it| it == "2")
}

#[test]
fn topic_has_its_minimum_once_a_second_replica_is_in_sync_and_while_it_has_three() {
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
        scene.world.run_until("the topic has its minimum", has_minimum);
        scene.restart_until_unfenced(C);
        for replicas in [&[A, B][..], &[A, B, C]] {
            let request = reassignment("new", 0, Some(replicas));
            scene.world.complete("the move has begun", async |mut admin| {
                admin.send_to(A, 0, request).await.unwrap()
            });
            let follows = |world: &World| has_minimum(world) == (replicas.len() == 3);
            scene.world.run_until("the minimum follows the replicas", follows);
        }
    });
}
