use super::*;
use crate::test_support::{Fixture, feature_level};

/// Returns the number of records and the error codes.
fn create(fixture: &mut Fixture, hosts: &[&str]) -> (usize, Vec<i16>) {
    let creation = AclCreation::default()
        .with_resource_type(ResourceType::Topic as i8)
        .with_resource_name(text("orders"))
        .with_principal(text("User:reader"))
        .with_operation(codes::ALL_OPERATIONS)
        .with_permission_type(codes::ALLOW);
    let creations = hosts.iter().map(|host| creation.clone().with_host(text(*host)));
    let request = CreateAclsRequest::default().with_creations(creations.collect());
    let (records, response) = fixture
        .run(|state, inputs, _| state.create_acls(inputs, &request))
        .unwrap();
    (
        records.len(),
        response.results.iter().map(|result| result.error_code).collect(),
    )
}

fn delete_all(fixture: &mut Fixture, times: usize) -> Result<usize, ErrorCode> {
    let filter = DeleteAclsFilter::default()
        .with_resource_type_filter(codes::ANY)
        .with_resource_name_filter(None)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(codes::ANY)
        .with_permission_type(codes::ANY);
    let request = DeleteAclsRequest::default().with_filters(vec![filter; times]);
    let deleted = fixture.run(|state, _, _| state.delete_acls(&request));
    deleted
        .map(|(records, _)| records.len())
        .map_err(|error| error.code)
}

#[test]
fn acl_that_is_named_again_gets_one_record() {
    let fixture = &mut Fixture::new(&[]);
    assert_eq!(create(fixture, &["*", "*"]), (1, vec![0, 0]));
    assert_eq!(create(fixture, &["*", "10.0.0.1"]), (1, vec![0, 0]));
    assert_eq!(delete_all(fixture, MATCHES_MAX), Err(ErrorCode::InvalidRequest));
    assert_eq!(delete_all(fixture, 3), Ok(2));
    assert_eq!(create(fixture, &["*"]), (1, vec![0]));
}

/// An older node would not apply such an ACL, not even one that denies.
#[test]
fn address_range_needs_its_metadata_version() {
    for (level, expected) in [
        (31, (0, vec![ErrorCode::UnsupportedVersion.code()])),
        (32, (1, vec![0])),
    ] {
        let fixture = &mut Fixture::with_features(&[], vec![feature_level("metadata.version", level)]);
        assert_eq!(create(fixture, &["10.0.0.0/8"]), expected);
    }
}
