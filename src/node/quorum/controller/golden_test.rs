//! The controller replays the metadata logs that Apache Kafka wrote.

use std::sync::Arc;

use crate::state::{ControllerState, ControllerStateConfig};
use crate::topic_admin::colliding_names::CollidingNames;
use kavka_config::KafkaConfig;
use kavka_metadata::test_support::{FOLDERS, assert_same, image_of, log_of};

#[test]
fn shard_makes_the_same_image_as_the_loader() {
    for folder in FOLDERS {
        let mut state = ControllerState::new(ControllerStateConfig {
            config: Arc::new(KafkaConfig::development_defaults().unwrap()),
            cluster_id: "any".to_owned(),
            own_broker_incarnation: None,
        });
        for batch in log_of(folder) {
            state.replay_committed(&[batch]).unwrap();
        }
        let image = image_of(folder);
        assert_same(state.image(), &image, folder);
        assert_eq!(state.committed_offset(), image.offset());
        assert_eq!(state.colliding_names(), &CollidingNames::of(&image), "{folder}");
    }
}
