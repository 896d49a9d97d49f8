//! A rule for topics holds under each controller.

use super::scenarios_test::{A, B, C, Scene, passes};
use super::workloads::client::pause;
use kavka_concepts::ConfigResource;
use kavka_controller::test_support::{create_request, topic};
use kavka_protocol::ErrorCode;

#[test]
fn next_controller_refuses_a_topic_against_the_rule() {
    passes(|variant| {
        let mut scene = Scene::with(variant, &[A, B, C], |setup| setup.voters = vec![A, B, C]);
        scene.world.complete("the rule is set", async |mut admin| {
            let (cluster, rule) = (
                ConfigResource::broker_default(),
                [("kavka.topic.max.partitions", "2")],
            );
            admin.alter_configs_until_set(&cluster, &rule).await;
        });
        // Each voter dies once, so the active controller does too.
        for (victim, survivor) in [(A, B), (B, C), (C, A)] {
            scene.kill_until_fenced(victim);
            let error = scene
                .world
                .complete("a controller answers", async move |mut admin| {
                    loop {
                        let request = create_request(vec![topic("wide", 3, 1)]).with_timeout_ms(500);
                        let response = admin.send_to(survivor, 7, request).await;
                        match response.map(|it| ErrorCode::from_code(it.topics[0].error_code)) {
                            Ok(error) if !error.is_retriable() => return error,
                            _ => pause(20..100).await,
                        }
                    }
                });
            assert_eq!(error, ErrorCode::PolicyViolation);
            scene.restart_until_unfenced(victim);
        }
        assert!(scene.world.metadata().topics.by_name("wide").is_none());
    });
}
