use super::*;

/// Each line of the table has a pattern, and what Java 17 leaves of this text without its matches.
/// A line without the latter has a pattern that Java refuses.
const TEXT: &str = "aBz Z_09-&:]é É٣ǅßωЖ中😀€\u{a0}\u{2028}!\t\r\nk.";

#[test]
fn patterns_match_what_they_match_in_java() {
    for line in include_str!("java_patterns.tsv").lines() {
        let (pattern, expected) = line.split_once('\t').unwrap_or((line, "null"));
        let left = compile(pattern).map(|regex| {
            String::from_utf8(regex.replace_all(TEXT.as_bytes(), &b""[..]).into_owned()).unwrap()
        });
        let expected: Option<String> = serde_json::from_str(expected).unwrap();
        assert_eq!(left, expected, "{pattern}");
    }
}

#[test]
fn what_the_crate_cannot_do_is_refused() {
    for pattern in [
        r"(?=a)",
        r"(?<!a)b>",
        r"(a)\1",
        r"(?>a)",
        r"\p{InGreek}",
        r"(?iu)é",
        r"\G",
        r"\X",
    ] {
        assert!(compile(pattern).is_none(), "{pattern}");
    }
    assert!(compile(&"[".repeat(100_000)).is_none());
    assert!(
        compile_whole(r"CN=[\p{L} ]{1,64}")
            .unwrap()
            .is_match("CN=Jörg".as_bytes())
    );
}

#[test]
fn random_patterns_are_translated_or_refused() {
    let letters: Vec<char> = r"\\\[](){}?*+^&-:<>#xupQEi0é ".chars().collect();
    let mut random = fastrand::Rng::with_seed(12);
    for _ in 0..50_000 {
        let pattern: String = (0..random.usize(..10))
            .map(|_| letters[random.usize(..letters.len())])
            .collect();
        translate(&pattern);
    }
}

#[test]
fn doubtful_parts_are_warned_of() {
    for (pattern, doubt) in [
        (r"(\w++)_ro", Some(POSSESSIVE)),
        ("a{2}+b?+", Some(POSSESSIVE)),
        ("[_[:^alpha:]]", Some(BRACKETED_NAME)),
        ("(?iU:a)", Some(UNICODE_FLAG)),
        (r"\++[++]a+?(?-U)\Q(?U)\E[:alpha:]", None),
    ] {
        let expected = doubt.map(|doubt| format!("The pattern {pattern} {doubt}."));
        assert_eq!(warnings(pattern), Vec::from_iter(expected));
    }
}
