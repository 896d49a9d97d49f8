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
    let wanted = reach.all_of(&acls("new old theirs lost !stopped !moved"));
    let here = acls("old !old theirs revoked both stopped moved mo+ forgotten");
    let expected = Plan {
        to_claim: acls("new theirs"),
        to_create: acls("lost new"),
        to_delete: acls("forgotten revoked"),
        to_leave: acls("both"),
    };
    assert_eq!(plan(&"m".to_owned(), &reach, &wanted, &here, &owners), expected);
    assert_eq!(reach.all_of(&acls("st+ !stopped !moved")), acls("st+ !stopped"));
}
