//! Findings about records that fit no schema, and about brokers that cannot check them. Pure.

use std::collections::BTreeMap;

use super::Case;
use super::finding::{Finding, Kind, Level};
use super::wording::{flag, listed, name, named};
use kavka_concepts::activity::clients::{ApplicationId, UnfitRecords};
use kavka_concepts::node_report::SchemaCheckReport;
use kavka_shell::units::counted;

pub(super) fn findings(case: &Case<'_>) -> Vec<Finding> {
    // A broker that has not answered is left out. One that cannot check has `None`.
    let mut brokers = BTreeMap::new();
    let mut writers = BTreeMap::<(&String, &ApplicationId), UnfitRecords>::new();
    for (id, broker) in &case.overview.brokers {
        let checks = broker.report.as_ref().and_then(|it| it.schema_checks.as_ref());
        if broker.report.is_some() || broker.gives_no_report {
            brokers.insert(*id, checks);
        }
        for (application, topic, unfit) in checks.iter().flat_map(|it| &it.writers) {
            writers.entry((topic, application)).or_default().add(unfit);
        }
    }
    let mut findings = Vec::from_iter(
        unavailable(&brokers)
            .into_iter()
            .chain(not_enforced(case, &brokers)),
    );
    findings.extend(without_topic(&brokers));
    findings.extend(
        writers
            .iter()
            .map(|((topic, application), unfit)| of_writer(case, topic, application, unfit)),
    );
    findings
}

fn of_writer(case: &Case<'_>, topic: &str, writer: &ApplicationId, unfit: &UnfitRecords) -> Finding {
    let title = format!(
        "The client {} of {} at {} writes records to the topic {} that fit no schema.",
        name(&writer.client_id),
        name(&writer.user),
        writer.host,
        name(topic)
    );
    let effect = format!(
        "The brokers have refused {} and stored {}. Consumers may fail on each that is stored. One of the \
         latest: {}",
        counted(unfit.refused as usize, "such record"),
        unfit.stored,
        unfit.reason
    );
    let finding = Finding::new(Kind::UnfitRecords, Level::Advice, title, effect)
        .step("Fix that application, or register its schema. This shows when it last wrote such a record:")
        .command(case.command("clients", &flag("unfit", topic)));
    match unfit.refused {
        0 => finding.step(
            "To refuse such records, add the topic to kavka.schema.check.values.full, or to \
             kavka.schema.check.keys.full, in the cluster's default configs.",
        ),
        _ => finding,
    }
}

fn without_topic(brokers: &BTreeMap<i32, Option<&SchemaCheckReport>>) -> Option<Finding> {
    let entries = brokers
        .values()
        .flatten()
        .map(|checks| &checks.unmatched)
        .min_by_key(|it| it.len())?;
    if entries.is_empty() {
        return None;
    }
    let entries = listed(entries.iter().map(|entry| name(entry)));
    let title = format!("No topic matches {entries} in the lists of kavka.schema.check.*.");
    let effect = "If that is a mistake, the topics that were meant take any record.";
    Some(Finding::new(Kind::SchemaCheckWithoutTopic, Level::Advice, title, effect).step(
        "Correct or remove such an entry. It is a topic's name, or a prefix with * after it, and no regular \
         expression.",
    ))
}

fn unavailable(brokers: &BTreeMap<i32, Option<&SchemaCheckReport>>) -> Option<Finding> {
    let outages = brokers
        .iter()
        .filter_map(|(id, checks)| Some((id, (*checks)?.outage.as_ref()?)));
    let (ids, reasons): (Vec<&i32>, Vec<&String>) = outages.unzip();
    let reason = reasons.first()?;
    let title = format!("The schema registry fails {}. {reason}", named("broker", ids));
    let effect = "In a checked topic, a record with an id that is new to such a broker is refused with \
                  NOT_ENOUGH_REPLICAS, and its producer tries again. If it is only counted, it passes unchecked.";
    Some(Finding::new(Kind::SchemasUnavailable, Level::Advice, title, effect).step(
        "Bring the registry or its topic back. A registry that keeps its schemas outside this cluster needs \
         kavka.schema.check.registry.url on each broker, and its login in kavka.schema.check.registry.config.",
    ))
}

/// Only the leader of a partition checks its records, and each broker may become that.
fn not_enforced(case: &Case<'_>, brokers: &BTreeMap<i32, Option<&SchemaCheckReport>>) -> Option<Finding> {
    let all = || brokers.values().flatten().flat_map(|checks| &checks.lists);
    let unable = Vec::from_iter(brokers.iter().filter_map(|(id, checks)| {
        let is_unable = match checks {
            Some(own) => all().any(|(key, entries)| own.lists.get(key) != Some(entries)),
            None => all().next().is_some() || case.overview.has_ignored_checks,
        };
        is_unable.then_some(id)
    }));
    if unable.is_empty() {
        return None;
    }
    let title = format!(
        "The checks of records are not all made by {}.",
        named("broker", unable)
    );
    let effect = "As the leader of a partition, such a broker stores records that fit no schema.";
    Some(
        Finding::new(Kind::SchemaChecksNotEnforced, Level::Advice, title, effect).step(
            "Run kavka there, because Apache Kafka checks nothing. Set each kavka.schema.check.* list in \
             the cluster's default configs, or to the same value in all files.",
        ),
    )
}

/// True if a finding of this module says more about what a producer was `told`.
pub(super) fn explains(known: &[Finding], told: &str) -> bool {
    let has = |kind| known.iter().any(|it| it.kind == kind);
    (has(Kind::SchemasUnavailable) && told.contains("schema registry"))
        || (has(Kind::UnfitRecords) && told.contains(" schema"))
}
