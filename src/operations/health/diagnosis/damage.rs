//! Findings about records that a replica has damaged or lacks. Pure.

use std::ops::Range;

use super::Case;
use super::finding::{Finding, Kind, Level};
use super::wording::{listed, named};
use kavka_concepts::TopicPartition;
use kavka_concepts::node_report::TroubleKind;

pub(super) fn findings(case: &Case<'_>) -> Vec<Finding> {
    let findings = case.reported().filter_map(|reported| {
        let TroubleKind::DamagedRange {
            partition,
            first_offset,
            end_offset,
            is_gap,
            is_in_store,
        } = reported.kind
        else {
            return None;
        };
        let (id, partition, offsets) = (reported.node, &partition.into(), *first_offset..*end_offset);
        let span = format!(
            "offsets {first_offset} to {} of {partition}",
            end_offset.saturating_sub(1)
        );
        let title = match is_gap {
            true => format!("Broker {id} lacks the {span}."),
            false => format!("The {span} are damaged on broker {id}."),
        };
        let finding = match (is_in_store, is_gap) {
            (Some(true), _) => served_from_store(title, *is_gap),
            (_, true) => gap(title),
            (_, false) => damaged(case, title, id, partition, offsets, is_in_store.is_none()),
        };
        Some(finding.since(reported.age_ms))
    });
    findings.collect()
}

fn served_from_store(title: String, is_gap: bool) -> Finding {
    let effect = "Tiered storage has them and serves them, so consumers do not notice.";
    Finding::new(Kind::DamagedRange, Level::Advice, title, effect).step(match is_gap {
        true => {
            "Shorten the topic's local retention until this part of the log has left the disk. Do that before the \
             broker restarts, because it then forgets the gap, and consumers skip it."
        }
        false => "Look at the health of that disk. A shorter local.retention.ms removes the damaged segment from it.",
    })
}

/// The broker has found, when it started, that offsets are missing between two segments.
fn gap(title: String) -> Finding {
    let effect = "Consumers skip them. Compaction or a power loss has removed them.";
    Finding::new(Kind::DamagedRange, Level::Advice, title, effect).step(
        "If another replica is in sync, this one fetches its whole log again by itself. Otherwise nothing \
         can be done.",
    )
}

/// True if tiered storage should have some of these offsets, but a broker cannot read them there.
fn has_lost_object(case: &Case<'_>, partition: &TopicPartition, offsets: &Range<i64>) -> bool {
    case.reported().any(|reported| {
        matches!(reported.kind, TroubleKind::LostObject { partition: lost, first_offset, end_offset, .. }
            if TopicPartition::from(lost) == *partition && *first_offset < offsets.end && offsets.start < *end_offset)
    })
}

/// `may_be_in_store` is true if the broker does not say whether tiered storage has the records.
fn damaged(
    case: &Case<'_>,
    title: String,
    id: i32,
    partition: &TopicPartition,
    offsets: Range<i64>,
    may_be_in_store: bool,
) -> Finding {
    let Ok(state) = case.overview.metadata.partition(partition) else {
        let effect = "Consumers get CORRUPT_MESSAGE there if this replica leads.";
        return Finding::new(Kind::DamagedRange, Level::Advice, title, effect)
            .step("Its other replicas are not known. Check again as a user who may describe the topic.");
    };
    let others = Vec::from_iter(state.replicas.iter().filter(|other| **other != id));
    let (level, effect) = match state.leader.is_some_and(|leader| leader != id) {
        true => (
            Level::Advice,
            "Another replica leads, so consumers do not notice.",
        ),
        false => (Level::Trouble, "Consumers get CORRUPT_MESSAGE there, and stop."),
    };
    let finding = Finding::new(Kind::DamagedRange, level, title, effect);
    let seek = format!(
        "To keep the earlier records, let consumers seek to offset {}.",
        offsets.end
    );
    let moves = case.overview.moves.as_ref();
    let added = moves
        .and_then(|moves| moves.get(partition))
        .map_or(&[][..], |found| &found.adding);
    let has_lost_object = has_lost_object(case, partition, &offsets);
    let is_another_in_sync = others.iter().any(|other| state.isr.contains(other));
    if is_another_in_sync || others.iter().any(|other| !added.contains(other)) {
        let finding = finding.step(format!(
            "The replica fetches its whole log again by itself once min.insync.replicas others are in sync. \
             Make sure that the other replicas run ({}), and that min.insync.replicas is not above {}.",
            listed(&others),
            others.len()
        ));
        let all_run = others.iter().all(|other| case.overview.is_running(**other));
        if is_another_in_sync || !all_run || state.leader != Some(id) || may_be_in_store || has_lost_object {
            return finding;
        }
        // A follower that lacks the records cannot pass them, so it would never get in sync.
        let finding = finding.step(format!(
            "They stay out of sync if they lack these records. {seek}"
        ));
        let opening = "Only if each of them logs that the leader refuses its fetches with CORRUPT_MESSAGE,";
        return case.with_deletion(finding, opening, partition, offsets);
    }
    if may_be_in_store {
        return finding
            .step(
                "If the topic is tiered, the store may have an intact copy, and a shorter local.retention.ms \
             then has them served from there. The broker does not know that yet.",
            )
            .step(seek);
    }
    if has_lost_object {
        let finding = finding.step(format!(
            "They were copied to tiered storage, but the broker cannot read that copy. Fix that first. {seek}"
        ));
        return case.with_deletion(finding, "Only if that copy is lost for good,", partition, offsets);
    }
    if others.is_empty() {
        let finding = finding.step(format!(
            "There is no other replica, and the broker knows of no intact copy in tiered storage. Only if \
             __remote_log_metadata has lost records can the store have one. {seek}"
        ));
        return case.with_deletion(finding, "Or", partition, offsets);
    }
    // A replica that is being filled cannot pass the damage, unless it has done so before.
    let finding = finding.step(format!(
        "A move is filling a replica on {}, which may have copied them before the damage. Make sure that it \
         runs, and wait for it. {seek}",
        named("broker", others)
    ));
    case.with_deletion(finding, "Only if that move stays stuck,", partition, offsets)
}
