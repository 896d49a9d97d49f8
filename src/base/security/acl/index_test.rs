use super::*;
use crate::acl::Authorizer;
use crate::acl::codes::{ALLOW, DENY, LITERAL, PREFIXED};
use kavka_config::KafkaConfig;
use kavka_config::authorizer_config::STANDARD_AUTHORIZER;

fn authorizer(is_open: bool) -> Authorizer {
    let config = KafkaConfig::development_with(&[
        ("authorizer.class.name", STANDARD_AUTHORIZER),
        ("super.users", " User:CN=a:b,O=c ;;User:admin"),
        (
            "allow.everyone.if.no.acl.found",
            if is_open { "True " } else { "yes" },
        ),
    ]);
    Authorizer::from_config(&config.unwrap()).unwrap()
}

fn client(principal: &Principal) -> ClientIdentity<'_> {
    ClientIdentity {
        principal,
        address: IpAddr::from([10, 0, 0, 1]),
    }
}

fn pick<T: Copy>(random: &mut fastrand::Rng, choices: &[T]) -> T {
    choices[random.usize(..choices.len())]
}

/// The two accented letters share their first byte.
fn name(random: &mut fastrand::Rng) -> String {
    (0..random.usize(1..4))
        .map(|_| pick(random, &['a', 'a', 'é', 'è', '*']))
        .collect()
}

fn entry(random: &mut fastrand::Rng) -> AccessControlEntry {
    AccessControlEntry {
        resource_type: pick(random, &[2, 2, 3]),
        resource_name: name(random).into(),
        pattern_type: pick(random, &[LITERAL, PREFIXED]),
        principal: pick(
            random,
            &[
                "User:reader",
                "User:reader",
                "User:read",
                "User:*",
                "Group:reader",
            ],
        )
        .into(),
        host: pick(random, &["*", "10.0.0.1", "10.0.0.0/8", "10.0.0.2"]).into(),
        operation: pick(random, &[2, 2, 3, 4, 4, 5, 6, 7, 8, 10, 11]),
        permission_type: pick(random, &[ALLOW, ALLOW, DENY]),
    }
}

/// Decides for User:reader at 10.0.0.1 by looking at every ACL.
fn model(acls: &[(Uuid, AccessControlEntry)], is_open: bool, operation: i8, topic: &str) -> bool {
    let of_topic =
        acls.iter()
            .map(|(_, acl)| acl)
            .filter(|acl| match (acl.resource_type, acl.pattern_type) {
                (2, LITERAL) => ["*", topic].contains(&&*acl.resource_name),
                (2, _) => topic.starts_with(&*acl.resource_name),
                _ => false,
            });
    let has = |permission: i8, operations: &[i8]| {
        of_topic.clone().any(|acl| {
            ["User:reader", "User:*"].contains(&&*acl.principal)
                && &*acl.host != "10.0.0.2"
                && acl.permission_type == permission
                && operations.contains(&acl.operation)
        })
    };
    let is_allowed = has(ALLOW, &[2, operation])
        || operation == 8 && has(ALLOW, &[3, 4, 6, 7])
        || operation == 10 && has(ALLOW, &[11]);
    !has(DENY, &[2, operation]) && (is_allowed || is_open && of_topic.clone().count() == 0)
}

#[test]
fn every_version_of_a_changing_index_decides_as_a_scan_of_all_acls_does() {
    let (principal, authorizers) = (Principal::user("reader"), [authorizer(false), authorizer(true)]);
    let reader = client(&principal);
    for seed in 0..40 {
        let random = &mut fastrand::Rng::with_seed(seed);
        let (mut index, mut acls, mut versions) = (AclIndex::default(), Vec::new(), Vec::new());
        while versions.len() < 60 || !acls.is_empty() {
            if acls.is_empty() || versions.len() < 60 && random.u8(..4) > 0 {
                let (id, entry) = (Uuid::from_u128(random.u128(..)), entry(random));
                index.insert(id, Arc::new(entry.clone()));
                acls.push((id, entry));
            } else {
                let (id, entry) = acls.swap_remove(random.usize(..acls.len()));
                index.remove(id, &entry);
            }
            versions.push((index.clone(), acls.clone()));
        }
        assert!(
            index.by_principal.is_empty() && index.counts_by_resource.is_empty(),
            "seed {seed}"
        );
        for (index, acls) in versions {
            assert!(acls.iter().all(|(_, entry)| index.contains(entry)), "seed {seed}");
            for operation in ResourceType::Topic.operations() {
                let (topic, is_open) = (name(random), random.bool());
                let authorizer = &authorizers[usize::from(is_open)];
                let decision = authorizer.authorize(&index, reader, *operation, ResourceType::Topic, &topic);
                assert_eq!(
                    decision.is_ok(),
                    model(&acls, is_open, *operation as i8, &topic),
                    "seed {seed}"
                );
            }
            let names = acls.iter().map(|(_, acl)| &acl.resource_name);
            let mut topics = names.flat_map(|name| [name.to_string(), format!("{name}z"), "z".to_owned()]);
            assert_eq!(
                authorizers[0].authorize_by_resource_type(
                    &index,
                    reader,
                    AclOperation::Write,
                    ResourceType::Topic
                ),
                topics.any(|topic| model(&acls, false, 4, &topic)),
                "seed {seed}"
            );
        }
    }
}

