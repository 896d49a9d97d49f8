//! The Java plug-ins that Strimzi's users have, each with what to use in its place. Pure.

/// Each row has the beginning of a class's name, and the advice. The first row that matches counts.
const PLUG_INS: [(&str, &str); 7] = [
    (
        "com.linkedin.kafka.cruisecontrol.",
        "Remove spec.cruiseControl from the Kafka resource, and move partitions with `kavka balance` and `kavka drain`.",
    ),
    (
        "io.strimzi.kafka.metrics.",
        "Set spec.kafka.metricsConfig.type to jmxPrometheusExporter, whose port and rules kavka serves.",
    ),
    (
        "io.strimzi.kafka.quotas.",
        "Set spec.kafka.quotas.type to kafka. In place of the limit on storage, set kavka.log.min.free.bytes in \
         spec.kafka.config.",
    ),
    ("io.strimzi.kafka.oauth.server.authorizer.", SIMPLE_AUTHORIZATION),
    ("org.openpolicyagent.", SIMPLE_AUTHORIZATION),
    (
        "io.strimzi.kafka.oauth.server.OAuthKafkaPrincipalBuilder",
        "Remove principal.builder.class from spec.kafka.config. sasl.oauthbearer.sub.claim.name chooses the principal.",
    ),
    (
        "io.strimzi.kafka.oauth.",
        "In the listener's listenerConfig, use Kafka's own OAuthBearerValidatorCallbackHandler, with \
         sasl.oauthbearer.jwks.endpoint.url, .expected.issuer and .expected.audience. Apache Kafka also needs the URL \
         in the system property org.apache.kafka.sasl.oauthbearer.allowed.urls.",
    ),
];

const SIMPLE_AUTHORIZATION: &str =
    "Set spec.kafka.authorization.type to simple, and give each KafkaUser its ACLs.";

/// The advice for each plug-in whose class is named in `text`.
pub(crate) fn advice_for(text: &str) -> Option<String> {
    let mut all: Vec<&str> = Vec::new();
    for word in text.split([',', ' ']) {
        let found = PLUG_INS.iter().find(|(class, _)| word.starts_with(class));
        if let Some((_, advice)) = found
            && !all.contains(advice)
        {
            all.push(advice);
        }
    }
    (!all.is_empty()).then(|| all.join(" "))
}
