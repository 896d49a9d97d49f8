//! The reader by hand against the generated decoder.

use super::*;
use crate::request::decode;
use kavka_protocol::layout;
use kavka_protocol::test_messages::{Random, damaged};

#[test]
fn any_body_is_read_as_the_generated_decoder_reads_it_or_is_left_to_that() {
    for version in ApiKey::Produce.valid_versions() {
        let mut read_damaged = 0;
        let compare = |body: &Bytes| {
            let by_hand = ProduceFields::read(version, body)?;
            let request: ProduceRequest = decode(ApiKey::Produce, version, body.clone()).unwrap();
            assert_eq!(by_hand, request.into(), "v{version} {body:?}");
            Some(())
        };
        for seed in 0..300 {
            let body = Random::message(&layout::request(0).unwrap(), version, seed);
            assert!(compare(&body).is_some(), "v{version} {body:?}");
            read_damaged += damaged(&body, seed).filter_map(|body| compare(&body)).count();
        }
        assert!(read_damaged > 500, "v{version}: {read_damaged}");
    }
}
