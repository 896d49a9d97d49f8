//! Judges the configs of the cluster's topics.

use std::collections::BTreeMap;

use super::report::{Report, Subject, some_of};
use kavka_config::{ConfigDefinition, value};

pub(super) struct TopicSettings {
    pub min_isr: usize,
    /// The configs that are set on the topic itself.
    pub overrides: BTreeMap<String, String>,
}

pub(super) type SettingsByTopic = BTreeMap<String, TopicSettings>;

pub(super) fn check(topics: &SettingsByTopic, report: &mut Report) {
    let (mut removed, mut invalid) = (Vec::new(), Vec::new());
    for (topic, settings) in topics {
        for (name, text) in &settings.overrides {
            match ConfigDefinition::topic().get(name) {
                None => removed.push(format!("{name} of {topic}")),
                Some(key) if value::parse(key, text).is_err() => {
                    invalid.push(format!("{name}={text} of {topic}"))
                }
                Some(_) => {}
            }
        }
    }
    // `some_of` lists the first few, and gives `None` if there are none.
    if let Some(configs) = some_of(removed) {
        report.note(
            Subject::Topics,
            format!("Like Apache Kafka 4.4, kavka ignores {configs}."),
        );
    }
    if let Some(configs) = some_of(invalid) {
        let fact = format!(
            "Apache Kafka 4.4 and kavka no longer allow {configs}. Such a topic works, but its other configs \
             cannot be changed until this one is."
        );
        report.note(Subject::Topics, fact);
    }
}
