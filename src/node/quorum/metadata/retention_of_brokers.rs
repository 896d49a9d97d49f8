//! Compares a broker's default retention with those of the other brokers, as their notes give them. Pure.
//!
//! Followers delete what their leader has deleted. So one broker with a shorter retention takes the records
//! from all replicas of the partitions that it leads.

use crate::MetadataImage;
use crate::notes::{self, CLEANUP_POLICY, DEFAULT_RETENTION_MS, RETENTION_BYTES, RETENTION_MS};
use kavka_concepts::ConfigResource;
use kavka_config::KafkaConfig;

/// A negative retention has no limit.
fn kept_by(limit: i64) -> i64 {
    if limit < 0 { i64::MAX } else { limit }
}

/// A broker whose file has no retention by time takes the longest of the other files, if that is above
/// Kafka's default. Returns it with the broker that has it. Unregistered brokers count too, so that the
/// retention outlasts the replacement of all brokers by new ones.
pub fn inherited_ms(file: &KafkaConfig, image: &MetadataImage) -> Option<(i64, i32)> {
    if !file.is_broker() || notes::sets_retention_time(file) {
        return None;
    }
    notes::summaries(image)
        .filter(|(id, _)| *id != file.node_id)
        .filter_map(|(id, summary)| Some((notes::value_in(summary, RETENTION_MS)?, id)))
        .filter(|(limit, _)| kept_by(*limit) > DEFAULT_RETENTION_MS)
        .max_by_key(|(limit, _)| kept_by(*limit))
}

/// `now` is the configuration in force, and `file` that of the properties file alone.
pub fn warnings(file: &KafkaConfig, now: &KafkaConfig, image: &MetadataImage) -> Vec<String> {
    let mut warnings = Vec::new();
    let is_stored = [now.dynamic_default(), now.dynamic_broker()].map(|it| it.contains_key(RETENTION_MS));
    if let Some((limit, id)) = inherited_ms(file, image).filter(|_| is_stored == [false; 2]) {
        warnings.push(format!(
            "This broker's file has no retention by time, so it takes {RETENTION_MS}={limit} from broker {id}. \
             Put the retention that you want into its file."
        ));
    }
    let log = &now.log_config;
    for (key, own, default) in [
        (
            RETENTION_MS,
            log.retention_ms.to_string(),
            DEFAULT_RETENTION_MS.to_string(),
        ),
        (RETENTION_BYTES, log.retention_bytes.to_string(), "-1".to_owned()),
        (CLEANUP_POLICY, log.cleanup_policy.join(","), "delete".to_owned()),
    ] {
        let others = notes::summaries(image)
            .filter(|(id, _)| *id != file.node_id && image.cluster.brokers.contains_key(id));
        let mut values = others.map(|(id, summary)| {
            let levels = [ConfigResource::broker(id), ConfigResource::broker_default()];
            let stored = levels
                .iter()
                .find_map(|level| image.configs.get(level)?.get(key).cloned());
            let value = stored.or_else(|| notes::value_in(summary, key));
            (id, value.unwrap_or_else(|| default.clone()))
        });
        if let Some((id, other)) = values.find(|(_, other)| keeps_less(key, &own, other)) {
            warnings.push(format!(
                "This broker has {key}={own}, so it deletes records that broker {id} keeps with {key}={other}. \
                 Give all brokers the same value, in their files or with the flags `--alter --broker-defaults` \
                 of `kavka configs`."
            ));
        }
    }
    warnings
}

fn keeps_less(key: &str, own: &str, other: &str) -> bool {
    match key {
        CLEANUP_POLICY => own.split(',').any(|policy| !other.contains(policy)),
        _ => {
            let kept = |text: &str| text.trim().parse().ok().map(kept_by);
            kept(own).zip(kept(other)).is_some_and(|(own, other)| own < other)
        }
    }
}

#[cfg(test)]
mod retention_of_brokers_test {
    use std::sync::Arc;

    use super::*;
    use crate::MetadataDelta;
    use kavka_protocol::records::metadata::RegisterBrokerRecord;

    fn file(settings: &[(&str, &str)]) -> KafkaConfig {
        KafkaConfig::development_with(settings).unwrap()
    }

    /// The cluster has broker 2 with these settings.
    fn image(settings: &[(&str, &str)], is_registered: bool) -> MetadataImage {
        let summary = notes::summarize(&file(settings));
        let noted = notes::change_of_summary(&MetadataImage::default(), 2, Some(summary.as_bytes()));
        let mut delta = MetadataDelta::new(Arc::default());
        delta.replay(&noted.unwrap().0).unwrap();
        if is_registered {
            let registration = RegisterBrokerRecord {
                broker_id: 2,
                ..RegisterBrokerRecord::default()
            };
            delta.replay(&registration.into()).unwrap();
        }
        delta.apply(MetadataImage::default().provenance)
    }

    #[test]
    fn only_a_file_without_a_retention_inherits_and_only_a_longer_one() {
        let inherited = |own: &[(&str, &str)], hours| {
            inherited_ms(&file(own), &image(&[("log.retention.hours", hours)], false))
        };
        assert_eq!(inherited(&[], "1000"), Some((3_600_000_000, 2)));
        assert_eq!(inherited(&[], "-1"), Some((-1, 2)));
        assert_eq!(inherited(&[], "24"), None);
        assert_eq!(inherited(&[("log.retention.minutes", "5")], "1000"), None);
    }

    #[test]
    fn only_the_broker_that_keeps_less_is_warned() {
        let (day, forever) = ([("log.retention.hours", "24")], [(RETENTION_MS, "-1")]);
        let (limited, both) = ([(RETENTION_BYTES, "5000")], [(CLEANUP_POLICY, "compact,delete")]);
        let compact = [(CLEANUP_POLICY, "compact")];
        let pairs: [[&[(&str, &str)]; 2]; 4] =
            [[&day, &[]], [&day, &forever], [&limited, &[]], [&both, &compact]];
        for [less, more] in pairs {
            let count = |own, other, is_registered| {
                warnings(&file(own), &file(own), &image(other, is_registered)).len()
            };
            let counts = [
                count(less, more, true),
                count(more, less, true),
                count(less, more, false),
            ];
            assert_eq!(counts, [1, 0, 0], "{less:?}");
        }
    }
}
