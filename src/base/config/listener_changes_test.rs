//! Messages are those that Apache Kafka 4.4 answered.

use super::*;
use crate::dynamic_config::{effective, message_of, validate_change};

const FIXED: &str = "PLAINTEXT://h:1,CONTROLLER://h:2";
const MAP: &str = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,OLD:PLAINTEXT,NEW:PLAINTEXT";

fn file() -> KafkaConfig {
    KafkaConfig::development_with(&[
        (LISTENERS, &format!("{FIXED},OLD://h:3")),
        ("advertised.listeners", FIXED),
        (PROTOCOL_MAP, MAP),
    ])
    .unwrap()
}

fn settings(entries: &[(&str, &str)]) -> BTreeMap<String, String> {
    let owned = entries
        .iter()
        .map(|(key, text)| (key.to_string(), text.to_string()));
    owned.collect()
}

fn refusal(current: &KafkaConfig, entries: &[(&str, &str)]) -> Option<String> {
    let error = validate_change(current, &settings(entries), true).err()?;
    Some(message_of(&error))
}

fn invalid(message: &str) -> Option<String> {
    Some(format!(
        "Invalid value org.apache.kafka.common.config.ConfigException: {message} for configuration Invalid \
         dynamic configuration"
    ))
}

#[test]
fn listener_that_stays_keeps_its_protocol_and_its_keys() {
    let both = format!("{FIXED},OLD://h:3,NEW://h:4");
    let secured = MAP.replace("OLD:PLAINTEXT", "OLD:SSL");
    let client_auth = ("listener.name.old.ssl.client.auth", "required");
    let limit = ("listener.name.old.max.connections", "5");
    assert_eq!(refusal(&file(), &[(LISTENERS, &both), limit]), None);
    assert_eq!(refusal(&file(), &[client_auth]), None);
    assert_eq!(
        refusal(
            &file(),
            &[(LISTENERS, FIXED), (PROTOCOL_MAP, &secured), client_auth]
        ),
        None
    );
    assert_eq!(
        refusal(&file(), &[(PROTOCOL_MAP, &secured)]),
        invalid("Security protocol cannot be updated for existing listener ListenerName(OLD)")
    );
    assert_eq!(
        refusal(&file(), &[(LISTENERS, &both), client_auth]),
        invalid(
            "Configs cannot be updated dynamically for existing listener ListenerName(OLD), restart broker or \
             create a new listener for update"
        )
    );
    assert_eq!(
        refusal(&file(), &[(LISTENERS, &format!("{FIXED},X://h:4"))]).unwrap(),
        "Error creating broker listeners from '[PLAINTEXT://h:1, CONTROLLER://h:2, X://h:4]': No security \
         protocol defined for listener X"
    );
}

#[test]
fn advertised_listener_cannot_be_removed() {
    let all = format!("{FIXED},OLD://h:3");
    let file = KafkaConfig::development_with(&[(LISTENERS, &all), (PROTOCOL_MAP, MAP)]).unwrap();
    assert_eq!(
        refusal(&file, &[(LISTENERS, FIXED)]),
        invalid(
            "Advertised listeners 'Set(ListenerName(PLAINTEXT), ListenerName(OLD))' must be a subset of listeners \
             'Set(ListenerName(PLAINTEXT), ListenerName(CONTROLLER))'"
        )
    );
}

/// A controller stores any value, and so does Apache Kafka with a Java class.
#[test]
fn listener_stays_closed_while_a_stored_guard_of_it_is_not_in_force() {
    let check = |name: &str, entries: &[(&str, &str)]| {
        let (file, stored) = (file(), settings(entries));
        let now = effective(&file, &BTreeMap::new(), &stored).config;
        let endpoint = find(&now.listeners, name).unwrap();
        let checked = check_protection(&file, &now, &stored, endpoint);
        checked.map(|()| endpoint.security_protocol.name()).ok()
    };
    let both = format!("{FIXED},OLD://h:3,NEW://h:4");
    let secured = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,OLD:SSL,NEW:SSL";
    for name in ["OLD", "NEW"] {
        assert_eq!(
            check(name, &[(LISTENERS, &both), (PROTOCOL_MAP, secured)]),
            Some("SSL")
        );
        let refused = secured.replace("PLAINTEXT:PLAINTEXT", "PLAINTEXT:SSL");
        assert_eq!(check(name, &[(LISTENERS, &both), (PROTOCOL_MAP, &refused)]), None);
    }
    assert_eq!(check("OLD", &[(PROTOCOL_MAP, secured)]), None);
    assert_eq!(check("OLD", &[(PROTOCOL_MAP, &format!("{secured},"))]), None);
    assert_eq!(
        check("NEW", &[(LISTENERS, &both), (PROTOCOL_MAP, "NEW:TLS")]),
        None
    );
    assert_eq!(
        check("OLD", &[(LISTENERS, &format!("{FIXED},UNKNOWN://h:4"))]),
        None
    );
    for (guard, expected) in [
        (("listener.name.new.ssl.client.auth", "requird"), None),
        (("ssl.client.auth", "requird"), None),
        (("listener.name.new.principal.builder.class", "a.B"), None),
        (("listener.name.other.ssl.client.auth", "requird"), Some("SSL")),
        (("log.retention.ms", "x"), Some("SSL")),
    ] {
        let entries = [(LISTENERS, &*both), (PROTOCOL_MAP, secured), guard];
        assert_eq!(check("NEW", &entries), expected, "{guard:?}");
    }
}

#[test]
fn listener_of_the_file_that_was_added_again_needs_its_stored_guards() {
    let (file, all) = (file(), format!("{FIXED},OLD://h:3"));
    let is_opened = |entries: &[(&str, &str)]| {
        let stored = settings(entries);
        let now = effective(&file, &BTreeMap::new(), &stored).config;
        check_protection(&file, &now, &stored, find(&now.listeners, "OLD").unwrap()).is_ok()
    };
    let guard = ("listener.name.old.principal.builder.class", "a.B");
    assert!(is_opened(&[guard]) && is_opened(&[(LISTENERS, &all)]));
    assert!(!is_opened(&[(LISTENERS, &all), guard]));
}

#[test]
fn unrelated_bad_key_does_not_drop_listeners_and_their_protocols() {
    let stored = settings(&[
        (LISTENERS, &format!("{FIXED},X://h:4")),
        (
            PROTOCOL_MAP,
            "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,X:PLAINTEXT",
        ),
        ("max.connections.per.ip", "0"),
    ]);
    let now = effective(&file(), &BTreeMap::new(), &stored);
    let left_out: Vec<_> = now.left_out.iter().map(|left_out| &*left_out.key).collect();
    assert_eq!(left_out, ["max.connections.per.ip"]);
    assert!(find(&now.config.listeners, "X").is_some());
}
