//! Tests the troubles that follow from stored configs.

use std::sync::Arc;

use super::*;
use kavka_metadata::{MetadataDelta, MetadataProvenance};
use kavka_protocol::StrBytes;
use kavka_protocol::records::metadata::ConfigRecord;

#[test]
fn stored_java_class_for_security_is_a_trouble() {
    const OF_LISTENER: &str = "listener.name.client.principal.builder.class";
    const ENGINE: &str = "ssl.engine.factory.class";
    let text = |text: &str| StrBytes::from_string(text.to_owned());
    let mut delta = MetadataDelta::new(Arc::default());
    for (broker, key, class) in [
        ("1", OF_LISTENER, "a.B"),
        (
            "1",
            ENGINE,
            "org.apache.kafka.common.security.ssl.DefaultSslEngineFactory",
        ),
        ("1", "metric.reporters", "a.B"),
        ("2", "principal.builder.class", "a.B"),
        ("", ENGINE, "a.B"),
    ] {
        let record = ConfigRecord {
            resource_type: 4,
            resource_name: text(broker),
            name: text(key),
            value: Some(text(class)),
            ..Default::default()
        };
        delta.replay(&record.into()).unwrap();
    }
    let image = delta.apply(MetadataProvenance::default());
    let ignored = |key: &str, is_default| TroubleKind::SecurityClassIgnored {
        key: key.to_owned(),
        is_default,
    };
    assert_eq!(
        ignored_security_classes(1, &image),
        [ignored(OF_LISTENER, false), ignored(ENGINE, true)]
    );
}
