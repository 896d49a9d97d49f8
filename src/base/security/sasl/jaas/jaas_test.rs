use std::collections::BTreeMap;

use super::of_node;
use kavka_config::{KafkaConfig, ListenerSettings};

#[test]
fn refusal_of_a_dynamic_line_does_not_quote_what_a_provider_put_into_it() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("password"), "confidential").unwrap();
    let class = "org.apache.kafka.common.config.provider.DirectoryConfigProvider";
    let file = [("config.providers", "p"), ("config.providers.p.class", class)];
    let dynamic = BTreeMap::from([(
        "listener.name.users.plain.sasl.jaas.config".to_owned(),
        format!("${{p:{}:password}} required;", directory.path().display()),
    )]);
    let config = KafkaConfig::development_with(&file).unwrap();
    let config = config.with_dynamic(&BTreeMap::new(), &dynamic).unwrap();
    let settings = ListenerSettings::new(&config, "USERS").for_mechanism("PLAIN");
    let message = of_node(&settings, "PLAIN").err().unwrap().to_string();
    assert!(message.contains("cannot run Java classes"), "{message}");
    assert!(!message.contains("confidential"), "{message}");
}
