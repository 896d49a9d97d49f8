use super::*;

/// The verdicts are those of jose4j 0.9.6.
#[test]
fn repeated_names_are_found_at_any_depth_and_in_any_spelling() {
    for (text, is_accepted) in [
        (r#"{"a":{"b":1,"b":2}}"#, false),
        (r#"{"a":["\ud83d",{"b":1,"b":2}]}"#, false),
        (r#"{"sub":1,"s\u0075b":2}"#, false),
        (r#"{"a":null,"a":null}"#, false),
        (r#"{"\ud83d":1,"\ud83d":1}"#, false),
        (r#"{"\ud83d":1,"\ud83e":1}"#, true),
        (r#" {"a":1e999,"b":{"a":1},"A":2} "#, true),
    ] {
        assert_eq!(
            parse_object(text, RepeatedNames::Refuse).is_some(),
            is_accepted,
            "{text}"
        );
        assert!(parse_object(text, RepeatedNames::TakeLast).is_some(), "{text}");
    }
}

#[test]
fn other_values_and_deep_nesting_are_refused() {
    let deep = format!(r#"{{"a":{}{}}}"#, "[".repeat(40_000), "]".repeat(40_000));
    for text in ["1e999", r#""\ud83d""#, "[]", "{} x", deep.as_str()] {
        assert_eq!(parse_object(text, RepeatedNames::TakeLast), None);
    }
}

#[test]
fn random_text_gives_what_serde_json_gives_wherever_that_can_decode_it() {
    let pieces = [
        "{",
        "}",
        "[",
        "]",
        "\"a\":",
        "\"b\":",
        ",",
        "1",
        " ",
        "\"\\u00e9\"",
        "\"\\ud83d\"",
    ];
    let mut random = fastrand::Rng::with_seed(11);
    let mut compared = 0;
    for _ in 0..50_000 {
        let inside: String = (0..random.usize(..6))
            .map(|_| random.choice(pieces).unwrap())
            .collect();
        let text = format!("{{\"a\":{inside}}}");
        let parsed = parse_object(&text, RepeatedNames::TakeLast);
        if let Ok(expected) = serde_json::from_str::<Value>(&text) {
            assert_eq!(parsed, Some(expected), "{text}");
            compared += 1;
        }
    }
    assert!(compared > 1000);
}
