//! Findings about the store of tiered storage. Pure.

use std::collections::BTreeSet;

use super::Case;
use super::finding::{Finding, Kind, Level};
use super::wording::{flag, listed};
use kavka_concepts::TopicPartition;
use kavka_concepts::node_report::{StoreRequest, TroubleKind};
use kavka_protocol::internal_topics::REMOTE_LOG_METADATA_TOPIC;
use kavka_shell::units::bytes;

const COPY_RATE_KEY: &str = "remote.log.manager.copy.max.bytes.per.second";

pub(super) fn findings(case: &Case<'_>) -> Vec<Finding> {
    let findings = case.reported().filter_map(|reported| {
        let finding = match reported.kind {
            TroubleKind::StoreFails { request, cause } => fails(reported.node, *request, cause),
            TroubleKind::LostObject {
                partition,
                first_offset,
                end_offset,
                cause,
            } => lost_object(case, &partition.into(), *first_offset, *end_offset, cause),
            _ => return None,
        };
        Some(finding.since(reported.age_ms))
    });
    findings.chain(lags(case)).collect()
}

fn fails(id: i32, request: StoreRequest, cause: &str) -> Finding {
    let (verb, level, effect) = match request {
        StoreRequest::Read => (
            "read from",
            Level::Trouble,
            "Consumers of records that have left the disks wait.",
        ),
        StoreRequest::Copy => (
            "copy to",
            Level::Advice,
            "No record is lost, but its disks keep all that is not copied, and fill up.",
        ),
        StoreRequest::Delete => (
            "delete from",
            Level::Advice,
            "Clients do not notice, but expired records stay in the store.",
        ),
    };
    let title = format!("Broker {id} cannot {verb} the store of tiered storage: {cause}.");
    Finding::new(Kind::StoreFails, level, title, effect).step(
        "Fix the store, the broker's network path to it, or the broker's credentials. The broker keeps \
         trying, and continues by itself.",
    )
}

fn way_to_records(cause: &str) -> String {
    match cause.contains(REMOTE_LOG_METADATA_TOPIC) {
        true => format!(
            "The objects may be intact, so do not delete them. {REMOTE_LOG_METADATA_TOPIC} may have lost \
             the records that describe them, as in an unclean election. Its replicas then have set those \
             aside in directories that end in -stray, as docs/reference/broker/replication.md says. When \
             they are back in that topic, read there, so that the broker notices:"
        ),
        false => "Make sure that the broker has the right store and keys, that the store is mounted, and \
             that no lifecycle rule deletes objects. Restore the objects from a backup or from the bucket's \
             old versions. Then read there, so that the broker notices:"
            .to_owned(),
    }
}

/// `end_offset` is the first offset after the lost ones.
fn lost_object(
    case: &Case<'_>,
    partition: &TopicPartition,
    first_offset: i64,
    end_offset: i64,
    cause: &str,
) -> Finding {
    let title = format!(
        "Tiered storage does not give the offsets {first_offset} to {} of {partition}: {cause}.",
        end_offset.saturating_sub(1)
    );
    let read = format!(
        "{} --partition {} --offset {first_offset} --max-messages 1 --timeout-ms 30000 > /dev/null",
        flag("topic", &partition.topic),
        partition.partition
    );
    let effect = "Consumers that reach them wait for ever.";
    let finding = Finding::new(Kind::LostObject, Level::Trouble, title, effect);
    let cure = way_to_records(cause);
    let mut finding = finding
        .step(cure)
        .command(case.command("console-consumer", &read));
    let state = case.overview.metadata.partition(partition);
    if !state.is_ok_and(|state| state.replicas.len() == 1) {
        finding = finding.step(
            "Another replica may still have them on its disk, if its directory has a segment that begins at \
             or below their first offset. Copy that directory before retention deletes it.",
        );
    }
    // The object of a damaged local segment is lost too. The finding for the damage gives up less.
    let is_damaged_locally = case.reported().any(|reported| {
        matches!(reported.kind, TroubleKind::DamagedRange { partition: damaged, first_offset: start, end_offset: end, .. }
            if TopicPartition::from(damaged) == *partition && *start < end_offset && first_offset < *end)
    });
    if is_damaged_locally {
        return finding;
    }
    let finding = finding.step(format!(
        "To keep the earlier records, let consumers seek to offset {end_offset}."
    ));
    case.with_deletion(
        finding,
        "Only if they are lost for good,",
        partition,
        first_offset..end_offset,
    )
}

/// One finding for all partitions whose copies have waited for at least the time of `--patience`.
fn lags(case: &Case<'_>) -> Option<Finding> {
    let (mut partitions, mut waiting, mut oldest_ms) = (Vec::new(), 0_u64, None);
    let mut brokers = BTreeSet::new();
    for reported in case
        .reported()
        .filter(|reported| case.is_overdue(reported.age_ms))
    {
        if let TroubleKind::StoreLags { partition, bytes } = reported.kind {
            partitions.push(TopicPartition::from(partition));
            brokers.insert(reported.node);
            waiting = waiting.saturating_add(*bytes);
            oldest_ms = oldest_ms.max(reported.age_ms);
        }
    }
    // There is no age if no copy is overdue.
    let oldest_ms = oldest_ms?;
    let title = format!(
        "{} of {} wait to be copied to the store.",
        bytes(waiting),
        listed(&partitions)
    );
    let effect = "Clients do not notice, but the disks keep these records beyond their local retention.";
    let finding = Finding::new(Kind::StoreLags, Level::Advice, title, effect).since(Some(oldest_ms));
    let mut finding = finding
        .step("If the store does not fail and no segment is damaged, look at the network to the store.")
        .step("If copies are throttled, lift that limit:");
    for id in brokers {
        let change = format!("--alter --broker {id} --add-config {COPY_RATE_KEY}={}", i64::MAX);
        finding = finding.command(case.command("configs", &change));
    }
    Some(finding)
}
