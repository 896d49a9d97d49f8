use super::*;

#[test]
fn only_librdkafka_and_its_bindings_are_delayed() {
    for (name, version, expected) in [
        ("librdkafka", "2.15.1", true),
        ("confluent-kafka-go", "2.15.1", true),
        ("a-binding", "1.0-rdkafka-2.15.1", true),
        ("apache-kafka-java", "4.4.0", false),
        ("kgo", "1.20.0", false),
    ] {
        let client = ClientInformation {
            software_name: name.into(),
            software_version: version.into(),
        };
        assert_eq!(client.is_librdkafka(), expected, "{name}");
    }
}
