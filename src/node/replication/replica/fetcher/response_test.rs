//! The reader by hand against the generated decoder.

use bytes::BytesMut;

use super::*;
use kavka_protocol::test_messages::{Random, damaged};
use kavka_protocol::{ApiKey, Decodable, Encodable, layout};

const CORRELATION_ID: i32 = 7;

fn frame(version: i16, body: &[u8]) -> Bytes {
    let tags: &[u8] = if version >= 12 { &[0] } else { &[] };
    [&CORRELATION_ID.to_be_bytes(), tags, body].concat().into()
}

/// Removes what a follower that keeps up is never sent.
fn usual(version: i16, mut body: Bytes) -> BytesMut {
    let mut response = FetchResponse::decode(&mut body, version).unwrap();
    response.node_endpoints.clear();
    for data in response
        .responses
        .iter_mut()
        .flat_map(|topic| &mut topic.partitions)
    {
        data.aborted_transactions.iter_mut().for_each(Vec::clear);
        (data.diverging_epoch, data.current_leader, data.snapshot_id) = Default::default();
    }
    let mut encoded = BytesMut::new();
    response.encode(&mut encoded, version).unwrap();
    encoded
}

#[test]
fn any_frame_is_decoded_as_the_generated_decoder_does_and_the_usual_one_by_hand() {
    // Nothing of one response may show in the next.
    let mut reused = LeaderResponse::default();
    for version in ApiKey::Fetch.valid_versions() {
        for seed in 0..200 {
            let body = Random::message(&layout::response(1).unwrap(), version, seed);
            let (any, usual) = (frame(version, &body), frame(version, &usual(version, body)));
            assert_eq!(
                reused.read(&usual, version, CORRELATION_ID).is_some(),
                version >= 13
            );
            for frame in damaged(&usual, seed).chain([any, usual.clone()]) {
                let generated = decode_response::<FetchRequest>(frame.clone(), version, CORRELATION_ID);
                let decoded = reused.decode(frame.clone(), version, CORRELATION_ID).ok();
                let expected = generated.ok().map(LeaderResponse::from);
                assert_eq!(
                    decoded.map(|()| &reused),
                    expected.as_ref(),
                    "v{version} {frame:?}"
                );
            }
        }
    }
}
