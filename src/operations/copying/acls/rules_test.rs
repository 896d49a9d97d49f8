//! Tests of `rules.rs`.

use super::*;

/// Each word is an ACL on a group. `!` in front denies, and `+` at the end makes a prefix.
fn acls<T: FromIterator<AccessControlEntry>>(words: &str) -> T {
    let acl = |word: &str| AccessControlEntry {
        resource_type: GROUP,
        resource_name: word.trim_matches(['!', '+']).into(),
        pattern_type: if word.ends_with('+') {
            codes::PREFIXED
        } else {
            codes::LITERAL
        },
        principal: "User:app".into(),
        host: "*".into(),
        operation: AclOperation::Read as i8,
        permission_type: if word.starts_with('!') {
            codes::DENY
        } else {
            codes::ALLOW
        },
    };
    words.split_whitespace().map(acl).collect()
}

fn groups(names: &str) -> Resources {
    names.split(' ').map(|name| (GROUP, name.into())).collect()
}

#[test]
fn copies_name_only_what_is_mirrored() {
    let mut reach = Reach {
        followed: groups(" * *x a ab b"),
        ..Reach::default()
    };
    reach.followed.insert((TOPIC, "abc".into()));
    for (source, here, expected) in [
        ("a abc c", "", "a"),
        ("a+ !ab+", "", "a ab !ab"),
        ("*", "", "*x a ab b"),
        ("*+", "", "*x"),
        ("a ab b !a", "a+", "b !a"),
    ] {
        assert_eq!(
            reach.confined(&acls(source), &acls(here), &Owners::new()),
            Ok(acls(expected)),
            "{source}"
        );
    }
}

#[test]
fn narrowing_has_a_bound() {
    let followed = (0..NARROWED_MAX + 2)
        .map(|it| (GROUP, it.to_string().into()))
        .collect();
    let confined = Reach {
        followed,
        ..Reach::default()
    }
    .confined(&acls("*"), &Acls::new(), &Owners::new());
    assert!(confined.unwrap_err().to_string().contains("acls=all"));
}

fn on_topics(principal: &str, words: &str) -> Acls {
    let moved = |acl| AccessControlEntry {
        resource_type: TOPIC,
        principal: principal.into(),
        ..acl
    };
    acls::<Acls>(words).into_iter().map(moved).collect()
}

#[test]
fn acls_overlap_if_one_name_can_match_both() {
    for (words, expected) in [
        ("a a", true),
        ("ab a+", true),
        ("a+ ab+", true),
        ("* b+", true),
        ("a ab+", false),
    ] {
        let pair: Vec<_> = acls(words);
        assert_eq!(overlap(&pair[0], &pair[1]), expected, "{words}");
    }
}

#[test]
fn deny_and_first_acl_put_only_their_topics_at_risk() {
    let topics = topics_named(&["a", "b", "c", "d"].map(String::from));
    let (new, here) = (on_topics("User:app", "!a b c"), on_topics("User:copier", "a c"));
    for (user, is_open, expected) in [
        (None, false, "a"),
        (Some("User:copier"), false, ""),
        (Some("User:copier"), true, "b"),
    ] {
        assert_eq!(
            String::from_iter(topics_at_risk(&new, &here, &topics, user, is_open)),
            expected
        );
    }
}

#[test]
fn acl_that_would_close_the_state_is_narrowed() {
    let copies = topics_named(&["_a".to_owned()]);
    for (principal, source, is_open, expected) in [
        (EVERYBODY, "!_+ !b+", false, "!_a !b+"),
        (EVERYBODY, "!_+ * _schemas _c+ b+", false, "!_a _a b+"),
        ("User:app", "!_+ _schemas b", true, "!_a b"),
        ("User:app", "!_+ _kavka_mirrors", false, "!_+ _kavka_mirrors"),
        ("User:app", "_+ _kavka_mirrors", true, "_a"),
        ("User:app", "* !_+", true, "* !_+"),
    ] {
        let mut wanted = on_topics(principal, source);
        keep_off_state(&mut wanted, &Acls::new(), &copies, is_open).unwrap();
        assert_eq!(wanted, on_topics(principal, expected), "{source}");
    }
}

#[test]
fn deny_limits_only_the_grants_of_its_users_and_operations() {
    use AclOperation::{Describe, Read, Write};
    let grant = on_topics("User:app", "*").pop_first().unwrap();
    for (principal, operation, expected) in [
        (EVERYBODY, Read, true),
        (EVERYBODY, Describe, true),
        (EVERYBODY, Write, false),
        ("User:eve", Read, false),
    ] {
        let mut denial = on_topics(principal, "!_+").pop_first().unwrap();
        denial.operation = operation as i8;
        assert_eq!(limits(&denial, &grant), expected, "{denial:?}");
    }
}

#[test]
fn wildcard_that_may_close_the_state_is_named_with_its_cure() {
    let (new, topics) = (on_topics(EVERYBODY, "!*"), topics_named(&["a".to_owned()]));
    let is_open = false;
    let at_risk = topics_at_risk(&new, &Acls::new(), &topics, None, is_open);
    let text = String::from_iter(crate::acls::guards::warnings(&new, at_risk));
    assert!(
        text.contains("all topics") && text.contains("super.users"),
        "{text}"
    );
    assert!(!text.contains("others continue"), "{text}");
}

#[test]
fn grant_that_covers_a_promoted_name_still_reaches_the_others() {
    let reach = Reach {
        followed: groups("ab both"),
        promoted: groups("aa both"),
        ..Reach::default()
    };
    let mut wanted: Acls = acls("* a+ !a+ both");
    assert_eq!(reach.withhold(&mut wanted, &acls("a+")), Ok(acls("* both")));
    assert_eq!(wanted, acls("ab a+ !a+"));
}
