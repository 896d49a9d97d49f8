//! Findings about transactions that hang or are very old, with the groups that they block. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::Case;
use super::finding::{Finding, Kind, Level};
use super::wording::{flag, listed, name, named};
use crate::overview::{OpenTransaction, TransactionOwner};
use kavka_cluster_client::admin::lag::GroupLag;
use kavka_concepts::TopicPartition;
use kavka_concepts::copy_append::PRODUCER_ID_SHIFT;
use kavka_shell::units::duration;

/// The groups that read a partition, each with its offset or else the start of the log.
type Readers<'a> = HashMap<&'a TopicPartition, Vec<(&'a GroupLag, i64)>>;

pub(super) fn findings(case: &Case<'_>) -> Vec<Finding> {
    let readers = readers_of_open_partitions(case);
    let mut findings = Vec::new();
    // A transaction may be open in several partitions. These are its parts, which get one finding together.
    let mut old = BTreeMap::<_, Vec<&OpenTransaction>>::new();
    for open in &case.overview.transactions {
        let age_ms = |time_ms: Option<i64>| time_ms.map(|time_ms| open.now_ms.saturating_sub(time_ms));
        // A fifth of the usual patience is the default of transaction.timeout.ms.
        let is_long_ago = |time_ms| case.is_overdue(age_ms(time_ms).map(|age_ms| age_ms.saturating_mul(5)));
        let is_idle = |started_ms| is_long_ago(started_ms) && is_long_ago(open.last_batch_ms);
        let is_copied = open.producer_id >= PRODUCER_ID_SHIFT;
        match &open.owner {
            // A restore ends these after it has removed the mark.
            _ if is_copied && case.overview.mirrors.is_being_restored(&open.partition.topic) => {}
            TransactionOwner::Nobody => {
                findings.push(hanging(case, open, &readers).since(age_ms(open.last_batch_ms)))
            }
            TransactionOwner::Committed { transactional_id } => {
                findings.push(
                    lacks_marker(case, open, transactional_id, &readers).since(age_ms(open.last_batch_ms)),
                );
            }
            TransactionOwner::Unknown(reason) if case.is_overdue(age_ms(open.last_batch_ms)) => {
                findings.push(doubtful(open, reason, &readers).since(age_ms(open.last_batch_ms)));
            }
            TransactionOwner::Coordinator {
                transactional_id,
                started_ms,
                timeout_ms,
            } if case.is_overdue(age_ms(*started_ms)) || is_idle(*started_ms) => {
                old.entry((*started_ms, transactional_id, *timeout_ms))
                    .or_default()
                    .push(open);
            }
            _ => {}
        }
    }
    for ((started_ms, id, timeout_ms), parts) in old {
        let age_ms = match (parts.iter().map(|open| open.now_ms).max(), started_ms) {
            (Some(now_ms), Some(started_ms)) => Some(now_ms.saturating_sub(started_ms)),
            _ => None,
        };
        findings.push(very_old(case, id, timeout_ms, &parts, &readers).since(age_ms));
    }
    findings
}

fn readers_of_open_partitions<'a>(case: &Case<'a>) -> Readers<'a> {
    let open = case.overview.transactions.iter();
    let mut readers: Readers<'a> = open.map(|open| (&open.partition, Vec::new())).collect();
    for group in case.overview.groups.iter().flatten() {
        for position in group.positions.iter().chain(&group.uncommitted) {
            if let Some(readers) = readers.get_mut(&position.partition) {
                readers.push((group, position.committed));
            }
        }
    }
    readers
}

