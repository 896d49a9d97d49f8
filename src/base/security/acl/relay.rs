//! Says whether a client could gain a permission if a relay, such as the console, sent its requests from
//! another address than its own. Pure.
//!
//! The address that the brokers would see need not be known. The client gains nothing if each ACL that allows
//! something also covers the client's own address, and none that denies something names a host. A denial
//! counts whichever host it names, because a machine that is kept out at one address may come to the relay
//! from another, as with IPv4 and IPv6.

use core::net::IpAddr;

use super::entry::{AccessControlEntry, AclFilter, codes};
use super::host::HostPattern;

/// These select the ACLs that apply to `principal`, as in `User:alice`.
pub fn filters_of_principal(principal: &str) -> [AclFilter<'_>; 2] {
    [principal, "User:*"].map(|principal| AclFilter {
        resource_type: codes::ANY,
        resource_name: None,
        pattern_type: codes::ANY,
        principal: Some(principal),
        host: None,
        operation: codes::ANY,
        permission_type: codes::ANY,
    })
}

/// True if the relay could gain the client something under this ACL: it denies for certain hosts, or it
/// allows for certain hosts that are not known to include the client's own `address`.
pub fn could_be_evaded(acl: &AccessControlEntry, address: Option<IpAddr>) -> bool {
    match HostPattern::of(&acl.host) {
        // These treat all addresses alike. `Nobody` is a text such as a host name, which is never resolved.
        HostPattern::Any | HostPattern::Nobody => false,
        host => {
            let allows_own_address = acl.allows() && address.is_some_and(|address| host.matches(address));
            !allows_own_address
        }
    }
}

#[cfg(test)]
mod relay_test {
    use std::sync::Arc;

    use proptest::prelude::*;
    use uuid::Uuid;

    use super::super::{AclIndex, AclOperation, Authorizer, ClientIdentity, ResourceType};
    use super::*;
    use crate::Principal;
    use kavka_config::KafkaConfig;
    use kavka_config::authorizer_config::STANDARD_AUTHORIZER;

    const ADDRESSES: [&str; 4] = ["10.0.0.1", "10.0.0.2", "10.1.0.1", "::ffff:10.0.0.1"];
    const HOSTS: [&str; 6] = ["*", "*", "10.0.0.1", "10.0.0.2", "10.0.0.0/16", "a-name"];

    fn acl() -> impl Strategy<Value = AccessControlEntry> {
        let principals = prop::sample::select(&["User:alice", "User:*", "User:bob"][..]);
        let hosts = prop::sample::select(&HOSTS[..]);
        (principals, hosts, codes::DENY..=codes::ALLOW).prop_map(|(principal, host, permission_type)| {
            AccessControlEntry {
                resource_type: ResourceType::Topic as i8,
                resource_name: "orders".into(),
                pattern_type: codes::LITERAL,
                principal: principal.into(),
                host: host.into(),
                operation: AclOperation::Read as i8,
                permission_type,
            }
        })
    }

    proptest! {
        #[test]
        fn no_address_gains_a_permission_unless_an_acl_is_named(acls in prop::collection::vec(acl(), 0..5)) {
            let config = KafkaConfig::development_with(&[("authorizer.class.name", STANDARD_AUTHORIZER)]);
            let (authorizer, mut index) = (Authorizer::from_config(&config.unwrap()).unwrap(), AclIndex::default());
            for (id, acl) in (1..).zip(acls) {
                index.insert(Uuid::from_u128(id), Arc::new(acl));
            }
            let (principal, addresses) = (&Principal::user("alice"), ADDRESSES.map(|it| it.parse().unwrap()));
            let may_read = |address| {
                let client = ClientIdentity { principal, address };
                authorizer.authorize(&index, client, AclOperation::Read, ResourceType::Topic, "orders").is_ok()
            };
            for (own, is_known) in addresses.into_iter().flat_map(|own| [(own, true), (own, false)]) {
                let mut acls = filters_of_principal("User:alice").into_iter().flat_map(|it| index.matching(it));
                if !acls.any(|(_, acl)| could_be_evaded(acl, is_known.then_some(own))) {
                    prop_assert!(may_read(own) || !addresses.into_iter().any(may_read));
                }
            }
        }
    }
}
