//! What the real agent makes of whole files is compared in `compat-tests/operations/monitoring`.

use std::time::Instant;

use proptest::prelude::*;

use super::access::Access;
use super::exposition::Exposition;
use super::file::{self, Setting};
use super::login::Login;
use super::object_name::{NamePattern, ObjectName};
use super::options::AgentVersion::{BeforeOne, SinceOne};
use super::rule_pattern::RulePattern;
use super::rules::Rules;
use super::*;
use kavka_metrics::{MeterHistory, Registry};

fn rules(text: &str) -> Result<Rules, AgentError> {
    Rules::read(&Setting::root(&file::parse(text, &mut Vec::new())?))
}

fn access(text: &str) -> Result<Access, AgentError> {
    let variables = |name: &str| (name == "SECRET").then(|| " from outside\n".to_owned());
    Access::read(
        &Setting::root(&file::parse(text, &mut Vec::new())?),
        &variables,
        &|_| None,
    )
}

/// The samples of a page that has a size for each of these topics.
fn samples(exposition: &mut Exposition, sizes: &[(&'static str, f64)]) -> Vec<String> {
    let (mut registry, sizes) = (Registry::default(), sizes.to_vec());
    registry.add(move |page| {
        for (topic, size) in &sizes {
            page.gauge(("kafka.log", "Log", "Size"), [(&[("topic", *topic)][..], *size)]);
        }
    });
    let (mut text, beans) = registry.beans(MeterHistory::new(Instant::now()), Instant::now());
    exposition.write(&beans, &mut text);
    let lines = text
        .lines()
        .filter(|line| !line.starts_with('#') && *line != "jmx_scrape_error 0");
    lines.map(str::to_owned).collect()
}

#[test]
fn option_names_a_host_a_port_a_file_and_a_version() {
    for (option, host, port, file, version) in [
        (
            "/a/jmx_prometheus_javaagent-0.20.0.jar=7071:/b.yml",
            "",
            7071,
            "/b.yml",
            BeforeOne,
        ),
        (
            "jmx_prometheus_javaagent-1.0.1.jar=h-1.x:80:c:d",
            "h-1.x",
            80,
            "c:d",
            SinceOne,
        ),
        (
            "/0.1/JMX-Exporter.jar=[::1]:9404:a=b.yml",
            "[::1]",
            9404,
            "a=b.yml",
            SinceOne,
        ),
    ] {
        let (host, file) = (host.to_owned(), file.into());
        assert_eq!(
            AgentOption::parse(option),
            Ok(AgentOption {
                host,
                port,
                file,
                version
            })
        );
    }
    for arguments in [
        "",
        "=",
        "=a.yml",
        "=7071",
        "=7071:",
        "=0:a",
        "=70000:a",
        "=[::1:80",
        "=:7071:a.yml",
    ] {
        assert!(
            AgentOption::parse(&format!("prometheus.jar{arguments}")).is_err(),
            "{arguments}"
        );
    }
    assert!(AgentOption::parse("/prometheus/jolokia.jar=7071:a.yml").is_err());
}

#[test]
fn misspelled_key_gets_a_warning_or_keeps_the_port_closed() {
    assert!(rules("httpserver: {}").is_err());
    let warnings = rules("{lowercaseOutputname: true, hostPort: a, httpServer: {}}")
        .unwrap()
        .warnings;
    assert_eq!(
        warnings,
        ["lowercaseOutputname has no effect; the setting is lowercaseOutputName"]
    );
}

#[test]
fn last_of_a_repeated_key_counts_unless_a_guard_could_be_lost() {
    let mut repeated = Vec::new();
    let document = file::parse("{a: &x [true], a: {}, rules: [{b: 1, b: *x}]}", &mut repeated).unwrap();
    let expected = yaml_rust2::YamlLoader::load_from_str("{a: {}, rules: [{b: [true]}]}").unwrap();
    assert_eq!(document, expected[0]);
    assert_eq!(repeated, ["a", "rules.1.b"]);
    for text in [
        "{httpServer: {ssl: {}}, httpServer: {}}",
        "httpServer: {authentication: {basic: {username: a, password: b, password: c}}}",
        "{a: &x {metrics: {}, metrics: {}}, httpServer: *x}",
        "{<<: {httpServer: {ssl: {}}}, <<: {}}",
    ] {
        assert!(file::parse(text, &mut repeated).is_err(), "{text}");
    }
}

#[test]
fn guard_that_is_not_understood_is_an_error_that_quotes_no_password() {
    for server in [
        "{firewall: on}",
        "hunter2",
        "{authentication: }",
        "{authentication: {plugin: {class: a.B}}}",
        "{authentication: {basic: {username: a}}}",
        "{authentication: {basic: {username: a, password: ''}}}",
        "{authentication: {basic: {username: a, password: 0123}}}",
        "{authentication: {basic: {username: a, password: b,hunter}}}",
        "{authentication: {basic: {username: a, password:hunter2}}}",
        "{authentication: {basic: {username: a, password: '${UNSET}'}}}",
        "{authentication: {basic: {username: a, password: hunter2, algorithm: MD5}}}",
        "{authentication: {basic: {username: a, passwordHash: ':', salt: s, algorithm: SHA-1}}}",
        "{authentication: {basic: {username: a, passwordHash: ab, salt: s, algorithm: PBKDF2WithHmacSHA1}}}",
        "{ssl: }",
        "{ssl: true}",
        "{ssl: {keyStore: {filename: missing.p12, password: hunter2}}}",
        "{ssl: {mutualTLS: perhaps}}",
        "{<<: {ssl: {}}}",
    ] {
        for text in [
            format!("httpServer: {server}"),
            format!("<<: {{httpServer: {server}}}"),
        ] {
            let error = access(&text).err().expect(&text).to_string();
            assert!(!error.contains("hunter"), "{error}");
        }
    }
    assert!(access("rules: []\n---\nhttpServer: {ssl: {}}").is_err());
    let open = access("httpServer: {threads: {minimum: 1}, metrics: {path: /m}}").unwrap();
    assert!(open.login.is_none() && open.tls.is_none() && open.metrics_path == "/m");
}

/// The hashes are from `sha1sum` and Python's `hashlib.pbkdf2_hmac`.
#[test]
fn login_takes_only_the_right_user_and_password() {
    for (settings, password) in [
        ("password: 'a:b'", "a:b"),
        ("password: '${SECRET}'", "from outside"),
        (
            "algorithm: SHA-1, salt: pepper, passwordHash: b7d984a49bf04676f05a92a52f777052a3f554ea",
            "secret",
        ),
        (
            "algorithm: PBKDF2WithHmacSHA256, salt: pepper, iterations: 9, passwordHash: '99:E4:7F:FE:69:BE:2B:0C:47:11:01:C5:1A:0D:D4:8C'",
            "secret",
        ),
    ] {
        let text = format!("httpServer: {{authentication: {{basic: {{username: me, {settings}}}}}}}");
        let (login, right) = (access(&text).unwrap().login.unwrap(), format!("me:{password}"));
        let wrong = [
            String::new(),
            "me:".into(),
            format!("you:{password}"),
            format!("{right}\0"),
        ];
        assert!(
            wrong
                .iter()
                .all(|wrong| !login.check(wrong) && login.check_quickly(wrong).is_none())
        );
        assert!(login.check(&right), "{settings}");
        assert_eq!(login.check_quickly(&right), Some(true));
        assert!(
            wrong
                .iter()
                .all(|wrong| login.check_quickly(wrong) == Some(false))
        );
    }
    assert_eq!(Login::credentials_in("basic YTpi").as_deref(), Some("a:b"));
    assert_eq!(Login::credentials_in("Bearer YTpi"), None);
}

#[test]
fn what_is_remembered_follows_the_values_and_the_beans() {
    let file = "rules:
      - {pattern: 'topic=(a)><>Value: 0$', name: empty_$1}
      - {pattern: 'topic=b><>(.+)', name: b, labels: {text: $1}}
      - {pattern: 'topic=(\\w)><>Value', name: size_$1}";
    let mut exposition = Exposition::new(rules(file).unwrap(), SinceOne);
    assert_eq!(
        samples(&mut exposition, &[("a", 1.0), ("b", 1.0), ("c", 1.0)]),
        [
            "size_a 1",
            "b{text=\"Value: 1\"} 1",
            "size_c 1",
            "jmx_scrape_cached_beans 3"
        ]
    );
    assert_eq!(
        samples(&mut exposition, &[("a", 0.0), ("b", 2.0), ("c", 2.0)]),
        [
            "empty_a 0",
            "b{text=\"Value: 2\"} 2",
            "size_c 2",
            "jmx_scrape_cached_beans 3"
        ]
    );
    assert_eq!(
        samples(&mut exposition, &[("a", 5.0)]),
        ["size_a 5", "jmx_scrape_cached_beans 1"]
    );
}

#[test]
fn rule_that_kavka_cannot_run_is_left_out_with_a_warning() {
    let rules = rules(r"rules: [{pattern: '(a)\1'}, {pattern: a, name: $2}, {}]").unwrap();
    assert!(
        rules.warnings[0].starts_with("rules.1.pattern ") && rules.warnings[1].starts_with("rules.2.name ")
    );
    let page = samples(&mut Exposition::new(rules, SinceOne), &[("a,\"b", 1.0)]);
    assert_eq!(
        page[0],
        r#"kafka_log_Log_Value{name="Size",topic="\"a,\\\"b\""} 1"#
    );
}

#[test]
fn pattern_that_needs_too_many_steps_gives_up() {
    let pattern = RulePattern::new("(?:(?=a)a|(?=a)a)*(?!b)b").unwrap();
    assert!(pattern.groups_in(&("a".repeat(60) + "b")).is_err());
}

#[test]
fn patterns_of_names_match_as_in_java() {
    let name = ObjectName::parse("kafka.log:type=Log,name=Size,dir=\"a,b\"").unwrap();
    let matches = |pattern: &str| NamePattern::parse(pattern).unwrap().matches(&name);
    assert!(
        [
            "",
            "*:*",
            "k*.l?g:*,name=*e",
            "kafka.log:dir=\"a,*\",name=Size,type=*"
        ]
        .into_iter()
        .all(matches)
    );
    assert!(
        !["kafka:*", "kafka.log:type=Log", "*:name=S?,*", "*:topic=*,*"]
            .into_iter()
            .any(matches)
    );
}

#[test]
fn query_chooses_metrics_by_name() {
    let page = "# TYPE a gauge\na{x=\"1\"} 1\nab 2\nb 3\n".to_owned();
    assert_eq!(
        port::only_named(page, "name[]=a&name%5B%5D=b"),
        "# TYPE a gauge\na{x=\"1\"} 1\nb 3\n"
    );
}

proptest! {
    #[test]
    fn no_text_causes_a_panic(text in r#"[a-c0-2é:=,*?"\\$(){}\[\]<!. \n-]{0,24}"#) {
        let _ = AgentOption::parse(&format!("prometheus.jar={text}"));
        let _ = (rules(&text), access(&format!("httpServer: {text}")), Login::credentials_in(&text));
        if let (Some(pattern), Some(name)) = (NamePattern::parse(&text), ObjectName::parse(&text)) {
            pattern.matches(&name);
        }
        let _ = RulePattern::new(&text).map(|pattern| (pattern.groups_in(&text), pattern.template(&text)));
    }
}