/// What the open parts of a transaction do to clients.
fn effect(parts: &[&OpenTransaction], readers: &Readers<'_>) -> String {
    let mut groups = BTreeSet::new();
    for open in parts {
        let readers = readers.get(&open.partition).into_iter().flatten();
        // A group that has passed the transaction's first offset reads uncommitted records, and is not
        // blocked.
        for (group, _) in readers.filter(|(_, committed)| *committed <= open.first_offset) {
            groups.insert(name(&group.group_id));
        }
    }
    let places = listed(
        parts
            .iter()
            .map(|open| format!("offset {} of {}", open.first_offset, open.partition)),
    );
    let blocked = match groups.is_empty() {
        true => String::new(),
        false => format!(" That blocks the {}.", named("group", groups)),
    };
    format!("Consumers with read_committed cannot pass {places}.{blocked}")
}

/// The command that commits or aborts the transaction in its partition alone.
fn end_command(case: &Case<'_>, verb: &str, open: &OpenTransaction) -> String {
    let (topic, index) = (flag("topic", &open.partition.topic), open.partition.partition);
    let arguments = format!(
        "{verb} {topic} --partition {index} --start-offset {}",
        open.first_offset
    );
    case.command("transactions", &arguments)
}

fn lacks_marker(case: &Case<'_>, open: &OpenTransaction, id: &str, readers: &Readers<'_>) -> Finding {
    let title = format!(
        "The committed transaction {} has lost its marker in {}.",
        name(id),
        open.partition
    );
    let effect = effect(&[open], readers);
    Finding::new(Kind::HangingTransaction, Level::Trouble, title, effect)
        .step(
            "Its coordinator's record proves the commit, so write the marker again. Do that before the \
             application starts again, because that overwrites the coordinator's record. Its last records \
             in this partition may have been lost with the marker, so compare with the application:",
        )
        .command(end_command(case, "commit", open))
}

fn hanging(case: &Case<'_>, open: &OpenTransaction, readers: &Readers<'_>) -> Finding {
    let (partition, producer, offset) = (&open.partition, open.producer_id, open.first_offset);
    let title = format!("A transaction of the producer {producer} hangs in {partition}.");
    let effect = effect(&[open], readers);
    let clue = open.id_and_state.as_ref().map_or(String::new(), |(id, state)| {
        format!(
            " Its id {} is in the state {}, perhaps from a later transaction.",
            name(id),
            name(state)
        )
    });
    Finding::new(Kind::HangingTransaction, Level::Trouble, title, effect)
        .step(format!(
            "No coordinator will end it, and none can prove a commit.{clue} Ask its application, or look \
             at the other partitions that it wrote to. If it was committed, save its records, so that you can send them \
             again: a consumer with read_uncommitted gets them from offset {offset} on, among those of other producers."
        ))
        .losing_step(format!(
            "Abort it. Consumers with read_committed then skip this producer's records from offset {offset} on for \
             good. It may have been committed, and its records in other partitions then stay visible:"
        ))
        .command(end_command(case, "abort", open))
}

fn doubtful(open: &OpenTransaction, reason: &str, readers: &Readers<'_>) -> Finding {
    let title = format!(
        "A transaction of the producer {} seems to be stuck in {}.",
        open.producer_id, open.partition
    );
    let effect = effect(&[open], readers);
    Finding::new(Kind::OldTransaction, Level::Advice, title, effect).step(format!(
        "Its last record has an old timestamp. Whether it hangs cannot be told, because {reason}. Ask again \
         when that has changed, and do not abort it before."
    ))
}

/// This is no trouble, because one slow producer can cause it in a healthy cluster.
fn very_old(
    case: &Case<'_>,
    id: &str,
    timeout_ms: i32,
    parts: &[&OpenTransaction],
    readers: &Readers<'_>,
) -> Finding {
    let effect = effect(parts, readers);
    let terminate = format!("forceTerminateTransaction {}", flag("transactionalId", id));
    Finding::new(
        Kind::OldTransaction,
        Level::Advice,
        format!("The transaction {} is still open.", name(id)),
        effect,
    )
    .step(format!(
        "Let its application commit or abort it. Otherwise its coordinator aborts it when it is {} old.",
        duration(timeout_ms.into())
    ))
    .losing_step("Or abort it now. That discards all its records and offsets, and fences its producer:")
    .command(case.command("transactions", &terminate))
}
