use super::*;

#[test]
fn values_are_read_as_java_reads_them() {
    for (written, value) in [
        ("a-1.b_$é", "a-1.b_$é"),
        ("\"a b;/*'\"", "a b;/*'"),
        ("'a\"b'", "a\"b"),
        ("\"\"", ""),
        (r#""\"\\\t\q\101\477\18""#, "\"\\\tqA'7\u{1}8"),
        ("/* comment **/ a", "a"),
        ("a/comment\n", "a"),
        ("\"unclosed\n", "unclosed"),
        ("first key=last", "last"),
        ("\"${kept}\"", "${kept}"),
    ] {
        let module = parse_line(&format!("a.Module REQUIRED key = {written}; // end")).unwrap();
        assert_eq!((&*module.class, &*module.options["key"]), ("a.Module", value));
    }
}

#[test]
fn lines_that_kafka_refuses_are_refused() {
    for (line, error) in [
        (" // nothing", JaasError::NoModule),
        ("Module key=a;", JaasError::ControlFlag),
        ("Module required key=a", JaasError::NoSemicolon),
        ("Module required key=1a;", JaasError::InvalidOption(1)),
        ("Module required key=-a;", JaasError::InvalidOption(1)),
        ("Module required key=/a;", JaasError::InvalidOption(1)),
        ("Module required key=a*b;", JaasError::InvalidOption(2)),
        ("Module required; Other required;", JaasError::SeveralModules),
    ] {
        assert_eq!(parse_line(line).err(), Some(error), "{line}");
    }
}

#[test]
fn file_has_named_entries_and_refers_to_system_properties() {
    let parse = |text| parse_file(text, &|name| (name == "dir").then(|| "keys".to_owned()));
    let entries =
        parse("Empty {};\r\na.B {\n One optional key=*;\n Two required key=\"${dir}${/}${{x}}${\";\n};")
            .unwrap();
    let values: Vec<_> = entries["a.B"]
        .iter()
        .map(|module| &*module.options["key"])
        .collect();
    assert_eq!((entries.len(), values), (1, vec!["*", "keys/${{x}}${"]));
    for (text, error) in [
        ("A {\n One required\n};", (3, JaasError::NoSemicolon)),
        ("A { One required; }", (1, JaasError::Entry)),
        ("A {};\nA {};", (2, JaasError::RepeatedEntry)),
        (
            "A { One required key=\"${x}\"; };",
            (1, JaasError::UnknownProperty),
        ),
    ] {
        assert_eq!(parse(text).err(), Some(error), "{text}");
    }
    let emptied = parse_file("A { One required key=\"${x}\"; };", &|_| Some(String::new()));
    assert_eq!(emptied.err(), Some((1, JaasError::UnknownProperty)));
}

#[test]
fn random_text_never_panics_and_is_never_quoted() {
    let pieces = [
        "secret", " a=", "\"", "'", "\\", "7", "/", "*", ";", "\n", "${", "}", "é", " ",
    ];
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..5000 {
        let options: String = (0..random.usize(..12))
            .map(|_| random.choice(pieces).unwrap())
            .collect();
        let in_line = parse_line(&format!("M required {options};")).err();
        let in_file = parse_file(&format!("A {{ M required {options}; }};"), &|_| None).err();
        assert!(!format!("{in_line:?} {in_file:?}").contains("secret"));
    }
}
