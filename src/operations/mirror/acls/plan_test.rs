//! Tests of `plan.rs`.

use super::*;
use kavka_copying::acls::rules::{TOPIC, topics_named};
use kavka_security::acl::{AclOperation, codes};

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

fn on_topics(principal: &str, words: &str) -> Acls {
    let moved = |acl| AccessControlEntry {
        resource_type: TOPIC,
        principal: principal.into(),
        ..acl
    };
    acls::<Acls>(words).into_iter().map(moved).collect()
}

#[test]
fn only_what_this_mirror_alone_has_made_is_deleted() {
    let reach = Reach {
        followed: groups("new old theirs lost revoked both"),
        paused: groups("stopped"),
        promoted: groups("moved"),
    };
    let mut owners = Owners::new();
    for (mirror, made) in [
        ("m", "lost revoked both stopped moved mo+ forgotten"),
        ("n", "theirs both"),
    ] {
        for acl in acls::<Acls>(made) {
            owners.entry(acl).or_default().push(mirror.to_owned());
        }
    }
    let source = acls("new old theirs lost !stopped !moved");
    let wanted = reach.all_of(&source);
    let here = acls("old !old theirs revoked both stopped moved mo+ forgotten");
    let expected = Plan {
        to_claim: acls("new theirs"),
        to_create: acls("lost new"),
        to_delete: acls("forgotten revoked"),
        to_leave: acls("both"),
        outlasting_grants: acls("mo+"),
        outlasting_denials: Acls::new(),
    };
    assert_eq!(
        plan(&"m".to_owned(), &reach, &source, &wanted, &here, &owners),
        expected
    );
    assert_eq!(reach.all_of(&acls("st+ !stopped !moved")), acls("st+ !stopped"));
}

#[test]
fn deny_stays_while_it_limits_an_allow_that_the_source_lacks() {
    let reach = Reach {
        followed: groups("ab b"),
        paused: groups("stopped"),
        promoted: groups("aa"),
    };
    for (made, source, here, deleted) in [
        ("a+ !ab !b", "", "a+ !ab !b", "!b"),
        ("a+ !ab", "a+", "a+ !ab", "!ab"),
        ("a+ !ab", "", "!ab", "!ab"),
        ("b+ !b", "", "b+ !b", "b+ !b"),
        ("!b", "", "b+ !b", ""),
        ("!b", "b+", "b+ !b", "!b"),
        ("!b", "b+", "b !b", ""),
        ("stopped !st+", "", "stopped !st+", ""),
        ("stopped !st+", "stopped", "stopped !st+", "!st+"),
        ("stopped !st+", "s+", "stopped !st+", "!st+"),
    ] {
        let (mirror, source) = ("m".to_owned(), acls(source));
        let owners = acls::<Acls>(made)
            .into_iter()
            .map(|acl| (acl, vec![mirror.clone()]));
        let plan = plan(
            &mirror,
            &reach,
            &source,
            &reach.all_of(&source),
            &acls(here),
            &owners.collect(),
        );
        assert_eq!(
            Acls::from_iter(plan.to_delete),
            acls(deleted),
            "{made}, {source:?}"
        );
    }
}

#[test]
fn deny_stays_for_an_own_allow_that_equals_a_narrowed_one() {
    let reach = Reach {
        followed: groups("b"),
        ..Reach::default()
    };
    let (mirror, source, here) = ("m".to_owned(), acls("b+"), acls("b !b"));
    let owners = Owners::from_iter(
        acls::<Acls>("!b")
            .into_iter()
            .map(|acl| (acl, vec![mirror.clone()])),
    );
    let wanted = reach.confined(&source, &here, &owners).unwrap();
    let plan = plan(&mirror, &reach, &source, &wanted, &here, &owners);
    assert_eq!(plan.outlasting_denials, acls("!b"));
}

#[test]
fn deny_stays_only_for_an_allow_that_may_be_of_its_user() {
    let reach = Reach {
        followed: topics_named(&["ab".to_owned()]),
        promoted: topics_named(&["aa".to_owned()]),
        ..Reach::default()
    };
    for (denied, allowed, stays_for_copied, stays_for_own) in [
        ("User:app", "User:app", true, true),
        ("User:app", "User:other", false, false),
        ("User:app", EVERYBODY, true, false),
        (EVERYBODY, "User:app", true, false),
        (EVERYBODY, EVERYBODY, true, false),
    ] {
        let (mirror, denial, none) = ("m".to_owned(), on_topics(denied, "!ab"), Acls::new());
        let here = &denial | &on_topics(allowed, "a+");
        for (made, stays) in [(&here, stays_for_copied), (&denial, stays_for_own)] {
            let owners = Owners::from_iter(made.iter().map(|acl| (acl.clone(), vec![mirror.clone()])));
            let plan = plan(&mirror, &reach, &none, &none, &here, &owners);
            assert_eq!(plan.outlasting_denials == denial, stays, "{denied}, {made:?}");
        }
    }
}

/// The other mirror may have been promoted and shut down, so it never deletes its ALLOW.
#[test]
fn deny_stays_for_a_revoked_allow_of_another_mirror() {
    let reach = Reach {
        followed: groups("ab"),
        ..Reach::default()
    };
    for (theirs, source, stays) in [("a+", "", "!ab"), ("a+", "a+", ""), ("ab", "a+", "")] {
        let (mirror, source) = ("m".to_owned(), acls(source));
        let made = |words, by: &str| acls::<Acls>(words).pop_first().zip(Some(vec![by.to_owned()]));
        let owners = Owners::from_iter([made("!ab", "m"), made(theirs, "n")].into_iter().flatten());
        let here = owners.keys().cloned().collect();
        let plan = plan(&mirror, &reach, &source, &reach.all_of(&source), &here, &owners);
        assert_eq!(plan.outlasting_denials, acls(stays), "{theirs}, {source:?}");
    }
}

#[test]
fn group_in_local_use_keeps_the_acls_that_were_copied() {
    let owners = Owners::from_iter(
        acls::<Acls>("moved !hidden")
            .into_iter()
            .map(|acl| (acl, vec!["m".to_owned()])),
    );
    let local = BTreeSet::from(["moved", "hidden", "own"].map(String::from));
    let mut wanted: Acls = acls("moved !moved hidden !hidden own !own other");
    spare_local_groups(&mut wanted, &local, &owners);
    assert_eq!(wanted, acls("moved !moved !hidden other"));
}
