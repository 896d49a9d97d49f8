use super::*;

/// The expected words are those that Java 17 shows with `-XshowSettings:properties`.
#[test]
fn argument_file_is_split_as_java_does() {
    for (text, words) in [
        (
            "# -Da=1\n-Db=\"a b\" -Dc='c \"d'e",
            &["-Db=a b", "-Dc=c \"de"][..],
        ),
        ("-Da=x#y\n-Db=\"p#q\" #c", &["-Db=p#q"]),
        (r#"-Da="a\tb\\c\q\"r" -Db=a\b"#, &["-Da=a\tb\\cq\"r", r"-Db=a\b"]),
        ("-Da=\"one \\\n    two\"", &["-Da=one two"]),
        ("-Da=\"open\r\n-Db=\"end", &["-Da=open", "-Db=end"]),
        ("-Da=\"x\"y#c\n-Db=1", &["-Da=x-Db=1"]),
    ] {
        assert_eq!(split_argument_file(text), words, "{text}");
    }
}

#[test]
fn only_javas_variables_have_quotes() {
    let text = "-Da=\"a b\"c\t'-Db=\\\n'";
    assert_eq!(split_with_quotes(text).unwrap(), ["-Da=a bc", "-Db=\\\n"]);
    assert_eq!(split_as_shell(text), ["-Da=\"a", "b\"c", "'-Db=\\", "'"]);
    assert_eq!(split_with_quotes("-Da='b"), None);
}

#[test]
fn random_text_is_split_and_the_readers_agree_on_plain_words() {
    let mut random = fastrand::Rng::with_seed(3);
    let letters: Vec<char> = "aé= \t\n\r\"'\\#".chars().collect();
    for _ in 0..20_000 {
        let text: String = (0..random.usize(..12))
            .map(|_| letters[random.usize(..letters.len())])
            .collect();
        let (of_file, with_quotes) = (split_argument_file(&text), split_with_quotes(&text));
        if !text.contains(['"', '\'', '#']) {
            assert_eq!(of_file, split_as_shell(&text));
            assert_eq!(with_quotes, Some(of_file));
        }
    }
}
