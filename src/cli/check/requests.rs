//! Compares the requests that clients may send, or have sent, with those that kavka serves.
//!
//! Kafka's protocol does not tell which versions clients use. Only a broker's metrics do.

use super::report::{Report, Subject, some_of};
use kavka_api::table;
use kavka_protocol::ApiKey;
use kavka_protocol::messages::api_versions_response::ApiVersion;

/// Checks the versions that the running Apache Kafka broker offers. If the operator has passed its metrics
/// (`has_metrics`), `check_counted` tells what is really used, so mere possibilities are not reported.
pub(super) fn check_offered(offered: &[ApiVersion], has_metrics: bool, report: &mut Report) {
    let (mut too_old, mut absent) = (Vec::new(), Vec::new());
    for api in offered {
        let Some(key) = ApiKey::from_code(api.api_key) else {
            continue;
        };
        // The table has a row for each API that kavka serves.
        match table::row(key) {
            None => absent.push(key.name()),
            // Offered versions are compared with offered ones, but the report names the oldest that kavka
            // accepts. The two differ for Produce, where kavka offers more, as Apache Kafka 4 does.
            Some(row) if api.min_version < row.advertised_min_version => {
                too_old.push(format!("{} below {}", key.name(), row.min_version));
            }
            Some(_) => {}
        }
    }
    match some_of(too_old) {
        None => report.ok(
            Subject::Requests,
            "The broker accepts no older request versions than kavka does.",
        ),
        Some(_) if has_metrics => {}
        Some(versions) => report.obstacle(
            Subject::Requests,
            format!("Clients may be using versions that kavka, like Apache Kafka 4, refuses: {versions}."),
            "Only the brokers' metrics show whether any does. Pass them with --request-metrics.",
        ),
    }
    if !has_metrics && let Some(names) = some_of(absent) {
        let fact =
            format!("Only --request-metrics shows whether tools use the APIs that kavka lacks: {names}.");
        report.unseen(Subject::Requests, fact);
    }
}

/// Checks a broker's `RequestsPerSec` metrics, as kafka-jmx.sh or a Prometheus exporter prints them.
pub(super) fn check_counted(file: &str, text: &str, report: &mut Report) {
    let counted: Vec<(ApiKey, i16)> = text.lines().filter_map(parse_metric).collect();
    if counted.is_empty() {
        let fact = format!("{file} has no metric with the labels request and version.");
        return report.obstacle(
            Subject::Requests,
            fact,
            "See `kavka check --help` for how to get them.",
        );
    }
    // Only versions that are too old matter. A client that has used a newer version than kavka's falls back.
    let refused = counted
        .iter()
        .filter(|(key, version)| table::row(*key).is_some_and(|row| *version < row.min_version));
    match some_of(refused.map(|(key, version)| format!("{} {version}", key.name()))) {
        None => report.ok(
            Subject::Requests,
            format!("No request version in {file} is too old."),
        ),
        Some(versions) => report.obstacle(
            Subject::Requests,
            format!("{file} shows that clients have sent versions that kavka refuses: {versions}."),
            "Upgrade these clients. The broker's request log lists them.",
        ),
    }
    let absent = counted.iter().filter(|(key, _)| table::row(*key).is_none());
    if let Some(names) = some_of(absent.map(|(key, _)| key.name())) {
        let fact = format!("{file} shows calls of APIs that kavka lacks: {names}.");
        report.note(Subject::Requests, fact);
    }
}

/// Reads the API and the version from a line with labels such as `request=Produce,version=9` from JMX, or
/// `{request="Produce",version="9"}` from Prometheus. Kafka creates the metric of a version when the first
/// such request arrives, so the metric's value does not matter.
fn parse_metric(line: &str) -> Option<(ApiKey, i16)> {
    let label = |prefix: &str| {
        let value = line
            .split([',', ':', '{', '}'])
            .find_map(|part| part.strip_prefix(prefix));
        value.map(|value| value.trim_matches('"'))
    };
    let name = label("request=")?;
    // Kafka counts the fetches of consumers as `FetchConsumer`.
    let name = name.strip_suffix("Consumer").unwrap_or(name);
    Some((
        ApiKey::all().find(|key| key.name() == name)?,
        label("version=")?.parse().ok()?,
    ))
}
