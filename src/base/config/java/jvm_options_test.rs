use super::*;

fn read(variables: &[(&str, &str)]) -> JvmOptions {
    JvmOptions::read(&|name| {
        let (_, text) = variables.iter().find(|(variable, _)| *variable == name)?;
        Some((*text).to_owned())
    })
}

fn value<'a>(options: &'a JvmOptions, name: &str) -> Option<&'a str> {
    Some(options.properties.get(name)?.value.as_str())
}

#[test]
fn the_last_definition_of_the_whole_name_wins() {
    let options = read(&[("KAFKA_OPTS", "-Xmx1G -Da.b=1\t-Da.b=x=2 -Da.bc=3 -Dc=1 -Dc")]);
    assert_eq!(value(&options, "a.b"), Some("x=2"));
    assert_eq!(value(&options, "a"), None);
    assert_eq!(value(&options, "c"), Some(""));
}

#[test]
fn each_variable_wins_over_those_that_java_reads_before_it() {
    let mut variables = vec![("KAFKA_DEBUG", "y")];
    for variable in [
        "JAVA_TOOL_OPTIONS",
        "JDK_JAVA_OPTIONS",
        "KAFKA_HEAP_OPTS",
        "KAFKA_JVM_PERFORMANCE_OPTS",
        "KAFKA_GC_LOG_OPTS",
        "KAFKA_JMX_OPTS",
        "KAFKA_LOG4J_OPTS",
        "JAVA_DEBUG_OPTS",
        "KAFKA_OPTS",
        "EXTRA_ARGS",
        "_JAVA_OPTIONS",
    ] {
        variables.push((variable, "-Da=1"));
        assert_eq!(read(&variables).properties["a"].variable, variable);
    }
    assert_eq!(value(&read(&[("JAVA_DEBUG_OPTS", "-Da=1")]), "a"), None);
}

#[test]
fn files_count_where_they_are_named() {
    let directory = tempfile::tempdir_in(kavka_test_support::temp_dir_without_blanks()).unwrap();
    let [arguments, flags] = ["arguments", "flags"].map(|name| directory.path().join(name));
    std::fs::write(&flags, "-Db='of flags' -Dc=flags").unwrap();
    let text = format!("-Da=file -Db=file\n{OPTIONS_FILE}{}\n# -Da=no", flags.display());
    std::fs::write(&arguments, text).unwrap();
    for variable in ["KAFKA_OPTS", "JDK_JAVA_OPTIONS"] {
        let options = read(&[(variable, &format!("-Da=1 @{} -Dc=last", arguments.display()))]);
        assert_eq!(options.failure, None);
        let values = ["a", "b", "c"].map(|name| value(&options, name).unwrap());
        assert_eq!(values, ["file", "of flags", "last"]);
    }
}

#[test]
fn options_that_cannot_be_read_are_refused_by_name_and_without_values() {
    let nested = tempfile::NamedTempFile::new_in(kavka_test_support::temp_dir_without_blanks()).unwrap();
    std::fs::write(&nested, "@another").unwrap();
    for (variable, text, cause) in [
        (
            "EXTRA_ARGS",
            "-Da=1 @/no/secret",
            "word 2 leads to a file that cannot be read",
        ),
        ("EXTRA_ARGS", "@/", "not a regular file"),
        (
            "KAFKA_OPTS",
            &format!("@{}", nested.path().display()),
            "does not take",
        ),
        (
            "KAFKA_OPTS",
            "-Da=1 \"-Djdk.tls.namedGroups=secret\"",
            "word 2 begins with a quote",
        ),
        (
            "KAFKA_OPTS",
            "-Da=1 \"-Djava.security.properties=secret\"",
            "word 2 begins with a quote",
        ),
        (
            "KAFKA_OPTS",
            "-Djavax.net.ssl.trustStorePassword=\"my @secret\"",
            "word 2 is no option",
        ),
        ("JAVA_TOOL_OPTIONS", "@secret", "does not take"),
        (
            "JDK_JAVA_OPTIONS",
            "-Djavax.net.ssl.trustStorePassword='secret",
            "not closed",
        ),
        (
            "_JAVA_OPTIONS",
            "-XX:VMOptionsFile=/no/secret",
            "word 1 leads to a file that cannot be read",
        ),
    ] {
        let message = read(&[(variable, text)]).failure.unwrap().to_string();
        assert!(message.contains(variable) && message.contains(cause), "{message}");
        assert!(!message.contains("secret"), "{message}");
    }
}

#[test]
fn misplaced_quotes_that_cost_no_guard_do_not_stop_the_start() {
    for (variable, text, expected) in [
        (
            "KAFKA_JMX_OPTS",
            "\"-Djava.security.properties=x -Da=1\"",
            Some("1"),
        ),
        ("KAFKA_OPTS", " '-Da=1' ", Some("1")),
        ("KAFKA_JMX_OPTS", "\"-Db=1\" -Da=1 \"-Dc=1\"", Some("1")),
        ("KAFKA_JMX_OPTS", "-Db=\"my @secret word\" -Da=1", Some("1")),
        ("JAVA_TOOL_OPTIONS", "-Da='1", None),
    ] {
        let options = read(&[(variable, text)]);
        assert_eq!(options.failure, None, "{text}");
        assert_eq!(value(&options, "a"), expected, "{text}");
    }
}

#[test]
fn location_is_a_path_or_a_local_url() {
    let properties = |name: &str| (name == "conf").then(|| "/etc".to_owned());
    for (location, path) in [
        ("/a%20b", Some("/a%20b")),
        ("=/a", Some("/a")),
        ("a:b", Some("a:b")),
        ("${conf}${/}a", Some("/etc/a")),
        ("file:a", Some("a")),
        ("=file:///a%20b%", Some("/a b%")),
        ("FILE://localhost/a", Some("/a")),
        ("file://other/a", None),
        ("https://example.com/a", None),
        ("jar:file:/a.jar!/b", None),
        ("${other}/a", None),
    ] {
        let found = path_of_location(location, &properties).ok();
        assert_eq!(found, path.map(PathBuf::from), "{location}");
    }
}

#[test]
fn javas_own_properties_are_known() {
    let directory = built_in_property("user.dir").unwrap();
    assert_eq!(Path::new(&directory), std::env::current_dir().unwrap());
    let id = std::process::Command::new("id").arg("-un").output().unwrap();
    let name = String::from_utf8(id.stdout).unwrap().trim().to_owned();
    assert_eq!(
        built_in_property("user.name"),
        id.status.success().then_some(name)
    );
    assert!(built_in_property("user.home").unwrap().starts_with('/'));
    assert_eq!(built_in_property("user.other"), None);
}

#[test]
fn filter_of_tokens_is_not_cut_at_a_space() {
    let cut = read(&[("KAFKA_OPTS", "-Doauth.custom.claim.check=@.org == 'a'")]);
    let whole = read(&[("KAFKA_OPTS", "-Doauth.custom.claim.check=@.org=='a' -Da=1")]);
    assert!(cut.failure.is_some() && whole.failure.is_none());
}
