//! The reader by hand against the generated decoder.

use bytes::{Bytes, BytesMut};

use super::*;
use crate::request::decode;
use crate::test_support::{image, text, topic, topic_id};
use kavka_protocol::messages::fetch_request::{self, FetchTopic};
use kavka_protocol::test_messages::{Random, damaged};
use kavka_protocol::{Encodable, layout};

#[test]
fn any_body_is_read_as_the_generated_decoder_reads_it_or_is_left_to_that() {
    let topics = image(topic("ab", 0, 1, &[1])).topics;
    for version in ApiKey::Fetch.valid_versions() {
        let mut read_damaged = 0;
        let compare = |body: &Bytes| {
            let by_hand = FetchFields::read(version, body, &topics)?;
            let request = decode(ApiKey::Fetch, version, body.clone()).unwrap();
            assert_eq!(
                by_hand,
                FetchFields::of(version, &request, &topics),
                "v{version} {body:?}"
            );
            Some(())
        };
        for seed in 0..300 {
            let body = Random::message(&layout::request(1).unwrap(), version, seed);
            // Only KRaft sends a cluster id.
            let request: FetchRequest = decode(ApiKey::Fetch, version, body.clone()).unwrap();
            assert_eq!(
                compare(&body).is_some(),
                request.cluster_id.is_none(),
                "v{version} {body:?}"
            );
            read_damaged += damaged(&body, seed).filter_map(|body| compare(&body)).count();
        }
        assert!(read_damaged > 500, "v{version}: {read_damaged}");
    }
}

#[test]
fn partition_that_is_named_twice_keeps_its_first_place_and_its_last_offset() {
    let topics = image(topic("t", 0, 1, &[1])).topics;
    for (version, count) in [(4, 2), (18, 2), (18, 40)] {
        let partition = |(offset, index)| {
            let partition = fetch_request::FetchPartition::default();
            partition.with_partition(index).with_fetch_offset(offset)
        };
        let mut asked = FetchTopic::default();
        asked.partitions = (0..).zip((0..count).chain([0])).map(partition).collect();
        (asked.topic, asked.topic_id) = (text("t").into(), topic_id(0));
        let mut body = BytesMut::new();
        let request = FetchRequest::default().with_topics(vec![asked]);
        request.encode(&mut body, version).unwrap();
        let requested = FetchFields::read(version, &body, &topics).unwrap().requested;
        let (first, request) = &requested[0];
        assert_eq!((first.topic.as_deref(), first.partition), (Some("t"), 0));
        assert_eq!(
            (requested.len() as i32, request.fetch_offset),
            (count, count.into())
        );
    }
}
