//! A protected topic, whose records an administrator keeps trying to delete in every way.
//!
//! The invariants are told of no deletion, so they also fail the run if a record goes.

use super::super::setup::{pick, shuffled};
use super::super::world::World;
use super::admin::{Topic, UNSET};
use super::client::{Client, pause, topic_of};
use super::producers::{keep_producing, keyed_record};
use super::{Activities, Activity, Workload};
use kavka_concepts::ConfigResource;
use kavka_config::topic_guards::protected_topics::PROTECTED_TOPICS;
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kavka_protocol::messages::delete_topics_request::DeleteTopicState;
use kavka_protocol::messages::{DeleteRecordsRequest, DeleteTopicsRequest};

const PROTECTED: Topic = Topic {
    name: "protected",
    partitions: 1,
    is_compacted: false,
};
const HARMFUL_CONFIGS: [(&str, &str); 4] = [
    ("retention.ms", "1"),
    ("retention.bytes", "1"),
    ("cleanup.policy", "compact"),
    ("max.message.bytes", "27"),
];

pub struct ProtectedTopic;

impl Workload for ProtectedTopic {
    fn topics(&self) -> Vec<Topic> {
        Vec::new()
    }

    /// The protection is older than the topic, so no broker that lags can know the one without the other.
    fn prepare(&self, world: &mut World) {
        world.complete("a protected topic is created", async |mut admin| {
            let list = [(PROTECTED_TOPICS, pick(&["protected", "other,prot*"]))];
            admin
                .alter_configs_until_set(&ConfigResource::broker_default(), &list)
                .await;
            let brokers = admin.setup.brokers.clone();
            admin.create_topic(PROTECTED, || shuffled(&brokers)).await;
        });
    }

    fn start(&self, world: &World, activities: &mut Activities) {
        activities.spawn(
            world,
            "a producer of a protected topic",
            async |client, activity| {
                keep_producing(client, activity, PROTECTED.partition(0), keyed_record).await;
            },
        );
        activities.spawn(world, "a careless administrator", keep_trying);
    }

    /// A request that got no response may have taken effect all the same.
    fn judge(&self, world: &mut World) {
        let configs = world.metadata().configs.topic_overrides(PROTECTED.name);
        assert!(!configs.is_empty(), "the protected topic was deleted");
        for (key, value) in HARMFUL_CONFIGS {
            assert_ne!(
                configs.get(key).map_or(UNSET, String::as_str),
                value,
                "{key} of the protected topic"
            );
        }
    }
}

async fn keep_trying(mut admin: Client, activity: &Activity) {
    while activity.goes_on() {
        let answer = try_harm(&mut admin).await.unwrap_or_else(|error| error);
        assert_ne!(
            answer,
            ErrorCode::None,
            "a request has harmed the protected topic"
        );
        if answer == ErrorCode::PolicyViolation {
            activity.count_success();
        }
        pause(50..400).await;
    }
}

async fn try_harm(admin: &mut Client) -> Result<ErrorCode, ErrorCode> {
    let partition = PROTECTED.partition(0);
    let broker = admin.guess_leader(&partition);
    let code = match fastrand::u8(..3) {
        0 => {
            let id = admin.invariants.borrow().metadata.topics.id_of(PROTECTED.name);
            let topic = match fastrand::bool() {
                true => DeleteTopicState::default().with_name(Some(topic_of(&partition))),
                false => {
                    DeleteTopicState::default().with_topic_id(id.expect("the protected topic was deleted"))
                }
            };
            let request = DeleteTopicsRequest::default().with_topics(vec![topic]);
            admin
                .send_to(broker, 6, request.with_timeout_ms(500))
                .await?
                .responses[0]
                .error_code
        }
        1 => {
            let topic = DeleteRecordsTopic::default()
                .with_name(topic_of(&partition))
                .with_partitions(vec![DeleteRecordsPartition::default().with_offset(-1)]);
            let request = DeleteRecordsRequest::default().with_topics(vec![topic]);
            admin
                .send_to(broker, 2, request.with_timeout_ms(500))
                .await?
                .topics[0]
                .partitions[0]
                .error_code
        }
        _ => {
            admin
                .alter_configs(&ConfigResource::topic(PROTECTED.name), &[pick(&HARMFUL_CONFIGS)])
                .await?;
            ErrorCode::None.code()
        }
    };
    Ok(ErrorCode::from_code(code))
}
