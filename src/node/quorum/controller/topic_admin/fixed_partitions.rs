//! Keeps partitions from being added to the topics whose number of partitions must never change. Pure.
//!
//! Apache Kafka adds them, and partitions cannot be removed again.

use crate::state::ControllerState;
use kavka_concepts::OwnTopic;
use kavka_metadata::notes;
use kavka_protocol::{ApiError, ErrorCode};

impl ControllerState {
    pub(super) fn check_topic_may_grow(&self, topic: &str) -> Result<(), ApiError> {
        let of_registries = notes::registry_topics(self.effective_config(), self.image());
        let harm = match OwnTopic::of(topic, &of_registries) {
            Some(OwnTopic::Groups | OwnTopic::Transactions | OwnTopic::ShareGroups) => {
                "coordinators would no longer find the state that they have stored"
            }
            Some(OwnTopic::RemoteSegments) => "brokers would no longer find their remote segments",
            Some(OwnTopic::Schemas) => "the schema registry would no longer start",
            Some(OwnTopic::Mirrors) => "mirrors would still use only the first",
            None => return Ok(()),
        };
        let message = format!("With more partitions in {topic}, {harm}.");
        Err(ApiError::new(ErrorCode::InvalidPartitions, message))
    }
}

#[cfg(test)]
mod fixed_partitions_test {
    use crate::test_support::Fixture;

    #[test]
    fn topic_of_the_registry_is_known_by_the_setting_too() {
        let fixture = Fixture::new(&[("kavka.schema.registry.topic", "contracts")]);
        for (topic, may_grow) in [("contracts", false), ("_schemas", false), ("__heartbeats", true)] {
            assert_eq!(
                fixture.state.check_topic_may_grow(topic).is_ok(),
                may_grow,
                "{topic}"
            );
        }
    }
}