fn allow_reading(principal: &str, prefix: &str) -> AccessControlEntry {
    AccessControlEntry {
        resource_type: ResourceType::Topic as i8,
        resource_name: prefix.into(),
        pattern_type: PREFIXED,
        principal: principal.into(),
        host: "*".into(),
        operation: AclOperation::Read as i8,
        permission_type: ALLOW,
    }
}

fn may_read(authorizer: &Authorizer, index: &AclIndex, user: &str, topic: &str) -> bool {
    let principal = Principal::user(user.to_owned());
    authorizer
        .authorize(
            index,
            client(&principal),
            AclOperation::Read,
            ResourceType::Topic,
            topic,
        )
        .is_ok()
}

#[test]
fn super_users_are_above_denials() {
    let (mut index, authorizer) = (AclIndex::default(), authorizer(true));
    let denial = AccessControlEntry {
        permission_type: DENY,
        ..allow_reading("User:*", "o")
    };
    index.insert(Uuid::nil(), Arc::new(denial));
    let decisions =
        ["admin", "CN=a:b,O=c", "Admin"].map(|user| may_read(&authorizer, &index, user, "orders"));
    assert_eq!(decisions, [true, true, false]);
}

/// This would not end if a change of a shared index, or a decision, took time by the number of ACLs.
#[test]
fn hundred_thousand_acls_are_added_and_used_one_by_one() {
    let (mut index, authorizer) = (AclIndex::default(), authorizer(false));
    for number in 0..100_000 {
        let (user, topic) = match number % 2 {
            0 => (number.to_string(), "orders".to_owned()),
            _ => ("reader".to_owned(), format!("{number}-")),
        };
        let published = index.clone();
        index.insert(
            Uuid::from_u128(number),
            Arc::new(allow_reading(&format!("User:{user}"), &topic)),
        );
        assert!(may_read(&authorizer, &index, &user, &topic));
        assert!(!may_read(&authorizer, &published, &user, &topic));
    }
}

#[test]
fn deeply_nested_names_do_not_overflow_the_stack() {
    let (mut tree, key) = (PrefixTree::<u8>::default(), vec![0; 32_767]);
    // Starting with the longest key keeps each insertion at the top of the tree.
    for length in (1..=4_000).rev() {
        tree.get_or_insert_default(&key[..length]);
    }
    let on_a_small_stack = std::thread::Builder::new().stack_size(64 * 1024).spawn(move || {
        tree.get_or_insert_default(&key);
        tree.remove(&key);
        tree.values().count()
    });
    assert_eq!(on_a_small_stack.unwrap().join().unwrap(), 4_000);
}

#[test]
fn many_filters_find_what_each_finds_alone_and_try_no_other_acl() {
    let random = &mut fastrand::Rng::with_seed(7);
    for round in 0..60 {
        let mut index = AclIndex::default();
        for id in 0..60 {
            index.insert(Uuid::from_u128(id), Arc::new(entry(random)));
        }
        let examples: Vec<_> = (0..60).map(|_| entry(random)).collect();
        let mut filters = Vec::new();
        for example in &examples {
            filters.push(AclFilter {
                resource_type: pick(random, &[1, example.resource_type]),
                resource_name: pick(random, &[None, Some(&*example.resource_name)]),
                pattern_type: random.i8(1..=4),
                principal: (round % 4 == 0 || random.bool()).then_some(&*example.principal),
                host: pick(random, &[None, Some(&*example.host)]),
                operation: pick(random, &[1, 1, example.operation]),
                permission_type: pick(random, &[1, example.permission_type]),
            });
        }
        let alone: Vec<_> = filters.iter().map(|filter| index.matching(*filter)).collect();
        // The limit counts each pair of a filter and an ACL that is tried.
        let count: usize = alone.iter().map(Vec::len).sum();
        assert_eq!(index.matching_each(&filters, count), Some(alone));
        assert_eq!(index.matching_each(&filters, count - 1), None);
    }
}
