use bytes::BytesMut;

use super::*;
use crate::test_support::{image, text, topic, topic_id};
use kavka_protocol::Encodable;
use kavka_protocol::messages::TopicName;
use kavka_protocol::messages::metadata_request::MetadataRequestTopic;

#[test]
fn metadata_request_is_bulky_by_the_size_of_its_answer() {
    let small = image(topic("small", 1, 3, &[1]));
    let large = image([topic("small", 1, 3, &[1]), topic("large", 2, 2_000, &[1])].concat());
    let verdicts = |version, topics: Option<Vec<MetadataRequestTopic>>| {
        let mut body = BytesMut::new();
        let request = MetadataRequest::default().with_topics(topics);
        request.encode(&mut body, version).unwrap();
        let body = body.freeze();
        [&small, &large].map(|image| lists_many_partitions(&image.topics, version, &body))
    };
    let named = |name| MetadataRequestTopic::default().with_name(Some(TopicName(text(name))));
    let by_id = MetadataRequestTopic::default().with_topic_id(topic_id(2));
    assert_eq!(verdicts(12, None), [false, true]);
    assert_eq!(verdicts(0, Some(Vec::new())), [false, true]);
    assert_eq!(verdicts(12, Some(Vec::new())), [false, false]);
    assert_eq!(verdicts(12, Some(vec![named("small")])), [false, false]);
    assert_eq!(verdicts(12, Some(vec![named("large")])), [false, true]);
    assert_eq!(verdicts(12, Some(vec![by_id])), [false, true]);
    assert_eq!(verdicts(12, Some(vec![named("missing"); 2_001])), [true, true]);
}
