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
        "io.strimzi.kafka.oauth.server.OAuthSessionAuthorizer",
        "Use Kafka's StandardAuthorizer in its place. kavka ends a session when its token expires.",
    ),
    (
        "io.strimzi.kafka.oauth.server.plain.",
        "kavka does not serve OAuth over PLAIN. Move these clients to OAUTHBEARER, for which kavka serves Strimzi's \
         JaasServerOauthValidatorCallbackHandler, or to SCRAM. Then take PLAIN off the listener.",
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
