//! What can be tested without a KDC. compat-tests/security/access-control/kerberos.py has one.

use std::sync::Arc;

use super::short_names::ShortNamer;
use super::*;
use crate::sasl::jaas::KERBEROS_MODULE;
use crate::sasl::mechanism::{LoginModule, ServerMechanism};
use kavka_config::{KafkaConfig, ListenerSettings};

/// Builds a server whose keytab has a random key of `kafka@A.TEST`.
fn with_server<T>(
    keys: &[(&str, &str)],
    options: &[(&str, &str)],
    test: impl FnOnce(Result<Arc<dyn ServerMechanism>, String>) -> T,
) -> T {
    // An entry has the name, its type, a timestamp, the key's version, its cipher, its length and the key.
    let head = b"\0\x01\0\x06A.TEST\0\x05kafka\0\0\0\x01\0\0\0\0\x01\0\x11\0\x10";
    let entry = [&head[..], &fastrand::u128(..).to_be_bytes()].concat();
    let keytab = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&keytab, [vec![5, 2, 0, 0, 0, entry.len() as u8], entry].concat()).unwrap();
    let usual = [
        ("useKeyTab", "TRUE"),
        ("keyTab", keytab.path().to_str().unwrap()),
        ("principal", "kafka@A.TEST"),
        ("serviceName", "kafka"),
    ];
    let options = usual
        .iter()
        .chain(options)
        .map(|(name, value)| (name.to_string(), value.to_string()));
    let module = LoginModule {
        class: KERBEROS_MODULE.to_owned(),
        options: options.collect(),
    };
    let config = KafkaConfig::development_with(keys).unwrap();
    test(server(&ListenerSettings::new(&config, "USERS"), &[module]).map_err(|error| error.to_string()))
}

#[test]
fn bad_configuration_is_refused_with_its_cause() {
    for (option, cause) in [
        (("useKeyTab", "false"), "useKeyTab"),
        (("keyTab", "missing.keytab"), "missing.keytab"),
        (("principal", ""), "principal"),
        (("principal", "other@A.TEST"), "other@A.TEST"),
        (("serviceName", ""), "sasl.kerberos.service.name"),
    ] {
        let error = with_server(&[], &[option], Result::err).unwrap();
        assert!(error.contains(cause), "{error}");
    }
    for (key, value) in [
        ("sasl.kerberos.service.name", "other"),
        ("sasl.kerberos.principal.to.local.rules", "RULE:[1:$2]"),
        ("listener.name.users.sasl.login.class", "org.example.Login"),
    ] {
        let error = with_server(&[(key, value)], &[], Result::err).unwrap();
        assert!(error.contains(key) && error.contains(value), "{error}");
    }
}

#[test]
fn token_without_a_ticket_is_refused_on_any_thread() {
    let kerberos = b"\x60\x2d\x06\x09\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01\x00";
    let mut random = fastrand::Rng::with_seed(1);
    with_server(&[], &[], |server| {
        let server = server.unwrap();
        for length in 0..=kerberos.len() + 32 {
            let noise = std::iter::repeat_with(|| random.u8(..));
            let token: Vec<u8> = kerberos.iter().copied().chain(noise).take(length).collect();
            let mut exchange = server.start();
            let error = std::thread::spawn(move || exchange.step(&token, 0).err())
                .join()
                .unwrap();
            assert!(matches!(error, Some(SaslError::Invalid(_))), "{length}");
        }
    });
}

fn namer(rules: &str) -> Option<ShortNamer> {
    let rules: Vec<String> = rules.split(',').map(str::to_owned).collect();
    ShortNamer::new("key", &rules, Some("A.TEST".to_owned())).ok()
}

#[test]
fn first_rule_that_applies_makes_the_name() {
    for (rules, principal, expected) in [
        ("DEFAULT", "writer/host@A.TEST", Some("writer")),
        ("DEFAULT", "admin@B.TEST", None),
        ("DEFAULT", r"admin\@A.TEST@B.TEST", None),
        ("DEFAULT", "a/b/c@A.TEST", None),
        (
            r"DEFAULT,RULE:[1:$1@$0](.*@B\.TEST)s/@.*///L",
            "Admin@B.TEST",
            Some("admin"),
        ),
        ("RULE:[1:$1](adm),RULE:[2:$1]", "admin@A.TEST", None),
        ("RULE:[2:$2-$1]s/a/x/", "aa/a@B.TEST", Some("x-aa")),
        ("RULE:[2:$2-$1]s/(a)/$1x/gU", "aa/a@B.TEST", Some("AX-AXAX")),
        ("RULE:[1:$1]s/.*/reader/", "a@B.TEST", Some("reader")),
        ("RULE:[1:$1@$0],DEFAULT", "writer@A.TEST", None),
    ] {
        assert_eq!(
            namer(rules).unwrap().short_name(principal).as_deref(),
            expected,
            "{rules}"
        );
    }
}

#[test]
fn invalid_rule_is_refused() {
    for rule in [
        "default",
        "DEFAULT/L",
        "RULE:[:$1]",
        "RULE:[1:$]",
        "RULE:[1:$1](*)",
        "RULE:[1:$1]s/a/b",
        "RULE:[1:$1]/LU",
    ] {
        assert!(namer(rule).is_none(), "{rule}");
    }
}
