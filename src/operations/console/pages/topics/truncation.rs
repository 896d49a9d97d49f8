//! Deletes the oldest records of a topic. The confirmation carries the offsets that the preview has shown,
//! so records that arrive in between stay.

use std::collections::BTreeMap;
use std::ops::Range;

use maud::{Html, html};

use super::measures::{Total, spans};
use super::subject::NamedTopic;
use crate::link::Link;
use crate::pages::refusal::{self, Need};
use crate::reply::{ConsoleResult, Problem, Reply};
use crate::view::table::{TableColumn, sort_keys};
use crate::view::{Page, Tone, forms, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::admin::offsets::IsolationLevel;
use kavka_concepts::TopicPartition;
use kavka_config::topic_guards::protected_topics::PROTECTED_TOPICS;
use kavka_protocol::ErrorCode;
use kavka_security::acl::AclOperation::Delete;
use kavka_tools::partitions::WHY_RECORDS_STAY;

const TITLE: &str = "Delete records";

pub(super) async fn form(visit: &Visit) -> ConsoleResult {
    let topic = NamedTopic::of(visit, "name").await?;
    let page = match obstacle(visit, &topic).await {
        Some(problem) => topic.refusal_page(TITLE, problem),
        None => form_page(visit, &topic),
    };
    Ok(page.into())
}

/// Why the brokers would refuse, as far as the user may see it. DeleteRecords has no validate_only.
async fn obstacle(visit: &Visit, topic: &NamedTopic<'_>) -> Option<Problem> {
    let (protection, policy) = tokio::join!(topic.protection(visit), topic.config(visit, "cleanup.policy"));
    let reason = if topic.metadata.is_internal {
        "The coordinators alone delete the records of their topics.".to_owned()
    } else if let Some(lists) = protection.filter(|lists| lists.forbids_deleting_records(topic.name)) {
        lists.refusal(topic.name, "have its records deleted")
    } else if policy?.trim() == "compact" {
        "The topic's cleanup.policy is compact, so its records cannot be deleted by offset. Produce a null \
         value for a key to delete that key, or add delete to the policy."
            .to_owned()
    } else {
        return None;
    };
    Some(Problem::invalid(reason))
}

fn form_page(visit: &Visit, topic: &NamedTopic<'_>) -> Page {
    let number = |label, hint, name: &str, absent: &str| {
        let typed = visit.query.exact(name);
        let input = html! { input name=(name) value=[typed] inputmode="numeric" placeholder=(absent); };
        forms::field(label, Some(hint), input)
    };
    let form = html! {
        form.stack action=(Link::to("records-delete-preview")) {
            input type="hidden" name="name" value=(topic.name);
            .row {
                (number("Partition", "Leave it empty for the whole topic.", "partition", "All partitions"))
                (number("Before offset", "The record at this offset stays.", "offset", "All records"))
            }
            (forms::submit("Preview", &Link::topic(topic.name)))
        }
    };
    topic.form_page(TITLE, form)
}

pub(super) async fn preview(visit: &Visit) -> ConsoleResult {
    let topic = NamedTopic::of(visit, "name").await?;
    if let Some(problem) = obstacle(visit, &topic).await {
        return Ok(topic.refusal_page(TITLE, problem).into());
    }
    let page = match plan(visit, &topic).await {
        Ok((to_delete, unread)) => {
            let further_losses = topic.further_losses(visit).await;
            topic.form_page(
                TITLE,
                confirmation(visit, &topic, &to_delete, unread, &further_losses),
            )
        }
        Err(problem) => form_page(visit, &topic).failed(problem),
    };
    Ok(page.into())
}

/// The offsets that would go, and the number of partitions that could not be read.
async fn plan(
    visit: &Visit,
    topic: &NamedTopic<'_>,
) -> ConsoleResult<(BTreeMap<TopicPartition, Range<i64>>, usize)> {
    let mut partitions = topic.partitions();
    if let Some(index) = visit.query.number("partition")? {
        // This fails if the topic has no such partition.
        topic
            .partition(index)
            .map_err(|problem| problem.at("partition"))?;
        partitions.retain(|(id, _)| id.partition == index);
    }
    let offset = visit.query.number::<i64>("offset")?;
    // A span reaches from a partition's first offset to its end. Partitions that cannot be read have none.
    let mut to_delete = spans(visit, &partitions, IsolationLevel::ReadUncommitted).await;
    let unread = partitions.len().saturating_sub(to_delete.len());
    if let Some(offset) = offset {
        let (advice, field) = match partitions.len() > 1 && offset >= 0 {
            true => (
                " Each partition has its own offsets, so choose one partition.",
                "partition",
            ),
            false => ("", "offset"),
        };
        for (id, span) in &mut to_delete {
            if !(0..=span.end).contains(&offset) {
                let (index, end) = (id.partition, text::number(span.end));
                let rule = format!("The offset must lie between 0 and {end}, where partition {index} ends.");
                return Err(Problem::invalid(rule + advice).at(field));
            }
            span.end = offset;
        }
    }
    to_delete.retain(|_, span| !span.is_empty());
    match (to_delete.len(), unread) {
        (0, 0) => Err(Problem::invalid(
            "There are no such records, so there is nothing to delete.",
        )),
        (0, _) => Err(Problem::unavailable(
            "The offsets cannot be read, because a leader does not answer.",
        )),
        _ => Ok((to_delete, unread)),
    }
}

fn confirmation(
    visit: &Visit,
    topic: &NamedTopic<'_>,
    to_delete: &BTreeMap<TopicPartition, Range<i64>>,
    unread: usize,
    further_losses: &Html,
) -> Html {
    let total = Total::from_iter(to_delete.values().map(|span| Some(span.end - span.start)));
    let offsets = Vec::from_iter(
        to_delete
            .iter()
            .map(|(id, span)| format!("{}:{}", id.partition, span.end)),
    );
    let columns = [
        TableColumn::text("Partition"),
        TableColumn::number("Begins at"),
        TableColumn::number("Afterwards"),
        TableColumn::number("Deleted"),
    ];
    let table = visit.table(columns).already_sorted_by("Partition").whole(
        Vec::from_iter(to_delete),
        |(id, span)| sort_keys![id.partition, span.start, span.end, span.end - span.start],
        |(id, span)| {
            html! {
                tr {
                    td { (id.partition) }
                    td.number { (text::number(span.start)) }
                    td.number { (text::number(span.end)) }
                    td.number { (text::number(span.end - span.start)) }
                }
            }
        },
    );
    let fields = html! {
        (topic.id_field())
        input type="hidden" name="offsets" value=(offsets.join(","));
        (widgets::notice(Tone::Warn, html! {
            strong { "This cannot be undone." } " Up to " (text::counted(total.sum, "record")) " in "
            (text::counted(to_delete.len(), "partition")) " will be deleted, whether groups have read them \
                 or not. "
            "Records that arrive from now on stay." (further_losses)
            @if unread > 0 {
                p { (text::counted(unread, "partition")) " could not be read, and will be left alone." }
            }
        }))
        .card { (table) }
        (forms::confirm("Delete the records", &Link::topic(topic.name)))
    };
    // After a failure, the form at this address is shown again. Empty fields would stand for all records.
    let scope = ["partition", "offset"].map(|name| visit.query.pair(name));
    let action = topic.link("records-delete").with_all(scope.into_iter().flatten());
    forms::post(visit, &action, fields)
}

/// Reads the form's pairs of partition and offset, as in `0:120,1:95`. A negative offset is refused, because
/// -1 would make a broker delete all records, even those that have arrived since the preview.
fn parse_offsets(topic: &str, text: &str) -> Option<BTreeMap<TopicPartition, i64>> {
    let entry = |entry: &str| {
        let (partition, offset) = entry.split_once(':')?;
        let offset = offset.parse().ok().filter(|offset: &i64| *offset >= 0)?;
        Some((TopicPartition::new(topic, partition.parse().ok()?), offset))
    };
    text.split(',').map(entry).collect()
}

pub(super) async fn delete(visit: &Visit) -> ConsoleResult {
    let topic = NamedTopic::of(visit, "name").await?;
    // This fails if the topic was created again since the preview.
    topic.check_id_field(visit)?;
    let offsets = parse_offsets(topic.name, visit.form.required("offsets")?);
    let offsets =
        offsets.ok_or_else(|| Problem::invalid("The form does not hold the offsets of a preview."))?;
    let results = visit.cluster.delete_records(&offsets).await?;
    let failures = Vec::from_iter(
        results
            .iter()
            .filter_map(|(id, result)| Some((id, result.as_ref().err()?))),
    );
    let done = text::counted(results.len() - failures.len(), "partition");
    let Some((id, error)) = failures.first() else {
        return Ok(Reply::Done(
            Link::topic(topic.name),
            format!("The records were deleted from {done}."),
        ));
    };
    let Problem { kind, message, .. } = match error.code() {
        ErrorCode::PolicyViolation => match topic.config(visit, "cleanup.policy").await {
            Some(policy) if policy.trim() != "compact" => {
                Problem::invalid(format!("The topic is protected by {PROTECTED_TOPICS}."))
            }
            _ => Problem::invalid(WHY_RECORDS_STAY),
        },
        _ => refusal::problem(error, &[Need::Topic(Delete, topic.name)]),
    };
    let (failed, index) = (text::number(failures.len()), id.partition);
    let summary =
        format!("The deletion is confirmed for {done}, and not for {failed}. Partition {index}: {message}");
    Err(Problem::new(kind, summary))
}

#[cfg(test)]
mod truncation_test {
    use super::*;

    proptest::proptest! {
        #[test]
        fn only_exact_offsets_are_accepted(partition: i32, offset: i64, noise in "[-0-9:,]{0,12}") {
            let entry = (TopicPartition::new("t", partition), offset);
            let expected = (offset >= 0).then(|| BTreeMap::from([entry]));
            assert_eq!(parse_offsets("t", &format!("{partition}:{offset}")), expected);
            assert!(parse_offsets("t", &noise).iter().flatten().all(|(_, offset)| *offset >= 0));
        }
    }
}
