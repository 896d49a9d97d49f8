use super::*;
use crate::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use crate::messages::{AlterConfigsRequest, RenewDelegationTokenRequest};
use crate::{ApiKey, Encodable};

fn text_of(key: ApiKey, version: i16, request: &impl Encodable) -> String {
    let mut body = bytes::BytesMut::new();
    request.encode(&mut body, version).unwrap();
    request_text(key.code(), version, &body)
}

#[test]
fn values_of_configs_and_bytes_are_hidden() {
    let config = AlterableConfig::default()
        .with_name("two\nlines".into())
        .with_value(Some("secret".into()));
    let resource = AlterConfigsResource::default().with_configs(vec![config]);
    let request = AlterConfigsRequest::default().with_resources(vec![resource]);
    for version in [0, 2] {
        assert_eq!(
            text_of(ApiKey::AlterConfigs, version, &request),
            "{\"resources\":[{\"resourceType\":0,\"resourceName\":\"\",\"configs\":\
             [{\"name\":\"two\\nlines\",\"value\":\"[hidden]\"}]}],\"validateOnly\":false}"
        );
    }
    let request = RenewDelegationTokenRequest::default().with_hmac("secret".into());
    assert_eq!(
        text_of(ApiKey::RenewDelegationToken, 2, &request),
        r#"{"hmac":"[6 bytes]","renewPeriodMs":0}"#
    );
}

#[test]
fn random_bodies_give_one_bounded_line() {
    let mut random = fastrand::Rng::with_seed(5);
    for _ in 0..20_000 {
        let body: Vec<u8> = (0..random.usize(..100))
            .map(|_| random.choice([0, 0, 0, 1, 2, 10, 127, 255]).unwrap())
            .collect();
        let text = request_text(random.i16(0..95), random.i16(0..18), &body);
        assert!(text.len() < 2 * TEXT_BYTES_MAX && !text.contains('\n'), "{text}");
    }
}
